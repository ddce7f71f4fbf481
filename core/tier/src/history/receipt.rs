//! The receipt that a restore stores to record its parameters. A repeated run reads it, and reports the restore
//! as already done only if the parameters match. The receipt of a cluster restore also records the parent of the
//! generation's first backup.

use super::Origin;
use crate::backup::BackupName;
use crate::garbage::RestoreHold;
use crate::parallel;
use crate::sealed::{self, EnvelopeTag};
use crate::store::{Store, StoreError, StoreErrorKind, list_parsed};
use bytes::Bytes;
use highwater_core::config::ConfigMap;
use highwater_core::ids::{LeaderEpoch, Offset, TopicId, TopicPartition};
use highwater_core::security::Acl;
use highwater_core::sorted::SortedMap;
use highwater_core::tier::ManifestPointer;
use highwater_core::time::Timestamp;
use serde::{Deserialize, Serialize};

const RECEIPTS_PREFIX: &str = "restores/";

/// The tag of a receipt without details, which every release can read.
const TAG: EnvelopeTag = *b"HWrc";
const DETAILED_TAG: EnvelopeTag = *b"HWrd";

/// The parameters of a restore, recorded in the object store so that a repeated command can recognise that the
/// same restore is already done. For a topic restore, the receipt is the body of the [marker
/// object](crate::garbage::RestoreHold) that protects the topic from garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReceipt {
    /// The backup that was restored; `None` if a cluster reclaimed its store without restoring anything.
    pub backup: Option<BackupName>,
    /// Whether the operator selected the backup by a point in time.
    pub was_chosen_by_time: bool,
    /// The topic's name in the backup; `None` for a cluster restore.
    pub topic: Option<String>,
    /// The URL of the read-only source store, if the restore copied its objects from another store.
    pub copied_from: Option<String>,
    /// Whether the restore made the brokers download all records.
    pub download_all: bool,
    /// The topic settings that the operator specified for the restored topics.
    pub settings: ConfigMap,
    /// The values that earlier releases do not record. They are encoded after the other fields.
    #[serde(skip)]
    pub details: ReceiptDetails,
}

/// The position in the history that a restore has selected, and its consequences.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptDetails {
    pub time: Option<RequestedTime>,
    pub branch: Option<u32>,
    /// The original's id, for the restore of a topic.
    pub topic_id: Option<TopicId>,
    /// Whether the restore has left out newer backups of the branch, or damaged records.
    pub starts_branch: bool,
    /// Whether the restore has left out damaged records.
    pub has_skipped_damage: bool,
    /// Whether the restore of a topic has left out its schemas.
    pub has_skipped_schemas: bool,
    /// The first leader epoch of the restored schemas topic, which determines its range of schema ids.
    pub schemas_epoch: Option<LeaderEpoch>,
    /// The partitions of a restored topic, in index order. Empty until their objects are copied.
    pub partitions: Vec<CopiedPartition>,
    /// The replication that a cluster restore has requested for each topic.
    pub replication: Vec<TopicReplication>,
    /// When the restore ran, by the command's clock.
    pub restored_at: Option<Timestamp>,
    /// The original of a restored topic, then that original's own ancestors. Empty until the objects are copied.
    pub ancestors: Vec<Ancestor>,
    /// The offsets up to which a read-only cluster restore has copied the partitions.
    pub copied_ends: Vec<(TopicPartition, Offset)>,
}

/// A topic from which a restored topic was copied, directly or through other copies. The copy may outlive its
/// ancestors' receipts and backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestor {
    pub id: TopicId,
    pub name: String,
    /// The Allow ACLs that applied to `name` in the restoring cluster when the topic was copied.
    pub grants: Vec<Acl>,
}

impl ReceiptDetails {
    /// Returns the offset at which a topic restore ended each partition, in index order.
    pub(crate) fn restored_ends(&self) -> impl Iterator<Item = Offset> {
        self.partitions.iter().map(|copy| copy.pointer.map_or(Offset::ZERO, |pointer| pointer.end))
    }

    /// Whether the restored topic, with these partition `ends`, has records that were written after the restore.
    pub(crate) fn is_exceeded_by(&self, ends: impl Iterator<Item = Offset>) -> bool {
        let restored_ends = self.restored_ends().chain(std::iter::repeat(Offset::ZERO));
        ends.zip(restored_ends).any(|(end, restored)| end > restored)
    }
}

/// The state in which a topic restore has created a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiedPartition {
    /// `None` if nothing of the original was saved.
    pub pointer: Option<ManifestPointer>,
    /// The offset up to which the original was copied. Markers that the restore has added may follow.
    pub original_end: Offset,
}

/// The replication factor of a topic, and the setting that depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicReplication {
    pub topic_id: TopicId,
    pub factor: i16,
    /// The topic's own `min.insync.replicas`, if it has one.
    pub insync_min: Option<i32>,
}

/// The time to which an operator has restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestedTime {
    pub at: Timestamp,
    /// The operator's text if it was relative, such as `3h ago`.
    pub relative: Option<String>,
}

impl RequestedTime {
    /// The period within which the same relative time counts as the repetition of an interrupted command.
    const REPETITION_MS_MAX: i64 = 3_600_000;

    /// Whether a run that requests `later` repeats the run that requested this time.
    pub fn is_repeated_by(&self, later: &Self) -> bool {
        let has_same_text = self.relative.is_some() && self.relative == later.relative;
        self.at == later.at || (has_same_text && later.at.ms_since(self.at) <= Self::REPETITION_MS_MAX)
    }
}

impl RestoreReceipt {
    /// Returns the name of the object that records the parameters of a cluster restore. `generation` is the new
    /// cluster's sequence number among the owners of the store.
    pub fn name(generation: u32) -> String {
        format!("{RECEIPTS_PREFIX}{generation:04}")
    }

    /// Writes these restore parameters to the store as the object `name`, so that a repeated command can
    /// recognise that the restore is already done.
    pub async fn write(&self, store: &dyn Store, name: &str) -> Result<(), StoreError> {
        let has_details = self.details != ReceiptDetails::default();
        let bytes = if has_details {
            sealed::seal(DETAILED_TAG, &(self, &self.details))
        } else {
            sealed::seal(TAG, self)
        };
        store.put(name, vec![bytes]).await
    }

    /// Reads the restore parameters that are recorded in the object `name`. Returns `None` if the object is
    /// missing or cannot be decoded; earlier releases did not write it. Any other store failure is an error.
    pub async fn read(store: &dyn Store, name: &str) -> Result<Option<Self>, StoreError> {
        let bytes = match store.get(name, None).await {
            Err(error) if error.kind == StoreErrorKind::NotFound => Bytes::new(),
            result => result?,
        };
        let detailed =
            sealed::open(DETAILED_TAG, &bytes).map(|(receipt, details)| Self { details, ..receipt });
        Ok(detailed.or_else(|_| sealed::open(TAG, &bytes)).ok())
    }

    /// Returns the last receipt of the restore that created `topic`, and when it was written. The holds of an original,
    /// and those of an earlier release, are empty.
    pub(crate) async fn read_for_topic(
        store: &dyn Store,
        topic: TopicId,
    ) -> Result<Option<(Self, Timestamp)>, StoreError> {
        let mut holds = RestoreHold::list(store, topic).await?;
        holds.sort_by_key(|hold| hold.time);
        for hold in holds.into_iter().rev() {
            if let Some(receipt) = Self::read(store, &hold.name(topic)).await? {
                return Ok(Some((receipt, hold.time)));
            }
        }
        Ok(None)
    }

    /// Reads the receipts of all cluster restores and reclaims, by generation.
    pub(crate) async fn read_all(store: &dyn Store) -> Result<SortedMap<u32, Self>, StoreError> {
        let generations: Vec<u32> =
            list_parsed(store, RECEIPTS_PREFIX, |name| name.strip_prefix(RECEIPTS_PREFIX)?.parse().ok())
                .await?;
        let names = Vec::from_iter(generations.iter().copied().map(Self::name));
        let reads = Vec::from_iter(names.iter().map(|name| Box::pin(Self::read(store, name))));
        let receipts = parallel::try_join_all(parallel::SMALL_OBJECTS, reads).await?;
        Ok(generations
            .into_iter()
            .zip(receipts)
            .filter_map(|(generation, receipt)| Some((generation, receipt?)))
            .collect())
    }

    /// Returns the time of the restored state: the requested time, or else that of the backup.
    pub(crate) fn state_time(&self) -> Option<Timestamp> {
        self.details.time.as_ref().map(|time| time.at).or(self.backup.map(|backup| backup.time))
    }

    /// Returns the origin of the generation that this restore has started, if it has a parent in the same store.
    pub(super) fn origin(&self) -> Option<Origin> {
        match self.backup {
            Some(_) if self.copied_from.is_some() => None,
            Some(parent) if self.details.starts_branch => Some(Origin::Forked(parent)),
            parent => parent.map(Origin::Restored),
        }
    }
}
