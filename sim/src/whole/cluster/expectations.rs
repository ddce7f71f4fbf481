//! The assertions and waits that the endings of a run share.

use super::SimCluster;
use highwater_core::health::FindingKind;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::Instant;

const POLL_INTERVAL_MS: u64 = 20;

impl SimCluster {
    /// Reports a violation of `oracle` unless `condition` holds. Returns `None` after any violation.
    pub(super) fn require(
        &self,
        oracle: &'static str,
        condition: bool,
        description: impl Display,
    ) -> Option<()> {
        let mut history = self.world.history();
        if !condition {
            history.report_violation(oracle, description);
        }
        history.violation.is_none().then_some(())
    }

    /// Whether the node at `index` runs, and has a finding of this kind about itself.
    pub(super) fn reports(&self, index: usize, kind: FindingKind) -> bool {
        self.machines[index].node().is_some_and(|node| {
            node.health_findings()
                .iter()
                .any(|finding| finding.node == node.id() && finding.kind == kind.name())
        })
    }

    /// Polls the oracles until `condition` holds. Reports a violation of `oracle` if that takes longer than
    /// `timeout`. Returns `None` if the run is stopping.
    pub(super) async fn await_until(
        &mut self,
        oracle: &'static str,
        expectation: &str,
        timeout: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> Option<()> {
        let deadline = Instant::now() + timeout;
        while !self.world.is_stopping() && !condition(self) {
            let is_in_time = Instant::now() < deadline;
            self.require(oracle, is_in_time, format_args!("not within {timeout:?}: {expectation}"))?;
            self.run_for(POLL_INTERVAL_MS).await;
        }
        (!self.world.is_stopping()).then_some(())
    }
}
