//! Sets up a mirror run, and injects faults into both clusters and into the link between them.

use super::history::{ClusterSide, MigrationContext, MigrationStage};
use super::{ClusterPair, LOSSY, MirrorFaultSchedule, NODES, operator, source_operator};
use crate::direct::FaultProfile;
use crate::shared::rng::Rng;
use crate::whole::cluster::faults::FaultInjector;
use crate::whole::cluster::{ClusterFaultKind, SimCluster};
use crate::whole::machine::CrashKind;
use highwater_core::ids::BrokerId;
use madsim::task::JoinHandle;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The fault profiles from which each cluster draws one at random. Some cause few elections, so that one
/// cluster's leader epochs stay below the other's.
const PROFILES: [FaultProfile; 6] = [
    FaultProfile::Mixed,
    FaultProfile::Mixed,
    FaultProfile::Mixed,
    FaultProfile::FastElections,
    FaultProfile::PowerLoss,
    FaultProfile::None,
];

impl ClusterPair {
    /// Creates the source's topics, lets producers write to them for a short time, and creates the mirror.
    pub(super) async fn set_up(&mut self) -> Option<()> {
        self.authorize_producers().await?;
        let setup = source_operator::create_topics(
            self.client(ClusterSide::Source, "setup"),
            self.migration.features.tombstone_retention_ms,
        );
        self.await_task("the creation of the source's topics", self.clients.spawn(setup)).await??;
        self.start_writers(ClusterSide::Source, MigrationStage::Settling);
        self.start_consumer();
        self.start_groups();
        let higher_epoch_side = *self.rng.pick(&[None, Some(ClusterSide::Source), Some(ClusterSide::Target)]);
        if higher_epoch_side == Some(ClusterSide::Source) {
            raise_epochs(&mut self.source).await;
        }
        self.advance_random(0, 2000).await?;
        let create = operator::create_command(&self.migration, &mut self.rng);
        self.run_command(create).await?;
        if higher_epoch_side == Some(ClusterSide::Target) {
            raise_epochs(&mut self.target).await;
        }
        self.check_no_violation()
    }

    /// Runs the first phase, with the faults of `schedule` or else with random faults.
    pub(super) async fn inject_faults(&mut self, schedule: Option<MirrorFaultSchedule>) -> Option<()> {
        self.start_operators();
        match schedule {
            Some(schedule) => self.inject_scheduled_faults(schedule).await,
            None => self.inject_random_faults().await,
        }
    }

    /// Waits for the task that disconnects the link, whose last outage can outlast the other faults by seconds.
    /// The oracles must keep polling, or they miss the batches that the source commits and compacts meanwhile.
    async fn await_link(&mut self, link_task: JoinHandle<()>) -> Option<()> {
        self.await_task("the outage of the link", link_task).await?;
        self.check_no_violation()
    }

    async fn inject_scheduled_faults(&mut self, schedule: MirrorFaultSchedule) -> Option<()> {
        let ms = schedule.duration_ms;
        let mut target_faults = FaultInjector::scripted(self.rng.fork(), &schedule.target_faults, false);
        let link_task = self.clients.spawn(schedule.apply_link_changes(self.migration.clone()));
        tokio::join!(target_faults.run(&mut self.target, ms), self.source.run_for(ms));
        self.await_link(link_task).await
    }

    async fn inject_random_faults(&mut self) -> Option<()> {
        let ms = self.rng.within(4000, 12_000);
        let mut target_faults = self.random_fault_injector();
        let mut source_faults = self.random_fault_injector();
        // The source is not under test, and losing one of its voters would only slow the run down.
        source_faults.exclude_kinds(|kind| kind == ClusterFaultKind::EmptyDisk);
        let (mut source_rng, link_rng) = (self.rng.fork(), self.rng.fork());
        let link_task = self.clients.spawn(disconnect_link_at_random(self.migration.clone(), link_rng, ms));
        let Self { target, source, .. } = self;
        let source_task = async {
            let started_at = Instant::now();
            if source_rng.happens(500) {
                lose_records(source, &mut source_rng).await;
            }
            source_faults.run(source, ms.saturating_sub(started_at.elapsed().as_millis() as u64)).await;
        };
        tokio::join!(target_faults.run(target, ms), source_task);
        self.await_link(link_task).await
    }

    pub(super) fn random_fault_injector(&mut self) -> FaultInjector {
        let profile = *self.rng.pick(&PROFILES);
        FaultInjector::new(self.rng.fork(), profile)
    }

    fn start_operators(&mut self) {
        let client = self.client(ClusterSide::Source, "operator");
        self.spawn(
            MigrationStage::Settling,
            source_operator::run_random_changes(client, self.migration.clone()),
        );
        self.start_policy_changes();
        let client = self.client(ClusterSide::Source, "elector");
        self.spawn(
            MigrationStage::Settling,
            source_operator::elect_unclean(client, self.migration.clone(), MigrationStage::Settling),
        );
        if self.rng.happens(600) {
            let client = self.client(ClusterSide::Target, "operator");
            self.spawn(
                MigrationStage::Settling,
                operator::run_random_commands(client, self.migration.clone()),
            );
        }
    }
}

/// Restarts the nodes one at a time, which forces elections and so raises the leader epoch of each partition.
async fn raise_epochs(cluster: &mut SimCluster) {
    for index in 0..NODES {
        cluster.stop(index).await;
        cluster.start(index).await;
        cluster.run_for(500).await;
    }
}

/// Makes the source lose committed records of the `LOSSY` topic: the leader commits records while its follower
/// is down, and is then killed. The source's operator then elects the follower in an unclean election. Returns
/// `None`, without injecting a fault, if the partition has no leader or no follower.
async fn lose_records(source: &mut SimCluster, rng: &mut Rng) -> Option<()> {
    source.run_for(rng.within(300, 1500)).await;
    let (leader, partition) = source.leader_of((LOSSY, 0))?;
    let replicas = source.newest_image()?.partition(partition.id())?.replicas.clone();
    drop(partition);
    let is_follower =
        |index: &usize| *index != leader && replicas.contains(&BrokerId(source.machines[*index].id()));
    let follower = (0..NODES).find(is_follower)?;
    source.stop(follower).await;
    source.run_for(rng.within(300, 1500)).await;
    source.crash_if_running(leader, CrashKind::Kill);
    source.start(follower).await;
    for _ in 0..60 {
        if source.leader_of((LOSSY, 0)).is_none() {
            source.run_for(100).await;
        }
    }
    source.start(leader).await;
    Some(())
}

/// Disconnects or reconnects, in both directions, the network between some target nodes and all source nodes.
/// `nodes` holds the zero-based indexes of those target nodes.
pub(super) fn set_link_disconnected(migration: &MigrationContext, nodes: &[usize], is_disconnected: bool) {
    let (target, source) = (migration.world(ClusterSide::Target), migration.world(ClusterSide::Source));
    target.record_key_event(format_args!(
        "link from machines {nodes:?} to the source: disconnected {is_disconnected}"
    ));
    let ip = |host: &String| host.parse::<IpAddr>().expect("a node's host is an address");
    for target_ip in nodes.iter().map(|index| ip(&target.hosts[*index])) {
        for (from, to) in
            source.hosts.iter().map(ip).flat_map(|source_ip| [(target_ip, source_ip), (source_ip, target_ip)])
        {
            if is_disconnected { target.net.block_link(from, to) } else { target.net.unblock_link(from, to) }
        }
    }
}

/// Disconnects target nodes from the source at random times during the next `ms` milliseconds. Some outages
/// last longer than the source retains records and tombstones.
async fn disconnect_link_at_random(migration: Arc<MigrationContext>, mut rng: Rng, ms: u64) {
    let end = Instant::now() + Duration::from_millis(ms);
    loop {
        let disconnect_at = Instant::now() + Duration::from_millis(rng.within(200, 7000));
        if disconnect_at >= end {
            return;
        }
        sleep_until(disconnect_at).await;
        let nodes =
            if rng.happens(700) { Vec::from_iter(0..NODES) } else { vec![rng.below(NODES as u64) as usize] };
        set_link_disconnected(&migration, &nodes, true);
        sleep(Duration::from_millis(*rng.pick(&[100, 1000, 3000, 8000]))).await;
        set_link_disconnected(&migration, &nodes, false);
    }
}
