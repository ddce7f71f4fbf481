//! An expensive request must not delay other clients.

use super::client::Client;
use super::harness::{Serve, TEST_TIMEOUT};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ConsumerGroupHeartbeatRequest, CreatableTopic, CreateTopicsRequest, FindCoordinatorRequest,
};
use std::time::{Duration, Instant};

fn join(group: &str, pattern: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: "m".to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some(pattern.to_owned()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_subscription_regex_blocks_neither_topic_creation_nor_other_regexes() {
    let broker = Serve::ephemeral().set("offsets.topic.num.partitions=1").start();
    let (client, slow) = (Client::connect(broker.address()).await, Client::connect(broker.address()).await);
    let topic = |n| CreatableTopic {
        name: format!("{n:a>100}"),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let topics = CreateTopicsRequest {
        topics: (0..300).map(topic).collect(),
        timeout_ms: 60_000,
        ..Default::default()
    };
    client.connection.send(&topics).await.expect("a response");
    client
        .send_in(&FindCoordinatorRequest { key: "g".into(), ..Default::default() }, 2)
        .await
        .expect("a response");
    let deadline = Instant::now() + TEST_TIMEOUT;
    while client.connection.send(&join("first", "x")).await.expect("a response").error_code.is_error() {
        assert!(Instant::now() < deadline, "the coordinator does not load");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let costly = join("slow", &"(?:[ -~]*){1000}".repeat(8));
    let pending = slow.connection.begin_in(&costly, 1).await.expect("the request is sent");
    let matching = tokio::spawn(pending.answer());
    client.create_topic("orders", 1, &[]).await;
    assert_eq!(client.append("orders", 0, &[b"one"]).await, Ok(0));
    let invalid = client.connection.send(&join("quick", "(")).await.expect("a response");
    assert_eq!(invalid.error_code, ErrorCode::InvalidRegularExpression);
    assert!(!matching.is_finished(), "the others have waited for the slow pattern");
}
