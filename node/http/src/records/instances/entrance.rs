//! The node that a request reaches: it creates the instance, or finds its home and passes the request on.

use super::delivery::deliver;
use super::home::Seat;
use super::instance::Instance;
use super::messages::{Answer, InstanceId, Question};
use super::source::check_group;
use super::{tenure, unavailable};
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

/// How long a node may take to say whether it has an instance.
pub(super) const SURVEY_MAX: Duration = Duration::from_millis(1800);
/// How often a question that waits looks whether the other node is still in the cluster.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);
/// The most homes that are remembered. Forgetting one costs a survey.
const HOMES_MAX: usize = 8192;
/// The time after which a poll fails, whatever delays it. Some load balancers time out after 30 seconds.
const POLL_TIMEOUT: Duration = Duration::from_secs(28);
/// The maximum time for which a poll waits for records on a node of an earlier release.
const LEGACY_POLL_WAIT_MAX: Duration = Duration::from_secs(60);

/// Answers a request below `/consumers`.
pub(crate) async fn answer(
    gateway: &Arc<Gateway>,
    mut call: Call,
    group: String,
    route: ConsumerRoute,
) -> Result<Response, RestApiError> {
    check_name("a group", &group)?;
    let body = call.body.whole().await?;
    check_body_size(&body)?;
    if !body.is_empty() {
        media::expect_json(call.header("content-type"))?;
    }
    let ConsumerRoute::Instance { name, action, .. } = route else {
        check_group(&call.caller, &group)?;
        return create(gateway, call, &group, InstanceSettings::parse(&body)?).await;
    };
    let id = InstanceId { principal: call.caller.principal().to_string(), group, name };
    let question = Question::Request {
        host: call.caller.host(),
        method: call.method().to_owned(),
        target: call.target().to_owned(),
        accept: call.header("accept").map(str::to_owned),
    };
    let response = locate_and_forward(gateway, &call.caller, &id, question.encode(&id, &body));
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
    question: Bytes,
) -> Result<Response, RestApiError> {
    if let Some(home) = known_home(gateway, id)
        && let Some(response) = pass_on(gateway, caller, home, question.clone()).await?
    {
        return Ok(response);
    }
    let home = find_home(gateway, id).await?;
    pass_on(gateway, caller, home, question).await?.ok_or_else(|| not_found(gateway))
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
        let message = "A consumer instance of this name already exists in the group. Use it, delete it, or choose another name.";
        RestApiError::new(RestErrorCode::InstanceExists, message)
    };
    // The instance outlives the token of this request. Each later request brings its own.
    let owner = Caller::passed_on(gateway, caller.principal().clone(), caller.host())?;
    tenure::require(gateway).await?;
    let mut seat = Seat::reserve(gateway, id).ok_or_else(exists)?;
    if settings.name.is_some() {
        let question = Question::Claim.encode(&seat.id, &[]);
        let silent = survey(gateway, other_brokers(gateway), question).await.err().ok_or_else(exists)?;
        tenure::write_off(gateway, &silent)?;
    }
    if !seat.occupy(gateway.instances.count.take(caller, 1)?) {
        return Err(exists());
    }
    let incarnation = is_cluster_upgraded(gateway).then_some(seat.incarnation);
    tokio::spawn(contain_task(
        "a consumer instance",
        Instance::new(gateway.clone(), owner, settings, seat).run(),
    ));
    Ok(Response::json(media::V2, created_json(&call.base_url(), group, &name, incarnation)))
}

fn known_home(gateway: &Gateway, id: &InstanceId) -> Option<BrokerId> {
    if gateway.instances.residents.lock().contains_key(id) {
        return Some(gateway.node.id());
    }
    gateway.instances.elsewhere.lock().get(id).copied().filter(|home| is_present(gateway, *home))
}

async fn find_home(gateway: &Arc<Gateway>, id: &InstanceId) -> Result<BrokerId, RestApiError> {
    let found = survey(gateway, other_brokers(gateway), Question::Find.encode(id, &[])).await;
    let mut homes = gateway.instances.elsewhere.lock();
    homes.remove(id);
    let home = found
        .map_err(|silent| tenure::write_off(gateway, &silent).err().unwrap_or_else(|| not_found(gateway)))?;
    if homes.len() >= HOMES_MAX {
        homes.clear();
    }
    homes.insert(id.clone(), home);
    Ok(home)
}

fn not_found(gateway: &Gateway) -> RestApiError {
    let message = format!(
        "Consumer instance not found. An instance belongs to the user who created it, and ends with its node or after {:?} \
         without a request. Create it again with POST /consumers/GROUP, and use the new base_uri.",
        gateway.settings.instance_idle_max
    );
    RestApiError::new(RestErrorCode::InstanceNotFound, message)
}

/// `None` if that node does not have the instance.
async fn pass_on(
    gateway: &Gateway,
    caller: &Caller,
    home: BrokerId,
    question: Bytes,
) -> Result<Option<Response>, RestApiError> {
    let patience = LEGACY_POLL_WAIT_MAX + 2 * gateway.settings.request_timeout;
    let (answer, body, receipt) = match ask(gateway, home, question, patience).await {
        Ok(answered) => answered,
        Err(PeerCallError::NotServed) => return Ok(None),
        Err(PeerCallError::Unreachable) => {
            return Err(unavailable(format!("Node {home} has this consumer instance, and does not answer")));
        }
    };
    let response = match answer {
        Answer::Absent | Answer::Present | Answer::WrittenOff { .. } => return Ok(None),
        Answer::Refused { status, error_code, message } => {
            return Err(RestApiError::with_code(status, error_code, message));
        }
        Answer::Done { .. } if body.is_empty() => Response::no_content(),
        Answer::Done { format: None } => Response::json(media::V2, body),
        Answer::Done { format: Some(format) } => {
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

/// The instances of a fenced broker count as gone.
pub(super) fn is_present(gateway: &Gateway, node: BrokerId) -> bool {
    let image = gateway.node.image();
    node == gateway.node.id()
        || image
            .broker(node)
            .is_some_and(|broker| broker.state != BrokerState::Fenced && broker.supports_calls())
}

/// Asks all of `nodes` at once. Returns the first that has the instance, or else those that have not answered.
async fn survey(
    gateway: &Arc<Gateway>,
    nodes: Vec<BrokerId>,
    question: Bytes,
) -> Result<BrokerId, Vec<BrokerId>> {
    let (tell, mut answers) = mpsc::unbounded_channel();
    for node in nodes {
        let gateway = gateway.clone();
        let question = question.clone();
        let tell = tell.clone();
        tokio::spawn(async move {
            let answered = ask(&gateway, node, question, SURVEY_MAX).await;
            // Another node's answer may have ended the survey.
            let _ = tell.send((node, answered.map(|(answer, ..)| answer)));
        });
    }
    drop(tell);
    let mut silent = Vec::new();
    while let Some((node, answer)) = answers.recv().await {
        match answer {
            Ok(Answer::Present) => return Ok(node),
            Ok(Answer::Absent) | Err(PeerCallError::NotServed) => {}
            Ok(_) | Err(PeerCallError::Unreachable) => silent.push(node),
        }
    }
    Err(silent)
}

pub(super) async fn ask(
    gateway: &Gateway,
    node: BrokerId,
    question: Bytes,
    patience: Duration,
) -> Result<(Answer, Bytes, CallReceipt), PeerCallError> {
    let deadline = Instant::now() + patience;
    let mut asked = pin!(gateway.node.peer_calls().clone().call(node, question));
    while is_present(gateway, node) && Instant::now() < deadline {
        if let Ok(answered) = timeout(LOOK_INTERVAL, &mut asked).await {
            let (parts, receipt) = answered?;
            let (answer, body) = Answer::decode(&parts).ok_or(PeerCallError::Unreachable)?;
            return Ok((answer, body, receipt));
        }
    }
    Err(PeerCallError::Unreachable)
}
