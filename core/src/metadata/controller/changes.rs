//! Applies one change to many partitions and collects the results in one batch of records, for example when a
//! broker is fenced or unfenced.

use super::election::{Candidates, PartitionChange};
use super::{Controller, PlanContext};
use crate::config::TopicConfig;
use crate::guard;
use crate::ids::{BrokerId, PartitionIndex, TopicPartition};
use crate::metadata::image::{MetadataImage, Topic};
use crate::metadata::records::{ConfigResource, PartitionState, Record, at};
use crate::sorted::SortedSet;

/// The broker setting that marks a broker as drained. A drained broker receives no new replicas, and leads a
/// partition only if no other replica can.
pub(super) const DRAINED: &str = "highwater.broker.drained";

/// The availability of the brokers as it will be after the plan that is being built has been applied.
pub(super) struct BrokersAfter<'a> {
    image: &'a MetadataImage,
    /// The brokers that the plan makes inactive.
    pub(super) gone: Vec<BrokerId>,
    /// The broker that the plan makes active, if any.
    pub(super) come: Option<BrokerId>,
    /// The brokers that are being drained.
    pub(super) drained: SortedSet<BrokerId>,
    /// The brokers whose disks are full or stalled.
    pub(super) sick: Vec<BrokerId>,
}

impl<'a> BrokersAfter<'a> {
    /// Returns the brokers' current availability according to `image`.
    pub(super) fn new(image: &'a MetadataImage) -> Self {
        Self {
            image,
            gone: Vec::new(),
            come: None,
            drained: drained(image),
            sick: image.sick_brokers().collect(),
        }
    }

    /// Returns the availability in `image`, with the `deactivated` brokers treated as inactive.
    pub(super) fn without(image: &'a MetadataImage, gone: &[BrokerId]) -> Self {
        Self { gone: gone.to_vec(), ..Self::new(image) }
    }

    /// Returns the availability in `image`, with the `activated` broker treated as active.
    pub(super) fn with(image: &'a MetadataImage, come: BrokerId) -> Self {
        Self { come: Some(come), ..Self::new(image) }
    }

    pub(super) fn is_active(&self, id: BrokerId) -> bool {
        let was_active = self.image.broker(id).is_some_and(|registration| registration.is_active());
        !self.gone.contains(&id) && (was_active || self.come == Some(id))
    }

    /// Whether broker `id` may lead `partition` and be in its ISR: the broker is active and its replica has not
    /// failed.
    fn serves(&self, partition: TopicPartition, id: BrokerId) -> bool {
        self.is_active(id) && guard!(FailedReplicaLeadsNothing, !self.image.is_failed(partition, id))
    }
}

/// Returns the registered brokers that are being drained.
pub(in crate::metadata) fn drained(image: &MetadataImage) -> SortedSet<BrokerId> {
    let is_drained = |id: &BrokerId| {
        let value = image.config(&ConfigResource::Broker(*id)).get(DRAINED);
        value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    };
    image.brokers().map(|(id, _)| id).filter(is_drained).collect()
}

impl Controller {
    /// Applies `change` to each partition that `is_affected` selects, and returns a record for each partition
    /// whose state changes. `brokers` determines which brokers may lead and be in an ISR afterwards.
    pub(super) fn change_partitions(
        &self,
        context: PlanContext<'_>,
        brokers: &BrokersAfter<'_>,
        concerns: impl Fn(&PartitionState) -> bool,
        change: impl for<'c> Fn(PartitionChange<'c>) -> PartitionChange<'c>,
    ) -> Vec<Record> {
        let mut records = Vec::new();
        for topic in self.latest.topics() {
            let mut config = None;
            for (index, before) in topic.partitions.iter().filter(|(_, state)| concerns(state)) {
                let config = config.get_or_insert_with(|| self.topic_config(context, topic));
                let partition = at(topic.id, index.0);
                if let Some(state) = changed(partition, before, config, brokers, &change) {
                    records.push(Record::PartitionChange { partition, state });
                }
            }
        }
        records
    }

    /// Applies `change` to one partition and returns its new state, or `None` if the state is unchanged.
    pub(super) fn change_partition(
        &self,
        context: PlanContext<'_>,
        brokers: &BrokersAfter<'_>,
        (topic, index): (&Topic, PartitionIndex),
        before: &PartitionState,
        change: impl for<'c> Fn(PartitionChange<'c>) -> PartitionChange<'c>,
    ) -> Option<PartitionState> {
        changed(at(topic.id, index.0), before, &self.topic_config(context, topic), brokers, &change)
    }

    fn topic_config(&self, context: PlanContext<'_>, topic: &Topic) -> TopicConfig {
        self.latest.topic_config(context.node, context.fixed, topic.id)
    }
}

fn changed(
    partition: TopicPartition,
    before: &PartitionState,
    config: &TopicConfig,
    brokers: &BrokersAfter<'_>,
    change: &impl for<'c> Fn(PartitionChange<'c>) -> PartitionChange<'c>,
) -> Option<PartitionState> {
    let candidates = Candidates {
        is_active: &|id| brokers.serves(partition, id),
        is_drained: &|id| brokers.drained.contains(&id),
    };
    let isr_min_of = |leader| brokers.image.insync_replicas_min_of(leader, partition.topic_id);
    let blank =
        PartitionChange::new(before, config.insync_replicas_min, config.unclean_leader_election, &candidates);
    change(blank.sparing(&brokers.sick).leaders_need(&isr_min_of)).build()
}
