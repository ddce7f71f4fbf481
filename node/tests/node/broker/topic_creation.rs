//! Automatic and explicit topic creation, with and without an active controller.

use super::client::Client;
use super::harness::{Serve, TEST_TIMEOUT};
use super::quorum::run_ok;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::*;
use std::future::Future;
use std::time::Duration;

fn metadata_of(topics: &[&str]) -> MetadataRequest {
    let topic = |name: &&str| MetadataRequestTopic { name: Some((*name).to_owned()), ..Default::default() };
    MetadataRequest { topics: Some(topics.iter().map(topic).collect()), ..Default::default() }
}

fn coordinator_of(group: &str) -> FindCoordinatorRequest {
    FindCoordinatorRequest { coordinator_keys: vec![group.to_owned()], ..Default::default() }
}

/// Fails after 15 seconds: far below the 30 seconds for which requests wait for a controller, and far above the
/// needs of a loaded machine.
async fn with_short_timeout<T>(response: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(15), response)
        .await
        .expect("the request does not wait for a controller")
}

/// The first response usually includes the leaders, but it can arrive just before the topic exists.
#[tokio::test]
async fn a_metadata_request_auto_creates_topics() {
    let broker = Serve::ephemeral().set("num.partitions=3").set("offsets.topic.num.partitions=2").start();
    let client = Client::connect(broker.address()).await;
    let deadline = std::time::Instant::now() + TEST_TIMEOUT;
    let created = loop {
        let response = client.connection.send(&metadata_of(&["words", "__consumer_offsets"])).await.unwrap();
        if response.topics.iter().all(|topic| topic.error_code == ErrorCode::None) {
            break response.topics;
        }
        assert!(std::time::Instant::now() < deadline, "{response:?}");
    };
    let partitions: Vec<_> = created.iter().map(|topic| topic.partitions.len()).collect();
    assert_eq!(partitions, [3, 2], "the offsets topic uses its own partition count");
    let policy = client.topic_config("__consumer_offsets", "cleanup.policy").await;
    assert_eq!(policy.as_deref(), Some("compact"));
    broker.stop_cleanly();
}

/// A request for an unknown topic must not block a producer's later requests for healthy partitions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auto_creation_does_not_block_without_a_controller() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path()).start();
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let args = ["--node-id", "2", "--initial-controllers", &controllers];
    let two = Serve::at(dirs[1].path()).args(args).set("request.timeout.ms=2000").start();
    assert!(run_ok(&two, &["cluster", "nodes"]).contains("2 "));
    let client = Client::connect(two.address()).await;
    one.kill();

    for _ in 0..3 {
        let connection = &client.connection;
        let unknown = connection.begin(&metadata_of(&["unknown"])).await.unwrap();
        let group = connection.begin(&coordinator_of("readers")).await.unwrap();
        let pipelined = connection.begin(&metadata_of(&[])).await.unwrap();
        let code = with_short_timeout(unknown.answer()).await.unwrap().topics.remove(0).error_code;
        assert_eq!(code, ErrorCode::UnknownTopicOrPartition);
        let code = with_short_timeout(group.answer()).await.unwrap().coordinators.remove(0).error_code;
        assert_eq!(code, ErrorCode::CoordinatorNotAvailable);
        with_short_timeout(pipelined.answer()).await.unwrap();
    }

    // An explicit CreateTopics request waits. It ends with an error response, not with a closed connection.
    let topics = vec![CreatableTopic { name: "wanted".to_owned(), ..Default::default() }];
    let request = CreateTopicsRequest { topics, ..Default::default() };
    let response = client.connection.send(&request).await.unwrap().topics.remove(0);
    assert_eq!((response.error_code, &*response.name), (ErrorCode::RequestTimedOut, "wanted"));
    let reason = response.error_message.unwrap();
    assert!(reason.contains("majority of the controllers"), "{reason}");
    two.wait_for_log("unknown");
}

/// Clients repeat the request several times a second, but the broker logs the reason only once.
#[tokio::test]
async fn a_failed_auto_creation_is_logged_once() {
    let broker = Serve::ephemeral().set("default.replication.factor=3").start();
    let client = Client::connect(broker.address()).await;
    for _ in 0..5 {
        let response = client.connection.send(&metadata_of(&["bikes"])).await.unwrap();
        assert_eq!(response.topics[0].error_code, ErrorCode::UnknownTopicOrPartition);
    }
    let log = broker.stop_cleanly();
    let lines: Vec<_> = log.lines().filter(|line| line.contains("bikes")).collect();
    assert_eq!(lines.len(), 1, "{log}");
    assert!(lines[0].contains("INVALID_REPLICATION_FACTOR"), "{log}");
}

fn new_topics(count: usize, partitions: i32) -> CreateTopicsRequest {
    let topic = |n| CreatableTopic {
        name: format!("new-{n}"),
        num_partitions: partitions,
        replication_factor: 1,
        ..Default::default()
    };
    CreateTopicsRequest { topics: (0..count).map(topic).collect(), ..Default::default() }
}

#[tokio::test]
async fn one_request_creates_a_limited_number_of_partitions() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    for (topics, partitions) in [(100_000, 1), (1, 10_001), (1, i32::MAX)] {
        let response = client.connection.send(&new_topics(topics, partitions)).await.unwrap();
        assert_eq!(response.topics.len(), topics);
        assert!(response.topics.iter().all(|topic| topic.error_code == ErrorCode::PolicyViolation));
        let reason = response.topics[0].error_message.as_deref().unwrap();
        assert!(reason.contains("10000 partitions"), "{reason}");
    }
    client.create_topic("few", 1, &[]).await;
    let more = CreatePartitionsTopic { name: "few".to_owned(), count: 1_000_000, assignments: None };
    let request = CreatePartitionsRequest { topics: vec![more], ..Default::default() };
    let response = client.connection.send(&request).await.unwrap();
    assert_eq!(response.results[0].error_code, ErrorCode::PolicyViolation);

    let names: Vec<_> = (0..5000).map(|n| format!("unheard-of-{n}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    client.connection.send(&metadata_of(&names)).await.unwrap();
    let deadline = std::time::Instant::now() + TEST_TIMEOUT;
    while client.topics().await.len() == 1 {
        assert!(std::time::Instant::now() < deadline, "no topic is auto-created");
    }
    let topic_count = client.topics().await.len();
    assert!(topic_count <= 101, "{topic_count} topics exist after one request");
    broker.stop_cleanly();
}

/// The request times out, but a creation that has already started still completes.
#[tokio::test]
async fn create_topics_respects_its_timeout() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    let request = CreateTopicsRequest { timeout_ms: 1, ..new_topics(1, 2000) };
    let response = client.connection.send(&request).await.unwrap().topics.remove(0);
    assert_eq!((response.error_code, &*response.name), (ErrorCode::RequestTimedOut, "new-0"));
    let reason = response.error_message.unwrap();
    assert!(reason.contains("timeout_ms"), "{reason}");
    client.create_topic("others", 1, &[]).await;
    assert!(client.topics().await.len() <= 2);
    broker.stop_cleanly();
}

/// The broker waits for one second, which a creation can exceed on a loaded machine, so one success suffices.
#[tokio::test]
async fn list_offsets_waits_for_a_topic_that_is_being_created() {
    let broker = Serve::ephemeral().start();
    let reader = Client::connect(broker.address()).await;
    let creator = Client::connect(broker.address()).await;
    let list_offsets = async |name: &str| {
        let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: name.to_owned(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        reader.connection.send(&request).await.unwrap().topics[0].partitions[0].error_code
    };
    assert_eq!(list_offsets("missing").await, ErrorCode::UnknownTopicOrPartition);
    for attempt in 0..20 {
        let name = format!("late-{attempt}");
        let creation = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            creator.create_topic(&name, 1, &[]).await;
        };
        if tokio::join!(list_offsets(&name), creation).0 == ErrorCode::None {
            return;
        }
    }
    panic!("no request has waited for its topic");
}
