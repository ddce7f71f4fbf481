//! The object store of a cluster of whole nodes, and what the oracles know beside it.
//!
//! [`crate::shared::tier`] is the model of the store. Here it gets madsim's time, and the run keeps two records: what was committed
//! ([`committed`]), which is the log without a store, and what the newest pointers name ([`stored`]).

pub(crate) mod committed;
mod node;
pub(crate) mod stored;

use crate::shared::rng::Rng;
use crate::shared::small_scale::SMALL_STORE;
use crate::shared::tier::{SharedStore, SimStore, StoreFaults};
use crate::shared::transactions::{PAYMENTS, RECEIPTS};
use crate::whole::client::World;
use crate::whole::history::PartitionKey;
use crate::whole::workload::{PLACES, commons::COMMONS, tiers::ARCHIVE};
use committed::CommittedLog;
use highwater_broker::partition::Partition;
use highwater_core::config::ConfigMap;
use highwater_core::ids::TopicPartition;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::{Mutex, MutexGuard};
use highwater_protocol::Uuid;
use std::sync::Arc;
use stored::StoredLogs;

pub(crate) use node::{SimClock, open_store};

/// The topics that may be tiered from their creation on.
const TIERED_AT_FIRST: [&str; 10] = [
    "orders",
    "retained",
    "comes-and-goes",
    "expendable",
    "last-resort",
    PAYMENTS,
    RECEIPTS,
    PLACES,
    COMMONS,
    ARCHIVE,
];

/// The settings of a topic, as a client sends them.
pub(crate) type Settings = Vec<(&'static str, &'static str)>;

/// The store of a run.
#[derive(Debug)]
pub(crate) struct RunStore {
    /// The bucket, with its faults.
    pub(crate) model: SharedStore,
    pub(crate) clock: Arc<SimClock>,
    /// `highwater.tiering.read.memory.bytes`
    pub(crate) read_memory_bytes: u64,
    /// `highwater.tiering.block.bytes`
    pub(crate) block_bytes: u64,
    topics: SortedMap<&'static str, Settings>,
    committed: Mutex<SortedMap<PartitionKey, CommittedLog>>,
    stored: Mutex<StoredLogs>,
}

impl RunStore {
    /// Draws a store, and adds the settings that go with it to those of the nodes.
    pub(crate) fn draw(rng: &mut Rng, config: &mut ConfigMap) -> Self {
        for (name, values) in SMALL_STORE {
            config.insert(name.to_owned(), (*rng.pick(values)).to_owned());
        }
        let mut topics = SortedMap::new();
        for name in TIERED_AT_FIRST {
            // The operator may turn the others on later.
            if name == "last-resort" || rng.happens(800) {
                topics.insert(name, draw_tiering(rng));
            }
        }
        let size = |name: &str| config[name].parse().expect("a size is a number");
        let faults = StoreFaults::draw(rng);
        Self {
            model: Arc::new(Mutex::new(SimStore::new(rng.fork(), faults))),
            clock: Arc::new(SimClock::start()),
            read_memory_bytes: size("highwater.tiering.read.memory.bytes"),
            block_bytes: size("highwater.tiering.block.bytes"),
            topics,
            committed: Mutex::default(),
            stored: Mutex::default(),
        }
    }

    /// The settings that a new topic of this name gets beside its own.
    pub(crate) fn settings_of(&self, topic: &str) -> &[(&'static str, &'static str)] {
        self.topics.get(topic).map_or(&[], Vec::as_slice)
    }

    /// What was committed, by partition. A partition that may lose committed records is not among them.
    pub(crate) fn committed(&self) -> MutexGuard<'_, SortedMap<PartitionKey, CommittedLog>> {
        self.committed.lock()
    }

    /// What the newest pointers name.
    pub(crate) fn stored(&self) -> MutexGuard<'_, StoredLogs> {
        self.stored.lock()
    }

    /// The cluster is lost. Returns what it had committed.
    pub(crate) fn forget_cluster(&self) -> SortedMap<PartitionKey, CommittedLog> {
        *self.stored() = StoredLogs::of_restored_cluster();
        let mut logs = self.committed();
        std::mem::take(&mut *logs)
    }

    /// Copies what a replica has committed since anybody looked. The node's disk must not be frozen.
    pub(crate) fn learn(&self, world: &World, node: i32, partition: &Partition) {
        let key = key_of(partition.id());
        let mut history = world.history();
        if history.may_lose_records(key) {
            self.committed().remove(&key);
            return;
        }
        if history.damaged.contains(&(node, key)) {
            return;
        }
        let mut logs = self.committed();
        let log = logs.entry(key).or_default();
        // A broken cell is complained of elsewhere.
        let _ = partition.inspect(|replica, on_disk| log.learn(replica, on_disk));
        log.judge_new_batches(partition.topic(), key, &mut history);
    }
}

/// Settings that turn tiering on, and keep little on the disk.
pub(crate) fn draw_tiering(rng: &mut Rng) -> Settings {
    let mut settings = vec![("remote.storage.enable", "true"), ("remote.log.copy.disable", "false")];
    settings.extend(*rng.pick(&[
        [("local.retention.bytes", "1"), ("local.retention.ms", "-2")],
        [("local.retention.bytes", "1"), ("local.retention.ms", "-2")],
        [("local.retention.bytes", "2500"), ("local.retention.ms", "-2")],
        [("local.retention.bytes", "-2"), ("local.retention.ms", "400")],
    ]));
    settings
}

/// A partition's place in the history.
pub(crate) const fn key_of(id: TopicPartition) -> PartitionKey {
    (Uuid(id.topic_id.0), id.partition.0)
}
