//! The metadata with which one surviving node begins a new quorum, after a majority of the voters is lost.
//!
//! The lost quorum may have decided more than the survivor knows, and other nodes and clients may remember that. So every
//! counter that fences leaps beyond what can have been given out: offsets (and with them broker epochs), leader and partition
//! epochs, producer ids, and the quorum's own epoch ([`crate::quorum::recovery_epoch`]).
//!
//! Nobody leads at first. The replicas that were in sync stay eligible, so each partition is led again by a complete replica as
//! soon as its broker registers.

use super::image::MetadataImage;
use super::records::{BrokerState, ConfigResource, PartitionState, Record, at};
use super::voting::vote_is_owed;
use crate::config::ConfigMap;
use crate::coordinator::internal_topics::InternalTopic;
use crate::ids::{BrokerId, LeaderEpoch, PartitionEpoch, ProducerId, TopicId, TopicPartition};
use crate::quorum::recovery_slot;
use crate::sorted::SortedMap;
use crate::time::Timestamp;

const OFFSET_LEAP: i64 = 1 << 32;
const LEADER_EPOCH_LEAP: i32 = 10_000;
/// Every election raises the partition epoch, too, so this is the larger one.
const PARTITION_EPOCH_LEAP: i32 = 100_000;
const PRODUCER_ID_LEAP: i64 = 1 << 24;

/// The node that begins a new quorum.
#[derive(Clone, Debug)]
pub struct Survivor<'a> {
    pub id: BrokerId,
    /// The other voters of the lost quorum.
    pub lost_voters: &'a [BrokerId],
    /// The logs on its disk, if a part of its own metadata is damaged. Whole metadata know all logs that are to stay.
    pub logs: &'a [FoundPartition],
    /// The time, if the damage has taken the beginning of the metadata: then nothing tells which producer ids were given out.
    pub begins_anew_at: Option<Timestamp>,
}

/// A partition's log on the survivor's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundPartition {
    /// The name of its topic.
    pub topic: String,
    pub id: TopicPartition,
    /// The leader epoch of its last batch.
    pub last_epoch: LeaderEpoch,
}

/// The metadata of the new quorum.
#[derive(Clone, Debug)]
pub struct Rescued {
    /// To be stored as a snapshot.
    pub image: MetadataImage,
    /// Topics that were rebuilt from their logs. Their settings are lost, and they keep all records until those are set again.
    pub rebuilt_topics: Vec<String>,
}

impl Survivor<'_> {
    /// If an operator recovers two nodes, their histories share no epoch and no producer id.
    const fn leap_factor(&self) -> i32 {
        1 + recovery_slot(self.id)
    }

    /// Makes the metadata of the new quorum from what is `known` of the lost one.
    pub fn rescue(&self, known: &MetadataImage) -> Rescued {
        let mut image = known.clone();
        let rebuilt_topics = self.adopt_logs(&mut image);
        let mut records = Vec::new();
        for (id, broker) in image.brokers() {
            records.push(Record::BrokerChange { id, epoch: broker.epoch, state: BrokerState::Fenced });
        }
        for topic in image.topics() {
            for (index, state) in topic.partitions.iter() {
                let partition = at(topic.id, index.0);
                records.push(Record::PartitionChange { partition, state: self.without_leader(state) });
            }
        }
        records.extend(self.lost_voters.iter().map(|id| vote_is_owed(*id)));
        // No cluster gives out a producer id every millisecond since 1970.
        let by_clock = self.begins_anew_at.map_or(0, |now| now.0);
        let given_out = image.next_producer_id().max(image.producer_id_floor()).0.max(by_clock);
        let next = ProducerId(given_out + PRODUCER_ID_LEAP * i64::from(self.leap_factor()));
        records.push(Record::ProducerIds { next });
        let mut image = image.replayed(&records);
        image.pass(OFFSET_LEAP * i64::from(self.leap_factor()));
        image.assert_invariants();
        assert!(image.is_recovered_since(known), "nodes can tell that the quorum was recovered");
        Rescued { image, rebuilt_topics }
    }

    /// A partition that waits for one of its complete replicas. Lost voters count only if nobody else was in sync: an eligible
    /// replica that never returns would keep the survivor from leading after a power cut.
    fn without_leader(&self, state: &PartitionState) -> PartitionState {
        let is_complete = |id: &BrokerId| state.isr.contains(id) || state.elr.contains(id);
        let complete = state.replicas.iter().copied().filter(is_complete);
        let (lost, left): (Vec<_>, Vec<_>) = complete.partition(|id| self.lost_voters.contains(id));
        let factor = self.leap_factor();
        PartitionState {
            isr: Vec::new(),
            elr: if left.is_empty() { lost } else { left },
            leader: None,
            last_leader: state.leader.or(state.last_leader),
            leader_epoch: LeaderEpoch(state.leader_epoch.0 + LEADER_EPOCH_LEAP * factor),
            partition_epoch: PartitionEpoch(state.partition_epoch.0 + PARTITION_EPOCH_LEAP * factor),
            ..state.clone()
        }
    }

    /// Gives each log on the disk a place in the metadata, because a broker deletes the logs that have none. Answers the topics
    /// that it had to create.
    fn adopt_logs(&self, image: &mut MetadataImage) -> Vec<String> {
        let mut rebuilt = Vec::new();
        let logs: SortedMap<TopicPartition, &FoundPartition> =
            self.logs.iter().map(|log| (log.id, log)).collect();
        // In the order of the partitions, which a topic has without gaps.
        for log in logs.values() {
            let topic_id = log.id.topic_id;
            if image.topic_by_id(topic_id).is_none() {
                // The topic that had this name was deleted since: both would have the same directories.
                if let Some(id) = image.topic(&log.topic).map(|earlier| earlier.id) {
                    image.replay(&Record::RemoveTopic { id });
                }
                *image = image.replayed(&self.topic_records(image, &log.topic, topic_id));
                rebuilt.push(log.topic.clone());
            }
            let count = image.topic_by_id(topic_id).map_or(0, |topic| topic.partition_count());
            for index in count..=log.id.partition.0 {
                let mut state = PartitionState::new(vec![self.id], vec![self.id]);
                state.leader_epoch = state.leader_epoch.max(log.last_epoch);
                image.replay(&Record::Partition { partition: at(topic_id, index), state });
            }
            let mut state = image.partition(log.id).expect("it was there, or is created above").clone();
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

    /// A topic whose settings are unknown. The defaults of the brokers might delete its records.
    fn topic_records(&self, image: &MetadataImage, name: &str, id: TopicId) -> Vec<Record> {
        let settings = match InternalTopic::of(name, id) {
            Some(InternalTopic::Coordinated(topic)) => {
                topic.settings(&image.broker_config(self.id, &ConfigMap::new())).configs
            }
            Some(InternalTopic::Open(_)) | None => {
                let keep_all =
                    [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
                keep_all.map(|(name, value)| (name, value.to_owned())).to_vec()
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
}

impl MetadataImage {
    /// Whether the quorum was recovered between these images. If so, `before` may know things that this image never did.
    pub fn is_recovered_since(&self, before: &Self) -> bool {
        self.offset().0 - before.offset().0 >= OFFSET_LEAP / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDERS: TopicId = TopicId([1; 16]);

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    /// The topic `orders`, with a partition for each ISR.
    fn known(isrs: &[&[i32]]) -> MetadataImage {
        let mut image = MetadataImage::default();
        image.replay(&Record::Topic { id: ORDERS, name: "orders".to_owned() });
        for (index, isr) in (0..).zip(isrs) {
            let state = PartitionState::new(ids(&[1, 2, 3, 4]), ids(isr));
            image.replay(&Record::Partition { partition: at(ORDERS, index), state });
        }
        image
    }

    fn rescue(known: &MetadataImage, logs: &[FoundPartition]) -> Rescued {
        Survivor { id: BrokerId(1), lost_voters: &ids(&[2, 3]), logs, begins_anew_at: None }.rescue(known)
    }

    #[test]
    fn only_replicas_that_were_in_sync_may_lead_and_lost_voters_come_last() {
        let image = rescue(&known(&[&[2, 1, 3], &[4, 2], &[2, 3]]), &[]).image;
        let states = [0, 1, 2].map(|index| image.partition(at(ORDERS, index)).unwrap());
        assert_eq!(states.map(|state| state.elr.clone()), [ids(&[1]), ids(&[4]), ids(&[2, 3])]);
        assert!(states.iter().all(|state| state.leader.is_none() && state.isr.is_empty()));
        assert_eq!(image.owed_votes().collect::<Vec<_>>(), ids(&[2, 3]));
    }

    #[test]
    fn a_node_that_knew_more_than_the_survivor_keeps_its_topic_and_sees_every_epoch_rise() {
        let rescued = rescue(&known(&[&[1, 2, 3]]), &[]).image;
        let mut ahead = known(&[&[1, 2, 3], &[1, 2, 3]]);
        ahead.replay(&Record::ProducerIds { next: ProducerId(50_000) });
        for _ in 0..500 {
            let state = ahead.partition(at(ORDERS, 0)).unwrap().elect(BrokerId(2));
            ahead.replay(&Record::PartitionChange { partition: at(ORDERS, 0), state });
        }
        assert!(rescued.is_recovered_since(&ahead));
        let changes = rescued.changes_since(&ahead);
        assert!(!changes.iter().any(|record| matches!(record, Record::RemoveTopic { .. })), "{changes:?}");
        // The replay asserts that epochs and producer ids rise.
        assert_eq!(ahead.replayed(&changes).partition(at(ORDERS, 0)), rescued.partition(at(ORDERS, 0)));
    }

    #[test]
    fn logs_that_damaged_metadata_do_not_know_get_a_topic_that_deletes_nothing() {
        let found = |topic: &str, id, index, epoch| FoundPartition {
            topic: topic.to_owned(),
            id: at(id, index),
            last_epoch: LeaderEpoch(epoch),
        };
        let (rides, offsets) = (TopicId([2; 16]), TopicId([3; 16]));
        let logs = [
            found("rides", rides, 2, 500_000_007),
            found("orders", ORDERS, 1, 4),
            found("__consumer_offsets", offsets, 0, 0),
        ];
        let Rescued { image, rebuilt_topics } = rescue(&known(&[&[1]]), &logs);
        assert_eq!(rebuilt_topics, ["__consumer_offsets", "rides"]);
        for log in &logs {
            let state = image.partition(log.id).unwrap();
            assert!(state.leader_epoch > log.last_epoch && state.elr == ids(&[1]), "{state:?}");
        }
        assert_eq!(image.config(&ConfigResource::Topic(rides))["retention.ms"], "-1");
        assert_eq!(image.config(&ConfigResource::Topic(offsets))["cleanup.policy"], "compact");
    }
}
