//! O32: a member keeps its records until its lock runs out, and a renewal begins the lock anew.

use crate::direct::node::sharing::LOCK_DURATION;
use crate::shared::check::sharing::{Exchange, Reign};
use highwater_core::ids::{Offset, TopicPartition};

/// A partition, and the first and last of some neighbouring records.
pub(crate) type Span = (TopicPartition, Offset, Offset);

/// The locks that members can rely on, each with the request that got it.
#[derive(Debug, Default)]
pub(crate) struct Locks(Vec<(Span, Reign, Exchange)>);

pub(crate) fn overlap(one: Span, other: Span) -> bool {
    one.0 == other.0 && one.1 <= other.2 && other.1 <= one.2
}

impl Locks {
    /// A member has got or renewed a lock. It began after the request had left.
    pub(crate) fn granted(&mut self, span: Span, ruler: Option<Reign>, by: Exchange) {
        self.0.extend(ruler.map(|ruler| (span, ruler, by)));
    }

    /// A member is about to say what became of records.
    pub(crate) fn given_up(&mut self, span: Span, member: usize) {
        self.0.retain(|(locked, _, holder)| holder.member != member || !overlap(*locked, span));
    }

    /// A member gets records.
    pub(crate) fn delivered(&mut self, span: Span, by: Exchange) -> Result<(), String> {
        self.0.retain(|(.., holder)| by.received < holder.sent + LOCK_DURATION);
        let is_broken = |(locked, ruler, holder): &&(Span, Reign, Exchange)| {
            overlap(*locked, span) && by.ruler() == Some(*ruler) && holder.received <= by.sent
        };
        if let Some((locked, _, holder)) = self.0.iter().find(is_broken) {
            return Err(format!(
                "member {} gets offset {}, {} ms after member {} got or renewed its lock of {LOCK_DURATION:?}",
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
