//! Metrics and log messages about latencies, topics, producers and voters.

use super::admin::value;
use super::client::{Client, FETCH_VERSION, batch_of};
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use crate::ports::stable_addresses;
use crate::retry::Retry;
use highwater_protocol::messages::{FetchPartition, FetchRequest, FetchTopic};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// Delays each write and sync by 300 ms while the file `SWITCH` exists, and blocks them while it is not empty.
const SLOW_DISK: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

static void delay(void) {
    struct stat found;
    if (stat(SWITCH, &found) == 0) usleep(300000);
    while (stat(SWITCH, &found) == 0 && found.st_size > 0) usleep(10000);
}

ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t at) {
    delay();
    return ((typeof(&pwritev))dlsym(RTLD_NEXT, "pwritev"))(fd, parts, count, at);
}

int fdatasync(int fd) {
    delay();
    return ((typeof(&fdatasync))dlsym(RTLD_NEXT, "fdatasync"))(fd);
}
"#;

fn serve_with_metrics() -> Serve {
    Serve::ephemeral().args(["--admin", "127.0.0.1:0"]).set("group.initial.rebalance.delay.ms=0")
}

fn metric(broker: &Broker, series: &str) -> Option<f64> {
    value(&broker.admin_get("/metrics").1, series)
}

fn wait_for_metric(broker: &Broker, series: &str, expected: Option<f64>) {
    let result = Retry::within(TEST_TIMEOUT).try_run(|| {
        let actual = metric(broker, series);
        if actual == expected { Ok(()) } else { Err(actual) }
    });
    if let Err(actual) = result {
        panic!("{series} is {actual:?}, not {expected:?}\n{}", broker.admin_get("/metrics").1);
    }
}

/// Builds [`SLOW_DISK`], and returns the variable that loads it into a process.
fn slow_disk(dir: &Path, switch: &Path) -> String {
    let source = dir.join("slow.c");
    let library = dir.join("slow.so");
    std::fs::write(&source, SLOW_DISK).unwrap();
    let mut compiler = Command::new("cc");
    compiler.arg(format!("-DSWITCH=\"{}\"", switch.display())).args(["-shared", "-fPIC", "-o"]);
    assert!(compiler.arg(&library).arg(&source).arg("-ldl").status().expect("a C compiler").success());
    format!("LD_PRELOAD={}", library.display())
}

#[tokio::test]
async fn a_slow_disk_shows_in_the_metrics_and_once_in_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let switch = dir.path().join("is-slow");
    let broker = serve_with_metrics().wrapped_in(&["env", &slow_disk(dir.path(), &switch)]).start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[("flush.messages", "1")]).await;
    let slow_count = |operation: &str| {
        let (_, page) = broker.admin_get("/metrics");
        let series = |suffix: &str| {
            value(&page, &format!("highwater_{operation}_duration_seconds_{suffix}")).expect(&page)
        };
        assert_eq!(series("bucket{le=\"+Inf\"}"), series("count"));
        series("count") - series("bucket{le=\"0.25\"}")
    };

    std::fs::write(&switch, "").unwrap();
    for _ in 0..10 {
        client.append("words", 0, &[b"one"]).await.unwrap();
    }
    std::fs::remove_file(&switch).unwrap();

    assert_eq!(slow_count("produce"), 10.0);
    assert!(slow_count("disk_write") >= 10.0);
    assert!(slow_count("disk_sync") >= 1.0);
    assert!(metric(&broker, "highwater_disk_write_duration_seconds_sum") >= Some(3.0));
    let log = broker.stop_cleanly();
    assert_eq!(log.matches("writes took over 100 ms").count(), 1, "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_disk_stalls_still_shows_its_metrics() {
    let dir = tempfile::tempdir().unwrap();
    let switch = dir.path().join("is-slow");
    let broker = serve_with_metrics().wrapped_in(&["env", &slow_disk(dir.path(), &switch)]).start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    client.append("words", 0, &[b"one"]).await.unwrap();
    let log_bytes = "highwater_log_bytes{topic=\"words\"}";
    let before = metric(&broker, log_bytes);
    assert!(before > Some(0.0));
    assert_eq!(metric(&broker, "highwater_disk_stalled"), Some(0.0));

    std::fs::write(&switch, "stalls").unwrap();
    let stalled = tokio::spawn(async move { client.append("words", 0, &[b"two"]).await });
    // The write holds the partition's lock, and the collection that waits for it holds a second thread.
    let deadline = Instant::now() + TEST_TIMEOUT;
    while metric(&broker, "highwater_metrics_age_seconds") < Some(4.0) {
        assert!(Instant::now() < deadline, "the metrics age does not increase");
    }
    wait_for_metric(&broker, "highwater_disk_stalled", Some(1.0));
    let (_, page) = broker.admin_get("/metrics");
    assert_eq!(value(&page, "highwater_requests_total{api=\"Produce\"}"), Some(2.0), "counters are fresh");
    assert_eq!(value(&page, log_bytes), before, "partition metrics keep their last values");

    std::fs::remove_file(&switch).unwrap();
    // The node may have resigned the leadership during the stall, so any response is valid.
    let _response = stalled.await.unwrap();
    assert!(metric(&broker, "highwater_disk_write_duration_seconds_sum") > Some(4.0));
    broker.stop_cleanly();
}

#[tokio::test]
async fn fetch_latency_excludes_the_wait_for_records() {
    const WAIT: Duration = Duration::from_secs(2);
    let broker = serve_with_metrics().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    let fetch = |max_wait: Duration| {
        let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
        let topics = vec![FetchTopic { topic: "words".to_owned(), partitions, ..Default::default() }];
        FetchRequest { max_wait_ms: max_wait.as_millis() as i32, min_bytes: 1, topics, ..Default::default() }
    };
    // The first fetch waits until it times out, and the second until a record arrives.
    client.send_in(&fetch(WAIT), FETCH_VERSION).await.unwrap();
    let producer = Client::connect(broker.address()).await;
    let produce = async {
        tokio::time::sleep(WAIT).await;
        producer.append("words", 0, &[b"one"]).await
    };
    let long_poll = fetch(TEST_TIMEOUT);
    let (fetched, produced) = tokio::join!(client.send_in(&long_poll, FETCH_VERSION), produce);
    assert!(fetched.is_ok() && produced.is_ok());

    assert_eq!(metric(&broker, "highwater_fetch_duration_seconds_count"), Some(2.0));
    let sum = metric(&broker, "highwater_fetch_duration_seconds_sum").unwrap();
    assert!(sum > 0.0 && sum < WAIT.as_secs_f64() * 0.9, "{sum}");

    let member = client.join("readers").await;
    client.commit(&member, "words", 0, 1).await.unwrap();
    assert_eq!(metric(&broker, "highwater_offset_commit_duration_seconds_count"), Some(1.0));
    broker.stop_cleanly();
}

#[tokio::test]
async fn byte_counters_are_per_topic_and_removed_with_the_topic() {
    let broker = serve_with_metrics().start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 3, &[]).await;
    client.create_topic("quiet", 1, &[]).await;
    let batch_bytes = batch_of(&[b"one"]).len() as f64;
    for partition in [0, 2, 2] {
        client.append("words", partition, &[b"one"]).await.unwrap();
    }
    client.fetch("words", 2, 0).await;
    let produced = "highwater_topic_produced_bytes_total{topic=\"words\"}";
    let fetched = "highwater_topic_fetched_bytes_total{topic=\"words\"}";
    assert_eq!(metric(&broker, produced), Some(3.0 * batch_bytes));
    assert_eq!(metric(&broker, fetched), Some(2.0 * batch_bytes));
    assert_eq!(metric(&broker, "highwater_topic_produced_bytes_total{topic=\"quiet\"}"), Some(0.0));

    broker.command("work words --group cooks --from-beginning --idle 2 -- true");
    assert!(metric(&broker, fetched) >= Some(5.0 * batch_bytes), "share groups count, too");
    assert_eq!(metric(&broker, fetched), metric(&broker, "highwater_fetched_bytes_total"));

    client.delete_topic("words").await;
    wait_for_metric(&broker, produced, None);
    assert_eq!(metric(&broker, fetched), None);
    client.create_topic("words", 1, &[]).await;
    wait_for_metric(&broker, produced, Some(0.0));
    broker.stop_cleanly();
}

#[test]
fn each_idempotent_producer_increments_the_producer_id_gauge() {
    let broker = serve_with_metrics().start();
    let record = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(record.path(), "one\n").unwrap();
    broker.command("topic create words --partitions 1");
    for producers in 0..3 {
        assert_eq!(metric(&broker, "highwater_producer_ids"), Some(f64::from(producers)));
        broker.command(&format!("produce words --file {}", record.path().display()));
    }
    broker.stop_cleanly();
}

#[test]
fn a_stopped_or_wiped_voter_does_not_count_as_caught_up() {
    let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let peers: [String; 3] = stable_addresses();
    let first_two = format!("1@{},2@{}", peers[0], peers[1]);
    let all = format!("{first_two},3@{}", peers[2]);
    let serve = |id: usize, dir: usize, controllers: &str| {
        let node = ["--node-id", &id.to_string(), "--peer-listen", &peers[id - 1]].map(str::to_owned);
        let cluster = ["--initial-controllers", controllers, "--admin", "127.0.0.1:0"];
        let serve = Serve::at(dirs[dir].path()).args(node.iter().map(String::as_str)).args(cluster);
        serve.set("broker.session.timeout.ms=3000")
    };
    let mut nodes: Vec<Broker> = (1..=3).map(|id| serve(id, id, &all).spawn()).collect();
    nodes.iter_mut().for_each(Broker::wait_ready);
    // Only the quorum leader exports the voter counts, so the sum works for any leader.
    let wait_for_sum = |nodes: &[Broker], series: &str, expected: f64| {
        let deadline = Instant::now() + TEST_TIMEOUT;
        while nodes.iter().filter_map(|node| metric(node, series)).sum::<f64>() != expected {
            assert!(Instant::now() < deadline, "the sum of {series} is not {expected}");
            std::thread::sleep(Duration::from_millis(50));
        }
    };
    wait_for_sum(&nodes, "highwater_quorum_voters_caught_up", 3.0);
    wait_for_sum(&nodes, "highwater_quorum_has_vote", 3.0);

    nodes.pop().unwrap().stop_cleanly();
    wait_for_sum(&nodes, "highwater_quorum_voters_caught_up", 2.0);
    wait_for_sum(&nodes, "highwater_quorum_voters", 3.0);

    // A broker-only node cannot regain its vote, so this state is stable.
    let replaced = serve(3, 0, &first_two).set("process.roles=broker").start();
    wait_for_metric(&replaced, "highwater_quorum_has_vote", Some(0.0));
    nodes.push(replaced);
    wait_for_sum(&nodes, "highwater_quorum_voters_caught_up", 2.0);
}
