//! Log retention in a real process.

use super::client::{Client, produce_request};
use super::harness::{Serve, TEST_TIMEOUT};
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::time::Timestamp;
use std::path::Path;
use std::time::{Duration, Instant};

#[tokio::test]
async fn segment_files_are_deleted_after_their_delay_without_another_retention_check() {
    let root = tempfile::tempdir().unwrap();
    let serve = Serve::at(root.path()).set("log.retention.check.interval.ms=86400000");
    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    let limits =
        [("segment.bytes", "1048576"), ("retention.bytes", "1048576"), ("file.delete.delay.ms", "500")];
    client.create_topic("words", 1, &limits).await;
    let value = vec![b'x'; 600_000];
    for _ in 0..8 {
        client.append("words", 0, &[&value]).await.unwrap();
    }
    let before = segments(root.path());
    assert!(before >= 8, "{before} segments");
    broker.stop_cleanly();

    // The check at startup deletes the segments. The next check is a day later.
    let broker = serve.set("log.initial.task.delay.ms=0").start();
    let deadline = Instant::now() + TEST_TIMEOUT;
    while segments(root.path()) > 2 {
        assert!(Instant::now() < deadline, "{} segments are left\n{}", segments(root.path()), broker.log());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn with_fast_retention() -> Serve {
    Serve::ephemeral().set("log.retention.check.interval.ms=50").set("log.initial.task.delay.ms=0")
}

#[tokio::test]
async fn the_deletion_of_unread_records_is_logged_counted_and_described() {
    let serve = with_fast_retention().args(["--admin", "127.0.0.1:0"]);
    let broker = serve.set("group.initial.rebalance.delay.ms=0").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    client.append("words", 0, &[b"a", b"b", b"c", b"d"]).await.unwrap();
    for (group, offset) in [("slow", 1), ("fast", 4)] {
        client.commit(&client.join(group).await, "words", 0, offset).await.unwrap();
    }
    assert!(!broker.command("group describe slow").contains("deleted"));

    broker.command("topic alter words --config retention.ms=1");
    broker.wait_for_log("records were deleted before the group had finished them");
    let log = broker.log();
    let warnings = Vec::from_iter(log.lines().filter(|line| line.contains("deleted before the group")));
    assert!(matches!(warnings[..], [line] if line.contains("WARN") && line.contains("slow")), "{log}");
    assert!(broker.command("group describe slow").contains("up to 3 unread records were deleted"));
    assert!(!broker.command("group describe fast").contains("deleted"));
    let metrics = broker.admin_get("/metrics").1;
    for series in ["{group=\"slow\"} 3\n", "{group=\"fast\"} 0\n"] {
        assert!(
            metrics.contains(&format!("highwater_group_expired_unread_records_total{series}")),
            "{metrics}"
        );
    }
}

#[tokio::test]
async fn a_future_timestamp_that_blocks_retention_is_logged() {
    let broker = with_fast_retention().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("clicks", 1, &[("message.timestamp.after.max.ms", "9223372036854775807")]).await;
    let mut batch = BatchBuilder::new(Codec::None);
    batch.push(Timestamp(1_700_000_000_000_000), None, Some(b"in microseconds"), &[]);
    let request = produce_request("clicks", 0, batch.build().bytes().clone());
    client.send_in(&request, super::client::PRODUCE_VERSION).await.unwrap();
    broker.wait_for_log("a timestamp in the future blocks retention.ms");
    assert!(broker.log().lines().any(|line| line.contains("in the future") && line.contains("clicks")));
}

fn segments(data_dir: &Path) -> usize {
    let files = std::fs::read_dir(data_dir.join("words-0")).expect("the partition has a directory");
    files
        .filter(|file| file.as_ref().is_ok_and(|file| file.path().extension() == Some("log".as_ref())))
        .count()
}
