//! Tracks whether this node's users and ACLs are current. A node that was paused or partitioned from the controller may
//! still reach leaders that have newer ones.

use highwater_broker::node::Node;
use highwater_core::security::Authorizer;
use highwater_rest::{RestApiError, RestErrorCode};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

/// Longer than the election of a controller, during which no node has a lease.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The last time at which this node had a lease and current metadata. `None` if it has neither users nor ACLs.
#[derive(Clone, Debug)]
pub(crate) struct ControllerContact(Option<Arc<Mutex<Instant>>>);

impl ControllerContact {
    /// Starts the polling task. `runtime` must be the node's, because each poll locks cells.
    pub(crate) fn watch(node: &Arc<Node>, runtime: &Handle, needs_login: bool) -> Self {
        if !needs_login && Authorizer::from_config(node.static_config()).is_none() {
            return Self(None);
        }
        let confirmed_at = Arc::new(Mutex::new(Instant::now()));
        let contact = Self(Some(confirmed_at.clone()));
        let node = Arc::downgrade(node);
        // A lease starts when its heartbeat is sent, so responses that were queued during a pause do not renew it.
        let is_in_contact =
            |node: Arc<Node>| node.membership().has_lease() && node.controller().staleness().is_none();
        runtime.spawn(async move {
            loop {
                let polled_at = Instant::now();
                match node.upgrade().map(is_in_contact) {
                    Some(true) => *confirmed_at.lock() = polled_at,
                    Some(false) => {}
                    None => return,
                }
                sleep(POLL_INTERVAL).await;
            }
        });
        contact
    }

    pub(super) fn require_recent(&self) -> Result<(), RestApiError> {
        if self.0.as_ref().is_none_or(|confirmed_at| confirmed_at.lock().elapsed() < CONTACT_TIMEOUT) {
            return Ok(());
        }
        let message = "This node has lost contact with its controller, so its users and ACLs may be outdated. Try \
                       again, at another node if you can.";
        Err(RestApiError::new(RestErrorCode::Unavailable, message))
    }
}
