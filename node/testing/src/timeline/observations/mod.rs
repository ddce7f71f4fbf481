//! What the brokers observed during a test, and how that differs from passing runs.
//!
//! Each cluster reduces its journal to one [`Observed`] per test, which travels to `highwater test` in its report.
//! [`Observations`] merges the clusters, compares runs and prints the result. A row states only what the journal
//! shows. It never infers what a client intended, or whether the client belongs to the test.

mod comparison;
mod nesting;
mod progress;
mod reads;
mod row;
#[cfg(test)]
mod scenario;
#[cfg(test)]
mod tests;
mod window;
mod writes;

pub use row::RowKind;
pub(super) use window::Evidence;

use super::{Details, Diagnosis, Finding, TestOutcome};
use crate::faults::names::pattern;
use row::{Example, Row};
use serde::{Deserialize, Serialize};
use std::fmt;

const ROWS_PRINTED_MAX: usize = 6;
const FINDINGS_MAX: usize = 12;

/// The rows and totals of one test, or of a whole run. The default means that nothing is known.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Observed {
    rows: Vec<Row>,
    /// In order of first use, which pairs random names between runs.
    topics: Vec<TopicTotals>,
    /// The groups and clients, also in order of first use.
    actors: Vec<String>,
    /// Whether every step was recorded. Only then can a row say that something never happened.
    is_complete: bool,
    has_concurrent_tests: bool,
    /// Whether only a fetch of an unknown group prevented a row about a loss.
    has_ambiguous_deliveries: bool,
    /// The time from the last effect of a fault to the end.
    since_fault_ms: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct TopicTotals {
    name: String,
    partitions: Option<usize>,
    /// Excludes the records of transactions that did not commit.
    stored: usize,
    /// How many of the stored records repeat the key and value of another.
    duplicates: usize,
    /// Records that may be stored at an unknown offset, as with `acks=0`.
    untraced: usize,
    /// Distinct stored records that no client saw succeed. Each may have been written again with another value.
    #[serde(default)]
    unacknowledged: usize,
}

/// The observations of one test in one run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Observations {
    #[serde(flatten)]
    observed: Observed,
    /// Whether no cluster knows where the test began and ended.
    is_whole_run: bool,
    passing_runs: usize,
    /// Whether the comparison removed a loss that passing runs have too.
    has_usual_losses: bool,
}

impl Observations {
    /// Collects a test's observations from all clusters. Covers the whole run if no cluster has marked the test.
    pub fn of<'a>(clusters: impl IntoIterator<Item = &'a Details>, test: Option<&str>) -> Self {
        let clusters: Vec<_> = clusters.into_iter().collect();
        let marked = |details: &'a Details| details.test(test?);
        let is_whole_run = clusters.iter().copied().find_map(marked).is_none();
        let mut observed = Observed { is_complete: !clusters.is_empty(), ..Observed::default() };
        for (cluster, details) in clusters.into_iter().enumerate() {
            if let Some(test) = marked(details) {
                observed.merge(cluster, &test.observed);
            } else if is_whole_run {
                observed.merge(cluster, details.observed.as_ref().unwrap_or(&Observed::default()));
            }
        }
        // Within a kind, earlier rows come first, because later ones are often their consequence.
        observed.rows.sort_by_key(|row| (row.kind, row.example.steps.first().copied()));
        Self { observed, is_whole_run, ..Self::default() }
    }

    /// Records that a cluster's report is missing. Call this before a comparison.
    pub const fn mark_incomplete(&mut self) {
        self.observed.is_complete = false;
    }

    /// Whether the rows cover the whole run, because no cluster has marked the test.
    pub const fn is_whole_run(&self) -> bool {
        self.is_whole_run
    }

    /// Whether the rows are differences from at least one passing run.
    pub const fn is_compared(&self) -> bool {
        self.passing_runs > 0
    }

    /// The distinct kinds of the rows that show or may hide a loss, gravest first.
    pub fn possible_losses(&self) -> Vec<RowKind> {
        let mut kinds: Vec<_> =
            self.rows().map(|row| row.kind).filter(|kind| kind.is_possible_loss()).collect();
        kinds.dedup();
        kinds
    }

    /// The kind of the first row.
    pub fn gravest(&self) -> Option<RowKind> {
        self.rows().next().map(|row| row.kind)
    }

    /// The first row as the `verdict` of the JSON report.
    pub fn diagnosis(&self) -> Diagnosis {
        self.rows().next().map_or_else(Diagnosis::default, |row| Diagnosis {
            cause: row.kind.cause(),
            client: row.example.client.as_deref().map(pattern),
            step: row.example.steps.first().copied(),
            ..Diagnosis::default()
        })
    }

    /// Whether the gravest row is a duplicate, and repeated work can account for all other rows about records.
    pub fn has_only_duplicates(&self) -> bool {
        use RowKind::{
            DeliveredTwice, FaultActive, MoreStored, PartitionCount, Refetched, StoredTwice, Undelivered,
        };
        let topics = &self.observed.topics;
        let is_duplicate = |row: &Row| match row.kind {
            StoredTwice | DeliveredTwice | Refetched | FaultActive | PartitionCount => true,
            MoreStored => row.passing_count > Some(0),
            // A consumer that stops after its usual number of records leaves one behind for each duplicate.
            Undelivered => {
                topics.iter().any(|it| row.topic.as_ref() == Some(&it.name) && row.count <= it.duplicates)
            }
            _ => false,
        };
        self.observed.is_complete
            && topics.iter().all(|topic| topic.untraced == 0)
            && matches!(self.gravest(), Some(StoredTwice | DeliveredTwice))
            && self.rows().all(is_duplicate)
    }

    /// The rows as the `findings` of the JSON report.
    pub fn findings(&self) -> Vec<Finding> {
        self.rows().map(Row::finding).collect()
    }

    pub(super) fn findings_by_cluster(&self) -> Vec<(usize, Finding)> {
        self.rows().map(|row| (row.example.cluster, row.finding())).collect()
    }

    /// A topic without any consumer is worth a row only if passing runs have one.
    fn rows(&self) -> impl Iterator<Item = &Row> {
        let rows = self.observed.rows.iter();
        rows.filter(|row| row.kind != RowKind::Undelivered || row.actor.is_some() || self.is_compared())
    }

    pub(super) fn title(&self) -> String {
        let scope = if self.is_whole_run { "the whole run" } else { "this test" };
        let title = match self.passing_runs {
            0 => format!("What the brokers saw in {scope} (not compared with a passing run)"),
            1 => format!("How {scope} differs from 1 passing run"),
            runs => format!("How {scope} differs from {runs} passing runs"),
        };
        if self.is_whole_run { title + "; rows may come from other tests" } else { title }
    }

    /// The line about losses. `None` if the first row already reports one.
    pub(super) fn loss_summary(&self) -> Option<&'static str> {
        use RowKind::{AssumedRetry, FailedWrite, FewerStored, Unconfirmed};
        let has = |kind| self.rows().any(|row| row.kind == kind);
        Some(if self.gravest().is_some_and(RowKind::is_loss) {
            return None;
        } else if !self.observed.is_complete {
            "Lost: unknown, because the timeline is incomplete."
        } else if has(Unconfirmed) || has(FailedWrite) || has(AssumedRetry) {
            "Lost: unknown. This report cannot match every write below to a stored record."
        } else if self.observed.topics.iter().any(|topic| topic.untraced > 0) {
            "Lost: unknown. Some writes were never acknowledged, as with acks=0, and cannot be traced."
        } else if self.observed.has_ambiguous_deliveries {
            "Lost: unknown. Some fetches cannot be attributed to a group, as when consumers share a client.id."
        } else if has(FewerStored) {
            "Lost: unknown. Passing runs store more, and brokers cannot see a record that was never sent."
        } else if self.has_usual_losses {
            "Lost in Kafka: no more than in passing runs. Brokers cannot see a service's database."
        } else {
            "Lost: none seen in Kafka. Brokers cannot see a loss inside a service or its database."
        })
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.observed.is_complete && self.gravest().is_none() {
            notes.push("No other row applies.".to_owned());
        }
        if let Some(ms) = self.observed.since_fault_ms {
            notes.push(format!("The last recorded effect of a fault came {} before the end.", seconds(ms)));
        }
        if self.observed.has_concurrent_tests {
            notes.push("Other tests ran at the same time, and the rows include their requests.".to_owned());
        }
        notes
    }
}

impl fmt::Display for Observations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}:", self.title())?;
        self.loss_summary().iter().try_for_each(|line| writeln!(f, "  {line}"))?;
        for row in self.rows().take(ROWS_PRINTED_MAX) {
            writeln!(f, "  {} See {}", row.summary(), row.kind.link())?;
            if !row.example.text.is_empty() {
                writeln!(f, "    {}", row.example.text)?;
            }
        }
        if let omitted @ 1.. = self.rows().skip(ROWS_PRINTED_MAX).count() {
            writeln!(f, "  The timeline lists {omitted} more.")?;
        }
        self.notes().iter().try_for_each(|note| writeln!(f, "  {note}"))
    }
}

impl TopicTotals {
    const fn distinct(&self) -> usize {
        self.stored.saturating_sub(self.duplicates)
    }
}

impl Observed {
    /// Removes the examples, whose step numbers an eviction invalidates.
    pub(super) fn without_steps(mut self) -> Self {
        self.rows.iter_mut().for_each(|row| row.example = Example::default());
        self
    }

    fn merge(&mut self, cluster: usize, other: &Self) {
        let known_rows = self.rows.len();
        for mut row in other.rows.iter().cloned() {
            row.example.cluster = cluster;
            let mut known = self.rows[..known_rows].iter_mut();
            match known.find(|it| it.kind == row.kind && it.topic == row.topic && it.actor == row.actor) {
                Some(known) => {
                    known.count += row.count;
                    known.keys_missing += row.keys_missing;
                    known.other_topics.extend(row.other_topics);
                }
                None => self.rows.push(row),
            }
        }
        for topic in &other.topics {
            match self.topics.iter_mut().find(|it| it.name == topic.name) {
                Some(known) => {
                    known.stored += topic.stored;
                    known.duplicates += topic.duplicates;
                    known.untraced += topic.untraced;
                    known.unacknowledged += topic.unacknowledged;
                }
                None => self.topics.push(topic.clone()),
            }
        }
        self.actors.extend_from_slice(&other.actors);
        self.is_complete &= other.is_complete;
        self.has_concurrent_tests |= other.has_concurrent_tests;
        self.has_ambiguous_deliveries |= other.has_ambiguous_deliveries;
        self.since_fault_ms = other.since_fault_ms.into_iter().chain(self.since_fault_ms).min();
    }
}

/// The findings of a [`Timeline`](super::Timeline), with failed tests first. Omits tests that passed without a fault.
pub(super) fn findings(details: &Details) -> Vec<Finding> {
    let mut tests: Vec<_> =
        details.tests.iter().filter(|it| it.has_fault || it.outcome != TestOutcome::Passed).collect();
    tests.sort_by_key(|test| test.outcome);
    let is_in_test = |step: &usize| details.tests.iter().any(|test| (test.first..test.end).contains(step));
    let whole_run = details.observed.iter().flat_map(|observed| &observed.rows);
    let outside_tests = whole_run.filter(|row| !row.example.steps.iter().any(is_in_test));
    let rows = tests
        .iter()
        .flat_map(|test| &test.observed.rows)
        .chain(outside_tests)
        .filter(|row| !row.kind.is_backlog() && row.kind != RowKind::AssumedRetry);
    rows.take(FINDINGS_MAX).map(Row::finding).collect()
}

fn seconds(ms: u64) -> String {
    format!("{:.1} s", ms as f64 / 1000.0)
}
