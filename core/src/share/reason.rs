//! Failure reasons that members report with an acknowledgement. The share partition retains them until it
//! writes the dead letter.
//!
//! Reasons are not persisted, so a dead letter that the next leader writes reports its reason as unknown.

use std::sync::Arc;

use crate::ids::Offset;
use crate::sorted::SortedMap;

/// The maximum length of a reason's text. A longer text loses its beginning, because error output usually ends
/// with the cause.
pub const REASON_BYTES_MAX: usize = 4096;

/// The memory limit for the failure reasons of one share partition. Reasons beyond the limit are recorded as
/// lost.
const KEPT_BYTES_MAX: usize = 1 << 20;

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

    /// Returns the exit code of the command that processed the record, if any.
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
pub enum Why {
    /// No member reported a failure reason.
    Untold,
    /// The last member that acquired the records reported this failure reason.
    Told(Arc<FailureReason>),
    /// Any reported failure reason was lost, because the state was reloaded or the memory limit was reached.
    Lost,
}

impl Why {
    fn bytes(&self) -> usize {
        match self {
            Self::Told(reason) => reason.text.len() + OVERHEAD_BYTES,
            Self::Untold | Self::Lost => 0,
        }
    }
}

/// The failure reasons of a partition's records that await dead letters. Offsets without an entry are
/// [`ReasonStatus::NotReported`].
#[derive(Debug, Default)]
pub(super) struct Reasons {
    /// Maps the first offset of each range to its last offset and failure reason. Ranges do not overlap.
    known: SortedMap<Offset, (Offset, Why)>,
    bytes: usize,
}

impl Reasons {
    /// Sets the failure reason of the offsets from `first` to `last`, or marks it as lost if the memory limit
    /// would be exceeded.
    pub(super) fn insert(&mut self, first: Offset, last: Offset, why: Why) {
        self.remove(first, last);
        let why = if self.bytes + why.bytes() > KEPT_BYTES_MAX { Why::Lost } else { why };
        self.put(first, last, why);
    }

    fn put(&mut self, first: Offset, last: Offset, why: Why) {
        if first <= last && why != Why::Untold {
            self.bytes += why.bytes();
            self.known.insert(first, (last, why));
        }
    }

    /// Removes the failure reasons of the offsets from `first` to `last`, whose dead letters are written or no
    /// longer needed.
    pub(super) fn remove(&mut self, first: Offset, last: Offset) {
        let touched: Vec<Offset> = self.touching(first, last).map(|(at, _)| at).collect();
        for at in touched {
            let Some((end, why)) = self.known.remove(&at) else { continue };
            self.bytes -= why.bytes();
            self.put(at, end.min(first.plus(-1)), why.clone());
            self.put(at.max(last.plus(1)), end, why);
        }
    }

    fn touching(&self, first: Offset, last: Offset) -> impl Iterator<Item = (Offset, &(Offset, Why))> {
        let from = self.known.range(..=first).next_back().map_or(first, |(at, _)| *at);
        let range = self.known.range(from..=last.max(from));
        range.filter(move |(at, (end, _))| *end >= first && **at <= last).map(|(at, known)| (*at, known))
    }

    /// Splits the offsets from `first` to `last` into consecutive ranges with one failure reason each.
    pub(super) fn within(&self, first: Offset, last: Offset) -> Vec<(Offset, Offset, Why)> {
        let mut parts = Vec::new();
        let mut next = first;
        for (at, (end, why)) in self.touching(first, last) {
            if next < at {
                parts.push((next, at.plus(-1), Why::Untold));
            }
            parts.push((at.max(next), (*end).min(last), why.clone()));
            next = end.plus(1);
        }
        if next <= last {
            parts.push((next, last, Why::Untold));
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(text: &str) -> Why {
        Why::Told(Arc::new(FailureReason::new(Some(3), text)))
    }

    #[test]
    fn records_are_cut_where_the_reason_changes() {
        let mut reasons = Reasons::default();
        reasons.insert(Offset(2), Offset(6), told("a"));
        reasons.insert(Offset(5), Offset(5), Why::Lost);
        reasons.insert(Offset(8), Offset(9), told("b"));
        let parts = |reasons: &Reasons, first, last| {
            let parts = reasons.within(Offset(first), Offset(last)).into_iter();
            parts.map(|(first, last, why)| (first.0, last.0, why)).collect::<Vec<_>>()
        };
        let expected = [
            (1, 1, Why::Untold),
            (2, 4, told("a")),
            (5, 5, Why::Lost),
            (6, 6, told("a")),
            (7, 7, Why::Untold),
            (8, 8, told("b")),
        ];
        assert_eq!(parts(&reasons, 1, 8), expected);
        reasons.remove(Offset(3), Offset(8));
        assert_eq!(parts(&reasons, 2, 9), [(2, 2, told("a")), (3, 8, Why::Untold), (9, 9, told("b"))]);
        reasons.remove(Offset::ZERO, Offset(i64::MAX - 1));
        assert_eq!((reasons.bytes, reasons.known.len()), (0, 0));
    }

    #[test]
    fn a_long_error_output_keeps_its_end() {
        let text = "ü".repeat(REASON_BYTES_MAX) + "x";
        let reason = FailureReason::new(None, text);
        assert!(reason.text().ends_with("üx") && reason.text().starts_with('ü'));
        assert_eq!(reason.text().len(), REASON_BYTES_MAX - 1);
    }

    #[test]
    fn reasons_have_a_limited_memory() {
        let mut reasons = Reasons::default();
        let long = "x".repeat(REASON_BYTES_MAX);
        (0..1000).for_each(|at| reasons.insert(Offset(at), Offset(at), told(&long)));
        assert!(reasons.bytes <= KEPT_BYTES_MAX);
        let [first, last] = [0, 999].map(|at| reasons.within(Offset(at), Offset(at)).remove(0).2);
        assert_eq!((first, last), (told(&long), Why::Lost));
    }
}
