//! The endings of a run in which an operator recovers a cluster.

use serde::{Deserialize, Serialize};

/// A loss of the cluster's own state with which a cluster run can end, and from which an operator recovers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecoveryKind {
    /// A majority of the voters lose their disks, and an operator runs `recover-quorum`.
    LostQuorum,
}

impl RecoveryKind {
    /// The endings from which a run draws one. An ending that is listed twice is twice as likely.
    pub const DRAWN: &[Self] = &[Self::LostQuorum];
}
