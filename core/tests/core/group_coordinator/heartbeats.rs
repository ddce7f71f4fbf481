//! Tests of heartbeat and offset commit requests in forms that the simulators' group members never send.

use super::assigned::Stage;
use highwater_core::config::AssignedGroupConfig;
use highwater_core::coordinator::Producer;
use highwater_core::coordinator::group::assigned::{ConsumerAnswer, HeartbeatContext};
use highwater_core::coordinator::group::questions::*;
use highwater_core::coordinator::group::share::ShareContext;
use highwater_core::ids::{ProducerEpoch, ProducerId};
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Uuid};
use std::time::Duration;

fn stage() -> Stage {
    Stage::new("t:2", AssignedGroupConfig::of_consumers)
}

fn join(member: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 10_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..unchanged(member, 0)
    }
}

/// Builds a heartbeat that omits all unchanged fields, as the Java client and librdkafka do.
fn unchanged(member: &str, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        rebalance_timeout_ms: -1,
        subscribed_topic_names: None,
        topic_partitions: None,
        ..Default::default()
    }
}

fn send(stage: &mut Stage, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse {
    // Provide a generated id for a member that sends none, as in version 0.
    let context = HeartbeatContext { member_uuid: Some(Uuid([7; 16])), ..stage.context() };
    match stage.ask(ConsumerHeartbeat(context, request)) {
        ConsumerAnswer::Response(response) => response,
        ConsumerAnswer::Match(_) => panic!("no member has a pattern"),
    }
}

#[test]
fn a_member_that_leaves_out_its_partitions_is_told_them_when_they_change() {
    let mut stage = stage();
    let epoch = send(&mut stage, join("a")).member_epoch;
    assert_eq!(send(&mut stage, unchanged("a", epoch)).assignment, None);
    send(&mut stage, join("b"));
    let assignment = send(&mut stage, unchanged("a", epoch)).assignment.expect("the member must revoke one partition");
    assert_eq!(assignment.topic_partitions[0].partitions.len(), 1);
}

#[test]
fn a_malformed_heartbeat_is_invalid_and_makes_no_member() {
    let mut stage = stage();
    let epoch = send(&mut stage, join("a")).member_epoch;
    for (what, request) in [
        ("only a member that joins is given an id", unchanged("", epoch)),
        ("there is no such epoch", unchanged("a", -3)),
        ("only a static member is back soon", unchanged("a", -2)),
        (
            "it has no rebalance time-out",
            ConsumerGroupHeartbeatRequest { rebalance_timeout_ms: -1, ..join("b") },
        ),
    ] {
        assert_eq!(send(&mut stage, request).error_code, ErrorCode::InvalidRequest, "{what}");
    }
    assert_eq!(send(&mut stage, unchanged("a", epoch)).member_epoch, epoch);
}

#[test]
fn a_transaction_is_told_of_an_unknown_group_from_version_6_on() {
    let mut stage = stage();
    for (version, expected) in [(5, ErrorCode::IllegalGeneration), (6, ErrorCode::GroupIdNotFound)] {
        let partitions = vec![OffsetCommitRequestPartition::default()];
        let request = OffsetCommitRequest {
            group_id: "g".into(),
            member_id: "a".into(),
            generation_id_or_member_epoch: 1,
            topics: vec![OffsetCommitRequestTopic {
                name: "t".into(),
                topic_id: Uuid([b't'; 16]),
                partitions,
            }],
            ..Default::default()
        };
        let producer = Producer { id: ProducerId(1), epoch: ProducerEpoch(0) };
        let answer = stage.ask(TxnOffsetCommit(producer, version, request));
        assert_eq!(answer.topics[0].partitions[0].error_code, expected, "version {version}");
    }
}

fn join_share_group(stage: &mut Stage, member_id: String, topics: &[&str]) -> ErrorCode {
    let context = ShareContext {
        client_id: "worker".to_owned(),
        client_host: "/10.0.0.1".to_owned(),
        heartbeat_interval_ms: 5000,
        session_timeout: Duration::from_secs(45),
        members_max: 10,
        image: stage.environment.image.clone(),
    };
    let request = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id,
        subscribed_topic_names: Some(topics.iter().map(|topic| (*topic).to_owned()).collect()),
        ..Default::default()
    };
    stage.ask(ShareHeartbeat(context, request)).error_code
}

#[test]
fn a_share_member_is_described_with_its_client_and_each_topic_once() {
    let mut stage = stage();
    assert_eq!(join_share_group(&mut stage, "a".into(), &["u", "t", "u"]), ErrorCode::None);
    let request = ShareGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let member = stage.ask(ShareGroupDescribe(request)).groups.remove(0).members.remove(0);
    assert_eq!(member.client_id, "worker");
    assert_eq!(member.client_host, "/10.0.0.1");
    assert_eq!(member.subscribed_topic_names, ["t", "u"]);
}

#[test]
fn the_id_of_a_share_member_is_at_most_as_long_as_a_string_in_its_record() {
    let mut stage = stage();
    assert_eq!(join_share_group(&mut stage, "a".repeat(32_767), &["t"]), ErrorCode::None);
    assert_eq!(join_share_group(&mut stage, "b".repeat(32_768), &["t"]), ErrorCode::InvalidRequest);
}
