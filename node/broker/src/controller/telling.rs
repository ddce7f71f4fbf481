//! Logs the quorum's events for operators, without repetitions, and decides which committed records are recent
//! enough to log.

use highwater_core::ids::{BrokerId, LeaderEpoch, Offset};
use highwater_core::quorum::Event;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// Logs quorum events, and suppresses those that repeat.
#[derive(Debug, Default)]
pub(super) struct Teller {
    /// The leader and epoch that this node was last logged as following. Cleared when the leader is lost.
    followed: Option<(BrokerId, LeaderEpoch)>,
    /// Whether a rejected vote has been logged in this election. Candidates repeat their requests.
    has_refused: bool,
    /// Whether it has been logged that the controller mistakes this node for the replica on its lost disk. The
    /// controller repeats its announcements to that replica.
    is_mistaken: bool,
    /// The most recently logged node of a rival quorum.
    rival: Option<BrokerId>,
}

impl Teller {
    /// Logs `event` unless it repeats an earlier event.
    pub(super) fn tell(&mut self, event: &Event) {
        if self.is_news(event) {
            log(event);
        }
    }

    /// Records `event` and returns whether it is new. Repetitions are frequent: a controller that has resigned
    /// redirects an observer, and nodes that do not know of the resignation redirect it back, many times a
    /// second until the next election.
    fn is_news(&mut self, event: &Event) -> bool {
        match event {
            Event::Following { leader, epoch } => {
                self.has_refused = false;
                let now = Some((leader.id, *epoch));
                std::mem::replace(&mut self.followed, now) != now
            }
            Event::LeaderLost { .. } => {
                *self = Self::default();
                true
            }
            Event::VoteOfLostDisk(_) => !std::mem::replace(&mut self.has_refused, true),
            Event::RivalQuorum(node) => self.rival.replace(*node) != Some(*node),
            Event::ForeignDirectory(_) => !std::mem::replace(&mut self.is_mistaken, true),
            _ => true,
        }
    }
}

/// The way in which a node learned that metadata records are committed.
#[derive(Clone, Copy, Debug)]
pub(super) enum CommittedBy {
    /// This node is the active controller, and committed the records itself.
    ThisController,
    /// This node has just become the active controller, which commits the records that its predecessors left.
    Election,
    /// This node follows another controller.
    OtherController,
    /// This node knows of no controller.
    Nobody,
}

/// The offset up to which the metadata log is history and is not logged. A starting node applies the end of its
/// log again, and must not log the elections in it as if they were happening now.
#[derive(Debug, Default)]
pub(super) struct Past {
    end: AtomicI64,
    /// Whether this process has been up to date with a controller. If so, the records that it inherits at an
    /// election are recent, and may not have been logged yet.
    has_kept_up: AtomicBool,
}

impl Past {
    /// Records that the log is committed up to `end`. Called under the quorum's lock, before the records are
    /// applied.
    pub(super) fn note(&self, end: Offset, by: CommittedBy) {
        let is_history = match by {
            CommittedBy::ThisController => false,
            CommittedBy::Election => !self.has_kept_up.load(Ordering::Relaxed),
            CommittedBy::OtherController | CommittedBy::Nobody => true,
        };
        if is_history {
            self.end.store(end.0, Ordering::Release);
        }
        if !matches!(by, CommittedBy::Nobody) {
            self.has_kept_up.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the records that end at offset `end` are newer than the history boundary, and so should be
    /// logged.
    pub(super) fn is_news(&self, end: Offset) -> bool {
        end.0 > self.end.load(Ordering::Acquire)
    }
}

fn log(event: &Event) {
    match event {
        Event::LeaderLost { leader, is_dead: true } => {
            tracing::warn!(leader = leader.id.0, "the controller's process has exited: an election follows");
        }
        Event::LeaderLost { leader, is_dead: false } => {
            tracing::warn!(
                leader = leader.id.0,
                "the controller has not responded within the timeout: an election follows"
            );
        }
        Event::Campaign { epoch } => {
            tracing::info!(epoch = epoch.0, "asking for votes to become the controller");
        }
        Event::Elected { epoch, granting } => {
            let votes: Vec<i32> = granting.iter().map(|id| id.0).collect();
            tracing::info!(epoch = epoch.0, ?votes, "elected as the controller");
        }
        Event::Following { leader, epoch } => {
            tracing::info!(leader = leader.id.0, epoch = epoch.0, "following the controller");
        }
        Event::Resigned { epoch, why, is_asked: true } => {
            tracing::info!(epoch = epoch.0, why, "no longer the controller");
        }
        Event::Resigned { epoch, why, is_asked: false } => {
            tracing::warn!(epoch = epoch.0, why, "no longer the controller");
        }
        Event::Truncated { from, to } => {
            tracing::warn!(from = from.0, to = to.0, "truncated metadata that the controller never committed");
        }
        Event::Voters(voters) => tracing::info!(%voters, "the controllers that vote have changed"),
        Event::ForeignDirectory(replica) => {
            tracing::warn!(%replica, "a peer mistakes this node for the replica whose disk it replaced: this node votes again once it has caught up");
        }
        Event::VoteOfLostDisk(candidate) => {
            tracing::warn!(
                candidate = candidate.id.0,
                "refused a vote: the request is addressed to the disk that this node has lost"
            );
        }
        Event::RivalQuorum(node) => {
            tracing::error!(
                node = node.0,
                "a node belongs to another recovery of the lost quorum, and is ignored. To let it join, stop it, remove \
                 __cluster_metadata-0 from its data directory, and start it with --initial-controllers"
            );
        }
        Event::SecondLeader { known, claims } => {
            tracing::error!(
                known = known.id.0,
                claims = claims.id.0,
                "two nodes claim to be the controller of one epoch"
            );
        }
        Event::BadRecords(from) => {
            tracing::error!(
                from = from.id.0,
                "the controller sent metadata that does not continue this log; fetching it again"
            );
        }
        Event::FetchingSnapshot(id) => {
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
    fn a_controller_tells_what_it_inherits_only_if_that_is_recent() {
        let news = |script: &[CommittedBy]| {
            let past = Past::default();
            let ends = (1..).map(Offset).zip(script);
            ends.clone().for_each(|(end, by)| past.note(end, *by));
            ends.map(|(end, _)| past.is_news(end)).collect::<Vec<_>>()
        };
        let restart = [CommittedBy::Nobody, CommittedBy::Election, CommittedBy::ThisController];
        assert_eq!(news(&restart), [false, false, true]);
        let fail_over = [CommittedBy::OtherController, CommittedBy::Election, CommittedBy::ThisController];
        assert_eq!(news(&fail_over), [false, true, true]);
    }

    #[test]
    fn a_controller_that_is_found_again_and_again_is_told_of_once() {
        let leader = ReplicaKey { id: BrokerId(1), directory_id: DirectoryId::UNKNOWN };
        let following = |epoch| Event::Following { leader, epoch: LeaderEpoch(epoch) };
        let lost = Event::LeaderLost { leader, is_dead: false };
        let mut teller = Teller::default();
        let script = [
            (following(4), true),
            (following(4), false),
            (following(4), false),
            (following(5), true),
            (lost, true),
            (following(5), true),
        ];
        for (at, (event, is_news)) in script.iter().enumerate() {
            assert_eq!(teller.is_news(event), *is_news, "{at}: {event:?}");
        }
    }
}
