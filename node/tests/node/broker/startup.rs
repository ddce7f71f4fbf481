//! Responses to clients while a broker starts or stops, and after it has failed.

use super::client::Client;
use super::harness::{Serve, TEST_TIMEOUT};
use super::quorum::run_ok;
use crate::launcher::program;
use crate::ports::stable_addresses;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AddOffsetsToTxnRequest, ApiVersionsRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest,
    InitProducerIdRequest, MetadataRequest, MetadataRequestTopic, TxnOffsetCommitRequest,
    TxnOffsetCommitRequestTopic,
};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Node 1, which is the only controller, and broker 2 with its address.
fn two_nodes(dirs: &[tempfile::TempDir; 2]) -> (Serve, Serve, SocketAddr) {
    let [peer, second] = stable_addresses();
    let one = Serve::at(dirs[0].path()).args(["--peer-listen", &peer]);
    let args = ["--node-id", "2", "--initial-controllers", &format!("1@{peer}")];
    (one, Serve::at(dirs[1].path()).args(args).listen(&second), second.parse().expect("an address"))
}

fn api_versions(name: &str, version: &str) -> ApiVersionsRequest {
    ApiVersionsRequest { client_software_name: name.into(), client_software_version: version.into() }
}

async fn librdkafka(address: SocketAddr) -> Client {
    librdkafka_of("2.16.0", address).await
}

async fn librdkafka_of(version: &str, address: SocketAddr) -> Client {
    let client = Client::connect(address).await;
    let version = format!("2.16.0-rdkafka-{version}");
    client.send_in(&api_versions("confluent-kafka-python", &version), 3).await.expect("a response");
    client
}

/// Starts a transaction with AddOffsetsToTxn. Returns the matching TxnOffsetCommit request.
async fn add_offsets(client: &Client, id: &str) -> TxnOffsetCommitRequest {
    let deadline = Instant::now() + TEST_TIMEOUT;
    let init = InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let find = FindCoordinatorRequest { key: id.into(), key_type: 1, ..Default::default() };
    let producer = loop {
        client.send_in(&find, 2).await.expect("a response");
        let response = client.send_in(&init, 4).await.expect("a response");
        if response.error_code == ErrorCode::None {
            break response;
        }
        pause(deadline, "the producer has an id").await;
    };
    let add = AddOffsetsToTxnRequest {
        transactional_id: id.into(),
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        group_id: "kitchen".into(),
    };
    while client.send_in(&add, 0).await.expect("a response").error_code != ErrorCode::None {
        pause(deadline, "AddOffsetsToTxn succeeds").await;
    }
    let partitions = vec![Default::default()];
    TxnOffsetCommitRequest {
        transactional_id: add.transactional_id,
        group_id: add.group_id,
        producer_id: add.producer_id,
        producer_epoch: add.producer_epoch,
        topics: vec![TxnOffsetCommitRequestTopic { name: "news".into(), partitions, ..Default::default() }],
        ..Default::default()
    }
}

async fn broker_ids(client: &Client) -> Vec<i32> {
    let response = client.connection.send(&MetadataRequest::default()).await.expect("a response");
    response.brokers.iter().map(|broker| broker.node_id).collect()
}

async fn pause(deadline: Instant, waited_for: &str) {
    assert!(Instant::now() < deadline, "timed out waiting until {waited_for}");
    tokio::time::sleep(Duration::from_millis(20)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_serves_no_client_before_the_controller_admits_it() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let (first, second, address) = two_nodes(&dirs);
    let one = first.start();
    second.start().stop_cleanly();
    run_ok(&one, &["topic", "create", "news", "--replication-factor", "1"]);
    one.kill();

    let mut two = second.spawn();
    two.wait_for_log("waiting for");
    let topics = Some(vec![MetadataRequestTopic { name: Some("news".to_owned()), ..Default::default() }]);
    let metadata = MetadataRequest { topics, ..Default::default() };
    assert!(Client::connect(address).await.connection.send(&metadata).await.is_err());
    assert!(Client::connect(address).await.send_in(&FindCoordinatorRequest::default(), 2).await.is_err());
    assert!(Client::connect(address).await.send_in(&api_versions("librdkafka", "2.16.0"), 3).await.is_err());
    two.wait_for_log("this broker is starting and serves no clients yet");

    // Highwater's commands request the metadata age, and get a retriable error instead of a disconnect.
    let with_age = MetadataRequest { include_age: true, ..metadata.clone() };
    let early_response = Client::connect(address).await.connection.send(&with_age).await.expect("a response");
    assert_eq!(early_response.topics[0].error_code, ErrorCode::LeaderNotAvailable);
    for args in [["topic", "list"], ["group", "list"]] {
        let output = program()
            .args(args)
            .args(["--bootstrap", &address.to_string()])
            .output()
            .expect("the process runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains("is starting"), "{args:?}: {stderr}");
    }

    let _one = first.start();
    two.wait_ready();
    let client = librdkafka(address).await;
    let response = client.connection.send(&metadata).await.expect("a response");
    assert_eq!(response.topics[0].error_code, ErrorCode::None);
    assert!(response.brokers.iter().any(|broker| broker.node_id == 2));
    // Broker 2 can become ready first, and learns of broker 1 only with its next fetch of the metadata.
    let deadline = Instant::now() + TEST_TIMEOUT;
    while broker_ids(&client).await != [1, 2] {
        pause(deadline, "broker 2 lists both brokers").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_stuck_librdkafka_producers_are_disconnected_after_a_coordinator_fails() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let (first, second, _) = two_nodes(&dirs);
    let (one, deadline) = (first.start(), Instant::now() + TEST_TIMEOUT);
    let (other, admin) = (Client::connect(one.address()).await, librdkafka(one.address()).await);
    let old = librdkafka_of("2.8.0", one.address()).await;
    let (busy, slow) = (librdkafka(one.address()).await, librdkafka(one.address()).await);
    let (early, stuck) = (librdkafka(one.address()).await, librdkafka(one.address()).await);
    other.create_topic("news", 1, &[]).await;
    let find = FindCoordinatorRequest { key: "till".into(), key_type: 1, ..Default::default() };
    for producer in [&old, &busy] {
        producer.send_in(&find, 2).await.expect("a response");
    }
    // For this producer, the broker leaves between AddOffsetsToTxn and TxnOffsetCommit.
    add_offsets(&early, "early").await;
    second.start().kill();
    while broker_ids(&other).await != [1] {
        pause(deadline, "broker 2 is fenced").await;
    }
    assert_eq!(broker_ids(&busy).await, [1, 2]);
    assert_eq!(broker_ids(&admin).await, [1]);
    assert_eq!(broker_ids(&old).await, [1]);

    add_offsets(&other, "other").await;
    add_offsets(&old, "old").await;
    add_offsets(&busy, "busy").await;
    let end = EndTxnRequest { transactional_id: "busy".into(), ..Default::default() };
    busy.connection.send(&end).await.expect("a response");
    let commit = add_offsets(&slow, "slow").await;
    while slow.send_in(&commit, 3).await.expect("a response").topics[0].partitions[0].error_code
        != ErrorCode::None
    {
        pause(deadline, "TxnOffsetCommit succeeds").await;
    }
    add_offsets(&stuck, "stuck").await;
    while !stuck.connection.is_closed() || !early.connection.is_closed() {
        pause(deadline, "the stuck producers are disconnected").await;
    }
    // If the broker had timers to disconnect these clients, they would have fired earlier.
    for client in [other, old, busy, slow] {
        assert!(broker_ids(&client).await.contains(&1));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn librdkafka_producers_are_woken_after_the_only_node_restarts() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Serve::at(dir.path()).start();
    add_offsets(&Client::connect(node.address()).await, "before").await;
    node.kill();

    let (node, deadline) = (Serve::at(dir.path()).start(), Instant::now() + TEST_TIMEOUT);
    let (silent, lookup) = (librdkafka(node.address()).await, librdkafka(node.address()).await);
    let find = FindCoordinatorRequest { key: "before".into(), key_type: 1, ..Default::default() };
    lookup.send_in(&find, 2).await.expect("a response");
    let stuck = librdkafka(node.address()).await;
    add_offsets(&stuck, "after").await;
    while !silent.connection.is_closed() || !stuck.connection.is_closed() {
        pause(deadline, "the producers that got stuck before and after the restart are woken").await;
    }
    assert_eq!(broker_ids(&lookup).await, [1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_broker_waits_only_for_librdkafka_consumers() {
    const WAIT_MESSAGE: &str = "waits for consumers of librdkafka";
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let (first, second, address) = two_nodes(&dirs);
    let _one = first.start();

    let two = second.start();
    let (other_reader, _writer) = (Client::connect(address).await, librdkafka(address).await);
    let old_reader = librdkafka_of("2.8.0", address).await;
    for reader in [&other_reader, &old_reader] {
        reader.connection.send(&FetchRequest::default()).await.expect("a response");
    }
    assert!(!two.stop_cleanly().contains(WAIT_MESSAGE));

    let mut two = second.start();
    let reader = librdkafka(address).await;
    reader.connection.send(&FetchRequest::default()).await.expect("a response");
    two.terminate();
    two.wait_for_log(WAIT_MESSAGE);
    assert!(broker_ids(&reader).await.contains(&1));
    drop(reader);
    assert!(two.wait_for_exit().success());
}
