//! The object store of a full-node cluster, and the model of its logs that the tiering oracles use.
//!
//! [`crate::shared::tier`] simulates the store. This module runs that store on madsim's clock, and maintains
//! two views of each partition:
//!
//! - [`committed`] has all committed batches, which is the log as it would be without a store.
//! - [`stored`] has the batches that the newest manifest pointer references.

mod bucket;
pub(crate) mod committed;
pub(crate) mod monitor;
mod node;
pub(crate) mod stored;

use crate::shared::rng::Rng;
use crate::shared::small_scale::SMALL_STORE;
use crate::shared::tier::{SharedStore, SimStore, StoreFaults, StoreOutage};
use crate::shared::transactions::{PAYMENTS, RECEIPTS};
use crate::whole::client::SimWorld;
use crate::whole::history::PartitionKey;
use crate::whole::workload::{COMPACTED_TOPIC, mixed_topic::MIXED_TOPIC, tiers::ARCHIVE};
use committed::CommittedLog;
use highwater_broker::partition::Partition;
use highwater_core::config::ConfigMap;
use highwater_core::ids::TopicPartition;
use highwater_core::sorted::SortedMap;
use highwater_protocol::Uuid;
use monitor::RequestMonitor;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use stored::StoredLogs;

pub(crate) use bucket::SimBucket;
pub(crate) use node::{SimClock, open_store};

/// The broker setting that names the object store.
pub(crate) const STORE_URL: &str = "highwater.tiering.url";

/// The number of client numbers that each cluster has for its nodes. A client number selects a node's outages.
const CLIENTS_PER_CLUSTER: usize = 100;

/// The topics for which a run may enable tiering at creation.
const INITIALLY_TIERED_TOPICS: [&str; 10] = [
    "orders",
    "retained",
    "comes-and-goes",
    "expendable",
    "last-resort",
    PAYMENTS,
    RECEIPTS,
    COMPACTED_TOPIC,
    MIXED_TOPIC,
    ARCHIVE,
];

/// Topic settings as the name and value pairs that a client sends.
pub(crate) type TopicSettings = Vec<(&'static str, &'static str)>;

/// The simulated object store of one cluster, with the cluster's tiering settings and the oracles' model of each
/// partition's committed and uploaded batches.
#[derive(Debug)]
pub(crate) struct RunStore {
    /// The simulated bucket, which also injects the store's faults.
    pub(crate) model: SharedStore,
    pub(crate) clock: Arc<SimClock>,
    /// The nodes' value of `highwater.tiering.read.memory.bytes` in this run.
    pub(crate) read_memory_bytes: u64,
    /// The nodes' value of `highwater.tiering.block.bytes` in this run.
    pub(crate) block_bytes: u64,
    /// The configuration with which the cluster's nodes were created.
    pub(crate) node_config: ConfigMap,
    /// Observes the requests of all nodes of the cluster.
    pub(crate) monitor: Arc<RequestMonitor>,
    /// 0 for the run's own cluster, and a higher number for each side cluster that an ending starts.
    cluster_number: usize,
    side_clusters: AtomicUsize,
    /// The further buckets to which an operator can point the cluster.
    other_buckets: Mutex<Vec<SimBucket>>,
    topic_settings: SortedMap<&'static str, TopicSettings>,
    committed: Mutex<SortedMap<PartitionKey, CommittedLog>>,
    stored: Mutex<StoredLogs>,
}

impl RunStore {
    /// Creates a store with random faults and settings, and adds the node settings for tiering to `config`.
    pub(crate) fn random(rng: &mut Rng, config: &mut ConfigMap) -> Self {
        for (name, values) in SMALL_STORE {
            config.insert(name.to_owned(), (*rng.pick(values)).to_owned());
        }
        let mut topic_settings = SortedMap::new();
        for name in INITIALLY_TIERED_TOPICS {
            // The operator may enable tiering for the other topics later.
            if name == "last-resort" || rng.happens(800) {
                topic_settings.insert(name, random_tiering_settings(rng));
            }
        }
        let faults = StoreFaults::random(rng);
        let model = Arc::new(Mutex::new(SimStore::new(rng.fork(), faults)));
        Self { topic_settings, ..Self::new(model, Arc::new(SimClock::start()), config) }
    }

    fn new(model: SharedStore, clock: Arc<SimClock>, config: &ConfigMap) -> Self {
        let size = |name: &str| config[name].parse().expect("a size is a number");
        Self {
            model,
            clock,
            read_memory_bytes: size("highwater.tiering.read.memory.bytes"),
            block_bytes: size("highwater.tiering.block.bytes"),
            node_config: config.clone(),
            monitor: Arc::default(),
            cluster_number: 0,
            side_clusters: AtomicUsize::new(0),
            other_buckets: Mutex::default(),
            topic_settings: SortedMap::new(),
            committed: Mutex::default(),
            stored: Mutex::default(),
        }
    }

    /// Allocates the number of a new side cluster.
    pub(crate) fn next_side_cluster_number(&self) -> usize {
        self.side_clusters.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Creates the store of the side cluster `number`, whose nodes use `bucket` and `config`. The cluster may be
    /// restored from objects that are already there.
    pub(crate) fn for_side_cluster(number: usize, bucket: &SimBucket, config: &ConfigMap) -> Self {
        let stored = Mutex::new(StoredLogs::for_restored_cluster());
        Self {
            cluster_number: number,
            stored,
            ..Self::new(bucket.model.clone(), bucket.clock.clone(), config)
        }
    }

    /// Returns the bucket that the nodes' configuration files name.
    pub(crate) fn bucket(&self) -> SimBucket {
        SimBucket {
            url: self.node_config[STORE_URL].clone(),
            model: self.model.clone(),
            clock: self.clock.clone(),
        }
    }

    /// Lets the cluster's nodes open `bucket`.
    pub(crate) fn add_bucket(&self, bucket: SimBucket) {
        self.other_buckets.lock().push(bucket);
    }

    /// Returns the bucket at `url`, if the cluster's nodes can open it.
    pub(crate) fn find_bucket(&self, url: &str) -> Option<SimBucket> {
        let others = self.other_buckets.lock().clone();
        others.into_iter().chain([self.bucket()]).find(|bucket| bucket.url == url)
    }

    /// Starts an outage for the first `nodes` nodes of this cluster only, or ends it if `outage` is `None`.
    pub(crate) fn set_cluster_outage(&self, nodes: usize, outage: Option<StoreOutage>) {
        for node in 1..=nodes {
            self.model.lock().set_outage(Some(self.client_number(node)), outage);
        }
    }

    const fn client_number(&self, node: usize) -> usize {
        self.cluster_number * CLIENTS_PER_CLUSTER + node
    }

    /// Returns the tiering settings to add when `topic` is created. Empty if the topic does not start out
    /// tiered.
    pub(crate) fn tiering_settings(&self, topic: &str) -> &[(&'static str, &'static str)] {
        self.topic_settings.get(topic).map_or(&[], Vec::as_slice)
    }

    /// Locks and returns the committed batches by partition. Partitions that may lose committed records are
    /// omitted.
    pub(crate) fn committed(&self) -> MutexGuard<'_, SortedMap<PartitionKey, CommittedLog>> {
        self.committed.lock()
    }

    /// Locks and returns the uploaded batches of all partitions: those that each partition's current manifest
    /// lists.
    pub(crate) fn stored(&self) -> MutexGuard<'_, StoredLogs> {
        self.stored.lock()
    }

    /// Clears the oracles' record of committed and uploaded batches, because the cluster is lost and will be
    /// restored from the object store. Returns the logs that the lost cluster had committed.
    pub(crate) fn reset_for_restore(&self) -> SortedMap<PartitionKey, CommittedLog> {
        *self.stored() = StoredLogs::for_restored_cluster();
        let mut logs = self.committed();
        std::mem::take(&mut *logs)
    }

    /// Copies a replica's newly committed batches into the oracles' model of the log, and checks them. Ignores
    /// damaged replicas, and forgets partitions that may lose committed records. The node's disk must not be
    /// frozen by a simulated power loss.
    pub(crate) fn record_committed(&self, world: &SimWorld, node: i32, partition: &Partition) {
        let key = partition_key(partition.id());
        let mut history = world.history();
        if history.may_lose_records(key) {
            self.committed().remove(&key);
            return;
        }
        if history.damaged_logs.contains(&(node, key)) {
            return;
        }
        let mut logs = self.committed();
        let log = logs.entry(key).or_default();
        // `inspect` fails if the partition is broken, which another oracle reports.
        let _ = partition.inspect(|replica, on_disk| log.copy_new_batches(replica, on_disk));
        log.check_new_batches(partition.topic(), key, &mut history);
    }
}

/// Returns random topic settings that enable tiering with a small local retention.
pub(crate) fn random_tiering_settings(rng: &mut Rng) -> TopicSettings {
    let mut settings = vec![("remote.storage.enable", "true"), ("remote.log.copy.disable", "false")];
    settings.extend(*rng.pick(&[
        [("local.retention.bytes", "1"), ("local.retention.ms", "-2")],
        [("local.retention.bytes", "1"), ("local.retention.ms", "-2")],
        [("local.retention.bytes", "2500"), ("local.retention.ms", "-2")],
        [("local.retention.bytes", "-2"), ("local.retention.ms", "400")],
    ]));
    settings
}

/// Returns the key under which the history records a partition.
pub(crate) const fn partition_key(id: TopicPartition) -> PartitionKey {
    (Uuid(id.topic_id.0), id.partition.0)
}
