//! Connects mirrors to this node. The mirror tasks live in the crate `highwater-mirror-link`; this module
//! implements the traits through which they access the node's logs, metadata, coordinators and peers.

mod share;

pub use highwater_mirror_link::schemas::{LocalRegistry, OpenRegistry, RegistryFuture, SchemaCopier};
pub use highwater_mirror_link::{MirrorService, OpenSource, SourceDial};

use crate::controller::ControllerCell;
use crate::controller::features::SHARE_VERSION;
use crate::partition::{ColdReader, Partition, PartitionShell};
use crate::peers::{FrameHandler, Peers};
use crate::requests::backlog::first_batch_from;
use crate::runtime::clock::Clock;
use crate::schemas::SchemaRegistryService;
use crate::share::ShareService;
use crate::storage::log::DataDir;
use crate::view::NodeView;
use bytes::Bytes;
use highwater_core::batch::BatchHeader;
use highwater_core::config::ConfigMap;
use highwater_core::coordinator::group::requests::{
    AttachOffsets, CopyOffsets, MirroredOffsets, RestoreOffsets,
};
use highwater_core::coordinator::group::{CopyOffsetsOutcome, MirroredGroupStatus};
use highwater_core::coordinator::internal_topics::OFFSETS;
use highwater_core::ids::{BrokerId, Offset, ProducerId, TopicId, TopicPartition};
use highwater_core::metadata::{CommittedMetadata, MetadataImage, Plan, Record};
use highwater_core::random::{self, SplitMix64};
use highwater_core::replica::{CopyPosition, CopyRequest};
use highwater_core::retention::RetentionLimits;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Now;
use highwater_core::transport::{Frame, FrameKind, PeerIdentity, TrafficClass};
use highwater_mirror::copy::TargetLogs;
use highwater_mirror::message::{GroupCommitOutcome, GroupOffsets, OffsetWriteMode};
use highwater_mirror::readers::TopicReader;
use highwater_mirror::restore_window::waiting_groups;
use highwater_mirror_link::MirrorHost;
use highwater_protocol::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use highwater_protocol::{ErrorCode, Uuid};
use highwater_tier::cold::{ColdFindResult, ColdReadGoal};
use parking_lot::Mutex;
use share::ShareOffsetCopier;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

/// The version of the frames in which the mirror tasks of this cluster's nodes exchange messages. The message
/// in a frame's payload has its own version.
const VERSION: u8 = 0;

/// The maximum number of open transactions that are reported to a mirror for one partition.
const OPEN_TRANSACTIONS_MAX: usize = 100;

/// This node's mirror service, which copies topics from other clusters. It also handles the mirror frames from
/// other nodes of this cluster.
#[derive(Debug)]
pub(crate) struct NodeMirrors(pub(crate) Arc<MirrorService>);

/// The components of this node that mirror tasks use. Components that own the data directory are referenced
/// weakly, because the tasks may briefly outlive the node.
pub(crate) struct BrokerMirrorHost {
    id: BrokerId,
    static_config: ConfigMap,
    clock: Clock,
    view: Weak<NodeView>,
    controller: Weak<ControllerCell>,
    peers: Weak<Peers>,
    data_dir: Weak<DataDir>,
    shares: Weak<ShareService>,
    schemas: Weak<SchemaRegistryService>,
    cold: Weak<ColdReader>,
    open_registry: Option<OpenRegistry>,
    random: Mutex<SplitMix64>,
}

impl NodeMirrors {
    pub(crate) fn new(
        host: BrokerMirrorHost,
        peers: &Peers,
        open_source: Option<OpenSource>,
        seed: u64,
    ) -> Arc<Self> {
        let mirrors = Arc::new(Self(MirrorService::new(Box::new(host), open_source, seed)));
        peers.register_handler(FrameKind::Mirror, Arc::<Self>::downgrade(&mirrors));
        mirrors
    }

    /// Refreshes the mirror tasks after `committed` was applied to the metadata image `before`. Does nothing in
    /// a cluster without mirrors. Also does nothing if all records are `Record::Pointer`, which only locate a
    /// partition's data in the object store.
    pub(crate) fn metadata_applied(&self, before: &MetadataImage, committed: &CommittedMetadata) {
        let has_mirrors = !before.mirrors().is_empty() || !committed.image.mirrors().is_empty();
        if has_mirrors && committed.records.iter().any(|record| !matches!(record, Record::Pointer { .. })) {
            self.0.refresh();
        }
    }
}

impl FrameHandler for NodeMirrors {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        let message = frame.payload.first().filter(|_| frame.version == VERSION);
        self.0.handle_peer_message(from.id, message.map_or(&[], |message| message));
    }
}

impl BrokerMirrorHost {
    pub(crate) fn new(
        view: &Arc<NodeView>,
        controller: &Arc<ControllerCell>,
        shell: &PartitionShell,
        data_dir: &Arc<DataDir>,
        shares: &Arc<ShareService>,
        (schemas, open_registry): (&Arc<SchemaRegistryService>, Option<OpenRegistry>),
        seed: u64,
    ) -> Self {
        Self {
            id: view.id(),
            static_config: view.static_config().clone(),
            clock: view.clock().clone(),
            view: Arc::downgrade(view),
            controller: Arc::downgrade(controller),
            peers: Arc::downgrade(&shell.peers),
            cold: Arc::downgrade(&shell.cold),
            data_dir: Arc::downgrade(data_dir),
            shares: Arc::downgrade(shares),
            schemas: Arc::downgrade(schemas),
            open_registry,
            // Mix the seed, because the node generates its own ids from the same seed.
            random: Mutex::new(SplitMix64::new(random::mix(seed).rotate_left(17))),
        }
    }

    fn partition(&self, id: TopicPartition) -> Option<Arc<Partition>> {
        self.view.upgrade()?.partition_table().get(id)
    }

    fn copy_share_offsets(
        &self,
        image: Arc<MetadataImage>,
        coordinator: &Arc<Partition>,
        offsets: GroupOffsets,
        mode: OffsetWriteMode,
        done: oneshot::Sender<GroupCommitOutcome>,
    ) {
        let are_share_groups_enabled = image.feature_level(SHARE_VERSION) > 0;
        let copier = ShareOffsetCopier {
            coordinator: Arc::downgrade(coordinator),
            shares: self.shares.clone(),
            image,
        };
        tokio::spawn(async move {
            let outcome = if are_share_groups_enabled {
                copier.copy(offsets, mode).await
            } else {
                Err(ErrorCode::UnsupportedVersion)
            };
            // The controller may have stopped waiting.
            let _ = done.send(outcome.unwrap_or_else(|code| GroupCommitOutcome::Failed(code.code())));
        });
    }
}

impl TargetLogs for BrokerMirrorHost {
    fn position(&self, id: TopicPartition) -> Option<CopyPosition> {
        self.partition(id)?.inspect(|replica, _| replica.copy_position()).ok()?
    }

    fn apply(&self, id: TopicPartition, request: CopyRequest) {
        if let Some(partition) = self.partition(id) {
            partition.apply_copy_request(request);
        }
    }

    fn batch_from(&self, id: TopicPartition, offset: Offset) -> Option<BatchHeader> {
        first_batch_from(&*self.partition(id)?, offset)
    }

    fn cold_batch_from(&self, id: TopicPartition, offset: Offset) -> Option<BatchHeader> {
        let log = self.partition(id)?.cold_log().ok()??;
        match self
            .cold
            .upgrade()?
            .with_reads(|reads, now| reads.find(now, &log, ColdReadGoal::Offset(offset)))
        {
            Ok(ColdFindResult::Batch(bytes)) => BatchHeader::parse(&bytes).ok(),
            _ => None,
        }
    }

    fn open_transactions(&self, id: TopicPartition) -> Vec<(ProducerId, Offset)> {
        let open = self.partition(id).and_then(|partition| {
            let open = partition.inspect(|replica, _| {
                Vec::from_iter(
                    replica
                        .producers()
                        .iter()
                        .filter_map(|(id, producer)| Some((id, producer.open_transaction?))),
                )
            });
            open.ok()
        });
        let mut open = open.unwrap_or_default();
        open.sort_unstable_by_key(|(_, first_offset)| *first_offset);
        open.truncate(OPEN_TRANSACTIONS_MAX);
        open
    }

    fn retention_log_start(&self, id: TopicPartition, limits: RetentionLimits) -> Option<Offset> {
        let now = self.clock.now().wall;
        self.partition(id)?
            .inspect(|replica, log| log.log_start_within(limits, replica.high_watermark(), now))
            .ok()?
    }

    fn has_free_space(&self, id: TopicPartition) -> bool {
        self.partition(id).is_some_and(|partition| partition.has_free_space())
    }

    fn write_delay(&self, bytes: usize) -> Duration {
        self.data_dir
            .upgrade()
            .map_or(Duration::ZERO, |dir| dir.context().writeback.throttle_time(bytes as u64))
    }
}

impl MirrorHost for BrokerMirrorHost {
    fn id(&self) -> BrokerId {
        self.id
    }

    fn static_config(&self) -> &ConfigMap {
        &self.static_config
    }

    fn now(&self) -> Now {
        self.clock.now()
    }

    fn new_topic_id(&self) -> TopicId {
        let mut random = self.random.lock();
        TopicId(crate::runtime::uuid([random.next_u64(), random.next_u64()]))
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.view.upgrade().map(|view| view.image()).unwrap_or_default()
    }

    fn active_controller(&self) -> Option<BrokerId> {
        self.controller.upgrade()?.active_controller()
    }

    fn is_active_controller(&self) -> bool {
        self.controller.upgrade().is_some_and(|controller| controller.is_active())
    }

    fn submit(&self, plan: &mut dyn FnMut(&MetadataImage) -> Vec<Record>, done: oneshot::Sender<()>) {
        let Some(controller) = self.controller.upgrade() else { return };
        controller.submit(
            |controller| Plan { records: plan(controller.latest()), response: () },
            move |committed| {
                if committed.is_ok() {
                    // The command may have stopped waiting.
                    let _ = done.send(());
                }
            },
        );
    }

    fn send(&self, to: BrokerId, message: Bytes) -> bool {
        let frame = Frame::with_payload(FrameKind::Mirror, VERSION, Vec::new(), vec![message]);
        self.peers.upgrade().is_some_and(|peers| peers.send(to, TrafficClass::Bulk, frame).is_ok())
    }

    fn copy_offsets(
        &self,
        offsets: GroupOffsets,
        mode: OffsetWriteMode,
        done: oneshot::Sender<GroupCommitOutcome>,
    ) {
        let image = self.image();
        let Some(partition) =
            OFFSETS.partition_for_key(&image, &offsets.group).and_then(|id| self.partition(id))
        else {
            return;
        };
        if offsets.is_share {
            return self.copy_share_offsets(image, &partition, offsets, mode, done);
        }
        let send_outcome = move |result: Result<CopyOffsetsOutcome, ErrorCode>| {
            // The controller may have stopped waiting.
            let _ = done.send(match result {
                Ok(CopyOffsetsOutcome::Accepted) => GroupCommitOutcome::Committed,
                Ok(CopyOffsetsOutcome::ActiveInTarget) => GroupCommitOutcome::ActiveInTarget,
                Err(code) => GroupCommitOutcome::Failed(code.code()),
            });
        };
        match commit_request(&image, offsets) {
            Ok(request) if mode == OffsetWriteMode::Attach => {
                partition.request_coordinator(AttachOffsets(request), send_outcome);
            }
            Ok(request) if mode == OffsetWriteMode::Restore => {
                partition.request_coordinator(RestoreOffsets(request), send_outcome);
            }
            Ok(request) => partition.request_coordinator(CopyOffsets(request), send_outcome),
            Err(code) => send_outcome(Err(code)),
        }
    }

    fn query_group_offsets(
        &self,
        coordinator: TopicPartition,
        topics: Arc<SortedMap<String, TopicId>>,
    ) -> oneshot::Receiver<Result<Vec<MirroredGroupStatus>, ErrorCode>> {
        let (done, result) = oneshot::channel();
        let Some(partition) = self.partition(coordinator) else { return result };
        let (sender, receiver) = oneshot::channel();
        let image = self.image();
        let copies = topics.iter().filter(|(_, id)| image.mirrors().role_of(**id).is_some());
        let request = MirroredOffsets(
            topics.clone(),
            copies.map(|(name, _)| name.clone()).collect(),
            waiting_groups(&image, &topics),
        );
        partition.request_coordinator(request, |groups| drop(sender.send(groups)));
        let copier =
            ShareOffsetCopier { coordinator: Arc::downgrade(&partition), shares: self.shares.clone(), image };
        tokio::spawn(async move {
            let groups = async {
                copier
                    .fill_start_offsets(receiver.await.map_err(|_| ErrorCode::NotCoordinator)??, &topics)
                    .await
            };
            // The controller may have stopped waiting.
            let _ = done.send(groups.await);
        });
        result
    }

    fn log_start(&self, id: TopicPartition) -> Option<Offset> {
        self.partition(id)?.inspect(|replica, _| replica.leader_log_start()).ok()?
    }

    fn readers(&self, topics: &[String]) -> Vec<TopicReader> {
        let Some(view) = self.view.upgrade() else { return Vec::new() };
        view.readers().readers_of(&view.image(), self.clock.mono(), topics)
    }

    fn open_registry(&self, url: &str, settings: &ConfigMap) -> Result<Box<dyn SchemaCopier>, String> {
        let open = self.open_registry.ok_or("this node cannot connect to other registries")?;
        let schemas = self.schemas.clone();
        let local_registry: LocalRegistry = Arc::new(move |method, target, body| {
            Box::pin(SchemaRegistryService::call_as_node(schemas.upgrade(), method, target, body))
        });
        open(url, settings, local_registry)
    }
}

fn commit_request(image: &MetadataImage, offsets: GroupOffsets) -> Result<OffsetCommitRequest, ErrorCode> {
    let mut request = OffsetCommitRequest { group_id: offsets.group, ..OffsetCommitRequest::default() };
    for (topic_partition, offset, metadata) in offsets.offsets {
        let topic = image.topic_by_id(topic_partition.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let (topic_id, name) = (Uuid(topic.id.0), &topic.name);
        let partition = OffsetCommitRequestPartition {
            partition_index: topic_partition.partition.0,
            committed_offset: offset.0,
            committed_metadata: Some(metadata),
            ..OffsetCommitRequestPartition::default()
        };
        match request.topics.last_mut().filter(|last| last.topic_id == topic_id) {
            Some(last) => last.partitions.push(partition),
            None => {
                request.topics.push(OffsetCommitRequestTopic {
                    name: name.to_string(),
                    topic_id,
                    partitions: vec![partition],
                });
            }
        }
    }
    Ok(request)
}
