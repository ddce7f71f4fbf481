//! Reads of records that exist only in the object store, which is a local directory in these tests.

use super::client::{Client, FETCH_VERSION};
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::share_groups::{ACCEPT, Member, REJECT, RELEASE, configure};
use crate::retry::Retry;
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic, FetchPartition, FetchRequest,
    FetchTopic, ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsTopic,
    PartitionData,
};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tempfile::TempDir;

const TOPIC: &str = "orders";
const RECORDS: i64 = 200;
/// The minimum number of records that exist only in the object store.
const COLD: i64 = 150;
/// The offset of the record with the largest timestamp.
const LATEST: i64 = 57;
const HOUR_MS: i64 = 3_600_000;

const SMALL_SEGMENTS: &str = "highwater.segment.bytes.min=1024";

const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;

/// Topic settings that delete local segments as soon as they are uploaded.
pub(super) const TIERED: [(&str, &str); 3] =
    [("remote.storage.enable", "true"), ("local.retention.bytes", "1"), ("segment.bytes", "4096")];

/// Configures an object store with small data objects, blocks and index pages, and read memory for a few blocks.
pub(super) fn with_store(serve: Serve, store: &Path) -> Serve {
    serve
        .set(SMALL_SEGMENTS)
        .set(&format!("highwater.tiering.url=file://{}", store.display()))
        .set("highwater.tiering.piece.bytes=4096")
        .set("highwater.tiering.block.bytes=1024")
        .set("highwater.tiering.page.entries=3")
        .set("highwater.tiering.read.memory.bytes=4096")
        .set("highwater.tiering.interval.ms=50")
        .set("remote.log.manager.task.interval.ms=50")
        .set("log.retention.check.interval.ms=50")
}

async fn list_offsets(
    client: &Client,
    topic: &str,
    query: ListOffsetsPartition,
    timeout_ms: i32,
) -> ListOffsetsPartitionResponse {
    let topics = vec![ListOffsetsTopic { name: topic.to_owned(), partitions: vec![query] }];
    let request = ListOffsetsRequest { replica_id: -1, topics, timeout_ms, ..Default::default() };
    client.connection.send(&request).await.expect("a response").topics.remove(0).partitions.remove(0)
}

fn at_timestamp(timestamp: i64) -> ListOffsetsPartition {
    ListOffsetsPartition { timestamp, current_leader_epoch: -1, age_at: -1, ..Default::default() }
}

/// Waits until the offsets before `end` exist only in the object store.
pub(super) async fn wait_until_cold(client: &Client, topic: &str, end: i64) {
    let is_cold = async || list_offsets(client, topic, at_timestamp(EARLIEST_LOCAL), 0).await.offset >= end;
    Retry::within(TEST_TIMEOUT)
        .interval_ms(20)
        .until_async("the local segments are not deleted", is_cold)
        .await;
}

/// A topic whose records are mostly cold. They are one minute apart, and each batch has two.
struct Orders {
    data: TempDir,
    store: TempDir,
    /// The timestamp of the first record.
    first_timestamp: i64,
}

impl Orders {
    async fn new() -> (Self, Broker, Client) {
        let (data, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let orders = Self { data, store, first_timestamp: Clock::wall().0 - 10 * HOUR_MS };
        let (broker, client) = start(&orders.serve()).await;
        client.create_topic(TOPIC, 1, &TIERED).await;
        for first in (0..RECORDS).step_by(2) {
            let mut batch = BatchBuilder::new(Codec::None);
            for offset in [first, first + 1] {
                batch.push(Timestamp(orders.time(offset)), None, Some(&value(offset)[..]), &[]);
            }
            let response = client.produce(TOPIC, 0, batch.build().bytes().clone()).await.expect("a response");
            assert_eq!(response.error_code, ErrorCode::None);
        }
        wait_until_cold(&client, TOPIC, COLD).await;
        (orders, broker, client)
    }

    fn serve(&self) -> Serve {
        with_store(Serve::at(self.data.path()), self.store.path())
    }

    fn time(&self, offset: i64) -> i64 {
        self.first_timestamp + if offset == LATEST { 5 * HOUR_MS } else { offset * 60_000 }
    }

    /// Returns the data object that contains the record at `offset`.
    fn object_with(&self, offset: i64) -> PathBuf {
        let mut folders = vec![self.store.path().to_owned()];
        while let Some(folder) = folders.pop() {
            for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    folders.push(path);
                } else if path.extension().is_some_and(|it| it == "piece")
                    && position_of(&path, offset).is_some()
                {
                    return path;
                }
            }
        }
        panic!("no object contains offset {offset}");
    }
}

fn position_of(object: &Path, offset: i64) -> Option<usize> {
    let value = value(offset);
    std::fs::read(object).unwrap().windows(value.len()).position(|bytes| value == bytes)
}

fn value(offset: i64) -> Bytes {
    format!("order {offset:0>150}").into()
}

fn all() -> Vec<(i64, Bytes)> {
    (0..RECORDS).map(|offset| (offset, value(offset))).collect()
}

async fn start(serve: &Serve) -> (Broker, Client) {
    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    (broker, client)
}

/// Fetches at offset 0 with `max_wait_ms` set to 0.
async fn fetch_without_waiting(client: &Client) -> PartitionData {
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: TOPIC.to_owned(), partitions, ..Default::default() }];
    let request = FetchRequest { max_wait_ms: 0, min_bytes: 0, topics, ..Default::default() };
    client
        .send_in(&request, FETCH_VERSION)
        .await
        .expect("a response")
        .responses
        .remove(0)
        .partitions
        .remove(0)
}

#[tokio::test]
async fn cold_records_are_found_by_offset_and_by_time() {
    let (orders, broker, client) = Orders::new().await;
    client.set_broker_config("remote.fetch.max.wait.ms", "50000").await;
    assert!(fetch_without_waiting(&client).await.records.is_some_and(|records| !records.is_empty()));
    assert_eq!(client.read_all(TOPIC, 0).await, all());
    assert_eq!(list_offsets(&client, TOPIC, at_timestamp(EARLIEST), 0).await.offset, 0);
    let first_at = |time| (0..RECORDS).find(|offset| orders.time(*offset) >= time).unwrap_or(-1);
    for time in [0, orders.time(3), orders.time(40) + 1, orders.time(199), orders.time(LATEST) + 1] {
        assert_eq!(
            list_offsets(&client, TOPIC, at_timestamp(time), 0).await.offset,
            first_at(time),
            "{time}"
        );
    }
    let largest = list_offsets(&client, TOPIC, at_timestamp(MAX_TIMESTAMP), 0).await;
    assert_eq!((largest.offset, largest.timestamp), (LATEST, orders.time(LATEST)));

    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 61 }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
    let deleted = client
        .connection
        .send(&DeleteRecordsRequest { topics, timeout_ms: 30_000 })
        .await
        .expect("a response");
    assert_eq!(deleted.topics[0].partitions[0].error_code, ErrorCode::None);
    assert_eq!(list_offsets(&client, TOPIC, at_timestamp(EARLIEST), 0).await.offset, 61);
    assert_eq!(
        list_offsets(&client, TOPIC, at_timestamp(0), 0).await.offset,
        61,
        "the log starts inside of a cold batch"
    );
    assert_eq!(list_offsets(&client, TOPIC, at_timestamp(MAX_TIMESTAMP), 0).await.offset, RECORDS - 1);
    assert_eq!(client.fetch(TOPIC, 0, 60).await.error_code, ErrorCode::OffsetOutOfRange);

    let lag = list_offsets(&client, TOPIC, ListOffsetsPartition { age_at: 100, ..at_timestamp(-1) }, 0).await;
    let age_ms = Clock::wall().0 - orders.time(100);
    assert_eq!(lag.left, RECORDS - 100);
    assert!(
        (age_ms - HOUR_MS..=age_ms).contains(&lag.age_ms),
        "the age is accurate to one object: {} of {age_ms}",
        lag.age_ms
    );
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_missing_store_resets_no_consumer_and_a_slow_store_times_out() {
    let (orders, broker, _) = Orders::new().await;
    broker.stop_cleanly();

    let (broker, client) = start(&Serve::at(orders.data.path()).set(SMALL_SEGMENTS)).await;
    assert_eq!(fetch_without_waiting(&client).await.error_code, ErrorCode::KafkaStorageError);
    assert_eq!(
        list_offsets(&client, TOPIC, at_timestamp(0), 0).await.error_code,
        ErrorCode::KafkaStorageError
    );
    assert_eq!(client.fetch(TOPIC, 0, RECORDS).await.error_code, ErrorCode::None);
    broker.wait_for_log("exist only in the object store");
    configure(&client, "workers", &[("share.auto.offset.reset", "earliest")]).await;
    assert_eq!(Member::join(&broker, "workers", "a", TOPIC).await.acquire(10).await, []);
    broker.stop_cleanly();

    let (broker, client) =
        start(&orders.serve().set("remote.log.manager.fetch.max.bytes.per.second=1")).await;
    assert_eq!(
        list_offsets(&client, TOPIC, at_timestamp(0), 100).await.error_code,
        ErrorCode::RequestTimedOut
    );
    client.set_broker_config("remote.log.manager.fetch.max.bytes.per.second", "1000000000").await;
    assert_eq!(list_offsets(&client, TOPIC, at_timestamp(0), 0).await.offset, 0);
    let mut member = Member::join(&broker, "workers", "a", TOPIC).await;
    assert_eq!(acquire_some(&mut member).await[0].0, 0, "the group has skipped no record");
    broker.stop_cleanly();
}

#[tokio::test]
async fn damaged_and_missing_objects_are_logged_and_other_records_stay_readable() {
    let (orders, broker, client) = Orders::new().await;
    let (damaged, missing) = (orders.object_with(20), orders.object_with(100));
    let mut bytes = std::fs::read(&damaged).unwrap();
    bytes[position_of(&damaged, 20).unwrap()] ^= 1;
    std::fs::write(&damaged, bytes).unwrap();
    std::fs::remove_file(&missing).unwrap();
    let (found, lost) = client.read_skipping_damage(TOPIC, 0).await;
    assert!(lost.len() == 2 && lost[0].contains(&20) && lost[1].contains(&100), "{lost:?}");
    assert!(lost[0].end - lost[0].start <= 4, "one block: {lost:?}");
    let mut expected = all();
    expected.retain(|(offset, _)| !lost.iter().any(|lost| lost.contains(offset)));
    assert_eq!(found, expected);
    assert_eq!(client.read_skipping_damage(TOPIC, 0).await.1, lost);
    let log = broker.stop_cleanly();
    for (object, lost) in [(damaged, &lost[0]), (missing, &lost[1])] {
        let name = object.file_name().unwrap().to_str().unwrap();
        // The controller's search for lost objects may have found it, too.
        let is_read_error = |line: &&str| line.contains(name) && !line.contains("has lost an object");
        let lines: Vec<_> = log.lines().filter(is_read_error).collect();
        let offsets = format!("offsets {} to {}", lost.start, lost.end - 1);
        assert!(lines.len() == 1 && lines[0].contains(&offsets), "{log}");
    }
}

#[tokio::test]
async fn a_stalled_consumer_releases_its_read_memory() {
    let store = tempfile::tempdir().unwrap();
    // Each batch forms a block that exceeds the read memory.
    let serve = with_store(Serve::ephemeral(), store.path());
    let (broker, client) =
        start(&serve.set("remote.fetch.max.wait.ms=50000").set("socket.send.buffer.bytes=4096")).await;
    let settings = [TIERED[0], TIERED[1], ("segment.bytes", "1000000"), ("retention.ms", "-1")];
    client.create_topic(TOPIC, 1, &settings).await;
    let large = vec![7; 900_000];
    for _ in 0..4 {
        client.append(TOPIC, 0, &[&large]).await.expect("the write succeeds");
    }
    wait_until_cold(&client, TOPIC, 2).await;

    // Send Fetch v4 at offset 0, and read only the length of the response.
    let head = [0, 1, 0, 4, 0, 0, 0, 1, 0, 0].to_vec();
    let limits = [-1, 0, 1, 1 << 20].map(i32::to_be_bytes).concat();
    let topic = [&[0, 0, 0, 0, 1, 0, 6][..], TOPIC.as_bytes()].concat();
    let partition = [1, 0, 0, 0, 1 << 20].map(i32::to_be_bytes).concat();
    let request = [head, limits, topic, partition].concat();
    let mut stalled = std::net::TcpStream::connect(broker.address()).unwrap();
    stalled.write_all(&[&(request.len() as u32).to_be_bytes()[..], &request[..]].concat()).unwrap();
    let mut length = [0; 4];
    stalled.read_exact(&mut length).unwrap();
    assert!(u32::from_be_bytes(length) > 900_000);

    assert!(client.fetch(TOPIC, 0, 1).await.records.is_some_and(|records| records.len() > 900_000));
    broker.wait_for_log("did not take their records");
    broker.stop_cleanly();
}

async fn acquire_some(member: &mut Member) -> Vec<(i64, i64, i16)> {
    let attempt = async || {
        let acquired = member.acquire(10).await;
        if acquired.is_empty() { Err("the member gets nothing".to_owned()) } else { Ok(acquired) }
    };
    Retry::within(TEST_TIMEOUT).interval_ms(0).run_async(attempt).await
}

#[tokio::test]
async fn a_share_group_delivers_redelivers_and_dead_letters_cold_records() {
    let (_orders, broker, client) = Orders::new().await;
    // Half a minute before record 30.
    let offset_reset = ("share.auto.offset.reset", "by_duration:PT9H30M30S");
    let dead_letters = [
        ("errors.deadletterqueue.topic.name", "dlq.orders"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    configure(&client, "workers", &[offset_reset, dead_letters[0], dead_letters[1]]).await;
    let mut member = Member::join(&broker, "workers", "a", TOPIC).await;
    let mut received = Vec::new();
    while received.len() < RECORDS as usize - 30 {
        for (first, last, deliveries) in acquire_some(&mut member).await {
            assert_eq!(deliveries, 1);
            received.extend(first..=last);
        }
    }
    assert_eq!(received, (30..RECORDS).collect::<Vec<_>>());
    // The blocks of these records have been evicted from memory by now.
    assert_eq!(member.acknowledge(30, 30, RELEASE).await, ErrorCode::None);
    assert_eq!(member.acknowledge(31, 70, REJECT).await, ErrorCode::None);
    assert_eq!(member.acknowledge(71, RECORDS - 1, ACCEPT).await, ErrorCode::None);
    assert_eq!(acquire_some(&mut member).await, [(30, 30, 2)]);
    let deadline = Instant::now() + TEST_TIMEOUT;
    while list_offsets(&client, "dlq.orders", at_timestamp(-1), 0).await.offset < 40 {
        assert!(Instant::now() < deadline, "dead-letter records are missing");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let dead_letters: Vec<_> =
        client.read_all("dlq.orders", 0).await.into_iter().map(|(_, value)| value).collect();
    assert_eq!(dead_letters, (31..=70).map(value).collect::<Vec<_>>());
    broker.stop_cleanly();
}
