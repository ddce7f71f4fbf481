//! The ending in which all controllers are wiped or rolled back (O100).
//!
//! The ending uses a side cluster without clients, because it needs brokers that do not vote, and because the
//! general oracles compare all nodes with one history. The direct driver has no `recover-quorum`, so the conflict
//! ends when the controllers get their original disks back.

use super::env::SimEnv;
use super::faults::FaultPlan;
use super::network::{NetworkFaults, SimNetwork};
use super::node::config::NodeConfig;
use super::node::meta::{CommitWaiter, MetadataReplica};
use super::node::meta_disk::MetaDisk;
use super::node::step_context::broker_of;
use super::node::{Node, initial_directory_id};
use super::oracles::oracle_state::OracleState;
use super::queue::{MILLI, SECOND};
use super::trace::RunTrace;
use super::world::SimWorld;
use crate::shared::rng::Rng;
use crate::shared::scenario::Scenario;
use highwater_core::metadata::{ConfigResource, Record};
use highwater_core::quorum::{Containment, HistoryPoint, Quorum, Voter, VoterSet};
use std::sync::Arc;

const RNG_STREAM: u64 = 0x4849_5354_4f52_5900;

/// One in this many seeds has the ending.
const SEED_INTERVAL: u64 = 8;

/// The most records that one step commits. Nodes take a snapshot after half as many.
const RECORDS_MAX: u64 = 120;

/// The expectation that the side cluster has failed to meet.
type Unmet = &'static str;

/// Runs the ending if the seed selects it, and reports its violation to the oracles of the main run.
pub(super) fn run(seed: u64, oracle_state: &mut OracleState) {
    if seed.is_multiple_of(SEED_INTERVAL)
        && oracle_state.violation().is_none()
        && let Err(expectation) = run_side_clusters(Rng::new(seed ^ RNG_STREAM))
    {
        oracle_state.report_violation("O100", format_args!("expected in the side cluster: {expectation}"));
    }
}

fn run_side_clusters(mut rng: Rng) -> Result<(), Unmet> {
    SideCluster::new(rng.clone(), ControllerRelease::Current).lose_history()?;
    SideCluster::new(rng.fork(), ControllerRelease::Older).roll_back_older_controller()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ControllerRelease {
    Current,
    /// A release that does not compare histories.
    Older,
}

/// One or three controllers, and one broker that does not vote.
struct SideCluster {
    world: SimWorld,
    /// The broker's index, which is also the number of controllers.
    broker: usize,
    rng: Rng,
}

impl SideCluster {
    fn new(mut rng: Rng, release: ControllerRelease) -> Self {
        // An older release cannot reveal a reused epoch, and a single voter holds no further elections.
        let broker = if release == ControllerRelease::Older { 1 } else { *rng.pick(&[1, 3]) };
        let count = broker + 1;
        let mut config = NodeConfig::generate(&Scenario::default(), false, &[], &mut rng);
        let voter = |index| Voter { directory_id: initial_directory_id(index), endpoints: Vec::new() };
        config.voters = VoterSet::new((0..broker).map(|index| (broker_of(index), voter(index))));
        config.settings.insert("highwater.healing".to_owned(), "off".to_owned());
        config.is_history_ignored = release == ControllerRelease::Older;
        let config = Arc::new(config);
        let faults = NetworkFaults { drop_permille: 10, duplicate_permille: 10, ..NetworkFaults::default() };
        let network = SimNetwork::new(rng.fork(), count, count, faults);
        let env = SimEnv::new(
            network,
            RunTrace::new(false),
            OracleState::new(false),
            count,
            rng.fork(),
            rng.fork(),
        );
        let nodes = (0..count).map(|index| Node::new(index, config.clone())).collect();
        let plan = FaultPlan { faults: Vec::new(), network: faults, min_isr: 1, can_kill_any_client: false };
        Self { world: SimWorld::new(env, nodes, Vec::new(), plan), broker, rng }
    }

    fn lose_history(&mut self) -> Result<(), Unmet> {
        let empty = self.controller_disks();
        self.world.start();
        self.commit_on_broker()?;
        let outdated = if self.rng.happens(500) { empty } else { self.controller_disks() };
        if self.rng.happens(500) {
            // The outdated disks then lack entire terms, and not only the end of one.
            self.restart_controllers(self.controller_disks());
        }
        self.commit_on_broker()?;
        let committed = self.broker_quorum().committed_point();
        let original = self.controller_disks();
        let is_broker_restarted = self.rng.happens(500);
        if is_broker_restarted {
            self.world.kill_node(self.broker, false);
        }
        self.restart_controllers(outdated);
        for _ in 0..self.rng.within(1, 5) {
            self.append_records()?;
        }
        self.world.start_node(self.broker);
        self.await_until("the broker refuses the controllers", |cluster| {
            cluster.broker_quorum().history_conflict().is_some()
        })?;
        self.world.run(self.world.env.now + SECOND);
        self.check_broker_retains(committed)?;
        let is_registered =
            |meta: &MetadataReplica| self.world.nodes[self.broker].is_registered(meta.image());
        if is_broker_restarted && self.world.nodes.iter().filter_map(Node::meta).any(is_registered) {
            return Err("the broker does not register");
        }
        self.restart_controllers(original);
        self.commit_on_broker()
    }

    /// Rolls the controller back within its first term. It then tells the broker to truncate committed records.
    fn roll_back_older_controller(&mut self) -> Result<(), Unmet> {
        self.world.start();
        self.await_until("a controller is elected", |cluster| cluster.active_controller().is_some())?;
        let outdated = self.controller_disks();
        self.commit_on_broker()?;
        let committed = self.broker_quorum().committed_point();
        self.restart_controllers(outdated);
        self.await_until("the broker learns of the new term", |cluster| {
            cluster.broker_quorum().epoch() > committed.epoch
        })?;
        self.world.run(self.world.env.now + SECOND);
        self.check_broker_retains(committed)
    }

    fn check_broker_retains(&self, committed: HistoryPoint) -> Result<(), Unmet> {
        let quorum = self.broker_quorum();
        if quorum.lineage_at(quorum.log_end()).find(committed) != Containment::Contained {
            return Err("the broker retains its committed metadata");
        }
        Ok(())
    }

    fn broker_quorum(&self) -> &Quorum {
        self.world.nodes[self.broker].meta().expect("the broker runs").quorum()
    }

    fn active_controller(&self) -> Option<usize> {
        self.world.nodes.iter().position(|node| node.meta().is_some_and(|meta| meta.quorum().is_active()))
    }

    fn controller_disks(&self) -> Vec<MetaDisk> {
        self.world.nodes[..self.broker].iter().map(|node| node.meta_disk().clone()).collect()
    }

    fn restart_controllers(&mut self, disks: Vec<MetaDisk>) {
        for (index, disk) in disks.into_iter().enumerate() {
            self.world.kill_node(index, false);
            self.world.nodes[index].attach_disk(disk);
        }
        // Unlike TCP, this network would deliver messages of the old processes to the new ones.
        self.world.run(self.world.env.now + 5 * SECOND);
        (0..self.broker).for_each(|index| self.world.start_node(index));
    }

    /// Lets the active controller append a random number of records. Returns the resource that they configure.
    fn append_records(&mut self) -> Result<ConfigResource, Unmet> {
        self.await_until("a controller is elected", |cluster| cluster.active_controller().is_some())?;
        let resource = ConfigResource::Group(format!("group-{}", self.rng.next_u64()));
        let name = "share.auto.offset.reset".to_owned();
        let record = Record::Config { resource: resource.clone(), name, value: Some("earliest".to_owned()) };
        let records = vec![record; self.rng.within(1, RECORDS_MAX) as usize];
        let index = self.active_controller().expect("a controller was just found");
        self.world.nodes[index].step(&mut self.world.env, |process, env| {
            process.meta.submit(env, records, CommitWaiter::NoReply);
        });
        self.world.run(self.world.env.now + 200 * MILLI);
        Ok(resource)
    }

    /// Appends records until the broker has seen some of them committed. An election can discard an attempt.
    fn commit_on_broker(&mut self) -> Result<(), Unmet> {
        const ATTEMPTS_MAX: usize = 100;
        for _ in 0..ATTEMPTS_MAX {
            let resource = self.append_records()?;
            let meta = self.world.nodes[self.broker].meta().expect("the broker runs");
            if !meta.image().config(&resource).is_empty() && meta.quorum().history_conflict().is_none() {
                return Ok(());
            }
        }
        Err("the broker follows controllers that have its history")
    }

    fn await_until(&mut self, expectation: Unmet, condition: impl Fn(&Self) -> bool) -> Result<(), Unmet> {
        const POLLS_MAX: usize = 600;
        for _ in 0..POLLS_MAX {
            if condition(self) {
                return Ok(());
            }
            self.world.run(self.world.env.now + 50 * MILLI);
        }
        Err(expectation)
    }
}
