//! The task with which the active controller acquires, renews and releases the cluster's
//! [lease](highwater_tier::lease) on the object store.

use super::duties::Duties;
use highwater_core::ids::LeaderEpoch;
use highwater_core::random::SplitMix64;
use highwater_tier::backup;
use highwater_tier::claim::Standing;
use highwater_tier::lease::{self, Lease, Unreadable, Watch};
use highwater_tier::store::{Store, StoreError};
use std::sync::Arc;
use std::time::Duration;

/// How often a controller that waits for the lease reads it from the store, unless the renewal interval is
/// shorter.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

const LOST: &str = "nothing is uploaded or deleted: the object store has a lease or a backup that this cluster does not know. \
    Either another cluster has run on a copy of these disks, or these disks are a copy, or they have gone back in time. Give a \
    copy another highwater.tiering.url. `highwater backup reclaim` shows what only the store has, and takes the store back";

const UNREADABLE: &str = "nothing is uploaded or deleted: the lease in the object store is damaged. `highwater backup \
    reclaim` begins a new one";

const CONTESTED: &str = "nothing is deleted from the object store: a second cluster has run on a copy of these disks, with \
    the same highwater.tiering.url. Stop the copy, and run `highwater backup reclaim` on the real cluster";

/// The controller epoch, ownership generation and store for which a lease is acquired. A change of any of them
/// requires a new lease term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Office {
    epoch: LeaderEpoch,
    generation: u32,
    place: u32,
}

/// The progress of this node towards holding the store's lease.
///
/// - `Acquiring` goes to `Holding` once the next term is written and committed, or to `Waiting` while a
///   predecessor's lease is valid.
/// - `Waiting` goes to `Holding` after that lease is released or expires.
/// - Both go to `Lost` if the store has a lease or backup that this cluster does not know, or if the lease is
///   held elsewhere.
/// - `Holding` returns to `Acquiring` if a renewal finds the lease lost.
/// - Every state returns to `Acquiring` when the `LeaseScope` changes.
#[derive(Debug, Default)]
enum Stage {
    #[default]
    Looking,
    /// A previous controller has not released the lease, so this controller waits for the lease to expire.
    Waiting(Watch),
    Holding(Lease, Arc<dyn Store>),
    /// Another cluster holds the lease, or this cluster's metadata is older than the store's newest backup.
    Lost,
}

/// The state of the task that acquires and renews the store's lease.
struct Leaseholder {
    duties: Duties,
    random: SplitMix64,
    office: Option<Office>,
    token: u64,
    stage: Stage,
    /// The token with which this process last held the lease. A lease with this token can be superseded without
    /// waiting for its expiry.
    held_before: Option<u64>,
}

/// Runs forever, and holds the lease whenever this node is the active controller of the cluster that owns the
/// store.
pub(super) async fn hold_lease(duties: Duties, seed: u64) {
    let clock = duties.clock().steady();
    let (random, bucket) = (SplitMix64::new(seed), duties.bucket.clone());
    let mut holder =
        Leaseholder { duties, random, office: None, token: 0, stage: Stage::Looking, held_before: None };
    loop {
        // The bucket's alarm reports a failure, and the next step retries.
        let _ = holder.turn().await;
        let interval = holder.interval();
        let rest = match holder.stage {
            Stage::Holding(..) | Stage::Lost => interval,
            Stage::Looking | Stage::Waiting(_) => interval.min(LOOK_INTERVAL),
        };
        let until = holder.office.map(|_| clock.mono() + rest);
        clock.before(until, bucket.lease_news.notified()).await;
    }
}

/// Releases the lease, so that the next controller can acquire it immediately. Call this only after the node's
/// store tasks have ended.
pub(super) async fn release(duties: &Duties) {
    if let Some((lease, store)) = duties.bucket.take_lease().zip(duties.bucket.unguarded()) {
        // If the write fails, the next controller waits until the lease expires.
        let _ = Lease { is_released: true, ..lease }.write(&*store).await;
    }
}

impl Leaseholder {
    fn interval(&self) -> Duration {
        lease::renewal_interval(self.duties.view.broker_config().tiering.backup_interval)
    }

    fn present_office(&self) -> Option<Office> {
        let Duties { bucket, controller, view, .. } = &self.duties;
        let Some(Standing::Ours(claim)) = bucket.standing() else { return None };
        let epoch =
            controller.epoch().filter(|_| controller.is_active() && view.image().takes_store_lease())?;
        Some(Office { epoch, generation: claim.generation, place: bucket.place()? })
    }

    async fn turn(&mut self) -> Result<(), StoreError> {
        let office = self.present_office();
        if office != self.office {
            (self.office, self.token) = (office, self.random.next_u64());
            self.duties.bucket.set_lease(None, None);
            if let Stage::Holding(lease, store) = std::mem::take(&mut self.stage) {
                self.held_before = Some(lease.token);
                // Do not write to an empty mount point or an emptied bucket.
                if self.duties.bucket.standing().is_some_and(|it| it != Standing::Unclaimed) {
                    Lease { is_released: true, ..lease }.write(&*store).await?;
                }
            }
        }
        let Some((office, store)) = office.zip(self.duties.bucket.unguarded()) else { return Ok(()) };
        match self.stage {
            Stage::Holding(lease, _) => self.renew(lease, store).await,
            Stage::Looking | Stage::Waiting(_) => self.acquire(office, store).await,
            Stage::Lost => self.contest(office, &*store).await,
        }
    }

    async fn renew(&mut self, held: Lease, store: Arc<dyn Store>) -> Result<(), StoreError> {
        if held.is_lost(&*store).await? {
            self.duties.bucket.set_lease(None, None);
            self.stage = Stage::Looking;
            return Ok(());
        }
        let is_contested = lease::is_contested(&*store, held.generation).await?;
        let renewed_at = self.duties.clock().timestamp();
        let lease = Lease { renewals: held.renewals + 1, renewed_at, interval: self.interval(), ..held };
        self.duties.bucket.set_lease(Some(lease), is_contested.then_some(CONTESTED));
        self.stage = Stage::Holding(lease, store.clone());
        lease.write(&*store).await
    }

    async fn acquire(&mut self, office: Office, store: Arc<dyn Store>) -> Result<(), StoreError> {
        let seen = if let Stage::Waiting(watch) = &self.stage { Some(watch.term()) } else { None };
        let found = match lease::newest(&*store, office.generation, seen).await?.transpose() {
            Ok(found) => found,
            Err(Unreadable) => {
                self.duties.bucket.set_lease(None, Some(UNREADABLE));
                return Ok(());
            }
        };
        if let Some(found) = found
            && !self.may_follow(found).await
        {
            return Ok(());
        }
        let (token, in_store) = (self.token, found.map(|found| found.token));
        let before = self.duties.view.image().store_lease().clone();
        let is_committed = before.tokens.contains(&token) && before.held_in.is_none();
        if !is_committed && self.duties.commit(|it| it.plan_lease_token(token, in_store)).await.is_none() {
            return Ok(());
        }
        if self.is_behind_backup(office, &*store).await? {
            if self.duties.commit(|it| it.plan_lease_disowned()).await.is_some() {
                self.lose();
            }
            return Ok(());
        }
        let lease = Lease {
            generation: office.generation,
            term: found.map_or(0, |found| found.term + 1),
            token,
            node: self.duties.view.id(),
            renewals: 0,
            renewed_at: self.duties.clock().timestamp(),
            interval: self.interval(),
            is_released: false,
        };
        if self.present_office() != Some(office) || !lease.take(&*store).await? {
            return Ok(());
        }
        if self.duties.commit(|it| it.plan_lease_held(office.epoch, office.place)).await.is_some() {
            tracing::info!(term = lease.term, "this controller holds the lease on the object store");
            self.stage = Stage::Holding(lease, store);
            self.duties.bucket.set_lease(Some(lease), None);
            if found.is_none() || before.place != Some(office.place) {
                self.duties.bucket.ask_for_audit();
            }
        }
        Ok(())
    }

    /// Whether the store has a backup that is newer than this cluster's metadata, which means that a disk
    /// snapshot or a quorum recovery has rolled the metadata back. The controller has just committed a token,
    /// so it has everything that its cluster ever committed.
    async fn is_behind_backup(&self, office: Office, store: &dyn Store) -> Result<bool, StoreError> {
        let newest = backup::list(store).await?.pop().filter(|name| name.generation == office.generation);
        // If this node is no longer the active controller, its successor may have written the backup.
        let is_in_office = || self.present_office() == Some(office);
        Ok(newest.is_some_and(|name| name.offset > self.duties.view.image().offset()) && is_in_office())
    }

    /// Whether this controller may acquire the term after the `stored` lease now. If not, may move to the
    /// `Waiting` or `Lost` state.
    async fn may_follow(&mut self, found: Lease) -> bool {
        let is_known = self.duties.view.image().store_lease().tokens.contains(&found.token);
        if !is_known {
            let tokens = self.duties.commit(|controller| controller.plan_lease_lost()).await;
            if tokens.is_some_and(|tokens| !tokens.contains(&found.token)) {
                self.lose();
            }
            return false;
        }
        let is_of_this_process = found.token == self.token || self.held_before == Some(found.token);
        let is_of_killed_process = found.node == self.duties.view.id() && self.duties.is_no_copy;
        if is_of_this_process || is_of_killed_process {
            return true;
        }
        let now = self.duties.clock().steady().now();
        let mut watch =
            if let Stage::Waiting(watch) = self.stage { watch } else { Watch::new(found, now.mono) };
        watch.see(found, now.mono);
        self.stage = Stage::Waiting(watch);
        if watch.is_held_elsewhere() {
            self.lose();
            return false;
        }
        found.is_released || watch.has_expired(now)
    }

    fn lose(&mut self) {
        self.stage = Stage::Lost;
        self.duties.bucket.set_lease(None, Some(LOST));
        self.duties.bucket.lease_news.notify_one();
    }

    async fn contest(&self, office: Office, store: &dyn Store) -> Result<(), StoreError> {
        if lease::is_contested(store, office.generation).await? {
            return Ok(());
        }
        lease::contest(store, office.generation).await
    }
}
