//! Sets up a mirror run, and injects faults into both clusters and into the link between them.

use super::ledger::{Migration, Side, Stage};
use super::{LOOSE, NODES, Pair, operator, source_operator};
use crate::direct::Profile;
use crate::shared::rng::Rng;
use crate::whole::cluster::faults::FaultInjector;
use crate::whole::cluster::{Cluster, Kind};
use crate::whole::machine::End;
use highwater_core::ids::BrokerId;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The fault profiles from which each cluster draws. Some cause few elections, so that one cluster's leader
/// epochs stay below the other's.
const PROFILES: [Profile; 6] = [
    Profile::Mixed,
    Profile::Mixed,
    Profile::Mixed,
    Profile::FastElections,
    Profile::PowerLoss,
    Profile::None,
];

impl Pair {
    /// Starts both clusters, lets producers write to the source for a short time, and creates the mirror.
    pub(super) async fn begin(&mut self) -> Option<()> {
        for at in 0..NODES {
            self.ours.start(at).await;
            self.source.start(at).await;
        }
        let setup =
            source_operator::create_topics(self.client(Side::Source, "setup"), self.migration.tombstone_ms);
        self.finish("the creation of the source's topics", self.clients.spawn(setup)).await??;
        self.start_writers(Side::Source, Stage::Settling);
        self.start_readers();
        let ahead = *self.rng.pick(&[None, Some(Side::Source), Some(Side::Ours)]);
        if ahead == Some(Side::Source) {
            raise_epochs(&mut self.source).await;
        }
        self.pass_within(0, 2000).await?;
        let create = operator::create(&self.migration, &mut self.rng);
        self.command(create).await?;
        if ahead == Some(Side::Ours) {
            raise_epochs(&mut self.ours).await;
        }
        self.check_sound()
    }

    pub(super) async fn make_trouble(&mut self) -> Option<()> {
        self.start_operators();
        let ms = self.rng.within(4000, 12_000);
        let mut here = self.draw_trouble();
        let mut there = self.draw_trouble();
        // The source is not under test, and losing one of its voters would only slow the run down.
        there.leave_out(|kind| kind == Kind::EmptyDisk);
        let (mut source_rng, link_rng) = (self.rng.fork(), self.rng.fork());
        let Self { ours, source, migration, .. } = self;
        let at_the_source = async {
            let begun = Instant::now();
            if source_rng.happens(500) {
                lose_records(source, &mut source_rng).await;
            }
            there.make(source, ms.saturating_sub(begun.elapsed().as_millis() as u64)).await;
        };
        tokio::join!(here.make(ours, ms), at_the_source, cut_link_now_and_then(migration, link_rng, ms));
        self.check_sound()
    }

    pub(super) fn draw_trouble(&mut self) -> FaultInjector {
        let profile = *self.rng.pick(&PROFILES);
        FaultInjector::new(self.rng.fork(), profile)
    }

    fn start_operators(&mut self) {
        let client = self.client(Side::Source, "operator");
        self.spawn(Stage::Settling, source_operator::meddle(client, self.migration.clone()));
        let client = self.client(Side::Source, "elector");
        self.spawn(
            Stage::Settling,
            source_operator::elect_unclean(client, self.migration.clone(), Stage::Settling),
        );
        if self.rng.happens(600) {
            let client = self.client(Side::Ours, "operator");
            self.spawn(Stage::Settling, operator::meddle(client, self.migration.clone()));
        }
    }
}

/// Restarts the nodes one at a time, which forces elections and so raises the leader epoch of each partition.
async fn raise_epochs(cluster: &mut Cluster) {
    for at in 0..NODES {
        cluster.stop(at).await;
        cluster.start(at).await;
        cluster.pass(500).await;
    }
}

/// Makes the source lose committed records of the `LOSSY` topic: the leader commits records while its follower
/// is down, and is then killed. The source's operator then elects the follower in an unclean election.
async fn lose_records(source: &mut Cluster, rng: &mut Rng) -> Option<()> {
    source.pass(rng.within(300, 1500)).await;
    let (leader, partition) = source.leader_of((LOOSE, 0))?;
    let replicas = source.newest_image()?.partition(partition.id())?.replicas.clone();
    drop(partition);
    let is_follower = |at: &usize| *at != leader && replicas.contains(&BrokerId(source.machines[*at].id()));
    let follower = (0..NODES).find(is_follower)?;
    source.stop(follower).await;
    source.pass(rng.within(300, 1500)).await;
    source.end_if_running(leader, End::Kill);
    source.start(follower).await;
    for _ in 0..60 {
        if source.leader_of((LOOSE, 0)).is_none() {
            source.pass(100).await;
        }
    }
    source.start(leader).await;
    Some(())
}

/// Disconnects or reconnects, in both directions, the network between the target nodes in `nodes` and all
/// source nodes.
pub(super) fn set_link_cut(migration: &Migration, nodes: &[usize], is_cut: bool) {
    let (ours, source) = (migration.world(Side::Ours), migration.world(Side::Source));
    ours.note(format_args!("link from machines {nodes:?} to the source: disconnected {is_cut}"));
    let ip = |host: &String| host.parse::<IpAddr>().expect("a node's host is an address");
    for here in nodes.iter().map(|at| ip(&ours.hosts[*at])) {
        for (from, to) in source.hosts.iter().map(ip).flat_map(|there| [(here, there), (there, here)]) {
            if is_cut { ours.net.cut(from, to) } else { ours.net.mend(from, to) }
        }
    }
}

/// Disconnects target nodes from the source at random times during the next `ms` milliseconds. Some outages
/// last longer than the source retains records and tombstones.
async fn cut_link_now_and_then(migration: &Migration, mut rng: Rng, ms: u64) {
    let end = Instant::now() + Duration::from_millis(ms);
    loop {
        let begin = Instant::now() + Duration::from_millis(rng.within(200, 7000));
        if begin >= end {
            return;
        }
        sleep_until(begin).await;
        let nodes =
            if rng.happens(700) { Vec::from_iter(0..NODES) } else { vec![rng.below(NODES as u64) as usize] };
        set_link_cut(migration, &nodes, true);
        sleep(Duration::from_millis(*rng.pick(&[100, 1000, 3000, 8000]))).await;
        set_link_cut(migration, &nodes, false);
    }
}
