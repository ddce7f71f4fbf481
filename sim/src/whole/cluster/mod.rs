//! A simulated cluster of full nodes: its machines, the faults injected into them, and the invariants that must
//! hold across them.
//!
//! `run` is the entry point. `faults` injects the faults, and `budget` keeps them within what the durability
//! guarantee tolerates. `ground_truth` records the facts against which the oracles compare, and `liveness`
//! checks what must work again after the faults end.

mod budget;
mod damage;
mod days;
mod disaster;
mod faults;
mod liveness;
pub mod mirror;
mod outcome;
mod replicas;
mod restore;
mod run;
mod shrink;
mod store_faults;
mod takeover;
mod tiers;
mod truth;

pub use disaster::Disaster;
pub use faults::Kind;
pub use run::{ClusterPlan, RunPart, run};
pub use shrink::shrink;

use crate::shared::check::quorum::QuorumView;
use crate::shared::rng::Rng;
use crate::whole::client::World;
use crate::whole::machine::{End, Machine};
use budget::Budget;
use damage::DamagedLog;
use highwater_broker::storage::log::Log;
use highwater_core::config::ConfigMap;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::MetadataImage;
use highwater_core::quorum::Quorum;
use highwater_core::sorted::SortedSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use truth::Truth;

/// The `min.insync.replicas` of the workload's topics in clusters of three or more nodes.
const MIN_ISR: usize = 2;

/// The probability, in thousandths, that a restarting node changes its peer port when it safely can.
const MOVES_PERMILLE: u32 = 400;

/// The machines of a simulated cluster, together with its fault budget and the state of the cluster-wide
/// oracles.
#[derive(Debug)]
pub struct Cluster {
    world: Arc<World>,
    machines: Vec<Machine>,
    truth: Truth,
    budget: Budget,
    /// Every log corruption injected in this run, including those already repaired.
    damaged: Vec<DamagedLog>,
    starts: replicas::LogStarts,
    local_logs: tiers::LocalLogs,
    /// A copy of the bucket taken at a random time during fault injection, for the restore at the end of the
    /// run.
    bucket_copy: Option<crate::shared::tier::Objects>,
    /// The generator that decides whether a restarting node changes its peer port. `None` disables such
    /// changes.
    roaming: Option<Rng>,
    /// In a run with a mirror, whether this cluster is the source or the target, and the state that both share.
    migration: Option<(mirror::Side, Arc<mirror::Migration>)>,
}

impl Cluster {
    /// Creates `nodes` machines with empty disks, without starting them. All nodes are voters.
    pub fn new(world: &Arc<World>, rng: &mut Rng, nodes: usize, config: &ConfigMap) -> Self {
        let ids: Vec<i32> = (1..).take(nodes).collect();
        let machine = |id: &i32| Machine::new(world, rng.fork(), *id, config.clone()).with_controllers(&ids);
        let machines = ids.iter().map(machine).collect();
        let budget = Budget::new(nodes, world.is_durable);
        Self {
            world: world.clone(),
            machines,
            truth: Truth::default(),
            budget,
            damaged: Vec::new(),
            starts: replicas::LogStarts::default(),
            local_logs: tiers::LocalLogs::default(),
            bucket_copy: None,
            roaming: None,
            migration: None,
        }
    }

    /// Allows nodes to listen on a different peer port when they restart.
    pub fn let_roam(&mut self, rng: Rng) {
        self.roaming = Some(rng);
    }

    /// Assigns each node to one of two racks.
    pub fn use_racks(&mut self) {
        self.machines.iter_mut().for_each(Machine::use_rack);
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
    pub fn machine(&mut self, at: usize) -> &mut Machine {
        &mut self.machines[at]
    }

    fn ip(&self, at: usize) -> IpAddr {
        self.machines[at].ip()
    }

    /// Returns the indexes of the machines whose node is running and not suspended.
    fn awake(&self) -> Vec<usize> {
        let is_awake = |at: &usize| self.machines[*at].node().is_some() && !self.machines[*at].is_still();
        (0..self.machines.len()).filter(is_awake).collect()
    }

    /// Starts the node at `index` unless it is running. Reports a violation if it cannot start from its disk.
    pub async fn start(&mut self, at: usize) {
        if self.machines[at].node().is_some() {
            return;
        }
        if self.may_move(at) && self.roaming.as_mut().is_some_and(|rng| rng.happens(MOVES_PERMILLE)) {
            self.machines[at].move_away();
        }
        self.look_at_damage();
        let machine = &mut self.machines[at];
        if machine.start().await {
            machine.settle();
        } else {
            let why = machine.failure().unwrap_or_else(|| "the start timed out".to_owned());
            self.world
                .history()
                .complain("start", format_args!("node {} does not start: {why}", machine.id()));
        }
    }

    /// Whether the node at `index` can restart on a new port and still rejoin. All other nodes must be running
    /// and know each other's addresses, and one of them must be at its configured port.
    fn may_move(&self, at: usize) -> bool {
        let others = || self.machines.iter().enumerate().filter(|(other, _)| *other != at).map(|(_, m)| m);
        let knows_all = |machine: &Machine| {
            let Some(node) = machine.node().filter(|_| !machine.is_still()) else { return false };
            let voters = node.controller().voters();
            let is_listed = |other: &Machine| {
                let endpoint = voters.get(BrokerId(other.id())).and_then(|voter| voter.endpoints.first());
                endpoint.is_some_and(|endpoint| endpoint.port == other.peer_port())
            };
            others().all(is_listed)
        };
        others().all(knows_all) && others().any(Machine::is_at_first_place)
    }

    /// Crashes the node at `index` and charges the crash to the fault budget.
    pub fn end(&mut self, at: usize, how: End) {
        // A mirror may have fetched records that only this node knows to be committed.
        self.look_at_mirror();
        let machine = &mut self.machines[at];
        self.budget.ended(machine.id(), how);
        machine.end(how);
        self.look_at_mirror();
    }

    /// Returns `kind`, or a plain kill if a power loss of this node would exceed the fault budget.
    fn bound(&self, at: usize, how: End) -> End {
        self.budget.bound(self.machines[at].id(), how)
    }

    /// Charges the loss of a machine's disk to the fault budget.
    fn lost_disk(&mut self, at: usize) {
        self.budget.lost_disk(self.machines[at].id());
    }

    /// Whether a machine can lose its disk: the fault budget allows it, and every partition that relies on the
    /// node has another running in-sync replica.
    fn may_lose_disk(&self, at: usize) -> bool {
        let node = self.machines[at].id();
        let has_others = |image: Arc<MetadataImage>| truth::has_others(&self.machines, &image, node);
        self.budget.may_lose_disk() && self.newest_image().is_some_and(has_others)
    }

    /// Whether the quorum survives the loss of any one node: at least three nodes are running, and each is a
    /// voter with its current disk.
    fn can_lose_a_node(&self) -> bool {
        let views: Vec<_> =
            self.machines.iter().filter_map(|machine| QuorumView::of(machine.node()?)).collect();
        views.len() >= 3
            && views.iter().all(|view| view.voters.iter().all(|voters| voters.contains(view.key)))
    }

    /// Whether the fault budget allows the node at `index` to crash.
    fn may_die(&self, at: usize) -> bool {
        self.budget.may_die(self.machines[at].id())
    }

    /// Like [`SimCluster::crash`], but does nothing if the node is not running.
    pub fn end_if_running(&mut self, at: usize, how: End) {
        if self.machines[at].node().is_some() {
            self.end(at, how);
        }
    }

    /// Shuts a node down cleanly. Polls the oracles meanwhile, because a shutdown takes seconds if no
    /// controller responds.
    pub async fn stop(&mut self, at: usize) {
        if self.machines[at].node().is_none() {
            return;
        }
        if let Some(stopping) = self.machines[at].begin_stop() {
            while !stopping.is_finished() {
                tokio::time::sleep(Duration::from_millis(10)).await;
                self.observe();
            }
            let outcome = stopping.await;
            if self.machines[at].node().is_none() {
                return; // the node halted during its shutdown
            }
            self.machines[at].has_stopped(outcome);
        }
        self.end(at, End::Kill);
    }

    /// Blocks or unblocks the traffic from one machine to another.
    pub fn set_cut(&self, from: usize, to: usize, is_cut: bool) {
        let (from, to) = (self.ip(from), self.ip(to));
        if is_cut { self.world.net.cut(from, to) } else { self.world.net.mend(from, to) }
    }

    /// Runs the continuous oracles on all running nodes. Kills any node that has decided to halt, as its real
    /// process would exit.
    pub fn observe(&mut self) {
        self.look_at_damage();
        for at in 0..self.machines.len() {
            let machine = &mut self.machines[at];
            machine.observe();
            if let Some(why) = machine.node().and_then(|node| node.halt_reason()) {
                self.world.note(format_args!("node {} halts: {why}", machine.id()));
                self.end(at, End::Kill);
            }
        }
        self.look_at_mirror();
        if !self.world.history().is_deaf {
            self.truth.look(&self.world, &self.machines, self.min_isr());
            self.starts.look(&self.world, &self.machines);
            self.look_at_store();
        }
        self.forgive();
    }

    /// Releases the fault budget held by each node that has recovered and is in sync in all its partitions
    /// again.
    fn forgive(&mut self) {
        if !self.budget.is_used() {
            return;
        }
        let Some(image) = self.newest_image() else { return };
        let unheard = self.budget.unheard_disk();
        if self.machines.iter().any(|m| Some(m.id()) == unheard && truth::is_active(m, &image)) {
            self.budget.heard_of_disk();
        }
        let damaged: SortedSet<i32> = self.damaged_logs().map(|log| log.node).collect();
        let is_whole = |machine: &&Machine| {
            let is_damaged = damaged.contains(&machine.id());
            let is_sound = !machine.disk().is_failing() && !machine.has_failed_log() && !is_damaged;
            is_sound && truth::is_in_sync_everywhere(machine, &image)
        };
        for id in self.machines.iter().filter(is_whole).map(Machine::id) {
            if self.budget.caught_up(id) {
                self.world.note(format_args!("node {id} has recovered"));
            }
        }
    }

    /// Compares the records of all replicas with each other and with the clients' history.
    pub fn compare(&mut self) {
        if !self.world.history().is_deaf {
            if self.world.store().is_some() {
                // A complete log starts in the chunks that the newest pointers reference, so poll those first.
                self.observe();
            }
            self.truth.compare(&self.world, &self.machines);
        }
    }

    /// Disables the oracles that inspect nodes for the rest of the run.
    pub(crate) fn look_away(&self) {
        self.world.history().is_deaf = true;
    }

    fn newest_image(&self) -> Option<Arc<MetadataImage>> {
        truth::newest_image(&self.machines)
    }

    /// Lets `ms` simulated milliseconds pass while polling the oracles. Returns early if the run is stopping.
    pub async fn pass(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(10) {
            if self.world.is_stopping() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
            self.observe();
        }
    }

    /// Waits for a client task while polling the oracles. Returns `None` if the run stops first, for example
    /// after a violation.
    async fn watch<T>(&mut self, task: madsim::task::JoinHandle<T>) -> Option<T> {
        while !task.is_finished() {
            if self.world.is_stopping() {
                return None;
            }
            // The faults have ended, so little changes between two polls.
            tokio::time::sleep(Duration::from_millis(50)).await;
            self.observe();
        }
        Some(task.await.expect("client tasks are never cancelled, and a panic in one ends the run"))
    }

    /// Waits until some committed metadata is not yet flushed on the node at `index`, or for at most
    /// `timeout_ms` milliseconds.
    async fn await_unflushed_metadata(&mut self, at: usize, ms_max: u64) {
        for _ in 0..ms_max {
            let of = |machine: &Machine| {
                let look = |quorum: &Quorum, log: &Log| (quorum.high_watermark(), log.flushed_through());
                machine.node().and_then(|node| node.controller().inspect(look))
            };
            let committed = self.machines.iter().filter_map(of).map(|(committed, _)| committed).max();
            let flushed = of(&self.machines[at]).map(|(_, flushed)| flushed);
            if committed > flushed || flushed.is_none() || self.world.is_stopping() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
            self.observe();
        }
    }

    /// Ends all faults and starts every node that is not running.
    pub async fn heal(&mut self) {
        self.world.note("the faults end");
        self.world.calm();
        self.world.net.heal();
        if let Some(store) = self.world.store() {
            store.model.lock().calm();
        }
        for at in 0..self.machines.len() {
            let machine = &mut self.machines[at];
            machine.go_on();
            machine.set_clock(0);
            machine.inject(crate::shared::disk::DiskFaults::default());
            machine.disk().freeze_never();
            // A failed log stays offline until its node restarts, which an operator would eventually do.
            if machine.disk().is_frozen() || machine.has_failed_log() {
                self.end(at, End::Kill);
            }
            self.start(at).await;
        }
    }
}
