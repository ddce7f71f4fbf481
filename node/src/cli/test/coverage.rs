//! Which faults a sweep has fired, and which tests, topics and groups they missed.

use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::words::{count, plain};
use highwater_test::Fault;
use highwater_test::sweep::{Subject, Survey};
use serde::Serialize;
use std::fmt;

const NAMES_LISTED_MAX: usize = 5;

#[derive(Clone, Debug, Serialize)]
pub(super) struct FaultCoverage {
    /// How many faults of each kind fired.
    #[serde(rename = "troubles")]
    faults: SortedMap<&'static str, u64>,
    /// Empty if the command does not mark where its tests begin, or has only one.
    tests: Coverage,
    tests_without_requests: usize,
    topics: Coverage,
    groups: Coverage,
}

#[derive(Clone, Debug, Default, Serialize)]
struct Coverage {
    all: usize,
    #[serde(rename = "without_trouble")]
    without_faults: Vec<String>,
}

impl Coverage {
    fn add(&mut self, name: String, has_fault: bool) {
        self.all += 1;
        if !has_fault {
            self.without_faults.push(name);
        }
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, one: &str, many: &str) -> fmt::Result {
        let all = count(self.all as u64, one, many);
        let missed = &self.without_faults;
        if missed.is_empty() {
            return if self.all == 0 { Ok(()) } else { writeln!(f, "  They targeted {all}.") };
        }
        let listed: Vec<_> = missed.iter().take(NAMES_LISTED_MAX).map(|name| plain(name)).collect();
        write!(f, "  No fired fault targeted {} of {all}: {}", missed.len(), listed.join(", "))?;
        match missed.len() - listed.len() {
            0 => writeln!(f, "."),
            more => writeln!(f, " and {more} more (--json lists all)."),
        }
    }
}

impl FaultCoverage {
    pub(super) fn new<'a>(survey: &Survey, fired: impl Iterator<Item = &'a Fault>) -> Self {
        let mut faults = SortedMap::new();
        let mut tests_hit = SortedSet::new();
        let mut subjects_hit = SortedSet::new();
        for fault in fired {
            *faults.entry(fault.kind()).or_default() += 1;
            tests_hit.extend(fault.test.as_deref());
            subjects_hit.extend(Subject::of(fault));
        }
        let mut tests = Coverage::default();
        let mut topics = Coverage::default();
        let mut groups = Coverage::default();
        for test in survey.tests() {
            tests.add(test.to_owned(), tests_hit.contains(test));
        }
        for subject in survey.subjects().collect::<SortedSet<_>>() {
            let name = subject
                .test
                .as_ref()
                .map_or(subject.name.clone(), |test| format!("{} in {test}", subject.name));
            let coverage = if subject.is_group { &mut groups } else { &mut topics };
            coverage.add(name, subjects_hit.contains(&subject));
        }
        Self { faults, tests, tests_without_requests: survey.tests_without_requests, topics, groups }
    }
}

impl fmt::Display for FaultCoverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut kinds: Vec<_> = self.faults.iter().collect();
        kinds.sort_by_key(|(_, times)| std::cmp::Reverse(**times));
        let kinds: Vec<_> = kinds.iter().map(|(kind, times)| format!("{times} {kind}")).collect();
        match self.faults.values().sum() {
            0 => writeln!(f, "No fault fired.")?,
            all => writeln!(f, "{} fired: {}.", count(all, "fault", "faults"), kinds.join(", "))?,
        }
        self.tests.write(f, "test", "tests")?;
        if self.tests_without_requests > 0 {
            let tests = count(self.tests_without_requests as u64, "other test sends", "other tests send");
            writeln!(f, "  {tests} no request that a fault may hit.")?;
        }
        self.topics.write(f, "topic", "topics")?;
        self.groups.write(f, "group", "groups")
    }
}
