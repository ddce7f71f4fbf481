//! Oracle O32: a share group member holds its acquired records until its lock expires, and a renewal restarts
//! the lock's duration.

use crate::direct::node::sharing::LOCK_DURATION;
use crate::shared::check::sharing::{LeaderTerm, ShareExchange};
use highwater_core::ids::{Offset, TopicPartition};

/// A range of consecutive records: the partition, the first offset and the last offset (inclusive).
pub(crate) type RecordRange = (TopicPartition, Offset, Offset);

/// The record locks on which share group members can rely, each with the leader and leader epoch that granted
/// it and the share fetch that obtained it. Used to check that no record is delivered while it is locked (O32).
#[derive(Debug, Default)]
pub(crate) struct RecordLockOracle(Vec<(RecordRange, LeaderTerm, ShareExchange)>);

pub(crate) fn overlap(one: RecordRange, other: RecordRange) -> bool {
    one.0 == other.0 && one.1 <= other.2 && other.1 <= one.2
}

impl RecordLockOracle {
    /// Records that a member has acquired or renewed a lock, which started no earlier than the request was
    /// sent. Does nothing if the granting leader is unknown.
    pub(crate) fn record_lock(
        &mut self,
        range: RecordRange,
        leader_term: Option<LeaderTerm>,
        exchange: ShareExchange,
    ) {
        self.0.extend(leader_term.map(|leader_term| (range, leader_term, exchange)));
    }

    /// Forgets a member's locks that overlap `range`, because the member is about to acknowledge those records.
    pub(crate) fn release(&mut self, range: RecordRange, member: usize) {
        self.0.retain(|(locked, _, holder)| holder.member != member || !overlap(*locked, range));
    }

    /// Checks that records delivered to a member are not still under a lock that the same leader granted in the
    /// same epoch (O32), then records the new lock.
    pub(crate) fn check_delivery(
        &mut self,
        range: RecordRange,
        exchange: ShareExchange,
    ) -> Result<(), String> {
        self.0.retain(|(.., holder)| exchange.received < holder.sent + LOCK_DURATION);
        let is_violated = |(locked, leader_term, holder): &&(RecordRange, LeaderTerm, ShareExchange)| {
            overlap(*locked, range)
                && exchange.responder_term() == Some(*leader_term)
                && holder.received <= exchange.sent
        };
        if let Some((locked, _, holder)) = self.0.iter().find(is_violated) {
            return Err(format!(
                "member {} receives offset {}, {} ms after member {} acquired or renewed its lock of {LOCK_DURATION:?}",
                exchange.member,
                locked.1.max(range.1),
                exchange.received.since(holder.sent).as_millis(),
                holder.member
            ));
        }
        self.record_lock(range, exchange.responder_term(), exchange);
        Ok(())
    }
}
