//! Garbage collection: deletes the objects that no backup within `highwater.tiering.delete.delay.ms` needs.
//!
//! The collector keeps no state between runs. Its decisions depend on a listing of the store and on one old
//! metadata backup, the *basis*: the newest backup of the cluster's own generation that is older than the
//! delay. (A generation numbers the clusters that have owned the store.) The collector first deletes the
//! backups older than the basis. It then deletes each object that the basis does not reference and that no
//! later manifest pointer can reference, because
//!
//! - the object belongs to an older generation, or
//! - its writer had seen no metadata newer than the basis, and one of the following holds:
//!   - the basis no longer contains the topic,
//!   - the basis has a pointer with the object's version or a later one, or
//!   - the basis has a later leader epoch.
//!
//! This is safe because a manifest references only objects that the previous manifest referenced and objects
//! created for its own version. A lost manifest may be [skipped](find_predecessor), because a basis that names it
//! deletes nothing of its partition.
//!
//! # Restores
//!
//! A restore breaks that rule, because it reinstates a manifest that later backups had dropped.
//!
//! An entire cluster is restored under a new generation, and writes its first backup only after the restore is
//! committed ([`backup::is_restore_pending`]). Backups of older generations never serve as a basis.
//!
//! A single topic is copied to a new id, within the same generation; earlier releases restore it under its old
//! id. `restore --topic` therefore writes a [`RestoreHold`] for the original and for the copy first, and only
//! then checks that its backup still exists. The collector uses the opposite
//! order: it deletes backups first and lists holds afterwards. So either the restore finds that its backup was
//! deleted, or the collector finds the hold. A hold protects the entire topic until the basis contains the
//! restored topic or shows that the restore failed.
//!
//! The holds of a copy contain its [receipt](crate::history::RestoreReceipt). They remain as long as a backup has the
//! copy, even when they no longer protect its objects.
//!
//! A stale listing can omit a hold. The collector therefore also retains every object that the current metadata
//! references, and every topic that is in the current metadata but not in the basis.
//!
//! # Objects that cannot be classified
//!
//! The collector deletes nothing from a partition whose manifest it cannot read, and no object whose name
//! Highwater would not have written.

mod audit;
mod hold;
mod referenced;

pub(crate) use audit::{ChunkListing, exists};
pub use audit::{LostObject, PartitionAudit, audit, audit_reuse_period, find_predecessor};
pub use hold::RestoreHold;

use crate::backup::{self, BackupError, BackupName, MetadataBackup};
use crate::lease::{self, Lease};
use crate::names::{ObjectName, TOPICS_PREFIX};
use crate::ownership::{self, OwnershipMarker};
use crate::store::{ListedObject, Store, StoreError, StoreErrorKind};
use highwater_core::ids::{TopicId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::time::Timestamp;
use highwater_core::time::millis;
use highwater_core::{guard, planted};
use referenced::{ManifestLoadError, ReferencedObjects};
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

/// The maximum number of concurrent DELETE requests. Before each batch of this size, garbage collection checks
/// that this cluster still owns the store.
const DELETE_BATCH_MAX: usize = 16;

/// Returns how long the active controller pauses between two garbage collection runs, given the delete delay.
pub fn interval(delay: Duration) -> Duration {
    (delay / 4).clamp(Duration::from_secs(1), Duration::from_secs(3600))
}

/// The inputs of one garbage collection run.
#[derive(Clone, Copy, Debug)]
pub struct CollectionParams<'a> {
    /// This cluster's ownership marker, the object that records which cluster may write to the store. Garbage
    /// collection stops if another cluster has superseded it.
    pub ownership_marker: &'a OwnershipMarker,
    /// The lease on the object store that this cluster's controller holds. Garbage collection stops if the
    /// lease is lost or contested. `None` if the cluster's feature level has no leases.
    pub lease: Option<Lease>,
    /// The time against which the ages of backups are measured ([`highwater_core::ageing`]).
    pub now: Timestamp,
    /// The minimum age of the metadata backup from which garbage collection determines the objects to keep
    /// (`highwater.tiering.delete.delay.ms`).
    pub delay: Duration,
    /// The current committed metadata.
    pub current_image: &'a MetadataImage,
}

/// The results of one garbage collection run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CollectionSummary {
    /// The metadata backup from which the run determined the objects to keep. `None` if this cluster has no
    /// suitable backup that is old enough, in which case nothing was deleted.
    pub basis: Option<BackupName>,
    /// The number of backups deleted.
    pub backups: u64,
    /// The number of deleted objects other than backups.
    pub objects: u64,
    /// The total size of the deleted objects, excluding backups.
    pub bytes: u64,
    /// The number of partitions and objects that were skipped because of an error.
    pub skipped: u64,
    /// The first error that caused a partition or object to be skipped.
    pub first_error: Option<String>,
}

/// The reason why a garbage collection run stopped early. The next run does the remaining work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CollectionError {
    /// Another cluster has taken ownership of the store, or another controller has taken the store lease, which
    /// permits a controller's cluster to write to the store.
    #[error("another cluster has taken ownership of the store")]
    OwnershipLost,
    /// A second cluster has used the store under this cluster's ownership marker (the object that identifies
    /// the store's owner), and may need the objects.
    #[error("a second cluster has run with the same ownership marker")]
    Contested,
    /// A request to the store failed.
    #[error("{0}")]
    Store(StoreError),
    /// The metadata backup from which garbage collection determines the objects to keep cannot be read.
    #[error("{0}")]
    Basis(BackupError),
    /// The metadata backup from which garbage collection would determine the objects to keep was written by
    /// another cluster, although its name has this cluster's generation number.
    #[error("another cluster has written the backup {0}")]
    ForeignBasis(BackupName),
}

impl From<StoreError> for CollectionError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

/// Runs garbage collection on the store once. Selects the newest metadata backup that is older than the delete
/// delay, deletes the older backups, and then deletes the objects that neither that backup nor later metadata
/// can reference. See the [module](self) for the rules.
pub async fn collect(
    store: &dyn Store,
    params: CollectionParams<'_>,
) -> Result<CollectionSummary, CollectionError> {
    let backups = backup::list(store).await?;
    let has_successor =
        backups.last().is_some_and(|newest| newest.generation > params.ownership_marker.generation);
    if !guard!(SweepHoldsClaim, !has_successor) {
        return Err(CollectionError::OwnershipLost);
    }
    let Some(name) = params.select_basis(&backups) else { return Ok(CollectionSummary::default()) };
    let basis = backup::load(store, name).await.map_err(CollectionError::Basis)?;
    if basis.image.store_mark() != params.current_image.store_mark() {
        return Err(CollectionError::ForeignBasis(name));
    }
    // An idle cluster writes no backups, so its last backup was still current one delete delay ago.
    let is_idle = params.current_image.offset() == name.offset
        && backups.last().is_some_and(|newest| newest.offset == name.offset);
    let basis_valid_until = if is_idle { params.now.minus_ms(millis(params.delay)) } else { name.time };
    let summary = CollectionSummary { basis: Some(name), ..CollectionSummary::default() };
    let mut run = CollectionRun {
        store,
        params,
        basis,
        basis_valid_until,
        last_topic: None,
        last_partition: None,
        batch: Vec::new(),
        summary,
    };
    run.delete_backups(&backups).await?;
    run.delete_objects().await?;
    Ok(run.summary)
}

impl CollectionParams<'_> {
    /// Selects the basis, the backup from which garbage collection determines the objects to keep: the newest
    /// backup that has this cluster's generation number, is at least as old as the delete delay, and is not
    /// ahead of the current metadata. `backups` must be sorted.
    ///
    /// Ignores backups that a wrong clock has dated: those in the future, and those that appear old but follow
    /// a recent one.
    fn select_basis(&self, backups: &[BackupName]) -> Option<BackupName> {
        // A backup that appears old but follows a recent one was dated by a slow clock. A backup dated in the
        // future is ignored.
        let dated = backups.iter().filter(|name| !name.is_from_future(self.now));
        let old = dated.take_while(|name| self.now.ms_since(name.time) >= millis(self.delay));
        let is_own = |name: &&BackupName| {
            name.generation == self.ownership_marker.generation && name.offset <= self.current_image.offset()
        };
        old.filter(is_own).last().copied()
    }
}

/// The state of a garbage collection run after it has loaded its basis, the old metadata backup from which it
/// determines the objects to keep.
struct CollectionRun<'a> {
    store: &'a dyn Store,
    params: CollectionParams<'a>,
    basis: MetadataBackup,
    /// The time up to which the cluster's metadata is known to have matched `basis`, the old backup from which
    /// the run determines the objects to keep.
    basis_valid_until: Timestamp,
    /// The most recently checked topic, and whether a `RestoreHold` (the marker of a topic restore) protects it
    /// from deletion. One entry suffices, because a topic's objects are adjacent in a listing.
    last_topic: Option<(TopicId, bool)>,
    /// The most recently checked partition and its referenced objects (`None` if its manifests could not be
    /// read).
    last_partition: Option<(TopicPartition, Option<ReferencedObjects>)>,
    /// The garbage objects that are queued for deletion.
    batch: Vec<ListedObject>,
    summary: CollectionSummary,
}

impl CollectionRun<'_> {
    /// Deletes the metadata backups older than `self.basis`, the oldest backup to keep. Also deletes each
    /// backup of the same metadata as `self.basis` that a wrong clock has dated in the future. Any failure ends
    /// the run, because no object may be deleted while a backup that references it still exists.
    async fn delete_backups(&mut self, backups: &[BackupName]) -> Result<(), CollectionError> {
        let basis = self.basis.name;
        let is_misdated_copy = |name: &BackupName| {
            let is_copy = name.generation == basis.generation && name.offset == basis.offset;
            is_copy && name.is_from_future(self.params.now)
        };
        let outdated = backups.iter().filter(|name| **name < basis || is_misdated_copy(name));
        let names: Vec<String> = outdated.map(ToString::to_string).collect();
        debug_assert!(!names.contains(&basis.to_string()), "a collection never deletes its basis");
        for batch in names.chunks(DELETE_BATCH_MAX) {
            for outcome in self.delete_concurrently(batch).await? {
                outcome?;
                self.summary.backups += 1;
            }
        }
        Ok(())
    }

    async fn delete_objects(&mut self) -> Result<(), CollectionError> {
        let mut after: Option<String> = None;
        loop {
            let page = self.store.list(TOPICS_PREFIX, after.as_deref()).await?;
            let Some(last) = page.last() else { return self.delete_batch().await };
            after = Some(last.name.clone());
            for listed in page {
                if self.is_garbage(&listed).await? {
                    self.batch.push(listed);
                }
                if self.batch.len() >= DELETE_BATCH_MAX {
                    self.delete_batch().await?;
                }
            }
        }
    }

    async fn is_garbage(&mut self, listed: &ListedObject) -> Result<bool, StoreError> {
        if let Some((topic_id, hold)) = RestoreHold::parse(&listed.name) {
            let is_needed_receipt = listed.bytes > 0 && self.basis.image.topic_by_id(topic_id).is_some();
            return Ok(!is_needed_receipt && self.is_hold_obsolete(topic_id, &hold));
        }
        let Some(object) = ObjectName::parse(&listed.name) else { return Ok(false) };
        if !planted!(SweepSparesUploads, true, self.is_decided_by_basis(&object)) {
            return Ok(false);
        }
        let topic_id = object.partition.topic_id;
        if self.is_newer_than_basis(topic_id) || self.may_be_referenced(&object).await? {
            return Ok(false);
        }
        Ok(!self.has_active_hold(topic_id).await?)
    }

    /// Returns whether the object's upload was already committed, or could no longer be committed, when
    /// `self.basis`, the oldest metadata backup to keep, was taken. If that backup does not reference such an
    /// object, no later upload can add a reference to it. Returns `false` if the upload may have been committed
    /// after that backup.
    fn is_decided_by_basis(&self, object: &ObjectName) -> bool {
        let (id, image) = (object.id, &self.basis.image);
        if id.generation != self.basis.name.generation {
            return id.generation < self.basis.name.generation;
        }
        if id.metadata_offset > image.offset() {
            return false;
        }
        let Some(state) = image.partition(object.partition) else {
            return image.topic_by_id(object.partition.topic_id).is_none();
        };
        let is_superseded =
            image.pointer(object.partition).is_some_and(|pointer| id.version <= pointer.version);
        is_superseded || id.leader_epoch < state.leader_epoch
    }

    /// Returns whether the topic is in the current metadata but not in `basis`, the oldest metadata backup to
    /// keep. Such a topic was created or restored after that backup.
    fn is_newer_than_basis(&self, topic_id: TopicId) -> bool {
        self.basis.image.topic_by_id(topic_id).is_none()
            && self.params.current_image.topic_by_id(topic_id).is_some()
    }

    /// Returns whether the current metadata or `basis`, the oldest metadata backup to keep, references the
    /// object. Also returns `true` if the partition's manifests cannot be read, except that an unavailable
    /// store is an error.
    async fn may_be_referenced(&mut self, object: &ObjectName) -> Result<bool, StoreError> {
        let partition = object.partition;
        if self.last_partition.as_ref().is_none_or(|(cached, _)| *cached != partition) {
            self.last_partition = None;
            let pointers =
                [self.basis.image.pointer(partition), self.params.current_image.pointer(partition)];
            let referenced = match ReferencedObjects::load(self.store, partition, pointers).await {
                Ok(referenced) => Some(referenced),
                Err(ManifestLoadError::Store(_, error)) if error.kind == StoreErrorKind::Unavailable => {
                    return Err(error);
                }
                Err(error) => {
                    self.record_skipped(error.to_string());
                    None
                }
            };
            self.last_partition = Some((partition, referenced));
        }
        let referenced = self.last_partition.as_ref().and_then(|(_, referenced)| referenced.as_ref());
        Ok(referenced.is_none_or(|referenced| referenced.contains(object)))
    }

    async fn has_active_hold(&mut self, topic_id: TopicId) -> Result<bool, StoreError> {
        if let Some((cached, has_hold)) = self.last_topic
            && cached == topic_id
        {
            return Ok(has_hold);
        }
        let holds = RestoreHold::list(self.store, topic_id).await?;
        let has_hold = holds.iter().any(|hold| !self.is_hold_obsolete(topic_id, hold));
        self.last_topic = Some((topic_id, has_hold));
        Ok(has_hold)
    }

    /// Returns whether `hold`, a marker that protects a topic's objects during a restore, is no longer needed.
    /// That is the case if it is from an earlier owner of the store (an older generation), or if `basis`, the
    /// oldest metadata backup to keep, shows that the restore has completed or timed out.
    fn is_hold_obsolete(&self, topic_id: TopicId, hold: &RestoreHold) -> bool {
        let basis = self.basis.name;
        if hold.generation != basis.generation {
            return hold.generation < basis.generation;
        }
        if self.basis.image.topic_by_id(topic_id).is_some() {
            // The topic did not exist at the hold's offset, so a later basis contains the restored topic.
            return basis.offset > hold.metadata_offset;
        }
        let is_too_late = self.basis_valid_until.ms_since(hold.time)
            >= millis(RestoreHold::restore_timeout(self.params.delay));
        is_too_late && basis.offset >= hold.metadata_offset && !self.is_newer_than_basis(topic_id)
    }

    /// Deletes the queued objects. An object that the store will not delete, such as a locked one, is skipped
    /// and does not block the others. Fails if the store is unavailable or this cluster no longer has exclusive
    /// ownership of it.
    async fn delete_batch(&mut self) -> Result<(), CollectionError> {
        let batch = std::mem::take(&mut self.batch);
        if batch.is_empty() {
            return Ok(());
        }
        let names: Vec<String> = batch.iter().map(|listed| listed.name.clone()).collect();
        for (listed, outcome) in batch.iter().zip(self.delete_concurrently(&names).await?) {
            match outcome {
                Ok(()) => {
                    self.summary.objects += 1;
                    self.summary.bytes = self.summary.bytes.saturating_add(listed.bytes);
                }
                Err(error) if error.kind == StoreErrorKind::Unavailable => return Err(error.into()),
                Err(error) => self.record_skipped(format!("{} cannot be deleted: {error}", listed.name)),
            }
        }
        Ok(())
    }

    /// Verifies that this cluster still has exclusive ownership of the store, and then deletes the objects
    /// concurrently. Returns one result for each name. Each object has its own request, because stores differ
    /// in their support for bulk deletion.
    async fn delete_concurrently(
        &self,
        names: &[String],
    ) -> Result<Vec<Result<(), StoreError>>, CollectionError> {
        assert!(names.len() <= DELETE_BATCH_MAX, "one ownership check covers a bounded number of deletions");
        let is_superseded =
            ownership::is_superseded(self.store, self.params.ownership_marker.generation).await?;
        if !guard!(SweepHoldsClaim, !is_superseded) {
            return Err(CollectionError::OwnershipLost);
        }
        if let Some(lease_in_use) = self.params.lease {
            let is_lost = lease_in_use.is_lost(self.store).await?;
            if !guard!(SweepHoldsClaim, !is_lost) {
                return Err(CollectionError::OwnershipLost);
            }
            let is_contested = lease::is_contested(self.store, lease_in_use.generation).await?;
            if !guard!(SweepHoldsClaim, !is_contested) {
                return Err(CollectionError::Contested);
            }
        }
        let mut requests: Vec<_> = names.iter().map(|name| (self.store.delete(name), None)).collect();
        poll_fn(|context| {
            for (request, outcome) in requests.iter_mut().filter(|(_, outcome)| outcome.is_none()) {
                if let Poll::Ready(result) = request.as_mut().poll(context) {
                    *outcome = Some(result);
                }
            }
            let are_done = requests.iter().all(|(_, outcome)| outcome.is_some());
            if are_done { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        Ok(requests.into_iter().filter_map(|(_, outcome)| outcome).collect())
    }

    fn record_skipped(&mut self, error: String) {
        self.summary.skipped += 1;
        self.summary.first_error.get_or_insert(error);
    }
}
