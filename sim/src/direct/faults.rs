//! The fault plan of a run: a list of timed faults, either generated from the seed or written in a scenario.
//!
//! The complete plan exists before the run starts, so that a failing plan can be shrunk one fault at a time.

use super::network::NetworkFaults;
use crate::shared::ageing::{self, Ageing, Episode};
use crate::shared::rng::Rng;
use crate::shared::scenario::Scenario;
use crate::shared::tier::Outage;
use serde::{Deserialize, Serialize};

/// An event that starts or ends a fault. Nodes are identified by their ids, which start at 1, and clients by
/// their zero-based index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Fault {
    /// Kills the node's process. Unflushed data survives in the page cache.
    Kill { node: usize },
    /// Cuts the power of the node's machine, so unflushed data may be lost.
    PowerCut { node: usize },
    /// Arms a crash of the node's process between two future disk operations.
    DieAfter {
        node: usize,
        /// The number of disk operations from now until the crash.
        operations: u32,
        /// Whether the machine also loses power in the crash.
        loses_power: bool,
    },
    /// Makes the node's next flush fail, after which the node terminates itself.
    FlushError { node: usize },
    /// Makes the next write or sync of one partition's log fail. The node continues without that replica.
    LogError { node: usize },
    /// Kills the node's process and corrupts one of its partition logs, which the node detects when it opens
    /// the log. Direct driver only.
    CorruptLog {
        node: usize,
        /// The zero-based index of the log to corrupt, modulo the number of eligible logs.
        log: usize,
    },
    /// Overwrites a batch in one of the node's partition logs on disk. The damage goes unnoticed until the
    /// batch is read. Direct driver only.
    DamageLog {
        node: usize,
        /// Selects both the log and the batch to damage: a zero-based index, modulo the number of logs or
        /// batches.
        log: usize,
    },
    /// Requests a clean shutdown of the node's process.
    Stop { node: usize },
    /// Starts the node's process, unless it is already running.
    Start { node: usize },
    /// Kills the node's process and replaces its disk with an empty one. The node keeps its id.
    EmptyDisk { node: usize },
    /// Suspends the node's process until a `Resume`.
    Pause { node: usize },
    /// Resumes a paused node. Timers that expired during the pause fire late.
    Resume { node: usize },
    /// Suspends a client until a `ResumeClient`.
    PauseClient { client: usize },
    /// Resumes a paused client.
    ResumeClient { client: usize },
    /// Permanently kills a group member. If the scenario sets `varies`, it can also kill a producer or
    /// consumer. Direct driver only.
    KillClient { client: usize },
    /// Disconnects or restores one direction of the link between two nodes.
    Cut {
        /// The id of the sending node.
        from: usize,
        /// The id of the receiving node.
        to: usize,
        /// `true` disconnects the link, and `false` restores it.
        is_cut: bool,
    },
    /// Partitions a node from all other nodes, or reconnects it. Clients can still reach the node.
    Isolate {
        node: usize,
        /// `true` isolates the node, and `false` reconnects it.
        is_cut: bool,
    },
    /// Multiplies the latency of all messages from and to a node.
    SlowLinks {
        node: usize,
        /// The latency multiplier. 1 restores the normal latency.
        factor: u32,
    },
    /// Delays some appends and flushes on the node's disk.
    SlowDisk {
        node: usize,
        /// The probability, in permille, that an append is delayed.
        permille: u32,
        /// The maximum delay of a disk operation, in milliseconds.
        max_ms: u64,
    },
    /// Sets or removes a skew on the wall clock of the node's machine.
    SetClock {
        node: usize,
        /// How far the wall clock is ahead of the true time from now on, in milliseconds. Negative if it is
        /// behind.
        ahead_ms: i64,
    },
    /// Starts or ends an outage of the object store. Direct driver only.
    StoreOutage {
        /// The id of the node that the outage affects. `None` affects all nodes.
        node: Option<usize>,
        /// The way in which requests to the store fail. `None` ends the outage.
        outage: Option<Outage>,
    },
    /// Removes one of the partitions' objects from the store, as an accidental deletion would. Direct driver
    /// only.
    TakeObject {
        /// The zero-based index of the object to remove, modulo the number of objects.
        object: usize,
    },
    /// Restores the objects that `TakeObject` removed, as an operator would. Direct driver only.
    PutBackObjects,
    /// Makes a node's disk low on space, so that the node deletes uploaded segments early, or ends that state.
    /// Direct driver only.
    LowDisk {
        node: usize,
        /// `true` starts the shortage of disk space, and `false` ends it. Unlike other faults, it persists
        /// after the run's fault phase unless it is ended explicitly.
        is_low: bool,
    },
}

impl Fault {
    /// Whether only the direct driver supports this fault. The full-node driver makes logs fail through disk
    /// faults, and generates its own object store faults.
    pub const fn needs_direct_driver(&self) -> bool {
        matches!(self, Self::LogError { .. } | Self::CorruptLog { .. } | Self::DamageLog { .. })
            || matches!(self, Self::StoreOutage { .. } | Self::TakeObject { .. } | Self::PutBackObjects)
            || matches!(self, Self::LowDisk { .. })
    }

    /// Returns the ids of the nodes that this fault refers to.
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

/// A fault, and the time at which it is injected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedFault {
    /// The injection time, in milliseconds since the start of the run.
    pub at_ms: u64,
    #[serde(flatten)]
    pub fault: Fault,
}

/// Selects which kinds of faults are generated for a run, and how often they occur.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Profile {
    /// All kinds of faults. Each run randomly disables about half of the kinds.
    #[default]
    Mixed,
    /// Frequent isolations and kills, so that leaders change constantly.
    FastElections,
    /// No node fails, but messages and responses are lost, delayed and duplicated.
    LostAnswers,
    /// Power losses, failed flushes, and crashes between disk operations.
    PowerLoss,
    /// Nodes and clients are paused and later resume with stale state.
    Zombie,
    /// Links between nodes are disconnected in one direction only.
    OneWay,
    /// The logs of individual partitions fail or are corrupted, while leaders change.
    FailingLogs,
    /// No faults are generated.
    None,
}

/// All faults of a run: the timed faults, the network's fault rates, and the limits on injecting them.
#[derive(Clone, Debug, Default)]
pub(crate) struct FaultPlan {
    pub(crate) faults: Vec<PlannedFault>,
    pub(crate) network: NetworkFaults,
    /// The scenario's `min.insync.replicas`: the number of copies of an acknowledged record, which bounds how
    /// many replicas may be lost at a time.
    pub(crate) min_isr: usize,
    /// Whether [`Fault::KillClient`] can also kill producers and consumers, and not only group members.
    pub(crate) kills_any_client: bool,
}

/// A kind of fault episode. An episode is a fault together with the later event that ends it.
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

    /// Whether this profile occasionally damages batches on disk.
    const fn damages_logs(self) -> bool {
        matches!(self, Self::Mixed | Self::FailingLogs)
    }

    /// Returns the minimum and maximum time between the starts of two fault episodes, in milliseconds.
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
    /// Returns the fault plan of a scenario: the faults that the scenario lists, or else randomly generated
    /// faults merged with `store_faults`, the generated faults of the object store.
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
    // Give the cluster time to start before the first fault.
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
    // Kill clients late in the run: no member joins or leaves after the faults end, so only a session timeout
    // can remove the dead members.
    while clients > 0 && rng.happens(500) {
        let fault = Fault::KillClient { client: rng.below(clients as u64) as usize };
        faults.push(PlannedFault { at_ms: end - rng.within(1, end / 4), fault });
    }
    faults.sort_by_key(|planned| planned.at_ms);
    faults
}

/// Adds wall-clock jumps and long node outages. Removes any `Start` of another episode that would end such an
/// outage early.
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

/// Adds `DamageLog` faults to some runs, independently of the fault kinds that are enabled in the run.
fn damage(faults: &mut Vec<PlannedFault>, nodes: usize, end_ms: u64, rng: &mut Rng) {
    let mut at_ms = 2000 + rng.within(0, 4000);
    while at_ms < end_ms && rng.happens(600) {
        let node = 1 + rng.below(nodes as u64) as usize;
        faults.push(PlannedFault { at_ms, fault: Fault::DamageLog { node, log: rng.below(1000) as usize } });
        at_ms += rng.within(1000, 8000);
    }
}

/// Adds one fault episode: the fault at `start_ms`, and the event that ends it.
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
            // An operator kills a node that has not finished its controlled shutdown in time.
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
            // The operator restarts the node, sometimes before the log has actually failed.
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
