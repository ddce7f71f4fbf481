//! Dead-letter records and redrives: timestamps, failure reasons, and protection against redriving a record twice.

use super::client::{Client, batch_of};
use super::dead_letters::highwater;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::share_groups::configure;
use crate::launcher::program;
use crate::retry::Retry;
use highwater_client::{
    AcknowledgeType, Cluster, ClusterOptions, FailureReason, ShareConsumer, ShareOptions, TcpDial,
};
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::time::Timestamp;
use highwater_protocol::messages::*;
use serde_json::Value;
use std::process::Stdio;
use std::time::{Duration, Instant};

const DLQ_TOPIC: &str = "dlq.billing";

/// Configures the group `billing` to start at the earliest offset and to use a dead-letter topic.
async fn configure_billing(client: &Client) {
    let settings =
        [("errors.deadletterqueue.topic.name", DLQ_TOPIC), ("share.auto.offset.reset", "earliest")];
    configure(client, "billing", &settings).await;
}

/// Rejects `records` records of a topic with `reason`.
async fn reject(broker: &Broker, topic: &str, records: usize, reason: &FailureReason) {
    let bootstrap = broker.address().to_string();
    let cluster =
        Cluster::new(TcpDial::default(), &bootstrap, ClusterOptions::default()).expect("an address");
    let options = ShareOptions::of_group("billing", format!("for {topic}"));
    let mut consumer = ShareConsumer::subscribe(cluster, options, [topic.to_owned()]);
    let (mut rejected, deadline) = (0, Instant::now() + TEST_TIMEOUT);
    while rejected < records {
        assert!(Instant::now() < deadline, "only {rejected} records of {topic} were delivered");
        for record in consumer.poll().await.expect("the poll succeeds") {
            consumer.acknowledge_failed(&record, AcknowledgeType::Reject, reason.clone());
            rejected += 1;
        }
    }
    assert_eq!(consumer.commit().await.expect("the write succeeds"), []);
    consumer.close().await.expect("the member leaves the group");
}

/// Waits for at least `count` dead-letter records, and returns them.
async fn wait_for_dead_letters(broker: &Broker, count: usize) -> Vec<Value> {
    let attempt = async || {
        let (_, output) = highwater(broker, &["dlq", "show", DLQ_TOPIC, "--json"]);
        let dead_letters: Vec<Value> =
            output.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        if dead_letters.len() >= count {
            return Ok(dead_letters);
        }
        Err(format!("{} of {count} dead-letter records: {output}\n{}", dead_letters.len(), broker.log()))
    };
    Retry::within(TEST_TIMEOUT).run_async(attempt).await
}

/// Returns how often each number below `values` occurs in the topic.
async fn count_copies(client: &Client, topic: &str, values: usize) -> Vec<usize> {
    let mut copies = vec![0; values];
    for (_, value) in client.read_all(topic, 0).await {
        copies[std::str::from_utf8(&value).expect("text").parse::<usize>().expect("a number")] += 1;
    }
    copies
}

fn numbers(count: usize) -> bytes::Bytes {
    let values: Vec<String> = (0..count).map(|value| value.to_string()).collect();
    batch_of(&values.iter().map(String::as_bytes).collect::<Vec<_>>())
}

/// The source records are years old. Neither retention nor the timestamp limit of the dead-letter topic may
/// affect their dead-letter records.
#[tokio::test]
async fn a_dead_letter_gets_a_new_timestamp_and_preserves_the_original() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    let dlq_settings =
        [("errors.deadletterqueue.group.enable", "true"), ("message.timestamp.before.max.ms", "3600000")];
    client.create_topic(DLQ_TOPIC, 1, &dlq_settings).await;
    configure_billing(&client).await;
    client.append("orders", 0, &[b"one pizza"]).await.expect("the write succeeds");
    reject(&broker, "orders", 1, &FailureReason::new(Some(3), "no price\n0:9 \u{1b}[2Jfor it\n")).await;

    let dead_letter = wait_for_dead_letters(&broker, 1).await.remove(0);
    assert_eq!(dead_letter["timestamp"], 1_700_000_000_000_i64, "the original record's timestamp");
    assert_eq!(
        (&dead_letter["exit_code"], &dead_letter["reason"]),
        (&3.into(), &"no price\n0:9 \u{1b}[2Jfor it\n".into())
    );
    let (_, output) = highwater(&broker, &["dlq", "show", DLQ_TOPIC, "--message", "no price"]);
    assert!(
        output.contains("\n    one pizza\n    exit code 3: no price\n      0:9 \\u{1b}[2Jfor it\n"),
        "{output}"
    );
    let (_, output) = highwater(&broker, &["dlq", "redrive", DLQ_TOPIC]);
    assert!(output.contains("1 record went back"), "{output}");
    let (_, output) = highwater(&broker, &["consume", "orders", "--json"]);
    let redriven: Value = serde_json::from_str(output.lines().last().expect("two records")).expect("JSON");
    assert!(redriven["timestamp"].as_i64() > dead_letter["timestamp"].as_i64(), "{output}");
    assert!(output.contains("__dlq.timestamp") && output.contains("1700000000000"), "{output}");
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_redrive_skips_a_deleted_topic_and_sends_the_other_records_once() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    configure_billing(&client).await;
    for topic in ["orders", "returns"] {
        client.create_topic(topic, 1, &[]).await;
        client.produce(topic, 0, numbers(3)).await.expect("a response");
        reject(&broker, topic, 3, &FailureReason::default()).await;
    }
    wait_for_dead_letters(&broker, 6).await;
    client.delete_topic("returns").await;
    for redriven in ["3 records went back", "0 records went back"] {
        let (code, output) = highwater(&broker, &["dlq", "redrive", DLQ_TOPIC]);
        assert_eq!((code, output.contains(redriven)), (Some(1), true), "{output}");
        assert!(output.contains("3 dead-letter records of returns-0 did not go back"), "{output}");
        assert!(output.contains("no such topic"), "{output}");
    }
    assert_eq!(count_copies(&client, "orders", 3).await, [2; 3]);
    let (_, output) = highwater(&broker, &["dlq", "list", "--json"]);
    assert!(output.contains(r#""letters":6,"waiting":3"#), "{output}");
    broker.stop_cleanly();
}

#[tokio::test]
async fn concurrent_redrives_send_each_record_once() {
    const RECORDS: usize = 600;
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    configure_billing(&client).await;
    client.produce("orders", 0, numbers(RECORDS)).await.expect("a response");
    reject(&broker, "orders", RECORDS, &FailureReason::default()).await;
    wait_for_dead_letters(&broker, RECORDS).await;
    let redrives: Vec<_> = (0..3).map(|_| spawn_redrive(&broker, &[])).collect();
    for redrive in redrives {
        assert!(redrive.wait_with_output().expect("the wait completes").status.success());
    }
    assert_eq!(count_copies(&client, "orders", RECORDS).await, [2; RECORDS]);
    broker.stop_cleanly();
}

fn spawn_redrive(broker: &Broker, flags: &[&str]) -> std::process::Child {
    let mut command = program();
    command.env("HIGHWATER_BOOTSTRAP", broker.address().to_string());
    command.args(["dlq", "redrive", DLQ_TOPIC]).args(flags).stdout(Stdio::null());
    command.spawn().expect("the command runs")
}

#[tokio::test]
async fn a_redrive_resumes_after_a_kill() {
    const RECORDS: usize = 100;
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    configure_billing(&client).await;
    client.produce("orders", 0, numbers(RECORDS)).await.expect("a response");
    reject(&broker, "orders", RECORDS, &FailureReason::default()).await;
    wait_for_dead_letters(&broker, RECORDS).await;
    let mut killed = spawn_redrive(&broker, &["--rate", "20"]);
    let deadline = Instant::now() + TEST_TIMEOUT;
    while count_copies(&client, "orders", RECORDS).await.iter().filter(|copies| **copies > 1).count() < 10 {
        assert!(Instant::now() < deadline, "no record is redriven");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    killed.kill().expect("the process runs");
    killed.wait().expect("the wait completes");
    let (code, output) = highwater(&broker, &["dlq", "redrive", DLQ_TOPIC]);
    assert_eq!(code, Some(0), "{output}");
    let copies = count_copies(&client, "orders", RECORDS).await;
    let twice = copies.iter().filter(|copies| **copies > 2).count();
    assert!(
        copies.iter().all(|copies| *copies >= 2) && twice <= 5,
        "at most 250 ms of records are duplicated: {copies:?}"
    );
    broker.stop_cleanly();
}

/// Earlier releases track redriven records in the committed offsets of a group.
#[tokio::test]
async fn a_redrive_respects_the_progress_of_an_earlier_release() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    configure_billing(&client).await;
    client.produce("orders", 0, numbers(6)).await.expect("a response");
    reject(&broker, "orders", 6, &FailureReason::default()).await;
    wait_for_dead_letters(&broker, 6).await;
    let partition = OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: 2,
        committed_metadata: Some("sent 4".to_owned()),
        ..Default::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: DLQ_TOPIC.to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: "highwater-redrive".to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    let response = client.send_in(&request, 8).await.expect("a response");
    assert!(!response.topics[0].partitions[0].error_code.is_error());
    let (_, output) = highwater(&broker, &["dlq", "redrive", DLQ_TOPIC, "--at", "0:3"]);
    assert!(output.contains("1 record went back"), "{output}");
    assert_eq!(
        client.committed("highwater-redrive", DLQ_TOPIC, 0).await,
        2,
        "the legacy group is kept up to date"
    );
    // Simulate the expiry of the group's offsets after a week.
    let delete_group = DeleteGroupsRequest { groups_names: vec!["highwater-redrive".to_owned()] };
    client.connection.send(&delete_group).await.expect("a response");
    let (_, output) = highwater(&broker, &["dlq", "redrive", DLQ_TOPIC]);
    assert!(output.contains("2 records went back"), "{output}");
    assert_eq!(count_copies(&client, "orders", 6).await, [1, 1, 2, 2, 1, 2]);
    assert_eq!(
        client.committed("highwater-redrive", DLQ_TOPIC, 0).await,
        -1,
        "the legacy group is not recreated"
    );
    broker.stop_cleanly();
}

/// In this situation Kafka dead-letters its own dead-letter records forever.
#[tokio::test]
async fn a_group_that_rejects_its_own_dead_letters_does_not_loop() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    configure_billing(&client).await;
    client.append("orders", 0, &[b"0"]).await.expect("the write succeeds");
    reject(&broker, "orders", 1, &FailureReason::new(Some(1), "no price")).await;
    wait_for_dead_letters(&broker, 1).await;
    // Reject the dead-letter record, and then the one that this second failure creates.
    reject(&broker, DLQ_TOPIC, 2, &FailureReason::new(Some(2), "no customer")).await;
    let records = wait_for_dead_letters(&broker, 2).await;
    let reasons: Vec<_> =
        records.iter().map(|dead_letter| (&dead_letter["from_topic"], &dead_letter["reason"])).collect();
    assert_eq!(reasons, [(&"orders".into(), &"no price".into()), (&"orders".into(), &"no customer".into())]);
    broker.wait_for_log("are dead-letter records already: they stay in this topic");
    assert_eq!(wait_for_dead_letters(&broker, 2).await.len(), 2, "no third dead-letter record is written");
    let (code, output) = highwater(&broker, &["dlq", "redrive", DLQ_TOPIC]);
    assert_eq!((code, output.contains("1 record went back")), (Some(0), true), "{output}");
    assert_eq!(count_copies(&client, "orders", 1).await, [2], "the record is redriven once");
    assert!(highwater(&broker, &["dlq", "list", "--json"]).1.contains(r#""waiting":0"#));
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_record_that_fits_only_compressed_is_redriven_compressed() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[("max.message.bytes", "10000")]).await;
    configure_billing(&client).await;
    let mut batch = BatchBuilder::new(Codec::Gzip);
    for value in [&b"small"[..], &[b'z'; 50_000], b"small"] {
        batch.push(Timestamp(1_700_000_000_000), None, Some(value), &[]);
    }
    client.produce("orders", 0, batch.build().bytes().clone()).await.expect("a response");
    reject(&broker, "orders", 3, &FailureReason::default()).await;
    wait_for_dead_letters(&broker, 3).await;
    let (code, output) = highwater(&broker, &["dlq", "redrive", DLQ_TOPIC]);
    assert_eq!((code, output.contains("3 records went back")), (Some(0), true), "{output}");
    let records = client.read_all("orders", 0).await;
    let large = records.iter().filter(|(_, value)| value.len() == 50_000).count();
    assert_eq!((records.len(), large), (6, 2));
}

#[tokio::test]
async fn a_keyless_dead_letter_for_a_compacted_topic_waits_without_blocking_others() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    let compacted = [("errors.deadletterqueue.group.enable", "true"), ("cleanup.policy", "compact")];
    client.create_topic(DLQ_TOPIC, 1, &compacted).await;
    configure_billing(&client).await;
    let mut batch = BatchBuilder::new(Codec::None);
    for key in [Some(&b"a"[..]), None, Some(b"b")] {
        batch.push(Timestamp(1_700_000_000_000), key, Some(b"one pizza"), &[]);
    }
    client.produce("orders", 0, batch.build().bytes().clone()).await.expect("a response");
    reject(&broker, "orders", 3, &FailureReason::default()).await;
    broker.wait_for_log(
        "topic dlq.billing is compacted and takes no dead-letter record without a key, but their records have none",
    );
    assert_eq!(wait_for_dead_letters(&broker, 2).await.len(), 2);
    highwater(&broker, &["topic", "alter", DLQ_TOPIC, "--config", "cleanup.policy=delete"]);
    wait_for_dead_letters(&broker, 3).await;
}
