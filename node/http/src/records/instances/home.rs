//! The home node of an instance keeps its name unique in the cluster, and queues requests for its task.
//!
//! A node reserves a name locally before it claims the name from the other nodes. If two nodes create the same name
//! concurrently, at least one sees the other, and the lower node id wins. [`ownership`] handles unreachable nodes.

use super::messages::{InstanceId, PeerReply, PeerRequest};
use super::{ownership, unavailable};
use crate::records::Gateway;
use crate::records::caller::BudgetShare;
use bytes::Bytes;
use highwater_broker::peers::calls::CallResponder;
use highwater_rest::instances::fencing::InstanceIncarnation;
use highwater_rest::{ConsumerRoute, InstanceAction, QueryParameters, RestApiError, RestErrorCode, Route};
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::time::Instant;

/// The maximum number of queued requests of one instance.
const QUEUE_MAX: usize = 64;

/// An entry in the node's table. Removing it closes the queue, which ends the instance.
#[derive(Debug)]
pub(super) struct InstanceEntry {
    queue: mpsc::Sender<(Request, CallResponder)>,
    incarnation: InstanceIncarnation,
    pub(super) reserved_at: Instant,
    /// False while the name is only reserved.
    is_active: bool,
    /// Whether a creation under this name was refused since the last request was queued.
    has_name_conflict: bool,
}

/// A request of an instance's owner.
pub(super) struct Request {
    pub(super) host: IpAddr,
    pub(super) received_at: Instant,
    pub(super) action: InstanceAction,
    pub(super) query: QueryParameters,
    pub(super) accept: Option<String>,
    pub(super) body: Bytes,
    /// Whether a creation under the instance's name was refused between the previous request and this one.
    pub(super) follows_name_conflict: bool,
}

/// An instance task's handle to its [`InstanceEntry`]. Dropping the handle frees the name.
pub(super) struct Registration {
    gateway: Arc<Gateway>,
    pub(super) id: InstanceId,
    pub(super) incarnation: InstanceIncarnation,
    pub(super) requests: mpsc::Receiver<(Request, CallResponder)>,
    share: Option<BudgetShare>,
}

impl Registration {
    /// Reserves a name. Returns `None` if the name is in use on this node.
    pub(super) fn reserve(gateway: &Arc<Gateway>, id: InstanceId) -> Option<Self> {
        let mut entries = gateway.instances.entries.lock();
        if let Some(entry) = entries.get_mut(&id) {
            entry.has_name_conflict = true;
            return None;
        }
        let (queue, requests) = mpsc::channel(QUEUE_MAX);
        let incarnation = InstanceIncarnation::from_uuid(gateway.node.uuid());
        entries.insert(
            id.clone(),
            InstanceEntry {
                queue,
                incarnation,
                reserved_at: Instant::now(),
                is_active: false,
                has_name_conflict: false,
            },
        );
        Some(Self { gateway: gateway.clone(), id, incarnation, requests, share: None })
    }

    /// Returns whether the entry was removed. The table may then have a successor of the same name.
    pub(super) fn is_lost(&self) -> bool {
        self.requests.is_closed()
    }

    /// Turns the reservation into an instance. Returns `false` if another node has won the name.
    pub(super) fn activate(&mut self, share: BudgetShare) -> bool {
        match self.gateway.instances.entries.lock().get_mut(&self.id) {
            Some(entry) if !self.is_lost() => entry.is_active = true,
            _ => return false,
        }
        self.share = Some(share);
        self.gateway.counters.instances.fetch_add(1, Relaxed);
        true
    }

    /// Fails unless the instance may still act. Called before each request, commit and response with records.
    pub(super) async fn require_ownership(&self) -> Result<(), RestApiError> {
        ownership::require(&self.gateway).await?;
        if self.is_lost() { Err(unavailable("The consumer instance has just ended")) } else { Ok(()) }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut entries = self.gateway.instances.entries.lock();
        if !self.is_lost() {
            entries.remove(&self.id);
        }
        if self.share.is_some() {
            self.gateway.counters.instances.fetch_sub(1, Relaxed);
        }
    }
}

/// Serves the requests that nodes forward to this node, including its own.
pub(super) async fn serve(
    gateway: Weak<Gateway>,
    mut peer_requests: mpsc::UnboundedReceiver<(Bytes, CallResponder)>,
) {
    while let Some((peer_request, reply)) = peer_requests.recv().await {
        if let Some(gateway) = gateway.upgrade() {
            handle(&gateway, &peer_request, reply);
        }
    }
}

fn handle(gateway: &Gateway, peer_request: &Bytes, reply: CallResponder) {
    let Some((id, peer_request, body)) = PeerRequest::decode(peer_request) else {
        let reason =
            format!("Node {} must be upgraded before it understands this request", gateway.node.id());
        return PeerReply::from(unavailable(reason)).send_detached(reply, Bytes::new());
    };
    if matches!(peer_request, PeerRequest::DeclaredLost) {
        return ownership::last_loss(gateway, reply.caller()).send_detached(reply, Bytes::new());
    }
    let is_owner = ownership::is_confirmed(gateway);
    let mut entries = gateway.instances.entries.lock();
    let Some(entry) = entries.get_mut(&id) else {
        return PeerReply::Absent.send_detached(reply, Bytes::new());
    };
    let should_yield =
        matches!(peer_request, PeerRequest::Claim) && !entry.is_active && reply.caller() < gateway.node.id();
    let peer_reply = match (peer_request, entry.is_active) {
        _ if should_yield => {
            entries.remove(&id);
            PeerReply::Absent
        }
        (PeerRequest::Claim, _) => {
            entry.has_name_conflict = true;
            PeerReply::Present
        }
        (PeerRequest::Find, true) => PeerReply::Present,
        (PeerRequest::Request { host, method, target, accept }, true) => {
            let (path, query) = target.split_once('?').unwrap_or((&target, ""));
            match parse_route(&method, path) {
                Ok((incarnation, action)) if entry.incarnation.accepts(incarnation) => {
                    let query = QueryParameters::parse(query);
                    let request = Request {
                        host,
                        received_at: Instant::now(),
                        action,
                        query,
                        accept,
                        body,
                        follows_name_conflict: entry.has_name_conflict,
                    };
                    return entry.enqueue(request, reply);
                }
                Ok(_) if is_owner => PeerReply::Absent,
                // The local instance may be the stale one, and the request may be for its successor on another node.
                Ok(_) => ownership::no_lease_error(gateway).into(),
                Err(error) => error.into(),
            }
        }
        _ => PeerReply::Absent,
    };
    peer_reply.send_detached(reply, Bytes::new());
}

fn parse_route(
    method: &str,
    path: &str,
) -> Result<(Option<InstanceIncarnation>, InstanceAction), RestApiError> {
    match Route::parse(method, path)? {
        Route::Consumers { call: ConsumerRoute::Instance { incarnation, action, .. }, .. } => {
            Ok((incarnation, action))
        }
        _ => Err(RestApiError::new(RestErrorCode::NotFound, "This is not a route of a consumer instance.")),
    }
}

impl InstanceEntry {
    fn enqueue(&mut self, request: Request, reply: CallResponder) {
        if let Err(TrySendError::Full((_, reply))) = self.queue.try_send((request, reply)) {
            let message =
                format!("{QUEUE_MAX} requests already wait for this consumer instance. Send one at a time.");
            PeerReply::from(RestApiError::new(RestErrorCode::TooManyRequests, message))
                .send_detached(reply, Bytes::new());
        } else {
            self.has_name_conflict = false;
        }
    }
}
