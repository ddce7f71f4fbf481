//! `send`, `wait_for` and `assert_at_least_once`.

use super::start;
use highwater_client::{NewRecord, TransactionOptions, TransactionalProducer};
use highwater_protocol::messages::{DeleteTopicState, DeleteTopicsRequest};
use highwater_test::{Expectation, Record};
use serde_json::{from_value, json};
use std::time::Duration;

/// Expects values in `orders` without waiting.
fn orders(values: &[&str]) -> Expectation {
    Expectation::values("orders", values).timeout(Duration::ZERO)
}

#[test]
fn duplicates_pass_but_hide_neither_a_loss_nor_an_unexpected_record() {
    let kafka = start("");
    for value in ["a", "b", "b"] {
        kafka.send(Record::new("orders", value)).unwrap();
    }
    assert_eq!(kafka.assert_at_least_once(orders(&["b", "a"])).unwrap().len(), 3);
    let failure = |expectation| kafka.assert_at_least_once(expectation).unwrap_err().to_string();
    assert_eq!(
        failure(orders(&["a", "b", "c"])),
        "timed out after 0 s waiting for orders: found 2 of 3 values\n  \
         missing:  'c'\n  expected: 'a', 'b', 'c'\n  seen:     'a', 'b', 'b'"
    );
    assert!(failure(orders(&["a", "a", "b"])).contains("missing:  'a'\n"));
    assert!(failure(orders(&["b"])).starts_with("orders has unexpected records: 'a'\n"));
    assert!(failure(Expectation::count("orders", 3)).contains("keys or values"));
    assert!(failure(Expectation::keys("odrers", ["a"]).timeout(Duration::ZERO)).contains("does not exist"));
    kafka.wait_for(orders(&["b"])).unwrap();
}

#[test]
fn records_of_earlier_tests_do_not_count() {
    let kafka = start("");
    kafka.send(Record::new("orders", "old")).unwrap();
    kafka.kill(1).unwrap();
    kafka.begin_test("second");
    kafka.restart(1).unwrap();
    kafka.send(Record::new("orders", "new")).unwrap();
    assert!(kafka.wait_for(orders(&["old"])).unwrap_err().to_string().contains("from_beginning"));
    kafka.assert_at_least_once(orders(&["new"])).unwrap();
    kafka.assert_at_least_once(orders(&["old", "new"]).from_beginning()).unwrap();

    kafka.begin_test("concurrent");
    assert!(kafka.wait_for(orders(&["new"])).is_err());
    kafka
        .wait_for(from_value(json!({ "topic": "orders", "values": ["new"], "test": "second" })).unwrap())
        .unwrap();
}

#[tokio::test]
async fn a_recreated_topic_counts_from_its_start_and_skipped_time_expires_no_new_record() {
    let kafka = start("");
    kafka.send(Record::new("orders", "old")).unwrap();
    kafka.begin_test("second");
    let topics = vec![DeleteTopicState { name: Some("orders".into()), ..Default::default() }];
    let request = DeleteTopicsRequest { topics, timeout_ms: 20_000, ..Default::default() };
    kafka.fault_free_client("admin").send(&request).await.unwrap();
    kafka.create_topic("orders", 1).unwrap();
    assert_eq!(kafka.send(Record::new("orders", "new")).unwrap().offset, 0);
    kafka.assert_at_least_once(orders(&["new"])).unwrap();

    kafka.advance(Duration::from_secs(30 * 86_400)).unwrap();
    kafka.send(Record::new("orders", "late")).unwrap();
    kafka.advance(Duration::from_secs(3600)).unwrap();
    kafka.assert_at_least_once(orders(&["late"])).unwrap();
}

#[tokio::test]
async fn only_committed_records_count() {
    let kafka = start("topics = {orders = 1}");
    let producer =
        TransactionalProducer::new(kafka.client("shop"), Default::default(), TransactionOptions::of_id("t"));
    let mut producer = producer.await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    let record = NewRecord { value: Some("aborted".into()), ..Default::default() };
    transaction.send("orders", None, record).await.unwrap().delivered().await.unwrap();
    kafka.send(Record::new("orders", "paid")).unwrap();
    assert!(kafka.wait_for(orders(&["paid"])).unwrap_err().to_string().contains("open transaction"));
    transaction.abort().await.unwrap();
    kafka.assert_at_least_once(Expectation::values("orders", ["paid"])).unwrap();
}

#[tokio::test]
async fn an_open_transaction_hides_no_unexpected_record() {
    let kafka = start("topics = {orders = 1}");
    kafka.send(Record::new("orders", "paid")).unwrap();
    let producer =
        TransactionalProducer::new(kafka.client("shop"), Default::default(), TransactionOptions::of_id("t"));
    let mut producer = producer.await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    let record = NewRecord { value: Some("paid".into()), ..Default::default() };
    transaction.send("orders", None, record).await.unwrap().delivered().await.unwrap();
    // The open transaction can only add a duplicate, which does not count until it is committed.
    assert_eq!(kafka.assert_at_least_once(orders(&["paid"])).unwrap().len(), 1);
    kafka.assert_at_least_once(orders(&["paid", "paid"])).unwrap_err();

    kafka.send(Record::new("orders", "refunded")).unwrap();
    let failure = |expectation| kafka.assert_at_least_once(expectation).unwrap_err().to_string();
    assert!(failure(orders(&["paid"])).contains("behind an open transaction: 'refunded'\n"));
    kafka.wait_for(orders(&["paid"])).unwrap();
    transaction.abort().await.unwrap();
    assert!(failure(Expectation::values("orders", ["paid"])).contains("has unexpected records: 'refunded'"));
}

#[test]
fn records_of_an_attempt_that_never_ended_do_not_count() {
    let kafka = start("");
    kafka.begin_test("retried");
    kafka.send(Record::new("orders", "old")).unwrap();
    kafka.begin_test("retried");
    kafka.wait_for(orders(&["old"])).unwrap_err();
}

#[test]
fn json_carries_bytes_and_the_key_selects_kafkas_partition() {
    let kafka = start("topics = {orders = 10}");
    let record =
        json!({ "topic": "orders", "key": "abc", "value_base64": "/w==", "headers": { "trace": "1" } });
    kafka.send(from_value(record).unwrap()).unwrap();
    let records =
        kafka.wait_for(from_value(json!({ "topic": "orders", "values_base64": ["/w=="] })).unwrap()).unwrap();
    // Kafka's murmur2 of "abc" is 479470107.
    let expected = json!({
        "partition": 7, "offset": 0, "key": "abc", "key_base64": "YWJj", "value": null, "value_base64": "/w==",
        "headers": [{ "key": "trace", "value": "1", "value_base64": "MQ==" }],
    });
    assert_eq!(json!(records), json!([expected]));
    assert!(kafka.send(Record::new("orders", "paid").partition(10)).is_err());
    assert!(
        from_value::<Record>(json!({ "topic": "orders", "value": "a", "value_base64": "/w==" })).is_err()
    );
    assert!(from_value::<Expectation>(json!({ "topic": "orders", "count": 1, "keys": [] })).is_err());
}
