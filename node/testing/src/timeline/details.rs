//! Data that supplements a [`Timeline`](super::Timeline), whose released fields cannot change.

use super::observations::{Observations, Observed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The summary of a run at the top of the HTML page.
#[derive(Clone, Debug, Default)]
pub struct Heading {
    /// The command that ran the tests.
    pub command: String,
    /// The seed that drew the faults.
    pub seed: Option<u64>,
    /// How the command ended, such as `exit code 1`.
    pub end: Option<String>,
    /// The names of the tests that failed.
    pub failed_tests: Vec<String>,
    /// A description of each fault that fired.
    pub faults: Vec<String>,
    /// A description of each fault that did not fire.
    pub unfired_faults: Vec<String>,
    /// An error of the run itself, such as a replay in which no fault fired.
    pub error: Option<String>,
    /// The command that repeats the run.
    pub replay_command: Option<String>,
    /// If this is empty, the page shows the observations of `failed_tests` without a comparison.
    pub failures: Vec<FailureSummary>,
}

/// The evidence about one failed test.
#[derive(Clone, Debug, Default)]
pub struct FailureSummary {
    /// `None` if the command failed without naming a test.
    pub test: Option<String>,
    /// The test's own error.
    pub error: Option<String>,
    /// How often the test failed with and without the faults.
    pub experiment: Option<String>,
    /// `None` if the test also fails without faults.
    pub observations: Option<Observations>,
}

/// A cluster's clients, tests, faults and observations.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// The number of each step that a fault hit, with the fault's description.
    #[serde(rename = "troubles")]
    pub(super) faults: Vec<(usize, String)>,
    /// The same faults as a [`Heading`] describes them: by `nth`, not by the request that they hit.
    #[serde(default)]
    pub(super) declared_faults: BTreeSet<String>,
    pub(super) clients: Vec<ClientDetails>,
    /// For each step that is a request, an index into `clients`.
    pub(super) client_of_step: Vec<Option<usize>>,
    /// Ordered by start time.
    pub(super) tests: Vec<TestDetails>,
    /// Covers the whole run.
    pub(super) observed: Option<Observed>,
}

impl Details {
    /// The tests that have begun on this cluster.
    pub fn test_names(&self) -> impl Iterator<Item = &str> {
        self.tests.iter().map(|test| test.name.as_str())
    }

    /// False for the report of a cluster of release 0.1.5 or earlier.
    pub const fn has_observations(&self) -> bool {
        self.observed.is_some()
    }

    /// Describes each fault that hit a request while this test ran. `None` if the cluster has no such test.
    pub fn faults_during(&self, test: &str) -> Option<Vec<String>> {
        let test = self.test(test)?;
        let mut descriptions = Vec::new();
        for (step, fault) in &self.faults {
            if (test.first..test.end).contains(step) && !descriptions.contains(fault) {
                descriptions.push(fault.clone());
            }
        }
        Some(descriptions)
    }

    /// If several tests share the name, returns the first with the worst outcome.
    pub(super) fn test(&self, name: &str) -> Option<&TestDetails> {
        let name = super::printable(name);
        self.tests.iter().filter(|test| test.name == name).min_by_key(|test| test.outcome)
    }
}

/// One producer or consumer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ClientDetails {
    /// The `client.id`, with a number if several clients have it.
    pub(super) name: String,
    /// Such as `producer` or `consumer in billing`.
    pub(super) role: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct TestDetails {
    pub(super) name: String,
    /// The index of the enclosing test.
    #[serde(skip)]
    pub(super) parent: Option<usize>,
    pub(super) outcome: TestOutcome,
    /// The number of its first step.
    pub(super) first: usize,
    /// The number of the step after its last one.
    pub(super) end: usize,
    #[serde(rename = "has_trouble")]
    pub(super) has_fault: bool,
    /// How many of its steps are missing because the timeline was full.
    pub(super) steps_left_out: u64,
    #[serde(default)]
    pub(super) observed: Observed,
}

/// Ordered from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TestOutcome {
    Failed,
    Unfinished,
    Passed,
}
