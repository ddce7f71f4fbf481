//! Clients read records that have left the disk for a directory that stands for an object store.

use super::client::{Client, FETCH_VERSION};
use super::harness::{Broker, PATIENCE, Serve};
use super::sharing::{ACCEPT, Member, REJECT, RELEASE, configure};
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
/// So many of them are cold at least.
const COLD: i64 = 150;
/// The record with the largest timestamp.
const LATEST: i64 = 57;
const HOUR_MS: i64 = 3_600_000;

const SMALL_SEGMENTS: &str = "highwater.segment.bytes.min=1024";

const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;

/// The settings of a topic whose segments leave the disk as soon as they can.
pub(super) const TIERED: [(&str, &str); 3] =
    [("remote.storage.enable", "true"), ("local.retention.bytes", "1"), ("segment.bytes", "4096")];

/// A broker with small pieces, blocks and pages, and memory for a few blocks.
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

async fn list(
    client: &Client,
    topic: &str,
    asked: ListOffsetsPartition,
    timeout_ms: i32,
) -> ListOffsetsPartitionResponse {
    let topics = vec![ListOffsetsTopic { name: topic.to_owned(), partitions: vec![asked] }];
    let request = ListOffsetsRequest { replica_id: -1, topics, timeout_ms, ..Default::default() };
    client.connection.send(&request).await.expect("an answer").topics.remove(0).partitions.remove(0)
}

fn at(timestamp: i64) -> ListOffsetsPartition {
    ListOffsetsPartition { timestamp, current_leader_epoch: -1, age_at: -1, ..Default::default() }
}

/// Waits until the offsets before `end` have left the disk.
pub(super) async fn until_cold(client: &Client, topic: &str, end: i64) {
    let is_cold = async || list(client, topic, at(EARLIEST_LOCAL), 0).await.offset >= end;
    Retry::within(PATIENCE).interval_ms(20).until_async("the records stay on the disk", is_cold).await;
}

/// A topic of which most is cold. Its records are a minute apart, two in each batch.
struct Orders {
    data: TempDir,
    store: TempDir,
    /// The time of the first record.
    began: i64,
}

impl Orders {
    async fn new() -> (Self, Broker, Client) {
        let (data, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let orders = Self { data, store, began: Clock::wall().0 - 10 * HOUR_MS };
        let (broker, client) = start(&orders.serve()).await;
        client.create_topic(TOPIC, 1, &TIERED).await;
        for first in (0..RECORDS).step_by(2) {
            let mut batch = BatchBuilder::new(Codec::None);
            for offset in [first, first + 1] {
                batch.push(Timestamp(orders.time(offset)), None, Some(&value(offset)[..]), &[]);
            }
            let answer = client.produce(TOPIC, 0, batch.build().bytes().clone()).await.expect("an answer");
            assert_eq!(answer.error_code, ErrorCode::None);
        }
        until_cold(&client, TOPIC, COLD).await;
        (orders, broker, client)
    }

    fn serve(&self) -> Serve {
        with_store(Serve::at(self.data.path()), self.store.path())
    }

    fn time(&self, offset: i64) -> i64 {
        self.began + if offset == LATEST { 5 * HOUR_MS } else { offset * 60_000 }
    }

    /// The piece that has the record at this offset.
    fn piece_with(&self, offset: i64) -> PathBuf {
        let mut folders = vec![self.store.path().to_owned()];
        while let Some(folder) = folders.pop() {
            for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    folders.push(path);
                } else if path.extension().is_some_and(|it| it == "piece")
                    && place_of(&path, offset).is_some()
                {
                    return path;
                }
            }
        }
        panic!("no piece has offset {offset}");
    }
}

fn place_of(piece: &Path, offset: i64) -> Option<usize> {
    let value = value(offset);
    std::fs::read(piece).unwrap().windows(value.len()).position(|bytes| value == bytes)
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

/// A fetch at offset 0 by a client that wants its answer at once.
async fn fetch_without_waiting(client: &Client) -> PartitionData {
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: TOPIC.to_owned(), partitions, ..Default::default() }];
    let request = FetchRequest { max_wait_ms: 0, min_bytes: 0, topics, ..Default::default() };
    client.send_in(&request, FETCH_VERSION).await.expect("an answer").responses.remove(0).partitions.remove(0)
}

#[tokio::test]
async fn cold_records_are_found_by_offset_and_by_time() {
    let (orders, broker, client) = Orders::new().await;
    client.set_broker_config("remote.fetch.max.wait.ms", "50000").await;
    assert!(fetch_without_waiting(&client).await.records.is_some_and(|records| !records.is_empty()));
    assert_eq!(client.read_all(TOPIC, 0).await, all());
    assert_eq!(list(&client, TOPIC, at(EARLIEST), 0).await.offset, 0);
    let first_at = |time| (0..RECORDS).find(|offset| orders.time(*offset) >= time).unwrap_or(-1);
    for time in [0, orders.time(3), orders.time(40) + 1, orders.time(199), orders.time(LATEST) + 1] {
        assert_eq!(list(&client, TOPIC, at(time), 0).await.offset, first_at(time), "{time}");
    }
    let largest = list(&client, TOPIC, at(MAX_TIMESTAMP), 0).await;
    assert_eq!((largest.offset, largest.timestamp), (LATEST, orders.time(LATEST)));

    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 61 }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
    let deleted = client
        .connection
        .send(&DeleteRecordsRequest { topics, timeout_ms: 30_000 })
        .await
        .expect("an answer");
    assert_eq!(deleted.topics[0].partitions[0].error_code, ErrorCode::None);
    assert_eq!(list(&client, TOPIC, at(EARLIEST), 0).await.offset, 61);
    assert_eq!(list(&client, TOPIC, at(0), 0).await.offset, 61, "the log starts inside of a cold batch");
    assert_eq!(list(&client, TOPIC, at(MAX_TIMESTAMP), 0).await.offset, RECORDS - 1);
    assert_eq!(client.fetch(TOPIC, 0, 60).await.error_code, ErrorCode::OffsetOutOfRange);

    let lag = list(&client, TOPIC, ListOffsetsPartition { age_at: 100, ..at(-1) }, 0).await;
    let age_ms = Clock::wall().0 - orders.time(100);
    assert_eq!(lag.left, RECORDS - 100);
    assert!(
        (age_ms - HOUR_MS..=age_ms).contains(&lag.age_ms),
        "exact to a piece: {} of {age_ms}",
        lag.age_ms
    );
    broker.stop_cleanly();
}

#[tokio::test]
async fn without_its_store_a_broker_resets_no_reader_and_a_slow_one_is_timed_out() {
    let (orders, broker, _) = Orders::new().await;
    broker.stop_cleanly();

    let (broker, client) = start(&Serve::at(orders.data.path()).set(SMALL_SEGMENTS)).await;
    assert_eq!(fetch_without_waiting(&client).await.error_code, ErrorCode::KafkaStorageError);
    assert_eq!(list(&client, TOPIC, at(0), 0).await.error_code, ErrorCode::KafkaStorageError);
    assert_eq!(client.fetch(TOPIC, 0, RECORDS).await.error_code, ErrorCode::None);
    broker.says("exist only in the object store");
    configure(&client, "workers", &[("share.auto.offset.reset", "earliest")]).await;
    assert_eq!(Member::join(&broker, "workers", "a", TOPIC).await.take(10).await, []);
    broker.stop_cleanly();

    let (broker, client) =
        start(&orders.serve().set("remote.log.manager.fetch.max.bytes.per.second=1")).await;
    assert_eq!(list(&client, TOPIC, at(0), 100).await.error_code, ErrorCode::RequestTimedOut);
    client.set_broker_config("remote.log.manager.fetch.max.bytes.per.second", "1000000000").await;
    assert_eq!(list(&client, TOPIC, at(0), 0).await.offset, 0);
    let mut member = Member::join(&broker, "workers", "a", TOPIC).await;
    assert_eq!(take_some(&mut member).await[0].0, 0, "the group has passed nothing");
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_damaged_and_a_missing_object_are_named_and_all_else_is_read() {
    let (orders, broker, client) = Orders::new().await;
    let (damaged, missing) = (orders.piece_with(20), orders.piece_with(100));
    let mut bytes = std::fs::read(&damaged).unwrap();
    bytes[place_of(&damaged, 20).unwrap()] ^= 1;
    std::fs::write(&damaged, bytes).unwrap();
    std::fs::remove_file(&missing).unwrap();
    let (found, lost) = client.read_around(TOPIC, 0).await;
    assert!(lost.len() == 2 && lost[0].contains(&20) && lost[1].contains(&100), "{lost:?}");
    assert!(lost[0].end - lost[0].start <= 4, "one block: {lost:?}");
    let mut expected = all();
    expected.retain(|(offset, _)| !lost.iter().any(|lost| lost.contains(offset)));
    assert_eq!(found, expected);
    assert_eq!(client.read_around(TOPIC, 0).await.1, lost);
    let log = broker.stop_cleanly();
    for (object, lost) in [(damaged, &lost[0]), (missing, &lost[1])] {
        let name = object.file_name().unwrap().to_str().unwrap();
        // The controller's search for lost objects may have found it, too.
        let is_of_read = |line: &&str| line.contains(name) && !line.contains("has lost an object");
        let lines: Vec<_> = log.lines().filter(is_of_read).collect();
        let offsets = format!("offsets {} to {}", lost.start, lost.end - 1);
        assert!(lines.len() == 1 && lines[0].contains(&offsets), "{log}");
    }
}

#[tokio::test]
async fn a_consumer_that_does_not_take_its_answer_gives_its_memory_to_others() {
    let store = tempfile::tempdir().unwrap();
    // Each batch is a block that is larger than all memory.
    let serve = with_store(Serve::ephemeral(), store.path());
    let (broker, client) =
        start(&serve.set("remote.fetch.max.wait.ms=50000").set("socket.send.buffer.bytes=4096")).await;
    let settings = [TIERED[0], TIERED[1], ("segment.bytes", "1000000"), ("retention.ms", "-1")];
    client.create_topic(TOPIC, 1, &settings).await;
    let large = vec![7; 900_000];
    for _ in 0..4 {
        client.append(TOPIC, 0, &[&large]).await.expect("it is stored");
    }
    until_cold(&client, TOPIC, 2).await;

    // Fetch in version 4 at offset 0, of whose answer it reads only the length.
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
    broker.says("did not take their records");
    broker.stop_cleanly();
}

async fn take_some(member: &mut Member) -> Vec<(i64, i64, i16)> {
    let attempt = async || {
        let taken = member.take(10).await;
        if taken.is_empty() { Err("the member gets nothing".to_owned()) } else { Ok(taken) }
    };
    Retry::within(PATIENCE).interval_ms(0).run_async(attempt).await
}

#[tokio::test]
async fn a_share_group_begins_at_a_cold_time_gets_records_again_and_writes_their_dead_letters() {
    let (_orders, broker, client) = Orders::new().await;
    // Half a minute before record 30.
    let begin = ("share.auto.offset.reset", "by_duration:PT9H30M30S");
    let letters = [
        ("errors.deadletterqueue.topic.name", "dlq.orders"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    configure(&client, "workers", &[begin, letters[0], letters[1]]).await;
    let mut member = Member::join(&broker, "workers", "a", TOPIC).await;
    let mut got = Vec::new();
    while got.len() < RECORDS as usize - 30 {
        for (first, last, deliveries) in take_some(&mut member).await {
            assert_eq!(deliveries, 1);
            got.extend(first..=last);
        }
    }
    assert_eq!(got, (30..RECORDS).collect::<Vec<_>>());
    // Their blocks have long left the memory.
    assert_eq!(member.acknowledge(30, 30, RELEASE).await, ErrorCode::None);
    assert_eq!(member.acknowledge(31, 70, REJECT).await, ErrorCode::None);
    assert_eq!(member.acknowledge(71, RECORDS - 1, ACCEPT).await, ErrorCode::None);
    assert_eq!(take_some(&mut member).await, [(30, 30, 2)]);
    let deadline = Instant::now() + PATIENCE;
    while list(&client, "dlq.orders", at(-1), 0).await.offset < 40 {
        assert!(Instant::now() < deadline, "letters are missing");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let letters: Vec<_> =
        client.read_all("dlq.orders", 0).await.into_iter().map(|(_, value)| value).collect();
    assert_eq!(letters, (31..=70).map(value).collect::<Vec<_>>());
    broker.stop_cleanly();
}
