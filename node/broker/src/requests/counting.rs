//! Counts the records in an offset range by scanning batch headers. Subtracting offsets is not enough where
//! compaction has left gaps, or where transactions have left markers and aborted records.

use crate::partition::Partition;
use crate::share::RegionHeaders;
use crate::storage::log::ReadPlan;
use highwater_core::batch::BatchHeader;
use highwater_core::ids::Offset;
use highwater_core::replica::AbortedBatches;

/// The maximum number of log bytes that one read plan covers. Only the batch headers in them are read.
const STEP_BYTES: usize = 256 << 20;

/// Accumulates the number of consumable records over one or more offset ranges of a partition.
#[derive(Debug, Default)]
pub(super) struct Count {
    /// The number of scanned records that a consumer would receive.
    records: i64,
    /// The number of scanned transaction markers and aborted records.
    passed: i64,
    /// The number of offsets that were not scanned, whose records must be estimated.
    unread: i64,
    /// The header of the first batch that contains a consumable record.
    pub(super) first: Option<BatchHeader>,
}

impl Count {
    /// Creates a counter that starts with `unscanned` offsets, whose records are only estimated.
    pub(super) fn with_unread(unread: i64) -> Self {
        Self { unread, ..Self::default() }
    }

    /// Counts the records from `first` to `last` inclusive, in a partition that is readable up to `end`.
    /// `reads_left` is the remaining budget of disk reads; one read covers the headers in 4 KiB of the log.
    /// Offsets beyond the budget count as unscanned.
    pub(super) fn add(
        &mut self,
        partition: &Partition,
        (first, last): (Offset, Offset),
        end: Offset,
        reads: &mut usize,
    ) {
        let mut at = first;
        while at <= last && *reads > 0 {
            *reads -= 1;
            let planned = partition.inspect(|replica, log| {
                let until = at.plus(log.config().step_offsets()).min(last.plus(1));
                let aborted = replica.producers().aborted().within(at, until);
                log.read(at, STEP_BYTES, end, true).map(|plan| (plan, aborted, until))
            });
            let Ok(Ok((plan, aborted, until))) = planned else { break };
            let next = self.walk(&plan, &AbortedBatches::of(&aborted), (at, until), reads);
            if next == at {
                break;
            }
            at = next;
        }
        self.unread += (last.0 - at.0 + 1).max(0);
    }

    /// Counts the records of `plan` from `offset` up to but excluding `until`. Returns the offset that the scan
    /// reached.
    fn walk(
        &mut self,
        plan: &ReadPlan,
        aborted: &AbortedBatches,
        (mut at, until): (Offset, Offset),
        reads: &mut usize,
    ) -> Offset {
        if plan.regions.is_empty() {
            // Compaction has removed all records in this range.
            return until;
        }
        for region in &plan.regions {
            let mut headers = RegionHeaders::of(region);
            loop {
                if headers.has_to_read() {
                    let Some(left) = reads.checked_sub(1) else { return at };
                    *reads = left;
                }
                let batch = match headers.next() {
                    Ok(Some((batch, _))) => batch,
                    Ok(None) => break,
                    Err(_) => return at,
                };
                self.take(&batch, aborted.contains(&batch), (at, until));
                at = at.max(batch.next_offset());
                if at >= until {
                    return until;
                }
            }
        }
        at
    }

    fn take(&mut self, batch: &BatchHeader, is_aborted: bool, (from, until): (Offset, Offset)) {
        let offsets = until.min(batch.next_offset()).0 - from.max(batch.base_offset).0;
        let records = offsets.clamp(0, i64::from(batch.record_count));
        if is_aborted || batch.attributes.is_control() {
            self.passed += records;
        } else if records > 0 {
            self.records += records;
            self.first.get_or_insert(*batch);
        }
    }

    /// Returns the number of consumable records. Unscanned offsets are assumed to have the same proportion of
    /// markers and aborted records as the scanned ones.
    pub(super) fn records(&self) -> i64 {
        if self.records == 0 {
            // A sample without consumable records says little about the rest, and a lag of 0 would wrongly
            // suggest that there is no backlog.
            return self.unread;
        }
        let share = self.records as f64 / (self.records + self.passed) as f64;
        self.records + (self.unread as f64 * share).ceil() as i64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_not_read_is_taken_to_be_like_the_rest() {
        let count = |records, passed, unread| Count { records, passed, unread, first: None }.records();
        assert_eq!(count(600, 600, 0), 600);
        assert_eq!(count(600, 600, 1000), 1100);
        assert_eq!(count(10, 0, 1000), 1010);
        assert_eq!((count(0, 600, 1000), count(0, 600, 0)), (1000, 0));
    }
}
