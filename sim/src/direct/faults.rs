//! What goes wrong in a run: a list of faults with their times, drawn from the seed or written in a scenario.
//!
//! The whole plan exists before the run begins, so that a failing one can be made smaller fault by fault.

use super::network::NetworkFaults;
use crate::shared::ageing::{self, Ageing, Episode};
use crate::shared::rng::Rng;
use crate::shared::scenario::Scenario;
use crate::shared::tier::Outage;
use serde::{Deserialize, Serialize};

/// One thing that goes wrong, or stops to. Nodes are named by their ids, from 1 on; clients count from 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Fault {
    /// The process dies; its page cache stays.
    Kill { node: usize },
    /// The machine loses power: what was not flushed may be gone.
    PowerCut { node: usize },
    /// The process dies between two disk operations.
    DieAfter {
        node: usize,
        /// So many operations from now.
        operations: u32,
        /// Whether the machine goes with it.
        loses_power: bool,
    },
    /// The next flush fails, and the node takes itself down.
    FlushError { node: usize },
    /// The next write or sync of one partition's log fails. The node goes on without that replica.
    LogError { node: usize },
    /// The process dies, and one of its partitions' logs is found corrupt when it is opened. The direct driver only.
    CorruptLog {
        node: usize,
        /// Which of its logs: they are counted from 0, and over again.
        log: usize,
    },
    /// A batch in one of its partitions' logs is overwritten on the device, and nobody knows before it is read. The direct
    /// driver only.
    DamageLog {
        node: usize,
        /// Which of its logs, and which batch: both are counted from 0, and over again.
        log: usize,
    },
    /// The process is asked to stop in good order.
    Stop { node: usize },
    /// A process that is not running starts.
    Start { node: usize },
    /// The process dies and its disk is replaced by an empty one, under the same node id.
    EmptyDisk { node: usize },
    /// The process stands still.
    Pause { node: usize },
    /// It goes on, with old timers.
    Resume { node: usize },
    /// A client stands still.
    PauseClient { client: usize },
    /// It goes on.
    ResumeClient { client: usize },
    /// A member of a group dies for good, or where the scenario `varies` a producer or consumer. The direct driver only.
    KillClient { client: usize },
    /// One direction of a link is cut, or mended.
    Cut {
        /// From this node.
        from: usize,
        /// To that one.
        to: usize,
        /// Whether it is cut.
        is_cut: bool,
    },
    /// A node is cut off from the other nodes, or joined again. Clients still reach it.
    Isolate {
        node: usize,
        /// Whether it is cut off.
        is_cut: bool,
    },
    /// Everything from and to a node takes so many times as long.
    SlowLinks {
        node: usize,
        /// 1 is as usual.
        factor: u32,
    },
    /// A disk takes its time.
    SlowDisk {
        node: usize,
        /// Of a thousand appends, so many take longer.
        permille: u32,
        /// At most so long.
        max_ms: u64,
    },
    /// A machine's wall clock is set wrong, or right again.
    SetClock {
        node: usize,
        /// How far it is ahead from now on; behind if negative.
        ahead_ms: i64,
    },
    /// The object store stops serving, or serves again. The direct driver only.
    StoreOutage {
        /// For which node; for all if it is not said.
        node: Option<usize>,
        /// What its requests meet; the outage ends if it is not said.
        outage: Option<Outage>,
    },
    /// Somebody deletes an object of a partition from the store. The direct driver only.
    TakeObject {
        /// Which: they are counted from 0, and over again.
        object: usize,
    },
    /// An operator recovers those objects. The direct driver only.
    PutBackObjects,
    /// A disk is short of room, so that uploaded segments leave it early, or has room again. The direct driver only.
    LowDisk {
        node: usize,
        /// Whether it begins or ends. It outlasts the other faults unless it is ended.
        is_low: bool,
    },
}

impl Fault {
    /// Whether whole nodes lack it. Their logs fail by what is done to their disks, and they draw the faults of their store.
    pub const fn needs_direct_driver(&self) -> bool {
        matches!(self, Self::LogError { .. } | Self::CorruptLog { .. } | Self::DamageLog { .. })
            || matches!(self, Self::StoreOutage { .. } | Self::TakeObject { .. } | Self::PutBackObjects)
            || matches!(self, Self::LowDisk { .. })
    }

    /// The ids of the nodes that it names.
    pub fn nodes(&self) -> impl Iterator<Item = usize> {
        let named = match *self {
            Self::Cut { from, to, .. } => [Some(from), Some(to)],
            Self::PauseClient { .. } | Self::ResumeClient { .. } | Self::KillClient { .. } => [None, None],
            Self::TakeObject { .. } | Self::PutBackObjects => [None, None],
            Self::StoreOutage { node, .. } => [node, None],
            Self::Kill { node }
            | Self::PowerCut { node }
            | Self::DieAfter { node, .. }
            | Self::FlushError { node }
            | Self::LogError { node }
            | Self::CorruptLog { node, .. }
            | Self::DamageLog { node, .. }
            | Self::Stop { node }
            | Self::Start { node }
            | Self::EmptyDisk { node }
            | Self::Pause { node }
            | Self::Resume { node }
            | Self::Isolate { node, .. }
            | Self::SlowLinks { node, .. }
            | Self::SetClock { node, .. }
            | Self::LowDisk { node, .. }
            | Self::SlowDisk { node, .. } => [Some(node), None],
        };
        named.into_iter().flatten()
    }
}

/// A fault and its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedFault {
    /// Milliseconds since the run began.
    pub at_ms: u64,
    #[serde(flatten)]
    pub fault: Fault,
}

/// Which faults are drawn, and how often.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Profile {
    /// All kinds; about half of them are off in a run.
    #[default]
    Mixed,
    /// Short isolations and kills: leaders change all the time.
    FastElections,
    /// Nothing fails but answers get lost, late and twice.
    LostAnswers,
    /// Power cuts, failed flushes, deaths between disk operations.
    PowerLoss,
    /// Processes and clients stand still and go on.
    Zombie,
    /// One direction of links is cut.
    OneWay,
    /// Logs of single partitions fail or are corrupt, while leaders change.
    FailingLogs,
    /// Nothing.
    None,
}

/// Everything that goes wrong in a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct FaultPlan {
    pub(crate) faults: Vec<PlannedFault>,
    pub(crate) network: NetworkFaults,
    /// How many copies an acknowledged record has: the bound of what may be lost at a time.
    pub(crate) min_isr: usize,
    /// Whether [`Fault::KillClient`] ends producers and consumers, too.
    pub(crate) kills_any_client: bool,
}

/// A kind of trouble, of which one episode is drawn at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultKind {
    Kill,
    PowerCut,
    Die,
    FlushError,
    LogError,
    CorruptLog,
    PauseNode,
    PauseClient,
    OneWay,
    Isolate,
    SlowLinks,
    SlowDisk,
    Bounce,
    Stop,
}

impl Profile {
    const fn fault_kinds(self) -> &'static [FaultKind] {
        use FaultKind::{
            Bounce, CorruptLog, Die, FlushError, Isolate, Kill, LogError, OneWay, PauseClient, PauseNode,
            PowerCut, SlowDisk, SlowLinks, Stop,
        };
        match self {
            Self::Mixed => &[
                Kill,
                PowerCut,
                Die,
                FlushError,
                LogError,
                CorruptLog,
                PauseNode,
                PauseClient,
                OneWay,
                Isolate,
                SlowLinks,
                SlowDisk,
                Bounce,
                Stop,
            ],
            Self::FastElections => &[Kill, Isolate, Isolate, OneWay, Bounce, Stop],
            Self::LostAnswers => &[SlowLinks, OneWay],
            Self::PowerLoss => &[PowerCut, PowerCut, Die, FlushError, SlowDisk],
            Self::Zombie => &[PauseNode, PauseNode, PauseClient, PauseClient],
            Self::OneWay => &[OneWay],
            Self::FailingLogs => &[LogError, LogError, CorruptLog, CorruptLog, Kill, Isolate],
            Self::None => &[],
        }
    }

    /// Whether records are damaged now and then.
    const fn damages_logs(self) -> bool {
        matches!(self, Self::Mixed | Self::FailingLogs)
    }

    /// How long it is quiet between two episodes, in milliseconds.
    const fn quiet(self) -> (u64, u64) {
        match self {
            Self::FastElections => (50, 900),
            _ => (100, 2500),
        }
    }

    fn network(self, rng: &mut Rng) -> NetworkFaults {
        let mut pick = |of: &[u32]| *rng.pick(of);
        match self {
            Self::None => NetworkFaults::default(),
            Self::LostAnswers => NetworkFaults {
                drop_permille: pick(&[20, 100]),
                duplicate_permille: pick(&[20, 200]),
                tail_permille: pick(&[20, 100]),
                lost_answer_permille: pick(&[20, 100]),
            },
            _ => NetworkFaults {
                drop_permille: pick(&[0, 0, 5, 30]),
                duplicate_permille: pick(&[0, 0, 10, 100]),
                tail_permille: pick(&[0, 5, 30]),
                lost_answer_permille: pick(&[0, 0, 5, 30]),
            },
        }
    }
}

impl FaultPlan {
    /// The plan of a scenario: as it is written, or drawn. `of_store` are the drawn faults of its object store.
    pub(crate) fn of(scenario: &Scenario, clients: usize, of_store: Vec<PlannedFault>, mut rng: Rng) -> Self {
        let drawn_network = scenario.profile.network(&mut rng);
        let mut drawn = draw(scenario, clients, &mut rng);
        if scenario.ages {
            add_ageing(&mut drawn, scenario);
        }
        drawn.extend(of_store);
        drawn.sort_by_key(|planned| planned.at_ms);
        Self {
            faults: scenario.faults.clone().unwrap_or(drawn),
            network: scenario.network.unwrap_or(drawn_network),
            min_isr: scenario.min_isr,
            kills_any_client: scenario.varies,
        }
    }
}

fn draw(scenario: &Scenario, clients: usize, rng: &mut Rng) -> Vec<PlannedFault> {
    let all = scenario.profile.fault_kinds();
    let mut kinds: Vec<_> = all.iter().copied().filter(|_| rng.happens(550)).collect();
    if kinds.is_empty() && !all.is_empty() && rng.happens(800) {
        kinds.push(*rng.pick(all));
    }
    let mut faults = Vec::new();
    if kinds.is_empty() {
        return faults;
    }
    let (quiet_min, quiet_max) = scenario.profile.quiet();
    let end = scenario.seconds * 1000;
    // the cluster is to be up first
    let mut at = 1500 + rng.within(quiet_min, quiet_max);
    while at < end {
        let node = 1 + rng.below(scenario.nodes as u64) as usize;
        let trouble = *rng.pick(&kinds);
        let lasts = rng.within(50, *rng.clone().pick(&[300, 1500, 6000]));
        episode(&mut faults, trouble, at, lasts, node, (scenario.nodes, clients), rng);
        at += rng.within(quiet_min, quiet_max);
    }
    if scenario.profile.damages_logs() {
        damage(&mut faults, scenario.nodes, end, rng);
    }
    // Late in the run: after the faults no member comes or goes, so only a time-out removes the dead.
    while clients > 0 && rng.happens(500) {
        let fault = Fault::KillClient { client: rng.below(clients as u64) as usize };
        faults.push(PlannedFault { at_ms: end - rng.within(1, end / 4), fault });
    }
    faults.sort_by_key(|planned| planned.at_ms);
    faults
}

/// Adds clocks that jump and long absences. No other episode starts a node that is to stay away.
fn add_ageing(faults: &mut Vec<PlannedFault>, scenario: &Scenario) {
    let episodes = ageing::draw(scenario.seed, scenario.nodes, (1500, scenario.seconds * 1000));
    for Episode { node, from_ms, until_ms, kind } in episodes {
        let (begin, end) = match kind {
            Ageing::WrongClock { ahead_ms } => {
                (Fault::SetClock { node, ahead_ms }, Fault::SetClock { node, ahead_ms: 0 })
            }
            Ageing::Absence => {
                let is_within = |planned: &PlannedFault| (from_ms..until_ms).contains(&planned.at_ms);
                faults.retain(|planned| !(is_within(planned) && planned.fault == Fault::Start { node }));
                (Fault::Kill { node }, Fault::Start { node })
            }
        };
        faults.push(PlannedFault { at_ms: from_ms, fault: begin });
        faults.push(PlannedFault { at_ms: until_ms, fault: end });
    }
    faults.sort_by_key(|planned| planned.at_ms);
}

/// Damages logs in some of the runs, whatever else goes wrong there.
fn damage(faults: &mut Vec<PlannedFault>, nodes: usize, end_ms: u64, rng: &mut Rng) {
    let mut at_ms = 2000 + rng.within(0, 4000);
    while at_ms < end_ms && rng.happens(600) {
        let node = 1 + rng.below(nodes as u64) as usize;
        faults.push(PlannedFault { at_ms, fault: Fault::DamageLog { node, log: rng.below(1000) as usize } });
        at_ms += rng.within(1000, 8000);
    }
}

/// Adds one episode: its begin and its end.
fn episode(
    faults: &mut Vec<PlannedFault>,
    trouble: FaultKind,
    at: u64,
    lasts: u64,
    node: usize,
    (nodes, clients): (usize, usize),
    rng: &mut Rng,
) {
    let mut plan = |at_ms, fault| faults.push(PlannedFault { at_ms, fault });
    let until = at + lasts;
    match trouble {
        FaultKind::Kill => {
            plan(at, Fault::Kill { node });
            plan(until, Fault::Start { node });
        }
        FaultKind::PowerCut => {
            plan(at, Fault::PowerCut { node });
            plan(until, Fault::Start { node });
        }
        FaultKind::Bounce => {
            plan(at, Fault::Kill { node });
            plan(at + 1 + lasts % 50, Fault::Start { node });
        }
        FaultKind::Stop => {
            plan(at, Fault::Stop { node });
            // whoever cannot hand over in time is killed by an impatient operator
            plan(until + 3000, Fault::Kill { node });
            plan(until + 3010, Fault::Start { node });
        }
        FaultKind::Die => {
            let operations = 1 + rng.below(*rng.clone().pick(&[3, 30, 300])) as u32;
            plan(at, Fault::DieAfter { node, operations, loses_power: rng.happens(500) });
            plan(until, Fault::Start { node });
        }
        FaultKind::FlushError => {
            plan(at, Fault::FlushError { node });
            plan(until, Fault::Start { node });
        }
        FaultKind::LogError => {
            plan(at, Fault::LogError { node });
            // the operator hears of it and starts the node anew; now and then before the log has failed
            plan(until, Fault::Kill { node });
            plan(until + 10, Fault::Start { node });
        }
        FaultKind::CorruptLog => {
            plan(at, Fault::CorruptLog { node, log: rng.below(16) as usize });
            plan(at + 1 + lasts % 500, Fault::Start { node });
        }
        FaultKind::PauseNode => {
            plan(at, Fault::Pause { node });
            plan(until, Fault::Resume { node });
        }
        FaultKind::PauseClient => {
            if clients > 0 {
                let client = rng.below(clients as u64) as usize;
                plan(at, Fault::PauseClient { client });
                plan(until, Fault::ResumeClient { client });
            }
        }
        FaultKind::OneWay => {
            let to = 1 + rng.below(nodes as u64) as usize;
            plan(at, Fault::Cut { from: node, to, is_cut: true });
            plan(until, Fault::Cut { from: node, to, is_cut: false });
        }
        FaultKind::Isolate => {
            plan(at, Fault::Isolate { node, is_cut: true });
            plan(until, Fault::Isolate { node, is_cut: false });
        }
        FaultKind::SlowLinks => {
            plan(at, Fault::SlowLinks { node, factor: *rng.pick(&[5, 50, 500]) });
            plan(until, Fault::SlowLinks { node, factor: 1 });
        }
        FaultKind::SlowDisk => {
            let max_ms = *rng.pick(&[5, 50, 500]);
            plan(at, Fault::SlowDisk { node, permille: *rng.pick(&[20, 300]), max_ms });
            plan(until, Fault::SlowDisk { node, permille: 0, max_ms: 0 });
        }
    }
}
