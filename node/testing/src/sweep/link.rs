//! Connects `highwater test` to the clusters that its command starts. Each cluster receives the run's setup, and
//! sends its report when it stops.

use crate::faults::armed::Origin;
use crate::faults::plan::{FaultHit, FaultPlan};
use crate::faults::selector::FaultFilter;
use crate::faults::usage::Usage;
use crate::runner::{ReportListener, RunnerConnection};
use crate::setup::ReplayPath;
use crate::timeline::Details;
use crate::world::TestResult;
use crate::{Error, Fault, Options, Runner, Selector, Setup, Timeline, World};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Clusters of release 547a25a know only [`Runner::VARIABLE`], and could not read a [`Setup`].
const VARIABLE: &str = "HIGHWATER_TEST_COLLECTOR";

/// A cluster's results for one run. Cluster and runner may be of different releases, so the serialized names are fixed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The recorded events.
    pub timeline: Timeline,
    /// The observations for each test, and further data for the timeline's page.
    pub details: Details,
    /// The faults of the seed or the replay file that fired.
    #[serde(rename = "met")]
    pub fired: Vec<Fault>,
    /// The faults that never fired, of those that tests set themselves or that the cluster read from a replay file.
    #[serde(rename = "unmet")]
    pub unfired: Vec<Fault>,
    /// Every fault that fired, once for each test that was running.
    #[serde(default)]
    pub hits: Vec<FaultHit>,
    /// The tests whose last attempt failed.
    pub failed_tests: Vec<String>,
    /// The tests whose last attempt passed.
    #[serde(default)]
    pub passed_tests: Vec<String>,
    /// The tests that were skipped, or failed as expected.
    #[serde(default)]
    pub skipped_tests: Vec<String>,
    /// The tests that have begun and not ended.
    #[serde(default)]
    pub running_tests: Vec<String>,
    /// The first error that each test reported.
    #[serde(default)]
    pub errors: BTreeMap<String, String>,
    pub(super) usage: Usage,
}

impl Report {
    /// Takes a snapshot of the cluster's results so far.
    pub fn of(world: &World) -> Self {
        let (timeline, details) = world.snapshot();
        let plan = world.shared.plan.lock();
        let tests = world.shared.tests.lock();
        let tests_with = |expected: TestResult| {
            let matching = tests.results.iter().filter(|(_, result)| **result == expected);
            matching.map(|(test, _)| test.clone()).collect()
        };
        Self {
            timeline,
            details,
            fired: plan.fired.clone(),
            unfired: [plan.unfired(Origin::is_test), plan.unfired_of_replay()].concat(),
            hits: plan.hits.clone(),
            failed_tests: tests_with(TestResult::Failed),
            passed_tests: tests_with(TestResult::Passed),
            skipped_tests: tests_with(TestResult::Skipped),
            running_tests: plan.usage.running_tests().to_vec(),
            errors: tests.errors.clone().into_iter().collect(),
            usage: plan.usage.with_nodes(world.shared.machines.len()),
        }
    }

    /// Counts the tests that have begun and not ended as failed: the command has died or hung in them.
    pub fn fail_running_tests(&mut self) {
        self.failed_tests.extend(self.running_tests.iter().cloned());
    }

    /// Whether passing tests report their results here. Rust's implicit tests and older fixtures report only failures.
    pub fn has_marks(&self) -> bool {
        self.details.test_names().any(|test| Some(test) != self.usage.implicit_test.as_deref())
    }

    /// Whether a client has sent a request that the timeline records.
    pub fn has_requests(&self) -> bool {
        self.timeline.steps.iter().any(|step| step.request.is_some())
    }

    /// Whether a request has matched this selector of the run.
    pub fn has_match(&self, selector: &Selector) -> bool {
        self.usage.matched.contains(selector)
    }

    /// Converts the timeline that a cluster of release 547a25a sends.
    fn of_timeline(timeline: Timeline) -> Self {
        let fired = timeline.troubles.iter().cloned().map(Fault::from).collect();
        Self {
            fired,
            failed_tests: timeline.failed_test.iter().cloned().collect(),
            timeline,
            ..Self::default()
        }
    }
}

/// Whether one of a run's `planned` faults has affected the code under test, in any of its clusters.
pub fn has_exercised_faults(planned: &[Fault], reports: &[Report]) -> bool {
    reports.iter().any(|report| FaultPlan::is_exercised(planned, &report.fired, &report.usage))
}

/// Distributes one run's setup to its clusters, and collects their reports.
#[derive(Debug)]
pub struct Collector {
    listener: ReportListener,
    for_older_clusters: Runner,
}

impl Collector {
    /// Listens on free ports of 127.0.0.1. Clusters of release 547a25a get `older`.
    pub fn start(setup: &Setup, older: &Options) -> Result<Self, Error> {
        Ok(Self { listener: ReportListener::start(setup)?, for_older_clusters: Runner::start(older)? })
    }

    /// The variables through which clusters find it.
    pub const fn variables(&self) -> [(&'static str, SocketAddr); 2] {
        [(VARIABLE, self.listener.address), (Runner::VARIABLE, self.for_older_clusters.address())]
    }

    /// Returns the reports of all clusters that shut down cleanly, and the number of other clusters.
    pub fn finish(self) -> (Vec<Report>, usize) {
        let (mut reports, lost) = self.listener.finish();
        reports.extend(self.for_older_clusters.finish().into_iter().map(Report::of_timeline));
        (reports, lost)
    }
}

/// A cluster's connection to the test runner.
pub(crate) enum Link {
    Collector(RunnerConnection),
    Runner(RunnerConnection),
}

impl Link {
    /// Merges the run's setup into the test's own. Returns `None` if the test has no runner.
    pub(crate) fn open(own: &mut Setup) -> Result<Option<Self>, Error> {
        let (link, mut run) = if let Some((line, setup)) = RunnerConnection::open::<Setup>(VARIABLE)? {
            (Self::Collector(line), setup)
        } else if let Some((line, options)) = RunnerConnection::open::<Options>(Runner::VARIABLE)? {
            (Self::Runner(line), options.into())
        } else {
            return Ok(None);
        };
        let has_run_faults = run.has_faults();
        run.settings.append(&mut own.settings);
        own.nodes = own.nodes.max(run.nodes);
        own.settings = run.settings;
        own.first_node_id = own.first_node_id.or(run.first_node_id);
        if own.has_faults() && !has_run_faults {
            own.survey_filter = FaultFilter { spare: run.spare, only: run.only };
        } else {
            own.spare.append(&mut run.spare);
            own.only.append(&mut run.only);
        }
        if has_run_faults {
            own.seed = run.seed;
            own.troubles = run.troubles;
            own.replay_path = ReplayPath::default();
        }
        Ok(Some(link))
    }

    /// See [`RunnerConnection::announce_report`].
    pub(crate) fn announce_report(&self) {
        let (Self::Collector(connection) | Self::Runner(connection)) = self;
        connection.announce_report();
    }

    pub(crate) fn send(self, report: &Report) {
        match self {
            Self::Collector(line) => line.send(report),
            Self::Runner(line) => line.send(&report.timeline),
        }
    }
}
