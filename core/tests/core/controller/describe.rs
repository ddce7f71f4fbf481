//! Tests the responses that are built from a committed metadata image, such as Metadata and DescribeCluster.

use super::*;

#[test]
fn metadata_reports_existing_topics_and_topics_to_auto_create() {
    let mut harness = ControllerHarness::new(&[]);
    harness.create_one(topic("b", 1, 1));
    harness.create_one(topic("a", 2, 1));
    let by_name = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let by_id = |id: u8| MetadataRequestTopic { name: None, topic_id: Uuid([id; 16]) };
    let request_metadata =
        |harness: &ControllerHarness, topics: Option<Vec<MetadataRequestTopic>>, version| {
            let request = MetadataRequest { topics, ..Default::default() };
            describe_metadata(harness.image(), harness.describe_context("PLAINTEXT"), &request, version)
        };
    let names = |response: &MetadataResponse| -> Vec<_> {
        response
            .topics
            .iter()
            .map(|topic| (topic.name.clone().unwrap_or_default(), topic.error_code))
            .collect()
    };
    let all = request_metadata(&harness, None, 13).response;
    assert_eq!(names(&all), [("a".into(), ErrorCode::None), ("b".into(), ErrorCode::None)]);
    assert_eq!((all.controller_id, all.cluster_id.as_deref()), (1, Some("cluster")));
    assert_eq!((all.brokers[0].host.as_str(), all.brokers[0].port), ("b1", 9092));
    assert_eq!(
        names(&request_metadata(&harness, Some(Vec::new()), 0).response).len(),
        2,
        "version 0 has no null"
    );
    assert_eq!(names(&request_metadata(&harness, Some(Vec::new()), 1).response), []);
    let selected = request_metadata(
        &harness,
        Some(vec![by_name("a"), by_name("no"), by_name("no/good"), by_id(1), by_id(7)]),
        12,
    );
    assert_eq!(
        names(&selected.response),
        [
            ("a".into(), ErrorCode::None),
            ("no".into(), ErrorCode::UnknownTopicOrPartition),
            ("no/good".into(), ErrorCode::InvalidTopicException),
            ("b".into(), ErrorCode::None),
            (String::new(), ErrorCode::UnknownTopicId)
        ]
    );
    assert_eq!(selected.auto_create, ["no"]);
    let twice =
        request_metadata(&harness, Some(vec![by_id(1), by_name("b"), by_id(1), by_name("b")]), 12).response;
    assert_eq!(twice.topics.len(), 2, "duplicate entries appear once");
    let too_old = request_metadata(&harness, Some(vec![by_id(1)]), 11).response;
    assert_eq!(too_old.topics[0].error_code, ErrorCode::InvalidRequest);
    // While the controller is unknown, the responding broker names itself as the controller.
    let all_topics = MetadataRequest { topics: None, ..Default::default() };
    let context = DescribeContext { controller: None, ..harness.describe_context("PLAINTEXT") };
    assert_eq!(describe_metadata(harness.image(), context, &all_topics, 13).response.controller_id, 1);
    // Each listener has its own addresses. Through an unknown listener, no broker or leader is reported.
    let request = MetadataRequest { topics: None, ..Default::default() };
    let out = describe_metadata(harness.image(), harness.describe_context("out"), &request, 13).response;
    assert_eq!(out.brokers[0].host, "out1");
    let nowhere =
        describe_metadata(harness.image(), harness.describe_context("NOWHERE"), &request, 13).response;
    assert_eq!((nowhere.brokers.len(), nowhere.topics[0].partitions[0].leader_id), (0, -1));
    assert_eq!(nowhere.topics[0].partitions[0].error_code, ErrorCode::ListenerNotFound);
    harness.static_config.insert("auto.create.topics.enable".into(), "false".into());
    assert!(request_metadata(&harness, Some(vec![by_name("no")]), 12).auto_create.is_empty());
}

#[test]
fn topic_partitions_are_paginated() {
    let mut harness = ControllerHarness::new(&[]);
    for (name, partitions) in [("a", 3), ("b", 1), ("c", 4)] {
        harness.create_one(topic(name, partitions, 1));
    }
    let mut cursor = None;
    let mut seen = Vec::new();
    for _ in 0..10 {
        let request =
            DescribeTopicPartitionsRequest { topics: Vec::new(), response_partition_limit: 2, cursor };
        let page = describe_partitions_page(harness.image(), harness.describe_context("PLAINTEXT"), &request);
        let count: usize = page.topics.iter().map(|topic| topic.partitions.len()).sum();
        assert!(count <= 2);
        for topic in &page.topics {
            let name = topic.name.clone().expect("the topic has a name");
            seen.extend(
                topic.partitions.iter().map(|partition| format!("{name}{}", partition.partition_index)),
            );
        }
        cursor = page.next_cursor;
        if cursor.is_none() {
            break;
        }
    }
    assert_eq!(seen, ["a0", "a1", "a2", "b0", "c0", "c1", "c2", "c3"]);
    for (topic_name, partition_index) in [("b", 0), ("c", -1)] {
        let topics = vec![DescribeTopicPartitionsRequestTopicRequest { name: "c".into() }];
        let cursor = Some(Cursor { topic_name: topic_name.into(), partition_index });
        let request = DescribeTopicPartitionsRequest { topics, cursor, response_partition_limit: 2 };
        let page = describe_partitions_page(harness.image(), harness.describe_context("PLAINTEXT"), &request);
        assert_eq!(
            page.topics[0].error_code,
            ErrorCode::InvalidRequest,
            "no response can have returned this cursor"
        );
    }
    let names =
        ["c", "nope", "a"].map(|name| DescribeTopicPartitionsRequestTopicRequest { name: name.into() });
    let request = DescribeTopicPartitionsRequest { topics: names.into(), ..Default::default() };
    let page = describe_partitions_page(harness.image(), harness.describe_context("PLAINTEXT"), &request);
    let results: Vec<_> = page.topics.iter().map(|topic| (topic.name.as_deref(), topic.error_code)).collect();
    assert_eq!(
        results,
        [
            (Some("a"), ErrorCode::None),
            (Some("c"), ErrorCode::None),
            (Some("nope"), ErrorCode::UnknownTopicOrPartition)
        ]
    );
}

#[test]
fn clusters_and_resources_are_described() {
    let mut harness = ControllerHarness::new(&[]);
    harness.create_one(topic("t", 1, 1));
    let request = DescribeClusterRequest { endpoint_type: 1, ..Default::default() };
    let cluster = describe_cluster(harness.image(), harness.describe_context("PLAINTEXT"), &request);
    assert_eq!(
        (cluster.cluster_id.as_str(), cluster.controller_id, cluster.brokers.len()),
        ("cluster", 1, 1)
    );
    assert_eq!(cluster.cluster_authorized_operations, i32::MIN);
    for (endpoint_type, expected_error) in
        [(2, ErrorCode::MismatchedEndpointType), (3, ErrorCode::UnsupportedEndpointType)]
    {
        let request = DescribeClusterRequest { endpoint_type, ..Default::default() };
        let cluster = describe_cluster(harness.image(), harness.describe_context("PLAINTEXT"), &request);
        assert_eq!((cluster.error_code, cluster.brokers.len()), (expected_error, 0));
    }
    let list = |types: &[i8], version| {
        let request = ListConfigResourcesRequest { resource_types: types.to_vec() };
        let response = list_config_resources(harness.image(), &request, version);
        (
            response.error_code,
            response.config_resources.into_iter().map(|r| (r.resource_type, r.resource_name)).collect(),
        )
    };
    let ok_with = |ok_with: &[(i8, &str)]| -> (ErrorCode, Vec<(i8, String)>) {
        (ErrorCode::None, ok_with.iter().map(|(kind, name)| (*kind, (*name).to_owned())).collect())
    };
    assert_eq!(list(&[], 1), ok_with(&[(TOPIC, "t"), (BROKER, "1"), (8, "1")]));
    assert_eq!(list(&[BROKER], 1), ok_with(&[(BROKER, "1")]));
    assert_eq!(list(&[], 0), ok_with(&[]));
    assert_eq!(list(&[1], 1), (ErrorCode::UnsupportedVersion, Vec::new()));
}
