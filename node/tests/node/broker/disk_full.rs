//! On a full disk the broker rejects writes, loses no acknowledged record, and recovers when space is freed.

use super::client::{Client, batch_of};
use super::dead_letters::highwater;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::mounts::Mounted;
use crate::retry::Retry;
use highwater_client::ClientError;
use highwater_protocol::ErrorCode;
use std::fs::OpenOptions;
use std::io::Write;
use std::time::Instant;

const RECORD_BYTES: usize = 100_000;

/// A file system of 16 MiB in memory.
const SMALL_DISK: &str = "mount -t tmpfs -o size=16m none \"$1\"";

/// Produces until a request fails. Returns the number of acknowledged records and the error code, which is `None`
/// if the connection failed.
async fn produce_until_refused(broker: &Broker) -> (usize, Option<ErrorCode>) {
    let client = Client::connect(broker.address()).await;
    let deadline = Instant::now() + TEST_TIMEOUT;
    let mut acked = 0;
    while Instant::now() < deadline {
        let value = vec![b'x'; RECORD_BYTES];
        match client.produce("words", 0, batch_of(&[&value])).await {
            Ok(response) if response.error_code == ErrorCode::None => acked += 1,
            Ok(response) => return (acked, Some(response.error_code)),
            Err(ClientError::Io(_) | ClientError::Closed) => return (acked, None),
            Err(error) => panic!("{error}"),
        }
    }
    panic!("the disk does not fill\n{}", broker.log());
}

/// Restarts the broker with free space, and asserts that it has all acknowledged records and accepts writes.
async fn assert_recovers_with_free_space(serve: &Serve, acked: usize) {
    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    let found = client.read_all("words", 0).await;
    assert!(found.len() >= acked, "{acked} records were acknowledged, but {} are stored", found.len());
    for (n, (offset, value)) in (0_i64..).zip(&found) {
        assert_eq!((*offset, value.len()), (n, RECORD_BYTES));
    }
    assert_eq!(client.append("words", 0, &[b"more"]).await, Ok(i64::try_from(found.len()).unwrap()));
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_failed_write_takes_the_partition_offline_without_losing_acknowledged_records() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    // Limit files to 2,048 blocks, which is 1 or 2 MiB depending on the shell, and ignore the resulting SIGXFSZ.
    let limited = ["sh", "-c", "trap '' XFSZ; ulimit -f 2048; exec \"$0\" \"$@\""];
    let broker = Serve::at(&data).args(["--admin", "127.0.0.1:0"]).wrapped_in(&limited).start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    client.create_topic("others", 1, &[]).await;
    let (acked, refusal) = produce_until_refused(&broker).await;
    assert!(acked > 0);
    assert_eq!(refusal, Some(ErrorCode::KafkaStorageError));
    // The partition stays offline, even for a batch that would fit.
    let client = Client::connect(broker.address()).await;
    assert_eq!(client.append("words", 0, &[b"small"]).await, Err(ErrorCode::KafkaStorageError));
    assert_eq!(client.append("others", 0, &[b"another file"]).await, Ok(0));
    assert_eq!(broker.admin_get("/syncz").0, 503);
    let (_, metrics) = broker.admin_get("/metrics");
    for line in
        [r#"highwater_partitions{state="offline"} 1"#, r#"highwater_node_findings{kind="offline_logs"} 1"#]
    {
        assert!(metrics.contains(line), "{line} is not in {metrics}");
    }
    let (code, log) = broker.stop();
    assert_eq!(code, Some(1), "the shutdown must report the failed log: {log}");
    assert!(log.contains("ERROR") && log.contains("words"), "{log}");

    assert_recovers_with_free_space(&Serve::at(&data), acked).await;
}

/// Fills the remaining space with an unrelated file.
fn fill_disk(disk: &Mounted) {
    let mut ballast = OpenOptions::new().append(true).create(true).open(disk.path("ballast")).unwrap();
    for bytes in [1 << 20, 4096, 1] {
        while ballast.write_all(&vec![0; bytes]).is_ok() {}
    }
}

/// Retries an append until the broker detects the freed space. Returns the offset.
async fn append_with_retries(broker: &Broker, topic: &str) -> i64 {
    let client = Client::connect(broker.address()).await;
    let attempt = async || {
        client.append(topic, 0, &[b"more"]).await.map_err(|code| {
            assert_eq!(code, ErrorCode::KafkaStorageError);
            format!("{code:?}\n{}", broker.log())
        })
    };
    Retry::within(TEST_TIMEOUT).interval_ms(20).run_async(attempt).await
}

#[tokio::test]
async fn deleting_a_topic_frees_a_full_disk_without_a_restart() {
    let root = tempfile::tempdir().unwrap();
    let Some(disk) = Mounted::new(root.path(), SMALL_DISK) else { return };
    let broker = disk.serve("data").set("log.segment.delete.delay.ms=0").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    client.create_topic("others", 1, &[]).await;
    assert_eq!(client.append("others", 0, &[b"first"]).await, Ok(0));
    let (acked, refusal) = produce_until_refused(&broker).await;
    assert!(acked > 0);
    assert_eq!(refusal, Some(ErrorCode::KafkaStorageError));
    fill_disk(&disk);
    assert_eq!(client.append("others", 0, &[b"no room"]).await, Err(ErrorCode::KafkaStorageError));
    assert_eq!(client.read_all("words", 0).await.len(), acked, "the data is readable");

    client.delete_topic("words").await;
    assert_eq!(append_with_retries(&broker, "others").await, 1, "the rejected record is not stored");
    client.create_topic("words", 1, &[]).await;
    assert_eq!(append_with_retries(&broker, "words").await, 0);
    let log = broker.stop_cleanly();
    let log_count = |pattern: &str| log.matches(pattern).count();
    assert_eq!((log_count("the disk is full"), log_count("the disk has free space again")), (1, 1), "{log}");
    assert_eq!(log_count("ERROR"), 1, "{log}");
}

#[tokio::test]
async fn a_broker_restarts_repeatedly_on_a_full_disk() {
    let root = tempfile::tempdir().unwrap();
    let Some(disk) = Mounted::new(root.path(), SMALL_DISK) else { return };
    let serve = disk.serve("data").set("log.segment.delete.delay.ms=0");
    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    client.create_topic("others", 1, &[]).await;
    let (acked, _) = produce_until_refused(&broker).await;
    fill_disk(&disk);
    broker.kill();
    for _ in 0..5 {
        let broker = serve.start();
        let client = Client::connect(broker.address()).await;
        assert_eq!(client.read_all("words", 0).await.len(), acked, "{}", broker.log());
        assert_eq!(client.append("others", 0, &[b"no room"]).await, Err(ErrorCode::KafkaStorageError));
        broker.kill();
    }
    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    client.delete_topic("words").await;
    assert_eq!(append_with_retries(&broker, "others").await, 0);
    broker.stop_cleanly();
}

#[tokio::test]
async fn produce_reports_a_full_disk_and_the_line_to_resume_from() {
    let root = tempfile::tempdir().unwrap();
    let Some(disk) = Mounted::new(root.path(), SMALL_DISK) else { return };
    let broker = disk.serve("data").set("log.segment.delete.delay.ms=0").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    client.create_topic("ballast", 1, &[]).await;
    for _ in 0..60 {
        client.append("ballast", 0, &[&[b'x'; RECORD_BYTES]]).await.expect("the disk has free space");
    }
    let lines: Vec<String> = (0..2500).map(|n| format!("{n:05}{}", "x".repeat(5000))).collect();
    let file = root.path().join("words.txt");
    std::fs::write(&file, lines.join("\n") + "\n").unwrap();
    let file = file.display().to_string();
    let (code, output) = highwater(&broker, &["produce", "words", "--file", &file]);
    assert_eq!(
        (code, output.contains("the disk is full: broker 1 takes no records")),
        (Some(1), true),
        "{output}"
    );
    let stored = client.read_all("words", 0).await.len();
    let skip = format!("--skip {stored}:");
    assert!(stored > 0 && stored < lines.len() && output.contains(&skip), "{stored} are stored: {output}");

    client.delete_topic("ballast").await;
    append_with_retries(&broker, "words").await;
    let rest = ["produce", "words", "--file", &file, "--skip", &stored.to_string()];
    let (code, output) = highwater(&broker, &rest);
    assert_eq!(code, Some(0), "{output}");
    let mut found: Vec<_> = client.read_all("words", 0).await.into_iter().map(|(_, value)| value).collect();
    assert_eq!(found.remove(stored), &b"more"[..]);
    assert!(
        found == lines.iter().map(|line| line.as_bytes()).collect::<Vec<_>>(),
        "each line once, in order"
    );
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_node_with_a_full_disk_is_unready_only_while_another_has_free_space() {
    let root = tempfile::tempdir().unwrap();
    let Some(disk) = Mounted::new(root.path(), SMALL_DISK) else { return };
    let full = disk.serve("data").args(["--peer-listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]).start();
    Client::connect(full.address()).await.create_topic("words", 1, &[]).await;
    assert!(full.admin_get("/metrics").1.contains("\nhighwater_disk_full 0\n"));
    produce_until_refused(&full).await;
    assert!(full.admin_get("/metrics").1.contains("\nhighwater_disk_full 1\n"));
    assert_eq!(full.admin_get("/readyz").0, 200, "the only node stays ready to serve reads");

    let controllers = format!("1@{}", full.ready_value("peer").expect("a peer listener"));
    let args = ["--node-id", "2", "--initial-controllers", &controllers];
    let healthy = Serve::at(&root.path().join("roomy")).args(args).start();
    let (status, reason) = full.admin_get("/readyz");
    assert_eq!((status, reason.contains("the disk is full")), (503, true), "{reason}");
    healthy.kill();
    assert_eq!(full.admin_get("/readyz").0, 200, "the node is the only broker again");
}
