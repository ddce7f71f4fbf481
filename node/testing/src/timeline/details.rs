//! What the page shows beside a [`Timeline`](super::Timeline), whose fields are fixed since the first release.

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
}
