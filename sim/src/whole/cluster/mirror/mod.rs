//! Simulates a migration between two clusters of full nodes: the target mirrors the source, and then replaces
//! it.
//!
//! A run passes through these phases in order:
//!
//! | phase | what happens | module |
//! | --- | --- | --- |
//! | faults | Faults hit both clusters and the link between them, while clients and two operators are active. | `faults` |
//! | settling | Each partition catches up, or has stopped for a valid reason and is truncated. The logs are compared. | `settling` |
//! | cutover | `promote` or `failover` runs, with crashes at its steps. New producers write to the target, and the groups resume there. | `cutover` |
//! | audit | All target nodes restart, and every replica is checked. | `audit` |
//! | procedures | An operator tries further mirrors on the healthy clusters, and a model predicts each result. | `procedures` |
//!
//! The single-cluster oracles check both clusters throughout the run. The `copy_oracle` module adds checks of
//! the copied batches, `group_oracle` those of the copied group offsets, and `policies` those of the copied
//! ACLs, quotas and settings.

mod audit;
mod copy_oracle;
mod cutover;
mod faults;
mod features;
mod group_oracle;
mod groups;
mod history;
mod operator;
mod policies;
mod procedures;
mod readers;
mod schedule;
mod settling;
mod source_operator;
mod writers;

pub(super) use history::{ClusterSide, MigrationContext};
pub use schedule::MirrorFaultSchedule;

use super::SimCluster;
use super::run::{TRANSACTION_CONFIG, random_cluster_config};
use crate::shared::rng::Rng;
use crate::shared::scenario::{MirrorScenario, Scenario};
use crate::whole::client::{SimClient, SimWorld};
use crate::whole::client_host::ClientHost;
use crate::whole::machine::CrashKind;
use crate::whole::network::NetFaults;
use crate::whole::run::{RunResult, WorldSlot, run_on_new_thread};
use features::MirrorFeatures;
use highwater_core::guard::Guard;
use highwater_mirror::message::{MirrorControlReply, MirrorControlRequest};
use history::MigrationStage;
use madsim::runtime::Handle;
use madsim::task::JoinHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The number of nodes in each cluster.
const NODES: usize = 3;

/// A topic that transactional producers and consumer groups use. The source's operator sends DeleteRecords for
/// it, and may add a partition.
const ORDERS: &str = "orders";
/// A compacted topic that idempotent and transactional producers write to.
const COMPACTED: &str = crate::whole::workload::COMPACTED_TOPIC;
/// A topic that transactional producers write to, and whose size limit retains only about a second of records.
const RETAINED: &str = "retained";
/// A topic that loses records in unclean leader elections at the source.
const LOSSY: &str = "loose";
/// A topic that the source's operator deletes and recreates while consumer groups read it.
const RECREATED: &str = "renewed";

const TOPICS: [&str; 5] = [ORDERS, COMPACTED, RETAINED, LOSSY, RECREATED];

/// The longest that a run waits for a condition or a client before it reports a liveness violation.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(60);

/// The parameters of a simulation in which one cluster mirrors another. The same parameters and the same build
/// always produce the same run.
#[derive(Clone, Debug, Default)]
pub struct MirrorPlan {
    /// The seed from which all random choices of the run derive.
    pub seed: u64,
    /// The guards (safety checks) that are disabled in this run.
    pub disabled_guards: Vec<Guard>,
    /// Whether to print the trace during the run.
    pub should_print_trace: bool,
    /// The scripted faults of the first phase. With `None`, the seed selects them.
    pub schedule: Option<MirrorFaultSchedule>,
    /// The choices of a scenario file, or `None` in a seed sweep.
    pub scenario: Option<MirrorScenario>,
}

impl MirrorPlan {
    /// Returns the plan that runs `scenario` with all guards enabled.
    pub fn from_scenario(scenario: &Scenario) -> Self {
        Self {
            seed: scenario.seed,
            schedule: MirrorFaultSchedule::from_scenario(scenario),
            scenario: Some(scenario.mirror.clone().unwrap_or_default()),
            ..Self::default()
        }
    }
}

/// Runs the mirror simulation that `plan` describes on a dedicated thread.
pub fn run(plan: &MirrorPlan) -> RunResult {
    let owned_plan = plan.clone();
    let variables =
        crate::whole::run::repro_env_vars("HIGHWATER_MIRROR_SEED", plan.seed, &plan.disabled_guards);
    RunResult {
        repro_command: format!("{variables} cargo sim --test mirror no_oracle"),
        ..run_on_new_thread(plan.seed, &plan.disabled_guards, move |world_slot| {
            run_simulation(owned_plan, world_slot)
        })
    }
}

async fn run_simulation(plan: MirrorPlan, world_slot: WorldSlot) {
    let mut rng = Rng::new(plan.seed);
    let is_durable = rng.happens(300);
    let reset_permille = *rng.pick(&[0, 0, 2, 10]);
    let world =
        SimWorld::new(NODES, NetFaults::new(rng.fork(), reset_permille), is_durable, plan.should_print_trace);
    *world_slot.lock() = Some(world.clone());
    world.record_key_event(format_args!("seed {}, durable {is_durable}, resets {reset_permille}", plan.seed));

    let features = MirrorFeatures::draw(&mut rng, plan.scenario.as_ref());
    world.record_key_event(format_args!("{features:?}"));
    let mut pair = ClusterPair::new(&world, rng, features);
    // A stage returns early at the first violation, which the history has recorded.
    let _ = pair.run_stages(plan.schedule).await;

    // Tasks that are still alive leak when the runtime is dropped. Kill them, and give madsim time to clean up.
    Handle::current().kill(pair.clients.id());
    for index in 0..NODES {
        pair.target.crash_if_running(index, CrashKind::Kill);
        pair.source.crash_if_running(index, CrashKind::Kill);
    }
    sleep(Duration::from_millis(5)).await;
}

/// The source and target clusters of a mirror run, and the simulated machine that hosts all clients.
struct ClusterPair {
    target: SimCluster,
    source: SimCluster,
    clients: ClientHost,
    migration: Arc<MigrationContext>,
    rng: Rng,
    /// The client tasks that have not been awaited yet, each with the stage of the migration at which it exits.
    tasks: Vec<(MigrationStage, JoinHandle<()>)>,
}

impl ClusterPair {
    fn new(world: &Arc<SimWorld>, mut rng: Rng, features: MirrorFeatures) -> Self {
        let migration = Arc::new(MigrationContext::new(world, world.for_source_cluster(NODES), features));
        let [target, source] = [ClusterSide::Target, ClusterSide::Source].map(|side| {
            let world = migration.world(side);
            let mut config = random_cluster_config(&mut rng, NODES, world.is_durable);
            config.extend(TRANSACTION_CONFIG.map(|(name, value)| (name.to_owned(), value.to_owned())));
            config.extend(migration.features.node_settings(side));
            world.record_key_event(format_args!("{config:?}"));
            let cluster = SimCluster::new(world, &mut rng, NODES, &config);
            SimCluster { migration: Some((side, migration.clone())), ..cluster }
        });
        let clients = ClientHost::create();
        Self { target, source, clients, migration, rng, tasks: Vec::new() }
    }

    async fn run_stages(&mut self, schedule: Option<MirrorFaultSchedule>) -> Option<()> {
        for index in 0..NODES {
            self.target.start(index).await;
            self.source.start(index).await;
        }
        if self.migration.features.has_migration {
            self.set_up().await?;
            self.inject_faults(schedule).await?;
            self.settle().await?;
            self.cut_over().await?;
            self.audit().await?;
        }
        self.run_procedures().await
    }

    fn client(&mut self, side: ClusterSide, name: &str) -> SimClient {
        SimClient::new(self.migration.world(side), self.rng.fork(), name)
    }

    /// Spawns a client task on the clients' simulated machine. The client must exit on its own once the
    /// migration reaches the stage `until`.
    fn spawn(&mut self, until: MigrationStage, client: impl Future<Output = ()> + Send + 'static) {
        self.tasks.push((until, self.clients.spawn(client)));
    }

    /// Returns `None` if an oracle of either cluster has reported a violation, so that `?` ends the run.
    fn check_no_violation(&self) -> Option<()> {
        self.migration.propagate_violations();
        (!self.target.world.is_stopping()).then_some(())
    }

    /// Advances simulated time by `ms` milliseconds, rounded up to a multiple of 25, and runs the oracles of
    /// both clusters every 25 ms. Returns `None` after a violation.
    async fn advance(&mut self, ms: u64) -> Option<()> {
        for _ in 0..ms.div_ceil(25) {
            sleep(Duration::from_millis(25)).await;
            self.source.poll_nodes();
            self.target.poll_nodes();
            self.check_no_violation()?;
        }
        Some(())
    }

    async fn advance_random(&mut self, min_ms: u64, max_ms: u64) -> Option<()> {
        let ms = self.rng.within(min_ms, max_ms);
        self.advance(ms).await
    }

    /// Advances simulated time until `check` passes. After `LIVENESS_TIMEOUT`, reports the last error of
    /// `check` as a violation of `oracle`. Returns `None` after any violation.
    async fn await_condition(
        &mut self,
        oracle: &'static str,
        check: &dyn Fn(&Self) -> Result<(), String>,
    ) -> Option<()> {
        let deadline = Instant::now() + LIVENESS_TIMEOUT;
        while let Err(reason) = check(self) {
            if Instant::now() > deadline {
                self.migration.report_violation(oracle, format_args!("after {LIVENESS_TIMEOUT:?}: {reason}"));
            }
            self.advance(25).await?;
        }
        Some(())
    }

    /// Waits for a client task and returns its result. If the task does not finish within `LIVENESS_TIMEOUT`,
    /// reports a violation of L13 (mirror operations terminate) that names `description`. Returns `None` after
    /// any violation.
    async fn await_task<T>(&mut self, description: &str, task: JoinHandle<T>) -> Option<T> {
        let has_ended = |_: &Self| {
            if task.is_finished() { Ok(()) } else { Err(format!("{description} does not finish")) }
        };
        self.await_condition("L13", &has_ended).await?;
        Some(task.await.expect("client tasks are never cancelled, and a panic in one ends the run"))
    }

    /// Advances the migration to `stage`, and waits for the clients that exit at or before that stage. Returns
    /// `None` after a violation.
    async fn enter_stage(&mut self, stage: MigrationStage) -> Option<()> {
        self.migration.enter_stage(stage);
        let ending = Vec::from_iter(self.tasks.extract_if(.., |(until, _)| *until <= stage));
        for (_, task) in ending {
            self.await_task("a client", task).await?;
        }
        Some(())
    }

    /// Sends a mirror command to the target cluster, retries until it succeeds, and returns the reply. Returns
    /// `None` after a violation, which includes a command that does not succeed in time.
    async fn run_command(&mut self, run_command: MirrorControlRequest) -> Option<MirrorControlReply> {
        let (description, client) =
            (format!("{run_command:?}"), self.client(ClusterSide::Target, "operator"));
        self.await_task(&description, self.clients.spawn(operator::send_until_done(client, run_command)))
            .await
    }

    /// Ends all faults in the target cluster, and waits until that cluster is healthy. Returns `None` if an
    /// oracle has reported a violation.
    async fn heal_target(&mut self) -> Option<()> {
        self.target.heal().await;
        self.target.await_health().await;
        self.check_no_violation()
    }
}
