//! Compares the record reader with a naive model, on random logs with compaction, transactions, skewed clocks and
//! undecodable records.

use super::harness::{Broker, Serve, TEST_TIMEOUT};
use crate::retry::Retry;
use highwater_client::*;
use highwater_core::replica::Isolation;
use highwater_input::position::{EndPosition, LogPosition};
use highwater_operations::client::{Client, Route};
use highwater_records::codec::{CodecOptions, Decoder};
use highwater_records::filter::{Selector, TimeRange};
use highwater_records::reader::search::Search;
use highwater_records::reader::{
    OffsetRanges, Order, PageQuery, ReaderOptions, RecordReader, ScanEvent, TransactionState, offset_count,
    partitions_of,
};
use highwater_registry_client::SchemaResolver;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use std::collections::{BTreeSet, VecDeque};

const PARTITIONS: i32 = 3;
const TRANSACTIONS: i64 = 30;
const FIRST_TIME: i64 = 1_700_000_000_000;
const TIME_STEP: i64 = 10;
/// A value that names a schema which the reader cannot resolve.
const UNDECODABLE: &[u8] = b"\0\0\0\0\x63";

type RecordId = (Lane, Offset);

fn id(record: &ConsumedRecord) -> RecordId {
    (record.lane.clone(), record.offset)
}

/// The writer gives a header only to the records that it aborts.
fn is_aborted(record: &ConsumedRecord) -> bool {
    !record.headers.is_empty()
}

fn draw<S: Strategy>(runner: &mut TestRunner, strategy: S) -> S::Value {
    strategy.new_tree(runner).unwrap().current()
}

fn connect(broker: &Broker) -> Client {
    Cluster::new(
        Route::Advertised(Default::default()),
        &broker.address().to_string(),
        ClusterOptions::default(),
    )
    .unwrap()
}

/// Writes random transactions, and returns the number of their records.
async fn write(client: &Client, runner: &mut TestRunner) -> usize {
    let id = TransactionOptions::of_id("writer");
    let mut producer =
        TransactionalProducer::new(client.clone(), ProducerOptions::default(), id).await.unwrap();
    let mut written = 0;
    for step in 0..TRANSACTIONS {
        let should_abort = draw(runner, 0..3) == 0;
        let mut transaction = producer.begin().await.unwrap();
        let mut in_flight = Vec::new();
        for _ in 0..draw(runner, 1..12) {
            let value = match draw(runner, 0..12) {
                number @ 0..10 => format!("{{\"n\":{number}}}").into(),
                _ => UNDECODABLE.into(),
            };
            let record = NewRecord {
                timestamp: Timestamp(FIRST_TIME + TIME_STEP * (step + draw(runner, -4..5_i64))),
                key: Some(draw(runner, 0..40_u8).to_string().into()),
                value: Some(value),
                headers: Vec::from_iter(should_abort.then(|| Header { key: "aborted".into(), value: None })),
            };
            let partition = PartitionIndex(draw(runner, 0..PARTITIONS));
            in_flight.push(transaction.send("t", Some(partition), record).await.unwrap());
        }
        for record in in_flight {
            record.delivered().await.unwrap();
            written += 1;
        }
        if should_abort { transaction.abort().await.unwrap() } else { transaction.commit().await.unwrap() }
    }
    written
}

/// Reads each partition with a plain consumer, once no transaction is open.
async fn read_logs(client: &Client) -> Vec<Vec<ConsumedRecord>> {
    let (reader, partitions) = open(client, Isolation::ReadCommitted, 1 << 20).await;
    let resolve =
        async || reader.resolve(&partitions, LogPosition::Earliest, EndPosition::Latest).await.unwrap();
    Retry::within(TEST_TIMEOUT)
        .until_async("all markers", async || resolve().await.unstable.is_empty())
        .await;
    let mut logs = Vec::new();
    for (partition, range) in resolve().await.offsets {
        let start = [(partition, Some(Offset(range.start)))];
        let mut consumer = Consumer::assign(client.clone(), ConsumerOptions::default(), start);
        let mut log = Vec::new();
        while consumer.positions().any(|(_, offset)| offset < Some(Offset(range.end))) {
            log.extend(consumer.poll().await.unwrap());
        }
        logs.push(log);
    }
    logs
}

async fn open(client: &Client, isolation: Isolation, partition_bytes_max: i32) -> (RecordReader, Vec<Lane>) {
    let topic = client.topic("t").await.unwrap();
    let partitions = partitions_of(&topic).collect();
    let options = ReaderOptions { isolation, partition_bytes_max, ..ReaderOptions::default() };
    (RecordReader::new(client.clone(), &[topic], options), partitions)
}

#[derive(Debug)]
struct Query {
    isolation: Isolation,
    start: LogPosition,
    end: EndPosition,
    /// The filter is `n<below`.
    below: Option<u8>,
    order: Order,
    limit: usize,
}

impl Query {
    fn draw(runner: &mut TestRunner) -> Self {
        let time = || (FIRST_TIME..FIRST_TIME + TRANSACTIONS * TIME_STEP).prop_map(Timestamp);
        let start = prop_oneof![
            Just(LogPosition::Earliest),
            (0..150_i64).prop_map(LogPosition::Offset),
            (0..60_i64).prop_map(LogPosition::BeforeEnd),
            time().prop_map(LogPosition::Time),
        ];
        let end = prop_oneof![
            Just(EndPosition::Latest),
            (0..200_i64).prop_map(EndPosition::Offset),
            time().prop_map(EndPosition::Time),
        ];
        Self {
            isolation: [Isolation::ReadCommitted, Isolation::ReadUncommitted][draw(runner, 0..2_usize)],
            start: draw(runner, start),
            end: draw(runner, end),
            below: draw(runner, proptest::option::of(0..10_u8)),
            order: [Order::NewestFirst, Order::OldestFirst][draw(runner, 0..2_usize)],
            limit: draw(runner, 1..50_usize),
        }
    }

    fn selector(&self) -> Selector {
        let condition = self.below.map(|below| format!("n<{below}")).unwrap_or_default();
        let filter = serde_json::from_value(serde_json::json!({ "where": condition })).unwrap();
        let decoder = Decoder::new(SchemaResolver::without_registry("none").into(), CodecOptions::default());
        Selector::new(filter, TimeRange::between(self.start, self.end), Some(decoder))
    }

    /// The model: returns the records of one log that are in the range, in the query's order.
    fn in_range<'a>(&self, log: &'a [ConsumedRecord]) -> VecDeque<&'a ConsumedRecord> {
        let is_visible =
            |record: &&ConsumedRecord| self.isolation == Isolation::ReadUncommitted || !is_aborted(record);
        let mut records = Vec::from_iter(log.iter().filter(is_visible));
        if let EndPosition::Offset(end) = self.end {
            records.retain(|record| record.offset.0 < end);
        }
        match self.start {
            LogPosition::Offset(start) => records.retain(|record| record.offset.0 >= start),
            LogPosition::Time(start) => records.retain(|record| record.timestamp >= start),
            LogPosition::BeforeEnd(count) => {
                drop(records.drain(..records.len().saturating_sub(count as usize)));
            }
            _ => {}
        }
        if let EndPosition::Time(end) = self.end {
            records.retain(|record| record.timestamp < end);
        }
        if self.order == Order::NewestFirst {
            records.reverse();
        }
        records.into()
    }

    /// The model: filters the logs, and merges them one record at a time.
    fn expected(&self, logs: &[Vec<ConsumedRecord>]) -> Vec<RecordId> {
        let mut queues = Vec::from_iter(logs.iter().map(|log| self.in_range(log)));
        if let Some(below) = self.below {
            let matching =
                Vec::from_iter((0..below).map(|number| Some(format!("{{\"n\":{number}}}").into())));
            queues.iter_mut().for_each(|queue| queue.retain(|record| matching.contains(&record.value)));
        }
        let next = || {
            queues.retain(|queue| !queue.is_empty());
            queues.sort_by_key(|queue| (queue[0].timestamp, queue[0].lane.partition));
            let queue = if self.order == Order::OldestFirst { queues.first_mut() } else { queues.last_mut() };
            queue?.pop_front().map(id)
        };
        std::iter::from_fn(next).collect()
    }

    async fn check_pages(&self, reader: &RecordReader, mut ranges: OffsetRanges, expected: &[RecordId]) {
        let query = PageQuery { order: self.order, limit: self.limit, timeout: TEST_TIMEOUT };
        for expected in expected.chunks(self.limit).chain([&[][..]]) {
            let mut page = reader.page(&ranges, query, &mut self.selector()).await.unwrap();
            let mut records = reader.load(&mut page);
            let mut listed = BTreeSet::new();
            while let Some(record) = records.next().await.unwrap() {
                assert!(listed.insert(id(&record)), "{self:?}");
            }
            assert_eq!(listed, expected.iter().cloned().collect(), "{self:?}");
            ranges = page.remaining;
        }
        assert_eq!(offset_count(&ranges), 0, "{self:?}");
    }

    async fn check_search(&self, reader: &RecordReader, ranges: &OffsetRanges, logs: &[Vec<ConsumedRecord>]) {
        let mut search = Search::new(reader.clone(), ranges, self.order, self.selector());
        let mut found = BTreeSet::new();
        while let Some(event) = search.next().await.unwrap() {
            let ScanEvent::Records(chunk) = event else { panic!("{event:?}") };
            for (record, state) in chunk.records.iter().zip(reader.chunk_states(&chunk).await) {
                assert_eq!(state, is_aborted(record).then_some(TransactionState::Aborted), "{self:?}");
                assert!(found.insert(id(record)), "{self:?}");
            }
        }
        assert_eq!(found, self.expected(logs).into_iter().collect(), "{self:?}");
        let in_range = logs.iter().flat_map(|log| self.in_range(log));
        let undecodable =
            in_range.filter(|record| self.below.is_some() && record.value.as_deref() == Some(UNDECODABLE));
        assert_eq!(
            search.selector.undecoded().map_or(0, |(count, _)| count),
            undecodable.count() as u64,
            "{self:?}"
        );
    }
}

#[tokio::test]
async fn the_reader_equals_a_naive_model() {
    let mut runner = TestRunner::deterministic();
    let dir = tempfile::tempdir().unwrap();
    let serve = Serve::at(dir.path()).set("transaction.state.log.num.partitions=1");
    let broker = serve.clone().set("log.cleaner.backoff.ms=50").set("log.initial.task.delay.ms=0").start();
    let settings = "-c cleanup.policy=compact -c segment.ms=50 -c min.cleanable.dirty.ratio=0";
    broker.command(&format!("topic create t --partitions {PARTITIONS} {settings}"));
    let client = connect(&broker);
    let written = write(&client, &mut runner).await;
    Retry::within(TEST_TIMEOUT)
        .until_async("a compaction", async || read_logs(&client).await.concat().len() < written)
        .await;
    broker.stop_cleanly();

    // Without the cleaner the logs stay fixed, and the second half keeps its aborted records.
    let broker = serve.set("log.cleaner.enable=false").start();
    let client = connect(&broker);
    write(&client, &mut runner).await;
    let logs = read_logs(&client).await;
    for _ in 0..100 {
        let query = Query::draw(&mut runner);
        let (reader, partitions) = open(&client, query.isolation, draw(&mut runner, 200..5000)).await;
        // As in the web UI, an end time filters the records instead of ending the range.
        let end = if matches!(query.end, EndPosition::Time(_)) { EndPosition::Latest } else { query.end };
        let ranges = reader.resolve(&partitions, query.start, end).await.unwrap().offsets;
        query.check_search(&reader, &ranges, &logs).await;
        query.check_pages(&reader, ranges, &query.expected(&logs)).await;
    }
}
