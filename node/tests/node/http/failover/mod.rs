//! Writers and streams while nodes are killed.

mod browser;

use super::client::{Http, JSON};
use crate::cluster::harness::{DevCluster, PATIENCE};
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
/// The value with which each partition ends.
const LAST: &str = "last";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Record {
    partition: i64,
    offset: i64,
    key: String,
    value: String,
}

impl Record {
    fn new(place: &Value, content: &Value) -> Self {
        Self {
            partition: place["partition"].as_i64().expect("a partition"),
            offset: place["offset"].as_i64().expect("an offset"),
            key: content["key"].as_str().expect("a key").to_owned(),
            value: content["value"].as_str().expect("a value").to_owned(),
        }
    }
}

/// The addresses at which the nodes serve records. A node that restarts may get another one.
#[derive(Clone, Default)]
struct Addresses(Arc<highwater_core::sync::Mutex<Vec<String>>>);

impl Addresses {
    fn of(cluster: &DevCluster) -> Self {
        let addresses = Self::default();
        addresses.refresh(cluster);
        addresses
    }

    fn refresh(&self, cluster: &DevCluster) {
        *self.0.lock() = (1..=3).map(|node| cluster.http_address(node)).collect();
    }

    /// The nodes take turns.
    fn at(&self, turn: usize) -> String {
        self.0.lock()[turn % 3].clone()
    }
}

/// Posts a record for each partition. Nothing is returned after a 503, or without an answer.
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
    let answer = reply.ok();
    Some(records.iter().enumerate().map(|(at, record)| Record::new(&answer["offsets"][at], record)).collect())
}

#[track_caller]
fn until(what: &str, is_there: impl FnMut() -> bool) {
    Retry::within(PATIENCE).interval_ms(40).until(what, is_there);
}

/// Creates `riders`, and waits until all nodes know it.
fn create_topic(cluster: &DevCluster, addresses: &Addresses) {
    cluster.cli(&["topic", "create", "riders", "--partitions", &PARTITIONS.to_string()]);
    until("the topic", || {
        (0..3).all(|turn| Http::at(&addresses.at(turn)).get("/topics/riders").status == 200)
    });
}

/// The topic, partition after partition, as Kafka's protocol shows it.
fn stored(cluster: &DevCluster) -> Vec<Record> {
    let format = r#"{"partition":%p,"offset":%o,"key":%k,"value":%v}\n"#;
    let printed = cluster.cli(&["consume", "riders", "--from", "earliest", "--format", format]);
    let records = printed.lines().map(|line| serde_json::from_str(line).expect("the format is JSON"));
    let mut records = Vec::from_iter(records.map(|record| Record::new(&record, &record)));
    records.sort();
    records
}

fn assert_shows(mut shown: Vec<Record>, expected: &[Record]) {
    shown.sort_by_key(|record| record.partition);
    for at in 0..shown.len().max(expected.len()) {
        assert_eq!(shown.get(at), expected.get(at), "the stream (left) differs from the log (right)");
    }
}

#[derive(Default)]
struct Progress {
    records: AtomicUsize,
    is_stopped: AtomicBool,
}

/// A writer or a stream on a thread of its own, which stops with this guard.
struct Client {
    progress: Arc<Progress>,
    thread: Option<JoinHandle<Vec<Record>>>,
}

impl Client {
    fn start(work: impl FnOnce(&Progress) -> Vec<Record> + Send + 'static) -> Self {
        let progress = Arc::<Progress>::default();
        Self { progress: progress.clone(), thread: Some(spawn(move || work(&progress))) }
    }

    /// Posts to each node in turn, and repeats no value. It collects the records that got 200.
    fn writer(addresses: Addresses, rider: usize) -> Self {
        Self::start(move |progress| {
            let mut acknowledged = Vec::new();
            for turn in (rider..usize::MAX).take_while(|_| !progress.is_stopped.load(Relaxed)) {
                let posted = post(&addresses.at(turn), &format!("rider-{rider}"), &turn.to_string());
                acknowledged.extend(posted.unwrap_or_default());
                progress.records.store(acknowledged.len(), Relaxed);
                sleep(PAUSE);
            }
            acknowledged
        })
    }

    /// Resumes on the next node whenever its connection ends, until each partition has shown [`LAST`].
    fn stream(addresses: Addresses, first_turn: usize, query: &str) -> Self {
        let path = format!("/topics/riders/events?from=earliest{query}");
        Self::start(move |progress| {
            let mut shown = Vec::new();
            let mut ended = BTreeSet::new();
            let mut last_id: Option<String> = None;
            for turn in (first_turn..usize::MAX).take_while(|_| !progress.is_stopped.load(Relaxed)) {
                sleep(PAUSE);
                let mut http = Http::at(&addresses.at(turn));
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
                        shown.push(record);
                    }
                    if ended.len() == PARTITIONS as usize {
                        return shown;
                    }
                    progress.records.store(shown.len(), Relaxed);
                }
                last_id = events.last_id.take().or(last_id);
            }
            shown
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
fn through_ten_kills_of_leaders_each_200_holds_and_each_stream_shows_each_record_once() {
    let cluster = DevCluster::start(&[]);
    let addresses = Addresses::of(&cluster);
    create_topic(&cluster, &addresses);
    let writers = [0, 1, 2].map(|rider| Client::writer(addresses.clone(), rider));
    let whole = [0, 1].map(|turn| Client::stream(addresses.clone(), turn, ""));
    let keyed = Client::stream(addresses.clone(), 2, &format!("&key={FOLLOWED_KEY}"));
    let all_go_on = || writers.iter().chain(&whole).chain([&keyed]).for_each(Client::wait_for_more);

    for kill in 0..KILLS {
        all_go_on();
        let leader = cluster.leader("riders", kill % PARTITIONS);
        cluster.node("kill", leader);
        // Every second node is back before the others have missed it.
        if kill % 2 == 0 {
            all_go_on();
        }
        cluster.node("start", leader);
        cluster.whole();
        addresses.refresh(&cluster);
    }

    all_go_on();
    let acknowledged = writers.map(Client::stop).concat();
    until("the last records", || post(&addresses.at(0), FOLLOWED_KEY, LAST).is_some());
    until("the end of the streams", || whole.iter().chain([&keyed]).all(Client::has_ended));
    let mut log = stored(&cluster);
    log.retain(|record| record.value != LAST);
    for record in &acknowledged {
        assert!(log.binary_search(record).is_ok(), "{record:?} got 200, and is not there");
    }
    let distinct =
        BTreeSet::from_iter(log.iter().map(|record| (record.partition, &record.key, &record.value)));
    assert_eq!(distinct.len(), log.len(), "a record was posted once and stored twice");
    for stream in whole {
        assert_shows(stream.stop(), &log);
    }
    log.retain(|record| record.key == FOLLOWED_KEY);
    assert_shows(keyed.stop(), &log);
}
