//! Reports the state of the quorum to operators (DescribeQuorum, KIP-595, KIP-836).

use super::voters::ReplicaKey;
use super::{Quorum, QuorumRole};
use crate::ids::{LeaderEpoch, Offset};
use crate::time::Instant;

/// The status of the quorum as one replica sees it. Only the leader knows the observers and the progress of
/// each replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumStatus {
    /// The leader of the controller quorum, or `None` if the reporting replica knows of none.
    pub leader: Option<ReplicaKey>,
    pub epoch: LeaderEpoch,
    /// The exclusive end of the committed records.
    pub high_watermark: Offset,
    pub voters: Vec<ReplicaStatus>,
    /// The replicas that fetch from the leader but do not vote.
    pub observers: Vec<ReplicaStatus>,
}

/// The replication progress of one metadata log replica, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub replica: ReplicaKey,
    /// The replica's log end offset, or `None` if the reporting node is not the leader or has no record of a
    /// fetch by the replica in this epoch.
    pub log_end: Option<Offset>,
    /// The time at which the leader received the replica's latest fetch in this epoch, or `None` if unknown.
    /// The leader reports the current time for itself.
    pub fetched_at: Option<Instant>,
    /// The last time at which the replica fetched from the leader's log end, and was thus fully caught up.
    /// `None` if that is not known to have happened in this epoch, or if the replica has lost its data directory.
    pub caught_up_at: Option<Instant>,
}

impl Quorum {
    /// Returns the replication progress of `replica`. The progress fields are `None` if the local replica is
    /// not the leader, or if `replica` is a peer for which the leader has no record of a fetch in this epoch.
    pub fn replica_status(&self, replica: ReplicaKey, now: Instant) -> ReplicaStatus {
        let unknown = ReplicaStatus { replica, log_end: None, fetched_at: None, caught_up_at: None };
        let has_disk = !self.has_lost_disk(replica);
        match &self.role {
            QuorumRole::Leader(_) if replica == self.local_key => ReplicaStatus {
                replica,
                log_end: Some(self.log.end),
                fetched_at: Some(now),
                caught_up_at: has_disk.then_some(now),
            },
            QuorumRole::Leader(state) => {
                state.replicas.get(&replica).map_or(unknown, |progress| ReplicaStatus {
                    replica,
                    log_end: Some(progress.end),
                    fetched_at: Some(progress.fetched_at),
                    caught_up_at: if has_disk { progress.caught_up_at } else { None },
                })
            }
            _ => unknown,
        }
    }

    /// Returns the status of the quorum as this replica sees it.
    pub fn describe(&self, now: Instant) -> QuorumStatus {
        let status = |replica: ReplicaKey| self.replica_status(replica, now);
        let observers: Vec<ReplicaKey> = match &self.role {
            QuorumRole::Leader(state) => {
                state.replicas.keys().filter(|key| !self.voters().contains(**key)).copied().collect()
            }
            _ => Vec::new(),
        };
        QuorumStatus {
            leader: self.leader(),
            epoch: self.epoch(),
            high_watermark: self.high_watermark,
            voters: self.voters().keys().map(status).collect(),
            observers: observers.into_iter().map(status).collect(),
        }
    }
}
