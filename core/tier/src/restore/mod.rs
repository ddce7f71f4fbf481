//! Plans the restore of a cluster, or of one deleted topic, from a backup.
//!
//! [`command`] runs a restore, in these steps:
//!
//! 1. The command selects a backup from the [history](crate::history), and may [advance](RestoreState::advance) it.
//! 2. [`plan`] builds a [`RestorePlan`], and only reads from the store.
//! 3. The command takes ownership of the store.
//! 4. [`RestorePlan::write_repairs`] writes the repair objects.
//! 5. The command passes [`RestorePlan::restoration`] to `Controller::plan_restore`.
//!
//! A metadata backup has a manifest pointer for each saved partition, and the partitions end at different
//! points in time. The plan repairs the resulting inconsistencies with one additional chunk and manifest per
//! partition, so brokers need no restore logic:
//!
//! - A transaction that is open at a partition's end receives its marker. Its outcome was decided before the
//!   chunk was uploaded, and the chunk's footer records it. The marker has the same outcome, so each partition
//!   remains a prefix of what consumers saw.
//! - Committed offsets of groups and share group states are lowered to the partitions' end offsets, and the
//!   groups' members are removed.
//!
//! The lost cluster kept running after its last backup, so leader epochs, pointer versions and producer ids are
//! advanced by a large step for each generation between the backup and the new cluster. `__transaction_state`
//! is not restored; it is only read to report transactions that may be torn (restored in only some of their
//! partitions).

mod access;
pub mod command;
mod coordinators;
mod copy;
mod expired_records;
mod later_uploads;
mod other_branches;
mod partition;
mod point_in_time;
mod reader;
mod replication;
mod schemas;
#[cfg(test)]
mod tests;
mod torn;

pub(crate) use access::revoked_credentials;
pub use access::{AclChanges, RemovedDenials};
pub use copy::CopyParams;
pub use expired_records::ExpiredRecords;
pub use highwater_core::coordinator::group::LoweredOffset;
pub use other_branches::BranchAhead;
pub use point_in_time::cut::ChunkExcerpt;
pub use point_in_time::settings::SettingChange;
pub use point_in_time::{CutReason, PartitionCut, PointInTime, RestoreState};
pub use reader::DamagedObject;
pub(crate) use reader::READ_ATTEMPTS;
pub use replication::LoweredReplication;
pub use torn::TornTransaction;

use crate::backup::BackupName;
use crate::control::LostOffsetRange;
use crate::history::partitions_of;
use crate::names::ObjectName;
use crate::parallel;
use crate::store::{Store, StoreError};
use bytes::Bytes;
use highwater_core::config::{ConfigMap, REMOTE_COPY_DISABLE, REMOTE_STORAGE, split_list};
use highwater_core::coordinator::internal_topics::TRANSACTIONS_TOPIC;
use highwater_core::coordinator::schemas::{Compatibility, ExportedVersion, SchemaId};
use highwater_core::ids::{LeaderEpoch, Offset, ProducerId, TopicId, TopicPartition};
use highwater_core::metadata::restoration::{
    OriginalTopic, PRODUCER_ID_JUMP, RestorePayload, RestoredPartition, RestoredTopic,
};
use highwater_core::metadata::{ConfigResource, MetadataImage, Topic};
use highwater_core::replica::{PROMOTED_EPOCH_MIN, is_promoted};
use highwater_core::security::Resource;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::{ManifestPointer, ObjectId, PointerKind};
use highwater_core::time::Timestamp;
use partition::{ExaminationResult, PartitionRestoreJob};
use reader::PartitionObjectReader;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The amount that a restore adds to leader epochs, once for each generation (change of the store's owning
/// cluster) since the backup, and at least once. It exceeds the number of elections that a partition can have
/// between a backup and the loss of the cluster.
pub const LEADER_EPOCH_LEAP: i32 = 100_000;

/// The amount that a restore adds to the version of each partition's manifest pointer, once for each generation
/// (change of the store's owning cluster) since the backup, and at least once. The new versions then exceed
/// those that the lost cluster used.
const VERSION_LEAP: u64 = 1_000_000_000;

/// Topic settings that a restore drops, because they refer to brokers of the lost cluster.
const THROTTLED_REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Selects the part of a backup to restore.
#[derive(Clone, Copy, Debug)]
pub enum RestoreScope<'a> {
    /// Restore the entire cluster: all topics except `__transaction_state`, and the settings, groups, users,
    /// ACLs, quotas and schemas.
    Cluster,
    /// Restore the backup's topic with this id under the given name.
    Topic(TopicId, &'a str),
}

/// The parameters for planning a restore.
#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    /// The generation of the cluster that is being restored into. Generations number the successive clusters
    /// that have owned the object store.
    pub generation: u32,
    /// The end offset of the metadata log of the cluster that is being restored into.
    pub metadata_offset: Offset,
    /// Whether the target cluster compacts topics that have no `cleanup.policy`.
    pub compact_by_default: bool,
    /// Whether the brokers download the records of all restored topics to their disks. If `false`, they
    /// download only compacted and internal topics, and read the others from the object store.
    pub download_all: bool,
    /// Whether to read and verify every manifest page and chunk. If `false`, this is done only for partitions
    /// that the brokers will download or that have lost an object.
    pub verify_all: bool,
    /// The current wall-clock time.
    pub now: Timestamp,
    /// A random value that makes the names of the objects that this restore writes differ from those of other
    /// restore attempts.
    pub random: u64,
}

impl RestoreOptions {
    /// Returns the id of an object that this restore writes. `number` must be unique within the partition.
    const fn object_id(&self, version: u64, leader_epoch: LeaderEpoch, number: u64) -> ObjectId {
        let Self { generation, metadata_offset, random, .. } = *self;
        ObjectId { generation, version, leader_epoch, metadata_offset, random: random.wrapping_add(number) }
    }
}

/// Progress counters of [`plan`], which another task may read while it runs.
#[derive(Debug, Default)]
pub struct RestoreProgress {
    /// The total number of partitions to examine.
    pub partitions: AtomicU64,
    /// The number of partitions examined so far.
    pub partitions_done: AtomicU64,
    /// The number of objects read so far.
    pub objects: AtomicU64,
    /// The total size of the objects read so far.
    pub bytes: AtomicU64,
    /// The total size of the record batches copied so far.
    pub bytes_copied: AtomicU64,
}

/// Describes where a partition ends in the backup and after the restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionEnd {
    /// The name under which the partition's topic is restored.
    pub topic: String,
    /// Whether the partition belongs to an internal topic.
    pub is_internal: bool,
    pub partition: TopicPartition,
    /// The partition's manifest pointer in the backup: the metadata entry that locates its stored records and
    /// includes their end offset and upload time. `None` if nothing of the partition was saved.
    pub saved: Option<ManifestPointer>,
    /// The partition's manifest pointer after the restore: the metadata entry that locates its stored records,
    /// including those that the restore appends. `None` if nothing of the partition was saved.
    /// `RestorePlan::copy` does not update it to reference the copies.
    pub restored: Option<ManifestPointer>,
    /// The offset ranges whose records the cluster had already lost when it wrote the backup.
    pub gaps: Vec<Range<Offset>>,
    /// How the log was extended, in a restore to a point in time. `saved` then describes the extended log.
    pub cut: Option<PartitionCut>,
}

impl PartitionEnd {
    /// Whether an earlier restore has put the partition on the brokers' disks.
    fn was_downloaded(&self) -> bool {
        self.saved.is_some_and(|pointer| pointer.version >= VERSION_LEAP && !pointer.is_tiered())
    }

    /// Describes [`PartitionEnd::gaps`] for the operator.
    pub fn lost_ranges(&self) -> impl Iterator<Item = LostOffsetRange> {
        self.gaps.iter().map(|gap| LostOffsetRange::new(&self.topic, self.partition.partition, gap))
    }
}

/// The objects that a restore must still write to the store, by name.
pub type RepairObjects = SortedMap<ObjectName, PlannedObject>;

/// The contents of an object that a restore will write.
#[derive(Clone, Debug)]
pub enum PlannedObject {
    /// The object's bytes, in consecutive parts.
    Encoded(Vec<Bytes>),
    /// A chunk that is built from a stored one whenever it is needed.
    Excerpt(ChunkExcerpt),
}

impl PlannedObject {
    async fn write(&self, store: &dyn Store, name: ObjectName) -> Result<(), StoreError> {
        let parts = match self {
            Self::Encoded(parts) => parts.clone(),
            Self::Excerpt(excerpt) => {
                let no_objects = RepairObjects::new();
                let progress = RestoreProgress::default();
                let chunk = PartitionObjectReader::new(store, &no_objects, &progress, "", name.partition)
                    .excerpt(excerpt)
                    .await?;
                let chunk = chunk
                    .ok_or_else(|| StoreError::not_found(&excerpt.source.name(name.partition).to_string()))?;
                chunk.seal(name.id, excerpt.source.retention_timestamp).1
            }
        };
        store.put(&name.to_string(), parts).await
    }
}

/// A deleted topic whose name a restore reuses, such as the result of an earlier attempt.
#[derive(Debug)]
pub struct ReplacedTopic {
    pub id: TopicId,
    pub last_backup: BackupName,
    /// If a restore created the topic, the offset at which it ended each partition, in index order.
    pub restored_ends: Vec<Offset>,
}

/// A planned restore. Planning writes nothing to the store.
#[derive(Debug, Default)]
pub struct RestorePlan {
    /// The metadata that the controller must commit after the restore's new objects (`repairs`) have been
    /// written to the store.
    pub restoration: RestorePayload,
    /// The end of each restored partition, ordered by topic name.
    pub partitions: Vec<PartitionEnd>,
    /// The names of the topics that were backed up without being tiered, and are restored with
    /// `remote.storage.enable=true`.
    pub newly_tiered: Vec<String>,
    /// The names of the tiered topics whose uploads were paused before a move to another store, and now resume.
    pub resumed_uploads: Vec<String>,
    /// The retention settings of a restored topic that become unlimited, because they would delete records at once.
    pub lifted_retention: Vec<&'static str>,
    /// The group offsets that the restore lowers to the end of their partitions.
    pub lowered: Vec<LoweredOffset>,
    /// The torn transactions: those that, according to the backup, may be restored in only some of their
    /// partitions.
    pub torn: Vec<TornTransaction>,
    /// Whether the restore covers an entire cluster whose backup contains the topic `__transaction_state`.
    pub had_transactions: bool,
    /// The transactional id of each producer, as far as `__transaction_state` was read.
    pub transactional_ids: SortedMap<ProducerId, String>,
    /// Whether the original of a restored topic has records that its cluster could not upload.
    pub may_lack_latest_records: bool,
    /// Why the live original's offsets could not be queried, in which case `uncopied` is unknown.
    pub original_query_error: Option<command::LogQueryError>,
    /// The topics that have records in the store, but were created after their cluster's last backup.
    pub unsaved_topics: SortedSet<TopicId>,
    /// The offsets that the live original had when the restore began, and that the store lacks.
    pub uncopied: Vec<command::PartitionRange>,
    /// The backups that still have records which were deleted after an earlier restore.
    pub expired_records: Vec<ExpiredRecords>,
    /// The backups of earlier clusters that still have records of partitions which a restored cluster gets empty.
    pub dropped_records: Vec<ExpiredRecords>,
    /// The last other topic of the restored name, if clients have written to it.
    pub replaced_topic: Option<ReplacedTopic>,
    /// The branches with records that a restored cluster may lack.
    pub branches_ahead: Vec<BranchAhead>,
    /// The ACLs that may or may not have applied to the restored records.
    pub acl_changes: AclChanges,
    /// The settings that may have changed before the requested time.
    pub setting_changes: Vec<SettingChange>,
    /// The topics whose replication in the backup is lower than an earlier restore requested.
    pub lowered_replication: Vec<LoweredReplication>,
    /// The subjects of a restored topic's original that the backup has only as deleted ones.
    pub deleted_subjects: Vec<String>,
    /// The subjects of the schemas that a restored topic has in the registry.
    pub subjects: Vec<String>,
    /// The other topics whose ACLs govern schemas that the inspected records of a restored topic use.
    pub schema_topics: SortedSet<String>,
    /// The versions of shared subjects that the registry has under helper subjects, because they conflict with its own.
    pub relocated_versions: Vec<ExportedVersion>,
    /// The schemas that the copied records name by GUID instead of by id.
    schemas_used_by_guid: SortedSet<SchemaId>,
    /// For each subject of a restored topic, the versions that are not deleted in the backup, in ascending order.
    pub live_versions: SortedMap<String, Vec<i32>>,
    /// For each of a restored topic's own live subjects, its own or inherited compatibility level in the backup.
    pub subject_levels: SortedMap<String, Compatibility>,
    /// A warning for each of a restored topic's subjects with settings that the restore does not copy.
    omitted_settings: Vec<String>,
    /// The ids of permanently deleted schemas that a restored topic's records use, and that the backup no longer has.
    pub missing_schemas: Vec<i32>,
    /// Whether no new range of schema ids is left, so that the restored registry may assign lost ids again.
    pub are_schema_ids_exhausted: bool,
    /// The stored objects that are missing or damaged. The restore proceeds without their records. A partition
    /// that brokers read from the store keeps referencing a damaged chunk, so that an operator can put the
    /// object back.
    pub damage: Vec<DamagedObject>,
    /// The chunks, manifest pages and manifests that the restore must write to the store to end open
    /// transactions, lower group offsets and replace damaged chunks.
    pub repairs: RepairObjects,
}

impl RestorePlan {
    /// Lifts each retention limit that would delete some restored records at once, unless the operator has `chosen` it.
    /// The original may still serve these records, because its segments expire later than the copy's chunks.
    fn lift_retention(&mut self, chosen: &[(String, String)]) {
        let RestorePayload { topics, conditions, .. } = &mut self.restoration;
        // A topic that would lose all records is refused instead.
        for topic in topics.iter_mut().filter(|topic| !conditions.has_only_expired_records(topic)) {
            for (limit, other) in [("retention.ms", "retention.bytes"), ("retention.bytes", "retention.ms")] {
                let mut with_one_limit = topic.clone();
                with_one_limit.settings.insert(other.to_owned(), "-1".to_owned());
                if chosen.iter().all(|(name, _)| name != limit)
                    && conditions.has_expired_records(&with_one_limit)
                {
                    topic.settings.insert(limit.to_owned(), "-1".to_owned());
                    self.lifted_retention.push(limit);
                }
            }
        }
    }

    /// Writes the objects in `repairs`, which make the restored partitions consistent, to the store. Nothing
    /// references them until the controller has committed the restore.
    pub async fn write_repairs(&self, store: &dyn Store) -> Result<(), StoreError> {
        let puts =
            Vec::from_iter(self.repairs.iter().map(|(name, object)| Box::pin(object.write(store, *name))));
        parallel::try_join_all(parallel::LARGE_OBJECTS, puts).await.map(drop)
    }

    /// Raises the first leader epochs to a leap above `used`, if that is the epoch of an earlier restore. A consumer
    /// of that attempt detects the truncation only if the epoch rises.
    fn leap_over_epoch(&mut self, used: LeaderEpoch) {
        if used.0 < LEADER_EPOCH_LEAP {
            return;
        }
        let lowest = LeaderEpoch(used.0.saturating_add(LEADER_EPOCH_LEAP));
        for partition in self.restoration.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.leader_epoch = partition.leader_epoch.max(lowest);
        }
    }

    /// Lifts the pause that a move to another store requires of tiered topics, unless the operator's `overrides` decide.
    /// Only the new store's backups record the end of that pause.
    fn resume_tiered_uploads(&mut self, overrides: &[(String, String)]) {
        if overrides.iter().any(|(name, _)| name == REMOTE_COPY_DISABLE) {
            return;
        }
        for topic in &mut self.restoration.topics {
            let was_tiered =
                is_enabled(&topic.settings, REMOTE_STORAGE) && !self.newly_tiered.contains(&topic.name);
            if was_tiered && is_enabled(&topic.settings, REMOTE_COPY_DISABLE) {
                topic.settings.remove(REMOTE_COPY_DISABLE);
                self.resumed_uploads.push(topic.name.clone());
            }
        }
    }

    /// Returns the names of the topics that come back with their uploads paused.
    pub fn paused_uploads(&self) -> Vec<String> {
        let paused =
            self.restoration.topics.iter().filter(|topic| is_enabled(&topic.settings, REMOTE_COPY_DISABLE));
        paused.map(|topic| topic.name.clone()).collect()
    }

    /// Whether every log is cut before a record of the store, so that further uploads would add nothing.
    pub fn is_cut_everywhere(&self) -> bool {
        self.partitions
            .iter()
            .all(|end| end.cut.as_ref().is_some_and(|cut| cut.reason == CutReason::LaterRecord))
    }

    /// Adds those of the damaged objects that are not listed yet.
    fn add_damage(&mut self, mut damage: Vec<DamagedObject>) {
        damage.retain(|found| self.damage.iter().all(|listed| listed.object != found.object));
        self.damage.extend(damage);
    }
}

/// Plans the restore of `state`. Writes nothing, and fails only if a store request fails.
pub async fn plan(
    store: &dyn Store,
    state: &RestoreState,
    scope: RestoreScope<'_>,
    options: RestoreOptions,
    progress: &RestoreProgress,
) -> Result<RestorePlan, StoreError> {
    let image: &MetadataImage = &state.image;
    // A deleted topic is restored within its own generation, which still counts as one leap.
    let leaps = options.generation.saturating_sub(state.generation).max(1);
    let topics: Vec<&Topic> = match scope {
        RestoreScope::Cluster => image.topics().map(|topic| &**topic).collect(),
        RestoreScope::Topic(id, _) => image.topic_by_id(id).map(|topic| &**topic).into_iter().collect(),
    };
    let jobs: Vec<PartitionRestoreJob<'_>> =
        topics.iter().flat_map(|topic| partition_jobs(state, topic, options, leaps)).collect();
    progress.partitions.store(jobs.len() as u64, Relaxed);
    progress.partitions_done.store(0, Relaxed);
    let mut examinations = Vec::new();
    for job in &jobs {
        examinations.push(Box::pin(job.examine(store, &state.objects, progress)));
    }
    let examined = parallel::try_join_all(parallel::LARGE_OBJECTS, examinations).await?;

    let mut plan = RestorePlan {
        repairs: state.objects.clone(),
        acl_changes: state.acl_changes.clone(),
        setting_changes: state.setting_changes.clone(),
        ..RestorePlan::default()
    };
    let mut torn_detector = torn::TornTransactionDetector::default();
    let mut partitions: SortedMap<TopicId, Vec<RestoredPartition>> = SortedMap::new();
    for (job, examined) in jobs.iter().zip(examined) {
        let ExaminationResult { pointer, repairs, damage, gaps, lowered, producer_activity, transactions } =
            examined;
        plan.damage.extend(damage);
        torn_detector.add(job, transactions, producer_activity);
        if &*job.topic.name == TRANSACTIONS_TOPIC {
            continue;
        }
        plan.repairs.extend(repairs.into_iter().map(|(name, parts)| (name, PlannedObject::Encoded(parts))));
        plan.lowered.extend(lowered);
        plan.partitions.push(PartitionEnd {
            topic: restored_name(job.topic, scope),
            is_internal: job.topic.is_internal(),
            partition: job.partition,
            saved: image.pointer(job.partition).copied(),
            restored: pointer,
            gaps,
            cut: state.cuts.get(&job.partition).cloned(),
        });
        let restored = RestoredPartition { leader_epoch: first_epoch(job), pointer };
        partitions.entry(job.topic.id).or_default().push(restored);
    }
    plan.add_damage(state.damage.clone());
    plan.repairs.retain(|name, _| partitions.contains_key(&name.partition.topic_id));
    plan.transactional_ids = torn_detector.transactional_ids().clone();
    plan.torn = torn_detector.into_torn_transactions();

    for topic in topics {
        if let Some(partitions) = partitions.remove(&topic.id) {
            plan.add_topic(image, topic, restored_name(topic, scope), partitions);
        }
    }
    plan.add_metadata(image, scope, options, leaps);
    Ok(plan)
}

impl RestorePlan {
    /// Adds the metadata other than topics, and the values against which the controller checks its own settings.
    fn add_metadata(
        &mut self,
        image: &MetadataImage,
        scope: RestoreScope<'_>,
        options: RestoreOptions,
        leaps: u32,
    ) {
        let restoration = &mut self.restoration;
        restoration.conditions.old_defaults = image.known_defaults();
        restoration.conditions.old_defaults.extend(image.topic_defaults());
        restoration.conditions.now = Some(options.now);
        restoration.protection.default_access = image.default_access();
        if let RestoreScope::Topic(id, _) = scope {
            restoration.protection.topic = image.topic_by_id(id).map(|topic| OriginalTopic {
                id,
                name: topic.name.to_string(),
                acls: image.security().acls.for_resource(Resource::topic(&topic.name)).cloned().collect(),
                is_foreign: false,
            });
            return;
        }
        let leap = PRODUCER_ID_JUMP.saturating_mul(i64::from(leaps));
        self.had_transactions = image.topic(TRANSACTIONS_TOPIC).is_some();
        restoration.generation = Some(options.generation);
        restoration.records = image.restorable_records();
        restoration.next_producer_id = ProducerId(image.next_producer_id().0.saturating_add(leap));
    }

    fn add_topic(
        &mut self,
        image: &MetadataImage,
        topic: &Topic,
        name: String,
        partitions: Vec<RestoredPartition>,
    ) {
        let mut settings: ConfigMap = image.config(&ConfigResource::Topic(topic.id)).clone();
        settings.retain(|name, _| !THROTTLED_REPLICAS.contains(&name.as_str()));
        if partitions.iter().filter_map(|partition| partition.pointer).any(|pointer| pointer.is_tiered()) {
            let was_set = is_enabled(&settings, REMOTE_STORAGE);
            settings.insert(REMOTE_STORAGE.to_owned(), "true".to_owned());
            if !was_set && !topic_pointers(image, topic).any(ManifestPointer::is_tiered) {
                self.newly_tiered.push(name.clone());
            }
        }
        // During a reassignment, the replica list contains both the replicas being added and those being
        // removed.
        let replicas = topic
            .partitions
            .iter()
            .map(|(_, state)| state.replicas.len().saturating_sub(state.removing.len()));
        let replication_factor = i16::try_from(replicas.max().unwrap_or(1).max(1)).unwrap_or(i16::MAX);
        self.restoration.topics.push(RestoredTopic {
            id: topic.id,
            name,
            replication_factor,
            settings,
            partitions,
        });
    }
}

fn is_enabled(settings: &ConfigMap, name: &str) -> bool {
    settings.get(name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

fn restored_name(topic: &Topic, scope: RestoreScope<'_>) -> String {
    match scope {
        RestoreScope::Cluster => topic.name.to_string(),
        RestoreScope::Topic(_, name) => name.to_owned(),
    }
}

fn topic_pointers<'a>(
    image: &'a MetadataImage,
    topic: &'a Topic,
) -> impl Iterator<Item = &'a ManifestPointer> {
    partitions_of(topic).filter_map(|partition| image.pointer(partition))
}

fn partition_jobs<'a>(
    state: &'a RestoreState,
    topic: &'a Topic,
    options: RestoreOptions,
    leaps: u32,
) -> Vec<PartitionRestoreJob<'a>> {
    let image = &state.image;
    let kind = if state.possibly_compacted.contains(&topic.id) {
        PointerKind::Restoring
    } else {
        restored_pointer_kind(image, topic, options)
    };
    let epoch_leap = LEADER_EPOCH_LEAP.saturating_mul(i32::try_from(leaps).unwrap_or(i32::MAX));
    let mut jobs = Vec::new();
    for (index, state) in topic.partitions.iter() {
        let partition = TopicPartition { topic_id: topic.id, partition: *index };
        let ManifestPointer { version, last_epoch, .. } =
            *image.pointer(partition).unwrap_or(&ManifestPointer::NONE);
        // An extended log may have records of leaders that were elected after the backup.
        let epoch = state.leader_epoch.max(last_epoch);
        jobs.push(PartitionRestoreJob {
            image,
            topic,
            partition,
            options,
            kind,
            version: version.saturating_add(VERSION_LEAP * u64::from(leaps)),
            repair_epoch: LeaderEpoch(epoch.0.saturating_add(epoch_leap).min(i32::MAX - 1)),
        });
    }
    jobs
}

/// Decides whether the brokers will read a restored topic from the store (`Tiered`) or download it
/// (`Restoring`). They download it if `download_all` is set, if it is compacted or internal, or if it was not
/// tiered and has no stored records.
fn restored_pointer_kind(image: &MetadataImage, topic: &Topic, options: RestoreOptions) -> PointerKind {
    let includes_compact = |policy: &String| split_list(policy).any(|value| value == "compact");
    let is_compacted = match image.config(&ConfigResource::Topic(topic.id)).get("cleanup.policy") {
        Some(topic_policy) => includes_compact(topic_policy),
        None => {
            options.compact_by_default
                || image.known_defaults().get("log.cleanup.policy").is_some_and(includes_compact)
        }
    };
    // A topic without records in the store does not need to become tiered.
    let needs_store =
        topic_pointers(image, topic).any(|pointer| pointer.has_records() || pointer.is_tiered());
    if options.download_all || is_compacted || topic.is_internal() || !needs_store {
        PointerKind::Restoring
    } else {
        PointerKind::Tiered
    }
}

/// Returns the first leader epoch of a restored partition, which is higher than the epoch of the batches that
/// the restore appends. A topic that mirrored another cluster receives an epoch that marks it as promoted (writable),
/// so that it discards the producer state of its source.
fn first_epoch(job: &PartitionRestoreJob<'_>) -> LeaderEpoch {
    let is_mirror = job.image.mirrors().role_of(job.topic.id).is_some() && !is_promoted(job.repair_epoch);
    let leap = if is_mirror { PROMOTED_EPOCH_MIN } else { 0 };
    LeaderEpoch(job.repair_epoch.next().0.saturating_add(leap))
}
