//! Connects the schema registry workload that both drivers share to the direct driver's network.

use super::contact::{Contact, REQUEST_TIMEOUT};
use crate::direct::env::Env;
use crate::direct::message::{Request, Response};
use crate::direct::network::Place;
use crate::direct::node::schemas::PARTITION;
use crate::direct::queue::{MILLI, Time};
use crate::shared::schemas::{Actor, Answer, Call};

/// The probability, in permille, that a request goes to a random node, which may be a deposed leader, instead
/// of the known leader.
const ANY_NODE_PERMILLE: u32 = 150;

/// A simulated client that sends the calls of one actor of the schema registry workload, and passes the replies
/// back to the actor.
#[derive(Debug)]
pub(crate) struct Registrant {
    pub(super) contact: Contact,
    actor: Actor,
    /// The in-flight request, if any: its id, its destination node and the call that it carries.
    asked: Option<(u64, Place, Call)>,
    /// The time of the client's next action: the end of its pause, or the deadline of its in-flight request.
    until: Time,
}

impl Registrant {
    pub(crate) const fn new(contact: Contact, actor: Actor) -> Self {
        Self { contact, actor, asked: None, until: 0 }
    }

    pub(crate) fn awake(&mut self, env: &mut Env) {
        if env.now < self.until {
            return;
        }
        if let Some((_, node, _)) = self.asked {
            return self.reset(env, node);
        }
        let Some(call) = self.actor.next(&mut env.truth.schemas) else { return self.until = Time::MAX };
        let node = match self.contact.leader(PARTITION) {
            Some((leader, _)) if !self.contact.rng.happens(ANY_NODE_PERMILLE) => leader,
            _ => self.contact.any_node(),
        };
        let id = self.contact.ask(env, node, Request::Schemas(Box::new(call.request())));
        self.asked = Some((id, node, call));
        self.wait(env, REQUEST_TIMEOUT);
    }

    fn wait(&mut self, env: &mut Env, time: Time) {
        self.until = env.now + time;
        self.contact.alarm(env, time);
    }

    fn told(&mut self, env: &mut Env, call: Call, answer: Option<&Answer>) {
        env.trace.tell(env.now, "registry", format_args!("{call:?}: {answer:?}"));
        match self.actor.told(&mut env.truth.schemas, call, answer) {
            Ok(true) => {}
            Ok(false) => self.contact.refresh(env),
            Err((oracle, what)) => env.truth.complain(oracle, what),
        }
        let rest = self.actor.rest_ms(env.now / MILLI) * MILLI;
        self.wait(env, rest);
    }

    pub(crate) fn answered(&mut self, env: &mut Env, id: u64, response: Response) {
        match response {
            Response::Metadata(image) => self.contact.learn(image),
            Response::Schemas(answer) => {
                if let Some((.., call)) = self.asked.take_if(|(asked, ..)| *asked == id) {
                    self.told(env, call, Some(&answer));
                }
            }
            _ => unreachable!("the client sends no other requests"),
        }
    }

    pub(crate) fn reset(&mut self, env: &mut Env, node: Place) {
        self.contact.reconnect(node);
        if let Some((.., call)) = self.asked.take_if(|(_, at, _)| *at == node) {
            self.told(env, call, None);
        }
    }
}
