//! Clusters with full, stalled, lost or damaged disks, and the commands that repair them.

mod handover;
mod lost;
mod rebalance;
mod small_files;

use super::dead_letters::highwater;
use super::harness::{Broker, Serve};
use super::quorum::{run_ok, wait_for_output};
use crate::ports::stable_addresses;
use serde_json::{Value, json};
use std::path::Path;

/// The addresses of four nodes. The first three are voters.
struct Nodes {
    peers: [String; 4],
    clients: [String; 4],
}

impl Nodes {
    fn new() -> Self {
        Self { peers: stable_addresses(), clients: stable_addresses() }
    }

    /// Configures `serve`, which already has a data directory, as node `id`.
    fn member(&self, id: usize, serve: Serve) -> Serve {
        let voters: Vec<_> = (1..=3).zip(&self.peers).map(|(id, peer)| format!("{id}@{peer}")).collect();
        serve
            .listen(&self.clients[id - 1])
            .args(["--node-id", &id.to_string(), "--peer-listen", &self.peers[id - 1]])
            .args(["--initial-controllers", &voters.join(",")])
            .set("broker.session.timeout.ms=6000")
            .set("leader.imbalance.check.interval.seconds=1")
    }

    fn in_dir(&self, id: usize, root: &Path) -> Serve {
        self.member(id, Serve::at(&root.join(id.to_string())))
    }
}

/// Starts voters, which wait for each other.
fn start_together(serves: [Serve; 3]) -> [Broker; 3] {
    let mut brokers = serves.map(|serve| serve.spawn());
    brokers.iter_mut().for_each(Broker::wait_ready);
    brokers
}

fn split_args(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(broker: &Broker, line: &str) -> String {
    run_ok(broker, &split_args(line))
}

/// Runs a command that must fail, and returns its output.
fn run_failing(broker: &Broker, line: &str) -> String {
    let (code, output) = highwater(broker, &split_args(line));
    assert_eq!(code, Some(1), "{line}: {output}");
    output
}

fn parse_json(output: &str) -> Value {
    serde_json::from_str(output).expect("one JSON document")
}

/// Waits until the description of partition 0 satisfies `is_expected`.
fn wait_for_partition(broker: &Broker, topic: &str, is_expected: impl Fn(&Value) -> bool) {
    wait_for_output(broker, &["topic", "describe", topic, "--json"], |output| {
        is_expected(&parse_json(output)["topics"][0]["partitions"][0])
    });
}

/// Reassigns partition 0 to `replicas`, and waits until the first of them leads.
fn reassign(broker: &Broker, topic: &str, replicas: &[i32]) {
    let plan = tempfile::NamedTempFile::new().unwrap();
    let partitions = json!({"partitions": [{"topic": topic, "partition": 0, "replicas": replicas}]});
    std::fs::write(plan.path(), partitions.to_string()).unwrap();
    run(broker, &format!("cluster reassign --file {}", plan.path().display()));
    wait_for_partition(broker, topic, |partition| partition["leader"] == replicas[0]);
}

fn create_topic_on(broker: &Broker, topic: &str, replicas: &[i32]) {
    run(broker, &format!("topic create {topic} --partitions 1 --replication-factor 1"));
    reassign(broker, topic, replicas);
}

/// Produces `records` records of 1 kB. Returns whether all were acknowledged.
fn produce(broker: &Broker, topic: &str, records: usize) -> bool {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), format!("{}\n", "x".repeat(1000)).repeat(records)).unwrap();
    let line = format!("produce {topic} --file {}", file.path().display());
    highwater(broker, &split_args(&line)).0 == Some(0)
}

fn count_records(broker: &Broker, topic: &str) -> usize {
    run(broker, &format!("consume {topic} --from earliest")).lines().count()
}

fn wait_in_sync(broker: &Broker) {
    run(broker, "cluster under-replicated --wait 100");
}
