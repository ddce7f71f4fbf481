//! A node's way to its object store, and whether it may write there.
//!
//! [`Bucket`] opens the store that the settings name, and opens it anew when they change. `metered` puts a time limit, counters and
//! the alarm around each request. `claiming` follows the store's newest claim ([`highwater_tier::claim`]).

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

/// What an operator can do about a store that another cluster has claimed.
const TAKING_OVER: &str = "`highwater restore` takes it over, and `highwater backup reclaim` takes it back after a mistaken \
    restore; or give this cluster another prefix in highwater.tiering.url";

/// Opens the store that these settings name. It sends no request, and does not wait for the network.
pub type OpenStore = Arc<dyn Fn(&StoreSettings) -> Result<Arc<dyn Store>, StoreError> + Send + Sync>;

/// See the [module](self).
pub struct Bucket {
    open: Option<OpenStore>,
    meter: Arc<Meter>,
    state: Mutex<State>,
    changed: watch::Sender<()>,
    /// Wakes the task that follows the claim.
    look: Notify,
    /// Wakes the controller's tasks, which rest while no store is set.
    configured: Notify,
    /// Wakes the task that holds the lease.
    pub(super) lease_news: Notify,
    /// The store may lack objects that the metadata name.
    wants_audit: AtomicBool,
    pub(super) backups: Mutex<BackupStatus>,
    /// Held while a backup of the metadata is written.
    pub(super) written: tokio::sync::Mutex<Written>,
}

#[derive(Default)]
struct State {
    settings: Option<StoreSettings>,
    store: Option<Arc<Metered>>,
    /// `None` until the claim was read.
    standing: Option<Standing>,
    /// Why the node does not write although the store answers.
    obstacle: Option<String>,
    /// Whether the metadata allow writes: the present controller holds the lease, or the cluster's level has none.
    is_leased: bool,
    /// The lease that this node holds as the active controller.
    lease: Option<Lease>,
    /// What is wrong with the lease. Only the active controller knows.
    lease_fault: Option<&'static str>,
}

impl State {
    fn generation(&self) -> Option<u32> {
        self.standing.as_ref()?.generation().filter(|_| self.is_leased)
    }

    /// Whether another cluster has the lease, or nobody can read it.
    const fn has_lost_lease(&self) -> bool {
        self.lease_fault.is_some() && self.lease.is_none()
    }

    /// Lets the store know what it may do.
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
    /// The bucket of a node that starts with these settings.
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

    /// The store, for one request or a few: after a change of its keys there is another. It reads whoever owns the store, and
    /// refuses to write or delete unless this cluster does.
    pub fn store(&self) -> Option<Arc<dyn Store>> {
        Some(self.metered()?)
    }

    /// The generation under which this cluster writes; `None` if it may not, or does not know yet.
    pub fn generation(&self) -> Option<u32> {
        self.state.lock().generation()
    }

    /// Whose the store is; `None` if there is none, or its claim was not read yet.
    pub fn standing(&self) -> Option<Standing> {
        self.state.lock().standing.clone()
    }

    /// Tells when [`Bucket::store`] or [`Bucket::standing`] change. No seed decides the order in which a watch wakes several
    /// tasks, so one task of a node waits for it.
    pub fn changed(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Has the claim read at once.
    pub fn look_again(&self) {
        self.look.notify_one();
        self.lease_news.notify_one();
    }

    /// Whether the settings name a store.
    pub fn is_set(&self) -> bool {
        self.state.lock().settings.is_some()
    }

    /// Whether the program that runs this node can open stores at all.
    pub(crate) const fn can_open(&self) -> bool {
        self.open.is_some()
    }

    /// Whether the store fails, or something keeps this node from using it as it should.
    pub fn is_failing(&self) -> bool {
        self.trouble().is_some()
    }

    /// Why this node cannot use its store, for an operator.
    pub fn trouble(&self) -> Option<String> {
        let obstacle = || self.state.lock().obstacle.clone();
        self.meter.alarm().or_else(|| self.lease_fault().map(str::to_owned)).or_else(obstacle)
    }

    /// Running totals of the requests.
    pub fn counters(&self) -> &StoreCounters {
        &self.meter.counters
    }

    /// Counts an object that should be there, and is damaged or missing.
    pub fn count_damage(&self) {
        self.meter.counters.damages.fetch_add(1, Relaxed);
    }

    /// How current the backups of the metadata are. Only the active controller knows.
    pub fn backup_status(&self) -> BackupStatus {
        *self.backups.lock()
    }

    /// Puts settings in force. A store that could not be opened is tried again.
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
            // Whoever still holds the old store may no longer write to it.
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

    /// Takes what a look at `store` has found, unless the settings have changed meanwhile.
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

    /// Notes why the node does not write, or that nothing is in its way. The log has each reason once.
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

    /// Rests for so long, and then for as long as no store is set.
    pub(super) async fn rest(&self, clock: &Clock, time: Duration) {
        clock.sleep(time).await;
        loop {
            // Before the settings are read, so that no change falls between the two.
            let configured = self.configured.notified();
            if self.is_set() {
                return;
            }
            configured.await;
        }
    }
}

/// What tells one store from another. Keys do not, but for Azure their id is the account.
fn place(settings: &StoreSettings) -> (&str, Option<&str>, Option<&str>) {
    let account = if settings.url.starts_with("az") { settings.access_key_id.as_deref() } else { None };
    (&settings.url, settings.endpoint.as_deref(), account)
}
