//! The endings of a run that test the object store.

use serde::{Deserialize, Serialize};

/// A test of the object store with which a cluster run can end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StoreEnding {
    /// All disks are lost, and an operator restores the cluster from a backup.
    RestoredCluster,
    /// An operator deletes a topic, and then restores it.
    RestoredTopic,
    /// A chunk is deleted from the object store after its records have left all disks.
    LostChunk,
}

impl StoreEnding {
    /// The endings from which a run draws one. An ending that is listed twice is twice as likely.
    pub const DRAWN: &[Self] =
        &[Self::RestoredCluster, Self::RestoredCluster, Self::RestoredTopic, Self::LostChunk];

    /// Whether the cluster may lose acknowledged records that it had uploaded.
    pub const fn is_disaster(self) -> bool {
        matches!(self, Self::LostChunk)
    }
}
