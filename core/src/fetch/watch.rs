//! The watches that waiting fetches register on one partition. Each watch fires once, when there is more to
//! read.

use crate::ids::{Offset, Token};
use crate::replica::Isolation;

/// A consumer fetch's registration to be woken once, when the partition's readable end offset exceeds
/// `threshold`. That offset is the high watermark, or the last stable offset for `read_committed`.
#[derive(Clone, Copy, Debug)]
struct ConsumerWatch {
    token: Token,
    threshold: Offset,
    isolation: Isolation,
}

/// A follower fetch's registration to be woken once, when the partition's log end offset or high watermark
/// exceeds its respective threshold.
#[derive(Clone, Copy, Debug)]
struct ReplicaWatch {
    token: Token,
    log_end_threshold: Offset,
    high_watermark_threshold: Offset,
}

/// The watches on one partition: registrations by waiting consumer and follower fetches to be woken once, when
/// there is more to read.
///
/// Most watches wait at the same offset and fire together, so a linear scan of a plain list suffices. The
/// watches of an idle partition are never touched.
#[derive(Debug, Default)]
pub struct PartitionWatches {
    consumers: Vec<ConsumerWatch>,
    replicas: Vec<ReplicaWatch>,
}

impl PartitionWatches {
    /// Registers a consumer's fetch, identified by `token`, to be woken once the end offset readable at
    /// `isolation` exceeds `threshold`. That offset must not exceed `threshold` already.
    pub fn add(&mut self, token: Token, threshold: Offset, isolation: Isolation) {
        self.consumers.push(ConsumerWatch { token, threshold, isolation });
    }

    /// Registers a follower's fetch, identified by `token`, to be woken once the log end offset or the high
    /// watermark exceeds its threshold. Neither may exceed its threshold already.
    pub(crate) fn add_replica(
        &mut self,
        token: Token,
        log_end_threshold: Offset,
        high_watermark_threshold: Offset,
    ) {
        self.replicas.push(ReplicaWatch { token, log_end_threshold, high_watermark_threshold });
    }

    /// Calls `wake` for each follower fetch that waits for the log end offset to pass a threshold below
    /// `log_end`, and removes its registration.
    pub(crate) fn advance_log_end(&mut self, log_end: Offset, mut wake: impl FnMut(Token)) {
        self.replicas.retain(|watch| {
            if log_end > watch.log_end_threshold {
                wake(watch.token);
            }
            log_end <= watch.log_end_threshold
        });
    }

    /// Cancels the wake-ups that a waiting fetch registered on this partition with `token`.
    pub fn remove(&mut self, token: Token) {
        self.replicas.retain(|watch| watch.token != token);
        self.consumers.retain(|watch| watch.token != token);
    }

    /// Calls `wake` for each waiting consumer or follower fetch whose threshold is below the new high
    /// watermark, and removes its registration. For `read_committed` consumers, the last stable offset applies
    /// instead.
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
            if end > watch.threshold {
                wake(watch.token);
            }
            end <= watch.threshold
        });
        self.replicas.retain(|watch| {
            let is_due = high_watermark > watch.high_watermark_threshold;
            if is_due {
                wake(watch.token);
            }
            !is_due
        });
    }

    /// Calls `wake` for every fetch that waits on the partition, and removes all registrations. The replica
    /// uses this to make the fetches read again, for example after a role change, a log reset or a change of
    /// the log start offset.
    pub(crate) fn wake_all(&mut self, mut wake: impl FnMut(Token)) {
        self.consumers.drain(..).for_each(|watch| wake(watch.token));
        self.replicas.drain(..).for_each(|watch| wake(watch.token));
    }

    /// Whether no consumer or follower fetch is registered to be woken by this partition.
    pub fn is_empty(&self) -> bool {
        self.consumers.is_empty() && self.replicas.is_empty()
    }

    /// Panics if a `read_uncommitted` consumer's fetch still waits although `high_watermark` exceeds its
    /// threshold.
    pub fn assert_invariants(&self, high_watermark: Offset) {
        let is_due = |watch: &ConsumerWatch| {
            watch.isolation == Isolation::ReadUncommitted && watch.threshold < high_watermark
        };
        assert!(!self.consumers.iter().any(is_due), "a watch is due but has not fired");
    }
}
