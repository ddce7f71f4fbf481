//! Finds the offsets that the store marks as lost, because their records were damaged before their upload.

use super::referenced::{ManifestLoadError, ReferencedObjects};
use crate::parallel;
use crate::store::{Store, StoreError, StoreErrorKind};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::tier::ManifestPointer;
use std::ops::Range;

/// A range of a partition's offsets for which the store has a placeholder instead of the records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredGap {
    pub partition: TopicPartition,
    pub offsets: Range<Offset>,
}

/// Returns the gaps in the stored records that `pointers` reference, in the order of `pointers` and then by
/// offset. Reads each manifest and its pages, but downloads no records. Skips a partition whose manifest is
/// missing or damaged, which [`audit`](super::audit) reports.
pub async fn find_gaps(
    store: &dyn Store,
    pointers: &[(TopicPartition, ManifestPointer)],
) -> Result<Vec<StoredGap>, StoreError> {
    let reads = pointers.iter().map(|(partition, pointer)| Box::pin(gaps_of(store, *partition, pointer)));
    Ok(parallel::try_join_all(Vec::from_iter(reads).into_iter()).await?.concat())
}

async fn gaps_of(
    store: &dyn Store,
    partition: TopicPartition,
    pointer: &ManifestPointer,
) -> Result<Vec<StoredGap>, StoreError> {
    let mut gaps = match ReferencedObjects::load_with_retry(store, partition, pointer).await {
        Ok(referenced) => referenced.gaps,
        Err(ManifestLoadError::Store(_, error)) if error.kind != StoreErrorKind::NotFound => {
            return Err(error);
        }
        Err(ManifestLoadError::Store(..) | ManifestLoadError::Format(..)) => Vec::new(),
    };
    gaps.sort_by_key(|offsets| offsets.start);
    Ok(gaps.into_iter().map(|offsets| StoredGap { partition, offsets }).collect())
}
