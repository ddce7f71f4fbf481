//! The inputs of a cluster run, and the optional parts that can be left out of it.

use super::faults::{ClusterFaultKind, FAULT_KINDS};
use super::run::STORE_SALT;
use crate::direct::{FaultProfile, PlannedFault};
use crate::shared::rng::Rng;
use crate::shared::scenario::{OperatorFaults, ReconfigurationKind, RunEnding, Scenario, Workload};
use crate::whole::run;
use highwater_core::guard::Guard;

/// The probability, in thousandths, that a run has an object store if its plan allows one.
const STORE_PERMILLE: u32 = 500;

/// The inputs of a cluster run. Together with the build, they completely determine the run.
#[derive(Clone, Debug, Default)]
pub struct ClusterPlan {
    /// The seed for all random choices in the run.
    pub seed: u64,
    /// The guards (safety checks in the broker) that are disabled for this run.
    pub disabled_guards: Vec<Guard>,
    /// Whether acks=all waits for a disk sync. `None` lets the seed decide.
    pub durable: Option<bool>,
    /// The number of nodes. `None` lets the seed decide.
    pub nodes: Option<usize>,
    /// The duration of fault injection, in simulated milliseconds. `None` lets the seed decide.
    pub fault_duration_ms: Option<u64>,
    /// The profile that selects the kinds of random faults.
    pub profile: FaultProfile,
    /// The scripted faults. With `None`, faults are picked at random according to `profile`.
    pub faults: Option<Vec<PlannedFault>>,
    /// The scripted faults that only a cluster of full nodes supports. They apply only together with `faults`.
    pub operator_faults: OperatorFaults,
    /// Whether some seeds change the disks of stopped nodes, give the nodes different settings, or delay
    /// forwarded requests. Ignored with scripted `faults`.
    pub has_operator_faults: bool,
    /// Whether a scripted power loss first waits briefly until some committed metadata is not yet flushed on
    /// the node, so that the node loses it.
    pub should_time_power_loss: bool,
    /// The changes that an operator makes to replicas, leaders and voters during the run. `None` lets the seed
    /// decide.
    pub reconfigurations: Option<Vec<ReconfigurationKind>>,
    /// A scripted workload and the partition count of its topic. `None` selects the default workload.
    pub clients: Option<(i32, Workload)>,
    /// Whether nodes sometimes restart at a different address, and a client creates topics that stay idle.
    /// Disabled for seeds recorded before this feature existed.
    pub has_address_changes: bool,
    /// Whether a share group consumes the first topic. Disabled for seeds recorded before this feature existed.
    pub has_share_group: bool,
    /// Whether clients write to a compacted topic. Disabled for seeds recorded before this feature existed.
    pub has_compacted_topic: bool,
    /// Whether logs may be silently corrupted. Disabled for seeds recorded before this feature existed.
    pub has_log_damage: bool,
    /// Whether clients use transactions. Ignored if the cluster has fewer than three nodes and acks=all does
    /// not wait for a disk sync, because a power loss could then discard half a transaction.
    pub has_transactions: bool,
    /// Whether the run has SASL users and ACLs.
    pub has_acls: bool,
    /// Whether a consumer group switches between the classic protocol and the KIP-848 protocol. Ignored if the
    /// cluster has fewer than three nodes and acks=all does not wait for a disk sync.
    pub has_group_members: bool,
    /// Whether the run may include schema registry clients. If so, most seeds include them.
    pub has_schemas: bool,
    /// Whether wall clocks jump, nodes stay offline for long periods, and keys of the compacted topic are
    /// deleted permanently. A run with scripted `faults` omits these clock jumps and outages.
    pub has_ageing_faults: bool,
    /// Whether a client sends the requests of administrative tools, and the nodes are assigned to racks.
    pub has_tools: bool,
    /// Whether several features use one topic at once, while an operator alters the topics of all features and
    /// restarts their leaders. Ignored if the cluster has fewer than three nodes and acks=all does not wait for
    /// a disk sync.
    pub has_mixed_topic: bool,
    /// Whether some producers and consumers crash or stall, and the end of the run checks that fetches, share
    /// record locks and other timeouts expire on time.
    pub has_stragglers: bool,
    /// Whether the run may have an object store. If so, about half of the seeds have one.
    pub has_store: bool,
    /// Whether disks sometimes run low on free space. Applies only to runs with an object store.
    pub has_low_disks: bool,
    /// Whether the broker's limits on the work per processing step and on response sizes are randomly set so
    /// low that a run reaches them.
    pub has_small_steps: bool,
    /// Whether clients test edge cases of the admin APIs, such as requesting the same change twice. With
    /// `has_acls`, they also give a group and a transactional id the name of a topic, and lose permissions that
    /// they are using.
    pub has_edge_cases: bool,
    /// Whether even seeds leave durability and `min.insync.replicas` at their defaults, unless `durable` is set.
    pub has_default_settings: bool,
    /// Whether the seed may end the run with a fault that exceeds the usual limits and may lose acknowledged
    /// data.
    pub has_disasters: bool,
    /// The test with which the run ends. `None` lets the seed decide.
    pub ending: Option<RunEnding>,
    /// The parts of the run that are disabled, to find out whether a failure depends on them.
    pub excluded_parts: Vec<RunPart>,
    /// An upper limit on the duration of fault injection, in simulated milliseconds.
    pub fault_duration_ms_max: Option<u64>,
    /// Whether the oracles that inspect nodes are disabled, so that their cost can be measured.
    pub are_oracles_disabled: bool,
    /// Whether to print each trace event as it happens.
    pub is_printing: bool,
}

impl ClusterPlan {
    /// Returns the default plan for `seed`, in which none of the broker's safety checks is disabled.
    pub fn for_seed(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    /// Returns the plan that runs `scenario`, with none of the broker's safety checks disabled.
    pub fn from_scenario(scenario: &Scenario) -> Self {
        if scenario.is_generated {
            let Scenario {
                has_address_changes,
                has_share_group,
                has_compacted_topic,
                has_log_damage,
                has_transactions,
                has_acls,
                has_group_members,
                ..
            } = *scenario;
            return Self {
                has_address_changes,
                has_share_group,
                has_compacted_topic,
                has_log_damage,
                has_transactions,
                has_acls,
                has_group_members,
                has_ageing_faults: scenario.has_ageing_faults,
                ..Self::with_extras_of(scenario)
            };
        }
        Self {
            durable: scenario.durable,
            nodes: Some(scenario.nodes),
            fault_duration_ms: Some(scenario.seconds * 1000),
            profile: scenario.profile,
            faults: scenario.faults.clone(),
            operator_faults: scenario.operator_faults.clone(),
            reconfigurations: Some(scenario.reconfigurations.clone()),
            has_address_changes: scenario.has_address_changes,
            has_compacted_topic: scenario.has_compacted_topic,
            has_transactions: scenario.has_transactions,
            has_acls: scenario.has_acls,
            has_group_members: scenario.has_group_members,
            has_ageing_faults: scenario.has_ageing_faults,
            clients: scenario.workload.clone().map(|scripted| (scenario.partitions, scripted)),
            ..Self::with_extras_of(scenario)
        }
    }

    /// Returns the base plan that `from_scenario` completes. It has the scenario's seed, and the options that
    /// apply to both seed-generated and hand-written scenarios, such as the object store and the disasters.
    fn with_extras_of(scenario: &Scenario) -> Self {
        let Scenario { has_schemas, has_tools, has_mixed_topic, has_stragglers, has_store, .. } = *scenario;
        Self {
            has_schemas,
            has_tools,
            has_mixed_topic,
            has_stragglers,
            has_store,
            has_low_disks: scenario.has_low_disks,
            has_small_steps: scenario.has_small_steps,
            has_edge_cases: scenario.has_edge_cases,
            has_default_settings: scenario.has_default_settings,
            has_operator_faults: scenario.has_operator_faults,
            has_disasters: scenario.has_disasters,
            ending: scenario.ending,
            ..Self::for_seed(scenario.seed)
        }
    }
}

/// An optional workload or fault of a cluster run, which can be disabled to narrow down a failure, by `shrink`
/// or through the environment variable `HIGHWATER_CLUSTER_WITHOUT`. That variable accepts the variant names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunPart {
    /// The share group workload.
    Shares,
    /// The workload on the compacted topic.
    Keeping,
    /// Nodes that restart at a different address, and idle topics.
    Roaming,
    /// The operator that changes replicas, leaders and voters.
    Reshape,
    /// Silent log corruption.
    Damage,
    /// The transactional clients.
    Transactions,
    /// SASL users and ACLs.
    Acls,
    /// The consumer group that switches between rebalance protocols.
    Migration,
    /// The schema registry's clients.
    Schemas,
    /// Clock jumps and long node outages.
    Ageing,
    /// The client that sends the requests of administrative tools.
    Tools,
    /// The topic that several features use at once, and the operator client that alters topics and restarts
    /// their leaders meanwhile.
    Mixing,
    /// Clients that crash or stall, and the final check that the broker's timeouts expire on time.
    Stragglers,
    /// The faults at the end of a run that exceed the usual limits and may lose acknowledged data.
    Disasters,
    /// The object store and tiered storage.
    Store,
    /// Disks that run low on free space.
    LowDisks,
    /// The low limits on the broker's work per processing step and on response sizes.
    SmallSteps,
    /// The clients that test edge cases: they request the same administrative change twice, give resources of
    /// different types the same name, and lose permissions that they are using.
    EdgeCases,
    /// Random changes to the disks of stopped nodes.
    OfflineDisks,
    /// Configuration files that differ between nodes, and rolling changes of them.
    Settings,
    /// Forwarded requests that arrive after their timeout.
    LateRequests,
    /// All random faults of the given kind.
    Fault(ClusterFaultKind),
}

impl RunPart {
    /// Returns all optional parts, including one for each fault kind.
    pub fn all() -> impl Iterator<Item = Self> {
        let parts = [
            Self::Shares,
            Self::Keeping,
            Self::Roaming,
            Self::Reshape,
            Self::Damage,
            Self::Transactions,
            Self::Acls,
            Self::Migration,
            Self::Schemas,
            Self::Ageing,
            Self::Tools,
            Self::Mixing,
            Self::Stragglers,
            Self::Disasters,
            Self::Store,
            Self::LowDisks,
            Self::SmallSteps,
            Self::EdgeCases,
            Self::OfflineDisks,
            Self::Settings,
            Self::LateRequests,
        ];
        parts.into_iter().chain(FAULT_KINDS.map(Self::Fault))
    }

    /// Returns the part's name as `HIGHWATER_CLUSTER_WITHOUT` accepts it.
    pub fn name(self) -> String {
        match self {
            Self::Fault(kind) => format!("{kind:?}"),
            other => format!("{other:?}"),
        }
    }
}

impl ClusterPlan {
    pub(super) fn is_enabled(&self, part: RunPart) -> bool {
        !self.excluded_parts.contains(&part)
    }

    /// Whether this plan's seed and options give the run an object store.
    pub fn uses_store(&self) -> bool {
        let is_drawn = self.has_store
            && self.is_enabled(RunPart::Store)
            && Rng::new(!self.seed ^ STORE_SALT).happens(STORE_PERMILLE);
        is_drawn || matches!(self.ending, Some(RunEnding::Store(_)))
    }

    /// Returns the environment variable assignments with which the cluster test reproduces this run.
    pub(super) fn repro_env_vars(&self) -> String {
        let mut variables = run::repro_env_vars("HIGHWATER_CLUSTER_SEED", self.seed, &self.disabled_guards);
        if self.are_oracles_disabled {
            variables += " HIGHWATER_CLUSTER_BLIND=1";
        }
        if !self.excluded_parts.is_empty() {
            let names: Vec<String> = self.excluded_parts.iter().map(|part| part.name()).collect();
            variables += &format!(" HIGHWATER_CLUSTER_WITHOUT={}", names.join(","));
        }
        if let Some(ms) = self.fault_duration_ms_max {
            variables += &format!(" HIGHWATER_CLUSTER_MS_MAX={ms}");
        }
        // Pass on the variables that configured this plan.
        for name in [
            "CLUSTER_NODES",
            "CLUSTER_DURABLE",
            "CLUSTER_MS",
            "CLUSTER_PROFILE",
            "CLUSTER_ENDING",
            "CLUSTER_SCENARIO",
        ] {
            if let Ok(value) = std::env::var(format!("HIGHWATER_{name}")) {
                variables += &format!(" HIGHWATER_{name}={value}");
            }
        }
        variables
    }
}
