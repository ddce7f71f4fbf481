//! Oracle O44: when a node sends a vote or acknowledges records, its disk must already hold them.
//!
//! A premature message does harm only if the node crashes right after sending it, which happens in few seeds.
//! These checks detect the mistake without a crash.

use crate::direct::node::sim_log::SimLog;
use highwater_core::batch::StampedBatch;
use highwater_core::ids::BrokerId;
use highwater_core::quorum::{LogBatch, QuorumMessage, VoteRecord};
use highwater_core::replica::Replica;

/// The vote and the metadata log on a node's disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PersistedQuorumState<'a> {
    pub(crate) vote: Option<VoteRecord>,
    pub(crate) log: &'a SimLog<LogBatch>,
}

/// Checks that a quorum message from `sender` to `to` claims nothing that is not on the sender's disk (O44): a
/// vote other than a pre-vote must be persisted, and a fetch offset must not exceed the flushed offset.
pub(crate) fn check_quorum_message(
    persisted: PersistedQuorumState<'_>,
    sender: BrokerId,
    to: BrokerId,
    message: &QuorumMessage,
) -> Result<(), String> {
    let (epoch, candidate) = match message {
        QuorumMessage::Vote(request) if !request.is_pre_vote => (request.epoch, sender),
        QuorumMessage::VoteReply(reply) if reply.is_granted && !reply.is_pre_vote => {
            (reply.request_epoch, to)
        }
        QuorumMessage::Fetch(fetch) if fetch.offset > persisted.log.flushed() => {
            let flushed = persisted.log.flushed();
            return Err(format!(
                "node {sender} acknowledges metadata up to {}, but has flushed only up to {flushed}",
                fetch.offset
            ));
        }
        _ => return Ok(()),
    };
    let is_persisted = |vote: VoteRecord| {
        vote.epoch == epoch && vote.voted_for.is_some_and(|voted_for| voted_for.id == candidate)
    };
    if persisted.vote.is_some_and(is_persisted) {
        return Ok(());
    }
    Err(format!(
        "node {sender} votes for {candidate} in epoch {epoch}, but its persisted vote is {:?}",
        persisted.vote
    ))
}

/// Checks that a follower acknowledges only records that it holds (O44): the offset that it is ready to report
/// to its leader must not exceed its log end, or its flushed offset if acknowledgements are durable.
pub(crate) fn check_follower(replica: &Replica, log: &SimLog<StampedBatch>) -> Result<(), String> {
    let safe_end = if replica.settings().acks_durable { log.flushed() } else { log.end() };
    match replica.fetch_position() {
        Some((_, position)) if position.safe_end > safe_end => Err(format!(
            "a follower acknowledges records up to {}, but holds them only up to {safe_end}",
            position.safe_end
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::ids::{DirectoryId, LeaderEpoch};
    use highwater_core::quorum::{ReplicaKey, VoteReply};

    #[test]
    fn unpersisted_vote_is_a_violation() {
        let log = SimLog::default();
        let (sender, peer) = (BrokerId(1), BrokerId(2));
        let granted = |is_pre_vote| {
            let (epoch, request_epoch) = (LeaderEpoch(4), LeaderEpoch(4));
            QuorumMessage::VoteReply(VoteReply {
                epoch,
                request_epoch,
                is_pre_vote,
                is_granted: true,
                leader: None,
            })
        };
        let persisted = |epoch, voted_for| {
            let voted_for = Some(ReplicaKey { id: voted_for, directory_id: DirectoryId::default() });
            PersistedQuorumState {
                vote: Some(VoteRecord { epoch: LeaderEpoch(epoch), voted_for }),
                log: &log,
            }
        };
        assert!(check_quorum_message(persisted(4, peer), sender, peer, &granted(false)).is_ok());
        assert!(check_quorum_message(persisted(3, peer), sender, peer, &granted(false)).is_err());
        assert!(check_quorum_message(persisted(4, sender), sender, peer, &granted(false)).is_err());
        assert!(
            check_quorum_message(persisted(3, sender), sender, peer, &granted(true)).is_ok(),
            "a pre-vote promises nothing"
        );
    }
}
