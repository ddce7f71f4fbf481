//! Metadata backups, stored as `metadata/{generation}-{offset}-{time}`.
//!
//! The metadata contain the manifest pointers of all partitions, so this one object references the data of the
//! entire cluster. A backup includes user credentials and all dynamic configuration, except the credentials for
//! the object store and for mirror sources.

use crate::restore::{LEADER_EPOCH_LEAP, revoked_credentials};
use crate::sealed::{self, EnvelopeTag, FormatError};
use crate::store::{Store, StoreError, list_parsed};
use bytes::Bytes;
use highwater_core::config::BROKER;
use highwater_core::ids::Offset;
use highwater_core::metadata::restoration::DefaultAccess;
use highwater_core::metadata::{
    ConfigResource, FORMAT_FEATURE, FORMAT_NEWEST, MetadataImage, Mirror, MirrorRecord, Record,
};
use highwater_core::security::{Acl, Permission, Secret};
use highwater_core::tier::ManifestPointer;
use highwater_core::time::{Instant, Now, Timestamp};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The name prefix of metadata backups in the object store.
pub const BACKUPS_PREFIX: &str = "metadata/";

/// The maximum tolerated difference between the clocks of two nodes, in milliseconds.
const CLOCK_SKEW_MS_MAX: i64 = 60_000;

/// How many backups per backup interval may ignore that interval because
/// [topics have changed](UnsavedChanges::has_changed_topics).
const TOPIC_CHANGE_BACKUPS_MAX: usize = 5;

const TAG: EnvelopeTag = *b"HWmd";

/// The parsed object name of a metadata backup. Names sort first by the store's ownership generation, which
/// each restore or reclaim increases, and then by metadata offset. A wrong clock therefore cannot make older
/// metadata sort last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupName {
    /// The ownership generation of the object store in which the backup was written. Each restore or reclaim of
    /// the store starts a new generation.
    pub generation: u32,
    /// The metadata log offset up to which the backed-up image was replayed (exclusive).
    pub offset: Offset,
    /// The wall-clock time at which the backup was written.
    pub time: Timestamp,
}

impl BackupName {
    /// Parses the object name of a backup. Returns `None` unless `name` has exactly the form that `Display`
    /// produces.
    pub fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_prefix(BACKUPS_PREFIX)?.split('-');
        let parsed = Self {
            generation: fields.next()?.parse().ok()?,
            offset: Offset(fields.next()?.parse().ok()?),
            time: Timestamp(fields.next()?.parse().ok()?),
        };
        (parsed.to_string() == name).then_some(parsed)
    }

    /// Whether the backup's timestamp is ahead of `now` by more than the tolerated clock skew, which indicates
    /// a wrong clock.
    pub const fn is_from_future(&self, now: Timestamp) -> bool {
        self.time.ms_since(now) > CLOCK_SKEW_MS_MAX
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{BACKUPS_PREFIX}{:04}-{:012}-{:013}", self.generation, self.offset.0, self.time.0)
    }
}

/// A decoded backup of a cluster's metadata at one offset.
#[derive(Clone, Debug, PartialEq)]
pub struct MetadataBackup {
    /// The name of the backup's object in the store.
    pub name: BackupName,
    /// The metadata image that the backup contains.
    pub image: MetadataImage,
}

/// The serialized form of a metadata backup.
#[derive(Serialize, Deserialize)]
struct StoredBackup {
    name: BackupName,
    /// The records of the metadata snapshot. Each is encoded as in the metadata log, with its own version.
    records: Vec<Vec<u8>>,
}

/// The reason why a metadata backup cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The store request failed, or the backup object does not exist.
    #[error("the backup {0} cannot be read: {1}")]
    Store(BackupName, StoreError),
    /// The object is corrupt or is not a valid backup.
    #[error("the backup {0} cannot be read: {1}")]
    Format(BackupName, FormatError),
    /// The backup's cluster used this level of `highwater.metadata.version`, which is newer than this release
    /// supports.
    #[error(
        "the backup {0} needs a newer release: its cluster had level {1} of {FORMAT_FEATURE}, and \
         this release knows up to {FORMAT_NEWEST}"
    )]
    NewerLevel(BackupName, i16),
}

/// Encodes a committed metadata image as a backup, without the credentials for the object store and for mirror
/// sources. Returns the object's name and contents.
///
/// The name includes `now` and `generation`, the store's ownership generation, which each restore or reclaim
/// increases.
pub fn encode(generation: u32, image: &MetadataImage, now: Timestamp) -> (BackupName, Bytes) {
    let name = BackupName { generation, offset: image.offset(), time: now.max(Timestamp(0)) };
    let records = image.snapshot();
    let records = records
        .iter()
        .filter(|record| !is_store_credential(record))
        .map(encode_without_mirror_credentials)
        .collect();
    (name, sealed::seal(TAG, &StoredBackup { name, records }))
}

/// Whether the record holds a sensitive or unknown object store setting. Backups omit these, so that read
/// access to the store does not reveal a key that can write and delete.
fn is_store_credential(record: &Record) -> bool {
    let Record::Config { name, .. } = record else { return false };
    let is_store_setting = name.starts_with("highwater.tiering.") || name.starts_with("rsm.config.");
    is_store_setting && BROKER.definition(name).is_none_or(|definition| definition.is_sensitive())
}

/// Encodes a metadata record for a backup. If the record defines a mirror, blanks the credentials for its
/// source cluster: a restore does not recreate mirrors, so the backup does not need them.
fn encode_without_mirror_credentials(record: &Record) -> Vec<u8> {
    let Record::Mirror(MirrorRecord::Mirror(name, Some(mirror))) = record else { return record.encode() };
    let mirror = Mirror { client: Secret::default(), ..(**mirror).clone() };
    Record::Mirror(MirrorRecord::Mirror(name.clone(), Some(Box::new(mirror)))).encode()
}

/// Writes a backup of a committed metadata image to the store, and returns its name.
pub async fn write(
    store: &dyn Store,
    generation: u32,
    image: &MetadataImage,
    now: Timestamp,
) -> Result<BackupName, StoreError> {
    let (name, bytes) = encode(generation, image, now);
    store.put(&name.to_string(), vec![bytes]).await?;
    Ok(name)
}

/// Lists all metadata backups in the store, oldest first by generation and metadata offset.
pub async fn list(store: &dyn Store) -> Result<Vec<BackupName>, StoreError> {
    let mut names = list_parsed(store, BACKUPS_PREFIX, BackupName::parse).await?;
    names.sort_unstable();
    Ok(names)
}

/// Downloads and decodes a metadata backup.
pub async fn load(store: &dyn Store, name: BackupName) -> Result<MetadataBackup, BackupError> {
    let bytes = store.get(&name.to_string(), None).await.map_err(|error| BackupError::Store(name, error))?;
    decode(name, &bytes)
}

/// Decodes and validates `bytes` as the contents of the backup object `name`.
pub fn decode(name: BackupName, bytes: &[u8]) -> Result<MetadataBackup, BackupError> {
    let malformed = |reason| BackupError::Format(name, FormatError::Malformed(reason));
    let stored: StoredBackup = sealed::open(TAG, bytes).map_err(|error| BackupError::Format(name, error))?;
    if stored.name != name {
        return Err(malformed("it was written under another name"));
    }
    let mut image = MetadataImage::default();
    for bytes in &stored.records {
        let record = Record::decode(bytes).map_err(|_| malformed("it has an unknown kind of record"))?;
        if !can_replay(&image, &record) {
            return Err(malformed("its records contradict each other"));
        }
        image.replay(&record);
        // In a snapshot, feature records precede all records that depend on their levels.
        let level = image.feature_level(FORMAT_FEATURE);
        if level > FORMAT_NEWEST {
            return Err(BackupError::NewerLevel(name, level));
        }
    }
    if image.cluster_id().is_none() {
        return Err(malformed("it names no cluster"));
    }
    image.skip_records(name.offset.0 - image.offset().0);
    Ok(MetadataBackup { name, image })
}

/// Whether `record` is a valid next snapshot record for `image`. This check is needed because
/// [`MetadataImage::replay`] trusts its input and panics on an inconsistent record.
fn can_replay(image: &MetadataImage, record: &Record) -> bool {
    match record {
        Record::Cluster { .. } => image.cluster_id().is_none(),
        Record::Topic { id, name } => image.topic(name).is_none() && image.topic_by_id(*id).is_none(),
        Record::Partition { partition, .. } => image
            .topic_by_id(partition.topic_id)
            .is_some_and(|topic| topic.partition_count() == partition.partition.0),
        Record::Config { resource: ConfigResource::Topic(id), .. } => image.topic_by_id(*id).is_some(),
        Record::RegisterBroker { id, registration } => {
            image.broker(*id).is_none_or(|previous| previous.epoch < registration.epoch)
        }
        Record::ProducerIds { next } => *next >= image.next_producer_id(),
        Record::Pointer { partition, pointer } => {
            image.partition(*partition).is_some() && pointer.is_consistent()
        }
        Record::StoreMark { .. } => image.store_mark().is_none(),
        Record::RemoveTopic { .. } | Record::PartitionChange { .. } | Record::UnregisterBroker { .. } => {
            false
        }
        Record::Config { .. }
        | Record::ClientQuota { .. }
        | Record::BrokerChange { .. }
        | Record::Feature { .. }
        | Record::ElectionEvidence { .. }
        | Record::DirectoryGeneration { .. }
        | Record::ReplicaHealth { .. }
        | Record::DiskHealth { .. }
        | Record::Security(_)
        | Record::Mirror(_)
        | Record::StoreLease(_)
        | Record::Healing(_)
        | Record::Membership(_)
        | Record::Restored { .. } => true,
    }
}

/// Whether the cluster has taken ownership of the object store in `generation` for a restore that its metadata
/// do not reflect yet. No backup may be written in that state: it would be the newest, so garbage collection
/// would delete all data that is still to be restored.
pub const fn is_restore_pending(image: &MetadataImage, generation: u32) -> bool {
    image.restored_generation() < generation
}

/// Whether a topic of the `saved` metadata has gained partitions. The next backup then ignores the backup interval,
/// because only a backup tells a restore to a point in time that empty partitions existed, and their number decides
/// where keys belong.
pub fn has_added_partitions(saved: &MetadataImage, current: &MetadataImage) -> bool {
    saved.topics().any(|old| {
        current.topic_by_id(old.id).is_some_and(|topic| topic.partition_count() > old.partition_count())
    })
}

/// Whether a restored or an internal topic has appeared since the `saved` metadata. The next backup then ignores the
/// backup interval. Only a backup shows the grants with which a topic was restored, and lets a restore find the
/// uploads of the first schemas or offsets.
pub fn has_new_restored_or_internal_topic(saved: &MetadataImage, current: &MetadataImage) -> bool {
    current.topics().filter(|topic| saved.topic_by_id(topic.id).is_none()).any(|topic| {
        topic.is_internal()
            || topic.partitions.iter().any(|(_, state)| state.leader_epoch.0 >= LEADER_EPOCH_LEAP)
    })
}

/// Whether a principal may have lost access since the `saved` metadata. The next backup then ignores the backup
/// interval, because a restore after a crash includes later uploads, and would protect them with the earlier rules.
pub fn has_restricted_access(saved: &MetadataImage, current: &MetadataImage) -> bool {
    let [old, new] = [saved, current].map(|image| &image.security().acls);
    // If access is allowed by default, a resource's first grant locks everybody else out.
    let may_restrict =
        |acl: &Acl| acl.permission == Permission::Deny || current.default_access() == DefaultAccess::Allowed;
    old.iter().any(|acl| acl.permission == Permission::Allow && !new.contains(acl))
        || new.iter().any(|acl| may_restrict(acl) && !old.contains(acl))
        || !revoked_credentials(saved, current).is_empty()
}

/// Tracks the changes of manifest pointers since the last backup that justify an early one. The controller updates it
/// every second, so each update examines only the pointers that have changed since the previous one.
#[derive(Debug, Default)]
pub struct UnsavedChanges {
    saved: Arc<MetadataImage>,
    /// The metadata of the last update.
    examined: Arc<MetadataImage>,
    has_changed_topics: bool,
    has_deleted_records: bool,
}

impl UnsavedChanges {
    /// Starts to track the changes after a backup of the `saved` metadata.
    pub fn since(saved: Arc<MetadataImage>) -> Self {
        Self { examined: saved.clone(), saved, has_changed_topics: false, has_deleted_records: false }
    }

    /// Returns the metadata of the last backup.
    pub fn saved(&self) -> &MetadataImage {
        &self.saved
    }

    /// Adds the changes up to the `current` metadata.
    pub fn update(&mut self, current: &Arc<MetadataImage>) {
        for partition in current.pointer_changes_since(&self.examined) {
            let [old, new] = [&self.saved, current]
                .map(|image| image.pointer(partition).unwrap_or(&ManifestPointer::NONE));
            let topic = current.topic_by_id(partition.topic_id);
            let is_created = new.has_records() && self.saved.topic_by_id(partition.topic_id).is_none();
            let is_deleted = old.has_records() && topic.is_none();
            self.has_changed_topics |= is_created || is_deleted;
            self.has_deleted_records |= new.start > old.start && topic.is_some_and(|it| !it.is_internal());
        }
        self.examined = current.clone();
    }

    /// Whether a topic with uploaded records has been created or deleted. A restore after a crash can neither bring back
    /// a topic that no backup names, nor omit one whose deletion no backup records.
    pub const fn has_changed_topics(&self) -> bool {
        self.has_changed_topics
    }

    /// Whether a trim or retention has raised the start of a user topic's uploaded log. Only a backup tells a restore to
    /// a point in time that those records were already deleted.
    pub const fn has_deleted_records(&self) -> bool {
        self.has_deleted_records
    }
}

/// Decides when the active controller writes a metadata backup. A new controller starts with an empty schedule,
/// so its first backup is due immediately.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackupSchedule {
    last: Option<(BackupName, Instant)>,
    /// When the last backup that followed a deletion of records started.
    deletion_saved_at: Option<Instant>,
    /// When the last backups that followed a change of topics started, oldest first.
    topic_changes_saved_at: [Option<Instant>; TOPIC_CHANGE_BACKUPS_MAX],
}

impl BackupSchedule {
    /// Returns the name of the last backup recorded in this schedule, if any.
    pub fn last(&self) -> Option<BackupName> {
        self.last.map(|(name, _)| name)
    }

    /// Whether the last metadata backup was written in the store's ownership `generation` and at the offset of
    /// `image`. A backup dated in the future by a wrong clock does not count, because garbage collection would
    /// wait for that date.
    pub fn is_current(&self, now: Now, generation: u32, image: &MetadataImage) -> bool {
        self.last().is_some_and(|last| {
            last.generation == generation && last.offset == image.offset() && !last.is_from_future(now.wall)
        })
    }

    /// Whether the active controller should now write a backup of the committed metadata `image`. `generation`
    /// is the store's ownership generation, which each restore or reclaim increases. All of the following must
    /// hold:
    /// - There is no previous backup, or `interval` has elapsed since it started.
    /// - The previous backup is missing or outdated.
    /// - No restore is pending.
    pub fn is_due(&self, now: Now, interval: Duration, generation: u32, image: &MetadataImage) -> bool {
        let has_interval_elapsed =
            self.last.is_none_or(|(_, started_at)| now.mono.since(started_at) >= interval);
        has_interval_elapsed
            && !self.is_current(now, generation, image)
            && !is_restore_pending(image, generation)
    }

    /// Whether a [deletion of records](UnsavedChanges::has_deleted_records) may be backed up at once. That is allowed
    /// once per `interval`, because applications such as Kafka Streams delete records constantly.
    pub fn may_save_deletion(&self, now: Instant, interval: Duration) -> bool {
        self.deletion_saved_at.is_none_or(|saved_at| now.since(saved_at) >= interval)
    }

    /// Records that a deletion of records has caused the backup whose upload started at `started_at`.
    pub const fn record_deletion_saved(&mut self, started_at: Instant) {
        self.deletion_saved_at = Some(started_at);
    }

    /// Whether a [change of topics](UnsavedChanges::has_changed_topics) may be backed up at once. That is allowed only a
    /// few times per `interval`, because some applications create and delete topics constantly.
    pub fn may_save_topic_change(&self, now: Instant, interval: Duration) -> bool {
        self.topic_changes_saved_at[0].is_none_or(|saved_at| now.since(saved_at) >= interval)
    }

    /// Records that a change of topics has caused the backup whose upload started at `started_at`.
    pub fn record_topic_change_saved(&mut self, started_at: Instant) {
        self.topic_changes_saved_at[0] = Some(started_at);
        self.topic_changes_saved_at.rotate_left(1);
    }

    /// Records that the backup `name`, whose upload started at `started_at`, is now in the store.
    pub const fn record_written(&mut self, started_at: Instant, name: BackupName) {
        self.last = Some((name, started_at));
    }
}
