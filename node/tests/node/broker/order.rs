//! What is asked right behind a change, without waiting for its answer, is answered from after the change: on the active
//! controller, and on a node that carries the change to it.

use super::client::{Client, batch_of, produce_request};
use super::harness::{Broker, Serve};
use super::quorum::done;
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Request};

const ROUNDS: usize = 10;

/// Sends a change and a question in one go; answers what the question heard.
async fn ask_behind<C: Request, Q: Request>(client: &Client, change: &C, question: &Q) -> Q::Response {
    let changed = client.connection.begin(change).await.unwrap();
    let asked = client.connection.begin(question).await.unwrap();
    changed.answer().await.unwrap();
    asked.answer().await.unwrap()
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

async fn changes_are_seen(at: &Broker) {
    let client = Client::connect(at.address()).await;
    for round in 0..ROUNDS {
        let name = format!("words-{round}");
        let seen = ask_behind(&client, &create(&name), &metadata_of(&name)).await;
        assert_eq!(seen.topics[0].error_code, ErrorCode::None, "created, round {round}");
        let value = (60_000 + round).to_string();
        let seen = ask_behind(&client, &set_retention(&name, &value), &describe_retention(&name)).await;
        assert_eq!(seen.results[0].configs[0].value, Some(value), "altered, round {round}");
        let seen = ask_behind(&client, &delete(&name), &metadata_of(&name)).await;
        assert_eq!(seen.topics[0].error_code, ErrorCode::UnknownTopicOrPartition, "deleted, round {round}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_question_behind_a_change_is_answered_from_after_it() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path()).start();
    let controllers = format!("1@{}", one.told("peer").expect("a peer listener"));
    let two =
        Serve::at(dirs[1].path()).args(["--node-id", "2", "--initial-controllers", &controllers]).start();
    assert!(done(&two, &["cluster", "nodes"]).contains("2 "));
    changes_are_seen(&one).await;
    changes_are_seen(&two).await;
    for node in [two, one] {
        node.stop_cleanly();
    }
}

/// The log start moves up before a question behind it is answered.
#[tokio::test]
async fn deleted_records_are_gone_for_whoever_asks_behind() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    client.append("words", 0, &[b"one", b"two", b"three"]).await.unwrap();
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 2 }];
    let topics = vec![DeleteRecordsTopic { name: "words".to_owned(), partitions }];
    let cut = DeleteRecordsRequest { topics, timeout_ms: 30_000 };
    let earliest = ListOffsetsPartition { timestamp: -2, current_leader_epoch: -1, ..Default::default() };
    let topics = vec![ListOffsetsTopic { name: "words".to_owned(), partitions: vec![earliest] }];
    let question = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let seen = ask_behind(&client, &cut, &question).await;
    assert_eq!(seen.topics[0].partitions[0].offset, 2);
    broker.stop_cleanly();
}

#[tokio::test]
async fn produce_requests_that_are_read_together_keep_their_order_and_get_their_own_answers() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("t", 2, &[]).await;
    // Long enough that the connection takes its wide buffer. Partition 2 does not exist.
    let value = |number: i32| vec![number as u8; if number % 5 == 0 { 10 } else { 60_000 }];
    let mut sent = Vec::new();
    for number in 0..90 {
        let request = produce_request("t", number % 3, batch_of(&[&value(number)]));
        sent.push(client.connection.begin_in(&request, 9).await.unwrap());
    }
    for (number, pending) in (0..).zip(sent) {
        let answer = pending.answer().await.unwrap().responses.remove(0).partition_responses.remove(0);
        let expected = match number % 3 {
            2 => (ErrorCode::UnknownTopicOrPartition, -1),
            _ => (ErrorCode::None, i64::from(number / 3)),
        };
        assert_eq!((answer.index, (answer.error_code, answer.base_offset)), (number % 3, expected));
    }
    // One request that is longer than the queue.
    let mut long = produce_request("t", 0, batch_of(&[&value(90)]));
    long.topic_data[0].partition_data = (90..180)
        .filter(|number| number % 3 < 2)
        .map(|number| PartitionProduceData { index: number % 3, records: Some(batch_of(&[&value(number)])) })
        .collect();
    let answers = client.send_in(&long, 9).await.unwrap().responses.remove(0).partition_responses;
    assert!(answers.iter().map(|answer| answer.base_offset).eq((60..120).map(|nth| nth / 2)));
    for partition in 0..2 {
        let stored = client.read_all("t", partition).await.into_iter().map(|(_, value)| value.to_vec());
        assert!(stored.eq((partition..180).step_by(3).map(value)), "partition {partition}");
    }
}
