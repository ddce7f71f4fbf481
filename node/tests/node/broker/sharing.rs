//! Share groups over the real protocol: who gets which records, and what a new process knows of it.

use super::client::Client;
use super::dead_letters::highwater;
use super::harness::{Broker, PATIENCE, Serve};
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
        // The group's coordinator is there once its topic is.
        let find = FindCoordinatorRequest { coordinator_keys: vec![group.to_owned()], ..Default::default() };
        client.connection.send(&find).await.expect("an answer");
        let heartbeat = ShareGroupHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: id.to_owned(),
            subscribed_topic_names: Some(vec![topic.to_owned()]),
            ..Default::default()
        };
        let assignment = loop {
            let answer = client.connection.send(&heartbeat).await.expect("an answer");
            match answer.error_code {
                ErrorCode::None => break answer.assignment.expect("who joins gets its partitions"),
                ErrorCode::CoordinatorNotAvailable
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::NotCoordinator => tokio::time::sleep(Duration::from_millis(20)).await,
                other => panic!("{other:?}: {:?}", answer.error_message),
            }
        };
        let topic = assignment.topic_partitions.first().expect("a topic").topic_id;
        Self { client, group, id: id.to_owned(), topic, session_epoch: 0 }
    }

    /// Takes up to so many records: their offsets, and how often each was delivered.
    pub(super) async fn take(&mut self, records_max: i32) -> Vec<(i64, i64, i16)> {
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
        let answer = self.client.connection.send(&request).await.expect("an answer");
        assert_eq!(answer.error_code, ErrorCode::None, "{:?}", answer.error_message);
        self.session_epoch += 1;
        let partitions = answer.responses.into_iter().flat_map(|topic| topic.partitions);
        let acquired = partitions.flat_map(|partition| {
            assert_eq!(partition.error_code, ErrorCode::None);
            assert!(!partition.records.is_empty(), "what was acquired is there");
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
        let answer = self.client.connection.send(&request).await.expect("an answer");
        assert_eq!(answer.error_code, ErrorCode::None, "{:?}", answer.error_message);
        self.session_epoch += 1;
        answer.responses[0].partitions[0].error_code
    }
}

/// Has the group begin with the first record.
async fn begin_with_the_first(client: &Client, group: &str) {
    configure(client, group, &[("share.auto.offset.reset", "earliest")]).await;
}

/// Sets these settings of a group.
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
    let answer = client.connection.send(&request).await.expect("an answer");
    assert_eq!(answer.responses[0].error_code, ErrorCode::None, "{:?}", answer.responses[0].error_message);
}

#[tokio::test]
async fn members_divide_a_partition_and_a_new_process_goes_on_from_there() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Serve::at(dir.path()).start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    begin_with_the_first(&client, "workers").await;
    for _ in 0..10 {
        client.append("orders", 0, &[b"order"]).await.expect("it is stored");
    }
    let mut a = Member::join(&broker, "workers", "a", "orders").await;
    let mut b = Member::join(&broker, "workers", "b", "orders").await;
    assert_eq!(a.take(4).await.first(), Some(&(0, 0, 1)), "each batch has one record");
    assert_eq!(b.take(3).await.first(), Some(&(4, 4, 1)));
    assert_eq!(a.acknowledge(0, 1, ACCEPT).await, ErrorCode::None);
    assert_eq!(a.acknowledge(2, 2, REJECT).await, ErrorCode::None);
    assert_eq!(a.acknowledge(3, 3, RELEASE).await, ErrorCode::None);
    assert_eq!(a.acknowledge(4, 4, ACCEPT).await, ErrorCode::InvalidRecordState, "another member has it");
    assert_eq!(b.take(1).await, [(3, 3, 2)], "what came back goes to whoever asks next");
    assert_eq!(b.acknowledge(3, 4, ACCEPT).await, ErrorCode::None);
    broker.kill();

    let broker = Serve::at(dir.path()).start();
    let mut c = Member::join(&broker, "workers", "c", "orders").await;
    let offsets: Vec<i64> = c.take(100).await.into_iter().flat_map(|(first, last, _)| first..=last).collect();
    assert_eq!(offsets, [5, 6, 7, 8, 9], "what b had not acknowledged, and the rest");
    broker.stop_cleanly();
}

#[tokio::test]
async fn what_a_member_had_goes_back_with_its_connection() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    begin_with_the_first(&client, "workers").await;
    client.append("orders", 0, &[b"one", b"two"]).await.expect("it is stored");
    let mut a = Member::join(&broker, "workers", "a", "orders").await;
    let mut b = Member::join(&broker, "workers", "b", "orders").await;
    assert_eq!(a.take(2).await, [(0, 1, 1)]);
    assert_eq!(b.take(2).await, []);
    drop(a);
    assert_eq!(b.take(2).await, [(0, 1, 2)], "a fetch that waits hears of it");
    broker.stop_cleanly();
}

/// Sets where a group begins in the partition of `orders`.
async fn begin_at(client: &Client, group: &str, start_offset: i64) -> ErrorCode {
    let partition = AlterShareGroupOffsetsRequestPartition { start_offset, ..Default::default() };
    let topic =
        AlterShareGroupOffsetsRequestTopic { topic_name: "orders".to_owned(), partitions: vec![partition] };
    let request = AlterShareGroupOffsetsRequest { group_id: group.to_owned(), topics: vec![topic] };
    let answer = client.connection.send(&request).await.expect("an answer");
    match answer.error_code {
        ErrorCode::None => answer.responses[0].partitions[0].error_code,
        refused => refused,
    }
}

#[tokio::test]
async fn a_group_that_is_told_where_to_begin_exists_from_then_on() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Serve::at(dir.path()).start();
    let client = Client::connect(broker.address()).await;
    let find = FindCoordinatorRequest { coordinator_keys: vec!["new".to_owned()], ..Default::default() };
    client.connection.send(&find).await.expect("an answer");
    let is_loading = async |client: &Client| {
        let answer = client.connection.send(&ListGroupsRequest::default()).await.expect("an answer");
        answer.error_code.is_error()
    };
    while is_loading(&client).await {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // The keeper of what groups have read is made now, and waited for.
    assert_eq!(begin_at(&client, "new", 2).await, ErrorCode::UnknownTopicOrPartition);
    client.create_topic("orders", 1, &[]).await;
    for _ in 0..4 {
        client.append("orders", 0, &[b"order"]).await.expect("it is stored");
    }
    let listed = async |client: &Client| {
        let answer = client.connection.send(&ListGroupsRequest::default()).await.expect("an answer");
        answer.groups.into_iter().map(|group| (group.group_id, group.group_state)).collect::<Vec<_>>()
    };
    assert_eq!(listed(&client).await, [], "where to begin in an unknown topic makes no group");
    assert_eq!(begin_at(&client, "new", 2).await, ErrorCode::None);
    assert_eq!(begin_at(&client, "other", 1).await, ErrorCode::None);
    assert_eq!(begin_at(&client, "", 1).await, ErrorCode::InvalidGroupId);
    let empty = |group: &str| (group.to_owned(), "Empty".to_owned());
    assert_eq!(listed(&client).await, [empty("new"), empty("other")]);
    broker.kill();

    let broker = Serve::at(dir.path()).start();
    let client = Client::connect(broker.address()).await;
    let mut member = Member::join(&broker, "new", "a", "orders").await;
    assert_eq!(
        member.take(100).await.first().map(|(first, ..)| *first),
        Some(2),
        "not behind the last record"
    );
    assert_eq!(begin_at(&client, "new", 0).await, ErrorCode::NonEmptyGroup);
    let delete = DeleteGroupsRequest { groups_names: vec!["other".to_owned()] };
    let deleted = client.connection.send(&delete).await.expect("an answer");
    assert_eq!(deleted.results[0].error_code, ErrorCode::None);
    assert_eq!(listed(&client).await, [("new".to_owned(), "Stable".to_owned())]);
    broker.stop_cleanly();
}

/// What `highwater group describe` says of a group, once that is as expected.
async fn described(broker: &Broker, group: &str, is_it: impl Fn(&Value) -> bool) -> Value {
    let attempt = async || {
        let told = super::quorum::until(broker, &["group", "describe", group, "--json"], |_| true);
        let mut described: Value = serde_json::from_str(&told).unwrap_or_else(|_| panic!("no JSON: {told}"));
        let described = described["groups"][0].take();
        if is_it(&described) { Ok(described) } else { Err(format!("{described:#}\n{}", broker.log())) }
    };
    Retry::within(PATIENCE).run_async(attempt).await
}

#[tokio::test]
async fn operators_see_what_a_group_has_what_comes_again_and_what_is_given_up() {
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
        client.append("orders", 0, &[b"order"]).await.expect("it is stored");
    }
    let mut member = Member::join(&broker, "workers", "a", "orders").await;
    member.take(4).await;
    for (offset, kind) in [(0, ACCEPT), (1, RELEASE), (2, REJECT)] {
        assert_eq!(member.acknowledge(offset, offset, kind).await, ErrorCode::None);
    }

    let group =
        described(&broker, "workers", |group| group["share"]["dead_letters"] == 1 && group["lag"] == 8).await;
    let share = &group["share"];
    assert_eq!((&share["in_flight"], &share["retrying"]), (&json!(1), &json!(1)), "{share:#}");
    assert_eq!(share["attempts"], json!({ "1": 2 }), "{group:#}");
    assert!(share["next_retry_seconds"].as_f64().is_some_and(|seconds| (1.0..=60.0).contains(&seconds)));
    assert!(share["in_flight_seconds"].as_f64() > Some(0.0) && group["lag_seconds"].as_f64() > Some(0.0));
    assert_eq!(group["partitions"][0]["share"]["in_flight"], 1);
    let (_, told) = highwater(&broker, &["group", "describe", "workers"]);
    for part in [
        "8 records behind",
        "1 record in flight, the oldest for",
        "; 1 record waits for another attempt, the next in",
        "1 dead letter in dlq.workers",
        "ATTEMPTS  RECORDS\n       1        2  ####",
    ] {
        assert!(told.contains(part), "{part}: {told}");
    }
    let (_, metrics) = broker.page("/metrics");
    for line in [
        "highwater_share_group_in_flight_records{group=\"workers\"} 1\n",
        "highwater_share_group_retrying_records{group=\"workers\"} 1\n",
        "highwater_group_lag_records{group=\"workers\"} 8\n",
    ] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }

    drop(member);
    described(&broker, "workers", |group| {
        group["share"]["in_flight"] == 0 && group["share"]["retrying"] == 2
    })
    .await;
    broker.kill();
    let broker = Serve::at(dir.path()).start();
    let group = described(&broker, "workers", |group| group["share"]["attempts"] == json!({ "1": 2 })).await;
    assert_eq!(group["lag"], 8, "nobody reads, and what is kept is shown: {group:#}");
    broker.stop_cleanly();
}
