//! The simulated clients of the direct driver. [`SimClient`] dispatches timers, responses and disconnects to
//! each kind of client.

pub(super) mod consumer;
pub(super) mod context;
mod fetch_session;
pub(super) mod group_workload;
pub(super) mod member;
pub(super) mod operator;
pub(super) mod producer;
pub(super) mod reconfiguration;
pub(super) mod registry;
pub(super) mod share_member;
pub(super) mod tiering_operator;
pub(super) mod transactional;

use crate::direct::env::SimEnv;
use crate::direct::message::SimResponse;
use crate::direct::network::EndpointId;
use consumer::SimConsumer;
use context::ClientContext;
use member::ClassicGroupMember;
use operator::ClusterOperator;
use producer::SimProducer;
use registry::RegistryWorkloadClient;
use share_member::ShareGroupMember;
use tiering_operator::TieringOperator;
use transactional::TransactionClient;

/// A simulated client of any kind.
#[derive(Debug)]
pub(crate) enum SimClient {
    Producer(SimProducer),
    Consumer(SimConsumer),
    Member(ClassicGroupMember),
    Operator(ClusterOperator),
    ShareMember(ShareGroupMember),
    Transactional(TransactionClient),
    GroupWorkload(group_workload::GroupWorkloadClient),
    Registry(RegistryWorkloadClient),
    TieringOperator(TieringOperator),
    /// A client that was killed. It notified no broker, never restarts, and ignores all events.
    Dead(ClientContext),
}

impl SimClient {
    pub(crate) const fn context(&mut self) -> &mut ClientContext {
        match self {
            Self::Producer(client) => client.context(),
            Self::Consumer(client) => client.context(),
            Self::Member(client) => client.context(),
            Self::Operator(client) => client.context(),
            Self::ShareMember(client) => client.context(),
            Self::Transactional(client) => client.context(),
            Self::GroupWorkload(client) => &mut client.context,
            Self::Registry(client) => &mut client.context,
            Self::TieringOperator(client) => &mut client.context,
            Self::Dead(context) => context,
        }
    }

    /// Runs the client's timer action: checks for timeouts, and sends the requests that are due.
    pub(crate) fn on_timer(&mut self, env: &mut SimEnv) {
        match self {
            Self::Producer(client) => client.on_timer(env),
            Self::Consumer(client) => client.on_timer(env),
            Self::Member(client) => client.on_timer(env),
            Self::Operator(client) => client.on_timer(env),
            Self::ShareMember(client) => client.on_timer(env),
            Self::Transactional(client) => client.on_timer(env),
            Self::GroupWorkload(client) => client.on_timer(env),
            Self::Registry(client) => client.on_timer(env),
            Self::TieringOperator(client) => client.on_timer(env),
            Self::Dead(_) => {}
        }
    }

    /// Passes the response to the request `id` to the client. A killed client ignores it.
    pub(crate) fn on_response(&mut self, env: &mut SimEnv, id: u64, response: SimResponse) {
        match self {
            Self::Producer(client) => client.on_response(env, id, response),
            Self::Consumer(client) => client.on_response(env, id, response),
            Self::Member(client) => client.on_response(env, id, response),
            Self::Operator(client) => client.on_response(env, id, response),
            Self::ShareMember(client) => client.on_response(env, id, response),
            Self::Transactional(client) => client.on_response(env, id, response),
            Self::GroupWorkload(client) => client.on_response(env, id, response),
            Self::Registry(client) => client.on_response(env, id, response),
            Self::TieringOperator(client) => client.on_response(response),
            Self::Dead(_) => {}
        }
    }

    /// Notifies the client that its connection to `node` broke, which loses all requests in flight on it. The
    /// client reconnects.
    pub(crate) fn on_disconnect(&mut self, env: &mut SimEnv, node: EndpointId) {
        match self {
            Self::Producer(client) => client.on_disconnect(env, node),
            Self::Consumer(client) => client.on_disconnect(node),
            Self::Member(client) => client.on_disconnect(node),
            Self::Operator(client) => client.on_disconnect(node),
            Self::ShareMember(client) => client.on_disconnect(node),
            Self::Transactional(client) => client.on_disconnect(env, node),
            Self::GroupWorkload(client) => client.context.reconnect(node),
            Self::Registry(client) => client.on_disconnect(env, node),
            Self::TieringOperator(client) => client.context.reconnect(node),
            Self::Dead(_) => {}
        }
    }

    /// Notifies the client that the faults have ended, so that the run can settle. Producers and operators
    /// start no new work. Consumers and group members keep reading, but no longer rewind, leave their group or
    /// fail records. The group, registry and transaction workloads learn of the end from the oracles' state
    /// instead.
    pub(crate) const fn wind_down(&mut self) {
        match self {
            Self::Producer(client) => client.stop(),
            Self::Operator(client) => client.stop(),
            Self::TieringOperator(client) => client.stop(),
            Self::Consumer(client) => client.wind_down(),
            Self::Member(client) => client.wind_down(),
            Self::ShareMember(client) => client.wind_down(),
            Self::GroupWorkload(_) | Self::Registry(_) | Self::Transactional(_) | Self::Dead(_) => {}
        }
    }
}
