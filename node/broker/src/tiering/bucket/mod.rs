//! A node's access to its object store, and its permission to write there.
//!
//! [`Bucket`] opens the configured store, and reopens it when the settings change. `metered` wraps each request
//! with a timeout, counters and the failure alarm. `ownership` monitors the store's newest ownership marker
//! ([`highwater_tier::claim`]).

mod checks;
mod claiming;
mod lease;
mod metered;

pub(crate) use claiming::follow_claim;
pub use metered::{Operation, StoreCounters};

use super::backups::{BackupStatus, Written};
use crate::runtime::clock::Clock;
use highwater_core::config::{StoreSettings, TieringConfig};
use highwater_core::sync::Mutex;
use highwater_tier::claim::Standing;
use highwater_tier::lease::Lease;
use highwater_tier::store::{Store, StoreError, StoreErrorKind};
use metered::{Meter, Metered};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Advice for the operator in error messages about a store that another cluster owns.
const TAKING_OVER: &str = "`highwater restore` takes it over, and `highwater backup reclaim` takes it back after a mistaken \
    restore; or give this cluster another prefix in highwater.tiering.url";

/// A function that opens the object store for the given settings. It must not send a request or wait for the
/// network.
pub type OpenStore = Arc<dyn Fn(&StoreSettings) -> Result<Arc<dyn Store>, StoreError> + Send + Sync>;

/// A node's handle to its object store. It reopens the store when the settings change, and tracks ownership,
/// the lease and failures to decide whether the node may write.
pub struct Bucket {
    open: Option<OpenStore>,
    meter: Arc<Meter>,
    state: Mutex<State>,
    changed: watch::Sender<()>,
    /// Wakes the task that monitors the store's ownership marker.
    look: Notify,
    /// Wakes the controller's tasks, which sleep while no store is configured.
    configured: Notify,
    /// Wakes the task that acquires and renews the store's lease.
    pub(super) lease_news: Notify,
    /// Whether an audit is requested, because the store may lack objects that the metadata refers to.
    wants_audit: AtomicBool,
    pub(super) backups: Mutex<BackupStatus>,
    /// The state of the metadata backup writer. The lock is held while a backup is written.
    pub(super) written: tokio::sync::Mutex<Written>,
}

#[derive(Default)]
struct State {
    settings: Option<StoreSettings>,
    store: Option<Arc<Metered>>,
    /// Which cluster owns the store. `None` until the ownership marker has been read.
    standing: Option<Standing>,
    /// The reason why the node does not write to the store although the store responds, as a message for the
    /// operator.
    obstacle: Option<String>,
    /// Whether the metadata allows writes: the current controller holds the lease, or the cluster's feature
    /// level requires no lease.
    is_leased: bool,
    /// The lease that this node holds as the active controller.
    lease: Option<Lease>,
    /// The operator message for a lost, damaged or contested lease. Only the active controller sets it.
    lease_fault: Option<&'static str>,
}

impl State {
    fn generation(&self) -> Option<u32> {
        self.standing.as_ref()?.generation().filter(|_| self.is_leased)
    }

    /// Whether another cluster holds the lease, or the lease is unreadable.
    const fn has_lost_lease(&self) -> bool {
        self.lease_fault.is_some() && self.lease.is_none()
    }

    /// Copies the write permission, and whether an ownership marker exists, into the metered store's flags.
    fn tell_store(&self) {
        if let Some(store) = &self.store {
            store.allow_writes(self.generation().is_some());
            let is_claimed = self.standing.as_ref().is_some_and(|standing| standing.claim().is_some());
            store.is_claimed.store(is_claimed, Relaxed);
        }
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bucket")
    }
}

impl Bucket {
    /// Creates the bucket of a node, and opens the store that `config` specifies, if any.
    pub(crate) fn new(open: Option<OpenStore>, clock: &Clock, config: &TieringConfig) -> Arc<Self> {
        let bucket = Self {
            open,
            meter: Arc::new(Meter::new(clock.steady())),
            state: Mutex::default(),
            changed: watch::Sender::new(()),
            look: Notify::new(),
            configured: Notify::new(),
            lease_news: Notify::new(),
            wants_audit: AtomicBool::new(false),
            backups: Mutex::default(),
            written: tokio::sync::Mutex::default(),
        };
        bucket.configure(config);
        Arc::new(bucket)
    }

    /// Returns the current store. Use it only for a few requests, because a change of credentials replaces it.
    /// It allows reads regardless of the owner, and rejects writes and deletions unless this cluster owns the
    /// store.
    pub fn store(&self) -> Option<Arc<dyn Store>> {
        Some(self.metered()?)
    }

    /// Returns the ownership generation under which this cluster writes, or `None` if it may not write or does
    /// not know yet.
    pub fn generation(&self) -> Option<u32> {
        self.state.lock().generation()
    }

    /// Returns which cluster owns the store, or `None` if no store is open or its ownership marker has not been
    /// read yet.
    pub fn standing(&self) -> Option<Standing> {
        self.state.lock().standing.clone()
    }

    /// Subscribes to changes of [`Bucket::store`] and [`Bucket::ownership`]. Only one task per node should wait
    /// on this, because the order in which a watch channel wakes several tasks is not determined by a
    /// simulation's seed.
    pub fn changed(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Wakes the tasks that read the ownership marker and the lease, so that they check both immediately.
    pub fn look_again(&self) {
        self.look.notify_one();
        self.lease_news.notify_one();
    }

    /// Whether the settings configure an object store.
    pub fn is_set(&self) -> bool {
        self.state.lock().settings.is_some()
    }

    /// Whether the program that runs this node supports object stores at all.
    pub(crate) const fn can_open(&self) -> bool {
        self.open.is_some()
    }

    /// Whether the store's requests are failing, or a lease or ownership problem prevents this node from using
    /// the store normally.
    pub fn is_failing(&self) -> bool {
        self.trouble().is_some()
    }

    /// Returns the reason why this node cannot use its store, as a message for an operator, or `None` if there
    /// is no problem.
    pub fn trouble(&self) -> Option<String> {
        let obstacle = || self.state.lock().obstacle.clone();
        self.meter.alarm().or_else(|| self.lease_fault().map(str::to_owned)).or_else(obstacle)
    }

    /// Returns the cumulative counters of this node's requests to the store.
    pub fn counters(&self) -> &StoreCounters {
        &self.meter.counters
    }

    /// Increments the counter of objects that were found damaged or missing.
    pub fn count_damage(&self) {
        self.meter.counters.damages.fetch_add(1, Relaxed);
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
            self.meter.forget_alarm();
        }
        if state.settings.as_ref().map(place) != config.store.as_ref().map(place) {
            // Tasks that still hold the old store must no longer write to it.
            state.store.iter().for_each(|old| old.allow_writes(false));
            *state = State::default();
        }
        let shared = state.store.as_ref().map(|old| (old.may_write.clone(), old.is_claimed.clone()));
        let (may_write, is_claimed) = shared.unwrap_or_default();
        state.settings.clone_from(&config.store);
        state.store = config.store.as_ref().and_then(|settings| {
            let inner = self.open_store(settings)?;
            Some(Arc::new(Metered { inner, meter: self.meter.clone(), timeout, may_write, is_claimed }))
        });
        if state.store.is_none() {
            state.standing = None;
        }
        let has_news = !is_same || state.store.is_some();
        drop(state);
        if has_news {
            self.changed.send_replace(());
            self.configured.notify_waiters();
            self.look_again();
        }
    }

    fn open_store(&self, settings: &StoreSettings) -> Option<Arc<dyn Store>> {
        let opened = match &self.open {
            Some(open) => open(settings),
            None => Err(StoreError::new(
                StoreErrorKind::Refused,
                "highwater.tiering.url is set, but only `highwater serve` can use an object store",
            )),
        };
        opened.inspect_err(|error| self.meter.raise_alarm(Operation::Get, error)).ok()
    }

    fn metered(&self) -> Option<Arc<Metered>> {
        self.state.lock().store.clone()
    }

    /// Records the ownership status that was read from `store`, unless a change of settings has replaced that
    /// store in the meantime.
    fn stands(&self, store: &Arc<Metered>, standing: Standing) {
        let mut state = self.state.lock();
        let is_current = state.store.as_ref().is_some_and(|current| Arc::ptr_eq(current, store));
        if !is_current || state.standing.as_ref() == Some(&standing) {
            return;
        }
        if let (Some(generation), Some(settings)) = (standing.generation(), &state.settings) {
            tracing::info!(url = settings.url, generation, "this cluster owns the object store");
        }
        state.standing = Some(standing);
        state.tell_store();
        drop(state);
        self.lease_news.notify_one();
        self.changed.send_replace(());
    }

    /// Sets the reason why the node does not write to the store, or clears it with `None`. Logs the reason only
    /// when it changes.
    fn set_obstacle(&self, obstacle: Option<String>) {
        let mut state = self.state.lock();
        let url = state.settings.as_ref().map(|settings| settings.url.as_str());
        if let Some(why) = &obstacle
            && state.obstacle != obstacle
        {
            tracing::error!(url, "{why}");
        }
        state.obstacle = obstacle;
    }

    /// Sleeps for `delay`, and then for as long as no store is configured.
    pub(super) async fn rest(&self, clock: &Clock, time: Duration) {
        clock.sleep(time).await;
        loop {
            // Register before reading the settings, so that no change in between is missed.
            let configured = self.configured.notified();
            if self.is_set() {
                return;
            }
            configured.await;
        }
    }
}

/// Returns the URL, endpoint and account that identify a store. Credentials are not part of the identity,
/// except that Azure's key id is the account name.
fn place(settings: &StoreSettings) -> (&str, Option<&str>, Option<&str>) {
    let account = if settings.url.starts_with("az") { settings.access_key_id.as_deref() } else { None };
    (&settings.url, settings.endpoint.as_deref(), account)
}
