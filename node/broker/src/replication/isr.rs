//! Carries the ISR proposals of this node's leaders to the controller, and its replies back to the partitions.
//!
//! The channel batches proposals, so that a broker failure causes a few requests instead of one per partition.
//! This module never retries: a leader repeats its proposal until it receives a reply.

use super::ReplicationCounters;
use super::report::{News, Reports};
use crate::partition::IsrProposal;
use crate::view::View;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::metadata::peer::{AlterPartition, AlterPartitionRefusal, AlteredPartition};
use highwater_core::registration::isr;
use highwater_core::sync::Mutex;
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

/// The channel through which leaders reach the active controller.
pub(crate) trait IsrChannel: Send + Sync {
    /// Queues ISR changes for the controller. The replies go to [`super::Replication::handle_isr_reply`].
    /// Delivery is not guaranteed.
    fn alter_partitions(&self, items: Vec<AlterPartition>);

    /// Reports that the log of a local replica has failed.
    fn log_failed(&self, partition: TopicPartition);
}

/// Sends ISR proposals to the controller, routes its replies to the partitions, and logs ISR changes.
#[derive(Default)]
pub(super) struct Proposals {
    channel: Mutex<Option<Weak<dyn IsrChannel>>>,
    pub(super) reports: Arc<Reports>,
}

impl fmt::Debug for Proposals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Proposals")
    }
}

impl Proposals {
    pub(super) fn set_channel(&self, channel: Weak<dyn IsrChannel>) {
        *self.channel.lock() = Some(channel);
    }

    pub(super) fn channel(&self) -> Option<Arc<dyn IsrChannel>> {
        self.channel.lock().as_ref().and_then(Weak::upgrade)
    }

    /// Sends a proposal to the controller. Drops it if no channel is set yet; the leader will retry.
    pub(super) fn propose(&self, view: &View, partition: TopicPartition, proposal: IsrProposal) {
        let Some(channel) = self.channel() else { return };
        let image = view.image();
        self.note(view, &image, partition, &proposal);
        let registered = |id| match id == view.id() {
            true => Some(view.broker_epoch()),
            false => image.broker(id).map(|broker| broker.epoch),
        };
        channel.alter_partitions(vec![isr::item(partition, &proposal, registered)]);
    }

    /// Logs the replicas that a proposal removes from the ISR because they lag. Additions are logged only once
    /// committed.
    fn note(&self, view: &View, image: &MetadataImage, partition: TopicPartition, proposal: &IsrProposal) {
        let Some(state) = image.partition(partition) else { return };
        let Some(topic) = image.topic_by_id(partition.topic_id) else { return };
        let next: Vec<_> = proposal.isr.iter().map(|member| member.broker).collect();
        let lag_ms = view.broker_config().replica_lag_ms_max;
        for broker in without(&state.isr, &next) {
            self.reports.note(News::Lags { broker, lag_ms }, &topic.name, partition.partition);
        }
    }

    /// Counts and logs a change to the ISR of a partition that this broker leads.
    pub(super) fn changed(
        &self,
        view: &View,
        counters: &ReplicationCounters,
        partition: TopicPartition,
        before: &[BrokerId],
        after: &[BrokerId],
    ) {
        if without(before, after).next().is_some() {
            counters.isr_shrinks.fetch_add(1, Relaxed);
        }
        if without(after, before).next().is_some() {
            counters.isr_expands.fetch_add(1, Relaxed);
        }
        let image = view.image();
        let Some(topic) = image.topic_by_id(partition.topic_id) else { return };
        let left = without(before, after).map(|broker| News::Left { broker });
        let joined = without(after, before).map(|broker| News::Joined { broker });
        for news in left.chain(joined) {
            self.reports.note(news, &topic.name, partition.partition);
        }
    }

    pub(super) fn answered(
        &self,
        view: &View,
        counters: &ReplicationCounters,
        item: AlterPartition,
        result: Result<AlteredPartition, AlterPartitionRefusal>,
    ) {
        let Some(partition) = view.partition_table().get(item.partition) else { return };
        if let Err(refusal) = &result {
            counters.isr_failures.fetch_add(1, Relaxed);
            let news = News::Refused { why: refusal.to_string() };
            self.reports.note(news, partition.topic(), item.partition.partition);
        }
        partition.isr_answered(isr::answered(item, result));
    }
}

fn without<'a>(all: &'a [BrokerId], those: &'a [BrokerId]) -> impl Iterator<Item = BrokerId> + 'a {
    all.iter().copied().filter(|broker| !those.contains(broker))
}
