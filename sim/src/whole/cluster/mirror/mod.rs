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
//!
//! The single-cluster oracles check both clusters throughout the run. The `copy_oracle` module adds checks of
//! the copied batches.

mod audit;
mod faults;
mod ledger;
mod moving;
mod operator;
mod readers;
mod settling;
mod source_operator;
mod watch;
mod writers;

pub(super) use ledger::{Migration, Side};

use super::Cluster;
use super::run::{TRANSACTION_CONFIG, config};
use crate::shared::rng::Rng;
use crate::whole::client::{CLIENTS_HOST, Client, World};
use crate::whole::machine::End;
use crate::whole::network::NetFaults;
use crate::whole::run::{RunResult, Shared, on_a_thread};
use highwater_core::guard::Guard;
use highwater_mirror::message::{Answer, Command};
use ledger::Stage;
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::JoinHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The number of nodes in each cluster.
const NODES: usize = 3;

/// A topic that transactional producers and consumer groups use. The source's operator sends DeleteRecords for
/// it, and may add a partition.
const ORDERS: &str = "orders";
/// A compacted topic that transactional producers write to.
const PLACES: &str = crate::whole::workload::PLACES;
/// A topic that transactional producers write to, and whose size limit retains only about a second of records.
const RETAINED: &str = "retained";
/// A topic that loses records in unclean leader elections at the source.
const LOOSE: &str = "loose";
/// A topic that the source's operator deletes and recreates.
const RENEWED: &str = "renewed";

const TOPICS: [&str; 5] = [ORDERS, PLACES, RETAINED, LOOSE, RENEWED];

/// The longest that a run waits for a condition or a client before it reports a liveness violation.
const PATIENCE: Duration = Duration::from_secs(60);

/// The parameters of a mirror simulation. Together with the build, they determine the run completely.
#[derive(Clone, Debug, Default)]
pub struct MirrorPlan {
    /// The seed from which all random choices of the run derive.
    pub seed: u64,
    /// The guards (safety checks) that are disabled in this run.
    pub off: Vec<Guard>,
    /// Whether to print the trace during the run.
    pub is_printing: bool,
}

/// Runs the mirror simulation that `plan` describes on a dedicated thread.
pub fn run(plan: &MirrorPlan) -> RunResult {
    let own = plan.clone();
    let variables = crate::whole::run::variables("HIGHWATER_MIRROR_SEED", plan.seed, &plan.off);
    let again = format!("{variables} cargo sim --test mirror no_oracle");
    RunResult { again, ..on_a_thread(plan.seed, &plan.off, move |shared| whole_run(own, shared)) }
}

async fn whole_run(plan: MirrorPlan, shared: Shared) {
    let mut rng = Rng::new(plan.seed);
    let is_durable = rng.happens(300);
    let reset_permille = *rng.pick(&[0, 0, 2, 10]);
    let world = World::new(NODES, NetFaults::new(rng.fork(), reset_permille), is_durable, plan.is_printing);
    *shared.lock() = Some(world.clone());
    world.note(format_args!("seed {}, durable {is_durable}, resets {reset_permille}", plan.seed));

    let mut pair = Pair::new(&world, rng);
    // A stage returns early at the first violation, which the history has recorded.
    let _ = pair.live().await;

    // Tasks that are still alive leak when the runtime is dropped. Kill them, and give madsim time to clean up.
    Handle::current().kill(pair.clients.id());
    for at in 0..NODES {
        pair.ours.end_if_running(at, End::Kill);
        pair.source.end_if_running(at, End::Kill);
    }
    sleep(Duration::from_millis(5)).await;
}

/// The source and target clusters of a mirror run, and the simulated machine that hosts all clients.
struct Pair {
    ours: Cluster,
    source: Cluster,
    clients: NodeHandle,
    migration: Arc<Migration>,
    rng: Rng,
    /// The client tasks that have not been awaited yet, each with the stage at which it exits.
    tasks: Vec<(Stage, JoinHandle<()>)>,
}

impl Pair {
    fn new(world: &Arc<World>, mut rng: Rng) -> Self {
        let migration = Arc::new(Migration::draw(world, world.of_source(NODES), &mut rng));
        let [ours, source] = [Side::Ours, Side::Source].map(|side| {
            let world = migration.world(side);
            let mut config = config(&mut rng, NODES, world.is_durable);
            config.extend(TRANSACTION_CONFIG.map(|(name, value)| (name.to_owned(), value.to_owned())));
            world.note(format_args!("{config:?}"));
            let cluster = Cluster::new(world, &mut rng, NODES, &config);
            Cluster { migration: Some((side, migration.clone())), ..cluster }
        });
        let ip = CLIENTS_HOST.parse().expect("an address");
        let clients = Handle::current().create_node().name("clients").ip(ip).build();
        Self { ours, source, clients, migration, rng, tasks: Vec::new() }
    }

    async fn live(&mut self) -> Option<()> {
        self.begin().await?;
        self.make_trouble().await?;
        self.settle().await?;
        self.move_over().await?;
        self.audit().await
    }

    fn client(&mut self, side: Side, name: &str) -> Client {
        Client::new(self.migration.world(side), self.rng.fork(), name)
    }

    /// Spawns a client task. The client must exit on its own once the run reaches the stage `until`.
    fn spawn(&mut self, until: Stage, client: impl Future<Output = ()> + Send + 'static) {
        self.tasks.push((until, self.clients.spawn(client)));
    }

    /// Returns `None` if an oracle of either cluster has reported a violation, so that `?` ends the run.
    fn check_sound(&self) -> Option<()> {
        self.migration.share_complaints();
        (!self.ours.world.is_stopping()).then_some(())
    }

    /// Advances simulated time by `ms` milliseconds, and runs the oracles of both clusters every 25 ms. Returns
    /// `None` after a violation.
    async fn pass(&mut self, ms: u64) -> Option<()> {
        for _ in 0..ms.div_ceil(25) {
            sleep(Duration::from_millis(25)).await;
            self.source.observe();
            self.ours.observe();
            self.check_sound()?;
        }
        Some(())
    }

    async fn pass_within(&mut self, ms_from: u64, ms_to: u64) -> Option<()> {
        let ms = self.rng.within(ms_from, ms_to);
        self.pass(ms).await
    }

    /// Waits until `check` passes. After `LIVENESS_TIMEOUT`, reports the last error of `check` as a violation
    /// of `oracle` and returns `None`.
    async fn await_that(
        &mut self,
        oracle: &'static str,
        check: &dyn Fn(&Self) -> Result<(), String>,
    ) -> Option<()> {
        let deadline = Instant::now() + PATIENCE;
        while let Err(why) = check(self) {
            if Instant::now() > deadline {
                self.migration.complain(oracle, format_args!("after {PATIENCE:?}: {why}"));
            }
            self.pass(25).await?;
        }
        Some(())
    }

    /// Waits for a client task and returns its result. Reports an L13 violation that names `description` if the
    /// task does not finish in time.
    async fn finish<T>(&mut self, what: &str, task: JoinHandle<T>) -> Option<T> {
        let has_ended =
            |_: &Self| if task.is_finished() { Ok(()) } else { Err(format!("{what} does not finish")) };
        self.await_that("L13", &has_ended).await?;
        Some(task.await.expect("client tasks are never cancelled, and a panic in one ends the run"))
    }

    /// Advances the run to `stage`, and waits for the clients that exit at that stage.
    async fn enter(&mut self, stage: Stage) -> Option<()> {
        self.migration.enter(stage);
        let ending = Vec::from_iter(self.tasks.extract_if(.., |(until, _)| *until <= stage));
        for (_, task) in ending {
            self.finish("a client", task).await?;
        }
        Some(())
    }

    /// Sends a mirror command to the target cluster, retries until it succeeds, and returns the reply.
    async fn command(&mut self, command: Command) -> Option<Answer> {
        let (what, client) = (format!("{command:?}"), self.client(Side::Ours, "operator"));
        self.finish(&what, self.clients.spawn(operator::insist(client, command))).await
    }

    /// Ends all faults in the target cluster, and waits until that cluster is healthy.
    async fn heal_ours(&mut self) -> Option<()> {
        self.ours.heal().await;
        self.ours.await_health().await;
        self.check_sound()
    }
}
