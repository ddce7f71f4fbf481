//! Keeps a node that has lost its disk from founding a second cluster beside its own.
//!
//! Before such a node starts, its host calls [`Founder::listen`] and then [`Founder::join`]. If no cluster has
//! called, the node founds one. For a sole voter, `Node::yield_to_calling_cluster` covers the calls that arrive later.

use super::setup::{NodeSetup, StartError};
use crate::controller::InitialController;
use crate::storage::disk::Disk;
use crate::storage::log::{dir_name, read_owner};
use highwater_core::ids::{BrokerId, PartitionIndex};
use highwater_core::metadata::METADATA_TOPIC;
use highwater_core::transport::{ClusterCall, PeerAddress};
use highwater_net_tcp::Listen;
use highwater_net_tcp::peer::first_call;

/// A node that has no metadata, and whose configuration makes it a voter of a new cluster.
#[derive(Debug)]
pub struct Founder {
    node_id: BrokerId,
    is_only_voter: bool,
    configured_cluster_id: Option<String>,
    /// The cluster id that `highwater format` has written to the data directory.
    formatted_cluster_id: Option<String>,
}

impl Founder {
    /// Returns `None` unless the node would found a cluster. The start itself reports an unreadable directory.
    pub fn detect(setup: &NodeSetup, disk: &dyn Disk) -> Option<Self> {
        let is_only_voter = match setup.initial_controllers.as_slice() {
            [] => setup.bootstrap_servers.is_empty(),
            [only] => only.id == setup.node_id,
            _ => false,
        };
        let is_initial_voter = setup.initial_controllers.iter().any(|voter| voter.id == setup.node_id);
        if !(is_only_voter || is_initial_voter) || !setup.roles.controller {
            return None;
        }
        let owner = read_owner(disk, &setup.data_dir).ok()?;
        let is_formatted_to_join = setup.initial_controllers.is_empty()
            && owner
                .as_ref()
                .is_some_and(|owner| names_other_nodes(owner.initial_controllers.as_deref(), setup));
        let formatted_cluster_id = owner.and_then(|owner| owner.cluster_id);
        let metadata_dir = setup.data_dir.join(dir_name(METADATA_TOPIC, PartitionIndex(0)));
        let has_metadata = formatted_cluster_id.is_some() && disk.list(&metadata_dir).is_ok();
        if has_metadata || is_formatted_to_join {
            return None;
        }
        Some(Self {
            node_id: setup.node_id,
            is_only_voter,
            configured_cluster_id: setup.cluster_id.clone(),
            formatted_cluster_id,
        })
    }

    /// Whether the node would found a cluster without any other node.
    pub const fn is_only_voter(&self) -> bool {
        self.is_only_voter
    }

    /// Waits less than a second for a call that shows that this node belongs to an existing cluster.
    pub async fn listen<L: Listen>(&self, listener: &mut L) -> Option<ClusterCall> {
        first_call(listener, |hello| {
            let call = ClusterCall::from_hello(hello, self.node_id)?;
            let configured = self.configured_cluster_id.as_deref();
            let formatted = self.formatted_cluster_id.as_deref();
            let allows_founding = if self.is_only_voter {
                // `format --standalone` draws a random id, so another id in the directory shows no intent.
                call.allows_founding(configured.or(formatted.filter(|id| *id == call.cluster_id)))
            } else {
                call.allows_joint_founding(configured.or(formatted))
            };
            (!allows_founding).then_some(call)
        })
        .await
    }

    /// Changes `setup` so that the node joins the caller's cluster.
    ///
    /// # Errors
    /// The data directory was formatted for another cluster, or the caller's address is invalid.
    pub fn join(&self, call: &ClusterCall, setup: &mut NodeSetup) -> Result<(), StartError> {
        // The first election needs the votes of all initial controllers, and the caller grants none to an empty log.
        if setup.initial_controllers.iter().any(|voter| voter.id == call.caller) {
            return Ok(());
        }
        let PeerAddress { host, port } = call.address.clone();
        // The address comes from the network, and will be stored in `meta.properties`.
        let is_plain_host = host.chars().all(|c| c.is_ascii_graphic() && c != ',');
        let caller = InitialController { id: call.caller, host, port, directory_id: None };
        let is_valid = is_plain_host && caller.to_string().parse().as_ref() == Ok(&caller);
        let is_foreign = self.formatted_cluster_id.as_ref().is_some_and(|id| *id != call.cluster_id);
        if is_foreign || !is_valid {
            return Err(StartError::Roles(second_cluster_message(call)));
        }
        tracing::warn!(
            cluster_id = call.cluster_id,
            "this node has no metadata, but node {} at {} counts it as a member: joining that cluster instead of founding one. \
             If all voters have lost their metadata, no controller can be elected: mount their disks, or stop them and run `highwater cluster recover-quorum \
             --data-dir DIR` on a stopped broker. If no broker has metadata either, empty the voters' data directories, and run \
             `highwater format` on them with --cluster-id={}. See docs/lost-metadata.md",
            call.caller,
            call.address,
            call.cluster_id
        );
        setup.initial_controllers.push(caller);
        setup.bootstrap_servers.push(call.address.clone());
        Ok(())
    }
}

/// Whether the initial controllers that a data directory stores are any but this node alone.
fn names_other_nodes(stored: Option<&str>, setup: &NodeSetup) -> bool {
    stored.is_some_and(|stored| {
        !matches!(InitialController::split(stored).as_deref(), Ok([only]) if only.id == setup.node_id)
    })
}

/// Explains why a node with a new cluster of its own does not run beside the cluster that calls it.
pub(crate) fn second_cluster_message(call: &ClusterCall) -> String {
    let ClusterCall { cluster_id, caller, address, .. } = call;
    format!(
        "node {caller} counts this node as a member of cluster {cluster_id}, but the data directory is set up for a new \
         cluster. Keep this directory if clients have written to it: `highwater log dump` reads their records. To join, \
         start with the node's own disk or an empty directory, and --initial-controllers {caller}@{address}. \
         A separate cluster needs another --peer-listen address"
    )
}
