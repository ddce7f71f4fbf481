//! Backups of the metadata: `metadata/{generation}-{offset}-{time}`.
//!
//! The metadata hold the pointers of all partitions, so this one object names a whole cluster. It has the users' credentials and
//! all other settings that were made while the cluster ran, but not the keys of the store itself.

use crate::sealed::{self, FormatError, Tag};
use crate::store::{Store, StoreError};
use bytes::Bytes;
use highwater_core::config::BROKER;
use highwater_core::ids::Offset;
use highwater_core::metadata::{
    ConfigResource, FORMAT_FEATURE, FORMAT_NEWEST, MetadataImage, Mirror, MirrorRecord, Record,
};
use highwater_core::security::Secret;
use highwater_core::time::{Instant, Now, Timestamp};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// Below it lie the backups.
pub const BACKUPS: &str = "metadata/";

/// The clocks of two nodes may differ so much without one of them being wrong.
const CLOCK_SKEW_MS_MAX: i64 = 60_000;

const TAG: Tag = *b"HWmd";

/// Names a backup. Names sort in the order of the metadata, whatever the clocks said.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupName {
    /// The claim under which it was written.
    pub generation: u32,
    /// The end of the metadata log that it is the replay of.
    pub offset: Offset,
    /// When it was written.
    pub time: Timestamp,
}

impl BackupName {
    /// Reads a name. `None` for any that we would not have written.
    pub fn parse(name: &str) -> Option<Self> {
        let mut fields = name.strip_prefix(BACKUPS)?.split('-');
        let parsed = Self {
            generation: fields.next()?.parse().ok()?,
            offset: Offset(fields.next()?.parse().ok()?),
            time: Timestamp(fields.next()?.parse().ok()?),
        };
        (parsed.to_string() == name).then_some(parsed)
    }

    /// Whether its time lies so far ahead that a clock was wrong.
    pub const fn is_from_future(&self, now: Timestamp) -> bool {
        self.time.ms_since(now) > CLOCK_SKEW_MS_MAX
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{BACKUPS}{:04}-{:012}-{:013}", self.generation, self.offset.0, self.time.0)
    }
}

/// The metadata of a cluster at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct Backup {
    /// Its object.
    pub name: BackupName,
    /// What it holds.
    pub image: MetadataImage,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    name: BackupName,
    /// Each as in the metadata log, with its own version.
    records: Vec<Vec<u8>>,
}

/// Why a backup cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The request has failed, or the object is gone.
    #[error("the backup {0} cannot be read: {1}")]
    Store(BackupName, StoreError),
    /// Its bytes are damaged, or no backup.
    #[error("the backup {0} cannot be read: {1}")]
    Format(BackupName, FormatError),
    /// Its cluster had this level of `highwater.metadata.version`, which this release does not know.
    #[error(
        "the backup {0} needs a newer release: its cluster had level {1} of {FORMAT_FEATURE}, and \
         this release knows up to {FORMAT_NEWEST}"
    )]
    NewerLevel(BackupName, i16),
}

/// The name and the bytes of a backup of committed metadata.
pub fn encode(generation: u32, image: &MetadataImage, now: Timestamp) -> (BackupName, Bytes) {
    let name = BackupName { generation, offset: image.offset(), time: now.max(Timestamp(0)) };
    let records = image.snapshot();
    let records =
        records.iter().filter(|record| !is_key_of_store(record)).map(encode_without_login).collect();
    (name, sealed::seal(TAG, &Stored { name, records }))
}

/// Somebody who may only read the store must not find the key there that writes and deletes.
fn is_key_of_store(record: &Record) -> bool {
    let Record::Config { name, .. } = record else { return false };
    let is_of_store = name.starts_with("highwater.tiering.") || name.starts_with("rsm.config.");
    is_of_store && BROKER.definition(name).is_none_or(|definition| definition.is_sensitive())
}

/// A restore brings no mirrors back, so the store need not have the login to another cluster.
fn encode_without_login(record: &Record) -> Vec<u8> {
    let Record::Mirror(MirrorRecord::Mirror(name, Some(mirror))) = record else { return record.encode() };
    let mirror = Mirror { client: Secret::default(), ..(**mirror).clone() };
    Record::Mirror(MirrorRecord::Mirror(name.clone(), Some(Box::new(mirror)))).encode()
}

/// Writes a backup of committed metadata.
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

/// All backups, the oldest first.
pub async fn list(store: &dyn Store) -> Result<Vec<BackupName>, StoreError> {
    let mut names = Vec::new();
    let mut after: Option<String> = None;
    loop {
        let mut page = store.list(BACKUPS, after.as_deref()).await?;
        names.extend(page.iter().filter_map(|listed| BackupName::parse(&listed.name)));
        let Some(last) = page.pop() else { break };
        after = Some(last.name);
    }
    names.sort_unstable();
    Ok(names)
}

/// The newest of these backups that was written at `time` or before.
pub fn newest_at(names: &[BackupName], time: Timestamp) -> Option<BackupName> {
    names.iter().filter(|name| name.time <= time).max().copied()
}

/// Reads a backup.
pub async fn load(store: &dyn Store, name: BackupName) -> Result<Backup, BackupError> {
    let bytes = store.get(&name.to_string(), None).await.map_err(|error| BackupError::Store(name, error))?;
    decode(name, &bytes)
}

/// The backup that an object of this name holds.
pub fn decode(name: BackupName, bytes: &[u8]) -> Result<Backup, BackupError> {
    let malformed = |why| BackupError::Format(name, FormatError::Malformed(why));
    let stored: Stored = sealed::open(TAG, bytes).map_err(|error| BackupError::Format(name, error))?;
    if stored.name != name {
        return Err(malformed("it was written under another name"));
    }
    let mut image = MetadataImage::default();
    for bytes in &stored.records {
        let record = Record::decode(bytes).map_err(|_| malformed("it has an unknown kind of record"))?;
        if !can_follow(&image, &record) {
            return Err(malformed("its records contradict each other"));
        }
        image.replay(&record);
        // A snapshot has the features before every record that depends on their levels.
        let level = image.level(FORMAT_FEATURE);
        if level > FORMAT_NEWEST {
            return Err(BackupError::NewerLevel(name, level));
        }
    }
    if image.cluster_id().is_none() {
        return Err(malformed("it names no cluster"));
    }
    image.pass(name.offset.0 - image.offset().0);
    Ok(Backup { name, image })
}

/// Whether a snapshot can go on with this record. [`MetadataImage::replay`] trusts its input, and panics on a contradiction.
fn can_follow(image: &MetadataImage, record: &Record) -> bool {
    match record {
        Record::Cluster { .. } => image.cluster_id().is_none(),
        Record::Topic { id, name } => image.topic(name).is_none() && image.topic_by_id(*id).is_none(),
        Record::Partition { partition, .. } => image
            .topic_by_id(partition.topic_id)
            .is_some_and(|topic| topic.partition_count() == partition.partition.0),
        Record::Config { resource: ConfigResource::Topic(id), .. } => image.topic_by_id(*id).is_some(),
        Record::RegisterBroker { id, registration } => {
            image.broker(*id).is_none_or(|before| before.epoch < registration.epoch)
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
        | Record::ReplicaHealth { .. }
        | Record::DiskHealth { .. }
        | Record::Security(_)
        | Record::Mirror(_)
        | Record::StoreLease(_)
        | Record::Restored { .. } => true,
    }
}

/// Whether a cluster has claimed a generation for a restore that its metadata do not have yet. A backup of it would be the
/// newest, and would lead the sweep to delete all that is still to be restored.
pub const fn awaits_restore(image: &MetadataImage, generation: u32) -> bool {
    image.restored_generation() < generation
}

/// Decides when the active controller writes a backup. A new controller begins with a new schedule, and so writes one at once.
#[derive(Clone, Copy, Debug, Default)]
pub struct Schedule {
    last: Option<(BackupName, Instant)>,
}

impl Schedule {
    /// The last backup that was written.
    pub fn last(&self) -> Option<BackupName> {
        self.last.map(|(name, _)| name)
    }

    /// Whether the last backup holds these metadata. One that a wrong clock has dated ahead does not count: the sweep would wait
    /// for that date.
    pub fn is_current(&self, now: Now, generation: u32, image: &MetadataImage) -> bool {
        self.last().is_some_and(|last| {
            last.generation == generation && last.offset == image.offset() && !last.is_from_future(now.wall)
        })
    }

    /// Whether to write a backup of these committed metadata now.
    pub fn is_due(&self, now: Now, interval: Duration, generation: u32, image: &MetadataImage) -> bool {
        let has_rested = self.last.is_none_or(|(_, at)| now.mono.since(at) >= interval);
        has_rested && !self.is_current(now, generation, image) && !awaits_restore(image, generation)
    }

    /// The store has taken a backup that was begun at `at`.
    pub const fn written(&mut self, at: Instant, name: BackupName) {
        self.last = Some((name, at));
    }
}
