//! Share groups at the protocol level: record acquisition, and the state that survives a restart.

use super::client::Client;
use super::dead_letters::highwater;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use crate::retry::Retry;
use highwater_protocol::messages::*;
use highwater_protocol::{ErrorCode, Uuid};
use serde_json::{Value, json};
use std::time::Duration;

pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;

/// A member of a share group that reads one partition.
pub(super) struct Member {
    client: Client,
    group: &'static str,
    id: String,
    topic: Uuid,
    session_epoch: i32,
}

impl Member {
    pub(super) async fn join(broker: &Broker, group: &'static str, id: &str, topic: &str) -> Self {
        let client = Client::connect(broker.address()).await;
        // FindCoordinator creates the offsets topic, which the group coordinator needs.
        let find = FindCoordinatorRequest { coordinator_keys: vec![group.to_owned()], ..Default::default() };
        client.connection.send(&find).await.expect("a response");
        let heartbeat = ShareGroupHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: id.to_owned(),
            subscribed_topic_names: Some(vec![topic.to_owned()]),
            ..Default::default()
        };
        let assignment = loop {
            let response = client.connection.send(&heartbeat).await.expect("a response");
            match response.error_code {
                ErrorCode::None => break response.assignment.expect("a new member gets an assignment"),
                ErrorCode::CoordinatorNotAvailable
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::NotCoordinator => tokio::time::sleep(Duration::from_millis(20)).await,
                other => panic!("{other:?}: {:?}", response.error_message),
            }
        };
        let topic = assignment.topic_partitions.first().expect("a topic").topic_id;
        Self { client, group, id: id.to_owned(), topic, session_epoch: 0 }
    }

    /// Acquires up to `records_max` records. Returns the first offset, last offset and delivery count of each range.
    pub(super) async fn acquire(&mut self, records_max: i32) -> Vec<(i64, i64, i16)> {
        let partition = ShareFetchRequestFetchPartition::default();
        let topics = vec![ShareFetchRequestFetchTopic { topic_id: self.topic, partitions: vec![partition] }];
        let request = ShareFetchRequest {
            group_id: Some(self.group.to_owned()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.session_epoch,
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records: records_max,
            share_acquire_mode: 1,
            topics: if self.session_epoch == 0 { topics } else { Vec::new() },
            ..Default::default()
        };
        let response = self.client.connection.send(&request).await.expect("a response");
        assert_eq!(response.error_code, ErrorCode::None, "{:?}", response.error_message);
        self.session_epoch += 1;
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        let acquired = partitions.flat_map(|partition| {
            assert_eq!(partition.error_code, ErrorCode::None);
            assert!(!partition.records.is_empty(), "the response contains the acquired records");
            partition.acquired_records
        });
        acquired.map(|run| (run.first_offset, run.last_offset, run.delivery_count)).collect()
    }

    pub(super) async fn acknowledge(&mut self, first_offset: i64, last_offset: i64, kind: i8) -> ErrorCode {
        let batch = AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: vec![kind],
            ..Default::default()
        };
        let partition = AcknowledgePartition { partition_index: 0, acknowledgement_batches: vec![batch] };
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group.to_owned()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.session_epoch,
            topics: vec![AcknowledgeTopic { topic_id: self.topic, partitions: vec![partition] }],
            ..Default::default()
        };
        let response = self.client.connection.send(&request).await.expect("a response");
        assert_eq!(response.error_code, ErrorCode::None, "{:?}", response.error_message);
        self.session_epoch += 1;
        response.responses[0].partitions[0].error_code
    }
}

/// Makes the group start at the earliest offset.
async fn start_from_earliest(client: &Client, group: &str) {
    configure(client, group, &[("share.auto.offset.reset", "earliest")]).await;
}

/// Alters the configuration of a group.
pub(crate) async fn configure(client: &Client, group: &str, settings: &[(&str, &str)]) {
    let config = |(name, value): &(&str, &str)| IncrementalAlterConfigsRequestAlterableConfig {
        name: (*name).to_owned(),
        config_operation: 0,
        value: Some((*value).to_owned()),
    };
    let resource = IncrementalAlterConfigsRequestResource {
        resource_type: 32,
        resource_name: group.to_owned(),
        configs: settings.iter().map(config).collect(),
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let response = client.connection.send(&request).await.expect("a response");
    assert_eq!(
        response.responses[0].error_code,
        ErrorCode::None,
        "{:?}",
        response.responses[0].error_message
    );
}

#[tokio::test]
async fn members_share_a_partition_and_acknowledgements_survive_a_kill() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Serve::at(dir.path()).start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    start_from_earliest(&client, "workers").await;
    for _ in 0..10 {
        client.append("orders", 0, &[b"order"]).await.expect("the write succeeds");
    }
    let mut a = Member::join(&broker, "workers", "a", "orders").await;
    let mut b = Member::join(&broker, "workers", "b", "orders").await;
    assert_eq!(a.acquire(4).await.first(), Some(&(0, 0, 1)), "each batch has one record");
    assert_eq!(b.acquire(3).await.first(), Some(&(4, 4, 1)));
    assert_eq!(a.acknowledge(0, 1, ACCEPT).await, ErrorCode::None);
    assert_eq!(a.acknowledge(2, 2, REJECT).await, ErrorCode::None);
    assert_eq!(a.acknowledge(3, 3, RELEASE).await, ErrorCode::None);
    assert_eq!(
        a.acknowledge(4, 4, ACCEPT).await,
        ErrorCode::InvalidRecordState,
        "another member has acquired the record"
    );
    assert_eq!(b.acquire(1).await, [(3, 3, 2)], "the next fetch acquires the released record");
    assert_eq!(b.acknowledge(3, 4, ACCEPT).await, ErrorCode::None);
    broker.kill();

    let broker = Serve::at(dir.path()).start();
    let mut c = Member::join(&broker, "workers", "c", "orders").await;
    let offsets: Vec<i64> =
        c.acquire(100).await.into_iter().flat_map(|(first, last, _)| first..=last).collect();
    assert_eq!(offsets, [5, 6, 7, 8, 9], "all unacknowledged records are delivered");
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_disconnect_releases_the_members_acquired_records() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    start_from_earliest(&client, "workers").await;
    client.append("orders", 0, &[b"one", b"two"]).await.expect("the write succeeds");
    let mut a = Member::join(&broker, "workers", "a", "orders").await;
    let mut b = Member::join(&broker, "workers", "b", "orders").await;
    assert_eq!(a.acquire(2).await, [(0, 1, 1)]);
    assert_eq!(b.acquire(2).await, []);
    drop(a);
    assert_eq!(b.acquire(2).await, [(0, 1, 2)], "a waiting fetch acquires the released records");
    broker.stop_cleanly();
}

/// Sets a group's start offset in partition 0 of `orders`.
async fn set_start_offset(client: &Client, group: &str, start_offset: i64) -> ErrorCode {
    let partition = AlterShareGroupOffsetsRequestPartition { start_offset, ..Default::default() };
    let topic =
        AlterShareGroupOffsetsRequestTopic { topic_name: "orders".to_owned(), partitions: vec![partition] };
    let request = AlterShareGroupOffsetsRequest { group_id: group.to_owned(), topics: vec![topic] };
    let response = client.connection.send(&request).await.expect("a response");
    match response.error_code {
        ErrorCode::None => response.responses[0].partitions[0].error_code,
        error => error,
    }
}

#[tokio::test]
async fn setting_a_start_offset_creates_the_group() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Serve::at(dir.path()).start();
    let client = Client::connect(broker.address()).await;
    let find = FindCoordinatorRequest { coordinator_keys: vec!["new".to_owned()], ..Default::default() };
    client.connection.send(&find).await.expect("a response");
    let is_loading = async |client: &Client| {
        // ListGroups alone succeeds before the broker has started any coordinator.
        let describe = DescribeGroupsRequest { groups: vec!["new".to_owned()], ..Default::default() };
        let described = client.connection.send(&describe).await.expect("a response");
        let response = client.connection.send(&ListGroupsRequest::default()).await.expect("a response");
        described.groups[0].error_code == ErrorCode::NotCoordinator || response.error_code.is_error()
    };
    while is_loading(&client).await {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // This request creates the share state topic, and waits for its coordinator.
    assert_eq!(set_start_offset(&client, "new", 2).await, ErrorCode::UnknownTopicOrPartition);
    client.create_topic("orders", 1, &[]).await;
    for _ in 0..4 {
        client.append("orders", 0, &[b"order"]).await.expect("the write succeeds");
    }
    let listed = async |client: &Client| {
        let response = client.connection.send(&ListGroupsRequest::default()).await.expect("a response");
        response.groups.into_iter().map(|group| (group.group_id, group.group_state)).collect::<Vec<_>>()
    };
    assert_eq!(listed(&client).await, [], "an offset for an unknown topic creates no group");
    assert_eq!(set_start_offset(&client, "new", 2).await, ErrorCode::None);
    assert_eq!(set_start_offset(&client, "other", 1).await, ErrorCode::None);
    assert_eq!(set_start_offset(&client, "", 1).await, ErrorCode::InvalidGroupId);
    let empty = |group: &str| (group.to_owned(), "Empty".to_owned());
    assert_eq!(listed(&client).await, [empty("new"), empty("other")]);
    broker.kill();

    let broker = Serve::at(dir.path()).start();
    let client = Client::connect(broker.address()).await;
    let mut member = Member::join(&broker, "new", "a", "orders").await;
    assert_eq!(
        member.acquire(100).await.first().map(|(first, ..)| *first),
        Some(2),
        "the group starts at the configured offset"
    );
    assert_eq!(set_start_offset(&client, "new", 0).await, ErrorCode::NonEmptyGroup);
    let delete = DeleteGroupsRequest { groups_names: vec!["other".to_owned()] };
    let deleted = client.connection.send(&delete).await.expect("a response");
    assert_eq!(deleted.results[0].error_code, ErrorCode::None);
    assert_eq!(listed(&client).await, [("new".to_owned(), "Stable".to_owned())]);
    broker.stop_cleanly();
}

/// Repeats `highwater group describe` until the group satisfies `condition`, and returns its description.
async fn wait_for_group(broker: &Broker, group: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let attempt = async || {
        let output =
            super::quorum::wait_for_output(broker, &["group", "describe", group, "--json"], |_| true);
        let mut described: Value =
            serde_json::from_str(&output).unwrap_or_else(|_| panic!("no JSON: {output}"));
        let described = described["groups"][0].take();
        if condition(&described) { Ok(described) } else { Err(format!("{described:#}\n{}", broker.log())) }
    };
    Retry::within(TEST_TIMEOUT).run_async(attempt).await
}

#[tokio::test]
async fn describe_and_metrics_show_in_flight_retrying_and_dead_lettered_records() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Serve::at(dir.path()).args(["--admin", "127.0.0.1:0"]).start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("highwater.retry.delay.ms", "60000"),
        ("errors.deadletterqueue.topic.name", "dlq.workers"),
    ];
    configure(&client, "workers", &settings).await;
    for _ in 0..10 {
        client.append("orders", 0, &[b"order"]).await.expect("the write succeeds");
    }
    let mut member = Member::join(&broker, "workers", "a", "orders").await;
    member.acquire(4).await;
    for (offset, kind) in [(0, ACCEPT), (1, RELEASE), (2, REJECT)] {
        assert_eq!(member.acknowledge(offset, offset, kind).await, ErrorCode::None);
    }

    let group =
        wait_for_group(&broker, "workers", |group| group["share"]["dead_letters"] == 1 && group["lag"] == 8)
            .await;
    let share = &group["share"];
    assert_eq!((&share["in_flight"], &share["retrying"]), (&json!(1), &json!(1)), "{share:#}");
    assert_eq!(share["attempts"], json!({ "1": 2 }), "{group:#}");
    assert!(share["next_retry_seconds"].as_f64().is_some_and(|seconds| (1.0..=60.0).contains(&seconds)));
    assert!(share["in_flight_seconds"].as_f64() > Some(0.0) && group["lag_seconds"].as_f64() > Some(0.0));
    assert_eq!(group["partitions"][0]["share"]["in_flight"], 1);
    let (_, output) = highwater(&broker, &["group", "describe", "workers"]);
    for part in [
        "8 records behind",
        "1 record in flight, the oldest for",
        "; 1 record waits for another attempt, the next in",
        "1 dead letter in dlq.workers",
        "ATTEMPTS  RECORDS\n       1        2  ####",
    ] {
        assert!(output.contains(part), "{part}: {output}");
    }
    let (_, metrics) = broker.admin_get("/metrics");
    for line in [
        "highwater_share_group_in_flight_records{group=\"workers\"} 1\n",
        "highwater_share_group_retrying_records{group=\"workers\"} 1\n",
        "highwater_group_lag_records{group=\"workers\"} 8\n",
    ] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }

    drop(member);
    wait_for_group(&broker, "workers", |group| {
        group["share"]["in_flight"] == 0 && group["share"]["retrying"] == 2
    })
    .await;
    broker.kill();
    let broker = Serve::at(dir.path()).start();
    let group =
        wait_for_group(&broker, "workers", |group| group["share"]["attempts"] == json!({ "1": 2 })).await;
    assert_eq!(group["lag"], 8, "the persisted state is shown without members: {group:#}");
    broker.stop_cleanly();
}
