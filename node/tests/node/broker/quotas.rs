//! Quotas of handler time (KIP-124) and of new connections (KIP-612), and how partitions share a fetch quota.

use super::client::{Client, FETCH_VERSION};
use super::harness::{Serve, TEST_TIMEOUT};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntryData, EntityData, FetchPartition, FetchRequest,
    FetchTopic, HeartbeatRequest, MetadataRequest, OpData,
};
use std::collections::BTreeSet;
use std::time::Instant;

/// Sets a quota for the default entity of a type, or removes it.
async fn set_default(client: &Client, entity_type: &str, key: &str, value: Option<f64>) {
    let entity = EntityData { entity_type: entity_type.to_owned(), entity_name: None };
    let op = OpData { key: key.to_owned(), value: value.unwrap_or(0.0), remove: value.is_none() };
    let entry = AlterClientQuotasRequestEntryData { entity: vec![entity], ops: vec![op] };
    let request = AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
    let response = client.connection.send(&request).await.unwrap();
    assert_eq!(response.entries[0].error_code, ErrorCode::None);
}

#[tokio::test]
async fn the_request_quota_throttles_every_api() {
    let broker = Serve::ephemeral().args(["--admin", "127.0.0.1:0"]).start();
    let client = Client::connect(broker.address()).await;
    let request_metadata = || async { client.connection.send(&MetadataRequest::default()).await.unwrap() };
    assert_eq!(request_metadata().await.throttle_time_ms, 0, "there is no quota");
    // Allow one millisecond of handler time in ten seconds.
    set_default(&client, "client-id", "request_percentage", Some(0.01)).await;
    let deadline = Instant::now() + TEST_TIMEOUT;
    while request_metadata().await.throttle_time_ms == 0 {
        assert!(Instant::now() < deadline, "nothing is throttled");
    }
    let heartbeat = client.connection.send(&HeartbeatRequest::default()).await.unwrap();
    assert!(
        (1..=1000).contains(&heartbeat.throttle_time_ms),
        "{heartbeat:?}: the delay is at most one quota window"
    );
    let (_, page) = broker.admin_get("/metrics");
    assert!(!page.contains("highwater_replies_throttled_total 0\n"), "connections are muted, too\n{page}");
    set_default(&client, "client-id", "request_percentage", None).await;
    assert_eq!(request_metadata().await.throttle_time_ms, 0, "the quota is gone");
    broker.stop_cleanly();
}

#[tokio::test]
async fn the_connection_rate_quota_rejects_connections_until_it_is_removed() {
    let broker = Serve::ephemeral().args(["--admin", "127.0.0.1:0"]).start();
    let client = Client::connect(broker.address()).await;
    set_default(&client, "ip", "connection_creation_rate", Some(1.0)).await;
    let deadline = Instant::now() + TEST_TIMEOUT;
    while Client::try_connect(broker.address()).await.is_ok() {
        assert!(Instant::now() < deadline, "no connection is rejected");
    }
    let (_, page) = broker.admin_get("/metrics");
    assert!(!page.contains("highwater_connections_throttled_total 0\n"), "{page}");
    set_default(&client, "ip", "connection_creation_rate", None).await;
    assert!(Client::try_connect(broker.address()).await.is_ok(), "new connections are accepted again");
    broker.stop_cleanly();
}

#[tokio::test]
async fn the_connection_limit_changes_without_a_restart() {
    let broker = Serve::ephemeral().set("max.connections.per.ip=1").start();
    let client = Client::connect(broker.address()).await;
    assert!(Client::try_connect(broker.address()).await.is_err(), "the limit is reached");
    client.set_broker_config("max.connections.per.ip", "2").await;
    let deadline = Instant::now() + TEST_TIMEOUT;
    while Client::try_connect(broker.address()).await.is_err() {
        assert!(Instant::now() < deadline, "the new limit does not apply");
    }
    broker.stop_cleanly();
}

#[tokio::test]
async fn the_partitions_of_a_throttled_consumer_take_turns() {
    let broker = Serve::ephemeral().set("quota.window.num=2").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 3, &[]).await;
    for partition in 0..3 {
        client.append("orders", partition, &[&[b'x'; 1500]]).await.unwrap();
    }
    // The quota limits a response to one batch.
    set_default(&client, "client-id", "consumer_byte_rate", Some(2000.0)).await;
    let requested =
        |partition| FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() };
    let topic = FetchTopic {
        topic: "orders".to_owned(),
        partitions: [0, 1, 2].map(requested).into(),
        ..Default::default()
    };
    let request = FetchRequest { min_bytes: 1, topics: vec![topic], ..Default::default() };
    let deadline = Instant::now() + TEST_TIMEOUT;
    let mut served = BTreeSet::new();
    while served.len() < 3 {
        assert!(Instant::now() < deadline, "only the partitions {served:?} deliver records");
        let response = client.send_in(&request, FETCH_VERSION).await.unwrap();
        let mut partitions = response.responses[0].partitions.clone();
        partitions.retain(|data| data.records.as_ref().is_some_and(|records| !records.is_empty()));
        assert!(partitions.len() <= 1, "the quota limits a response");
        served.extend(partitions.iter().map(|data| data.partition_index));
    }
}
