//! What a comparison of both clusters finds. Every command that gives a verdict goes by these.

use crate::plan::listed;
use highwater_core::sorted::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::fmt;

/// The most findings that one comparison keeps apart.
const FINDINGS_MAX: usize = 100;

/// What is said of a copy whose topic the source has deleted.
pub(crate) const DELETED_AT_SOURCE: &str = "the source no longer has it. `highwater mirror failover` keeps the copy as an \
    ordinary topic, and `highwater topic delete` drops it.";

/// What a finding means for a move. The later ones weigh more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The operator has left it out.
    Excluded,
    /// It differs on purpose, or cannot be the same here. It holds nothing up.
    Note,
    /// It differs, and that passes without an operator.
    Pending,
    /// It could not be compared.
    Unknown,
    /// It differs until an operator acts.
    Differs,
}

impl Verdict {
    /// Whether the topics that it concerns cannot be promoted.
    pub fn holds_up(self) -> bool {
        self >= Self::Pending
    }
}

/// Something in which this cluster is not like the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// What it means.
    pub verdict: Verdict,
    /// The topics that it concerns, by name. Without any it concerns all.
    pub topics: Vec<String>,
    text: String,
    /// Whether the topics' names are written before the text.
    lists_topics: bool,
}

impl Finding {
    /// A whole sentence, about all topics.
    pub fn new(verdict: Verdict, sentence: impl Into<String>) -> Self {
        Self { verdict, topics: Vec::new(), text: sentence.into(), lists_topics: false }
    }

    /// What is to be said of one topic. [`merged`] says it once for all topics with the same text.
    pub fn of_topic(verdict: Verdict, topic: &str, text: impl Into<String>) -> Self {
        Self { verdict, topics: vec![topic.to_owned()], text: text.into(), lists_topics: true }
    }

    /// The same about only these topics.
    pub fn about<T: AsRef<str>>(self, topics: impl IntoIterator<Item = T>) -> Self {
        Self { topics: topics.into_iter().map(|topic| topic.as_ref().to_owned()).collect(), ..self }
    }

    /// What is left to say once its topics have failed over.
    pub fn after_failover(self) -> Self {
        if self.text != DELETED_AT_SOURCE {
            return self;
        }
        Self { verdict: Verdict::Note, text: "the source no longer has it.".to_owned(), ..self }
    }

    /// What it says of the topics that are meant, if anything.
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

/// Each finding once, the weightiest first. Too many are summed up by one for each verdict, which holds up the same topics.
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

/// The sentences of the findings whose verdicts are wanted.
pub fn sentences(findings: &[Finding], is_wanted: impl Fn(Verdict) -> bool) -> Vec<String> {
    findings.iter().filter(|finding| is_wanted(finding.verdict)).map(Finding::to_string).collect()
}
