//! What a sweep has tried, and what it has not.

use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::words::{count, plain};
use highwater_test::Fault;
use highwater_test::sweep::{Subject, Survey};
use serde::Serialize;
use std::fmt;

const NAMES_SHOWN: usize = 5;

#[derive(Clone, Debug, Serialize)]
pub(super) struct Tally {
    /// How many faults of each kind happened.
    troubles: SortedMap<&'static str, u64>,
    /// Empty if the command does not say where its tests begin, or has only one.
    tests: Coverage,
    tests_without_requests: usize,
    topics: Coverage,
    groups: Coverage,
}

#[derive(Clone, Debug, Default, Serialize)]
struct Coverage {
    all: usize,
    without_trouble: Vec<String>,
}

impl Coverage {
    fn add(&mut self, name: String, has_fault: bool) {
        self.all += 1;
        if !has_fault {
            self.without_trouble.push(name);
        }
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, one: &str, many: &str) -> fmt::Result {
        let (all, missed) = (count(self.all as u64, one, many), &self.without_trouble);
        if missed.is_empty() {
            return if self.all == 0 { Ok(()) } else { writeln!(f, "  {all} met faults.") };
        }
        let shown: Vec<_> = missed.iter().take(NAMES_SHOWN).map(|name| plain(name)).collect();
        write!(f, "  {} of {all} met no fault: {}", missed.len(), shown.join(", "))?;
        match missed.len() - shown.len() {
            0 => writeln!(f, "."),
            more => writeln!(f, " and {more} more (--json lists all)."),
        }
    }
}

impl Tally {
    pub(super) fn of<'a>(survey: &Survey, met: impl Iterator<Item = &'a Fault>) -> Self {
        let (mut troubles, mut tests_met, mut subjects_met) =
            (SortedMap::new(), SortedSet::new(), SortedSet::new());
        for fault in met {
            *troubles.entry(fault.kind()).or_default() += 1;
            tests_met.extend(fault.test.as_deref());
            subjects_met.extend(Subject::of(fault));
        }
        let (mut tests, mut topics, mut groups) =
            (Coverage::default(), Coverage::default(), Coverage::default());
        for test in survey.tests() {
            tests.add(test.to_owned(), tests_met.contains(test));
        }
        for subject in survey.subjects().collect::<SortedSet<_>>() {
            let name = subject
                .test
                .as_ref()
                .map_or(subject.name.clone(), |test| format!("{} in {test}", subject.name));
            let coverage = if subject.is_group { &mut groups } else { &mut topics };
            coverage.add(name, subjects_met.contains(&subject));
        }
        Self { troubles, tests, tests_without_requests: survey.tests_without_requests, topics, groups }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut kinds: Vec<_> = self.troubles.iter().collect();
        kinds.sort_by_key(|(_, times)| std::cmp::Reverse(**times));
        let kinds: Vec<_> = kinds.iter().map(|(kind, times)| format!("{times} {kind}")).collect();
        match self.troubles.values().sum() {
            0 => writeln!(f, "No fault happened.")?,
            all => writeln!(f, "{} happened: {}.", count(all, "fault", "faults"), kinds.join(", "))?,
        }
        self.tests.write(f, "test", "tests")?;
        if self.tests_without_requests > 0 {
            let tests = count(self.tests_without_requests as u64, "other test sends", "other tests send");
            writeln!(f, "  {tests} no request that can meet a fault.")?;
        }
        self.topics.write(f, "topic", "topics")?;
        self.groups.write(f, "group", "groups")
    }
}
