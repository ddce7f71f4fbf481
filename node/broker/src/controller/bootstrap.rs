//! Determines the quorum's voters while the metadata log does not record them yet.
//!
//! - If no controllers are configured, now or when the directory was formatted, and the directory bootstraps
//!   its own cluster, this node is the only voter.
//! - If controllers are configured, they are the voters. A set without directory ids needs the votes of all
//!   members to elect its first leader, and learns their directory ids that way. A node that lost its disk and
//!   restarts with the same arguments therefore finds peers that have a log, and joins as an observer (CQ-09).
//! - If the directory was formatted to join a cluster and no controllers are configured, there are no voters.
//!   The node waits for the metadata log, and logs that it is waiting.

use super::ControllerSetup;
use crate::config::InitialController;
use highwater_core::ids::DirectoryId;
use highwater_core::metadata::Endpoint;
use highwater_core::quorum::{ReplicaKey, Voter, VoterSet};
use highwater_core::transport::{PEER_LISTENER, PeerAddress};

/// Converts an endpoint from the metadata into the transport's address type.
pub(super) fn to_peer_address(endpoint: &Endpoint) -> PeerAddress {
    PeerAddress { host: endpoint.host.clone(), port: endpoint.port }
}

/// Whether another node may have a copy of the metadata: bootstrap servers are configured, or an initial
/// controller other than this node.
pub(super) fn has_other_controllers(setup: &ControllerSetup<'_>) -> bool {
    setup.has_bootstrap_servers || setup.initial_controllers.iter().any(|other| other.id != setup.node_id)
}

/// Returns the voters to assume until the metadata log records a voter set. They are the configured
/// controllers. Without any, the set holds only this node, `me`, if it bootstraps its own cluster, and is
/// otherwise empty. Excludes this node if `is_replacement`, that is, if it took a new identity after its
/// metadata were damaged.
pub(super) fn voters(setup: &ControllerSetup<'_>, me: ReplicaKey, is_replacement: bool) -> VoterSet {
    let configured = configured_voters(setup, me);
    let others = configured.iter().filter(|(id, _)| *id != me.id || !is_replacement);
    VoterSet::new(others.map(|(id, voter)| (id, voter.clone())))
}

fn configured_voters(setup: &ControllerSetup<'_>, me: ReplicaKey) -> VoterSet {
    if setup.initial_controllers.is_empty() {
        // A directory from a release without cluster support records no controllers, but does have a cluster
        // id.
        let is_bootstrapping =
            setup.data_dir.initial_controllers().is_none() && setup.data_dir.cluster_id().is_some();
        let own = Voter { directory_id: me.directory_id, endpoints: setup.peer_endpoints.clone() };
        return VoterSet::new(is_bootstrapping.then_some((me.id, own)));
    }
    VoterSet::new(setup.initial_controllers.iter().map(|controller| {
        let InitialController { id, host, port, directory_id } = controller.clone();
        let endpoint = Endpoint { listener: PEER_LISTENER.to_owned(), host, port };
        let directory_id = directory_id.unwrap_or(DirectoryId::UNKNOWN);
        (id, Voter { directory_id, endpoints: vec![endpoint] })
    }))
}
