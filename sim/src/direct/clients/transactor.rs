//! Connects the transaction workload that both drivers share to the direct driver's network.

use super::contact::{Contact, REQUEST_TIMEOUT};
use crate::direct::env::Env;
use crate::direct::message::{Request, Response};
use crate::direct::network::Place;
use crate::direct::node::transacting::partition_of;
use crate::direct::queue::{MILLI, Time};
use crate::shared::transactions::{Actor, Ask, Step, Told, UNANSWERED, What};
use highwater_protocol::ErrorCode;

/// A simulated client that sends the requests of one actor of the transaction workload, and passes the
/// responses back to the actor.
#[derive(Debug)]
pub(crate) struct Transactor {
    contact: Contact,
    actor: Actor,
    /// The in-flight request, if any, with its id and destination node.
    asked: Option<(u64, Place, Ask)>,
    /// The time of the client's next action: the end of its pause, or the deadline of its in-flight request.
    until: Time,
}

impl Transactor {
    pub(crate) const fn new(contact: Contact, actor: Actor) -> Self {
        Self { contact, actor, asked: None, until: 0 }
    }

    pub(crate) const fn contact(&mut self) -> &mut Contact {
        &mut self.contact
    }

    pub(crate) fn awake(&mut self, env: &mut Env) {
        if env.now < self.until {
            return;
        }
        match self.asked {
            Some((_, node, _)) => self.reset(env, node),
            None => self.go_on(env),
        }
    }

    fn go_on(&mut self, env: &mut Env) {
        let now = env.right_clock().wall;
        let wait = match self.actor.next(&mut env.truth.transactions, now) {
            None => return self.until = Time::MAX,
            Some(Step::Rest(ms)) => ms * MILLI,
            Some(Step::Abandon(ask)) => {
                self.send(env, &ask);
                MILLI
            }
            Some(Step::Ask(ask)) => {
                let Some((id, node)) = self.send(env, &ask) else {
                    return self.told(env, ask, Err(ErrorCode::LeaderNotAvailable));
                };
                self.asked = Some((id, node, ask));
                REQUEST_TIMEOUT
            }
        };
        self.until = env.now + wait;
        self.contact.alarm(env, wait);
    }

    fn send(&mut self, env: &mut Env, ask: &Ask) -> Option<(u64, Place)> {
        let partition = partition_of(self.contact.image()?, ask)?;
        let (node, _) = self.contact.leader(partition)?;
        Some((self.contact.ask(env, node, Request::Transactional(Box::new(ask.clone()))), node))
    }

    fn told(&mut self, env: &mut Env, ask: Ask, answer: Result<Told, ErrorCode>) {
        if !matches!(ask.what, What::Read(..)) {
            env.trace.tell(env.now, &ask, format_args!("{answer:?}"));
        }
        if answer.is_err() {
            self.contact.refresh(env);
        }
        self.actor.told(&mut env.truth.transactions, ask, answer);
        if let Some((oracle, what)) = env.truth.transactions.complaint.take() {
            env.truth.complain(oracle, what);
        }
        self.go_on(env);
    }

    pub(crate) fn answered(&mut self, env: &mut Env, id: u64, response: Response) {
        let answer = match response {
            Response::Metadata(image) => return self.contact.learn(image),
            Response::Produce(produced) => {
                produced.map(|at| Told::Offset(at.base_offset)).map_err(|error| error.code)
            }
            Response::Transactional(answer) => *answer,
            _ => unreachable!("the client sends no other requests"),
        };
        if let Some((.., ask)) = self.asked.take_if(|(asked, ..)| *asked == id) {
            self.told(env, ask, answer);
        }
    }

    pub(crate) fn reset(&mut self, env: &mut Env, node: Place) {
        self.contact.reconnect(node);
        if let Some((.., ask)) = self.asked.take_if(|(_, at, _)| *at == node) {
            self.told(env, ask, Err(UNANSWERED));
        }
    }
}
