//! Runs one cluster simulation. The seed determines the cluster's size, its settings, the faults and the
//! workload.

use super::faults::{ClusterFaultKind, FAULT_KINDS, FaultInjector};
use super::offline_disks::OfflineDiskInjector;
use super::store_faults::StoreFaultInjector;
use super::{DisasterKind, SimCluster, liveness};
use crate::direct::{FaultProfile, PlannedFault};
use crate::shared::ageing;
use crate::shared::group_members;
use crate::shared::rng::Rng;
use crate::shared::scenario::{OfflineDiskFault, ReconfigurationKind, Scenario, Workload};
use crate::shared::schemas;
use crate::shared::small_scale::SMALL_STEPS;
use crate::whole::client::{CLIENTS_HOST, SimClient, SimWorld, TopicInfo};
use crate::whole::machine::CrashKind;
use crate::whole::network::NetFaults;
use crate::whole::run::{self, RunResult, WorldSlot};
use crate::whole::store::RunStore;
use crate::whole::workload::last_member::LeavingMember;
use crate::whole::workload::share_group::{SHARE_GROUP, ShareGroupMember};
use crate::whole::workload::tools::{self, AdminTool};
use crate::whole::workload::{self, acl_clients, deadlines, failing_clients, mixed_topic, scripted};
use highwater_core::config::ConfigMap;
use highwater_core::guard::Guard;
use highwater_core::security::ListenerSettings;
use madsim::runtime::{Handle, NodeHandle};
use std::sync::Arc;
use std::time::Duration;

/// How long a client may take to finish after the stop signal.
const CLIENT_STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The probability, in thousandths, that a run ends by skipping several days to check expiry, unless it ends
/// with a test of the object store instead.
const EXPIRY_CHECK_PERMILLE: u32 = 200;

/// The probability, in thousandths, that a run ends with a disaster, a fault that may lose acknowledged data.
/// Applies if its plan allows one, and it ends with neither an expiry check nor a test of the object store.
const DISASTER_PERMILLE: u32 = 400;

/// The probability, in thousandths, that a run whose plan has `has_stragglers` also kills a partition leader
/// after the faults, to measure how soon a new leader accepts writes.
const TAKEOVER_PERMILLE: u32 = 300;

/// The probability, in thousandths, that a run has an object store if its plan allows one.
const STORE_PERMILLE: u32 = 500;

/// `RECONFIGURATION_SALT` and the following salts are XORed into the seed to give each optional feature its own
/// random generator. Adding a feature therefore does not change the other random choices of existing seeds.
const RECONFIGURATION_SALT: u64 = 0x5348_4150_4500_0000;
const ADDRESS_CHANGE_SALT: u64 = 0x524f_414d_0000_0000;
const SHARE_GROUP_SALT: u64 = 0x5348_4152_4500_0000;
const COMPACTION_SALT: u64 = 0x4b45_4550_0000_0000;
const ACL_SALT: u64 = 0x4143_4c53_0000_0000;
const CORRUPTION_SALT: u64 = 0x4441_4d41_4745_0000;
const TOOLS_SALT: u64 = 0x544f_4f4c_5300_0000;
const MIXED_TOPIC_SALT: u64 = 0x4d49_5849_4e47_0000;
const STRAGGLER_SALT: u64 = 0x5354_5241_4700_0000;
const AUDIT_SALT: u64 = 0x4155_4449_5453_0000;
const STORE_SALT: u64 = 0x5354_4f52_4500_0000;
const STORE_AUDIT_SALT: u64 = 0x4255_434b_4554_0000;
const LOW_DISK_SALT: u64 = 0x4c4f_5744_4953_4b00;
const SMALL_STEPS_SALT: u64 = 0x5354_4550_5300_0000;
const EDGE_CASE_SALT: u64 = 0x4544_4745_0000_0000;
const OFFLINE_DISK_SALT: u64 = 0x4f46_464c_494e_4500;

/// Short share group timeouts, so that unacknowledged records are redelivered soon and dead members are removed
/// soon.
const SHARE_CONFIG: [(&str, &str); 8] = [
    ("group.share.min.heartbeat.interval.ms", "500"),
    ("group.share.heartbeat.interval.ms", "500"),
    ("group.share.min.session.timeout.ms", "3000"),
    ("group.share.session.timeout.ms", "3000"),
    ("group.share.max.session.timeout.ms", "3000"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.share.record.lock.duration.ms", "1000"),
    ("share.coordinator.state.topic.num.partitions", "2"),
];

pub(super) const TRANSACTION_CONFIG: [(&str, &str); 2] =
    [("transaction.state.log.num.partitions", "2"), ("transaction.state.log.segment.bytes", "4096")];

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
    /// The scripted changes to the disks of stopped nodes. They apply only together with `faults`.
    pub offline_disk_faults: Vec<OfflineDiskFault>,
    /// Whether a third of the seeds change the disks of stopped nodes at random. Ignored with scripted `faults`.
    pub has_offline_disk_faults: bool,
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
    /// The disasters with which the run may end: faults that exceed the usual limits and may lose acknowledged
    /// data.
    pub disasters: Vec<DisasterKind>,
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
            offline_disk_faults: scenario.offline_disk_faults.clone(),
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
        let disasters = if scenario.has_disasters { DisasterKind::ALL.into() } else { Vec::new() };
        Self {
            has_schemas,
            has_tools,
            has_mixed_topic,
            has_stragglers,
            has_store,
            has_low_disks: scenario.has_low_disks,
            has_small_steps: scenario.has_small_steps,
            has_edge_cases: scenario.has_edge_cases,
            has_offline_disk_faults: scenario.has_offline_disk_faults,
            disasters,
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
    fn is_enabled(&self, part: RunPart) -> bool {
        !self.excluded_parts.contains(&part)
    }

    /// Whether this plan's seed and options give the run an object store.
    pub fn uses_store(&self) -> bool {
        self.has_store
            && self.is_enabled(RunPart::Store)
            && Rng::new(!self.seed ^ STORE_SALT).happens(STORE_PERMILLE)
    }

    /// Returns the injector for this run's changes to the disks of stopped nodes, or `None` if it has none.
    fn offline_disk_injector(&self) -> Option<OfflineDiskInjector> {
        let rng = Rng::new(self.seed ^ OFFLINE_DISK_SALT);
        if self.faults.is_some() {
            Some(OfflineDiskInjector::scripted(rng, &self.offline_disk_faults))
        } else if self.has_offline_disk_faults && self.is_enabled(RunPart::OfflineDisks) {
            OfflineDiskInjector::random(rng)
        } else {
            None
        }
    }

    /// Returns the environment variable assignments with which the cluster test reproduces this run.
    fn repro_env_vars(&self) -> String {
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
        for name in ["CLUSTER_NODES", "CLUSTER_MS", "CLUSTER_PROFILE", "CLUSTER_SCENARIO"] {
            if let Ok(value) = std::env::var(format!("HIGHWATER_{name}")) {
                variables += &format!(" HIGHWATER_{name}={value}");
            }
        }
        variables
    }
}

/// Runs a cluster simulation on a dedicated thread.
pub fn run(plan: &ClusterPlan) -> RunResult {
    let owned_plan = plan.clone();
    let repro_command = format!("{} cargo sim --test cluster", plan.repro_env_vars());
    RunResult {
        repro_command,
        ..run::run_on_new_thread(plan.seed, &plan.disabled_guards, move |world_slot| {
            simulate_cluster(owned_plan, world_slot)
        })
    }
}

async fn simulate_cluster(mut plan: ClusterPlan, world_slot: WorldSlot) {
    plan.has_share_group &= plan.is_enabled(RunPart::Shares);
    plan.has_compacted_topic &= plan.is_enabled(RunPart::Keeping);
    plan.has_address_changes &= plan.is_enabled(RunPart::Roaming);
    plan.has_log_damage &= plan.is_enabled(RunPart::Damage);
    plan.has_ageing_faults &= plan.is_enabled(RunPart::Ageing);
    plan.has_tools &= plan.is_enabled(RunPart::Tools);
    plan.has_stragglers &= plan.is_enabled(RunPart::Stragglers);
    if !plan.is_enabled(RunPart::Disasters) {
        plan.disasters.clear();
    }
    if !plan.is_enabled(RunPart::Reshape) {
        plan.reconfigurations = Some(Vec::new());
    }
    let mut rng = Rng::new(plan.seed);
    let random_durability = rng.happens(300);
    let is_durable = plan.durable.unwrap_or(random_durability);
    let random_nodes = *rng.pick(&[1, 3, 3, 3, 3, 3, 4, 5]);
    let nodes = plan.nodes.unwrap_or(random_nodes);
    let reset_permille = *rng.pick(&[0, 0, 2, 10]);
    let net = NetFaults::new(rng.fork(), reset_permille);
    let world = SimWorld::new(nodes, net, is_durable, plan.is_printing);
    *world_slot.lock() = Some(world.clone());
    let mut config = random_cluster_config(&mut rng, nodes, is_durable);
    // Without replicas or durable acks, a power loss can discard acknowledged records, and with them half a
    // transaction.
    plan.has_transactions &= plan.is_enabled(RunPart::Transactions) && (nodes >= 3 || is_durable);
    plan.has_group_members &= plan.is_enabled(RunPart::Migration) && (nodes >= 3 || is_durable);
    plan.has_mixed_topic &= plan.is_enabled(RunPart::Mixing) && (nodes >= 3 || is_durable);
    plan.has_acls &= plan.is_enabled(RunPart::Acls);
    let mut schemas_rng = Rng::new(plan.seed ^ schemas::RNG_SALT);
    let mut schema_clients = Vec::new();
    if plan.has_schemas && plan.is_enabled(RunPart::Schemas) {
        schema_clients = schemas::RegistryActor::create_all(&mut schemas_rng, &mut world.history().schemas);
    }
    let parts = [
        (plan.has_transactions || plan.has_mixed_topic, &TRANSACTION_CONFIG[..]),
        (plan.has_share_group || plan.has_mixed_topic || plan.has_stragglers, &SHARE_CONFIG),
        (plan.has_acls, &acl_clients::CONFIG),
        (plan.has_acls && plan.has_tools, &tools::SECURITY_CONFIG),
        (plan.has_stragglers, &deadlines::CONFIG),
        (plan.has_group_members, &group_members::CONFIG),
        (!schema_clients.is_empty(), &workload::schemas::CONFIG),
    ];
    for (name, value) in parts.into_iter().filter(|(is_used, _)| *is_used).flat_map(|(_, settings)| settings)
    {
        config.insert((*name).to_owned(), (*value).to_owned());
    }
    if plan.has_acls {
        let listener = ListenerSettings::from_static_config(&config, acl_clients::LISTENER.0);
        listener.check_sasl().expect("a real node would start with these settings");
    }
    if plan.has_ageing_faults {
        let check_ms = ageing::PRODUCER_CHECK_MS.to_string();
        config.insert("producer.id.expiration.check.interval.ms".to_owned(), check_ms);
    }
    if plan.has_small_steps && plan.is_enabled(RunPart::SmallSteps) {
        let mut rng = Rng::new(plan.seed ^ SMALL_STEPS_SALT);
        config.extend(SMALL_STEPS.map(|(name, values)| (name.to_owned(), (*rng.pick(values)).to_owned())));
    }
    let mut store_rng = Rng::new(plan.seed ^ STORE_SALT);
    if plan.uses_store() {
        world.add_store(RunStore::random(&mut store_rng, &mut config));
    }
    world.record_key_event(format_args!(
        "seed {}, {nodes} nodes, durable {is_durable}, resets {reset_permille}, {config:?}",
        plan.seed
    ));
    let mut cluster = SimCluster::new(&world, &mut rng, nodes, &config);
    if plan.has_tools {
        cluster.use_racks();
    }
    if plan.are_oracles_disabled {
        cluster.disable_oracles();
    }
    let mut address_change_rng = Rng::new(plan.seed ^ ADDRESS_CHANGE_SALT);
    if plan.has_address_changes {
        cluster.enable_address_changes(address_change_rng.fork());
    }
    let ip = CLIENTS_HOST.parse().expect("an address");
    let clients = Handle::current().create_node().name("clients").ip(ip).build();
    for index in 0..nodes {
        cluster.start(index).await;
    }
    let setup_task = {
        let (world, clients, scripted) = (world.clone(), clients.clone(), plan.clients.clone());
        let mut rng = rng.fork();
        madsim::task::spawn(async move {
            match scripted {
                Some((partitions, scripted)) => {
                    scripted::start(&world, &clients, &mut rng, partitions, &scripted).await
                }
                None => workload::start(&world, &clients, &mut rng).await,
            }
        })
    };
    let mut workload = await_setup(&world, &mut cluster, setup_task).await;
    let mut reconfiguration_rng = Rng::new(plan.seed ^ RECONFIGURATION_SALT);
    let reconfigurations = plan
        .reconfigurations
        .clone()
        .unwrap_or_else(|| random_reconfigurations(&mut reconfiguration_rng, nodes));
    world.record_key_event(format_args!("reshape {reconfigurations:?}"));
    if nodes > 1 {
        let is_scripted = plan.clients.is_some();
        workload::start_cluster_clients(
            &world,
            &clients,
            &mut reconfiguration_rng,
            &reconfigurations,
            is_scripted,
            &mut workload,
        );
    }
    if plan.has_address_changes {
        let client = SimClient::new(&world, address_change_rng.fork(), "idle");
        workload.tasks.push(clients.spawn(workload::admin::create_idle_topics(client)));
    }
    let mut share_group_rng = Rng::new(plan.seed ^ SHARE_GROUP_SALT);
    if plan.has_share_group {
        workload::start_share_group(&world, &clients, &mut share_group_rng, &mut workload).await;
    }
    if plan.has_compacted_topic {
        let mut rng = Rng::new(plan.seed ^ COMPACTION_SALT);
        workload::start_compaction_clients(&world, &clients, &mut rng, plan.has_ageing_faults, &mut workload)
            .await;
    }
    if plan.has_transactions {
        workload::transaction_clients::start(&world, &clients, &mut Rng::new(!plan.seed), &mut workload)
            .await;
    }
    if plan.has_group_members {
        workload::group_member_clients::start(
            &world,
            &clients,
            &mut Rng::new(plan.seed ^ group_members::RNG_SALT),
            &mut workload,
        );
    }
    if plan.has_acls {
        acl_clients::start(&world, &clients, &mut Rng::new(plan.seed ^ ACL_SALT), &mut workload);
    }
    workload::schemas::start(&world, &clients, &mut schemas_rng, schema_clients, &mut workload);
    start_extra_clients(&plan, &world, &clients, &mut workload).await;
    if plan.uses_store() {
        workload::tiers::start(&world, &clients, &mut store_rng, &mut workload).await;
    }
    let fault_duration_ms = plan.fault_duration_ms.unwrap_or_else(|| rng.within(2000, 15_000));
    let fault_duration_ms = fault_duration_ms.min(plan.fault_duration_ms_max.unwrap_or(u64::MAX));
    let mut injector = fault_injector_for(&plan, rng.fork(), &reconfigurations);
    if plan.has_ageing_faults && plan.faults.is_none() {
        injector.enable_ageing(ageing::generate_episodes(plan.seed, nodes, (200, fault_duration_ms)));
    }
    if plan.uses_store() {
        let mut store_outages = StoreFaultInjector::random(store_rng, fault_duration_ms);
        if plan.has_low_disks && plan.is_enabled(RunPart::LowDisks) {
            store_outages.schedule_low_disks(Rng::new(plan.seed ^ LOW_DISK_SALT), nodes, fault_duration_ms);
        }
        injector.enable_store_outages(store_outages);
    }
    injector.run(&mut cluster, fault_duration_ms).await;
    cluster.heal().await;
    cluster.await_health().await;
    run_final_checks(&plan, &mut cluster, &clients, rng, workload).await;
    // The live tasks of a dropped runtime leak, so kill them and give madsim time to clean up.
    Handle::current().kill(clients.id());
    cluster.await_idle().await;
    for index in 0..nodes {
        cluster.crash(index, CrashKind::Kill);
    }
    tokio::time::sleep(Duration::from_millis(5)).await;
}

/// Starts those of the following clients that the plan enables: the clients of the topic that several features
/// share, the administrative tool, the client for edge cases, and the clients that crash or stall.
async fn start_extra_clients(
    plan: &ClusterPlan,
    world: &Arc<SimWorld>,
    clients: &NodeHandle,
    workload: &mut workload::RunningWorkload,
) {
    if plan.has_mixed_topic {
        mixed_topic::start(world, clients, &mut Rng::new(plan.seed ^ MIXED_TOPIC_SALT), workload).await;
    }
    if plan.has_tools
        && let Some(topic) = workload.topics.first()
    {
        let tool =
            AdminTool::new(SimClient::new(world, Rng::new(plan.seed ^ TOOLS_SALT), "tool"), topic.clone());
        workload.tasks.push(clients.spawn(tool.run(plan.has_acls)));
    }
    if plan.has_edge_cases
        && plan.is_enabled(RunPart::EdgeCases)
        && let Some(topic) = workload.topics.first().cloned()
    {
        let mut rng = Rng::new(plan.seed ^ EDGE_CASE_SALT);
        let tool = AdminTool::new(SimClient::new(world, rng.fork(), "edge"), topic.clone());
        workload.tasks.push(clients.spawn(tool.run_edge_cases(plan.has_acls && plan.has_tools)));
        if plan.has_acls {
            acl_clients::start_edge_cases(world, clients, &mut rng, topic, workload);
        }
    }
    if plan.has_stragglers {
        deadlines::start(world, clients, &mut Rng::new(plan.seed ^ STRAGGLER_SALT), workload);
    }
}

/// Creates the injector for a plan's scripted or random faults.
fn fault_injector_for(
    plan: &ClusterPlan,
    rng: Rng,
    reconfigurations: &[ReconfigurationKind],
) -> FaultInjector {
    let mut injector = match &plan.faults {
        Some(faults) => FaultInjector::scripted(rng, faults, plan.should_time_power_loss),
        None => FaultInjector::new(rng, plan.profile),
    };
    injector.exclude_kinds(|kind| !plan.is_enabled(RunPart::Fault(kind)));
    if reconfigurations.contains(&ReconfigurationKind::Voters) {
        // The operator already removes voters, and a lost disk would remove another.
        injector.exclude_kinds(|kind| kind == ClusterFaultKind::EmptyDisk);
    }
    if let Some(mut offline_disks) = plan.offline_disk_injector() {
        if reconfigurations.contains(&ReconfigurationKind::Voters) {
            offline_disks.exclude_metadata_damage();
        }
        injector.enable_offline_disk_faults(offline_disks);
    }
    // The other half of the runs have no log corruption.
    let mut damage_rng = Rng::new(plan.seed ^ CORRUPTION_SALT);
    if plan.has_log_damage && damage_rng.happens(500) {
        injector.enable_log_corruption(damage_rng);
    }
    injector
}

/// Runs the checks after the faults: groups stabilise, clients finish, and all acknowledged data is present.
/// May then run a restore, an expiry check or a deliberate data loss. Returns `None` if the checks end early,
/// as after a violation.
async fn run_final_checks(
    plan: &ClusterPlan,
    cluster: &mut SimCluster,
    clients: &NodeHandle,
    mut rng: Rng,
    workload: workload::RunningWorkload,
) -> Option<()> {
    let world = cluster.world.clone();
    let mut client = |name| SimClient::new(&world, rng.fork(), name);
    let orders_topic = workload.topics.first()?.clone();
    for group in workload.groups {
        let (first, second) = (client("describer"), client("describer"));
        let settled = clients.spawn(async move {
            failing_clients::await_removal(first, &group).await;
            liveness::await_stable_group(second, &group, orders_topic.partitions).await;
        });
        cluster.await_task(settled).await?;
    }
    world.record_key_event("stopping the clients");
    world.request_stop();
    for task in workload.tasks {
        if tokio::time::timeout(CLIENT_STOP_TIMEOUT, task).await.is_err() {
            world
                .history()
                .report_violation("L8", "a client's call is still waiting a minute after the faults ended");
        }
    }
    world.cancel_stop();
    cluster.await_convergence().await;
    cluster.await_store_settled().await?;
    cluster.compare_logs();
    cluster.check_compacted_replicas();
    cluster.check_compacted_schemas();
    if plan.has_share_group {
        let leaving = clients.spawn(LeavingMember::new(client("leaver"), orders_topic.clone()).run());
        cluster
            .await_task(
                clients.spawn(ShareGroupMember::new(client("drain"), orders_topic.clone(), 0).drain()),
            )
            .await?;
        cluster.await_task(leaving).await?;
        cluster
            .await_task(clients.spawn(failing_clients::await_removal(client("describer"), SHARE_GROUP)))
            .await?;
    }
    let topics =
        workload.topics.iter().map(|topic| cluster.current_topic(&topic.name)).collect::<Option<_>>()?;
    cluster.await_task(clients.spawn(liveness::read_everything(client("fresh"), topics))).await?;
    let mut audits_rng = Rng::new(plan.seed ^ AUDIT_SALT);
    let mut store_rng = Rng::new(plan.seed ^ STORE_AUDIT_SALT);
    cluster.audit_store(clients, &mut store_rng, &orders_topic).await?;
    run_idle_audits(plan, cluster, clients, &mut audits_rng, &orders_topic).await?;
    if plan.uses_store() {
        match store_rng.below(10) {
            0..=2 => return cluster.restore_from_copy(clients, store_rng).await,
            3 | 4 => return cluster.restore_deleted_topic(clients, store_rng).await,
            5 if !plan.disasters.is_empty() => return cluster.lose_chunk(clients, store_rng).await,
            _ => {}
        }
    }
    if rng.happens(EXPIRY_CHECK_PERMILLE) {
        cluster.check_expiry_over_days(clients, rng, &orders_topic).await?;
    } else if !plan.disasters.is_empty() && audits_rng.happens(DISASTER_PERMILLE) {
        cluster.run_disaster(*audits_rng.pick(&plan.disasters), clients, audits_rng).await?;
    }
    Some(())
}

/// Runs the checks that need a healthy cluster with no other active clients.
async fn run_idle_audits(
    plan: &ClusterPlan,
    cluster: &mut SimCluster,
    clients: &NodeHandle,
    rng: &mut Rng,
    orders_topic: &TopicInfo,
) -> Option<()> {
    let (world, should_kill_leader) = (cluster.world.clone(), rng.happens(TAKEOVER_PERMILLE));
    let mut client = |name| SimClient::new(&world, rng.fork(), name);
    if plan.has_mixed_topic {
        let topic = cluster.current_topic(mixed_topic::MIXED_TOPIC)?;
        cluster.await_task(clients.spawn(mixed_topic::read_to_end(client("commons-reader"), topic))).await?;
    }
    if plan.has_stragglers {
        cluster
            .await_task(clients.spawn(deadlines::audit_fetch(client("auditor"), orders_topic.clone())))
            .await?;
        let (operator, members) = (client("auditor"), [client("silent-sharer"), client("next-sharer")]);
        cluster
            .await_task(clients.spawn(deadlines::audit_lock(operator, members, orders_topic.clone())))
            .await?;
        if should_kill_leader {
            cluster.audit_takeover(clients, client("auditor"), orders_topic).await?;
        }
    }
    if plan.has_tools {
        cluster
            .await_task(
                clients.spawn(tools::maintenance::run(AdminTool::new(client("tool"), orders_topic.clone()))),
            )
            .await?;
    }
    Some(())
}

/// Picks the kinds of change that an operator makes to replicas, leaders and voters. A third of the runs, and
/// all with fewer than three nodes, have none. A run never both removes voters (`Voters`) and re-adds voters
/// that lost their disk (`LostVoters`), because a removal together with a disk loss could cost the quorum its
/// majority.
fn random_reconfigurations(rng: &mut Rng, nodes: usize) -> Vec<ReconfigurationKind> {
    if nodes < 3 || rng.happens(330) {
        return Vec::new();
    }
    let voters = *rng.pick(&[ReconfigurationKind::Voters, ReconfigurationKind::LostVoters]);
    let kinds =
        [ReconfigurationKind::Replicas, ReconfigurationKind::Leaders, ReconfigurationKind::Unclean, voters];
    kinds.into_iter().filter(|_| rng.happens(600)).collect()
}

/// Polls the oracles until the workload's setup task finishes, and returns the workload. Reports L8 if the
/// setup takes more than a minute.
async fn await_setup(
    world: &Arc<SimWorld>,
    cluster: &mut SimCluster,
    setup_task: madsim::task::JoinHandle<workload::RunningWorkload>,
) -> workload::RunningWorkload {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    while !setup_task.is_finished() {
        cluster.run_for(10).await;
        if tokio::time::Instant::now() > deadline {
            world.history().report_violation(
                "L8",
                "no topic could be created within a minute of a healthy cluster's start",
            );
        }
        if world.is_stopping() {
            break;
        }
    }
    setup_task.await.unwrap_or_default()
}

/// Picks a random broker configuration as for a single-node run, which makes rare events frequent, and adds
/// replication settings that fit the node count. With `is_durable`, acks=all waits for a disk sync.
pub(super) fn random_cluster_config(rng: &mut Rng, nodes: usize, is_durable: bool) -> ConfigMap {
    let mut config = crate::whole::run::random_config(rng, is_durable);
    let mut set = |name: &str, values: &[&str]| {
        config.insert(name.to_owned(), (*rng.pick(values)).to_owned());
    };
    set("min.insync.replicas", if nodes < 3 { &["1"] } else { &["2"] });
    set("offsets.topic.replication.factor", if nodes < 3 { &["1"] } else { &["3"] });
    set("default.replication.factor", if nodes < 3 { &["1"] } else { &["3"] });
    set("replica.lag.time.max.ms", &["500", "3000"]);
    config
}
