//! Client reads from a partition: records by offset (Fetch), and offsets by timestamp (ListOffsets).
//!
//! Offsets below the replica's local start offset are cold: only the object store has them. Under the cell's
//! lock, a reader obtains just a description of the cold part of the log ([`ColdLog`]). The node's
//! [`ColdReader`](crate::tiering::ColdReader) then reads the records, immediately or asynchronously.

use super::{OFFLINE, Partition, Waiter};
use crate::storage::log::{LogAccess, LogError, ReadPlan, TimestampOffset};
use highwater_core::cell::{Awaited, PartitionRead};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, Token};
use highwater_core::replica::{Aborted, FetchBounds, FetchFrom, Input, Isolation, ListedOffset};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_tier::cold::{
    Batches, ColdLog, Found, Goal, ReaderId, TimeSearch, TimedRecord, Unread, Wanted,
};

/// The maximum number of attempts at a search by timestamp. A search restarts if uploaded segments are removed
/// from the disk while it runs.
const SEARCHES_MAX: usize = 4;

/// The result of a fetch from one partition, with the location of the records to send.
#[derive(Debug)]
pub struct Fetched {
    /// The partition's offsets, such as the high watermark, that the reader may see.
    pub bounds: FetchBounds,
    /// The ranges of segment files to send.
    pub plan: ReadPlan,
    /// The aborted transactions in the fetched range, which a `read_committed` consumer must skip.
    pub aborted: Vec<Aborted>,
    /// A replica closer to the consumer, from which the consumer should fetch instead (KIP-392).
    pub preferred: Option<BrokerId>,
    /// The cold part of the log, if only the object store has the requested records. `plan` is then empty.
    pub cold: Option<Box<ColdLog>>,
}

impl Fetched {
    fn nothing(bounds: FetchBounds) -> Self {
        Self { bounds, plan: ReadPlan::default(), aborted: Vec::new(), preferred: None, cold: None }
    }
}

/// The result of ListOffsets for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The record's timestamp, or −1 if the request used a special timestamp or no record matched.
    pub timestamp: Timestamp,
    /// The offset, or −1 if no record matched.
    pub offset: Offset,
    /// The leader epoch of the offset.
    pub leader_epoch: LeaderEpoch,
}

/// The reason why [`Partition::list_offset`] returned no offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unlisted {
    /// A read from the object store is in flight. Wait with [`Partition::watch_store`], then retry.
    Later(Goal),
    /// The lookup failed with this error code for the client.
    Failed(ErrorCode),
}

impl From<ErrorCode> for Unlisted {
    fn from(code: ErrorCode) -> Self {
        Self::Failed(code)
    }
}

impl From<Unread> for Unlisted {
    fn from(unread: Unread) -> Self {
        match unread {
            Unread::Later(goal) => Self::Later(goal),
            Unread::Unavailable => Self::Failed(ErrorCode::KafkaStorageError),
            Unread::Damaged { .. } | Unread::Lost { .. } => Self::Failed(ErrorCode::CorruptMessage),
        }
    }
}

impl Partition {
    /// Plans a fetch of at most `bytes_max` bytes. With `at_least_one_batch`, the first batch is included even
    /// if it is larger (KIP-74). Verifies the batches, so the call may block on the disk.
    pub fn fetch(
        &self,
        from: FetchFrom,
        bytes_max: usize,
        is_first_whole: bool,
    ) -> Result<Fetched, ErrorCode> {
        self.reading(|| {
            let planned = self.plan_fetch(from, bytes_max, is_first_whole)?;
            Ok(planned.and_then(|fetched| fetched.plan.check().map(|()| fetched)))
        })
    }

    /// Like [`Partition::fetch`], but the caller must verify the plan's batches before it sends them.
    pub(crate) fn fetch_unchecked(
        &self,
        from: FetchFrom,
        bytes_max: usize,
        is_first_whole: bool,
    ) -> Result<Fetched, ErrorCode> {
        self.reading(|| self.plan_fetch(from, bytes_max, is_first_whole))
    }

    /// Plans a fetch without verifying the batches. The outer error comes from the replica, and the inner error
    /// from the log.
    fn plan_fetch(
        &self,
        from: FetchFrom,
        bytes_max: usize,
        is_first_whole: bool,
    ) -> Result<Result<Fetched, LogError>, ErrorCode> {
        let state = self.cell.lock()?;
        let bounds = state.cell.replica().fetch_bounds(from)?;
        if bounds.diverging.is_some() {
            return Ok(Ok(Fetched::nothing(bounds)));
        }
        let replica = state.cell.replica();
        if from.offset < replica.local_start() {
            return Ok(Ok(Fetched { cold: ColdLog::of(replica).map(Box::new), ..Fetched::nothing(bounds) }));
        }
        let (end, aborted) = replica.aborted_for(from, &bounds);
        let mut plan = state.storage.log.read(from.offset, bytes_max, end, is_first_whole);
        if matches!(plan, Err(LogError::OutOfRange { .. })) && replica.pointer().is_tiered() {
            // The replica has the offset, but its files have not caught up yet. OFFSET_OUT_OF_RANGE would make
            // the client reset its position.
            return Err(OFFLINE);
        }
        drop(state);
        if let Ok(plan) = &mut plan
            && end < bounds.end
        {
            // Waiting would not make this response any larger.
            plan.bytes_there = plan.bytes_there.max(bytes_max);
        }
        Ok(plan.map(|plan| Fetched { bounds, plan, aborted, preferred: None, cold: None }))
    }

    /// Reads records from the object store for a client's fetch.
    pub(crate) fn fetch_cold(
        &self,
        reader: ReaderId,
        log: &ColdLog,
        asked: (FetchFrom, FetchBounds),
        limit: ReadLimit,
    ) -> Result<PartitionRead<Batches>, ErrorCode> {
        self.shell.cold.with(|reads, now| reads.fetch(now, reader, log, asked, limit))
    }

    /// Reads a range of records from the object store.
    pub(crate) fn read_cold(&self, log: &ColdLog, wanted: &Wanted) -> Result<Batches, Unread> {
        self.shell.cold.with(|reads, now| reads.read(now, log, wanted))
    }

    /// Returns the part of the log that only the object store has, or `None` if there is no such part.
    pub(crate) fn cold_log(&self) -> Result<Option<ColdLog>, ErrorCode> {
        Ok(self.inspect(|replica, _| ColdLog::of(replica))?)
    }

    /// Returns an upper bound on the time at which the cold record at `offset` was written. Needs no request
    /// for a chunk.
    pub(crate) fn cold_written_at(&self, log: &ColdLog, offset: Offset) -> Result<Option<Timestamp>, Unread> {
        let found = self.shell.cold.with(|reads, now| reads.find(now, log, Goal::WrittenAt(offset)))?;
        Ok(match found {
            Found::Time(time) if time.0 >= 0 => Some(time),
            _ => None,
        })
    }

    /// Registers a watch for the condition that a fetch waits for: new records, or a response from the object
    /// store.
    pub(crate) fn watch_for(
        &self,
        awaited: Awaited,
        isolation: Isolation,
        waiter: Waiter,
    ) -> Result<Token, ErrorCode> {
        match awaited {
            Awaited::Records(beyond) => self.watch(beyond, isolation, waiter),
            Awaited::Store(offset) => self.watch_store(Goal::Offset(offset), waiter),
        }
    }

    /// Wakes `waiter` once, at the latest when the cold read for `goal` no longer waits for the object store.
    pub(crate) fn watch_store(&self, goal: Goal, waiter: Waiter) -> Result<Token, ErrorCode> {
        let token = self.step(|state, now| {
            let token = state.cell.token();
            state.cell.wait(token, waiter);
            state.cell.input(now, Input::WatchStore { token });
            token
        })?;
        self.wake_if_answered(goal);
        Ok(token)
    }

    /// Wakes the partition's object store waiters unless the read for `goal` is still pending. This covers a
    /// response that arrives between a read and the registration of its watch.
    pub(crate) fn wake_if_answered(&self, goal: Goal) {
        if !self.shell.cold.with(|reads, _| reads.is_waiting(self.id, goal)) {
            self.store_answered();
        }
    }

    /// Wakes all waiters of this partition that wait for the object store.
    pub(crate) fn store_answered(&self) {
        // A cell that has panicked has no waiters.
        let _ = self.step(|state, now| state.cell.input(now, Input::StoreAnswered));
    }

    /// Evicts this partition from the node's cache of cold reads, because its offsets may later refer to
    /// different records.
    pub(super) fn forget_cold(&self) {
        self.shell.cold.with(|reads, now| reads.forget(now, self.id));
    }

    /// Wakes `waiter` once, when records after `beyond` become readable or the partition's state changes.
    pub fn watch(&self, beyond: Offset, isolation: Isolation, waiter: Waiter) -> Result<Token, ErrorCode> {
        let token = self.step(|state, now| {
            let token = state.cell.token();
            state.cell.wait(token, waiter);
            state.cell.input(now, Input::Watch { token, beyond, isolation });
            token
        })?;
        Ok(token)
    }

    /// Removes the waiter that is registered under `token`, because its requester no longer waits.
    pub fn forget(&self, token: Token) {
        // A cell that has panicked has no waiters.
        let _ = self.step(|state, now| state.cell.forget(now, token));
    }

    /// Looks up the offset for a timestamp or a special timestamp value (ListOffsets). A search by time may
    /// block on the disk, but does not hold the lock meanwhile. After [`ListOffsetError::Pending`], the caller
    /// retries with the same `search`.
    pub(crate) fn list_offset(
        &self,
        timestamp: i64,
        isolation: Isolation,
        current_leader_epoch: Option<LeaderEpoch>,
        search: &mut TimeSearch,
    ) -> Result<Listed, Unlisted> {
        for _ in 0..SEARCHES_MAX {
            let look = self.inspect(|replica, _| {
                (replica.list_offset(timestamp, isolation, current_leader_epoch), ColdLog::of(replica))
            });
            let (listed, cold) = look.map_err(ErrorCode::from)?;
            let (time, end) = match listed? {
                ListedOffset::Found { timestamp, offset, leader_epoch } => {
                    return Ok(Listed { timestamp, offset, leader_epoch });
                }
                ListedOffset::Lookup { timestamp, end } => (Some(timestamp), end),
                ListedOffset::LookupMaxTimestamp { end } => (None, end),
            };
            let found = self.find_record(time, cold.as_ref(), search)?;
            // If the cell panicked during the search, the search saw no further segments, which does not mean
            // that no record matches. The search also missed any segments that were removed from the disk
            // meanwhile.
            let cold_end = self.cold_log()?.map(|log| log.end);
            let is_cold = found.is_some_and(|found| cold.is_some_and(|log| found.offset < log.end));
            if (is_cold && time.is_some()) || cold_end <= cold.map(|log| log.end) {
                return Ok(match found.filter(|found| found.offset < end) {
                    Some(TimedRecord { offset, timestamp, leader_epoch }) => {
                        Listed { timestamp, offset, leader_epoch }
                    }
                    None => Listed {
                        timestamp: Timestamp::NONE,
                        offset: Offset(-1),
                        leader_epoch: LeaderEpoch::NONE,
                    },
                });
            }
        }
        Err(OFFLINE.into())
    }

    /// Finds the first record with a timestamp at or after `time`. If `time` is `None`, finds the first record
    /// with the largest timestamp.
    fn find_record(
        &self,
        time: Option<Timestamp>,
        cold: Option<&ColdLog>,
        search: &mut TimeSearch,
    ) -> Result<Option<TimedRecord>, Unlisted> {
        let on_disk = || {
            let found = self.reading(|| {
                Ok(time.map_or_else(|| self.find_max_timestamp(), |time| self.find_timestamp(time)))
            })?;
            let record = |TimestampOffset { offset, timestamp, epoch }| TimedRecord {
                offset,
                timestamp,
                leader_epoch: epoch,
            };
            Ok::<_, Unlisted>(found.map(record))
        };
        let Some(log) = cold else { return on_disk() };
        let find = |goal| self.shell.cold.with(|reads, now| reads.find(now, log, goal));
        if let Some(time) = time {
            return search.first_at(log, time, find)?.map_or_else(on_disk, |found| Ok(Some(found)));
        }
        let local = on_disk()?;
        let of_disk = local.map_or(Timestamp::NONE, |record| record.timestamp);
        Ok(search.largest(log, of_disk, find)?.or(local))
    }
}
