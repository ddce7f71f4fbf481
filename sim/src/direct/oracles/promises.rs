//! Oracle O44: when a node sends a vote or acknowledges records, its disk must already hold them.
//!
//! A premature message does harm only if the node crashes right after sending it, which happens in few seeds.
//! These checks detect the mistake without a crash.

use crate::direct::node::store::SimLog;
use highwater_core::batch::StampedBatch;
use highwater_core::ids::BrokerId;
use highwater_core::quorum::{LogBatch, Message, VoteRecord};
use highwater_core::replica::Replica;

/// The vote and the metadata log on a node's disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Held<'a> {
    pub(crate) vote: Option<VoteRecord>,
    pub(crate) log: &'a SimLog<LogBatch>,
}

/// Checks O44 for a quorum message from `me` to `to`: a vote must be persisted, and a fetch offset must not
/// exceed the flushed offset.
pub(crate) fn in_message(
    held: Held<'_>,
    me: BrokerId,
    to: BrokerId,
    message: &Message,
) -> Result<(), String> {
    let (epoch, candidate) = match message {
        Message::Vote(asked) if !asked.is_pre_vote => (asked.epoch, me),
        Message::VoteReply(reply) if reply.is_granted && !reply.is_pre_vote => (reply.asked_epoch, to),
        Message::Fetch(fetch) if fetch.offset > held.log.flushed() => {
            let flushed = held.log.flushed();
            return Err(format!(
                "node {me} acknowledges metadata up to {}, but has flushed only up to {flushed}",
                fetch.offset
            ));
        }
        _ => return Ok(()),
    };
    let is_held = |vote: VoteRecord| {
        vote.epoch == epoch && vote.voted_for.is_some_and(|voted_for| voted_for.id == candidate)
    };
    if held.vote.is_some_and(is_held) {
        return Ok(());
    }
    Err(format!("node {me} votes for {candidate} in epoch {epoch}, but its persisted vote is {:?}", held.vote))
}

/// Checks O44 for a follower: the offset that it is ready to report to its leader must not exceed its log end,
/// or its flushed offset if acknowledgements are durable.
pub(crate) fn of_follower(replica: &Replica, log: &SimLog<StampedBatch>) -> Result<(), String> {
    let held = if replica.settings().acks_durable { log.flushed() } else { log.end() };
    match replica.fetch_position() {
        Some((_, position)) if position.safe_end > held => {
            Err(format!("a follower acknowledges records up to {}, but holds them only up to {held}", position.safe_end))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::ids::{DirectoryId, LeaderEpoch};
    use highwater_core::quorum::{ReplicaKey, VoteReply};

    #[test]
    fn a_vote_that_the_disk_does_not_hold_is_a_broken_promise() {
        let log = SimLog::default();
        let (me, them) = (BrokerId(1), BrokerId(2));
        let granted = |is_pre_vote| {
            let (epoch, asked_epoch) = (LeaderEpoch(4), LeaderEpoch(4));
            Message::VoteReply(VoteReply { epoch, asked_epoch, is_pre_vote, is_granted: true, leader: None })
        };
        let held = |epoch, voted_for| {
            let voted_for = Some(ReplicaKey { id: voted_for, directory_id: DirectoryId::default() });
            Held { vote: Some(VoteRecord { epoch: LeaderEpoch(epoch), voted_for }), log: &log }
        };
        assert!(in_message(held(4, them), me, them, &granted(false)).is_ok());
        assert!(in_message(held(3, them), me, them, &granted(false)).is_err());
        assert!(in_message(held(4, me), me, them, &granted(false)).is_err());
        assert!(in_message(held(3, me), me, them, &granted(true)).is_ok(), "a pre-vote promises nothing");
    }
}
