//! The demo's cluster: three processes with a temporary data directory.

use super::super::dev::{Layout, NodeProcess, is_serving, metadata};
use super::super::serve::EphemeralDir;
use super::traffic::TOPIC;
use highwater_broker::runtime::os::ProcessSignal;
use highwater_operations::CliError;
use parking_lot::Mutex;
use std::net::TcpListener;
use std::process::Child;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const NODES: u16 = 3;
/// How long all nodes together may take until the cluster serves.
const READY_MAX: Duration = Duration::from_secs(60);
/// How long to wait for a killed process to exit.
const KILL_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Fallback base ports, in case Kafka's default ports are in use.
const OTHER_PORTS: [u16; 4] = [19_092, 21_092, 25_092, 29_092];

/// The nodes. All are killed, and their data removed, with [`Nodes::end`] or when this is dropped.
pub(super) struct Nodes {
    pub(super) layout: Layout,
    children: Mutex<Vec<Child>>,
    /// `None` after [`Nodes::end`].
    dir: Mutex<Option<EphemeralDir>>,
}

impl Nodes {
    /// Starts the nodes on consecutive ports from `port`. They allow cross-origin requests from the UI at `page_port`.
    pub(super) async fn start(port: u16, page_port: u16) -> Result<Self, CliError> {
        let dir = EphemeralDir::make(&std::env::temp_dir())?;
        dir.remove_abandoned_siblings();
        let layout = Layout {
            nodes: NODES,
            port,
            config: None,
            set: vec![
                "group.initial.rebalance.delay.ms=0".to_owned(),
                "highwater.admin.write=true".to_owned(),
                format!("highwater.http.origins=http://127.0.0.1:{page_port},http://localhost:{page_port}"),
            ],
            dir: dir.path().to_owned(),
            parent: Some(std::process::id()),
        };
        let nodes = Self { layout: layout.make()?, children: Mutex::default(), dir: Mutex::new(Some(dir)) };
        for id in nodes.layout.ids() {
            nodes.run(id)?;
        }
        let started_at = Instant::now();
        while !is_serving(&nodes.layout).await {
            if started_at.elapsed() > READY_MAX {
                let node = NodeProcess::of(&nodes.layout, 1);
                return Err(CliError::new(format!(
                    "the cluster does not serve; node 1 says\n{}",
                    node.log_end()
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(nodes)
    }

    /// Starts a node, unless it runs.
    pub(super) fn run(&self, id: u16) -> Result<(), CliError> {
        if self.dir.lock().is_none() {
            return Err(CliError::new("the demo ends"));
        }
        let node = NodeProcess::of(&self.layout, id);
        let mut children = self.children.lock();
        // Reap the children that have exited.
        children.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        if node.running().is_none() {
            children.push(node.spawn(&self.layout)?);
        }
        Ok(())
    }

    /// Kills a node with SIGKILL, which allows no cleanup.
    pub(super) fn kill(&self, id: u16) -> Result<(), CliError> {
        let node = NodeProcess::of(&self.layout, id);
        if let Some(pid) = node.running() {
            node.signal(pid, ProcessSignal::Kill)?;
            node.wait_gone(pid, KILL_MAX);
        }
        Ok(())
    }

    pub(super) fn is_running(&self, id: u16) -> bool {
        NodeProcess::of(&self.layout, id).running().is_some()
    }

    /// Returns the leader and the ISR size of each partition of the riders' topic, from the first node that responds.
    pub(super) async fn leaders(&self) -> Option<Vec<(i32, usize)>> {
        for id in self.layout.ids().filter(|id| self.is_running(*id)) {
            let Ok(response) = metadata(&self.layout, id, Some(&[TOPIC])).await else { continue };
            let mut partitions: Vec<_> =
                response.topics.into_iter().flat_map(|topic| topic.partitions).collect();
            partitions.sort_by_key(|partition| partition.partition_index);
            return Some(partitions.iter().map(|p| (p.leader_id, p.isr_nodes.len())).collect());
        }
        None
    }

    /// Kills the nodes and removes their data, even if a browser's connection still references them.
    pub(super) fn end(&self) {
        let Some(dir) = self.dir.lock().take() else { return };
        for id in self.layout.ids() {
            if let Err(error) = self.kill(id) {
                highwater_command_support::output::note(error);
            }
        }
        for child in self.children.lock().iter_mut() {
            // The child was just killed, or had already exited.
            let _ = child.wait();
        }
        drop(dir);
    }

    /// The URL of a node's web UI.
    pub(super) fn page(&self, id: u16) -> Option<String> {
        NodeProcess::of(&self.layout, id).page()
    }

    /// The URL at which a node serves records, if it runs.
    pub(super) fn http(&self, id: u16) -> Option<String> {
        if self.is_running(id) { NodeProcess::of(&self.layout, id).http() } else { None }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.end();
    }
}

/// Returns the first node's client port: the requested one, or else the first default whose port range is free.
pub(super) fn first_port(requested: Option<u16>) -> Result<u16, CliError> {
    let candidates = requested.map_or_else(|| [&[9092], &OTHER_PORTS[..]].concat(), |port| vec![port]);
    let free = candidates.iter().copied().find(|port| is_free(*port));
    free.ok_or_else(|| {
        CliError::new(format!("the ports from {} on are taken; --port names others", candidates[0]))
    })
}

/// Whether the client and peer ports of all nodes are free for this base port.
fn is_free(port: u16) -> bool {
    let ports = (0..NODES).flat_map(|node| [port.checked_add(node), port.checked_add(100 + node)]);
    ports.into_iter().all(|port| port.is_some_and(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()))
}
