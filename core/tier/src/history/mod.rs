//! The history of a store's backups.
//!
//! ```text
//!  branch 0   a ── b ── c ───────────── f ── g      generation 0 wrote a to c; generation 2 restored c
//!                  └──────── d ── e                 branch 1: generation 1 restored b
//! ```
//!
//! The backups of one generation form a chain. The generation's [`RestoreReceipt`] records the parent of the first, as a
//! timeline's history file does in PostgreSQL, so the format of a backup is the same in all releases. After a reclaim, the
//! parent is the reclaiming cluster's own last backup, which the lease tokens identify.

mod branches;
mod fork;
mod receipt;
mod search;
mod uploads;
mod writers;

pub use branches::{Branch, History, Origin};
pub use receipt::{
    Ancestor, CopiedPartition, ReceiptDetails, RequestedTime, RestoreReceipt, TopicReplication,
};
pub use search::{BackupSummary, SelectedBackup, find_unreadable_backups, newest_backup};
pub(crate) use search::{NameUsage, find_name_usage, find_topics, load_backup};
pub use uploads::UploadFilter;
pub use writers::BackupWriter;
pub(crate) use writers::find_rival_writers;

use crate::backup::{self, BackupName};
use crate::store::{Store, StoreError};
use highwater_core::coordinator::internal_topics::TRANSACTIONS_TOPIC;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::sorted::SortedMap;

/// Reads the history of the store's backups. Downloads backups only for generations whose receipt names no parent.
pub async fn load(store: &dyn Store) -> Result<History, StoreError> {
    let backups = backup::list(store).await?;
    let receipts = RestoreReceipt::read_all(store).await?;
    let mut origins = SortedMap::from_iter(
        receipts.iter().filter_map(|(generation, receipt)| Some((*generation, receipt.origin()?))),
    );
    let generations = Vec::from_iter(backups.chunk_by(|a, b| a.generation == b.generation));
    for (index, generation) in generations.iter().enumerate().skip(1) {
        let first = generation[0];
        if !origins.contains_key(&first.generation) {
            origins.insert(first.generation, infer_origin(store, first, &generations[..index]).await?);
        }
    }
    let mut history = History::new(&backups, origins);
    history.receipts = receipts;
    Ok(history)
}

/// Determines whether `first` certainly continues a backup of one of the `earlier` generations.
async fn infer_origin(
    store: &dyn Store,
    first: BackupName,
    earlier: &[&[BackupName]],
) -> Result<Origin, StoreError> {
    let Ok(child) = load_backup(store, first).await? else { return Ok(Origin::Unknown) };
    let mut contained = None;
    for (&name, preceding) in earlier.iter().rev().filter_map(|backups| backups.split_last()) {
        let Ok(parent) = load_backup(store, name).await? else { continue };
        let own = if is_own_history(&child.image, &parent.image) && name.offset <= first.offset {
            Some(name)
        } else {
            if contained.is_none() && has_same_uploads(&child.image, &parent.image) {
                contained = Some(name);
            }
            Box::pin(fork::find_last_shared_backup(store, preceding, &parent.image, &child)).await?
        };
        if let Some(own) = own {
            return Ok(contained.map_or(Origin::SameCluster(own), |other| Origin::Rejoined { own, other }));
        }
        if contained.is_some() && parent.image.store_mark() == child.image.store_mark() {
            // The cluster was rolled back, so an earlier generation would skip a part of its own history.
            break;
        }
    }
    Ok(contained.map_or(Origin::Unknown, Origin::Restored))
}

/// Whether the `current` metadata descends from the `saved` metadata of a backup: both have the same store mark
/// (the cluster's random identity in the object store), and `current` knows the last lease token in `saved`, if
/// there is one.
pub fn is_own_history(current: &MetadataImage, saved: &MetadataImage) -> bool {
    let last_token = saved.store_lease().tokens.last();
    saved.store_mark() == current.store_mark()
        && last_token.is_none_or(|token| current.store_lease().tokens.contains(token))
}

/// Whether `child` has every restorable topic of `parent`, and each partition ends with the same upload. A restore may
/// append markers to a partition, but preserves the time of its last upload.
fn has_same_uploads(child: &MetadataImage, parent: &MetadataImage) -> bool {
    let has_upload = |partition: TopicPartition| {
        let Some(before) = parent.pointer(partition).filter(|pointer| pointer.has_records()) else {
            return true;
        };
        child
            .pointer(partition)
            .is_some_and(|after| after.uploaded_at == before.uploaded_at && after.bytes >= before.bytes)
    };
    let mut topics = parent.topics().filter(|topic| &*topic.name != TRANSACTIONS_TOPIC);
    topics.all(|topic| child.topic_by_id(topic.id).is_some() && partitions_of(topic).all(has_upload))
}

/// Returns the partitions of `topic` in index order.
pub(crate) fn partitions_of(topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    topic.partitions.iter().map(|(index, _)| TopicPartition { topic_id: topic.id, partition: *index })
}
