//! What the page shows beside a [`Timeline`](super::Timeline), whose fields are fixed since the first release.

use super::{Diagnosis, Finding};
use serde::{Deserialize, Serialize};

/// What the top of the page says about a run.
#[derive(Clone, Debug, Default)]
pub struct Heading {
    /// The command that ran the tests.
    pub command: String,
    /// The seed that drew the troubles.
    pub seed: Option<u64>,
    /// How the command ended, such as `exit code 1`.
    pub end: Option<String>,
    /// The names of the tests that failed.
    pub failed_tests: Vec<String>,
    /// A sentence for each trouble that happened.
    pub troubles: Vec<String>,
    /// The command that repeats the run.
    pub replay_command: Option<String>,
}

/// What the page knows about a cluster beside its timeline.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// The steps that met an injected trouble, each with the trouble's sentence.
    pub(super) troubles: Vec<(usize, String)>,
    pub(super) clients: Vec<ClientDetails>,
    /// For each step that is a request, an index into `clients`.
    pub(super) client_of_step: Vec<Option<usize>>,
    /// In the order in which they began.
    pub(super) tests: Vec<TestDetails>,
    /// Those of failed tests come first.
    pub(super) diagnoses: Vec<Diagnosis>,
}

impl Details {
    /// Whether a finding can explain the failure of these tests. One from another test that has passed cannot.
    pub fn explains(&self, finding: &Finding, failed_tests: &[String]) -> bool {
        finding.steps.last().is_none_or(|step| self.is_near_failure(*step, failed_tests))
    }

    /// The likely cause of the failure of these tests, or of a run that names none.
    pub fn diagnosis(&self, failed_tests: &[String]) -> Option<&Diagnosis> {
        self.diagnoses.iter().find(|it| it.step.is_none_or(|step| self.is_near_failure(step, failed_tests)))
    }

    fn is_near_failure(&self, step: usize, failed_tests: &[String]) -> bool {
        let mut around = self.tests.iter().filter(|test| (test.first..test.end).contains(&step)).peekable();
        // A cluster that ends within its test does not learn of the failure.
        let may_have_failed =
            |test: &TestDetails| test.outcome != TestOutcome::Passed || failed_tests.contains(&test.name);
        failed_tests.is_empty() || around.peek().is_none() || around.any(may_have_failed)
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
    pub(super) outcome: TestOutcome,
    /// The number of its first step.
    pub(super) first: usize,
    /// The number of the step after its last one.
    pub(super) end: usize,
    pub(super) has_trouble: bool,
    /// How many of its steps are missing because the timeline was full.
    pub(super) steps_left_out: u64,
}

/// The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum TestOutcome {
    Failed,
    Unfinished,
    Passed,
}
