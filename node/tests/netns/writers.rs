//! Continuous acks=all producers that record their acknowledgements, and the final check of the stored records.

use crate::nodes::{Nodes, eventually};
use highwater_client::{
    ClientOptions, Cluster, ClusterOptions, Consumer, ConsumerOptions, Producer, ProducerOptions, Reset,
    TcpDial,
};
use highwater_core::client::producer::{Lane, NewRecord, Settings};
use highwater_core::ids::{BrokerId, Offset, PartitionIndex};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

pub(crate) const TOPIC: &str = "ledger";
pub(crate) const PARTITIONS: i32 = 3;

/// The progress of one writer.
#[derive(Debug, Default)]
struct WriterState {
    /// The offsets of the acknowledged records, by record number.
    acknowledged: BTreeMap<u64, i64>,
    /// The number of records sent so far.
    written: u64,
}

/// One writer per partition.
pub(crate) struct Writers {
    state: Vec<Arc<Mutex<WriterState>>>,
    tasks: Vec<JoinHandle<()>>,
    is_stopping: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
}

pub(crate) fn cluster() -> Cluster<TcpDial> {
    // The timeouts are long enough for an election, and short enough to abandon an isolated node.
    let client = ClientOptions {
        client_id: "ledger".to_owned(),
        connect_max: Duration::from_secs(2),
        request_max: Duration::from_secs(5),
        ..ClientOptions::default()
    };
    let options = ClusterOptions { client, ..ClusterOptions::default() };
    Cluster::new(TcpDial::default(), &Nodes::bootstrap(), options).expect("the addresses are valid")
}

/// Creates the test topic with a replica on every node.
pub(crate) async fn create_topic(cluster: &Cluster<TcpDial>) {
    let config = CreatableTopicConfig { name: "min.insync.replicas".into(), value: Some("2".into()) };
    let topic = CreatableTopic {
        name: TOPIC.into(),
        num_partitions: PARTITIONS,
        replication_factor: 3,
        configs: vec![config],
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    eventually("the topic is created", Duration::from_secs(30), async || {
        match cluster.send_to_controller(&request).await {
            Ok(response) => {
                matches!(response.topics[0].error_code, ErrorCode::None | ErrorCode::TopicAlreadyExists)
            }
            Err(_) => false,
        }
    })
    .await;
}

/// Returns a partition's leader, according to fresh metadata from any node.
pub(crate) async fn leader(cluster: &Cluster<TcpDial>, partition: i32) -> u8 {
    cluster.forget(TOPIC);
    let mut leader = None;
    eventually("there is a leader", Duration::from_secs(20), async || {
        cluster.forget(TOPIC);
        let Ok(topic) = cluster.topic(TOPIC).await else { return false };
        leader = topic.partitions.get(&PartitionIndex(partition)).and_then(|partition| partition.leader);
        leader.is_some()
    })
    .await;
    let BrokerId(id) = leader.expect("the wait has found a leader");
    u8::try_from(id).expect("the id fits in u8")
}

/// Returns the active controller, according to fresh metadata from any node.
pub(crate) async fn controller(cluster: &Cluster<TcpDial>) -> u8 {
    let response = cluster.refresh(Some(&[])).await.expect("a node responds");
    u8::try_from(response.controller_id).expect("there is a controller")
}

impl Writers {
    pub(crate) async fn start() -> Self {
        let is_stopping = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let mut writers = Self { state: Vec::new(), tasks: Vec::new(), is_stopping, acknowledged };
        for partition in 0..PARTITIONS {
            let state = Arc::<Mutex<WriterState>>::default();
            writers.state.push(state.clone());
            let (stopping, count) = (writers.is_stopping.clone(), writers.acknowledged.clone());
            writers.tasks.push(tokio::spawn(write(partition, state, stopping, count)));
        }
        writers.wait_for_acks(100, Duration::from_secs(30)).await;
        writers
    }

    /// Waits for `more` additional acknowledgements, and returns the elapsed time.
    pub(crate) async fn wait_for_acks(&self, more: u64, timeout: Duration) -> Duration {
        let goal = self.acknowledged.load(SeqCst) + more;
        let description = format!("{more} more records are acknowledged");
        eventually(&description, timeout, async || self.acknowledged.load(SeqCst) >= goal).await
    }

    /// Waits until every partition accepts records again, and returns the elapsed time.
    pub(crate) async fn wait_for_all_partitions(&self, timeout: Duration) -> Duration {
        let counts = || -> Vec<usize> {
            self.state.iter().map(|state| state.lock().unwrap().acknowledged.len()).collect()
        };
        let before = counts();
        eventually("every partition accepts writes", timeout, async || {
            counts().iter().zip(&before).all(|(now, before)| *now > before + 5)
        })
        .await
    }

    /// Stops the writers, and compares the stored records with the acknowledged ones.
    pub(crate) async fn stop_and_verify(self) {
        self.is_stopping.store(true, SeqCst);
        for task in self.tasks {
            tokio::time::timeout(Duration::from_secs(150), task)
                .await
                .expect("the wait completes")
                .expect("the writer does not panic");
        }
        let mut total = 0;
        for (partition, state) in (0..).zip(&self.state) {
            let WriterState { acknowledged, written } = std::mem::take(&mut *state.lock().unwrap());
            let newest = acknowledged.values().max().copied().unwrap_or(-1);
            total += acknowledged.len();
            let read = read(partition, newest).await;
            check(partition, &acknowledged, written, &read);
        }
        println!("all {total} acknowledged records are stored in order");
    }
}

/// Produces consecutive numbers until `stopping` is set.
async fn write(
    partition: i32,
    state: Arc<Mutex<WriterState>>,
    stopping: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
) {
    let settings =
        Settings { linger: Duration::ZERO, delivery_max: Duration::from_secs(120), ..Settings::default() };
    let options = ProducerOptions { settings, ..ProducerOptions::default() };
    let producer = Producer::new(cluster(), options).await.expect("a producer id");
    let mut waiting = Vec::new();
    while !stopping.load(SeqCst) {
        let number = {
            let mut state = state.lock().unwrap();
            state.written += 1;
            state.written - 1
        };
        let value = Some(format!("{partition}:{number}").into());
        let record = NewRecord { timestamp: now(), value, ..NewRecord::default() };
        if let Ok(sent) = producer.send(TOPIC, Some(PartitionIndex(partition)), record).await {
            let (state, count) = (state.clone(), count.clone());
            waiting.push(tokio::spawn(async move {
                if let Ok(metadata) = sent.delivered().await {
                    state.lock().unwrap().acknowledged.insert(number, metadata.offset.0);
                    count.fetch_add(1, SeqCst);
                }
            }));
        }
        tokio::time::sleep(Duration::from_millis(3)).await;
    }
    for sent in waiting {
        sent.await.expect("the delivery task does not panic");
    }
}

/// Returns the current time. Retention would delete records with old timestamps.
fn now() -> Timestamp {
    let since =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("the clock is after 1970");
    Timestamp(i64::try_from(since.as_millis()).expect("the time fits in i64"))
}

/// Returns the offsets and values of a partition, at least up to the offset `through`.
async fn read(partition: i32, through: i64) -> Vec<(i64, String)> {
    let topic_partition = Lane { topic: TOPIC.into(), partition: PartitionIndex(partition) };
    let options = ConsumerOptions { reset: Reset::Earliest, auto_commit: None, ..ConsumerOptions::default() };
    let mut consumer = Consumer::assign(cluster(), options, [(topic_partition, Some(Offset(0)))]);
    let mut read = Vec::new();
    let started = Instant::now();
    while read.last().is_none_or(|(offset, _)| *offset < through) {
        assert!(
            started.elapsed() < Duration::from_secs(60),
            "partition {partition} cannot be read to {through}: {:?}",
            read.last()
        );
        let Ok(records) = consumer.poll().await else { continue };
        for record in records {
            let value = record.value.expect("every record has a value");
            read.push((record.offset.0, String::from_utf8(value.to_vec()).expect("valid UTF-8")));
        }
    }
    read
}

/// Asserts that each acknowledged record is stored once at its acknowledged offset, that the records are in
/// order, and that the partition has no unexpected records.
fn check(partition: i32, acknowledged: &BTreeMap<u64, i64>, written: u64, read: &[(i64, String)]) {
    let by_offset: BTreeMap<i64, &str> =
        read.iter().map(|(offset, value)| (*offset, value.as_str())).collect();
    assert_eq!(by_offset.len(), read.len(), "an offset was read twice");
    for (number, offset) in acknowledged {
        // The broker acknowledges a duplicate of an old batch without an offset.
        if *offset >= 0 {
            let expected = format!("{partition}:{number}");
            assert_eq!(
                by_offset.get(offset).copied(),
                Some(expected.as_str()),
                "partition {partition}, offset {offset}"
            );
        }
    }
    let numbers: Vec<u64> = read
        .iter()
        .map(|(_, value)| {
            let (prefix, number) = value.split_once(':').expect("the value has the form PARTITION:NUMBER");
            assert_eq!(prefix, partition.to_string());
            number.parse().expect("a number")
        })
        .collect();
    assert!(
        numbers.windows(2).all(|pair| pair[0] < pair[1]),
        "partition {partition} is out of order: {numbers:?}"
    );
    assert!(numbers.iter().all(|number| *number < written));
    let stored: std::collections::BTreeSet<u64> = numbers.into_iter().collect();
    let missing: Vec<_> = acknowledged.keys().filter(|number| !stored.contains(number)).collect();
    assert!(missing.is_empty(), "partition {partition} has lost {missing:?}");
}
