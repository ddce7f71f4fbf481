//! Tests of how the controller creates topics, deletes topics and adds partitions.

use super::*;

#[test]
fn a_topic_is_created_with_the_requested_partitions_and_configs() {
    let mut harness = ControllerHarness::new(&[("num.partitions", "3")]);
    let created = harness.create_one(with_config(topic("t", 7, 1), "retention.ms", Some("5")));
    assert_eq!(
        (created.error_code, created.num_partitions, created.replication_factor),
        (ErrorCode::None, 7, 1)
    );
    let configs = created.configs.expect("version 5 and later");
    let retention =
        configs.iter().find(|config| config.name == "retention.ms").expect("the response lists retention.ms");
    assert_eq!((retention.value.as_deref(), retention.config_source), (Some("5"), 1));
    assert!(configs.iter().any(|config| config.name == "max.message.bytes" && config.config_source == 5));
    let stored = harness.image().topic("t").expect("the topic exists");
    assert_eq!((stored.id, stored.partition_count()), (TopicId([1; 16]), 7));
    assert!(stored.partitions.values().all(|state| state.leader == Some(NODE) && state.isr == [NODE]));
    assert_eq!(harness.create_one(topic("defaults", -1, -1)).num_partitions, 3);
    let manually_assigned = harness.create_one(assigned("by-hand", &[(1, &[1]), (0, &[1])]));
    assert_eq!((manually_assigned.error_code, manually_assigned.num_partitions), (ErrorCode::None, 2));
}

#[test]
fn invalid_topics_are_rejected_individually() {
    let mut harness = ControllerHarness::new(&[]);
    harness.create_one(topic("old", 1, 1));
    harness.create_one(topic("with.dot", 1, 1));
    let cases = [
        (topic("old", 1, 1), ErrorCode::TopicAlreadyExists, "A topic named 'old' already exists."),
        (topic("..", 1, 1), ErrorCode::InvalidTopicException, "The topic name is invalid: it cannot be '..'"),
        (
            topic("with_dot", 1, 1),
            ErrorCode::InvalidTopicException,
            "A topic 'with_dot' cannot exist beside with.dot: metrics show '.' and '_' alike.",
        ),
        (
            topic("__cluster_metadata", 1, 1),
            ErrorCode::InvalidRequest,
            "The name __cluster_metadata is reserved for the metadata of the cluster.",
        ),
        (
            topic("t", 0, 1),
            ErrorCode::InvalidPartitions,
            "The number of partitions must be 1 or more, or -1 for the broker's default.",
        ),
        (
            topic("t", i32::MAX, 1),
            ErrorCode::InvalidPartitions,
            "A request may create at most 100000 partitions.",
        ),
        (
            topic("t", 1, 0),
            ErrorCode::InvalidReplicationFactor,
            "The replication factor must be 1 or more, or -1 for the broker's default.",
        ),
        (
            topic("t", 1, 2),
            ErrorCode::InvalidReplicationFactor,
            "A replication factor of 2 is not possible: it needs 2 brokers, and the cluster has 1.",
        ),
        (
            CreatableTopic { num_partitions: 2, ..assigned("t", &[(0, &[1])]) },
            ErrorCode::InvalidRequest,
            "A topic with assigned replicas gets its number of partitions from them: send -1.",
        ),
        (
            assigned("t", &[(0, &[1]), (2, &[1])]),
            ErrorCode::InvalidReplicaAssignment,
            "Partitions with assigned replicas must be numbered from 0 without gaps.",
        ),
        (
            assigned("t", &[(0, &[1]), (0, &[1])]),
            ErrorCode::InvalidReplicaAssignment,
            "Partition 0 has more than one list of replicas.",
        ),
        (
            assigned("t", &[(0, &[9])]),
            ErrorCode::InvalidReplicaAssignment,
            "A replica is assigned to broker 9, which this cluster does not have.",
        ),
        (
            assigned("t", &[(0, &[1, 1])]),
            ErrorCode::InvalidReplicaAssignment,
            "Two replicas of one partition are assigned to broker 1.",
        ),
        (
            assigned("t", &[(0, &[])]),
            ErrorCode::InvalidReplicaAssignment,
            "A partition needs at least one replica.",
        ),
        (
            with_config(topic("t", 1, 1), "no.such.setting", Some("1")),
            ErrorCode::InvalidConfig,
            "Unknown topic config name: no.such.setting",
        ),
        (
            with_config(topic("t", 1, 1), "retention.ms", Some("soon")),
            ErrorCode::InvalidConfig,
            "retention.ms=soon is not valid: it takes a whole number",
        ),
        (
            with_config(topic("t", 1, 1), "retention.ms", None),
            ErrorCode::InvalidConfig,
            "These settings have no value: retention.ms",
        ),
    ];
    let offset = harness.image().offset();
    for (topic, code, message) in cases {
        let result = harness.create_one(topic.clone());
        assert_eq!((result.error_code, result.error_message.as_deref()), (code, Some(message)), "{topic:?}");
    }
    assert_eq!(harness.image().offset(), offset, "nothing was written");
    // An invalid topic does not affect the valid ones, and a duplicate name gets a single error result.
    let topics = vec![topic("bad", 0, 1), topic("good", 1, 1), topic("twice", 1, 1), topic("twice", 1, 1)];
    let results = harness.create(CreateTopicsRequest { topics, ..Default::default() });
    let codes: Vec<_> = results.iter().map(|result| (result.name.as_str(), result.error_code)).collect();
    assert_eq!(
        codes,
        [
            ("bad", ErrorCode::InvalidPartitions),
            ("good", ErrorCode::None),
            ("twice", ErrorCode::InvalidRequest)
        ]
    );
    let colliding = vec![topic("x.y", 1, 1), topic("x_y", 1, 1)];
    let results = harness.create(CreateTopicsRequest { topics: colliding, ..Default::default() });
    assert_eq!(results[1].error_code, ErrorCode::InvalidTopicException);
}

#[test]
fn validate_only_changes_nothing() {
    let mut harness = ControllerHarness::new(&[]);
    let request =
        CreateTopicsRequest { topics: vec![topic("t", 3, 1)], validate_only: true, ..Default::default() };
    let result = harness.create(request).remove(0);
    assert_eq!((result.error_code, result.topic_id), (ErrorCode::None, Uuid::ZERO));
    assert!(harness.image().topic("t").is_none());
    harness.create_one(topic("t", 1, 1));
    let increase = CreatePartitionsTopic { name: "t".into(), count: 5, assignments: None };
    let request =
        CreatePartitionsRequest { topics: vec![increase], validate_only: true, ..Default::default() };
    assert!(harness.controller.plan_create_partitions(&request).records.is_empty());
}

#[test]
fn topics_are_deleted_by_name_and_id() {
    let mut harness = ControllerHarness::new(&[]);
    let delete = |harness: &mut ControllerHarness, topics: Vec<DeleteTopicState>, names: &[&str]| {
        let topic_names = names.iter().map(|name| (*name).to_owned()).collect();
        let request = DeleteTopicsRequest { topics, topic_names, ..Default::default() };
        let plan = harness.controller.plan_delete_topics(harness.context(), &request);
        let results = harness.commit(plan).responses;
        results.into_iter().map(|result| (result.name, result.error_code)).collect::<Vec<_>>()
    };
    let state = |name: Option<&str>, id: u8| DeleteTopicState {
        name: name.map(Into::into),
        topic_id: Uuid([id; 16]),
    };
    harness.create_one(with_config(topic("a", 1, 1), "retention.ms", Some("5")));
    harness.create_one(topic("b", 1, 1));
    let name = |name: &str| Some(name.to_owned());
    assert_eq!(
        delete(&mut harness, Vec::new(), &["a", "nope"]),
        [(name("a"), ErrorCode::None), (name("nope"), ErrorCode::UnknownTopicOrPartition)]
    );
    assert_eq!(
        delete(&mut harness, vec![state(None, 2), state(None, 1), state(None, 0), state(Some("b"), 2)], &[]),
        [
            (name("b"), ErrorCode::None),
            (None, ErrorCode::UnknownTopicId),
            (None, ErrorCode::InvalidRequest),
            (name("b"), ErrorCode::InvalidRequest)
        ]
    );
    assert_eq!(harness.image().topic_count(), 0);
    // A topic that is recreated under the same name inherits no configs from the deleted topic.
    harness.create_one(topic("a", 1, 1));
    assert_eq!(harness.setting(TOPIC, "a", "retention.ms").1, 5);
    harness.static_config.insert("delete.topic.enable".into(), "false".into());
    assert_eq!(delete(&mut harness, Vec::new(), &["a"]), [(name("a"), ErrorCode::TopicDeletionDisabled)]);
}

/// As in Kafka, a topic that a DeleteTopics request lists twice is not deleted: a duplicate suggests a mistake,
/// and a deletion cannot be undone. The request's other topics are still deleted.
#[test]
fn a_topic_named_twice_in_a_request_is_not_deleted() {
    let mut harness = ControllerHarness::new(&[]);
    let by_name = |name: &str| DeleteTopicState { name: Some(name.into()), topic_id: Uuid::ZERO };
    let by_id = |id: u8| DeleteTopicState { name: None, topic_id: Uuid([id; 16]) };
    for name in ["a", "b"] {
        harness.create_one(topic(name, 1, 1));
    }
    for (topics, expected_message, expected_name) in [
        (vec![by_name("a"), by_name("a")], "The request names this topic more than once.", Some("a")),
        (
            vec![by_name("nope"), by_name("nope")],
            "The request names this topic more than once.",
            Some("nope"),
        ),
        (vec![by_id(1), by_id(1), by_id(1)], "The request names this topic id more than once.", None),
        (vec![by_id(9), by_id(9)], "The request names this topic id more than once.", None),
        (vec![by_name("a"), by_id(1)], "The request names this topic by its id as well.", Some("a")),
        (vec![by_id(1), by_name("a")], "The request names this topic by its id as well.", Some("a")),
    ] {
        let request = DeleteTopicsRequest { topics, ..Default::default() };
        let plan = harness.controller.plan_delete_topics(harness.context(), &request);
        let responses = harness.commit(plan).responses;
        let results: Vec<_> =
            responses.iter().map(|r| (r.name.as_deref(), r.error_code, r.error_message.as_deref())).collect();
        assert_eq!(results, [(expected_name, ErrorCode::InvalidRequest, Some(expected_message))]);
        assert_eq!(harness.image().topic_count(), 2);
    }
    let topics = vec![by_name("a"), by_id(1), by_name("a")];
    let request = DeleteTopicsRequest { topics, ..Default::default() };
    let plan = harness.controller.plan_delete_topics(harness.context(), &request);
    assert_eq!((plan.records.len(), plan.response.responses.len()), (0, 2), "each has an answer");
    let topics = vec![by_name("a"), by_name("b"), by_name("a")];
    let request = DeleteTopicsRequest { topics, ..Default::default() };
    let plan = harness.controller.plan_delete_topics(harness.context(), &request);
    harness.commit(plan);
    assert!(
        harness.image().topic("a").is_some() && harness.image().topic("b").is_none(),
        "the others are deleted"
    );
}

#[test]
fn partition_count_can_only_increase() {
    let mut harness = ControllerHarness::new(&[]);
    harness.create_one(topic("t", 3, 1));
    let mut grow = |name: &str, count, assignments: Option<&[i32]>| {
        let assignments = assignments.map(|brokers| {
            brokers.iter().map(|id| CreatePartitionsAssignment { broker_ids: vec![*id] }).collect()
        });
        let topics = vec![CreatePartitionsTopic { name: name.into(), count, assignments }];
        let plan = harness
            .controller
            .plan_create_partitions(&CreatePartitionsRequest { topics, ..Default::default() });
        let result = harness.commit(plan).results.remove(0);
        (result.error_code, result.error_message)
    };
    let rejection = |code, message: &str| (code, Some(message.to_owned()));
    assert_eq!(
        grow("t", 3, None),
        rejection(ErrorCode::InvalidPartitions, "The topic has this number of partitions already: 3.")
    );
    assert_eq!(
        grow("t", 2, None),
        rejection(ErrorCode::InvalidPartitions, "Topics only gain partitions: t has 3, and 2 is lower.")
    );
    assert_eq!(grow("nope", 2, None).0, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(
        grow("t", 5, Some(&[1])),
        rejection(
            ErrorCode::InvalidReplicaAssignment,
            "The request adds 2 partitions and has replicas for 1."
        )
    );
    assert_eq!(grow("t", 5, Some(&[1, 1])), (ErrorCode::None, None));
    assert_eq!(grow("t", 9, None), (ErrorCode::None, None));
    assert_eq!(harness.image().topic("t").map(|topic| topic.partition_count()), Some(9));
}

#[test]
fn replication_factor_of_internal_topics_is_capped_at_the_broker_count() {
    let mut harness = ControllerHarness::new(&[]);
    let plan = |harness: &ControllerHarness| {
        let configs = [("cleanup.policy", "compact"), ("compression.type", "producer")];
        let id = TopicId([9; 16]);
        harness.controller.plan_internal_topic(harness.context(), "__consumer_offsets", 50, 3, &configs, id)
    };
    let first = plan(&harness);
    assert_eq!(harness.commit(first), Ok(()));
    let second = plan(&harness);
    assert_eq!((second.records.len(), second.response), (0, Ok(())));
    let request = MetadataRequest { topics: None, ..Default::default() };
    let response =
        describe_metadata(harness.image(), harness.describe_context("PLAINTEXT"), &request, 13).response;
    assert!(response.topics[0].is_internal);
    assert_eq!(
        (response.topics[0].partitions.len(), response.topics[0].partitions[0].replica_nodes.len()),
        (50, 1)
    );
}
