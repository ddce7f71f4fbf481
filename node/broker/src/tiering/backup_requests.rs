//! Runs on-demand backups: for an operator's command, before a node stops, and before a topic is deleted or its
//! retention is reduced.
//!
//! ```text
//!  broker ── BackUp ──▶ controller ── Upload ──▶ each broker ── Uploaded ──▶ controller: writes the metadata ── BackedUp ──▶
//! ```
//!
//! Frames can be lost, so the requester repeats its request until the peer replies that the work is done.

use super::audits::{AuditResults, StoreAuditor, partition_name};
use super::settings_queue::SettingsQueue;
use super::store_maintenance::StoreMaintenance;
use super::tasks::StoreTasks;
use super::{backups, is_uploaded, leasing};
use crate::partition::Partition;
use crate::peers::{FrameHandler, Peers};
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use highwater_core::ids::{BrokerId, Offset, TopicId, TopicPartition};
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::random::SplitMix64;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::{ManifestPointer, ObjectId};
use highwater_core::time::Instant;
use highwater_core::transport::{Frame, FrameKind, PeerIdentity, TrafficClass};
use highwater_tier::control::{BackupControlReply, BackupGaps, BackupRequest};
use highwater_tier::garbage::{PartitionAudit, find_predecessor};
use highwater_tier::names::ObjectKind;
use highwater_tier::upload::{FinalUpload, RepairRequest, UploadRequest, UploadShortfall, UploaderSettings};
use parking_lot::Mutex;
use postcard::{DeserializerError, UnexpectedEnd};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

const VERSION: u8 = 0;

/// How often a node repeats a backup or upload request to a peer while it waits for completion.
const RESEND_INTERVAL: Duration = Duration::from_millis(25);

/// How often a backup checks whether a partition that needs a repair has a leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The time after which the controller stops waiting for the brokers' uploads in an on-demand backup or repair.
/// A backup thus ends even if the operator's command has exited.
const BACKUP_TIME_MAX: Duration = Duration::from_secs(600);

/// The longest time for which a topic deletion or a reduction of retention waits for a backup. It is half of the
/// time after which a broker resends a request that it forwarded to the controller.
const DELETION_WAIT_MAX: Duration = Duration::from_secs(5);

/// The maximum number of on-demand backups, and separately of uploads, whose progress a node tracks. The oldest
/// is evicted first, and a repeated request for it starts it again.
const TRACKED_REQUESTS_MAX: usize = 32;

/// The maximum number of incompletely uploaded partitions that a broker lists in its report.
const SHORTFALLS_MAX: usize = 100;

/// How long a stopping node tries to release its lease on the object store.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(1);

const SHORTFALL_WARNING: &str = "the backup lacks the records after open transactions or damaged records";

/// The active controller's command to all brokers to upload the partitions that they lead.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct UploadCommand {
    id: u64,
    /// The topics to upload. Empty means all topics.
    topics: Vec<TopicId>,
    /// The manifests (objects that list a partition's uploaded data) that are lost or refer to a lost object,
    /// and must be replaced. The flag is `true` if the partition may abandon the records that are no longer on
    /// its disk.
    broken_manifests: Vec<(TopicPartition, ObjectId, bool)>,
    /// Whether each partition must replace its manifest and upload its records again, even if the manifest is
    /// intact.
    is_full_upload: bool,
    /// The offsets of the missing chunks, for those of `broken_manifests` that have lost nothing else. They follow the
    /// message, where older releases ignore them and upload the entire log.
    #[serde(skip)]
    missing_offsets: Vec<(TopicPartition, Vec<Range<Offset>>)>,
    /// Follows `missing_offsets`. Older releases ignore it, and upload without blocking writes.
    #[serde(skip)]
    deletion: PendingDeletion,
    /// The intact manifests that precede abandoned ones. Follows `deletion`, and older releases ignore it.
    #[serde(skip)]
    predecessors: Vec<(TopicPartition, ManifestPointer)>,
}

/// The topics that are deleted after a backup, and must therefore accept no more records.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct PendingDeletion {
    topics: Vec<TopicId>,
    backup_time_limit: Duration,
}

/// A change that deletes records, and is therefore preceded by a backup.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DestructiveChange {
    TopicDeletion,
    RetentionReduction,
}

impl UploadCommand {
    /// Adds the registry's topic to a selection of topics, because their latest records may use new schemas. A full upload
    /// replaces the objects of all selected topics, so its selection stays as the operator gave it.
    fn add_schemas(&mut self, image: &MetadataImage) {
        let is_omitted = !self.topics.is_empty() && !self.topics.contains(&SCHEMAS_TOPIC_ID);
        if is_omitted && !self.is_full_upload && image.topic_by_id(SCHEMAS_TOPIC_ID).is_some() {
            self.topics.push(SCHEMAS_TOPIC_ID);
        }
    }

    fn add_repairs(&mut self, audits: &AuditResults, request: &BackupRequest) {
        for audit in audits.broken() {
            let manifest = audit.pointer.manifest.expect("only a pointer with records can lose objects");
            let kind = audit.lost[0].name.kind;
            self.broken_manifests.push((
                audit.partition,
                manifest,
                request.abandon_lost && kind == ObjectKind::Manifest,
            ));
            if kind == ObjectKind::Chunk {
                let runs = audit.lost.chunk_by(|a, b| a.offsets.end == b.offsets.start);
                let offsets = runs.map(|run| run[0].offsets.start..run[run.len() - 1].offsets.end);
                self.missing_offsets.push((audit.partition, offsets.collect()));
            }
        }
    }

    fn repairs(&self) -> SortedMap<TopicPartition, RepairRequest> {
        let mut repairs = SortedMap::new();
        for &(partition, manifest, accepts_loss) in &self.broken_manifests {
            let predecessor = self.predecessors.iter().find(|(id, _)| *id == partition);
            repairs.insert(
                partition,
                if let Some((_, predecessor)) = predecessor {
                    RepairRequest::RebuildManifest { lost: manifest, predecessor: Box::new(*predecessor) }
                } else if accepts_loss {
                    RepairRequest::AbandonManifest(manifest)
                } else {
                    RepairRequest::Everything
                },
            );
        }
        for (partition, offsets) in &self.missing_offsets {
            repairs.insert(*partition, RepairRequest::Offsets(offsets.clone()));
        }
        repairs
    }
}

/// A message between the active controller and another node about an on-demand backup. For such a backup, the
/// controller tells brokers to upload their partitions' records to the object store (`Upload`), and polls them
/// until they finish. Each `u64` is the id of the backup or upload, which matches a reply to its request.
#[derive(Debug, Serialize, Deserialize)]
enum BackupMessage {
    Upload(UploadCommand),
    /// The controller's query to a broker whether the upload with this id, which the broker has already
    /// started, is complete.
    QueryUpload(u64),
    /// A broker's reply about the upload with this id: `None` while it is in progress, and otherwise the
    /// incompletely uploaded partitions.
    UploadStatus(u64, Option<PartitionShortfalls>),
    /// A stopping node's request to the active controller to start, or report on, the backup with this id.
    BackUp(u64),
    /// The controller's reply that the backup with this id is written. The flag is `true` if the backup
    /// contains all records.
    BackedUp(u64, bool),
}

impl BackupMessage {
    fn encode(&self) -> Vec<u8> {
        let bytes = match self {
            Self::Upload(upload) => {
                postcard::to_vec(&(self, &upload.missing_offsets, &upload.deletion, &upload.predecessors))
            }
            _ => postcard::to_vec(self),
        };
        bytes.expect("postcard can encode every backup message")
    }

    fn decode(bytes: &[u8]) -> Result<Self, DeserializerError<UnexpectedEnd, Infallible>> {
        let (mut message, rest) = postcard::take_from_bytes(bytes)?;
        if let Self::Upload(upload) = &mut message
            && !rest.is_empty()
        {
            let (missing_offsets, mut rest) = postcard::take_from_bytes(rest)?;
            upload.missing_offsets = missing_offsets;
            if !rest.is_empty() {
                (upload.deletion, rest) = postcard::take_from_bytes(rest)?;
            }
            if !rest.is_empty() {
                upload.predecessors = postcard::from_bytes(rest)?;
            }
        }
        Ok(message)
    }
}

/// The progress of one on-demand backup on the active controller.
#[derive(Debug)]
struct BackupJob {
    reply: BackupControlReply,
    /// The id of the upload for which the job waits.
    upload_id: Option<u64>,
    /// The brokers that have started their upload for this backup. The value is `None` until the broker has
    /// finished, and then lists the partitions that it uploaded incompletely.
    brokers: SortedMap<BrokerId, Option<PartitionShortfalls>>,
}

/// The partitions that an upload left incomplete, each with the reason.
type PartitionShortfalls = Vec<(TopicPartition, UploadShortfall)>;

/// The progress of one `UploadCommand` on a broker.
#[derive(Debug, Default)]
struct UploadProgress {
    /// The partitions whose upload request has not completed yet.
    pending: Vec<(Weak<Partition>, UploadRequest)>,
    /// The partitions whose writes are blocked, and whose final upload has not been requested yet.
    draining: Vec<(Weak<Partition>, FinalUpload)>,
    shortfalls: PartitionShortfalls,
}

impl UploadProgress {
    fn request_due_final_uploads(&mut self) {
        self.draining.retain(|(weak, upload)| {
            let Some(partition) = weak.upgrade() else { return false };
            let is_due = partition.is_final_upload_due(upload);
            if is_due {
                self.pending.extend(partition.request_upload(None).map(|request| (weak.clone(), request)));
            }
            !is_due
        });
    }
}

/// Coordinates on-demand backups. The active controller commands all brokers to upload, and then backs up the
/// metadata. Each broker runs the uploads for the partitions that it leads.
#[derive(Debug)]
pub(crate) struct BackupRequests {
    pub(super) maintenance: StoreMaintenance,
    weak_self: Weak<Self>,
    peers: Arc<Peers>,
    tasks: Arc<StoreTasks>,
    runtime: tokio::runtime::Handle,
    random: Mutex<SplitMix64>,
    jobs: Mutex<VecDeque<(u64, BackupJob)>>,
    uploads: Mutex<VecDeque<(u64, UploadProgress)>>,
    /// The id of the last backup that the controller reported to this node as written, and whether that backup
    /// contains all records.
    last_completed: Mutex<Option<(u64, bool)>>,
    pub(super) auditor: StoreAuditor,
    pub(super) status_lock: tokio::sync::Mutex<()>,
    pub(crate) settings_queue: SettingsQueue,
}

/// Appends an entry, and evicts the oldest one if there are already `TRACKED_REQUESTS_MAX`.
fn push_bounded<T>(entries: &mut VecDeque<(u64, T)>, id: u64, value: T) {
    if entries.len() == TRACKED_REQUESTS_MAX {
        entries.pop_front();
    }
    entries.push_back((id, value));
}

impl BackupRequests {
    pub(crate) fn new(
        maintenance: StoreMaintenance,
        peers: Arc<Peers>,
        tasks: Arc<StoreTasks>,
        seed: u64,
    ) -> Arc<Self> {
        let requests = Arc::new_cyclic(|weak_self| Self {
            maintenance,
            weak_self: weak_self.clone(),
            peers,
            tasks,
            runtime: tokio::runtime::Handle::current(),
            random: Mutex::new(SplitMix64::new(seed)),
            jobs: Mutex::default(),
            uploads: Mutex::default(),
            last_completed: Mutex::default(),
            auditor: StoreAuditor::default(),
            status_lock: tokio::sync::Mutex::default(),
            settings_queue: SettingsQueue::default(),
        });
        requests.peers.register_handler(FrameKind::Backup, Arc::<Self>::downgrade(&requests));
        requests
    }

    pub(super) fn next_id(&self) -> u64 {
        self.random.lock().next_u64()
    }

    /// Starts the node's object store maintenance tasks, unless the program that runs this node has no support
    /// for object stores.
    pub(crate) fn start(self: &Arc<Self>) {
        if self.maintenance.bucket.can_open() {
            self.tasks.add(self.maintenance.clone().start(self.clone(), [self.next_id(), self.next_id()]));
        }
    }

    /// Whether a backup can succeed soon. The cluster's feature level must support the store's lease, this
    /// cluster must own the store and must not have lost the lease, and the store must not be failing.
    /// Otherwise callers do not wait for a backup.
    fn can_back_up(&self) -> bool {
        self.maintenance.view.image().supports_store_lease() && self.maintenance.bucket.is_usable()
    }

    /// Requests an up-to-date backup from the active controller before this node stops, and waits for at most
    /// `highwater.tiering.stop.timeout.ms`. Logs a warning if the backup may be incomplete.
    pub(crate) async fn back_up_before_stop(&self) {
        let StoreMaintenance { view, controller, bucket, .. } = &self.maintenance;
        let (clock, timeout) = (view.clock().steady(), view.broker_config().tiering.stop_timeout);
        if !bucket.is_configured() || timeout.is_zero() {
            return;
        }
        let (request_id, deadline) = (self.next_id(), clock.mono() + timeout);
        while self.can_back_up() && clock.mono() < deadline {
            let Some(active) = controller.active_controller() else { break };
            self.send(active, BackupMessage::BackUp(request_id));
            let written = self.last_completed.lock().filter(|(completed_id, _)| *completed_id == request_id);
            match written {
                Some((_, true)) => return tracing::info!("the backup is current"),
                Some((_, false)) => {
                    return tracing::warn!("the node is stopping, and {SHORTFALL_WARNING}");
                }
                None => {}
            }
            clock.sleep(RESEND_INTERVAL).await;
        }
        tracing::warn!(
            "the node is stopping, and the backup may lack the latest changes. To be sure, run `highwater backup now` before a \
             stop; increase highwater.tiering.stop.timeout.ms to allow more time"
        );
    }

    /// Releases this node's lease on the object store, if it holds one, so that the next controller need not
    /// wait for its expiry. Waits for at most `RELEASE_TIME_MAX`. This is the last step of a shutdown, after
    /// the node's store tasks have ended.
    pub(crate) async fn release_lease(&self) {
        let clock = self.maintenance.clock().steady();
        clock.before(Some(clock.mono() + RELEASE_TIME_MAX), leasing::release(&self.maintenance)).await;
    }

    /// Whether a store is configured, and the cluster's feature level supports the store's lease.
    pub(crate) fn is_supported(&self) -> bool {
        let view = &self.maintenance.view;
        view.broker_config().tiering.store.is_some() && view.image().supports_store_lease()
    }

    /// Returns the ids of those `topics` that are configured to upload their records to the object store.
    /// Returns none unless on-demand backups [are supported](Self::is_supported).
    pub(crate) fn filter_backed_up(&self, topics: &[&Arc<Topic>]) -> Vec<TopicId> {
        let image = self.maintenance.view.image();
        if !self.is_supported() {
            return Vec::new();
        }
        topics.iter().map(|topic| topic.id).filter(|id| self.is_upload_enabled(&image, *id)).collect()
    }

    fn is_upload_enabled(&self, image: &MetadataImage, id: TopicId) -> bool {
        let view = &self.maintenance.view;
        let is_internal = image.topic_by_id(id).is_some_and(|topic| topic.is_internal());
        UploaderSettings::new(&view.topic_config(image, id), is_internal, &view.broker_config().tiering)
            .is_upload_enabled
    }

    /// Brings the backup of `topics` up to date before `change` deletes records, and logs a warning if that fails.
    /// Waits for at most `time_limit`, the stop timeout or `DELETION_WAIT_MAX`, whichever is shortest. The
    /// upload of the records may use half of that time, and the metadata backup the rest.
    pub(crate) async fn back_up_before(
        &self,
        change: DestructiveChange,
        topics: Vec<TopicId>,
        time_limit: Option<Duration>,
    ) {
        let clock = self.maintenance.clock().steady();
        let limit = self.maintenance.view.broker_config().tiering.stop_timeout.min(DELETION_WAIT_MAX);
        let timeout =
            if self.can_back_up() { time_limit.unwrap_or(limit).min(limit) } else { Duration::ZERO };
        let mut upload = UploadCommand { id: self.next_id(), topics, ..UploadCommand::default() };
        let action = match change {
            DestructiveChange::TopicDeletion => {
                upload.deletion =
                    PendingDeletion { topics: upload.topics.clone(), backup_time_limit: timeout };
                "deleting topics"
            }
            DestructiveChange::RetentionReduction => "reducing the retention of topics",
        };
        upload.add_schemas(&self.maintenance.view.image());
        self.register_job(upload.id);
        let started_at = clock.mono();
        let shortfalls = self.upload_on_all_brokers(upload.id, &upload, started_at + timeout / 2).await;
        let is_written =
            clock.before(Some(started_at + timeout), backups::write_now(&self.maintenance)).await;
        match shortfalls.filter(|_| is_written == Some(true)) {
            None => tracing::warn!("{action} whose latest records may not be in the backup"),
            Some(shortfalls) if shortfalls.is_empty() => {}
            Some(_) => tracing::warn!("{action}, although {SHORTFALL_WARNING}"),
        }
    }

    /// Returns the progress of the backup for `request`. The first call for a request starts the backup.
    pub(super) fn poll_backup(&self, request: BackupRequest) -> BackupControlReply {
        if let Some(reply) = self.with_job(request.id, |job| job.reply.clone()) {
            return reply;
        }
        let (request_id, this) =
            (request.id, self.weak_self.upgrade().expect("the caller holds a strong reference"));
        if self.register_job(request_id) {
            self.tasks.add([self.runtime.spawn(async move { this.run_backup(request).await })]);
        }
        BackupControlReply::InProgress("the backup begins".to_owned())
    }

    /// Registers a backup job with this id, unless it exists. Returns whether the job is new.
    fn register_job(&self, id: u64) -> bool {
        let mut jobs = self.jobs.lock();
        let is_new = jobs.iter().all(|(job_id, _)| *job_id != id);
        if is_new {
            let reply = BackupControlReply::InProgress("the store is checked for lost objects".to_owned());
            push_bounded(&mut jobs, id, BackupJob { reply, upload_id: None, brokers: SortedMap::new() });
        }
        is_new
    }

    fn with_job<T>(&self, id: u64, work: impl FnOnce(&mut BackupJob) -> T) -> Option<T> {
        self.jobs.lock().iter_mut().find(|(job_id, _)| *job_id == id).map(|(_, job)| work(job))
    }

    async fn run_backup(&self, request: BackupRequest) {
        match self.back_up(&request).await {
            Some(gaps) => {
                self.with_job(request.id, |job| job.reply = BackupControlReply::BackedUp(gaps));
            }
            None => {
                // After a delay, forget the failed job, so that the next repeated request starts it again.
                self.maintenance.clock().steady().sleep(8 * RESEND_INTERVAL).await;
                self.jobs.lock().retain(|(job_id, _)| *job_id != request.id);
            }
        }
    }

    /// Runs one backup: audits the store for lost objects if requested, commands all brokers to upload, and
    /// writes the metadata. Returns what the backup lacks. Returns `None` if this cluster may not write to the
    /// store, the store fails, the uploads time out, a repair must be repeated, or this node is no longer the active controller.
    async fn back_up(&self, request: &BackupRequest) -> Option<BackupGaps> {
        let deadline = self.maintenance.clock().steady().mono() + BACKUP_TIME_MAX;
        let image = self.maintenance.view.image();
        self.maintenance.bucket.generation()?;
        let topics = Vec::from_iter(request.topics.iter().filter_map(|name| Some(image.topic(name)?.id)));
        let is_selected = |id: TopicPartition| {
            request.audit && (request.topics.is_empty() || topics.contains(&id.topic_id))
        };
        let mut audits = AuditResults::default();
        self.auditor.audit(&self.maintenance, is_selected, &mut audits).await?;
        let mut upload = UploadCommand {
            // Brokers ignore an id that they know, and a failed request is repeated under its id.
            id: self.next_id(),
            topics: topics.clone(),
            is_full_upload: request.reupload_all,
            ..UploadCommand::default()
        };
        upload.add_schemas(&image);
        upload.add_repairs(&audits, request);
        self.add_predecessors(&mut upload, &audits).await?;
        let shortfalls = self.upload_on_all_brokers(request.id, &upload, deadline).await?;
        backups::await_pointers(&self.maintenance).await?;
        // Only the store shows whether a repair has succeeded, and whether the uploads have found damage.
        self.auditor.audit(&self.maintenance, is_selected, &mut audits).await?;
        let is_unrepaired = |audit: &PartitionAudit| {
            let versions = audit.oldest_chunk_version.zip(image.pointer(audit.partition));
            let has_old_chunk = versions.is_some_and(|(oldest, before)| oldest <= before.version);
            !audit.lost.is_empty() || (request.reupload_all && has_old_chunk)
        };
        let is_explained = |id: TopicPartition| {
            shortfalls.len() >= SHORTFALLS_MAX
                || shortfalls.contains(&(id, UploadShortfall::DiskLacksRecords))
                || !self.is_upload_enabled(&image, id.topic_id)
        };
        if let Some(audit) =
            audits.0.values().find(|audit| is_unrepaired(audit) && !is_explained(audit.partition))
        {
            self.await_leader(request.id, audit.partition, deadline).await;
            return None;
        }
        if !backups::write_now(&self.maintenance).await {
            return None;
        }
        let image = self.maintenance.view.image();
        let named =
            shortfalls.iter().filter_map(|(id, reason)| Some((partition_name(&image, *id)?, *reason)));
        Some(BackupGaps {
            missing: audits.missing_objects(&image),
            shortfalls: named.collect(),
            lost_ranges: audits.lost_ranges(&image),
        })
    }

    /// Searches the store for the predecessors of the manifests that `upload` abandons. Returns `None` if it fails.
    async fn add_predecessors(&self, upload: &mut UploadCommand, audits: &AuditResults) -> Option<()> {
        let store = self.maintenance.bucket.store()?;
        for &(partition, _, is_abandoned) in &upload.broken_manifests {
            let pointer = audits.0.get(&partition)?.pointer;
            if is_abandoned && pointer.is_tiered() {
                let found = find_predecessor(&*store, partition, &pointer).await.ok()?;
                upload.predecessors.extend(found.map(|predecessor| (partition, predecessor)));
            }
        }
        Some(())
    }

    /// Delays the repetition of a backup whose repair of `partition` was interrupted, until the partition has a leader.
    async fn await_leader(&self, job_id: u64, partition: TopicPartition, deadline: Instant) {
        let view = &self.maintenance.view;
        let clock = self.maintenance.clock().steady();
        let name = partition_name(&view.image(), partition).unwrap_or_default();
        let reason = format!("{name} must be uploaded again, and its leader is offline or has changed");
        self.with_job(job_id, |job| job.reply = BackupControlReply::InProgress(reason));
        loop {
            clock.sleep(LEADER_POLL_INTERVAL).await;
            if view.image().partition(partition).is_none_or(|state| state.leader.is_some())
                || clock.mono() >= deadline
            {
                return;
            }
        }
    }

    /// Audits the entire store, and has the partition leaders upload the records of lost objects again. Returns `None`
    /// if the first audit fails.
    pub(super) async fn repair(&self) -> Option<()> {
        let mut audits = AuditResults::default();
        self.auditor.audit(&self.maintenance, |_| true, &mut audits).await?;
        let broken = SortedSet::from_iter(audits.broken().map(|audit| audit.partition));
        if broken.is_empty() {
            return Some(());
        }
        let mut topics = Vec::from_iter(broken.iter().map(|partition| partition.topic_id));
        topics.dedup();
        let mut upload = UploadCommand { id: self.next_id(), topics, ..UploadCommand::default() };
        upload.add_repairs(&audits, &BackupRequest::default());
        self.register_job(upload.id);
        let deadline = self.maintenance.clock().steady().mono() + BACKUP_TIME_MAX;
        self.upload_on_all_brokers(upload.id, &upload, deadline).await;
        self.auditor.audit(&self.maintenance, |partition| broken.contains(&partition), &mut audits).await;
        Some(())
    }

    /// Sends `upload` to every active broker, and returns the partitions that they uploaded incompletely.
    /// Returns `None` if a broker has not finished by `deadline`, the store becomes unusable, this node stops
    /// being the active controller, or the job is no longer tracked.
    async fn upload_on_all_brokers(
        &self,
        job_id: u64,
        upload: &UploadCommand,
        deadline: Instant,
    ) -> Option<PartitionShortfalls> {
        self.with_job(job_id, |job| job.upload_id = Some(upload.id))?;
        let clock = self.maintenance.clock().steady();
        while self.maintenance.controller.is_active() && self.can_back_up() && clock.mono() < deadline {
            let Some(reports) = self.with_job(job_id, |job| job.brokers.clone()) else { break };
            let image = self.maintenance.view.image();
            let running = image.brokers().filter(|(_, broker)| broker.is_active()).map(|(id, _)| id);
            let awaited = Vec::from_iter(running.filter(|id| reports.get(id).is_none_or(Option::is_none)));
            let Some(first) = awaited.first() else {
                return Some(reports.values().flatten().flatten().copied().collect());
            };
            let waiting = BackupControlReply::InProgress(format!("broker {first} uploads records"));
            self.with_job(job_id, |job| job.reply = waiting);
            for id in awaited {
                let has_started = reports.contains_key(&id);
                self.send(
                    id,
                    if has_started {
                        BackupMessage::QueryUpload(upload.id)
                    } else {
                        BackupMessage::Upload(upload.clone())
                    },
                );
            }
            clock.sleep(RESEND_INTERVAL).await;
        }
        None
    }

    /// Requests an upload from each partition that `upload` selects, that this broker leads, and whose settings
    /// enable uploads. Does nothing if this upload has already started.
    fn start_upload(&self, upload: &UploadCommand) {
        if self.uploads.lock().iter().any(|(upload_id, _)| *upload_id == upload.id) {
            return;
        }
        let view = &self.maintenance.view;
        let (image, config) = (view.image(), view.broker_config());
        let partitions = match &upload.topics[..] {
            [] => view.partition_table().all(),
            topics => topics.iter().flat_map(|id| view.partition_table().topic_partitions(*id)).collect(),
        };
        let mut repairs = upload.repairs();
        let to_delete = SortedSet::from_iter(upload.deletion.topics.iter().copied());
        let time_limit = upload.deletion.backup_time_limit.min(DELETION_WAIT_MAX);
        let mut progress = UploadProgress::default();
        for partition in partitions.iter().filter(|it| is_uploaded(it, &image, &config.tiering)) {
            if to_delete.contains(&partition.id().topic_id)
                && let Ok(final_upload) = partition.prepare_final_upload(time_limit)
            {
                progress.draining.push((Arc::downgrade(partition), final_upload));
                // Start with the stable records, because the others may not be replicated in time.
                partition.request_upload(None);
                continue;
            }
            let repair = match repairs.remove(&partition.id()) {
                None | Some(RepairRequest::Offsets(_)) if upload.is_full_upload => {
                    Some(RepairRequest::Everything)
                }
                repair => repair,
            };
            progress
                .pending
                .extend(partition.request_upload(repair).map(|request| (Arc::downgrade(partition), request)));
        }
        push_bounded(&mut self.uploads.lock(), upload.id, progress);
    }

    /// Returns up to `SHORTFALLS_MAX` partitions that the upload with this id left incomplete, or `None` while
    /// the upload is in progress. An unknown or evicted upload counts as complete, so a caller that needs
    /// certainty must compare the backup with the logs.
    fn poll_upload(&self, id: u64) -> Option<PartitionShortfalls> {
        let swap = |mut other: UploadProgress| {
            if let Some((_, known)) = self.uploads.lock().iter_mut().find(|(known, _)| *known == id) {
                std::mem::swap(known, &mut other);
            }
            other
        };
        // Swap the progress out, so that no partition is locked under the `uploads` lock. This is safe because
        // only one controller polls, and its frames are handled sequentially.
        let mut progress = swap(UploadProgress::default());
        progress.request_due_final_uploads();
        while let Some((partition, request)) = progress.pending.last() {
            if let Some(partition) = partition.upgrade() {
                let Poll::Ready(shortfall) = partition.poll_upload(request) else { break };
                progress
                    .shortfalls
                    .extend(shortfall.map(|shortfall_reason| (partition.id(), shortfall_reason)));
                progress.shortfalls.truncate(SHORTFALLS_MAX);
            }
            progress.pending.pop();
        }
        let is_complete = progress.pending.is_empty() && progress.draining.is_empty();
        let report = is_complete.then(|| progress.shortfalls.clone());
        swap(progress);
        report
    }

    fn send(&self, to: BrokerId, message: BackupMessage) {
        if to == self.maintenance.view.id() {
            return self.handle_message(to, message);
        }
        let frame =
            Frame::with_payload(FrameKind::Backup, VERSION, Vec::new(), vec![message.encode().into()]);
        // Ignore a failed send, because the requester repeats its request.
        let _ = self.peers.send(to, TrafficClass::Bulk, frame);
    }

    fn handle_message(&self, from: BrokerId, message: BackupMessage) {
        match message {
            BackupMessage::Upload(upload) => {
                self.start_upload(&upload);
                self.handle_message(from, BackupMessage::QueryUpload(upload.id));
            }
            BackupMessage::QueryUpload(id) => {
                self.send(from, BackupMessage::UploadStatus(id, self.poll_upload(id)));
            }
            BackupMessage::UploadStatus(id, report) => {
                if let Some((_, job)) = self.jobs.lock().iter_mut().find(|(_, job)| job.upload_id == Some(id))
                {
                    let stored = job.brokers.entry(from).or_default();
                    *stored = stored.take().or(report);
                }
            }
            BackupMessage::BackUp(id) if self.maintenance.controller.is_active() => {
                if let BackupControlReply::BackedUp(gaps) =
                    self.poll_backup(BackupRequest { id, ..BackupRequest::default() })
                {
                    self.send(from, BackupMessage::BackedUp(id, gaps.shortfalls.is_empty()));
                }
            }
            BackupMessage::BackUp(_) => {}
            BackupMessage::BackedUp(id, is_complete) => *self.last_completed.lock() = Some((id, is_complete)),
        }
    }
}

impl FrameHandler for BackupRequests {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        match BackupMessage::decode(&frame.payload.concat()) {
            Ok(message) if frame.version == VERSION => self.handle_message(from.id, message),
            _ => tracing::warn!(from = from.id.0, "dropping a backup message that cannot be decoded"),
        }
    }
}
