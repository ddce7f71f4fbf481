//! What clients are told while brokers start, and after one has gone.

use super::client::Client;
use super::harness::{PATIENCE, Serve};
use super::quorum::done;
use crate::ports::lasting_addresses;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AddOffsetsToTxnRequest, ApiVersionsRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest,
    MetadataRequest, MetadataRequestTopic,
};
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

/// Node 1, which is the only controller, and broker 2 with its address.
fn two_nodes(dirs: &[tempfile::TempDir; 2]) -> (Serve, Serve, SocketAddr) {
    let [peer, second] = lasting_addresses();
    let one = Serve::at(dirs[0].path()).args(["--peer-listen", &peer]);
    let words = ["--node-id", "2", "--initial-controllers", &format!("1@{peer}")];
    (one, Serve::at(dirs[1].path()).args(words).listen(&second), second.parse().expect("an address"))
}

fn hello(name: &str, version: &str) -> ApiVersionsRequest {
    ApiVersionsRequest { client_software_name: name.into(), client_software_version: version.into() }
}

async fn librdkafka(address: SocketAddr) -> Client {
    let client = Client::connect(address).await;
    client.send_in(&hello("confluent-kafka-python", "2.16.0-rdkafka-2.16.0"), 3).await.expect("an answer");
    client
}

async fn listed(client: &Client) -> Vec<i32> {
    let answer = client.connection.send(&MetadataRequest::default()).await.expect("an answer");
    answer.brokers.iter().map(|broker| broker.node_id).collect()
}

async fn pause(deadline: Instant, waited_for: &str) {
    assert!(Instant::now() < deadline, "waited in vain until {waited_for}");
    tokio::time::sleep(Duration::from_millis(20)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_serves_no_client_before_it_is_let_in() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let (first, second, address) = two_nodes(&dirs);
    let one = first.start();
    second.start().stop_cleanly();
    done(&one, &["topic", "create", "news", "--replication-factor", "1"]);
    one.kill();

    let mut two = second.spawn();
    two.says("waiting for");
    let topics = Some(vec![MetadataRequestTopic { name: Some("news".to_owned()), ..Default::default() }]);
    let news = MetadataRequest { topics, ..Default::default() };
    assert!(Client::connect(address).await.connection.send(&news).await.is_err());
    assert!(Client::connect(address).await.send_in(&FindCoordinatorRequest::default(), 2).await.is_err());
    assert!(Client::connect(address).await.send_in(&hello("librdkafka", "2.16.0"), 3).await.is_err());
    two.says("this broker is starting and serves no clients yet");

    // Our commands ask for the age, and learn that the broker cannot know.
    let with_age = MetadataRequest { include_age: true, ..news.clone() };
    let answer = Client::connect(address).await.connection.send(&with_age).await.expect("an answer");
    assert_eq!(answer.topics[0].error_code, ErrorCode::LeaderNotAvailable);
    for words in [["topic", "list"], ["group", "list"]] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_highwater"));
        let ran = command.args(words).args(["--bootstrap", &address.to_string()]).output().expect("it runs");
        let said = String::from_utf8_lossy(&ran.stderr);
        assert!(!ran.status.success() && said.contains("is starting"), "{words:?}: {said}");
    }

    let _one = first.start();
    two.wait_ready();
    let answer = librdkafka(address).await.connection.send(&news).await.expect("an answer");
    assert_eq!((answer.topics[0].error_code, answer.brokers.len()), (ErrorCode::None, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn librdkafka_is_led_past_a_coordinator_that_has_gone() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let (first, second, _) = two_nodes(&dirs);
    let (one, deadline) = (first.start(), Instant::now() + PATIENCE);
    let other = Client::connect(one.address()).await;
    let (busy, stuck) = (librdkafka(one.address()).await, librdkafka(one.address()).await);
    second.start().kill();
    while listed(&other).await != [1] {
        pause(deadline, "broker 2 is fenced").await;
    }
    assert_eq!(listed(&busy).await, [1, 2]);

    let add = AddOffsetsToTxnRequest { transactional_id: "till".into(), ..Default::default() };
    let end = EndTxnRequest { transactional_id: "till".into(), ..Default::default() };
    other.connection.send(&add).await.expect("an answer");
    busy.connection.send(&add).await.expect("an answer");
    busy.connection.send(&end).await.expect("an answer");
    stuck.connection.send(&add).await.expect("an answer");
    while !stuck.connection.is_closed() {
        pause(deadline, "the stuck producer is woken").await;
    }
    // Their alarms would have rung first.
    assert!(listed(&other).await.contains(&1) && listed(&busy).await.contains(&1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_broker_waits_for_consumers_of_librdkafka_and_for_nobody_else() {
    const WAITS: &str = "waits for consumers of librdkafka";
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let (first, second, address) = two_nodes(&dirs);
    let _one = first.start();

    let two = second.start();
    let (other_reader, _writer) = (Client::connect(address).await, librdkafka(address).await);
    other_reader.connection.send(&FetchRequest::default()).await.expect("an answer");
    assert!(!two.stop_cleanly().contains(WAITS));

    let mut two = second.start();
    let reader = librdkafka(address).await;
    reader.connection.send(&FetchRequest::default()).await.expect("an answer");
    two.terminate();
    two.says(WAITS);
    assert!(listed(&reader).await.contains(&1));
    drop(reader);
    assert!(two.wait_end().success());
}
