//! Transactions whose records have left the disk.

use super::super::cold_reads::{TIERED, until_cold, with_store};
use super::*;

#[tokio::test]
async fn a_reader_of_committed_records_skips_what_was_aborted_in_the_store() {
    let store = tempfile::tempdir().unwrap();
    let broker = with_store(small(Serve::ephemeral()), store.path()).start();
    let client = Client::connect(broker.address()).await;
    client.create_topic(TOPIC, 1, &TIERED).await;
    // The long transaction spans several pieces, and is aborted behind all the short ones.
    let (mut long, mut short) = (Writer::new(&client, "long").await, Writer::new(&client, "short").await);
    let mut expected = Vec::new();
    for number in 0..30 {
        let word = format!("{number:0>200}");
        assert_eq!(long.write(&format!("long-{word}")).await, OK);
        until("the last transaction ends", async || short.write(&word).await == OK).await;
        let is_committed = number % 3 > 0;
        assert_eq!(short.end(is_committed).await, OK);
        expected.extend(is_committed.then_some(word));
    }
    assert_eq!(long.end(false).await, OK);
    until_cold(&client, TOPIC, 60).await;
    assert_eq!(committed(&broker), expected.join(" "));
    let everything = broker.command("consume words --isolation-level read_uncommitted");
    assert_eq!(everything.lines().count(), 60, "{everything}");
    broker.stop_cleanly();
}
