//! Markers and aborted records are in no lag, however many there are and whatever stands before them.

use super::{OK, TOPIC, Writer, start, until};

#[tokio::test]
async fn the_lag_counts_only_what_a_reader_would_get() {
    let (broker, client) = start().await;
    broker.command("group reset-offsets billing --topic words --to-earliest --execute");
    client.append(TOPIC, 0, &[b"plain", b"plain"]).await.unwrap();
    let mut writer = Writer::new(&client, "till").await;
    writer.transact("aborted", false).await;
    for _ in 0..600 {
        assert_eq!(writer.write("one of many").await, OK);
    }
    assert_eq!(writer.end(true).await, OK);
    for is_committed in [true, false, true] {
        writer.transact("alone", is_committed).await;
    }
    let behind = "604 records behind";
    until(behind, async || broker.command("group describe billing").contains(behind)).await;
    let metric = "highwater_group_lag_records{group=\"billing\"} 604\n";
    until(metric, async || broker.page("/metrics").1.contains(metric)).await;
}
