//! A run with two clusters of whole nodes: ours mirrors the source, and then takes its place.
//!
//! | stage | what happens | file |
//! | --- | --- | --- |
//! | faults | Both clusters and the link between them fail, while clients and two operators work. | `faults` |
//! | settling | Each partition catches up, or has stopped for a true reason and is truncated. The logs are compared. | `settling` |
//! | moving | `promote` or `failover`, with crashes at its steps. New producers write here, and the groups go on here. | `moving` |
//! | over | All our nodes start again, and every replica is checked. | `audit` |
//!
//! The oracles of a single cluster watch both clusters all the time. `watch` adds those of the copied batches.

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

/// How many nodes each cluster has.
const NODES: usize = 3;

/// Has transactions and groups. The source deletes its records by request, and may add a partition.
const ORDERS: &str = "orders";
/// Has transactions, and is compacted.
const PLACES: &str = crate::whole::workload::PLACES;
/// Has transactions, and keeps only a second of records.
const RETAINED: &str = "retained";
/// Loses records in unclean elections at the source.
const LOOSE: &str = "loose";
/// Is deleted and created again at the source.
const RENEWED: &str = "renewed";

const TOPICS: [&str; 5] = [ORDERS, PLACES, RETAINED, LOOSE, RENEWED];

/// How long anything may take once the faults have ended.
const PATIENCE: Duration = Duration::from_secs(60);

/// What a run is a function of, beside the build.
#[derive(Clone, Debug, Default)]
pub struct MirrorPlan {
    /// Decides everything.
    pub seed: u64,
    /// Guards that are switched off.
    pub off: Vec<Guard>,
    /// Whether the trace is shown while the run goes.
    pub is_printing: bool,
}

/// Runs a plan, on a thread of its own.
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
    // A stage gives up at the first complaint, which the history keeps.
    let _ = pair.live().await;

    // Live tasks of a dropped runtime leak: end them, and let madsim notice.
    Handle::current().kill(pair.clients.id());
    for at in 0..NODES {
        pair.ours.end_if_running(at, End::Kill);
        pair.source.end_if_running(at, End::Kill);
    }
    sleep(Duration::from_millis(5)).await;
}

/// Both clusters, and the machine of all clients.
struct Pair {
    ours: Cluster,
    source: Cluster,
    clients: NodeHandle,
    migration: Arc<Migration>,
    rng: Rng,
    /// The clients that have not been waited for, each with the stage at which it ends.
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

    /// Starts a client that ends by itself at the stage `until`.
    fn spawn(&mut self, until: Stage, client: impl Future<Output = ()> + Send + 'static) {
        self.tasks.push((until, self.clients.spawn(client)));
    }

    /// Nothing if an oracle has complained.
    fn check_sound(&self) -> Option<()> {
        self.migration.share_complaints();
        (!self.ours.world.is_stopping()).then_some(())
    }

    /// Lets time pass, and watches both clusters.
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

    /// Waits until `check` passes. If it never does, its last sentence is the complaint of `oracle`.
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

    /// Waits for a client, which is to do `what`.
    async fn finish<T>(&mut self, what: &str, task: JoinHandle<T>) -> Option<T> {
        let has_ended =
            |_: &Self| if task.is_finished() { Ok(()) } else { Err(format!("{what} does not end")) };
        self.await_that("L13", &has_ended).await?;
        Some(task.await.expect("nobody cancels a client, and its panic ends the run"))
    }

    /// Begins a stage, and waits for the clients that end with it.
    async fn enter(&mut self, stage: Stage) -> Option<()> {
        self.migration.enter(stage);
        let ending = Vec::from_iter(self.tasks.extract_if(.., |(until, _)| *until <= stage));
        for (_, task) in ending {
            self.finish("a client", task).await?;
        }
        Some(())
    }

    /// Sends a command until it is carried out.
    async fn command(&mut self, command: Command) -> Option<Answer> {
        let (what, client) = (format!("{command:?}"), self.client(Side::Ours, "operator"));
        self.finish(&what, self.clients.spawn(operator::insist(client, command))).await
    }

    /// Ends all faults, and waits until our cluster is whole.
    async fn heal_ours(&mut self) -> Option<()> {
        self.ours.heal().await;
        self.ours.await_health().await;
        self.check_sound()
    }
}
