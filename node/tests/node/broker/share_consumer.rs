//! Our own share consumer against real brokers.

use super::client::Client;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::quorum::{run_ok, start_three_voters, try_run};
use super::share_groups::configure;
use crate::retry::Retry;
use highwater_client::{
    AcknowledgeType, Cluster, ClusterOptions, ShareConsumer, ShareOptions, SharedRecord, TcpDial,
};
use std::collections::BTreeSet;
use std::time::Instant;

fn consumer(brokers: &[&Broker], options: ShareOptions) -> ShareConsumer {
    let bootstrap = brokers.iter().map(|broker| broker.address().to_string()).collect::<Vec<_>>().join(",");
    let cluster = Cluster::new(TcpDial::default(), &bootstrap, ClusterOptions::default()).expect("addresses");
    ShareConsumer::subscribe(cluster, options, ["orders".to_owned()])
}

async fn next_records(consumer: &mut ShareConsumer) -> Vec<SharedRecord> {
    let attempt = async || {
        let records = consumer.poll().await.expect("the poll succeeds");
        if records.is_empty() { Err("no records come".to_owned()) } else { Ok(records) }
    };
    Retry::within(TEST_TIMEOUT).interval_ms(0).run_async(attempt).await
}

fn deliveries(records: &[SharedRecord]) -> Vec<(i64, u16)> {
    records.iter().map(|record| (record.offset.0, record.delivery_count)).collect()
}

#[tokio::test]
async fn records_are_accepted_rejected_or_released() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    configure(&client, "tills", &[("share.auto.offset.reset", "earliest")]).await;
    client.append("orders", 0, &[b"0", b"1", b"2", b"3"]).await.expect("the write succeeds");
    let mut one = consumer(&[&broker], ShareOptions::of_group("tills", "one"));
    let first = next_records(&mut one).await;
    assert_eq!(deliveries(&first), [(0, 1), (1, 1), (2, 1), (3, 1)]);
    one.acknowledge(&first[1], AcknowledgeType::Release);
    one.acknowledge(&first[2], AcknowledgeType::Reject);
    assert_eq!(
        one.commit().await.expect("the write succeeds"),
        [],
        "no acknowledgement fails, and the other records are accepted implicitly"
    );
    assert_eq!(deliveries(&next_records(&mut one).await), [(1, 2)]);
    one.close().await.expect("the member leaves the group");

    let mut two = consumer(&[&broker], ShareOptions::of_group("tills", "two"));
    assert_eq!(
        deliveries(&next_records(&mut two).await),
        [(1, 3)],
        "closing releases unacknowledged records"
    );
    assert_eq!(
        two.poll().await.expect("a member polls"),
        [],
        "the poll implicitly accepts the previous record"
    );
    two.close().await.expect("the member leaves the group");
    let output = run_ok(&broker, &["group", "describe", "tills"]);
    assert!(output.contains("Empty"), "{output}");
    broker.stop_cleanly();
}

/// Operators add partitions to a slow queue. By default the group starts at the latest offset, but it must read a
/// new partition from the beginning, even if no member was active when the records arrived (KAFKA-20742).
#[tokio::test]
async fn an_added_partition_is_consumed_from_its_first_record() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Serve::at(dir.path()).start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    client.append("orders", 0, &[b"before the group"]).await.expect("the write succeeds");
    let mut worker = consumer(&[&broker], ShareOptions::of_group("tills", "one"));
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        assert_eq!(worker.poll().await.expect("the poll succeeds"), []);
        // The group exists only after its first member has joined.
        let output =
            try_run(&broker, &["group", "describe", "tills", "--json"]).unwrap_or_else(|_| "{}".to_owned());
        let output: serde_json::Value = serde_json::from_str(&output).expect("JSON");
        if output["groups"][0]["partitions"][0]["committed_offset"] == 1 {
            break;
        }
        assert!(Instant::now() < deadline, "the group has no start offset: {output}");
    }
    run_ok(&broker, &["topic", "alter", "orders", "--partitions", "2"]);
    client.append("orders", 1, &[b"while it works"]).await.expect("the write succeeds");
    let value = |records: &[SharedRecord]| records[0].value.clone().expect("a value");
    assert_eq!(value(&next_records(&mut worker).await), b"while it works"[..]);
    assert_eq!(worker.commit().await.expect("the write succeeds"), []);
    worker.close().await.expect("the member leaves the group");
    run_ok(&broker, &["topic", "alter", "orders", "--partitions", "3"]);
    broker.stop_cleanly();

    let broker = Serve::at(dir.path()).start();
    let client = Client::connect(broker.address()).await;
    client.append("orders", 2, &[b"while nobody works"]).await.expect("the write succeeds");
    let output = run_ok(&broker, &["group", "describe", "tills", "--json"]);
    let output: serde_json::Value = serde_json::from_str(&output).expect("JSON");
    assert_eq!(output["groups"][0]["lag"], 1, "the new partition counts towards the lag: {output}");
    let mut worker = consumer(&[&broker], ShareOptions::of_group("tills", "two"));
    assert_eq!(value(&next_records(&mut worker).await), b"while nobody works"[..]);
    worker.close().await.expect("the member leaves the group");
    broker.stop_cleanly();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_record_is_processed_despite_a_broker_kill() {
    const RECORDS: usize = 600;
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let [one, two, three] = start_three_voters(&dirs);
    run_ok(&one, &["topic", "create", "orders", "--partitions", "3", "--replication-factor", "3"]);
    let client = Client::connect(two.address()).await;
    configure(&client, "tills", &[("share.auto.offset.reset", "earliest")]).await;
    let options = |member| ShareOptions {
        records_max: 20,
        accepts_by_polling: false,
        ..ShareOptions::of_group("tills", member)
    };
    let mut members = ["a", "b"].map(|member| consumer(&[&one, &two, &three], options(member)));
    let values: Vec<String> = (0..RECORDS).map(|value| value.to_string()).collect();
    super::queue_failover::produce(&two, &values);
    // `accepted` holds confirmed acceptances. `unconfirmed` holds those whose response was lost, so their outcome
    // is unknown.
    let (mut accepted, mut unconfirmed) = (BTreeSet::new(), BTreeSet::new());
    let mut victim = Some(one);
    let deadline = Instant::now() + 4 * TEST_TIMEOUT;
    while accepted.union(&unconfirmed).count() < RECORDS {
        for member in &mut members {
            let records = member.poll().await.expect("the poll succeeds");
            member.acknowledge_all(&records, AcknowledgeType::Accept);
            let lost = member.commit().await.expect("the commit completes");
            for record in records {
                let is_lost = lost.iter().any(|lost| {
                    lost.lane == record.lane && (lost.first..=lost.last).contains(&record.offset)
                });
                let outcomes = if is_lost { &mut unconfirmed } else { &mut accepted };
                outcomes.insert(record.value.expect("a value"));
            }
        }
        if accepted.len() > RECORDS / 4
            && let Some(broker) = victim.take()
        {
            broker.kill();
        }
        let count = accepted.len();
        assert!(
            Instant::now() < deadline,
            "{count} of {RECORDS} are accepted, {unconfirmed:?}\n{}",
            two.log()
        );
    }
    assert!(victim.is_none(), "a broker was killed during the test");
    for member in members {
        member.close().await.expect("the member leaves the group");
    }
    let mut last = consumer(&[&two, &three], options("last"));
    for _ in 0..4 {
        for record in last.poll().await.expect("a member polls") {
            let value = record.value.expect("a value");
            assert!(!accepted.contains(&value), "{value:?} was redelivered after its acceptance");
        }
    }
    last.close().await.expect("the member leaves the group");
    for node in [two, three] {
        node.stop_cleanly();
    }
}
