//! Detects a node that runs on a copy of its data directory, so that garbage collection can spare the objects that
//! the original still needs.
//!
//! The [lease] reveals a copy only once both clusters have run. While the original is stopped, a copy
//! has the same metadata and tokens as a restarted node. Each node therefore records its [`Placement`] in the store,
//! once per ownership generation.
//!
//! A changed placement cannot distinguish a clone from a moved node. The cluster therefore keeps uploading, and only
//! withholds deletions while such a node is the active controller. The operator confirms a move with
//! `highwater backup reclaim`, which starts a new generation.

use crate::lease;
use crate::sealed::{self, EnvelopeTag};
use crate::store::{Store, StoreError};
use highwater_core::ids::{BrokerId, DirectoryId};
use serde::{Deserialize, Serialize};

const TAG: EnvelopeTag = *b"HWpl";

/// The explanation of [`PlacementStatus::Changed`] for the operator.
pub const DELETIONS_WITHHELD_MESSAGE: &str = "nothing is deleted from the object store, because the active controller's \
    data directory was copied or its advertised host has changed. If this cluster is a clone, give it another \
    highwater.tiering.url. If it is the real cluster, confirm that with `highwater backup reclaim --execute`";

/// Where a node runs. A restart preserves all fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The id of the data directory, which its copies share.
    pub directory_id: DirectoryId,
    /// The inode of a file in the data directory. A copy of the files changes it, but a volume snapshot does not.
    pub inode: u64,
    /// The host that the node advertises, which reveals a volume snapshot on another machine.
    pub host: String,
}

/// The result of [`Placement::verify`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlacementStatus {
    /// Nothing suggests that the data directory also exists elsewhere.
    Original,
    /// The data directory has run elsewhere in this generation, or the record is unreadable.
    Changed,
}

impl Placement {
    /// Compares this placement of `node` with the one that the store has for `generation`. Records it if the store has
    /// none for this data directory, as after the replacement of a disk.
    pub async fn verify(
        &self,
        store: &dyn Store,
        generation: u32,
        node: BrokerId,
    ) -> Result<PlacementStatus, StoreError> {
        let name = name(generation, node);
        match lease::get(store, &name).await?.map(|bytes| sealed::open::<Self>(TAG, &bytes)) {
            Some(Ok(recorded)) if recorded == *self => {}
            Some(Ok(recorded)) if recorded.directory_id == self.directory_id => {
                return Ok(PlacementStatus::Changed);
            }
            Some(Err(_)) => return Ok(PlacementStatus::Changed),
            Some(Ok(_)) | None => store.put(&name, vec![sealed::seal(TAG, self)]).await?,
        }
        Ok(PlacementStatus::Original)
    }
}

/// Earlier releases ignore this name, because it does not end in a lease's term.
fn name(generation: u32, node: BrokerId) -> String {
    format!("{}node-{}", lease::prefix(generation), node.0)
}

#[cfg(test)]
mod tests {
    use super::PlacementStatus::{Changed, Original};
    use super::*;
    use crate::memory::{MemoryStore, run_ready};

    #[test]
    fn a_copy_counts_as_changed_until_the_next_generation() {
        let store = MemoryStore::default();
        let verify = |placement: &Placement, generation| {
            run_ready(placement.verify(&store, generation, BrokerId(1))).unwrap()
        };
        let original = Placement { directory_id: DirectoryId([1; 16]), inode: 12, host: "prod".to_owned() };
        let file_copy = Placement { inode: 13, ..original.clone() };
        let snapshot = Placement { host: "staging".to_owned(), ..original };
        let starts = [&original, &file_copy, &snapshot, &file_copy, &original];
        assert_eq!(starts.map(|it| verify(it, 0)), [Original, Changed, Changed, Changed, Original]);
        assert_eq!([&snapshot, &original].map(|it| verify(it, 1)), [Original, Changed]);
        assert_eq!(run_ready(lease::newest(&store, 0, None)), Ok(None));

        let new_disk = Placement { directory_id: DirectoryId([2; 16]), ..file_copy };
        assert_eq!(verify(&new_disk, 0), Original);
        run_ready(store.put(&name(0, BrokerId(1)), vec!["damaged".into()])).unwrap();
        assert_eq!(verify(&new_disk, 0), Changed);
    }
}
