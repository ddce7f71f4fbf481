//! A full disk: writes are refused, nothing acknowledged is lost, and room makes everything well again.

use super::client::{Client, batch_of};
use super::dead_letters::highwater;
use super::harness::{Broker, PATIENCE, Serve};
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

/// Produces until the broker refuses; answers how many records it took and with which code it stopped.
async fn produce_until_refused(broker: &Broker) -> (usize, Option<ErrorCode>) {
    let client = Client::connect(broker.address()).await;
    let deadline = Instant::now() + PATIENCE;
    let mut acked = 0;
    while Instant::now() < deadline {
        let value = vec![b'x'; RECORD_BYTES];
        match client.produce("words", 0, batch_of(&[&value])).await {
            Ok(answer) if answer.error_code == ErrorCode::None => acked += 1,
            Ok(answer) => return (acked, Some(answer.error_code)),
            Err(ClientError::Io(_) | ClientError::Closed) => return (acked, None),
            Err(error) => panic!("{error}"),
        }
    }
    panic!("the disk does not fill\n{}", broker.log());
}

/// After a write failed: what was acknowledged is there after a restart with room, and the broker takes more.
async fn assert_whole_with_room(serve: &Serve, acked: usize) {
    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    let found = client.read_all("words", 0).await;
    assert!(found.len() >= acked, "{acked} were acknowledged, {} are there", found.len());
    for (n, (offset, value)) in (0_i64..).zip(&found) {
        assert_eq!((*offset, value.len()), (n, RECORD_BYTES));
    }
    assert_eq!(client.append("words", 0, &[b"more"]).await, Ok(i64::try_from(found.len()).unwrap()));
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_write_that_the_system_refuses_takes_the_partition_offline_and_costs_nothing_acknowledged() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    // No file beyond 2 MiB, in the shell's blocks of 512 bytes or 1 KiB; the signal that comes with it is ignored.
    let limited = ["sh", "-c", "trap '' XFSZ; ulimit -f 2048; exec \"$0\" \"$@\""];
    let broker = Serve::at(&data).under(&limited).start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    client.create_topic("others", 1, &[]).await;
    let (acked, refusal) = produce_until_refused(&broker).await;
    assert!(acked > 0);
    assert_eq!(refusal, Some(ErrorCode::KafkaStorageError));
    // Still so, not only for the batch that was too much.
    let client = Client::connect(broker.address()).await;
    assert_eq!(client.append("words", 0, &[b"small"]).await, Err(ErrorCode::KafkaStorageError));
    assert_eq!(client.append("others", 0, &[b"another file"]).await, Ok(0));
    let (code, log) = broker.stop();
    assert_eq!(code, Some(1), "the end was not in order: {log}");
    assert!(log.contains("ERROR") && log.contains("words"), "{log}");

    assert_whole_with_room(&Serve::at(&data), acked).await;
}

/// Something else takes the disk to the last byte.
fn take_what_is_left(disk: &Mounted) {
    let mut ballast = OpenOptions::new().append(true).create(true).open(disk.path("ballast")).unwrap();
    for bytes in [1 << 20, 4096, 1] {
        while ballast.write_all(&vec![0; bytes]).is_ok() {}
    }
}

/// Appends once there is room: the broker looks for it by itself.
async fn append_patiently(broker: &Broker, topic: &str) -> i64 {
    let client = Client::connect(broker.address()).await;
    let attempt = async || {
        client.append(topic, 0, &[b"more"]).await.map_err(|code| {
            assert_eq!(code, ErrorCode::KafkaStorageError);
            format!("{code:?}\n{}", broker.log())
        })
    };
    Retry::within(PATIENCE).interval_ms(20).run_async(attempt).await
}

#[tokio::test]
async fn a_full_disk_is_freed_by_deleting_a_topic_and_nothing_has_to_start_anew() {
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
    take_what_is_left(&disk);
    assert_eq!(client.append("others", 0, &[b"no room"]).await, Err(ErrorCode::KafkaStorageError));
    assert_eq!(client.read_all("words", 0).await.len(), acked, "it can be read");

    client.delete_topic("words").await;
    assert_eq!(append_patiently(&broker, "others").await, 1, "what was refused is not there");
    client.create_topic("words", 1, &[]).await;
    assert_eq!(append_patiently(&broker, "words").await, 0);
    let log = broker.stop_cleanly();
    let said = |what: &str| log.matches(what).count();
    assert_eq!((said("the disk is full"), said("the disk has free space again")), (1, 1), "{log}");
    assert_eq!(said("ERROR"), 1, "{log}");
}

#[tokio::test]
async fn a_broker_starts_again_and_again_with_no_byte_left() {
    let root = tempfile::tempdir().unwrap();
    let Some(disk) = Mounted::new(root.path(), SMALL_DISK) else { return };
    let serve = disk.serve("data").set("log.segment.delete.delay.ms=0");
    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    client.create_topic("others", 1, &[]).await;
    let (acked, _) = produce_until_refused(&broker).await;
    take_what_is_left(&disk);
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
    assert_eq!(append_patiently(&broker, "others").await, 0);
    broker.stop_cleanly();
}

#[tokio::test]
async fn whoever_produces_a_file_is_told_of_a_full_disk_and_where_to_go_on() {
    let root = tempfile::tempdir().unwrap();
    let Some(disk) = Mounted::new(root.path(), SMALL_DISK) else { return };
    let broker = disk.serve("data").set("log.segment.delete.delay.ms=0").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    client.create_topic("ballast", 1, &[]).await;
    for _ in 0..60 {
        client.append("ballast", 0, &[&[b'x'; RECORD_BYTES]]).await.expect("there is room");
    }
    let lines: Vec<String> = (0..2500).map(|n| format!("{n:05}{}", "x".repeat(5000))).collect();
    let file = root.path().join("words.txt");
    std::fs::write(&file, lines.join("\n") + "\n").unwrap();
    let file = file.display().to_string();
    let (code, told) = highwater(&broker, &["produce", "words", "--file", &file]);
    assert_eq!(
        (code, told.contains("the disk is full: broker 1 takes no records")),
        (Some(1), true),
        "{told}"
    );
    let stored = client.read_all("words", 0).await.len();
    let skip = format!("--skip {stored} continues there");
    assert!(stored > 0 && stored < lines.len() && told.contains(&skip), "{stored} are stored: {told}");

    client.delete_topic("ballast").await;
    append_patiently(&broker, "words").await;
    let rest = ["produce", "words", "--file", &file, "--skip", &stored.to_string()];
    let (code, told) = highwater(&broker, &rest);
    assert_eq!(code, Some(0), "{told}");
    let mut found: Vec<_> = client.read_all("words", 0).await.into_iter().map(|(_, value)| value).collect();
    assert_eq!(found.remove(stored), &b"more"[..]);
    assert!(
        found == lines.iter().map(|line| line.as_bytes()).collect::<Vec<_>>(),
        "each line once, in order"
    );
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_node_with_a_full_disk_is_out_of_service_while_another_has_room() {
    let root = tempfile::tempdir().unwrap();
    let Some(disk) = Mounted::new(root.path(), SMALL_DISK) else { return };
    let full = disk.serve("data").args(["--peer-listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]).start();
    Client::connect(full.address()).await.create_topic("words", 1, &[]).await;
    assert!(full.page("/metrics").1.contains("\nhighwater_disk_full 0\n"));
    produce_until_refused(&full).await;
    assert!(full.page("/metrics").1.contains("\nhighwater_disk_full 1\n"));
    assert_eq!(full.page("/readyz").0, 200, "nobody else is there, and what it has can be read");

    let controllers = format!("1@{}", full.told("peer").expect("a peer listener"));
    let words = ["--node-id", "2", "--initial-controllers", &controllers];
    let roomy = Serve::at(&root.path().join("roomy")).args(words).start();
    let (status, why) = full.page("/readyz");
    assert_eq!((status, why.contains("the disk is full")), (503, true), "{why}");
    roomy.kill();
    assert_eq!(full.page("/readyz").0, 200, "it is alone again");
}
