//! Tests that the schema registry's internal topic is protected from changes, and that an older user topic with
//! the same name is not.

use super::*;
use highwater_core::coordinator::internal_topics::{SCHEMAS, SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID};
use highwater_core::metadata::{FORMAT_SCHEMAS, is_read_only};

/// Tries five changes to the topic named `SCHEMAS_TOPIC` and returns their error codes, in order: set
/// `cleanup.policy`, delete `unclean.leader.election.enable`, set `segment.ms`, add a partition, and delete the
/// topic. The last two are not committed.
fn try_changes(harness: &mut ControllerHarness) -> [ErrorCode; 5] {
    let cleanup = harness.alter(TOPIC, SCHEMAS_TOPIC, &[("cleanup.policy", 0, Some("delete"))]).0;
    let unclean = harness.alter(TOPIC, SCHEMAS_TOPIC, &[("unclean.leader.election.enable", 1, None)]).0;
    let segments = harness.alter(TOPIC, SCHEMAS_TOPIC, &[("segment.ms", 0, Some("60000"))]).0;
    let topics = vec![CreatePartitionsTopic { name: SCHEMAS_TOPIC.into(), count: 2, assignments: None }];
    let grown =
        harness.controller.plan_create_partitions(&CreatePartitionsRequest { topics, ..Default::default() });
    let request = DeleteTopicsRequest { topic_names: vec![SCHEMAS_TOPIC.into()], ..Default::default() };
    let deleted = harness.controller.plan_delete_topics(harness.context(), &request);
    [
        cleanup,
        unclean,
        segments,
        grown.response.results[0].error_code,
        deleted.response.responses[0].error_code,
    ]
}

#[test]
fn clients_cannot_create_change_or_delete_the_schemas_topic() {
    use ErrorCode::{InvalidConfig, InvalidPartitions, InvalidRequest};
    let mut harness = ControllerHarness::new(&[]);
    assert_eq!(harness.create_one(topic(SCHEMAS_TOPIC, 1, 1)).error_code, InvalidRequest);
    let settings = SCHEMAS.settings(&harness.image().broker_config(NODE, &harness.static_config));
    let configs: Vec<_> = settings.configs.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let plan = harness.controller.plan_internal_topic(
        harness.context(),
        SCHEMAS_TOPIC,
        1,
        3,
        &configs,
        SCHEMAS_TOPIC_ID,
    );
    assert_eq!(harness.commit(plan), Ok(()));
    assert!(harness.image().topic(SCHEMAS_TOPIC).unwrap().is_internal());
    assert_eq!(
        try_changes(&mut harness),
        [InvalidConfig, InvalidConfig, ErrorCode::None, InvalidPartitions, InvalidRequest]
    );

    let by_id = DeleteTopicState { name: None, topic_id: Uuid(SCHEMAS_TOPIC_ID.0) };
    let request = DeleteTopicsRequest { topics: vec![by_id], ..Default::default() };
    assert_eq!(harness.controller.plan_delete_topics(harness.context(), &request).records, []);

    let partition =
        highwater_core::ids::TopicPartition { topic_id: SCHEMAS_TOPIC_ID, partition: PartitionIndex(0) };
    let mut state = harness.image().partition(partition).unwrap().clone();
    state.leader = None;
    state.leader_epoch.0 += 1;
    state.partition_epoch.0 += 1;
    harness.commit(Plan { records: vec![Record::PartitionChange { partition, state }], response: () });
    let unclean = ElectLeadersRequest { election_type: 1, topic_partitions: None, ..Default::default() };
    let plan = harness.controller.plan_elect_leaders(harness.context(), &unclean);
    let result = &plan.response.replica_election_results[0].partition_result[0];
    assert_eq!((plan.records.len(), result.error_code), (0, ErrorCode::PolicyViolation));

    let named = ElectLeadersRequestTopicPartitions { topic: SCHEMAS_TOPIC.into(), partitions: vec![0] };
    let unclean = ElectLeadersRequest { topic_partitions: Some(vec![named]), ..unclean };
    for (level, expected) in [(6, ErrorCode::PolicyViolation), (7, ErrorCode::None)] {
        harness.commit(Plan {
            records: vec![Record::Feature { name: FORMAT_FEATURE.into(), level }],
            response: (),
        });
        let plan = harness.controller.plan_elect_leaders(harness.context(), &unclean);
        assert_eq!(harness.commit(plan).replica_election_results[0].partition_result[0].error_code, expected);
    }
    assert_eq!(harness.image().partition(partition).unwrap().leader_epoch, LeaderEpoch(1 << 24));
}

#[test]
fn an_older_user_topic_with_the_same_name_is_not_protected() {
    let mut harness = ControllerHarness::new(&[]);
    let level =
        |level| Plan { records: vec![Record::Feature { name: FORMAT_FEATURE.into(), level }], response: () };
    harness.commit(level(FORMAT_SCHEMAS - 1));
    assert_eq!(harness.create_one(topic(SCHEMAS_TOPIC, 1, 1)).error_code, ErrorCode::None);
    harness.commit(level(FORMAT_SCHEMAS));
    let user_topic = harness.image().topic(SCHEMAS_TOPIC).unwrap();
    assert!(!user_topic.is_internal() && !is_read_only(&user_topic.name, user_topic.id));
    assert_eq!(harness.create_one(topic(SCHEMAS_TOPIC, 1, 1)).error_code, ErrorCode::TopicAlreadyExists);
    assert_eq!(try_changes(&mut harness), [ErrorCode::None; 5]);
}
