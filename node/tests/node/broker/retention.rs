//! Log retention in a real process.

use super::client::Client;
use super::harness::{Serve, TEST_TIMEOUT};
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

fn segments(data_dir: &Path) -> usize {
    let files = std::fs::read_dir(data_dir.join("words-0")).expect("the partition has a directory");
    files
        .filter(|file| file.as_ref().is_ok_and(|file| file.path().extension() == Some("log".as_ref())))
        .count()
}
