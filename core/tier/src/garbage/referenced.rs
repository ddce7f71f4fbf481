//! Collects the objects that a partition's pointers reference: manifests, manifest pages and chunks. Garbage
//! collection and the audit use the set.

use crate::manifest::{Manifest, ManifestEntry, ManifestPage};
use crate::names::{ObjectKind, ObjectName};
use crate::sealed::FormatError;
use crate::store::{Store, StoreError};
use bytes::Bytes;
use highwater_core::ids::TopicPartition;
use highwater_core::sorted::SortedSet;
use highwater_core::tier::{ManifestPointer, ObjectId};
use std::fmt;

/// The set of stored objects (manifests, manifest pages and chunks of records) that are reachable from a
/// partition's metadata. It uses about 150 bytes for each chunk.
#[derive(Debug)]
pub(super) struct ReferencedObjects {
    objects: SortedSet<(ObjectId, ObjectKind)>,
    /// The entries of the referenced chunks, in no particular order.
    pub(super) chunks: Vec<ManifestEntry>,
}

/// The reason why a manifest or manifest page cannot be read.
#[derive(Debug)]
pub(super) enum ManifestLoadError {
    Store(ObjectName, StoreError),
    Format(ObjectName, FormatError),
}

impl fmt::Display for ManifestLoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store(name, error) => write!(f, "{name} cannot be read: {error}"),
            Self::Format(name, error) => write!(f, "{name} cannot be read: {error}"),
        }
    }
}

impl ReferencedObjects {
    /// Collects all stored objects of `partition` that are reachable from up to two `pointers`, the metadata
    /// entries that each name a manifest. Reads those manifests and their pages, and reads a shared page only
    /// once.
    pub(super) async fn load(
        store: &dyn Store,
        partition: TopicPartition,
        pointers: [Option<&ManifestPointer>; 2],
    ) -> Result<Self, ManifestLoadError> {
        let mut referenced = Self { objects: SortedSet::new(), chunks: Vec::new() };
        for pointer in pointers {
            if let Some(pointer) = pointer
                && let Some(id) = pointer.manifest
            {
                referenced.add_manifest(store, ObjectName::manifest(partition, id), pointer).await?;
            }
        }
        Ok(referenced)
    }

    /// Like [`Self::load`] for one pointer, but retries once if a manifest or page cannot be decoded, because its
    /// bytes may have been corrupted in transit.
    pub(super) async fn load_with_retry(
        store: &dyn Store,
        partition: TopicPartition,
        pointer: &ManifestPointer,
    ) -> Result<Self, ManifestLoadError> {
        let load = || Self::load(store, partition, [Some(pointer), None]);
        match load().await {
            Err(ManifestLoadError::Format(..)) => load().await,
            loaded => loaded,
        }
    }

    pub(super) fn contains(&self, object: &ObjectName) -> bool {
        self.objects.contains(&(object.id, object.kind))
    }

    async fn add_manifest(
        &mut self,
        store: &dyn Store,
        root: ObjectName,
        pointer: &ManifestPointer,
    ) -> Result<(), ManifestLoadError> {
        if !self.objects.insert((root.id, root.kind)) {
            return Ok(());
        }
        let manifest = Manifest::decode(&get(store, root).await?, pointer);
        let mut entries = manifest.map_err(|error| ManifestLoadError::Format(root, error))?.entries;
        while let Some(entry) = entries.pop() {
            let name = entry.name(root.partition);
            let is_new = self.objects.insert((name.id, name.kind));
            if is_new && entry.is_chunk() {
                self.chunks.push(entry);
            } else if is_new {
                let page = ManifestPage::decode(&get(store, name).await?, &entry);
                entries.extend(page.map_err(|error| ManifestLoadError::Format(name, error))?.entries);
            }
        }
        Ok(())
    }
}

async fn get(store: &dyn Store, name: ObjectName) -> Result<Bytes, ManifestLoadError> {
    store.get(&name.to_string(), None).await.map_err(|error| ManifestLoadError::Store(name, error))
}
