//! The task with which the active controller acquires, renews and releases the cluster's
//! [lease](highwater_tier::lease) on the object store.

use super::bucket::DetachedStore;
use super::relocation::FormerStore;
use super::store_maintenance::StoreMaintenance;
use highwater_core::ids::LeaderEpoch;
use highwater_core::random::SplitMix64;
use highwater_tier::backup;
use highwater_tier::lease::{self, Lease, LeaseObserver, UnreadableLease};
use highwater_tier::ownership::OwnershipStatus;
use highwater_tier::store::{Store, StoreError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// How often a controller that waits for the lease reads it from the store, unless the renewal interval is
/// shorter.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

const LEASE_LOST_MESSAGE: &str = "nothing is uploaded or deleted: the object store has a lease or a backup that this cluster does not know. \
    Either another cluster has run on a copy of these disks, or these disks are a copy, or they have gone back in time. Give a \
    copy another highwater.tiering.url. `highwater backup reclaim` shows what only the store has, and takes the store back";

const LEASE_UNREADABLE_MESSAGE: &str = "nothing is uploaded or deleted: the lease in the object store is damaged. `highwater backup \
    reclaim` begins a new one";

const LEASE_CONTESTED_MESSAGE: &str = "nothing is deleted from the object store: a second cluster has run on a copy of these disks, with \
    the same highwater.tiering.url. Stop the copy, and run `highwater backup reclaim` on the real cluster";

/// The controller epoch, ownership generation (the number of the store's newest ownership marker) and store
/// location for which a lease on the object store is acquired. If any of them changes, the lease must be
/// acquired again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LeaseScope {
    epoch: LeaderEpoch,
    generation: u32,
    location_hash: u32,
}

/// The progress of this node towards holding the object store's lease.
///
/// - `Acquiring` goes to `Holding` once this controller has written its lease to the store and committed that
///   to the metadata, or to `Waiting` while a predecessor's lease is valid.
/// - `Waiting` goes to `Holding` after that lease is released or expires.
/// - Both go to `Lost` if the store has a lease or backup that this cluster does not know, or if the lease is
///   held elsewhere.
/// - `Holding` returns to `Acquiring` if a renewal finds the lease lost.
/// - Every state returns to `Acquiring` when the `LeaseScope` changes.
#[derive(Debug, Default)]
enum LeaseState {
    /// This node neither holds the object store's lease nor waits for a predecessor's lease to expire. It tries
    /// to acquire the lease whenever it is eligible.
    #[default]
    Acquiring,
    /// A previous controller has not released the lease, so this controller waits for the lease to expire.
    Waiting(LeaseObserver),
    /// This node holds this lease, and renews it in this object store.
    Holding(Lease, Arc<dyn Store>),
    /// This controller must not take the lease. The stored lease is unknown to this cluster's metadata, another
    /// cluster keeps renewing it, or the metadata is older than the store's newest backup.
    Lost,
}

/// The state of the task that acquires and renews the store's lease.
struct LeaseTask {
    maintenance: StoreMaintenance,
    random: SplitMix64,
    scope: Option<LeaseScope>,
    token: u64,
    state: LeaseState,
    /// The token (the random id of one acquisition) with which this process last held the object store's lease.
    /// A lease with this token can be superseded without waiting for its expiry.
    previous_token: Option<u64>,
    /// The last lease that this process held, and its store, until the settings name another store.
    last_held: Option<(Lease, DetachedStore)>,
    former_stores: mpsc::UnboundedSender<FormerStore>,
}

/// Runs forever, and acquires and renews the object store's lease whenever this node is the active controller
/// of the cluster that owns the store. The lease keeps a copy of the cluster from writing to the same store.
/// `seed` determines the random tokens that identify each acquisition.
pub(super) async fn hold_lease(
    maintenance: StoreMaintenance,
    seed: u64,
    former_stores: mpsc::UnboundedSender<FormerStore>,
) {
    let clock = maintenance.clock().steady();
    let (random, bucket) = (SplitMix64::new(seed), maintenance.bucket.clone());
    let mut task = LeaseTask {
        maintenance,
        random,
        scope: None,
        token: 0,
        state: LeaseState::Acquiring,
        previous_token: None,
        last_held: None,
        former_stores,
    };
    loop {
        // A failed request raises the object store alarm, and the next step retries.
        let _ = task.step().await;
        let interval = task.interval();
        let delay = match task.state {
            LeaseState::Holding(..) | LeaseState::Lost => interval,
            LeaseState::Acquiring | LeaseState::Waiting(_) => interval.min(POLL_INTERVAL),
        };
        let until = task.scope.map(|_| clock.mono() + delay);
        clock.before(until, bucket.lease_notifier.notified()).await;
    }
}

/// Releases this node's lease on the object store, if it holds one, so that the next controller can acquire it
/// immediately. Call this only after the node's store tasks have ended.
pub(super) async fn release(maintenance: &StoreMaintenance) {
    if let Some((lease, store)) = maintenance.bucket.take_lease().zip(maintenance.bucket.unguarded_store()) {
        // If the write fails, the next controller waits until the lease expires.
        let _ = Lease { is_released: true, ..lease }.write(&*store).await;
    }
}

impl LeaseTask {
    fn interval(&self) -> Duration {
        lease::renewal_interval(self.maintenance.view.broker_config().tiering.backup_interval)
    }

    fn current_scope(&self) -> Option<LeaseScope> {
        let StoreMaintenance { bucket, controller, view, .. } = &self.maintenance;
        let Some(OwnershipStatus::Owned(marker)) = bucket.ownership() else { return None };
        let epoch =
            controller.epoch().filter(|_| controller.is_active() && view.image().supports_store_lease())?;
        Some(LeaseScope { epoch, generation: marker.generation, location_hash: bucket.location_hash()? })
    }

    /// Hands the last lease to the task that writes move notices, if the settings no longer name its store.
    fn report_move(&mut self) {
        let location_hash = self.maintenance.bucket.location_hash();
        if let Some((lease, handle)) =
            self.last_held.take_if(|(_, old)| Some(old.location_hash) != location_hash)
        {
            let moved_at = self.maintenance.clock().timestamp();
            let offset = self.maintenance.view.image().offset();
            // The receiver ends only when the node stops.
            let _ = self.former_stores.send(FormerStore { handle, lease, moved_at, offset });
        }
    }

    async fn step(&mut self) -> Result<(), StoreError> {
        let scope = self.current_scope();
        self.report_move();
        if scope != self.scope {
            (self.scope, self.token) = (scope, self.random.next_u64());
            self.maintenance.bucket.set_lease(None, None);
            if let LeaseState::Holding(lease, store) = std::mem::take(&mut self.state) {
                self.previous_token = Some(lease.token);
                // Do not write to an empty mount point or an emptied bucket. After a move, the task that writes the
                // notice releases the lease.
                if self.last_held.is_some()
                    && self
                        .maintenance
                        .bucket
                        .ownership()
                        .is_some_and(|status| status != OwnershipStatus::Unowned)
                {
                    Lease { is_released: true, ..lease }.write(&*store).await?;
                }
            }
        }
        let Some((scope, store)) = scope.zip(self.maintenance.bucket.unguarded_store()) else {
            return Ok(());
        };
        let detached = self.maintenance.bucket.detached_store();
        let Some(detached) = detached.filter(|current| current.location_hash == scope.location_hash) else {
            return Ok(());
        };
        let result = match self.state {
            LeaseState::Holding(lease, _) => self.renew(lease, store).await,
            LeaseState::Acquiring | LeaseState::Waiting(_) => self.acquire(scope, store).await,
            LeaseState::Lost => self.contest(scope, &*store).await,
        };
        if let LeaseState::Holding(lease, _) = self.state {
            self.last_held = Some((lease, detached));
        }
        result
    }

    async fn renew(&mut self, current: Lease, store: Arc<dyn Store>) -> Result<(), StoreError> {
        if current.is_lost(&*store).await? {
            self.maintenance.bucket.set_lease(None, None);
            self.state = LeaseState::Acquiring;
            return Ok(());
        }
        let is_contested = lease::is_contested(&*store, current.generation).await?;
        let renewed_at = self.maintenance.clock().timestamp();
        let lease =
            Lease { renewals: current.renewals + 1, renewed_at, interval: self.interval(), ..current };
        self.maintenance.bucket.set_lease(Some(lease), is_contested.then_some(LEASE_CONTESTED_MESSAGE));
        self.state = LeaseState::Holding(lease, store.clone());
        lease.write(&*store).await
    }

    async fn acquire(&mut self, scope: LeaseScope, store: Arc<dyn Store>) -> Result<(), StoreError> {
        let seen_term =
            if let LeaseState::Waiting(observer) = &self.state { Some(observer.term()) } else { None };
        let stored = match lease::newest(&*store, scope.generation, seen_term).await?.transpose() {
            Ok(stored) => stored,
            Err(UnreadableLease) => {
                self.maintenance.bucket.set_lease(None, Some(LEASE_UNREADABLE_MESSAGE));
                return Ok(());
            }
        };
        if let Some(stored) = stored
            && !self.can_take_next_term(stored).await
        {
            return Ok(());
        }
        let (token, stored_token) = (self.token, stored.map(|stored| stored.token));
        let recorded = self.maintenance.view.image().store_lease().clone();
        let is_committed = recorded.tokens.contains(&token) && recorded.holder_epoch.is_none();
        if !is_committed
            && self
                .maintenance
                .commit(|controller| controller.plan_lease_token(token, stored_token))
                .await
                .is_none()
        {
            return Ok(());
        }
        if self.is_older_than_backup(scope, &*store).await? {
            if self.maintenance.commit(|controller| controller.plan_lease_disowned()).await.is_some() {
                self.mark_lost();
            }
            return Ok(());
        }
        // Garbage collection requires the lease, so it never runs before this check.
        self.maintenance.verify_placement(&*store, scope.generation).await?;
        let lease = Lease {
            generation: scope.generation,
            term: stored.map_or(0, |stored| stored.term + 1),
            token,
            node: self.maintenance.view.id(),
            renewals: 0,
            renewed_at: self.maintenance.clock().timestamp(),
            interval: self.interval(),
            is_released: false,
        };
        if self.current_scope() != Some(scope) || !lease.acquire(&*store).await? {
            return Ok(());
        }
        if self
            .maintenance
            .commit(|controller| controller.plan_lease_held(scope.epoch, scope.location_hash))
            .await
            .is_some()
        {
            tracing::info!(term = lease.term, "this controller holds the lease on the object store");
            self.state = LeaseState::Holding(lease, store);
            self.maintenance.bucket.set_lease(Some(lease), None);
            if stored.is_none() || recorded.url_checksum != Some(scope.location_hash) {
                self.maintenance.bucket.request_audit();
            }
        }
        Ok(())
    }

    /// Whether the store has a backup that is newer than this cluster's metadata, which means that a disk
    /// snapshot or a quorum recovery has rolled the metadata back. The controller has just committed a record,
    /// so it has everything that its cluster ever committed.
    ///
    /// `scope` holds the controller epoch, ownership generation and store for which the lease is being
    /// acquired. Only a backup of that generation counts. Returns `false` if `scope` has changed in the
    /// meantime.
    async fn is_older_than_backup(&self, scope: LeaseScope, store: &dyn Store) -> Result<bool, StoreError> {
        let newest = backup::list(store).await?.pop().filter(|name| name.generation == scope.generation);
        // If this node is no longer the active controller, its successor may have written the backup.
        let is_scope_current = || self.current_scope() == Some(scope);
        Ok(newest.is_some_and(|name| name.offset > self.maintenance.view.image().offset())
            && is_scope_current())
    }

    /// Whether this controller may now replace `stored`, the newest lease in the object store, with its own.
    /// The metadata must contain the lease's token, and one of these must hold:
    ///
    /// - The lease is released or has expired.
    /// - This process held the lease.
    /// - An earlier process of this node held it, on the same data directory.
    ///
    /// May move the task to the `Waiting` or `Lost` state.
    async fn can_take_next_term(&mut self, stored: Lease) -> bool {
        let is_known = self.maintenance.view.image().store_lease().tokens.contains(&stored.token);
        if !is_known {
            let tokens = self.maintenance.commit(|controller| controller.plan_lease_lost()).await;
            if tokens.is_some_and(|tokens| !tokens.contains(&stored.token)) {
                self.mark_lost();
            }
            return false;
        }
        let is_from_this_process = stored.token == self.token || self.previous_token == Some(stored.token);
        let is_from_killed_process =
            stored.node == self.maintenance.view.id() && self.maintenance.is_original_data_dir;
        if is_from_this_process || is_from_killed_process {
            return true;
        }
        let now = self.maintenance.clock().steady().now();
        let mut observer = if let LeaseState::Waiting(observer) = self.state {
            observer
        } else {
            LeaseObserver::new(stored, now.mono)
        };
        observer.observe(stored, now.mono);
        self.state = LeaseState::Waiting(observer);
        if observer.is_held_elsewhere() {
            self.mark_lost();
            return false;
        }
        stored.is_released || observer.has_expired(now)
    }

    fn mark_lost(&mut self) {
        self.state = LeaseState::Lost;
        self.maintenance.bucket.set_lease(None, Some(LEASE_LOST_MESSAGE));
        self.maintenance.bucket.lease_notifier.notify_one();
    }

    async fn contest(&self, scope: LeaseScope, store: &dyn Store) -> Result<(), StoreError> {
        if lease::is_contested(store, scope.generation).await? {
            return Ok(());
        }
        lease::contest(store, scope.generation).await
    }
}
