//! The fault plan of a run: a list of timed faults, either generated from the seed or written in a scenario.
//!
//! The complete plan exists before the run starts, so that a failing plan can be shrunk one fault at a time.

use super::network::NetworkFaults;
use crate::shared::ageing::{self, AgeingEpisode, AgeingFault};
use crate::shared::rng::Rng;
use crate::shared::scenario::Scenario;
use crate::shared::tier::StoreOutage;
use serde::{Deserialize, Serialize};

/// An event that starts or ends a fault. Nodes are identified by their ids, which start at 1, and clients by
/// their zero-based index. The simulation may skip a crash or disk fault that could destroy acknowledged
/// records.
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
    /// the log. Only the direct driver, the simulator that steps the state machines from one event loop,
    /// supports this fault.
    CorruptLog {
        node: usize,
        /// The zero-based index of the log to corrupt, modulo the number of eligible logs.
        log: usize,
    },
    /// Overwrites a batch in one of the node's partition logs on disk. The damage goes unnoticed until the
    /// batch is read. Only the direct driver, the simulator that steps the state machines from one event loop,
    /// supports this fault.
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
    /// Suspends the client with this zero-based index until a `ResumeClient`.
    PauseClient { client: usize },
    /// Resumes a paused client.
    ResumeClient { client: usize },
    /// Permanently kills the client with this zero-based index if it is a member of a classic group or of the
    /// share group. The share group's last surviving member is spared. If the scenario sets
    /// `has_random_settings`, the fault can also kill a producer or consumer. The simulator that runs full
    /// nodes ignores this fault.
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
    /// Starts or ends an outage of the object store. Only the direct driver, the simulator that steps the state
    /// machines from one event loop, supports this fault.
    StoreOutage {
        /// The id of the node that the outage affects. `None` affects all nodes.
        node: Option<usize>,
        /// The way in which requests to the store fail. `None` ends the outage.
        outage: Option<StoreOutage>,
    },
    /// Removes an object of a tiered partition from the object store, as an accidental deletion would. Only the
    /// direct driver, the simulator that steps the state machines from one event loop, supports this fault.
    TakeObject {
        /// The zero-based index of the object to remove, modulo the number of objects.
        object: usize,
    },
    /// Restores the objects that `TakeObject` removed from the object store, as an operator would. Only the
    /// direct driver, the simulator that steps the state machines from one event loop, supports this fault.
    PutBackObjects,
    /// Starts or ends a shortage of disk space on a node, during which the node deletes uploaded segments
    /// early. Only the direct driver, the simulator that steps the state machines from one event loop, supports
    /// this fault.
    LowDisk {
        node: usize,
        /// `true` starts the shortage of disk space, and `false` ends it. Unlike other faults, the shortage
        /// persists after the run's fault phase unless it is ended explicitly.
        is_low: bool,
    },
}

impl Fault {
    /// Whether only the direct driver, which steps the state machines from one event loop, supports this fault.
    /// The full-node driver makes logs fail through disk faults, and generates its own object store faults.
    pub const fn needs_direct_driver(&self) -> bool {
        matches!(self, Self::LogError { .. } | Self::CorruptLog { .. } | Self::DamageLog { .. })
            || matches!(self, Self::StoreOutage { .. } | Self::TakeObject { .. } | Self::PutBackObjects)
            || matches!(self, Self::LowDisk { .. })
    }

    /// Returns the ids of the nodes that this fault refers to.
    pub fn nodes(&self) -> impl Iterator<Item = usize> {
        let node_ids = match *self {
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
        node_ids.into_iter().flatten()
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
pub enum FaultProfile {
    /// Generates the faults of all other profiles: crashes, shutdowns, pauses, and faults of links, disks and
    /// logs. Each run randomly disables about half of the kinds.
    #[default]
    Mixed,
    /// Generates frequent isolations, one-way disconnections, kills and shutdowns, so that leaders change
    /// constantly.
    FastElections,
    /// No node fails, but messages and responses are lost, delayed and duplicated.
    LostAnswers,
    /// Generates power losses, failed flushes, slow disks, and crashes between disk operations.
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
    pub(crate) can_kill_any_client: bool,
}

/// A kind of fault episode. An episode is a fault together with the later event that ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultKind {
    Kill,
    PowerCut,
    DieAfter,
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

impl FaultProfile {
    const fn fault_kinds(self) -> &'static [FaultKind] {
        use FaultKind::{
            Bounce, CorruptLog, DieAfter, FlushError, Isolate, Kill, LogError, OneWay, PauseClient,
            PauseNode, PowerCut, SlowDisk, SlowLinks, Stop,
        };
        match self {
            Self::Mixed => &[
                Kill,
                PowerCut,
                DieAfter,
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
            Self::PowerLoss => &[PowerCut, PowerCut, DieAfter, FlushError, SlowDisk],
            Self::Zombie => &[PauseNode, PauseNode, PauseClient, PauseClient],
            Self::OneWay => &[OneWay],
            Self::FailingLogs => &[LogError, LogError, CorruptLog, CorruptLog, Kill, Isolate],
            Self::None => &[],
        }
    }

    /// Whether this profile occasionally damages batches on disk.
    const fn should_damage_logs(self) -> bool {
        matches!(self, Self::Mixed | Self::FailingLogs)
    }

    /// Returns the minimum and maximum time between the starts of two fault episodes, in milliseconds.
    const fn episode_gap_ms(self) -> (u64, u64) {
        match self {
            Self::FastElections => (50, 900),
            _ => (100, 2500),
        }
    }

    fn draw_network_faults(self, rng: &mut Rng) -> NetworkFaults {
        let mut pick = |choices: &[u32]| *rng.pick(choices);
        match self {
            Self::None => NetworkFaults::default(),
            Self::LostAnswers => NetworkFaults {
                drop_permille: pick(&[20, 100]),
                duplicate_permille: pick(&[20, 200]),
                tail_permille: pick(&[20, 100]),
                lost_response_permille: pick(&[20, 100]),
            },
            _ => NetworkFaults {
                drop_permille: pick(&[0, 0, 5, 30]),
                duplicate_permille: pick(&[0, 0, 10, 100]),
                tail_permille: pick(&[0, 5, 30]),
                lost_response_permille: pick(&[0, 0, 5, 30]),
            },
        }
    }
}

impl FaultPlan {
    /// Returns the fault plan of a scenario: the faults that the scenario lists, or else randomly generated
    /// faults merged with `store_faults`, the generated faults of the object store.
    pub(crate) fn for_scenario(
        scenario: &Scenario,
        clients: usize,
        store_faults: Vec<PlannedFault>,
        mut rng: Rng,
    ) -> Self {
        let drawn_network = scenario.profile.draw_network_faults(&mut rng);
        let mut random_faults = draw_faults(scenario, clients, &mut rng);
        if scenario.has_ageing_faults {
            add_ageing(&mut random_faults, scenario);
        }
        random_faults.extend(store_faults);
        random_faults.sort_by_key(|planned| planned.at_ms);
        Self {
            faults: scenario.faults.clone().unwrap_or(random_faults),
            network: scenario.network.unwrap_or(drawn_network),
            min_isr: scenario.min_isr,
            can_kill_any_client: scenario.has_random_settings,
        }
    }
}

fn draw_faults(scenario: &Scenario, clients: usize, rng: &mut Rng) -> Vec<PlannedFault> {
    let all = scenario.profile.fault_kinds();
    let mut kinds: Vec<_> = all.iter().copied().filter(|_| rng.happens(550)).collect();
    if kinds.is_empty() && !all.is_empty() && rng.happens(800) {
        kinds.push(*rng.pick(all));
    }
    let mut faults = Vec::new();
    if kinds.is_empty() {
        return faults;
    }
    let (gap_min_ms, gap_max_ms) = scenario.profile.episode_gap_ms();
    let end = scenario.seconds * 1000;
    // Give the cluster time to start before the first fault.
    let mut at_ms = 1500 + rng.within(gap_min_ms, gap_max_ms);
    while at_ms < end {
        let node = 1 + rng.below(scenario.nodes as u64) as usize;
        let kind = *rng.pick(&kinds);
        let duration_ms = rng.within(50, *rng.clone().pick(&[300, 1500, 6000]));
        add_episode(&mut faults, kind, at_ms, duration_ms, node, (scenario.nodes, clients), rng);
        at_ms += rng.within(gap_min_ms, gap_max_ms);
    }
    if scenario.profile.should_damage_logs() {
        add_log_damage(&mut faults, scenario.nodes, end, rng);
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

/// Adds the faults of a long-running cluster to `faults`: wall-clock jumps and long node outages. Removes any
/// planned `Start` of the node that would end such an outage early.
fn add_ageing(faults: &mut Vec<PlannedFault>, scenario: &Scenario) {
    let episodes = ageing::generate_episodes(scenario.seed, scenario.nodes, (1500, scenario.seconds * 1000));
    for AgeingEpisode { node, from_ms, until_ms, kind } in episodes {
        let (start, end) = match kind {
            AgeingFault::ClockSkew { ahead_ms } => {
                (Fault::SetClock { node, ahead_ms }, Fault::SetClock { node, ahead_ms: 0 })
            }
            AgeingFault::LongOutage => {
                let is_within = |planned: &PlannedFault| (from_ms..until_ms).contains(&planned.at_ms);
                faults.retain(|planned| !(is_within(planned) && planned.fault == Fault::Start { node }));
                (Fault::Kill { node }, Fault::Start { node })
            }
        };
        faults.push(PlannedFault { at_ms: from_ms, fault: start });
        faults.push(PlannedFault { at_ms: until_ms, fault: end });
    }
    faults.sort_by_key(|planned| planned.at_ms);
}

/// Adds zero or more `DamageLog` faults before the time `end_ms`, each on a random node of a cluster with
/// `nodes` nodes. They do not depend on the fault kinds that are enabled in the run.
fn add_log_damage(faults: &mut Vec<PlannedFault>, nodes: usize, end_ms: u64, rng: &mut Rng) {
    let mut at_ms = 2000 + rng.within(0, 4000);
    while at_ms < end_ms && rng.happens(600) {
        let node = 1 + rng.below(nodes as u64) as usize;
        faults.push(PlannedFault { at_ms, fault: Fault::DamageLog { node, log: rng.below(1000) as usize } });
        at_ms += rng.within(1000, 8000);
    }
}

/// Adds one fault episode to `faults`: a fault of the given kind at `start_ms`, and the later events that end
/// it. `node` is a node id, starting at 1.
fn add_episode(
    faults: &mut Vec<PlannedFault>,
    kind: FaultKind,
    start_ms: u64,
    duration_ms: u64,
    node: usize,
    (nodes, clients): (usize, usize),
    rng: &mut Rng,
) {
    let mut plan = |at_ms, fault| faults.push(PlannedFault { at_ms, fault });
    let end_ms = start_ms + duration_ms;
    match kind {
        FaultKind::Kill => {
            plan(start_ms, Fault::Kill { node });
            plan(end_ms, Fault::Start { node });
        }
        FaultKind::PowerCut => {
            plan(start_ms, Fault::PowerCut { node });
            plan(end_ms, Fault::Start { node });
        }
        FaultKind::Bounce => {
            plan(start_ms, Fault::Kill { node });
            plan(start_ms + 1 + duration_ms % 50, Fault::Start { node });
        }
        FaultKind::Stop => {
            plan(start_ms, Fault::Stop { node });
            // An operator kills a node that has not finished its controlled shutdown in time.
            plan(end_ms + 3000, Fault::Kill { node });
            plan(end_ms + 3010, Fault::Start { node });
        }
        FaultKind::DieAfter => {
            let operations = 1 + rng.below(*rng.clone().pick(&[3, 30, 300])) as u32;
            plan(start_ms, Fault::DieAfter { node, operations, loses_power: rng.happens(500) });
            plan(end_ms, Fault::Start { node });
        }
        FaultKind::FlushError => {
            plan(start_ms, Fault::FlushError { node });
            plan(end_ms, Fault::Start { node });
        }
        FaultKind::LogError => {
            plan(start_ms, Fault::LogError { node });
            // The operator restarts the node, sometimes before the log has actually failed.
            plan(end_ms, Fault::Kill { node });
            plan(end_ms + 10, Fault::Start { node });
        }
        FaultKind::CorruptLog => {
            plan(start_ms, Fault::CorruptLog { node, log: rng.below(16) as usize });
            plan(start_ms + 1 + duration_ms % 500, Fault::Start { node });
        }
        FaultKind::PauseNode => {
            plan(start_ms, Fault::Pause { node });
            plan(end_ms, Fault::Resume { node });
        }
        FaultKind::PauseClient => {
            if clients > 0 {
                let client = rng.below(clients as u64) as usize;
                plan(start_ms, Fault::PauseClient { client });
                plan(end_ms, Fault::ResumeClient { client });
            }
        }
        FaultKind::OneWay => {
            let to = 1 + rng.below(nodes as u64) as usize;
            plan(start_ms, Fault::Cut { from: node, to, is_cut: true });
            plan(end_ms, Fault::Cut { from: node, to, is_cut: false });
        }
        FaultKind::Isolate => {
            plan(start_ms, Fault::Isolate { node, is_cut: true });
            plan(end_ms, Fault::Isolate { node, is_cut: false });
        }
        FaultKind::SlowLinks => {
            plan(start_ms, Fault::SlowLinks { node, factor: *rng.pick(&[5, 50, 500]) });
            plan(end_ms, Fault::SlowLinks { node, factor: 1 });
        }
        FaultKind::SlowDisk => {
            let max_ms = *rng.pick(&[5, 50, 500]);
            plan(start_ms, Fault::SlowDisk { node, permille: *rng.pick(&[20, 300]), max_ms });
            plan(end_ms, Fault::SlowDisk { node, permille: 0, max_ms: 0 });
        }
    }
}
