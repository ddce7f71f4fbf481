//! Tests how `ClusterState` applies Metadata responses and orders the brokers to query.

use super::state::ClusterState;
use super::*;
use highwater_protocol::messages::{MetadataResponseBroker, MetadataResponsePartition};

/// Builds a Metadata response with three brokers and a single partition that has the given leader and leader
/// epoch.
fn metadata_response(leader: i32, epoch: i32) -> MetadataResponse {
    let partition =
        MetadataResponsePartition { leader_id: leader, leader_epoch: epoch, ..Default::default() };
    let topic = MetadataResponseTopic {
        name: Some("t".into()),
        topic_id: Uuid([1; 16]),
        partitions: vec![partition],
        ..Default::default()
    };
    let broker =
        |id: i32| MetadataResponseBroker { node_id: id, host: "h".into(), port: id, ..Default::default() };
    MetadataResponse { brokers: (1..=3).map(broker).collect(), topics: vec![topic], ..Default::default() }
}

fn leader(state: &ClusterState) -> Option<BrokerId> {
    state.topics["t"].partitions[&PartitionIndex(0)].leader
}

#[test]
fn isolated_broker_does_not_override_a_newer_leader_epoch() {
    let mut state = ClusterState::default();
    state.apply_metadata(&metadata_response(1, 4));
    state.apply_metadata(&metadata_response(2, 5));
    state.topics.clear();
    state.apply_metadata(&metadata_response(1, 4));
    assert_eq!(leader(&state), Some(BrokerId(2)));
    state.apply_metadata(&metadata_response(-1, 5));
    assert_eq!(leader(&state), None, "an update in the same epoch removes the leader");
    state.apply_metadata(&metadata_response(3, -1));
    assert_eq!(leader(&state), Some(BrokerId(3)), "metadata without a leader epoch is accepted");
}

#[test]
fn broker_with_old_metadata_stays_last_despite_topic_invalidations() {
    let mut state = ClusterState::default();
    state.apply_metadata(&metadata_response(1, 0));
    let isolated = state.brokers[&BrokerId(1)].clone();
    state.record_metadata_age(isolated.clone(), METADATA_AGE_MS_MAX + 1);
    for _ in 0..6 {
        state.stale_count += 1;
        assert_eq!(state.candidates(&[]).last(), Some(&isolated));
    }
    state.record_metadata_age(isolated.clone(), 0);
    assert_eq!(state.candidates(&[])[0], isolated, "the broker's metadata is fresh again");
}

#[test]
fn stale_metadata_rotates_the_first_candidate() {
    let mut state = ClusterState::default();
    state.apply_metadata(&metadata_response(1, 0));
    let bootstrap = [BrokerAddress { host: "b".into(), port: 9 }];
    let mut first = || {
        let first = state.candidates(&bootstrap)[0].port;
        state.stale_count += 1;
        first
    };
    let ports = [first(), first(), first(), first(), first()];
    assert_eq!(ports, [1, 2, 3, 9, 1]);
    assert_eq!(state.candidates(&bootstrap).len(), 4, "every broker remains a candidate");
}
