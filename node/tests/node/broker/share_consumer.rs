//! Our own share consumer against real brokers.

use super::client::Client;
use super::harness::{Broker, PATIENCE, Serve};
use super::quorum::{cli, done, three_nodes};
use super::sharing::configure;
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

async fn next(consumer: &mut ShareConsumer) -> Vec<SharedRecord> {
    let attempt = async || {
        let records = consumer.poll().await.expect("the group takes the member");
        if records.is_empty() { Err("no records come".to_owned()) } else { Ok(records) }
    };
    Retry::within(PATIENCE).interval_ms(0).run_async(attempt).await
}

fn shown(records: &[SharedRecord]) -> Vec<(i64, u16)> {
    records.iter().map(|record| (record.offset.0, record.delivery_count)).collect()
}

#[tokio::test]
async fn each_record_is_accepted_released_or_given_back() {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    configure(&client, "tills", &[("share.auto.offset.reset", "earliest")]).await;
    client.append("orders", 0, &[b"0", b"1", b"2", b"3"]).await.expect("it is stored");
    let mut one = consumer(&[&broker], ShareOptions::of_group("tills", "one"));
    let first = next(&mut one).await;
    assert_eq!(shown(&first), [(0, 1), (1, 1), (2, 1), (3, 1)]);
    one.acknowledge(&first[1], AcknowledgeType::Release);
    one.acknowledge(&first[2], AcknowledgeType::Reject);
    assert_eq!(one.commit().await.expect("it is stored"), [], "all of it holds, the rest is accepted");
    assert_eq!(shown(&next(&mut one).await), [(1, 2)]);
    one.close().await.expect("it leaves");

    let mut two = consumer(&[&broker], ShareOptions::of_group("tills", "two"));
    assert_eq!(shown(&next(&mut two).await), [(1, 3)], "what was not acknowledged went back at once");
    assert_eq!(two.poll().await.expect("a member polls"), [], "which accepts the one before");
    two.close().await.expect("it leaves");
    let said = done(&broker, &["group", "describe", "tills"]);
    assert!(said.contains("Empty"), "{said}");
    broker.stop_cleanly();
}

/// A queue that is too slow gets more partitions. The group begins with new records, as is the default, and those of the new
/// partitions are new, too, whether or not anybody worked when they came (KAFKA-20742).
#[tokio::test]
async fn a_partition_that_comes_later_is_worked_on_from_its_first_record() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Serve::at(dir.path()).start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    client.append("orders", 0, &[b"before the group"]).await.expect("it is stored");
    let mut worker = consumer(&[&broker], ShareOptions::of_group("tills", "one"));
    let deadline = Instant::now() + PATIENCE;
    loop {
        assert_eq!(worker.poll().await.expect("the group takes the member"), []);
        // The group is there once its first member is.
        let said =
            cli(&broker, &["group", "describe", "tills", "--json"]).unwrap_or_else(|_| "{}".to_owned());
        let said: serde_json::Value = serde_json::from_str(&said).expect("JSON");
        if said["groups"][0]["partitions"][0]["committed_offset"] == 1 {
            break;
        }
        assert!(Instant::now() < deadline, "the group does not begin: {said}");
    }
    done(&broker, &["topic", "alter", "orders", "--partitions", "2"]);
    client.append("orders", 1, &[b"while it works"]).await.expect("it is stored");
    let value = |records: &[SharedRecord]| records[0].value.clone().expect("a value");
    assert_eq!(value(&next(&mut worker).await), b"while it works"[..]);
    assert_eq!(worker.commit().await.expect("it is stored"), []);
    worker.close().await.expect("it leaves");
    done(&broker, &["topic", "alter", "orders", "--partitions", "3"]);
    broker.stop_cleanly();

    let broker = Serve::at(dir.path()).start();
    let client = Client::connect(broker.address()).await;
    client.append("orders", 2, &[b"while nobody works"]).await.expect("it is stored");
    let said = done(&broker, &["group", "describe", "tills", "--json"]);
    let said: serde_json::Value = serde_json::from_str(&said).expect("JSON");
    assert_eq!(said["groups"][0]["lag"], 1, "somebody has to come and work: {said}");
    let mut worker = consumer(&[&broker], ShareOptions::of_group("tills", "two"));
    assert_eq!(value(&next(&mut worker).await), b"while nobody works"[..]);
    worker.close().await.expect("it leaves");
    broker.stop_cleanly();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_record_is_done_although_a_broker_dies() {
    const RECORDS: usize = 600;
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let [one, two, three] = three_nodes(&dirs);
    done(&one, &["topic", "create", "orders", "--partitions", "3", "--replication-factor", "3"]);
    let client = Client::connect(two.address()).await;
    configure(&client, "tills", &[("share.auto.offset.reset", "earliest")]).await;
    let options = |member| ShareOptions {
        records_max: 20,
        accepts_by_polling: false,
        ..ShareOptions::of_group("tills", member)
    };
    let mut members = ["a", "b"].map(|member| consumer(&[&one, &two, &three], options(member)));
    let values: Vec<String> = (0..RECORDS).map(|value| value.to_string()).collect();
    super::orders::produce(&two, &values);
    // Records whose acceptance a broker has confirmed, and those where the answer was lost: they may be done or not.
    let (mut accepted, mut unsure) = (BTreeSet::new(), BTreeSet::new());
    let mut dies = Some(one);
    let deadline = Instant::now() + 4 * PATIENCE;
    while accepted.union(&unsure).count() < RECORDS {
        for member in &mut members {
            let records = member.poll().await.expect("the group takes the member");
            member.acknowledge_all(&records, AcknowledgeType::Accept);
            let lost = member.commit().await.expect("the member goes on");
            for record in records {
                let is_lost = lost.iter().any(|lost| {
                    lost.lane == record.lane && (lost.first..=lost.last).contains(&record.offset)
                });
                let fate = if is_lost { &mut unsure } else { &mut accepted };
                fate.insert(record.value.expect("a value"));
            }
        }
        if accepted.len() > RECORDS / 4
            && let Some(broker) = dies.take()
        {
            broker.kill();
        }
        let (done, of) = (accepted.len(), RECORDS);
        assert!(Instant::now() < deadline, "{done} of {of} are done, {unsure:?}\n{}", two.log());
    }
    assert!(dies.is_none(), "a broker died on the way");
    for member in members {
        member.close().await.expect("it leaves");
    }
    let mut last = consumer(&[&two, &three], options("last"));
    for _ in 0..4 {
        for record in last.poll().await.expect("a member polls") {
            let value = record.value.expect("a value");
            assert!(!accepted.contains(&value), "{value:?} was done, and comes again");
        }
    }
    last.close().await.expect("it leaves");
    for node in [two, three] {
        node.stop_cleanly();
    }
}
