//! The wait time and response size of Fetch, as observed on Apache Kafka 4.3.1.

use super::client::{Client, FETCH_VERSION};
use super::harness::{Serve, TEST_TIMEOUT};
use bytes::Bytes;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ApiVersionsRequest, FetchPartition, FetchRequest, FetchResponse, FetchTopic,
};
use std::time::Duration;

/// Longer than the test timeout, so a fetch that waits this long fails the test.
const LONG_WAIT_MS: i32 = 600_000;

/// Builds a request for partition 0 of each topic, from offset 0.
fn fetch(topics: &[&str], change: impl FnOnce(&mut FetchRequest, &mut FetchPartition)) -> FetchRequest {
    let mut request = FetchRequest { max_wait_ms: LONG_WAIT_MS, min_bytes: 1, ..FetchRequest::default() };
    let mut partition = FetchPartition { partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    change(&mut request, &mut partition);
    let topic = |name: &&str| FetchTopic {
        topic: (*name).to_owned(),
        partitions: vec![partition.clone()],
        ..FetchTopic::default()
    };
    request.topics = topics.iter().map(topic).collect();
    request
}

async fn send_fetch(client: &Client, request: &FetchRequest) -> FetchResponse {
    let response = async { client.connection.begin_in(request, FETCH_VERSION).await?.answer().await };
    tokio::time::timeout(TEST_TIMEOUT, response)
        .await
        .expect("the fetch completes without waiting")
        .expect("a response")
}

/// Returns the name, error code and record bytes of each topic.
fn summarize(response: &FetchResponse) -> Vec<(&str, ErrorCode, usize)> {
    let each = response.responses.iter().map(|topic| (topic.topic.as_str(), &topic.partitions[0]));
    each.map(|(topic, p)| (topic, p.error_code, p.records.as_ref().map_or(0, Bytes::len))).collect()
}

#[tokio::test]
async fn a_fetch_with_a_zero_byte_limit_returns_one_batch() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("t", 1, &[]).await;
    for value in [b"one", b"two"] {
        client.append("t", 0, &[value]).await.unwrap();
    }
    let one = send_fetch(&client, &fetch(&["t"], |request, _| request.max_bytes = 1)).await;
    let [(_, ErrorCode::None, one_batch)] = summarize(&one)[..] else { panic!("{one:?}") };
    assert!(one_batch > 0);
    let limits: [fn(&mut FetchRequest, &mut FetchPartition); 3] = [
        |request, _| request.max_bytes = 0,
        |_, partition| partition.partition_max_bytes = 0,
        |request, partition| (request.max_bytes, partition.partition_max_bytes) = (0, 0),
    ];
    for limit in limits {
        let response = send_fetch(&client, &fetch(&["t"], limit)).await;
        assert_eq!(summarize(&response), [("t", ErrorCode::None, one_batch)]);
    }
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_fetch_does_not_wait_beyond_max_bytes_or_without_known_topics() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("t", 1, &[]).await;
    client.append("t", 0, &[&[7; 5000]]).await.unwrap();
    let response = send_fetch(
        &client,
        &fetch(&["t"], |request, _| (request.min_bytes, request.max_bytes) = (1 << 20, 2000)),
    )
    .await;
    assert!(matches!(summarize(&response)[..], [("t", ErrorCode::None, 5000..)]), "{response:?}");
    for unknown in [&[][..], &["nowhere"]] {
        let response = send_fetch(&client, &fetch(unknown, |_, _| {})).await;
        assert!(summarize(&response).iter().all(|summary| summary.1 == ErrorCode::UnknownTopicOrPartition));
        assert_eq!(response.responses.len(), unknown.len());
    }
    broker.stop_cleanly();
}

/// Otherwise a consumer with stale metadata for a deleted topic would fetch in a busy loop.
#[tokio::test]
async fn an_unknown_topic_does_not_keep_a_fetch_from_waiting_for_another() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("t", 1, &[]).await;
    client.create_topic("gone", 1, &[]).await;
    let reader = Client::connect(broker.address()).await;
    let request = fetch(&["nowhere", "t"], |request, _| request.min_bytes = 5000);
    let waiting = tokio::spawn(async move { send_fetch(&reader, &request).await });
    while !waiting.is_finished() {
        client.append("t", 0, &[&[7; 500]]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let response = waiting.await.unwrap();
    let summary = summarize(&response);
    assert_eq!(summary[0], ("nowhere", ErrorCode::UnknownTopicOrPartition, 0));
    assert!(
        matches!(summary[1], ("t", ErrorCode::None, 5000..)),
        "the fetch waits for min_bytes: {summary:?}"
    );

    // Deleting a topic completes a waiting fetch immediately. Both requests share a connection, so the fetch
    // arrives first.
    let waiting = client.connection.begin_in(&fetch(&["gone"], |_, _| {}), FETCH_VERSION).await.unwrap();
    client.delete_topic("gone").await;
    let response = waiting.answer().await.unwrap();
    assert_ne!(response.responses[0].partitions[0].error_code, ErrorCode::None);
    broker.stop_cleanly();
}

/// A broker cannot distinguish a full librdkafka queue from a paused application, so it must not act on pauses.
#[tokio::test]
async fn a_consumer_that_has_paused_gets_full_responses() {
    let broker = Serve::ephemeral().args(["--admin", "127.0.0.1:0"]).start();
    let client = Client::connect(broker.address()).await;
    let api_versions = ApiVersionsRequest {
        client_software_name: "librdkafka".into(),
        client_software_version: "2.12.0".into(),
    };
    client.connection.send(&api_versions).await.unwrap();
    client.create_topic("t", 1, &[]).await;
    for _ in 0..20 {
        client.append("t", 0, &[&[0; 64 << 10]]).await.unwrap();
    }
    let request = fetch(&["t"], |_, _| {});
    for _burst in 0..3 {
        for _ in 0..8 {
            assert!(summarize(&send_fetch(&client, &request).await)[0].2 > 900 << 10);
        }
        tokio::time::sleep(Duration::from_millis(400)).await;
    }
    assert!(broker.admin_get("/metrics").1.contains("\nhighwater_fetch_pauses_total 0\n"));
    broker.stop_cleanly();
}
