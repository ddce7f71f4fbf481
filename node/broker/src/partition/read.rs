//! What clients read of a partition: records by offset, and offsets by time.
//!
//! Offsets before the replica's local start are cold. The cell's lock gives only the way to them ([`ColdLog`]), and the node's
//! [`ColdReader`](crate::tiering::ColdReader) reads them, now or later.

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

/// How often a search by time begins again because segments have left the disk under it.
const SEARCHES_MAX: usize = 4;

/// What a fetch got of one partition.
#[derive(Debug)]
pub struct Fetched {
    /// What the reader may know of the partition.
    pub bounds: FetchBounds,
    /// The stretches of segment files to send.
    pub plan: ReadPlan,
    /// The transactions in them that a reader of committed records has to skip.
    pub aborted: Vec<Aborted>,
    /// A replica that is nearer to the consumer, which is to ask there instead (KIP-392).
    pub preferred: Option<BrokerId>,
    /// The way to the records if only the object store has them. The plan is empty then.
    pub cold: Option<Box<ColdLog>>,
}

impl Fetched {
    fn nothing(bounds: FetchBounds) -> Self {
        Self { bounds, plan: ReadPlan::default(), aborted: Vec::new(), preferred: None, cold: None }
    }
}

/// The answer to ListOffsets for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The record's timestamp, −1 for special ones and for none.
    pub timestamp: Timestamp,
    /// The offset, −1 for none.
    pub offset: Offset,
    /// The leader epoch of the offset.
    pub leader_epoch: LeaderEpoch,
}

/// Why an offset is not listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unlisted {
    /// The object store is being asked: see [`Partition::watch_store`].
    Later(Goal),
    /// The client gets this error.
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
    /// What may be read, and where it lies: at most `bytes_max` bytes, or one whole batch if that is larger and
    /// `is_first_whole` (KIP-74). The batches are checked, which may take as long as a disk takes.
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

    /// As [`Partition::fetch`], but the caller has to check the plan before it sends anything.
    pub(crate) fn fetch_unchecked(
        &self,
        from: FetchFrom,
        bytes_max: usize,
        is_first_whole: bool,
    ) -> Result<Fetched, ErrorCode> {
        self.reading(|| self.plan_fetch(from, bytes_max, is_first_whole))
    }

    /// The outer error is the replica's, the inner one the log's.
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
            // The replica has the offset, and its files are about to follow. OFFSET_OUT_OF_RANGE would reset the client.
            return Err(OFFLINE);
        }
        drop(state);
        if let Ok(plan) = &mut plan
            && end < bounds.end
        {
            // Waiting would not make this answer longer.
            plan.bytes_there = plan.bytes_there.max(bytes_max);
        }
        Ok(plan.map(|plan| Fetched { bounds, plan, aborted, preferred: None, cold: None }))
    }

    /// Reads cold records for a client's fetch.
    pub(crate) fn fetch_cold(
        &self,
        reader: ReaderId,
        log: &ColdLog,
        asked: (FetchFrom, FetchBounds),
        limit: ReadLimit,
    ) -> Result<PartitionRead<Batches>, ErrorCode> {
        self.shell.cold.with(|reads, now| reads.fetch(now, reader, log, asked, limit))
    }

    /// Reads cold records.
    pub(crate) fn read_cold(&self, log: &ColdLog, wanted: &Wanted) -> Result<Batches, Unread> {
        self.shell.cold.with(|reads, now| reads.read(now, log, wanted))
    }

    /// The part of the log that only the object store has.
    pub(crate) fn cold_log(&self) -> Result<Option<ColdLog>, ErrorCode> {
        Ok(self.inspect(|replica, _| ColdLog::of(replica))?)
    }

    /// When the cold record at `offset` was written at the latest. It costs no request for a piece.
    pub(crate) fn cold_written_at(&self, log: &ColdLog, offset: Offset) -> Result<Option<Timestamp>, Unread> {
        let found = self.shell.cold.with(|reads, now| reads.find(now, log, Goal::WrittenAt(offset)))?;
        Ok(match found {
            Found::Time(time) if time.0 >= 0 => Some(time),
            _ => None,
        })
    }

    /// Sets the watch that the cell of a fetch asks for.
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

    /// Calls `waiter` once when the read with this goal no longer waits for the object store, or earlier.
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

    /// The store's answer may have come between a read and its watch.
    pub(crate) fn wake_if_answered(&self, goal: Goal) {
        if !self.shell.cold.with(|reads, _| reads.is_waiting(self.id, goal)) {
            self.store_answered();
        }
    }

    /// Wakes those who wait for the object store.
    pub(crate) fn store_answered(&self) {
        // Nobody waits at a broken cell.
        let _ = self.step(|state, now| state.cell.input(now, Input::StoreAnswered));
    }

    /// Drops what the node's cache has of this partition, whose offsets may come to stand for other records.
    pub(super) fn forget_cold(&self) {
        self.shell.cold.with(|reads, now| reads.forget(now, self.id));
    }

    /// Calls `waiter` once when there is something to read beyond `beyond`, or the partition's state changes.
    pub fn watch(&self, beyond: Offset, isolation: Isolation, waiter: Waiter) -> Result<Token, ErrorCode> {
        let token = self.step(|state, now| {
            let token = state.cell.token();
            state.cell.wait(token, waiter);
            state.cell.input(now, Input::Watch { token, beyond, isolation });
            token
        })?;
        Ok(token)
    }

    /// Whoever waits under this token has gone.
    pub fn forget(&self, token: Token) {
        // A broken cell has forgotten already.
        let _ = self.step(|state, now| state.cell.forget(now, token));
    }

    /// Answers ListOffsets: a timestamp or one of its special values. A search by time may take as long as a disk takes, but
    /// does not hold the lock meanwhile. After [`Unlisted::Later`] the caller comes again with the same `search`.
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
            // A cell that broke during the search has shown no more segments, which is not the same as no record. Nor has the
            // search seen the segments that have left the disk meanwhile.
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

    /// The first record at or after `time`; without one, the first with the largest timestamp.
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
