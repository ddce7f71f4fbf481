//! Counts the records in an offset range by scanning batch headers. Subtracting offsets is not enough where
//! compaction has left gaps, or where transactions have left markers and aborted records.

use crate::partition::Partition;
use crate::storage::log::BatchHeaderReader;
use crate::storage::log::ReadPlan;
use highwater_core::batch::BatchHeader;
use highwater_core::ids::Offset;
use highwater_core::replica::AbortedBatches;

/// The maximum number of log bytes that one step of a record count covers. Only the batch headers in them are
/// read.
const STEP_BYTES: usize = 256 << 20;

/// Accumulates the number of consumable records over one or more offset ranges of a partition.
#[derive(Debug, Default)]
pub(super) struct RecordCounter {
    /// The number of scanned records that a consumer would receive.
    records: i64,
    /// The number of scanned transaction markers and aborted records.
    skipped: i64,
    /// The number of offsets whose batch headers were not scanned, so that their records must be estimated.
    unscanned: i64,
    /// The header of the first batch that contains a consumable record.
    pub(super) first_batch: Option<BatchHeader>,
}

impl RecordCounter {
    /// Creates a counter that starts with `unscanned` offsets, whose records are only estimated.
    pub(super) fn with_unscanned(unscanned: i64) -> Self {
        Self { unscanned, ..Self::default() }
    }

    /// Counts the records from `first` to `last` inclusive, in a partition that is readable up to `end`.
    /// `reads_left` is the remaining budget of disk reads; one read covers the headers in 4 KiB of the log.
    /// Offsets beyond the budget count as unscanned.
    pub(super) fn add_range(
        &mut self,
        partition: &Partition,
        (first, last): (Offset, Offset),
        end: Offset,
        reads_left: &mut usize,
    ) {
        let mut offset = first;
        while offset <= last && *reads_left > 0 {
            *reads_left -= 1;
            let planned = partition.inspect(|replica, log| {
                let until = offset.plus(log.config().step_offsets()).min(last.plus(1));
                let aborted = replica.producers().aborted().overlapping(offset, until);
                log.read(offset, STEP_BYTES, end, true).map(|plan| (plan, aborted, until))
            });
            let Ok(Ok((plan, aborted, until))) = planned else { break };
            let next = self.scan_headers(
                &plan,
                &AbortedBatches::from_transactions(&aborted),
                (offset, until),
                reads_left,
            );
            if next == offset {
                break;
            }
            offset = next;
        }
        self.unscanned += (last.0 - offset.0 + 1).max(0);
    }

    /// Counts the records of `plan` from `offset` up to but excluding `until`, by reading their batch headers.
    /// Returns the offset that the scan reached, which is below `until` if the plan or the budget `reads_left`
    /// ran out or a read failed.
    fn scan_headers(
        &mut self,
        plan: &ReadPlan,
        aborted: &AbortedBatches,
        (mut offset, until): (Offset, Offset),
        reads_left: &mut usize,
    ) -> Offset {
        if plan.regions.is_empty() {
            // Compaction has removed all records in this range.
            return until;
        }
        for region in &plan.regions {
            let mut headers = BatchHeaderReader::new(region);
            loop {
                if headers.needs_read() {
                    let Some(remaining) = reads_left.checked_sub(1) else { return offset };
                    *reads_left = remaining;
                }
                let batch = match headers.next() {
                    Ok(Some((batch, _))) => batch,
                    Ok(None) => break,
                    Err(_) => return offset,
                };
                self.count_batch(&batch, aborted.contains(&batch), (offset, until));
                offset = offset.max(batch.next_offset());
                if offset >= until {
                    return until;
                }
            }
        }
        offset
    }

    fn count_batch(&mut self, batch: &BatchHeader, is_aborted: bool, (from, until): (Offset, Offset)) {
        let offsets = until.min(batch.next_offset()).0 - from.max(batch.base_offset).0;
        let records = offsets.clamp(0, i64::from(batch.record_count));
        if is_aborted || batch.attributes.is_control() {
            self.skipped += records;
        } else if records > 0 {
            self.records += records;
            self.first_batch.get_or_insert(*batch);
        }
    }

    /// Returns the number of records that a consumer would receive. Unscanned offsets are assumed to have the
    /// same proportion of markers and aborted records as the scanned ones. If the scan found no consumable
    /// record, every unscanned offset counts as one.
    pub(super) fn records(&self) -> i64 {
        if self.records == 0 {
            // A sample without consumable records is a poor estimate of the rest, and a lag of 0 would wrongly
            // suggest that there is no backlog.
            return self.unscanned;
        }
        let consumable_ratio = self.records as f64 / (self.records + self.skipped) as f64;
        self.records + (self.unscanned as f64 * consumable_ratio).ceil() as i64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unscanned_offsets_are_extrapolated_from_scanned_ones() {
        let count = |records, skipped, unscanned| {
            RecordCounter { records, skipped, unscanned, first_batch: None }.records()
        };
        assert_eq!(count(600, 600, 0), 600);
        assert_eq!(count(600, 600, 1000), 1100);
        assert_eq!(count(10, 0, 1000), 1010);
        assert_eq!((count(0, 600, 1000), count(0, 600, 0)), (1000, 0));
    }
}
