//! The context of a node's step: which node is running, and the methods of `SimEnv` with which that node sets
//! timers, sends messages, responds to clients and records events in the trace.

use crate::direct::env::SimEnv;
use crate::direct::message::{ClientRequestId, NodeTimer, SimEvent, SimMessage, SimResponse};
use crate::direct::network::EndpointId;
use crate::direct::queue::SimTime;
use highwater_core::ids::BrokerId;
use highwater_core::time::Instant;
use std::fmt::Display;

/// Identifies the node that is executing the current step.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CurrentNode {
    pub(crate) node: usize,
    /// The number of the process that runs on the node, which increases with each restart. Timers that the
    /// process sets are dropped once it has terminated.
    pub(crate) incarnation: u32,
    /// Whether the broker's lease, which successful heartbeats to the controller extend, is still valid. While
    /// it is, no controller can have fenced the broker for missed heartbeats and elected other leaders.
    pub(crate) holds_lease: bool,
}

impl CurrentNode {
    pub(crate) const fn broker(self) -> BrokerId {
        broker_of(self.node)
    }
}

/// Converts a node's index, which starts at 0, to its broker id, which starts at 1.
pub(crate) const fn broker_of(node: usize) -> BrokerId {
    BrokerId(node as i32 + 1)
}

/// Converts a broker id to the index of its node.
pub(crate) const fn node_of(broker: BrokerId) -> usize {
    (broker.0 - 1) as usize
}

/// The earliest wake-up that is scheduled for a state machine, which prevents redundant timer events. The code
/// that handles the timer must reset this value to its default.
#[derive(Debug, Default)]
pub(crate) struct WakeupTimer(Option<Instant>);

impl WakeupTimer {
    /// Schedules `timer` for a state machine's `next` deadline, unless `next` is `None` or a wake-up is already
    /// scheduled at or before that time.
    pub(crate) fn set(&mut self, env: &mut SimEnv, next: Option<Instant>, timer: NodeTimer) {
        if let Some(next) = next.filter(|next| self.0.is_none_or(|scheduled| *next < scheduled)) {
            self.0 = Some(next);
            env.schedule_wakeup(next, timer);
        }
    }
}

impl SimEnv {
    /// Schedules `timer` for the current node at time `at`. The event is dropped if the node's process
    /// terminates first.
    pub(crate) fn schedule(&mut self, at: SimTime, timer: NodeTimer) {
        let CurrentNode { node, incarnation, .. } = self.current_node;
        self.queue.push(at, SimEvent::Node { node: node as u16, incarnation, timer });
    }

    /// Schedules `timer` for the current node at `deadline`, or as soon as possible if the deadline has passed.
    pub(crate) fn schedule_wakeup(&mut self, deadline: Instant, timer: NodeTimer) {
        self.schedule(deadline.as_nanos().max(self.now + 1), timer);
    }

    /// Sends a message from the current node to `broker`.
    pub(crate) fn send_to(&mut self, broker: BrokerId, message: SimMessage) {
        self.send(self.current_node.node as EndpointId, node_of(broker) as EndpointId, message);
    }

    /// Sends a response from the current node to a client.
    pub(crate) fn respond(&mut self, (client, id): ClientRequestId, body: SimResponse) {
        self.send(self.current_node.node as EndpointId, client, SimMessage::SimResponse { id, body });
    }

    /// Records a notable event of the current node, such as an election or a truncation, in the run's trace.
    pub(crate) fn record_key_event(&mut self, description: impl Display) {
        self.trace.record_key_event(
            self.now,
            format_args!("node {}", self.current_node.broker()),
            description,
        );
    }

    /// Whether the current node's process has crashed during this step. Any later output of its state machines
    /// must be ignored.
    pub(crate) fn has_died(&self) -> bool {
        self.has_crashed(self.current_node.node as EndpointId)
    }
}
