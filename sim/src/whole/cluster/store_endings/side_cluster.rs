//! Side clusters: further clusters that an ending starts next to the run's own, such as the target of a restore.
//!
//! A side cluster has its own addresses, history and oracle state. It shares the network, the trace and the
//! clocks with the run, and may share a bucket.

use super::StoreRun;
use crate::shared::rng::Rng;
use crate::shared::small_scale::SMALL_STORE;
use crate::shared::tier::BucketObjects;
use crate::whole::client::SimWorld;
use crate::whole::client_host::ClientHost;
use crate::whole::cluster::SimCluster;
use crate::whole::cluster::run::{TRANSACTION_CONFIG, random_cluster_config};
use crate::whole::machine::CrashKind;
use crate::whole::store::{RunStore, STORE_URL, SimBucket};
use crate::whole::workload::tiers::TargetSupport;
use highwater_core::config::ConfigMap;
use std::sync::Arc;

/// The settings on which the endings rely in a small side cluster. It backs up all topics, seven records of a
/// ledger fill a chunk, and its lease expires after 1.6 seconds.
const SMALL_CLUSTER: [(&str, &str); 9] = [
    ("highwater.tiering.backup", "true"),
    ("highwater.tiering.piece.bytes", "1500"),
    ("highwater.tiering.block.bytes", "900"),
    ("highwater.tiering.page.entries", "2"),
    ("highwater.tiering.interval.ms", "150"),
    ("highwater.tiering.metadata.interval.ms", "200"),
    (super::DELETE_DELAY, "3000"),
    ("log.segment.bytes", "1024"),
    ("offsets.topic.num.partitions", "1"),
];

/// The size, settings and store of a side cluster.
#[derive(Clone, Debug)]
pub(super) struct SideClusterSpec {
    nodes: usize,
    config: ConfigMap,
    bucket: Option<SimBucket>,
    /// Whether the general oracles run. They would report the objects that an ending damages on purpose.
    has_oracles: bool,
}

impl SideClusterSpec {
    /// Adds `settings` to the configuration file of each node.
    pub(super) fn with(mut self, settings: &[(&str, &str)]) -> Self {
        self.config.extend(settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        self
    }

    /// Removes the object store from the cluster's settings.
    pub(super) fn without_store(mut self) -> Self {
        self.config.retain(|name, _| !name.starts_with("highwater.tiering."));
        Self { bucket: None, ..self }
    }
}

/// A side cluster. Dropping it kills its nodes, and passes its violation on to the run.
pub(super) struct SideCluster {
    cluster: SimCluster,
    main_world: Arc<SimWorld>,
    clients: ClientHost,
    rng: Rng,
}

impl SideCluster {
    /// Returns the steps that act on this cluster.
    pub(super) fn run(&mut self) -> StoreRun<'_> {
        StoreRun {
            cluster: &mut self.cluster,
            clients: &self.clients,
            rng: self.rng.fork(),
            target_support: TargetSupport::Basic,
        }
    }

    /// Like [`Self::run`], but restores also query ACLs and offsets, and accept schemas.
    pub(super) fn run_with_full_support(&mut self) -> StoreRun<'_> {
        StoreRun { target_support: TargetSupport::Full, ..self.run() }
    }
}

impl Drop for SideCluster {
    fn drop(&mut self) {
        // After a panic, the simulation no longer runs.
        if std::thread::panicking() {
            return;
        }
        self.run().kill_all();
        let violation = self.cluster.world.history().violation.take();
        if let Some(violation) = violation {
            let description = format_args!("in a side cluster: {}", violation.description);
            self.main_world.history().report_violation(violation.oracle, description);
        }
    }
}

impl StoreRun<'_> {
    /// Creates a bucket without faults that contains `objects`.
    pub(super) fn create_bucket(&mut self, url: &str, objects: BucketObjects) -> SimBucket {
        self.bucket().create_another(self.rng.fork(), url, objects)
    }

    /// Describes a cluster of at most three nodes on `bucket` that has the settings of the run's cluster, and
    /// that the general oracles check.
    pub(super) fn similar_cluster(&self, bucket: &SimBucket) -> SideClusterSpec {
        let config = self.store().node_config.clone();
        let nodes = self.cluster.len().min(3);
        SideClusterSpec { nodes, config, bucket: Some(bucket.clone()), has_oracles: true }
            .with(&[(STORE_URL, &bucket.url)])
    }

    /// Describes a cluster on `bucket` that has the settings `SMALL_CLUSTER`, and otherwise random ones.
    pub(super) fn small_cluster(&mut self, nodes: usize, bucket: &SimBucket) -> SideClusterSpec {
        let config = random_cluster_config(&mut self.rng, nodes, self.cluster.world.is_durable);
        SideClusterSpec { nodes, config, bucket: Some(bucket.clone()), has_oracles: false }
            .with(&SMALL_STORE.map(|(name, values)| (name, *self.rng.pick(values))))
            .with(&TRANSACTION_CONFIG)
            .with(&SMALL_CLUSTER)
            .with(&[(STORE_URL, &bucket.url)])
    }

    /// Creates a side cluster with empty disks, without starting it. `self` must be the run's own cluster.
    pub(super) fn create_side_cluster(&mut self, spec: &SideClusterSpec) -> SideCluster {
        let number = self.store().next_side_cluster_number();
        let world = self.cluster.world.for_side_cluster(number, spec.nodes);
        if let Some(bucket) = &spec.bucket {
            world.add_store(RunStore::for_side_cluster(number, bucket, &spec.config));
        }
        world.record_key_event(format_args!("cluster {number} is created with {} nodes", spec.nodes));
        let cluster = SimCluster::new(&world, &mut self.rng, spec.nodes, &spec.config);
        if !spec.has_oracles {
            cluster.disable_oracles();
        }
        let main_world = self.cluster.world.clone();
        SideCluster { cluster, main_world, clients: self.clients.clone(), rng: self.rng.fork() }
    }

    /// Starts a side cluster with empty disks. `self` must be the run's own cluster.
    pub(super) async fn start_side_cluster(&mut self, spec: &SideClusterSpec) -> Option<SideCluster> {
        let mut side = self.create_side_cluster(spec);
        side.run().start_all().await?;
        Some(side)
    }

    /// Starts all nodes, and waits until the cluster is healthy.
    pub(super) async fn start_all(&mut self) -> Option<()> {
        for index in 0..self.cluster.len() {
            self.cluster.start(index).await;
        }
        self.cluster.await_health().await;
        (!self.cluster.world.is_stopping()).then_some(())
    }

    /// Kills all running nodes. An ending that needs only side clusters does this to the run's own cluster, to
    /// save CPU time.
    pub(super) fn kill_all(&mut self) {
        for index in 0..self.cluster.len() {
            self.cluster.crash_if_running(index, CrashKind::Kill);
        }
    }
}
