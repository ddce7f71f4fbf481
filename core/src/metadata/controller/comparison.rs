//! Chooses a leader by comparing the replicas' logs, when no available replica is known to be complete.
//!
//! | available replicas | winner | the election waits for |
//! | --- | --- | --- |
//! | an unverified member of the ELR | the longest eligible log, or a log that supersedes it | all replicas |
//! | none in the ELR (unclean election) | the longest log | all replicas but the last leader |
//!
//! The wait for offline replicas ends after `highwater.election.wait.ms`, or when an operator requests an unclean
//! election. The brokers measure that time, so a change of controller does not restart it.
//! If the eligible replicas are known to be rolled back, the time limit applies only where unclean elections are
//! allowed. A rolled-back sole replica leads only after an unclean election, unless its newer directory returns.
//!
//! A replica whose broker was killed may lack records, so it does not count as complete. The election does not
//! wait for the report of a broker whose disk is stalled.

use super::election::ElectionMode;
use crate::guard;
use crate::ids::{BrokerId, TopicPartition};
use crate::metadata::{DiskFault, MetadataImage, PartitionState};
use crate::replica::LogSummary;

/// The replicas of one partition, divided by whether they can lead now.
pub(super) struct LogComparison<'a> {
    image: &'a MetadataImage,
    partition: TopicPartition,
    state: &'a PartitionState,
    /// The replicas that can lead, in the order that breaks a tie: the last leader, then the replica list.
    available: Vec<BrokerId>,
    /// The replicas that cannot lead now, but whose brokers may return with their logs.
    offline: Vec<BrokerId>,
}

impl<'a> LogComparison<'a> {
    pub(super) fn new(
        image: &'a MetadataImage,
        partition: TopicPartition,
        state: &'a PartitionState,
        can_lead: &dyn Fn(BrokerId) -> bool,
    ) -> Self {
        let (mut available, mut offline): (Vec<_>, Vec<_>) =
            state.replicas.iter().copied().partition(|id| can_lead(*id));
        available.sort_by_key(|id| Some(*id) != state.last_leader);
        offline.retain(|id| image.broker(*id).is_some() && !image.is_replica_failed(partition, *id));
        Self { image, partition, state, available, offline }
    }

    /// Returns the new leader, or `None` if no replica is available or the election must wait. If no eligible
    /// replica is available, the caller must have checked that an unclean election is allowed.
    pub(super) fn choose(&self, mode: ElectionMode, is_unclean_allowed: bool) -> Option<BrokerId> {
        let eligible: Vec<_> =
            self.available.iter().copied().filter(|id| self.state.elr.contains(id)).collect();
        if eligible.is_empty() {
            return self.choose_unclean(mode);
        }
        let is_complete =
            |id: &BrokerId| guard!(EligibleLogVerified, !self.image.is_unverified(self.partition, *id));
        eligible
            .iter()
            .copied()
            .find(is_complete)
            .or_else(|| self.choose_unverified(&eligible, mode, is_unclean_allowed))
    }

    fn choose_unverified(
        &self,
        eligible: &[BrokerId],
        mode: ElectionMode,
        is_unclean_allowed: bool,
    ) -> Option<BrokerId> {
        let awaits_offline = mode != ElectionMode::Unclean && !self.offline.is_empty();
        let may_be_complete =
            |id: &BrokerId| guard!(EligibleLogVerified, !self.image.is_outdated(self.partition, *id));
        let has_time_limit = is_unclean_allowed || eligible.iter().any(may_be_complete);
        let has_timed_out = has_time_limit && self.has_any_waited(eligible);
        // The newer directory may still exist, and new records would reuse its offsets.
        let awaits_order = self.state.replicas.len() == 1 && !has_time_limit && mode != ElectionMode::Unclean;
        if (awaits_order || awaits_offline || self.awaits_reports()) && !has_timed_out {
            return None;
        }
        let Some((best, best_log)) = LogSummary::longest(self.logs(eligible)) else {
            return eligible.first().copied();
        };
        if self.was_truncated_by_operator() {
            return Some(best);
        }
        let superseding = self.logs(&self.available).filter(|(_, log)| log.supersedes(best_log));
        Some(LogSummary::longest(superseding).map_or(best, |(id, _)| id))
    }

    fn choose_unclean(&self, mode: ElectionMode) -> Option<BrokerId> {
        // `unclean.leader.election.enable` expresses the decision not to wait for the lost leader.
        let last_leader = self.state.leader.or(self.state.last_leader);
        let awaits_offline = mode != ElectionMode::Unclean
            && self.offline.iter().any(|id| Some(*id) != last_leader)
            && !self.has_any_waited(&self.available);
        if awaits_offline || self.awaits_reports() {
            return None;
        }
        let mut candidates = self.available.clone();
        if mode != ElectionMode::Unclean && !self.offline.is_empty() {
            // The setting accepts the loss of a lagging replica's tail. The unfinished target of a move may lack
            // almost the whole log, and its election can complete the move, which deletes the complete logs.
            candidates.retain(|id| !self.state.adding.contains(id));
        }
        let longest = LogSummary::longest(self.logs(&candidates)).map(|(id, _)| id);
        let is_longest =
            |id: &BrokerId| guard!(ElectionLongestLog, longest.is_none_or(|longest| longest == *id));
        candidates.into_iter().find(is_longest)
    }

    /// Iterates over the available replicas whose reports are still to come. A broker with a stalled disk may
    /// never report.
    pub(super) fn unreported(&self) -> impl Iterator<Item = BrokerId> {
        self.available.iter().copied().filter(|id| {
            self.image.reported_log(self.partition, *id).is_none()
                && self.image.disk_fault(*id) != Some(DiskFault::Stalled)
        })
    }

    fn awaits_reports(&self) -> bool {
        self.available.len() > 1 && self.unreported().next().is_some()
    }

    fn has_any_waited(&self, brokers: &[BrokerId]) -> bool {
        brokers
            .iter()
            .filter_map(|id| self.image.reported_log(self.partition, *id))
            .any(|report| report.has_waited)
    }

    /// Returns the log that `broker` has reported, or `None` if there is no report or the replica cannot lead.
    pub(super) fn log(&self, broker: BrokerId) -> Option<&'a LogSummary> {
        let report = self.image.reported_log(self.partition, broker)?;
        if self.available.contains(&broker) { report.log.as_ref() } else { None }
    }

    fn logs(&self, brokers: &[BrokerId]) -> impl Iterator<Item = (BrokerId, &'a LogSummary)> {
        brokers.iter().filter_map(|id| Some((*id, self.log(*id)?)))
    }

    /// Whether an operator has truncated this copy of a mirrored partition. A longer log outside the ELR may
    /// then consist of the records that the operator discarded.
    fn was_truncated_by_operator(&self) -> bool {
        self.image.mirrors().topic(self.partition.topic_id).is_some_and(|topic| {
            topic.truncations.iter().any(|truncation| truncation.partition == self.partition.partition)
        })
    }
}
