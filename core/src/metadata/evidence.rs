//! The evidence on which the controller elects a leader when no replica is known to be complete: where each
//! replica's log ends, and which eligible replicas may have lost records.
//!
//! The evidence is part of the metadata, so it survives a change of controller, and every broker can describe it.

use super::cow_map::CowMap;
use super::directory_generation::announced_generation;
use super::image::MetadataImage;
use super::peer::LogEndReport;
use super::records::{BrokerRegistration, PartitionState, Record, topic_partition};
use crate::ids::{BrokerEpoch, BrokerId, LeaderEpoch, TopicPartition};
use crate::registration::persisted_epoch_of;
use crate::replica::LogSummary;
use crate::sorted::SortedSet;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The feature that a broker announces if its data directory was not closed cleanly. A copy of a running node's
/// directory looks the same, so the directory may have been rolled back.
pub const UNCLEAN_START: &str = "highwater.unclean.start";

/// What the controller knows about the logs of one partition, beyond its ISR and ELR.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionEvidence {
    /// The members of the ELR that have restarted without proof of a clean shutdown. They lead only after a
    /// comparison with the other replicas.
    pub unverified: Vec<BrokerId>,
    /// The latest report of each replica since the partition lost its leader.
    pub logs: Vec<ReportedLog>,
    /// The last eligible replica, if its broker has changed its data directory and no replica has led since.
    pub absent_copy: Option<AbsentCopy>,
    /// The unverified replicas whose data directories are known to be [rolled back](MetadataImage::is_rollback), or
    /// that have reported less than the winner of an election. They wait for the other replicas without a time limit.
    pub outdated: Vec<BrokerId>,
    /// The leader epoch of the latest election whose winner may have lacked committed records, or of the latest
    /// return of a replica with an older data directory.
    pub unclean_epoch: Option<LeaderEpoch>,
    /// The directories that the rolled-back ones among the `outdated` replicas have replaced.
    pub newer_copies: Vec<NewerCopy>,
}

/// Identifies a broker's data directory as it was before a rollback, so that the controller recognises its return.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewerCopy {
    pub broker: BrokerId,
    /// The registrations that the last process on that directory may have persisted.
    pub broker_epochs: RangeInclusive<BrokerEpoch>,
    /// The last [generation](super::directory_generation) that this process has reported.
    pub generation: u64,
}

impl NewerCopy {
    /// Whether the `new` process runs on this directory, and so would not have counted as a rollback.
    pub(super) fn has_returned(&self, new: &BrokerRegistration) -> bool {
        let has_epoch =
            persisted_epoch_of(&new.incarnation).is_some_and(|it| self.broker_epochs.contains(&it));
        // A directory that was closed cleanly announces no generation.
        has_epoch && announced_generation(&new.features).is_none_or(|it| it >= self.generation)
    }
}

/// Identifies a data directory that has all committed records of a partition, but is not in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbsentCopy {
    pub broker: BrokerId,
    pub directory_id: [u8; 16],
    /// The registrations that the last process on that directory may have persisted.
    pub broker_epochs: RangeInclusive<BrokerEpoch>,
}

/// A report on a log, with the broker registration that sent it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedLog {
    pub broker: BrokerId,
    pub broker_epoch: BrokerEpoch,
    pub report: LogEndReport,
}

/// The evidence of all partitions that have any.
pub(super) type EvidenceByPartition = CowMap<TopicPartition, Arc<ElectionEvidence>>;

impl MetadataImage {
    /// Returns a copy of the partition's evidence, from which the controller builds the next record.
    pub(super) fn election_evidence(&self, partition: TopicPartition) -> ElectionEvidence {
        self.evidence.get(&partition).map(|evidence| (**evidence).clone()).unwrap_or_default()
    }

    /// Whether `broker` is in the partition's ELR, but may have lost records in a restart.
    pub fn is_unverified(&self, partition: TopicPartition, broker: BrokerId) -> bool {
        self.evidence.get(&partition).is_some_and(|evidence| evidence.unverified.contains(&broker))
    }

    /// Whether `broker` is in the partition's ELR, but [a newer log](ElectionEvidence::outdated) is known to have existed.
    pub fn is_outdated(&self, partition: TopicPartition, broker: BrokerId) -> bool {
        self.evidence.get(&partition).is_some_and(|evidence| evidence.outdated.contains(&broker))
    }

    /// Returns the leader epoch of the partition's latest unclean election, from metadata level 8 on.
    pub fn unclean_epoch(&self, partition: TopicPartition) -> Option<LeaderEpoch> {
        self.evidence.get(&partition)?.unclean_epoch
    }

    /// Whether changing the partition to `state` elects an incomplete or rolled-back replica.
    fn may_lose_records(&self, partition: TopicPartition, state: &PartitionState) -> bool {
        self.partition(partition).is_some_and(|before| {
            let elects_outdated =
                before.leader.is_none() && state.leader.is_some_and(|id| self.is_outdated(partition, id));
            elects_outdated || state.replaces_complete_replicas(before)
        })
    }

    /// Updates the evidence if `state` stems from an election. Must run before `state` is stored.
    pub(super) fn track_election(&mut self, partition: TopicPartition, state: &PartitionState) {
        let is_unclean = self.may_lose_records(partition, state);
        let behind = state.leader.map(|winner| self.unverified_behind(partition, winner)).unwrap_or_default();
        if (is_unclean || !behind.is_empty()) && self.supports_redundancy() {
            let mut evidence = self.election_evidence(partition);
            if is_unclean {
                evidence.unclean_epoch = Some(state.leader_epoch);
            }
            evidence.outdated.extend(behind);
            self.replay_evidence(partition, evidence);
        }
    }

    /// Returns the unverified replicas that have reported less than `winner`, and are not outdated yet.
    ///
    /// The records that they lack may be committed, and the next election may not see the winner's log. They must
    /// nevertheless stay in the ELR, because the winner may lose its log in a power cut.
    fn unverified_behind(&self, partition: TopicPartition, winner: BrokerId) -> Vec<BrokerId> {
        let log_of = |id| self.reported_log(partition, id)?.log.as_ref();
        let Some(winner_log) = log_of(winner) else { return Vec::new() };
        let is_behind =
            |log: &LogSummary| log.end < winner_log.end || log.last_epoch() < winner_log.last_epoch();
        let ElectionEvidence { mut unverified, outdated, .. } = self.election_evidence(partition);
        unverified.retain(|id| !outdated.contains(id) && log_of(*id).is_some_and(is_behind));
        unverified
    }

    /// Describes the data directory of the registered process of `broker`, if that process has been active.
    pub(super) fn current_copy(&self, broker: BrokerId) -> Option<NewerCopy> {
        let broker_epochs = self.last_active_epoch(broker)?..=self.broker(broker)?.epoch;
        Some(NewerCopy { broker, broker_epochs, generation: self.directory_generation(broker) })
    }

    /// Iterates over the leaderless partitions in which `broker` is outdated.
    fn outdated_leaderless(&self, broker: BrokerId) -> impl Iterator<Item = &PartitionState> {
        let outdated = self.evidence.iter().filter(move |(_, evidence)| evidence.outdated.contains(&broker));
        outdated
            .filter_map(|(partition, _)| self.partition(*partition))
            .filter(|state| state.leader.is_none())
    }

    /// Returns the number of leaderless partitions whose only replica is on `broker`, and is outdated.
    pub fn count_outdated_sole_replicas(&self, broker: BrokerId) -> usize {
        self.outdated_leaderless(broker).filter(|state| state.replicas.len() == 1).count()
    }

    /// Returns the number of partitions whose last eligible replica is in a data directory that `broker` has left.
    pub fn count_absent_copies(&self, broker: BrokerId) -> usize {
        let copies = self.evidence.values().filter_map(|evidence| evidence.absent_copy.as_ref());
        copies.filter(|copy| copy.broker == broker).count()
    }

    /// Returns the other replicas that are offline in the leaderless partitions in which `broker` is outdated.
    pub fn replicas_awaited_by(&self, broker: BrokerId) -> SortedSet<BrokerId> {
        self.outdated_leaderless(broker)
            .flat_map(|state| state.replicas.iter().copied())
            .filter(|id| *id != broker && !self.broker(*id).is_some_and(|other| other.is_active()))
            .collect()
    }

    /// Returns what the current process of `broker` has reported since the partition lost its leader.
    pub fn reported_log(&self, partition: TopicPartition, broker: BrokerId) -> Option<&LogEndReport> {
        let reported = self.evidence.get(&partition)?.logs.iter().find(|log| log.broker == broker)?;
        (self.broker(broker)?.epoch == reported.broker_epoch).then_some(&reported.report)
    }

    /// Iterates over all partitions without a leader. This scans all partitions.
    pub fn leaderless_partitions(&self) -> impl Iterator<Item = (TopicPartition, &PartitionState)> {
        self.topics().flat_map(|topic| {
            let leaderless = topic.partitions.iter().filter(|(_, state)| state.leader.is_none());
            leaderless.map(|(index, state)| (topic_partition(topic.id, index.0), state))
        })
    }

    /// Returns the reports that `broker` must send after it has applied `records`, which led to this image.
    /// `summarize` reads a local log, and returns `None` if the log is offline.
    pub fn log_end_reports(
        &self,
        records: &[Record],
        broker: BrokerId,
        summarize: impl Fn(TopicPartition) -> Option<LogSummary>,
    ) -> Vec<LogEndReport> {
        if !self.supports_redundancy() {
            return Vec::new();
        }
        let report = |partition| {
            let state = self.partition(partition)?;
            let is_complete = state.elr.contains(&broker) && !self.is_unverified(partition, broker);
            if state.leader.is_some() || !state.replicas.contains(&broker) {
                return None;
            }
            let log = summarize(partition);
            if is_complete && log != Some(LogSummary::MISSING) {
                return None;
            }
            let is_recorded =
                self.reported_log(partition, broker).is_some_and(|recorded| recorded.log == log);
            let report = LogEndReport { partition, leader_epoch: state.leader_epoch, log, has_waited: false };
            (!is_recorded).then_some(report)
        };
        self.partitions_affected_by(records, broker).into_iter().filter_map(report).collect()
    }

    /// Returns the partitions for which `records` may require a new report from `broker`.
    fn partitions_affected_by(&self, records: &[Record], broker: BrokerId) -> SortedSet<TopicPartition> {
        let affects_all = |record: &Record| match record {
            Record::RegisterBroker { id, .. } | Record::BrokerChange { id, .. } => *id == broker,
            Record::Feature { .. } => true,
            _ => false,
        };
        if records.iter().any(affects_all) {
            return self.leaderless_partitions().map(|(partition, _)| partition).collect();
        }
        let affected = |record: &Record| match record {
            Record::Partition { partition, state } | Record::PartitionChange { partition, state } => {
                state.leader.is_none().then_some(*partition)
            }
            Record::ReplicaHealth { partition, .. } => Some(*partition),
            _ => None,
        };
        records.iter().filter_map(affected).collect()
    }

    /// Stores the part of `evidence` that applies to the partition's current state.
    pub(super) fn replay_evidence(&mut self, partition: TopicPartition, mut evidence: ElectionEvidence) {
        let Some(state) = self.partition(partition) else { return };
        evidence.unverified.retain(|broker| state.elr.contains(broker));
        evidence.outdated.retain(|broker| state.elr.contains(broker));
        evidence.newer_copies.retain(|copy| evidence.outdated.contains(&copy.broker));
        evidence.logs.retain(|log| {
            log.report.leader_epoch == state.leader_epoch && state.replicas.contains(&log.broker)
        });
        let has_complete_replica = state.leader.is_some() || !state.elr.is_empty();
        evidence.absent_copy.take_if(|copy| has_complete_replica || !state.replicas.contains(&copy.broker));
        if evidence == ElectionEvidence::default() {
            self.evidence.remove(&partition);
        } else {
            self.evidence.insert(partition, Arc::new(evidence));
        }
    }

    /// Drops the evidence that a change of the partition's state has outdated.
    pub(super) fn prune_evidence(&mut self, partition: TopicPartition) {
        if self.evidence.contains_key(&partition) {
            self.replay_evidence(partition, self.election_evidence(partition));
        }
    }

    /// Returns the records that transform the evidence in `before` into this image's. They must be replayed
    /// after the partition changes.
    pub(super) fn evidence_changes_since(&self, before: &Self) -> Vec<Record> {
        let entries = self.evidence.iter().chain(before.evidence.iter());
        let mut partitions: SortedSet<TopicPartition> = entries.map(|(partition, _)| *partition).collect();
        partitions.retain(|partition| self.evidence.get(partition) != before.evidence.get(partition));
        // Several clean changes can look like an unclean election when they are replayed as one.
        if self.supports_redundancy() {
            for topic in self.topics() {
                let states =
                    topic.partitions.iter().map(|(index, state)| (topic_partition(topic.id, index.0), state));
                partitions.extend(
                    states.filter(|(id, state)| before.may_lose_records(*id, state)).map(|(id, _)| id),
                );
            }
        }
        partitions
            .into_iter()
            .map(|partition| Record::ElectionEvidence {
                partition,
                evidence: self.election_evidence(partition),
            })
            .collect()
    }
}
