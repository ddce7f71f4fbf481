//! Audits the store for partitions that have lost an object. An idle partition would not otherwise detect the
//! loss.

use super::named::{Named, NamedError};
use crate::names::{ObjectName, TOPICS, partition_prefix};
use crate::store::{Store, StoreError, StoreErrorKind};
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::SortedSet;
use highwater_core::tier::Pointer;

/// A manifest pointer that references a missing object or a damaged manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The first missing or damaged object that the audit found.
    pub object: ObjectName,
    pub pointer: Pointer,
}

/// Returns the pointers in `image` that reference a missing object or a damaged manifest. Lists the store once
/// and reads each partition's manifest, but downloads no chunk.
pub async fn audit(store: &dyn Store, image: &MetadataImage) -> Result<Vec<Broken>, StoreError> {
    let mut audit = Audit { store, image, done: SortedSet::new(), broken: Vec::new() };
    // The objects of a partition are adjacent in a listing.
    let mut listed: Vec<ObjectName> = Vec::new();
    let mut after: Option<String> = None;
    loop {
        let mut page = store.list(TOPICS, after.as_deref()).await?;
        for object in page.iter().filter_map(|listed| ObjectName::parse(&listed.name)) {
            if let Some(before) = listed.first().filter(|before| before.partition != object.partition) {
                audit.check(before.partition, &listed).await?;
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

struct Audit<'a> {
    store: &'a dyn Store,
    image: &'a MetadataImage,
    done: SortedSet<TopicPartition>,
    broken: Vec<Broken>,
}

impl Audit<'_> {
    async fn check(&mut self, partition: TopicPartition, listed: &[ObjectName]) -> Result<(), StoreError> {
        let Some(pointer) = self.image.pointer(partition).filter(|_| self.done.insert(partition)) else {
            return Ok(());
        };
        let object = first_lost(self.store, partition, pointer, listed).await?;
        self.broken.extend(object.map(|object| Broken { object, pointer: *pointer }));
        Ok(())
    }
}

/// Returns whether `pointer` references a missing object or a damaged manifest. This is [`audit`] for a single
/// partition.
pub(crate) async fn has_lost_object(
    store: &dyn Store,
    partition: TopicPartition,
    pointer: &Pointer,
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
    pointer: &Pointer,
    listed: &[ObjectName],
) -> Result<Option<ObjectName>, StoreError> {
    let load = || Named::load(store, partition, [Some(pointer), None]);
    let loaded = match load().await {
        // The bytes may have been corrupted in transit, so retry once.
        Err(NamedError::Format(..)) => load().await,
        loaded => loaded,
    };
    match loaded {
        Ok(named) => first_missing(store, named.without(partition, listed)).await,
        Err(NamedError::Store(_, error)) if error.kind != StoreErrorKind::NotFound => Err(error),
        Err(NamedError::Store(object, _) | NamedError::Format(object, _)) => Ok(Some(object)),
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
            got => drop(got?),
        }
    }
    Ok(None)
}
