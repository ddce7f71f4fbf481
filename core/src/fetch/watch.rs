//! The watches that waiting fetches register on one partition. Each watch fires once, when there is more to
//! read.

use crate::ids::{Offset, Token};
use crate::replica::Isolation;

/// A consumer's watch, which fires when the readable end offset for its isolation level exceeds `beyond`.
#[derive(Clone, Copy, Debug)]
struct ConsumerWatch {
    token: Token,
    beyond: Offset,
    isolation: Isolation,
}

/// A follower's watch, which fires when the log end offset or the high watermark exceeds its respective
/// threshold.
#[derive(Clone, Copy, Debug)]
struct ReplicaWatch {
    token: Token,
    end_beyond: Offset,
    high_watermark_beyond: Offset,
}

/// The consumer and follower watches on one partition.
///
/// Most watches wait at the same offset and fire together, so a linear scan of a plain list suffices. The
/// watches of an idle partition are never touched.
#[derive(Debug, Default)]
pub struct PartitionWatches {
    consumers: Vec<ConsumerWatch>,
    replicas: Vec<ReplicaWatch>,
}

impl PartitionWatches {
    /// Adds a consumer's watch that fires when the readable end offset exceeds `beyond`. The watch must not be
    /// due already.
    pub fn add(&mut self, token: Token, beyond: Offset, isolation: Isolation) {
        self.consumers.push(ConsumerWatch { token, beyond, isolation });
    }

    /// Adds a follower's watch that fires when the log end offset or the high watermark exceeds the given
    /// value. The watch must not be due already.
    pub(crate) fn add_replica(&mut self, token: Token, end_beyond: Offset, high_watermark_beyond: Offset) {
        self.replicas.push(ReplicaWatch { token, end_beyond, high_watermark_beyond });
    }

    /// Fires the follower watches whose threshold is below the new log end offset.
    pub(crate) fn advance_log_end(&mut self, log_end: Offset, mut wake: impl FnMut(Token)) {
        self.replicas.retain(|watch| {
            if log_end > watch.end_beyond {
                wake(watch.token);
            }
            log_end <= watch.end_beyond
        });
    }

    /// Removes the watches that were registered with `token`.
    pub fn remove(&mut self, token: Token) {
        self.replicas.retain(|watch| watch.token != token);
        self.consumers.retain(|watch| watch.token != token);
    }

    /// Fires the watches whose threshold is below the new high watermark, or below the new last stable offset
    /// for `read_committed` consumers.
    pub fn advance(
        &mut self,
        high_watermark: Offset,
        last_stable_offset: Offset,
        mut wake: impl FnMut(Token),
    ) {
        self.consumers.retain(|watch| {
            let end = match watch.isolation {
                Isolation::ReadUncommitted => high_watermark,
                Isolation::ReadCommitted => last_stable_offset,
            };
            if end > watch.beyond {
                wake(watch.token);
            }
            end <= watch.beyond
        });
        self.replicas.retain(|watch| {
            let is_due = high_watermark > watch.high_watermark_beyond;
            if is_due {
                wake(watch.token);
            }
            !is_due
        });
    }

    /// Fires all watches, so that the waiting fetches read the partition again and discover an error.
    pub(crate) fn wake_all(&mut self, mut wake: impl FnMut(Token)) {
        self.consumers.drain(..).for_each(|watch| wake(watch.token));
        self.replicas.drain(..).for_each(|watch| wake(watch.token));
    }

    /// Whether the partition has no watches.
    pub fn is_empty(&self) -> bool {
        self.consumers.is_empty() && self.replicas.is_empty()
    }

    /// Panics if a `read_uncommitted` consumer's watch is due at `high_watermark` but has not fired.
    pub fn assert_invariants(&self, high_watermark: Offset) {
        let is_due = |watch: &ConsumerWatch| {
            watch.isolation == Isolation::ReadUncommitted && watch.beyond < high_watermark
        };
        assert!(!self.consumers.iter().any(is_due), "a watch is due but has not fired");
    }
}
