//! The steps that the rounds of admin requests and of schema registry requests share.

use super::{admin, registry};
use crate::shared::scenario::{FollowUpNode, ForwardedChange, LateRequestFault};
use crate::whole::client::{SimClient, SimWorld};
use crate::whole::workload::patient;
use highwater_broker::node::Node;
use highwater_client::Connection;
use highwater_core::ids::BrokerId;
use std::fmt::Display;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The duration of a scripted fault.
const SCRIPTED_DURATION: Duration = Duration::from_millis(1200);

/// The upper limits from which a random fault draws its duration, in milliseconds. Nodes close a connection that
/// is silent for five seconds, so the longest delays lose the request.
const RANDOM_DURATION_MS_MAX: [u64; 4] = [1500, 1500, 4500, 7000];

/// How long after a fault's end the client waits for the delayed request to take effect.
const DELIVERY_TIME: Duration = Duration::from_millis(300);

/// Whether a scenario or the seed has chosen a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RoundOrigin {
    Scripted,
    Random,
}

/// The connections of a round.
pub(super) struct RoundConnections {
    /// The connection to the node that forwards the delayed request.
    pub(super) forwarder: Connection,
    /// The connection for the client's later requests.
    pub(super) follow_up: Connection,
}

/// One attempt at a late request.
pub(super) struct Round {
    pub(super) client: SimClient,
    /// The name of the resource that the round changes. No other round uses it.
    pub(super) name: String,
    pub(super) fault: LateRequestFault,
    pub(super) origin: RoundOrigin,
    duration: Duration,
}

impl Round {
    pub(super) fn new(
        mut client: SimClient,
        name: String,
        fault: LateRequestFault,
        origin: RoundOrigin,
    ) -> Self {
        let duration = match origin {
            RoundOrigin::Scripted => SCRIPTED_DURATION,
            RoundOrigin::Random => {
                let duration_ms_max = *client.rng.pick(&RANDOM_DURATION_MS_MAX);
                Duration::from_millis(client.rng.within(200, duration_ms_max))
            }
        };
        Self { client, name, fault, origin, duration }
    }

    /// Performs the round. Returns `None` after a violation, and if other faults leave its result unknown.
    pub(super) async fn run(self) -> Option<()> {
        match self.fault.change {
            ForwardedChange::DeleteSchema => registry::run(self).await,
            _ => admin::run(self).await,
        }
    }

    /// Opens the connections for requests that the node `receiver` executes.
    pub(super) async fn connect(&mut self, receiver: BrokerId) -> Option<RoundConnections> {
        let world = self.client.world.clone();
        let mut node = self.fault.node as i32;
        if node == receiver.0 {
            node = node % world.hosts.len() as i32 + 1;
        }
        let forwarder = patient::connect(&mut self.client, world.host(node)).await?;
        let follow_up = match self.fault.follow_up {
            FollowUpNode::Forwarder => forwarder.clone(),
            FollowUpNode::Receiver => patient::connect(&mut self.client, world.host(receiver.0)).await?,
        };
        Some(RoundConnections { forwarder, follow_up })
    }

    /// Runs `requests`, and injects the fault into the first forwarded request that contains the round's name.
    /// Returns their result once that request has had time to arrive, or `None` if no such request was forwarded.
    pub(super) async fn with_fault<T>(&self, requests: impl Future<Output = Option<T>>) -> Option<T> {
        let world = &self.client.world;
        world.record_key_event(format_args!("{}: {:?} for {:?}", self.name, self.fault, self.duration));
        world.net.arm_forwarding_fault(self.fault.kind, self.fault.copy, self.name.clone());
        let (result, was_injected) = tokio::join!(requests, self.end_fault_when_due());
        tokio::time::sleep(DELIVERY_TIME).await;
        if was_injected { result } else { None }
    }

    /// Ends the fault after its duration, or a random fault when all faults end. Returns whether it was injected.
    async fn end_fault_when_due(&self) -> bool {
        let world = &self.client.world;
        let ends_at = world.now() + self.duration;
        while world.now() < ends_at && (self.origin == RoundOrigin::Scripted || !world.have_faults_ended()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        world.net.disarm_forwarding_fault()
    }

    /// Returns the code of the oracle that forbids the delayed request to overwrite the round's later changes.
    pub(super) const fn overwrite_oracle(&self) -> &'static str {
        match self.fault.follow_up {
            FollowUpNode::Forwarder => "O96",
            FollowUpNode::Receiver => "O97",
        }
    }

    /// Reports a violation of `oracle` and returns `None`, unless `condition` holds.
    pub(super) fn ensure(
        &self,
        oracle: &'static str,
        condition: bool,
        violation: impl Display,
    ) -> Option<()> {
        if !condition {
            let description = format_args!("{}: {violation}, after {:?}", self.name, self.fault);
            self.client.world.history().report_violation(oracle, description);
        }
        condition.then_some(())
    }
}

/// Returns the node that is the active controller and holds the quorum's lease, so that no other node can be.
pub(super) fn active_controller(world: &SimWorld) -> Option<Arc<Node>> {
    let nodes = Vec::from_iter(world.history().nodes.values().filter_map(Weak::upgrade));
    nodes.into_iter().find(|node| node.controller().is_active() && node.controller().has_leader_lease())
}
