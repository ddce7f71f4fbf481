//! Runs the manual's Rust examples, and checks that the copies in the tests match the pages.

use super::{manual, root};
use crate::broker::harness::TEST_TIMEOUT;
use highwater_client::{
    AcknowledgeType, ClientError, Cluster, ClusterOptions, Consumer, ConsumerOptions, Lane, NewRecord,
    Offset, PartitionIndex, Producer, ProducerOptions, ShareConsumer, ShareOptions, SharedRecord, TcpDial,
};
use std::cell::Cell;
use std::fs;
use std::time::Duration;

/// The files that contain copies of the examples.
const COPIES: [&str; 2] =
    ["node/tests/node/docs/rust_examples.rs", "node/interop/tests/interop/getting_started.rs"];

#[test]
fn every_rust_example_has_a_copy_in_a_test() {
    let compact = |code: &str| String::from_iter(code.split_whitespace());
    let copies = compact(&COPIES.map(|path| fs::read_to_string(root().join(path)).unwrap()).concat());
    for page in manual().into_iter().chain([root().join("README.md")]) {
        for rest in fs::read_to_string(&page).unwrap().split("```rust\n").skip(1) {
            let example = rest.split("```").next().unwrap_or_default();
            // This function needs `--cfg madsim`, so `sim/tests/sim/services.rs` tests it.
            if example.contains("highwater_test::simulate(") {
                continue;
            }
            let example = example.replace(r#""localhost:9092""#, "bootstrap");
            assert!(copies.contains(&compact(&example)), "{}: no test contains\n{example}", page.display());
        }
    }
}

/// The example of `docs/queues.md`.
async fn consume_orders(
    bootstrap: &str,
    bill: impl Fn(&SharedRecord) -> Result<(), ()>,
) -> Result<(), ClientError> {
    let cluster = Cluster::new(TcpDial::default(), bootstrap, ClusterOptions::default())?;
    let options = ShareOptions::of_group("billing", "till-7"); // give each consumer a different member name
    let mut consumer = ShareConsumer::subscribe(cluster, options, ["orders".to_owned()]);
    loop {
        for record in consumer.poll().await? {
            if bill(&record).is_err() {
                consumer.acknowledge(&record, AcknowledgeType::Release);
            } // the next poll accepts the others
        }
    }
}

#[tokio::test]
async fn the_share_consumer_gets_a_released_record_again() {
    let kafka = highwater_test::Cluster::start().unwrap();
    kafka.create_topic("orders", 1).unwrap();
    let bootstrap = kafka.bootstrap();
    let is_billed = Cell::new(false);
    let bill_on_redelivery = |record: &SharedRecord| {
        if record.delivery_count == 1 {
            return Err(());
        }
        is_billed.set(true);
        Ok(())
    };
    // A new group starts at the end of the topic, so it misses the orders that precede its first fetch.
    let send_orders = async {
        while !is_billed.get() {
            kafka.send(highwater_test::Record::new("orders", "pizza")).unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        biased;
        result = consume_orders(&bootstrap, bill_on_redelivery) => panic!("the consumer has stopped: {result:?}"),
        sent = tokio::time::timeout(TEST_TIMEOUT, send_orders) => sent.expect("a released order is delivered again"),
    }
}

/// The example of `docs/test-clusters.md`.
#[test]
fn a_test_cluster_checks_the_output_of_a_service() -> Result<(), highwater_test::Error> {
    use highwater_test::{Cluster, Expectation, Record};

    let kafka = Cluster::start()?;
    kafka.send(Record::new("orders", "paid").key("order-1"))?;
    run_billing(&kafka.bootstrap());
    kafka.assert_at_least_once(Expectation::keys("invoices", ["order-1"]))?;
    Ok(())
}

/// Writes an invoice with the key of the first order.
#[tokio::main]
async fn run_billing(bootstrap: &str) {
    let options = ClusterOptions { allow_auto_topic_creation: true, ..ClusterOptions::default() };
    let cluster = Cluster::new(TcpDial::default(), bootstrap, options).unwrap();
    let start = (Lane { topic: "orders".into(), partition: PartitionIndex(0) }, Some(Offset::ZERO));
    let mut orders = Consumer::assign(cluster.clone(), ConsumerOptions::default(), [start]);
    let order = loop {
        if let Some(order) = orders.poll().await.unwrap().into_iter().next() {
            break order;
        }
    };
    let producer = Producer::new(cluster, ProducerOptions::default()).await.unwrap();
    let invoice = NewRecord { key: order.key, value: order.value, ..NewRecord::default() };
    producer.send("invoices", None, invoice).await.unwrap().delivered().await.unwrap();
}
