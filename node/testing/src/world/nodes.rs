//! Killing, isolating and restoring nodes, and waiting for the cluster to recover.

use super::lifecycle::NodeFailure;
use super::{World, wait_until};
use crate::Error;
use crate::nodes::{Machine, RunningNode};
use crate::proxy::ClusterState;
use crate::timeline::Lane;

impl World {
    /// Kills a node as `kill -9` does. It keeps its data and its ports.
    pub fn kill(&self, node: i32) -> Result<(), Error> {
        let machine = self.machine(node)?;
        // If a fault has already killed the node, this keeps it from restarting.
        self.register_failure(NodeFailure::Killed(node));
        if machine.kill() {
            self.shared.journal.lock().node_died(node, "is killed by the test");
        }
        Ok(())
    }

    /// Restarts a node, killing it first if it is running. If a majority is up, waits until the node has caught up.
    pub async fn restart(&self, node: i32) -> Result<(), Error> {
        self.kill(node)?;
        self.repair(NodeFailure::Killed(node)).await?;
        self.shared.wait_until_in_sync().await
    }

    /// Isolates a node from clients and other nodes. Its connections stay open, but transfer no data.
    pub fn isolate(&self, node: i32) -> Result<(), Error> {
        self.shared.network.isolate(self.machine(node)?.id);
        self.register_failure(NodeFailure::Isolated(node));
        self.shared.note(Lane::Node(node), "is isolated by the test");
        Ok(())
    }

    /// Reconnects an isolated node. If a majority is up, waits until the node has caught up.
    pub async fn heal(&self, node: i32) -> Result<(), Error> {
        self.repair(NodeFailure::Isolated(node)).await?;
        self.shared.wait_until_in_sync().await
    }

    fn register_failure(&self, failure: NodeFailure) {
        let owners = self.shared.plan.lock().current_owners();
        self.shared.tests.lock().node_failures.entry(failure).or_insert(owners);
    }

    pub(super) async fn repair(&self, failure: NodeFailure) -> Result<(), Error> {
        match failure {
            NodeFailure::Isolated(node) => {
                self.shared.network.reconnect(self.machine(node)?.id);
                self.shared.note(Lane::Node(node), "is reconnected");
            }
            NodeFailure::Killed(node) => {
                if self.machine(node)?.start().await? {
                    self.shared.note(Lane::Node(node), "restarts");
                }
            }
        }
        self.shared.tests.lock().node_failures.remove(&failure);
        Ok(())
    }

    fn machine(&self, node: i32) -> Result<&Machine, Error> {
        let machines = &self.shared.machines;
        machines.iter().find(|machine| machine.id == node).map(|machine| &**machine).ok_or_else(|| {
            let first = machines[0].id;
            let last = first + machines.len() as i32 - 1;
            Error(format!("there is no node {node}: ids begin with {first}, and the last is {last}"))
        })
    }
}

impl ClusterState {
    pub(super) fn has_majority(&self) -> bool {
        2 * self.reachable().len() > self.machines.len()
    }

    /// Waits until the reachable nodes see each other as active and in sync. Returns at once without a majority.
    pub(super) async fn wait_until_in_sync(&self) -> Result<(), Error> {
        wait_until("the nodes are in sync", || self.is_settled()).await
    }

    /// Like [`Self::wait_until_in_sync`]. If all nodes are up, also waits until every partition has a leader.
    pub(crate) async fn wait_until_recovered(&self) -> Result<(), Error> {
        wait_until("the nodes are in sync and every partition has a leader", || {
            let nodes = self.reachable();
            self.is_settled()
                && (nodes.len() < self.machines.len() || nodes.iter().all(RunningNode::has_all_leaders))
        })
        .await
    }

    fn is_settled(&self) -> bool {
        let nodes = self.reachable();
        !self.has_majority() || nodes.iter().all(|node| nodes.iter().all(|other| node.sees_in_sync(other)))
    }
}
