//! Separates the uploads of one cluster from those of other owners of the store.

use highwater_core::ids::Offset;
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::ObjectId;

/// Selects the objects that one cluster has uploaded, by their ids.
///
/// A clone on a copy of the disks writes in the generation of its original. The clone commits a lease token first, so its
/// objects have higher metadata offsets than the last backup that both clusters share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UploadFilter {
    /// The cluster's generations, each with the offset of the last shared backup if a clone has continued it.
    fork_offsets: SortedMap<u32, Option<Offset>>,
    /// The manifests that the cluster is known to have written, whatever their metadata offsets.
    manifests: SortedSet<ObjectId>,
}

impl UploadFilter {
    /// Selects the objects of `generation`, up to the metadata offset `fork_offset` if there is one.
    pub(crate) fn add_generation(&mut self, generation: u32, fork_offset: Option<Offset>) {
        self.fork_offsets.insert(generation, fork_offset);
    }

    /// Selects the manifests of one of the cluster's backups. Only the first backup after a reclaim identifies the
    /// cluster's own uploads between the last shared backup and the start of the clone.
    pub(crate) fn add_manifests(&mut self, image: &MetadataImage) {
        self.manifests.extend(image.pointers().filter_map(|(_, pointer)| pointer.manifest));
    }

    /// Whether a clone has continued `generation`.
    pub(crate) fn is_forked(&self, generation: u32) -> bool {
        self.fork_offsets.get(&generation).is_some_and(Option::is_some)
    }

    /// Whether the cluster has uploaded the object `id`.
    pub fn contains(&self, id: &ObjectId) -> bool {
        let fork_offset = self.fork_offsets.get(&id.generation);
        fork_offset.is_some_and(|fork| fork.is_none_or(|offset| id.metadata_offset <= offset))
            || self.manifests.contains(id)
    }
}
