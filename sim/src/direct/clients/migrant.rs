//! Carries the requests of a member that changes its protocol to the nodes.

use super::contact::{Contact, REQUEST_TIMEOUT};
use super::member::OFFSETS_TOPIC;
use crate::direct::env::Env;
use crate::direct::message::{Request, Response};
use crate::direct::queue::{MILLI, Time};
use crate::direct::run::TOPIC;
use crate::migrants::{CONFIG, GROUP, Migrant};
use highwater_core::config::{AssignedGroupConfig, ConfigMap};
use highwater_core::coordinator::group::assigned::{Environment, Matches};
use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_core::coordinator::partition_for;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_protocol::Uuid;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Carrier {
    pub(super) contact: Contact,
    pub(super) member: Migrant,
    asked: Option<u64>,
    /// The end of its rest, or of its patience.
    until: Time,
    /// Its pattern's topics in the metadata that it has.
    matches: Option<Matches>,
}

impl Carrier {
    pub(crate) const fn new(contact: Contact, member: Migrant) -> Self {
        Self { contact, member, asked: None, until: 0, matches: None }
    }

    pub(crate) fn awake(&mut self, env: &mut Env) {
        if env.now >= self.until && (self.asked.take().is_some() || self.send(env).is_none()) {
            self.told(env, None);
        }
    }

    fn wait(&mut self, env: &mut Env, time: Time) {
        self.until = env.now + time;
        self.contact.alarm(env, time);
    }

    fn send(&mut self, env: &mut Env) -> Option<()> {
        let image = self.contact.image()?.clone();
        let (topic, offsets) = (image.topic(TOPIC)?, image.topic(OFFSETS_TOPIC)?);
        let coordinator = partition_for(GROUP, offsets.partition_count());
        let (node, _) =
            self.contact.leader(TopicPartition { topic_id: offsets.id, partition: coordinator })?;
        if self.member.environment.image.offset() != image.offset() {
            let fixed: ConfigMap = CONFIG.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let config =
                AssignedGroupConfig::of_consumers(&image.layers(BrokerId(1), &fixed), &ConfigMap::new());
            self.member.topic = (TOPIC.to_owned(), Uuid(topic.id.0), topic.partition_count());
            (self.member.environment, self.matches) =
                (Arc::new(Environment { image: image.clone(), config }), None);
        }
        let mut request = Box::new(self.member.next(&mut env.truth.migrants));
        if let GroupRequest::ConsumerHeartbeat(context, beat) = &mut *request
            && let Some(pattern) = &beat.subscribed_topic_regex
        {
            self.matches =
                self.matches.take().or_else(|| Matches::find(pattern.clone(), &image, |_| true).ok());
            context.matches.clone_from(&self.matches);
        }
        // A join waits for the others.
        let patience =
            REQUEST_TIMEOUT + if matches!(*request, GroupRequest::JoinGroup(..)) { 3000 * MILLI } else { 0 };
        self.asked = Some(self.contact.ask(env, node, Request::Group { coordinator, request }));
        self.wait(env, patience);
        Some(())
    }

    fn told(&mut self, env: &mut Env, reply: Option<GroupReply>) {
        env.trace.tell(
            env.now,
            format_args!("client {}", self.contact.place),
            format_args!("{GROUP} {reply:?}"),
        );
        match self.member.told(&mut env.truth.migrants, reply) {
            Ok(code) if code.is_error() => self.contact.refresh(env),
            verdict => env.truth.judge("O22", verdict.map(drop)),
        }
        let rest = self.contact.rng.within(20, 300) * MILLI;
        self.wait(env, rest);
    }

    pub(crate) fn answered(&mut self, env: &mut Env, id: u64, response: Response) {
        match response {
            Response::Metadata(image) => self.contact.learn(image),
            Response::Group(reply) if self.asked == Some(id) => {
                self.asked = None;
                self.told(env, Some(*reply));
            }
            _ => {}
        }
    }
}
