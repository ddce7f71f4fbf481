//! The endings of a run in which a cluster loses its own state, and an operator follows `docs/recovery.md` to
//! recover it.
//!
//! - O89: `recover-quorum` reports and writes what the survivor's disk holds, and its refusals change nothing.
//! - O90: a recovered quorum is the only one, and its cluster has everything that the survivors held.
//! - O91: a node starts only with options that fit its data directory, and joins only its own cluster.
//!
//! `command` runs the real `recover-quorum`, and `expectation` is the model with which O89 compares it.
//! `procedure` has the steps of a recovery, and `clients` the requests. The other modules are the endings.

mod adoption;
mod clients;
mod command;
mod dedicated_controller;
mod disk;
mod expectation;
mod failure_domains;
mod former_replica;
mod founder;
mod healing;
mod internal_topics;
mod lost_history;
mod lost_quorum;
mod old_voters;
mod procedure;
mod rebalancing;
mod stale_broker;
mod starts;
mod stored_metadata;
mod voters;

use super::budget::FaultBudget;
use super::{SimCluster, oracle_state};
use crate::shared::rng::Rng;
use crate::shared::scenario::RecoveryKind;
use crate::whole::client_host::ClientHost;
use crate::whole::history::RunHistory;
use crate::whole::machine::{CrashKind, SimMachine};
use crate::whole::workload::{acl_clients, schemas};
use highwater_broker::controller::InitialController;
use highwater_broker::node::Node;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedSet;
use highwater_core::transport::PeerAddress;
use lost_history::ControllerLoss;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// The time within which a cluster must complete a step of a recovery, or serve a request.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A time, in milliseconds, in which voters that can elect a leader do so. It is twice the election timeout.
const ELECTION_MS: u64 = 2000;

/// The settings that keep the coordinators' topics of a new cluster small.
const SMALL_INTERNAL_TOPICS: [(&str, &str); 3] = [
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
    ("share.coordinator.state.topic.num.partitions", "2"),
];

/// The state of one recovery ending. Its methods identify nodes by their index in the cluster, and return `None`
/// after a violation.
struct RecoveryRun<'a> {
    cluster: &'a mut SimCluster,
    clients: &'a ClientHost,
    rng: Rng,
    /// The producer ids that the ending's clients have received.
    producer_ids: SortedSet<i64>,
    /// Whether the run disables the oracles that inspect nodes regardless of its ending.
    is_blind: bool,
}

impl SimCluster {
    /// Runs the ending `kind` on a healthy cluster whose clients have finished. Returns `None` after a violation.
    pub(super) async fn run_recovery(
        &mut self,
        kind: RecoveryKind,
        clients: &ClientHost,
        rng: Rng,
    ) -> Option<()> {
        let kind = if self.len() < 3 { RecoveryKind::DamagedSurvivor } else { kind };
        let mut run = RecoveryRun::new(self, clients, rng);
        match kind {
            RecoveryKind::LostQuorum => run.lose_quorum().await,
            RecoveryKind::LaggingSurvivor => run.recover_from_lagging_survivor().await,
            RecoveryKind::DamagedSurvivor => run.recover_from_damaged_survivor().await,
            RecoveryKind::InterruptedRecovery => run.interrupt_recovery().await,
            RecoveryKind::SupersededVoters => run.return_superseded_voters().await,
            RecoveryKind::SecondCluster => run.recover_beside_second_cluster().await,
            RecoveryKind::RivalRecoveries => run.recover_twice().await,
            RecoveryKind::RefusedRecovery => run.attempt_needless_recovery().await,
            RecoveryKind::LostController => run.lose_controller().await,
            RecoveryKind::GrowingQuorum => run.grow_quorum().await,
            RecoveryKind::DecommissionedController => run.replace_dedicated_controller().await,
            RecoveryKind::LostInternalTopics => run.lose_internal_topics().await,
            RecoveryKind::WipedFounder => run.wipe_founder().await,
            RecoveryKind::MisconfiguredStarts => run.misconfigure_starts().await,
            RecoveryKind::WipedController => run.lose_controller_history(ControllerLoss::Wiped).await,
            RecoveryKind::RolledBackController => {
                run.lose_controller_history(ControllerLoss::RolledBack).await
            }
            RecoveryKind::RolledBackVoters => run.roll_back_voters().await,
            RecoveryKind::RecognisedRollback => run.roll_back_voters_past_a_restart().await,
            RecoveryKind::ForcedFollower => run.force_broker_to_follow().await,
            RecoveryKind::AdoptedLogs => run.adopt_stray_logs().await,
            RecoveryKind::StaleRecovery => run.recover_from_stale_broker().await,
            RecoveryKind::FormerReplica => run.recover_from_former_replica().await,
            RecoveryKind::LostFailureDomain => run.lose_failure_domain().await,
            RecoveryKind::RebalancedReplicas => run.rebalance_and_decommission().await,
        }
    }

    /// Whether the node at `index` runs, and the newest metadata list its process as an active broker.
    fn is_active_broker(&self, index: usize) -> bool {
        self.newest_image().is_some_and(|image| oracle_state::is_active(&self.machines[index], &image))
    }

    /// Whether each node at `indexes` runs, and knows that exactly these nodes vote, with their current disks,
    /// and that no vote is missing.
    fn has_voters(&self, indexes: &[usize]) -> bool {
        let nodes: Vec<_> = indexes.iter().filter_map(|index| self.machines[*index].node()).collect();
        let keys: Vec<_> = nodes.iter().filter_map(|node| node.controller().replica_key()).collect();
        let agrees = |node: &&Arc<Node>| {
            node.controller().voters().keys().eq(keys.iter().copied())
                && node.controller().missing_votes().is_empty()
        };
        keys.len() == indexes.len() && nodes.iter().all(agrees)
    }

    /// Whether the running nodes have all applied the same metadata.
    fn has_equal_metadata(&self) -> bool {
        let offsets: SortedSet<_> =
            self.machines.iter().filter_map(SimMachine::node).map(|node| node.image().offset()).collect();
        offsets.len() == 1
    }
}

impl<'a> RecoveryRun<'a> {
    fn new(cluster: &'a mut SimCluster, clients: &'a ClientHost, rng: Rng) -> Self {
        // An operator who recovers a cluster does not also move its nodes.
        cluster.address_change_rng = None;
        let is_blind = cluster.world.history().are_oracles_disabled;
        Self { cluster, clients, rng, producer_ids: SortedSet::new(), is_blind }
    }

    fn check(&self, oracle: &'static str, condition: bool, description: impl Display) -> Option<()> {
        self.cluster.require(oracle, condition, description)
    }

    /// Polls the oracles until `condition` holds. Reports a violation of `oracle` after `STEP_TIMEOUT`.
    async fn await_until(
        &mut self,
        oracle: &'static str,
        expectation: &str,
        condition: impl Fn(&SimCluster) -> bool,
    ) -> Option<()> {
        self.cluster.await_until(oracle, expectation, STEP_TIMEOUT, condition).await
    }

    /// Polls the oracles for `ms` milliseconds. Reports a violation of `oracle` if `condition` ever fails.
    async fn expect_throughout(
        &mut self,
        oracle: &'static str,
        expectation: &str,
        ms: u64,
        condition: impl Fn(&SimCluster) -> bool,
    ) -> Option<()> {
        let end = tokio::time::Instant::now() + Duration::from_millis(ms);
        while tokio::time::Instant::now() < end {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.cluster.poll_nodes();
            self.check(oracle, condition(self.cluster), format_args!("expected throughout: {expectation}"))?;
        }
        Some(())
    }

    /// Suspends the oracles that compare all nodes with one history, because two quorums are about to run. The
    /// ending checks each of them itself until it calls `resume_oracles`.
    fn suspend_oracles(&self) {
        self.cluster.disable_oracles();
    }

    fn resume_oracles(&self) {
        self.cluster.world.history().are_oracles_disabled = self.is_blind;
    }

    fn id(&self, index: usize) -> BrokerId {
        BrokerId(self.cluster.machines[index].id())
    }

    fn all_nodes(&self) -> Vec<usize> {
        (0..self.cluster.len()).collect()
    }

    fn nodes_except(&self, index: usize) -> Vec<usize> {
        (0..self.cluster.len()).filter(|other| *other != index).collect()
    }

    fn pick_node(&mut self) -> usize {
        self.rng.below(self.cluster.len() as u64) as usize
    }

    fn node(&self, index: usize) -> Option<Arc<Node>> {
        let node = self.cluster.machines[index].node().cloned();
        self.check("O90", node.is_some(), format_args!("node {} has stopped", self.id(index)))?;
        node
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.cluster.newest_image().unwrap_or_default()
    }

    /// Returns the value of `--initial-controllers` that names the nodes at `indexes`. It has the directory ids of
    /// those that run.
    fn controllers(&self, indexes: &[usize]) -> Vec<InitialController> {
        let controller = |index: &usize| {
            let machine = &self.cluster.machines[*index];
            let PeerAddress { host, port } = machine.peer_address();
            let key = machine.node().and_then(|node| node.controller().replica_key());
            InitialController {
                id: self.id(*index),
                host,
                port,
                directory_id: key.map(|key| key.directory_id),
            }
        };
        indexes.iter().map(controller).collect()
    }

    fn kill(&mut self, index: usize) {
        self.cluster.crash_if_running(index, CrashKind::Kill);
    }

    /// Blocks or unblocks the links between the node at `index` and all other nodes.
    fn set_isolated(&self, index: usize, is_isolated: bool) {
        for other in self.nodes_except(index) {
            self.cluster.set_link_blocked(index, other, is_isolated);
            self.cluster.set_link_blocked(other, index, is_isolated);
        }
    }

    /// Ends the run's cluster, and prepares its machines and the oracles for a new one without an object store.
    /// Starts no node.
    fn discard_cluster(&mut self) {
        let cluster = &mut *self.cluster;
        cluster.world.record_key_event("the machines are reinstalled for a new cluster");
        let mut config =
            super::run::random_cluster_config(&mut self.rng, cluster.len(), cluster.world.is_durable);
        let settings = SMALL_INTERNAL_TOPICS.into_iter().chain(schemas::CONFIG).chain(acl_clients::CONFIG);
        config.extend(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
        for index in 0..cluster.len() {
            cluster.crash_if_running(index, CrashKind::Kill);
            cluster.machines[index].reinstall(config.clone());
        }
        if let Some(store) = cluster.world.store() {
            store.reset_for_restore();
        }
        cluster.oracle_state = oracle_state::OracleState::default();
        cluster.budget = FaultBudget::new(cluster.len(), cluster.world.is_durable);
        cluster.damaged.clear();
        cluster.lost_logs.clear();
        cluster.follower_log_starts = super::replicas::FollowerLogStarts::default();
        let mut history = cluster.world.history();
        let RunHistory { are_oracles_disabled, violation, totals, .. } = std::mem::take(&mut *history);
        *history = RunHistory { are_oracles_disabled, violation, totals, ..RunHistory::default() };
    }

    /// Replaces the run's cluster with a new one in which all nodes vote.
    async fn start_new_cluster(&mut self) -> Option<()> {
        self.discard_cluster();
        self.start_voters().await
    }

    /// Starts the nodes that are down, and waits until the cluster is healthy and all nodes vote.
    async fn start_voters(&mut self) -> Option<()> {
        let all = self.all_nodes();
        for index in &all {
            self.cluster.start(*index).await;
        }
        self.cluster.await_health().await;
        self.await_until("L1", "all nodes vote", |cluster| cluster.has_voters(&all)).await
    }
}
