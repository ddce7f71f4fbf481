//! The internal request and response types of the control API's `end-test`.

use crate::{Cluster, Fault, World};
use serde::{Deserialize, Serialize};

/// A fixture's notification that a test has ended.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EndTest {
    test: String,
    failed: Option<bool>,
    error: Option<String>,
}

/// The response to [`EndTest`].
#[derive(Debug, Serialize)]
pub struct TestEnded {
    /// The faults that the test set and that never fired.
    #[serde(rename = "unmet")]
    unfired: Vec<String>,
    replay_error: Option<String>,
    /// Set if the nodes did not recover from the test's faults.
    recovery_error: Option<String>,
}

impl Cluster {
    /// The asynchronous form of [`Cluster::end_test`], for the control API.
    #[doc(hidden)]
    pub async fn finish_test(&self, EndTest { test, failed, error }: EndTest) -> TestEnded {
        if let Some(error) = &error {
            self.record_error(&test, error);
        }
        let unfired = World::end_test(self, &test, failed.unwrap_or(error.is_some()));
        let recovery = self.recover().await;
        TestEnded {
            unfired: unfired.iter().map(Fault::to_string).collect(),
            replay_error: self.replay_error(),
            recovery_error: recovery.err().map(|error| error.0),
        }
    }
}
