//! Checks that the store to which a cluster moves has everything that the cluster cannot upload again.
//!
//! The stores need not be equal, because a running cluster keeps writing to the old one. An object that the old store
//! has lost too is not required, because no copy can supply it.

use crate::backup::{self, BACKUPS_PREFIX};
use crate::names::{ObjectName, TOPICS_PREFIX, split_topic, topic_prefix};
use crate::ownership::{self, OwnershipStatus};
use crate::probe::{self, StoreChangeError};
use crate::store::{ListedObject, Store, list_parsed};
use crate::{garbage, history, parallel};
use highwater_core::ids::{Offset, TopicId};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};

/// The inputs of the check.
#[derive(Clone, Copy, Debug)]
pub struct CompletenessCheck<'a> {
    pub new: &'a dyn Store,
    /// The store that the cluster leaves. `None` if it is lost or unreachable.
    pub old: Option<&'a dyn Store>,
    pub image: &'a MetadataImage,
    /// The metadata with which `new` has recently passed. Only later uploads and topic deletions are then checked.
    pub passed: Option<&'a MetadataImage>,
}

impl CompletenessCheck<'_> {
    /// Reads listings, manifests and backups, but no records. Stops at the first missing object.
    pub async fn run(&self) -> Result<(), StoreChangeError> {
        self.check_tiered_partitions().await?;
        let needs_comparison =
            self.passed.is_none_or(|passed| passed.topics().any(|topic| self.is_deleted(topic.id)));
        let Some(old) = self.old else { return Ok(()) };
        // An empty store is no copy: it starts a new history of backups.
        if needs_comparison
            && matches!(probe::ownership_status(self.new, self.image).await?, OwnershipStatus::Owned(_))
        {
            self.check_backups(old).await?;
            self.check_deleted_topics(old).await?;
            self.check_sizes(old).await?;
        }
        Ok(())
    }

    fn is_deleted(&self, topic_id: TopicId) -> bool {
        self.image.topic_by_id(topic_id).is_none()
    }

    async fn check_tiered_partitions(&self) -> Result<(), StoreChangeError> {
        let mut pointers = Vec::from_iter(self.image.pointers().map(|(id, pointer)| (id, *pointer)));
        pointers.retain(|(id, pointer)| {
            let passed = self.passed.and_then(|passed| passed.pointer(*id));
            ownership::is_required_in_store(self.image, pointer)
                && passed
                    .is_none_or(|passed| (passed.manifest, passed.kind) != (pointer.manifest, pointer.kind))
        });
        let topics = Vec::from_iter(pointers.chunk_by(|a, b| a.0.topic_id == b.0.topic_id));
        // An audit holds the listings of all its topics in memory.
        for batch in topics.chunks(parallel::SMALL_OBJECTS) {
            for audit in garbage::audit(self.new, &batch.concat()).await? {
                let Some(first) = audit.lost.first() else { continue };
                let Some(old) = self.old else {
                    return Err(StoreChangeError::MissingWithoutSource(first.name.to_string()));
                };
                let in_old = garbage::audit(old, &[(audit.partition, audit.pointer)]).await?;
                let lost_in_old =
                    SortedSet::from_iter(in_old.iter().flat_map(|audit| &audit.lost).map(|lost| lost.name));
                if let Some(lost) = audit.lost.iter().find(|lost| !lost_in_old.contains(&lost.name)) {
                    let name = lost.name.to_string();
                    return Err(if lost.is_truncated {
                        StoreChangeError::TruncatedObject(name)
                    } else {
                        StoreChangeError::MissingObject(name)
                    });
                }
            }
        }
        Ok(())
    }

    /// Requires each backup that has a deleted topic, or trimmed records that the copy's preceding backup lacks.
    async fn check_backups(&self, old: &dyn Store) -> Result<(), StoreChangeError> {
        let originals = backup::list(old).await?;
        let copies = backup::list(self.new).await?;
        let mut preceding = (None, MetadataImage::default());
        for name in originals.into_iter().rev() {
            let Err(position) = copies.binary_search(&name) else { continue };
            let Ok(missing) = history::load_backup(old, name).await? else { continue };
            let preceding_name = copies[..position].last().copied();
            if preceding.0 != preceding_name {
                preceding = (preceding_name, MetadataImage::default());
                if let Some(name) = preceding_name
                    && let Ok(backup) = history::load_backup(self.new, name).await?
                {
                    preceding.1 = backup.image;
                }
            }
            if let Some(topic) = self.topic_with_deleted_records(&missing.image, &preceding.1)
                && self.is_only_in(old, &name.to_string()).await?
            {
                return Err(StoreChangeError::MissingBackup { backup: name, topic });
            }
        }
        Ok(())
    }

    /// Returns the name of a topic in `missing` that is deleted, or has trimmed records beyond those in `copied`.
    fn topic_with_deleted_records(&self, missing: &MetadataImage, copied: &MetadataImage) -> Option<String> {
        missing.pointers().filter(|(_, pointer)| pointer.has_records()).find_map(|(id, pointer)| {
            let topic = missing.topic_by_id(id.topic_id).filter(|topic| !topic.is_internal())?;
            let first_uncopied = copied.pointer(id).map_or(Offset::ZERO, |copy| copy.end).max(pointer.start);
            let is_trimmed =
                self.image.pointer(id).is_some_and(|current| first_uncopied < current.start.min(pointer.end));
            (is_trimmed || self.is_deleted(topic.id)).then(|| topic.name.to_string())
        })
    }

    /// Requires every object of a deleted topic that `old` still has.
    async fn check_deleted_topics(&self, old: &dyn Store) -> Result<(), StoreChangeError> {
        let mut after: Option<String> = None;
        loop {
            let page = old.list(TOPICS_PREFIX, after.as_deref()).await?;
            let Some(last) = page.last() else { return Ok(()) };
            let topics =
                SortedSet::from_iter(page.iter().filter_map(|listed| Some(split_topic(&listed.name)?.0)));
            for topic_id in topics {
                if self.is_deleted(topic_id) {
                    self.check_objects(old, &topic_prefix(topic_id)).await?;
                }
            }
            // Skip the rest of the last topic: `~` sorts after every name that Highwater writes.
            let topic_end = split_topic(&last.name).map(|(id, _)| format!("{}~", topic_prefix(id)));
            after = topic_end.max(Some(last.name.clone()));
        }
    }

    async fn check_objects(&self, old: &dyn Store, prefix: &str) -> Result<(), StoreChangeError> {
        let copies = SortedSet::from_iter(list_parsed(self.new, prefix, ObjectName::parse).await?);
        for name in list_parsed(old, prefix, ObjectName::parse).await? {
            if !copies.contains(&name) && self.is_only_in(old, &name.to_string()).await? {
                return Err(StoreChangeError::MissingObject(name.to_string()));
            }
        }
        Ok(())
    }

    /// Rejects an object that an interrupted copy has left shorter than its original. The cluster would count it as
    /// present, and a copy that overwrites nothing would not complete it.
    async fn check_sizes(&self, old: &dyn Store) -> Result<(), StoreChangeError> {
        for prefix in [BACKUPS_PREFIX, TOPICS_PREFIX] {
            let mut after: Option<String> = None;
            loop {
                let originals = old.list(prefix, after.as_deref()).await?;
                let copies = self.new.list(prefix, after.as_deref()).await?;
                let Some((last_original, last_copy)) = originals.last().zip(copies.last()) else { break };
                let sizes = SortedMap::from_iter(originals.iter().map(|listed| (&listed.name, listed.bytes)));
                let is_truncated =
                    |copy: &&ListedObject| sizes.get(&copy.name).is_some_and(|bytes| copy.bytes < *bytes);
                if let Some(copy) = copies.iter().find(is_truncated) {
                    return Err(StoreChangeError::TruncatedObject(copy.name.clone()));
                }
                after = Some(std::cmp::min(&last_original.name, &last_copy.name).clone());
            }
        }
        Ok(())
    }

    /// Confirms a difference between two listings, which may be stale or overlap a garbage collection.
    async fn is_only_in(&self, old: &dyn Store, name: &str) -> Result<bool, StoreChangeError> {
        Ok(!garbage::exists(self.new, name).await? && garbage::exists(old, name).await?)
    }
}
