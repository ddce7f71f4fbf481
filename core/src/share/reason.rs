//! Failure reasons that members report with an acknowledgement. The share partition retains them until it
//! writes the dead letter.
//!
//! Reasons are not persisted, so a dead letter that the next leader writes reports its reason as unknown.

use std::sync::Arc;

use crate::ids::Offset;
use crate::sorted::SortedMap;

/// The maximum length in bytes of a failure reason's text. A longer text loses its beginning, because error
/// output usually ends with the cause.
pub const REASON_BYTES_MAX: usize = 4096;

/// The memory limit for the failure reasons of one share partition. Reasons beyond the limit are recorded as
/// lost.
const RETAINED_BYTES_MAX: usize = 1 << 20;

/// The estimated memory use of a failure reason in addition to its text.
const OVERHEAD_BYTES: usize = 100;

/// A member's explanation of why it failed to process a record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailureReason {
    exit_code: Option<i32>,
    text: String,
}

impl FailureReason {
    /// Creates a reason from a description, such as the last lines of a command's error output, and the
    /// command's exit code, if any. Only the last [`REASON_BYTES_MAX`] bytes of a longer text are retained.
    pub fn new(exit_code: Option<i32>, text: impl Into<String>) -> Self {
        let mut text: String = text.into();
        if text.len() > REASON_BYTES_MAX {
            let from = text.ceil_char_boundary(text.len() - REASON_BYTES_MAX);
            // Copy the tail: a string that is shortened in place retains its full allocation.
            text = text[from..].to_owned();
        }
        Self { exit_code, text }
    }

    /// Returns the exit code of the external command that the consumer ran to process the record, if any.
    pub const fn exit_code(&self) -> Option<i32> {
        self.exit_code
    }

    /// Returns the description of the failure, which may be empty if only the exit code is known.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether the reason has neither an exit code nor a text.
    pub const fn is_empty(&self) -> bool {
        self.exit_code.is_none() && self.text.is_empty()
    }
}

/// The failure reason of records that a share group gives up, or the cause of its absence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReasonStatus {
    /// The group gave the records up without a failure reason, for example because their lock expired. Reasons
    /// from earlier delivery attempts are not retained.
    NotReported,
    /// The last member that acquired the records reported this failure reason.
    Reported(Arc<FailureReason>),
    /// Any reported failure reason was lost, because the share partition was reloaded from its persisted state,
    /// which has no reasons, or reached its memory limit for reasons.
    Lost,
}

impl ReasonStatus {
    fn bytes(&self) -> usize {
        match self {
            Self::Reported(reason) => reason.text.len() + OVERHEAD_BYTES,
            Self::NotReported | Self::Lost => 0,
        }
    }
}

/// The failure reasons of a partition's records that await dead letters. Offsets without an entry are
/// [`ReasonStatus::NotReported`].
#[derive(Debug, Default)]
pub(super) struct FailureReasonMap {
    /// Maps the first offset of each range to its last offset and failure reason. Ranges do not overlap.
    ranges: SortedMap<Offset, (Offset, ReasonStatus)>,
    bytes: usize,
}

impl FailureReasonMap {
    /// Sets the failure reason of the offsets from `first` to `last`, or marks it as lost if the memory limit
    /// would be exceeded.
    pub(super) fn insert(&mut self, first: Offset, last: Offset, status: ReasonStatus) {
        self.remove(first, last);
        let status =
            if self.bytes + status.bytes() > RETAINED_BYTES_MAX { ReasonStatus::Lost } else { status };
        self.insert_range(first, last, status);
    }

    fn insert_range(&mut self, first: Offset, last: Offset, status: ReasonStatus) {
        if first <= last && status != ReasonStatus::NotReported {
            self.bytes += status.bytes();
            self.ranges.insert(first, (last, status));
        }
    }

    /// Removes the failure reasons of the offsets from `first` to `last`, whose dead letters are written or no
    /// longer needed.
    pub(super) fn remove(&mut self, first: Offset, last: Offset) {
        let overlapping_starts: Vec<Offset> = self.overlapping(first, last).map(|(start, _)| start).collect();
        for start in overlapping_starts {
            let Some((end, status)) = self.ranges.remove(&start) else { continue };
            self.bytes -= status.bytes();
            self.insert_range(start, end.min(first.plus(-1)), status.clone());
            self.insert_range(start.max(last.plus(1)), end, status);
        }
    }

    fn overlapping(
        &self,
        first: Offset,
        last: Offset,
    ) -> impl Iterator<Item = (Offset, &(Offset, ReasonStatus))> {
        let from = self.ranges.range(..=first).next_back().map_or(first, |(start, _)| *start);
        let range = self.ranges.range(from..=last.max(from));
        range
            .filter(move |(start, (end, _))| *end >= first && **start <= last)
            .map(|(start, entry)| (*start, entry))
    }

    /// Splits the offsets from `first` to `last` into consecutive ranges with one failure reason each.
    pub(super) fn within(&self, first: Offset, last: Offset) -> Vec<(Offset, Offset, ReasonStatus)> {
        let mut parts = Vec::new();
        let mut next = first;
        for (start, (end, status)) in self.overlapping(first, last) {
            if next < start {
                parts.push((next, start.plus(-1), ReasonStatus::NotReported));
            }
            parts.push((start.max(next), (*end).min(last), status.clone()));
            next = end.plus(1);
        }
        if next <= last {
            parts.push((next, last, ReasonStatus::NotReported));
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(text: &str) -> ReasonStatus {
        ReasonStatus::Reported(Arc::new(FailureReason::new(Some(3), text)))
    }

    #[test]
    fn ranges_split_where_the_reason_changes() {
        let mut reasons = FailureReasonMap::default();
        reasons.insert(Offset(2), Offset(6), reported("a"));
        reasons.insert(Offset(5), Offset(5), ReasonStatus::Lost);
        reasons.insert(Offset(8), Offset(9), reported("b"));
        let parts = |reasons: &FailureReasonMap, first, last| {
            let parts = reasons.within(Offset(first), Offset(last)).into_iter();
            parts.map(|(first, last, status)| (first.0, last.0, status)).collect::<Vec<_>>()
        };
        let expected = [
            (1, 1, ReasonStatus::NotReported),
            (2, 4, reported("a")),
            (5, 5, ReasonStatus::Lost),
            (6, 6, reported("a")),
            (7, 7, ReasonStatus::NotReported),
            (8, 8, reported("b")),
        ];
        assert_eq!(parts(&reasons, 1, 8), expected);
        reasons.remove(Offset(3), Offset(8));
        assert_eq!(
            parts(&reasons, 2, 9),
            [(2, 2, reported("a")), (3, 8, ReasonStatus::NotReported), (9, 9, reported("b"))]
        );
        reasons.remove(Offset::ZERO, Offset(i64::MAX - 1));
        assert_eq!((reasons.bytes, reasons.ranges.len()), (0, 0));
    }

    #[test]
    fn long_text_is_truncated_from_the_start() {
        let text = "ü".repeat(REASON_BYTES_MAX) + "x";
        let reason = FailureReason::new(None, text);
        assert!(reason.text().ends_with("üx") && reason.text().starts_with('ü'));
        assert_eq!(reason.text().len(), REASON_BYTES_MAX - 1);
    }

    #[test]
    fn memory_for_reasons_is_bounded() {
        let mut reasons = FailureReasonMap::default();
        let long = "x".repeat(REASON_BYTES_MAX);
        (0..1000).for_each(|offset| reasons.insert(Offset(offset), Offset(offset), reported(&long)));
        assert!(reasons.bytes <= RETAINED_BYTES_MAX);
        let [first, last] = [0, 999].map(|offset| reasons.within(Offset(offset), Offset(offset)).remove(0).2);
        assert_eq!((first, last), (reported(&long), ReasonStatus::Lost));
    }
}
