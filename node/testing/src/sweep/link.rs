//! Between `highwater test` and the clusters that its command starts for itself. Each connects, gets a line with the run's
//! setup, and sends its report when it ends.

use crate::runner::{Hub, Line};
use crate::timeline::Details;
use crate::trouble::plan::Origin;
use crate::trouble::usage::Usage;
use crate::{Error, Fault, Options, Runner, Selector, Setup, Timeline, World};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Clusters of release 547a25a know only [`Runner::VARIABLE`], and could not read a [`Setup`].
const VARIABLE: &str = "HIGHWATER_TEST_COLLECTOR";

/// All that a cluster can tell about a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// What happened.
    pub timeline: Timeline,
    /// What the page needs besides.
    pub details: Details,
    /// The troubles of the run that happened.
    pub met: Vec<Fault>,
    /// The troubles that tests have set themselves, and that met no request.
    pub unmet: Vec<Fault>,
    /// The tests that have said that they failed.
    pub failed_tests: Vec<String>,
    pub(super) usage: Usage,
}

impl Report {
    /// What has happened in this cluster so far.
    pub fn of(world: &World) -> Self {
        let (timeline, met) = (world.timeline(), world.faults_met());
        let details = world.shared.journal.lock().details();
        let failed_tests = world.shared.failed_tests.lock().iter().cloned().collect();
        let plan = world.shared.plan.lock();
        Self {
            timeline,
            details,
            met,
            unmet: plan.unmet(Origin::is_test),
            failed_tests,
            usage: plan.usage.with_nodes(world.shared.machines.len()),
        }
    }

    /// Counts the tests that have begun and not ended as failed: the command has died or hung in them.
    pub fn fail_running_tests(&mut self) {
        self.failed_tests.extend(self.usage.running_tests().iter().cloned());
    }

    /// Whether a client has sent a request that can meet a trouble.
    pub fn has_requests(&self) -> bool {
        self.timeline.steps.iter().any(|step| step.request.is_some())
    }

    /// Whether a request has matched this selector of the run.
    pub fn has_match(&self, selector: &Selector) -> bool {
        self.usage.matched.contains(selector)
    }

    /// Of a cluster of release 547a25a.
    fn of_timeline(timeline: Timeline) -> Self {
        let met = timeline.troubles.iter().cloned().map(Fault::from).collect();
        Self {
            met,
            failed_tests: timeline.failed_test.iter().cloned().collect(),
            timeline,
            ..Self::default()
        }
    }
}

/// Hands out one run's setup, and collects the reports.
#[derive(Debug)]
pub struct Collector {
    hub: Hub,
    for_older_clusters: Runner,
}

impl Collector {
    /// Listens on free ports of 127.0.0.1. Clusters of release 547a25a get `older`.
    pub fn start(setup: &Setup, older: &Options) -> Result<Self, Error> {
        Ok(Self { hub: Hub::start(setup)?, for_older_clusters: Runner::start(older)? })
    }

    /// The variables through which clusters find it.
    pub const fn variables(&self) -> [(&'static str, SocketAddr); 2] {
        [(VARIABLE, self.hub.address), (Runner::VARIABLE, self.for_older_clusters.address())]
    }

    /// The reports of all clusters that have ended in order, and how many others there were.
    pub fn finish(self) -> (Vec<Report>, usize) {
        let (mut reports, lost) = self.hub.finish();
        reports.extend(self.for_older_clusters.finish().into_iter().map(Report::of_timeline));
        (reports, lost)
    }
}

/// A cluster's connection to whoever runs its test.
pub(crate) enum Link {
    Collector(Line),
    Runner(Line),
}

impl Link {
    /// Adds the run's setup to the test's own. None if nobody runs the test.
    pub(crate) fn open(own: &mut Setup) -> Result<Option<Self>, Error> {
        let (link, mut run) = if let Some((line, setup)) = Line::open::<Setup>(VARIABLE)? {
            (Self::Collector(line), setup)
        } else if let Some((line, options)) = Line::open::<Options>(Runner::VARIABLE)? {
            (Self::Runner(line), options.into())
        } else {
            return Ok(None);
        };
        run.settings.append(&mut own.settings);
        (own.nodes, own.settings) = (own.nodes.max(run.nodes), run.settings);
        own.first_node_id = own.first_node_id.or(run.first_node_id);
        own.spare.append(&mut run.spare);
        own.only.append(&mut run.only);
        if run.seed.is_some() || !run.troubles.is_empty() {
            (own.seed, own.troubles) = (run.seed, run.troubles);
        }
        Ok(Some(link))
    }

    pub(crate) fn send(self, report: &Report) {
        match self {
            Self::Collector(line) => line.send(report),
            Self::Runner(line) => line.send(&report.timeline),
        }
    }
}
