//! Summarizes a command's requests without faults, by names and counts that also apply to its next run.

use super::Report;
use crate::faults::fault::BETWEEN_TESTS;
use crate::faults::names::{glob_of, matches, pattern};
use crate::faults::usage::{CountsByRequest, NamedRequests, RequestCounts, ScopeUsage, Usage};
use crate::{Fault, FaultEffect, Request};
use highwater_core::sorted::{SortedMap, SortedSet};

const NO_NON_RETRIABLE_REFUSALS: &str = "seeds omit non-retriable refusals, because within a single test, \
    no targeted producer starts writing after a group's fetch from another topic; \
    to try one, --replay a refusal with error = \"UNKNOWN_SERVER_ERROR\"";

/// The requests that faults can hit.
#[derive(Debug, Default)]
pub struct Survey {
    /// The targets by test name. The key is `None` if the run is not divided into tests.
    pub(super) tests: SortedMap<Option<String>, Vec<Target>>,
    /// The number of tests that sent no request that a fault can hit.
    pub tests_without_requests: usize,
    /// Tests have shared a cluster at the same time, so they count as one.
    pub have_tests_overlapped: bool,
    /// The run has more tests, topics or groups than a cluster counts.
    pub is_incomplete: bool,
    /// See [`Usage::needs_all_nodes`].
    pub(super) needs_all_nodes: bool,
    /// The names of [`Usage::limited_libraries`].
    limited_libraries: SortedSet<&'static str>,
}

/// A topic or a group, as a fault names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// The test that uses it, if its name changes from run to run.
    pub test: Option<String>,
    /// Whether this is a group, as opposed to a topic.
    pub is_group: bool,
    /// The display name.
    pub name: String,
}

/// The requests of one kind to one topic or group.
#[derive(Debug)]
pub(super) struct Target {
    /// A fault that selects these requests. Its effect is a placeholder.
    pub(super) template: Fault,
    pub(super) counts: RequestCounts,
}

/// Identifies a topic or group across runs: by its name, or by a glob and its position among the matches.
type StableName = (String, Option<u32>);

impl Target {
    pub(super) const fn request(&self) -> Request {
        self.template.request
    }
}

impl Subject {
    /// Returns the topic or group that `fault` selects. InitProducerId and EndTxn have neither.
    pub fn of(fault: &Fault) -> Option<Self> {
        let test = fault.which.and(fault.test.clone());
        Some(Self { test, is_group: fault.group.is_some(), name: fault.subject()? })
    }
}

impl Survey {
    /// Builds a survey from the reports of two runs. Differences between them, in names and batching, count as
    /// random.
    pub fn of(first: &[Report], second: &[Report]) -> Self {
        let mut survey = Self::default();
        let first_scopes = scopes(first);
        let second_scopes = scopes(second);
        for (test, all) in &first_scopes {
            let mut targets = SortedMap::<Fault, RequestCounts>::new();
            for (index, scope) in all.iter().enumerate() {
                let counterpart = second_scopes.get(test).and_then(|all| all.get(index)).unwrap_or(scope);
                for Target { template, counts } in targets_of(scope, counterpart) {
                    let known =
                        targets.entry(Fault { test: test.map(str::to_owned), ..template }).or_default();
                    // All clusters of one test get the same faults, so the busiest one decides.
                    if counts.all > known.all {
                        *known = counts;
                    }
                }
            }
            targets.retain(|template, counts| {
                counts.all > 0 && !super::choices::of(template.request).is_empty()
            });
            if targets.is_empty() {
                survey.tests_without_requests += usize::from(test.is_some_and(|test| test != BETWEEN_TESTS));
            } else {
                let targets = targets.into_iter().map(|(template, counts)| Target { template, counts });
                survey.tests.insert(test.map(str::to_owned), targets.collect());
            }
        }
        survey.have_tests_overlapped =
            first.iter().any(|it| it.usage.have_tests_overlapped && it.usage.has_requests());
        survey.is_incomplete = first.iter().any(|it| it.usage.is_incomplete);
        survey.needs_all_nodes = first.iter().any(|it| it.usage.needs_all_nodes);
        let libraries = first.iter().flat_map(|report| report.usage.limited_libraries.iter());
        survey.limited_libraries = libraries.filter_map(|library| library.name()).collect();
        survey.forget_name_of_only_test();
        survey
    }

    /// Describes each kind of fault that seeds omit for this command, and how to get it.
    pub fn omissions(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.has_client_limits() {
            let names = Vec::from_iter(self.limited_libraries.iter().copied()).join(" and ");
            // Clusters of release 0.1.5 do not report the names.
            let evidence =
                if names.is_empty() { names } else { format!(" (requests look like those of {names})") };
            notes.push(format!(
                "seeds omit faults that a client library of this run does not survive{evidence}; \
                 --beyond-client-limits adds them"
            ));
        }
        let has_writes = self.targets().any(|target| target.request() == Request::Produce);
        if has_writes && !self.targets().any(|target| target.counts.has_output_writes()) {
            notes.push(NO_NON_RETRIABLE_REFUSALS.to_owned());
        }
        notes
    }

    /// Whether seeds leave out faults that some client does not survive.
    fn has_client_limits(&self) -> bool {
        let is_limited =
            |target: &Target| super::choices::of(target.request()).iter().any(|it| it.exceeds_limits(target));
        self.needs_all_nodes || self.targets().any(is_limited)
    }

    /// Allows seeds to draw faults that exceed a client library's limits.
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

    /// The tests that faults can hit. Empty if the run is not divided into tests, or has only one.
    pub fn tests(&self) -> impl Iterator<Item = &str> {
        self.tests.keys().flatten().map(String::as_str).filter(|test| *test != BETWEEN_TESTS)
    }

    /// The topics and groups that faults can hit, possibly with duplicates.
    pub fn subjects(&self) -> impl Iterator<Item = Subject> {
        self.targets().filter_map(|target| Subject::of(&target.template))
    }

    /// Whether a registered service has sent a request.
    pub fn has_service(&self) -> bool {
        self.targets().any(|target| target.counts.from_services > 0)
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = &Target> {
        self.tests.values().flatten()
    }

    /// A replay file that names no test still works after the test is renamed.
    fn forget_name_of_only_test(&mut self) {
        if self.tests.len() == 1
            && let Some((_, mut targets)) = self.tests.pop_first()
        {
            targets.iter_mut().for_each(|target| target.template.test = None);
            self.tests.insert(None, targets);
        }
    }
}

/// The scopes of each test, one for each cluster that it has used.
fn scopes(reports: &[Report]) -> SortedMap<Option<&str>, Vec<&ScopeUsage>> {
    let mut all = SortedMap::<_, Vec<_>>::new();
    for Usage { run, tests, have_tests_overlapped, .. } in reports.iter().map(|report| &report.usage) {
        let has_tests = tests.keys().any(|test| test != BETWEEN_TESTS);
        if has_tests && !have_tests_overlapped {
            tests.iter().for_each(|(test, scope)| all.entry(Some(test.as_str())).or_default().push(scope));
        } else {
            all.entry(None).or_default().push(run);
        }
    }
    all
}

fn targets_of(scope: &ScopeUsage, counterpart: &ScopeUsage) -> Vec<Target> {
    let mut targets = Vec::new();
    let mut add = |requests: &CountsByRequest,
                   counterparts: Option<&CountsByRequest>,
                   build_fault: &dyn Fn(Request) -> Fault| {
        for (request, counts) in requests {
            let counts = common_counts(counts, counterparts.and_then(|it| it.get(request)));
            targets.push(Target { template: build_fault(*request), counts });
        }
    };
    let template = |request| Fault::new(request, FaultEffect::Refuse);
    for ((name, which), requests, counterparts) in named(&scope.topics, &counterpart.topics) {
        add(requests, counterparts, &|request| Fault {
            topic: Some(name.clone()),
            which,
            ..template(request)
        });
    }
    for ((name, which), requests, counterparts) in named(&scope.groups, &counterpart.groups) {
        add(requests, counterparts, &|request| Fault {
            group: Some(name.clone()),
            which,
            ..template(request)
        });
    }
    add(&scope.producers, Some(&counterpart.producers), &template);
    targets
}

/// Returns each name's stable form, its requests, and the requests of its counterpart in the other run.
fn named<'a>(
    names: &'a NamedRequests,
    counterparts: &'a NamedRequests,
) -> Vec<(StableName, &'a CountsByRequest, Option<&'a CountsByRequest>)> {
    let mut random_counterparts =
        counterparts.order.iter().filter(|counterpart| !names.requests.contains_key(*counterpart));
    // The names that match each glob, in their order.
    let mut matching = SortedMap::<String, SortedMap<&str, u32>>::new();
    let mut all = Vec::new();
    for name in &names.order {
        let Some(requests) = names.requests.get(name) else { continue };
        if let Some(same) = counterparts.requests.get(name) {
            all.push(((name.clone(), None), requests, Some(same)));
            continue;
        }
        let counterpart = random_counterparts.next();
        let glob = counterpart.map_or_else(|| pattern(name), |counterpart| glob_of(name, counterpart));
        let positions = matching.entry(glob.clone()).or_insert_with(|| {
            names.order.iter().map(String::as_str).filter(|name| matches(&glob, name)).zip(1..).collect()
        });
        let which = if glob == *name { None } else { positions.get(name.as_str()).copied() };
        all.push((
            (glob, which),
            requests,
            counterpart.and_then(|counterpart| counterparts.requests.get(counterpart)),
        ));
    }
    all
}

/// Counts the requests that both runs sent, so that a third run is likely to reach a fault's `nth`.
fn common_counts(counts: &RequestCounts, counterpart: Option<&RequestCounts>) -> RequestCounts {
    let Some(counterpart) = counterpart else { return counts.clone() };
    let result =
        |(client, output_writes): (&String, &Option<u32>)| match counterpart.output_writes.get(client) {
            Some(other) => (client.clone(), (*output_writes).min(*other)),
            None => (pattern(client), *output_writes),
        };
    RequestCounts {
        all: counts.all.min(counterpart.all),
        from_services: counts.from_services.min(counterpart.from_services),
        output_writes: counts.output_writes.iter().map(result).collect(),
        ..counts.clone()
    }
}
