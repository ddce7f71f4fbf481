//! Tests that the schema registry's internal topic is protected from changes, and that an older user topic with
//! the same name is not.

use super::*;
use highwater_core::coordinator::internal_topics::{SCHEMAS, SCHEMAS_TOPIC, SCHEMAS_TOPIC_ID};
use highwater_core::metadata::{FORMAT_SCHEMAS, is_closed};

/// Tries five changes to the topic and returns their error codes, in order: set `cleanup.policy`, delete
/// `unclean.leader.election.enable`, set `segment.ms`, add a partition, and delete the topic.
fn meddle(solo: &mut Solo) -> [ErrorCode; 5] {
    let cleanup = solo.alter(TOPIC, SCHEMAS_TOPIC, &[("cleanup.policy", 0, Some("delete"))]).0;
    let unclean = solo.alter(TOPIC, SCHEMAS_TOPIC, &[("unclean.leader.election.enable", 1, None)]).0;
    let segments = solo.alter(TOPIC, SCHEMAS_TOPIC, &[("segment.ms", 0, Some("60000"))]).0;
    let topics = vec![CreatePartitionsTopic { name: SCHEMAS_TOPIC.into(), count: 2, assignments: None }];
    let grown =
        solo.controller.plan_create_partitions(&CreatePartitionsRequest { topics, ..Default::default() });
    let request = DeleteTopicsRequest { topic_names: vec![SCHEMAS_TOPIC.into()], ..Default::default() };
    let deleted = solo.controller.plan_delete_topics(solo.context(), &request);
    [
        cleanup,
        unclean,
        segments,
        grown.response.results[0].error_code,
        deleted.response.responses[0].error_code,
    ]
}

#[test]
fn nobody_creates_changes_or_deletes_it() {
    use ErrorCode::{InvalidConfig, InvalidPartitions, InvalidRequest};
    let mut solo = Solo::new(&[]);
    assert_eq!(solo.create_one(topic(SCHEMAS_TOPIC, 1, 1)).error_code, InvalidRequest);
    let settings = SCHEMAS.settings(&solo.image().broker_config(NODE, &solo.fixed));
    let configs: Vec<_> = settings.configs.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let plan =
        solo.controller.plan_internal_topic(solo.context(), SCHEMAS_TOPIC, 1, 3, &configs, SCHEMAS_TOPIC_ID);
    assert_eq!(solo.commit(plan), Ok(()));
    assert!(solo.image().topic(SCHEMAS_TOPIC).unwrap().is_internal());
    assert_eq!(
        meddle(&mut solo),
        [InvalidConfig, InvalidConfig, ErrorCode::None, InvalidPartitions, InvalidRequest]
    );

    let by_id = DeleteTopicState { name: None, topic_id: Uuid(SCHEMAS_TOPIC_ID.0) };
    let request = DeleteTopicsRequest { topics: vec![by_id], ..Default::default() };
    assert_eq!(solo.controller.plan_delete_topics(solo.context(), &request).records, []);

    let partition =
        highwater_core::ids::TopicPartition { topic_id: SCHEMAS_TOPIC_ID, partition: PartitionIndex(0) };
    let mut state = solo.image().partition(partition).unwrap().clone();
    state.leader = None;
    state.leader_epoch.0 += 1;
    state.partition_epoch.0 += 1;
    solo.commit(Plan { records: vec![Record::PartitionChange { partition, state }], response: () });
    let unclean = ElectLeadersRequest { election_type: 1, topic_partitions: None, ..Default::default() };
    let plan = solo.controller.plan_elect_leaders(solo.context(), &unclean);
    let result = &plan.response.replica_election_results[0].partition_result[0];
    assert_eq!((plan.records.len(), result.error_code), (0, ErrorCode::PolicyViolation));

    let named = ElectLeadersRequestTopicPartitions { topic: SCHEMAS_TOPIC.into(), partitions: vec![0] };
    let unclean = ElectLeadersRequest { topic_partitions: Some(vec![named]), ..unclean };
    for (level, expected) in [(6, ErrorCode::PolicyViolation), (7, ErrorCode::None)] {
        solo.commit(Plan {
            records: vec![Record::Feature { name: FORMAT_FEATURE.into(), level }],
            response: (),
        });
        let plan = solo.controller.plan_elect_leaders(solo.context(), &unclean);
        assert_eq!(solo.commit(plan).replica_election_results[0].partition_result[0].error_code, expected);
    }
    assert_eq!(solo.image().partition(partition).unwrap().leader_epoch, LeaderEpoch(1 << 24));
}

#[test]
fn a_users_topic_of_that_name_stays_the_users() {
    let mut solo = Solo::new(&[]);
    let level =
        |level| Plan { records: vec![Record::Feature { name: FORMAT_FEATURE.into(), level }], response: () };
    solo.commit(level(FORMAT_SCHEMAS - 1));
    assert_eq!(solo.create_one(topic(SCHEMAS_TOPIC, 1, 1)).error_code, ErrorCode::None);
    solo.commit(level(FORMAT_SCHEMAS));
    let own = solo.image().topic(SCHEMAS_TOPIC).unwrap();
    assert!(!own.is_internal() && !is_closed(&own.name, own.id));
    assert_eq!(solo.create_one(topic(SCHEMAS_TOPIC, 1, 1)).error_code, ErrorCode::TopicAlreadyExists);
    assert_eq!(meddle(&mut solo), [ErrorCode::None; 5]);
}
