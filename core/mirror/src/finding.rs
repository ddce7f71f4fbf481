//! Findings: the differences that a comparison of source and target detects. Every `highwater mirror` command
//! that gives a verdict derives it from findings.

use crate::plan::listed;
use highwater_core::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::fmt;

/// The maximum number of individual findings that `merge_findings` returns. It summarises the rest in one
/// finding per verdict.
const FINDINGS_MAX: usize = 100;

/// The text of the finding for a mirror topic that was deleted at the source.
pub(crate) const DELETED_AT_SOURCE: &str = "the source no longer has it. `highwater mirror failover` keeps the copy as an \
    ordinary topic, and `highwater topic delete` drops it.";

/// How a finding affects a migration. The variants are ordered by increasing severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The operator has excluded the item from the mirror.
    Excluded,
    /// The difference is intentional or unavoidable in the target. It does not block a promotion.
    Note,
    /// The difference is temporary and resolves without an operator's action.
    Pending,
    /// The mirror could not compare source and target.
    Unknown,
    /// The difference remains until an operator acts.
    Differs,
}

impl Verdict {
    /// Whether a finding with this verdict blocks the promotion of the topics that it affects.
    pub fn holds_up(self) -> bool {
        self >= Self::Pending
    }
}

/// A difference between the target and the source cluster, with a verdict and an explanation for the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// How the finding affects a migration.
    pub verdict: Verdict,
    /// The names of the affected topics. An empty list means that the finding affects all topics.
    pub topics: Vec<String>,
    text: String,
    /// Whether `Display` prefixes the text with the names of the topics.
    lists_topics: bool,
}

impl Finding {
    /// Creates a finding that affects all topics. `sentence` must be a complete sentence.
    pub fn new(verdict: Verdict, sentence: impl Into<String>) -> Self {
        Self { verdict, topics: Vec::new(), text: sentence.into(), lists_topics: false }
    }

    /// Creates a finding for one topic, displayed as `topic: text`. [`merge_findings`] combines such findings
    /// if their verdicts and texts are equal.
    pub fn of_topic(verdict: Verdict, topic: &str, text: impl Into<String>) -> Self {
        Self { verdict, topics: vec![topic.to_owned()], text: text.into(), lists_topics: true }
    }

    /// Returns this finding with `topics` as the affected topics.
    pub fn about<T: AsRef<str>>(self, topics: impl IntoIterator<Item = T>) -> Self {
        Self { topics: topics.into_iter().map(|topic| topic.as_ref().to_owned()).collect(), ..self }
    }

    /// Returns the finding as it applies after its topics have failed over: a deletion at the source becomes a
    /// note. Other findings are unchanged.
    pub fn after_failover(self) -> Self {
        if self.text != DELETED_AT_SOURCE {
            return self;
        }
        Self { verdict: Verdict::Note, text: "the source no longer has it.".to_owned(), ..self }
    }

    /// Restricts the finding to the topics that `is_selected` accepts. Returns `None` if no affected topic
    /// remains. A finding that affects all topics is returned unchanged.
    pub fn within(&self, is_meant: impl Fn(&str) -> bool) -> Option<Self> {
        let topics = Vec::from_iter(self.topics.iter().filter(|topic| is_meant(topic)).cloned());
        (self.topics.is_empty() || !topics.is_empty()).then(|| Self { topics, ..self.clone() })
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.lists_topics {
            write!(f, "{}: ", listed(&self.topics))?;
        }
        f.write_str(&self.text)
    }
}

/// Merges findings with the same verdict and text, and sorts them by decreasing severity. Findings beyond
/// `FINDINGS_MAX` are replaced by one summary per verdict, which affects the same topics.
pub fn merged(findings: impl IntoIterator<Item = Finding>) -> Vec<Finding> {
    let mut by_text: SortedMap<_, SortedSet<String>> = SortedMap::new();
    for Finding { verdict, topics, text, lists_topics } in findings {
        by_text.entry((Reverse(verdict), text, lists_topics)).or_default().extend(topics);
    }
    let mut merged =
        Vec::from_iter(by_text.into_iter().map(|((Reverse(verdict), text, lists_topics), topics)| Finding {
            verdict,
            topics: topics.into_iter().collect(),
            text,
            lists_topics,
        }));
    let rest = merged.split_off(merged.len().min(FINDINGS_MAX));
    for alike in rest.chunk_by(|a, b| a.verdict == b.verdict) {
        let sum = Finding::new(alike[0].verdict, format!("There are {} more such findings.", alike.len()));
        let concerns_all = alike.iter().any(|finding| finding.topics.is_empty());
        let topics = SortedSet::from_iter(alike.iter().flat_map(|finding| &finding.topics));
        merged.push(if concerns_all { sum } else { sum.about(topics) });
    }
    merged
}

/// Formats the findings whose verdicts `is_selected` accepts, one string per finding.
pub fn sentences(findings: &[Finding], is_wanted: impl Fn(Verdict) -> bool) -> Vec<String> {
    findings.iter().filter(|finding| is_wanted(finding.verdict)).map(Finding::to_string).collect()
}
