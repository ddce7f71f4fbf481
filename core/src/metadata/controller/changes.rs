//! Applies one change to many partitions and collects the results in one batch of records, for example when a
//! broker is fenced or unfenced.

use super::comparison::LogComparison;
use super::election::{LeaderCandidates, PartitionChange};
use super::{Controller, PlanContext};
use crate::config::TopicConfig;
use crate::guard;
use crate::ids::{BrokerId, PartitionIndex, TopicPartition};
use crate::metadata::image::{MetadataImage, Topic};
use crate::metadata::records::{ConfigResource, PartitionState, Record, topic_partition};
use crate::sorted::SortedSet;

/// The broker setting that marks a broker as drained. A drained broker receives new replicas only if a
/// partition needs it or its rack, and leads a partition only if no other in-sync replica can.
pub(super) const DRAINED_SETTING: &str = "highwater.broker.drained";

/// The brokers that may lead partitions and be in an ISR once the controller's current batch of metadata
/// records is applied. It combines the metadata image with that batch's changes to brokers.
pub(super) struct BrokerAvailability<'a> {
    image: &'a MetadataImage,
    /// The brokers that the metadata batch being planned makes inactive, for example by fencing them.
    pub(super) deactivated: Vec<BrokerId>,
    /// The broker that the metadata batch being planned unfences, if any.
    pub(super) activated: Option<BrokerId>,
    /// The brokers that an operator is draining (`highwater.broker.drained`). They lead a partition only if no
    /// other in-sync replica can.
    pub(super) drained: SortedSet<BrokerId>,
    /// The brokers whose disks are full or stalled.
    pub(super) faulty: Vec<BrokerId>,
}

impl<'a> BrokerAvailability<'a> {
    /// Creates the set of brokers that may lead and be in an ISR according to `image`, with no pending changes.
    pub(super) fn new(image: &'a MetadataImage) -> Self {
        Self {
            image,
            deactivated: Vec::new(),
            activated: None,
            drained: drained_brokers(image),
            faulty: image.brokers_with_disk_fault().collect(),
        }
    }

    /// Creates the set of brokers that may lead and be in an ISR according to `image`, but treats the
    /// `deactivated` brokers as inactive.
    pub(super) fn without(image: &'a MetadataImage, deactivated: &[BrokerId]) -> Self {
        Self { deactivated: deactivated.to_vec(), ..Self::new(image) }
    }

    /// Creates the set of brokers that may lead and be in an ISR according to `image`, but treats the
    /// `activated` broker as active.
    pub(super) fn with(image: &'a MetadataImage, activated: BrokerId) -> Self {
        Self { activated: Some(activated), ..Self::new(image) }
    }

    pub(super) fn is_active(&self, id: BrokerId) -> bool {
        let was_active = self.image.broker(id).is_some_and(|registration| registration.is_active());
        !self.deactivated.contains(&id) && (was_active || self.activated == Some(id))
    }

    /// Prepares the comparison of a partition's logs. Returns `None` below metadata level 8, at which brokers do
    /// not report their logs.
    pub(super) fn compare_logs<'s>(
        &'s self,
        partition: TopicPartition,
        state: &'s PartitionState,
    ) -> Option<LogComparison<'s>> {
        let can_lead = |id| self.can_serve(partition, id);
        self.image.supports_redundancy().then(|| LogComparison::new(self.image, partition, state, &can_lead))
    }

    /// Whether broker `id` may lead `partition` and be in its ISR: the broker is active and its replica has not
    /// failed.
    fn can_serve(&self, partition: TopicPartition, id: BrokerId) -> bool {
        self.is_active(id) && guard!(FailedReplicaLeadsNothing, !self.image.is_replica_failed(partition, id))
    }
}

/// Returns the registered brokers that an operator is draining, that is, those with
/// `highwater.broker.drained=true`.
pub(crate) fn drained_brokers(image: &MetadataImage) -> SortedSet<BrokerId> {
    let is_drained = |id: &BrokerId| {
        let value = image.config(&ConfigResource::Broker(*id)).get(DRAINED_SETTING);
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
        brokers: &BrokerAvailability<'_>,
        is_affected: impl Fn(&PartitionState) -> bool,
        change: impl for<'c> Fn(PartitionChange<'c>) -> PartitionChange<'c>,
    ) -> Vec<Record> {
        let mut records = Vec::new();
        for topic in self.latest.topics() {
            let mut config = None;
            for (index, before) in topic.partitions.iter().filter(|(_, state)| is_affected(state)) {
                let config = config.get_or_insert_with(|| self.topic_config(context, topic));
                let partition = topic_partition(topic.id, index.0);
                if let Some(state) = apply_change(partition, before, config, brokers, &change) {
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
        brokers: &BrokerAvailability<'_>,
        (topic, index): (&Topic, PartitionIndex),
        before: &PartitionState,
        change: impl for<'c> Fn(PartitionChange<'c>) -> PartitionChange<'c>,
    ) -> Option<PartitionState> {
        apply_change(
            topic_partition(topic.id, index.0),
            before,
            &self.topic_config(context, topic),
            brokers,
            &change,
        )
    }

    fn topic_config(&self, context: PlanContext<'_>, topic: &Topic) -> TopicConfig {
        self.latest.topic_config(context.node, context.static_config, topic.id)
    }
}

fn apply_change(
    partition: TopicPartition,
    before: &PartitionState,
    config: &TopicConfig,
    brokers: &BrokerAvailability<'_>,
    change: &impl for<'c> Fn(PartitionChange<'c>) -> PartitionChange<'c>,
) -> Option<PartitionState> {
    let candidates = LeaderCandidates {
        is_active: &|id| brokers.can_serve(partition, id),
        is_drained: &|id| brokers.drained.contains(&id),
    };
    let isr_min_of = |leader| brokers.image.effective_insync_replicas_min(leader, partition.topic_id);
    let unchanged =
        PartitionChange::new(before, config.insync_replicas_min, config.unclean_leader_election, &candidates)
            .with_reported_logs(brokers, partition);
    change(unchanged.with_faulty_brokers(&brokers.faulty).with_isr_min_of(&isr_min_of)).build()
}
