//! Oracle O32: a share group member holds its acquired records until its lock expires, and a renewal restarts
//! the lock's duration.

use crate::direct::node::sharing::LOCK_DURATION;
use crate::shared::check::sharing::{Exchange, Reign};
use highwater_core::ids::{Offset, TopicPartition};

/// A range of consecutive records: the partition, the first offset and the last offset (inclusive).
pub(crate) type Span = (TopicPartition, Offset, Offset);

/// The record locks on which share group members can rely, each with the leadership that granted it and the
/// request that obtained it.
#[derive(Debug, Default)]
pub(crate) struct Locks(Vec<(Span, Reign, Exchange)>);

pub(crate) fn overlap(one: Span, other: Span) -> bool {
    one.0 == other.0 && one.1 <= other.2 && other.1 <= one.2
}

impl Locks {
    /// Records that a member has acquired or renewed a lock, which started no earlier than the request was
    /// sent. Does nothing if the granting leader is unknown.
    pub(crate) fn granted(&mut self, span: Span, ruler: Option<Reign>, by: Exchange) {
        self.0.extend(ruler.map(|ruler| (span, ruler, by)));
    }

    /// Forgets a member's locks that overlap `range`, because the member is about to acknowledge those records.
    pub(crate) fn given_up(&mut self, span: Span, member: usize) {
        self.0.retain(|(locked, _, holder)| holder.member != member || !overlap(*locked, span));
    }

    /// Checks that records delivered to a member are not still locked under the same leadership (O32), then
    /// records the new lock.
    pub(crate) fn delivered(&mut self, span: Span, by: Exchange) -> Result<(), String> {
        self.0.retain(|(.., holder)| by.received < holder.sent + LOCK_DURATION);
        let is_broken = |(locked, ruler, holder): &&(Span, Reign, Exchange)| {
            overlap(*locked, span) && by.ruler() == Some(*ruler) && holder.received <= by.sent
        };
        if let Some((locked, _, holder)) = self.0.iter().find(is_broken) {
            return Err(format!(
                "member {} receives offset {}, {} ms after member {} acquired or renewed its lock of {LOCK_DURATION:?}",
                by.member,
                locked.1.max(span.1),
                by.received.since(holder.sent).as_millis(),
                holder.member
            ));
        }
        self.granted(span, by.ruler(), by);
        Ok(())
    }
}
