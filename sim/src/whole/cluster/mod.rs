//! A simulated cluster of full nodes: its machines, the faults injected into them, and the invariants that must
//! hold across them.
//!
//! `run` is the entry point. `faults` injects the faults, and `budget` keeps them within what the durability
//! guarantee tolerates. `oracle_state` holds the oracles' model of the cluster, against which they check the
//! nodes, and `liveness` checks what must work again after the faults end.

mod budget;
mod damage;
mod days;
mod disaster;
mod disaster_run;
mod elections;
mod expectations;
mod faults;
mod final_checks;
pub mod http;
mod late_requests;
mod liveness;
pub mod mirror;
mod obsolete_files;
mod offline_disks;
mod operator_faults;
mod oracle_state;
mod outcome;
mod plan;
mod recovery;
mod replicas;
mod restore;
mod run;
mod settings;
mod shrink;
mod store_endings;
mod store_faults;
mod survival;
mod takeover;
mod tiers;
mod unmounted_disk;

pub use faults::ClusterFaultKind;
pub use plan::{ClusterPlan, RunPart};
pub use run::run;
pub use shrink::shrink;

use crate::shared::check::quorum::QuorumReplicaSnapshot;
use crate::shared::rng::Rng;
use crate::whole::client::SimWorld;
use crate::whole::machine::{CrashKind, SimMachine};
use budget::FaultBudget;
use damage::DamagedLog;
use highwater_broker::storage::log::Log;
use highwater_core::config::ConfigMap;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::MetadataImage;
use highwater_core::quorum::Quorum;
use highwater_core::sorted::SortedSet;
use oracle_state::OracleState;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The `min.insync.replicas` of the workload's topics in clusters of three or more nodes.
const MIN_ISR: usize = 2;

/// The probability, in thousandths, that a restarting node changes its peer port when it safely can.
const ADDRESS_CHANGE_PERMILLE: u32 = 400;

/// The simulated hosts of a cluster's nodes, together with the limits on fault injection and the state of the
/// cluster-wide oracles.
#[derive(Debug)]
pub struct SimCluster {
    world: Arc<SimWorld>,
    machines: Vec<SimMachine>,
    oracle_state: OracleState,
    budget: FaultBudget,
    /// Every log corruption injected in this run, including those already repaired.
    damaged: Vec<DamagedLog>,
    /// Every log that was removed or shortened in this run, including those already replaced.
    lost_logs: Vec<offline_disks::LostLog>,
    follower_log_starts: replicas::FollowerLogStarts,
    local_logs: tiers::LocalLogRanges,
    /// The oracle for undeleted files. `None` during the faults, the disk audits and the ending.
    obsolete_files: Option<obsolete_files::ObsoleteFileOracle>,
    /// The oracle for the settings and the metadata level. `None` unless the run changes them.
    settings_oracle: Option<settings::SettingsOracle>,
    /// A copy of the object store's contents, taken at a random time during fault injection. The run may end by
    /// restoring the cluster from it.
    bucket_copy: Option<crate::shared::tier::BucketObjects>,
    /// The generator that decides whether a restarting node changes its peer port. `None` disables such
    /// changes.
    address_change_rng: Option<Rng>,
    /// In a run that mirrors one cluster to another, whether this cluster is the source or the target, and the
    /// state that both share. `None` in other runs.
    migration: Option<(mirror::ClusterSide, Arc<mirror::MigrationContext>)>,
}

impl SimCluster {
    /// Creates `nodes` machines with empty disks, without starting them. All nodes are voters.
    pub fn new(world: &Arc<SimWorld>, rng: &mut Rng, nodes: usize, config: &ConfigMap) -> Self {
        let ids: Vec<i32> = (1..).take(nodes).collect();
        let machine =
            |id: &i32| SimMachine::new(world, rng.fork(), *id, config.clone()).with_controllers(&ids);
        let machines = ids.iter().map(machine).collect();
        let budget = FaultBudget::new(nodes, world.is_durable);
        Self {
            world: world.clone(),
            machines,
            oracle_state: OracleState::default(),
            budget,
            damaged: Vec::new(),
            lost_logs: Vec::new(),
            follower_log_starts: replicas::FollowerLogStarts::default(),
            local_logs: tiers::LocalLogRanges::default(),
            obsolete_files: None,
            settings_oracle: None,
            bucket_copy: None,
            address_change_rng: None,
            migration: None,
        }
    }

    /// Allows nodes to listen on a different peer port when they restart.
    pub fn enable_address_changes(&mut self, rng: Rng) {
        self.address_change_rng = Some(rng);
    }

    /// Assigns each node to one of two racks.
    pub fn use_racks(&mut self) {
        self.machines.iter_mut().for_each(SimMachine::use_rack);
    }

    /// Returns the number of machines.
    pub const fn len(&self) -> usize {
        self.machines.len()
    }

    /// Whether the cluster has no machines.
    pub const fn is_empty(&self) -> bool {
        self.machines.is_empty()
    }

    fn min_isr(&self) -> usize {
        if self.machines.len() < 3 { 1 } else { MIN_ISR }
    }

    /// Returns the machine at `index`, which is its node id minus one.
    pub fn machine(&mut self, index: usize) -> &mut SimMachine {
        &mut self.machines[index]
    }

    fn ip(&self, index: usize) -> IpAddr {
        self.machines[index].ip()
    }

    /// Returns the indexes of the machines whose node is running and not suspended.
    fn active_machines(&self) -> Vec<usize> {
        let is_active =
            |index: &usize| self.machines[*index].node().is_some() && !self.machines[*index].is_suspended();
        (0..self.machines.len()).filter(is_active).collect()
    }

    /// Starts the node at `index` unless it is running. Reports a violation if it cannot start from its disk.
    pub async fn start(&mut self, index: usize) {
        if self.machines[index].node().is_some() {
            return;
        }
        if self.can_change_address(index)
            && self.address_change_rng.as_mut().is_some_and(|rng| rng.happens(ADDRESS_CHANGE_PERMILLE))
        {
            self.machines[index].change_peer_port();
        }
        self.update_damaged_logs();
        let machine = &mut self.machines[index];
        if machine.start().await {
            machine.reset_baseline();
        } else {
            let reason = machine.start_error().unwrap_or_else(|| "the start timed out".to_owned());
            self.world
                .history()
                .report_violation("start", format_args!("node {} does not start: {reason}", machine.id()));
        }
    }

    /// Whether the node at `index` can restart on a new peer port and still rejoin. All other nodes must be
    /// running, not suspended, and know each other's current ports, and one of them must be at its configured
    /// port.
    fn can_change_address(&self, index: usize) -> bool {
        let others = || self.machines.iter().enumerate().filter(|(other, _)| *other != index).map(|(_, m)| m);
        let knows_all = |machine: &SimMachine| {
            let Some(node) = machine.node().filter(|_| !machine.is_suspended()) else { return false };
            let voters = node.controller().voters();
            let is_listed = |other: &SimMachine| {
                let endpoint = voters.get(BrokerId(other.id())).and_then(|voter| voter.endpoints.first());
                endpoint.is_some_and(|endpoint| endpoint.port == other.peer_port())
            };
            others().all(is_listed)
        };
        others().all(knows_all) && others().any(SimMachine::is_at_configured_port)
    }

    /// Crashes the node at `index`, and records the crash in the fault budget, which limits further faults so
    /// that no acknowledged record is lost.
    pub fn crash(&mut self, index: usize, kind: CrashKind) {
        // A mirror may have fetched records that only this node knows to be committed.
        self.poll_mirror_oracle();
        let machine = &mut self.machines[index];
        self.budget.record_crash(machine.id(), kind);
        machine.crash(kind);
        self.poll_mirror_oracle();
    }

    /// Returns `kind`, or a plain kill if a power loss of the node at `index`, together with earlier faults,
    /// could lose acknowledged records.
    fn limit_crash_kind(&self, index: usize, kind: CrashKind) -> CrashKind {
        self.budget.limit_crash_kind(self.machines[index].id(), kind)
    }

    /// Records that the node at `index` has lost its disk, so that later faults are limited to those that lose
    /// no acknowledged records.
    fn record_disk_loss(&mut self, index: usize) {
        self.budget.record_disk_loss(self.machines[index].id());
    }

    /// Whether the node at `index` can lose its disk without losing acknowledged records: the limits on fault
    /// injection allow it, and every partition with the node in its ISR or ELR has another active in-sync
    /// replica.
    fn can_lose_disk(&self, index: usize) -> bool {
        let node = self.machines[index].id();
        let has_other_replicas = |image: Arc<MetadataImage>| {
            oracle_state::has_other_in_sync_replicas(&self.machines, &image, node)
        };
        self.budget.can_lose_disk() && self.newest_image().is_some_and(has_other_replicas)
    }

    /// Whether the quorum survives the loss of any one node: at least three nodes are running, and each is a
    /// voter with its current disk.
    fn can_lose_a_node(&self) -> bool {
        let snapshots: Vec<_> = self
            .machines
            .iter()
            .filter_map(|machine| QuorumReplicaSnapshot::capture(machine.node()?))
            .collect();
        snapshots.len() >= 3
            && snapshots
                .iter()
                .all(|snapshot| snapshot.voters.iter().all(|voters| voters.contains(snapshot.key)))
    }

    /// Whether the node at `index` can crash without risking acknowledged records. It cannot while another
    /// node's replacement disk is not yet registered in the metadata.
    fn can_crash(&self, index: usize) -> bool {
        self.budget.can_crash(self.machines[index].id())
    }

    /// Like [`SimCluster::crash`], but does nothing if the node is not running.
    pub fn crash_if_running(&mut self, index: usize, kind: CrashKind) {
        if self.machines[index].node().is_some() {
            self.crash(index, kind);
        }
    }

    /// Shuts the node at `index` down cleanly, if it is running, and then ends its process. Polls the oracles
    /// during the shutdown, which takes seconds if no controller responds.
    pub async fn stop(&mut self, index: usize) {
        if self.machines[index].node().is_none() {
            return;
        }
        if let Some(stopping) = self.machines[index].start_shutdown() {
            while !stopping.is_finished() {
                tokio::time::sleep(Duration::from_millis(10)).await;
                self.poll_nodes();
            }
            let outcome = stopping.await;
            if self.machines[index].node().is_none() {
                return; // the node halted during its shutdown
            }
            self.machines[index].record_shutdown(outcome);
        }
        self.crash(index, CrashKind::Kill);
    }

    /// Blocks or unblocks the traffic from one machine to another.
    pub fn set_link_blocked(&self, from: usize, to: usize, is_blocked: bool) {
        let (from, to) = (self.ip(from), self.ip(to));
        if is_blocked { self.world.net.block_link(from, to) } else { self.world.net.unblock_link(from, to) }
    }

    /// Runs the cheap oracles, which are polled throughout a run, on all running nodes. Also kills any node
    /// that has decided to halt, as its real process would exit, and allows new faults once nodes have
    /// recovered from earlier ones.
    pub fn poll_nodes(&mut self) {
        self.update_damaged_logs();
        for index in 0..self.machines.len() {
            let machine = &mut self.machines[index];
            machine.record_flushed_offsets();
            if let Some(reason) = machine.node().and_then(|node| node.halt_reason()) {
                self.world.record_key_event(format_args!("node {} halts: {reason}", machine.id()));
                self.crash(index, CrashKind::Kill);
            }
        }
        self.poll_mirror_oracle();
        let audit_defect = self.world.audit_log.lock().take_defect();
        if let Some(defect) = audit_defect {
            self.world.history().report_violation("O98", defect);
        }
        if !self.world.history().are_oracles_disabled {
            self.oracle_state.poll(&self.world, &self.machines, self.min_isr());
            self.follower_log_starts.poll(&self.world, &self.machines);
            self.poll_store_oracles();
            self.poll_settings_oracle();
            if let Some(oracle) = &mut self.obsolete_files {
                oracle.poll(&self.world, &self.machines);
            }
        }
        self.release_fault_budget();
    }

    /// Updates the fault budget, which limits faults so that no acknowledged record is lost. Records which
    /// nodes have registered a replacement disk, and which are healthy and in sync in all their partitions
    /// again.
    fn release_fault_budget(&mut self) {
        if !self.budget.is_used() {
            return;
        }
        let Some(image) = self.newest_image() else { return };
        let unregistered = self.budget.unregistered_disk();
        if self.machines.iter().any(|m| Some(m.id()) == unregistered && oracle_state::is_active(m, &image)) {
            self.budget.record_disk_registered();
        }
        let damaged: SortedSet<i32> = self.damaged_replicas().map(|(node, _)| node).collect();
        let has_recovered = |machine: &&SimMachine| {
            let is_damaged = damaged.contains(&machine.id());
            let is_healthy = !machine.disk().is_failing() && !machine.has_failed_log() && !is_damaged;
            is_healthy && oracle_state::is_in_sync_everywhere(machine, &image)
        };
        for id in self.machines.iter().filter(has_recovered).map(SimMachine::id) {
            if self.budget.record_caught_up(id) {
                self.world.record_key_event(format_args!("node {id} has recovered"));
            }
        }
    }

    /// Compares the records of all replicas with each other and with the clients' history.
    pub fn compare_logs(&mut self) {
        if !self.world.history().are_oracles_disabled {
            if self.world.store().is_some() {
                // A complete log starts in the chunks that the newest pointers reference, so poll those first.
                self.poll_nodes();
            }
            self.oracle_state.compare_logs(&self.world, &self.machines);
        }
    }

    /// Disables the oracles that inspect nodes for the rest of the run.
    pub(crate) fn disable_oracles(&self) {
        self.world.history().are_oracles_disabled = true;
    }

    fn newest_image(&self) -> Option<Arc<MetadataImage>> {
        oracle_state::newest_image(&self.machines)
    }

    /// Lets `ms` simulated milliseconds pass while polling the oracles. Returns early if the run is stopping.
    pub async fn run_for(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(10) {
            if self.world.is_stopping() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
            self.poll_nodes();
        }
    }

    /// Waits for a client task while polling the oracles. Returns `None` if the run stops first, for example
    /// after a violation.
    async fn await_task<T>(&mut self, task: madsim::task::JoinHandle<T>) -> Option<T> {
        while !task.is_finished() {
            if self.world.is_stopping() {
                return None;
            }
            // The faults have ended, so little changes between two polls.
            tokio::time::sleep(Duration::from_millis(50)).await;
            self.poll_nodes();
        }
        Some(task.await.expect("client tasks are never cancelled, and a panic in one ends the run"))
    }

    /// Waits until some committed metadata is not yet flushed on the node at `index`, or for at most
    /// `timeout_ms` milliseconds. Returns early if the node is down or the run is stopping.
    async fn await_unflushed_metadata(&mut self, index: usize, timeout_ms: u64) {
        for _ in 0..timeout_ms {
            let offsets_of = |machine: &SimMachine| {
                let read_offsets =
                    |quorum: &Quorum, log: &Log| (quorum.high_watermark(), log.flushed_through());
                machine.node().and_then(|node| node.controller().inspect(read_offsets))
            };
            let committed = self.machines.iter().filter_map(offsets_of).map(|(committed, _)| committed).max();
            let flushed = offsets_of(&self.machines[index]).map(|(_, flushed)| flushed);
            if committed > flushed || flushed.is_none() || self.world.is_stopping() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
            self.poll_nodes();
        }
    }

    /// Ends all faults and starts every node that is not running.
    pub async fn heal(&mut self) {
        self.world.record_key_event("the faults end");
        self.world.end_faults();
        self.world.net.heal();
        if let Some(store) = self.world.store() {
            store.model.lock().end_faults();
        }
        for index in 0..self.machines.len() {
            let machine = &mut self.machines[index];
            machine.resume();
            machine.set_clock(0);
            machine.inject_disk_faults(crate::shared::disk::DiskFaults::default());
            machine.disk().cancel_freeze();
            // A failed log stays offline until its node restarts, which an operator would eventually do.
            if machine.disk().is_frozen() || machine.has_failed_log() {
                self.crash(index, CrashKind::Kill);
            }
            self.start(index).await;
        }
    }
}
