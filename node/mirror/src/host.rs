//! What mirrors need of their node.

use crate::schemas::SchemaCopier;
use bytes::Bytes;
use highwater_core::config::ConfigMap;
use highwater_core::coordinator::group::HeldGroup;
use highwater_core::ids::{BrokerId, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, Record};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Now;
use highwater_mirror::copy::Logs;
use highwater_mirror::message::{GroupOffsets, GroupOutcome};
use highwater_protocol::ErrorCode;
use std::sync::Arc;
use tokio::sync::oneshot;

/// A node, as its mirrors see it. Nothing here waits.
pub trait Host: Logs + Send + Sync {
    /// The node's id.
    fn id(&self) -> BrokerId;

    /// What its file, environment and command line say.
    fn fixed(&self) -> &ConfigMap;

    /// Its clocks.
    fn now(&self) -> Now;

    /// A fresh random id.
    fn new_topic_id(&self) -> TopicId;

    /// The committed metadata.
    fn image(&self) -> Arc<MetadataImage>;

    /// The active controller, as far as this node knows.
    fn active_controller(&self) -> Option<BrokerId>;

    /// Whether this node is the active controller, and can plan.
    fn is_active_controller(&self) -> bool;

    /// Calls `plan` with the newest metadata, unless this node does not plan. `done` is told once the records are committed and
    /// carried out, and is dropped if they may never be.
    fn submit(&self, plan: &mut dyn FnMut(&MetadataImage) -> Vec<Record>, done: oneshot::Sender<()>);

    /// Sends a message to the mirrors of another node. It may get lost. False if it has not even left.
    fn send(&self, to: BrokerId, message: Bytes) -> bool;

    /// Hands a group's offsets to its coordinator, if that lives here. With `attaches` they replace the group's own.
    fn copy_offsets(&self, offsets: GroupOffsets, attaches: bool, done: oneshot::Sender<GroupOutcome>);

    /// Asks one partition of `__consumer_offsets` what its groups have in these topics. No answer comes unless it lives here.
    fn held_offsets(
        &self,
        coordinator: TopicPartition,
        topics: Arc<SortedMap<String, TopicId>>,
    ) -> oneshot::Receiver<Result<Vec<HeldGroup>, ErrorCode>>;

    /// A copier from the schema registry at `url` into this cluster's.
    fn open_registry(&self, url: &str, settings: &ConfigMap) -> Result<Box<dyn SchemaCopier>, String>;
}
