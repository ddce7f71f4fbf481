//! The node that has an instance: it keeps the name unique in the cluster, and queues requests for the instance's task.
//!
//! A node reserves a name before it claims it from the others, so of two nodes that create it at once, at least one sees the
//! other. Then the lower node id wins. [`tenure`] deals with nodes that could not be asked.

use super::messages::{Answer, InstanceId, Question};
use super::{tenure, unavailable};
use crate::records::Gateway;
use crate::records::caller::Share;
use bytes::Bytes;
use highwater_broker::peers::calls::CallResponder;
use highwater_rest::instances::fencing::InstanceIncarnation;
use highwater_rest::{ConsumerRoute, InstanceAction, QueryParameters, RestApiError, RestErrorCode, Route};
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::time::Instant;

/// The most requests that wait for one instance.
const QUEUE_MAX: usize = 64;

/// An entry in the node's table. Removing it closes the queue, which ends the instance.
#[derive(Debug)]
pub(super) struct Resident {
    queue: mpsc::Sender<(Request, CallResponder)>,
    incarnation: InstanceIncarnation,
    pub(super) reserved_at: Instant,
    /// False while the name is only reserved.
    is_occupied: bool,
}

/// A request of an instance's owner.
pub(super) struct Request {
    pub(super) host: IpAddr,
    pub(super) received_at: Instant,
    pub(super) action: InstanceAction,
    pub(super) query: QueryParameters,
    pub(super) accept: Option<String>,
    pub(super) body: Bytes,
}

/// The instance's hold on its [`Resident`]. Dropping it frees the name.
pub(super) struct Seat {
    gateway: Arc<Gateway>,
    pub(super) id: InstanceId,
    pub(super) incarnation: InstanceIncarnation,
    pub(super) requests: mpsc::Receiver<(Request, CallResponder)>,
    share: Option<Share>,
}

impl Seat {
    /// `None` if the name is in use on this node.
    pub(super) fn reserve(gateway: &Arc<Gateway>, id: InstanceId) -> Option<Self> {
        let mut residents = gateway.instances.residents.lock();
        if residents.contains_key(&id) {
            return None;
        }
        let (queue, requests) = mpsc::channel(QUEUE_MAX);
        let incarnation = InstanceIncarnation::from_uuid(gateway.node.uuid());
        residents.insert(
            id.clone(),
            Resident { queue, incarnation, reserved_at: Instant::now(), is_occupied: false },
        );
        Some(Self { gateway: gateway.clone(), id, incarnation, requests, share: None })
    }

    /// Whether its entry was removed. The table may then have another one of this name.
    pub(super) fn is_lost(&self) -> bool {
        self.requests.is_closed()
    }

    /// Turns the reservation into an instance. Returns false if another node has won the name meanwhile.
    pub(super) fn occupy(&mut self, share: Share) -> bool {
        match self.gateway.instances.residents.lock().get_mut(&self.id) {
            Some(resident) if !self.is_lost() => resident.is_occupied = true,
            _ => return false,
        }
        self.share = Some(share);
        self.gateway.counters.instances.fetch_add(1, Relaxed);
        true
    }

    /// Fails unless the instance may still act. It is asked before each request, commit and answer with records.
    pub(super) async fn require_tenure(&self) -> Result<(), RestApiError> {
        tenure::require(&self.gateway).await?;
        if self.is_lost() { Err(unavailable("The consumer instance has just ended")) } else { Ok(()) }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut residents = self.gateway.instances.residents.lock();
        if !self.is_lost() {
            residents.remove(&self.id);
        }
        if self.share.is_some() {
            self.gateway.counters.instances.fetch_sub(1, Relaxed);
        }
    }
}

/// Answers the questions of all entrances, this node's included.
pub(super) async fn serve(
    gateway: Weak<Gateway>,
    mut questions: mpsc::UnboundedReceiver<(Bytes, CallResponder)>,
) {
    while let Some((question, reply)) = questions.recv().await {
        if let Some(gateway) = gateway.upgrade() {
            handle(&gateway, &question, reply);
        }
    }
}

fn handle(gateway: &Gateway, question: &Bytes, reply: CallResponder) {
    let Some((id, question, body)) = Question::decode(question) else {
        let why = format!("Node {} must be upgraded before it understands this request", gateway.node.id());
        return Answer::from(unavailable(why)).post(reply, Bytes::new());
    };
    if matches!(question, Question::WrittenOff) {
        return tenure::answer(gateway, reply.caller()).post(reply, Bytes::new());
    }
    let is_owner = tenure::holds(gateway);
    let mut residents = gateway.instances.residents.lock();
    let Some(resident) = residents.get(&id) else { return Answer::Absent.post(reply, Bytes::new()) };
    let gives_way =
        matches!(question, Question::Claim) && !resident.is_occupied && reply.caller() < gateway.node.id();
    let answer = match (question, resident.is_occupied) {
        _ if gives_way => {
            residents.remove(&id);
            Answer::Absent
        }
        (Question::Claim, _) | (Question::Find, true) => Answer::Present,
        (Question::Request { host, method, target, accept }, true) => {
            let (path, query) = target.split_once('?').unwrap_or((&target, ""));
            match parse_route(&method, path) {
                Ok((incarnation, action)) if resident.incarnation.accepts(incarnation) => {
                    let query = QueryParameters::parse(query);
                    let request = Request { host, received_at: Instant::now(), action, query, accept, body };
                    return resident.enqueue(request, reply);
                }
                Ok(_) if is_owner => Answer::Absent,
                // The local instance may be the stale one, and the request may be for its successor on another node.
                Ok(_) => tenure::no_lease_error(gateway).into(),
                Err(error) => error.into(),
            }
        }
        _ => Answer::Absent,
    };
    answer.post(reply, Bytes::new());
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

impl Resident {
    fn enqueue(&self, request: Request, reply: CallResponder) {
        if let Err(TrySendError::Full((_, reply))) = self.queue.try_send((request, reply)) {
            let message =
                format!("{QUEUE_MAX} requests already wait for this consumer instance. Send one at a time.");
            Answer::from(RestApiError::new(RestErrorCode::TooManyRequests, message))
                .post(reply, Bytes::new());
        }
    }
}
