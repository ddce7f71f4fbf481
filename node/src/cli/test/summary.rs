//! The last lines of a sweep: its failures, grouped by test, gravest row and error.

use super::failure::TestFailure;
use super::results::TestError;
use super::verdict::Verdict;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::words::plain;
use highwater_test::timeline::{Observations, RowKind};
use serde::Serialize;
use std::fmt;

const SEEDS_LISTED_MAX: usize = 10;

#[derive(Debug, Default, Serialize)]
pub(super) struct Summary(Vec<Group>);

#[derive(Debug, Serialize)]
struct Group {
    #[serde(flatten)]
    key: GroupKey,
    seeds: SortedSet<u64>,
    /// The seed with the most reliable replay.
    example_seed: u64,
    /// The headline and location of that seed's error.
    error: Option<String>,
}

/// The order of the fields is the order of the summary.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct GroupKey {
    category: Category,
    row: Option<RowKind>,
    test: Option<String>,
    /// Whether `row` covers the whole run, and so other tests too, because no fixture reported when this test ran.
    #[serde(rename = "whole_run")]
    is_whole_run: bool,
    #[serde(skip)]
    error_pattern: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Category {
    Difference,
    NotCompared,
    NoDifference,
    OnlyDuplicates,
    Flaky,
}

impl Summary {
    /// Expects the most reliable failure first.
    pub(super) fn new(failed_seeds: &[Verdict]) -> Self {
        let mut groups = SortedMap::new();
        for verdict in failed_seeds {
            let Some(seed) = verdict.seed else { continue };
            for failure in &verdict.failures {
                let key = GroupKey::new(failure);
                let error = failure.displayed_error().map(TestError::summary);
                let group = Group { key: key.clone(), seeds: SortedSet::new(), example_seed: seed, error };
                groups.entry(key).or_insert(group).seeds.insert(seed);
            }
        }
        Self(groups.into_values().collect())
    }
}

impl GroupKey {
    pub(super) fn new(failure: &TestFailure) -> Self {
        let category = match failure.gravest() {
            _ if failure.is_flaky() => Category::Flaky,
            _ if !failure.observations.as_ref().is_some_and(Observations::is_compared) => {
                Category::NotCompared
            }
            _ if failure.has_only_duplicates() => Category::OnlyDuplicates,
            Some(_) => Category::Difference,
            None => Category::NoDifference,
        };
        Self {
            category,
            row: failure.gravest(),
            test: failure.test.clone(),
            is_whole_run: failure.observations.as_ref().is_some_and(Observations::is_whole_run),
            error_pattern: failure.displayed_error().map(TestError::pattern),
        }
    }
}

impl Category {
    const fn heading(self) -> &'static str {
        match self {
            Self::Difference => "Failures, by the gravest difference from the passing runs",
            Self::NotCompared => "Failures that could not be compared with a passing run",
            Self::NoDifference => "Failures with no recorded difference from the passing runs",
            Self::OnlyDuplicates => {
                "Failures with duplicates, which at-least-once delivery permits, and no recorded loss"
            }
            Self::Flaky => "Flaky or broken: these also fail without faults",
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for section in self.0.chunk_by(|left, right| left.key.category == right.key.category) {
            writeln!(f, "\n{}:", section[0].key.category.heading())?;
            section.iter().try_for_each(|group| group.fmt(f))?;
        }
        Ok(())
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  {}", plain(self.key.test.as_deref().unwrap_or("the command")))?;
        if let Some(row) = self.key.row {
            let scope =
                if self.key.is_whole_run && self.key.test.is_some() { ", in the whole run" } else { "" };
            write!(f, ": {}{scope}", row.label())?;
        }
        let listed =
            self.seeds.iter().take(SEEDS_LISTED_MAX).map(u64::to_string).collect::<Vec<_>>().join(", ");
        match self.seeds.len() {
            1 => writeln!(f, " (seed {listed})")?,
            ..=SEEDS_LISTED_MAX => writeln!(f, " (seeds {listed})")?,
            all => writeln!(f, " (seeds {listed} and {} more)", all - SEEDS_LISTED_MAX)?,
        }
        match &self.error {
            Some(error) if self.key.category == Category::Flaky => {
                writeln!(f, "    without faults: {}", plain(error))
            }
            Some(error) => writeln!(f, "    seed {}: {}", self.example_seed, plain(error)),
            None => Ok(()),
        }
    }
}
