//! Client reads from a partition: records by offset (Fetch), and offsets by timestamp (ListOffsets).
//!
//! Offsets below the replica's local start offset are cold: only the object store has them. Under the
//! partition's lock, a reader obtains just a description of the cold part of the log ([`ColdLog`]). The node's
//! [`ColdReader`](crate::partition::ColdReader) then reads the records, immediately or asynchronously.

use super::{OFFLINE, Partition, PartitionWaiter};
use crate::storage::log::{LogAccess, LogError, ReadPlan, TimestampOffset};
use highwater_core::cell::{PartitionRead, WatchCondition};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, Token};
use highwater_core::replica::{
    AbortedTxn, ConsumerFetchParams, FetchBounds, Isolation, ListedOffset, Replica, ReplicaInput,
};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_tier::cold::{
    ColdBatches, ColdFindResult, ColdLog, ColdReadError, ColdReadGoal, ColdReadRange, ReaderId, TimeSearch,
    TimedRecord,
};

/// The maximum number of attempts at a search by timestamp. A search restarts if uploaded segments are removed
/// from the disk while it runs.
const SEARCH_ATTEMPTS_MAX: usize = 4;

/// The result of a fetch from one partition, with the location of the records to send.
#[derive(Debug)]
pub struct PlannedFetch {
    /// The partition's offsets, such as the high watermark, that the reader may see.
    pub bounds: FetchBounds,
    /// The ranges of segment files to send.
    pub plan: ReadPlan,
    /// The aborted transactions in the fetched range, which a `read_committed` consumer must skip.
    pub aborted: Vec<AbortedTxn>,
    /// A replica closer to the consumer, from which the consumer should fetch instead (KIP-392).
    pub preferred_replica: Option<BrokerId>,
    /// The range of the log that only the object store has, if it contains the requested records. `plan` is
    /// then empty.
    pub cold: Option<Box<ColdLog>>,
}

impl PlannedFetch {
    fn empty(bounds: FetchBounds) -> Self {
        Self { bounds, plan: ReadPlan::default(), aborted: Vec::new(), preferred_replica: None, cold: None }
    }
}

/// The result of ListOffsets for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListOffsetResult {
    /// The timestamp of the record that a search by time or for the largest timestamp found. It is −1 if no
    /// record matched, and for the other special timestamps, such as earliest and latest.
    pub timestamp: Timestamp,
    /// The offset, or −1 if no record matched.
    pub offset: Offset,
    /// The leader epoch of the offset.
    pub leader_epoch: LeaderEpoch,
}

/// The reason why [`Partition::list_offset`] returned no offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListOffsetError {
    /// A read from the object store is in flight. Wait with [`Partition::watch_store`], then retry.
    Pending(ColdReadGoal),
    /// The lookup failed with this error code for the client.
    Failed(ErrorCode),
}

impl From<ErrorCode> for ListOffsetError {
    fn from(code: ErrorCode) -> Self {
        Self::Failed(code)
    }
}

impl From<ColdReadError> for ListOffsetError {
    fn from(error: ColdReadError) -> Self {
        match error {
            ColdReadError::Pending(goal) => Self::Pending(goal),
            ColdReadError::Unavailable => Self::Failed(ErrorCode::KafkaStorageError),
            ColdReadError::Damaged { .. } | ColdReadError::Lost { .. } => {
                Self::Failed(ErrorCode::CorruptMessage)
            }
        }
    }
}

impl Partition {
    /// Plans a fetch of at most `bytes_max` bytes. With `at_least_one_batch`, the first batch is included even
    /// if it is larger (KIP-74). Verifies the batches, so the call may block on the disk.
    pub fn fetch(
        &self,
        params: ConsumerFetchParams,
        bytes_max: usize,
        at_least_one_batch: bool,
    ) -> Result<PlannedFetch, ErrorCode> {
        self.read_with_retry(|| {
            let planned = self.plan_fetch(params, bytes_max, at_least_one_batch)?;
            Ok(planned.and_then(|fetched| fetched.plan.check().map(|()| fetched)))
        })
    }

    /// Like [`Partition::fetch`], but does not check the batches on disk for corruption. The caller must do so
    /// with `ReadPlan::check` before it sends them.
    pub(crate) fn fetch_unchecked(
        &self,
        params: ConsumerFetchParams,
        bytes_max: usize,
        at_least_one_batch: bool,
    ) -> Result<PlannedFetch, ErrorCode> {
        self.read_with_retry(|| self.plan_fetch(params, bytes_max, at_least_one_batch))
    }

    /// Plans a fetch without verifying the batches. The outer error comes from the replica, and the inner error
    /// from the log.
    fn plan_fetch(
        &self,
        params: ConsumerFetchParams,
        bytes_max: usize,
        at_least_one_batch: bool,
    ) -> Result<Result<PlannedFetch, LogError>, ErrorCode> {
        let state = self.cell.lock()?;
        let bounds = state.cell.replica().fetch_bounds(params)?;
        if bounds.diverging.is_some() {
            return Ok(Ok(PlannedFetch::empty(bounds)));
        }
        let replica = state.cell.replica();
        if let Some(log) = ColdLog::for_fetch(replica, params) {
            return Ok(Ok(PlannedFetch { cold: Some(Box::new(log)), ..PlannedFetch::empty(bounds) }));
        }
        let (end, aborted) = replica.read_end_and_aborted(params, &bounds);
        let log = &state.storage.log;
        let mut plan = log.read(params.offset, bytes_max, end, at_least_one_batch);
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
            plan.bytes_available = plan.bytes_available.max(bytes_max);
        }
        Ok(plan.map(|plan| PlannedFetch { bounds, plan, aborted, preferred_replica: None, cold: None }))
    }

    /// Reads records from the object store for a client's fetch.
    pub(crate) fn fetch_cold(
        &self,
        reader: ReaderId,
        log: &ColdLog,
        request: (ConsumerFetchParams, FetchBounds),
        limit: ReadLimit,
    ) -> Result<PartitionRead<ColdBatches>, ErrorCode> {
        self.shell.cold.with_reads(|reads, now| reads.fetch(now, reader, log, request, limit))
    }

    /// Reads a range of records from the object store.
    pub(crate) fn read_cold(
        &self,
        log: &ColdLog,
        range: &ColdReadRange,
    ) -> Result<ColdBatches, ColdReadError> {
        self.shell.cold.with_reads(|reads, now| reads.read(now, log, range))
    }

    /// Returns the part of the log that only the object store has, or `None` if there is no such part.
    pub(crate) fn cold_log(&self) -> Result<Option<ColdLog>, ErrorCode> {
        Ok(self.inspect(|replica, _| ColdLog::from_replica(replica))?)
    }

    /// Returns an upper bound on the time at which the record at `offset`, which only the object store has, was
    /// written. Returns `None` if the time is unknown. Never downloads records.
    pub(crate) fn cold_write_time(
        &self,
        log: &ColdLog,
        offset: Offset,
    ) -> Result<Option<Timestamp>, ColdReadError> {
        let found =
            self.shell.cold.with_reads(|reads, now| reads.find(now, log, ColdReadGoal::WrittenAt(offset)))?;
        Ok(match found {
            ColdFindResult::Time(time) if time.0 >= 0 => Some(time),
            _ => None,
        })
    }

    /// Registers `waiter` to be woken once on the condition that a fetch waits for: new records, or a response
    /// from the object store. Returns the token for [`Partition::cancel_wait`].
    pub(crate) fn watch_for(
        &self,
        condition: WatchCondition,
        isolation: Isolation,
        waiter: PartitionWaiter,
    ) -> Result<Token, ErrorCode> {
        match condition {
            WatchCondition::Records(beyond) => self.watch(beyond, isolation, waiter),
            WatchCondition::Store(offset) => self.watch_store(ColdReadGoal::Offset(offset), waiter),
        }
    }

    /// Wakes `waiter` once, at the latest when the read from the object store that `goal` identifies is no
    /// longer pending. Returns the token for [`Partition::cancel_wait`].
    pub(crate) fn watch_store(
        &self,
        goal: ColdReadGoal,
        waiter: PartitionWaiter,
    ) -> Result<Token, ErrorCode> {
        let token = self.step(|state, now| {
            let token = state.cell.next_token();
            state.cell.add_waiter(token, waiter);
            state.cell.handle_input(now, ReplicaInput::WatchStore { token });
            token
        })?;
        self.wake_if_store_responded(goal);
        Ok(token)
    }

    /// Wakes the partition's readers that wait for the object store, unless the read that `goal` identifies is
    /// still pending. This covers a response that arrives after a reader's attempt but before the reader has
    /// registered for a wake-up.
    pub(crate) fn wake_if_store_responded(&self, goal: ColdReadGoal) {
        if !self.shell.cold.with_reads(|reads, _| reads.is_waiting(self.id, goal)) {
            self.wake_store_waiters();
        }
    }

    /// Wakes all waiters of this partition that wait for the object store.
    pub(crate) fn wake_store_waiters(&self) {
        // A partition that has panicked has no waiters.
        let _ = self.step(|state, now| state.cell.handle_input(now, ReplicaInput::ColdReadReady));
    }

    /// Evicts this partition from the node's cache of reads from the object store, because its offsets may
    /// later refer to different records.
    pub(super) fn evict_cold_cache(&self) {
        self.shell.cold.with_reads(|reads, now| reads.remove_partition(now, self.id));
    }

    /// Wakes `waiter` once, when records after `beyond` become readable or the partition's state changes.
    pub fn watch(
        &self,
        beyond: Offset,
        isolation: Isolation,
        waiter: PartitionWaiter,
    ) -> Result<Token, ErrorCode> {
        let token = self.step(|state, now| {
            let token = state.cell.next_token();
            state.cell.add_waiter(token, waiter);
            state.cell.handle_input(now, ReplicaInput::Watch { token, beyond, isolation });
            token
        })?;
        Ok(token)
    }

    /// Removes the waiter that is registered under `token`, because its requester no longer waits.
    pub fn cancel_wait(&self, token: Token) {
        // A partition that has panicked has no waiters.
        let _ = self.step(|state, now| state.cell.remove_waiter(now, token));
    }

    /// Looks up the offset for a timestamp or a special timestamp value (ListOffsets). A search by time may
    /// block on the disk, but does so without holding the partition's lock. After [`ListOffsetError::Pending`],
    /// the caller retries with the same `search`, which holds the progress so far.
    pub(crate) fn list_offset(
        &self,
        timestamp: i64,
        isolation: Isolation,
        current_leader_epoch: Option<LeaderEpoch>,
        search: &mut TimeSearch,
    ) -> Result<ListOffsetResult, ListOffsetError> {
        for _ in 0..SEARCH_ATTEMPTS_MAX {
            let inspected = self.inspect(|replica, _| {
                (
                    replica.list_offset(timestamp, isolation, current_leader_epoch),
                    ColdLog::for_search(replica),
                )
            });
            let (listed, cold) = inspected.map_err(ErrorCode::from)?;
            let (time, end) = match listed? {
                ListedOffset::Found { timestamp, offset, leader_epoch } => {
                    return Ok(ListOffsetResult { timestamp, offset, leader_epoch });
                }
                ListedOffset::Lookup { timestamp, end } => (Some(timestamp), end),
                ListedOffset::LookupMaxTimestamp { end } => (None, end),
            };
            let found = self.find_record(time, cold.as_ref(), search)?;
            // If the partition panicked during the search, the search saw no further segments, which does not
            // mean that no record matches. The search also missed any segments that were removed from the disk
            // while it ran, and any damaged records that it has found.
            let inspected = self.inspect(|replica, _| {
                let found =
                    found.map(|found| if time.is_some() { include_lost(replica, found) } else { found });
                (found, ColdLog::for_search(replica).map(|log| log.end))
            });
            let (found, cold_end) = inspected.map_err(ErrorCode::from)?;
            let is_cold = found.is_some_and(|found| cold.is_some_and(|log| found.offset < log.end));
            if (is_cold && time.is_some()) || cold_end <= cold.map(|log| log.end) {
                return Ok(match found.filter(|found| found.offset < end) {
                    Some(TimedRecord { offset, timestamp, leader_epoch }) => {
                        ListOffsetResult { timestamp, offset, leader_epoch }
                    }
                    None => ListOffsetResult {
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
    ) -> Result<Option<TimedRecord>, ListOffsetError> {
        let on_disk = || {
            let found = self.read_with_retry(|| {
                Ok(time.map_or_else(|| self.find_max_timestamp(), |time| self.find_timestamp(time)))
            })?;
            let record = |TimestampOffset { offset, timestamp, epoch }| TimedRecord {
                offset,
                timestamp,
                leader_epoch: epoch,
            };
            Ok::<_, ListOffsetError>(found.map(record))
        };
        let Some(log) = cold else { return on_disk() };
        let find = |goal| self.shell.cold.with_reads(|reads, now| reads.find(now, log, goal));
        if let Some(time) = time {
            return search.first_at_or_after(log, time, find)?.map_or_else(on_disk, |found| Ok(Some(found)));
        }
        let local = on_disk()?;
        let local_timestamp = local.map_or(Timestamp::NONE, |record| record.timestamp);
        Ok(search.max_timestamp_record(log, local_timestamp, find)?.or(local))
    }
}

/// Moves the result of a search by time to the start of any lost records that directly precede it. It keeps the
/// timestamp of `found`, because theirs are unknown.
fn include_lost(replica: &Replica, found: TimedRecord) -> TimedRecord {
    let offset = replica.search_result_for(found.offset);
    if offset == found.offset {
        return found;
    }
    TimedRecord {
        offset,
        leader_epoch: replica.epochs().epoch_of(offset).unwrap_or(LeaderEpoch::NONE),
        ..found
    }
}
