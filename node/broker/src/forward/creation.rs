//! Automatic topic creation. A Metadata request triggers it for ordinary topics, FindCoordinator for
//! `__consumer_offsets`, and the first member of a share group for `__share_group_state`.
//!
//! The broker forwards the topics whose creation is not in flight yet to the active controller, as CreateTopics
//! or FindCoordinator, as soon as there is a controller. The client receives its response when the topics exist
//! or after `CREATION_TIMEOUT`, or immediately if the controller is already overdue with other creations.
//!
//! While there is no controller, the client must not wait: its later requests on the connection, which may
//! concern healthy partitions, would wait as well. The client retries, as it does with Kafka. With a
//! controller, the first response already contains the leaders.

use super::internal::{Requester, local_connection};
use crate::config::HTTP_LISTENER;
use crate::controller::ControllerCell;
use crate::forward::{Forwarder, InternalRequestError};
use crate::partition::PartitionShell;
use crate::requests::response_collector::{CollectedParts, ResponseCollector};
use crate::security::HTTP_CLIENT_ID;
use crate::view::NodeView;
use highwater_core::coordinator::internal_topics::CoordinatorTopic;
use highwater_core::security::NODE;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use highwater_mirror::selection::auto_creation_refusal;
use highwater_net_tcp::{ConnId, ConnInfo};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    CreatableTopic, CreatableTopicConfig, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
    FindCoordinatorRequest,
};
use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a client's request waits for the controller to create its topics. It equals the clients' usual
/// retry backoff.
const CREATION_TIMEOUT: Duration = Duration::from_millis(100);
/// The maximum number of topics whose creation is in flight. Further topics are created when a client requests
/// them again.
const IN_FLIGHT_TOPICS_MAX: usize = 10_000;

/// A client request that waits for the creation of one or more topics.
type CreationWaiter = Arc<ResponseCollector<CollectedParts<()>>>;
/// The channel that receives the controller's CreateTopics response.
type CreateTopicsSender = oneshot::Sender<CreateTopicsResponse>;

/// Creates missing topics through the controller, and tracks the creations in flight and the requests that wait
/// for them.
#[derive(Debug)]
pub struct AutoTopicCreator {
    shell: Arc<PartitionShell>,
    view: Arc<NodeView>,
    controller: Arc<ControllerCell>,
    forwarder: Arc<Forwarder>,
    state: Mutex<InFlightCreations>,
}

#[derive(Debug, Default)]
struct InFlightCreations {
    /// The requests that wait for each topic whose creation is in flight, by topic name.
    in_flight: SortedMap<String, Vec<CreationWaiter>>,
    /// When a topic creation last finished, or when `in_flight` last became non-empty. Clients wait at most
    /// `CREATION_TIMEOUT` from this instant, so that an overdue controller does not delay every new request.
    last_progress: Instant,
}

/// Returns a request entry for a topic with the cluster's default partition count and replication factor.
fn with_defaults(name: String) -> CreatableTopic {
    CreatableTopic { name, num_partitions: -1, replication_factor: -1, ..Default::default() }
}

impl AutoTopicCreator {
    /// Creates the automatic topic creator, with no creation in flight.
    pub fn new(
        shell: Arc<PartitionShell>,
        view: Arc<NodeView>,
        controller: Arc<ControllerCell>,
        forwarder: Arc<Forwarder>,
    ) -> Arc<Self> {
        Arc::new(Self { shell, view, controller, forwarder, state: Mutex::default() })
    }

    /// Marks the creation of the topics `names` as in flight, and registers `waiter` to wait for them. Skips
    /// new topics beyond `IN_FLIGHT_TOPICS_MAX`. Returns the newly marked topics, which the caller must
    /// request, and the deadline for the wait.
    ///
    /// The deadline is `timeout` after a creation last finished, or after the first of the current creations
    /// began if that is later. If the deadline has already passed, `waiter` is not registered.
    fn register(
        &self,
        now: Instant,
        timeout: Duration,
        names: Vec<String>,
        waiter: &CreationWaiter,
    ) -> (Vec<String>, Instant) {
        let mut state = self.state.lock();
        if state.in_flight.is_empty() {
            state.last_progress = now;
        }
        let deadline = state.last_progress + timeout;
        let mut new = Vec::new();
        for name in names {
            if !state.in_flight.contains_key(&name) {
                if state.in_flight.len() >= IN_FLIGHT_TOPICS_MAX {
                    continue;
                }
                new.push(name.clone());
            }
            let waiters = state.in_flight.entry(name).or_default();
            if now < deadline {
                waiter.expect_one();
                waiters.push(waiter.clone());
            }
        }
        (new, deadline)
    }

    /// Ends the creation of these topics, whether it succeeded or failed, and completes the requests that wait
    /// for them.
    fn finish(&self, names: &[String]) {
        let mut state = self.state.lock();
        state.last_progress = self.shell.clock.mono();
        let waiters: Vec<CreationWaiter> =
            names.iter().filter_map(|name| state.in_flight.remove(name)).flatten().collect();
        drop(state);
        for waiter in waiters {
            waiter.complete(Vec::new());
        }
    }

    /// Requests the creation of the missing topics `names`, and calls `respond` when it has succeeded or
    /// failed, or after at most `CREATION_TIMEOUT`. Does not wait if no active controller is known.
    pub(crate) fn create_then(
        self: &Arc<Self>,
        client: &Requester<'_>,
        names: Vec<String>,
        respond: impl FnOnce() + Send + 'static,
    ) {
        let waiter = ResponseCollector::new();
        let is_controller_known = self.controller.active_controller().is_some();
        let timeout = if is_controller_known { CREATION_TIMEOUT } else { Duration::ZERO };
        let (mut new, deadline) = self.register(self.shell.clock.mono(), timeout, names, &waiter);
        for topic in CoordinatorTopic::discoverable() {
            if let Some(index) = new.iter().position(|name| name == topic.name) {
                new.swap_remove(index);
                self.request_coordinator_topic(&(client.0, NODE, client.2.clone()), topic);
            }
        }
        if !new.is_empty() {
            self.request_topics(client, new.into_iter().map(with_defaults).collect(), None);
        }
        waiter.start_until(CollectedParts::new(move |_| respond()), deadline, &self.shell.timers);
    }

    /// Requests the creation of a topic for a client of the HTTP port; the controller checks that client's
    /// permissions and quota. `response_sender` is dropped without a response if this creation or too many
    /// others are already in flight, or if no controller responds.
    pub fn create_over_http(
        self: &Arc<Self>,
        principal: &str,
        host: IpAddr,
        name: String,
        response_sender: CreateTopicsSender,
    ) {
        let (new, _) =
            self.register(self.shell.clock.mono(), Duration::ZERO, vec![name], &ResponseCollector::new());
        if !new.is_empty() {
            let conn =
                ConnInfo { id: ConnId(0), peer: SocketAddr::new(host, 0), listener: HTTP_LISTENER.into() };
            let client = (&conn, principal, Some(HTTP_CLIENT_ID.into()));
            self.request_topics(&client, new.into_iter().map(with_defaults).collect(), Some(response_sender));
        }
    }

    /// Requests the creation of the internal topics of a streams group, except those whose creation is already
    /// in flight. Does not wait for the result.
    pub(crate) fn create_streams_topics(
        self: &Arc<Self>,
        client: &Requester<'_>,
        mut topics: Vec<CreatableTopic>,
    ) {
        let names = topics.iter().map(|topic| topic.name.clone()).collect();
        let (new, _) =
            self.register(self.shell.clock.mono(), Duration::ZERO, names, &ResponseCollector::new());
        let new = SortedSet::from_iter(new);
        topics.retain(|topic| new.contains(&topic.name));
        if !topics.is_empty() {
            self.request_topics(client, topics, None);
        }
    }

    fn request_topics(
        self: &Arc<Self>,
        client: &Requester<'_>,
        mut topics: Vec<CreatableTopic>,
        response_sender: Option<CreateTopicsSender>,
    ) {
        let rejected = self.reject_reserved(&mut topics);
        if topics.is_empty() {
            if let Some(response_sender) = response_sender {
                // The caller may have stopped waiting.
                let _ = response_sender.send(CreateTopicsResponse { topics: rejected, ..Default::default() });
            }
            return;
        }
        let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
        let request = CreateTopicsRequest { topics, ..Default::default() };
        let creator = self.clone();
        self.forwarder.send_request(client, &request, move |response| {
            if let (Some(response_sender), Ok(response)) = (response_sender, &response) {
                // The caller may have stopped waiting.
                let _ = response_sender.send(response.clone());
            }
            creator.log_failures(&names, response);
            creator.finish(&names);
        });
    }

    /// Removes the topics that a mirror is about to copy again, and ends their creation.
    fn reject_reserved(&self, topics: &mut Vec<CreatableTopic>) -> Vec<CreatableTopicResult> {
        let image = self.view.image();
        let mut rejected = Vec::new();
        topics.retain(|topic| {
            let Some(reason) = auto_creation_refusal(&image, &topic.name) else { return true };
            self.log_creation_failure(&topic.name, &reason);
            self.finish(std::slice::from_ref(&topic.name));
            rejected.push(CreatableTopicResult {
                name: topic.name.clone(),
                error_code: ErrorCode::PolicyViolation,
                error_message: Some(reason),
                ..Default::default()
            });
            false
        });
        rejected
    }

    /// Requests the creation of a topic that the node itself needs, with `configs` overriding the defaults.
    /// Does not wait: the caller must check for the topic again later.
    pub(crate) fn create_topic(
        self: &Arc<Self>,
        name: &str,
        replication_factor: i16,
        configs: &[(&str, &str)],
    ) {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
        };
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: -1,
            replication_factor,
            configs: configs.iter().map(config).collect(),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let (creator, names) = (self.clone(), [name.to_owned()]);
        self.forwarder.send_request(&(&local_connection(), NODE, None), &request, move |response| {
            creator.log_failures(&names, response);
        });
    }

    /// Requests a coordinator's internal topic by sending FindCoordinator, which makes the active controller
    /// create the topic.
    fn request_coordinator_topic(self: &Arc<Self>, client: &Requester<'_>, topic: &CoordinatorTopic) {
        let CoordinatorTopic { name: topic, key_type, .. } = *topic;
        let request =
            FindCoordinatorRequest { coordinator_keys: vec![String::new()], key_type, ..Default::default() };
        let creator = self.clone();
        self.forwarder.send_request(client, &request, move |response| {
            if let Err(error) = response {
                creator.log_forward_error(topic, &error);
            }
            creator.finish(&[topic.to_owned()]);
        });
    }

    fn log_failures(&self, names: &[String], response: Result<CreateTopicsResponse, InternalRequestError>) {
        match response {
            Ok(response) => response.topics.iter().for_each(|result| self.log_rejection(result)),
            Err(error) => names.iter().for_each(|name| self.log_forward_error(name, &error)),
        }
    }

    fn log_rejection(&self, result: &CreatableTopicResult) {
        if !matches!(result.error_code, ErrorCode::None | ErrorCode::TopicAlreadyExists) {
            let reason = result.error_message.as_deref().unwrap_or_default();
            self.log_creation_failure(&result.name, &format!("{} ({})", reason, result.error_code.name()));
        }
    }

    fn log_forward_error(&self, topic: &str, error: &InternalRequestError) {
        match error {
            // Clients will retry, and this node then forwards the request again.
            InternalRequestError::NotController => {}
            InternalRequestError::Rejected(reason) => self.log_creation_failure(topic, reason),
        }
    }

    /// Logs, with a rate limit, why a topic that clients request cannot be created.
    pub(crate) fn log_creation_failure(&self, topic: &str, reason: &str) {
        if let Some(suppressed) = self.shell.should_log(format!("topic {topic}")) {
            tracing::warn!(topic, suppressed, "clients request a topic that cannot be created: {reason}");
        }
    }
}
