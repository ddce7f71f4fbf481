//! Fault injection for a cluster run. Injects either a scenario's scripted faults, or a random subset of the
//! fault kinds in random order, several at a time and with fault-free periods between them.

use super::Cluster;
use super::store_faults::StoreOutages;
use crate::direct::{Fault, PlannedFault, Profile};
use crate::shared::ageing::{Ageing, Episode};
use crate::shared::disk::{DiskFaults, Operation};
use crate::shared::rng::Rng;
use crate::whole::machine::End;
use std::collections::VecDeque;
use std::net::IpAddr;

/// A kind of fault that a cluster run injects at random. `HIGHWATER_CLUSTER_WITHOUT` accepts the variant names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A node's process is killed.
    Kill,
    /// A node's machine loses power, which may discard unsynced data.
    PowerCut,
    /// A disk stops persisting writes, and its machine then loses power.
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
    /// All nodes crash simultaneously.
    KillAll,
    /// A machine restarts with an empty disk.
    EmptyDisk,
}

pub(super) const KINDS: [Kind; 13] = [
    Kind::Kill,
    Kind::PowerCut,
    Kind::Freeze,
    Kind::StandStill,
    Kind::RollingRestart,
    Kind::OneWayCut,
    Kind::Isolation,
    Kind::PartialCut,
    Kind::SlowLink,
    Kind::DiskErrors,
    Kind::SlowDisk,
    Kind::KillAll,
    Kind::EmptyDisk,
];

/// Returns the fault kinds that a run picks from. The mixed profile disables about half of all kinds at random;
/// the other profiles use a fixed list.
fn kinds(profile: Profile, rng: &mut Rng) -> Vec<Kind> {
    match profile {
        Profile::Mixed => KINDS.into_iter().filter(|_| rng.happens(500)).collect(),
        Profile::FastElections => {
            vec![Kind::Kill, Kind::RollingRestart, Kind::Isolation, Kind::PartialCut, Kind::StandStill]
        }
        Profile::LostAnswers => vec![Kind::OneWayCut, Kind::SlowLink],
        Profile::PowerLoss => {
            vec![Kind::PowerCut, Kind::Freeze, Kind::SlowDisk, Kind::DiskErrors, Kind::KillAll]
        }
        Profile::Zombie => vec![Kind::StandStill, Kind::Isolation],
        Profile::OneWay => vec![Kind::OneWayCut],
        Profile::None | Profile::FailingLogs => Vec::new(),
    }
}

/// A scheduled action that ends an injected fault. Each `usize` is a machine index.
#[derive(Clone, Debug)]
enum Undo {
    Start(usize),
    GoOn(usize),
    Mend(Vec<(IpAddr, IpAddr)>),
    GoodDisk(usize),
    /// Crashes a machine whose disk is frozen, failed or corrupted, so that it can restart.
    Thaw(usize, End),
}

/// Injects the faults of a cluster run and schedules their recovery.
#[derive(Debug)]
pub(crate) struct FaultInjector {
    rng: Rng,
    kinds: Vec<Kind>,
    /// A scenario's scripted faults, in time order. A run with scripted faults picks no random fault kinds.
    planned: VecDeque<PlannedFault>,
    /// Whether a scripted power loss first waits briefly until the node has committed but unflushed metadata.
    lies_in_wait: bool,
    now_ms: u64,
    /// The recovery actions of the ongoing faults, each with its due time in milliseconds.
    ongoing: Vec<(u64, Undo)>,
    /// The generator for log corruption and the time of the next corruption, in milliseconds. `None` disables
    /// corruption.
    damage: Option<(Rng, u64)>,
    /// The clock jumps and long node outages that have not started yet.
    ageing: Vec<Episode>,
    /// The clock skew episodes that are currently active.
    wrong_clocks: Vec<Episode>,
    /// The earliest time at which the next operator-requested restart may happen, in milliseconds.
    next_restart_ms: u64,
    store: Option<StoreOutages>,
}

impl FaultInjector {
    /// Creates an injector that picks random faults according to `profile`.
    pub(crate) fn new(mut rng: Rng, profile: Profile) -> Self {
        let kinds = kinds(profile, &mut rng);
        Self { kinds, ..Self::planned(rng, &[], false) }
    }

    /// Also injects the given clock jumps and long node outages.
    pub(crate) fn age(&mut self, episodes: Vec<Episode>) {
        self.ageing = episodes;
    }

    /// Also injects silent log corruption.
    pub(crate) fn damage_logs(&mut self, mut rng: Rng) {
        let first_at = rng.within(500, 4000);
        self.damage = Some((rng, first_at));
    }

    /// Also injects the given object store outages.
    pub(super) fn fail_store(&mut self, trouble: StoreOutages) {
        self.store = Some(trouble);
    }

    /// Removes the fault kinds that match `is_excluded` from the random selection.
    pub(crate) fn leave_out(&mut self, is_out: impl Fn(Kind) -> bool) {
        self.kinds.retain(|kind| !is_out(*kind));
    }

    /// Creates an injector for exactly the faults that a scenario lists. With `should_time_power_loss`, each
    /// power loss first waits briefly until the node has committed but unflushed metadata.
    pub(crate) fn planned(rng: Rng, faults: &[PlannedFault], lies_in_wait: bool) -> Self {
        let mut planned = faults.to_vec();
        planned.sort_by_key(|planned| planned.at_ms);
        Self {
            rng,
            kinds: Vec::new(),
            planned: planned.into(),
            lies_in_wait,
            now_ms: 0,
            ongoing: Vec::new(),
            damage: None,
            ageing: Vec::new(),
            wrong_clocks: Vec::new(),
            next_restart_ms: 0,
            store: None,
        }
    }

    /// Injects faults for `duration_ms` simulated milliseconds, or until the run stops.
    pub(crate) async fn make(&mut self, cluster: &mut Cluster, ms: u64) {
        let mut next_at = self.rng.within(200, 1500);
        while self.now_ms < ms && !cluster.world.is_stopping() {
            cluster.pass(10).await;
            self.now_ms += 10;
            self.end_what_is_due(cluster).await;
            while self.planned.front().is_some_and(|planned| planned.at_ms <= self.now_ms) {
                if let Some(PlannedFault { fault, .. }) = self.planned.pop_front() {
                    self.carry_out(cluster, &fault).await;
                }
            }
            self.damage_if_due(cluster);
            self.age_if_due(cluster);
            if let Some(store) = &mut self.store {
                store.step(cluster, self.now_ms);
            }
            self.restart_if_wanted(cluster).await;
            if self.now_ms >= next_at && !self.kinds.is_empty() {
                if self.ongoing.len() < 3 {
                    let kind = *self.rng.pick(&self.kinds);
                    self.begin(cluster, kind).await;
                }
                if self.rng.happens(300) {
                    cluster.compare();
                }
                next_at = self.now_ms + self.rng.within(50, 2500);
            }
        }
        cluster.compare();
        self.end_the_doomed(cluster);
    }

    /// Performs the scheduled crashes of nodes with a frozen or failed disk, although fault injection has
    /// ended. A disk error can surface after the disk has recovered, and leaves its log offline until the next
    /// start.
    fn end_the_doomed(&mut self, cluster: &mut Cluster) {
        for (_, undo) in std::mem::take(&mut self.ongoing) {
            if let Undo::Thaw(at, how) = undo {
                self.thaw(cluster, at, how);
            }
        }
    }

    /// Crashes a machine whose disk is frozen or has failed. A scripted crash happens as specified. A random
    /// crash is limited by the fault budget, which other faults may have used meanwhile.
    fn thaw(&self, cluster: &mut Cluster, at: usize, how: End) {
        let how = if self.is_drawn() { cluster.bound(at, how) } else { how };
        cluster.end_if_running(at, how);
    }

    /// Whether the faults are random. Otherwise a scenario specifies when each node starts.
    const fn is_drawn(&self) -> bool {
        !self.kinds.is_empty() || self.damage.is_some()
    }

    /// If a corruption is due, corrupts a log of a random node and schedules that node's crash, so that its
    /// next incarnation sees the damage.
    fn damage_if_due(&mut self, cluster: &mut Cluster) {
        let Some((rng, due)) = self.damage.as_mut().filter(|(_, due)| *due <= self.now_ms) else { return };
        *due = self.now_ms + rng.within(300, 3000);
        let awake = cluster.awake();
        if !awake.is_empty() {
            let at = *rng.pick(&awake);
            if cluster.damage_log(at, rng) {
                let ends_at = self.now_ms + rng.within(0, 1500);
                self.ongoing.push((ends_at, Undo::Thaw(at, End::Kill)));
            }
        }
    }

    /// Restarts the node that the simulated topic operator requested, if all nodes are running. Pauses between
    /// restarts leave time for the other faults.
    async fn restart_if_wanted(&mut self, cluster: &mut Cluster) {
        let Some(node) = cluster.world.history().restart_wanted.take() else { return };
        let at = node as usize - 1;
        let is_quiet = cluster.awake().len() == cluster.len() && !cluster.machines[at].disk().is_frozen();
        if self.now_ms < self.next_restart_ms || !is_quiet || !cluster.may_die(at) {
            return;
        }
        self.next_restart_ms = self.now_ms + 2500;
        if self.rng.happens(500) {
            cluster.stop(at).await;
        } else {
            cluster.end(at, End::Kill);
        }
        self.later(0, 100, Undo::Start(at));
    }

    /// Starts and ends the clock skews and long node outages that are due.
    fn age_if_due(&mut self, cluster: &mut Cluster) {
        let now = self.now_ms;
        for ended in self.wrong_clocks.extract_if(.., |episode| episode.until_ms <= now) {
            cluster.world.note(format_args!("the end of {ended:?}"));
            cluster.machine(ended.node - 1).set_clock(0);
        }
        for episode in self.ageing.extract_if(.., |episode| episode.from_ms <= now) {
            let at = episode.node - 1;
            if !cluster.awake().contains(&at) {
                continue;
            }
            cluster.world.note(format_args!("{episode:?}"));
            match episode.kind {
                Ageing::WrongClock { ahead_ms } => {
                    cluster.machine(at).set_clock(ahead_ms);
                    self.wrong_clocks.push(episode);
                }
                Ageing::Absence if cluster.may_die(at) => {
                    cluster.end(at, End::Kill);
                    self.ongoing.push((episode.until_ms, Undo::Start(at)));
                }
                Ageing::Absence => {}
            }
        }
    }

    async fn end_what_is_due(&mut self, cluster: &mut Cluster) {
        let now = self.now_ms;
        let due: Vec<Undo> =
            self.ongoing.extract_if(.., |(at, _)| *at <= now).map(|(_, undo)| undo).collect();
        for undo in due {
            match undo {
                Undo::Start(at) => {
                    self.start(cluster, at).await;
                }
                Undo::GoOn(at) => cluster.machine(at).go_on(),
                Undo::Mend(cuts) => cuts.into_iter().for_each(|(from, to)| cluster.world.net.mend(from, to)),
                Undo::GoodDisk(at) => cluster.machine(at).inject(DiskFaults::default()),
                Undo::Thaw(at, how) => {
                    self.thaw(cluster, at, how);
                    if self.is_drawn() {
                        self.start_later(at);
                    }
                }
            }
        }
        if !self.is_drawn() {
            return;
        }
        // Restart any node that halted on its own, as a supervisor would.
        for at in 0..cluster.len() {
            let is_expected =
                self.ongoing.iter().any(|(_, undo)| matches!(undo, Undo::Start(of) if *of == at));
            if cluster.machines[at].node().is_none() && !is_expected {
                self.start_later(at);
            }
        }
    }

    /// Injects one scripted fault of a scenario.
    async fn carry_out(&mut self, cluster: &mut Cluster, fault: &Fault) {
        cluster.world.note(format_args!("{fault:?}"));
        let place = |node: usize| node - 1;
        match *fault {
            Fault::Kill { node } => cluster.end_if_running(place(node), End::Kill),
            Fault::PowerCut { node } => {
                if self.lies_in_wait {
                    cluster.await_unflushed_metadata(place(node), 300).await;
                }
                cluster.end_if_running(place(node), End::PowerCut);
            }
            Fault::DieAfter { node, operations, loses_power } => {
                cluster.machines[place(node)].disk().freeze_after(u64::from(operations));
                let how = if loses_power { End::PowerCut } else { End::Kill };
                self.later(20, 100, Undo::Thaw(place(node), how));
            }
            Fault::FlushError { node } => {
                cluster
                    .machine(place(node))
                    .inject(DiskFaults { sync_error_permille: 1000, ..DiskFaults::default() });
                self.later(50, 200, Undo::Thaw(place(node), End::Kill));
                self.later(0, 40, Undo::GoodDisk(place(node)));
            }
            Fault::Start { node } => cluster.start(place(node)).await,
            Fault::Stop { node } => cluster.stop(place(node)).await,
            Fault::EmptyDisk { node } => {
                cluster.end_if_running(place(node), End::Kill);
                cluster.machine(place(node)).wipe();
                cluster.lost_disk(place(node));
            }
            Fault::SetClock { node, ahead_ms } => cluster.machine(place(node)).set_clock(ahead_ms),
            Fault::Pause { node } => cluster.machine(place(node)).stand_still(),
            Fault::Resume { node } => cluster.machine(place(node)).go_on(),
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
            Fault::Cut { from, to, is_cut } => cluster.set_cut(place(from), place(to), is_cut),
            Fault::Isolate { node, is_cut } => {
                for other in (0..cluster.len()).filter(|other| *other != place(node)) {
                    cluster.set_cut(place(node), other, is_cut);
                    cluster.set_cut(other, place(node), is_cut);
                }
            }
            Fault::SlowLinks { node, factor } => {
                let others = (0..cluster.len()).filter(|other| *other != place(node));
                let cuts =
                    others.map(|other| (cluster.ip(place(node)), cluster.ip(other))).collect::<Vec<_>>();
                cuts.iter().for_each(|(from, to)| cluster.world.net.cut(*from, *to));
                self.later(u64::from(factor), u64::from(factor) * 10, Undo::Mend(cuts));
            }
            Fault::SlowDisk { node, permille, max_ms } => {
                cluster
                    .machine(place(node))
                    .inject(DiskFaults { slow_permille: permille, ..DiskFaults::default() });
                self.later(max_ms, max_ms * 10, Undo::GoodDisk(place(node)));
            }
        }
    }

    fn later(&mut self, ms_from: u64, ms_to: u64, undo: Undo) {
        let at = self.now_ms + self.rng.within(ms_from, ms_to);
        self.ongoing.push((at, undo));
    }

    /// Starts a node and returns `true`, unless its disk is failing. A real broker does not start with an
    /// unwritable log directory either, so the start is then retried shortly afterwards.
    async fn start(&mut self, cluster: &mut Cluster, at: usize) -> bool {
        let is_sound = !cluster.machines[at].disk().is_failing();
        if is_sound {
            cluster.start(at).await;
        } else {
            self.ongoing.push((self.now_ms + 50, Undo::Start(at)));
        }
        is_sound
    }

    fn start_later(&mut self, at: usize) {
        self.later(0, 4000, Undo::Start(at));
    }

    async fn begin(&mut self, cluster: &mut Cluster, kind: Kind) {
        let awake = cluster.awake();
        if awake.is_empty() {
            return;
        }
        let at = *self.rng.pick(&awake);
        match kind {
            Kind::Kill => self.end(cluster, at, End::Kill),
            Kind::PowerCut => self.end(cluster, at, End::PowerCut),
            Kind::Freeze if cluster.may_die(at) => {
                let range = *self.rng.pick(&[3, 30, 200]);
                let operations = self.rng.below(range);
                let disk = cluster.machines[at].disk();
                if operations.is_multiple_of(2) {
                    disk.freeze_after(operations);
                } else {
                    // Operations on file names are rare, but their order matters, so target a specific kind of
                    // operation.
                    let kinds = Operation::ALL;
                    disk.freeze_with(kinds[operations as usize / 2 % kinds.len()], operations % 3);
                }
                self.later(20, 300, Undo::Thaw(at, End::PowerCut));
            }
            Kind::Freeze => {}
            Kind::StandStill => {
                cluster.machine(at).stand_still();
                self.later(100, 5000, Undo::GoOn(at));
            }
            Kind::RollingRestart => self.roll(cluster).await,
            Kind::OneWayCut | Kind::PartialCut | Kind::Isolation | Kind::SlowLink => {
                self.cut(cluster, at, kind);
            }
            Kind::DiskErrors => {
                let faults = self.disk_errors();
                let id = cluster.machines[at].id();
                if !cluster.budget.may_fail_disk(id) {
                    return;
                }
                cluster.budget.failed_disk(id);
                cluster.machine(at).inject(faults);
                self.later(50, 500, Undo::GoodDisk(at));
                // A failed log stays offline until its node restarts.
                self.later(500, 1500, Undo::Thaw(at, End::Kill));
            }
            Kind::SlowDisk => {
                let slow_permille = *self.rng.pick(&[50, 500, 1000]);
                let is_stalled = self.rng.happens(300);
                cluster.machine(at).inject(DiskFaults { slow_permille, is_stalled, ..DiskFaults::default() });
                self.later(50, 1500, Undo::GoodDisk(at));
            }
            Kind::KillAll if awake.iter().any(|at| !cluster.may_die(*at)) => {}
            Kind::KillAll => {
                let how = cluster.budget.bound_all();
                for at in cluster.awake() {
                    cluster.end(at, how);
                    self.start_later(at);
                }
            }
            Kind::EmptyDisk => {
                let is_dying = self.ongoing.iter().any(|(_, undo)| matches!(undo, Undo::Thaw(..)));
                if is_dying || !cluster.may_lose_disk(at) {
                    return;
                }
                cluster.end(at, End::Kill);
                cluster.machine(at).wipe();
                cluster.lost_disk(at);
                self.start_later(at);
            }
        }
    }

    fn end(&mut self, cluster: &mut Cluster, at: usize, how: End) {
        if !cluster.may_die(at) {
            return;
        }
        let how = cluster.bound(at, how);
        cluster.end(at, how);
        self.start_later(at);
    }

    /// Shuts down and restarts the nodes one after another. Stops early if a node cannot restart immediately.
    async fn roll(&mut self, cluster: &mut Cluster) {
        for at in cluster.awake() {
            if cluster.machines[at].node().is_none() || cluster.world.is_stopping() {
                continue;
            }
            cluster.stop(at).await;
            cluster.pass(self.rng.within(10, 300)).await;
            if !self.start(cluster, at).await {
                return; // an operator would not stop the next node before this one is back
            }
            cluster.pass(self.rng.within(10, 1500)).await;
        }
    }

    fn cut(&mut self, cluster: &Cluster, at: usize, kind: Kind) {
        let others: Vec<usize> = (0..cluster.len()).filter(|other| *other != at).collect();
        if others.is_empty() {
            return;
        }
        let (here, other) = (cluster.ip(at), cluster.ip(*self.rng.pick(&others)));
        let cuts: Vec<_> = match kind {
            Kind::OneWayCut if self.rng.happens(500) => {
                others.iter().map(|to| (here, cluster.ip(*to))).collect()
            }
            Kind::OneWayCut => vec![(here, other)],
            Kind::Isolation => {
                others.iter().flat_map(|to| [(here, cluster.ip(*to)), (cluster.ip(*to), here)]).collect()
            }
            _ => vec![(here, other), (other, here)],
        };
        cluster.world.note(format_args!("{kind:?}: {cuts:?}"));
        for (from, to) in &cuts {
            cluster.world.net.cut(*from, *to);
        }
        let (from, to) = if kind == Kind::SlowLink { (20, 200) } else { (100, 6000) };
        self.later(from, to, Undo::Mend(cuts));
    }

    fn disk_errors(&mut self) -> DiskFaults {
        match self.rng.below(2) {
            0 => DiskFaults { append_error_permille: *self.rng.pick(&[20, 200]), ..DiskFaults::default() },
            _ => DiskFaults { sync_error_permille: *self.rng.pick(&[50, 500]), ..DiskFaults::default() },
        }
    }
}
