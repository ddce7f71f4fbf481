//! Garbage collection: deletes the objects that no backup within `highwater.tiering.delete.delay.ms` needs.
//!
//! The collector keeps no state between runs. Its decisions depend on a listing of the store and on one old
//! backup, the *basis*: the newest backup of the cluster's own generation that is older than the delay. It
//! first deletes the backups older than the basis. It then deletes each object that the basis does not
//! reference and that no later pointer can reference, because
//!
//! - the object belongs to an older generation, or
//! - its writer had seen no metadata newer than the basis, and one of the following holds:
//!   - the basis no longer contains the topic,
//!   - the basis has a pointer with the object's version or a later one, or
//!   - the basis has a later leader epoch.
//!
//! This is safe because a manifest references only objects that the previous manifest referenced and objects
//! created for its own version.
//!
//! # Restores
//!
//! A restore breaks that rule, because it reinstates a manifest that later backups had dropped.
//!
//! An entire cluster is restored under a new generation, and writes its first backup only after the restore is
//! committed ([`backup::awaits_restore`]). Backups of older generations never serve as a basis.
//!
//! A single topic is restored under its old id, within the same generation. `restore --topic` therefore writes
//! a [`RestoreHold`] first, and only then checks that its backup still exists. The collector uses the opposite
//! order: it deletes backups first and lists holds afterwards. So either the restore finds that its backup was
//! deleted, or the collector finds the hold. A hold protects the entire topic until the basis contains the
//! restored topic or shows that the restore failed.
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
mod named;

pub(crate) use audit::has_lost_object;
pub use audit::{Broken, audit};
pub use hold::Hold;

use crate::backup::{self, Backup, BackupError, BackupName};
use crate::claim::{self, Claim};
use crate::lease::{self, Lease};
use crate::names::{ObjectName, TOPICS};
use crate::store::{Listed, Store, StoreError, StoreErrorKind};
use highwater_core::ids::{TopicId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::time::Timestamp;
use highwater_core::time::millis;
use highwater_core::{guard, planted};
use named::{Named, NamedError};
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

/// The maximum number of concurrent DELETE requests. The ownership marker is checked once before each such
/// batch.
const BATCH_MAX: usize = 16;

/// Returns how long the active controller pauses between two garbage collection runs, given the delete delay.
pub fn interval(delay: Duration) -> Duration {
    (delay / 4).clamp(Duration::from_secs(1), Duration::from_secs(3600))
}

/// The inputs of one garbage collection run.
#[derive(Clone, Copy, Debug)]
pub struct Collection<'a> {
    /// The ownership marker of this cluster.
    pub claim: &'a Claim,
    /// The store lease that this cluster's controller holds; `None` at a feature level without leases.
    pub lease: Option<Lease>,
    /// The time against which the ages of backups are measured ([`highwater_core::ageing`]).
    pub now: Timestamp,
    /// The minimum age of the basis backup (`highwater.tiering.delete.delay.ms`).
    pub delay: Duration,
    /// The current committed metadata.
    pub present: &'a MetadataImage,
}

/// The results of one garbage collection run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collected {
    /// The backup that the run used as its basis; `None` if no backup is old enough.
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
    /// Another cluster has taken ownership of the store, or another controller has taken the lease.
    #[error("another cluster has taken ownership of the store")]
    Overtaken,
    /// A second cluster has run with the same ownership marker, and may need the objects.
    #[error("a second cluster has run with the same ownership marker")]
    Contested,
    /// A request to the store failed.
    #[error("{0}")]
    Store(StoreError),
    /// The basis backup cannot be read.
    #[error("{0}")]
    Basis(BackupError),
    /// The basis backup has this cluster's generation, but another cluster wrote it.
    #[error("another cluster has written the backup {0}")]
    ForeignBasis(BackupName),
}

impl From<StoreError> for CollectionError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

/// Runs garbage collection on the store once; see the [module](self).
pub async fn collect(store: &dyn Store, sweep: Collection<'_>) -> Result<Collected, CollectionError> {
    let backups = backup::list(store).await?;
    let has_successor = backups.last().is_some_and(|newest| newest.generation > sweep.claim.generation);
    if !guard!(SweepHoldsClaim, !has_successor) {
        return Err(CollectionError::Overtaken);
    }
    let Some(name) = sweep.basis(&backups) else { return Ok(Collected::default()) };
    let basis = backup::load(store, name).await.map_err(CollectionError::Basis)?;
    if basis.image.store_mark() != sweep.present.store_mark() {
        return Err(CollectionError::ForeignBasis(name));
    }
    // An idle cluster writes no backups, so its last backup was still current one delete delay ago.
    let is_quiet = sweep.present.offset() == name.offset
        && backups.last().is_some_and(|newest| newest.offset == name.offset);
    let true_until = if is_quiet { sweep.now.minus_ms(millis(sweep.delay)) } else { name.time };
    let swept = Collected { basis: Some(name), ..Collected::default() };
    let mut run =
        Run { store, sweep, basis, true_until, topic: None, partition: None, batch: Vec::new(), swept };
    run.delete_backups(&backups).await?;
    run.delete_objects().await?;
    Ok(run.swept)
}

impl Collection<'_> {
    /// Selects the basis: the newest backup of this cluster's generation that is older than the delay.
    /// `backups` must be sorted.
    fn basis(&self, backups: &[BackupName]) -> Option<BackupName> {
        // A backup that appears old but follows a recent one was dated by a slow clock. A backup dated in the
        // future is ignored.
        let dated = backups.iter().filter(|name| !name.is_from_future(self.now));
        let old = dated.take_while(|name| self.now.ms_since(name.time) >= millis(self.delay));
        let is_ours = |name: &&BackupName| {
            name.generation == self.claim.generation && name.offset <= self.present.offset()
        };
        old.filter(is_ours).last().copied()
    }
}

/// The state of a garbage collection run after its basis backup has been loaded.
struct Run<'a> {
    store: &'a dyn Store,
    sweep: Collection<'a>,
    basis: Backup,
    /// The time up to which the cluster's metadata is known to have matched the basis backup.
    true_until: Timestamp,
    /// The most recently checked topic, and whether a restore hold protects it. One entry suffices, because a
    /// topic's objects are adjacent in a listing.
    topic: Option<(TopicId, bool)>,
    /// The most recently checked partition and its referenced objects (`None` if its manifests could not be
    /// read).
    partition: Option<(TopicPartition, Option<Named>)>,
    /// The garbage objects that are queued for deletion.
    batch: Vec<Listed>,
    swept: Collected,
}

impl Run<'_> {
    /// Deletes the backups older than the basis, and copies of the basis that are dated in the future. Any
    /// failure ends the run, because no object may be deleted while a backup that references it still exists.
    async fn delete_backups(&mut self, backups: &[BackupName]) -> Result<(), CollectionError> {
        let basis = self.basis.name;
        let is_misdated_copy = |name: &BackupName| {
            let is_copy = name.generation == basis.generation && name.offset == basis.offset;
            is_copy && name.is_from_future(self.sweep.now)
        };
        let outdated = backups.iter().filter(|name| **name < basis || is_misdated_copy(name));
        let names: Vec<String> = outdated.map(ToString::to_string).collect();
        for batch in names.chunks(BATCH_MAX) {
            for outcome in self.delete_together(batch).await? {
                outcome?;
                self.swept.backups += 1;
            }
        }
        Ok(())
    }

    async fn delete_objects(&mut self) -> Result<(), CollectionError> {
        let mut after: Option<String> = None;
        loop {
            let page = self.store.list(TOPICS, after.as_deref()).await?;
            let Some(last) = page.last() else { return self.delete_batch().await };
            after = Some(last.name.clone());
            for listed in page {
                if self.is_garbage(&listed.name).await? {
                    self.batch.push(listed);
                }
                if self.batch.len() >= BATCH_MAX {
                    self.delete_batch().await?;
                }
            }
        }
    }

    async fn is_garbage(&mut self, name: &str) -> Result<bool, StoreError> {
        if let Some((topic_id, hold)) = Hold::parse(name) {
            return Ok(self.is_spent(topic_id, &hold));
        }
        let Some(object) = ObjectName::parse(name) else { return Ok(false) };
        if !planted!(SweepSparesUploads, true, self.is_final(&object)) {
            return Ok(false);
        }
        let topic_id = object.partition.topic_id;
        if self.is_newer_than_basis(topic_id) || self.may_be_named(&object).await? {
            return Ok(false);
        }
        Ok(!self.is_held(topic_id).await?)
    }

    /// Returns whether the basis alone decides if the object is needed: no later pointer can reference the
    /// object unless the basis does.
    fn is_final(&self, object: &ObjectName) -> bool {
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

    /// Returns whether the topic was created or restored after the basis backup.
    fn is_newer_than_basis(&self, topic_id: TopicId) -> bool {
        self.basis.image.topic_by_id(topic_id).is_none() && self.sweep.present.topic_by_id(topic_id).is_some()
    }

    /// Returns whether the basis backup or the current metadata references the object. Also returns `true` if
    /// the manifests cannot be read.
    async fn may_be_named(&mut self, object: &ObjectName) -> Result<bool, StoreError> {
        let partition = object.partition;
        if self.partition.as_ref().is_none_or(|(known, _)| *known != partition) {
            self.partition = None;
            let pointers = [self.basis.image.pointer(partition), self.sweep.present.pointer(partition)];
            let named = match Named::load(self.store, partition, pointers).await {
                Ok(named) => Some(named),
                Err(NamedError::Store(_, error)) if error.kind == StoreErrorKind::Unavailable => {
                    return Err(error);
                }
                Err(error) => {
                    self.skip(error.to_string());
                    None
                }
            };
            self.partition = Some((partition, named));
        }
        let named = self.partition.as_ref().and_then(|(_, named)| named.as_ref());
        Ok(named.is_none_or(|named| named.contains(object)))
    }

    async fn is_held(&mut self, topic_id: TopicId) -> Result<bool, StoreError> {
        if let Some((known, is_held)) = self.topic
            && known == topic_id
        {
            return Ok(is_held);
        }
        let holds = Hold::list(self.store, topic_id).await?;
        let is_held = holds.iter().any(|hold| !self.is_spent(topic_id, hold));
        self.topic = Some((topic_id, is_held));
        Ok(is_held)
    }

    /// Returns whether the hold is no longer needed, because the basis backup shows that its restore has
    /// completed or failed.
    fn is_spent(&self, topic_id: TopicId, hold: &Hold) -> bool {
        let basis = self.basis.name;
        if hold.generation != basis.generation {
            return hold.generation < basis.generation;
        }
        if self.basis.image.topic_by_id(topic_id).is_some() {
            // The topic did not exist at the hold's offset, so a later basis contains the restored topic.
            return basis.offset > hold.metadata_offset;
        }
        let is_too_late = self.true_until.ms_since(hold.time) >= millis(Hold::time_max(self.sweep.delay));
        is_too_late && basis.offset >= hold.metadata_offset && !self.is_newer_than_basis(topic_id)
    }

    /// Deletes the queued objects. An object that the store will not delete, such as a locked one, is skipped
    /// and does not block the others.
    async fn delete_batch(&mut self) -> Result<(), CollectionError> {
        let batch = std::mem::take(&mut self.batch);
        if batch.is_empty() {
            return Ok(());
        }
        let names: Vec<String> = batch.iter().map(|listed| listed.name.clone()).collect();
        for (listed, outcome) in batch.iter().zip(self.delete_together(&names).await?) {
            match outcome {
                Ok(()) => {
                    self.swept.objects += 1;
                    self.swept.bytes = self.swept.bytes.saturating_add(listed.bytes);
                }
                Err(error) if error.kind == StoreErrorKind::Unavailable => return Err(error.into()),
                Err(error) => self.skip(format!("{} cannot be deleted: {error}", listed.name)),
            }
        }
        Ok(())
    }

    /// Verifies the ownership marker and the lease, and then deletes the objects concurrently. Each object has
    /// its own request, because stores differ in their support for bulk deletion.
    async fn delete_together(
        &self,
        names: &[String],
    ) -> Result<Vec<Result<(), StoreError>>, CollectionError> {
        let is_overtaken = claim::is_overtaken(self.store, self.sweep.claim.generation).await?;
        if !guard!(SweepHoldsClaim, !is_overtaken) {
            return Err(CollectionError::Overtaken);
        }
        if let Some(held) = self.sweep.lease {
            let is_lost = held.is_lost(self.store).await?;
            if !guard!(SweepHoldsClaim, !is_lost) {
                return Err(CollectionError::Overtaken);
            }
            let is_contested = lease::is_contested(self.store, held.generation).await?;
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

    fn skip(&mut self, error: String) {
        self.swept.skipped += 1;
        self.swept.first_error.get_or_insert(error);
    }
}
