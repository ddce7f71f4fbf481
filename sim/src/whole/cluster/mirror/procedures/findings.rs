//! The findings that a procedure expects from a comparison of the clusters.

use super::{Checked, Mismatch};
use highwater_mirror::finding::{FindingVerdict, MirrorFinding};

/// Stands for any text in a pattern.
const ELLIPSIS: &str = " ... ";

/// Findings that depend on the clusters' random defaults, or on what earlier phases have left in the clusters.
const ALWAYS_TOLERATED: [&str; 7] = [
    "by the default of this cluster",
    "left out by --topics",
    "leaves these groups out",
    "--no-acls leaves out",
    "has saved offsets for the next copy",
    "An earlier mirror of this source had --keep-longer",
    "will open topics that are created later",
];

/// Whether `text` contains the parts of `pattern` in order.
pub(super) fn matches_pattern(text: &str, pattern: &str) -> bool {
    pattern.split(ELLIPSIS).try_fold(text, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

/// The findings that each comparison must report. It may report no others, except tolerated ones that do not
/// block a promotion.
///
/// A pattern is matched against the finding's text followed by the list of its topics, as in `Text. ["a", "b"]`.
#[derive(Debug, Default)]
pub(super) struct ExpectedFindings {
    required: Vec<(FindingVerdict, String)>,
    tolerated: Vec<&'static str>,
}

impl ExpectedFindings {
    pub(super) fn expect(&mut self, verdict: FindingVerdict, pattern: impl Into<String>) {
        self.required.push((verdict, pattern.into()));
    }

    /// Stops expecting the findings whose pattern contains `part`.
    pub(super) fn resolve(&mut self, part: &str) {
        let count = self.required.len();
        self.required.retain(|(_, pattern)| !pattern.contains(part));
        assert!(self.required.len() < count, "no expected finding contains {part:?}");
    }

    pub(super) fn resolve_all(&mut self) {
        self.required.clear();
    }

    pub(super) fn tolerate(&mut self, pattern: &'static str) {
        self.tolerated.push(pattern);
    }

    pub(super) fn check(&self, findings: &[MirrorFinding]) -> Checked {
        let actual = Vec::from_iter(findings.iter().map(|it| (it.verdict, format!("{it} {:?}", it.topics))));
        let is_match = |(verdict, text): &(FindingVerdict, String), expected: &(FindingVerdict, String)| {
            *verdict == expected.0 && matches_pattern(text, &expected.1)
        };
        let is_tolerated = |(verdict, text): &(FindingVerdict, String)| {
            matches!(verdict, FindingVerdict::Excluded | FindingVerdict::Note)
                && ALWAYS_TOLERATED
                    .iter()
                    .chain(&self.tolerated)
                    .any(|pattern| matches_pattern(text, pattern))
        };
        let missing = Vec::from_iter(
            self.required.iter().filter(|expected| !actual.iter().any(|it| is_match(it, expected))),
        );
        let unexpected = Vec::from_iter(
            actual
                .iter()
                .filter(|it| !is_tolerated(it) && !self.required.iter().any(|other| is_match(it, other))),
        );
        if missing.is_empty() && unexpected.is_empty() {
            return Ok(());
        }
        Err(Mismatch(format!("the mirror reports {unexpected:?}, and does not report {missing:?}")))
    }
}
