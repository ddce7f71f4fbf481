//! Batches the partitions that are added to a large transaction into one log record.
//!
//! Each record of a transaction lists all its partitions. Under KIP-890 each partition's leader sends its own
//! request, so one record per request would make the log grow quadratically with the partition count. Instead,
//! requests wait until they would double the transaction's size, or until no more arrive. To a leader, this
//! looks like a slightly delayed message.

use std::time::Duration;

use super::requests::PartitionAddition;
use crate::ids::Token;
use crate::time::Instant;

/// How long a batch of partition additions waits for the next request before it is written.
const IDLE_TIME_MAX: Duration = Duration::from_millis(2);
/// The longest time that the first request in a batch of partition additions waits before the batch is written.
/// The requesting partition leader retries after twice this time.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// A batch of pending requests to add partitions, all for the same producer and ongoing transaction.
#[derive(Debug)]
pub(super) struct PendingAdditions {
    /// The combined request to add the partitions of all batched requests to the transaction.
    pub(super) addition: PartitionAddition,
    /// The tokens that identify the batched requests, each of which gets a reply once the partitions are added
    /// to the transaction.
    pub(super) tokens: Vec<Token>,
    /// The number of partitions in the transaction when the batch started. The batch is written as soon as it
    /// would add as many again.
    partitions_before: usize,
    started_at: Instant,
}

impl PendingAdditions {
    /// Creates an empty batch of partition additions for the producer of the request `first`. The caller must
    /// still `push` that request. `partitions_before` is the number of partitions that the transaction already
    /// has.
    pub(super) const fn new(now: Instant, first: &PartitionAddition, partitions_before: usize) -> Self {
        let addition = PartitionAddition { partitions: Vec::new(), ..*first };
        Self { addition, tokens: Vec::new(), partitions_before, started_at: now }
    }

    /// Adds a partition leader's request to the batch of partitions to add to a transaction. Returns the
    /// batch's new deadline, or `None` if the batch must be written now, because it would double the
    /// transaction's size or has waited for `WAIT_MAX`.
    pub(super) fn push(
        &mut self,
        now: Instant,
        token: Token,
        addition: &PartitionAddition,
    ) -> Option<Instant> {
        // Every operation that ends a producer epoch flushes the pending additions first.
        debug_assert_eq!(addition.producer, self.addition.producer);
        self.addition.partitions.extend_from_slice(&addition.partitions);
        self.addition.metadata_offset = self.addition.metadata_offset.max(addition.metadata_offset);
        self.tokens.push(token);
        let deadline = (now + IDLE_TIME_MAX).min(self.started_at + WAIT_MAX);
        let doubles_transaction = self.addition.partitions.len() >= self.partitions_before;
        (!doubles_transaction && now < deadline).then_some(deadline)
    }
}
