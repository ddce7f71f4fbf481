//! Connects the schema registry workload that both drivers share to the direct driver's network.

use super::context::{ClientContext, REQUEST_TIMEOUT};
use crate::direct::env::SimEnv;
use crate::direct::message::{SimRequest, SimResponse};
use crate::direct::network::EndpointId;
use crate::direct::node::schemas::PARTITION;
use crate::direct::queue::{MILLI, SimTime};
use crate::shared::schemas::{RegistryActor, RegistryCall, RegistryResponse};

/// The probability, in permille, that a schema registry request goes to a random node, which may be a deposed
/// leader, instead of the known leader of the schemas topic.
const ANY_NODE_PERMILLE: u32 = 150;

/// A simulated client that sends the schema registry calls that one `RegistryActor` of the workload generates,
/// and passes the responses back to it.
#[derive(Debug)]
pub(crate) struct RegistryWorkloadClient {
    pub(super) context: ClientContext,
    actor: RegistryActor,
    /// The in-flight request, if any: its id, its destination node and the call that it carries.
    in_flight: Option<(u64, EndpointId, RegistryCall)>,
    /// The time of the client's next action: the end of its pause, or the deadline of its in-flight request.
    wake_at: SimTime,
}

impl RegistryWorkloadClient {
    pub(crate) const fn new(context: ClientContext, actor: RegistryActor) -> Self {
        Self { context, actor, in_flight: None, wake_at: 0 }
    }

    pub(crate) fn on_timer(&mut self, env: &mut SimEnv) {
        if env.now < self.wake_at {
            return;
        }
        if let Some((_, node, _)) = self.in_flight {
            return self.on_disconnect(env, node);
        }
        let Some(call) = self.actor.next_call(&mut env.oracle_state.schemas) else {
            return self.wake_at = SimTime::MAX;
        };
        let node = match self.context.leader(PARTITION) {
            Some((leader, _)) if !self.context.rng.happens(ANY_NODE_PERMILLE) => leader,
            _ => self.context.random_node(),
        };
        let id = self.context.send_request(env, node, SimRequest::Schemas(Box::new(call.request())));
        self.in_flight = Some((id, node, call));
        self.wait(env, REQUEST_TIMEOUT);
    }

    fn wait(&mut self, env: &mut SimEnv, time: SimTime) {
        self.wake_at = env.now + time;
        self.context.set_timer(env, time);
    }

    fn complete_call(&mut self, env: &mut SimEnv, call: RegistryCall, reply: Option<&RegistryResponse>) {
        env.trace.record_key_event(env.now, "registry", format_args!("{call:?}: {reply:?}"));
        match self.actor.handle_response(&mut env.oracle_state.schemas, call, reply) {
            Ok(true) => {}
            Ok(false) => self.context.refresh_metadata(env),
            Err((oracle, message)) => env.oracle_state.report_violation(oracle, message),
        }
        let pause = self.actor.delay_ms(env.now / MILLI) * MILLI;
        self.wait(env, pause);
    }

    pub(crate) fn on_response(&mut self, env: &mut SimEnv, id: u64, response: SimResponse) {
        match response {
            SimResponse::Metadata(image) => self.context.update_metadata(image),
            SimResponse::Schemas(reply) => {
                if let Some((.., call)) = self.in_flight.take_if(|(request_id, ..)| *request_id == id) {
                    self.complete_call(env, call, Some(&reply));
                }
            }
            _ => unreachable!("the client sends no other requests"),
        }
    }

    pub(crate) fn on_disconnect(&mut self, env: &mut SimEnv, node: EndpointId) {
        self.context.reconnect(node);
        if let Some((.., call)) = self.in_flight.take_if(|(_, destination, _)| *destination == node) {
            self.complete_call(env, call, None);
        }
    }
}
