//! Tests which peers a node accepts in the connection handshake.

use highwater_core::ids::BrokerId;
use highwater_core::transport::{HandshakeRejection, LocalPeer, PeerIdentity, TrafficClass};

fn node(id: i32, directory: u8, cluster: &str) -> LocalPeer {
    let identity = PeerIdentity { id: BrokerId(id), incarnation: [9; 16], directory_id: [directory; 16] };
    LocalPeer { identity, cluster_id: Some(cluster.to_owned()), address: None }
}

/// Returns the reason for which node 1 of the cluster "ours" rejects the handshake of `caller`, or `None` if it
/// accepts. `connected` is a peer that is already connected with the caller's broker id.
fn rejection(caller: &LocalPeer, connected: Option<&LocalPeer>) -> Option<HandshakeRejection> {
    let hello = caller.hello(BrokerId(1), TrafficClass::Bulk);
    node(1, 1, "ours").accept(&hello, connected.map(|peer| &peer.identity)).err()
}

#[test]
pub(crate) fn a_node_of_another_cluster_is_rejected() {
    assert_eq!(rejection(&node(2, 2, "ours"), None), None);
    let foreign = HandshakeRejection::ForeignCluster { cluster_id: "ours".to_owned() };
    assert_eq!(rejection(&node(2, 2, "theirs"), None), Some(foreign));
}

#[test]
pub(crate) fn a_second_directory_with_a_connected_id_is_rejected() {
    let connected = node(2, 2, "ours");
    assert_eq!(rejection(&node(2, 2, "ours"), Some(&connected)), None);
    let in_use = HandshakeRejection::IdInUse { id: BrokerId(2), directory_id: [2; 16] };
    assert_eq!(rejection(&node(2, 7, "ours"), Some(&connected)), Some(in_use));
}
