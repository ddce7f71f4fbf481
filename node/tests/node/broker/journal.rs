//! The journal in a real process: its replay, its damage, and the format that keeps older releases out.

use super::client::Client;
use super::harness::Serve;
use crate::launcher::program;
use highwater_core::journal::BLOCK_BYTES;
use std::fs;
use std::path::PathBuf;

const SEGMENT: &str = "rides-0/00000000000000000000.log";
const JOURNALED_RECORDS: usize = 5;

/// The data directory of a killed node. Its first record is synced in the segment, and each of the others has
/// one block of the journal.
struct KilledNode {
    root: tempfile::TempDir,
    synced_bytes: u64,
}

impl KilledNode {
    async fn new() -> Self {
        let mut node = Self { root: tempfile::tempdir().unwrap(), synced_bytes: 0 };
        let broker = node.serve().start();
        let client = Client::connect(broker.address()).await;
        client.create_topic("plain", 1, &[("highwater.acks.durable", "false")]).await;
        client.append("plain", 0, &[b"not durable"]).await.unwrap();
        client.create_topic("rides", 1, &[]).await;
        assert!(!node.path("journal").exists(), "only a durable write creates the journal");
        client.append("rides", 0, &[b"synced"]).await.unwrap();
        node.synced_bytes = fs::metadata(node.path(SEGMENT)).unwrap().len();
        broker.wait_for_log("created the journal");
        for _ in 0..JOURNALED_RECORDS {
            client.append("rides", 0, &[b"journaled"]).await.unwrap();
        }
        broker.kill();
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn serve(&self) -> Serve {
        Serve::at(self.root.path())
            .set("highwater.journal.bytes=65536")
            .set("highwater.journal.checkpoint.interval.ms=3600000")
    }

    /// Removes the segment's unsynced bytes. A new lock file tells the node that its page cache is gone.
    fn lose_power(&self) {
        fs::File::options().write(true).open(self.path(SEGMENT)).unwrap().set_len(self.synced_bytes).unwrap();
        fs::remove_file(self.path(".lock")).unwrap();
    }

    fn damage_block(&self, index: usize) {
        let mut ring = fs::read(self.path("journal")).unwrap();
        ring[index * BLOCK_BYTES + 60] ^= 1;
        fs::write(self.path("journal"), ring).unwrap();
    }

    fn has_format(&self, format: u32) -> bool {
        fs::read_to_string(self.path("meta.properties"))
            .unwrap()
            .contains(&format!("highwater.format={format}\n"))
    }

    /// Starts the node, counts its records, uses the journal again, and stops the node cleanly.
    async fn recovered_record_count(&self) -> usize {
        let broker = self.serve().start();
        let client = Client::connect(broker.address()).await;
        client.append("rides", 0, &[b"new"]).await.unwrap();
        let count = client.read_all("rides", 0).await.len() - 1;
        broker.wait_for_log("created the journal");
        broker.stop_cleanly();
        count
    }
}

#[tokio::test]
async fn start_replays_the_journal_and_a_clean_stop_removes_it() {
    let node = KilledNode::new().await;
    assert!(node.has_format(2));
    node.lose_power();
    assert_eq!(node.recovered_record_count().await, 1 + JOURNALED_RECORDS);
    assert!(node.has_format(1));
    assert!(!node.path("journal").exists() && !node.path("journal-state").exists());
}

#[tokio::test]
async fn damage_after_a_power_loss_stops_the_start_until_the_operator_accepts_the_loss() {
    let node = KilledNode::new().await;
    node.lose_power();
    node.damage_block(2);
    for _ in 0..2 {
        let (_, message) = node.serve().start_and_fail();
        assert!(
            message.contains("damaged at byte 8192") && message.contains("remove the file journal-state"),
            "{message}"
        );
    }
    fs::remove_file(node.path("journal-state")).unwrap();
    assert_eq!(node.recovered_record_count().await, 3, "the entries before the damage are replayed");
}

#[tokio::test]
async fn a_removed_log_does_not_reuse_the_offsets_of_its_journaled_records() {
    let node = KilledNode::new().await;
    // This start stores the log's recovery point.
    let broker = node.serve().start();
    let client = Client::connect(broker.address()).await;
    client.append("rides", 0, &[b"synced"]).await.unwrap();
    broker.wait_for_log("created the journal");
    let last = client.append("rides", 0, &[b"journaled"]).await.unwrap();
    broker.kill();
    node.lose_power();
    fs::remove_dir_all(node.path("rides-0")).unwrap();

    let broker = node.serve().start();
    let client = Client::connect(broker.address()).await;
    assert_eq!(client.append("rides", 0, &[b"new"]).await, Ok(last + 1));
}

#[tokio::test]
async fn damage_after_a_kill_loses_no_record() {
    let node = KilledNode::new().await;
    node.damage_block(2);
    assert_eq!(node.recovered_record_count().await, 1 + JOURNALED_RECORDS);
}

#[tokio::test]
async fn damage_before_replayed_records_does_not_truncate_them() {
    let node = KilledNode::new().await;
    let complete_bytes = fs::metadata(node.path(SEGMENT)).unwrap().len();
    node.lose_power();
    let mut segment = fs::read(node.path(SEGMENT)).unwrap();
    *segment.last_mut().unwrap() ^= 1;
    fs::write(node.path(SEGMENT), segment).unwrap();
    let broker = node.serve().start();
    broker.wait_for_log("serving the intact records of a corrupt log");
    assert_eq!(fs::metadata(node.path(SEGMENT)).unwrap().len(), complete_bytes);
}

#[tokio::test]
async fn verify_reports_the_journal_and_its_damage() {
    let node = KilledNode::new().await;
    node.lose_power();
    // A power loss also empties the topic id of a log without synced records.
    for file in ["plain-0/partition.metadata", "plain-0/00000000000000000000.log"] {
        fs::write(node.path(file), "").unwrap();
    }
    let assert_verdict = |code, expected: &str| {
        let output = program().args(["log", "verify"]).arg(node.root.path()).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.code() == Some(code) && text.contains(expected), "{text}");
    };
    assert_verdict(0, "of records that the logs may lack");
    // The file's length can reach the disk before its bytes. No checkpoint has covered this log yet.
    fs::File::options()
        .write(true)
        .open(node.path(SEGMENT))
        .unwrap()
        .set_len(node.synced_bytes + 100)
        .unwrap();
    assert_verdict(0, "of records that the logs may lack");
    node.damage_block(JOURNALED_RECORDS - 1);
    assert_verdict(1, "the file journal is damaged");
    fs::remove_file(node.path("journal-state")).unwrap();
    assert_verdict(1, "the file journal-state is missing");
}
