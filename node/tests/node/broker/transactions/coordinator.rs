//! Producer epochs, transaction timeouts, and retried or late requests.

use super::{OK, TOPIC, Writer, read_committed, start, wait_until};
use highwater_protocol::ErrorCode::{
    InvalidProducerEpoch, InvalidTxnState, OutOfOrderSequenceNumber, ProducerFenced,
};

/// kafka#19910, kafka#9569
#[tokio::test]
async fn a_successor_aborts_the_open_transaction_with_one_bump() {
    let (broker, client) = start().await;
    let mut zombie = Writer::new(&client, "a").await;
    assert_eq!(zombie.write("lost").await, OK);
    let mut successor = Writer::new(&client, "a").await;
    assert_eq!(successor.identity(), (zombie.producer_id, zombie.epoch + 1));
    assert_eq!(zombie.write("late").await, InvalidProducerEpoch);
    assert_eq!(
        [zombie.end(true).await, zombie.end(false).await, zombie.init().await, zombie.add().await],
        [ProducerFenced; 4]
    );
    successor.transact("kept", true).await;
    assert_eq!(read_committed(&broker), "kept");
}

/// kafka#23204
#[tokio::test]
async fn after_a_timeout_a_commit_is_fenced_and_an_abort_succeeds() {
    let (broker, client) = start().await;
    let mut writer = Writer { timeout_ms: 1, ..Writer::new(&client, "a").await };
    assert_eq!([writer.init().await, writer.add().await], [OK; 2]);
    broker.wait_for_log("it was open for longer than transaction.timeout.ms=1");
    assert_eq!([writer.write("late").await, writer.end(true).await], [InvalidProducerEpoch, ProducerFenced]);
    writer.timeout_ms = 600_000;
    assert_eq!([writer.end(false).await, writer.init().await], [OK; 2]);
    writer.transact("kept", true).await;
    assert_eq!(read_committed(&broker), "kept");
}

/// kafka#18467
#[tokio::test]
async fn a_retried_end_txn_never_ends_the_next_transaction() {
    let (broker, client) = start().await;
    let mut writer = Writer::new(&client, "a").await;
    let mut retrier = writer.clone();
    assert_eq!(
        [writer.end(true).await, writer.end(false).await, retrier.end(false).await],
        [InvalidTxnState, OK, OK]
    );
    assert_eq!(retrier.identity(), writer.identity());
    writer.transact("first", true).await;
    assert_eq!([retrier.clone().end(false).await, retrier.clone().end(true).await], [InvalidTxnState, OK]);
    assert_eq!(
        [writer.write("second").await, retrier.end(true).await, writer.end(false).await],
        [OK, ProducerFenced, OK]
    );
    assert_eq!(read_committed(&broker), "first");
}

#[tokio::test]
async fn an_old_client_writes_only_where_it_has_added_the_partition() {
    let (broker, client) = start().await;
    let mut writer = Writer::old(&client, "a").await;
    let mut repeater = writer.clone();
    assert_eq!([writer.write("early").await, writer.add().await], [InvalidTxnState, OK]);
    writer.transact("dropped", false).await;
    assert_eq!(
        [writer.write("late").await, writer.end(true).await, writer.end(false).await],
        [InvalidTxnState, InvalidTxnState, OK]
    );
    // If the broker treated this record as a duplicate of the aborted one, it would be lost (ID-03).
    assert_eq!([writer.add().await, repeater.write("same sequence").await], [OK, OutOfOrderSequenceNumber]);
    writer.transact("kept", true).await;
    assert_eq!(read_committed(&broker), "kept");
}

#[tokio::test]
async fn a_transaction_ends_without_its_deleted_topic() {
    let (broker, client) = start().await;
    let mut writer = Writer::new(&client, "a").await;
    assert_eq!(writer.write("gone").await, OK);
    client.delete_topic(TOPIC).await;
    client.create_topic(TOPIC, 1, &[]).await;
    assert_eq!(writer.end(true).await, OK);
    wait_until("the end", async || broker.command("txn describe a").contains("CompleteCommit")).await;
    assert_eq!(client.fetch(TOPIC, 0, 0).await.high_watermark, 0, "the new topic has no marker");
}
