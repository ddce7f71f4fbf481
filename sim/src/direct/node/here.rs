//! The context of a node's step: which node is running, and the methods of `Env` with which that node sets
//! timers, sends messages, responds to clients and records key events.

use crate::direct::env::Env;
use crate::direct::message::{Caller, Due, Event, Message, Response};
use crate::direct::network::Place;
use crate::direct::queue::Time;
use highwater_core::ids::BrokerId;
use highwater_core::time::Instant;
use std::fmt::Display;

/// Identifies the node that is executing the current step.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Here {
    pub(crate) node: usize,
    /// The node's current incarnation. Timers that the step sets fire only in this incarnation.
    pub(crate) life: u32,
    /// Whether the broker's lease is valid, so that no controller can have fenced the broker for missed
    /// heartbeats and elected other leaders.
    pub(crate) holds_lease: bool,
}

impl Here {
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

/// The earliest wake-up that is scheduled for a state machine. It prevents redundant timer events; the owner
/// resets it when the timer fires.
#[derive(Debug, Default)]
pub(crate) struct Alarm(Option<Instant>);

impl Alarm {
    /// Schedules `due` for the state machine's `next` deadline, unless a wake-up is already scheduled at or
    /// before that time.
    pub(crate) fn set(&mut self, env: &mut Env, next: Option<Instant>, due: Due) {
        if let Some(next) = next.filter(|next| self.0.is_none_or(|planned| *next < planned)) {
            self.0 = Some(next);
            env.wake(next, due);
        }
    }
}

impl Env {
    /// Schedules the event `due` for the current node at time `at`. The event is dropped if the node's
    /// incarnation ends first.
    pub(crate) fn plan(&mut self, at: Time, due: Due) {
        let Here { node, life, .. } = self.here;
        self.queue.push(at, Event::Node { node: node as u16, life, due });
    }

    /// Schedules the event `due` for the current node at `deadline`, or as soon as possible if the deadline has
    /// passed.
    pub(crate) fn wake(&mut self, deadline: Instant, due: Due) {
        self.plan(deadline.as_nanos().max(self.now + 1), due);
    }

    /// Sends a message from the current node to `broker`.
    pub(crate) fn send_to(&mut self, broker: BrokerId, message: Message) {
        self.send(self.here.node as Place, node_of(broker) as Place, message);
    }

    /// Sends a response from the current node to a client.
    pub(crate) fn respond(&mut self, (client, id): Caller, body: Response) {
        self.send(self.here.node as Place, client, Message::Response { id, body });
    }

    /// Records a key event of the current node in the run's trace.
    pub(crate) fn tell(&mut self, what: impl Display) {
        self.trace.tell(self.now, format_args!("node {}", self.here.broker()), what);
    }

    /// Whether the current node's process has crashed during this step. Any later output of its state machines
    /// must be ignored.
    pub(crate) fn has_died(&self) -> bool {
        self.is_dead(self.here.node as Place)
    }
}
