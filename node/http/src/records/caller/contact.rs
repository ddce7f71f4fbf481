//! Whether this node's users and ACLs are current. A node that was paused or cut off may still reach leaders that know newer ones.

use highwater_broker::node::Node;
use highwater_core::security::Authorizer;
use highwater_core::sync::Mutex;
use highwater_rest::{RestApiError, RestErrorCode};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

/// Longer than the election of a controller, during which no node has a lease.
const SILENCE_MAX: Duration = Duration::from_secs(5);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// When the controller last counted on this node. `None` if the node has neither users nor ACLs.
#[derive(Clone, Debug)]
pub(crate) struct Contact(Option<Arc<Mutex<Instant>>>);

impl Contact {
    /// `runtime` is the node's, since a look takes the locks of cells.
    pub(crate) fn watch(node: &Arc<Node>, runtime: &Handle, needs_login: bool) -> Self {
        if !needs_login && Authorizer::from_config(node.static_config()).is_none() {
            return Self(None);
        }
        let confirmed_at = Arc::new(Mutex::new(Instant::now()));
        let contact = Self(Some(confirmed_at.clone()));
        let node = Arc::downgrade(node);
        // A lease counts from when a heartbeat left, so answers that have waited through a pause renew none.
        let is_in_contact =
            |node: Arc<Node>| node.membership().has_lease() && node.controller().staleness().is_none();
        runtime.spawn(async move {
            loop {
                let asked_at = Instant::now();
                match node.upgrade().map(is_in_contact) {
                    Some(true) => *confirmed_at.lock() = asked_at,
                    Some(false) => {}
                    None => return,
                }
                sleep(LOOK_INTERVAL).await;
            }
        });
        contact
    }

    pub(super) fn require(&self) -> Result<(), RestApiError> {
        if self.0.as_ref().is_none_or(|confirmed_at| confirmed_at.lock().elapsed() < SILENCE_MAX) {
            return Ok(());
        }
        let message = "This node has lost contact with its controller, so its users and ACLs may be outdated. Try again, at \
                       another node if you can.";
        Err(RestApiError::new(RestErrorCode::Unavailable, message))
    }
}
