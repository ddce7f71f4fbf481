//! Runs a [healing script](crate::shared::healing) on a new cluster. While a partition moves, a producer writes
//! to it faster than the healing rate, which must not keep the move from ending.

use super::RecoveryRun;
use super::clients::Ledger;
use crate::shared::disk::DiskFaults;
use crate::shared::healing::{ClusterView, DELAY, HealingScript, RNG_SALT, ScriptAction};
use crate::shared::rng::Rng;
use crate::shared::scenario::{HealingEnding, RunEnding};
use crate::whole::client::RequestTarget;
use crate::whole::client_host::ClientHost;
use crate::whole::cluster::{ClusterPlan, SimCluster, oracle_state};
use highwater_core::ids::BrokerId;

const POLL_INTERVAL_MS: u64 = 100;

/// With these settings a ledger's backlog takes seconds to copy, and a disk can be too full for new replicas
/// while all writes succeed.
const SETTINGS: [(&str, &str); 3] = [
    ("highwater.healing.bytes.per.second", "1500"),
    ("highwater.healing.disk.percent.max", "1"),
    ("replica.fetch.max.bytes", "500"),
];

/// The number of writes that form the backlog of each ledger.
const BACKLOG_WRITES: usize = 5;

/// The capacity of a disk that is too full for new replicas, as a multiple of its contents.
const CROWDED_CAPACITY_FACTOR: u64 = 40;

impl SimCluster {
    /// Draws a healing ending, mostly for clusters that have a spare node.
    pub(in crate::whole::cluster) fn draw_healing_ending(&self, plan: &ClusterPlan) -> Option<RunEnding> {
        let permille = match self.len() {
            ..3 => 0,
            3 => 15,
            _ => 300,
        };
        let mut rng = Rng::new(plan.seed ^ RNG_SALT);
        (plan.has_disasters && rng.happens(permille))
            .then(|| RunEnding::Healing(*rng.pick(HealingEnding::DRAWN)))
    }

    /// Runs `ending` after the run's clients have finished. Returns `None` after a violation.
    pub(in crate::whole::cluster) async fn run_healing_ending(
        &mut self,
        ending: HealingEnding,
        clients: &ClientHost,
        rng: Rng,
    ) -> Option<()> {
        let mut run = RecoveryRun::new(self, clients, rng);
        let mut ledgers = run.start_healing_cluster().await?;
        run.follow_healing_script(ending, &mut ledgers).await?;
        for ledger in &mut ledgers {
            run.write(ledger).await?;
            run.expect_records(ledger).await?;
        }
        self.await_convergence().await;
        self.compare_logs();
        Some(())
    }
}

impl RecoveryRun<'_> {
    async fn start_healing_cluster(&mut self) -> Option<Vec<Ledger>> {
        self.discard_cluster();
        if self.rng.happens(500) {
            self.cluster.use_racks();
        }
        for index in self.all_nodes() {
            self.cluster.machines[index].edit_config_file(|file| {
                file.remove("highwater.healing");
                file.insert("highwater.healing.delay.ms".to_owned(), DELAY.as_millis().to_string());
                file.extend(SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())));
            });
            self.cluster.start(index).await;
        }
        self.cluster.await_health().await;
        let mut ledgers = Vec::new();
        for first in self.all_nodes() {
            // These assignments ignore racks, so the controller may have to separate them.
            let replicas = [0, 1, 2].map(|step| (first + step) % self.cluster.len());
            let mut ledger = self.create_ledger(&format!("healed-{first}"), &replicas).await?;
            for _ in 0..BACKLOG_WRITES {
                self.write(&mut ledger).await?;
            }
            ledgers.push(ledger);
        }
        Some(ledgers)
    }

    async fn follow_healing_script(&mut self, ending: HealingEnding, ledgers: &mut [Ledger]) -> Option<()> {
        let index_of = |id: BrokerId| id.0 as usize - 1;
        let mut script = HealingScript::new(ending, self.rng.fork());
        // Only the first move is loaded, because these records would become the backlog of later moves.
        let mut loaded_move = None;
        while !self.cluster.world.is_stopping() {
            let view = self.healing_view();
            match script.poll(&view) {
                Ok(ScriptAction::Wait) => {}
                Ok(ScriptAction::Kill(id)) => self.kill(index_of(id)),
                Ok(ScriptAction::Start(id)) => self.cluster.start(index_of(id)).await,
                Ok(ScriptAction::FillDisk(id)) => {
                    let machine = &self.cluster.machines[index_of(id)];
                    let capacity_bytes = Some(machine.disk().used_bytes() * CROWDED_CAPACITY_FACTOR);
                    machine.inject_disk_faults(DiskFaults { capacity_bytes, ..DiskFaults::default() });
                }
                Ok(ScriptAction::FreeDisk(id)) => {
                    self.cluster.machines[index_of(id)].inject_disk_faults(DiskFaults::default());
                }
                Ok(ScriptAction::Configure(request)) => {
                    self.request("change a setting", RequestTarget::Controller, request, |_| Some(()))
                        .await?;
                }
                Ok(ScriptAction::Finish) => return Some(()),
                Err((oracle, description)) => return self.check(oracle, false, description),
            }
            // With a second node down, the quorum may be unable to elect the leader that a write needs.
            let can_write = self.cluster.active_machines().len() + 1 == self.cluster.len();
            for ledger in ledgers.iter_mut() {
                let id = oracle_state::topic_partition_of(ledger.topic.key(0));
                let current = (id, view.image.partition(id)?.adding.clone());
                if can_write
                    && view.image.healing().is_moving(id)
                    && *loaded_move.get_or_insert_with(|| current.clone()) == current
                {
                    self.write(ledger).await?;
                }
            }
            self.cluster.run_for(POLL_INTERVAL_MS).await;
        }
        None
    }

    fn healing_view(&self) -> ClusterView {
        let mut nodes = self.cluster.machines.iter().filter_map(|machine| machine.node());
        let controller = nodes.find_map(|node| Some((node.id(), node.healing().last_status()?)));
        ClusterView { now: self.cluster.world.now(), image: self.image(), controller }
    }
}
