//! The start and end of tests on a shared cluster, and the cleanup of their faults.

use super::{World, wait_until};
use crate::faults::owners::Owners;
use crate::nodes::LogEnds;
use crate::timeline::TestOutcome;
use crate::{Error, Fault};
use highwater_core::sorted::SortedMap;
use std::sync::Arc;

const ERROR_CHARS_MAX: usize = 4000;

/// The per-test state of a cluster, apart from its faults.
#[derive(Default)]
pub(crate) struct TestRegistry {
    /// The result of each test's last attempt.
    pub(crate) results: SortedMap<String, TestResult>,
    /// The first error that each test has reported.
    pub(crate) errors: SortedMap<String, String>,
    /// The log end offsets at the start of each running test.
    start_offsets: SortedMap<String, Arc<LogEnds>>,
    /// The nodes that tests have killed or isolated, and not yet restored.
    pub(super) node_failures: SortedMap<NodeFailure, Owners>,
    /// The failures whose tests have ended. [`World::recover`] repairs them.
    pending_repairs: Vec<NodeFailure>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TestResult {
    Passed,
    Failed,
    #[cfg(not(madsim))]
    Skipped,
}

impl TestRegistry {
    /// Whether a test has killed this node, and has not restarted it.
    pub(crate) fn has_killed(&self, node: i32) -> bool {
        self.node_failures.contains_key(&NodeFailure::Killed(node))
    }
}

/// A failure that a test causes directly, with the id of the node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NodeFailure {
    Isolated(i32),
    Killed(i32),
}

impl World {
    /// Marks the start of a test. Sweeps then inject faults into each test, the timeline is divided into tests, and
    /// [`World::wait_for`] ignores earlier records.
    pub fn begin_test(&self, test: &str) {
        let mut log_ends = LogEnds::new();
        for (partition, end) in self.shared.machines.iter().flat_map(|machine| machine.log_ends()) {
            let highest = log_ends.entry(partition).or_insert(end);
            *highest = end.max(*highest);
        }
        // If an earlier attempt crashed before its end mark, its records must not satisfy this attempt.
        self.shared.tests.lock().start_offsets.insert(test.to_owned(), Arc::new(log_ends));
        self.shared.tests.lock().results.remove(test);
        let parent = self.shared.plan.lock().usage.parent_of(test).map(str::to_owned);
        self.shared.plan.lock().begin_test(test);
        self.shared.consumers.lock().begin_test();
        self.shared.journal.lock().begin_test(test, parent.as_deref());
    }

    /// Marks the end of a test, and ends its faults. Returns the faults that it set and that never fired.
    ///
    /// This method does not wait, so it leaves the nodes that the test killed or isolated to [`World::end_faults`].
    /// `Cluster::end_test` restores them itself.
    pub fn end_test(&self, test: &str, has_failed: bool) -> Vec<Fault> {
        self.end_test_as(test, if has_failed { TestResult::Failed } else { TestResult::Passed })
    }

    pub(crate) fn end_test_as(&self, test: &str, result: TestResult) -> Vec<Fault> {
        let unfired = self.shared.plan.lock().end_test(test);
        // A cluster can close, and end its test, before the test runner knows of a failure that was reported here.
        let has_failed = result == TestResult::Failed
            || self.shared.tests.lock().results.get(test) == Some(&TestResult::Failed);
        let outcome = if has_failed { TestOutcome::Failed } else { TestOutcome::Passed };
        self.shared.journal.lock().end_test(test, outcome);
        let mut tests = self.shared.tests.lock();
        if has_failed {
            tests.results.insert(test.to_owned(), TestResult::Failed);
        } else {
            tests.results.insert(test.to_owned(), result);
            tests.errors.remove(test);
        }
        tests.start_offsets.remove(test);
        let TestRegistry { node_failures, pending_repairs, .. } = &mut *tests;
        for (failure, owners) in node_failures.iter_mut() {
            if owners.release(test) {
                pending_repairs.push(*failure);
            }
        }
        unfired
    }

    /// Records a failed test's own error, for its timeline and for `highwater test`. Only its first error counts.
    pub fn record_error(&self, test: &str, error: &str) {
        if !error.trim().is_empty() {
            let error = error.chars().take(ERROR_CHARS_MAX).collect();
            self.shared.tests.lock().errors.entry(test.to_owned()).or_insert(error);
        }
    }

    /// Ends all faults, restores killed and isolated nodes, and waits until the cluster has recovered.
    ///
    /// Seeded and replayed faults stay suspended until the current test ends or, outside a test, until the next one
    /// begins. Faults that the test sets afterwards still fire.
    pub async fn end_faults(&self) -> Result<(), Error> {
        self.shared.plan.lock().end_all();
        self.shared.journal.lock().faults_ended();
        let failures = self.shared.tests.lock().node_failures.keys().copied().collect();
        self.shared.tests.lock().pending_repairs = failures;
        self.recover().await
    }

    /// Restores the nodes whose faults have ended, and waits until they serve again.
    pub(crate) async fn recover(&self) -> Result<(), Error> {
        let repairs = std::mem::take(&mut self.shared.tests.lock().pending_repairs);
        let is_restarting = || self.shared.plan.lock().is_restarting_node();
        if repairs.is_empty() && !is_restarting() {
            return Ok(());
        }
        for failure in repairs {
            self.repair(failure).await?;
        }
        wait_until("killed nodes have restarted", || !is_restarting()).await?;
        self.shared.wait_until_recovered().await
    }

    /// Returns the log end offsets at the start of `test` if it is running, or else of the newest running test.
    pub(crate) fn start_offsets(&self, test: Option<&str>) -> Arc<LogEnds> {
        let newest = self.shared.plan.lock().usage.current_test().to_owned();
        let tests = self.shared.tests.lock();
        let mut candidates = test.into_iter().chain([newest.as_str()]);
        candidates.find_map(|test| tests.start_offsets.get(test).cloned()).unwrap_or_default()
    }
}
