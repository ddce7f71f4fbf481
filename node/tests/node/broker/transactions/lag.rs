//! Consumer lag excludes transaction markers and aborted records, regardless of their number and position.

use super::{OK, TOPIC, Writer, start, wait_until};

#[tokio::test]
async fn lag_excludes_markers_and_aborted_records() {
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
    wait_until(behind, async || broker.command("group describe billing").contains(behind)).await;
    let metric = "highwater_group_lag_records{group=\"billing\"} 604\n";
    wait_until(metric, async || broker.admin_get("/metrics").1.contains(metric)).await;
}
