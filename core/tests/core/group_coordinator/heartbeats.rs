//! Tests of heartbeat and offset commit requests in forms that the simulators' group members never send.

use super::assigned::AssignedGroupFixture;
use highwater_core::config::AssignedGroupConfig;
use highwater_core::coordinator::ProducerIdAndEpoch;
use highwater_core::coordinator::group::assigned::{ConsumerHeartbeatReply, HeartbeatContext};
use highwater_core::coordinator::group::requests::*;
use highwater_core::coordinator::group::share::ShareContext;
use highwater_core::ids::{ProducerEpoch, ProducerId};
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Uuid};
use std::time::Duration;

fn fixture() -> AssignedGroupFixture {
    AssignedGroupFixture::new("t:2", AssignedGroupConfig::for_consumer_group)
}

fn join_request(member: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 10_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..minimal_heartbeat(member, 0)
    }
}

/// Builds a heartbeat that omits all unchanged fields, as the Java client and librdkafka do.
fn minimal_heartbeat(member: &str, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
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

fn send(
    fixture: &mut AssignedGroupFixture,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    // Provide a generated id for a member that sends none, as in version 0.
    let context = HeartbeatContext { member_uuid: Some(Uuid([7; 16])), ..fixture.context() };
    match fixture.call(ConsumerHeartbeat(context, request)) {
        ConsumerHeartbeatReply::Response(response) => response,
        ConsumerHeartbeatReply::MatchPattern(_) => panic!("no member has a pattern"),
    }
}

#[test]
fn a_member_that_omits_its_partitions_receives_the_assignment_when_it_changes() {
    let mut fixture = fixture();
    let epoch = send(&mut fixture, join_request("a")).member_epoch;
    assert_eq!(send(&mut fixture, minimal_heartbeat("a", epoch)).assignment, None);
    send(&mut fixture, join_request("b"));
    let assignment = send(&mut fixture, minimal_heartbeat("a", epoch))
        .assignment
        .expect("the member must revoke one partition");
    assert_eq!(assignment.topic_partitions[0].partitions.len(), 1);
}

#[test]
fn a_malformed_heartbeat_is_rejected_and_adds_no_member() {
    let mut fixture = fixture();
    let epoch = send(&mut fixture, join_request("a")).member_epoch;
    for (case, request) in [
        ("only a joining member may omit its id", minimal_heartbeat("", epoch)),
        ("the member epoch is invalid", minimal_heartbeat("a", -3)),
        ("only a static member may leave temporarily", minimal_heartbeat("a", -2)),
        (
            "a joining member needs a rebalance timeout",
            ConsumerGroupHeartbeatRequest { rebalance_timeout_ms: -1, ..join_request("b") },
        ),
    ] {
        assert_eq!(send(&mut fixture, request).error_code, ErrorCode::InvalidRequest, "{case}");
    }
    assert_eq!(send(&mut fixture, minimal_heartbeat("a", epoch)).member_epoch, epoch);
}

#[test]
fn txn_offset_commit_reports_an_unknown_group_since_version_6() {
    let mut fixture = fixture();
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
        let producer = ProducerIdAndEpoch { id: ProducerId(1), epoch: ProducerEpoch(0) };
        let response = fixture.call(TxnOffsetCommit(producer, version, request));
        assert_eq!(response.topics[0].partitions[0].error_code, expected, "version {version}");
    }
}

fn join_share_group(fixture: &mut AssignedGroupFixture, member_id: String, topics: &[&str]) -> ErrorCode {
    let context = ShareContext {
        client_id: "worker".to_owned(),
        client_host: "/10.0.0.1".to_owned(),
        heartbeat_interval_ms: 5000,
        session_timeout: Duration::from_secs(45),
        members_max: 10,
        image: fixture.environment.image.clone(),
    };
    let request = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id,
        subscribed_topic_names: Some(topics.iter().map(|topic| (*topic).to_owned()).collect()),
        ..Default::default()
    };
    fixture.call(ShareHeartbeat(context, request)).error_code
}

#[test]
fn a_share_member_is_described_with_its_client_and_each_topic_once() {
    let mut fixture = fixture();
    assert_eq!(join_share_group(&mut fixture, "a".into(), &["u", "t", "u"]), ErrorCode::None);
    let request = ShareGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let member = fixture.call(ShareGroupDescribe(request)).groups.remove(0).members.remove(0);
    assert_eq!(member.client_id, "worker");
    assert_eq!(member.client_host, "/10.0.0.1");
    assert_eq!(member.subscribed_topic_names, ["t", "u"]);
}

#[test]
fn a_share_member_id_must_fit_the_string_field_of_its_record() {
    let mut fixture = fixture();
    assert_eq!(join_share_group(&mut fixture, "a".repeat(32_767), &["t"]), ErrorCode::None);
    assert_eq!(join_share_group(&mut fixture, "b".repeat(32_768), &["t"]), ErrorCode::InvalidRequest);
}
