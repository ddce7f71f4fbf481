//! Builds the metadata with which one surviving node starts a new quorum after a majority of the voters is
//! lost.
//!
//! The lost quorum may have committed records that the survivor never received, and other nodes and clients may
//! have seen them. Every counter used for fencing therefore jumps past any value that the lost quorum could
//! have issued: offsets (and with them broker epochs), leader and partition epochs, producer ids, and the
//! quorum's own epoch ([`crate::quorum::recovery_epoch`]).
//!
//! Initially no partition has a leader. The replicas that were in sync stay eligible, so each partition gets a
//! leader when such a replica's broker registers. Their logs are first compared with the other replicas.

use super::image::MetadataImage;
use super::records::{BrokerState, ConfigResource, PartitionState, Record, topic_partition};
use super::voting::pending_voter_record;
use crate::config::{BrokerConfig, ConfigMap};
use crate::coordinator::internal_topics::InternalTopic;
use crate::ids::{BrokerId, LeaderEpoch, PartitionEpoch, ProducerId, TopicId, TopicPartition};
use crate::quorum::recovery_slot;
use crate::sorted::SortedMap;
use crate::time::Timestamp;

/// The amount by which the metadata offset jumps when one node restarts the quorum after a majority of voters
/// is lost, before multiplication by `jump_factor`. The jump skips all offsets that the lost quorum may have
/// used.
const OFFSET_JUMP: i64 = 1 << 32;
/// The amount by which each leader epoch jumps when one node restarts the quorum after a majority of voters is
/// lost, before multiplication by `jump_factor`. The jump skips all epochs that the lost quorum may have
/// issued.
const LEADER_EPOCH_JUMP: i32 = 10_000;
/// Exceeds the largest jump of a leader epoch in one quorum recovery, with the elections around it.
const RECOVERY_JUMP_LIMIT: i32 = 8 * LEADER_EPOCH_JUMP;
/// The amount by which each partition epoch jumps when one node restarts the quorum after a majority of voters
/// is lost, before multiplication by `jump_factor`. It exceeds the jump of the leader epoch because every
/// election also increments the partition epoch.
const PARTITION_EPOCH_JUMP: i32 = 100_000;
/// The amount by which the next producer id jumps when one node restarts the quorum after a majority of voters
/// is lost, before multiplication by `jump_factor`. The jump skips all ids that the lost quorum may have
/// allocated.
const PRODUCER_ID_JUMP: i64 = 1 << 24;

/// Whether two leader epochs of a partition are so far apart that a quorum recovery, or another rebuild of the
/// partition's metadata, lies between them.
pub const fn is_leader_epoch_jump(older: LeaderEpoch, newer: LeaderEpoch) -> bool {
    newer.0.saturating_sub(older.0) >= LEADER_EPOCH_JUMP / 2
}

/// Whether a quorum recovery or an adoption of strays lies between a log's last epoch and its partition's. The log may then
/// lack records that were committed earlier. Restores and promotions jump further, and adjust the groups' offsets themselves.
pub const fn is_log_recovered(log_epoch: LeaderEpoch, leader_epoch: LeaderEpoch) -> bool {
    is_leader_epoch_jump(log_epoch, leader_epoch)
        && leader_epoch.0.saturating_sub(log_epoch.0) < RECOVERY_JUMP_LIMIT
}

/// The node that starts a new metadata quorum after a majority of the voters is lost.
#[derive(Clone, Debug)]
pub struct SurvivingNode<'a> {
    pub id: BrokerId,
    /// The voters of the lost metadata quorum, other than the surviving node. They are marked to become voters
    /// again if they return.
    pub lost_voters: &'a [BrokerId],
    /// The partition logs on the surviving node's disk if its metadata is partly damaged, and empty otherwise.
    /// They are added to the recovered metadata so that the broker does not delete them. Intact metadata
    /// already lists every log that must be retained.
    pub logs: &'a [LocalPartitionLog],
    /// The current time if damage destroyed the start of the surviving node's metadata log, and `None`
    /// otherwise. The allocated producer ids are unknown in that case, so the clock supplies a safe lower bound
    /// for new ones.
    pub history_lost_at: Option<Timestamp>,
    /// Whether the node's last registration has used another data directory, so that this one lacks its replicas.
    pub has_new_directory: bool,
}

/// A partition's log on the surviving node's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalPartitionLog {
    /// The name of the topic that the log belongs to.
    pub topic: String,
    pub id: TopicPartition,
    /// The leader epoch of the log's last batch.
    pub last_epoch: LeaderEpoch,
}

/// The result of a quorum recovery: the initial metadata of the new quorum.
#[derive(Clone, Debug)]
pub struct RescuedMetadata {
    /// The new quorum's metadata image, which the caller must store as a snapshot.
    pub image: MetadataImage,
    /// The names of the topics that were missing from the damaged metadata and were recreated from the logs on
    /// disk. Their settings are lost, so they retain all records until an operator configures them again. A
    /// coordinator's internal topic gets its standard settings instead.
    pub rebuilt_topics: Vec<String>,
}

impl SurvivingNode<'_> {
    /// Returns the multiplier, from 1 to 7, by which a quorum recovery on this node scales its jumps of
    /// offsets, epochs and producer ids. If an operator recovers the quorum from two nodes, different
    /// multipliers keep the two histories from sharing an epoch or a producer id. Node ids that are equal
    /// modulo 7 have the same multiplier.
    const fn jump_factor(&self) -> i32 {
        1 + recovery_slot(self.id)
    }

    /// Builds the metadata with which this node starts a new quorum. `last_known` is its latest image of the
    /// lost quorum's metadata. In the result all brokers are fenced, no partition has a leader, and the offset,
    /// the partitions' epochs and the producer ids have jumped past any that the lost quorum may have issued.
    pub fn rescue(&self, last_known: &MetadataImage) -> RescuedMetadata {
        let mut image = last_known.clone();
        let rebuilt_topics = self.adopt_logs(&mut image);
        let mut records = Vec::new();
        for (id, broker) in image.brokers() {
            records.push(Record::BrokerChange { id, epoch: broker.epoch, state: BrokerState::Fenced });
        }
        for topic in image.topics() {
            for (index, state) in topic.partitions.iter() {
                let partition = topic_partition(topic.id, index.0);
                let state = self.without_leader(state);
                let mark = self.mark_unverified(&image, partition, &state);
                records.push(Record::PartitionChange { partition, state });
                records.extend(mark);
            }
        }
        records.extend(self.lost_voters.iter().map(|id| pending_voter_record(*id)));
        // No cluster has allocated one producer id per millisecond since 1970, so the time is a safe lower
        // bound.
        let clock_floor = self.history_lost_at.map_or(0, |now| now.0);
        let allocated_end = image.next_producer_id().max(image.producer_id_floor()).0.max(clock_floor);
        let next = ProducerId(allocated_end + PRODUCER_ID_JUMP * i64::from(self.jump_factor()));
        records.push(Record::ProducerIds { next });
        let mut image = image.replayed(&records);
        image.skip_records(OFFSET_JUMP * i64::from(self.jump_factor()));
        image.assert_invariants();
        assert!(
            image.is_recovered_since(last_known),
            "the offset jump must let nodes detect the quorum recovery"
        );
        RescuedMetadata { image, rebuilt_topics }
    }

    /// Returns the record that makes the election compare the eligible logs with the other replicas. Even a clean
    /// shutdown does not prove a log complete: the lost quorum may have removed it from the ISR, and the survivor may
    /// have missed that.
    fn mark_unverified(
        &self,
        image: &MetadataImage,
        partition: TopicPartition,
        state: &PartitionState,
    ) -> Option<Record> {
        let may_be_outdated = !self.lost_voters.is_empty() && state.replicas.len() > 1;
        let unmarked = Vec::from_iter(state.elr.iter().filter(|id| !image.is_unverified(partition, **id)));
        (may_be_outdated && image.supports_redundancy() && !unmarked.is_empty()).then(|| {
            let mut evidence = image.election_evidence(partition);
            evidence.unverified.extend(unmarked);
            Record::ElectionEvidence { partition, evidence }
        })
    }

    /// Returns `state` with no leader, an empty ISR, and epochs beyond any that the lost quorum may have
    /// issued. The former ISR and ELR members form the new ELR.
    ///
    /// Lost voters stay eligible only if no other replica was in sync: an eligible replica that never returns
    /// would prevent the survivor from leading after a power loss. A survivor on a new directory does not count as such a replica.
    fn without_leader(&self, state: &PartitionState) -> PartitionState {
        let is_complete = |id: &BrokerId| state.isr.contains(id) || state.elr.contains(id);
        let complete = state.replicas.iter().copied().filter(is_complete);
        let is_lost =
            |id: &BrokerId| self.lost_voters.contains(id) || (*id == self.id && self.has_new_directory);
        let (lost, surviving): (Vec<_>, Vec<_>) = complete.partition(is_lost);
        let factor = self.jump_factor();
        PartitionState {
            isr: Vec::new(),
            elr: if surviving.is_empty() { lost } else { surviving },
            leader: None,
            last_leader: state.leader.or(state.last_leader),
            leader_epoch: LeaderEpoch(state.leader_epoch.0 + LEADER_EPOCH_JUMP * factor),
            partition_epoch: PartitionEpoch(state.partition_epoch.0 + PARTITION_EPOCH_JUMP * factor),
            ..state.clone()
        }
    }

    /// Adds each log on the survivor's disk to `image`, because a broker deletes logs that the metadata does
    /// not assign to it. Returns the names of the topics that had to be created.
    fn adopt_logs(&self, image: &mut MetadataImage) -> Vec<String> {
        let mut rebuilt = Vec::new();
        let logs: SortedMap<TopicPartition, &LocalPartitionLog> =
            self.logs.iter().map(|log| (log.id, log)).collect();
        // Iterate in partition order, because a topic's partition indexes must have no gaps.
        for log in logs.values() {
            let topic_id = log.id.topic_id;
            if image.topic_by_id(topic_id).is_none() {
                // The earlier topic with this name must have been deleted, because both would use the same
                // directories.
                if let Some(id) = image.topic(&log.topic).map(|earlier| earlier.id) {
                    image.replay(&Record::RemoveTopic { id });
                }
                let config = image.broker_config(self.id, &ConfigMap::new());
                *image = image.replayed(&rebuilt_topic_records(&config, &log.topic, topic_id));
                rebuilt.push(log.topic.clone());
            }
            let count = image.topic_by_id(topic_id).map_or(0, |topic| topic.partition_count());
            for index in count..=log.id.partition.0 {
                let mut state = PartitionState::new(vec![self.id], vec![self.id]);
                state.leader_epoch = state.leader_epoch.max(log.last_epoch);
                image.replay(&Record::Partition { partition: topic_partition(topic_id, index), state });
            }
            let mut state =
                image.partition(log.id).expect("the partition existed or was created above").clone();
            if !state.replicas.contains(&self.id) {
                state.replicas.push(self.id);
            }
            state.leader_epoch = state.leader_epoch.max(log.last_epoch);
            state.partition_epoch = PartitionEpoch(state.partition_epoch.0 + 1);
            image.replay(&Record::PartitionChange { partition: log.id, state });
        }
        rebuilt.sort();
        rebuilt
    }
}

/// Returns the records that recreate a topic whose settings are lost. A coordinator's internal topic gets
/// its standard settings. Any other topic gets unlimited retention, because the broker defaults might
/// delete its records.
pub(super) fn rebuilt_topic_records(config: &BrokerConfig, name: &str, id: TopicId) -> Vec<Record> {
    let settings = match InternalTopic::identify(name, id) {
        Some(InternalTopic::Coordinated(topic)) => topic.settings(config).configs,
        Some(InternalTopic::ClientWritten(_)) | None => {
            let retain_all =
                [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
            retain_all.map(|(name, value)| (name, value.to_owned())).to_vec()
        }
    };
    let setting = |(name, value): (&str, String)| Record::Config {
        resource: ConfigResource::Topic(id),
        name: name.to_owned(),
        value: Some(value),
    };
    let topic = Record::Topic { id, name: name.to_owned() };
    std::iter::once(topic).chain(settings.into_iter().map(setting)).collect()
}

impl MetadataImage {
    /// Whether a quorum recovery, in which one node restarts the metadata quorum after a majority is lost,
    /// happened between `before` and this image. The recovery shows as a huge jump of the offset. If one
    /// happened, `before` may contain changes that are missing from this image's history.
    pub fn is_recovered_since(&self, before: &Self) -> bool {
        self.offset().0 - before.offset().0 >= OFFSET_JUMP / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{FORMAT_FEATURE, FORMAT_REDUNDANCY};

    const ORDERS: TopicId = TopicId([1; 16]);

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    /// Returns an image with the topic `orders`, which has one partition for each ISR in `isrs`.
    fn image_with_isrs(isrs: &[&[i32]]) -> MetadataImage {
        let mut image = MetadataImage::default();
        image.replay(&Record::Topic { id: ORDERS, name: "orders".to_owned() });
        for (index, isr) in (0..).zip(isrs) {
            let state = PartitionState::new(ids(&[1, 2, 3, 4]), ids(isr));
            image.replay(&Record::Partition { partition: topic_partition(ORDERS, index), state });
        }
        image
    }

    fn rescue(last_known: &MetadataImage, logs: &[LocalPartitionLog]) -> RescuedMetadata {
        SurvivingNode {
            id: BrokerId(1),
            lost_voters: &ids(&[2, 3]),
            logs,
            history_lost_at: None,
            has_new_directory: false,
        }
        .rescue(last_known)
    }

    #[test]
    fn only_replicas_that_were_in_sync_may_lead_and_lost_voters_come_last() {
        let image = rescue(&image_with_isrs(&[&[2, 1, 3], &[4, 2], &[2, 3]]), &[]).image;
        let states = [0, 1, 2].map(|index| image.partition(topic_partition(ORDERS, index)).unwrap());
        assert_eq!(states.map(|state| state.elr.clone()), [ids(&[1]), ids(&[4]), ids(&[2, 3])]);
        assert!(states.iter().all(|state| state.leader.is_none() && state.isr.is_empty()));
        assert_eq!(image.pending_voters().collect::<Vec<_>>(), ids(&[2, 3]));
    }

    #[test]
    fn a_survivor_on_a_new_directory_does_not_displace_the_lost_voters() {
        let lost_voters = &ids(&[2, 3]);
        let survivor = SurvivingNode {
            id: BrokerId(1),
            lost_voters,
            logs: &[],
            history_lost_at: None,
            has_new_directory: true,
        };
        let image = survivor.rescue(&image_with_isrs(&[&[1, 2, 3]])).image;
        assert_eq!(image.partition(topic_partition(ORDERS, 0)).unwrap().elr, ids(&[1, 2, 3]));
    }

    #[test]
    fn every_eligible_log_is_compared_if_the_metadata_level_allows_it() {
        let is_compared = |image: &MetadataImage| {
            let rescued = rescue(image, &[]).image;
            [(0, 1), (0, 4), (1, 4), (2, 3)]
                .into_iter()
                .all(|(index, id)| rescued.is_unverified(topic_partition(ORDERS, index), BrokerId(id)))
        };
        let image = image_with_isrs(&[&[1, 2, 4], &[2, 4], &[2, 3]]);
        assert!(!is_compared(&image));
        assert!(is_compared(
            &image.replayed(&[Record::Feature { name: FORMAT_FEATURE.to_owned(), level: FORMAT_REDUNDANCY }])
        ));
    }

    #[test]
    fn a_node_ahead_of_the_survivor_retains_its_topic_and_sees_every_epoch_increase() {
        let rescued = rescue(&image_with_isrs(&[&[1, 2, 3]]), &[]).image;
        let mut ahead = image_with_isrs(&[&[1, 2, 3], &[1, 2, 3]]);
        ahead.replay(&Record::ProducerIds { next: ProducerId(50_000) });
        for _ in 0..500 {
            let state = ahead.partition(topic_partition(ORDERS, 0)).unwrap().elect(BrokerId(2));
            ahead.replay(&Record::PartitionChange { partition: topic_partition(ORDERS, 0), state });
        }
        assert!(rescued.is_recovered_since(&ahead));
        let changes = rescued.changes_since(&ahead);
        assert!(!changes.iter().any(|record| matches!(record, Record::RemoveTopic { .. })), "{changes:?}");
        // The replay asserts that epochs and producer ids increase.
        assert_eq!(
            ahead.replayed(&changes).partition(topic_partition(ORDERS, 0)),
            rescued.partition(topic_partition(ORDERS, 0))
        );
    }

    #[test]
    fn logs_missing_from_damaged_metadata_get_a_topic_with_unlimited_retention() {
        let local_log = |topic: &str, id, index, epoch| LocalPartitionLog {
            topic: topic.to_owned(),
            id: topic_partition(id, index),
            last_epoch: LeaderEpoch(epoch),
        };
        let (rides, offsets) = (TopicId([2; 16]), TopicId([3; 16]));
        let logs = [
            local_log("rides", rides, 2, 500_000_007),
            local_log("orders", ORDERS, 1, 4),
            local_log("__consumer_offsets", offsets, 0, 0),
        ];
        let RescuedMetadata { image, rebuilt_topics } = rescue(&image_with_isrs(&[&[1]]), &logs);
        assert_eq!(rebuilt_topics, ["__consumer_offsets", "rides"]);
        for log in &logs {
            let state = image.partition(log.id).unwrap();
            assert!(state.leader_epoch > log.last_epoch && state.elr == ids(&[1]), "{state:?}");
        }
        assert_eq!(image.config(&ConfigResource::Topic(rides))["retention.ms"], "-1");
        assert_eq!(image.config(&ConfigResource::Topic(offsets))["cleanup.policy"], "compact");
    }
}
