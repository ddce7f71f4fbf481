//! Logs the quorum's events for operators, without repetitions, and decides which committed records are recent
//! enough to log.

use highwater_core::ids::{BrokerId, LeaderEpoch, Offset};
use highwater_core::quorum::QuorumEvent;
use highwater_core::sorted::SortedSet;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// Logs quorum events, and suppresses those that repeat.
#[derive(Debug, Default)]
pub(super) struct QuorumEventLogger {
    /// The leader and epoch that this node was last logged as following. Cleared when the leader is lost.
    followed: Option<(BrokerId, LeaderEpoch)>,
    /// Whether this node has logged that it rejected a vote request addressed to a disk that it has lost.
    /// Candidates repeat their requests, so only the first is logged until the node follows or loses a leader.
    has_logged_vote_rejection: bool,
    /// Whether the warning has been logged that a peer addresses this node by the directory id of a disk that
    /// it has lost. The controller repeats such messages, so only the first is logged until the leader is lost.
    has_logged_foreign_directory: bool,
    /// The nodes that were logged as having metadata that this controller lacks.
    nodes_with_lost_history: SortedSet<BrokerId>,
}

impl QuorumEventLogger {
    /// Logs `event` unless it repeats an earlier event.
    pub(super) fn log_once(&mut self, event: &QuorumEvent) {
        if self.should_log(event) {
            log(event);
        }
    }

    /// Records `event` and returns whether it is new. Repetitions are frequent: a controller that has resigned
    /// redirects an observer, and nodes that do not know of the resignation redirect it back, many times a
    /// second until the next election.
    fn should_log(&mut self, event: &QuorumEvent) -> bool {
        match event {
            QuorumEvent::Following { leader, epoch } => {
                self.has_logged_vote_rejection = false;
                let current = Some((leader.id, *epoch));
                std::mem::replace(&mut self.followed, current) != current
            }
            QuorumEvent::LeaderLost { .. } => {
                *self = Self::default();
                true
            }
            QuorumEvent::VoteForReplacedDisk(_) => {
                !std::mem::replace(&mut self.has_logged_vote_rejection, true)
            }
            QuorumEvent::ForeignDirectory(_) => {
                !std::mem::replace(&mut self.has_logged_foreign_directory, true)
            }
            QuorumEvent::HistoryMissing(node) => self.nodes_with_lost_history.insert(*node),
            _ => true,
        }
    }
}

/// The way in which a node learned that metadata records are committed.
#[derive(Clone, Copy, Debug)]
pub(super) enum CommittedBy {
    /// This node is the active controller, and committed the records itself.
    ThisController,
    /// This node has just become the active controller, and its election commits the records that earlier
    /// controllers appended.
    Election,
    /// This node learned of the commit as a follower of another controller.
    OtherController,
    /// This node learned of the commit while it knew of no controller, for example during startup.
    NoController,
}

/// The metadata offset up to which changes count as history, and are not reported in this node's server log. A
/// starting node applies the end of its metadata log again, and must not report the elections in it as if they
/// were happening now.
#[derive(Debug, Default)]
pub(super) struct HistoryBoundary {
    end: AtomicI64,
    /// Whether this process has already seen a commit while a controller was known. If so, the uncommitted
    /// records that it inherits when it is elected are recent, and should be reported in the server log.
    was_up_to_date: AtomicBool,
}

impl HistoryBoundary {
    /// Records that the metadata log is committed up to `end`, and excludes those changes from the server log
    /// unless this node committed them as the controller or inherited them in a failover. Called under the
    /// quorum's lock, before the records are applied.
    pub(super) fn record_commit(&self, end: Offset, by: CommittedBy) {
        let is_history = match by {
            CommittedBy::ThisController => false,
            CommittedBy::Election => !self.was_up_to_date.load(Ordering::Relaxed),
            CommittedBy::OtherController | CommittedBy::NoController => true,
        };
        if is_history {
            self.end.store(end.0, Ordering::Release);
        }
        if !matches!(by, CommittedBy::NoController) {
            self.was_up_to_date.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the metadata changes that end at offset `end` should be reported in the server log, because they
    /// were neither replayed after a restart nor committed by another controller.
    pub(super) fn is_recent(&self, end: Offset) -> bool {
        end.0 > self.end.load(Ordering::Acquire)
    }
}

fn log(event: &QuorumEvent) {
    match event {
        QuorumEvent::LeaderLost { leader, is_dead: true } => {
            tracing::warn!(leader = leader.id.0, "the controller's process has exited: an election follows");
        }
        QuorumEvent::LeaderLost { leader, is_dead: false } => {
            tracing::warn!(
                leader = leader.id.0,
                "the controller has not responded within the timeout: an election follows"
            );
        }
        QuorumEvent::Campaign { epoch } => {
            tracing::info!(epoch = epoch.0, "asking for votes to become the controller");
        }
        QuorumEvent::ElectionPostponed(postponed) => tracing::error!("{postponed}"),
        QuorumEvent::Elected { epoch, granting } => {
            let votes: Vec<i32> = granting.iter().map(|id| id.0).collect();
            tracing::info!(epoch = epoch.0, ?votes, "elected as the controller");
        }
        QuorumEvent::Following { leader, epoch } => {
            tracing::info!(leader = leader.id.0, epoch = epoch.0, "following the controller");
        }
        QuorumEvent::Resigned { epoch, reason, is_shutdown: true } => {
            tracing::info!(epoch = epoch.0, why = reason, "no longer the controller");
        }
        QuorumEvent::Resigned { epoch, reason, is_shutdown: false } => {
            tracing::warn!(epoch = epoch.0, why = reason, "no longer the controller");
        }
        QuorumEvent::Truncated { from, to } => {
            tracing::warn!(
                from = from.0,
                to = to.0,
                "truncated metadata that the controller never committed"
            );
        }
        QuorumEvent::Voters(voters) => tracing::info!(%voters, "the controllers that vote have changed"),
        QuorumEvent::ForeignDirectory(replica) => {
            tracing::warn!(%replica, "a peer mistakes this node for the replica whose disk it replaced: this node votes again once it has caught up");
        }
        QuorumEvent::VoteForReplacedDisk(candidate) => {
            tracing::warn!(
                candidate = candidate.id.0,
                "refused a vote: the request is addressed to the disk that this node has lost"
            );
        }
        QuorumEvent::OtherQuorum(other) => {
            tracing::error!("node {} {}. {}", other.peer, other.problem(), other.remedy());
        }
        // `OtherQuorum` has described both.
        QuorumEvent::RecoveryRefused(_) | QuorumEvent::RecoveryContested(_) => {}
        QuorumEvent::SecondLeader { known_leader, claimed_leader } => {
            tracing::error!(
                known = known_leader.id.0,
                claims = claimed_leader.id.0,
                "two nodes claim to be the controller of one epoch"
            );
        }
        QuorumEvent::HistoryRefused(conflict) => tracing::error!("{conflict}"),
        QuorumEvent::HistoryMissing(node) => {
            tracing::error!(
                node = node.0,
                "a node has committed metadata that this controller lacks, and does not follow it. If the controllers \
                 were wiped or rolled back, stop them and that node, and run `highwater cluster recover-quorum` there"
            );
        }
        QuorumEvent::ForkObserved(fork) => {
            tracing::warn!(
                node = fork.replica.id.0,
                "another node has committed metadata that this node lacks, so `highwater cluster recover-quorum` on \
                 this node would discard them"
            );
        }
        QuorumEvent::BadRecords(from) => {
            tracing::error!(
                from = from.id.0,
                "the controller sent metadata that does not continue this log; fetching it again"
            );
        }
        QuorumEvent::FetchingSnapshot(id) => {
            tracing::info!(
                end = id.end.0,
                epoch = id.epoch.0,
                "too far behind for the metadata log: fetching a snapshot"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::ids::DirectoryId;
    use highwater_core::quorum::ReplicaKey;

    #[test]
    fn new_controller_logs_inherited_records_only_if_they_are_recent() {
        let recency = |script: &[CommittedBy]| {
            let boundary = HistoryBoundary::default();
            let ends = (1..).map(Offset).zip(script);
            ends.clone().for_each(|(end, by)| boundary.record_commit(end, *by));
            ends.map(|(end, _)| boundary.is_recent(end)).collect::<Vec<_>>()
        };
        let restart = [CommittedBy::NoController, CommittedBy::Election, CommittedBy::ThisController];
        assert_eq!(recency(&restart), [false, false, true]);
        let fail_over = [CommittedBy::OtherController, CommittedBy::Election, CommittedBy::ThisController];
        assert_eq!(recency(&fail_over), [false, true, true]);
    }

    #[test]
    fn repeated_following_event_is_logged_once() {
        let leader = ReplicaKey { id: BrokerId(1), directory_id: DirectoryId::UNKNOWN };
        let following = |epoch| QuorumEvent::Following { leader, epoch: LeaderEpoch(epoch) };
        let lost = QuorumEvent::LeaderLost { leader, is_dead: false };
        let mut logger = QuorumEventLogger::default();
        let script = [
            (following(4), true),
            (following(4), false),
            (following(4), false),
            (following(5), true),
            (lost, true),
            (following(5), true),
        ];
        for (index, (event, expected)) in script.iter().enumerate() {
            assert_eq!(logger.should_log(event), *expected, "{index}: {event:?}");
        }
    }
}
