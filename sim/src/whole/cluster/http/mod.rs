//! Simulates records over HTTP: every node runs the production HTTP port, and the clients speak HTTP/1.1 to it.
//!
//! | phase | what happens | modules |
//! | --- | --- | --- |
//! | faults | Producers, consumers and streams run while nodes, links and requests fail. | `client`, `acls` |
//! | audit | The faults end, and all readers must catch up with the log. | `audit` |
//! | rollback | All disks return to a snapshot, and the streams resume. A second audit follows. | `log_changes` |
//! | recreation | The topic is deleted and created again under the streams. A third audit follows. | `log_changes` |
//!
//! The clients report what they observe to the `model`, which contains the oracles.

mod acls;
mod audit;
mod client;
mod connection;
mod consumer;
mod log_changes;
mod model;
mod producer;
mod stream;

use super::SimCluster;
use super::faults::FaultInjector;
use super::run::random_cluster_config;
use crate::direct::{FaultProfile, PlannedFault};
use crate::shared::rng::Rng;
use crate::shared::scenario::{ReconfigurationKind, Scenario};
use crate::whole::client::{SimClient, SimWorld, TopicInfo};
use crate::whole::client_host::ClientHost;
use crate::whole::machine::{CrashKind, HTTP_PORT, HTTP_SETTING};
use crate::whole::network::NetFaults;
use crate::whole::run::{RunResult, WorldSlot, repro_env_vars, run_on_new_thread};
use crate::whole::workload::reshape::ReconfigurationOperator;
use crate::whole::workload::{acl_clients, admin};
use client::{HttpClient, Identity};
use consumer::Consumer;
use highwater_core::guard::Guard;
use madsim::runtime::Handle;
use madsim::task::JoinHandle;
use model::HttpModel;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use stream::StreamReader;

const TOPIC: &str = "positions";
const PARTITIONS: usize = 2;
/// One key is a prefix of another, so that a sloppy comparison leaks records.
const KEYS: [&str; 4] = ["rider-1", "rider-10", "rider-2", "rider-3"];

const WRITER: Identity = Identity { user: "writer", bound_key: None };
const READER: Identity = Identity { user: "reader", bound_key: None };
const RIDER: Identity = Identity { user: "rider", bound_key: Some(KEYS[0]) };
/// The user who loses all permissions permanently during the faults.
const GUEST: Identity = Identity { user: "guest", bound_key: None };

/// The consumer groups, each with the number of its members.
const GROUPS: [(&str, usize); 2] = [("single", 1), ("pair", 2)];

/// Enables ACLs and tokens, and shortens the timeouts so that a run reaches them.
const CONFIG: [(&str, &str); 12] = [
    acl_clients::CONFIG[0],
    acl_clients::CONFIG[1],
    ("sasl.enabled.mechanisms", "OAUTHBEARER"),
    // A simulated node never fetches this URL.
    ("sasl.oauthbearer.jwks.endpoint.url", "file:///keys.json"),
    ("auto.create.topics.enable", "false"),
    ("highwater.http.request.timeout.ms", "2000"),
    ("highwater.http.consumer.idle.ms", "5000"),
    ("highwater.http.stream.heartbeat.ms", "500"),
    ("group.consumer.min.heartbeat.interval.ms", "300"),
    ("group.consumer.heartbeat.interval.ms", "300"),
    ("group.consumer.min.session.timeout.ms", "3000"),
    ("group.consumer.session.timeout.ms", "3000"),
];

/// The inputs of a run with HTTP clients. Together with the build, they completely determine the run.
#[derive(Clone, Debug, Default)]
pub struct HttpPlan {
    /// The seed for all random choices in the run.
    pub seed: u64,
    /// The guards (safety checks) that are disabled in this run.
    pub disabled_guards: Vec<Guard>,
    /// The number of nodes. `None` lets the seed decide.
    pub nodes: Option<usize>,
    /// The duration of fault injection, in simulated milliseconds. `None` lets the seed decide.
    pub fault_duration_ms: Option<u64>,
    /// Selects the random faults of nodes, disks and links. HTTP requests fail in every profile.
    pub profile: FaultProfile,
    /// The scripted faults, which replace those of `profile`.
    pub faults: Option<Vec<PlannedFault>>,
    /// Whether to print each trace event as it happens.
    pub is_printing: bool,
}

impl HttpPlan {
    /// Returns the plan that runs `scenario` with all guards enabled.
    pub fn from_scenario(scenario: &Scenario) -> Self {
        Self {
            seed: scenario.seed,
            nodes: Some(scenario.nodes),
            fault_duration_ms: Some(scenario.seconds * 1000),
            profile: scenario.profile,
            faults: scenario.faults.clone(),
            ..Self::default()
        }
    }
}

/// Runs the simulation that `plan` describes on a dedicated thread.
pub fn run(plan: &HttpPlan) -> RunResult {
    let owned_plan = plan.clone();
    let variables = repro_env_vars("HIGHWATER_HTTP_SEED", plan.seed, &plan.disabled_guards);
    RunResult {
        repro_command: format!("{variables} cargo sim --test http no_oracle"),
        ..run_on_new_thread(plan.seed, &plan.disabled_guards, move |slot| simulate(owned_plan, slot))
    }
}

async fn simulate(plan: HttpPlan, world_slot: WorldSlot) {
    let mut rng = Rng::new(plan.seed);
    let nodes = plan.nodes.unwrap_or(*rng.pick(&[1, 3, 3, 3, 3, 4]));
    // Without replicas, only a sync protects an acknowledged record from a power loss.
    let is_durable = rng.happens(300) || nodes < 3;
    let reset_permille = *rng.pick(&[0, 0, 2, 10]);
    let net = NetFaults::new(rng.fork(), reset_permille);
    let world = SimWorld::new(nodes, net, is_durable, plan.is_printing);
    *world_slot.lock() = Some(world.clone());

    let mut config = random_cluster_config(&mut rng, nodes, is_durable);
    world.record_key_event(format_args!(
        "seed {}, {nodes} nodes, resets {reset_permille}, {config:?}",
        plan.seed
    ));
    config.extend(CONFIG.map(|(name, value)| (name.to_owned(), value.to_owned())));
    config.insert(HTTP_SETTING.to_owned(), format!("0.0.0.0:{HTTP_PORT}"));
    let cluster = SimCluster::new(&world, &mut rng, nodes, &config);
    let clients = ClientHost::create();
    let mut run = HttpRun { cluster, clients, rng, model: Arc::default(), producers: Vec::new() };
    if run.run_phases(&plan).await.is_some() {
        world.history().totals.endings += 1;
    }

    // The live tasks of a dropped runtime leak, so kill them and give madsim time to clean up.
    Handle::current().kill(run.clients.id());
    run.kill_nodes();
    tokio::time::sleep(Duration::from_millis(5)).await;
}

/// The driver of one run. Its methods return `None` after a violation, which the run's history has recorded.
struct HttpRun {
    cluster: SimCluster,
    clients: ClientHost,
    rng: Rng,
    model: Arc<Mutex<HttpModel>>,
    producers: Vec<JoinHandle<()>>,
}

impl HttpRun {
    async fn run_phases(&mut self, plan: &HttpPlan) -> Option<()> {
        self.start_nodes().await;
        let topic = self.set_up().await?;
        self.start_producers();
        self.start_streams();
        let consumers = self.start_consumers(&topic);
        self.inject_faults(plan, &topic).await?;
        self.stop_producers();
        self.audit_log_and_streams(&topic).await?;
        self.audit_groups(&topic).await?;
        consumers.iter().for_each(JoinHandle::abort);
        self.roll_back_under_streams().await;
        self.audit_log_and_streams(&topic).await?;
        let topic = self.recreate_under_streams(topic).await?;
        self.audit_log_and_streams(&topic).await
    }

    async fn set_up(&mut self) -> Option<TopicInfo> {
        let mut client = self.kafka_client("setup");
        let task = self.clients.spawn(async move {
            let topic = admin::create(&mut client, TOPIC, PARTITIONS as i32, &[]).await?;
            admin::find_coordinator(&mut client, GROUPS[0].0).await;
            acls::grant_all(&mut client).await;
            Some(topic)
        });
        self.cluster.await_task(task).await?
    }

    /// Injects faults while operators change ACLs and leaders. Returns when the cluster has recovered.
    async fn inject_faults(&mut self, plan: &HttpPlan, topic: &TopicInfo) -> Option<()> {
        let duration_ms = plan.fault_duration_ms.unwrap_or(self.rng.within(3000, 15_000));
        let revocations = acls::revoke_repeatedly(self.kafka_client("acl-admin"));
        let ban = acls::ban_guest(self.kafka_client("guest-admin"), self.model.clone(), duration_ms);
        let administrators = [self.clients.spawn(revocations), self.clients.spawn(ban)];
        if self.cluster.len() >= 3 {
            let kinds = [ReconfigurationKind::Replicas, ReconfigurationKind::Leaders];
            let client = self.kafka_client("operator");
            self.clients.spawn(ReconfigurationOperator::new(client, &kinds, vec![topic.clone()]).run());
        }
        let mut injector = match &plan.faults {
            Some(faults) => FaultInjector::scripted(self.rng.fork(), faults, false),
            None => FaultInjector::new(self.rng.fork(), plan.profile),
        };
        injector.run(&mut self.cluster, duration_ms).await;
        self.cluster.heal().await;
        self.cluster.await_health().await;
        for task in administrators {
            self.cluster.await_task(task).await?;
        }
        // A node that was paused may have executed a revocation late.
        let mut client = self.kafka_client("acl-admin");
        self.cluster.await_task(self.clients.spawn(async move { acls::grant_all(&mut client).await })).await
    }

    fn start_producers(&mut self) {
        for (index, identity) in [WRITER, WRITER, RIDER, GUEST].into_iter().enumerate() {
            let client = self.http_client(format!("producer-{index}"), identity);
            self.producers.push(self.clients.spawn(producer::run(client)));
        }
    }

    fn stop_producers(&mut self) {
        self.producers.drain(..).for_each(|task| task.abort());
    }

    fn start_streams(&mut self) {
        let streams = [(READER, None), (READER, None), (READER, Some(KEYS[2])), (RIDER, None), (GUEST, None)];
        for (index, (identity, key)) in streams.into_iter().enumerate() {
            let client = self.http_client(format!("stream-{index}"), identity);
            self.clients.spawn(StreamReader::new(client, key).run());
        }
        let client = self.http_client("rider".to_owned(), RIDER);
        self.clients.spawn(stream::request_other_keys(client));
    }

    /// Starts the members of all groups, and the client that checks their commits.
    fn start_consumers(&mut self, topic: &TopicInfo) -> Vec<JoinHandle<()>> {
        let auditor = self.auditor(topic);
        let mut tasks = vec![self.clients.spawn(auditor.watch_commits())];
        for (group, members) in GROUPS {
            for index in 0..members {
                let client = self.http_client(format!("{group}-{index}"), READER);
                tasks.push(self.clients.spawn(Consumer::new(client, group).run()));
            }
        }
        tasks
    }

    /// Starts all nodes, and waits until the cluster is healthy.
    async fn start_nodes(&mut self) {
        for index in 0..self.cluster.len() {
            self.cluster.start(index).await;
        }
        self.cluster.await_health().await;
    }

    fn kill_nodes(&mut self) {
        for index in 0..self.cluster.len() {
            self.cluster.crash_if_running(index, CrashKind::Kill);
        }
    }

    fn kafka_client(&mut self, name: &str) -> SimClient {
        SimClient::new(&self.cluster.world, self.rng.fork(), name)
    }

    fn http_client(&mut self, name: String, identity: Identity) -> HttpClient {
        let world = self.cluster.world.clone();
        HttpClient { world, model: self.model.clone(), rng: self.rng.fork(), name, identity }
    }
}
