//! Audits that change one disk of a healthy, idle cluster, and compare the outcome with an exact model. Each
//! uses a topic of its own and leaves the cluster healthy, so a run can have several before its ending.

mod client;
mod derived_files;
mod duplicates;
mod full_disk;
mod last_copy;
mod lost_marker;
mod peers;
mod quarantine;
mod removal;
mod searches;
mod stalls;

use crate::shared::rng::Rng;
use crate::shared::tier::StoreOutage;
use crate::whole::client::{SimClient, TopicInfo};
use crate::whole::client_host::ClientHost;
use crate::whole::cluster::disaster_run::DisasterRun;
use crate::whole::cluster::plan::{ClusterPlan, RunPart};
use crate::whole::cluster::{SimCluster, oracle_state};
use crate::whole::machine::CrashKind;
use crate::whole::workload::disaster_client::DisasterClient;
use client::TopicClient;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const AUDIT_SALT: u64 = 0x4449_534b_4155_4449;

/// The time, in milliseconds, within which a healthy cluster must reach a state that an audit expects.
const WAIT_MAX: Duration = Duration::from_secs(30);

impl SimCluster {
    /// Runs a random selection of the audits, if `plan` has operators' faults and names no ending. Returns
    /// `None` after a violation.
    pub(in crate::whole::cluster) async fn audit_disks(
        &mut self,
        plan: &ClusterPlan,
        clients: &ClientHost,
    ) -> Option<()> {
        if !plan.has_operator_faults || !plan.is_enabled(RunPart::OfflineDisks) || plan.ending.is_some() {
            return Some(());
        }
        self.await_health().await;
        let mut run = DisasterRun { cluster: self, clients, rng: Rng::new(plan.seed ^ AUDIT_SALT) };
        if run.rng.happens(500) {
            run.audit_search_during_stall().await?;
        }
        if run.rng.happens(350) {
            run.audit_derived_files().await?;
        }
        if run.rng.happens(350) {
            run.audit_full_disk().await?;
        }
        if run.rng.happens(200) {
            run.audit_stalled_disk().await?;
        }
        if run.rng.happens(250) {
            run.audit_quarantine().await?;
        }
        if run.rng.happens(100) {
            run.audit_duplicate_node_id().await?;
        }
        if run.rng.happens(150) {
            run.audit_cloned_node().await?;
        }
        if run.rng.happens(150) {
            run.audit_wrong_clock().await?;
        }
        if run.rng.happens(150) {
            run.audit_firewalled_node().await?;
        }
        if plan.has_disasters && run.rng.happens(500) {
            run.lose_last_copy_in_random_ways().await?;
        }
        if plan.has_disasters && plan.has_transactions && run.rng.happens(500) {
            run.audit_lost_marker().await?;
        }
        if run.rng.happens(100) {
            run.audit_failed_removal().await?;
        }
        Some(())
    }
}

impl DisasterRun<'_> {
    /// Waits until `is_reached` returns `true`. Reports a violation of `oracle` and returns `None` if that
    /// takes longer than `WAIT_MAX`.
    async fn wait_until(
        &mut self,
        oracle: &'static str,
        expectation: &str,
        is_reached: impl Fn(&SimCluster) -> bool,
    ) -> Option<()> {
        let poll = |cluster: &SimCluster| {
            cluster.check_leaders_have_healthy_disks();
            is_reached(cluster)
        };
        self.cluster.await_until(oracle, expectation, WAIT_MAX, poll).await
    }

    /// Creates the audit's topic, as [`DisasterRun::create_topic`] does. The object store is unreachable until
    /// [`DisasterRun::delete_topic`], so that only the disks have the records.
    async fn create_local_topic(&mut self, replicas: usize) -> Option<(DisasterClient, Vec<usize>)> {
        self.set_store_outage(Some(StoreOutage::Unreachable));
        let should_flush = self.rng.happens(500);
        self.create_topic(replicas, should_flush).await
    }

    /// Deletes the audit's topic, and checks that all its directories disappear.
    async fn delete_topic(&mut self, topic: &TopicInfo) -> Option<()> {
        let client = self.topic_client(topic);
        self.run_client(client.delete_topic()).await?;
        let id = oracle_state::topic_partition_of(topic.key(0));
        self.wait_until("L7", "all nodes learn of a deletion", |cluster| {
            cluster
                .machines
                .iter()
                .filter_map(|it| it.node())
                .all(|node| node.image().partition(id).is_none())
        })
        .await?;
        self.cluster.record_usable_last_copy(topic.key(0));
        self.set_store_outage(None);
        self.cluster.await_health().await;
        self.cluster.await_tidy_data_dirs().await
    }

    fn topic_client(&mut self, topic: &TopicInfo) -> TopicClient {
        TopicClient::new(SimClient::new(&self.cluster.world, self.rng.fork(), "disk-auditor"), topic.clone())
    }

    /// Kills the node at `index`, or sometimes shuts it down cleanly.
    async fn stop_or_kill(&mut self, index: usize) {
        if self.rng.happens(250) {
            self.cluster.stop(index).await;
        } else {
            self.cluster.crash(index, CrashKind::Kill);
        }
    }

    /// Starts the node at `index`, and waits until it has opened its logs and is an active broker.
    async fn start_and_register(&mut self, index: usize) -> Option<()> {
        self.cluster.start(index).await;
        self.wait_until("L1", "a restarted node registers", |cluster| {
            let machine = &cluster.machines[index];
            machine.node().is_some_and(|node| oracle_state::is_active(machine, &node.image()))
        })
        .await
    }

    /// Returns how often the current process of the node at `index` has counted damage in its metrics.
    fn damage_count(&self, index: usize) -> u64 {
        let node = self.cluster.machines[index].node();
        node.map_or(0, |node| node.shell().integrity.damaged_ranges.load(Relaxed))
    }
}
