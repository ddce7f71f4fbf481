//! Services that a test hands to the cluster, so that a fault can kill them between two of their requests.

use highwater_core::sorted::SortedSet;
use std::fmt;
use std::time::Duration;
use tokio::sync::watch;

/// How long the cluster waits for a service's death. A fixture that has hung must not stop all services for good.
const DEATH_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
struct State {
    next_id: u64,
    running: SortedSet<u64>,
    /// Those that are to be killed. Meanwhile no request of any service passes.
    doomed: SortedSet<u64>,
    /// Whether one has died by itself, and the cluster has not dealt with that yet.
    has_crash: bool,
}

/// The services of one cluster. They share their addresses, so they die together.
#[derive(Clone, Debug)]
pub(crate) struct Services(watch::Sender<State>);

/// A service under test. Its owner starts it with [`Service::bootstrap`], and then does this in a loop: wait for
/// [`Service::doomed`], kill it, call [`Service::died`], and start it again.
pub struct Service {
    id: u64,
    bootstrap: String,
    services: Services,
}

impl Services {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(State::default()))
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

    /// Tells the owner of each service to kill it.
    pub(crate) fn doom(&self) {
        self.0.send_modify(|state| state.doomed = state.running.clone());
    }

    /// Returns false if some owner has not killed its service in time.
    pub(crate) async fn until_dead(&self) -> bool {
        let has_died =
            tokio::time::timeout(DEATH_TIME_MAX, self.until(|state| state.doomed.is_empty())).await.is_ok();
        if !has_died {
            self.0.send_modify(|state| state.doomed.clear());
        }
        has_died
    }

    /// Waits until the services are to be killed.
    pub(crate) async fn until_doomed(&self) {
        self.until(|state| !state.doomed.is_empty()).await;
    }

    /// Waits until a service dies by itself. Returns whether others run beside it.
    pub(crate) async fn next_crash(&self) -> bool {
        self.until(|state| state.has_crash).await;
        self.0.send_modify(|state| state.has_crash = false);
        self.0.borrow().running.len() > 1
    }

    async fn until(&self, holds: impl FnMut(&State) -> bool) {
        self.0.subscribe().wait_for(holds).await.map(drop).expect("we have the sender");
    }
}

impl Service {
    /// For `bootstrap.servers` of the service alone. The cluster knows its requests by these addresses.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// Waits until a fault wants the service dead.
    pub async fn doomed(&self) {
        self.services.until(|state| state.doomed.contains(&self.id)).await;
    }

    /// Says that the service was killed or has crashed. Its groups then drop its members, and do not wait for their sessions to end.
    pub fn died(&self) {
        self.services.0.send_modify(|state| {
            let was_doomed = state.doomed.remove(&self.id);
            state.has_crash |= !was_doomed;
        });
    }

    /// Does what dropping it does, while somebody still waits in [`Service::doomed`].
    #[doc(hidden)]
    pub fn withdraw(&self) {
        self.services.0.send_modify(|state| {
            state.running.remove(&self.id);
            state.doomed.remove(&self.id);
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
