//! Cold reads for followers: batches that are not in the page cache are read on a worker, off the async
//! runtime, while the session continues to serve its other partitions.
//!
//! ```text
//!  plan ─▶ all in memory? ── yes ──────────────────────────────▶ reply
//!               └─ no ─▶ a job reads it ─▶ ready ─▶ wakes the session ─▶ the same plan again ─▶ reply
//! ```
//!
//! The cold reads of a session are limited to the maximum size of one reply, and further reads are queued. A
//! read of any size may start while no other is in flight.

use crate::storage::log::ReadPlan;
use bytes::Bytes;
use highwater_core::fetch::FetchSlot;
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::replica::PartitionFetchReply;
use highwater_core::sorted::SortedMap;
use std::io;

/// A follower's leader epoch and fetch offset. The result of a background disk read for a follower is valid
/// only for the position that it was started for.
type FollowerPosition = (LeaderEpoch, Offset);

/// The in-flight, completed and queued background disk reads of one follower's fetch session, for batches that
/// are not in the page cache or not verified yet.
#[derive(Debug, Default)]
pub(super) struct ColdReads {
    /// The size in bytes of each partition's in-flight disk read.
    in_flight: SortedMap<TopicPartition, usize>,
    /// The results of completed disk reads, each with the follower's leader epoch and fetch offset for which it
    /// was read. They stay here until the session adds them to a reply.
    ready: SortedMap<TopicPartition, (FollowerPosition, io::Result<Bytes>)>,
    /// The total size of the in-flight reads and of the results in `ready`.
    bytes: usize,
    /// The partitions that wait for another disk read to complete, identified by their slots in the fetch
    /// session.
    queued: Vec<FetchSlot>,
}

impl ColdReads {
    /// Registers a background disk read of `bytes` bytes for a follower, if the read may start now. `reply` is
    /// the partition's entry in the fetch reply, and `slot` is the partition's position in the fetch session.
    ///
    /// Returns `false` and queues `slot` if the partition already has a read in flight, or if another read is
    /// in flight and the session's reads would exceed `bytes_max` in total. [`Self::complete`] later returns
    /// the queued slots for a retry.
    pub(super) fn try_start(
        &mut self,
        slot: FetchSlot,
        reply: &PartitionFetchReply,
        bytes: usize,
        bytes_max: usize,
    ) -> bool {
        let partition = reply.partition;
        let is_full = !self.in_flight.is_empty() && self.bytes + bytes > bytes_max;
        if is_full || self.in_flight.contains_key(&partition) {
            self.queued.push(slot);
            return false;
        }
        self.in_flight.insert(partition, bytes);
        self.bytes += bytes;
        true
    }

    /// Stores the result of the disk read for the partition of `reply`. Returns the fetch session slots of all
    /// partitions that were waiting to start a read, which may now retry.
    pub(super) fn complete(
        &mut self,
        reply: &PartitionFetchReply,
        read: io::Result<Bytes>,
    ) -> Vec<FetchSlot> {
        if self.in_flight.remove(&reply.partition).is_some() {
            self.ready.insert(reply.partition, (follower_position(reply), read));
        }
        self.recount_bytes();
        std::mem::take(&mut self.queued)
    }

    /// Removes and returns the completed disk read for the partition of `reply`. Returns `None` if there is
    /// none, or if it was read for another leader epoch or fetch offset, in which case it is discarded.
    pub(super) fn take(&mut self, reply: &PartitionFetchReply) -> Option<io::Result<Bytes>> {
        let (read_position, read) = self.ready.remove(&reply.partition)?;
        self.recount_bytes();
        (read_position == follower_position(reply)).then_some(read)
    }

    /// Discards a partition's completed disk read, because the follower no longer fetches the partition or
    /// receives the batches directly from the file.
    pub(super) fn discard(&mut self, partition: TopicPartition) {
        if self.ready.remove(&partition).is_some() {
            self.recount_bytes();
        }
    }

    /// Discards all completed and queued reads, because the follower has opened a new session.
    pub(super) fn clear(&mut self) {
        self.ready.clear();
        self.queued.clear();
        self.recount_bytes();
    }

    fn recount_bytes(&mut self) {
        let ready = self.ready.values().map(|(_, read)| read.as_ref().map_or(0, Bytes::len));
        self.bytes = self.in_flight.values().sum::<usize>() + ready.sum::<usize>();
    }
}

const fn follower_position(reply: &PartitionFetchReply) -> FollowerPosition {
    (reply.leader_epoch, reply.offset)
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

    fn data_reply(index: i32, offset: i64) -> PartitionFetchReply {
        PartitionFetchReply {
            partition: TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) },
            leader_epoch: LeaderEpoch(1),
            offset: Offset(offset),
            last_epoch: LeaderEpoch(1),
            outcome: FetchOutcome::Data { high_watermark: Offset(0), log_start: Offset(0), bytes: 10 },
        }
    }

    #[test]
    fn result_is_valid_for_one_position_and_taken_once() {
        let mut cold = ColdReads::default();
        let reply = data_reply(0, 5);
        assert!(cold.try_start(FetchSlot(0), &reply, 10, 100));
        assert!(cold.take(&reply).is_none(), "the read is still in flight");
        cold.complete(&reply, Ok(Bytes::from_static(b"0123456789")));
        let read = cold.take(&reply).expect("the read has completed").expect("the read succeeded");
        assert_eq!(read, "0123456789");
        assert!(cold.take(&reply).is_none());
        assert!(cold.try_start(FetchSlot(0), &reply, 10, 100));
        cold.complete(&reply, Ok(Bytes::from_static(b"0123456789")));
        assert!(cold.take(&data_reply(0, 6)).is_none(), "the follower is at another position");
        assert_eq!(cold.bytes, 0);
    }

    #[test]
    fn reads_beyond_the_reply_size_are_queued() {
        let mut cold = ColdReads::default();
        let (one, two) = (data_reply(1, 0), data_reply(2, 0));
        assert!(cold.try_start(FetchSlot(1), &one, 500, 100), "the first read starts regardless of its size");
        assert!(!cold.try_start(FetchSlot(2), &two, 10, 100));
        assert!(!cold.try_start(FetchSlot(1), &one, 500, 100), "a partition has at most one read in flight");
        let queued = cold.complete(&one, Err(io::ErrorKind::UnexpectedEof.into()));
        assert_eq!(queued, [FetchSlot(2), FetchSlot(1)]);
        assert!(cold.try_start(FetchSlot(2), &two, 10, 100));
        assert!(cold.take(&one).expect("the read has completed").is_err());
    }

    #[test]
    fn discard_and_clear_release_completed_reads() {
        let mut cold = ColdReads::default();
        for index in 0..3 {
            assert!(cold.try_start(FetchSlot(0), &data_reply(index, 0), 10, 100));
            cold.complete(&data_reply(index, 0), Ok(Bytes::from_static(b"0123456789")));
        }
        cold.discard(data_reply(0, 0).partition);
        assert!(cold.take(&data_reply(0, 0)).is_none());
        assert_eq!(cold.bytes, 20);
        cold.clear();
        assert!(cold.take(&data_reply(1, 0)).is_none());
        assert_eq!(cold.bytes, 0);
    }
}
