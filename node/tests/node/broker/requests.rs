//! Responses to administrative requests, as observed on Apache Kafka 4.3.1.

use super::client::Client;
use super::harness::Serve;
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Uuid};

async fn delete_records(client: &Client, topic: &str, partition: i32, before: i64) -> (ErrorCode, i64) {
    let partitions = vec![DeleteRecordsPartition { partition_index: partition, offset: before }];
    let topics = vec![DeleteRecordsTopic { name: topic.to_owned(), partitions }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 10_000 };
    let mut response = client.connection.send(&request).await.unwrap();
    let result = response.topics.remove(0).partitions.remove(0);
    (result.error_code, result.low_watermark)
}

#[tokio::test]
async fn delete_records_validates_the_offset_and_topic() {
    let broker = Serve::ephemeral().set("offsets.topic.num.partitions=1").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    client.create_topic("latest", 1, &[("cleanup.policy", "compact")]).await;
    client.append("words", 0, &[b"one", b"two", b"three"]).await.unwrap();
    client.join("readers").await;

    let cases = [
        ("words", 0, 2, (ErrorCode::None, 2)),
        ("words", 0, 1, (ErrorCode::None, 2)),
        ("words", 0, -1, (ErrorCode::None, 3)),
        ("words", 0, 4, (ErrorCode::OffsetOutOfRange, -1)),
        ("words", 0, -2, (ErrorCode::OffsetOutOfRange, -1)),
        ("words", 1, 0, (ErrorCode::UnknownTopicOrPartition, -1)),
        ("nowhere", 0, 0, (ErrorCode::UnknownTopicOrPartition, -1)),
        ("latest", 0, 0, (ErrorCode::PolicyViolation, -1)),
        ("__consumer_offsets", 0, 1, (ErrorCode::InvalidTopicException, -1)),
    ];
    for (topic, partition, before, expected) in cases {
        assert_eq!(delete_records(&client, topic, partition, before).await, expected, "{topic} {before}");
    }
    broker.stop_cleanly();
}

#[tokio::test]
async fn transaction_requests_get_fatal_errors_if_the_feature_is_disabled() {
    let broker = Serve::ephemeral().start();
    broker.command("cluster features downgrade transaction.version=0");
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    let (id, group) = ("tx".to_owned(), "readers".to_owned());
    let unmapped = ErrorCode::InvalidProducerIdMapping;

    let init = InitProducerIdRequest { transactional_id: Some(id.clone()), ..Default::default() };
    let response = client.connection.send(&init).await.unwrap();
    assert_eq!(response.error_code, ErrorCode::UnsupportedVersion);
    assert_eq!((response.producer_id, response.producer_epoch), (-1, -1));

    for verify_only in [false, true] {
        let topics = vec![AddPartitionsToTxnTopic { name: "words".to_owned(), partitions: vec![0] }];
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: id.clone(),
            verify_only,
            topics,
            ..Default::default()
        };
        let add = AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() };
        let response = client.connection.send(&add).await.unwrap();
        assert_eq!(response.error_code, ErrorCode::None);
        let partition = &response.results_by_transaction[0].topic_results[0].results_by_partition[0];
        assert_eq!(partition.partition_error_code, unmapped);
    }

    let offsets = AddOffsetsToTxnRequest {
        transactional_id: id.clone(),
        group_id: group.clone(),
        ..Default::default()
    };
    assert_eq!(client.connection.send(&offsets).await.unwrap().error_code, unmapped);

    let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset: 1, ..Default::default() }];
    let topics =
        vec![TxnOffsetCommitRequestTopic { name: "words".to_owned(), partitions, ..Default::default() }];
    let commit = TxnOffsetCommitRequest {
        transactional_id: id.clone(),
        group_id: group,
        topics,
        ..Default::default()
    };
    let response = client.send_in(&commit, 5).await.unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, unmapped);

    let end = EndTxnRequest { transactional_id: id, committed: true, ..Default::default() };
    let response = client.connection.send(&end).await.unwrap();
    assert_eq!((response.error_code, response.producer_id, response.producer_epoch), (unmapped, -1, -1));
    broker.stop_cleanly();
}

#[tokio::test]
async fn invalid_group_requests_are_rejected_before_the_coordinator_lookup() {
    // No coordinator exists yet, so these errors must come from validation before the coordinator lookup.
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    let join = JoinGroupRequest { session_timeout_ms: 10_000, ..Default::default() };
    assert_eq!(client.connection.send(&join).await.unwrap().error_code, ErrorCode::InvalidGroupId);
    let sync = SyncGroupRequest::default();
    assert_eq!(client.connection.send(&sync).await.unwrap().error_code, ErrorCode::InvalidGroupId);
    let heartbeat = HeartbeatRequest::default();
    assert_eq!(client.connection.send(&heartbeat).await.unwrap().error_code, ErrorCode::InvalidGroupId);
    let leave = LeaveGroupRequest::default();
    assert_eq!(client.connection.send(&leave).await.unwrap().error_code, ErrorCode::InvalidGroupId);

    let join =
        JoinGroupRequest { group_id: "readers".to_owned(), session_timeout_ms: 1, ..Default::default() };
    let response = client.connection.send(&join).await.unwrap();
    assert_eq!(response.error_code, ErrorCode::InvalidSessionTimeout);

    let named = HeartbeatRequest { group_id: "readers".to_owned(), ..Default::default() };
    assert_eq!(client.connection.send(&named).await.unwrap().error_code, ErrorCode::CoordinatorNotAvailable);
    broker.stop_cleanly();
}

/// KIP-430. Without an authorizer, all operations are authorized.
#[tokio::test]
async fn describe_groups_returns_authorized_operations_on_request() {
    let broker = Serve::ephemeral().set("offsets.topic.num.partitions=1").start();
    let client = Client::connect(broker.address()).await;
    client.join("readers").await;
    for (include_authorized_operations, known) in [(true, 3400), (false, i32::MIN)] {
        for (version, unknown) in [(3, known), (5, known), (6, i32::MIN)] {
            let groups = vec!["readers".to_owned(), "nobody".to_owned()];
            let request =
                DescribeGroupsRequest { groups, include_authorized_operations, ..Default::default() };
            let response =
                client.connection.begin_in(&request, version).await.unwrap().answer().await.unwrap();
            let actual: Vec<_> = response.groups.iter().map(|group| group.authorized_operations).collect();
            assert_eq!(actual, [known, unknown], "version {version}");
        }
    }
    broker.stop_cleanly();
}

/// Releases before topic ids, and commits with a retention time, store offsets without a topic id.
#[tokio::test]
async fn offset_responses_have_one_entry_per_topic() {
    let broker = Serve::ephemeral().set("offsets.topic.num.partitions=1").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 3, &[]).await;
    client.join("somebody else").await; // Creates the offsets topic.
    let commit = |partitions: &[i32], retention_time_ms| OffsetCommitRequest {
        group_id: "readers".to_owned(),
        generation_id_or_member_epoch: -1,
        retention_time_ms,
        topics: vec![OffsetCommitRequestTopic {
            name: "words".to_owned(),
            partitions: partitions
                .iter()
                .map(|index| OffsetCommitRequestPartition {
                    partition_index: *index,
                    committed_offset: i64::from(*index),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    for (request, version) in [(commit(&[0, 1, 2], -1), 9), (commit(&[1], 3_600_000), 2)] {
        let sent = client.connection.begin_in(&request, version).await.unwrap();
        assert_eq!(sent.answer().await.unwrap().topics[0].partitions[0].error_code, ErrorCode::None);
    }
    for version in [7, 9, 10] {
        let all = OffsetFetchRequestGroup { group_id: "readers".into(), topics: None, ..Default::default() };
        let request = OffsetFetchRequest {
            group_id: "readers".to_owned(),
            topics: None,
            groups: vec![all],
            ..Default::default()
        };
        let response = client.connection.begin_in(&request, version).await.unwrap().answer().await.unwrap();
        let actual: Vec<Vec<(i32, i64)>> = if version < 8 {
            let partitions = |t: &OffsetFetchResponseTopic| {
                t.partitions.iter().map(|p| (p.partition_index, p.committed_offset)).collect()
            };
            response.topics.iter().map(partitions).collect()
        } else {
            let partitions = |t: &OffsetFetchResponseTopics| {
                t.partitions.iter().map(|p| (p.partition_index, p.committed_offset)).collect()
            };
            response.groups[0].topics.iter().map(partitions).collect()
        };
        assert_eq!(actual, [[(0, 0), (1, 1), (2, 2)]], "version {version}");
    }
    let delete = |group_id: &str, partitions: &[i32]| OffsetDeleteRequest {
        group_id: group_id.to_owned(),
        topics: vec![OffsetDeleteRequestTopic {
            name: "words".to_owned(),
            partitions: partitions
                .iter()
                .map(|index| OffsetDeleteRequestPartition { partition_index: *index })
                .collect(),
        }],
    };
    let response = client.connection.send(&delete("readers", &[99, 0])).await.unwrap();
    let actual: Vec<_> =
        response.topics[0].partitions.iter().map(|p| (p.partition_index, p.error_code)).collect();
    assert_eq!(response.topics.len(), 1);
    assert_eq!(actual, [(0, ErrorCode::None), (99, ErrorCode::UnknownTopicOrPartition)]);
    let response = client.connection.send(&delete("", &[0])).await.unwrap();
    assert_eq!(response.error_code, ErrorCode::InvalidGroupId);
    broker.stop_cleanly();
}

/// A producer id and its epoch are only valid together (KIP-360).
#[tokio::test]
async fn init_producer_id_requires_both_id_and_epoch_or_neither() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    for (producer_id, producer_epoch) in [(7, -1), (-1, 0)] {
        let request = InitProducerIdRequest { producer_id, producer_epoch, ..Default::default() };
        let response = client.connection.send(&request).await.unwrap();
        assert_eq!((response.error_code, response.producer_id), (ErrorCode::InvalidRequest, -1));
    }
    broker.stop_cleanly();
}

/// After a null name, a Java consumer with a pattern subscription never requests metadata again.
#[tokio::test]
async fn java_clients_get_an_empty_name_for_an_unknown_topic_id() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    let topics = Some(vec![MetadataRequestTopic { topic_id: Uuid([7; 16]), name: None }]);
    let request = MetadataRequest { topics, ..Default::default() };
    for (software, name) in [("librdkafka", None), ("apache-kafka-java", Some(""))] {
        let api_versions =
            ApiVersionsRequest { client_software_name: software.into(), client_software_version: "1".into() };
        client.send_in(&api_versions, 3).await.unwrap();
        let response = client.send_in(&request, 12).await.unwrap();
        let topic = &response.topics[0];
        assert_eq!((topic.error_code, topic.name.as_deref()), (ErrorCode::UnknownTopicId, name));
    }
    broker.stop_cleanly();
}
