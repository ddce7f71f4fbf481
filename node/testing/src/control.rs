//! The internal interface behind the control API's test marks.

use crate::world::TestResult;
use crate::{Cluster, Fault};
use serde::{Deserialize, Serialize};

/// A fixture's notification that a test has ended.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EndTest {
    test: String,
    failed: Option<bool>,
    #[serde(default)]
    skipped: bool,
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
    /// Until [`Cluster::end_shared_setup`] or the end of `test`, new faults and node failures belong to no test.
    #[doc(hidden)]
    pub fn begin_shared_setup(&self, test: &str) {
        let mut plan = self.shared.plan.lock();
        if plan.usage.running_tests().iter().any(|running| running == test) {
            plan.tests_in_shared_setup.insert(test.to_owned());
        }
    }

    #[doc(hidden)]
    pub fn end_shared_setup(&self, test: &str) {
        self.shared.plan.lock().tests_in_shared_setup.remove(test);
    }

    /// The asynchronous form of [`Cluster::end_test`], for the control API.
    #[doc(hidden)]
    pub async fn finish_test(&self, EndTest { test, failed, skipped, error }: EndTest) -> TestEnded {
        if let Some(error) = &error {
            self.record_error(&test, error);
        }
        let result = if failed.unwrap_or(error.is_some()) {
            TestResult::Failed
        } else if skipped {
            TestResult::Skipped
        } else {
            TestResult::Passed
        };
        let unfired = self.end_test_as(&test, result);
        let recovery = self.recover().await;
        TestEnded {
            unfired: unfired.iter().map(Fault::to_string).collect(),
            replay_error: self.replay_error(),
            recovery_error: recovery.err().map(|error| error.0),
        }
    }
}
