//! Deletes the objects that no backup within `highwater.tiering.delete.delay.ms` needs.
//!
//! The sweep keeps no notes. It is a function of a listing and of one old backup, its *basis*: the newest backup of the cluster's
//! own generation that is older than the delay. It first deletes the backups before the basis. Then it deletes each object that
//! the basis does not name and that no later pointer can name, because
//!
//! - the object is of an older generation, or
//! - its writer knew no newer metadata than the basis, and
//!   - the basis no longer has the topic, or
//!   - the basis has a pointer of the object's version or a later one, or
//!   - the basis has a later leader epoch.
//!
//! This is safe because a list names only what the list before it named, and objects made for its own version.
//!
//! # Restores
//!
//! A restore breaks that last sentence, for it brings back a list that later backups had dropped.
//!
//! A whole cluster comes back under a new generation, and writes its first backup only when the restore is committed
//! ([`backup::awaits_restore`]). Backups of older generations never serve as a basis.
//!
//! One topic comes back under its old id, within the generation. So `restore --topic` writes a [`Hold`] first, and only then checks
//! that its backup is still there. The sweep goes the other way round: it deletes backups first, and looks for holds later. So
//! either the restore finds its backup gone, or the sweep finds the hold. A hold keeps the whole topic until the basis shows the
//! restored topic, or shows that the restore has failed.
//!
//! A listing that lags can hide a hold. Therefore the sweep also spares all that the present metadata name, and every topic that
//! they have and the basis has not.
//!
//! # In doubt, it keeps
//!
//! It deletes nothing of a partition whose list it cannot read, and nothing whose name Highwater would not have written.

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

/// So many DELETEs run at a time, after one look at the claim.
const BATCH_MAX: usize = 16;

/// How long the active controller rests between two sweeps.
pub fn interval(delay: Duration) -> Duration {
    (delay / 4).clamp(Duration::from_secs(1), Duration::from_secs(3600))
}

/// What a sweep goes by.
#[derive(Clone, Copy, Debug)]
pub struct Collection<'a> {
    /// The cluster's own claim.
    pub claim: &'a Claim,
    /// The lease that its controller holds; `None` at a level without leases.
    pub lease: Option<Lease>,
    /// The time by which ages are judged ([`highwater_core::ageing`]).
    pub now: Timestamp,
    /// `highwater.tiering.delete.delay.ms`
    pub delay: Duration,
    /// The committed metadata.
    pub present: &'a MetadataImage,
}

/// What a sweep has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collected {
    /// The backup that it went by; `None` if none is old enough.
    pub basis: Option<BackupName>,
    /// How many backups it has deleted.
    pub backups: u64,
    /// How many other objects.
    pub objects: u64,
    /// Their size.
    pub bytes: u64,
    /// How many partitions and objects it had to leave because of an error.
    pub skipped: u64,
    /// The first of these errors.
    pub first_error: Option<String>,
}

/// Why a sweep has ended early. The next one does the rest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CollectionError {
    /// Another cluster has claimed the store, or another controller has taken the lease.
    #[error("another cluster has taken ownership of the store")]
    Overtaken,
    /// A second cluster has run with this claim, and may need the objects.
    #[error("a second cluster has run with the same ownership marker")]
    Contested,
    /// A request has failed.
    #[error("{0}")]
    Store(StoreError),
    /// The basis cannot be read.
    #[error("{0}")]
    Basis(BackupError),
    /// The basis has our generation, but another cluster wrote it.
    #[error("another cluster has written the backup {0}")]
    ForeignBasis(BackupName),
}

impl From<StoreError> for CollectionError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

/// Sweeps the store once; see the [module](self).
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
    // A quiet cluster writes no backups. Its last one was still true a delay ago.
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
    /// Chooses the basis among all backups, which come in their order.
    fn basis(&self, backups: &[BackupName]) -> Option<BackupName> {
        // A backup that looks old behind one that is young was dated by a slow clock. One from the future says nothing.
        let dated = backups.iter().filter(|name| !name.is_from_future(self.now));
        let old = dated.take_while(|name| self.now.ms_since(name.time) >= millis(self.delay));
        let is_ours = |name: &&BackupName| {
            name.generation == self.claim.generation && name.offset <= self.present.offset()
        };
        old.filter(is_ours).last().copied()
    }
}

/// A sweep that has its basis.
struct Run<'a> {
    store: &'a dyn Store,
    sweep: Collection<'a>,
    basis: Backup,
    /// Up to this time the metadata are known to have been those of the basis.
    true_until: Timestamp,
    /// The last topic that was looked at, and whether a restore holds it. A listing has its objects side by side.
    topic: Option<(TopicId, bool)>,
    /// Likewise the last partition, and the objects that it needs, if they are known.
    partition: Option<(TopicPartition, Option<Named>)>,
    /// Objects that are to be deleted.
    batch: Vec<Listed>,
    swept: Collected,
}

impl Run<'_> {
    /// No object may go while a backup that names it is still there, so any failure here ends the sweep.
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

    /// Whether no later pointer can name the object, unless the basis does.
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

    /// Whether the topic was created or restored after the basis.
    fn is_newer_than_basis(&self, topic_id: TopicId) -> bool {
        self.basis.image.topic_by_id(topic_id).is_none() && self.sweep.present.topic_by_id(topic_id).is_some()
    }

    /// Whether the basis or the present metadata name the object, or that cannot be known.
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

    /// Whether the basis shows how the restore of this hold has ended.
    fn is_spent(&self, topic_id: TopicId, hold: &Hold) -> bool {
        let basis = self.basis.name;
        if hold.generation != basis.generation {
            return hold.generation < basis.generation;
        }
        if self.basis.image.topic_by_id(topic_id).is_some() {
            // The topic did not exist at the hold's offset, so a later basis has the restored one.
            return basis.offset > hold.metadata_offset;
        }
        let is_too_late = self.true_until.ms_since(hold.time) >= millis(Hold::time_max(self.sweep.delay));
        is_too_late && basis.offset >= hold.metadata_offset && !self.is_newer_than_basis(topic_id)
    }

    /// An object that the store refuses to delete, such as a locked one, does not keep the others.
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

    /// Looks at the claim and the lease, and then deletes each object with a request of its own. Stores differ in how they delete many at once.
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
