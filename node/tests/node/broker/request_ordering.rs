//! A request that is pipelined after a change must observe that change, both on the active controller and on a
//! node that forwards to it.

use super::client::{Client, batch_of, produce_request};
use super::harness::{Broker, Serve};
use super::quorum::run_ok;
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Request};

const ROUNDS: usize = 10;

/// Pipelines a change and a query, and returns the response to the query.
async fn pipeline<C: Request, Q: Request>(client: &Client, change: &C, query: &Q) -> Q::Response {
    let pending_change = client.connection.begin(change).await.unwrap();
    let pending_query = client.connection.begin(query).await.unwrap();
    pending_change.answer().await.unwrap();
    pending_query.answer().await.unwrap()
}

fn create(name: &str) -> CreateTopicsRequest {
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    CreateTopicsRequest { topics: vec![topic], ..Default::default() }
}

fn delete(name: &str) -> DeleteTopicsRequest {
    let topic = DeleteTopicState { name: Some(name.to_owned()), ..Default::default() };
    DeleteTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() }
}

fn set_retention(name: &str, value: &str) -> IncrementalAlterConfigsRequest {
    let config = IncrementalAlterConfigsRequestAlterableConfig {
        name: "retention.ms".to_owned(),
        config_operation: 0,
        value: Some(value.to_owned()),
    };
    let resource = IncrementalAlterConfigsRequestResource {
        resource_type: 2,
        resource_name: name.to_owned(),
        configs: vec![config],
    };
    IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
}

fn describe_retention(name: &str) -> DescribeConfigsRequest {
    let resource = DescribeConfigsResource {
        resource_type: 2,
        resource_name: name.to_owned(),
        configuration_keys: Some(vec!["retention.ms".to_owned()]),
    };
    DescribeConfigsRequest { resources: vec![resource], ..Default::default() }
}

fn metadata_of(name: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() };
    MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: false, ..Default::default() }
}

async fn assert_changes_are_visible(broker: &Broker) {
    let client = Client::connect(broker.address()).await;
    for round in 0..ROUNDS {
        let name = format!("words-{round}");
        let response = pipeline(&client, &create(&name), &metadata_of(&name)).await;
        assert_eq!(response.topics[0].error_code, ErrorCode::None, "created, round {round}");
        let value = (60_000 + round).to_string();
        let response = pipeline(&client, &set_retention(&name, &value), &describe_retention(&name)).await;
        assert_eq!(response.results[0].configs[0].value, Some(value), "altered, round {round}");
        let response = pipeline(&client, &delete(&name), &metadata_of(&name)).await;
        assert_eq!(
            response.topics[0].error_code,
            ErrorCode::UnknownTopicOrPartition,
            "deleted, round {round}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pipelined_query_observes_the_preceding_change() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path()).start();
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let two =
        Serve::at(dirs[1].path()).args(["--node-id", "2", "--initial-controllers", &controllers]).start();
    assert!(run_ok(&two, &["cluster", "nodes"]).contains("2 "));
    assert_changes_are_visible(&one).await;
    assert_changes_are_visible(&two).await;
    for node in [two, one] {
        node.stop_cleanly();
    }
}

/// The log start offset advances before the broker handles the next request.
#[tokio::test]
async fn pipelined_list_offsets_observes_delete_records() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    client.append("words", 0, &[b"one", b"two", b"three"]).await.unwrap();
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 2 }];
    let topics = vec![DeleteRecordsTopic { name: "words".to_owned(), partitions }];
    let deletion = DeleteRecordsRequest { topics, timeout_ms: 30_000 };
    let earliest = ListOffsetsPartition { timestamp: -2, current_leader_epoch: -1, ..Default::default() };
    let topics = vec![ListOffsetsTopic { name: "words".to_owned(), partitions: vec![earliest] }];
    let query = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let response = pipeline(&client, &deletion, &query).await;
    assert_eq!(response.topics[0].partitions[0].offset, 2);
    broker.stop_cleanly();
}

#[tokio::test]
async fn pipelined_produce_requests_keep_their_order_and_get_matching_responses() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("t", 2, &[]).await;
    // The values are large enough that the connection switches to its large buffer. Partition 2 does not exist.
    let value = |number: i32| vec![number as u8; if number % 5 == 0 { 10 } else { 60_000 }];
    let mut sent = Vec::new();
    for number in 0..90 {
        let request = produce_request("t", number % 3, batch_of(&[&value(number)]));
        sent.push(client.connection.begin_in(&request, 9).await.unwrap());
    }
    for (number, pending) in (0..).zip(sent) {
        let response = pending.answer().await.unwrap().responses.remove(0).partition_responses.remove(0);
        let expected = match number % 3 {
            2 => (ErrorCode::UnknownTopicOrPartition, -1),
            _ => (ErrorCode::None, i64::from(number / 3)),
        };
        assert_eq!((response.index, (response.error_code, response.base_offset)), (number % 3, expected));
    }
    // One request with more batches than the queue holds.
    let mut long = produce_request("t", 0, batch_of(&[&value(90)]));
    long.topic_data[0].partition_data = (90..180)
        .filter(|number| number % 3 < 2)
        .map(|number| PartitionProduceData { index: number % 3, records: Some(batch_of(&[&value(number)])) })
        .collect();
    let responses = client.send_in(&long, 9).await.unwrap().responses.remove(0).partition_responses;
    assert!(responses.iter().map(|response| response.base_offset).eq((60..120).map(|nth| nth / 2)));
    for partition in 0..2 {
        let stored = client.read_all("t", partition).await.into_iter().map(|(_, value)| value.to_vec());
        assert!(stored.eq((partition..180).step_by(3).map(value)), "partition {partition}");
    }
}
