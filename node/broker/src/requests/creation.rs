//! Topics that are created because somebody asked for them: by Metadata, `__consumer_offsets` by FindCoordinator, and
//! `__share_group_state` by the first member of a share group.
//!
//! ```text
//!  client ─▶ names nobody creates yet ──CreateTopics, FindCoordinator──▶ active controller, once there is one
//!         ◀─ the answer: when they are there, or PATIENCE is over, or at once if a controller keeps others waiting
//! ```
//!
//! While there is no controller a client must not wait for one: everything that it asks behind this, for the sake of healthy
//! partitions, waits as well. It asks again, as it does on Kafka. With a controller its first answer has the leaders.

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

/// How long clients wait for topics that the controller creates: as long as they pause before they ask again.
const PATIENCE: Duration = Duration::from_millis(100);
/// The most topics that are under way; others are created when they are asked for again.
const UNDER_WAY_MAX: usize = 10_000;

type Waiting = Arc<Gathering<Collected<()>>>;
/// Takes the controller's answer.
type Tell = oneshot::Sender<CreateTopicsResponse>;

/// On whose behalf the controller is asked: the connection, the principal, and the client's name for itself.
pub(crate) type OnBehalf<'a> = (&'a ConnInfo, &'a str, Option<Arc<str>>);

/// The topics that are being created for whoever asked for them.
#[derive(Debug)]
pub struct Creations {
    shell: Arc<Shell>,
    controller: Arc<ControllerCell>,
    forwarder: Arc<Forwarder>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Who waits for which topic.
    under_way: SortedMap<String, Vec<Waiting>>,
    /// Since when nothing was heard of those under way.
    silent_since: Instant,
}

/// A topic with the cluster's default numbers of partitions and replicas.
fn with_defaults(name: String) -> CreatableTopic {
    CreatableTopic { name, num_partitions: -1, replication_factor: -1, ..Default::default() }
}

impl Creations {
    /// No topic is being created.
    pub fn new(shell: Arc<Shell>, controller: Arc<ControllerCell>, forwarder: Arc<Forwarder>) -> Arc<Self> {
        Arc::new(Self { shell, controller, forwarder, state: Mutex::default() })
    }

    /// Takes note of who asks for these topics. Answers which of them nobody creates yet, and until when to wait.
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

    /// These topics are there, or cannot be created.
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

    /// Has topics created that do not exist, and calls `answer` when they do, or when the client has waited long enough.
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

    /// Has a topic created for a caller of the HTTP port, whose rights and quota the controller checks. `tell` is dropped if the
    /// topic is under way already, or no controller answers.
    pub fn create_over_http(self: &Arc<Self>, principal: &str, host: IpAddr, name: String, tell: Tell) {
        let (new, _) = self.begin(self.shell.clock.mono(), Duration::ZERO, vec![name], &Gathering::new());
        if !new.is_empty() {
            let conn =
                ConnInfo { id: ConnId(0), peer: SocketAddr::new(host, 0), listener: HTTP_LISTENER.into() };
            let client = (&conn, principal, Some(HTTP_CLIENT_ID.into()));
            self.ask_for(&client, new.into_iter().map(with_defaults).collect(), Some(tell));
        }
    }

    /// Has the internal topics of a streams group created, unless they are under way. Nobody waits.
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

    /// Has a topic created that the node itself needs, with these settings beside the defaults. Whoever needs it looks for it
    /// again.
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

    /// Asks for a topic of coordinators: whoever is the controller creates it when it is asked for one of them.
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

    /// Asks the active controller, now or once there is one.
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
            // Clients ask again, and so does this node then.
            Unheard::NotController => {}
            Unheard::Refused(why) => self.tell(topic, why),
        }
    }

    /// Writes to the log why a topic that clients ask for is not there.
    pub(crate) fn tell(&self, topic: &str, why: &str) {
        if let Some(suppressed) = self.shell.notice_is_due(format!("topic {topic}")) {
            tracing::warn!(topic, suppressed, "clients ask for a topic that cannot be created: {why}");
        }
    }
}
