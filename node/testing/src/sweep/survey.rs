//! What a command does without troubles, in terms that hold for its next run, too.

use super::Report;
use crate::trouble::fault::BETWEEN_TESTS;
use crate::trouble::names::{glob_of, matches, pattern};
use crate::trouble::usage::{Counts, Names, Requests, Scope, Usage};
use crate::{Fault, FaultEffect, Request};
use highwater_core::sorted::SortedMap;

/// The requests that troubles can meet.
#[derive(Debug, Default)]
pub struct Survey {
    /// By the test's name. `None` stands for a run that is not divided into tests.
    pub(super) tests: SortedMap<Option<String>, Vec<Target>>,
    /// How many tests have sent no request that can meet a trouble.
    pub tests_without_requests: usize,
    /// Tests have shared a cluster at the same time, so they count as one.
    pub have_tests_overlapped: bool,
    /// The run has more tests, topics or groups than a cluster counts.
    pub is_incomplete: bool,
    /// See [`Usage::needs_all_nodes`].
    pub(super) needs_all_nodes: bool,
}

/// A topic or a group, as a trouble names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// The test that uses it, if its name changes from run to run.
    pub test: Option<String>,
    /// Otherwise it is a topic.
    pub is_group: bool,
    /// For people.
    pub name: String,
}

/// The requests of one kind to one topic or group.
#[derive(Debug)]
pub(super) struct Target {
    /// Chooses them. Its effect means nothing.
    pub(super) blank: Fault,
    pub(super) counts: Counts,
}

/// A name that a trouble can find again: itself, or a glob and its place among the matches.
type Handle = (String, Option<u32>);

impl Target {
    pub(super) const fn request(&self) -> Request {
        self.blank.request
    }
}

impl Subject {
    /// What a trouble is aimed at. InitProducerId and EndTxn name nothing.
    pub fn of(fault: &Fault) -> Option<Self> {
        let test = fault.test.clone().filter(|_| fault.which.is_some());
        Some(Self { test, is_group: fault.group.is_some(), name: fault.subject()? })
    }
}

impl Survey {
    /// Of the reports of two runs. What differs between them is random: names, and how records fall into batches.
    pub fn of(first: &[Report], second: &[Report]) -> Self {
        let mut survey = Self::default();
        let (first_scopes, second_scopes) = (scopes(first), scopes(second));
        for (test, all) in &first_scopes {
            let mut targets = SortedMap::<Fault, Counts>::new();
            for (index, scope) in all.iter().enumerate() {
                let twin = second_scopes.get(test).and_then(|all| all.get(index)).unwrap_or(scope);
                for Target { blank, counts } in targets_of(scope, twin) {
                    let known = targets.entry(Fault { test: test.map(str::to_owned), ..blank }).or_default();
                    // Several clusters of one test get the same troubles, so the busiest one decides.
                    if counts.all > known.all {
                        *known = counts;
                    }
                }
            }
            targets.retain(|blank, counts| counts.all > 0 && !super::choices::of(blank.request).is_empty());
            if targets.is_empty() {
                survey.tests_without_requests += usize::from(test.is_some_and(|test| test != BETWEEN_TESTS));
            } else {
                let targets = targets.into_iter().map(|(blank, counts)| Target { blank, counts });
                survey.tests.insert(test.map(str::to_owned), targets.collect());
            }
        }
        survey.have_tests_overlapped = first.iter().any(|it| it.usage.have_tests_overlapped);
        survey.is_incomplete = first.iter().any(|it| it.usage.is_incomplete);
        survey.needs_all_nodes = first.iter().any(|it| it.usage.needs_all_nodes);
        survey.forget_name_of_only_test();
        survey
    }

    /// Whether seeds leave out faults that some client does not survive.
    pub fn has_client_limits(&self) -> bool {
        let is_limited =
            |target: &Target| super::choices::of(target.request()).iter().any(|it| it.exceeds_limits(target));
        self.needs_all_nodes || self.targets().any(is_limited)
    }

    /// Lets seeds draw those faults, too.
    pub fn forget_client_limits(&mut self) {
        self.needs_all_nodes = false;
        self.tests.values_mut().flatten().for_each(|target| target.counts.libraries.clear());
    }

    /// Whether members fetch records, and no commit follows that a fault could hit.
    pub fn lacks_commits(&self) -> bool {
        let is_commit =
            |it: &Target| matches!(it.request(), Request::OffsetCommit | Request::TxnOffsetCommit);
        self.targets().any(|it| it.request() == Request::Fetch && it.counts.has_member)
            && !self.targets().any(is_commit)
    }

    /// Whether no seed can draw anything.
    pub fn is_empty(&self) -> bool {
        self.tests.is_empty()
    }

    /// The tests that can meet a trouble. There are none if the run is not divided into tests, or has only one.
    pub fn tests(&self) -> impl Iterator<Item = &str> {
        self.tests.keys().flatten().map(String::as_str).filter(|test| *test != BETWEEN_TESTS)
    }

    /// The topics and groups that can meet a trouble. One may come several times.
    pub fn subjects(&self) -> impl Iterator<Item = Subject> {
        self.targets().filter_map(|target| Subject::of(&target.blank))
    }

    /// Whether a service that was handed over has sent a request.
    pub fn has_service(&self) -> bool {
        self.targets().any(|target| target.counts.of_services > 0)
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = &Target> {
        self.tests.values().flatten()
    }

    /// A replay file that names no test still works after the test is renamed.
    fn forget_name_of_only_test(&mut self) {
        if self.tests.len() == 1
            && let Some((_, mut targets)) = self.tests.pop_first()
        {
            targets.iter_mut().for_each(|target| target.blank.test = None);
            self.tests.insert(None, targets);
        }
    }
}

/// The scopes of each test, one for each cluster that it has used.
fn scopes(reports: &[Report]) -> SortedMap<Option<&str>, Vec<&Scope>> {
    let mut all = SortedMap::<_, Vec<_>>::new();
    for Usage { whole, tests, have_tests_overlapped, .. } in reports.iter().map(|report| &report.usage) {
        let has_tests = tests.keys().any(|test| test != BETWEEN_TESTS);
        if has_tests && !have_tests_overlapped {
            tests.iter().for_each(|(test, scope)| all.entry(Some(test.as_str())).or_default().push(scope));
        } else {
            all.entry(None).or_default().push(whole);
        }
    }
    all
}

fn targets_of(scope: &Scope, twin: &Scope) -> Vec<Target> {
    let mut targets = Vec::new();
    let mut add = |requests: &Requests, twins: Option<&Requests>, aim: &dyn Fn(Request) -> Fault| {
        for (request, counts) in requests {
            let counts = in_both(counts, twins.and_then(|it| it.get(request)));
            targets.push(Target { blank: aim(*request), counts });
        }
    };
    let blank = |request| Fault::new(request, FaultEffect::Refuse);
    for ((name, which), requests, twins) in named(&scope.topics, &twin.topics) {
        add(requests, twins, &|request| Fault { topic: Some(name.clone()), which, ..blank(request) });
    }
    for ((name, which), requests, twins) in named(&scope.groups, &twin.groups) {
        add(requests, twins, &|request| Fault { group: Some(name.clone()), which, ..blank(request) });
    }
    add(&scope.producers, Some(&twin.producers), &blank);
    targets
}

/// Each name's handle and requests, and those of the name that has its place in the other run.
fn named<'a>(names: &'a Names, twins: &'a Names) -> Vec<(Handle, &'a Requests, Option<&'a Requests>)> {
    let mut random_twins = twins.order.iter().filter(|twin| !names.requests.contains_key(*twin));
    // The names that match each glob, in their order.
    let mut matching = SortedMap::<String, SortedMap<&str, u32>>::new();
    let mut all = Vec::new();
    for name in &names.order {
        let Some(requests) = names.requests.get(name) else { continue };
        if let Some(same) = twins.requests.get(name) {
            all.push(((name.clone(), None), requests, Some(same)));
            continue;
        }
        let twin = random_twins.next();
        let glob = twin.map_or_else(|| pattern(name), |twin| glob_of(name, twin));
        let places = matching.entry(glob.clone()).or_insert_with(|| {
            names.order.iter().map(String::as_str).filter(|name| matches(&glob, name)).zip(1..).collect()
        });
        let which = places.get(name.as_str()).copied().filter(|_| glob != *name);
        all.push(((glob, which), requests, twin.and_then(|twin| twins.requests.get(twin))));
    }
    all
}

/// The requests that both runs have sent, so that a trouble's `nth` is likely to come in a third run.
fn in_both(counts: &Counts, twin: Option<&Counts>) -> Counts {
    let Some(twin) = twin else { return counts.clone() };
    let result = |(client, results): (&String, &Option<u32>)| match twin.results.get(client) {
        Some(other) => (client.clone(), (*results).min(*other)),
        None => (pattern(client), *results),
    };
    Counts {
        all: counts.all.min(twin.all),
        of_services: counts.of_services.min(twin.of_services),
        results: counts.results.iter().map(result).collect(),
        ..counts.clone()
    }
}
