//! A broker inside the test's process, whose clock the test advances.

use super::client::{Client, FETCH_VERSION, Membership, accept, with_retries};
use super::harness::TEST_TIMEOUT;
use crate::retry::Retry;
use highwater::broker::Broker;
use highwater::clock::{Clock, FastForward, WallClockOffset};
use highwater::disk::RealDisk;
use highwater::meta_store::SledMeta;
use highwater::node::{NodeSetup, Platform};
use highwater_broker::maintenance::retention::run_retention;
use highwater_broker::runtime::Runtime;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::Endpoint;
use highwater_net_tcp::{SocketOptions, TcpListen};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic, FetchPartition, FetchRequest, FetchTopic,
};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);

async fn start(dir: &Path, time: &FastForward) -> (Broker, Client) {
    start_on(dir, time.clock()).await
}

async fn start_on(dir: &Path, clock: Clock) -> (Broker, Client) {
    let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let (listener, address) = ("PLAINTEXT".to_owned(), socket.local_addr().expect("the socket is bound"));
    let setup = NodeSetup {
        node_id: BrokerId(1),
        roles: Default::default(),
        data_dir: dir.to_owned(),
        cluster_id: None,
        initial_controllers: Vec::new(),
        bootstrap_servers: Vec::new(),
        fixed: Default::default(),
        endpoints: vec![Endpoint {
            listener: listener.clone(),
            host: address.ip().to_string(),
            port: address.port(),
        }],
        peer_address: None,
        open_files_max: 64,
        connections_max: 64,
        seed: [7; 32],
    };
    let platform = Platform {
        disk: Arc::new(RealDisk),
        open_meta_store: Box::new(|dir| Ok(Arc::new(SledMeta::open(&dir.join("store"))?))),
        open_peers: highwater::peers::alone(),
        move_door: None,
        control: tokio::runtime::Handle::current(),
    };
    let runtime = Runtime { clock, ..Runtime::real() };
    let listeners = vec![(listener, TcpListen::new(socket, SocketOptions::default()))];
    let broker = Broker::start_on(runtime, setup, platform, listeners).expect("the broker starts");
    (broker, Client::connect(address).await)
}

async fn wait_until(description: &str, condition: impl AsyncFnMut() -> bool) {
    Retry::within(TEST_TIMEOUT).interval_ms(5).until_async(description, condition).await;
}

#[tokio::test]
async fn a_fetch_waits_on_the_advanced_clock() {
    let (dir, time) = (tempfile::tempdir().unwrap(), FastForward::default());
    let (broker, client) = start(dir.path(), &time).await;
    client.create_topic("t", 1, &[]).await;
    time.advance(2 * HOUR);
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".to_owned(), partitions, ..Default::default() }];
    let request = FetchRequest { max_wait_ms: 3_600_000, min_bytes: 1, topics, ..Default::default() };
    let waiting = tokio::spawn(client.connection.begin_in(&request, FETCH_VERSION).await.unwrap().answer());
    let mut skipped = Duration::ZERO;
    wait_until("the fetch completes", async || {
        time.advance(HOUR / 20);
        skipped += HOUR / 20;
        waiting.is_finished()
    })
    .await;
    assert!(skipped >= HOUR, "time skipped before a request does not count towards its wait");
    assert_eq!(waiting.await.unwrap().unwrap().responses[0].partitions[0].error_code, ErrorCode::None);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn advancing_the_clock_triggers_retention() {
    let (dir, time) = (tempfile::tempdir().unwrap(), FastForward::default());
    let (broker, client) = start(dir.path(), &time).await;
    client.create_topic("t", 1, &[("message.timestamp.type", "LogAppendTime")]).await;
    client.append("t", 0, &[b"old"]).await.unwrap();
    time.advance(8 * 24 * HOUR);
    wait_until("the record is deleted", async || {
        client.fetch("t", 0, 0).await.error_code == ErrorCode::OffsetOutOfRange
    })
    .await;
    client.create_topic("later", 1, &[]).await;
    assert_eq!(client.append("t", 0, &[b"new"]).await.unwrap(), 1, "the broker still accepts writes");
    broker.shutdown().await.unwrap();
}

/// Advances the clock, and waits for a retention pass, which it detects by the deletion of a very old record.
async fn advance_and_run_retention(time: &FastForward, client: &Client, by: Duration) {
    let offset = client.append("ancient", 0, &[b"goes"]).await.unwrap();
    time.advance(by);
    wait_until("retention has run", async || {
        time.advance(Duration::from_secs(1));
        client.fetch("ancient", 0, offset).await.error_code == ErrorCode::OffsetOutOfRange
    })
    .await;
}

#[tokio::test]
async fn the_default_retention_counts_from_arrival_even_after_a_restart() {
    let (dir, time) = (tempfile::tempdir().unwrap(), FastForward::default());
    let (broker, client) = start(dir.path(), &time).await;
    client.create_topic("ancient", 1, &[("retention.ms", "604800000")]).await;
    client.create_topic("t", 1, &[]).await;
    client.append("t", 0, &[b"years old"]).await.unwrap();
    advance_and_run_retention(&time, &client, 3 * 24 * HOUR).await;
    broker.shutdown().await.unwrap();

    let (broker, client) = start(dir.path(), &time).await;
    for (days, expected) in [(3, ErrorCode::None), (2, ErrorCode::OffsetOutOfRange)] {
        advance_and_run_retention(&time, &client, days * 24 * HOUR).await;
        // The first pass may not have reached this topic yet.
        advance_and_run_retention(&time, &client, HOUR).await;
        assert_eq!(client.fetch("t", 0, 0).await.error_code, expected, "after {days} more days");
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_finding_names_the_share_group_that_holds_records_back() {
    let (dir, time) = (tempfile::tempdir().unwrap(), FastForward::default());
    let (broker, client) = start(dir.path(), &time).await;
    client.create_topic("t", 1, &[]).await;
    client.append("t", 0, &[b"job"]).await.unwrap();
    // A group's first member creates the offsets topic.
    client.join("other").await;
    for (start_offset, is_held) in [(0, true), (1, false)] {
        let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset }];
        let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: "t".to_owned(), partitions }];
        let request = AlterShareGroupOffsetsRequest { group_id: "cooks".to_owned(), topics };
        with_retries("the reset", async || {
            let response = client.connection.send(&request).await?;
            accept(response.error_code)?;
            accept(response.responses[0].partitions[0].error_code)
        })
        .await;
        wait_until("the finding follows the group", async || {
            time.advance(8 * 24 * HOUR);
            run_retention(broker.node().shell()).await;
            let findings = broker.node().health_findings();
            findings.iter().any(|it| it.kind == "retention_held" && it.problem.contains("cooks")) == is_held
        })
        .await;
        assert_eq!(client.fetch("t", 0, 0).await.error_code == ErrorCode::None, is_held);
    }
    broker.shutdown().await.unwrap();
}

/// Returns whether the record and the committed offset still exist.
async fn are_retained(client: &Client) -> (bool, bool) {
    (client.fetch("t", 0, 0).await.error_code == ErrorCode::None, client.committed("g", "t", 0).await == 1)
}

#[tokio::test]
async fn a_wall_clock_that_jumps_deletes_nothing_for_an_hour() {
    let (dir, time, error) =
        (tempfile::tempdir().unwrap(), FastForward::default(), WallClockOffset::default());
    let (broker, client) = start_on(dir.path(), error.apply_to(time.clock())).await;
    client.create_topic("ancient", 1, &[("retention.ms", "604800000")]).await;
    client.create_topic("t", 1, &[("message.timestamp.type", "LogAppendTime")]).await;
    client.append("t", 0, &[b"young"]).await.unwrap();
    let member = client.join("g").await;
    client.commit(&member, "t", 0, 1).await.unwrap();
    // The member's session ends, so that its offset begins to age.
    advance_and_run_retention(&time, &client, HOUR).await;

    error.set(30 * 24 * 3_600_000);
    for _ in 0..2 {
        advance_and_run_retention(&time, &client, HOUR / 5).await;
    }
    assert_eq!(are_retained(&client).await, (true, true), "after a jump");

    broker.shutdown().await.unwrap();
    let (broker, client) = start_on(dir.path(), error.apply_to(time.clock())).await;
    assert_eq!(client.committed("g", "t", 0).await, 1);
    for _ in 0..2 {
        advance_and_run_retention(&time, &client, HOUR / 5).await;
    }
    assert_eq!(are_retained(&client).await, (true, true), "after a start with the wrong clock");

    wait_until("the broker trusts the new time", async || {
        time.advance(HOUR / 5);
        are_retained(&client).await == (false, false)
    })
    .await;
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_offset_that_is_committed_while_the_clock_is_behind_survives_its_correction() {
    let dir = tempfile::tempdir().unwrap();
    let time = FastForward::default();
    let error = WallClockOffset::default();
    let (broker, client) = start_on(dir.path(), error.apply_to(time.clock())).await;
    client.create_topic("ancient", 1, &[("retention.ms", "604800000")]).await;
    client.create_topic("t", 1, &[]).await;
    // A group's first member creates the offsets topic.
    client.join("other").await;

    error.set(-30 * 24 * 3_600_000);
    let without_member = Membership { group: "g".to_owned(), member_id: String::new(), generation: -1 };
    with_retries("the commit", || client.commit(&without_member, "t", 0, 1)).await;
    error.set(0);
    for _ in 0..3 {
        advance_and_run_retention(&time, &client, HOUR).await;
    }
    assert_eq!(client.committed("g", "t", 0).await, 1);
    broker.shutdown().await.unwrap();
}
