//! Why members did not finish records, in their own words, from the acknowledgement to the dead letter.
//!
//! Reasons live in memory alone: a dead letter that the next leader writes says that its reason is unknown.

use std::sync::Arc;

use crate::ids::Offset;
use crate::sorted::SortedMap;

/// The longest text of a reason. A longer one loses its beginning: what went wrong stands at the end of an error output.
pub const REASON_BYTES_MAX: usize = 4096;

/// The memory for the reasons of one partition. With every letter in its way, later ones go without.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// What a reason costs beside its text.
const OVERHEAD_BYTES: usize = 100;

/// Why a member did not finish a record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailureReason {
    exit_code: Option<i32>,
    text: String,
}

impl FailureReason {
    /// What happened, such as the last lines of a command's error output; and the command's exit code, if it had one. Of a text
    /// above [`REASON_BYTES_MAX`] the end stays.
    pub fn new(exit_code: Option<i32>, text: impl Into<String>) -> Self {
        let mut text: String = text.into();
        if text.len() > REASON_BYTES_MAX {
            let from = text.ceil_char_boundary(text.len() - REASON_BYTES_MAX);
            // A string that is only shortened keeps the memory of all.
            text = text[from..].to_owned();
        }
        Self { exit_code, text }
    }

    /// The exit code of the command that worked on the record.
    pub const fn exit_code(&self) -> Option<i32> {
        self.exit_code
    }

    /// What happened; perhaps nothing is known but the exit code.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether it says nothing.
    pub const fn is_empty(&self) -> bool {
        self.exit_code.is_none() && self.text.is_empty()
    }
}

/// What is known of the reason for which records are given up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Why {
    /// Nobody has given one.
    Untold,
    /// The last member that had them gave this one.
    Told(Arc<FailureReason>),
    /// If there was one, it is lost.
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

/// What is known of the records of a partition whose dead letters are owed. Those that are not here are [`Why::Untold`].
#[derive(Debug, Default)]
pub(super) struct Reasons {
    /// By the first offset, with the last one. No two have an offset in common.
    known: SortedMap<Offset, (Offset, Why)>,
    bytes: usize,
}

impl Reasons {
    /// Remembers why these records are given up.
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

    /// Forgets these records: their letters are stored, or not owed any more.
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

    /// These records in order, cut where the reason changes.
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
