//! Combines the injectors of the faults that need a full node's files or shell. Each has its own random
//! generator, so it does not shift the other faults of a seed.

use super::SimCluster;
use super::late_requests::LateRequestInjector;
use super::offline_disks::OfflineDiskInjector;
use super::plan::{ClusterPlan, RunPart};
use super::settings::SettingsInjector;
use crate::shared::rng::Rng;
use crate::whole::client_host::ClientHost;
use crate::whole::workload::RunningWorkload;
use madsim::task::JoinHandle;

const OFFLINE_DISK_SALT: u64 = 0x4f46_464c_494e_4500;
const SETTINGS_SALT: u64 = 0x5345_5454_494e_4753;
const LATE_REQUEST_SALT: u64 = 0x4c41_5445_0000_0000;

/// The request to start a node that a fault has stopped.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScheduledStart {
    pub(super) at_ms: u64,
    pub(super) index: usize,
}

/// Injects one run's changes to disks and settings, and its late requests. The default value injects none.
#[derive(Debug, Default)]
pub(super) struct OperatorFaultInjector {
    disks: Option<OfflineDiskInjector>,
    settings: Option<SettingsInjector>,
    late_requests: Option<LateRequestInjector>,
}

impl OperatorFaultInjector {
    /// Creates the injector for the scripted faults of `plan`, or else for the faults that its seed draws.
    pub(super) fn for_plan(plan: &ClusterPlan) -> Self {
        let rng = |salt| Rng::new(plan.seed ^ salt);
        if plan.faults.is_some() {
            let faults = &plan.operator_faults;
            return Self {
                disks: Some(OfflineDiskInjector::scripted(rng(OFFLINE_DISK_SALT), &faults.disks)),
                settings: Some(SettingsInjector::scripted(rng(SETTINGS_SALT), &faults.settings)),
                late_requests: Some(LateRequestInjector::scripted(
                    rng(LATE_REQUEST_SALT),
                    &faults.late_requests,
                )),
            };
        }
        let rng_if_enabled =
            |part, salt| (plan.has_operator_faults && plan.is_enabled(part)).then(|| rng(salt));
        Self {
            disks: rng_if_enabled(RunPart::OfflineDisks, OFFLINE_DISK_SALT)
                .and_then(OfflineDiskInjector::random),
            settings: rng_if_enabled(RunPart::Settings, SETTINGS_SALT).map(SettingsInjector::random),
            late_requests: rng_if_enabled(RunPart::LateRequests, LATE_REQUEST_SALT)
                .and_then(LateRequestInjector::random),
        }
    }

    /// Edits the nodes' configuration files before their first start.
    pub(super) fn prepare(&mut self, cluster: &mut SimCluster) {
        if let Some(settings) = &mut self.settings {
            settings.prepare(cluster);
        }
    }

    /// Starts the client that sends the late requests.
    pub(super) fn start_clients(
        &mut self,
        cluster: &SimCluster,
        clients: &ClientHost,
        workload: &mut RunningWorkload,
    ) {
        if let Some(late_requests) = &mut self.late_requests {
            late_requests.start_client(&cluster.world, clients, workload);
        }
    }

    /// If the run upgrades its metadata, takes the new cluster to the older level at which the workload starts.
    /// Returns the task that completes the upgrade later.
    pub(super) async fn start_upgrade(
        &mut self,
        cluster: &mut SimCluster,
        clients: &ClientHost,
    ) -> Option<JoinHandle<()>> {
        self.settings.as_mut()?.start_upgrade(cluster, clients).await
    }

    /// Removes the faults that cost a node its vote from the random selection.
    pub(super) fn exclude_voter_losses(&mut self) {
        if let Some(disks) = &mut self.disks {
            disks.exclude_metadata_damage();
        }
    }

    /// Injects the scenario's faults that are due.
    pub(super) async fn inject_planned(&mut self, cluster: &mut SimCluster, now_ms: u64) {
        if let Some(disks) = &mut self.disks {
            disks.inject_planned(cluster, now_ms).await;
        }
        if let Some(settings) = &mut self.settings {
            settings.inject_planned(cluster, now_ms).await;
        }
        if let Some(late_requests) = &mut self.late_requests {
            late_requests.inject_planned(now_ms);
        }
    }

    /// Injects the random faults that are due. Returns the starts of the nodes that they have stopped, which
    /// the caller must perform.
    pub(super) async fn inject_random(
        &mut self,
        cluster: &mut SimCluster,
        now_ms: u64,
    ) -> Vec<ScheduledStart> {
        let mut starts = Vec::new();
        if let Some(disks) = &mut self.disks {
            starts.extend(disks.inject_random(cluster, now_ms).await);
        }
        if let Some(settings) = &mut self.settings {
            starts.extend(settings.inject_random(cluster, now_ms).await);
        }
        if let Some(late_requests) = &mut self.late_requests {
            late_requests.inject_random(cluster, now_ms);
        }
        starts
    }
}
