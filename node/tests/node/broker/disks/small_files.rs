//! Corrupts, truncates and deletes each file of a data directory except the segments. A single broker must still
//! serve all records.

use super::super::client::Client;
use super::*;
use highwater_protocol::messages::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use std::path::PathBuf;

const RECORDS: i64 = 40;
/// The log start offset, which is inside the second segment.
const DELETED: i64 = 20;

fn files_in(dir: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

/// Creates a data directory with a log of several segments, whose first records are deleted.
async fn prepare(dir: &Path) {
    let broker = Serve::at(dir).set("log.segment.delete.delay.ms=0").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[("segment.bytes", "1048576")]).await;
    for _ in 0..RECORDS {
        client.append("words", 0, &[&[b'x'; 1 << 16]]).await.unwrap();
    }
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: DELETED }];
    let topics = vec![DeleteRecordsTopic { name: "words".to_owned(), partitions }];
    client.send_in(&DeleteRecordsRequest { topics, timeout_ms: 30_000 }, 1).await.unwrap();
    broker.stop_cleanly();
}

/// Returns damaged variants of a file's contents. `None` means a deleted file.
fn damaged_variants(intact: &[u8]) -> Vec<Option<Vec<u8>>> {
    let flipped = |position: usize| {
        let mut bytes = intact.to_vec();
        *bytes.get_mut(position)? ^= 1;
        Some(bytes)
    };
    // In `partition.metadata` and `meta.properties`, this position is inside an id.
    let flips = [flipped(intact.len() * 3 / 5), flipped(0)].into_iter().flatten();
    flips.chain([intact[..intact.len() * 3 / 5].to_vec()]).map(Some).chain([None]).collect()
}

#[tokio::test]
async fn a_single_broker_serves_all_records_despite_any_damaged_auxiliary_file() {
    let root = tempfile::tempdir().unwrap();
    let (good, bad) = (root.path().join("good"), root.path().join("bad"));
    prepare(&good).await;
    let mut tried = Vec::new();
    for path in files_in(&good) {
        let name = path.strip_prefix(&good).unwrap().to_str().unwrap();
        // The quorum's files have tests of their own.
        if name.ends_with(".log") || name.contains("quorum-state") {
            continue;
        }
        tried.push(name.to_owned());
        for (nth, damaged) in damaged_variants(&std::fs::read(&path).unwrap()).into_iter().enumerate() {
            assert!(
                std::process::Command::new("cp").arg("-a").args([&good, &bad]).status().unwrap().success()
            );
            match damaged {
                Some(bytes) => std::fs::write(bad.join(name), bytes).unwrap(),
                None => std::fs::remove_file(bad.join(name)).unwrap(),
            }
            println!("{name}, damage {nth}");
            let broker = Serve::at(&bad).start();
            let consumed = run(&broker, "consume words --from earliest --format %o\\n");
            let offsets = consumed.lines().map(|offset| offset.parse::<i64>().unwrap());
            assert!(offsets.eq(DELETED..RECORDS), "{name}: {consumed}\n{}", broker.log());
            let client = Client::connect(broker.address()).await;
            assert_eq!(client.append("words", 0, &[b"more"]).await, Ok(RECORDS), "{name}");
            let log = broker.stop_cleanly();
            let must_be_logged = ["recovery-points", "meta.properties", "partition.metadata"]
                .iter()
                .any(|suffix| name.ends_with(suffix));
            assert!(
                !must_be_logged
                    || log.lines().any(|line| line.contains(name) && line.contains("Check the disk")),
                "{log}"
            );
            std::fs::remove_dir_all(&bad).unwrap();
        }
    }
    for name in ["recovery-points", "meta.properties", "words-0/partition.metadata"] {
        assert!(tried.iter().any(|tried| tried == name), "{tried:?}");
    }
}
