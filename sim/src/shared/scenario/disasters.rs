//! The endings of a run that destroy data on the nodes' disks.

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
    /// All machines lose power at once, and with it their unflushed data.
    Blackout,
    /// An operator unregisters a broker that is still running and leads a partition.
    UnregisteredLeader,
}

impl DisasterKind {
    /// The endings from which a run draws one. An ending that is listed twice is twice as likely.
    pub const DRAWN: &[Self] = &[
        Self::DamagedRecords,
        Self::DamagedOffsets,
        Self::LostLeader,
        Self::Blackout,
        Self::UnregisteredLeader,
    ];
}
