//! A node's current view of itself and the cluster: its id, the committed metadata, the settings derived from
//! that metadata, and its partitions.
//!
//! Components that need nothing else depend on [`NodeView`] instead of the entire node.

use crate::partition::{Partition, PartitionLocator};
use crate::partition_table::PartitionTable;
use crate::requests::readers::ReaderRegistry;
use crate::runtime::clock::Clock;
use highwater_core::config::{BrokerConfig, ConfigMap, ShareGroupConfig, TopicConfig};
use highwater_core::ids::{BrokerEpoch, BrokerId, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, PlanContext};
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::sync::watch;

/// The broker epoch of a process that has not registered yet. No node accepts this epoch.
pub(crate) const UNREGISTERED: BrokerEpoch = BrokerEpoch(-1);

/// A node's id and broker epoch, the committed metadata, the effective settings and the local partitions.
/// Shared by components that do not need the entire node.
#[derive(Debug)]
pub struct NodeView {
    id: BrokerId,
    static_config: ConfigMap,
    clock: Clock,
    image: RwLock<Arc<MetadataImage>>,
    broker_config: watch::Sender<Arc<BrokerConfig>>,
    partition_table: PartitionTable,
    readers: ReaderRegistry,
    epoch: AtomicI64,
}

impl NodeView {
    /// Creates the shared state of node `id` with the initial metadata `image`, no partitions and no broker
    /// epoch. `static_config` holds the settings from the configuration file, the environment and the command
    /// line.
    pub fn new(id: BrokerId, static_config: ConfigMap, clock: Clock, image: Arc<MetadataImage>) -> Self {
        let broker_config = Arc::new(image.broker_config(id, &static_config));
        Self {
            id,
            static_config,
            clock,
            image: RwLock::new(image),
            broker_config: watch::Sender::new(broker_config),
            partition_table: PartitionTable::new(),
            readers: ReaderRegistry::default(),
            epoch: AtomicI64::new(UNREGISTERED.0),
        }
    }

    /// Returns this node's id.
    pub const fn id(&self) -> BrokerId {
        self.id
    }

    /// Returns the connections that fetch from this node's partitions.
    pub(crate) const fn readers(&self) -> &ReaderRegistry {
        &self.readers
    }

    /// Returns the static settings, which come from the configuration file, the environment and the command
    /// line.
    pub const fn static_config(&self) -> &ConfigMap {
        &self.static_config
    }

    /// Returns this node's id and static settings. The controller takes its defaults from them when it turns a
    /// request into metadata records.
    pub(crate) const fn plan_context(&self) -> PlanContext<'_> {
        PlanContext { node: self.id, static_config: &self.static_config }
    }

    /// Returns a topic's effective settings according to `image`.
    pub(crate) fn topic_config(&self, image: &MetadataImage, topic: TopicId) -> Arc<TopicConfig> {
        Arc::new(image.topic_config(self.id, &self.static_config, topic))
    }

    /// Returns a share group's effective settings.
    pub(crate) fn share_group_config(&self, group_id: &str) -> ShareGroupConfig {
        self.image().share_group_config(self.id, &self.static_config, group_id)
    }

    /// Returns the node's monotonic and wall clock.
    pub const fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Returns the table of this node's partition replicas.
    pub const fn partition_table(&self) -> &PartitionTable {
        &self.partition_table
    }

    /// Returns the current image of the committed metadata.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.read().clone()
    }

    /// Makes `image` the current metadata, and notifies subscribers if the broker's effective settings have
    /// changed. Panics if `image` is older than the current image.
    pub(crate) fn publish(&self, image: Arc<MetadataImage>) {
        let (previous, next) = (self.image().offset(), image.offset());
        assert!(
            previous <= next,
            "the metadata image at offset {next} is published after the image at offset {previous}"
        );
        if !image.has_same_broker_settings(&self.image(), self.id) {
            self.publish_broker_config(image.broker_config(self.id, &self.static_config));
        }
        *self.image.write() = image;
    }

    fn publish_broker_config(&self, broker_config: BrokerConfig) {
        self.broker_config.send_if_modified(|current| {
            let has_changed = **current != broker_config;
            if has_changed {
                *current = Arc::new(broker_config);
            }
            has_changed
        });
    }

    /// Returns the broker's effective settings.
    pub fn broker_config(&self) -> Arc<BrokerConfig> {
        self.broker_config.borrow().clone()
    }

    /// Subscribes to changes of the broker's effective settings.
    pub(crate) fn broker_config_changes(&self) -> watch::Receiver<Arc<BrokerConfig>> {
        self.broker_config.subscribe()
    }

    /// Returns the broker epoch that the controller assigned to this process. Before the process has
    /// registered, returns -1, which no node accepts.
    pub fn broker_epoch(&self) -> BrokerEpoch {
        BrokerEpoch(self.epoch.load(Ordering::Acquire))
    }

    /// Stores the broker epoch that the controller assigned when this process registered.
    pub(crate) fn set_broker_epoch(&self, epoch: BrokerEpoch) {
        self.epoch.store(epoch.0, Ordering::Release);
    }
}

impl PartitionLocator for NodeView {
    fn node_id(&self) -> BrokerId {
        self.id
    }

    fn metadata(&self) -> Arc<MetadataImage> {
        self.image()
    }

    fn local_partition(&self, id: TopicPartition) -> Option<Arc<Partition>> {
        self.partition_table.get(id)
    }
}
