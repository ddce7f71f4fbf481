//! Tests which peers a node accepts in the connection handshake.

use highwater_core::ids::BrokerId;
use highwater_core::time::Instant;
use highwater_core::transport::{
    ClusterCall, FoundedCluster, HandshakeRejection, Hello, IdChallenges, LocalPeer, PeerAddress,
    PeerIdentity, TrafficClass, must_yield,
};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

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

#[test]
fn only_a_reply_about_the_same_challenger_proves_a_duplicate() {
    let process = |number| PeerIdentity { incarnation: [number; 16], ..node(2, 2, "ours").identity };
    let [holder, copy, successor] = [1, 2, 3].map(process);
    let at = |seconds: u32| Instant::ZERO + SECOND * seconds;
    let mut challenges = IdChallenges::default();
    assert_eq!(challenges.admit(at(0), &holder, &holder), Ok(()));
    assert_eq!(challenges.admit(at(0), &holder, &copy), Err(HandshakeRejection::Busy));
    assert_eq!(challenges.admit(at(0), &holder, &successor), Err(HandshakeRejection::Busy));
    challenges.record_reply(at(1), &holder, copy.incarnation, SECOND * 50);
    let duplicate = HandshakeRejection::DuplicateProcess { holder_uptime: SECOND * 51 };
    assert_eq!(challenges.admit(at(2), &holder, &copy), Err(duplicate));
    assert_eq!(challenges.admit(at(2), &holder, &successor), Err(HandshakeRejection::Busy));
    assert!(matches!(challenges.admit(at(10), &holder, &successor), Err(HandshakeRejection::IdInUse { .. })));
    assert_eq!(challenges.admit(at(11), &successor, &copy), Err(HandshakeRejection::Busy), "a new holder");
}

#[test]
fn only_a_younger_process_that_has_just_started_dialing_yields() {
    assert!(must_yield(SECOND * 300, SECOND, SECOND * 900));
    assert!(!must_yield(SECOND * 5, SECOND * 5, SECOND));
    assert!(!must_yield(SECOND * 300, SECOND * 300, SECOND * 900));
}

#[test]
fn a_founder_yields_to_an_existing_cluster_but_not_to_its_own_new_nodes() {
    let address = Some(PeerAddress { host: "two".to_owned(), port: 9192 });
    let hello = LocalPeer { address, ..node(2, 2, "ours") }.hello(BrokerId(1), TrafficClass::Control);
    assert_eq!(ClusterCall::from_hello(&hello, BrokerId(3)), None);
    assert_eq!(ClusterCall::from_hello(&Hello { cluster_id: None, ..hello.clone() }, BrokerId(1)), None);
    let allows = |has_other_voters| {
        let call =
            ClusterCall::from_hello(&Hello { has_other_voters, ..hello.clone() }, BrokerId(1)).unwrap();
        [None, Some("ours"), Some("another")].map(|id| call.allows_founding(id))
    };
    assert_eq!(allows(true), [false, false, true]);
    assert_eq!(allows(false), [false, true, true]);
}

#[test]
fn a_new_cluster_is_provisional_until_it_has_a_second_node_or_a_topic_and_an_hour() {
    const HOUR: Duration = Duration::from_secs(3600);
    let unused = FoundedCluster { age: Duration::ZERO, has_other_nodes: false, has_topics: false };
    assert!(FoundedCluster { age: HOUR * 24, ..unused }.is_provisional());
    assert!(FoundedCluster { age: HOUR - SECOND, has_topics: true, ..unused }.is_provisional());
    assert!(!FoundedCluster { age: HOUR, has_topics: true, ..unused }.is_provisional());
    assert!(!FoundedCluster { has_other_nodes: true, ..unused }.is_provisional());
}
