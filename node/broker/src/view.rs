//! What a node knows now: who it is, the committed metadata, the settings that follow from them, and its partitions.
//!
//! Whoever needs no more of a node takes this, and not the node.

use crate::partition_table::PartitionTable;
use crate::runtime::clock::Clock;
use highwater_core::config::{BrokerConfig, ConfigMap, ShareGroupConfig, TopicConfig};
use highwater_core::ids::{BrokerEpoch, BrokerId, TopicId};
use highwater_core::metadata::{MetadataImage, PlanContext};
use highwater_core::sync::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::sync::watch;

/// Not registered yet. Nobody takes this epoch.
pub(crate) const UNREGISTERED: BrokerEpoch = BrokerEpoch(-1);

/// See the [module](self).
#[derive(Debug)]
pub struct View {
    id: BrokerId,
    fixed: ConfigMap,
    clock: Clock,
    image: RwLock<Arc<MetadataImage>>,
    broker_config: watch::Sender<Arc<BrokerConfig>>,
    partition_table: PartitionTable,
    epoch: AtomicI64,
}

impl View {
    /// A node that begins with these metadata, and whose file, environment and command line say `fixed`.
    pub fn new(id: BrokerId, fixed: ConfigMap, clock: Clock, image: Arc<MetadataImage>) -> Self {
        let broker_config = Arc::new(image.broker_config(id, &fixed));
        Self {
            id,
            fixed,
            clock,
            image: RwLock::new(image),
            broker_config: watch::Sender::new(broker_config),
            partition_table: PartitionTable::new(),
            epoch: AtomicI64::new(UNREGISTERED.0),
        }
    }

    /// The broker's id.
    pub const fn id(&self) -> BrokerId {
        self.id
    }

    /// What file, environment and command line say.
    pub const fn fixed(&self) -> &ConfigMap {
        &self.fixed
    }

    /// Whose defaults the controller's plans start from.
    pub(crate) const fn plan_context(&self) -> PlanContext<'_> {
        PlanContext { node: self.id, fixed: &self.fixed }
    }

    /// A topic's effective settings.
    pub(crate) fn topic_config(&self, image: &MetadataImage, topic: TopicId) -> Arc<TopicConfig> {
        Arc::new(image.topic_config(self.id, &self.fixed, topic))
    }

    /// A share group's effective settings.
    pub(crate) fn share_group_config(&self, group_id: &str) -> ShareGroupConfig {
        self.image().share_group_config(self.id, &self.fixed, group_id)
    }

    /// The node's clocks.
    pub const fn clock(&self) -> &Clock {
        &self.clock
    }

    /// The partitions of the node.
    pub const fn partition_table(&self) -> &PartitionTable {
        &self.partition_table
    }

    /// The committed metadata.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.read().clone()
    }

    /// Puts newer metadata in force.
    pub(crate) fn publish(&self, image: Arc<MetadataImage>) {
        let (before, next) = (self.image().offset(), image.offset());
        assert!(before <= next, "the metadata of offset {next} are published after those of {before}");
        let broker_config = image.broker_config(self.id, &self.fixed);
        self.broker_config.send_if_modified(|now| {
            let is_other = **now != broker_config;
            if is_other {
                *now = Arc::new(broker_config);
            }
            is_other
        });
        *self.image.write() = image;
    }

    /// The broker's effective settings.
    pub fn broker_config(&self) -> Arc<BrokerConfig> {
        self.broker_config.borrow().clone()
    }

    /// Tells when the broker's effective settings change.
    pub(crate) fn broker_config_changes(&self) -> watch::Receiver<Arc<BrokerConfig>> {
        self.broker_config.subscribe()
    }

    /// The epoch of this process's registration; −1, which nobody takes, before there is one.
    pub fn broker_epoch(&self) -> BrokerEpoch {
        BrokerEpoch(self.epoch.load(Ordering::Acquire))
    }

    /// The process is registered.
    pub(crate) fn registered(&self, epoch: BrokerEpoch) {
        self.epoch.store(epoch.0, Ordering::Release);
    }
}
