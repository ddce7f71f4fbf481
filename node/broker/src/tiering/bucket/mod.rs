//! A node's access to its object store, and its permission to write there.
//!
//! [`Bucket`] opens the configured store, and reopens it when the settings change. `metered` wraps each request
//! with a timeout, counters and the failure alarm. `ownership` monitors the store's newest ownership marker
//! ([`highwater_tier::ownership`]).

mod checks;
mod completeness;
mod lease;
mod metered;
mod ownership;

pub(super) use lease::DetachedStore;
pub use metered::{StoreCounters, StoreOperation};
pub(crate) use ownership::monitor_ownership;

use super::backups::{BackupStatus, BackupWriterState};
use crate::runtime::clock::Clock;
use highwater_core::config::{StoreSettings, TieringConfig};
use highwater_tier::lease::Lease;
use highwater_tier::ownership::{OwnershipError, OwnershipStatus};
use highwater_tier::placement::PlacementStatus;
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use metered::{MeteredStore, StoreMeter};
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Advice for the operator in error messages about a store that another cluster owns.
const TAKEOVER_HINT: &str = "`highwater restore` takes it over, and `highwater backup reclaim` takes it back after a mistaken \
    restore; or give this cluster another prefix in highwater.tiering.url";

/// A function that opens the object store for the given settings. It must not send a request or wait for the
/// network.
pub type OpenStore = Arc<dyn Fn(&StoreSettings) -> Result<Arc<dyn Store>, StoreError> + Send + Sync>;

/// A node's handle to its object store. It reopens the store when the settings change. It permits writes only
/// while this cluster owns the store and holds any required lease, and it reports failures to the operator.
pub struct Bucket {
    open: Option<OpenStore>,
    meter: Arc<StoreMeter>,
    state: Mutex<BucketState>,
    changed: watch::Sender<()>,
    /// Wakes the task that monitors the store's ownership marker.
    ownership_notifier: Notify,
    /// Wakes the controller's tasks, which sleep while no store is configured.
    configured: Notify,
    /// Wakes the task that acquires and renews the store's lease.
    pub(super) lease_notifier: Notify,
    /// Whether a check of the object store for lost objects is requested, because the store may lack objects
    /// that the metadata refers to.
    is_audit_requested: AtomicBool,
    pub(super) backups: Mutex<BackupStatus>,
    /// The state of the metadata backup writer. The lock is held while a backup is written.
    pub(super) backup_writer: tokio::sync::Mutex<BackupWriterState>,
    /// The check of the store to which the cluster is about to move.
    pending_check: tokio::sync::Mutex<Option<completeness::PendingCheck>>,
}

#[derive(Default)]
struct BucketState {
    settings: Option<StoreSettings>,
    store: Option<Arc<MeteredStore>>,
    /// Which cluster owns the object store. `None` until the ownership marker, the object that names the owner,
    /// has been read.
    ownership: Option<OwnershipStatus>,
    /// Why the active controller cannot acquire a store that has no readable ownership marker. Failed requests do not
    /// count.
    acquisition_error: Option<OwnershipError>,
    /// The operator message for an ownership or configuration problem that prevents uploads or backups although
    /// no request fails. The problem may be on another node, such as a broker that has no object store.
    write_blocker: Option<String>,
    /// Whether the metadata allows writes to the object store: the current controller holds the store's lease,
    /// or the cluster's feature level requires no lease.
    is_leased: bool,
    /// The lease on the object store that this node holds as the active controller, if any.
    lease: Option<Lease>,
    /// The operator message for a lost, damaged or contested lease. Only the active controller sets it.
    lease_fault: Option<&'static str>,
    /// The ownership generation for which this node has verified its placement, and the result.
    placement: Option<(u32, PlacementStatus)>,
}

impl BucketState {
    /// Whether `store` is still in use. A change of settings replaces the store.
    fn is_current(&self, store: &Arc<MeteredStore>) -> bool {
        self.store.as_ref().is_some_and(|current| Arc::ptr_eq(current, store))
    }

    fn generation(&self) -> Option<u32> {
        self.ownership.as_ref()?.generation().filter(|_| self.is_leased)
    }

    /// Whether this controller cannot hold the object store's lease, because another cluster holds it, the
    /// metadata is older than the store's newest backup, or the lease is unreadable.
    const fn has_lost_lease(&self) -> bool {
        self.lease_fault.is_some() && self.lease.is_none()
    }

    /// Updates the two flags that the store wrapper (`MeteredStore`) checks on each request: whether this
    /// cluster may write, and whether the store has an ownership marker.
    fn update_store_flags(&self) {
        if let Some(store) = &self.store {
            store.allow_writes(self.generation().is_some());
            let is_claimed = self.ownership.as_ref().is_some_and(|ownership| ownership.marker().is_some());
            store.has_ownership_marker.store(is_claimed, Relaxed);
        }
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bucket")
    }
}

impl Bucket {
    /// Creates a node's handle to its object store, and uses `open` to open the store that `config` specifies,
    /// if any. `open` is `None` if the program that runs this node does not support object stores.
    pub(crate) fn new(open: Option<OpenStore>, clock: &Clock, config: &TieringConfig) -> Arc<Self> {
        let bucket = Self {
            open,
            meter: Arc::new(StoreMeter::new(clock.steady())),
            state: Mutex::default(),
            changed: watch::Sender::new(()),
            ownership_notifier: Notify::new(),
            configured: Notify::new(),
            lease_notifier: Notify::new(),
            is_audit_requested: AtomicBool::new(false),
            backups: Mutex::default(),
            backup_writer: tokio::sync::Mutex::default(),
            pending_check: tokio::sync::Mutex::default(),
        };
        bucket.configure(config);
        Arc::new(bucket)
    }

    /// Returns the current object store, or `None` if none is open. Use it only for a few requests, because a
    /// change of credentials replaces it. It allows reads regardless of the owner. It rejects `put` and
    /// `delete` unless this cluster owns the store and holds any required lease.
    pub fn store(&self) -> Option<Arc<dyn Store>> {
        Some(self.metered()?)
    }

    /// Returns the generation (sequence number) of this cluster's ownership of the object store, under which it
    /// writes. Returns `None` if the cluster may not write: it is not known to own the store, or its controller
    /// does not hold a required lease.
    pub fn generation(&self) -> Option<u32> {
        self.state.lock().generation()
    }

    /// Returns which cluster owns the store, or `None` if no store is open or its ownership marker has not been
    /// read yet.
    pub fn ownership(&self) -> Option<OwnershipStatus> {
        self.state.lock().ownership.clone()
    }

    /// Subscribes to changes of [`Bucket::store`], [`Bucket::ownership`] and the permission to write. Only one
    /// task per node should wait on this, because the order in which a watch channel wakes several tasks is not
    /// determined by a simulation's seed.
    pub fn changed(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Wakes two tasks so that they run their checks immediately: the one that reads which cluster owns the
    /// object store, and the one that acquires and renews the store's lease.
    pub fn recheck_ownership(&self) {
        self.ownership_notifier.notify_one();
        self.lease_notifier.notify_one();
    }

    /// Whether the settings configure an object store.
    pub fn is_configured(&self) -> bool {
        self.state.lock().settings.is_some()
    }

    /// Whether the program that runs this node supports object stores at all.
    pub(crate) const fn can_open(&self) -> bool {
        self.open.is_some()
    }

    /// Whether there is a problem to report to the operator: the store's failure alarm is raised, or a lease,
    /// ownership or configuration problem prevents normal use of the store.
    pub fn is_failing(&self) -> bool {
        self.fault_message().is_some()
    }

    /// Returns an operator message about the object store's current problem, or `None` if there is none.
    /// Failing requests take precedence over a lease problem, and that over an ownership or configuration
    /// problem. The node may still be allowed to write, for example if only another broker lacks a store.
    pub fn fault_message(&self) -> Option<String> {
        let write_blocker = || self.state.lock().write_blocker.clone();
        self.meter.alarm().or_else(|| self.lease_fault().map(str::to_owned)).or_else(write_blocker)
    }

    /// Returns the cumulative counters of this node's requests to the store.
    pub fn counters(&self) -> &StoreCounters {
        &self.meter.counters
    }

    /// Increments the counter of objects that were found damaged or missing.
    pub fn count_damage(&self) {
        self.meter.counters.damaged_objects.fetch_add(1, Relaxed);
    }

    /// Returns the freshness of the metadata backups. It is only meaningful on the active controller.
    pub fn backup_status(&self) -> BackupStatus {
        *self.backups.lock()
    }

    /// Applies the tiering settings, and reopens the store if they changed or the last attempt to open it
    /// failed.
    pub(crate) fn configure(&self, config: &TieringConfig) {
        let mut state = self.state.lock();
        let is_same = state.settings == config.store;
        let timeout = config.request_timeout;
        let has_timeout = state.store.as_ref().is_some_and(|store| store.timeout == timeout);
        if is_same && (config.store.is_none() || has_timeout) {
            return;
        }
        if !is_same {
            self.meter.clear_alarm();
        }
        if state.settings.as_ref().map(store_location) != config.store.as_ref().map(store_location) {
            // Tasks that still hold the old store must no longer write to it.
            state.store.iter().for_each(|old| old.allow_writes(false));
            *state = BucketState::default();
        }
        let shared =
            state.store.as_ref().map(|old| (old.may_write.clone(), old.has_ownership_marker.clone()));
        let (may_write, has_ownership_marker) = shared.unwrap_or_default();
        state.settings.clone_from(&config.store);
        state.store = config.store.as_ref().and_then(|settings| {
            let inner = self.open_store(settings)?;
            Some(Arc::new(MeteredStore {
                inner,
                meter: self.meter.clone(),
                timeout,
                may_write,
                has_ownership_marker,
            }))
        });
        if state.store.is_none() {
            state.ownership = None;
        }
        let should_notify = !is_same || state.store.is_some();
        drop(state);
        if should_notify {
            self.changed.send_replace(());
            self.configured.notify_waiters();
            self.recheck_ownership();
        }
    }

    fn open_store(&self, settings: &StoreSettings) -> Option<Arc<dyn Store>> {
        let opened = match &self.open {
            Some(open) => open(settings),
            None => Err(StoreError::new(
                StoreErrorKind::Rejected,
                "highwater.tiering.url is set, but only `highwater serve` can use an object store",
            )),
        };
        opened.inspect_err(|error| self.meter.raise_alarm(StoreOperation::Get, error)).ok()
    }

    fn metered(&self) -> Option<Arc<MeteredStore>> {
        self.state.lock().store.clone()
    }

    /// Records the ownership status that was read from `store`, unless a change of settings has replaced that
    /// store in the meantime.
    fn set_ownership(&self, store: &Arc<MeteredStore>, ownership: OwnershipStatus) {
        let mut state = self.state.lock();
        if !state.is_current(store) || state.ownership.as_ref() == Some(&ownership) {
            return;
        }
        if let (Some(generation), Some(settings)) = (ownership.generation(), &state.settings) {
            tracing::info!(url = settings.url, generation, "this cluster owns the object store");
        }
        state.ownership = Some(ownership);
        state.update_store_flags();
        drop(state);
        self.lease_notifier.notify_one();
        self.changed.send_replace(());
    }

    /// Whether the store has no known owner, and this cluster can never acquire it as it is. A store that may only
    /// be unmounted or partly copied does not count.
    pub(in crate::tiering) fn is_acquisition_refused(&self) -> bool {
        let state = self.state.lock();
        match state.acquisition_error {
            Some(OwnershipError::ForeignBackup(_) | OwnershipError::ConditionIgnored) => {
                state.ownership == Some(OwnershipStatus::Unowned)
            }
            // A node that read the marker before the damage keeps writing.
            Some(OwnershipError::Unreadable { .. }) => state.ownership.is_none(),
            _ => false,
        }
    }

    /// Records why this cluster cannot acquire `store`, or clears the reason with `None`.
    fn set_acquisition_error(&self, store: &Arc<MeteredStore>, error: Option<OwnershipError>) {
        let mut state = self.state.lock();
        if state.is_current(store) {
            state.acquisition_error = error;
        }
    }

    /// Sets the operator message for an ownership or configuration problem that prevents uploads or backups, or
    /// clears it with `None`. Logs the message only when it changes.
    fn set_write_blocker(&self, write_blocker: Option<String>) {
        let mut state = self.state.lock();
        let url = state.settings.as_ref().map(|settings| settings.url.as_str());
        if let Some(reason) = &write_blocker
            && state.write_blocker != write_blocker
        {
            tracing::error!(url, "{reason}");
        }
        state.write_blocker = write_blocker;
    }

    /// Sleeps for `delay`, and then for as long as no store is configured.
    pub(super) async fn sleep_until_configured(&self, clock: &Clock, delay: Duration) {
        clock.sleep(delay).await;
        loop {
            // Register before reading the settings, so that no change in between is missed.
            let configured = self.configured.notified();
            if self.is_configured() {
                return;
            }
            configured.await;
        }
    }
}

/// Returns the URL, endpoint and account that identify a store. Credentials are not part of the identity,
/// except that Azure's key id is the account name.
fn store_location(settings: &StoreSettings) -> (&str, Option<&str>, Option<&str>) {
    let account = if settings.url.starts_with("az") { settings.access_key_id.as_deref() } else { None };
    (&settings.url, settings.endpoint.as_deref(), account)
}
