//! The entry point of the direct driver: builds the simulated cluster for a scenario, runs it, and returns the
//! result.

use super::bucket::{ARCHIVE_TOPIC, StorePlan};
use super::clients::SimClient;
use super::clients::consumer::SimConsumer;
use super::clients::context::ClientContext;
use super::clients::group_workload::GroupWorkloadClient;
use super::clients::member::{ClassicGroupMember, OFFSETS_TOPIC};
use super::clients::operator::{ClusterOperator, create_topic};
use super::clients::producer::{ProducerMode, SimProducer};
use super::clients::reconfiguration::ReconfigurationPlanner;
use super::clients::registry::RegistryWorkloadClient;
use super::clients::share_member::ShareGroupMember;
use super::clients::tiering_operator::{TieringOperator, draw_tiering_settings};
use super::clients::transactional::TransactionClient;
use super::env::{RunTotals, SimEnv};
use super::faults::FaultPlan;
use super::mirror::MirrorSimulation;
use super::network::{EndpointId, SimNetwork};
use super::node::Node;
use super::node::config::NodeConfig;
use super::node::sharing::SHARE_STATE_TOPIC;
use super::oracles::oracle_state::{OracleState, Violation};
use super::oracles::{liveness, survival};
use super::queue::{MICRO, SECOND};
use super::trace::RunTrace;
use super::world::SimWorld;
use crate::shared::group_members;
use crate::shared::rng::Rng;
use crate::shared::scenario::{ReconfigurationKind, Scenario, ScenarioError};
use crate::shared::schemas;
use crate::shared::transactions::{ACTOR_COUNT, PARTITIONS, PAYMENTS, RECEIPTS, TransactionActor};
use highwater_core::config::ShareOffsetReset;
use highwater_core::coordinator::internal_topics::TRANSACTIONS_TOPIC;
use highwater_core::replica::Acks;
use serde::Serialize;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// The name of the topic that the workload's producers write to and its consumers read.
pub(crate) const MAIN_TOPIC: &str = "orders";

/// The name of a topic whose records may be lost: it has `min.insync.replicas=1`, and the operator triggers
/// unclean elections for it.
pub(crate) const EXPENDABLE_TOPIC: &str = "expendable";

/// Mixed into the seed to give thread preemptions a separate random stream, so that they do not change the
/// other random choices of a seed.
const PREEMPTION_RNG_STREAM: u64 = 0x5052_4545_4d50_0000;
/// Mixed into the seed to give the slow transactional clients (payers) a separate random stream.
const SLOW_PAYERS_RNG_STREAM: u64 = 0x4441_5744_4c45_5253;
/// Mixed into the seed to give the choice of the share group's offset reset policy a separate random stream.
const SHARE_RESET_RNG_STREAM: u64 = 0x5348_4152_4500_0000;

/// The number of additional clients in a run with an object store: a producer and an operator for the tiered
/// topics.
const STORE_CLIENTS: usize = 2;

/// Options that control how a run is checked and recorded.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    /// Whether the oracles check the run. If not, the run ends with its fault phase, without waiting for the
    /// cluster to recover.
    pub is_checking: bool,
    /// Whether the run records its key events as text. Key events are those that may explain a violation.
    pub is_recording: bool,
}

impl Default for RunOptions {
    fn default() -> Self {
        Self { is_checking: true, is_recording: false }
    }
}

/// The classification of a run's result: success, or the kind of failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RunVerdict {
    /// No oracle reported a violation, and no assertion failed.
    Ok,
    /// An oracle reported a safety violation.
    Safety,
    /// The cluster or a client did not recover after all faults had ended.
    Liveness,
    /// The run panicked, for example because an assertion in a state machine failed.
    Crash,
}

/// The result of one simulation run.
#[derive(Clone, Debug)]
pub struct RunResult {
    /// The seed of the run.
    pub seed: u64,
    /// A hash of the run's events, such as message deliveries, node timers and faults. Oracle O42 compares it
    /// to check that the same seed always produces the same run.
    pub trace_hash: u64,
    /// Whether the run succeeded, or how it failed.
    pub verdict: RunVerdict,
    /// The violation or failed assertion that ended the run, or `None` if the run succeeded.
    pub violation: Option<Violation>,
    /// The counters of the run's activity.
    pub totals: RunTotals,
    /// The simulated duration of the run, in nanoseconds.
    pub simulated_ns: u64,
    /// The events that may explain a violation, one line of text each. A long run retains only the latest ones.
    /// Empty unless `RunOptions::is_recording` was set.
    pub key_events: Vec<String>,
    /// The run's scenario with all generated faults written out, so that it can be saved or shrunk.
    pub scenario: Scenario,
    /// How often the condition of each guard (named safety check) was true and false. Empty unless the build
    /// has `cfg(sim)`.
    pub guards: Vec<GuardCount>,
}

/// The number of times that the condition of one guard, a named safety check in production code, was true and
/// false during a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GuardCount {
    pub name: &'static str,
    /// The number of times that the guard (safety check) found its condition true.
    pub accepts: u64,
    /// The number of times that the guard (safety check) found its condition false.
    pub rejects: u64,
}

/// Whether this build can disable guards, the named safety checks in production code, and count their
/// evaluations.
pub const HAS_SWITCHES: bool = cfg!(sim);

/// Runs a scenario to its end, or until the first violation or panic. The result reports both of these as its
/// verdict.
///
/// # Errors
/// Fails if the scenario disables a guard (named safety check) that does not exist, or that this build cannot
/// disable.
pub fn run(scenario: &Scenario, options: RunOptions) -> Result<RunResult, ScenarioError> {
    let scenario = &super::healing::with_drawn_ending(scenario);
    reset_guards(scenario)?;
    let mut rng = Rng::new(scenario.seed);
    let mut world = build_world(scenario, options, &mut rng);
    let result = catch_unwind(AssertUnwindSafe(|| {
        world.start();
        let faults_end = scenario.seconds * SECOND;
        // Only the oracles can detect that the cluster has recovered. Without them the run would idle until its
        // time limit, which would inflate the measured simulation speed.
        if world.run(faults_end) && options.is_checking && world.run_healing_ending(scenario) {
            world.heal();
            let healed_at = world.env.now;
            liveness::run(&mut world, healed_at);
            super::lost_history::run(scenario.seed, &mut world.env.oracle_state);
            super::cloned_node::run(scenario.seed, &mut world.env.oracle_state);
            survival::run(&mut world, &mut rng);
        }
    }));
    let panic_message = result.err().map(|payload| {
        let text = payload.downcast_ref::<String>().cloned();
        text.or_else(|| payload.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default()
    });
    #[cfg(sim)]
    crate::shared::guard_proofs::record_run();
    Ok(build_result(scenario, world, panic_message))
}

fn build_result(scenario: &Scenario, world: SimWorld, panic_message: Option<String>) -> RunResult {
    let violation = match panic_message {
        Some(message) => Some(Violation { oracle: "assertion", description: message }),
        None => world.env.oracle_state.violation().cloned(),
    };
    let verdict = match &violation {
        None => RunVerdict::Ok,
        Some(violation) if violation.oracle == "assertion" => RunVerdict::Crash,
        Some(violation) if violation.oracle.starts_with('L') => RunVerdict::Liveness,
        Some(_) => RunVerdict::Safety,
    };
    let planned_scenario = Scenario {
        faults: Some(world.plan.faults.clone()),
        network: Some(world.plan.network),
        store: world.env.bucket.as_ref().map(|bucket| bucket.faults),
        durable: Some(world.nodes.iter().any(Node::is_durable)),
        ..scenario.clone()
    };
    RunResult {
        seed: scenario.seed,
        trace_hash: world.env.trace.hash(),
        verdict,
        violation,
        totals: RunTotals {
            transactions: world.env.oracle_state.transactions.committed_count(),
            schemas: world.env.oracle_state.schemas.registrations,
            ..world.env.totals
        },
        simulated_ns: world.env.now,
        key_events: world.env.trace.into_lines(),
        scenario: planned_scenario,
        guards: count_guards(),
    }
}

#[cfg(sim)]
fn reset_guards(scenario: &Scenario) -> Result<(), ScenarioError> {
    highwater_core::guard::run::start(scenario.guard_to_disable()?);
    Ok(())
}

#[cfg(not(sim))]
fn reset_guards(scenario: &Scenario) -> Result<(), ScenarioError> {
    match scenario.guard_to_disable()? {
        None => Ok(()),
        Some(guard) => Err(ScenarioError::guards_not_switchable(guard.name())),
    }
}

#[cfg(sim)]
fn count_guards() -> Vec<GuardCount> {
    let counts = highwater_core::guard::run::counts();
    let all = highwater_core::guard::Guard::ALL.iter().map(|guard| {
        let count = counts.get(guard).copied().unwrap_or_default();
        GuardCount { name: guard.name(), accepts: count.accepts, rejects: count.rejects }
    });
    all.collect()
}

#[cfg(not(sim))]
const fn count_guards() -> Vec<GuardCount> {
    Vec::new()
}

/// Makes all random choices that the scenario leaves open, and assembles the nodes, clients and fault plan of
/// the run.
fn build_world(scenario: &Scenario, options: RunOptions, rng: &mut Rng) -> SimWorld {
    let workload = scenario.workload_or_default();
    let mut store = StorePlan::for_scenario(scenario);
    let mut oracle_state = OracleState::new(options.is_checking);
    let mut group_members = Vec::new();
    if scenario.has_group_members {
        group_members = group_members::GroupActor::create_all(
            &mut Rng::new(scenario.seed ^ group_members::RNG_SALT),
            &mut oracle_state.memberships,
        );
    }
    let mut slow_payers = Vec::new();
    if scenario.has_transactions && scenario.has_random_settings {
        slow_payers = TransactionActor::slow_payers(
            &mut Rng::new(scenario.seed ^ SLOW_PAYERS_RNG_STREAM),
            &mut oracle_state.transactions,
        );
    }
    let mut schemas_rng = Rng::new(scenario.seed ^ schemas::RNG_SALT);
    let mut registry_clients = Vec::new();
    if scenario.has_schemas {
        registry_clients = schemas::RegistryActor::create_all(&mut schemas_rng, &mut oracle_state.schemas);
    }
    let first_share_member = 1
        + workload.idempotent_producers
        + workload.plain_producers
        + workload.consumers
        + workload.groups * workload.members;
    let client_count = first_share_member
        + workload.share_members
        + group_members.len()
        + slow_payers.len()
        + registry_clients.len()
        + if scenario.has_transactions { ACTOR_COUNT } else { 0 }
        + if store.is_some() { STORE_CLIENTS } else { 0 };
    let is_durable_drawn = rng.happens(300);
    let is_durable = scenario.durable.unwrap_or(is_durable_drawn || scenario.uses_default_settings());
    let share_members = first_share_member..first_share_member + workload.share_members;
    let store_choices =
        store.as_mut().map(|store| store.draw_faults(scenario, share_members)).unwrap_or_default();
    let plan = FaultPlan::for_scenario(scenario, client_count, store_choices, rng.fork());
    let endpoints = scenario.nodes + client_count;
    let network = SimNetwork::new(rng.fork(), scenario.nodes, endpoints, plan.network);
    let trace = RunTrace::new(options.is_recording);
    let mut share_rng = Rng::new(scenario.seed ^ SHARE_RESET_RNG_STREAM);
    if share_rng.happens(500) {
        oracle_state.share_starts.offset_reset = ShareOffsetReset::Latest;
    }
    oracle_state.share_starts.drops_failed_records = share_rng.happens(250);
    let preemption_rng = Rng::new(scenario.seed ^ PREEMPTION_RNG_STREAM);
    let mut env = SimEnv::new(network, trace, oracle_state, scenario.nodes, rng.fork(), preemption_rng);
    let store_choices = store.as_mut().map(StorePlan::draw_settings).unwrap_or_default();
    let config = Arc::new(NodeConfig::generate(scenario, is_durable, &store_choices, rng));
    env.oracle_state.memberships.is_migration_restricted = config.restricts_migration();
    let nodes = (0..scenario.nodes).map(|index| Node::new(index, config.clone())).collect();
    let mut clients = build_clients(scenario, store.as_mut(), group_members, slow_payers, rng);
    for actor in registry_clients {
        let endpoint = EndpointId::try_from(scenario.nodes + clients.len()).expect("a run has few clients");
        let context = ClientContext::new(endpoint, scenario.nodes, schemas_rng.fork());
        clients.push(SimClient::Registry(RegistryWorkloadClient::new(context, actor)));
    }
    if let Some(mut store) = store {
        add_tiering_clients(&mut clients, scenario, &mut store.rng);
        env.bucket = Some(store.into_bucket(scenario.profile));
    }
    assert_eq!(clients.len(), client_count, "every client has an endpoint");
    let mut world = SimWorld::new(env, nodes, clients, plan);
    if scenario.has_mirror {
        world.mirror = Some(MirrorSimulation::new(scenario.seed, scenario.nodes, scenario.seconds * SECOND));
    }
    world
}

/// Adds the clients of a run with an object store: an operator for the tiered topics, and a producer for
/// `archive`, a tiered topic that this operator repeatedly deletes and recreates.
fn add_tiering_clients(clients: &mut Vec<SimClient>, scenario: &Scenario, rng: &mut Rng) {
    let nodes = scenario.nodes;
    let endpoint = EndpointId::try_from(nodes + clients.len()).expect("a run has few clients");
    let mode = ProducerMode { is_idempotent: true, acks: Acks::All };
    let batch_interval = scenario.workload_or_default().batch_interval_us * MICRO;
    let producer = SimProducer::new(
        ClientContext::new(endpoint, nodes, rng.fork()),
        mode,
        vec![ARCHIVE_TOPIC.to_owned()],
        batch_interval,
    );
    let tiering_operator = TieringOperator::new(
        ClientContext::new(endpoint + 1, nodes, rng.fork()),
        nodes,
        replicas_min(scenario),
    );
    let added: [SimClient; STORE_CLIENTS] =
        [SimClient::Producer(producer), SimClient::TieringOperator(tiering_operator)];
    clients.extend(added);
}

/// Returns the fewest replicas that a reassignment may leave. With an unset `min.insync.replicas`, one of two
/// replicas would commit alone, which the fault budget does not allow for.
const fn replicas_min(scenario: &Scenario) -> usize {
    if scenario.uses_default_settings() { 3 } else { 2 }
}

fn build_clients(
    scenario: &Scenario,
    mut store: Option<&mut StorePlan>,
    group_members: Vec<group_members::GroupActor>,
    slow_payers: Vec<TransactionActor>,
    rng: &mut Rng,
) -> Vec<SimClient> {
    let workload = scenario.workload_or_default();
    let nodes = scenario.nodes;
    let mut clients: Vec<SimClient> = Vec::new();
    let mut context = |clients: &Vec<SimClient>| {
        let endpoint = EndpointId::try_from(nodes + clients.len()).expect("a run has few clients");
        ClientContext::new(endpoint, nodes, rng.fork())
    };
    let replication_factor = scenario.replication_factor;
    let has_store = store.is_some();
    let reconfigurations = store
        .as_mut()
        .map_or_else(|| scenario.reconfigurations.clone(), |store| store.draw_reconfigurations(scenario));
    // In a run with a store, most topics are tiered from the start. The tiering operator may enable tiering for
    // the others later.
    let mut tiering = || {
        let Some(store) = &mut store else { return Vec::new() };
        if store.rng.happens(800) { draw_tiering_settings(&mut store.rng) } else { Vec::new() }
    };
    let mut setup = vec![
        create_topic(MAIN_TOPIC, scenario.partitions, replication_factor, &tiering()),
        create_topic(OFFSETS_TOPIC, 1 + i32::from(workload.groups > 1), replication_factor, &[]),
    ];
    setup.extend(
        (workload.share_members > 0).then(|| create_topic(SHARE_STATE_TOPIC, 2, replication_factor, &[])),
    );
    if scenario.has_transactions {
        setup.push(create_topic(TRANSACTIONS_TOPIC, PARTITIONS, replication_factor, &[]));
        setup.extend(
            [PAYMENTS, RECEIPTS].map(|topic| create_topic(topic, PARTITIONS, replication_factor, &tiering())),
        );
    }
    let is_unclean = reconfigurations.contains(&ReconfigurationKind::Unclean);
    if is_unclean {
        let mut settings = tiering();
        settings.push(("min.insync.replicas", "1"));
        setup.push(create_topic(EXPENDABLE_TOPIC, 1, 2, &settings));
    }
    let reconfiguration_planner = ReconfigurationPlanner::new(
        reconfigurations,
        workload.partitions_permille,
        nodes,
        replicas_min(scenario),
    );
    let (churn, moves) = (workload.churn_permille, workload.leader_moves_permille);
    let operator = ClusterOperator::new(context(&clients), setup, churn, moves, reconfiguration_planner);
    clients.push(SimClient::Operator(operator));
    let topics = vec![MAIN_TOPIC.to_owned()];
    let mut producer_topics = topics.clone();
    producer_topics.extend(is_unclean.then(|| EXPENDABLE_TOPIC.to_owned()));
    let batch_interval = workload.batch_interval_us * MICRO;
    for number in 0..workload.idempotent_producers + workload.plain_producers {
        let mode = ProducerMode { is_idempotent: number < workload.idempotent_producers, acks: Acks::All };
        let producer = SimProducer::new(context(&clients), mode, producer_topics.clone(), batch_interval);
        clients.push(SimClient::Producer(producer));
    }
    for _ in 0..workload.consumers {
        let consumer = SimConsumer::new(context(&clients), topics.clone(), has_store);
        clients.push(SimClient::Consumer(consumer));
    }
    for group in 0..workload.groups {
        for _ in 0..workload.members {
            let member =
                ClassicGroupMember::new(context(&clients), format!("group-{group}"), MAIN_TOPIC.to_owned());
            clients.push(SimClient::Member(member));
        }
    }
    for _ in 0..workload.share_members {
        clients.push(SimClient::ShareMember(ShareGroupMember::new(context(&clients))));
    }
    for actor in
        TransactionActor::all(&mut Rng::new(!scenario.seed)).into_iter().filter(|_| scenario.has_transactions)
    {
        clients.push(SimClient::Transactional(TransactionClient::new(context(&clients), actor)));
    }
    for actor in slow_payers {
        clients.push(SimClient::Transactional(TransactionClient::new(context(&clients), actor)));
    }
    for actor in group_members {
        clients.push(SimClient::GroupWorkload(GroupWorkloadClient::new(context(&clients), actor)));
    }
    clients
}
