//! Damaged, foreign and locked data directories. The broker reports each case, and discards no acknowledged record.

use super::client::Client;
use super::harness::{Broker, Serve};
use highwater_protocol::ErrorCode;
use std::path::{Path, PathBuf};

/// The data directory of a cleanly stopped broker, with records in both partitions of `words`.
struct PreparedDir {
    root: tempfile::TempDir,
}

const RECORDS: usize = 60;

impl PreparedDir {
    async fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let prepared = Self { root };
        let broker = prepared.serve().start();
        let client = Client::connect(broker.address()).await;
        client.create_topic("words", 2, &[]).await;
        for n in 0..RECORDS {
            // Big enough for entries in the sparse index.
            let value = format!("{n:>1000}");
            for partition in 0..2 {
                client.append("words", partition, &[value.as_bytes()]).await.unwrap();
            }
        }
        broker.stop_cleanly();
        prepared
    }

    fn data(&self) -> PathBuf {
        self.root.path().join("data")
    }

    fn serve(&self) -> Serve {
        Serve::at(&self.data()).args(["--admin", "127.0.0.1:0"])
    }

    fn segment(&self, partition: i32) -> PathBuf {
        self.data().join(format!("words-{partition}")).join("00000000000000000000.log")
    }
}

async fn assert_intact(broker: &Broker, partition: i32) {
    let client = Client::connect(broker.address()).await;
    let found = client.read_all("words", partition).await;
    assert_eq!(found.len(), RECORDS, "partition {partition}");
    for (n, (offset, value)) in found.iter().enumerate() {
        assert_eq!(usize::try_from(*offset), Ok(n));
        assert_eq!(value.as_ref(), format!("{n:>1000}").as_bytes());
    }
}

/// Starts the broker twice, and asserts that the only replica of partition 0 serves its intact records, accepts
/// writes, reports the lost records, and preserves the damaged bytes. `causes` has the expected log text of each
/// start. Returns the lost offsets.
async fn assert_serves_intact_records(prepared: &PreparedDir, causes: [&str; 2]) -> std::ops::Range<i64> {
    let before = std::fs::read(prepared.segment(0)).unwrap();
    let mut lost_before = None;
    for (start, cause) in (0..).zip(causes) {
        let broker = prepared.serve().start();
        let client = Client::connect(broker.address()).await;
        let (found, lost) = client.read_skipping_damage("words", 0).await;
        let [lost] = lost.as_slice() else { panic!("{lost:?} are lost") };
        assert!(lost.start > 0);
        if let Some(before) = lost_before.replace(lost.clone()) {
            assert_eq!(before, *lost, "a restart reports the same offsets");
        }
        let offsets: Vec<_> = found.iter().map(|(offset, _)| *offset).collect();
        let end = RECORDS as i64 + start;
        assert_eq!(offsets, (0..lost.start).chain(lost.end..end).collect::<Vec<_>>());
        for (offset, value) in found.iter().filter(|(offset, _)| *offset < RECORDS as i64) {
            assert_eq!(value.as_ref(), format!("{offset:>1000}").as_bytes());
        }
        assert_eq!(client.append("words", 0, &[b"goes on"]).await, Ok(end), "new records are accepted");
        let log = broker.log();
        let line = log.lines().find(|line| line.contains("records are damaged, and no other replica"));
        let line = line.unwrap_or_else(|| panic!("{log}"));
        let (first, last) = (format!("first={}", lost.start), format!("last={}", lost.end - 1));
        for part in ["ERROR", "words", "partition=0", "00000000000000000000.log", cause, &first, &last] {
            assert!(line.contains(part), "{part:?} is not in {line:?}");
        }
        let metrics = broker.admin_get("/metrics").1;
        assert!(metrics.contains("highwater_lost_records_partitions 1\n"), "{metrics}");
        assert!(super::quorum::run_ok(&broker, &["cluster", "nodes", "--json"]).contains("lost_records"));
        assert_intact(&broker, 1).await;
        assert_eq!(broker.admin_get("/readyz").0, 200);
        broker.stop_cleanly();
    }
    let after = std::fs::read(prepared.segment(0)).unwrap();
    assert_eq!(after[..before.len()], before, "the segment is not truncated");
    lost_before.expect("the loop has run")
}

/// Asserts that partition 0 is offline and its segment unchanged, and that partition 1 is available.
async fn assert_first_offline(prepared: &PreparedDir, cause: &str) {
    let before = std::fs::read(prepared.segment(0)).unwrap();
    let broker = prepared.serve().start();
    broker.wait_for_log("ready listen=");
    let log = broker.log();
    let line = log
        .lines()
        .find(|line| line.contains("the partition stays offline"))
        .unwrap_or_else(|| panic!("{log}"));
    for part in ["ERROR", "words", "partition=0", "00000000000000000000.log", cause] {
        assert!(line.contains(part), "{part:?} is not in {line:?}");
    }
    let client = Client::connect(broker.address()).await;
    assert_eq!(client.fetch("words", 0, 0).await.error_code, ErrorCode::KafkaStorageError);
    assert_eq!(client.append("words", 0, &[b"lost?"]).await, Err(ErrorCode::KafkaStorageError));
    assert_intact(&broker, 1).await;
    assert_eq!(broker.admin_get("/readyz").0, 200, "the other partition can be used");
    let (status, reason) = broker.admin_get("/syncz");
    assert_eq!(status, 503);
    assert!(
        reason.contains("restart no broker now") && reason.contains("the logs of 1 are offline here"),
        "{reason}"
    );
    assert_eq!(broker.admin_get("/livez").0, 200);
    broker.stop_cleanly();
    assert_eq!(std::fs::read(prepared.segment(0)).unwrap(), before, "the segment is not truncated");
}

async fn assert_healthy(prepared: &PreparedDir) {
    let broker = prepared.serve().start();
    assert_intact(&broker, 0).await;
    assert_intact(&broker, 1).await;
    assert_eq!(broker.admin_get("/readyz").0, 200);
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_segment_that_ends_below_the_recovery_point_takes_its_partition_offline() {
    let prepared = PreparedDir::new().await;
    let intact = std::fs::read(prepared.segment(0)).unwrap();
    std::fs::write(prepared.segment(0), &intact[..intact.len() / 2]).unwrap();
    assert_first_offline(&prepared, "was on the device").await;

    std::fs::write(prepared.segment(0), &intact).unwrap();
    assert_healthy(&prepared).await;
}

#[tokio::test]
async fn the_first_read_detects_a_damaged_record() {
    let prepared = PreparedDir::new().await;
    let mut bytes = std::fs::read(prepared.segment(0)).unwrap();
    let record_bytes = bytes.len() / RECORDS;
    let position = 20 * record_bytes + record_bytes / 2;
    bytes[position..position + 8].copy_from_slice(b"damaged!");
    std::fs::write(prepared.segment(0), &bytes).unwrap();
    assert_eq!(assert_serves_intact_records(&prepared, ["do not have its checksum"; 2]).await, 20..21);

    let broker = prepared.serve().start();
    let client = Client::connect(broker.address()).await;
    assert_eq!(client.read_skipping_damage("words", 0).await.1.first(), Some(&(20..21)));
    client.delete_topic("words").await;
    let metrics = broker.admin_get("/metrics").1;
    assert!(
        metrics.contains("highwater_lost_records_partitions 0\n"),
        "deleting the topic resets the gauge: {metrics}"
    );
    broker.stop_cleanly();
}

/// A batch's checksum does not cover its base offset, leader epoch or length.
#[tokio::test]
async fn the_index_detects_a_damaged_batch_header() {
    for (field, cause) in [(7, "are not those that were appended here"), (11, ""), (15, "are not those")] {
        let prepared = PreparedDir::new().await;
        let mut bytes = std::fs::read(prepared.segment(0)).unwrap();
        let record_bytes = bytes.len() / RECORDS;
        bytes[20 * record_bytes + field] ^= 4;
        std::fs::write(prepared.segment(0), &bytes).unwrap();
        let lost = assert_serves_intact_records(&prepared, [cause; 2]).await;
        assert!(lost.contains(&20) && lost.end - lost.start <= 5, "byte {field}: {lost:?}");
    }
}

#[tokio::test]
async fn damage_below_the_recovery_point_is_not_truncated_as_a_torn_write() {
    let prepared = PreparedDir::new().await;
    let intact = std::fs::read(prepared.segment(0)).unwrap();
    let mut bad = intact.clone();
    bad[intact.len() / 2] ^= 1;
    std::fs::write(prepared.segment(0), &bad).unwrap();
    // Without the index, recovery validates every batch.
    std::fs::remove_file(prepared.segment(0).with_extension("index")).unwrap();
    let causes = ["was on the device", "are not those that were appended here"];
    let lost = assert_serves_intact_records(&prepared, causes).await;
    assert_eq!(lost.end - lost.start, 1, "one batch of one record");
}

#[tokio::test]
async fn lost_indexes_are_rebuilt() {
    let prepared = PreparedDir::new().await;
    for partition in 0..2 {
        std::fs::remove_file(prepared.segment(partition).with_extension("index")).unwrap();
    }
    assert_healthy(&prepared).await;
}

#[tokio::test]
async fn a_corrupt_checkpoint_store_is_rebuilt() {
    let prepared = PreparedDir::new().await;
    let store = prepared.data().join("meta");
    let mut corrupted = 0;
    corrupt_files(&store, &mut corrupted);
    assert!(corrupted > 0, "the checkpoint store has files");
    let broker = prepared.serve().start();
    broker.wait_for_log("ready listen=");
    let log = broker.log();
    assert!(log.contains("the checkpoints were unreadable and are begun anew"), "{log}");
    assert_intact(&broker, 0).await;
    assert_intact(&broker, 1).await;
    broker.stop_cleanly();
    assert_healthy(&prepared).await;
}

/// Overwrites every file below a directory.
fn corrupt_files(dir: &Path, corrupted: &mut usize) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            corrupt_files(&path, corrupted);
        } else {
            std::fs::write(&path, b"this is not what was written").unwrap();
            *corrupted += 1;
        }
    }
}

#[tokio::test]
async fn a_second_process_cannot_use_a_locked_data_directory() {
    let prepared = PreparedDir::new().await;
    let broker = prepared.serve().start();
    let (code, log) = prepared.serve().start_and_fail();
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains("is in use by another process"), "{log}");
    assert!(log.contains(&prepared.data().display().to_string()), "{log}");
    assert_intact(&broker, 0).await;
    broker.stop_cleanly();
    assert_healthy(&prepared).await;
}

#[tokio::test]
async fn a_newer_or_foreign_data_directory_is_rejected_unchanged() {
    let prepared = PreparedDir::new().await;
    let properties = prepared.data().join("meta.properties");
    let original = std::fs::read_to_string(&properties).unwrap();
    let cases = [
        (original.replace("highwater.format=1", "highwater.format=99"), "use a newer highwater"),
        (original.replace("node.id=1", "node.id=2"), "belongs to node 2, but node 1 is configured"),
        (original.replace("highwater.format=1\n", ""), "is not a data directory of highwater"),
    ];
    for (text, cause) in cases {
        assert_ne!(text, original);
        std::fs::write(&properties, &text).unwrap();
        let (code, log) = prepared.serve().args(["--node-id", "1"]).start_and_fail();
        assert_eq!(code, Some(1), "{log}");
        assert!(log.contains(cause), "{log}");
        assert_eq!(std::fs::read_to_string(&properties).unwrap(), text);
    }
    std::fs::write(&properties, &original).unwrap();
    assert_healthy(&prepared).await;
}

#[test]
fn an_unusable_data_directory_is_reported() {
    let root = tempfile::tempdir().unwrap();
    let file = root.path().join("file");
    std::fs::write(&file, b"in the way").unwrap();
    let foreign = root.path().join("foreign");
    std::fs::create_dir(&foreign).unwrap();
    std::fs::write(foreign.join("precious.txt"), b"of somebody else").unwrap();
    let cases = [
        (file.clone(), "cannot read the data directory"),
        (file.join("below"), "cannot create the data directory"),
        (PathBuf::from("/proc/highwater"), "cannot create the data directory"),
        (foreign, "it has precious.txt but no meta.properties"),
    ];
    for (dir, cause) in cases {
        let (code, log) = Serve::at(&dir).start_and_fail();
        assert_eq!(code, Some(1), "{}: {log}", dir.display());
        assert!(log.contains(cause) && log.contains(&dir.display().to_string()), "{}: {log}", dir.display());
    }
    assert_eq!(std::fs::read(&file).unwrap(), b"in the way");
}
