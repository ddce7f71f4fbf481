//! Connects the transaction workload that both drivers share to the direct driver's network.

use super::context::{ClientContext, REQUEST_TIMEOUT};
use crate::direct::env::SimEnv;
use crate::direct::message::{SimRequest, SimResponse};
use crate::direct::network::EndpointId;
use crate::direct::node::transacting::partition_of;
use crate::direct::queue::{MILLI, SimTime};
use crate::shared::transactions::{
    NO_RESPONSE, TransactionAction, TransactionActor, TransactionOperation, TransactionRequest,
    TransactionResponse,
};
use highwater_protocol::ErrorCode;

/// A simulated client that sends the requests that one `TransactionActor` of the transaction workload
/// generates, and passes the responses back to it.
#[derive(Debug)]
pub(crate) struct TransactionClient {
    context: ClientContext,
    actor: TransactionActor,
    /// The in-flight request, if any, with its id and destination node.
    in_flight: Option<(u64, EndpointId, TransactionRequest)>,
    /// The time of the client's next action: the end of its pause, or the deadline of its in-flight request. It
    /// is `SimTime::MAX` once the workload has no further action.
    wake_at: SimTime,
}

impl TransactionClient {
    pub(crate) const fn new(context: ClientContext, actor: TransactionActor) -> Self {
        Self { context, actor, in_flight: None, wake_at: 0 }
    }

    pub(crate) const fn context(&mut self) -> &mut ClientContext {
        &mut self.context
    }

    pub(crate) fn on_timer(&mut self, env: &mut SimEnv) {
        if env.now < self.wake_at {
            return;
        }
        match self.in_flight {
            Some((_, node, _)) => self.on_disconnect(env, node),
            None => self.run_next_step(env),
        }
    }

    fn run_next_step(&mut self, env: &mut SimEnv) {
        let now = env.true_clock().wall;
        let wait = match self.actor.next_action(&mut env.oracle_state.transactions, now) {
            None => return self.wake_at = SimTime::MAX,
            Some(TransactionAction::Sleep(ms)) => ms * MILLI,
            Some(TransactionAction::SendWithoutWaiting(request)) => {
                self.send(env, &request);
                MILLI
            }
            Some(TransactionAction::Send(request)) => {
                let Some((id, node)) = self.send(env, &request) else {
                    return self.complete_request(env, request, Err(ErrorCode::LeaderNotAvailable));
                };
                self.in_flight = Some((id, node, request));
                REQUEST_TIMEOUT
            }
        };
        self.wake_at = env.now + wait;
        self.context.set_timer(env, wait);
    }

    fn send(&mut self, env: &mut SimEnv, request: &TransactionRequest) -> Option<(u64, EndpointId)> {
        let partition = partition_of(self.context.image()?, request)?;
        let (node, _) = self.context.leader(partition)?;
        Some((
            self.context.send_request(env, node, SimRequest::Transactional(Box::new(request.clone()))),
            node,
        ))
    }

    fn complete_request(
        &mut self,
        env: &mut SimEnv,
        request: TransactionRequest,
        result: Result<TransactionResponse, ErrorCode>,
    ) {
        if !matches!(request.operation, TransactionOperation::Fetch(..)) {
            env.trace.record_key_event(env.now, &request, format_args!("{result:?}"));
        }
        if result.is_err() {
            self.context.refresh_metadata(env);
        }
        self.actor.handle_response(&mut env.oracle_state.transactions, request, result);
        if let Some((oracle, message)) = env.oracle_state.transactions.violation.take() {
            env.oracle_state.report_violation(oracle, message);
        }
        self.run_next_step(env);
    }

    pub(crate) fn on_response(&mut self, env: &mut SimEnv, id: u64, response: SimResponse) {
        let result = match response {
            SimResponse::Metadata(image) => return self.context.update_metadata(image),
            SimResponse::Produce(produced) => produced
                .map(|appended| TransactionResponse::Offset(appended.base_offset))
                .map_err(|error| error.code),
            SimResponse::Transactional(result) => *result,
            _ => unreachable!("the client sends no other requests"),
        };
        if let Some((.., request)) = self.in_flight.take_if(|(request_id, ..)| *request_id == id) {
            self.complete_request(env, request, result);
        }
    }

    pub(crate) fn on_disconnect(&mut self, env: &mut SimEnv, node: EndpointId) {
        self.context.reconnect(node);
        if let Some((.., request)) = self.in_flight.take_if(|(_, destination, _)| *destination == node) {
            self.complete_request(env, request, Err(NO_RESPONSE));
        }
    }
}
