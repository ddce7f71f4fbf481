//! Tests how `ClusterState` applies Metadata responses and orders the brokers to query.

use super::view::View;
use super::*;
use highwater_protocol::messages::{MetadataResponseBroker, MetadataResponsePartition};

/// Builds a Metadata response with three brokers and a single partition that has the given leader and leader
/// epoch.
fn told(leader: i32, epoch: i32) -> MetadataResponse {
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

fn leader(view: &View) -> Option<BrokerId> {
    view.topics["t"].partitions[&PartitionIndex(0)].leader
}

#[test]
fn a_broker_that_is_cut_off_does_not_take_what_others_told_back() {
    let mut view = View::default();
    view.learn(&told(1, 4));
    view.learn(&told(2, 5));
    view.topics.clear();
    view.learn(&told(1, 4));
    assert_eq!(leader(&view), Some(BrokerId(2)));
    view.learn(&told(-1, 5));
    assert_eq!(leader(&view), None, "an update in the same epoch removes the leader");
    view.learn(&told(3, -1));
    assert_eq!(leader(&view), Some(BrokerId(3)), "metadata without a leader epoch is accepted");
}

#[test]
fn a_broker_with_old_metadata_is_asked_last_however_often_topics_are_forgotten() {
    let mut view = View::default();
    view.learn(&told(1, 0));
    let cut_off = view.brokers[&BrokerId(1)].clone();
    view.note_age(cut_off.clone(), AGE_MS_MAX + 1);
    for _ in 0..6 {
        view.stale += 1;
        assert_eq!(view.candidates(&[]).last(), Some(&cut_off));
    }
    view.note_age(cut_off.clone(), 0);
    assert_eq!(view.candidates(&[])[0], cut_off, "the broker's metadata is fresh again");
}

#[test]
fn after_a_stale_answer_another_broker_is_asked() {
    let mut view = View::default();
    view.learn(&told(1, 0));
    let bootstrap = [BrokerAddress { host: "b".into(), port: 9 }];
    let mut first = || {
        let first = view.candidates(&bootstrap)[0].port;
        view.stale += 1;
        first
    };
    let asked = [first(), first(), first(), first(), first()];
    assert_eq!(asked, [1, 2, 3, 9, 1]);
    assert_eq!(view.candidates(&bootstrap).len(), 4, "every broker remains a candidate");
}
