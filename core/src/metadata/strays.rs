//! Decides what happens to a log that the metadata do not assign to its broker.
//!
//! The broker deletes the log only if its own history of the metadata has assigned the replica to it earlier,
//! so that a later record must have removed the replica. It sets any other log aside as a *stray*, and also
//! a log that [may be the last copy](last_copy_epoch).
//!
//! The metadata that a returning broker finds can name a leader that is already dead. The log of a replica that has
//! moved away in its absence therefore becomes a *provisional* stray, which a [`LeaderWatch`] releases for deletion.
//!
//! An operator adopts the stray logs of a topic in these steps, each of which can be repeated:
//!
//! 1. [`ListStrays`] collects the logs of all brokers, and [`StrayTopic::group`] groups them.
//! 2. [`AdoptStrays`] with `validate_only` returns the partitions that the controller can create.
//! 3. [`PrepareAdoption`] marks the logs of those partitions on each broker.
//! 4. [`AdoptStrays`] creates the partitions. Each broker moves its marked log back when it opens the replica.

use super::{MetadataImage, PartitionState, Record};
use crate::cluster_control::{ControlOperation, ControlTarget};
use crate::guard;
use crate::ids::{BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::ops::Range;
use std::time::Duration;

/// The distance between the last epoch in an adopted log and the partition's new leader epoch. It skips the
/// epochs without records, which clients may have seen.
const ADOPTION_EPOCH_JUMP: i32 = 10_000;

/// The largest lead of a log's epoch over the metadata that elections explain. A larger lead stems from the epoch
/// jump of a rival quorum recovery, which the operator has abandoned.
const ELECTION_EPOCH_LEAD_MAX: i32 = 5_000;

/// The duration of a [`LeaderWatch`], in session timeouts. One suffices to fence a dead broker, and the others let
/// that change reach this broker.
const WATCHED_SESSION_TIMEOUTS: u32 = 3;

/// The replicas that one uninterrupted history of the metadata has ever assigned to a broker, since the snapshot
/// from which the broker started.
#[derive(Debug)]
pub struct LogProvenance {
    broker: BrokerId,
    directory_id: DirectoryId,
    /// Whether the broker's latest registration so far has used another data directory, as with an unmounted disk.
    /// Its membership in an ISR then says nothing about the local logs.
    is_on_other_directory: bool,
    snapshot: MetadataImage,
    /// The topics whose deletion an earlier process has received, and probably executed.
    deleted_before_start: SortedSet<TopicId>,
    /// The names of the topics that were created since the snapshot.
    new_topics: SortedMap<TopicId, String>,
    /// The latest state of each of those partitions that has changed since the snapshot.
    changed: SortedMap<TopicPartition, PartitionState>,
    /// The partitions that have had an unclean election since the broker was last in their ISR.
    uncleanly_elected: SortedSet<TopicPartition>,
    /// For each partition in `changed`, the last leader epoch with the broker in its ISR, or else the first known one.
    complete_epochs: SortedMap<TopicPartition, LeaderEpoch>,
}

impl LogProvenance {
    pub fn new(broker: BrokerId, directory_id: DirectoryId, snapshot: MetadataImage) -> Self {
        Self {
            broker,
            directory_id,
            is_on_other_directory: false,
            snapshot,
            deleted_before_start: SortedSet::new(),
            new_topics: SortedMap::new(),
            changed: SortedMap::new(),
            uncleanly_elected: SortedSet::new(),
            complete_epochs: SortedMap::new(),
        }
    }

    /// Adds the deletions among `records`, which this process has found in its metadata log. They need not be known as
    /// committed, because a killed process may have executed more records than it has recorded.
    pub fn observe_stored(&mut self, records: &[Record]) {
        for record in records {
            if let Record::RemoveTopic { id } = record {
                self.deleted_before_start.insert(*id);
            }
        }
    }

    /// Adds the assignments of the next committed records.
    pub fn observe(&mut self, records: &[Record]) {
        for record in records {
            if let Record::Topic { id, name } = record {
                self.new_topics.insert(*id, name.to_string());
            }
            if let Record::RegisterBroker { id, registration } = record
                && *id == self.broker
            {
                self.is_on_other_directory = registration.directory_id != self.directory_id.0;
            }
            if let Record::Partition { partition, state } | Record::PartitionChange { partition, state } =
                record
                && (state.replicas.contains(&self.broker) || self.was_assigned(*partition))
            {
                self.observe_change(*partition, state);
            }
        }
    }

    fn observe_change(&mut self, partition: TopicPartition, state: &PartitionState) {
        let before = self.changed.get(&partition).or_else(|| self.snapshot.partition(partition));
        let is_unclean = before.is_some_and(|before| state.replaces_complete_replicas(before));
        let complete_epoch =
            self.complete_epochs.entry(partition).or_insert(before.unwrap_or(state).leader_epoch);
        if state.isr.contains(&self.broker) && !self.is_on_other_directory {
            *complete_epoch = state.leader_epoch;
            self.uncleanly_elected.remove(&partition);
        } else if is_unclean {
            self.uncleanly_elected.insert(partition);
        }
        self.changed.insert(partition, state.clone());
    }

    /// Whether an unclean election may have discarded records that only this broker's log has. The changes that a
    /// broker derives from a snapshot can hide that election, but from level 8 `image` has its epoch.
    fn has_missed_unclean_election(&self, image: &MetadataImage, partition: TopicPartition) -> bool {
        let epochs = image.unclean_epoch(partition).zip(self.complete_epochs.get(&partition));
        self.uncleanly_elected.contains(&partition)
            || epochs.is_some_and(|(unclean, complete)| unclean > *complete)
    }

    /// Whether a directory with the id of `partition` is an operator's copy, and not the replica's own log. That is so if
    /// it has another name than its topic, or if an earlier process has already deleted the topic. A broker drops a
    /// log's recovery point when it removes the log.
    pub fn is_copy(
        &self,
        directory_topic: &str,
        partition: TopicPartition,
        has_recovery_point: bool,
    ) -> bool {
        let id = partition.topic_id;
        let in_snapshot = || self.snapshot.topic_by_id(id).map(|topic| &*topic.name);
        let name = self.new_topics.get(&id).map(String::as_str).or_else(in_snapshot);
        let was_removed = self.deleted_before_start.contains(&id) && !has_recovery_point;
        was_removed || name.is_some_and(|name| name != directory_topic)
    }

    fn was_assigned(&self, partition: TopicPartition) -> bool {
        self.changed.contains_key(&partition)
            || self.snapshot.partition(partition).is_some_and(|state| state.replicas.contains(&self.broker))
    }
}

/// Whether a broker may delete a log that the current metadata do not assign to it. `provenance` is `None` if
/// those metadata may not continue the broker's own history.
pub fn can_delete_unassigned_log(provenance: Option<&LogProvenance>, partition: TopicPartition) -> bool {
    guard!(LogRemovalExplained, provenance.is_some_and(|provenance| provenance.was_assigned(partition)))
}

/// Returns the leader epoch of `partition` if the log of a former replica may be its last copy. That is so while
/// the partition has no leader, because the replicas that replaced the log may never return, and after an unclean
/// election that the broker has missed.
pub fn last_copy_epoch(
    image: &MetadataImage,
    provenance: Option<&LogProvenance>,
    partition: TopicPartition,
) -> Option<LeaderEpoch> {
    let state = image.partition(partition)?;
    let was_overruled =
        provenance.is_some_and(|provenance| provenance.has_missed_unclean_election(image, partition));
    let is_redundant = guard!(FormerReplicaRedundant, state.leader.is_some() && !was_overruled);
    (!is_redundant).then_some(state.leader_epoch)
}

/// What the current metadata imply for a provisional stray.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StrayVerdict {
    /// The partition has a leader, or was deleted.
    Redundant,
    /// The log is the last copy unless a complete replica returns.
    Leaderless,
    /// The partition may have had an unclean election, so only an operator may delete the log.
    Permanent,
}

impl StrayVerdict {
    pub fn new(image: &MetadataImage, provenance: Option<&LogProvenance>, partition: TopicPartition) -> Self {
        let was_overruled =
            provenance.is_some_and(|provenance| provenance.has_missed_unclean_election(image, partition));
        if was_overruled || !can_delete_unassigned_log(provenance, partition) {
            Self::Permanent
        } else if last_copy_epoch(image, provenance, partition).is_some() {
            Self::Leaderless
        } else {
            Self::Redundant
        }
    }
}

/// Whether a former replica's log, which may be the last copy, can be deleted once its partition has a leader again.
/// Below level 8, a snapshot could hide that this leader stems from an unclean election.
pub fn is_last_copy_provisional(
    image: &MetadataImage,
    provenance: Option<&LogProvenance>,
    partition: TopicPartition,
) -> bool {
    image.supports_redundancy() && StrayVerdict::new(image, provenance, partition) == StrayVerdict::Leaderless
}

/// Confirms that a partition's leader is alive, by waiting until one controller has had the time to fence it.
#[derive(Debug, Default)]
pub struct LeaderWatch {
    /// The controller's epoch, and the time since which it has continuously responded to this broker.
    contact: Option<(LeaderEpoch, Instant)>,
}

impl LeaderWatch {
    /// Returns whether the leader is confirmed. `controller_epoch` is `None` while this broker has no lease.
    pub fn poll(
        &mut self,
        now: Instant,
        controller_epoch: Option<LeaderEpoch>,
        session_timeout: Duration,
    ) -> bool {
        if self.contact.map(|(epoch, _)| epoch) != controller_epoch {
            self.contact = controller_epoch.map(|epoch| (epoch, now));
        }
        self.contact.is_some_and(|(_, since)| now.since(since) >= session_timeout * WATCHED_SESSION_TIMEOUTS)
    }
}

/// Whether a partition with the leader epoch `current` stems from the adoption that started at `first`. An
/// abandoned adoption leaves its marks behind, and a restore from a backup, which uses far higher epochs, can
/// recreate the same partition.
pub fn is_adopted_in(first: LeaderEpoch, current: LeaderEpoch) -> bool {
    (first.0..first.0.saturating_add(ADOPTION_EPOCH_JUMP)).contains(&current.0)
}

/// Whether a log's last epoch stems from an election that the metadata lack, which shows that they were rolled back.
pub fn is_log_ahead_of_metadata(log_epoch: LeaderEpoch, metadata_epoch: LeaderEpoch) -> bool {
    (1..=ELECTION_EPOCH_LEAD_MAX).contains(&log_epoch.0.saturating_sub(metadata_epoch.0))
}

/// Identifies a stray log on one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StrayId {
    pub partition: TopicPartition,
    /// Distinguishes the logs of a partition that the broker has set aside more than once.
    pub copy: u32,
}

/// A log that a broker has set aside.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrayLog {
    pub id: StrayId,
    /// `None` if the file with the topic's name is damaged.
    pub topic: Option<String>,
    /// The leader epoch of the last batch, or [`LeaderEpoch::NONE`] if the log is empty.
    pub last_epoch: LeaderEpoch,
    pub end: Offset,
    /// The offset below which retention or a user has deleted the records, as far as the broker has persisted it.
    pub start: Offset,
    pub bytes: u64,
    pub directory: String,
}

impl StrayLog {
    /// Orders the copies of a partition by how much they know. Of two copies with the same last record, the one with
    /// the higher start knows of a later deletion, which the other one would undo.
    const fn recency(&self) -> (LeaderEpoch, Offset, Offset) {
        (self.last_epoch, self.end, self.start)
    }
}

/// The stray logs of one topic id on all brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrayTopic {
    pub id: TopicId,
    pub name: Option<String>,
    /// Sorted by partition, and then with the highest epoch and the longest log first.
    pub logs: Vec<(BrokerId, StrayLog)>,
}

impl StrayTopic {
    /// Groups the listings of several brokers by topic id, and sorts the topics by name.
    pub fn group(listings: impl IntoIterator<Item = (BrokerId, Vec<StrayLog>)>) -> Vec<Self> {
        let mut by_id: SortedMap<TopicId, Vec<(BrokerId, StrayLog)>> = SortedMap::new();
        for (broker, logs) in listings {
            for log in logs {
                by_id.entry(log.id.partition.topic_id).or_default().push((broker, log));
            }
        }
        let mut topics = Vec::new();
        for (id, mut logs) in by_id {
            logs.sort_by_key(|(broker, log)| (log.id.partition, Reverse(log.recency()), *broker));
            for copies in
                logs.chunk_by_mut(|(_, first), (_, second)| first.id.partition == second.id.partition)
            {
                // A log that retention has emptied has no epoch, but is the newest if it ends last.
                let best_end = copies[0].1.end;
                copies.sort_by_key(|(_, log)| log.last_epoch != LeaderEpoch::NONE || log.end <= best_end);
            }
            topics.push(Self { id, name: logs.iter().find_map(|(_, log)| log.topic.clone()), logs });
        }
        topics.sort_by(|first, second| first.name.cmp(&second.name));
        topics
    }

    /// Iterates over each broker's best log of each partition.
    fn best_logs(&self) -> impl Iterator<Item = &(BrokerId, StrayLog)> {
        let mut seen = SortedSet::new();
        self.logs.iter().filter(move |(broker, log)| seen.insert((*broker, log.id.partition)))
    }

    fn adoption_epoch(&self) -> LeaderEpoch {
        let last_epoch = self.logs.iter().map(|(_, log)| log.last_epoch.0).fold(0, i32::max);
        LeaderEpoch(last_epoch.saturating_add(ADOPTION_EPOCH_JUMP))
    }

    /// Returns the request that validates the adoption of these logs as the topic `name`.
    pub fn adoption(&self, name: &str) -> AdoptStrays {
        let mut holders: SortedMap<PartitionIndex, Vec<BrokerId>> = SortedMap::new();
        let best_logs = Vec::from_iter(self.best_logs());
        for copies in best_logs.chunk_by(|(_, first), (_, second)| first.id.partition == second.id.partition)
        {
            let best = &copies[0].1;
            let index = best.id.partition.partition;
            let mut brokers = Vec::from_iter(copies.iter().map(|(broker, _)| *broker));
            // Equal copies take turns, or one broker would lead every partition.
            let tied = copies.iter().take_while(|(_, log)| log.recency() == best.recency()).count();
            let turn = usize::from(self.id.0[0]) + index.0.unsigned_abs() as usize;
            brokers[..tied].rotate_left(turn % tied);
            holders.insert(index, brokers);
        }
        AdoptStrays {
            topic_id: self.id,
            name: name.to_owned(),
            leader_epoch: self.adoption_epoch(),
            holders,
            allow_missing_partitions: false,
            validate_only: true,
        }
    }

    /// Returns each broker's request that marks its logs of `partitions` for the adoption.
    pub fn preparations(&self, partitions: &Range<i32>) -> SortedMap<BrokerId, PrepareAdoption> {
        let leader_epoch = self.adoption_epoch();
        let mut requests = SortedMap::new();
        for (broker, log) in
            self.best_logs().filter(|(_, log)| partitions.contains(&log.id.partition.partition.0))
        {
            let request =
                requests.entry(*broker).or_insert_with(|| PrepareAdoption { logs: Vec::new(), leader_epoch });
            request.logs.push(log.id);
        }
        requests
    }
}

/// The stray logs of one broker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StrayListing {
    pub logs: Vec<StrayLog>,
    /// The number of further logs, whose topics the caller may not describe.
    pub hidden_count: usize,
}

/// Lists a broker's stray logs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ListStrays;

impl ControlOperation for ListStrays {
    const NAME: &'static str = "list-strays";
    const TARGET: ControlTarget = ControlTarget::Receiver;
    type Output = StrayListing;

    fn is_read_only(&self) -> bool {
        true
    }
}

/// Deletes stray logs from a broker's disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DeleteStrays {
    pub logs: Vec<StrayId>,
}

impl ControlOperation for DeleteStrays {
    const NAME: &'static str = "delete-strays";
    const TARGET: ControlTarget = ControlTarget::Receiver;
    type Output = ();

    fn is_read_only(&self) -> bool {
        false
    }
}

/// Marks a broker's stray logs for the [`AdoptStrays`] request with the same leader epoch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PrepareAdoption {
    pub logs: Vec<StrayId>,
    pub leader_epoch: LeaderEpoch,
}

impl ControlOperation for PrepareAdoption {
    const NAME: &'static str = "prepare-stray-adoption";
    const TARGET: ControlTarget = ControlTarget::Receiver;
    type Output = ();

    fn is_read_only(&self) -> bool {
        false
    }
}

/// Creates a topic for stray logs under its original id, or adds the partitions that this topic lacks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AdoptStrays {
    pub topic_id: TopicId,
    pub name: String,
    /// The first leader epoch of the new partitions.
    pub leader_epoch: LeaderEpoch,
    /// The brokers that have a log of each partition. The first has the best log, and becomes the leader.
    pub holders: SortedMap<PartitionIndex, Vec<BrokerId>>,
    /// Whether a partition without any log is created empty.
    pub allow_missing_partitions: bool,
    pub validate_only: bool,
}

impl ControlOperation for AdoptStrays {
    const NAME: &'static str = "adopt-strays";
    const TARGET: ControlTarget = ControlTarget::ActiveController;
    /// The indexes of the new partitions. The partitions below them exist already, and adopt no log.
    type Output = Range<i32>;

    fn is_read_only(&self) -> bool {
        self.validate_only
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the leader after the adoption of copies with these last epochs and ends, on brokers 1, 2 and so on.
    fn leader_of(index: i32, copies: &[(i32, i64)]) -> i32 {
        let copies = Vec::from_iter(copies.iter().map(|&(epoch, end)| (epoch, 0..end)));
        leader_of_ranges(index, &copies)
    }

    fn leader_of_ranges(index: i32, copies: &[(i32, Range<i64>)]) -> i32 {
        let partition = TopicPartition { topic_id: TopicId([7; 16]), partition: PartitionIndex(index) };
        let log = |(epoch, offsets): &(i32, Range<i64>)| StrayLog {
            id: StrayId { partition, copy: 1 },
            topic: None,
            last_epoch: LeaderEpoch(*epoch),
            end: Offset(offsets.end),
            start: Offset(offsets.start),
            bytes: 0,
            directory: String::new(),
        };
        let topics = StrayTopic::group((1..).map(BrokerId).zip(copies.iter().map(|copy| vec![log(copy)])));
        topics[0].adoption("orders").holders[&PartitionIndex(index)][0].0
    }

    #[test]
    fn a_new_controller_or_a_lost_lease_restarts_the_watch() {
        let mut watch = LeaderWatch::default();
        let polls =
            [(0, Some(1)), (3, Some(2)), (6, None), (9, None), (10, Some(2)), (12, Some(2)), (13, Some(2))];
        for (second, epoch) in polls {
            let now = Instant::default() + Duration::from_secs(second);
            assert_eq!(watch.poll(now, epoch.map(LeaderEpoch), Duration::from_secs(1)), second == 13);
        }
    }

    #[test]
    fn a_copy_that_has_missed_a_deletion_does_not_lead() {
        for index in 0..3 {
            assert_eq!(leader_of_ranges(index, &[(3, 0..20), (3, 5..20), (3, 0..20)]), 2);
        }
    }

    #[test]
    fn equal_copies_share_the_leaderships() {
        let leaders = [0, 1, 2, 3].map(|index| leader_of(index, &[(3, 20), (3, 10), (3, 20)]));
        assert_eq!(leaders, [3, 1, 3, 1]);
    }

    #[test]
    fn the_newest_copy_leads() {
        assert_eq!(leader_of(0, &[(3, 10), (3, 20)]), 2);
        assert_eq!(leader_of(0, &[(3, 90), (4, 20)]), 2, "the longer log has diverged");
        assert_eq!(leader_of(0, &[(-1, 20), (3, 20)]), 2);
        assert_eq!(leader_of(0, &[(3, 20), (-1, 50)]), 2, "retention has emptied the newer log");
    }
}
