//! Kills nodes of a healthy cluster, to check the predictions of the health assessment (O112).

use super::SimCluster;
use crate::shared::check::survival::{CHECK_INTERVAL_MS, CHECKS_MAX, SurvivalPrediction, can_commit};
use crate::shared::rng::Rng;
use crate::whole::machine::{CrashKind, SimMachine};
use highwater_core::ids::BrokerId;

impl SimCluster {
    /// Kills nodes for as long as the active controller predicts that the quorum survives, and then restarts them.
    pub(super) async fn audit_survival(&mut self, rng: &mut Rng) -> Option<()> {
        let running = self.active_machines();
        let mut killed = Vec::new();
        while let Some(assessment) = self.machines.iter().find_map(|machine| machine.node()?.assess_risks()) {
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

    /// Runs the cluster until the prediction holds. Returns `None` after a violation.
    async fn await_prediction(&mut self, prediction: &SurvivalPrediction, killed: &[BrokerId]) -> Option<()> {
        let mut violation = None;
        for _ in 0..CHECKS_MAX {
            self.run_for(CHECK_INTERVAL_MS).await;
            if self.world.is_stopping() {
                return None;
            }
            let nodes = || self.machines.iter().filter_map(SimMachine::node);
            let partitions = nodes().flat_map(|node| node.partition_table().all());
            let writable = partitions.filter(|partition| {
                partition.inspect(|replica, _| can_commit(replica, killed)).unwrap_or(false)
            });
            let image = nodes().find(|node| node.controller().is_active()).map(|node| node.image());
            violation = prediction.violation(image.as_deref(), writable.count());
            if violation.is_none() {
                return Some(());
            }
        }
        self.world.history().report_violation("O112", violation?);
        None
    }
}
