//! The simulated clients of the direct driver. [`SimClient`] dispatches timers, responses and disconnects to
//! each kind of client.

pub(super) mod archivist;
pub(super) mod consumer;
pub(super) mod contact;
mod fetch_session;
pub(super) mod member;
pub(super) mod migrant;
pub(super) mod operator;
pub(super) mod producer;
pub(super) mod registrant;
pub(super) mod reshape;
pub(super) mod sharer;
pub(super) mod transactor;

use crate::direct::env::Env;
use crate::direct::message::Response;
use crate::direct::network::Place;
use archivist::Archivist;
use consumer::Consumer;
use contact::Contact;
use member::Member;
use operator::Operator;
use producer::Producer;
use registrant::Registrant;
use sharer::Sharer;
use transactor::Transactor;

/// A simulated client of any kind.
#[derive(Debug)]
pub(crate) enum Client {
    Producer(Producer),
    Consumer(Consumer),
    Member(Member),
    Operator(Operator),
    Sharer(Sharer),
    Transactor(Transactor),
    Migrant(migrant::Carrier),
    Registrant(Registrant),
    Archivist(Archivist),
    /// A client that was killed. It notified no broker, never restarts, and ignores all events.
    Dead(Contact),
}

impl Client {
    pub(crate) const fn contact(&mut self) -> &mut Contact {
        match self {
            Self::Producer(client) => client.contact(),
            Self::Consumer(client) => client.contact(),
            Self::Member(client) => client.contact(),
            Self::Operator(client) => client.contact(),
            Self::Sharer(client) => client.contact(),
            Self::Transactor(client) => client.contact(),
            Self::Migrant(client) => &mut client.contact,
            Self::Registrant(client) => &mut client.contact,
            Self::Archivist(client) => &mut client.contact,
            Self::Dead(contact) => contact,
        }
    }

    /// Handles the client's timer: checks timeouts and sends the requests that are due.
    pub(crate) fn awake(&mut self, env: &mut Env) {
        match self {
            Self::Producer(client) => client.awake(env),
            Self::Consumer(client) => client.awake(env),
            Self::Member(client) => client.awake(env),
            Self::Operator(client) => client.awake(env),
            Self::Sharer(client) => client.awake(env),
            Self::Transactor(client) => client.awake(env),
            Self::Migrant(client) => client.awake(env),
            Self::Registrant(client) => client.awake(env),
            Self::Archivist(client) => client.awake(env),
            Self::Dead(_) => {}
        }
    }

    /// Handles the response to the client's request `id`.
    pub(crate) fn answered(&mut self, env: &mut Env, id: u64, response: Response) {
        match self {
            Self::Producer(client) => client.answered(env, id, response),
            Self::Consumer(client) => client.answered(env, id, response),
            Self::Member(client) => client.answered(env, id, response),
            Self::Operator(client) => client.answered(env, id, response),
            Self::Sharer(client) => client.answered(env, id, response),
            Self::Transactor(client) => client.answered(env, id, response),
            Self::Migrant(client) => client.answered(env, id, response),
            Self::Registrant(client) => client.answered(env, id, response),
            Self::Archivist(client) => client.answered(response),
            Self::Dead(_) => {}
        }
    }

    /// Handles a broken connection to `node`, which loses all requests in flight on that connection.
    pub(crate) fn reset(&mut self, env: &mut Env, node: Place) {
        match self {
            Self::Producer(client) => client.reset(env, node),
            Self::Consumer(client) => client.reset(node),
            Self::Member(client) => client.reset(node),
            Self::Operator(client) => client.reset(node),
            Self::Sharer(client) => client.reset(node),
            Self::Transactor(client) => client.reset(env, node),
            Self::Migrant(client) => client.contact.reconnect(node),
            Self::Registrant(client) => client.reset(env, node),
            Self::Archivist(client) => client.contact.reconnect(node),
            Self::Dead(_) => {}
        }
    }

    /// Notifies the client that the faults have ended, so that it starts no new work and finishes its pending
    /// work.
    pub(crate) const fn settle_down(&mut self) {
        match self {
            Self::Producer(client) => client.stop(),
            Self::Operator(client) => client.stop(),
            Self::Archivist(client) => client.stop(),
            Self::Consumer(client) => client.settle_down(),
            Self::Member(client) => client.settle_down(),
            Self::Sharer(client) => client.settle_down(),
            Self::Migrant(_) | Self::Registrant(_) | Self::Transactor(_) | Self::Dead(_) => {}
        }
    }
}
