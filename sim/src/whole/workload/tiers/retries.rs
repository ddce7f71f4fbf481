//! Limits how often a client repeats a request that a working cluster must serve.

use crate::whole::client::SimClient;

/// The number of failed attempts, up to 100 ms apart, that count as a violation.
const FAILURES_MAX: usize = 400;

/// Counts the failed attempts of one step.
#[derive(Debug)]
pub(crate) struct Retries {
    /// The oracle that the step violates if it never succeeds.
    oracle: &'static str,
    failures: usize,
}

impl Retries {
    pub(crate) const fn new(oracle: &'static str) -> Self {
        Self { oracle, failures: 0 }
    }

    /// Counts a failure, and waits before the next attempt. Reports `problem` as a violation after
    /// `FAILURES_MAX` failures. Returns `None` if the run is stopping.
    pub(crate) async fn wait(&mut self, client: &mut SimClient, problem: &str) -> Option<()> {
        self.failures += 1;
        client.record(problem);
        if self.failures == FAILURES_MAX {
            client.world.history().report_violation(self.oracle, problem);
        }
        client.invalidate_routes();
        client.sleep_between(50, 100).await;
        (!client.world.is_stopping()).then_some(())
    }
}
