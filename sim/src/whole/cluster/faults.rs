//! Fault injection for a cluster run. Injects either a scenario's scripted faults, or a random subset of the
//! fault kinds in random order, several at a time and with fault-free periods between them.

use super::SimCluster;
use super::operator_faults::{OperatorFaultInjector, ScheduledStart};
use super::store_faults::StoreFaultInjector;
use crate::direct::{Fault, FaultProfile, PlannedFault};
use crate::shared::ageing::{AgeingEpisode, AgeingFault};
use crate::shared::disk::{DiskFaults, DiskOperation};
use crate::shared::rng::Rng;
use crate::whole::machine::CrashKind;
use std::collections::VecDeque;
use std::net::IpAddr;

/// A kind of fault that a cluster run injects at random. `HIGHWATER_CLUSTER_WITHOUT` accepts the variant names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterFaultKind {
    /// A node's process is killed.
    Kill,
    /// A node's machine loses power, which may discard unsynced data.
    PowerCut,
    /// A disk stops persisting writes after a random operation, and its node then loses power. This simulates a
    /// crash between two disk operations.
    Freeze,
    /// A node's process is suspended for a while.
    StandStill,
    /// The nodes are shut down cleanly and restarted one after another.
    RollingRestart,
    /// Traffic from one machine to one or all of the others is blocked, in that direction only.
    OneWayCut,
    /// One machine is partitioned from all other nodes in both directions.
    Isolation,
    /// The link between two machines is blocked in both directions.
    PartialCut,
    /// The link between two machines stalls briefly.
    SlowLink,
    /// A disk fails some of its writes or syncs.
    DiskErrors,
    /// A disk's operations become slow or stall.
    SlowDisk,
    /// All running nodes that are not suspended crash simultaneously. They lose power if that cannot lose
    /// acknowledged records, and are killed otherwise.
    KillAll,
    /// A machine restarts with an empty disk.
    EmptyDisk,
}

pub(super) const FAULT_KINDS: [ClusterFaultKind; 13] = [
    ClusterFaultKind::Kill,
    ClusterFaultKind::PowerCut,
    ClusterFaultKind::Freeze,
    ClusterFaultKind::StandStill,
    ClusterFaultKind::RollingRestart,
    ClusterFaultKind::OneWayCut,
    ClusterFaultKind::Isolation,
    ClusterFaultKind::PartialCut,
    ClusterFaultKind::SlowLink,
    ClusterFaultKind::DiskErrors,
    ClusterFaultKind::SlowDisk,
    ClusterFaultKind::KillAll,
    ClusterFaultKind::EmptyDisk,
];

/// Returns the fault kinds that a run picks from. The mixed profile disables about half of all kinds at random;
/// the other profiles use a fixed list.
fn kinds_for_profile(profile: FaultProfile, rng: &mut Rng) -> Vec<ClusterFaultKind> {
    match profile {
        FaultProfile::Mixed => FAULT_KINDS.into_iter().filter(|_| rng.happens(500)).collect(),
        FaultProfile::FastElections => {
            vec![
                ClusterFaultKind::Kill,
                ClusterFaultKind::RollingRestart,
                ClusterFaultKind::Isolation,
                ClusterFaultKind::PartialCut,
                ClusterFaultKind::StandStill,
            ]
        }
        FaultProfile::LostAnswers => vec![ClusterFaultKind::OneWayCut, ClusterFaultKind::SlowLink],
        FaultProfile::PowerLoss => {
            vec![
                ClusterFaultKind::PowerCut,
                ClusterFaultKind::Freeze,
                ClusterFaultKind::SlowDisk,
                ClusterFaultKind::DiskErrors,
                ClusterFaultKind::KillAll,
            ]
        }
        FaultProfile::Zombie => vec![ClusterFaultKind::StandStill, ClusterFaultKind::Isolation],
        FaultProfile::OneWay => vec![ClusterFaultKind::OneWayCut],
        FaultProfile::None | FaultProfile::FailingLogs => Vec::new(),
    }
}

/// A scheduled action that ends an injected fault. Each `usize` is the index of a node in the cluster, which is
/// its id minus one.
#[derive(Clone, Debug)]
enum FaultRecovery {
    Start(usize),
    Resume(usize),
    UnblockLinks(Vec<(IpAddr, IpAddr)>),
    ClearDiskFaults(usize),
    /// Crashes the node at this index, whose disk has stopped persisting writes, has failed or was corrupted.
    /// The node then recovers from that disk at its next start.
    Crash(usize, CrashKind),
}

/// Injects the faults of a cluster run and schedules their recovery.
#[derive(Debug)]
pub(crate) struct FaultInjector {
    rng: Rng,
    kinds: Vec<ClusterFaultKind>,
    /// A scenario's scripted faults, in time order. A run with scripted faults picks no random fault kinds.
    planned: VecDeque<PlannedFault>,
    /// Whether a scripted power loss first waits up to 300 ms until some committed metadata is not yet flushed
    /// on the node, so that the node loses it.
    should_time_power_loss: bool,
    now_ms: u64,
    /// The recovery actions of the ongoing faults, each with its due time in milliseconds.
    ongoing: Vec<(u64, FaultRecovery)>,
    /// The generator for log corruption and the time of the next corruption, in milliseconds. `None` disables
    /// corruption.
    log_corruption: Option<(Rng, u64)>,
    /// The clock jumps and long node outages that have not started yet.
    ageing: Vec<AgeingEpisode>,
    /// The clock skew episodes that are currently active.
    skewed_clocks: Vec<AgeingEpisode>,
    /// The earliest time, in milliseconds since fault injection began, at which a workload client's request to
    /// restart a node is granted.
    next_restart_ms: u64,
    store: Option<StoreFaultInjector>,
    operator_faults: OperatorFaultInjector,
}

impl FaultInjector {
    /// Creates an injector that picks random faults according to `profile`.
    pub(crate) fn new(mut rng: Rng, profile: FaultProfile) -> Self {
        let kinds = kinds_for_profile(profile, &mut rng);
        Self { kinds, ..Self::scripted(rng, &[], false) }
    }

    /// Also injects the given clock jumps and long node outages.
    pub(crate) fn enable_ageing(&mut self, episodes: Vec<AgeingEpisode>) {
        self.ageing = episodes;
    }

    /// Also injects silent log corruption.
    pub(crate) fn enable_log_corruption(&mut self, mut rng: Rng) {
        let first_at = rng.within(500, 4000);
        self.log_corruption = Some((rng, first_at));
    }

    /// Also injects the given object store outages.
    pub(super) fn enable_store_outages(&mut self, outages: StoreFaultInjector) {
        self.store = Some(outages);
    }

    /// Also injects the given changes to disks and settings, and late requests.
    pub(super) fn enable_operator_faults(&mut self, faults: OperatorFaultInjector) {
        self.operator_faults = faults;
    }

    /// Removes the fault kinds that match `is_excluded` from the random selection.
    pub(crate) fn exclude_kinds(&mut self, is_excluded: impl Fn(ClusterFaultKind) -> bool) {
        self.kinds.retain(|kind| !is_excluded(*kind));
    }

    /// Creates an injector for exactly the faults that a scenario lists. With `should_time_power_loss`, each
    /// power loss first waits briefly until the node has committed but unflushed metadata.
    pub(crate) fn scripted(rng: Rng, faults: &[PlannedFault], should_time_power_loss: bool) -> Self {
        let mut planned = faults.to_vec();
        planned.sort_by_key(|planned| planned.at_ms);
        Self {
            rng,
            kinds: Vec::new(),
            planned: planned.into(),
            should_time_power_loss,
            now_ms: 0,
            ongoing: Vec::new(),
            log_corruption: None,
            ageing: Vec::new(),
            skewed_clocks: Vec::new(),
            next_restart_ms: 0,
            store: None,
            operator_faults: OperatorFaultInjector::default(),
        }
    }

    /// Injects faults for `duration_ms` simulated milliseconds, or until the run stops.
    pub(crate) async fn run(&mut self, cluster: &mut SimCluster, duration_ms: u64) {
        let mut next_at = self.rng.within(200, 1500);
        while self.now_ms < duration_ms && !cluster.world.is_stopping() {
            cluster.run_for(10).await;
            self.now_ms += 10;
            self.recover_due_faults(cluster).await;
            while self.planned.front().is_some_and(|planned| planned.at_ms <= self.now_ms) {
                if let Some(PlannedFault { fault, .. }) = self.planned.pop_front() {
                    self.inject_scripted(cluster, &fault).await;
                }
            }
            self.inject_operator_faults_if_due(cluster).await;
            self.corrupt_log_if_due(cluster);
            self.apply_ageing_if_due(cluster);
            if let Some(store) = &mut self.store {
                store.apply_due_faults(cluster, self.now_ms);
            }
            self.restart_if_requested(cluster).await;
            if self.now_ms >= next_at && !self.kinds.is_empty() {
                if self.ongoing.len() < 3 {
                    let kind = *self.rng.pick(&self.kinds);
                    self.inject_random(cluster, kind).await;
                }
                if self.rng.happens(300) {
                    cluster.compare_logs();
                }
                next_at = self.now_ms + self.rng.within(50, 2500);
            }
        }
        cluster.compare_logs();
        self.crash_pending_nodes(cluster);
    }

    /// Performs the scheduled crashes of nodes with a faulty disk that are still pending when fault injection
    /// ends. They are necessary because a disk error can surface after the disk has recovered, and leaves its
    /// log offline until the next start.
    fn crash_pending_nodes(&mut self, cluster: &mut SimCluster) {
        for (_, recovery) in std::mem::take(&mut self.ongoing) {
            if let FaultRecovery::Crash(index, crash_kind) = recovery {
                self.crash_node_with_failed_disk(cluster, index, crash_kind);
            }
        }
    }

    /// Crashes the node at `index` after a disk fault, if it is running. A scripted crash happens as specified.
    /// With random faults, a power loss becomes a kill if other faults have since made it a risk to
    /// acknowledged records.
    fn crash_node_with_failed_disk(&self, cluster: &mut SimCluster, index: usize, crash_kind: CrashKind) {
        let crash_kind =
            if self.is_random() { cluster.limit_crash_kind(index, crash_kind) } else { crash_kind };
        cluster.crash_if_running(index, crash_kind);
    }

    /// Whether any random fault kinds or log corruption are enabled. The injector then restarts crashed nodes
    /// itself; otherwise a scenario specifies when each node starts.
    const fn is_random(&self) -> bool {
        !self.kinds.is_empty() || self.log_corruption.is_some()
    }

    /// Whether a node with a frozen, failed or corrupted disk has yet to crash. The fault budget does not know
    /// yet what that crash will lose.
    fn is_crash_pending(&self) -> bool {
        self.ongoing.iter().any(|(_, recovery)| matches!(recovery, FaultRecovery::Crash(..)))
    }

    /// Injects the operators' faults that are due, and schedules the starts of the nodes that a random one has
    /// stopped.
    async fn inject_operator_faults_if_due(&mut self, cluster: &mut SimCluster) {
        self.operator_faults.inject_planned(cluster, self.now_ms).await;
        if !self.is_crash_pending() {
            for ScheduledStart { at_ms, index } in
                self.operator_faults.inject_random(cluster, self.now_ms).await
            {
                self.ongoing.push((at_ms, FaultRecovery::Start(index)));
            }
        }
    }

    /// If a corruption is due, corrupts a log of a random node and schedules that node's crash, so that its
    /// next incarnation sees the damage.
    fn corrupt_log_if_due(&mut self, cluster: &mut SimCluster) {
        let Some((rng, due)) = self.log_corruption.as_mut().filter(|(_, due)| *due <= self.now_ms) else {
            return;
        };
        *due = self.now_ms + rng.within(300, 3000);
        let active = cluster.active_machines();
        if !active.is_empty() {
            let index = *rng.pick(&active);
            if cluster.damage_log(index, rng) {
                let ends_at = self.now_ms + rng.within(0, 1500);
                self.ongoing.push((ends_at, FaultRecovery::Crash(index, CrashKind::Kill)));
            }
        }
    }

    /// Stops or kills the node whose restart a workload client has requested, and schedules its start. Drops
    /// the request in these cases:
    /// - Any node is down or suspended.
    /// - The node's disk has stopped persisting writes, or its crash would risk acknowledged records.
    /// - The last requested restart was less than 2.5 s ago. This leaves time for the other faults.
    async fn restart_if_requested(&mut self, cluster: &mut SimCluster) {
        let Some(node) = cluster.world.history().requested_restart.take() else { return };
        let index = node as usize - 1;
        let is_healthy =
            cluster.active_machines().len() == cluster.len() && !cluster.machines[index].disk().is_frozen();
        if self.now_ms < self.next_restart_ms || !is_healthy || !cluster.can_crash(index) {
            return;
        }
        self.next_restart_ms = self.now_ms + 2500;
        if self.rng.happens(500) {
            cluster.stop(index).await;
        } else {
            cluster.crash(index, CrashKind::Kill);
        }
        self.schedule_recovery(0, 100, FaultRecovery::Start(index));
    }

    /// Starts and ends the clock skews and long node outages that are due.
    fn apply_ageing_if_due(&mut self, cluster: &mut SimCluster) {
        let now = self.now_ms;
        for ended in self.skewed_clocks.extract_if(.., |episode| episode.until_ms <= now) {
            cluster.world.record_key_event(format_args!("the end of {ended:?}"));
            cluster.machine(ended.node - 1).set_clock(0);
        }
        for episode in self.ageing.extract_if(.., |episode| episode.from_ms <= now) {
            let index = episode.node - 1;
            if !cluster.active_machines().contains(&index) {
                continue;
            }
            cluster.world.record_key_event(format_args!("{episode:?}"));
            match episode.kind {
                AgeingFault::ClockSkew { ahead_ms } => {
                    cluster.machine(index).set_clock(ahead_ms);
                    self.skewed_clocks.push(episode);
                }
                AgeingFault::LongOutage if cluster.can_crash(index) => {
                    cluster.crash(index, CrashKind::Kill);
                    self.ongoing.push((episode.until_ms, FaultRecovery::Start(index)));
                }
                AgeingFault::LongOutage => {}
            }
        }
    }

    async fn recover_due_faults(&mut self, cluster: &mut SimCluster) {
        let now = self.now_ms;
        let due: Vec<FaultRecovery> =
            self.ongoing.extract_if(.., |(at, _)| *at <= now).map(|(_, recovery)| recovery).collect();
        for recovery in due {
            match recovery {
                FaultRecovery::Start(at) => {
                    self.try_start(cluster, at).await;
                }
                FaultRecovery::Resume(at) => cluster.machine(at).resume(),
                FaultRecovery::UnblockLinks(links) => {
                    links.into_iter().for_each(|(from, to)| cluster.world.net.unblock_link(from, to));
                }
                FaultRecovery::ClearDiskFaults(at) => {
                    cluster.machine(at).inject_disk_faults(DiskFaults::default());
                }
                FaultRecovery::Crash(at, crash_kind) => {
                    self.crash_node_with_failed_disk(cluster, at, crash_kind);
                    if self.is_random() {
                        self.schedule_start(at);
                    }
                }
            }
        }
        if !self.is_random() {
            return;
        }
        // Restart any node that halted on its own, as a supervisor would.
        for (at, machine) in cluster.machines.iter().enumerate() {
            let is_expected = self
                .ongoing
                .iter()
                .any(|(_, recovery)| matches!(recovery, FaultRecovery::Start(scheduled) if *scheduled == at));
            if machine.node().is_none() && !is_expected {
                self.schedule_start(at);
            }
        }
    }

    /// Injects one scripted fault of a scenario.
    async fn inject_scripted(&mut self, cluster: &mut SimCluster, fault: &Fault) {
        cluster.world.record_key_event(format_args!("{fault:?}"));
        let index_of = |node: usize| node - 1;
        match *fault {
            Fault::Kill { node } => cluster.crash_if_running(index_of(node), CrashKind::Kill),
            Fault::PowerCut { node } => {
                if self.should_time_power_loss {
                    cluster.await_unflushed_metadata(index_of(node), 300).await;
                }
                cluster.crash_if_running(index_of(node), CrashKind::PowerLoss);
            }
            Fault::DieAfter { node, operations, loses_power } => {
                cluster.machines[index_of(node)].disk().freeze_after(u64::from(operations));
                let crash_kind = if loses_power { CrashKind::PowerLoss } else { CrashKind::Kill };
                self.schedule_recovery(20, 100, FaultRecovery::Crash(index_of(node), crash_kind));
            }
            Fault::FlushError { node } => {
                cluster
                    .machine(index_of(node))
                    .inject_disk_faults(DiskFaults { sync_error_permille: 1000, ..DiskFaults::default() });
                self.schedule_recovery(50, 200, FaultRecovery::Crash(index_of(node), CrashKind::Kill));
                self.schedule_recovery(0, 40, FaultRecovery::ClearDiskFaults(index_of(node)));
            }
            Fault::Start { node } => cluster.start(index_of(node)).await,
            Fault::Stop { node } => cluster.stop(index_of(node)).await,
            Fault::EmptyDisk { node } => {
                cluster.crash_if_running(index_of(node), CrashKind::Kill);
                cluster.machine(index_of(node)).wipe();
                cluster.record_disk_loss(index_of(node));
            }
            Fault::SetClock { node, ahead_ms } => cluster.machine(index_of(node)).set_clock(ahead_ms),
            Fault::Pause { node } => cluster.machine(index_of(node)).suspend(),
            Fault::Resume { node } => cluster.machine(index_of(node)).resume(),
            Fault::LogError { .. }
            | Fault::CorruptLog { .. }
            | Fault::DamageLog { .. }
            | Fault::StoreOutage { .. }
            | Fault::LowDisk { .. }
            | Fault::TakeObject { .. }
            | Fault::PutBackObjects => {
                unreachable!("a scenario with such a fault is rejected by the full-node driver")
            }
            // In this driver all clients share one machine, so faults of individual clients do not apply.
            Fault::PauseClient { .. } | Fault::ResumeClient { .. } | Fault::KillClient { .. } => {}
            Fault::Cut { from, to, is_cut: is_blocked } => {
                cluster.set_link_blocked(index_of(from), index_of(to), is_blocked);
            }
            Fault::Isolate { node, is_cut: is_blocked } => {
                for other in (0..cluster.len()).filter(|other| *other != index_of(node)) {
                    cluster.set_link_blocked(index_of(node), other, is_blocked);
                    cluster.set_link_blocked(other, index_of(node), is_blocked);
                }
            }
            Fault::SlowLinks { node, factor } => {
                let others = (0..cluster.len()).filter(|other| *other != index_of(node));
                let links =
                    others.map(|other| (cluster.ip(index_of(node)), cluster.ip(other))).collect::<Vec<_>>();
                links.iter().for_each(|(from, to)| cluster.world.net.block_link(*from, *to));
                self.schedule_recovery(
                    u64::from(factor),
                    u64::from(factor) * 10,
                    FaultRecovery::UnblockLinks(links),
                );
            }
            Fault::SlowDisk { node, permille, max_ms } => {
                cluster
                    .machine(index_of(node))
                    .inject_disk_faults(DiskFaults { slow_permille: permille, ..DiskFaults::default() });
                self.schedule_recovery(max_ms, max_ms * 10, FaultRecovery::ClearDiskFaults(index_of(node)));
            }
        }
    }

    fn schedule_recovery(&mut self, min_ms: u64, max_ms: u64, recovery: FaultRecovery) {
        let due_ms = self.now_ms + self.rng.within(min_ms, max_ms);
        self.ongoing.push((due_ms, recovery));
    }

    /// Starts the node at `index` and returns `true`. If its disk is failing, schedules another attempt and
    /// returns `false` instead, because a real broker does not start with an unwritable log directory either.
    async fn try_start(&mut self, cluster: &mut SimCluster, index: usize) -> bool {
        let is_disk_healthy = !cluster.machines[index].disk().is_failing();
        if is_disk_healthy {
            cluster.start(index).await;
        } else {
            self.ongoing.push((self.now_ms + 50, FaultRecovery::Start(index)));
        }
        is_disk_healthy
    }

    fn schedule_start(&mut self, index: usize) {
        self.schedule_recovery(0, 4000, FaultRecovery::Start(index));
    }

    async fn inject_random(&mut self, cluster: &mut SimCluster, kind: ClusterFaultKind) {
        let active = cluster.active_machines();
        if active.is_empty() {
            return;
        }
        let index = *self.rng.pick(&active);
        match kind {
            ClusterFaultKind::Kill => self.crash_and_schedule_start(cluster, index, CrashKind::Kill),
            ClusterFaultKind::PowerCut => self.crash_and_schedule_start(cluster, index, CrashKind::PowerLoss),
            ClusterFaultKind::Freeze if cluster.can_crash(index) => {
                let range = *self.rng.pick(&[3, 30, 200]);
                let operations = self.rng.below(range);
                let disk = cluster.machines[index].disk();
                if operations.is_multiple_of(2) {
                    disk.freeze_after(operations);
                } else {
                    // Operations on file names are rare, but their order matters, so target a specific kind of
                    // operation.
                    let kinds = DiskOperation::ALL;
                    disk.freeze_after_kind(kinds[operations as usize / 2 % kinds.len()], operations % 3);
                }
                self.schedule_recovery(20, 300, FaultRecovery::Crash(index, CrashKind::PowerLoss));
            }
            ClusterFaultKind::Freeze => {}
            ClusterFaultKind::StandStill => {
                cluster.machine(index).suspend();
                self.schedule_recovery(100, 5000, FaultRecovery::Resume(index));
            }
            ClusterFaultKind::RollingRestart => self.rolling_restart(cluster).await,
            ClusterFaultKind::OneWayCut
            | ClusterFaultKind::PartialCut
            | ClusterFaultKind::Isolation
            | ClusterFaultKind::SlowLink => {
                self.block_links(cluster, index, kind);
            }
            ClusterFaultKind::DiskErrors => {
                let faults = self.random_disk_errors();
                let id = cluster.machines[index].id();
                if !cluster.budget.can_fail_disk(id) {
                    return;
                }
                cluster.budget.record_disk_failure(id);
                cluster.machine(index).inject_disk_faults(faults);
                self.schedule_recovery(50, 500, FaultRecovery::ClearDiskFaults(index));
                // A failed log stays offline until its node restarts.
                self.schedule_recovery(500, 1500, FaultRecovery::Crash(index, CrashKind::Kill));
            }
            ClusterFaultKind::SlowDisk => {
                let slow_permille = *self.rng.pick(&[50, 500, 1000]);
                let is_stalled = self.rng.happens(300);
                cluster.machine(index).inject_disk_faults(DiskFaults {
                    slow_permille,
                    is_stalled,
                    ..DiskFaults::default()
                });
                self.schedule_recovery(50, 1500, FaultRecovery::ClearDiskFaults(index));
            }
            ClusterFaultKind::KillAll if active.iter().any(|index| !cluster.can_crash(*index)) => {}
            ClusterFaultKind::KillAll => {
                let crash_kind = cluster.budget.crash_kind_for_all();
                for index in cluster.active_machines() {
                    cluster.crash(index, crash_kind);
                    self.schedule_start(index);
                }
            }
            ClusterFaultKind::EmptyDisk => {
                if self.is_crash_pending() || !cluster.can_lose_disk(index) {
                    return;
                }
                cluster.crash(index, CrashKind::Kill);
                cluster.machine(index).wipe();
                cluster.record_disk_loss(index);
                self.schedule_start(index);
            }
        }
    }

    fn crash_and_schedule_start(&mut self, cluster: &mut SimCluster, index: usize, crash_kind: CrashKind) {
        if !cluster.can_crash(index) {
            return;
        }
        let crash_kind = cluster.limit_crash_kind(index, crash_kind);
        cluster.crash(index, crash_kind);
        self.schedule_start(index);
    }

    /// Shuts down and restarts the nodes one after another. Stops early if a node cannot restart immediately.
    async fn rolling_restart(&mut self, cluster: &mut SimCluster) {
        for index in cluster.active_machines() {
            if cluster.machines[index].node().is_none() || cluster.world.is_stopping() {
                continue;
            }
            cluster.stop(index).await;
            cluster.run_for(self.rng.within(10, 300)).await;
            if !self.try_start(cluster, index).await {
                return; // an operator would not stop the next node before this one is back
            }
            cluster.run_for(self.rng.within(10, 1500)).await;
        }
    }

    fn block_links(&mut self, cluster: &SimCluster, index: usize, kind: ClusterFaultKind) {
        let others: Vec<usize> = (0..cluster.len()).filter(|other| *other != index).collect();
        if others.is_empty() {
            return;
        }
        let (local_ip, other) = (cluster.ip(index), cluster.ip(*self.rng.pick(&others)));
        let links: Vec<_> = match kind {
            ClusterFaultKind::OneWayCut if self.rng.happens(500) => {
                others.iter().map(|to| (local_ip, cluster.ip(*to))).collect()
            }
            ClusterFaultKind::OneWayCut => vec![(local_ip, other)],
            ClusterFaultKind::Isolation => others
                .iter()
                .flat_map(|to| [(local_ip, cluster.ip(*to)), (cluster.ip(*to), local_ip)])
                .collect(),
            _ => vec![(local_ip, other), (other, local_ip)],
        };
        cluster.world.record_key_event(format_args!("{kind:?}: {links:?}"));
        for (from, to) in &links {
            cluster.world.net.block_link(*from, *to);
        }
        let (from, to) = if kind == ClusterFaultKind::SlowLink { (20, 200) } else { (100, 6000) };
        self.schedule_recovery(from, to, FaultRecovery::UnblockLinks(links));
    }

    fn random_disk_errors(&mut self) -> DiskFaults {
        // On a slow disk, the error arrives only with the operation's completion.
        let base = DiskFaults { slow_permille: *self.rng.pick(&[0, 500]), ..DiskFaults::default() };
        match self.rng.below(2) {
            0 => DiskFaults { append_error_permille: *self.rng.pick(&[20, 200]), ..base },
            _ => DiskFaults { sync_error_permille: *self.rng.pick(&[50, 500]), ..base },
        }
    }
}
