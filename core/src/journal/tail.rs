//! Retains the newest bytes of one log, and decides whether the journal or a sync of the segment makes them
//! durable.

use super::LogPosition;
use crate::guard;

/// The bytes at the end of a log that are neither durable nor in the journal, as long as they are few.
///
/// A log starts with the default value, and returns to it after a truncation. Its next flush then syncs the
/// segment files.
#[derive(Debug, Default)]
pub struct JournalTail {
    /// The position of the first byte in `bytes`.
    start: LogPosition,
    bytes: Vec<u8>,
    /// The position before which the log is durable by either path, or `None` before the first flush.
    durable: Option<LogPosition>,
    /// The end of the log's last entry. Frames complete in order, so a later entry may rely on it.
    staged: Option<LogPosition>,
    /// The number of bytes that the last flush made durable.
    last_flush_bytes: u64,
}

impl JournalTail {
    const fn end(&self) -> LogPosition {
        self.start.plus(self.bytes.len())
    }

    /// Records that the log has written `bytes` at `position`. Retains at most `bytes_max` bytes in total.
    pub fn record_append(&mut self, position: LogPosition, bytes: &[u8], bytes_max: usize) {
        if position != self.end() {
            self.restart_at(position);
        }
        if self.bytes.len() + bytes.len() <= bytes_max {
            self.bytes.extend_from_slice(bytes);
        } else {
            self.restart_at(position.plus(bytes.len()));
        }
    }

    fn restart_at(&mut self, position: LogPosition) {
        self.start = position;
        // Release the memory, because most of a node's logs are idle.
        self.bytes = Vec::new();
    }

    /// Returns the position and bytes of the entry that makes the log durable up to `log_end`, or `None` if the
    /// log must sync its segments.
    ///
    /// A log that writes more than `bytes_max` bytes per flush bypasses the journal, because a second copy of
    /// those bytes costs the device more than a sync.
    pub fn next_entry(&self, log_end: LogPosition, bytes_max: usize) -> Option<(LogPosition, &[u8])> {
        let unflushed_bytes = log_end.segment_bytes_since(self.durable.unwrap_or(self.start));
        let is_bulk = unflushed_bytes.max(self.last_flush_bytes) > bytes_max as u64;
        if is_bulk || self.bytes.is_empty() || self.end() != log_end {
            return None;
        }
        let has_durable_prefix =
            guard!(JournalPrefixDurable, self.durable.max(self.staged) == Some(self.start));
        has_durable_prefix.then_some((self.start, &self.bytes))
    }

    /// Records that the journal has accepted [`Self::next_entry`].
    pub fn mark_staged(&mut self) {
        assert!(!self.bytes.is_empty(), "an entry is never empty");
        self.staged = Some(self.end());
        self.restart_at(self.end());
    }

    /// Records that all bytes before `position` are durable. Flushes may complete in any order.
    pub fn mark_durable(&mut self, position: LogPosition) {
        if self.durable >= Some(position) {
            return;
        }
        self.last_flush_bytes = position.segment_bytes_since(self.durable.unwrap_or(position));
        self.durable = Some(position);
        if position >= self.end() {
            self.restart_at(position);
        } else if position > self.start {
            self.bytes.drain(..position.segment_bytes_since(self.start) as usize);
            self.start = position;
        }
    }
}
