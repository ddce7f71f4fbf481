//! The faults that change a node's disk while the node is down, as a scenario schedules them.

use serde::{Deserialize, Serialize};

/// A change to a node's disk. Each kind except `SnapshotDisk` first kills the node if it is running. The run's
/// seed selects the log, the file and the position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OfflineDiskFaultKind {
    /// Removes the directory of a partition that has records.
    RemoveLog,
    /// Truncates a segment of a partition's log, and removes all later segments.
    ShortenLog,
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
