//! Audits the store for partitions that have lost an object. An idle partition would not otherwise detect the
//! loss.

use super::referenced::{ManifestLoadError, ReferencedObjects};
use crate::names::{ObjectName, TOPICS_PREFIX, partition_prefix};
use crate::store::{Store, StoreError, StoreErrorKind};
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedSet;
use highwater_core::tier::ManifestPointer;

/// An audit finding: a partition's manifest pointer (its entry in the metadata) that directly or indirectly
/// references a missing object or a damaged manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokenPointer {
    /// The first missing or damaged object that the audit found.
    pub object: ObjectName,
    pub pointer: ManifestPointer,
}

/// Finds the partitions in `image` whose stored data include a missing object or a damaged manifest. Lists the
/// store once and reads each partition's manifest and manifest pages, but downloads no records.
pub async fn audit(store: &dyn Store, image: &MetadataImage) -> Result<Vec<BrokenPointer>, StoreError> {
    let mut audit = StoreAudit { store, image, checked: SortedSet::new(), broken: Vec::new() };
    // The objects of a partition are adjacent in a listing.
    let mut listed: Vec<ObjectName> = Vec::new();
    let mut after: Option<String> = None;
    loop {
        let mut page = store.list(TOPICS_PREFIX, after.as_deref()).await?;
        for object in page.iter().filter_map(|listed| ObjectName::parse(&listed.name)) {
            if let Some(previous) = listed.first().filter(|previous| previous.partition != object.partition) {
                audit.check(previous.partition, &listed).await?;
                listed.clear();
            }
            listed.push(object);
        }
        let Some(last) = page.pop() else { break };
        after = Some(last.name);
    }
    if let Some(last) = listed.first() {
        audit.check(last.partition, &listed).await?;
    }
    for partition in Vec::from_iter(image.pointers().map(|(partition, _)| partition)) {
        audit.check(partition, &[]).await?;
    }
    Ok(audit.broken)
}

struct StoreAudit<'a> {
    store: &'a dyn Store,
    image: &'a MetadataImage,
    checked: SortedSet<TopicPartition>,
    broken: Vec<BrokenPointer>,
}

impl StoreAudit<'_> {
    async fn check(&mut self, partition: TopicPartition, listed: &[ObjectName]) -> Result<(), StoreError> {
        let Some(pointer) = self.image.pointer(partition).filter(|_| self.checked.insert(partition)) else {
            return Ok(());
        };
        let object = first_lost(self.store, partition, pointer, listed).await?;
        self.broken.extend(object.map(|object| BrokenPointer { object, pointer: *pointer }));
        Ok(())
    }
}

/// Returns whether the manifest that `pointer` names, or one of its pages, is damaged or missing, or references
/// a missing object. This is [`audit`] for a single partition.
pub(crate) async fn has_lost_object(
    store: &dyn Store,
    partition: TopicPartition,
    pointer: &ManifestPointer,
) -> Result<bool, StoreError> {
    let (prefix, mut listed, mut after) = (partition_prefix(partition), Vec::new(), None::<String>);
    loop {
        let mut page = store.list(&prefix, after.as_deref()).await?;
        listed.extend(page.iter().filter_map(|listed| ObjectName::parse(&listed.name)));
        let Some(last) = page.pop() else { break };
        after = Some(last.name);
    }
    Ok(first_lost(store, partition, pointer, &listed).await?.is_some())
}

async fn first_lost(
    store: &dyn Store,
    partition: TopicPartition,
    pointer: &ManifestPointer,
    listed: &[ObjectName],
) -> Result<Option<ObjectName>, StoreError> {
    match ReferencedObjects::load_with_retry(store, partition, pointer).await {
        Ok(referenced) => first_missing(store, referenced.without(partition, listed)).await,
        Err(ManifestLoadError::Store(_, error)) if error.kind != StoreErrorKind::NotFound => Err(error),
        Err(ManifestLoadError::Store(object, _) | ManifestLoadError::Format(object, _)) => Ok(Some(object)),
    }
}

/// Returns the first object in `unlisted` that does not exist. A listing may be stale, so only a GET request
/// proves that an object is missing.
async fn first_missing(
    store: &dyn Store,
    unlisted: Vec<ObjectName>,
) -> Result<Option<ObjectName>, StoreError> {
    for object in unlisted {
        match store.get(&object.to_string(), Some(0..1)).await {
            Err(error) if error.kind == StoreErrorKind::NotFound => return Ok(Some(object)),
            result => drop(result?),
        }
    }
    Ok(None)
}
