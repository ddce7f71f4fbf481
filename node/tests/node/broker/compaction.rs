//! Log compaction in a real process.

use super::client::Client;
use super::harness::{Serve, TEST_TIMEOUT};
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use std::time::{Duration, Instant};

const KEYS: usize = 1000;

#[tokio::test]
async fn compaction_runs_consecutive_passes_if_the_keys_exceed_the_offset_map() {
    let root = tempfile::tempdir().unwrap();
    // The offset map holds 900 keys. If the cleaner backs off between passes, it sleeps for a day and the test fails.
    let serve = Serve::at(root.path())
        .set("log.cleaner.dedupe.buffer.size=24000")
        .set("log.cleaner.backoff.ms=86400000")
        .set("log.initial.task.delay.ms=0");
    let broker = serve.clone().set("log.cleaner.enable=false").start();
    let client = Client::connect(broker.address()).await;
    let compacted =
        [("cleanup.policy", "compact"), ("segment.bytes", "1048576"), ("min.cleanable.dirty.ratio", "0")];
    client.create_topic("words", 1, &compacted).await;
    let value = "x".repeat(1000);
    for first in (0..4 * KEYS).step_by(100) {
        let mut builder = BatchBuilder::new(Codec::None);
        for key in first..first + 100 {
            let key = (key % KEYS).to_string();
            builder.push(Timestamp(1_700_000_000_000), Some(key.as_bytes()), Some(value.as_bytes()), &[]);
        }
        let response = client.produce("words", 0, builder.build().bytes().clone()).await.unwrap();
        assert_eq!(response.error_code, ErrorCode::None);
    }
    broker.stop_cleanly();

    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    let deadline = Instant::now() + TEST_TIMEOUT;
    // Expect one record for each key, plus those of the active segment.
    while client.read_all("words", 0).await.len() > 2 * KEYS {
        assert!(Instant::now() < deadline, "{}", broker.log());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    broker.stop_cleanly();
}
