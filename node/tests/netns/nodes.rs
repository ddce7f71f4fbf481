//! Starts, kills and pauses the nodes in their namespaces, and compares their logs.

use crate::harness::{Broker, Serve};
use crate::launcher::program;
use crate::network::{NODES, Network};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The port of the client listener.
const PORT: u16 = 9092;
/// The port of the peer listener.
const PEER_PORT: u16 = 9192;

/// A cluster with one process in each namespace.
pub(crate) struct Nodes {
    network: Network,
    dir: TempDir,
    running: Vec<Option<Broker>>,
}

impl Nodes {
    /// Starts all nodes with empty data directories.
    pub(crate) fn start(network: Network) -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        let mut nodes = Self { network, dir, running: Vec::new() };
        let spawned: Vec<Broker> = (1..=NODES).map(|node| nodes.serve(node).spawn()).collect();
        for mut broker in spawned {
            broker.wait_ready();
            nodes.running.push(Some(broker));
        }
        nodes
    }

    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    fn data_dir(&self, node: u8) -> PathBuf {
        self.dir.path().join(node.to_string())
    }

    fn serve(&self, node: u8) -> Serve {
        let address = Network::address(node);
        let voters: Vec<String> =
            (1..=NODES).map(|voter| format!("{voter}@{}:{PEER_PORT}", Network::address(voter))).collect();
        let wrapper = self.network.exec_prefix(node);
        let wrapper: Vec<&str> = wrapper.iter().map(String::as_str).collect();
        let (id, voters) = (node.to_string(), voters.join(","));
        let peer = format!("{address}:{PEER_PORT}");
        Serve::at(&self.data_dir(node))
            .wrapped_in(&wrapper)
            .listen(&format!("{address}:{PORT}"))
            .args(["--node-id", &id, "--peer-listen", &peer, "--initial-controllers", &voters])
            .set("highwater.disk.free.bytes.min=0")
            // A follower that still reaches the controller leaves the ISR only after this timeout. Kafka's
            // default of 30 seconds is longer than a short fault.
            .set("replica.lag.time.max.ms=4000")
    }

    /// Returns the bootstrap servers.
    pub(crate) fn bootstrap() -> String {
        let addresses: Vec<String> =
            (1..=NODES).map(|node| format!("{}:{PORT}", Network::address(node))).collect();
        addresses.join(",")
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, node: u8) {
        self.running[usize::from(node) - 1].take().expect("the process runs").kill();
    }

    /// Restarts a killed node with its existing data directory.
    pub(crate) fn restart(&mut self, node: u8) {
        let mut broker = self.serve(node).spawn();
        broker.wait_ready();
        self.running[usize::from(node) - 1] = Some(broker);
    }

    /// Pauses a node with SIGSTOP for `time`.
    pub(crate) async fn freeze(&self, node: u8, time: Duration) {
        let pid = self.running[usize::from(node) - 1].as_ref().expect("the process runs").pid().to_string();
        let signal = |name: &str| {
            let sent = Command::new("kill").args([name, &pid]).status().expect("kill is installed");
            assert!(sent.success());
        };
        signal("-STOP");
        tokio::time::sleep(time).await;
        signal("-CONT");
    }

    /// Stops all nodes cleanly, and asserts that the replicas of each partition have not diverged.
    pub(crate) fn stop_and_compare(mut self, topic: &str, partitions: i32) {
        for broker in self.running.iter().flatten() {
            broker.terminate();
        }
        for broker in self.running.drain(..).flatten() {
            let (code, log) = wait(broker);
            assert_eq!(code, Some(0), "{log}");
        }
        for partition in 0..partitions {
            let logs: Vec<_> = (1..=NODES).map(|node| self.batches(node, topic, partition)).collect();
            let shortest = logs.iter().map(Vec::len).min().expect("there are nodes");
            assert!(shortest > 0, "a replica of {topic}-{partition} is empty");
            for (other, log) in logs.iter().enumerate() {
                for (index, (expected, actual)) in logs[0].iter().zip(log).enumerate() {
                    assert_eq!(
                        expected,
                        actual,
                        "batch {index} of {topic}-{partition} on node {}",
                        other + 1
                    );
                }
            }
        }
    }

    /// Returns the batches of a log as JSON, without their segments and file positions.
    fn batches(&self, node: u8, topic: &str, partition: i32) -> Vec<String> {
        let dir = self.data_dir(node).join(format!("{topic}-{partition}"));
        let dumped = program()
            .args(["log", "dump", "--records", "--json"])
            .arg(&dir)
            .output()
            .expect("the binary runs");
        assert!(dumped.status.success(), "{}", String::from_utf8_lossy(&dumped.stderr));
        let text = String::from_utf8(dumped.stdout).expect("JSON is text");
        let batch = |line: &str| {
            let mut batch: serde_json::Value = serde_json::from_str(line).expect("a line is JSON");
            let fields = batch.as_object_mut().expect("a batch");
            fields.remove("segment");
            fields.remove("position");
            batch.to_string()
        };
        text.lines().map(batch).collect()
    }
}

/// Waits for a terminated broker to exit. Returns its exit code and log.
fn wait(mut broker: Broker) -> (Option<i32>, String) {
    let status = broker.wait_for_exit();
    (status.code(), broker.log())
}

/// Returns `long` if long faults are selected, and otherwise a duration just above the cluster's timeouts.
pub(crate) fn fault_duration(long: Duration) -> Duration {
    if Network::is_long() { long } else { Duration::from_secs(6).min(long) }
}

/// Waits until `condition` is true, and returns the elapsed time. Panics after `timeout`.
pub(crate) async fn eventually(
    description: &str,
    timeout: Duration,
    mut condition: impl AsyncFnMut() -> bool,
) -> Duration {
    let started = Instant::now();
    while !condition().await {
        assert!(started.elapsed() < timeout, "{description}: not within {timeout:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    started.elapsed()
}
