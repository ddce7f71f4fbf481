//! Runs one cluster simulation. The seed determines the cluster's size, its settings, the faults and the
//! workload.

use super::faults::{FaultInjector, KINDS, Kind};
use super::store_faults::StoreOutages;
use super::{Cluster, Disaster, liveness};
use crate::direct::{PlannedFault, Profile};
use crate::shared::ageing;
use crate::shared::migrants;
use crate::shared::rng::Rng;
use crate::shared::scenario::{Reshape, Scenario, Workload};
use crate::shared::schemas;
use crate::shared::small_scale::SMALL_STEPS;
use crate::whole::client::{CLIENTS_HOST, Client, TopicInfo, World};
use crate::whole::machine::End;
use crate::whole::network::NetFaults;
use crate::whole::run::{self, RunResult, Shared};
use crate::whole::store::RunStore;
use crate::whole::workload::farewell::Leaver;
use crate::whole::workload::sharing::{SHARERS, Sharer};
use crate::whole::workload::tools::{self, Tool};
use crate::whole::workload::{self, commons, deadlines, guarded, mortal, told};
use highwater_core::config::ConfigMap;
use highwater_core::guard::Guard;
use highwater_core::security::ListenerSettings;
use madsim::runtime::{Handle, NodeHandle};
use std::sync::Arc;
use std::time::Duration;

/// How long a client may take to finish after the stop signal.
const CLIENTS_END_MAX: Duration = Duration::from_secs(60);

/// The probability, in thousandths, that a run ends by skipping several days to check expiry.
const DAYS_PERMILLE: u32 = 200;

/// The probability, in thousandths, that a run ends with a disaster if its plan allows one and it does not
/// check expiry.
const DISASTER_PERMILLE: u32 = 400;

/// The probability, in thousandths, that a run that audits deadlines also kills a leader to time the takeover.
const TAKEOVER_PERMILLE: u32 = 300;

/// The probability, in thousandths, that a run has an object store if its plan allows one.
const STORE_PERMILLE: u32 = 500;

/// `RESHAPE_SALT` and the following salts are XORed into the seed to give each optional feature its own
/// generator. Adding a feature therefore does not change the other random choices of existing seeds.
const SHAPE: u64 = 0x5348_4150_4500_0000;
const ROAMING: u64 = 0x524f_414d_0000_0000;
const SHARING: u64 = 0x5348_4152_4500_0000;
const KEEPING: u64 = 0x4b45_4550_0000_0000;
const ACLS: u64 = 0x4143_4c53_0000_0000;
const DAMAGE: u64 = 0x4441_4d41_4745_0000;
const TOOLS: u64 = 0x544f_4f4c_5300_0000;
const MIXING: u64 = 0x4d49_5849_4e47_0000;
const STRAGGLERS: u64 = 0x5354_5241_4700_0000;
const AUDITS: u64 = 0x4155_4449_5453_0000;
const STORE: u64 = 0x5354_4f52_4500_0000;
const STORE_AUDITS: u64 = 0x4255_434b_4554_0000;
const LOW_DISKS: u64 = 0x4c4f_5744_4953_4b00;
const STEPS: u64 = 0x5354_4550_5300_0000;
const EDGE_CASES: u64 = 0x4544_4745_0000_0000;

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
    pub off: Vec<Guard>,
    /// Whether acks=all waits for a disk sync. `None` lets the seed decide.
    pub durable: Option<bool>,
    /// The number of nodes. `None` lets the seed decide.
    pub nodes: Option<usize>,
    /// The duration of fault injection, in simulated milliseconds. `None` lets the seed decide.
    pub trouble_ms: Option<u64>,
    /// The profile that selects the kinds of random faults.
    pub profile: Profile,
    /// The scripted faults. With `None`, faults are picked at random according to `profile`.
    pub faults: Option<Vec<PlannedFault>>,
    /// Whether a scripted power loss first waits briefly until the node has committed but unflushed metadata.
    pub lies_in_wait: bool,
    /// The changes that an operator makes to replicas, leaders and voters during the run. `None` lets the seed
    /// decide.
    pub reshape: Option<Vec<Reshape>>,
    /// A scripted workload and the partition count of its topic. `None` selects the default workload.
    pub clients: Option<(i32, Workload)>,
    /// Whether nodes sometimes restart at a different address, and a client creates topics that stay idle.
    /// Disabled for seeds recorded before this feature existed.
    pub roams: bool,
    /// Whether a share group consumes the first topic. Disabled for seeds recorded before this feature existed.
    pub shares: bool,
    /// Whether clients write to a compacted topic. Disabled for seeds recorded before this feature existed.
    pub keeps: bool,
    /// Whether logs may be silently corrupted. Disabled for seeds recorded before this feature existed.
    pub damages: bool,
    /// Whether clients use transactions.
    pub transacts: bool,
    /// Whether the run has SASL users and ACLs.
    pub has_acls: bool,
    /// Whether a consumer group switches between the classic protocol and the KIP-848 protocol.
    pub migrates: bool,
    /// Whether the run may include schema registry clients. If so, most seeds include them.
    pub has_schemas: bool,
    /// Whether wall clocks jump, nodes stay offline for long periods, and keys of the compacted topic are
    /// deleted permanently.
    pub ages: bool,
    /// Whether a client sends the requests of administrative tools, and the nodes are assigned to racks.
    pub has_tools: bool,
    /// Whether several features use one topic at once, while an operator alters the topics of all features and
    /// restarts their leaders.
    pub mixes: bool,
    /// Whether producers and consumers crash or stall, and deadlines are audited at the end of the run.
    pub has_stragglers: bool,
    /// Whether the run may have an object store. If so, about half of the seeds have one.
    pub has_store: bool,
    /// Whether disks sometimes run low on free space. Applies only to runs with an object store.
    pub has_low_disks: bool,
    /// Whether the size limits of processing steps and responses are randomly set so low that a run reaches
    /// them.
    pub has_small_steps: bool,
    /// Whether clients repeat changes, use the same name for different resources, and lose permissions that
    /// they are using.
    pub has_edge_cases: bool,
    /// The disasters (faults beyond the fault budget) with which the run may end.
    pub disasters: Vec<Disaster>,
    /// The parts of the run that are disabled, to find out whether a failure depends on them.
    pub without: Vec<RunPart>,
    /// An upper limit on the duration of fault injection, in simulated milliseconds.
    pub trouble_ms_max: Option<u64>,
    /// Whether the oracles that inspect nodes are disabled, so that their cost can be measured.
    pub is_blind: bool,
    /// Whether to print each trace event as it happens.
    pub is_printing: bool,
}

impl ClusterPlan {
    /// Returns the default plan for `seed`, with all guards enabled.
    pub fn of(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    /// Returns the plan that runs `scenario`, with all guards enabled.
    pub fn of_scenario(scenario: &Scenario) -> Self {
        if scenario.drawn {
            let Scenario { roams, shares, keeps, damages, transacts, has_acls, migrates, .. } = *scenario;
            return Self {
                roams,
                shares,
                keeps,
                damages,
                transacts,
                has_acls,
                migrates,
                ages: scenario.ages,
                ..Self::with_extras_of(scenario)
            };
        }
        Self {
            durable: scenario.durable,
            nodes: Some(scenario.nodes),
            trouble_ms: Some(scenario.seconds * 1000),
            profile: scenario.profile,
            faults: scenario.faults.clone(),
            reshape: Some(scenario.reshape.clone()),
            roams: scenario.roams,
            transacts: scenario.transacts,
            has_acls: scenario.has_acls,
            migrates: scenario.migrates,
            ages: scenario.ages,
            clients: scenario.workload.clone().map(|told| (scenario.partitions, told)),
            ..Self::with_extras_of(scenario)
        }
    }

    /// Returns a plan with the optional features that a scenario enables regardless of whether it is random or
    /// scripted.
    fn with_extras_of(scenario: &Scenario) -> Self {
        let Scenario { has_schemas, has_tools, mixes, has_stragglers, has_store, .. } = *scenario;
        let disasters = if scenario.has_disasters { Disaster::ALL.into() } else { Vec::new() };
        Self {
            has_schemas,
            has_tools,
            mixes,
            has_stragglers,
            has_store,
            has_low_disks: scenario.has_low_disks,
            has_small_steps: scenario.has_small_steps,
            has_edge_cases: scenario.has_edge_cases,
            disasters,
            ..Self::of(scenario.seed)
        }
    }
}

/// An optional part of a cluster run, which shrinking or `HIGHWATER_CLUSTER_WITHOUT` can disable. That variable
/// accepts the variant names.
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
    /// The topic that several features use at once, and its operator.
    Mixing,
    /// Clients that crash or stall, and the final audit of deadlines.
    Stragglers,
    /// The faults beyond the fault budget at the end of a run.
    Disasters,
    /// The object store and tiered storage.
    Store,
    /// Disks that run low on free space.
    LowDisks,
    /// The small size limits on processing steps and responses.
    SmallSteps,
    /// Repeated changes, names used for several resources, and permissions revoked while in use.
    EdgeCases,
    /// All random faults of the given kind.
    Fault(Kind),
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
        ];
        parts.into_iter().chain(KINDS.map(Self::Fault))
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
    fn has(&self, part: RunPart) -> bool {
        !self.without.contains(&part)
    }

    /// Whether this plan's seed and options give the run an object store.
    pub fn draws_store(&self) -> bool {
        self.has_store && self.has(RunPart::Store) && Rng::new(!self.seed ^ STORE).happens(STORE_PERMILLE)
    }

    /// Returns the environment variable assignments with which the cluster test reproduces this run.
    fn variables(&self) -> String {
        let mut variables = run::variables("HIGHWATER_CLUSTER_SEED", self.seed, &self.off);
        if self.is_blind {
            variables += " HIGHWATER_CLUSTER_BLIND=1";
        }
        if !self.without.is_empty() {
            let names: Vec<String> = self.without.iter().map(|part| part.name()).collect();
            variables += &format!(" HIGHWATER_CLUSTER_WITHOUT={}", names.join(","));
        }
        if let Some(ms) = self.trouble_ms_max {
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
    let whole = plan.clone();
    let again = format!("{} cargo sim --test cluster", plan.variables());
    RunResult { again, ..run::on_a_thread(plan.seed, &plan.off, move |shared| whole_run(whole, shared)) }
}

async fn whole_run(mut plan: ClusterPlan, shared: Shared) {
    plan.shares &= plan.has(RunPart::Shares);
    plan.keeps &= plan.has(RunPart::Keeping);
    plan.roams &= plan.has(RunPart::Roaming);
    plan.damages &= plan.has(RunPart::Damage);
    plan.ages &= plan.has(RunPart::Ageing);
    plan.has_tools &= plan.has(RunPart::Tools);
    plan.has_stragglers &= plan.has(RunPart::Stragglers);
    if !plan.has(RunPart::Disasters) {
        plan.disasters.clear();
    }
    if !plan.has(RunPart::Reshape) {
        plan.reshape = Some(Vec::new());
    }
    let mut rng = Rng::new(plan.seed);
    let is_durable_drawn = rng.happens(300);
    let is_durable = plan.durable.unwrap_or(is_durable_drawn);
    let nodes_drawn = *rng.pick(&[1, 3, 3, 3, 3, 3, 4, 5]);
    let nodes = plan.nodes.unwrap_or(nodes_drawn);
    let reset_permille = *rng.pick(&[0, 0, 2, 10]);
    let net = NetFaults::new(rng.fork(), reset_permille);
    let world = World::new(nodes, net, is_durable, plan.is_printing);
    *shared.lock() = Some(world.clone());
    let mut config = config(&mut rng, nodes, is_durable);
    // Without replicas or durable acks, a power loss can discard acknowledged records, and with them half a
    // transaction.
    plan.transacts &= plan.has(RunPart::Transactions) && (nodes >= 3 || is_durable);
    plan.migrates &= plan.has(RunPart::Migration) && (nodes >= 3 || is_durable);
    plan.mixes &= plan.has(RunPart::Mixing) && (nodes >= 3 || is_durable);
    plan.has_acls &= plan.has(RunPart::Acls);
    let mut schemas_rng = Rng::new(plan.seed ^ schemas::DRAWS);
    let mut registrants = Vec::new();
    if plan.has_schemas && plan.has(RunPart::Schemas) {
        registrants = schemas::Actor::all(&mut schemas_rng, &mut world.history().schemas);
    }
    let parts = [
        (plan.transacts || plan.mixes, &TRANSACTION_CONFIG[..]),
        (plan.shares || plan.mixes || plan.has_stragglers, &SHARE_CONFIG),
        (plan.has_acls, &guarded::CONFIG),
        (plan.has_acls && plan.has_tools, &tools::SECURITY_CONFIG),
        (plan.has_stragglers, &deadlines::CONFIG),
        (plan.migrates, &migrants::CONFIG),
        (!registrants.is_empty(), &workload::schemas::CONFIG),
    ];
    for (name, value) in parts.into_iter().filter(|(is_used, _)| *is_used).flat_map(|(_, settings)| settings)
    {
        config.insert((*name).to_owned(), (*value).to_owned());
    }
    if plan.has_acls {
        let listener = ListenerSettings::fixed(&config, guarded::LISTENER.0);
        listener.check_sasl().expect("a real node would start with these settings");
    }
    if plan.ages {
        let check_ms = ageing::PRODUCER_CHECK_MS.to_string();
        config.insert("producer.id.expiration.check.interval.ms".to_owned(), check_ms);
    }
    if plan.has_small_steps && plan.has(RunPart::SmallSteps) {
        let mut rng = Rng::new(plan.seed ^ STEPS);
        config.extend(SMALL_STEPS.map(|(name, values)| (name.to_owned(), (*rng.pick(values)).to_owned())));
    }
    let mut store_rng = Rng::new(plan.seed ^ STORE);
    if plan.draws_store() {
        world.add_store(RunStore::draw(&mut store_rng, &mut config));
    }
    world.note(format_args!(
        "seed {}, {nodes} nodes, durable {is_durable}, resets {reset_permille}, {config:?}",
        plan.seed
    ));
    let mut cluster = Cluster::new(&world, &mut rng, nodes, &config);
    if plan.has_tools {
        cluster.use_racks();
    }
    if plan.is_blind {
        cluster.look_away();
    }
    let mut roaming_rng = Rng::new(plan.seed ^ ROAMING);
    if plan.roams {
        cluster.let_roam(roaming_rng.fork());
    }
    let ip = CLIENTS_HOST.parse().expect("an address");
    let clients = Handle::current().create_node().name("clients").ip(ip).build();
    for at in 0..nodes {
        cluster.start(at).await;
    }
    let begun = {
        let (world, clients, told) = (world.clone(), clients.clone(), plan.clients.clone());
        let mut rng = rng.fork();
        madsim::task::spawn(async move {
            match told {
                Some((partitions, told)) => told::begin(&world, &clients, &mut rng, partitions, &told).await,
                None => workload::begin(&world, &clients, &mut rng).await,
            }
        })
    };
    let mut workload = setup(&world, &mut cluster, begun).await;
    let mut shape_rng = Rng::new(plan.seed ^ SHAPE);
    let reshape = plan.reshape.clone().unwrap_or_else(|| draw_reshape(&mut shape_rng, nodes));
    world.note(format_args!("reshape {reshape:?}"));
    if nodes > 1 {
        let is_told = plan.clients.is_some();
        workload::extend(&world, &clients, &mut shape_rng, &reshape, is_told, &mut workload);
    }
    if plan.roams {
        let client = Client::new(&world, roaming_rng.fork(), "idle");
        workload.tasks.push(clients.spawn(workload::admin::make_idle_topics(client)));
    }
    let mut sharing_rng = Rng::new(plan.seed ^ SHARING);
    if plan.shares {
        workload::share(&world, &clients, &mut sharing_rng, &mut workload).await;
    }
    if plan.keeps {
        let mut rng = Rng::new(plan.seed ^ KEEPING);
        workload::keep(&world, &clients, &mut rng, plan.ages, &mut workload).await;
    }
    if plan.transacts {
        workload::transacting::begin(&world, &clients, &mut Rng::new(!plan.seed), &mut workload).await;
    }
    if plan.migrates {
        workload::migrating::begin(
            &world,
            &clients,
            &mut Rng::new(plan.seed ^ migrants::DRAWS),
            &mut workload,
        );
    }
    if plan.has_acls {
        guarded::begin(&world, &clients, &mut Rng::new(plan.seed ^ ACLS), &mut workload);
    }
    workload::schemas::begin(&world, &clients, &mut schemas_rng, registrants, &mut workload);
    begin_extras(&plan, &world, &clients, &mut workload).await;
    if plan.draws_store() {
        workload::tiers::begin(&world, &clients, &mut store_rng, &mut workload).await;
    }
    let trouble_ms = plan.trouble_ms.unwrap_or_else(|| rng.within(2000, 15_000));
    let trouble_ms = trouble_ms.min(plan.trouble_ms_max.unwrap_or(u64::MAX));
    let mut trouble = trouble_of(&plan, rng.fork(), &reshape);
    if plan.ages && plan.faults.is_none() {
        trouble.age(ageing::draw(plan.seed, nodes, (200, trouble_ms)));
    }
    if plan.draws_store() {
        let mut of_store = StoreOutages::draw(store_rng, trouble_ms);
        if plan.has_low_disks && plan.has(RunPart::LowDisks) {
            of_store.lower_disks(Rng::new(plan.seed ^ LOW_DISKS), nodes, trouble_ms);
        }
        trouble.fail_store(of_store);
    }
    trouble.make(&mut cluster, trouble_ms).await;
    cluster.heal().await;
    cluster.await_health().await;
    finish(&plan, &mut cluster, &clients, rng, workload).await;
    // The live tasks of a dropped runtime leak, so kill them and give madsim time to clean up.
    Handle::current().kill(clients.id());
    cluster.await_quiet().await;
    for at in 0..nodes {
        cluster.end(at, End::Kill);
    }
    tokio::time::sleep(Duration::from_millis(5)).await;
}

/// Starts the optional clients that the plan enables: those of the mixed topic, the tools, the edge cases and
/// the stragglers.
async fn begin_extras(
    plan: &ClusterPlan,
    world: &Arc<World>,
    clients: &NodeHandle,
    workload: &mut workload::Workload,
) {
    if plan.mixes {
        commons::begin(world, clients, &mut Rng::new(plan.seed ^ MIXING), workload).await;
    }
    if plan.has_tools
        && let Some(topic) = workload.topics.first()
    {
        let tool = Tool::new(Client::new(world, Rng::new(plan.seed ^ TOOLS), "tool"), topic.clone());
        workload.tasks.push(clients.spawn(tool.run(plan.has_acls)));
    }
    if plan.has_edge_cases
        && plan.has(RunPart::EdgeCases)
        && let Some(topic) = workload.topics.first().cloned()
    {
        let mut rng = Rng::new(plan.seed ^ EDGE_CASES);
        let tool = Tool::new(Client::new(world, rng.fork(), "edge"), topic.clone());
        workload.tasks.push(clients.spawn(tool.run_edge_cases(plan.has_acls && plan.has_tools)));
        if plan.has_acls {
            guarded::begin_edge_cases(world, clients, &mut rng, topic, workload);
        }
    }
    if plan.has_stragglers {
        deadlines::begin(world, clients, &mut Rng::new(plan.seed ^ STRAGGLERS), workload);
    }
}

/// Creates the injector for a plan's scripted or random faults.
fn trouble_of(plan: &ClusterPlan, rng: Rng, reshape: &[Reshape]) -> FaultInjector {
    let mut trouble = match &plan.faults {
        Some(faults) => FaultInjector::planned(rng, faults, plan.lies_in_wait),
        None => FaultInjector::new(rng, plan.profile),
    };
    trouble.leave_out(|kind| !plan.has(RunPart::Fault(kind)));
    if reshape.contains(&Reshape::Voters) {
        // The operator already removes voters, and a lost disk would remove another.
        trouble.leave_out(|kind| kind == Kind::EmptyDisk);
    }
    // The other half of the runs have no log corruption.
    let mut damage_rng = Rng::new(plan.seed ^ DAMAGE);
    if plan.damages && damage_rng.happens(500) {
        trouble.damage_logs(damage_rng);
    }
    trouble
}

/// Runs the checks after the faults: groups stabilise, clients finish, and all acknowledged data is present.
/// May then run a restore, an expiry check or a disaster.
async fn finish(
    plan: &ClusterPlan,
    cluster: &mut Cluster,
    clients: &NodeHandle,
    mut rng: Rng,
    workload: workload::Workload,
) -> Option<()> {
    let world = cluster.world.clone();
    let mut client = |name| Client::new(&world, rng.fork(), name);
    let orders = workload.topics.first()?.clone();
    for group in workload.groups {
        let (first, second) = (client("describer"), client("describer"));
        let settled = clients.spawn(async move {
            mortal::await_removal(first, &group).await;
            liveness::await_stable_group(second, &group, orders.partitions).await;
        });
        cluster.watch(settled).await?;
    }
    world.note("stopping the clients");
    world.stop();
    for task in workload.tasks {
        if tokio::time::timeout(CLIENTS_END_MAX, task).await.is_err() {
            world
                .history()
                .complain("L8", "a client's call is still waiting a minute after the faults ended");
        }
    }
    world.go_on();
    cluster.await_equality().await;
    cluster.await_tidy_store().await?;
    cluster.compare();
    cluster.judge_compacted_replicas();
    cluster.judge_compacted_schemas();
    if plan.shares {
        let leaving = clients.spawn(Leaver::new(client("leaver"), orders.clone()).run());
        cluster.watch(clients.spawn(Sharer::new(client("drain"), orders.clone(), 0).drain())).await?;
        cluster.watch(leaving).await?;
        cluster.watch(clients.spawn(mortal::await_removal(client("describer"), SHARERS))).await?;
    }
    let topics = workload.topics.iter().map(|topic| cluster.topic_now(&topic.name)).collect::<Option<_>>()?;
    cluster.watch(clients.spawn(liveness::read_everything(client("fresh"), topics))).await?;
    let mut audits_rng = Rng::new(plan.seed ^ AUDITS);
    let mut store_rng = Rng::new(plan.seed ^ STORE_AUDITS);
    cluster.audit_store(clients, &mut store_rng, &orders).await?;
    audit(plan, cluster, clients, &mut audits_rng, &orders).await?;
    if plan.draws_store() {
        match store_rng.below(10) {
            0..=2 => return cluster.restore_from_copy(clients, store_rng).await,
            3 | 4 => return cluster.restore_deleted_topic(clients, store_rng).await,
            5 if !plan.disasters.is_empty() => return cluster.lose_piece(clients, store_rng).await,
            _ => {}
        }
    }
    if rng.happens(DAYS_PERMILLE) {
        cluster.let_days_pass(clients, rng, &orders).await?;
    } else if !plan.disasters.is_empty() && audits_rng.happens(DISASTER_PERMILLE) {
        cluster.strike(*audits_rng.pick(&plan.disasters), clients, audits_rng).await?;
    }
    Some(())
}

/// Runs the checks that need a healthy cluster with no other active clients.
async fn audit(
    plan: &ClusterPlan,
    cluster: &mut Cluster,
    clients: &NodeHandle,
    rng: &mut Rng,
    orders: &TopicInfo,
) -> Option<()> {
    let (world, kills_leader) = (cluster.world.clone(), rng.happens(TAKEOVER_PERMILLE));
    let mut client = |name| Client::new(&world, rng.fork(), name);
    if plan.mixes {
        let topic = cluster.topic_now(commons::COMMONS)?;
        cluster.watch(clients.spawn(commons::read_to_the_end(client("commons-reader"), topic))).await?;
    }
    if plan.has_stragglers {
        cluster.watch(clients.spawn(deadlines::audit_fetch(client("auditor"), orders.clone()))).await?;
        let (operator, members) = (client("auditor"), [client("silent-sharer"), client("next-sharer")]);
        cluster.watch(clients.spawn(deadlines::audit_lock(operator, members, orders.clone()))).await?;
        if kills_leader {
            cluster.audit_takeover(clients, client("auditor"), orders).await?;
        }
    }
    if plan.has_tools {
        cluster
            .watch(clients.spawn(tools::maintenance::run(Tool::new(client("tool"), orders.clone()))))
            .await?;
    }
    Some(())
}

/// Picks the changes that an operator makes to replicas, leaders and voters; a third of the runs have none.
/// Voters are removed only in runs without disk loss, because both together could cost the majority.
fn draw_reshape(rng: &mut Rng, nodes: usize) -> Vec<Reshape> {
    if nodes < 3 || rng.happens(330) {
        return Vec::new();
    }
    let voters = *rng.pick(&[Reshape::Voters, Reshape::LostVoters]);
    let kinds = [Reshape::Replicas, Reshape::Leaders, Reshape::Unclean, voters];
    kinds.into_iter().filter(|_| rng.happens(600)).collect()
}

/// Polls the oracles until the workload's setup task finishes, and returns the workload. Reports L8 if the
/// setup takes more than a minute.
async fn setup(
    world: &Arc<World>,
    cluster: &mut Cluster,
    begun: madsim::task::JoinHandle<workload::Workload>,
) -> workload::Workload {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    while !begun.is_finished() {
        cluster.pass(10).await;
        if tokio::time::Instant::now() > deadline {
            world
                .history()
                .complain("L8", "no topic could be created within a minute of a healthy cluster's start");
        }
        if world.is_stopping() {
            break;
        }
    }
    begun.await.unwrap_or_default()
}

/// Picks a random broker configuration as for a single-node run, which makes rare events frequent, and adds
/// replication settings that fit the node count.
pub(super) fn config(rng: &mut Rng, nodes: usize, is_durable: bool) -> ConfigMap {
    let mut config = crate::whole::run::config(rng, is_durable);
    let mut set = |name: &str, values: &[&str]| {
        config.insert(name.to_owned(), (*rng.pick(values)).to_owned());
    };
    set("min.insync.replicas", if nodes < 3 { &["1"] } else { &["2"] });
    set("offsets.topic.replication.factor", if nodes < 3 { &["1"] } else { &["3"] });
    set("default.replication.factor", if nodes < 3 { &["1"] } else { &["3"] });
    set("replica.lag.time.max.ms", &["500", "3000"]);
    config
}
