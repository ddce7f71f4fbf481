//! Cold reads for followers: batches that are not in the page cache are read on a worker, off the async
//! runtime, while the session continues to serve its other partitions.
//!
//! ```text
//!  plan ─▶ all in memory? ── yes ──────────────────────────────▶ reply
//!               └─ no ─▶ a job reads it ─▶ ready ─▶ wakes the session ─▶ the same plan again ─▶ reply
//! ```
//!
//! The cold reads of a session are limited to the maximum size of one reply. Further reads are queued.

use crate::storage::log::ReadPlan;
use bytes::Bytes;
use highwater_core::fetch::Slot;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::replica::PartitionAnswer;
use highwater_core::sorted::SortedMap;
use std::io;

/// A follower's leader epoch and fetch offset. The result of a cold read is valid only for the position that it
/// was started for.
type Position = (LeaderEpoch, Offset);

/// The in-flight, completed and queued cold reads of one follower session.
#[derive(Debug, Default)]
pub(super) struct ColdReads {
    /// The size in bytes of each partition's in-flight read.
    under_way: SortedMap<TopicPartition, usize>,
    /// The results of completed reads, each with its follower position, until the session takes them.
    ready: SortedMap<TopicPartition, (Position, io::Result<Bytes>)>,
    /// The total size of the in-flight reads and of the results in `ready`.
    bytes: usize,
    /// The slots of the partitions that wait for another read to complete.
    queued: Vec<Slot>,
}

impl ColdReads {
    /// Registers a read of `bytes` bytes and returns `true`. Returns `false` if another read must complete
    /// first; [`Self::complete`] then returns `slot` for a retry.
    pub(super) fn begin(
        &mut self,
        slot: Slot,
        answer: &PartitionAnswer,
        bytes: usize,
        bytes_max: usize,
    ) -> bool {
        let partition = answer.partition;
        let is_full = !self.under_way.is_empty() && self.bytes + bytes > bytes_max;
        if is_full || self.under_way.contains_key(&partition) {
            self.queued.push(slot);
            return false;
        }
        self.under_way.insert(partition, bytes);
        self.bytes += bytes;
        true
    }

    /// Stores the result of a read. Returns the slots of the queued partitions, which may now retry.
    pub(super) fn done(&mut self, answer: &PartitionAnswer, read: io::Result<Bytes>) -> Vec<Slot> {
        if self.under_way.remove(&answer.partition).is_some() {
            self.ready.insert(answer.partition, (position(answer), read));
        }
        self.sum();
        std::mem::take(&mut self.queued)
    }

    /// Takes the completed read for the partition of `reply`, if any. Discards a result that was read for
    /// another position.
    pub(super) fn take(&mut self, answer: &PartitionAnswer) -> Option<io::Result<Bytes>> {
        let (known, read) = self.ready.remove(&answer.partition)?;
        self.sum();
        (known == position(answer)).then_some(read)
    }

    /// Discards the completed read of a partition that the follower no longer fetches.
    pub(super) fn forget(&mut self, partition: TopicPartition) {
        if self.ready.remove(&partition).is_some() {
            self.sum();
        }
    }

    /// Discards all completed and queued reads, because the follower has opened a new session.
    pub(super) fn clear(&mut self) {
        self.ready.clear();
        self.queued.clear();
        self.sum();
    }

    fn sum(&mut self) {
        let ready = self.ready.values().map(|(_, read)| read.as_ref().map_or(0, Bytes::len));
        self.bytes = self.under_way.values().sum::<usize>() + ready.sum::<usize>();
    }
}

const fn position(answer: &PartitionAnswer) -> Position {
    (answer.leader_epoch, answer.offset)
}

/// Fills `bytes` with the data of `plan` from the page cache. Returns `false` if some of the data is not
/// cached.
pub(super) fn read_cached(plan: &ReadPlan, bytes: &mut [u8]) -> io::Result<bool> {
    let mut filled = 0;
    for region in &plan.regions {
        if !region.read_cached_into(&mut bytes[filled..filled + region.len])? {
            return Ok(false);
        }
        filled += region.len;
    }
    assert_eq!(filled, bytes.len(), "the read must overwrite all old contents of the buffer");
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::ids::{PartitionIndex, TopicId};
    use highwater_core::replica::FetchOutcome;

    fn answer(index: i32, offset: i64) -> PartitionAnswer {
        PartitionAnswer {
            partition: TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) },
            leader_epoch: LeaderEpoch(1),
            offset: Offset(offset),
            last_epoch: LeaderEpoch(1),
            outcome: FetchOutcome::Data { high_watermark: Offset(0), log_start: Offset(0), bytes: 10 },
        }
    }

    #[test]
    fn what_was_read_is_for_one_position_and_taken_once() {
        let mut cold = ColdReads::default();
        let at = answer(0, 5);
        assert!(cold.begin(Slot(0), &at, 10, 100));
        assert!(cold.take(&at).is_none(), "the read is still in flight");
        cold.done(&at, Ok(Bytes::from_static(b"0123456789")));
        let read = cold.take(&at).expect("the read has completed").expect("the read succeeded");
        assert_eq!(read, "0123456789");
        assert!(cold.take(&at).is_none());
        assert!(cold.begin(Slot(0), &at, 10, 100));
        cold.done(&at, Ok(Bytes::from_static(b"0123456789")));
        assert!(cold.take(&answer(0, 6)).is_none(), "the follower is at another position");
        assert_eq!(cold.bytes, 0);
    }

    #[test]
    fn more_than_a_reply_waits_its_turn() {
        let mut cold = ColdReads::default();
        let (one, two) = (answer(1, 0), answer(2, 0));
        assert!(cold.begin(Slot(1), &one, 500, 100), "the first read starts regardless of its size");
        assert!(!cold.begin(Slot(2), &two, 10, 100));
        assert!(!cold.begin(Slot(1), &one, 500, 100), "a partition has at most one read in flight");
        let waited = cold.done(&one, Err(io::ErrorKind::UnexpectedEof.into()));
        assert_eq!(waited, [Slot(2), Slot(1)]);
        assert!(cold.begin(Slot(2), &two, 10, 100));
        assert!(cold.take(&one).expect("the read has completed").is_err());
    }

    #[test]
    fn a_follower_that_went_leaves_nothing_behind() {
        let mut cold = ColdReads::default();
        for index in 0..3 {
            assert!(cold.begin(Slot(0), &answer(index, 0), 10, 100));
            cold.done(&answer(index, 0), Ok(Bytes::from_static(b"0123456789")));
        }
        cold.forget(answer(0, 0).partition);
        assert!(cold.take(&answer(0, 0)).is_none());
        assert_eq!(cold.bytes, 20);
        cold.clear();
        assert!(cold.take(&answer(1, 0)).is_none());
        assert_eq!(cold.bytes, 0);
    }
}
