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

use crate::audit::{self, Actor};
use crate::config::HTTP_LISTENER;
use crate::controller::ControllerCell;
use crate::forward::{Forwarder, Heard, Raw, Responder, Unheard};
use crate::partition::Shell;
use crate::requests::gathering::{Collected, Gathering};
use crate::security::HTTP_CLIENT_ID;
use highwater_core::coordinator::internal_topics::CoordinatorTopic;
use highwater_core::security::NODE;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::sync::Mutex;
use highwater_core::time::Instant;
use highwater_net_tcp::{ConnId, ConnInfo, RequestHeader};
use highwater_protocol::messages::{
    CreatableTopic, CreatableTopicConfig, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
    FindCoordinatorRequest,
};
use highwater_protocol::{ApiKey, ErrorCode, Request, decode_response};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a client's request waits for the controller to create its topics. It equals the clients' usual
/// retry backoff.
const PATIENCE: Duration = Duration::from_millis(100);
/// The maximum number of topics whose creation is in flight. Further topics are created when a client requests
/// them again.
const UNDER_WAY_MAX: usize = 10_000;

/// A client request that waits for the creation of one or more topics.
type Waiting = Arc<Gathering<Collected<()>>>;
/// The channel that receives the controller's CreateTopics response.
type Tell = oneshot::Sender<CreateTopicsResponse>;

/// The client on whose behalf a topic is created: its connection, principal and client id.
pub(crate) type OnBehalf<'a> = (&'a ConnInfo, &'a str, Option<Arc<str>>);

/// Creates missing topics through the controller, and tracks the creations in flight and the requests that wait
/// for them.
#[derive(Debug)]
pub struct Creations {
    shell: Arc<Shell>,
    controller: Arc<ControllerCell>,
    forwarder: Arc<Forwarder>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The requests that wait for each topic whose creation is in flight, by topic name.
    under_way: SortedMap<String, Vec<Waiting>>,
    /// When a creation last finished, or when `in_flight` last became non-empty. Wait deadlines count from this
    /// instant.
    silent_since: Instant,
}

/// Returns a request entry for a topic with the cluster's default partition count and replication factor.
fn with_defaults(name: String) -> CreatableTopic {
    CreatableTopic { name, num_partitions: -1, replication_factor: -1, ..Default::default() }
}

impl Creations {
    /// Creates an instance with no creation in flight.
    pub fn new(shell: Arc<Shell>, controller: Arc<ControllerCell>, forwarder: Arc<Forwarder>) -> Arc<Self> {
        Arc::new(Self { shell, controller, forwarder, state: Mutex::default() })
    }

    /// Marks the topics as in flight and registers `waiter` for them, unless the deadline has already passed.
    /// Returns the topics that were not in flight before, and that deadline.
    fn begin(
        &self,
        now: Instant,
        patience: Duration,
        names: Vec<String>,
        waiting: &Waiting,
    ) -> (Vec<String>, Instant) {
        let mut state = self.state.lock();
        if state.under_way.is_empty() {
            state.silent_since = now;
        }
        let until = state.silent_since + patience;
        let mut new = Vec::new();
        for name in names {
            if !state.under_way.contains_key(&name) {
                if state.under_way.len() >= UNDER_WAY_MAX {
                    continue;
                }
                new.push(name.clone());
            }
            let who = state.under_way.entry(name).or_default();
            if now < until {
                waiting.expect_one();
                who.push(waiting.clone());
            }
        }
        (new, until)
    }

    /// Ends the creation of these topics, whether it succeeded or failed, and completes the requests that wait
    /// for them.
    fn end(&self, names: &[String]) {
        let mut state = self.state.lock();
        state.silent_since = self.shell.clock.mono();
        let over: Vec<Waiting> =
            names.iter().filter_map(|name| state.under_way.remove(name)).flatten().collect();
        drop(state);
        for waiting in over {
            waiting.complete(Vec::new());
        }
    }

    /// Requests the creation of missing topics, and calls `respond` when it has finished or the wait has timed
    /// out.
    pub(crate) fn create_then(
        self: &Arc<Self>,
        client: &OnBehalf<'_>,
        names: Vec<String>,
        answer: impl FnOnce() + Send + 'static,
    ) {
        let waiting = Gathering::new();
        let is_controller_known = self.controller.active_controller().is_some();
        let patience = if is_controller_known { PATIENCE } else { Duration::ZERO };
        let (mut new, until) = self.begin(self.shell.clock.mono(), patience, names, &waiting);
        for topic in CoordinatorTopic::findable() {
            if let Some(at) = new.iter().position(|name| name == topic.name) {
                new.swap_remove(at);
                self.ask_for_internal_topic(&(client.0, NODE, client.2.clone()), topic);
            }
        }
        if !new.is_empty() {
            self.ask_for(client, new.into_iter().map(with_defaults).collect(), None);
        }
        waiting.start_until(Collected::new(move |_| answer()), until, &self.shell.timers);
    }

    /// Requests a topic for a caller of the HTTP port; the controller checks the caller's permissions and
    /// quota. `response_sender` is dropped if the creation is already in flight or no controller responds.
    pub fn create_over_http(self: &Arc<Self>, principal: &str, host: IpAddr, name: String, tell: Tell) {
        let (new, _) = self.begin(self.shell.clock.mono(), Duration::ZERO, vec![name], &Gathering::new());
        if !new.is_empty() {
            let conn =
                ConnInfo { id: ConnId(0), peer: SocketAddr::new(host, 0), listener: HTTP_LISTENER.into() };
            let client = (&conn, principal, Some(HTTP_CLIENT_ID.into()));
            self.ask_for(&client, new.into_iter().map(with_defaults).collect(), Some(tell));
        }
    }

    /// Requests the internal topics of a streams group, except those already in flight. Does not wait for the
    /// result.
    pub(crate) fn create_for(self: &Arc<Self>, client: &OnBehalf<'_>, mut topics: Vec<CreatableTopic>) {
        let names = topics.iter().map(|topic| topic.name.clone()).collect();
        let (new, _) = self.begin(self.shell.clock.mono(), Duration::ZERO, names, &Gathering::new());
        let new = SortedSet::from_iter(new);
        topics.retain(|topic| new.contains(&topic.name));
        if !topics.is_empty() {
            self.ask_for(client, topics, None);
        }
    }

    fn ask_for(self: &Arc<Self>, client: &OnBehalf<'_>, topics: Vec<CreatableTopic>, tell: Option<Tell>) {
        let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
        let request = CreateTopicsRequest { topics, ..Default::default() };
        let me = self.clone();
        self.ask(client, &request, move |response| {
            if let (Some(tell), Ok(response)) = (tell, &response) {
                // The caller may have gone.
                let _ = tell.send(response.clone());
            }
            me.tell_outcome(&names, response);
            me.end(&names);
        });
    }

    /// Requests a topic that the node itself needs, with `configs` overriding the defaults. Does not wait: the
    /// caller must check for the topic again later.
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
        let here = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let here = ConnInfo { id: ConnId(0), peer: here, listener: Arc::from("") };
        let (me, names) = (self.clone(), [name.to_owned()]);
        self.ask(&(&here, NODE, None), &request, move |response| me.tell_outcome(&names, response));
    }

    /// Requests a coordinator's internal topic by sending FindCoordinator, which makes the active controller
    /// create the topic.
    fn ask_for_internal_topic(self: &Arc<Self>, client: &OnBehalf<'_>, topic: &CoordinatorTopic) {
        let CoordinatorTopic { name: topic, key_type, .. } = *topic;
        let request =
            FindCoordinatorRequest { coordinator_keys: vec![String::new()], key_type, ..Default::default() };
        let me = self.clone();
        self.ask(client, &request, move |response| {
            if let Err(unheard) = response {
                me.tell_unheard(topic, &unheard);
            }
            me.end(&[topic.to_owned()]);
        });
    }

    /// Forwards `request` to the active controller, as soon as there is one, and calls `on_response` with the
    /// result.
    fn ask<R: Request>(
        &self,
        (conn, principal, client_id): &OnBehalf<'_>,
        request: &R,
        then: impl FnOnce(Result<R::Response, Unheard>) + Send + 'static,
    ) {
        let (api_version, client_id) = (R::VERSIONS.max, client_id.clone());
        let header = RequestHeader { api_key: R::KEY.code(), api_version, correlation_id: 0, client_id };
        let body = match request.to_bytes(api_version) {
            Ok(body) => body,
            Err(error) => return then(Err(Unheard::Refused(error.to_string().into()))),
        };
        let heard = Heard::new(move |answer| {
            then(answer.and_then(|frame| match decode_response::<R>(&frame, api_version) {
                Ok((_, response)) => Ok(response),
                Err(error) => Err(Unheard::Refused(error.to_string().into())),
            }));
        });
        let raw = Raw { header, body };
        let mut responder = Responder::to_node(heard, &raw.header);
        if R::KEY == ApiKey::CreateTopics {
            let actor = Actor::of_client((*principal).into(), conn, &raw.header);
            responder = responder.audited(audit::History::begin_automatic(actor, &raw));
        }
        self.forwarder.forward(conn, principal, &raw, responder);
    }

    fn tell_outcome(&self, names: &[String], response: Result<CreateTopicsResponse, Unheard>) {
        match response {
            Ok(response) => response.topics.iter().for_each(|result| self.tell_refusal(result)),
            Err(unheard) => names.iter().for_each(|name| self.tell_unheard(name, &unheard)),
        }
    }

    fn tell_refusal(&self, result: &CreatableTopicResult) {
        if !matches!(result.error_code, ErrorCode::None | ErrorCode::TopicAlreadyExists) {
            let why = result.error_message.as_deref().unwrap_or_default();
            self.tell(&result.name, &format!("{} ({})", why, result.error_code.name()));
        }
    }

    fn tell_unheard(&self, topic: &str, unheard: &Unheard) {
        match unheard {
            // Clients will retry, and this node then forwards the request again.
            Unheard::NotController => {}
            Unheard::Refused(why) => self.tell(topic, why),
        }
    }

    /// Logs, with a rate limit, why a topic that clients request cannot be created.
    pub(crate) fn tell(&self, topic: &str, why: &str) {
        if let Some(suppressed) = self.shell.notice_is_due(format!("topic {topic}")) {
            tracing::warn!(topic, suppressed, "clients request a topic that cannot be created: {why}");
        }
    }
}
