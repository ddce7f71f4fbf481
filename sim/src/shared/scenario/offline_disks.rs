//! The faults that change a node's disk, most of them while the node is down, as a scenario schedules them.

use serde::{Deserialize, Serialize};

/// A change to a node's disk. Unless its description says otherwise, each kind first kills the node if it is
/// running. The run's seed selects the log, the file and the position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OfflineDiskFaultKind {
    /// Removes the directory of a partition that has records.
    RemoveLog,
    /// Truncates a segment of a partition's log, and removes all later segments.
    ShortenLog,
    /// Removes a flushed segment that is not the last one of its log.
    RemoveSegment,
    /// Removes or damages the file `partition.metadata` of a partition that has records.
    DamageTopicId,
    /// Removes or damages files that the node can rebuild without any loss: indexes, producer snapshots,
    /// checkpoints, `log-ends`, and `meta.properties` or its copy.
    DamageDerivedFiles,
    /// Removes or damages the file `recovery-points`.
    DamageRecoveryPoints,
    /// Detaches the disk and mounts it again. The page cache gets a new identity, and unsynced writes may be
    /// lost.
    Remount,
    /// Takes the snapshot that a later `RollBackDisk` or `RollBackFiles` restores. The node keeps running.
    SnapshotDisk,
    /// Replaces the volume with its snapshot. The snapshot may lack the writes that were unsynced when it was
    /// taken, and the page cache gets a new identity.
    RollBackDisk,
    /// Restores the snapshot's files on the mounted volume, as `rsync` or a ZFS rollback does. The page cache
    /// keeps its identity.
    RollBackFiles,
    /// Flips a bit in a batch of the metadata log that the node replays at its start.
    DamageMetadataLog,
    /// Flips a bit in the newest metadata snapshot.
    DamageMetadataSnapshot,
    /// Removes the directory of the metadata log.
    RemoveMetadataLog,
    /// Flips a bit in the file that holds the node's vote.
    DamageVote,
    /// Replaces the disk with a new file system, which contains only `lost+found`.
    ReplaceDisk,
    /// Tries to start the node on a copy of another node's disk, and then gives it its own disk back.
    CopyDisk,
    /// Tries to start the node on data directories that it must reject for other reasons, such as a newer
    /// format, and then gives it its own disk back.
    ForeignDirectory,
    /// Makes it impossible to rename the existing directories, as on overlayfs. The node keeps running.
    PinDirectories,
    /// Another process takes the disk's free space. Space that the node releases stays free. The node keeps
    /// running.
    FillDisk,
    /// Like `FillDisk`, but the other process also takes all space that the node releases.
    ExhaustDisk,
    /// Ends `FillDisk` or `ExhaustDisk`. The node keeps running.
    FreeDisk,
}

/// A scheduled change to a node's disk. It follows the scenario's other faults that have the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OfflineDiskFault {
    /// The injection time, in milliseconds since the start of fault injection.
    pub at_ms: u64,
    pub kind: OfflineDiskFaultKind,
    /// The node's id.
    pub node: usize,
}
