//! Carries the ISR proposals of this node's leaders to the controller, and its replies back to the partitions.
//!
//! The channel batches proposals, so that a broker failure causes a few requests instead of one per partition.
//! This module never retries: a leader repeats its proposal until it receives a reply.

use super::ReplicationCounters;
use super::report::{IsrEvent, IsrEventLogger};
use crate::partition::IsrProposal;
use crate::view::NodeView;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::metadata::peer::{AlterPartition, AlterPartitionRejection, AlteredPartition};
use highwater_core::registration::isr;
use parking_lot::Mutex;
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
pub(super) struct IsrProposalSender {
    channel: Mutex<Option<Weak<dyn IsrChannel>>>,
    pub(super) event_logger: Arc<IsrEventLogger>,
}

impl fmt::Debug for IsrProposalSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IsrProposalSender")
    }
}

impl IsrProposalSender {
    pub(super) fn set_channel(&self, channel: Weak<dyn IsrChannel>) {
        *self.channel.lock() = Some(channel);
    }

    pub(super) fn channel(&self) -> Option<Arc<dyn IsrChannel>> {
        self.channel.lock().as_ref().and_then(Weak::upgrade)
    }

    /// Sends a leader's proposed ISR to the controller. Drops the proposal if no [`IsrChannel`] is set yet; the
    /// leader will retry.
    pub(super) fn propose(&self, view: &NodeView, partition: TopicPartition, proposal: IsrProposal) {
        let Some(channel) = self.channel() else { return };
        let image = view.image();
        self.log_lagging_replicas(view, &image, partition, &proposal);
        let broker_epoch_of = |id| match id == view.id() {
            true => Some(view.broker_epoch()),
            false => image.broker(id).map(|broker| broker.epoch),
        };
        channel.alter_partitions(vec![isr::to_request_item(partition, &proposal, broker_epoch_of)]);
    }

    /// Logs the replicas that a proposal removes from the ISR because they lag. Additions are logged only once
    /// committed.
    fn log_lagging_replicas(
        &self,
        view: &NodeView,
        image: &MetadataImage,
        partition: TopicPartition,
        proposal: &IsrProposal,
    ) {
        let Some(state) = image.partition(partition) else { return };
        let Some(topic) = image.topic_by_id(partition.topic_id) else { return };
        let proposed_isr: Vec<_> = proposal.isr.iter().map(|member| member.broker).collect();
        let lag_ms = view.broker_config().replica_lag_ms_max;
        for broker in without(&state.isr, &proposed_isr) {
            self.event_logger.record(IsrEvent::Lagging { broker, lag_ms }, &topic.name, partition.partition);
        }
    }

    /// Counts and logs a change to the ISR of a partition that this broker leads.
    pub(super) fn record_change(
        &self,
        view: &NodeView,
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
        let departures = without(before, after).map(|broker| IsrEvent::Left { broker });
        let additions = without(after, before).map(|broker| IsrEvent::Joined { broker });
        for event in departures.chain(additions) {
            self.event_logger.record(event, &topic.name, partition.partition);
        }
    }

    pub(super) fn handle_reply(
        &self,
        view: &NodeView,
        counters: &ReplicationCounters,
        item: AlterPartition,
        result: Result<AlteredPartition, AlterPartitionRejection>,
    ) {
        let Some(partition) = view.partition_table().get(item.partition) else { return };
        if let Err(rejection) = &result {
            counters.isr_failures.fetch_add(1, Relaxed);
            let event = IsrEvent::Rejected { reason: rejection.to_string() };
            self.event_logger.record(event, partition.topic(), item.partition.partition);
        }
        partition.handle_isr_reply(isr::to_replica_input(item, result));
    }
}

fn without<'a>(all: &'a [BrokerId], excluded: &'a [BrokerId]) -> impl Iterator<Item = BrokerId> + 'a {
    all.iter().copied().filter(|broker| !excluded.contains(broker))
}
