//! Dead letters and their way back: their time, their reasons, and that each goes back once whatever happens.

use super::client::{Client, batch_of};
use super::dead_letters::highwater;
use super::harness::{Broker, PATIENCE, Serve};
use super::sharing::configure;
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

const LETTERS: &str = "dlq.billing";

/// A group that begins with the first record, and its letters' topic.
async fn billing(client: &Client) {
    let settings = [("errors.deadletterqueue.topic.name", LETTERS), ("share.auto.offset.reset", "earliest")];
    configure(client, "billing", &settings).await;
}

/// Gives up so many records of a topic for a reason.
async fn reject(broker: &Broker, topic: &str, records: usize, reason: &FailureReason) {
    let bootstrap = broker.address().to_string();
    let cluster =
        Cluster::new(TcpDial::default(), &bootstrap, ClusterOptions::default()).expect("an address");
    let options = ShareOptions::of_group("billing", format!("for {topic}"));
    let mut consumer = ShareConsumer::subscribe(cluster, options, [topic.to_owned()]);
    let (mut rejected, deadline) = (0, Instant::now() + PATIENCE);
    while rejected < records {
        assert!(Instant::now() < deadline, "{rejected} records of {topic} have come");
        for record in consumer.poll().await.expect("the group takes the member") {
            consumer.acknowledge_failed(&record, AcknowledgeType::Reject, reason.clone());
            rejected += 1;
        }
    }
    assert_eq!(consumer.commit().await.expect("it is stored"), []);
    consumer.close().await.expect("it leaves");
}

/// The letters, once there are so many.
async fn letters(broker: &Broker, count: usize) -> Vec<Value> {
    let attempt = async || {
        let (_, told) = highwater(broker, &["dlq", "show", LETTERS, "--json"]);
        let letters: Vec<Value> = told.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        if letters.len() >= count {
            return Ok(letters);
        }
        Err(format!("{} letters of {count}: {told}\n{}", letters.len(), broker.log()))
    };
    Retry::within(PATIENCE).run_async(attempt).await
}

/// How often each value is there.
async fn copies(client: &Client, topic: &str, values: usize) -> Vec<usize> {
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

/// The records here are years old. Neither the topic's retention nor its limit for old records may concern their letters.
#[tokio::test]
async fn a_letter_has_the_time_of_its_writing_and_knows_that_of_its_record() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    let young =
        [("errors.deadletterqueue.group.enable", "true"), ("message.timestamp.before.max.ms", "3600000")];
    client.create_topic(LETTERS, 1, &young).await;
    billing(&client).await;
    client.append("orders", 0, &[b"one pizza"]).await.expect("it is stored");
    reject(&broker, "orders", 1, &FailureReason::new(Some(3), "no price\n0:9 \u{1b}[2Jfor it\n")).await;

    let letter = letters(&broker, 1).await.remove(0);
    assert_eq!(letter["timestamp"], 1_700_000_000_000_i64, "the record's own time");
    assert_eq!(
        (&letter["exit_code"], &letter["reason"]),
        (&3.into(), &"no price\n0:9 \u{1b}[2Jfor it\n".into())
    );
    let (_, told) = highwater(&broker, &["dlq", "show", LETTERS, "--message", "no price"]);
    assert!(
        told.contains("\n    one pizza\n    exit code 3: no price\n      0:9 \\u{1b}[2Jfor it\n"),
        "{told}"
    );
    let (_, told) = highwater(&broker, &["dlq", "redrive", LETTERS]);
    assert!(told.contains("1 record went back"), "{told}");
    let (_, told) = highwater(&broker, &["consume", "orders", "--json"]);
    let back: Value = serde_json::from_str(told.lines().last().expect("two records")).expect("JSON");
    assert!(back["timestamp"].as_i64() > letter["timestamp"].as_i64(), "{told}");
    assert!(told.contains("__dlq.timestamp") && told.contains("1700000000000"), "{told}");
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_letter_that_cannot_go_back_stays_and_the_others_go_once() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    billing(&client).await;
    for topic in ["orders", "returns"] {
        client.create_topic(topic, 1, &[]).await;
        client.produce(topic, 0, numbers(3)).await.expect("an answer");
        reject(&broker, topic, 3, &FailureReason::default()).await;
    }
    letters(&broker, 6).await;
    client.delete_topic("returns").await;
    for back in ["3 records went back", "0 records went back"] {
        let (code, told) = highwater(&broker, &["dlq", "redrive", LETTERS]);
        assert_eq!((code, told.contains(back)), (Some(1), true), "{told}");
        assert!(told.contains("3 dead-letter records of returns-0 did not go back"), "{told}");
        assert!(told.contains("no such topic"), "{told}");
    }
    assert_eq!(copies(&client, "orders", 3).await, [2; 3]);
    let (_, told) = highwater(&broker, &["dlq", "list", "--json"]);
    assert!(told.contains(r#""letters":6,"waiting":3"#), "{told}");
    broker.stop_cleanly();
}

#[tokio::test]
async fn redrives_at_the_same_time_send_each_letter_once() {
    const RECORDS: usize = 600;
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    billing(&client).await;
    client.produce("orders", 0, numbers(RECORDS)).await.expect("an answer");
    reject(&broker, "orders", RECORDS, &FailureReason::default()).await;
    letters(&broker, RECORDS).await;
    let redrives: Vec<_> = (0..3).map(|_| redrive(&broker, &[])).collect();
    for redrive in redrives {
        assert!(redrive.wait_with_output().expect("it ends").status.success());
    }
    assert_eq!(copies(&client, "orders", RECORDS).await, [2; RECORDS]);
    broker.stop_cleanly();
}

fn redrive(broker: &Broker, more: &[&str]) -> std::process::Child {
    let mut command = program();
    command.env("HIGHWATER_BOOTSTRAP", broker.address().to_string());
    command.args(["dlq", "redrive", LETTERS]).args(more).stdout(Stdio::null());
    command.spawn().expect("the command runs")
}

#[tokio::test]
async fn the_next_redrive_goes_on_where_one_was_killed() {
    const RECORDS: usize = 100;
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    billing(&client).await;
    client.produce("orders", 0, numbers(RECORDS)).await.expect("an answer");
    reject(&broker, "orders", RECORDS, &FailureReason::default()).await;
    letters(&broker, RECORDS).await;
    let mut killed = redrive(&broker, &["--rate", "20"]);
    let deadline = Instant::now() + PATIENCE;
    while copies(&client, "orders", RECORDS).await.iter().filter(|copies| **copies > 1).count() < 10 {
        assert!(Instant::now() < deadline, "nothing goes back");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    killed.kill().expect("it runs");
    killed.wait().expect("it ends");
    let (code, told) = highwater(&broker, &["dlq", "redrive", LETTERS]);
    assert_eq!(code, Some(0), "{told}");
    let copies = copies(&client, "orders", RECORDS).await;
    let twice = copies.iter().filter(|copies| **copies > 2).count();
    assert!(
        copies.iter().all(|copies| *copies >= 2) && twice <= 5,
        "those of a quarter of a second: {copies:?}"
    );
    broker.stop_cleanly();
}

/// Earlier releases remember in the offsets of a group what was sent back.
#[tokio::test]
async fn what_an_earlier_release_sent_back_counts() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    billing(&client).await;
    client.produce("orders", 0, numbers(6)).await.expect("an answer");
    reject(&broker, "orders", 6, &FailureReason::default()).await;
    letters(&broker, 6).await;
    let partition = OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: 2,
        committed_metadata: Some("sent 4".to_owned()),
        ..Default::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: LETTERS.to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: "highwater-redrive".to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    let answer = client.send_in(&request, 8).await.expect("an answer");
    assert!(!answer.topics[0].partitions[0].error_code.is_error());
    let (_, told) = highwater(&broker, &["dlq", "redrive", LETTERS, "--at", "0:3"]);
    assert!(told.contains("1 record went back"), "{told}");
    assert_eq!(client.committed("highwater-redrive", LETTERS, 0).await, 2, "and it hears of others");
    // Its memory ends after a week.
    let forget = DeleteGroupsRequest { groups_names: vec!["highwater-redrive".to_owned()] };
    client.connection.send(&forget).await.expect("an answer");
    let (_, told) = highwater(&broker, &["dlq", "redrive", LETTERS]);
    assert!(told.contains("2 records went back"), "{told}");
    assert_eq!(copies(&client, "orders", 6).await, [1, 1, 2, 2, 1, 2]);
    assert_eq!(client.committed("highwater-redrive", LETTERS, 0).await, -1, "nobody needs it any more");
    broker.stop_cleanly();
}

/// Kafka writes letters about letters without end here.
#[tokio::test]
async fn a_group_that_works_on_its_own_letters_comes_to_an_end() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    billing(&client).await;
    client.append("orders", 0, &[b"0"]).await.expect("it is stored");
    reject(&broker, "orders", 1, &FailureReason::new(Some(1), "no price")).await;
    letters(&broker, 1).await;
    // The letter, and the one about its second failure.
    reject(&broker, LETTERS, 2, &FailureReason::new(Some(2), "no customer")).await;
    let told = letters(&broker, 2).await;
    let reasons: Vec<_> = told.iter().map(|letter| (&letter["from_topic"], &letter["reason"])).collect();
    assert_eq!(reasons, [(&"orders".into(), &"no price".into()), (&"orders".into(), &"no customer".into())]);
    broker.says("are dead-letter records already: they stay in this topic");
    assert_eq!(letters(&broker, 2).await.len(), 2, "and no third");
    let (code, told) = highwater(&broker, &["dlq", "redrive", LETTERS]);
    assert_eq!((code, told.contains("1 record went back")), (Some(0), true), "{told}");
    assert_eq!(copies(&client, "orders", 1).await, [2], "it is one record");
    assert!(highwater(&broker, &["dlq", "list", "--json"]).1.contains(r#""waiting":0"#));
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_record_that_fitted_only_compressed_goes_back_compressed() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[("max.message.bytes", "10000")]).await;
    billing(&client).await;
    let mut batch = BatchBuilder::new(Codec::Gzip);
    for value in [&b"small"[..], &[b'z'; 50_000], b"small"] {
        batch.push(Timestamp(1_700_000_000_000), None, Some(value), &[]);
    }
    client.produce("orders", 0, batch.build().bytes().clone()).await.expect("an answer");
    reject(&broker, "orders", 3, &FailureReason::default()).await;
    letters(&broker, 3).await;
    let (code, told) = highwater(&broker, &["dlq", "redrive", LETTERS]);
    assert_eq!((code, told.contains("3 records went back")), (Some(0), true), "{told}");
    let records = client.read_all("orders", 0).await;
    let large = records.iter().filter(|(_, value)| value.len() == 50_000).count();
    assert_eq!((records.len(), large), (6, 2));
}

#[tokio::test]
async fn a_letter_without_a_key_waits_before_a_compacted_topic_and_holds_up_no_other() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    let compacted = [("errors.deadletterqueue.group.enable", "true"), ("cleanup.policy", "compact")];
    client.create_topic(LETTERS, 1, &compacted).await;
    billing(&client).await;
    let mut batch = BatchBuilder::new(Codec::None);
    for key in [Some(&b"a"[..]), None, Some(b"b")] {
        batch.push(Timestamp(1_700_000_000_000), key, Some(b"one pizza"), &[]);
    }
    client.produce("orders", 0, batch.build().bytes().clone()).await.expect("an answer");
    reject(&broker, "orders", 3, &FailureReason::default()).await;
    broker.says(
        "topic dlq.billing is compacted and takes no dead-letter record without a key, but their records have none",
    );
    assert_eq!(letters(&broker, 2).await.len(), 2);
    highwater(&broker, &["topic", "alter", LETTERS, "--config", "cleanup.policy=delete"]);
    letters(&broker, 3).await;
}
