//! The endings of a run that test the object store.

use serde::{Deserialize, Serialize};

/// A test of the object store with which a cluster run can end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StoreEnding {
    /// All disks are lost, and an operator restores the cluster from a backup.
    RestoredCluster,
    /// An operator restores clusters from the backups of restored clusters, to random branches and times.
    RepeatedRestores,
    /// An operator deletes a topic, and then restores it.
    RestoredTopic,
    /// A chunk is deleted from the object store after its records have left all disks.
    LostChunk,
    /// A second cluster is restored with `--force` while the first one collects garbage.
    ForcedTakeover,
    /// The cluster loses its connection to the store during a write. Its lease expires, a second cluster is
    /// restored, and the connection returns.
    ExpiredLease,
    /// A second cluster is restored by mistake, and the first one takes the store back.
    ReclaimedStore,
    /// The cluster and a topic are copied into a cluster with another store, and a topic is copied beside itself.
    StagingCopy,
    /// A cluster and copies of its disk run on the same store.
    ClonedDisks,
    /// A backup with open transactions is restored, intact and with missing or corrupt objects.
    DamagedBackup,
    /// An operator attempts restores that must be refused.
    RefusedRestore,
    /// Objects of a running cluster are deleted or corrupted, and the cluster uploads them again.
    RepairedBackup,
    /// The only replica loses segments before their upload, and an operator puts them back afterwards.
    RepairedSegments,
    /// The ownership marker and the lease are deleted or corrupted.
    LostOwnership,
    /// An operator changes the store's settings, and moves the cluster to a copy of its store.
    MovedStore,
    /// An unclean election picks a replica that has diverged from the uploaded records.
    StaleLeader,
    /// A client searches tiered records by timestamp after DeleteRecords has cut a batch in two.
    TrimmedBatch,
    /// Topics and a cluster are restored to times between two backups, inside transactions and batches.
    PointInTime,
    /// A topic is restored to a time between two backups, from a store with lost and repaired objects.
    DamagedUploads,
    /// Topics whose ACLs have changed are restored after their deletion, and from another branch.
    RestoredAccess,
    /// A live topic with schemas is copied, and the command is repeated after the topic or its copy changes.
    TopicCopies,
}

impl StoreEnding {
    /// The endings from which a run draws one. An ending that is listed twice is twice as likely.
    /// Only scenarios run the other endings.
    pub const DRAWN: &[Self] = &[
        Self::RestoredCluster,
        Self::RestoredCluster,
        Self::RepeatedRestores,
        Self::RestoredTopic,
        Self::RestoredTopic,
        Self::LostChunk,
        Self::ForcedTakeover,
        Self::ExpiredLease,
        Self::ReclaimedStore,
        Self::StagingCopy,
        Self::ClonedDisks,
        Self::DamagedBackup,
        Self::RefusedRestore,
        Self::RepairedBackup,
        Self::RepairedSegments,
        Self::LostOwnership,
        Self::MovedStore,
        Self::StaleLeader,
        Self::TrimmedBatch,
    ];

    /// Whether the cluster may lose acknowledged records that it had uploaded.
    pub const fn is_disaster(self) -> bool {
        matches!(self, Self::LostChunk)
    }
}
