//! Transactions whose records exist only in the object store.

use super::super::cold_reads::{TIERED, wait_until_cold, with_store};
use super::*;

#[tokio::test]
async fn read_committed_skips_aborted_records_in_the_object_store() {
    let store = tempfile::tempdir().unwrap();
    let broker = with_store(with_small_internal_topics(Serve::ephemeral()), store.path()).start();
    let client = Client::connect(broker.address()).await;
    client.create_topic(TOPIC, 1, &TIERED).await;
    // The long transaction spans several objects, and is aborted after all the short ones.
    let (mut long, mut short) = (Writer::new(&client, "long").await, Writer::new(&client, "short").await);
    let mut expected = Vec::new();
    for number in 0..30 {
        let value = format!("{number:0>200}");
        assert_eq!(long.write(&format!("long-{value}")).await, OK);
        wait_until("the last transaction ends", async || short.write(&value).await == OK).await;
        let is_committed = number % 3 > 0;
        assert_eq!(short.end(is_committed).await, OK);
        expected.extend(is_committed.then_some(value));
    }
    assert_eq!(long.end(false).await, OK);
    wait_until_cold(&client, TOPIC, 60).await;
    assert_eq!(read_committed(&broker), expected.join(" "));
    let everything = broker.command("consume words --isolation-level read_uncommitted");
    assert_eq!(everything.lines().count(), 60, "{everything}");
    broker.stop_cleanly();
}
