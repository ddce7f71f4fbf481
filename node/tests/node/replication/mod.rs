//! Replication between broker processes: records acknowledged with acks=all survive `kill -9`, and restarted
//! nodes catch up.

mod changed_nodes;
mod healing;
mod live_damage;
mod lost_metadata;
mod power_loss;

use crate::broker::harness::{Broker, Serve, TEST_TIMEOUT};
use crate::launcher::{self, CommandOutput, run_to_exit};
use crate::ports::cluster_ports;
use crate::retry::{Retry, ensure};
use highwater_client::{Cluster as Client, ClusterOptions, Connection, TcpDial};
use highwater_core::ids::BrokerId;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    CreatableTopic, CreateTopicsRequest, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
    MetadataRequest, MetadataRequestTopic,
};
use std::path::Path;
use std::time::{Duration, Instant};

/// The ListOffsets timestamp that selects the earliest offset.
const EARLIEST: i64 = -2;

/// Three or more nodes, of which some may be down. The first three are the initial voters.
struct Cluster {
    settings: &'static [&'static str],
    dir: tempfile::TempDir,
    /// The client and peer address of each node. Index 0 is node 1.
    addresses: Vec<(String, String)>,
    nodes: Vec<Option<Broker>>,
}

impl Cluster {
    fn start() -> Self {
        Self::start_with(3, &[])
    }

    fn start_with(nodes: u16, settings: &'static [&'static str]) -> Self {
        let base = cluster_ports();
        let addresses = (0..nodes)
            .map(|n| (format!("127.0.0.1:{}", base + n), format!("127.0.0.1:{}", base + nodes + n)));
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut cluster = Self { dir, addresses: addresses.collect(), nodes: Vec::new(), settings };
        // No node becomes ready before two voters run.
        cluster.nodes = (1..=usize::from(nodes)).map(|node| Some(cluster.serve(node).spawn())).collect();
        cluster.nodes.iter_mut().flatten().for_each(Broker::wait_ready);
        cluster
    }

    fn serve(&self, node: usize) -> Serve {
        let (listen, peer_listen) = &self.addresses[node - 1];
        let voters: Vec<_> =
            (1..=3).zip(&self.addresses).map(|(id, (_, peer))| format!("{id}@{peer}")).collect();
        let id = node.to_string();
        self.settings
            .iter()
            .copied()
            .fold(Serve::at(&self.dir.path().join(&id)), Serve::set)
            .listen(listen)
            .args([
                "--node-id",
                &id,
                "--peer-listen",
                peer_listen,
                "--initial-controllers",
                &voters.join(","),
            ])
            .args(["--admin", "127.0.0.1:0"])
            .set("min.insync.replicas=2")
            .set("log.segment.delete.delay.ms=200")
    }

    fn kill(&mut self, node: usize) {
        self.nodes[node - 1].take().expect("the node is running").kill();
    }

    fn restart(&mut self, node: usize) {
        self.nodes[node - 1] = Some(self.serve(node).start());
    }

    /// Runs a member of a share group until it is idle. Returns the records that the group has processed so far.
    fn process_queue(&self, topic: &str) -> Vec<u32> {
        let output = self.dir.path().join(format!("{topic}.txt"));
        let script = format!("echo $(cat) >> {}", output.display());
        self.run(
            &["work", topic, "--group", topic, "--from-beginning", "--idle", "1", "--", "sh", "-c", &script],
            "",
        );
        let processed = std::fs::read_to_string(&output).unwrap_or_default();
        processed.lines().map(|line| line.parse().unwrap()).collect()
    }

    fn wait_until_processed(&self, topic: &str, numbers: std::ops::Range<u32>) {
        Retry::within(TEST_TIMEOUT).until(&format!("the queue of {topic} lacks records"), || {
            let processed = self.process_queue(topic);
            numbers.clone().all(|number| processed.contains(&number))
        });
    }

    fn log_of(&self, node: usize) -> String {
        self.nodes[node - 1].as_ref().expect("the node is running").log()
    }

    /// Runs a command against the running nodes, and returns its output.
    fn run(&self, args: &[&str], input: &str) -> String {
        self.try_run(args, input).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Returns the output of `topic describe --json`. Retries a failure, because the node that responds may not
    /// know the topic or the controller yet.
    #[track_caller]
    fn describe(&self, topic: &str) -> String {
        Retry::within(TEST_TIMEOUT).run(|| self.try_run(&["topic", "describe", topic, "--json"], ""))
    }

    fn try_run(&self, args: &[&str], input: &str) -> Result<String, String> {
        let up = self.nodes.iter().zip(&self.addresses).filter(|(node, _)| node.is_some());
        let bootstrap: Vec<_> = up.map(|(_, (listen, _))| listen.as_str()).collect();
        let mut command = launcher::command(args);
        command.env("HIGHWATER_BOOTSTRAP", bootstrap.join(","));
        let CommandOutput { out, err, code } = run_to_exit(command, input.as_bytes());
        if code == Some(0) { Ok(out) } else { Err(format!("{args:?} exited with {code:?}: {out}{err}")) }
    }

    fn produce(&self, topic: &str, numbers: std::ops::Range<u32>) {
        let input: String = numbers.map(|n| format!("{n}\n")).collect();
        self.run(&["produce", topic], &input);
    }

    /// Like [`Self::produce`], but pads the values so that 1,000 records fill the smallest segment.
    fn produce_padded(&self, topic: &str, numbers: std::ops::Range<u32>) {
        let input: String = numbers.map(|n| format!("{n:0>1100}\n")).collect();
        self.run(&["produce", topic], &input);
    }

    /// Returns all numbers in a topic, sorted.
    fn consume(&self, topic: &str) -> Vec<u32> {
        let text = self.run(&["consume", topic, "--from", "earliest"], "");
        let mut numbers: Vec<u32> = text.lines().map(|line| line.parse().expect("a number")).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Waits until every partition of a topic has three replicas in sync.
    #[track_caller]
    fn wait_in_sync(&self, topic: &str) {
        Retry::within(TEST_TIMEOUT).run(|| {
            let text = self.describe(topic);
            let described: serde_json::Value = serde_json::from_str(&text).expect("JSON");
            let partitions = described.pointer("/topics/0/partitions").and_then(|p| p.as_array());
            let partitions = partitions.unwrap_or_else(|| panic!("no partitions in {text}"));
            let has_full_isr = |p: &serde_json::Value| p["isr"].as_array().map(Vec::len) == Some(3);
            ensure(partitions.iter().all(has_full_isr), || format!("replicas stay out of sync: {text}"))
        });
    }

    /// Returns the replicas of partition 0, including those that a reassignment is adding.
    fn replicas(&self, topic: &str) -> Vec<i64> {
        let text = self.describe(topic);
        let described: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        let replicas = described.pointer("/topics/0/partitions/0/replicas").and_then(|r| r.as_array());
        let replicas = replicas.unwrap_or_else(|| panic!("no replicas in {text}"));
        replicas.iter().filter_map(serde_json::Value::as_i64).collect()
    }

    /// Returns the leader and leader epoch of partition 0. The leader is 0 if there is none.
    fn leader(&self, topic: &str) -> (usize, i64) {
        let text = self.describe(topic);
        let described: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        let partition = described.pointer("/topics/0/partitions/0").unwrap_or_else(|| panic!("{text}"));
        let leader = partition["leader"].as_i64().and_then(|leader| usize::try_from(leader).ok());
        (leader.unwrap_or(0), partition["leader_epoch"].as_i64().unwrap_or(-1))
    }

    /// Waits until a node logs a line that contains `pattern`, and returns that line.
    #[track_caller]
    fn wait_logged(&self, node: usize, pattern: &str) -> String {
        Retry::within(TEST_TIMEOUT).run(|| {
            let log = self.log_of(node);
            let line = log.lines().find(|line| line.contains(pattern)).map(str::to_owned);
            line.ok_or_else(|| format!("node {node} has not logged {pattern:?}:\n{log}"))
        })
    }

    /// Whether any running node has logged `pattern`.
    fn has_any_node_logged(&self, pattern: &str) -> bool {
        self.nodes.iter().flatten().any(|node| node.log().contains(pattern))
    }

    /// The sum of a metric's value on all nodes that are up.
    fn metric(&self, name: &str) -> u64 {
        let pages = self.nodes.iter().flatten().map(|node| node.admin_get("/metrics").1);
        let value = |page: &String| {
            let line = page.lines().find_map(|line| line.strip_prefix(name));
            line.and_then(|value| value.trim().parse::<u64>().ok())
                .unwrap_or_else(|| panic!("{name}: {page}"))
        };
        pages.collect::<Vec<_>>().iter().map(value).sum()
    }

    /// Waits until a node has no directories of the topics `gone` and `moved`, including those renamed for deletion.
    #[track_caller]
    fn wait_for_log_removal(&self, node: usize) {
        Retry::within(TEST_TIMEOUT).run(|| {
            let names = std::fs::read_dir(self.dir.path().join(node.to_string())).expect("a directory");
            let names = names.map(|entry| entry.expect("an entry").file_name().into_string().expect("text"));
            let left = names
                .filter(|name| ["gone", "moved", "-delete", "-stray"].iter().any(|part| name.contains(part)))
                .collect::<Vec<_>>();
            ensure(left.is_empty(), || format!("remaining directories: {left:?}\n{}", self.log_of(node)))
        });
    }

    fn topic_dir(&self, node: usize, partition: &str) -> std::path::PathBuf {
        self.dir.path().join(node.to_string()).join(partition)
    }
}

fn topic_id(partition_dir: &Path) -> String {
    std::fs::read_to_string(partition_dir.join("partition.metadata")).expect("the log has a topic id")
}

#[test]
fn acknowledged_records_survive_killing_each_node_in_turn() {
    let mut cluster = Cluster::start();
    cluster.run(&["topic", "create", "numbers", "--partitions", "3", "--replication-factor", "3"], "");
    cluster.produce("numbers", 0..500);
    for (round, node) in (1..).zip([1, 2, 3]) {
        cluster.kill(node);
        cluster.produce("numbers", round * 500..(round + 1) * 500);
        assert_eq!(cluster.consume("numbers"), (0..(round + 1) * 500).collect::<Vec<_>>());
        cluster.restart(node);
        cluster.wait_in_sync("numbers");
    }
}

#[test]
fn a_topic_recreated_while_a_node_is_down_has_no_old_records() {
    let mut cluster = Cluster::start();
    cluster.run(&["topic", "create", "fresh", "--replication-factor", "3"], "");
    cluster.produce("fresh", 0..100);
    cluster.wait_in_sync("fresh");
    let old = topic_id(&cluster.topic_dir(2, "fresh-0"));
    cluster.kill(2);
    cluster.run(&["topic", "delete", "fresh"], "");
    cluster.run(&["topic", "create", "fresh", "--replication-factor", "3"], "");
    cluster.produce("fresh", 500..520);
    cluster.restart(2);
    cluster.wait_in_sync("fresh");
    assert_eq!(cluster.consume("fresh"), (500..520).collect::<Vec<_>>());
    assert_ne!(topic_id(&cluster.topic_dir(2, "fresh-0")), old);
    assert!(cluster.log_of(2).contains("removing stray logs of fresh-0"), "{}", cluster.log_of(2));
}

#[test]
fn logs_of_deleted_and_reassigned_replicas_are_removed() {
    let mut cluster = Cluster::start();
    for topic in ["gone", "moved"] {
        cluster.run(&["topic", "create", topic, "--replication-factor", "3"], "");
        cluster.produce(topic, 0..10);
        cluster.wait_in_sync(topic);
    }
    // While node 2 is down, delete one topic, and reassign its replica of the other.
    cluster.kill(2);
    cluster.run(&["topic", "delete", "gone"], "");
    cluster.run(&["cluster", "reassign", "moved", "--to", "1,3", "--replication-factor", "2"], "");
    assert!(cluster.topic_dir(2, "gone-0").exists() && cluster.topic_dir(2, "moved-0").exists());
    cluster.restart(2);
    cluster.wait_for_log_removal(2);
    let log = cluster.log_of(2);
    assert!(log.contains("removing stray logs of gone-0: their topics were deleted"), "{log}");
    assert!(log.contains("removing stray logs of moved-0: their replicas were moved elsewhere"), "{log}");
    // Reassign the replica of node 1 while that node runs.
    cluster.run(&["cluster", "reassign", "moved", "--to", "2,3"], "");
    cluster.wait_for_log_removal(1);
    assert!(cluster.topic_dir(2, "moved-0").exists());
    assert_eq!(cluster.consume("moved"), (0..10).collect::<Vec<_>>());
    cluster.run(&["topic", "delete", "moved"], "");
    (1..=3).for_each(|node| cluster.wait_for_log_removal(node));
}

#[test]
fn a_reassignment_respects_its_throttle_which_can_then_be_removed() {
    let cluster = Cluster::start();
    cluster.run(
        &["topic", "create", "heavy", "--replication-factor", "2", "--config", "min.insync.replicas=1"],
        "",
    );
    let line = "x".repeat(1000);
    let input = format!("{line}\n").repeat(3000);
    cluster.run(&["produce", "heavy"], &input);
    let replicas = cluster.replicas("heavy");
    let other = (1..=3).find(|node| !replicas.contains(node)).expect("one node has no replica");
    let to = format!("{},{other}", replicas[0]);
    let started = Instant::now();
    let reassign = |rate| {
        cluster.run(&["cluster", "reassign", "heavy", "--to", &to, "--throttle", rate, "--no-wait"], "")
    };
    // At this rate the move outlasts the next steps, even on a busy machine.
    let during = reassign("10000");
    assert!(during.contains("on the move"), "{during}");
    let throttled = cluster.run(&["topic", "describe", "heavy", "--json"], "");
    assert!(throttled.contains("follower.replication.throttled.replicas"), "{throttled}");
    // The throttle does not delay other topics.
    cluster.run(&["topic", "create", "light", "--replication-factor", "3"], "");
    cluster.produce("light", 0..100);
    cluster.wait_in_sync("light");
    assert!(
        cluster.replicas("heavy").len() > 2,
        "3 MB at 10 kB/s cannot have moved in {:?}",
        started.elapsed()
    );
    reassign("500000");
    let deadline = Instant::now() + TEST_TIMEOUT;
    while cluster.replicas("heavy").len() > 2 {
        assert!(Instant::now() < deadline, "the reassignment does not complete");
        std::thread::sleep(Duration::from_millis(100));
    }
    // The throttle allows a burst of one second's quota.
    assert!(
        started.elapsed() >= Duration::from_secs(4),
        "the reassignment took only {:?}",
        started.elapsed()
    );
    for side in ["leader", "follower"] {
        let bytes =
            cluster.metric(&format!("highwater_replication_throttled_bytes_total{{side=\"{side}\"}} "));
        assert!(bytes >= 3_000_000, "{side}: {bytes} bytes of 3 MB were throttled");
    }
    let delays = cluster.metric("highwater_replication_throttle_holds_total{side=\"leader\"} ")
        + cluster.metric("highwater_replication_throttle_holds_total{side=\"follower\"} ");
    assert!(delays > 0, "the throttle delayed no fetch");
    cluster.run(&["cluster", "reassign", "--unthrottle"], "");
    let unthrottled = cluster.run(&["topic", "describe", "heavy", "--json"], "");
    assert!(!unthrottled.contains("throttled.replicas"), "{unthrottled}");
}

/// Creates a topic with many partitions, so that a node needs some time to become their leader or follower.
async fn create_topic_with_many_partitions(broker: &Connection, name: &str) {
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: 24,
        replication_factor: 3,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    let response = broker.send(&request).await.expect("the server responds");
    assert_eq!(response.topics[0].error_code, ErrorCode::None, "{response:?}");
}

/// Returns the partitions of `topic` that `node` leads. Panics if the node does not know the topic.
async fn led_by(node: i32, broker: &Connection, topic: &str) -> Vec<i32> {
    let topics = Some(vec![MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    let metadata = &broker.send(&request).await.expect("the server responds").topics[0];
    assert_eq!(
        metadata.error_code,
        ErrorCode::None,
        "node {node} does not know the topic that it created: {metadata:?}"
    );
    assert!(metadata.partitions.iter().all(|partition| partition.leader_id > 0), "{metadata:?}");
    let led = metadata.partitions.iter().filter(|partition| partition.leader_id == node);
    led.map(|partition| partition.partition_index).collect()
}

/// Requests the earliest offsets of `partitions`, and returns the error code of each.
async fn list_offsets_errors(
    broker: &Connection,
    topic: &str,
    partitions: Vec<i32>,
) -> Vec<(i32, ErrorCode)> {
    let of_partition = |partition_index| ListOffsetsPartition {
        partition_index,
        current_leader_epoch: -1,
        timestamp: EARLIEST,
        ..Default::default()
    };
    let partitions = partitions.into_iter().map(of_partition).collect();
    let topics = vec![ListOffsetsTopic { name: topic.to_owned(), partitions }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let results = &broker.send(&request).await.expect("the server responds").topics[0].partitions;
    results.iter().map(|partition| (partition.partition_index, partition.error_code)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_serves_a_topic_once_it_has_acknowledged_its_creation() {
    let cluster = Cluster::start();
    for (node, (listen, _)) in (1..).zip(&cluster.addresses) {
        let client = Client::new(TcpDial::default(), listen, ClusterOptions::default()).expect("an address");
        let broker = client.broker(BrokerId(node)).await.expect("the node is running");
        for number in 0..8 {
            let name = format!("by-{node}-{number}");
            create_topic_with_many_partitions(&broker, &name).await;
            let led = led_by(node, &broker, &name).await;
            assert!(!led.is_empty(), "leaders are spread over the nodes");
            let results = list_offsets_errors(&broker, &name, led).await;
            assert!(results.iter().all(|(_, code)| *code == ErrorCode::None), "node {node}: {results:?}");
        }
    }
}

/// The segments of a log, oldest first.
fn segments(dir: &Path) -> Vec<std::path::PathBuf> {
    let files = std::fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path());
    let mut segments: Vec<_> = files.filter(|path| path.extension().is_some_and(|e| e == "log")).collect();
    segments.sort();
    segments
}

const SMALL_SEGMENTS: &str = "segment.bytes=1048576";

#[test]
fn a_corrupt_log_is_set_aside_and_replicated_again() {
    let mut cluster = Cluster::start();
    cluster.run(&["topic", "create", "worn", "--replication-factor", "3", "--config", SMALL_SEGMENTS], "");
    for part in 0..10 {
        cluster.produce_padded("worn", part * 500..(part + 1) * 500);
    }
    cluster.wait_in_sync("worn");
    let (old_leader, epoch) = cluster.leader("worn");
    cluster.kill(old_leader);
    let before = segments(&cluster.topic_dir(old_leader, "worn-0"));
    assert!(before.len() > 3, "the test needs a middle segment: {before:?}");
    let middle = &before[before.len() / 2];
    let intact = std::fs::read(middle).expect("a segment");
    std::fs::write(middle, &intact[..intact.len() / 2]).expect("a segment");
    cluster.produce_padded("worn", 5000..5200);
    let (new_leader, _) = cluster.leader("worn");
    assert!(
        new_leader != old_leader && new_leader != 0,
        "{new_leader} leads after {old_leader} in epoch {epoch}"
    );

    cluster.restart(old_leader);
    let line = cluster.wait_logged(old_leader, "a corrupt log is set aside and its replica is fetched again");
    for part in ["WARN", "worn", "partition=0", "-damaged", "check the disk"] {
        assert!(line.contains(part), "{part:?} is not in {line:?}");
    }
    let offline = cluster.wait_logged(old_leader, "the partition stays offline");
    let file = middle.file_name().expect("a name").to_str().expect("text");
    assert!(offline.contains("ERROR") && offline.contains(file), "{offline}");
    cluster.wait_in_sync("worn");
    assert!(
        cluster.has_any_node_logged("the log of a replica has failed"),
        "the controller logs the failure"
    );
    assert!(cluster.has_any_node_logged("a replica whose log failed was recreated"));

    // The damaged log is retained unchanged.
    let names = std::fs::read_dir(cluster.dir.path().join(old_leader.to_string())).expect("a directory");
    let aside = names.map(|entry| entry.expect("an entry").path());
    let aside: Vec<_> = aside.filter(|path| path.to_string_lossy().ends_with("-damaged")).collect();
    assert_eq!(aside.len(), 1, "{aside:?}");
    assert_eq!(
        std::fs::read(aside[0].join(file)).expect("the damaged segment is retained"),
        &intact[..intact.len() / 2]
    );

    // The new replica must be complete, so each of the other nodes can fail.
    cluster.kill(new_leader);
    cluster.produce_padded("worn", 5200..5400);
    assert_eq!(cluster.consume("worn"), (0..5400).collect::<Vec<_>>());
    cluster.restart(new_leader);
    cluster.wait_in_sync("worn");
    cluster
        .kill((1..=3).find(|node| *node != old_leader && *node != new_leader).expect("a third node exists"));
    assert_eq!(cluster.consume("worn"), (0..5400).collect::<Vec<_>>());

    // Damage the new replica too. The first damaged log prevents setting it aside, and the node logs that.
    cluster.kill(old_leader);
    cluster.nodes[new_leader - 1].take().expect("the node is running").kill();
    let new_segments = segments(&cluster.topic_dir(old_leader, "worn-0"));
    let middle = &new_segments[new_segments.len() / 2];
    let intact = std::fs::read(middle).expect("a segment");
    std::fs::write(middle, &intact[..intact.len() / 2]).expect("a segment");
    let spawned: Vec<_> = (1..=3).map(|node| Some(cluster.serve(node).spawn())).collect();
    cluster.nodes = spawned;
    cluster.nodes.iter_mut().flatten().for_each(Broker::wait_ready);
    let line = cluster.wait_logged(old_leader, "a corrupt log is not set aside");
    assert!(line.contains("an earlier damaged log is kept there"), "{line}");
    assert_ne!(cluster.leader("worn").0, old_leader);
    assert_eq!(cluster.consume("worn"), (0..5400).collect::<Vec<_>>());
}

#[test]
fn damage_detected_by_a_fetch_fails_over_to_an_intact_replica() {
    let mut cluster = Cluster::start();
    cluster.run(&["topic", "create", "worn", "--replication-factor", "3", "--config", SMALL_SEGMENTS], "");
    for part in 0..10 {
        cluster.produce_padded("worn", part * 500..(part + 1) * 500);
    }
    cluster.wait_in_sync("worn");
    let (old_leader, _) = cluster.leader("worn");
    cluster.kill(old_leader);
    let before = segments(&cluster.topic_dir(old_leader, "worn-0"));
    let middle = &before[before.len() / 2];
    let mut bytes = std::fs::read(middle).expect("a segment");
    let at = bytes.len() / 2;
    bytes[at..at + 32].copy_from_slice(b"damaged damaged damaged damaged ");
    std::fs::write(middle, &bytes).expect("a segment");

    // The damage is still undetected, so the replica rejoins the ISR and becomes the leader again.
    cluster.restart(old_leader);
    cluster.wait_in_sync("worn");
    let deadline = Instant::now() + TEST_TIMEOUT;
    while cluster.leader("worn").0 != old_leader {
        assert!(Instant::now() < deadline, "the old leader does not regain the leadership");
        cluster.run(&["cluster", "rebalance-leaders"], "");
    }
    assert_eq!(cluster.consume("worn"), (0..5000).collect::<Vec<_>>(), "the other replicas are intact");
    let line = cluster.wait_logged(old_leader, "records are damaged on this disk");
    let file = middle.file_name().expect("a name").to_str().expect("text");
    for part in ["ERROR", "worn", "partition=0", file, "first=", "last=", "another replica takes over"] {
        assert!(line.contains(part), "{part:?} is not in {line:?}");
    }
    assert_eq!(cluster.metric("highwater_log_damages_total"), 1);

    // The node replicates the log again without a restart.
    cluster.wait_logged(old_leader, "a corrupt log is set aside and its replica is fetched again");
    cluster.wait_in_sync("worn");
    for node in (1..=3).filter(|node| *node != old_leader) {
        cluster.kill(node);
        cluster.restart(node);
        cluster.wait_in_sync("worn");
    }
    assert_eq!(cluster.leader("worn").0, old_leader, "the repaired replica leads after the others restart");
    assert_eq!(cluster.consume("worn"), (0..5000).collect::<Vec<_>>());
}

#[test]
fn a_log_failure_moves_the_leadership_and_leaves_other_partitions_online() {
    let mut cluster = Cluster::start();
    let create = |topic: &str| {
        cluster.run(&["topic", "create", topic, "--replication-factor", "3", "--config", SMALL_SEGMENTS], "");
        cluster.produce(topic, 0..200);
        cluster.wait_in_sync(topic);
    };
    create("worn");
    create("well");
    let (old_leader, epoch) = cluster.leader("worn");
    // Create a directory under every possible name of the next segment, so that rolling the log fails.
    let dir = cluster.topic_dir(old_leader, "worn-0");
    let blocked_paths: Vec<_> = (201..2000).map(|offset| dir.join(format!("{offset:020}.log"))).collect();
    blocked_paths
        .iter()
        .filter(|path| !path.exists())
        .for_each(|path| std::fs::create_dir(path).expect("a name"));
    for part in 1..8 {
        cluster.produce_padded("worn", part * 200..(part + 1) * 200);
    }
    let (new_leader, new_epoch) = cluster.leader("worn");
    assert!(
        new_leader != old_leader && new_leader != 0 && new_epoch > epoch,
        "{new_leader} leads in {new_epoch} after {old_leader} in {epoch}"
    );
    let line = cluster.wait_logged(old_leader, "appending failed; the partition goes offline");
    assert!(line.contains("ERROR") && line.contains("worn-0"), "{line}");
    assert!(
        cluster.has_any_node_logged("the log of a replica has failed"),
        "the controller logs the failure"
    );
    assert_eq!(cluster.consume("worn"), (0..1600).collect::<Vec<_>>());
    // The node continues to serve its other partitions.
    cluster.produce("well", 200..400);
    cluster.wait_in_sync("well");

    // Once the directories are removed, the node recovers its log and catches up.
    cluster.kill(old_leader);
    blocked_paths
        .iter()
        .filter(|path| path.is_dir())
        .for_each(|path| std::fs::remove_dir(path).expect("empty"));
    cluster.restart(old_leader);
    cluster.wait_in_sync("worn");
    cluster.kill(new_leader);
    cluster.produce_padded("worn", 1600..1800);
    assert_eq!(cluster.consume("worn"), (0..1800).collect::<Vec<_>>());
    assert_eq!(cluster.consume("well"), (0..400).collect::<Vec<_>>());
}
