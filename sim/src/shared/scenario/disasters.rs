//! The endings of a run that damage, fill or stall the nodes' disks.

use serde::{Deserialize, Serialize};

/// A fault that may lose acknowledged data or otherwise exceeds the usual limits on fault injection. A cluster
/// run can end with one, to exercise last-resort recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DisasterKind {
    /// A batch is corrupted on the only in-sync replica.
    DamagedRecords,
    /// A committed offset is corrupted on the only replica of its coordinator's partition.
    DamagedOffsets,
    /// The only in-sync replica crashes, and an operator triggers an unclean election.
    LostLeader,
    /// An unclean election chooses between two followers with logs of different lengths. Needs five nodes.
    LongestLog,
    /// The only in-sync replica is rolled back to before records that its followers have. Needs five nodes.
    RolledBackLeader,
    /// The only replica of a partition starts without its disk. That disk, or an older copy of it, returns later.
    UnmountedDisk,
    /// All machines lose power at once, and with it their unflushed data.
    Blackout,
    /// An operator unregisters a broker that is still running and leads a partition.
    UnregisteredLeader,
    /// The only replica of a partition loses files, segments or batches while its node is down.
    LostLastCopy,
    /// The only replica of a partition loses a segment with transaction markers, together with their index.
    LostMarker,
    /// A node cannot remove the directory of a deleted log for a while.
    FailedRemoval,
    /// A node that has the only replica of a partition loses the files that it can rebuild.
    DamagedDerivedFiles,
    /// The same replica loses a segment twice, while other replicas are intact.
    RepeatedDamage,
    /// A leader's disk fills up, and is freed again.
    FullDisk,
    /// A leader's disk stalls for longer than `highwater.disk.stall.ms`.
    StalledDisk,
    /// A client searches by timestamp while a deletion of records waits for a stalled disk.
    SearchDuringStall,
    /// A second process with an empty disk starts with the id of a running node.
    DuplicateNodeId,
    /// A second process starts on a copy of the disk of a running node.
    ClonedNode,
    /// The only replica of a partition boots with a clock that is far ahead.
    WrongClock,
    /// A node reaches the others, but their connections to its peer port are dropped.
    FirewalledNode,
}

impl DisasterKind {
    /// The endings from which a run draws one. An ending that is listed twice is twice as likely. The
    /// endings that leave the cluster intact are drawn separately, as audits that precede these.
    pub const DRAWN: &[Self] = &[
        Self::DamagedRecords,
        Self::DamagedOffsets,
        Self::LostLeader,
        Self::Blackout,
        Self::UnregisteredLeader,
        Self::UnmountedDisk,
    ];

    pub(super) const fn nodes_min(self) -> usize {
        match self {
            Self::DamagedRecords
            | Self::DamagedOffsets
            | Self::Blackout
            | Self::LostLastCopy
            | Self::LostMarker
            | Self::FailedRemoval
            | Self::DamagedDerivedFiles
            | Self::FullDisk
            | Self::SearchDuringStall => 1,
            Self::WrongClock | Self::FirewalledNode => 2,
            Self::LostLeader
            | Self::UnmountedDisk
            | Self::UnregisteredLeader
            | Self::RepeatedDamage
            | Self::StalledDisk
            | Self::DuplicateNodeId
            | Self::ClonedNode => 3,
            Self::LongestLog | Self::RolledBackLeader => 5,
        }
    }
}
