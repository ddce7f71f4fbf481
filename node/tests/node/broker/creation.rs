//! Topics that are created by being asked for, with and without a controller to create them.

use super::client::Client;
use super::harness::{PATIENCE, Serve};
use super::quorum::done;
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

/// Far less than the 30 seconds for which requests wait for a controller, and far more than a loaded machine needs.
async fn soon<T>(answer: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(15), answer).await.expect("it waits for the controller")
}

/// With a controller at hand the first answer has the leaders; it may also come a moment before.
#[tokio::test]
async fn whoever_asks_for_a_topic_gets_it() {
    let broker = Serve::ephemeral().set("num.partitions=3").set("offsets.topic.num.partitions=2").start();
    let client = Client::connect(broker.address()).await;
    let deadline = std::time::Instant::now() + PATIENCE;
    let made = loop {
        let answer = client.connection.send(&metadata_of(&["words", "__consumer_offsets"])).await.unwrap();
        if answer.topics.iter().all(|topic| topic.error_code == ErrorCode::None) {
            break answer.topics;
        }
        assert!(std::time::Instant::now() < deadline, "{answer:?}");
    };
    let partitions: Vec<_> = made.iter().map(|topic| topic.partitions.len()).collect();
    assert_eq!(partitions, [3, 2], "the groups' own topic is made as they need it");
    let policy = client.topic_config("__consumer_offsets", "cleanup.policy").await;
    assert_eq!(policy.as_deref(), Some("compact"));
    broker.stop_cleanly();
}

/// A producer that asks for one unknown topic goes on with its healthy partitions, whose requests come behind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_controller_nobody_waits_for_a_new_topic() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path()).start();
    let controllers = format!("1@{}", one.told("peer").expect("a peer listener"));
    let words = ["--node-id", "2", "--initial-controllers", &controllers];
    let two = Serve::at(dirs[1].path()).args(words).set("request.timeout.ms=2000").start();
    assert!(done(&two, &["cluster", "nodes"]).contains("2 "));
    let client = Client::connect(two.address()).await;
    one.kill();

    for _ in 0..3 {
        let connection = &client.connection;
        let unknown = connection.begin(&metadata_of(&["unknown"])).await.unwrap();
        let group = connection.begin(&coordinator_of("readers")).await.unwrap();
        let behind = connection.begin(&metadata_of(&[])).await.unwrap();
        let told = soon(unknown.answer()).await.unwrap().topics.remove(0).error_code;
        assert_eq!(told, ErrorCode::UnknownTopicOrPartition);
        let told = soon(group.answer()).await.unwrap().coordinators.remove(0).error_code;
        assert_eq!(told, ErrorCode::CoordinatorNotAvailable);
        soon(behind.answer()).await.unwrap();
    }

    // An admin asked for it, so it waits; what it hears in the end is an error, not a closed connection.
    let topics = vec![CreatableTopic { name: "wanted".to_owned(), ..Default::default() }];
    let request = CreateTopicsRequest { topics, ..Default::default() };
    let answer = client.connection.send(&request).await.unwrap().topics.remove(0);
    assert_eq!((answer.error_code, &*answer.name), (ErrorCode::RequestTimedOut, "wanted"));
    let why = answer.error_message.unwrap();
    assert!(why.contains("majority of the controllers"), "{why}");
    two.says("unknown");
}

/// A client asks several times a second for what will never be; the log says why, once.
#[tokio::test]
async fn the_log_says_why_a_topic_cannot_be_created() {
    let broker = Serve::ephemeral().set("default.replication.factor=3").start();
    let client = Client::connect(broker.address()).await;
    for _ in 0..5 {
        let answer = client.connection.send(&metadata_of(&["bikes"])).await.unwrap();
        assert_eq!(answer.topics[0].error_code, ErrorCode::UnknownTopicOrPartition);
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
async fn one_request_does_not_fill_a_cluster() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    for (topics, partitions) in [(100_000, 1), (1, 10_001), (1, i32::MAX)] {
        let answer = client.connection.send(&new_topics(topics, partitions)).await.unwrap();
        assert_eq!(answer.topics.len(), topics);
        assert!(answer.topics.iter().all(|topic| topic.error_code == ErrorCode::PolicyViolation));
        let why = answer.topics[0].error_message.as_deref().unwrap();
        assert!(why.contains("10000 partitions"), "{why}");
    }
    client.create_topic("few", 1, &[]).await;
    let more = CreatePartitionsTopic { name: "few".to_owned(), count: 1_000_000, assignments: None };
    let request = CreatePartitionsRequest { topics: vec![more], ..Default::default() };
    let answer = client.connection.send(&request).await.unwrap();
    assert_eq!(answer.results[0].error_code, ErrorCode::PolicyViolation);

    let names: Vec<_> = (0..5000).map(|n| format!("unheard-of-{n}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    client.connection.send(&metadata_of(&names)).await.unwrap();
    let deadline = std::time::Instant::now() + PATIENCE;
    while client.topics().await.len() == 1 {
        assert!(std::time::Instant::now() < deadline, "whoever asks again gets topics");
    }
    let there = client.topics().await.len();
    assert!(there <= 101, "{there} topics for one question");
    broker.stop_cleanly();
}

/// The request says how long it may take. What was begun is finished, and whoever asks again finds it.
#[tokio::test]
async fn whoever_gives_little_time_is_told_when_it_is_over() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    let request = CreateTopicsRequest { timeout_ms: 1, ..new_topics(1, 2000) };
    let answer = client.connection.send(&request).await.unwrap().topics.remove(0);
    assert_eq!((answer.error_code, &*answer.name), (ErrorCode::RequestTimedOut, "new-0"));
    let why = answer.error_message.unwrap();
    assert!(why.contains("timeout_ms"), "{why}");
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
