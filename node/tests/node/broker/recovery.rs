//! After an unclean shutdown, recovery reads only the data above the recovery point.

use super::client::Client;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use crate::retry::Retry;
use std::time::Duration;

const SEGMENTS: usize = 8;
const SEGMENT_BYTES: usize = 1 << 20;
/// Sixteen records fill a segment.
const RECORD_BYTES: usize = SEGMENT_BYTES / 16;

/// Returns the number of bytes that startup read from partition logs, according to the broker's log message.
#[track_caller]
fn bytes_read(broker: &Broker) -> u64 {
    // A separate thread writes the log, so this line can appear after the ready line.
    let line = Retry::within(TEST_TIMEOUT).interval_ms(1).run(|| {
        let log = broker.log();
        let line = log.lines().find(|line| line.contains("logs are open")).map(str::to_owned);
        line.ok_or(log)
    });
    let field = line.split_whitespace().find_map(|field| field.strip_prefix("bytes_read="));
    field.and_then(|n| n.parse().ok()).unwrap_or_else(|| panic!("{line}"))
}

async fn fill(broker: &Broker, records: usize) {
    let client = Client::connect(broker.address()).await;
    let value = vec![b'x'; RECORD_BYTES];
    for _ in 0..records {
        client.append("big", 0, &[&value]).await.unwrap();
    }
}

#[tokio::test]
async fn recovery_reads_only_the_data_written_since_the_last_flush() {
    let dir = tempfile::tempdir().unwrap();
    let serve = Serve::at(dir.path());
    let broker = serve.start();
    let segment_bytes = SEGMENT_BYTES.to_string();
    let client = Client::connect(broker.address()).await;
    client.create_topic("big", 1, &[("segment.bytes", &segment_bytes)]).await;
    fill(&broker, SEGMENTS * 16).await;
    let segments = std::fs::read_dir(dir.path().join("big-0")).unwrap().filter(|entry| {
        entry.as_ref().is_ok_and(|entry| entry.path().extension().is_some_and(|extension| extension == "log"))
    });
    assert!(segments.count() >= SEGMENTS);
    broker.stop_cleanly();

    // After a clean shutdown, startup reads only the last index interval.
    let broker = serve.start();
    assert!(bytes_read(&broker) < 2 * RECORD_BYTES as u64, "{}", broker.log());
    fill(&broker, 3).await;
    broker.kill();

    // After a kill, startup reads the three new records and the rest of their index interval.
    let broker = serve.start();
    broker.wait_for_log("after an unclean stop");
    let read = bytes_read(&broker);
    let (least, most) = (3 * RECORD_BYTES as u64, 8 * RECORD_BYTES as u64);
    assert!((least..most).contains(&read), "{read} bytes were read\n{}", broker.log());
    let client = Client::connect(broker.address()).await;
    assert_eq!(client.read_all("big", 0).await.len(), SEGMENTS * 16 + 3);
    broker.stop_cleanly();
}

/// Writes `records` records, pauses, and kills the broker, until a recovery reads less than `bytes_limit`.
///
/// The duration of the background flush depends on the device. A kill that interrupts the flush leaves more to
/// flush in the next round, so the pause doubles: with a fixed pause, a slow device would never catch up.
async fn assert_recovery_is_bounded(serve: &Serve, mut broker: Broker, records: usize, bytes_limit: usize) {
    let mut written = 0;
    let mut pause = Duration::from_millis(250);
    loop {
        fill(&broker, records).await;
        written += records;
        tokio::time::sleep(pause).await;
        broker.kill();
        broker = serve.start();
        if bytes_read(&broker) < bytes_limit as u64 {
            break;
        }
        pause *= 2;
        assert!(pause < TEST_TIMEOUT, "every recovery rereads old records\n{}", broker.log());
    }
    let client = Client::connect(broker.address()).await;
    assert_eq!(client.read_all("big", 0).await.len(), written);
    broker.stop_cleanly();
}

#[tokio::test]
async fn recovery_does_not_reread_rolled_segments() {
    let dir = tempfile::tempdir().unwrap();
    // The log never reaches this size, so only a roll can trigger a flush.
    let serve = Serve::at(dir.path()).set("highwater.checkpoint.grown.bytes=1073741824");
    let broker = serve.start();
    let segment_bytes = SEGMENT_BYTES.to_string();
    let client = Client::connect(broker.address()).await;
    client.create_topic("big", 1, &[("segment.bytes", &segment_bytes)]).await;
    assert_recovery_is_bounded(&serve, broker, 3 * 16, 2 * SEGMENT_BYTES).await;
}

#[tokio::test]
async fn recovery_does_not_reread_the_active_segment_of_an_idle_broker() {
    let dir = tempfile::tempdir().unwrap();
    let serve = Serve::at(dir.path()).set("highwater.checkpoint.rolled.interval.ms=20");
    let broker = serve.start();
    Client::connect(broker.address()).await.create_topic("big", 1, &[]).await;
    assert_recovery_is_bounded(&serve, broker, 20, 2 * RECORD_BYTES).await;
}
