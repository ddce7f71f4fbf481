//! Writers and streams while nodes are killed.

mod browser;

use super::client::{Http, JSON};
use crate::cluster::harness::{DevCluster, TEST_TIMEOUT};
use crate::retry::Retry;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::Duration;

const KILLS: i32 = 10;
const PARTITIONS: i32 = 3;
const PAUSE: Duration = Duration::from_millis(40);
const FOLLOWED_KEY: &str = "rider-1";
/// The value of the final record in each partition.
const LAST: &str = "last";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Record {
    partition: i64,
    offset: i64,
    key: String,
    value: String,
}

impl Record {
    fn new(position: &Value, content: &Value) -> Self {
        Self {
            partition: position["partition"].as_i64().expect("a partition"),
            offset: position["offset"].as_i64().expect("an offset"),
            key: content["key"].as_str().expect("a key").to_owned(),
            value: content["value"].as_str().expect("a value").to_owned(),
        }
    }
}

/// The HTTP addresses of the nodes. A node's address may change when it restarts.
#[derive(Clone, Default)]
struct Addresses(Arc<parking_lot::Mutex<Vec<String>>>);

impl Addresses {
    fn of(cluster: &DevCluster) -> Self {
        let addresses = Self::default();
        addresses.refresh(cluster);
        addresses
    }

    fn refresh(&self, cluster: &DevCluster) {
        *self.0.lock() = (1..=3).map(|node| cluster.http_address(node)).collect();
    }

    /// Selects a node round-robin.
    fn at(&self, attempt: usize) -> String {
        self.0.lock()[attempt % 3].clone()
    }
}

/// Posts one record to each partition. Returns `None` after a 503, or if no response arrives.
fn post(address: &str, key: &str, value: &str) -> Option<Vec<Record>> {
    let records =
        (0..PARTITIONS).map(|partition| json!({ "partition": partition, "key": key, "value": value }));
    let records = Vec::from_iter(records);
    let body = json!({ "records": records }).to_string();
    let reply =
        Http::at(address).try_request("POST", "/topics/riders", Some((JSON, body.as_bytes()))).ok()?;
    if reply.status == 503 {
        return None;
    }
    let response = reply.ok();
    Some(
        records
            .iter()
            .enumerate()
            .map(|(index, record)| Record::new(&response["offsets"][index], record))
            .collect(),
    )
}

#[track_caller]
fn until(description: &str, condition: impl FnMut() -> bool) {
    Retry::within(TEST_TIMEOUT).interval_ms(40).until(description, condition);
}

/// Creates `riders`, and waits until all nodes know it.
fn create_topic(cluster: &DevCluster, addresses: &Addresses) {
    cluster.cli(&["topic", "create", "riders", "--partitions", &PARTITIONS.to_string()]);
    until("the topic", || {
        (0..3).all(|attempt| Http::at(&addresses.at(attempt)).get("/topics/riders").status == 200)
    });
}

/// Reads the topic over the Kafka protocol, sorted by partition and offset.
fn stored(cluster: &DevCluster) -> Vec<Record> {
    let format = r#"{"partition":%p,"offset":%o,"key":%k,"value":%v}\n"#;
    let printed = cluster.cli(&["consume", "riders", "--from", "earliest", "--format", format]);
    let records = printed.lines().map(|line| serde_json::from_str(line).expect("the format is JSON"));
    let mut records = Vec::from_iter(records.map(|record| Record::new(&record, &record)));
    records.sort();
    records
}

fn assert_received(mut received: Vec<Record>, expected: &[Record]) {
    received.sort_by_key(|record| record.partition);
    for index in 0..received.len().max(expected.len()) {
        assert_eq!(
            received.get(index),
            expected.get(index),
            "the stream (left) differs from the log (right)"
        );
    }
}

#[derive(Default)]
struct Progress {
    records: AtomicUsize,
    is_stopped: AtomicBool,
}

/// A writer or a stream reader on its own thread. Dropping it signals the thread to stop.
struct Client {
    progress: Arc<Progress>,
    thread: Option<JoinHandle<Vec<Record>>>,
}

impl Client {
    fn start(work: impl FnOnce(&Progress) -> Vec<Record> + Send + 'static) -> Self {
        let progress = Arc::<Progress>::default();
        Self { progress: progress.clone(), thread: Some(spawn(move || work(&progress))) }
    }

    /// Posts unique values to the nodes round-robin, and collects the acknowledged records.
    fn writer(addresses: Addresses, rider: usize) -> Self {
        Self::start(move |progress| {
            let mut acknowledged = Vec::new();
            for attempt in (rider..usize::MAX).take_while(|_| !progress.is_stopped.load(Relaxed)) {
                let posted = post(&addresses.at(attempt), &format!("rider-{rider}"), &attempt.to_string());
                acknowledged.extend(posted.unwrap_or_default());
                progress.records.store(acknowledged.len(), Relaxed);
                sleep(PAUSE);
            }
            acknowledged
        })
    }

    /// Resumes on the next node whenever the connection ends, until each partition has delivered [`LAST`].
    fn stream(addresses: Addresses, first_attempt: usize, query: &str) -> Self {
        let path = format!("/topics/riders/events?from=earliest{query}");
        Self::start(move |progress| {
            let mut received = Vec::new();
            let mut ended = BTreeSet::new();
            let mut last_id: Option<String> = None;
            for attempt in (first_attempt..usize::MAX).take_while(|_| !progress.is_stopped.load(Relaxed)) {
                sleep(PAUSE);
                let mut http = Http::at(&addresses.at(attempt));
                if let Some(id) = &last_id {
                    http = http.with_header("Last-Event-ID", id);
                }
                let Ok(mut events) = http.try_events(&path) else { continue };
                while let Some(event) = events.next_event() {
                    if ["position", "waiting", "resumed", "refused"].contains(&event.name.as_str()) {
                        continue;
                    }
                    assert_eq!(event.name, "message", "{}", event.data);
                    let record = Record::new(&event.json(), &event.json());
                    if record.value == LAST {
                        ended.insert(record.partition);
                    } else {
                        received.push(record);
                    }
                    if ended.len() == PARTITIONS as usize {
                        return received;
                    }
                    progress.records.store(received.len(), Relaxed);
                }
                last_id = events.last_id.take().or(last_id);
            }
            received
        })
    }

    fn has_ended(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    fn wait_for_more(&self) {
        let before = self.progress.records.load(Relaxed);
        until("more records", || {
            assert!(!self.has_ended(), "a client has failed");
            self.progress.records.load(Relaxed) > before
        });
    }

    fn stop(mut self) -> Vec<Record> {
        self.progress.is_stopped.store(true, Relaxed);
        self.thread.take().expect("it is stopped once").join().expect("the client has not failed")
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.progress.is_stopped.store(true, Relaxed);
    }
}

#[test]
fn acknowledged_records_survive_ten_leader_kills_and_streams_deliver_each_once() {
    let cluster = DevCluster::start(&[]);
    let addresses = Addresses::of(&cluster);
    create_topic(&cluster, &addresses);
    let writers = [0, 1, 2].map(|rider| Client::writer(addresses.clone(), rider));
    let unfiltered = [0, 1].map(|attempt| Client::stream(addresses.clone(), attempt, ""));
    let keyed = Client::stream(addresses.clone(), 2, &format!("&key={FOLLOWED_KEY}"));
    let wait_for_progress =
        || writers.iter().chain(&unfiltered).chain([&keyed]).for_each(Client::wait_for_more);

    for kill in 0..KILLS {
        wait_for_progress();
        let leader = cluster.leader("riders", kill % PARTITIONS);
        cluster.node("kill", leader);
        // In every second round, the node restarts before the others detect its failure.
        if kill % 2 == 0 {
            wait_for_progress();
        }
        cluster.node("start", leader);
        cluster.wait_in_sync();
        addresses.refresh(&cluster);
    }

    wait_for_progress();
    let acknowledged = writers.map(Client::stop).concat();
    until("the last records", || post(&addresses.at(0), FOLLOWED_KEY, LAST).is_some());
    until("the end of the streams", || unfiltered.iter().chain([&keyed]).all(Client::has_ended));
    let mut log = stored(&cluster);
    log.retain(|record| record.value != LAST);
    for record in &acknowledged {
        assert!(log.binary_search(record).is_ok(), "{record:?} was acknowledged, but is not in the log");
    }
    let distinct =
        BTreeSet::from_iter(log.iter().map(|record| (record.partition, &record.key, &record.value)));
    assert_eq!(distinct.len(), log.len(), "a record was posted once and stored twice");
    for stream in unfiltered {
        assert_received(stream.stop(), &log);
    }
    log.retain(|record| record.key == FOLLOWED_KEY);
    assert_received(keyed.stop(), &log);
}
