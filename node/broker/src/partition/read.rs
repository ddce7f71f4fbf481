//! What clients read of a partition: records by offset, and offsets by time.

use super::{Partition, Waiter};
use crate::storage::log::{LogAccess, LogError, ReadPlan};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, Token};
use highwater_core::replica::{Aborted, FetchBounds, FetchFrom, Input, Isolation, ListedOffset};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;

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
            return Ok(Ok(Fetched {
                bounds,
                plan: ReadPlan::default(),
                aborted: Vec::new(),
                preferred: None,
            }));
        }
        let (end, aborted) = state.cell.replica().aborted_for(from, &bounds);
        let mut plan = state.storage.log.read(from.offset, bytes_max, end, is_first_whole);
        drop(state);
        if let Ok(plan) = &mut plan
            && end < bounds.end
        {
            // Waiting would not make this answer longer.
            plan.bytes_there = plan.bytes_there.max(bytes_max);
        }
        Ok(plan.map(|plan| Fetched { bounds, plan, aborted, preferred: None }))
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
    /// does not hold the lock meanwhile.
    pub fn list_offset(
        &self,
        timestamp: i64,
        isolation: Isolation,
        current_leader_epoch: Option<LeaderEpoch>,
    ) -> Result<Listed, ErrorCode> {
        self.reading(|| {
            let listed =
                self.inspect(|replica, _| replica.list_offset(timestamp, isolation, current_leader_epoch))??;
            let (found, end) = match listed {
                ListedOffset::Found { timestamp, offset, leader_epoch } => {
                    return Ok(Ok(Listed { timestamp, offset, leader_epoch }));
                }
                ListedOffset::Lookup { timestamp, end } => (self.find_timestamp(timestamp), end),
                ListedOffset::LookupMaxTimestamp { end } => (self.find_max_timestamp(), end),
            };
            // A cell that broke during the search has shown no more segments, which is not the same as no record.
            self.inspect(|_, _| ())?;
            Ok(found.map(|found| match found.filter(|found| found.offset < end) {
                Some(found) => {
                    Listed { timestamp: found.timestamp, offset: found.offset, leader_epoch: found.epoch }
                }
                None => {
                    Listed { timestamp: Timestamp::NONE, offset: Offset(-1), leader_epoch: LeaderEpoch::NONE }
                }
            }))
        })
    }
}
