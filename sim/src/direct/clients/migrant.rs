//! Connects the group-member workload that both drivers share to the direct driver's network. The workload
//! covers all group types.

use super::contact::{Contact, REQUEST_TIMEOUT};
use crate::direct::env::Env;
use crate::direct::message::{AdminRequest, Request, Response};
use crate::direct::network::Place;
use crate::direct::queue::{MILLI, Time};
use crate::direct::run::TOPIC;
use crate::shared::migrants::{Actor, Ask, Topics, View};
use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_core::coordinator::internal_topics::OFFSETS;
use highwater_core::ids::PartitionIndex;
use highwater_core::metadata::MetadataImage;
use highwater_protocol::{Uuid, messages as wire};

/// The client's `metadata.max.age.ms`.
const METADATA_AGE_MAX: Time = 1000 * MILLI;
/// The time by which the timeout of a JoinGroup request exceeds that of other requests, because a join waits
/// for the other members.
const JOIN_PATIENCE: Time = 3000 * MILLI;

/// Extracts the topics of the group-member workload from a metadata image.
pub(crate) fn topics_of(image: &MetadataImage) -> Option<Topics> {
    Topics::new(TOPIC, image.topics().map(|topic| (&*topic.name, Uuid(topic.id.0), topic.partition_count())))
}

/// A simulated client that sends the requests of one actor of the group-member workload, and passes the replies
/// back to the actor.
#[derive(Debug)]
pub(crate) struct Carrier {
    pub(super) contact: Contact,
    actor: Actor,
    topics: Option<Topics>,
    refresh_at: Time,
    /// The cached group coordinator: its node and its partition of the offsets topic. Cleared when a request
    /// fails.
    coordinator: Option<(Place, PartitionIndex)>,
    asked: Option<u64>,
    /// The time of the client's next action: the end of its pause, or the deadline of its in-flight request.
    until: Time,
}

impl Carrier {
    pub(crate) const fn new(contact: Contact, actor: Actor) -> Self {
        Self { contact, actor, topics: None, refresh_at: 0, coordinator: None, asked: None, until: 0 }
    }

    pub(crate) fn awake(&mut self, env: &mut Env) {
        if env.now < self.until {
            return;
        }
        if self.asked.take().is_some() {
            return self.told(env, None);
        }
        if env.now >= self.refresh_at || self.topics.is_none() {
            self.refresh_at = env.now + METADATA_AGE_MAX;
            self.contact.refresh(env);
        }
        let Some(topics) = &self.topics else { return self.wait(env, 100 * MILLI) };
        let now = env.right_clock().mono;
        let change = match self.actor.next(&mut View { ledger: &mut env.truth.migrants, topics, now }) {
            None => {
                env.trace.tell(env.now, format_args!("client {}", self.contact.place), "dies permanently");
                return self.until = Time::MAX;
            }
            Some(Ask::Group(group_id, request)) => return self.send(env, group_id, request),
            Some(Ask::Create(request)) => AdminRequest::CreateTopics(request),
            Some(Ask::Grow(request)) => AdminRequest::CreatePartitions(request),
            Some(Ask::Delete(request)) => AdminRequest::DeleteTopics(request),
        };
        self.ask_controller(env, &change);
        self.told(env, None);
    }

    fn wait(&mut self, env: &mut Env, time: Time) {
        self.until = env.now + time;
        self.contact.alarm(env, time);
    }

    /// Sends an administrative request to all nodes, because the direct driver's nodes do not forward requests
    /// to the controller.
    fn ask_controller(&mut self, env: &mut Env, request: &AdminRequest) {
        for node in 0..env.disks.len() {
            self.contact.ask(env, node as Place, Request::Admin(Box::new(request.clone())));
        }
    }

    fn send(&mut self, env: &mut Env, group_id: &str, request: Box<GroupRequest>) {
        self.coordinator = self.coordinator.or_else(|| {
            let partition = OFFSETS.partition_of(self.contact.image()?, group_id)?;
            Some((self.contact.leader(partition)?.0, partition.partition))
        });
        let Some((node, coordinator)) = self.coordinator else { return self.told(env, None) };
        env.trace.tell(env.now, format_args!("client {}", self.contact.place), format_args!("{request:?}"));
        let is_join = matches!(*request, GroupRequest::JoinGroup(..));
        self.asked = Some(self.contact.ask(env, node, Request::Group { coordinator, request }));
        self.wait(env, REQUEST_TIMEOUT + if is_join { JOIN_PATIENCE } else { 0 });
    }

    fn told(&mut self, env: &mut Env, reply: Option<GroupReply>) {
        env.trace.tell(env.now, format_args!("client {}", self.contact.place), format_args!("{reply:?}"));
        // A full node would create the missing internal topics of a streams topology itself, so the client does
        // it here.
        if let Some(GroupReply::StreamsHeartbeat(answer)) = &reply
            && !answer.missing.is_empty()
        {
            let request = wire::CreateTopicsRequest { topics: answer.missing.clone(), ..Default::default() };
            self.ask_controller(env, &AdminRequest::CreateTopics(request));
        }
        let (topics, now) =
            (self.topics.as_ref().expect("the topics were known when the request was sent"), env.right_clock().mono);
        let code = self.actor.told(&mut View { ledger: &mut env.truth.migrants, topics, now }, reply);
        if code.is_error() {
            self.coordinator = None;
            self.contact.refresh(env);
        }
        if let Some((oracle, what)) = env.truth.migrants.complaint.take() {
            env.truth.complain(oracle, what);
        }
        let (from, to) = self.actor.rest_ms();
        let rest = self.contact.rng.within(from, to) * MILLI;
        self.wait(env, rest);
    }

    pub(crate) fn answered(&mut self, env: &mut Env, id: u64, response: Response) {
        match response {
            Response::Metadata(image)
                if self.contact.image().is_none_or(|known| known.offset() < image.offset()) =>
            {
                self.topics = topics_of(&image);
                self.contact.learn(image);
            }
            Response::Group(reply) if self.asked == Some(id) => {
                self.asked = None;
                self.told(env, Some(*reply));
            }
            _ => {}
        }
    }
}
