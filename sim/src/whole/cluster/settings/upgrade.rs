//! O95: takes a cluster from the oldest metadata level to the newest. The cluster must store and accept
//! nothing that needs a higher level than it has, and must never have a level that a registered broker lacks.
//!
//! This release always bootstraps at the newest level. The simulator therefore starts the nodes with files that use
//! no feature of a later level, and lowers the level of the empty cluster with a record. An operator then raises it
//! step by step, and restarts the nodes with their real files. The last step happens during the faults.

use super::super::{SimCluster, oracle_state};
use super::catalog::BACKUP;
use super::{STEP_TIMEOUT_MS, write_entries};
use crate::shared::rng::Rng;
use crate::shared::scenario::SettingFault;
use crate::whole::client::SimClient;
use crate::whole::client_host::ClientHost;
use crate::whole::machine::CrashKind;
use crate::whole::workload::tools::levels::{self, OLDEST_LEVEL};
use crate::whole::workload::tools::logins;
use highwater_core::config::ConfigMap;
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use highwater_core::ids::{BrokerEpoch, BrokerId};
use highwater_core::metadata::peer::{BrokerRejection, RegisterBroker};
use highwater_core::metadata::{
    BrokerRegistration, BrokerRegistrationAttempt, Controller, FORMAT_FEATURE, FORMAT_NEWEST, FeatureRange,
    MetadataImage, Plan, PlanContext, Record, StoreLease,
};
use highwater_core::security::first_users;
use madsim::task::JoinHandle;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The oldest level that supports all workloads, including tiered storage.
const WORKLOAD_LEVEL_MIN: i16 = 5;

/// The id under which a broker of an older release registers. No such node runs.
const OLDER_BROKER: BrokerId = BrokerId(99);

/// One run's upgrade of the metadata level.
#[derive(Debug)]
pub(super) struct MetadataUpgrade {
    /// The level at which the workload starts.
    level: i16,
    /// The time of the last step, in milliseconds since the start of fault injection.
    at_ms: u64,
    is_due: Arc<AtomicBool>,
    /// The file with which each node runs the workload.
    real_files: Vec<ConfigMap>,
}

impl MetadataUpgrade {
    fn new(level: i16, at_ms: u64) -> Self {
        assert!(
            (OLDEST_LEVEL..FORMAT_NEWEST).contains(&level),
            "`from_level` must be at least {OLDEST_LEVEL} and below {FORMAT_NEWEST}, but is {level}"
        );
        Self { level, at_ms, is_due: Arc::default(), real_files: Vec::new() }
    }

    pub(super) fn scripted(fault: &SettingFault) -> Self {
        Self::new(fault.from_level.unwrap_or(OLDEST_LEVEL), fault.at_ms)
    }

    pub(super) fn random(rng: &mut Rng) -> Self {
        Self::new(rng.within(WORKLOAD_LEVEL_MIN as u64, FORMAT_NEWEST as u64 - 1) as i16, rng.within(0, 8000))
    }

    /// Replaces the nodes' files with ones that have no object store and create no users. These files also forbid
    /// the deletion of topics, which no workload could bear.
    pub(super) fn install_older_files(&mut self, cluster: &mut SimCluster, rng: &mut Rng) {
        let users = logins::invalid_first_users(rng);
        for machine in &mut cluster.machines {
            self.real_files.push(machine.config_file().clone());
            machine.edit_config_file(|file| {
                file.remove("highwater.tiering.url");
                file.remove(BACKUP);
                write_entries(file, &[(first_users::SETTING, &users), ("delete.topic.enable", "false")]);
            });
        }
    }

    /// Takes the new cluster to the level at which the workload starts. Returns the task that raises the level to
    /// the newest when that is due, or at the latest when the faults end. Returns `None` after a violation.
    pub(super) async fn start(
        &self,
        cluster: &mut SimCluster,
        clients: &ClientHost,
        rng: &mut Rng,
    ) -> Option<JoinHandle<()>> {
        let world = cluster.world.clone();
        let mut operator = || SimClient::new(&world, rng.fork(), "upgrader");
        cluster.await_health().await;
        cluster.require_no_violation()?;
        if !cluster.newest_image()?.security().credentials.is_empty() {
            world.history().report_violation("O51", "an invalid list of first users has created a user");
            return None;
        }
        let record = Record::Feature { name: FORMAT_FEATURE.to_owned(), level: OLDEST_LEVEL };
        cluster.submit_plan(move |_, _| Plan { records: vec![record.clone()], response: () }).await?;
        cluster.run_operator(clients, levels::check_deletion_disabled(operator())).await?;
        cluster.run_operator(clients, levels::raise_stepwise(operator(), self.level)).await?;
        cluster.check_older_broker(clients, operator(), self.level).await?;

        let earlier = cluster.newest_image()?;
        for (index, real_file) in self.real_files.iter().enumerate() {
            cluster.crash(index, CrashKind::Kill);
            cluster.machine(index).edit_config_file(|file| file.clone_from(real_file));
        }
        for index in 0..cluster.len() {
            cluster.start(index).await;
        }
        cluster.await_health().await;
        cluster.deliver_late_registration(&earlier).await?;
        Some(clients.spawn(levels::complete_upgrade(operator(), self.is_due.clone())))
    }

    pub(super) fn trigger_if_due(&self, now_ms: u64) {
        self.is_due.store(now_ms >= self.at_ms, Relaxed);
    }
}

impl SimCluster {
    /// Has the active controller append the records of `plan`, and returns its response once they are committed.
    /// Retries at the next controller if this one loses its role.
    async fn submit_plan<R: Send + 'static>(
        &mut self,
        plan: impl Fn(&Controller, PlanContext<'_>) -> Plan<R> + Clone + Send + 'static,
    ) -> Option<R> {
        const RETRY_MS: u64 = 100;
        for _ in 0..STEP_TIMEOUT_MS / RETRY_MS {
            let task = self.machines.iter().find_map(|machine| machine.submit_plan(plan.clone()));
            if let Some(task) = task
                && let Some(response) = self.await_task(task).await?
            {
                return Some(response);
            }
            self.run_for(RETRY_MS).await;
            self.require_no_violation()?;
        }
        self.world.history().report_violation("L1", "no controller commits a change within a minute");
        None
    }

    /// Hands the controller a request to register `id` with the details in `registration`, at a time when no
    /// process of that broker has a session.
    async fn submit_registration(
        &mut self,
        id: BrokerId,
        registration: BrokerRegistration,
    ) -> Option<Result<BrokerEpoch, BrokerRejection>> {
        let BrokerRegistration { incarnation, directory_id, endpoints, rack, features, .. } = registration;
        let request = RegisterBroker { directory_id, endpoints, rack, features, clean_shutdown_epoch: None };
        let attempt = BrokerRegistrationAttempt { id, incarnation, request };
        self.submit_plan(move |controller, context| controller.plan_register_broker(context, &attempt, false))
            .await
    }

    /// Checks that a broker whose release lacks the cluster's `level` cannot register. One whose release ends at
    /// that level can, and then prevents an upgrade until an operator unregisters it.
    async fn check_older_broker(
        &mut self,
        clients: &ClientHost,
        operator: SimClient,
        level: i16,
    ) -> Option<()> {
        let template = self.newest_image()?.broker(BrokerId(1))?.clone();
        for newest_level in [level - 1, level] {
            let outcome =
                self.submit_registration(OLDER_BROKER, of_older_release(&template, newest_level)).await?;
            let expected = (newest_level < level).then_some(BrokerRejection::UnsupportedVersion);
            if outcome.err() != expected {
                let description = format_args!(
                    "at level {level}, a broker that knows level {newest_level} gets {outcome:?}"
                );
                self.world.history().report_violation("O95", description);
                return None;
            }
        }
        self.run_operator(clients, levels::remove_older_broker(operator, OLDER_BROKER.0, level)).await
    }

    /// Pauses a broker until it is fenced, and then delivers a registration of its previous process, as `earlier`
    /// has it. The controller cannot tell that the request is late, and accepts it. The running process must then
    /// notice that its epoch is stale, and register again (L2).
    async fn deliver_late_registration(&mut self, earlier: &MetadataImage) -> Option<()> {
        self.require_no_violation()?;
        let is_follower =
            |index: &usize| self.machines[*index].node().is_some_and(|node| !node.controller().is_active());
        let Some(index) = (0..self.len()).find(is_follower) else { return Some(()) };
        if !self.can_lose_a_node() {
            return Some(());
        }
        let id = BrokerId(self.machines[index].id());
        let endpoints = self.newest_image()?.broker(id)?.endpoints.clone();
        let late = BrokerRegistration { endpoints, ..BrokerRegistration::clone(earlier.broker(id)?) };
        self.machines[index].suspend();
        let is_fenced = |cluster: &Self| {
            cluster
                .newest_image()
                .is_some_and(|image| !oracle_state::is_active(&cluster.machines[index], &image))
        };
        self.await_condition("O64", "a paused broker is fenced", is_fenced).await?;
        let outcome = self.submit_registration(id, late).await?;
        self.world.record_key_event(format_args!("a late registration of broker {id} gets {outcome:?}"));
        self.machines[index].resume();
        self.await_health().await;
        self.require_no_violation()
    }
}

/// Returns the registration of another broker than `template`, whose release knows the metadata levels up to
/// `newest_level` and announces no settings.
fn of_older_release(template: &BrokerRegistration, newest_level: i16) -> BrokerRegistration {
    let with_older_levels = |range: &FeatureRange| {
        let max = if range.name == FORMAT_FEATURE { newest_level } else { range.max };
        FeatureRange { max, ..range.clone() }
    };
    BrokerRegistration {
        incarnation: [1; 16],
        directory_id: [1; 16],
        endpoints: Vec::new(),
        features: template.features.iter().filter(|range| range.max > 0).map(with_older_levels).collect(),
        ..template.clone()
    }
}

/// Describes a part of `image` that a release of its metadata level could not read, if there is one.
pub(super) fn find_unsupported_metadata(image: &MetadataImage) -> Option<String> {
    let level = image.feature_level(FORMAT_FEATURE);
    let security = image.security();
    let has_users = !security.credentials.is_empty() || !security.tokens.is_empty();
    let parts = [
        (3, "users or ACLs", has_users || security.acls.iter().next().is_some()),
        (4, "the schema registry's topic", image.topic_by_id(SCHEMAS_TOPIC_ID).is_some()),
        (5, "tiered data", image.store_mark().is_some() || image.pointers().next().is_some()),
        (7, "a store lease", *image.store_lease() != StoreLease::default()),
        (7, "a disk fault", image.brokers().any(|(id, _)| image.disk_fault(id).is_some())),
    ];
    let (needed, part, _) =
        parts.into_iter().find(|(needed, _, is_present)| *is_present && level < *needed)?;
    Some(format!("its metadata of level {level} contain {part}, which level {needed} has introduced"))
}
