//! A continuous idempotent producer, and a check that its acknowledged records are stored.

use super::harness::TEST_TIMEOUT;
use bytes::Bytes;
use highwater_client::{
    Cluster, ClusterOptions, Consumer, ConsumerOptions, Producer, ProducerOptions, Reset, TcpDial,
};
use highwater_core::client::producer::{Lane, NewRecord, Settings};
use highwater_core::ids::PartitionIndex;
use highwater_core::time::Timestamp;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

/// The delivery timeout of a record, including failovers.
const DELIVERY_MAX: Duration = Duration::from_secs(100);

/// The partition and offset of each acknowledged record, by record number.
type Acked = Arc<Mutex<BTreeMap<u64, (i32, i64)>>>;

/// The running producer.
#[derive(Debug)]
pub(crate) struct Load {
    topic: String,
    partitions: i32,
    acked: Acked,
    stop: Arc<AtomicBool>,
    sender: JoinHandle<()>,
}

/// The acknowledged records of a finished [`Load`].
#[derive(Debug)]
pub(crate) struct AckedRecords {
    topic: String,
    partitions: i32,
    acked: BTreeMap<u64, (i32, i64)>,
}

fn cluster(bootstrap: &str) -> Cluster<TcpDial> {
    let options = ClusterOptions { call_max: TEST_TIMEOUT, ..ClusterOptions::default() };
    Cluster::new(TcpDial::default(), bootstrap, options).expect("an address")
}

impl Load {
    /// Starts producing consecutive numbers to the topic's partitions, round robin.
    pub(crate) async fn start(bootstrap: &str, topic: &str, partitions: i32) -> Self {
        let settings = Settings { delivery_max: DELIVERY_MAX, linger: Duration::ZERO, ..Settings::default() };
        let options = ProducerOptions { settings, ..ProducerOptions::default() };
        let producer = Producer::new(cluster(bootstrap), options).await.expect("an identity");
        let (acked, stop) = (Acked::default(), Arc::new(AtomicBool::new(false)));
        let sender = tokio::spawn(send(producer, topic.to_owned(), partitions, acked.clone(), stop.clone()));
        Self { topic: topic.to_owned(), partitions, acked, stop, sender }
    }

    /// Waits for `more` additional acknowledgements.
    pub(crate) async fn wait_for_acks(&self, more: usize) {
        let goal = self.acked.lock().unwrap().len() + more;
        let deadline = Instant::now() + TEST_TIMEOUT;
        while self.acked.lock().unwrap().len() < goal {
            assert!(
                Instant::now() < deadline && !self.sender.is_finished(),
                "the producer makes no progress"
            );
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Stops the producer, and waits until all sent records are acknowledged.
    pub(crate) async fn finish(self) -> AckedRecords {
        self.stop.store(true, Ordering::Relaxed);
        self.sender.await.expect("every record was acknowledged");
        let acked = std::mem::take(&mut *self.acked.lock().unwrap());
        AckedRecords { topic: self.topic, partitions: self.partitions, acked }
    }
}

async fn send(
    producer: Producer<TcpDial>,
    topic: String,
    partitions: i32,
    acked: Acked,
    stop: Arc<AtomicBool>,
) {
    let mut deliveries = Vec::new();
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        let partition = PartitionIndex(i32::try_from(number).expect("the number fits in i32") % partitions);
        let record = NewRecord {
            timestamp: Timestamp(1_700_000_000_000),
            key: None,
            value: Some(Bytes::from(number.to_string())),
            headers: Vec::new(),
        };
        let delivery =
            producer.send(&topic, Some(partition), record).await.expect("the producer accepts the record");
        let acked = acked.clone();
        deliveries.push(tokio::spawn(async move {
            let position = delivery.delivered().await.expect("the record is delivered");
            acked.lock().unwrap().insert(number, (partition.0, position.offset.0));
        }));
        number += 1;
        sleep(Duration::from_millis(4)).await;
    }
    for delivery in deliveries {
        delivery.await.expect("the record is delivered");
    }
}

impl AckedRecords {
    /// Asserts that every acknowledged record is stored exactly once, in order, at its acknowledged offset.
    pub(crate) async fn check(self, bootstrap: &str) {
        let assignment = (0..self.partitions).map(|partition| Lane {
            topic: self.topic.as_str().into(),
            partition: PartitionIndex(partition),
        });
        let options = ConsumerOptions { reset: Reset::Earliest, ..ConsumerOptions::default() };
        let mut consumer = Consumer::assign(
            cluster(bootstrap),
            options,
            assignment.map(|topic_partition| (topic_partition, None)),
        );
        let mut found = BTreeMap::new();
        let mut newest: BTreeMap<i32, u64> = BTreeMap::new();
        let read = async {
            while found.len() < self.acked.len() {
                for record in consumer.poll().await.expect("records") {
                    let value = record.value.expect("the record has a value");
                    let number: u64 = std::str::from_utf8(&value).unwrap().parse().unwrap();
                    let position = (record.lane.partition.0, record.offset.0);
                    let before = found.insert(number, position);
                    assert_eq!(before, None, "record {number} is duplicated at {position:?}");
                    let before = newest.insert(position.0, number);
                    assert!(
                        before.is_none_or(|before| before < number),
                        "record {number} is stored after {before:?}"
                    );
                }
            }
        };
        let is_complete = timeout(TEST_TIMEOUT, read).await.is_ok();
        let lost: Vec<_> = self.acked.iter().filter(|(number, _)| !found.contains_key(number)).collect();
        assert!(is_complete && lost.is_empty(), "acknowledged records are lost: {lost:?}");
        // The broker acknowledges a duplicate of an old batch without an offset.
        let moved =
            self.acked.iter().find(|(number, position)| position.1 >= 0 && found[number] != **position);
        assert_eq!(moved, None, "an offset changed after it was acknowledged");
    }
}
