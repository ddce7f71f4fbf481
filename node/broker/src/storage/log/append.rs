//! Appends record batches to a log, and combines consecutive batches into one write.

use super::scan::LocatedBatch;
use super::{Log, LogError};
use crate::storage::disk::{OpId, Submitted};
use highwater_core::batch::{BatchHeader, StampedBatch};
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::journal::LogPosition;
use highwater_core::time::Timestamp;
use std::io::{self, IoSlice};

/// The number of most recent batches whose file positions are cached, so that consumers at the tail never read
/// the index.
const RECENT_BATCHES_MAX: usize = 32;

/// The result of a successful append to a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendInfo {
    /// The offset of the first appended record.
    pub base_offset: Offset,
    /// The log end offset after the append.
    pub end: Offset,
    /// Whether the append sealed a segment. The caller should then flush that segment
    /// ([`FlushScope::Sealed`](super::FlushScope::Sealed)).
    pub has_rolled: bool,
}

/// An append that was submitted to the disk and has not completed yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingAppend {
    pub(super) id: OpId,
    pub(super) appended: AppendInfo,
    /// The byte position of the append's first batch in the active segment.
    position: u64,
    submitted_at: Timestamp,
}

/// A batch to append. `head` followed by `rest` is exactly the batch that `header` describes.
#[derive(Clone, Copy, Debug)]
pub(super) struct NewBatch<'a> {
    pub(super) header: &'a BatchHeader,
    pub(super) head: &'a [u8],
    pub(super) rest: &'a [u8],
}

impl<'a> NewBatch<'a> {
    fn from_stamped(batch: &'a StampedBatch) -> Self {
        Self { header: &batch.header, head: batch.head(), rest: batch.rest() }
    }

    pub(super) fn slices(&self) -> [IoSlice<'a>; 2] {
        [IoSlice::new(self.head), IoSlice::new(self.rest)]
    }
}

/// Returns whether the batch may be appended to a log that ends at `end` in leader epoch `epoch`: neither its
/// offsets nor its epoch may go backwards.
fn can_follow(header: &BatchHeader, end: Offset, epoch: LeaderEpoch) -> bool {
    header.base_offset >= end && header.leader_epoch >= epoch && header.last_offset_delta >= 0
}

impl Log {
    /// Appends one batch. `head` followed by `rest` must be exactly the batch that `header` describes. One
    /// system call writes both to the page cache, without an intermediate copy.
    ///
    /// `Pending` means that the batch is ordered but the result is not known yet. The caller must then defer
    /// everything that depends on the batch, append nothing more, and call [`Log::complete_append`] with the
    /// disk's result. An I/O error poisons the log.
    pub fn append(
        &mut self,
        header: &BatchHeader,
        head: &[u8],
        rest: &[u8],
        now: Timestamp,
    ) -> Submitted<AppendInfo, LogError> {
        assert_eq!(head.len() + rest.len(), header.size_bytes(), "head and rest are the batch of the header");
        self.append_prefix(&[NewBatch { header, head, rest }], now).1
    }

    /// Like [`Log::append`], but one write covers the first batch and the following batches, as long as they
    /// are in order and fit into the same segment. Also returns the number of batches that the result applies
    /// to. Panics if `batches` is empty or an append is pending.
    pub fn append_together(
        &mut self,
        batches: &[StampedBatch],
        now: Timestamp,
    ) -> (usize, Submitted<AppendInfo, LogError>) {
        match batches {
            [only] => self.append_prefix(&[NewBatch::from_stamped(only)], now),
            _ => self.append_prefix(&Vec::from_iter(batches.iter().map(NewBatch::from_stamped)), now),
        }
    }

    fn append_prefix(
        &mut self,
        batches: &[NewBatch<'_>],
        now: Timestamp,
    ) -> (usize, Submitted<AppendInfo, LogError>) {
        assert!(
            self.pending.is_none(),
            "one append at a time: the caller must queue appends while one is pending"
        );
        let has_rolled = match self.validate_and_roll(batches[0].header, now) {
            Ok(has_rolled) => has_rolled,
            Err(error) => return (1, Submitted::Done(Err(error))),
        };
        let in_order = batches.windows(2).take_while(|pair| {
            let previous = pair[0].header;
            can_follow(pair[1].header, previous.next_offset(), previous.leader_epoch)
        });
        let batches = &batches[..=in_order.count()];
        let batches = &batches[..self.active().count_fitting(batches, &self.config, now)];
        (batches.len(), self.write(batches, has_rolled, now))
    }

    /// Checks that the batch may be appended next, and rolls a new segment if the batch needs one. Returns
    /// whether it rolled.
    fn validate_and_roll(&mut self, header: &BatchHeader, now: Timestamp) -> Result<bool, LogError> {
        self.check_writable()?;
        let end = self.end();
        if !can_follow(header, end, self.epoch) {
            let (base_offset, epoch) = (header.base_offset, header.leader_epoch);
            return Err(LogError::OutOfOrder { base_offset, epoch, end, epoch_last: self.epoch });
        }
        if !self.active().should_roll(header, &self.config, now) {
            return Ok(false);
        }
        // A segment starts where the last batch ends, so that recovery can treat a gap between segments as a loss.
        // A gap remains only after a jump in offsets that is too large for one segment.
        let end = self.active().batches_end;
        let is_offset_jump = header.last_offset().0 - end.0 > i64::from(i32::MAX);
        self.roll_to(if is_offset_jump { header.base_offset } else { end }, now)?;
        Ok(true)
    }

    fn write(
        &mut self,
        batches: &[NewBatch<'_>],
        has_rolled: bool,
        now: Timestamp,
    ) -> Submitted<AppendInfo, LogError> {
        let active = self.segments.last_mut().expect("a log has at least one segment");
        let position = active.size;
        active.written = now;
        let written = active.append(batches, &self.config, &self.context.writeback);
        let pending_op = match self.poison_on_error(written) {
            Ok(pending_op) => pending_op,
            Err(error) => return Submitted::Done(Err(error)),
        };
        self.retain_for_journal(position, batches);
        let mut next_position = position;
        for NewBatch { header, .. } in batches {
            let located = LocatedBatch { position: next_position, header: **header };
            next_position = located.end();
            self.epoch = header.leader_epoch;
            self.cache_recent_batch(located);
        }
        let appended = AppendInfo { base_offset: batches[0].header.base_offset, end: self.end(), has_rolled };
        let Some(id) = pending_op else {
            self.record_log_end(position, now);
            return Submitted::Done(Ok(appended));
        };
        self.pending = Some(PendingAppend { id, appended, position, submitted_at: now });
        Submitted::Pending(id)
    }

    /// Copies the batches that were just written at `position`, if the log uses the journal and they are small.
    fn retain_for_journal(&mut self, position: u64, batches: &[NewBatch<'_>]) {
        let Some(bytes_max) = self.config.journal_append_bytes_max else { return };
        let is_durable = |batch: &NewBatch<'_>| batch.header.attributes.is_transactional();
        if self.config.is_journal_for_durable_batches_only && !batches.iter().any(is_durable) {
            return;
        }
        let mut next = LogPosition { segment: self.active().base, position };
        for part in batches.iter().flat_map(NewBatch::slices) {
            self.flush.journal_tail.record_append(next, &part, bytes_max);
            next.position += part.len() as u64;
        }
    }

    /// Records the log end offset in the `log-ends` file after a successful append at `position`, subject to a
    /// rate limit. A segment's first append is always recorded, so that recovery detects any missing segment
    /// file.
    fn record_log_end(&self, position: u64, now: Timestamp) {
        if !self.is_deleted && (position == 0 || self.recovery_points.log_ends.try_acquire_permit(now)) {
            self.recovery_points.log_ends.record(self.tp, self.end());
        }
    }

    /// Completes the pending append with the disk's result. On an error, removes the append's batches, and the
    /// log rejects all further writes. Panics unless `id` identifies the pending append.
    pub(crate) fn complete_append(
        &mut self,
        id: OpId,
        result: io::Result<()>,
    ) -> Result<AppendInfo, LogError> {
        let pending = self.pending.take().expect("only a pending append can complete");
        assert_eq!(pending.id, id, "the completion belongs to the pending append");
        if result.is_err() {
            self.recent_batches.clear();
            self.active_mut().roll_back_append(pending.position, pending.appended.base_offset);
        }
        let written = result.map_err(LogError::io("append to", &self.active().file.path()));
        self.poison_on_error(written)?;
        self.record_log_end(pending.position, pending.submitted_at);
        Ok(pending.appended)
    }

    /// Releases the disk space that a log preallocates during heavy writing, unless its settings call for
    /// preallocation, it is deleted, or an append is pending. Called when nothing has been appended for a
    /// while.
    pub fn mark_idle(&mut self) -> Result<(), LogError> {
        if self.is_deleted || self.pending.is_some() {
            return Ok(());
        }
        self.segments.last_mut().expect("a log has at least one segment").on_idle(&self.config)
    }

    fn cache_recent_batch(&mut self, batch: LocatedBatch) {
        if self.recent_batches.len() == RECENT_BATCHES_MAX {
            self.recent_batches.pop_front();
        }
        self.recent_batches.push_back(batch);
    }
}
