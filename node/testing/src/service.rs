//! Services that a test registers with the cluster, so that a fault can kill them between two requests.

use highwater_core::sorted::SortedSet;
use std::fmt;
use std::time::Duration;
use tokio::sync::watch;

/// How long the cluster waits for a fixture to kill a service. A hung fixture must not block all services forever.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
struct ServiceStates {
    next_id: u64,
    running: SortedSet<u64>,
    /// The services that their owners must kill. Until this is empty, the proxies forward no request of any
    /// service.
    pending_kills: SortedSet<u64>,
    /// Whether a service has crashed, and the cluster has not yet expired its group members.
    has_crash: bool,
}

/// The services of one cluster. They share their addresses, so they die together.
#[derive(Clone, Debug)]
pub(crate) struct Services(watch::Sender<ServiceStates>);

/// A service under test. Its owner starts it with [`Service::bootstrap`], and then loops: wait for
/// [`Service::kill_requested`], kill the service, call [`Service::report_exit`], and restart it.
pub struct Service {
    id: u64,
    bootstrap: String,
    services: Services,
}

impl Services {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(ServiceStates::default()))
    }

    pub(crate) fn add(&self, bootstrap: String) -> Service {
        let mut id = 0;
        self.0.send_modify(|state| {
            state.next_id += 1;
            id = state.next_id;
            state.running.insert(id);
        });
        Service { id, bootstrap, services: self.clone() }
    }

    pub(crate) fn has_any(&self) -> bool {
        !self.0.borrow().running.is_empty()
    }

    /// Requests each service's owner to kill it.
    pub(crate) fn request_kill(&self) {
        self.0.send_modify(|state| state.pending_kills = state.running.clone());
    }

    /// Returns false if some owner has not killed its service in time.
    pub(crate) async fn wait_until_killed(&self) -> bool {
        let has_died =
            tokio::time::timeout(KILL_TIMEOUT, self.wait_until(|state| state.pending_kills.is_empty()))
                .await
                .is_ok();
        if !has_died {
            self.0.send_modify(|state| state.pending_kills.clear());
        }
        has_died
    }

    pub(crate) async fn wait_for_kill_request(&self) {
        self.wait_until(|state| !state.pending_kills.is_empty()).await;
    }

    /// Waits until a service crashes. Returns whether other services are registered.
    pub(crate) async fn next_crash(&self) -> bool {
        self.wait_until(|state| state.has_crash).await;
        self.0.send_modify(|state| state.has_crash = false);
        self.0.borrow().running.len() > 1
    }

    async fn wait_until(&self, condition: impl FnMut(&ServiceStates) -> bool) {
        self.0.subscribe().wait_for(condition).await.map(drop).expect("we have the sender");
    }
}

impl Service {
    /// The `bootstrap.servers` for the service only. The cluster identifies its requests by these addresses.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// Waits until a fault requires the owner to kill the service.
    pub async fn kill_requested(&self) {
        self.services.wait_until(|state| state.pending_kills.contains(&self.id)).await;
    }

    /// Reports that the service was killed or has crashed. Its groups then remove its members without waiting for
    /// their session timeouts.
    pub fn report_exit(&self) {
        self.services.0.send_modify(|state| {
            let was_killed = state.pending_kills.remove(&self.id);
            state.has_crash |= !was_killed;
        });
    }

    /// Unregisters the service, as dropping it does, even while a task waits in [`Service::kill_requested`].
    #[doc(hidden)]
    pub fn withdraw(&self) {
        self.services.0.send_modify(|state| {
            state.running.remove(&self.id);
            state.pending_kills.remove(&self.id);
        });
    }

    #[doc(hidden)]
    pub const fn id(&self) -> u64 {
        self.id
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Service").field(&self.bootstrap).finish()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.withdraw();
    }
}
