//! Kills nodes of a healthy cluster, to check the predictions of the health assessment (O112).

use super::SimCluster;
use crate::shared::check::survival::{
    CHECK_INTERVAL_MS, CHECKS_MAX, SurvivalPrediction, can_commit, count_stopped, find_unexplained_risk,
};
use crate::shared::rng::Rng;
use crate::whole::machine::{CrashKind, SimMachine};
use highwater_core::health::Assessment;
use highwater_core::ids::BrokerId;

impl SimCluster {
    /// Kills nodes for as long as the active controller predicts that the quorum survives, and then restarts them.
    pub(super) async fn audit_survival(&mut self, rng: &mut Rng) -> Option<()> {
        let running = self.active_machines();
        let mut killed = Vec::new();
        while let Some(assessment) = self.machines.iter().find_map(|machine| machine.node()?.assess_risks()) {
            self.expect_risks_explained(&assessment)?;
            let index = *rng.pick(&self.active_machines());
            let victim = BrokerId(self.machines[index].id());
            let Some(prediction) = SurvivalPrediction::new(&assessment, victim) else { break };
            self.world.record_key_event(format_args!("checking {prediction:?}"));
            self.crash(index, CrashKind::Kill);
            killed.push(victim);
            self.await_prediction(&prediction, &killed).await?;
        }
        for index in running {
            self.start(index).await;
        }
        self.await_health().await;
        Some(())
    }

    pub(super) fn expect_risks_explained(&self, assessment: &Assessment) -> Option<()> {
        let unexplained = find_unexplained_risk(assessment);
        self.require("O112", unexplained.is_none(), format_args!("the texts do not explain {unexplained:?}"))
    }

    /// Counts the partitions that accept no writes without the `killed` nodes. Returns `None` without a controller.
    pub(super) fn count_stopped_partitions(&self, killed: &[BrokerId]) -> Option<usize> {
        let nodes = || self.machines.iter().filter_map(SimMachine::node);
        let image = nodes().find(|node| node.controller().is_active())?.image();
        let replicas = nodes().flat_map(|node| node.partition_table().all());
        let writable = replicas
            .filter(|partition| partition.inspect(|replica, _| can_commit(replica, killed)).unwrap_or(false));
        Some(count_stopped(&image, writable.count()))
    }

    /// Runs the cluster until the prediction holds. Returns `None` after a violation.
    async fn await_prediction(&mut self, prediction: &SurvivalPrediction, killed: &[BrokerId]) -> Option<()> {
        let mut violation = None;
        for _ in 0..CHECKS_MAX {
            self.run_for(CHECK_INTERVAL_MS).await;
            if self.world.is_stopping() {
                return None;
            }
            violation = prediction.violation(self.count_stopped_partitions(killed));
            if violation.is_none() {
                return Some(());
            }
        }
        self.world.history().report_violation("O112", violation?);
        None
    }
}
