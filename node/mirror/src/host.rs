//! The interface through which mirrors access the node on which they run.

use crate::schemas::SchemaCopier;
use bytes::Bytes;
use highwater_core::config::ConfigMap;
use highwater_core::coordinator::group::MirroredGroupStatus;
use highwater_core::ids::{BrokerId, Offset, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, Record};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Now;
use highwater_mirror::copy::TargetLogs;
use highwater_mirror::message::{GroupCommitOutcome, GroupOffsets, OffsetWriteMode};
use highwater_mirror::readers::TopicReader;
use highwater_protocol::ErrorCode;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The services that a node provides to its mirrors. No method blocks.
pub trait MirrorHost: TargetLogs + Send + Sync {
    /// Returns this node's id.
    fn id(&self) -> BrokerId;

    /// Returns the node's static settings, from its configuration file, environment and command line.
    fn static_config(&self) -> &ConfigMap;

    /// Returns the current time of the node's monotonic and wall clocks.
    fn now(&self) -> Now;

    /// Generates a random id for a new topic.
    fn new_topic_id(&self) -> TopicId;

    /// Returns the image of the committed metadata.
    fn image(&self) -> Arc<MetadataImage>;

    /// Returns the id of the active controller, if this node knows one.
    fn active_controller(&self) -> Option<BrokerId>;

    /// Whether this node is the active controller and can plan metadata changes.
    fn is_active_controller(&self) -> bool;

    /// Calls `plan` with the newest metadata and submits the returned records, unless this node is not the
    /// active controller. Completes `done` once the records are committed and applied, and drops `done` if they
    /// may never be.
    fn submit(&self, plan: &mut dyn FnMut(&MetadataImage) -> Vec<Record>, done: oneshot::Sender<()>);

    /// Sends a message to the mirror service of another node. Delivery is not guaranteed. Returns false if the
    /// message could not even be sent.
    fn send(&self, to: BrokerId, message: Bytes) -> bool;

    /// Passes a group's offsets from the source to its coordinator on the target, and sends the outcome to
    /// `done`. Drops `done` or reports a failure if the coordinator is not on this node.
    fn copy_offsets(
        &self,
        offsets: GroupOffsets,
        mode: OffsetWriteMode,
        done: oneshot::Sender<GroupCommitOutcome>,
    );

    /// Queries one partition of `__consumer_offsets` for its groups' offsets in `topics`. The receiver yields a
    /// reply only if that coordinator is on this node.
    fn query_group_offsets(
        &self,
        coordinator: TopicPartition,
        topics: Arc<SortedMap<String, TopicId>>,
    ) -> oneshot::Receiver<Result<Vec<MirroredGroupStatus>, ErrorCode>>;

    /// Returns the log start offset of a partition that this node leads.
    fn log_start(&self, id: TopicPartition) -> Option<Offset>;

    /// Returns the clients that are fetching the named topics from this node.
    fn readers(&self, topics: &[String]) -> Vec<TopicReader>;

    /// Creates a copier from the schema registry at `url` into this cluster's registry.
    fn open_registry(&self, url: &str, settings: &ConfigMap) -> Result<Box<dyn SchemaCopier>, String>;
}
