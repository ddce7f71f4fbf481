//! Scenarios: the TOML files that fully determine a simulation run. `scenarios/README.md` describes the fields.
//!
//! Both drivers read these files: the full-node driver, which runs on madsim, and the direct driver, which runs
//! only the state machines. A file's `tier` key selects the driver.

mod disasters;
mod ending;
mod healing;
mod late_requests;
mod mirror;
mod offline_disks;
mod operator_faults;
mod recoveries;
mod settings;
mod store_endings;
mod validation;

pub use disasters::DisasterKind;
pub use ending::RunEnding;
pub use healing::HealingEnding;
pub use late_requests::{FollowUpNode, ForwardedChange, LateRequestFault, LateRequestFaultKind, RequestCopy};
pub use mirror::{MirrorAuthorizers, MirrorCutover, MirrorProcedure, MirrorScenario};
pub use offline_disks::{OfflineDiskFault, OfflineDiskFaultKind};
pub use operator_faults::OperatorFaults;
pub use recoveries::RecoveryKind;
pub use settings::{SettingFault, SettingFaultKind, SettingsEnding};
pub use store_endings::StoreEnding;

use crate::direct::{FaultProfile, NetworkFaults, PlannedFault};
use crate::shared::tier::StoreFaults;
use highwater_core::guard::Guard;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// Follows each parse error, because serde's list of expected values lacks the operators' faults.
const FORMAT_HINT: &str = "scenarios/README.md describes the format, and docs/internals/operator-faults.md lists more kinds of faults";

/// The simulator that runs a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Simulator {
    /// A single production broker on madsim, run with `cargo sim`.
    Madsim,
    /// A cluster of production brokers on madsim, run with `cargo sim`.
    Cluster,
    /// The direct driver, which runs only the core state machines: `highwater sim run`.
    Direct,
    /// Two clusters of production brokers, one of which mirrors the other, run with `cargo sim`. The seed
    /// determines the entire run.
    Mirror,
    /// A cluster of production brokers whose clients use the HTTP port for records, run with `cargo sim`.
    Http,
}

/// A kind of change that the simulated operator makes to a running cluster's replicas, leaders or voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReconfigurationKind {
    /// Reassigns partitions to other nodes.
    Replicas,
    /// Triggers preferred leader elections.
    Leaders,
    /// Triggers unclean leader elections, on an expendable topic that may lose records.
    Unclean,
    /// Removes voters from the metadata quorum and adds them again.
    Voters,
    /// Makes a node that lost its disk a voter of the metadata quorum again.
    LostVoters,
}

/// The configuration of a simulation run, as read from a scenario file.
///
/// Some fields apply to only some simulators. "Full nodes" are production brokers that run on madsim. The
/// "direct driver" runs only the core state machines.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Scenario {
    /// A human-readable description of what the scenario demonstrates.
    pub about: String,
    /// The simulators that run this scenario.
    #[serde(rename = "tier")]
    pub simulators: Vec<Simulator>,
    /// The seed for all random choices of the run.
    pub seed: u64,
    /// Whether a cluster of full nodes (production brokers on madsim) is generated from the seed, as in a seed
    /// sweep. The run then ignores the scenario's cluster size, duration, workload, faults, reconfigurations
    /// and `durable` setting. Only valid with `Simulator::Cluster`.
    #[serde(rename = "drawn")]
    pub is_generated: bool,
    /// Whether nodes sometimes restart at new addresses, and idle topics are created. Only valid with
    /// `Simulator::Cluster`, which runs production brokers on madsim.
    #[serde(rename = "roams")]
    pub has_address_changes: bool,
    /// Whether a share group consumes the first topic. Only valid together with `is_generated`.
    #[serde(rename = "shares")]
    pub has_share_group: bool,
    /// Whether clients write to a compacted topic. Only valid with `Simulator::Cluster`.
    #[serde(rename = "keeps")]
    pub has_compacted_topic: bool,
    /// Whether logs are occasionally corrupted on disk. Only valid together with `is_generated`.
    #[serde(rename = "damages")]
    pub has_log_damage: bool,
    /// Whether clients use transactions. Does not apply to the single-node simulator.
    #[serde(rename = "transacts")]
    pub has_transactions: bool,
    /// Whether the simulated brokers authenticate users and enforce ACLs. Applies only to full nodes
    /// (production brokers on madsim).
    pub has_acls: bool,
    /// Whether members join and leave consumer, streams and share groups, and groups change their type.
    #[serde(rename = "migrates")]
    pub has_group_members: bool,
    /// Whether most seeds include schema registry clients. Does not apply to the single-node simulator.
    pub has_schemas: bool,
    /// Whether node settings are randomised, some transactions are slow, and producers and consumers may die
    /// permanently. Only valid with `Simulator::Direct`, which runs only the core state machines.
    #[serde(rename = "varies")]
    pub has_random_settings: bool,
    /// Whether wall clocks jump and nodes stay offline for long periods, in addition to the faults that the
    /// scenario's `profile` selects. Does not apply to the single-node simulator.
    #[serde(rename = "ages")]
    pub has_ageing_faults: bool,
    /// Whether a client sends the requests that admin tools send. Applies only to full nodes (production
    /// brokers on madsim).
    pub has_tools: bool,
    /// Whether transactions, non-transactional records, a `read_committed` consumer and a share group all use
    /// one topic, while a simulated operator alters all topics and restarts their leaders. Applies only to full
    /// nodes (production brokers on madsim), and only with at least three nodes or durable acknowledgements.
    #[serde(rename = "mixes")]
    pub has_mixed_topic: bool,
    /// Whether producers and consumers die or stall, and the run finally checks that the brokers' timeouts
    /// expired on time. Applies only to full nodes (production brokers on madsim).
    pub has_stragglers: bool,
    /// Whether the run may end with a disaster: a fault that exceeds the cluster's designed fault tolerance.
    /// Applies only to full nodes (production brokers on madsim).
    pub has_disasters: bool,
    /// Whether about half of the seeds use an object store and inject faults into it. Does not apply to the
    /// single-node simulator.
    pub has_store: bool,
    /// Whether disks sometimes run low on free space, in runs with an object store. Does not apply to the
    /// single-node simulator.
    pub has_low_disks: bool,
    /// Whether the size limits at which brokers split work and responses into parts (`SMALL_STEPS`) are
    /// randomised, with values small enough for a run to reach. Applies only to full nodes (production brokers
    /// on madsim).
    pub has_small_steps: bool,
    /// Whether clients exercise edge cases of the admin APIs, such as sending each request to create, alter or
    /// delete a topic twice. With `has_acls`, clients also reuse one name for several resources, and lose
    /// permissions that they are using. Applies only to full nodes (production brokers on madsim).
    pub has_edge_cases: bool,
    /// Whether some seeds change the disks of stopped nodes, give the nodes different settings, or delay
    /// forwarded requests. Only valid with `Simulator::Cluster`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_operator_faults: bool,
    /// Whether even seeds leave `highwater.acks.durable` and `min.insync.replicas` at their defaults, unless
    /// `durable` is set. Only valid with `Simulator::Direct` and `Simulator::Cluster`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_default_settings: bool,
    /// Whether a few seeds get spare nodes and a healing ending. Only `Simulator::Direct` uses this value.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_lost_nodes: bool,
    /// The test with which the run ends. If `None`, the seed decides. `Simulator::Direct` supports only the
    /// healing endings, and `Simulator::Cluster` supports all.
    pub ending: Option<RunEnding>,
    /// Whether the cluster copies a topic from a modelled source cluster and then promotes the topic, which
    /// makes it writable. Only valid with `Simulator::Direct`, which runs only the core state machines.
    pub has_mirror: bool,
    /// The choices that the scenario makes instead of the seed. Only valid with `Simulator::Mirror`.
    pub mirror: Option<MirrorScenario>,
    /// The name of the `Guard` (a safety check in the broker) to disable, if any. One of the oracles (invariant
    /// checks) listed in `expect` must then report a violation.
    #[serde(rename = "removed")]
    pub disabled_guard: Option<String>,
    /// The codes of oracles (invariant checks), such as `O1`. One of them must report a violation when the
    /// safety check named by `disabled_guard` is disabled.
    pub expect: Vec<String>,
    /// The codes of oracles, one of which must report a violation although all guards are enabled, because the
    /// scenario shows a bug that is not fixed yet. Only valid with `Simulator::Cluster` or `Simulator::Mirror`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub known_failure: Vec<String>,
    /// Whether acks=all waits for a sync to disk. If `None`, the seed decides.
    pub durable: Option<bool>,
    /// The number of nodes in the cluster.
    pub nodes: usize,
    /// The number of initial voters, for the direct driver. If `None`, all nodes vote.
    pub voters: Option<usize>,
    /// The partition count of the topic that producers write to. Simulators that run production brokers use
    /// this value only if the scenario's `workload` is set.
    pub partitions: i32,
    /// The number of replicas of each partition. Only `Simulator::Direct` uses this value.
    pub replication_factor: i16,
    /// The `min.insync.replicas` setting of the simulated cluster. Only `Simulator::Direct` uses this value.
    pub min_isr: usize,
    /// The duration of the phase in which faults are injected, in simulated seconds.
    pub seconds: u64,
    /// The simulated clients of the run. If `None`, the simulator that runs the scenario uses its own default
    /// workload.
    pub workload: Option<Workload>,
    /// The kinds of reconfiguration that the simulated operator performs during the run. Requires at least
    /// three nodes. With an object store, `Simulator::Direct` may randomly add reassignments and unclean
    /// elections.
    #[serde(rename = "reshape")]
    pub reconfigurations: Vec<ReconfigurationKind>,
    /// The network's fault rates, which apply throughout the run. If `None`, the seed decides. Only
    /// `Simulator::Direct` uses this value.
    pub network: Option<NetworkFaults>,
    /// The fault rates of requests to the object store. If set, every seed uses a store. Only valid with
    /// `Simulator::Direct`, which runs only the core state machines.
    pub store: Option<StoreFaults>,
    /// Selects the kinds of faults that the run generates.
    pub profile: FaultProfile,
    /// An explicit schedule of faults. If `None`, the faults are generated from `profile`.
    pub faults: Option<Vec<PlannedFault>>,
    /// The entries of the file's fault schedule that only `Simulator::Cluster` supports.
    #[serde(skip)]
    pub operator_faults: OperatorFaults,
}

/// The numbers and request rates of a scenario's simulated clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Workload {
    /// The number of idempotent producers, which use acks=all.
    pub idempotent_producers: usize,
    /// The number of non-idempotent producers, which use acks=all.
    pub plain_producers: usize,
    /// The interval at which each producer starts a new batch, in microseconds.
    #[serde(rename = "pace_us")]
    pub batch_interval_us: u64,
    /// The number of standalone consumers that read all records.
    pub consumers: usize,
    /// The number of consumer groups.
    pub groups: usize,
    /// The number of members in each consumer group.
    pub members: usize,
    /// The number of share group members. Must be 0 unless the simulator is `Simulator::Direct`. Runs of
    /// production brokers have a share group only if the scenario specifies no workload.
    #[serde(rename = "sharers")]
    pub share_members: usize,
    /// The probability, in permille, that the simulated operator sends an admin request on each timer tick.
    pub churn_permille: u32,
    /// The probability, in permille per timer tick, that the simulated operator moves a partition's leadership
    /// to another replica and immediately back. Must be 0 unless the simulator is `Simulator::Direct`.
    pub leader_moves_permille: u32,
    /// The probability, in permille per timer tick, that the simulated operator adds a partition to the
    /// producers' topic. Must be 0 unless the simulator is `Simulator::Direct`.
    pub partitions_permille: u32,
}

impl Default for Workload {
    fn default() -> Self {
        Self {
            idempotent_producers: 2,
            plain_producers: 1,
            batch_interval_us: 20_000,
            consumers: 1,
            groups: 1,
            members: 2,
            share_members: 0,
            churn_permille: 50,
            leader_moves_permille: 0,
            partitions_permille: 0,
        }
    }
}

impl Default for Scenario {
    /// Returns a scenario with the default workload and the mixed fault profile. All optional features and
    /// faults (the `has_` flags) are off.
    fn default() -> Self {
        Self {
            about: String::new(),
            simulators: vec![Simulator::Madsim],
            seed: 0,
            is_generated: false,
            has_address_changes: false,
            has_share_group: false,
            has_compacted_topic: false,
            has_log_damage: false,
            has_transactions: false,
            has_acls: false,
            has_group_members: false,
            has_schemas: false,
            has_random_settings: false,
            has_ageing_faults: false,
            has_tools: false,
            has_mixed_topic: false,
            has_stragglers: false,
            has_disasters: false,
            has_store: false,
            has_low_disks: false,
            has_small_steps: false,
            has_edge_cases: false,
            has_operator_faults: false,
            has_default_settings: false,
            has_lost_nodes: false,
            ending: None,
            has_mirror: false,
            mirror: None,
            disabled_guard: None,
            expect: Vec::new(),
            known_failure: Vec::new(),
            durable: None,
            nodes: 3,
            partitions: 3,
            replication_factor: 3,
            min_isr: 2,
            seconds: 15,
            workload: None,
            voters: None,
            reconfigurations: Vec::new(),
            network: None,
            store: None,
            profile: FaultProfile::Mixed,
            faults: None,
            operator_faults: OperatorFaults::default(),
        }
    }
}

/// The error for a scenario that cannot be read, is invalid, or cannot run in this build.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ScenarioError(String);

impl ScenarioError {
    /// Creates the error for a scenario that disables the safety check `guard`, in a build without `cfg(sim)`,
    /// which cannot disable safety checks.
    #[cfg(not(sim))]
    pub(crate) fn guards_not_switchable(guard: &str) -> Self {
        Self(format!(
            "this build of highwater-sim cannot remove the guard {guard}; build it with \
             `cargo --config .cargo/sim.toml build -p highwater-sim --profile sim`"
        ))
    }
}

/// The settings that a run with default settings omits from its nodes' files.
pub const DEFAULT_SETTINGS: [&str; 2] = ["highwater.acks.durable", "min.insync.replicas"];

impl Scenario {
    /// Whether this seed omits the [`DEFAULT_SETTINGS`].
    pub const fn uses_default_settings(&self) -> bool {
        self.has_default_settings && self.durable.is_none() && self.seed.is_multiple_of(2)
    }

    /// Returns the mixed scenario for `Simulator::Direct`: the default scenario plus transactions, a share
    /// group, group membership changes, leader moves and new partitions.
    pub fn mixed() -> Self {
        let workload = Workload {
            share_members: 2,
            leader_moves_permille: 10,
            partitions_permille: 10,
            ..Workload::default()
        };
        Self {
            simulators: vec![Simulator::Direct],
            has_transactions: true,
            has_group_members: true,
            workload: Some(workload),
            ..Self::default()
        }
    }

    /// Returns the scenario that `Simulator::Direct` runs over a range of seeds: `Scenario::mixed` plus
    /// schemas, an object store, low disk space, random settings, clock jumps and long node outages.
    pub fn for_seed_sweep() -> Self {
        Self {
            has_ageing_faults: true,
            has_default_settings: true,
            has_lost_nodes: true,
            has_random_settings: true,
            has_schemas: true,
            has_store: true,
            has_low_disks: true,
            ..Self::mixed()
        }
    }

    /// Parses and validates a scenario in TOML.
    pub fn parse(text: &str) -> Result<Self, ScenarioError> {
        let scenario =
            Self::from_toml(text).map_err(|error| ScenarioError(format!("{error}{FORMAT_HINT}")))?;
        scenario.validate()?;
        Ok(scenario)
    }

    fn from_toml(text: &str) -> Result<Self, toml::de::Error> {
        let mut table = toml::from_str(text)?;
        let operator_faults = OperatorFaults::extract(&mut table)?;
        if operator_faults.is_empty() {
            // An error in the text has a line number, unlike an error in the table.
            return toml::from_str(text);
        }
        Ok(Self { operator_faults, ..table.try_into()? })
    }

    /// Reads, parses and validates a scenario file.
    pub fn read(path: &Path) -> Result<Self, ScenarioError> {
        let with_path =
            |reason: &dyn std::fmt::Display| ScenarioError(format!("{}: {reason}", path.display()));
        let text = std::fs::read_to_string(path).map_err(|error| with_path(&error))?;
        Self::parse(&text).map_err(|error| with_path(&error))
    }

    /// Serialises the scenario as TOML.
    pub fn to_text(&self) -> String {
        if self.operator_faults.is_empty() {
            // A table would sort the keys by name.
            return toml::to_string(self).expect("every scenario serialises to TOML");
        }
        let mut table = toml::Table::try_from(self).expect("every scenario serialises to TOML");
        self.operator_faults.insert_into(&mut table);
        table.to_string()
    }

    /// Returns the scenario's workload, or `Workload::default()` if the scenario specifies none.
    pub fn workload_or_default(&self) -> Workload {
        self.workload.clone().unwrap_or_default()
    }

    /// Returns the `Guard` (a safety check in the broker) that the scenario disables, if any. Fails if no guard
    /// has the configured name.
    pub fn guard_to_disable(&self) -> Result<Option<Guard>, ScenarioError> {
        let Some(name) = &self.disabled_guard else { return Ok(None) };
        let found = Guard::ALL.iter().find(|guard| guard.name() == name);
        found
            .copied()
            .map(Some)
            .ok_or_else(|| ScenarioError(format!("{name} is no guard of core/src/guard/names.rs")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::direct::Fault;

    #[test]
    fn scenario_round_trips_through_toml() {
        let faults = vec![
            PlannedFault { at_ms: 100, fault: Fault::Kill { node: 2 } },
            PlannedFault { at_ms: 150, fault: Fault::Cut { from: 1, to: 3, is_cut: true } },
        ];
        let scenario = Scenario {
            faults: Some(faults),
            disabled_guard: Some("FetchLeaderEpoch".into()),
            ..Scenario::mixed()
        };
        assert_eq!(Scenario::parse(&scenario.to_text()), Ok(scenario));
    }

    #[test]
    fn operator_faults_share_the_schedule_with_other_faults() {
        let text = "tier = ['cluster']\n\
                    faults = [{ at_ms = 1, kind = 'remount', node = 2 }, { at_ms = 5, kind = 'start', node = 2 }]";
        let scenario = Scenario::parse(text).unwrap();
        let remount = OfflineDiskFault { at_ms: 1, kind: OfflineDiskFaultKind::Remount, node: 2 };
        assert_eq!(scenario.operator_faults.disks, [remount]);
        assert_eq!(scenario.faults, Some(vec![PlannedFault { at_ms: 5, fault: Fault::Start { node: 2 } }]));
        assert_eq!(Scenario::parse(&scenario.to_text()), Ok(scenario));
    }

    #[test]
    fn invalid_scenarios_are_rejected() {
        for text in [
            "nodes = 0",
            "nodes = 3\nreplication_factor = 4",
            "tier = ['cluster']\nnodes = 1\nending = 'firewalled-node'",
            "tier = ['cluster']\nending = 'longest-log'",
            "tier = ['cluster']\nseconds = 1\nfaults = [{ at_ms = 1001, kind = 'kill', node = 1 }]",
            "tier = ['cluster']\nseconds = 1\nfaults = [{ at_ms = 1001, kind = 'remount', node = 1 }]",
            "tier = ['cluster']\ndrawn = true\nfaults = [{ at_ms = 1, kind = 'remount', node = 1 }]",
            "tier = ['mirror']\nmirror.procedures = ['lag']\nfaults = [{ at_ms = 1, kind = 'kill', node = 1 }]",
            "removed = 'Nothing'",
            "colour = 'red'",
            "[[faults]]\nat_ms = 1\nkind = 'kill'\nnode = 4",
            "tier = ['cluster']\n[[faults]]\nat_ms = 1\nkind = 'log-error'\nnode = 1",
            "nodes = 2\nreplication_factor = 2\nreshape = ['voters']",
            "tier = ['direct']\ndrawn = true",
            "tier = ['cluster']\nvaries = true",
            "tier = ['cluster']\n[workload]\npartitions_permille = 1",
            "[workload]\ngroups = 2",
            "tier = ['direct']\n[[faults]]\nat_ms = 1\nkind = 'remount'\nnode = 1",
            "tier = ['cluster']\n[[faults]]\nat_ms = 1\nkind = 'remount'\nnode = 4",
            "tier = ['cluster']\n[[faults]]\nat_ms = 1\nkind = 'remount'",
            "tier = ['direct']\nknown_failure = ['O1']",
            "tier = ['direct']\nkeeps = true",
            "tier = ['direct']\nending = 'blackout'",
            "tier = ['cluster']\nending = 'happy'",
        ] {
            assert!(Scenario::parse(text).is_err(), "{text}");
        }
    }
}
