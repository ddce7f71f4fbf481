//! Executes `kill-node` faults, and hides them from the clients of the fault-free address.
//!
//! Before the node dies, those clients' requests in flight complete. Their new requests then wait, at every node,
//! until the cluster has recovered. [`super::upstream`] keeps their connections open.

use super::Proxy;
use crate::faults::armed::Injection;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

/// The longest outage that is hidden. Waiting any longer would exceed clients' timeouts, so they fail over instead.
const HIDDEN_OUTAGE_MAX: Duration = Duration::from_secs(5);
/// How long a kill waits for fault-free requests in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long requests wait for the cluster's recovery after the restart.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps fault-free requests and hidden outages from overlapping. Only the proxies' thread uses it.
#[derive(Default)]
pub(super) struct OutageGate {
    outages: Arc<Counter>,
    requests: Arc<Counter>,
}

/// Counts live [`Permit`]s. A `watch` channel would wake its waiters in random order, which simulations cannot replay.
#[derive(Default)]
struct Counter {
    count: AtomicUsize,
    released: Notify,
}

/// Represents an outage or a request in progress.
pub(super) struct Permit(Arc<Counter>);

impl Counter {
    fn acquire(self: &Arc<Self>) -> Permit {
        self.count.fetch_add(1, Ordering::Relaxed);
        Permit(self.clone())
    }

    fn is_zero(&self) -> bool {
        self.count.load(Ordering::Relaxed) == 0
    }

    async fn wait_for_zero(&self) {
        while !self.is_zero() {
            self.released.notified().await;
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::Relaxed);
        self.0.released.notify_waiters();
    }
}

impl OutageGate {
    pub(super) fn is_closed(&self) -> bool {
        !self.outages.is_zero()
    }

    /// Waits until no hidden outage is in progress. The next one waits for the returned permit.
    pub(super) async fn admit(&self) -> Permit {
        self.outages.wait_for_zero().await;
        self.requests.acquire()
    }

    async fn close(&self) -> Permit {
        let permit = self.outages.acquire();
        // A request can be stuck, for example at a node that the test has isolated.
        let _ = timeout(DRAIN_TIMEOUT, self.requests.wait_for_zero()).await;
        permit
    }
}

impl Proxy {
    /// Kills this proxy's node, and returns once it is down. It restarts in the background when the fault ends.
    pub(super) async fn kill_node(self, injection: Injection) {
        let (killed, is_down) = oneshot::channel();
        tokio::spawn(self.run_outage(injection, killed));
        let _ = is_down.await;
    }

    /// Drops `killed` once the node is down.
    async fn run_outage(self, injection: Injection, killed: oneshot::Sender<()>) {
        let is_hidden = injection.fault.duration() <= HIDDEN_OUTAGE_MAX;
        let _permit = if is_hidden { Some(self.shared.outage_gate.close().await) } else { None };
        if !self.machine.kill() {
            return;
        }
        self.shared.journal.lock().node_died(self.machine.id, "dies");
        drop(killed);
        injection.sleep().await;
        self.shared.journal.lock().fault_applied();
        if self.shared.tests.lock().has_killed(self.machine.id) {
            return;
        }
        match self.machine.start().await {
            Ok(true) => self.note("restarts"),
            Ok(false) => {}
            Err(error) => self.note(&error.to_string()),
        }
        // If another node is still down, the clients have to see that.
        let _ = timeout(RECOVERY_TIMEOUT, self.shared.wait_until_recovered()).await;
    }
}
