//! The manifest pointer: the metadata entry that names a partition's current manifest, which is the object that
//! lists the partition's uploaded chunks of records. The pointer's size is independent of the number of chunks.

use crate::ids::{LeaderEpoch, Offset, TopicPartition};
use crate::time::Timestamp;
use serde::{Deserialize, Serialize};

/// Identifies one of a partition's objects in the object store. Ids are never reused. Garbage collection
/// derives from the id whether a leader can still add the object to the partition's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectId {
    /// The generation of the store's ownership marker (the object that says which cluster may write to the
    /// store) when this object was written. Each restore of a backup starts a new generation.
    pub generation: u32,
    /// The version of the partition's `ManifestPointer` (its metadata entry for uploaded records) for which the
    /// object was written.
    pub version: u64,
    /// The leader epoch of the broker that wrote the object.
    pub leader_epoch: LeaderEpoch,
    /// The offset up to which the uploading broker had applied the metadata log. The topic existed at this
    /// offset, so garbage collection can distinguish a deleted topic from one that is newer than its own
    /// metadata.
    pub metadata_offset: Offset,
    /// A random number that distinguishes the object from others of the same upload, and from other attempts.
    pub random: u64,
}

/// The purpose of a partition's records in the object store: a backup, a tiered part of the log, or a backup
/// that is being restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PointerKind {
    /// The objects are a backup. Replicas retain the complete log on disk, and the leader uploads it again if
    /// log and backup diverge.
    Saved,
    /// The objects are part of the log. Replicas delete their local copy of uploaded records, and a replica
    /// that diverges from the store resets its log.
    Tiered,
    /// The objects are a backup that is being restored. A replica downloads them before it serves as leader.
    Restoring,
}

/// A summary of a partition's oldest chunk (an object with record batches) in the object store. It lets
/// retention avoid requests to the store until that chunk is due for deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldestChunk {
    /// The offset after the last record of the oldest uploaded chunk.
    pub end: Offset,
    /// The total size of the record batches in the oldest uploaded chunk.
    pub bytes: u64,
    /// The time from which retention measures the age of the oldest uploaded chunk: its largest timestamp, or
    /// the upload time if its records have no timestamp. Under the default retention, it is not before their arrival.
    pub retention_timestamp: Timestamp,
}

/// The metadata entry that summarises a partition's records in the object store, and names its current
/// manifest, the object that lists the uploaded chunks of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestPointer {
    /// The version of this metadata entry for a partition's uploaded records. Every change increments it, and 0
    /// means that the partition has no such entry.
    pub version: u64,
    /// The purpose of the partition's records in the object store: a backup, a tiered part of the log, or a
    /// backup that is being restored.
    pub kind: PointerKind,
    /// The partition's first valid offset in the object store. The manifest (the list of uploaded objects) may
    /// still include records before it.
    pub start: Offset,
    /// The offset after the last uploaded chunk, and therefore the next offset to upload.
    pub end: Offset,
    /// The leader epoch of the last uploaded offset, `end - 1`, or `LeaderEpoch::NONE` if the pointer covers no
    /// records.
    pub last_epoch: LeaderEpoch,
    /// The total size of the record batches in all uploaded chunks that the partition's manifest lists.
    pub bytes: u64,
    /// The number of chunks (objects with record batches) that the partition's manifest lists.
    pub chunks: u64,
    /// The largest timestamp of the uploaded records.
    pub max_timestamp: Timestamp,
    /// A summary of the oldest uploaded chunk of records, from which retention decides whether anything is due
    /// for deletion.
    pub oldest: OldestChunk,
    /// The time at which the latest upload of the partition's records started, by the leader's clock.
    pub uploaded_at: Timestamp,
    /// The id of the manifest, the object that lists the partition's uploaded chunks. It is `Some` if and only
    /// if `start < end`.
    pub manifest: Option<ObjectId>,
}

impl ManifestPointer {
    /// The placeholder for a partition whose metadata has no `ManifestPointer`: version 0, and no uploaded
    /// records.
    pub const NONE: Self = Self::empty(0, PointerKind::Saved, Offset::ZERO);

    /// Creates a manifest pointer that covers no uploaded records, for a log that starts at `start`.
    pub const fn empty(version: u64, kind: PointerKind, start: Offset) -> Self {
        Self {
            version,
            kind,
            start,
            end: start,
            last_epoch: LeaderEpoch::NONE,
            bytes: 0,
            chunks: 0,
            max_timestamp: Timestamp::NONE,
            oldest: OldestChunk { end: start, bytes: 0, retention_timestamp: Timestamp::NONE },
            uploaded_at: Timestamp::NONE,
            manifest: None,
        }
    }

    /// Whether this pointer covers any records in the object store, and therefore names a manifest that lists
    /// them.
    pub const fn has_records(&self) -> bool {
        self.manifest.is_some()
    }

    /// Whether the uploaded objects are part of the log rather than a backup, so that replicas depend on the
    /// store.
    pub fn is_tiered(&self) -> bool {
        self.kind == PointerKind::Tiered
    }

    /// Whether a leader may have replaced chunks or placeholders since the pointer `earlier`. Such a change writes a
    /// new manifest for the same offsets. If versions lie between the two pointers, any of them may be one.
    pub fn may_have_rewrite_since(&self, earlier: &Self) -> bool {
        let has_same_offsets = self.start == earlier.start && self.end == earlier.end;
        self.version > earlier.version + 1 || (has_same_offsets && self.manifest != earlier.manifest)
    }

    /// Whether `0 <= start <= end` holds, and the pointer names a manifest if and only if that range is not
    /// empty.
    pub fn is_consistent(&self) -> bool {
        let is_ordered = Offset::ZERO <= self.start && self.start <= self.end;
        is_ordered && self.has_records() == (self.start < self.end)
    }
}

/// A partition leader's request that the controller commit the next version of the partition's
/// `ManifestPointer`, the metadata entry that describes its records in the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointerProposal {
    pub partition: TopicPartition,
    /// The leader epoch in which the sender leads the partition.
    pub leader_epoch: LeaderEpoch,
    /// The proposed metadata entry for the partition's uploaded records. It replaces the entry with the
    /// preceding version.
    pub pointer: ManifestPointer,
}
