//! Handles a request on the node that received it: creates the instance, or forwards the request to the instance's
//! home node.

use super::delivery::deliver;
use super::home::Registration;
use super::instance::Instance;
use super::messages::{InstanceId, PeerReply, PeerRequest};
use super::source::check_group;
use super::{ownership, unavailable};
use crate::records::caller::Caller;
use crate::records::{Call, Gateway, Response};
use bytes::Bytes;
use highwater_broker::peers::calls::{CallReceipt, PeerCallError};
use highwater_client::{BrokerId, Uuid};
use highwater_core::metadata::BrokerState;
use highwater_net_tcp::contain_task;
use highwater_rest::instances::{InstanceSettings, check_body_size, check_name, created_json};
use highwater_rest::{ConsumerRoute, EmbeddedFormat, InstanceAction, RestApiError, RestErrorCode, media};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

/// How long another node may take to report whether it has an instance.
pub(super) const LOOKUP_TIMEOUT: Duration = Duration::from_millis(1800);
/// The interval at which a pending call checks whether the called node has been fenced.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum number of cached home nodes. A cache miss costs a query to all brokers.
const HOMES_MAX: usize = 8192;
/// The time after which a poll fails, whatever delays it. Some load balancers time out after 30 seconds.
const POLL_TIMEOUT: Duration = Duration::from_secs(28);
/// The maximum time for which a poll waits for records on a node of an earlier release.
const LEGACY_POLL_WAIT_MAX: Duration = Duration::from_secs(60);

/// Handles a request below `/consumers`.
pub(crate) async fn handle(
    gateway: &Arc<Gateway>,
    mut call: Call,
    group: String,
    route: ConsumerRoute,
) -> Result<Response, RestApiError> {
    check_name("a group", &group)?;
    let body = call.body.read_to_end().await?;
    check_body_size(&body)?;
    if !body.is_empty() {
        media::expect_json(call.header("content-type"))?;
    }
    let ConsumerRoute::Instance { name, action, .. } = route else {
        check_group(&call.caller, &group)?;
        let settings = InstanceSettings::parse(&body, gateway.settings.instance_idle_max)?;
        return create(gateway, call, &group, settings).await;
    };
    let id = InstanceId { principal: call.caller.principal().to_string(), group, name };
    let peer_request = PeerRequest::Request {
        host: call.caller.host(),
        method: call.method().to_owned(),
        target: call.target().to_owned(),
        accept: call.header("accept").map(str::to_owned),
    };
    let response = locate_and_forward(gateway, &call.caller, &id, peer_request.encode(&id, &body));
    if action != InstanceAction::Records || !is_cluster_upgraded(gateway) {
        return response.await;
    }
    // The timeout abandons the call, so the instance reads the poll's records again.
    let result = timeout(POLL_TIMEOUT, response).await;
    result.unwrap_or_else(|_| Err(unavailable("The poll has timed out, and has consumed no records")))
}

async fn locate_and_forward(
    gateway: &Arc<Gateway>,
    caller: &Caller,
    id: &InstanceId,
    peer_request: Bytes,
) -> Result<Response, RestApiError> {
    if let Some(home) = known_home(gateway, id)
        && let Some(response) = forward(gateway, caller, home, peer_request.clone()).await?
    {
        return Ok(response);
    }
    let home = find_home(gateway, id).await?;
    forward(gateway, caller, home, peer_request).await?.ok_or_else(|| not_found(gateway))
}

/// Returns whether every broker accepts URLs with an incarnation, and ends its polls before [`POLL_TIMEOUT`]. A load
/// balancer can send a request to any of them.
fn is_cluster_upgraded(gateway: &Gateway) -> bool {
    gateway.node.image().brokers().all(|(_, broker)| broker.supports_instance_incarnations())
}

async fn create(
    gateway: &Arc<Gateway>,
    call: Call,
    group: &str,
    settings: InstanceSettings,
) -> Result<Response, RestApiError> {
    let caller = &call.caller;
    let name =
        settings.name.clone().unwrap_or_else(|| format!("rest-consumer-{}", Uuid(gateway.node.uuid())));
    let id =
        InstanceId { principal: caller.principal().to_string(), group: group.to_owned(), name: name.clone() };
    let exists = || {
        let message = "A consumer instance of this name already exists in the group. \
                       If you delete it now, the group receives its uncommitted records again. \
                       A poll without a number instead treats them as processed. You can also choose another name.";
        RestApiError::new(RestErrorCode::InstanceExists, message)
    };
    // The instance outlives the token of this request. Each later request brings its own.
    let owner = Caller::forwarded(gateway, caller.principal().clone(), caller.host())?;
    ownership::require(gateway).await?;
    let mut registration = Registration::reserve(gateway, id).ok_or_else(exists)?;
    if settings.name.is_some() {
        let peer_request = PeerRequest::Claim.encode(&registration.id, &[]);
        let unresponsive =
            query_nodes(gateway, other_brokers(gateway), peer_request).await.err().ok_or_else(exists)?;
        ownership::declare_lost(gateway, &unresponsive)?;
    }
    if !registration.activate(gateway.instances.count.take(caller, 1)?) {
        return Err(exists());
    }
    let incarnation = is_cluster_upgraded(gateway).then_some(registration.incarnation);
    tokio::spawn(contain_task(
        "a consumer instance",
        Instance::new(gateway.clone(), owner, caller.clone(), settings, registration).run(),
    ));
    Ok(Response::json(media::V2, created_json(&call.base_url(), group, &name, incarnation)))
}

fn known_home(gateway: &Gateway, id: &InstanceId) -> Option<BrokerId> {
    if gateway.instances.entries.lock().contains_key(id) {
        return Some(gateway.node.id());
    }
    gateway.instances.remote_homes.lock().get(id).copied().filter(|home| is_serving(gateway, *home))
}

async fn find_home(gateway: &Arc<Gateway>, id: &InstanceId) -> Result<BrokerId, RestApiError> {
    let found = query_nodes(gateway, other_brokers(gateway), PeerRequest::Find.encode(id, &[])).await;
    let mut homes = gateway.instances.remote_homes.lock();
    homes.remove(id);
    let home = found.map_err(|unresponsive| {
        ownership::declare_lost(gateway, &unresponsive).err().unwrap_or_else(|| not_found(gateway))
    })?;
    if homes.len() >= HOMES_MAX {
        homes.clear();
    }
    homes.insert(id.clone(), home);
    Ok(home)
}

fn not_found(gateway: &Gateway) -> RestApiError {
    let message = format!(
        "Consumer instance not found. An instance belongs to the user who created it, and ends with its node or after {:?} \
         (or its max.poll.interval.ms) without a request. Create it again with POST /consumers/GROUP, \
         and use the new base_uri.",
        gateway.settings.instance_idle_max
    );
    RestApiError::new(RestErrorCode::InstanceNotFound, message)
}

/// Forwards a request to `home`. Returns `None` if that node does not have the instance.
async fn forward(
    gateway: &Gateway,
    caller: &Caller,
    home: BrokerId,
    peer_request: Bytes,
) -> Result<Option<Response>, RestApiError> {
    let wait_max = LEGACY_POLL_WAIT_MAX + 2 * gateway.settings.request_timeout;
    let (peer_reply, body, receipt) = match call_node(gateway, home, peer_request, wait_max).await {
        Ok(result) => result,
        Err(PeerCallError::NotServed) => return Ok(None),
        Err(PeerCallError::Unreachable) => {
            return Err(unavailable(format!("Node {home} has this consumer instance, and does not respond")));
        }
    };
    let response = match peer_reply {
        PeerReply::Absent | PeerReply::Present | PeerReply::DeclaredLost { .. } => return Ok(None),
        PeerReply::Refused { status, error_code, message } => {
            return Err(RestApiError::with_code(status, error_code, message));
        }
        PeerReply::Done { .. } if body.is_empty() => Response::no_content(),
        PeerReply::Done { format: None } => Response::json(media::V2, body),
        PeerReply::Done { format: Some(format) } => {
            let media = EmbeddedFormat::from_name(&format).map_or(media::V2, EmbeddedFormat::media_type);
            deliver(gateway, caller, media, body, receipt)?
        }
    };
    Ok(Some(response))
}

pub(super) fn other_brokers(gateway: &Gateway) -> Vec<BrokerId> {
    let image = gateway.node.image();
    image
        .brokers()
        .filter(|(id, broker)| *id != gateway.node.id() && broker.supports_calls())
        .map(|(id, _)| id)
        .collect()
}

/// Returns whether `node` can serve instances. The instances of a fenced broker count as lost.
pub(super) fn is_serving(gateway: &Gateway, node: BrokerId) -> bool {
    let image = gateway.node.image();
    node == gateway.node.id()
        || image
            .broker(node)
            .is_some_and(|broker| broker.state != BrokerState::Fenced && broker.supports_calls())
}

/// Queries all `nodes` concurrently. Returns the first that has the instance, or else those that did not respond.
async fn query_nodes(
    gateway: &Arc<Gateway>,
    nodes: Vec<BrokerId>,
    peer_request: Bytes,
) -> Result<BrokerId, Vec<BrokerId>> {
    let (sender, mut replies) = mpsc::unbounded_channel();
    for node in nodes {
        let gateway = gateway.clone();
        let peer_request = peer_request.clone();
        let sender = sender.clone();
        tokio::spawn(async move {
            let result = call_node(&gateway, node, peer_request, LOOKUP_TIMEOUT).await;
            // The receiver is gone if another node has already reported the instance.
            let _ = sender.send((node, result.map(|(peer_reply, ..)| peer_reply)));
        });
    }
    drop(sender);
    let mut unresponsive = Vec::new();
    while let Some((node, peer_reply)) = replies.recv().await {
        match peer_reply {
            Ok(PeerReply::Present) => return Ok(node),
            Ok(PeerReply::Absent) | Err(PeerCallError::NotServed) => {}
            Ok(_) | Err(PeerCallError::Unreachable) => unresponsive.push(node),
        }
    }
    Err(unresponsive)
}

pub(super) async fn call_node(
    gateway: &Gateway,
    node: BrokerId,
    peer_request: Bytes,
    wait_max: Duration,
) -> Result<(PeerReply, Bytes, CallReceipt), PeerCallError> {
    let deadline = Instant::now() + wait_max;
    let mut call = pin!(gateway.node.peer_calls().clone().call(node, peer_request));
    while is_serving(gateway, node) && Instant::now() < deadline {
        if let Ok(result) = timeout(CHECK_INTERVAL, &mut call).await {
            let (parts, receipt) = result?;
            let (peer_reply, body) = PeerReply::decode(&parts).ok_or(PeerCallError::Unreachable)?;
            return Ok((peer_reply, body, receipt));
        }
    }
    Err(PeerCallError::Unreachable)
}
