//! The controller's pointer to the list of a partition's pieces. Its size does not depend on their number.

use crate::ids::{LeaderEpoch, Offset, TopicPartition};
use crate::time::Timestamp;
use serde::{Deserialize, Serialize};

/// Names one object of a partition. No name is used twice, and it tells the sweep whether a leader can still propose the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectId {
    /// The claim on the store under which it was written. Each restore begins a new generation.
    pub generation: u32,
    /// The version of the pointer that it was made for.
    pub version: u64,
    /// The epoch of the leader that wrote it.
    pub leader_epoch: LeaderEpoch,
    /// How far its writer knew the metadata. The topic existed there.
    pub metadata_offset: Offset,
    /// Tells it from other objects of the same upload, and from other attempts.
    pub random: u64,
}

/// What the objects of a partition are to its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PointerKind {
    /// A backup. The log stays whole on the disks, and is uploaded anew if the two differ.
    Saved,
    /// A part of the log. Replicas delete what the store has, and a log that differs from the store starts over.
    Tiered,
    /// A backup that was restored. A replica downloads it before it leads.
    Restoring,
}

/// The first piece of a list. With it, retention needs no request to the store until something is due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldestPiece {
    /// The offset behind its last record.
    pub end: Offset,
    /// The size of its batches.
    pub bytes: u64,
    /// The time from which its age counts.
    pub ages_from: Timestamp,
}

/// What the store holds of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pointer {
    /// Rises by one with every change. 0 stands for a partition that has no pointer.
    pub version: u64,
    /// What the objects are to the replicas.
    pub kind: PointerKind,
    /// The first offset that counts. The list may still have pieces before it.
    pub start: Offset,
    /// The offset behind the last piece, and so the first that is still to be uploaded.
    pub end: Offset,
    /// The leader epoch of the offset before `end`.
    pub last_epoch: LeaderEpoch,
    /// The size of the batches in the list.
    pub bytes: u64,
    /// How many pieces the list has.
    pub pieces: u64,
    /// The largest timestamp of their records.
    pub max_timestamp: Timestamp,
    /// The first of them.
    pub oldest: OldestPiece,
    /// When the last piece was read from the log, by the leader's clock.
    pub uploaded_at: Timestamp,
    /// The list. There is one exactly if `start` lies before `end`.
    pub list: Option<ObjectId>,
}

impl Pointer {
    /// Stands for the pointer of a partition that has none.
    pub const NONE: Self = Self::empty(0, PointerKind::Saved, Offset::ZERO);

    /// A pointer to nothing, of a log that starts at `start`.
    pub const fn empty(version: u64, kind: PointerKind, start: Offset) -> Self {
        Self {
            version,
            kind,
            start,
            end: start,
            last_epoch: LeaderEpoch::NONE,
            bytes: 0,
            pieces: 0,
            max_timestamp: Timestamp::NONE,
            oldest: OldestPiece { end: start, bytes: 0, ages_from: Timestamp::NONE },
            uploaded_at: Timestamp::NONE,
            list: None,
        }
    }

    /// Whether the store has records of the partition.
    pub const fn has_records(&self) -> bool {
        self.list.is_some()
    }

    /// Whether replicas rely on the store.
    pub fn is_tiered(&self) -> bool {
        self.kind == PointerKind::Tiered
    }

    /// Whether its fields agree with each other.
    pub fn is_consistent(&self) -> bool {
        let is_in_order = Offset::ZERO <= self.start && self.start <= self.end;
        is_in_order && self.has_records() == (self.start < self.end)
    }
}

/// A leader asks the controller for the next version of its partition's pointer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointerProposal {
    pub partition: TopicPartition,
    /// The epoch in which the sender leads it.
    pub leader_epoch: LeaderEpoch,
    /// The new pointer. Its version says which one it replaces.
    pub pointer: Pointer,
}
