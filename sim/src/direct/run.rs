//! The entry point of the direct driver: builds the simulated cluster for a scenario, runs it, and returns the
//! result.

use super::bucket::{ARCHIVE, StorePlan};
use super::clients::Client;
use super::clients::archivist::{Archivist, tiering_on};
use super::clients::consumer::Consumer;
use super::clients::contact::Contact;
use super::clients::member::{Member, OFFSETS_TOPIC};
use super::clients::migrant::Carrier;
use super::clients::operator::{Operator, create};
use super::clients::producer::{Kind, Producer};
use super::clients::registrant::Registrant;
use super::clients::reshape::Reshaper;
use super::clients::sharer::Sharer;
use super::clients::transactor::Transactor;
use super::env::{Env, Totals};
use super::faults::FaultPlan;
use super::mirror::Mirroring;
use super::network::{Network, Place};
use super::node::Node;
use super::node::config::NodeConfig;
use super::node::sharing::SHARE_STATE_TOPIC;
use super::oracles::liveness;
use super::oracles::truth::{Truth, Violation};
use super::queue::{MICRO, SECOND};
use super::trace::Trace;
use super::world::World;
use crate::shared::migrants;
use crate::shared::rng::Rng;
use crate::shared::scenario::{Reshape, Scenario, ScenarioError};
use crate::shared::schemas;
use crate::shared::transactions::{ACTORS, Actor, PARTITIONS, PAYMENTS, RECEIPTS};
use highwater_core::config::ShareBegin;
use highwater_core::coordinator::internal_topics::TRANSACTIONS_TOPIC;
use highwater_core::replica::Acks;
use serde::Serialize;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// The name of the topic that the workload's producers write to and its consumers read.
pub(crate) const TOPIC: &str = "orders";

/// The name of a topic whose records may be lost: it has `min.insync.replicas=1`, and the operator triggers
/// unclean elections for it.
pub(crate) const EXPENDABLE: &str = "expendable";

/// Mixed into the seed to give thread preemptions a separate random stream, so that they do not change the
/// other random choices of a seed.
const PREEMPTION: u64 = 0x5052_4545_4d50_0000;
/// Mixed into the seed to give the slow transactional clients (payers) a separate random stream.
const DAWDLERS: u64 = 0x4441_5744_4c45_5253;
/// Mixed into the seed to give the choice of the share group's offset reset policy a separate random stream.
const SHARE_BEGINS: u64 = 0x5348_4152_4500_0000;

/// The number of additional clients in a run with an object store.
const STORE_CLIENTS: usize = 2;

/// Options that control how a run is checked and recorded.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether the oracles check the run.
    pub is_checking: bool,
    /// Whether the run's key events are recorded as text.
    pub is_recording: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { is_checking: true, is_recording: false }
    }
}

/// The classification of a run's result: success, or the kind of failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// No oracle reported a violation, and no assertion failed.
    Ok,
    /// An oracle reported a safety violation.
    Safety,
    /// The cluster or a client did not recover after all faults had ended.
    Liveness,
    /// An assertion in a state machine failed.
    Crash,
}

/// The result of one simulation run.
#[derive(Clone, Debug)]
pub struct RunResult {
    /// The seed of the run.
    pub seed: u64,
    /// The hash of all events of the run, with which oracle O42 checks determinism.
    pub trace_hash: u64,
    /// Whether the run succeeded, or how it failed.
    pub verdict: Verdict,
    /// The violation or failed assertion that ended the run, or `None` if the run succeeded.
    pub violation: Option<Violation>,
    /// The counters of the run's activity.
    pub totals: Totals,
    /// The simulated duration of the run, in nanoseconds.
    pub simulated_ns: u64,
    /// The run's key events, one line each. Empty unless the run was recorded.
    pub story: Vec<String>,
    /// The run's scenario with all generated faults written out, so that it can be saved or shrunk.
    pub scenario: Scenario,
    /// How often each guard accepted and rejected. Empty unless the build has guard switches.
    pub guards: Vec<GuardCount>,
}

/// The number of times that one guard accepted and rejected during a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GuardCount {
    pub name: &'static str,
    /// The number of times that the guard's condition was true.
    pub accepts: u64,
    /// The number of times that the guard's condition was false.
    pub rejects: u64,
}

/// Whether this build can disable guards and count their evaluations.
pub const HAS_SWITCHES: bool = cfg!(sim);

/// Runs a scenario to its end, or until the first violation.
///
/// # Errors
/// Fails if the scenario removes a guard that does not exist, or that this build cannot disable.
pub fn run(scenario: &Scenario, options: Options) -> Result<RunResult, ScenarioError> {
    begin_guards(scenario)?;
    let mut rng = Rng::new(scenario.seed);
    let mut world = build(scenario, options, &mut rng);
    let ended = catch_unwind(AssertUnwindSafe(|| {
        world.begin();
        let faults_end = scenario.seconds * SECOND;
        // Only the oracles can detect that the cluster has recovered. Without them the run would idle until its
        // time limit, which would inflate the measured simulation speed.
        if world.run(faults_end) && options.is_checking {
            world.heal();
            liveness::run(&mut world, faults_end);
        }
    }));
    let crashed = ended.err().map(|payload| {
        let text = payload.downcast_ref::<String>().cloned();
        text.or_else(|| payload.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default()
    });
    Ok(outcome(scenario, world, crashed))
}

fn outcome(scenario: &Scenario, world: World, crashed: Option<String>) -> RunResult {
    let violation = match crashed {
        Some(what) => Some(Violation { oracle: "assertion", what }),
        None => world.env.truth.violation().cloned(),
    };
    let verdict = match &violation {
        None => Verdict::Ok,
        Some(violation) if violation.oracle == "assertion" => Verdict::Crash,
        Some(violation) if violation.oracle.starts_with('L') => Verdict::Liveness,
        Some(_) => Verdict::Safety,
    };
    let planned = Scenario {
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
        totals: Totals {
            transactions: world.env.truth.transactions.committed(),
            schemas: world.env.truth.schemas.registrations,
            ..world.env.totals
        },
        simulated_ns: world.env.now,
        story: world.env.trace.into_lines(),
        scenario: planned,
        guards: count_guards(),
    }
}

#[cfg(sim)]
fn begin_guards(scenario: &Scenario) -> Result<(), ScenarioError> {
    highwater_core::guard::run::begin(scenario.removed_guard()?);
    Ok(())
}

#[cfg(not(sim))]
fn begin_guards(scenario: &Scenario) -> Result<(), ScenarioError> {
    match scenario.removed_guard()? {
        None => Ok(()),
        Some(guard) => Err(ScenarioError::no_switches(guard.name())),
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
fn build(scenario: &Scenario, options: Options, rng: &mut Rng) -> World {
    let workload = scenario.clients();
    let mut store = StorePlan::of(scenario);
    let mut truth = Truth::new(options.is_checking);
    let mut migrants = Vec::new();
    if scenario.migrates {
        migrants = migrants::Actor::all(&mut Rng::new(scenario.seed ^ migrants::DRAWS), &mut truth.migrants);
    }
    let mut dawdlers = Vec::new();
    if scenario.transacts && scenario.varies {
        dawdlers = Actor::dawdlers(&mut Rng::new(scenario.seed ^ DAWDLERS), &mut truth.transactions);
    }
    let mut schemas_rng = Rng::new(scenario.seed ^ schemas::DRAWS);
    let mut registrants = Vec::new();
    if scenario.has_schemas {
        registrants = schemas::Actor::all(&mut schemas_rng, &mut truth.schemas);
    }
    let first_sharer = 1
        + workload.idempotent_producers
        + workload.plain_producers
        + workload.consumers
        + workload.groups * workload.members;
    let client_count = first_sharer
        + workload.sharers
        + migrants.len()
        + dawdlers.len()
        + registrants.len()
        + if scenario.transacts { ACTORS } else { 0 }
        + if store.is_some() { STORE_CLIENTS } else { 0 };
    let is_durable_drawn = rng.happens(300);
    let is_durable = scenario.durable.unwrap_or(is_durable_drawn);
    let sharers = first_sharer..first_sharer + workload.sharers;
    let of_store = store.as_mut().map(|store| store.episodes(scenario, sharers)).unwrap_or_default();
    let plan = FaultPlan::of(scenario, client_count, of_store, rng.fork());
    let places = scenario.nodes + client_count;
    let network = Network::new(rng.fork(), scenario.nodes, places, plan.network);
    let trace = Trace::new(options.is_recording);
    if Rng::new(scenario.seed ^ SHARE_BEGINS).happens(500) {
        truth.begins.with = ShareBegin::Latest;
    }
    let preemption_rng = Rng::new(scenario.seed ^ PREEMPTION);
    let mut env = Env::new(network, trace, truth, scenario.nodes, rng.fork(), preemption_rng);
    let of_store = store.as_mut().map(StorePlan::settings).unwrap_or_default();
    let config = Arc::new(NodeConfig::of(scenario, is_durable, &of_store, rng));
    env.truth.migrants.restricts_migration = config.restricts_migration();
    let nodes = (0..scenario.nodes).map(|index| Node::new(index, config.clone())).collect();
    let mut clients = clients(scenario, store.as_mut(), migrants, dawdlers, rng);
    for actor in registrants {
        let place = Place::try_from(scenario.nodes + clients.len()).expect("a run has few clients");
        let contact = Contact::new(place, scenario.nodes, schemas_rng.fork());
        clients.push(Client::Registrant(Registrant::new(contact, actor)));
    }
    if let Some(mut store) = store {
        add_clients_of_store(&mut clients, scenario, &mut store.rng);
        env.bucket = Some(store.into_bucket(scenario.profile));
    }
    assert_eq!(clients.len(), client_count, "every client has an endpoint");
    let mut world = World::new(env, nodes, clients, plan);
    if scenario.has_mirror {
        world.mirror = Some(Mirroring::new(scenario.seed, scenario.nodes, scenario.seconds * SECOND));
    }
    world
}

/// Adds the clients of a run with an object store: an operator for the tiered topics, and a producer for the
/// archive topic.
fn add_clients_of_store(clients: &mut Vec<Client>, scenario: &Scenario, rng: &mut Rng) {
    let nodes = scenario.nodes;
    let place = Place::try_from(nodes + clients.len()).expect("a run has few clients");
    let kind = Kind { is_idempotent: true, acks: Acks::All };
    let pace = scenario.clients().pace_us * MICRO;
    let producer =
        Producer::new(Contact::new(place, nodes, rng.fork()), kind, vec![ARCHIVE.to_owned()], pace);
    let archivist = Archivist::new(Contact::new(place + 1, nodes, rng.fork()), nodes);
    let added: [Client; STORE_CLIENTS] = [Client::Producer(producer), Client::Archivist(archivist)];
    clients.extend(added);
}

fn clients(
    scenario: &Scenario,
    mut store: Option<&mut StorePlan>,
    migrants: Vec<migrants::Actor>,
    dawdlers: Vec<Actor>,
    rng: &mut Rng,
) -> Vec<Client> {
    let workload = scenario.clients();
    let nodes = scenario.nodes;
    let mut clients: Vec<Client> = Vec::new();
    let mut contact = |clients: &Vec<Client>| {
        let place = Place::try_from(nodes + clients.len()).expect("a run has few clients");
        Contact::new(place, nodes, rng.fork())
    };
    let factor = scenario.replication_factor;
    let has_store = store.is_some();
    let reshape = store.as_mut().map_or_else(|| scenario.reshape.clone(), |store| store.reshape(scenario));
    // In a run with a store, most topics are tiered from the start. The tiering operator may enable tiering for
    // the others later.
    let mut tiering = || {
        let Some(store) = &mut store else { return Vec::new() };
        if store.rng.happens(800) { tiering_on(&mut store.rng) } else { Vec::new() }
    };
    let mut setup = vec![
        create(TOPIC, scenario.partitions, factor, &tiering()),
        create(OFFSETS_TOPIC, 1 + i32::from(workload.groups > 1), factor, &[]),
    ];
    setup.extend((workload.sharers > 0).then(|| create(SHARE_STATE_TOPIC, 2, factor, &[])));
    if scenario.transacts {
        setup.push(create(TRANSACTIONS_TOPIC, PARTITIONS, factor, &[]));
        setup.extend([PAYMENTS, RECEIPTS].map(|topic| create(topic, PARTITIONS, factor, &tiering())));
    }
    let is_unclean = reshape.contains(&Reshape::Unclean);
    if is_unclean {
        let mut settings = tiering();
        settings.push(("min.insync.replicas", "1"));
        setup.push(create(EXPENDABLE, 1, 2, &settings));
    }
    let reshaper = Reshaper::new(reshape, workload.partitions_permille, nodes);
    let (churn, moves) = (workload.churn_permille, workload.leader_moves_permille);
    let operator = Operator::new(contact(&clients), setup, churn, moves, reshaper);
    clients.push(Client::Operator(operator));
    let topics = vec![TOPIC.to_owned()];
    let mut written = topics.clone();
    written.extend(is_unclean.then(|| EXPENDABLE.to_owned()));
    let pace = workload.pace_us * MICRO;
    for number in 0..workload.idempotent_producers + workload.plain_producers {
        let kind = Kind { is_idempotent: number < workload.idempotent_producers, acks: Acks::All };
        let producer = Producer::new(contact(&clients), kind, written.clone(), pace);
        clients.push(Client::Producer(producer));
    }
    for _ in 0..workload.consumers {
        let consumer = Consumer::new(contact(&clients), topics.clone(), has_store);
        clients.push(Client::Consumer(consumer));
    }
    for group in 0..workload.groups {
        for _ in 0..workload.members {
            let member = Member::new(contact(&clients), format!("group-{group}"), TOPIC.to_owned());
            clients.push(Client::Member(member));
        }
    }
    for _ in 0..workload.sharers {
        clients.push(Client::Sharer(Sharer::new(contact(&clients))));
    }
    for actor in Actor::all(&mut Rng::new(!scenario.seed)).into_iter().filter(|_| scenario.transacts) {
        clients.push(Client::Transactor(Transactor::new(contact(&clients), actor)));
    }
    for actor in dawdlers {
        clients.push(Client::Transactor(Transactor::new(contact(&clients), actor)));
    }
    for actor in migrants {
        clients.push(Client::Migrant(Carrier::new(contact(&clients), actor)));
    }
    clients
}
