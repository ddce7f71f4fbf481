//! The node's reaction to what its peers reveal: that it is a copy of a running node, that it has founded a
//! cluster by mistake, or that a clock or an address is wrong.

use super::Node;
use crate::controller::ControllerHost;
use crate::peers::PeerHost;
use crate::registration::is_only_broker;
use crate::start::{founder, refusal};
use highwater_core::ids::BrokerId;
use highwater_core::transport::{ClusterCall, FoundedCluster};

impl Node {
    /// Makes this node, which has just founded a cluster, stop if another cluster calls it as a member. The node
    /// keeps running once it has a second node, or once it has a topic and is an hour old.
    pub fn yield_to_calling_cluster(&self) {
        self.peers().report_foreign_calls();
    }

    /// Stops this node if it has just founded its cluster again, under the id of the cluster that `peer` belongs to.
    /// A dedicated controller keeps running, because it takes no records from that cluster's clients.
    pub(super) fn yield_to_older_history(&self, peer: BrokerId) {
        if self.config.roles.broker && self.is_provisional_founder() {
            self.refuse_to_run(format!(
                "this node has founded a cluster on an empty data directory, but node {peer} has other metadata of the \
                 same cluster. Start this node on its own disk; check whether that is mounted. If the disk is lost, start with \
                 an empty directory and --initial-controllers naming another voter, or without one, follow docs/lost-metadata.md. \
                 Keep this directory if clients have written to it: `highwater log dump` reads their records"
            ));
        }
    }

    /// Stops this node, whose recovered metadata would undo what the quorum of `leader` has committed since.
    pub(super) fn yield_to_working_quorum(&self, leader: BrokerId) {
        self.refuse_to_run(format!(
            "the quorum was recovered on this node, but the old quorum still works, and node {leader} leads it. To join it, \
             remove __cluster_metadata-0 and start-refused from this node's data directory, and start the node with \
             --initial-controllers naming node {leader}. To discard the old quorum instead, see \"If the old quorum still \
             works\" in docs/recovery.md"
        ));
    }

    /// Whether this process has founded a cluster that must still yield to an existing one.
    fn is_provisional_founder(&self) -> bool {
        let Some(age) = self.peers().time_since_founding() else { return false };
        let image = self.image();
        let has_other_nodes = !is_only_broker(&image, self.id()) || self.has_voters_besides(self.id());
        let has_topics = image.topics().next().is_some();
        FoundedCluster { age, has_other_nodes, has_topics }.is_provisional()
    }

    /// Disconnects from all peers and halts the node. It does not start again until an operator allows it.
    fn refuse_to_run(&self, reason: String) {
        self.peers().transport().stop();
        let node = self.weak_self.clone();
        self.jobs().submit(move || {
            if let Some(node) = node.upgrade().filter(|node| node.halt_reason().is_none()) {
                node.halt(refusal::record(&*node.data_dir.context().disk, node.data_dir.path(), &reason));
            }
        });
    }
}

impl PeerHost for Node {
    fn has_voters_besides(&self, peer: BrokerId) -> bool {
        self.image().cluster_id().is_some() && self.controller.voters().iter().any(|(id, _)| id != peer)
    }

    fn on_rejected_as_duplicate(&self, witness: BrokerId) {
        self.refuse_to_run(format!(
            "node {witness} reported that node {} was already running, so either a data directory is a copy or two \
             nodes have the same --node-id. Only the process with the node's current disk may run: if that is this \
             one, stop the other. To add a node, use an empty directory and a new --node-id",
            self.id()
        ));
    }

    fn on_foreign_call(&self, call: &ClusterCall) {
        if self.is_provisional_founder() && !call.allows_founding(self.config.cluster_id.as_deref()) {
            self.refuse_to_run(founder::second_cluster_message(call));
        }
    }
}
