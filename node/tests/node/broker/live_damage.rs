//! Damage that occurs while the node runs, in batches that the node has written itself and therefore trusts.

use super::client::Client;
use super::dead_letters::highwater;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::share_groups::{Member, REJECT, configure};
use crate::launcher::program;
use crate::retry::Retry;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use std::os::unix::fs::FileExt;
use std::path::Path;

const DAMAGE: &[u8] = b"!!!!!!";
const LOSS_REPORT: &str = "offsets 1 to 1 cannot be read";

/// Overwrites the first occurrence of `value` in the first segment of the log in `partition_dir`.
fn overwrite_value(partition_dir: &Path, value: &[u8]) {
    let segment = partition_dir.join("00000000000000000000.log");
    let position = find(&std::fs::read(&segment).unwrap(), value).expect("the segment contains the value");
    let file = std::fs::OpenOptions::new().write(true).open(&segment).unwrap();
    file.write_all_at(&DAMAGE[..value.len().min(DAMAGE.len())], position as u64).unwrap();
}

fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}

fn any_file_contains(dir: &Path, part: &[u8]) -> bool {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).any(|path| match path.is_dir() {
        true => any_file_contains(&path, part),
        // The node may replace a temporary file during the search.
        false => std::fs::read(&path).is_ok_and(|bytes| find(&bytes, part).is_some()),
    })
}

/// Creates the topic `orders` with three batches of one record each.
async fn create_orders(broker: &Broker) -> Client {
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[]).await;
    for value in ["first", "second", "third"] {
        client.append("orders", 0, &[value.as_bytes()]).await.unwrap();
    }
    client
}

/// Makes `orders` a tiered topic, and waits until `store` has its records.
fn upload_orders(broker: &Broker, store: &Path, backup_flags: &[&str]) {
    Retry::within(TEST_TIMEOUT).until("the records are not uploaded", || {
        let settings = ["--config", "remote.storage.enable=true", "--config", "retention.ms=-1"];
        highwater(broker, &[&["topic", "alter", "orders"][..], &settings].concat());
        highwater(broker, &[&["backup", "now"][..], backup_flags].concat()).0 == Some(0)
            && any_file_contains(store, b"third")
    });
}

#[tokio::test]
async fn consume_reports_the_loss_and_can_skip_it() {
    let data = tempfile::tempdir().unwrap();
    let broker = Serve::at(data.path()).start();
    create_orders(&broker).await;
    overwrite_value(&data.path().join("orders-0"), b"second");

    let (code, output) = highwater(&broker, &["consume", "orders", "--from", "earliest"]);
    assert!(code == Some(1) && output.contains("--skip-lost continues at offset 2"), "{code:?}: {output}");
    broker.wait_for_log(LOSS_REPORT);
    let (code, output) = highwater(&broker, &["consume", "orders", "--from", "earliest", "--skip-lost"]);
    assert!(code == Some(0) && output.starts_with("first\nthird\n"), "{code:?}: {output}");
    assert!(output.contains("offsets 1 to 1 of partition 0 of topic orders are lost"), "{output}");
}

#[tokio::test]
async fn the_object_store_replaces_the_damaged_records_of_a_tiered_topic() {
    let data = tempfile::tempdir().unwrap();
    let store = tempfile::tempdir().unwrap();
    let serve =
        Serve::at(data.path()).set(&format!("highwater.tiering.url=file://{}", store.path().display()));
    let broker = serve.start();
    create_orders(&broker).await;
    upload_orders(&broker, store.path(), &[]);
    broker.stop_cleanly();
    overwrite_value(&data.path().join("orders-0"), b"second");

    let broker = serve.start();
    let consumed = highwater(&broker, &["consume", "orders", "--from", "earliest"]);
    assert_eq!(consumed, (Some(0), "first\nsecond\nthird\n".to_owned()));
    broker.wait_for_log(LOSS_REPORT);
}

#[tokio::test]
async fn a_search_by_time_does_not_skip_damaged_records() {
    const NOW: i64 = 1_700_000_000_000;
    for is_tiered in [false, true] {
        let data = tempfile::tempdir().unwrap();
        let store = tempfile::tempdir().unwrap();
        let serve =
            Serve::at(data.path()).set(&format!("highwater.tiering.url=file://{}", store.path().display()));
        let broker = serve.start();
        let client = Client::connect(broker.address()).await;
        client.create_topic("orders", 1, &[("retention.ms", "-1")]).await;
        for (timestamp, value) in (NOW..).zip(["first", "second", "third", "fourth"]) {
            let mut batch = BatchBuilder::new(Codec::None);
            batch.push(Timestamp(timestamp), None, Some(value.as_bytes()), &[]);
            client.produce("orders", 0, batch.build().bytes().clone()).await.unwrap();
        }
        if is_tiered {
            upload_orders(&broker, store.path(), &[]);
        }
        broker.stop_cleanly();
        overwrite_value(&data.path().join("orders-0"), b"second");

        let broker = serve.start();
        let client = Client::connect(broker.address()).await;
        let mut found = Vec::new();
        for timestamp in NOW..NOW + 4 {
            let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
            let topics = vec![ListOffsetsTopic { name: "orders".to_owned(), partitions }];
            let request =
                ListOffsetsRequest { replica_id: -1, topics, timeout_ms: 30_000, ..Default::default() };
            found.push(client.connection.send(&request).await.unwrap().topics[0].partitions[0].offset);
        }
        // Without the store, the timestamp of offset 1 is unknown.
        assert_eq!(found, [0, 1, if is_tiered { 2 } else { 1 }, 3]);
    }
}

const SECOND_SEGMENT: &str = "orders-0/00000000000000000001.log";

/// Creates the topic `orders` with three segments of one record each, and stops the node.
async fn create_three_segments(serve: Serve) -> Serve {
    let serve = serve.set("highwater.segment.bytes.min=1024");
    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("orders", 1, &[("segment.bytes", "1024"), ("retention.ms", "-1")]).await;
    for value in ["first", "other", "third"] {
        client.append("orders", 0, &[value.repeat(180).as_bytes()]).await.unwrap();
    }
    broker.stop_cleanly();
    serve
}

/// Returns whether `log verify` reports the loss of the second segment. Panics if it fails for another reason.
fn verify_reports_loss(data: &Path, flags: &[&str]) -> bool {
    let output = program().args(["log", "verify"]).args(flags).arg(data).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let is_reported = text.contains("the records before offset 2 are lost");
    assert_ne!(output.status.success(), is_reported, "{text}");
    is_reported
}

#[tokio::test]
async fn a_segment_that_is_lost_with_the_index_before_it_is_reported_until_it_is_put_back() {
    let data = tempfile::tempdir().unwrap();
    let serve = create_three_segments(Serve::at(data.path())).await;
    std::fs::remove_file(data.path().join("orders-0/00000000000000000000.index")).unwrap();
    assert!(!verify_reports_loss(data.path(), &[]));
    let segment = data.path().join(SECOND_SEGMENT);
    let intact = std::fs::read(&segment).unwrap();
    std::fs::remove_file(&segment).unwrap();
    // The first start must not rebuild an index that hides the loss.
    for _ in 0..2 {
        assert!(verify_reports_loss(data.path(), &[]));
        let broker = serve.start();
        broker.wait_for_log(LOSS_REPORT);
        assert!(verify_reports_loss(data.path(), &["--live"]));
        broker.stop_cleanly();
    }

    std::fs::write(&segment, intact).unwrap();
    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    assert_eq!(client.read_all("orders", 0).await.len(), 3);
}

#[tokio::test]
async fn a_segment_that_is_put_back_into_a_tiered_topic_survives_local_retention() {
    let data = tempfile::tempdir().unwrap();
    let store = tempfile::tempdir().unwrap();
    let url = format!("highwater.tiering.url=file://{}", store.path().display());
    let serve = create_three_segments(Serve::at(data.path())).await.set(&url);
    let segment = data.path().join(SECOND_SEGMENT);
    let intact = std::fs::read(&segment).unwrap();
    std::fs::remove_file(&segment).unwrap();
    let broker = serve.start();
    upload_orders(&broker, store.path(), &["--skip-lost"]);
    broker.stop_cleanly();
    assert!(!any_file_contains(store.path(), b"otherother"));

    std::fs::write(&segment, intact).unwrap();
    let broker = serve.start();
    highwater(&broker, &["topic", "alter", "orders", "--config", "local.retention.bytes=1"]);
    Retry::within(TEST_TIMEOUT).until("local retention does not delete the segment", || !segment.exists());
    let (code, output) = highwater(&broker, &["consume", "orders", "--from", "earliest"]);
    assert!(code == Some(0) && output.lines().count() == 3, "{code:?}: {output}");
    assert_eq!(highwater(&broker, &["backup", "now"]).0, Some(0));
}

#[tokio::test]
async fn log_verify_finds_a_removed_segment_while_the_node_runs() {
    let data = tempfile::tempdir().unwrap();
    let _broker = create_three_segments(Serve::at(data.path())).await.start();
    assert!(!verify_reports_loss(data.path(), &["--live"]));
    std::fs::remove_file(data.path().join(SECOND_SEGMENT)).unwrap();
    assert!(verify_reports_loss(data.path(), &["--live"]));
}

/// The Java consumer does not fetch a corrupt batch again. It stays connected, or its application exits.
#[tokio::test]
async fn a_single_fetch_reveals_damage_if_the_consumer_stalls_or_disconnects() {
    for stays_connected in [true, false] {
        let data = tempfile::tempdir().unwrap();
        let broker = Serve::at(data.path()).start();
        let client = create_orders(&broker).await;
        overwrite_value(&data.path().join("orders-0"), b"second");

        client.fetch("orders", 0, 0).await;
        let _client = stays_connected.then_some(client);
        // The connection closes only while the runtime is free to run its task.
        let is_reported = async || broker.log().contains(LOSS_REPORT);
        Retry::within(TEST_TIMEOUT).until_async("the damage is not reported", is_reported).await;
    }
}

/// The Java consumer's exception advises a seek past the record, and librdkafka can jump beyond the log's end.
#[tokio::test]
async fn a_consumer_that_jumps_past_a_corrupt_batch_reveals_it() {
    for next_offset in [2, 1000] {
        let data = tempfile::tempdir().unwrap();
        let broker = Serve::at(data.path()).start();
        let client = create_orders(&broker).await;
        overwrite_value(&data.path().join("orders-0"), b"second");

        for offset in [0, next_offset, 3] {
            client.fetch("orders", 0, offset).await;
        }
        broker.wait_for_log(LOSS_REPORT);
    }
}

#[tokio::test]
async fn repeated_fetches_of_intact_batches_report_no_damage() {
    let broker = Serve::ephemeral().start();
    let client = create_orders(&broker).await;
    let first_response = client.fetch("orders", 0, 0).await;
    for _ in 0..40 {
        assert_eq!(client.fetch("orders", 0, 0).await, first_response);
    }
    let log = broker.stop_cleanly();
    assert!(!log.contains("damaged"), "{log}");
}

#[tokio::test]
async fn a_backup_does_not_store_a_damaged_batch() {
    let (data, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let broker = Serve::at(data.path())
        .set(&format!("highwater.tiering.url=file://{}", store.path().display()))
        .set("highwater.tiering.backup=true")
        .set("highwater.tiering.interval.ms=3600000")
        .start();
    let back_up = |value: &str| {
        Retry::within(TEST_TIMEOUT).until("an intact record is not uploaded", || {
            highwater(&broker, &["backup", "now"]);
            any_file_contains(store.path(), value.as_bytes())
        });
    };
    let client = Client::connect(broker.address()).await;
    // The records have old timestamps, and a restore rejects a topic whose records have all expired.
    client.create_topic("orders", 1, &[("retention.ms", "-1")]).await;
    client.append("orders", 0, &[b"first"]).await.unwrap();
    // A partition's first upload does not wait for the interval, so it must be over before the damage.
    back_up("first");
    for value in ["second", "third"] {
        client.append("orders", 0, &[value.as_bytes()]).await.unwrap();
    }
    overwrite_value(&data.path().join("orders-0"), b"second");

    back_up("third");
    broker.wait_for_log(LOSS_REPORT);
    assert!(!any_file_contains(store.path(), DAMAGE));

    let url = format!("file://{}", store.path().display());
    let gap = "the cluster had already lost them:\norders-0, offsets 1 to 1\n";
    let (code, output) = highwater(&broker, &["backup", "now"]);
    assert!(code == Some(1) && output.contains(gap) && output.contains("--skip-lost"), "{code:?}: {output}");
    for command in [&["backup", "now", "--skip-lost"][..], &["backup", "status"]] {
        let (code, output) = highwater(&broker, command);
        assert!(code == Some(0) && output.contains(gap), "{command:?}: {code:?}: {output}");
    }
    client.create_topic("intact", 1, &[]).await;
    let (code, output) = highwater(&broker, &["backup", "now", "intact"]);
    assert!(code == Some(0) && !output.contains("orders"), "{code:?}: {output}");
    let (code, output) = highwater(&broker, &["restore", &url, "--dry-run"]);
    assert!(code == Some(0) && output.contains(gap), "{code:?}: {output}");
    let (code, output) = highwater(&broker, &["restore", &url, "--topic", "orders", "--as", "copy"]);
    assert!(code == Some(0) && output.contains("copy-0, offsets 1 to 1"), "{code:?}: {output}");

    let download = ["restore", &url, "--topic", "orders", "--as", "local", "--download"];
    for command in [[&download[..], &["--dry-run"]].concat(), download.to_vec()] {
        let (code, output) = highwater(&broker, &command);
        let advises_flag = output.contains("local-0, offsets 1 to 1\n  --skip-damaged");
        assert!(code == Some(1) && advises_flag, "{command:?}: {code:?}: {output}");
        let (code, output) = highwater(&broker, &[&command[..], &["--skip-damaged"]].concat());
        assert!(code == Some(0) && output.contains("local-0, offsets 1 to 1"), "{command:?}: {output}");
    }
    assert_eq!(highwater(&broker, &["consume", "local"]), (Some(0), "first\nthird\n".to_owned()));
}

#[tokio::test]
async fn a_dead_letter_does_not_copy_a_damaged_record() {
    let data = tempfile::tempdir().unwrap();
    let broker = Serve::at(data.path()).start();
    let client = create_orders(&broker).await;
    let settings =
        [("errors.deadletterqueue.topic.name", "dlq.billing"), ("share.auto.offset.reset", "earliest")];
    configure(&client, "billing", &settings).await;
    let mut member = Member::join(&broker, "billing", "member", "orders").await;
    assert_eq!(member.acquire(3).await.len(), 3);
    overwrite_value(&data.path().join("orders-0"), b"second");

    assert_eq!(member.acknowledge(0, 2, REJECT).await, ErrorCode::None);
    let dead_letters = data.path().join("dlq.billing-0");
    Retry::within(TEST_TIMEOUT).until("the intact records get no dead letters", || {
        dead_letters.is_dir() && any_file_contains(&dead_letters, b"third")
    });
    broker.wait_for_log(LOSS_REPORT);
    broker.wait_for_log("records leave a share group without dead letters");
    assert!(!any_file_contains(&dead_letters, DAMAGE));
}
