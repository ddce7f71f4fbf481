//! Faults that give the nodes different configuration files, or start a cluster at an older metadata level.
//!
//! - [`catalog`] lists the settings on which the nodes must agree, with a fault and an observer for each.
//! - [`rolling`] draws the changes of the files. One node always keeps safe values, so no other oracle is weakened.
//! - [`model`] computes the values that must apply. [`oracle`] compares the nodes with it throughout the run, and
//!   [`audit`] compares what clients and operators see afterwards (O94).
//! - [`ending`] completes a change to weaker values in the idle cluster.
//! - [`upgrade`] takes a cluster through the metadata levels (O95).

mod audit;
mod catalog;
mod ending;
mod model;
mod oracle;
mod rolling;
mod upgrade;

pub(super) use oracle::SettingsOracle;

use super::SimCluster;
use super::operator_faults::ScheduledStart;
use crate::shared::rng::Rng;
use crate::shared::scenario::{SettingFault, SettingFaultKind};
use crate::whole::client_host::ClientHost;
use crate::whole::workload::acl_clients::{ALLOW_UNPROTECTED, AUTHORIZER};
use highwater_core::config::ConfigMap;
use madsim::task::JoinHandle;
use rolling::RollingChanges;
use std::ops::Range;
use std::time::Duration;
use upgrade::MetadataUpgrade;

/// The probability, in thousandths, that the nodes' files differ in a run whose plan allows that.
const ROLLING_PERMILLE: u32 = 330;

/// The probability, in thousandths, that such a run starts at an older metadata level.
const UPGRADE_PERMILLE: u32 = 150;

/// The probability, in thousandths, that such a run lets everyone use the resources that have no ACLs.
const ALLOW_UNPROTECTED_PERMILLE: u32 = 300;

/// The pause, in milliseconds, after a scenario has restarted a node with a new file.
const RESTART_PAUSE_MS: u64 = 200;

/// How long a healthy cluster may take to complete a step of an operator.
const STEP_TIMEOUT_MS: u64 = 60_000;

/// Injects one run's changes of files and of the metadata level. It has its own random generator, so it does not
/// shift other faults.
#[derive(Debug)]
pub(super) struct SettingsInjector {
    rng: Rng,
    /// The scenario's changes of files that have not been injected yet.
    planned: Vec<SettingFault>,
    rolling: Option<RollingChanges>,
    upgrade: Option<MetadataUpgrade>,
    /// Whether all nodes get `allow.everyone.if.no.acl.found=true`, if they have an authorizer.
    allows_unprotected: bool,
}

impl SettingsInjector {
    /// Creates an injector for exactly the faults that a scenario lists.
    pub(super) fn scripted(rng: Rng, faults: &[SettingFault]) -> Self {
        let (upgrades, planned): (Vec<_>, Vec<_>) =
            faults.iter().cloned().partition(|fault| fault.kind == SettingFaultKind::UpgradeMetadata);
        let upgrade = upgrades.first().map(MetadataUpgrade::scripted);
        Self { rng, planned, rolling: None, upgrade, allows_unprotected: false }
    }

    /// Creates an injector for the faults that `rng` draws, which may be none.
    pub(super) fn random(mut rng: Rng) -> Self {
        Self {
            planned: Vec::new(),
            rolling: rng.happens(ROLLING_PERMILLE).then(|| RollingChanges::new(rng.fork())),
            upgrade: rng.happens(UPGRADE_PERMILLE).then(|| MetadataUpgrade::random(&mut rng)),
            allows_unprotected: rng.happens(ALLOW_UNPROTECTED_PERMILLE),
            rng,
        }
    }

    /// Edits the nodes' files before their first start, and enables the oracle if the run needs it.
    pub(super) fn prepare(&mut self, cluster: &mut SimCluster) {
        if self.allows_unprotected && cluster.machines[0].config_file().contains_key(AUTHORIZER) {
            for machine in &mut cluster.machines {
                machine.edit_config_file(|file| write_entries(file, &[(ALLOW_UNPROTECTED, "true")]));
            }
        }
        if self.rolling.is_some() || self.upgrade.is_some() || !self.planned.is_empty() {
            cluster.enable_settings_oracle();
        }
        for fault in self.planned.extract_if(.., |fault| fault.kind == SettingFaultKind::InitialSettings) {
            for index in affected_machines(cluster, &fault) {
                cluster.machine(index).edit_config_file(|file| apply_fault(file, &fault));
            }
        }
        if let Some(rolling) = &mut self.rolling {
            rolling.prepare(cluster);
        }
        if let Some(upgrade) = &mut self.upgrade {
            upgrade.install_older_files(cluster, &mut self.rng);
        }
    }

    /// If the run upgrades its metadata, takes the new cluster to the older level at which the workload starts.
    /// Returns the task that completes the upgrade later.
    pub(super) async fn start_upgrade(
        &mut self,
        cluster: &mut SimCluster,
        clients: &ClientHost,
    ) -> Option<JoinHandle<()>> {
        self.upgrade.as_ref()?.start(cluster, clients, &mut self.rng).await
    }

    /// Injects the scenario's faults that are due, and triggers the upgrade if it is due.
    pub(super) async fn inject_planned(&mut self, cluster: &mut SimCluster, now_ms: u64) {
        if let Some(upgrade) = &self.upgrade {
            upgrade.trigger_if_due(now_ms);
        }
        let due: Vec<_> = self.planned.extract_if(.., |fault| fault.at_ms <= now_ms).collect();
        for fault in due {
            for index in affected_machines(cluster, &fault) {
                cluster.machine(index).edit_config_file(|file| apply_fault(file, &fault));
                if cluster.machines[index].node().is_some() {
                    cluster.stop(index).await;
                    cluster.start(index).await;
                    cluster.run_for(RESTART_PAUSE_MS).await;
                }
            }
        }
    }

    /// Takes the next step of a random rolling change if it is due. Returns the start of the node that it has
    /// stopped, which the caller must perform.
    pub(super) async fn inject_random(
        &mut self,
        cluster: &mut SimCluster,
        now_ms: u64,
    ) -> Vec<ScheduledStart> {
        let Some(rolling) = &mut self.rolling else { return Vec::new() };
        Vec::from_iter(rolling.step(cluster, now_ms).await)
    }
}

/// Returns the indexes of the machines whose files `fault` changes.
fn affected_machines(cluster: &SimCluster, fault: &SettingFault) -> Range<usize> {
    fault.node.map_or(0..cluster.len(), |node| node - 1..node)
}

fn apply_fault(file: &mut ConfigMap, fault: &SettingFault) {
    file.retain(|name, _| !fault.unset.contains(name));
    file.extend(fault.set.clone());
}

fn write_entries(file: &mut ConfigMap, entries: &[(&str, &str)]) {
    file.extend(entries.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
}

impl SimCluster {
    /// Runs a client of a healthy cluster to its end while polling the oracles. Reports L8 if it takes longer than
    /// `STEP_TIMEOUT_MS`.
    async fn run_operator<T: Send + 'static>(
        &mut self,
        clients: &ClientHost,
        operator: impl Future<Output = Option<T>> + Send + 'static,
    ) -> Option<T> {
        let limit = Duration::from_millis(STEP_TIMEOUT_MS);
        let outcome = self
            .await_task(clients.spawn(async move { tokio::time::timeout(limit, operator).await }))
            .await?;
        if outcome.is_err() {
            self.world
                .history()
                .report_violation("L8", "an operator's request gets no result within a minute");
        }
        outcome.ok()?
    }

    /// Lets the last step take effect, and then waits for `condition` for at most `STEP_TIMEOUT_MS`.
    async fn await_condition(
        &mut self,
        oracle: &'static str,
        expectation: &str,
        condition: impl Fn(&Self) -> bool,
    ) -> Option<()> {
        self.run_for(50).await;
        self.await_until(oracle, expectation, Duration::from_millis(STEP_TIMEOUT_MS), condition).await
    }

    fn require_no_violation(&self) -> Option<()> {
        self.world.history().violation.is_none().then_some(())
    }
}
