//! `highwater dev` runs a local cluster with one process per node, and `highwater dev-node` controls the nodes.
//!
//! `dev` is not a supervisor: it reports a dead node, which stays down until `highwater dev-node start`.

mod layout;
mod process;
mod verbs;
mod view;
mod web_ui;

pub(super) use layout::Layout;
pub(super) use process::NodeProcess;
pub(super) use verbs::{NodeArgs, run as run_node};
pub(super) use view::{is_serving, metadata};

use clap::Args;
use highwater_broker::runtime::os::ProcessSignal;
use highwater_command_support::Output;
use highwater_command_support::connect::block_on;
use highwater_command_support::dev_cluster::DATA_DIR;
use highwater_command_support::hangup::Hangup;
use highwater_command_support::output::note;
use highwater_operations::CliError;
use process::Pid;
use serde::Serialize;
use std::path::PathBuf;
use std::process::{Child, ExitStatus};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};

/// How long all nodes together may take until the cluster serves.
const READY_MAX: Duration = Duration::from_secs(90);

/// The timeout for a node's graceful shutdown.
const STOP_MAX: Duration = Duration::from_secs(60);

/// How often `dev` polls its nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Flags of `highwater dev`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater dev
      runs three nodes on 127.0.0.1:9092 to 9094, with their data in ./highwater-dev
  highwater dev --nodes 5 --port 19092 --data-dir /tmp/cluster --set num.partitions=6
  highwater dev-node kill 2
      kills node 2 of the running cluster, so that you can see how clients react

By default, topics have three replicas, and a record is acknowledged only after at least two replicas have it. These \
numbers are reduced as needed for a cluster of fewer than three nodes. Use --config or --set to change the defaults.

Nodes connect to each other on separate ports, which are 100 higher than their client ports. For example, the node \
with client port 9092 uses 9192. Each node also serves the schema registry and the HTTP API for records. The command \
prints the addresses when the cluster is ready. The web UI allows changes; set highwater.admin.write=false to turn \
that off.

Ctrl-C shuts all nodes down gracefully; a second Ctrl-C stops them immediately. A node that dies is not restarted \
automatically: `highwater dev-node start` starts it again.")]
pub(super) struct DevArgs {
    /// The number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=20))]
    nodes: u16,
    /// The first node's client port; the other nodes use PORT+1, PORT+2 and so on
    #[arg(long, default_value_t = 9092, value_parser = clap::value_parser!(u16).range(1..=65_400))]
    port: u16,
    /// The directory for the data of all nodes
    #[arg(long, value_name = "DIR", default_value = DATA_DIR)]
    data_dir: PathBuf,
    /// Read settings for all nodes from this `.properties` or `.toml` file, which uses Kafka's setting names
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Override one setting on all nodes; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
}

#[derive(Serialize)]
struct Ready {
    bootstrap: String,
    nodes: u16,
    data_dir: PathBuf,
    /// The URL of the web UI, if the nodes have one.
    page: Option<String>,
    /// The URL of the first node's schema registry.
    schemas: Option<String>,
    /// The URL at which the first node takes records over HTTP.
    http: Option<String>,
}

/// Runs the cluster until Ctrl-C or SIGTERM.
pub(super) fn run(args: &DevArgs, output: Output) -> Result<(), CliError> {
    let requested = Layout {
        nodes: args.nodes,
        port: args.port,
        config: args.config.clone(),
        set: args.set.clone(),
        dir: args.data_dir.clone(),
        parent: None,
    };
    // Validate the settings before creating any file.
    requested.serve_arguments(1)?;
    let layout = requested.make()?;
    for node in nodes(&layout) {
        if let Some(Pid(pid)) = node.running() {
            let (id, dir) = (node.id, layout.dir.display());
            return Err(CliError::new(format!(
                "node {id} of {dir} is running already (process {pid}); \
                 `highwater dev-node stop {id} --data-dir {dir}` stops it"
            )));
        }
    }
    block_on(async { Dev::start(layout)?.run(output).await })
}

fn nodes(layout: &Layout) -> Vec<NodeProcess> {
    layout.ids().map(|id| NodeProcess::of(layout, id)).collect()
}

/// The running cluster.
struct Dev {
    layout: Layout,
    nodes: Vec<NodeProcess>,
    /// The child processes that have not been reaped. Excludes those that `dev-node start` spawns.
    children: Vec<(u16, Child)>,
    /// Each node's process at the last poll.
    running: Vec<Option<Pid>>,
}

impl Dev {
    fn start(layout: Layout) -> Result<Self, CliError> {
        let nodes = nodes(&layout);
        let mut dev = Self { running: vec![None; nodes.len()], nodes, layout, children: Vec::new() };
        for at in 0..dev.nodes.len() {
            match dev.nodes[at].spawn(&dev.layout) {
                Ok(child) => dev.children.push((dev.nodes[at].id, child)),
                Err(error) => {
                    dev.kill_all();
                    return Err(error);
                }
            }
            dev.running[at] = dev.nodes[at].running();
        }
        Ok(dev)
    }

    async fn run(mut self, output: Output) -> Result<(), CliError> {
        let subscribe =
            |kind| signal(kind).map_err(|error| CliError::new(format!("signals cannot be heard: {error}")));
        let (mut interrupt, mut terminate) =
            (subscribe(SignalKind::interrupt())?, subscribe(SignalKind::terminate())?);
        let mut hangup = Hangup::listen().map_err(CliError::new)?;
        let stop = async {
            tokio::select! {
                biased;
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                () = hangup.recv() => {}
            }
        };
        let outcome = tokio::select! {
            biased;
            () = stop => Ok(()),
            failed = self.serve(output) => failed,
        };
        if outcome.is_err() {
            self.kill_all();
            return outcome;
        }
        note("stopping; Ctrl-C again stops at once");
        tokio::select! {
            biased;
            _ = interrupt.recv() => self.kill_all(),
            _ = terminate.recv() => self.kill_all(),
            () = self.stop_all() => {}
        }
        Ok(())
    }

    /// Waits until the cluster serves, prints the `ready` line, and monitors the nodes. Returns only with an error.
    async fn serve(&mut self, output: Output) -> Result<(), CliError> {
        let started_at = Instant::now();
        while !view::is_serving(&self.layout).await && !self.has_lost_a_node() {
            self.check_started(started_at)?;
            sleep(POLL_INTERVAL).await;
        }
        let Layout { nodes, dir, .. } = &self.layout;
        let page = web_ui::start(&self.layout).await?;
        let schemas = self.nodes.iter().find_map(NodeProcess::schemas);
        let http = self.nodes.iter().find_map(NodeProcess::http);
        let ready = Ready {
            bootstrap: self.layout.bootstrap(),
            nodes: *nodes,
            data_dir: dir.clone(),
            page,
            schemas,
            http,
        };
        output.print_or_end(&ready, |ready| {
            let Ready { bootstrap, nodes, data_dir, page, schemas, http } = ready;
            let page = page.as_ref().map(|page| format!(" page={page}")).unwrap_or_default();
            let schemas = schemas.as_ref().map(|url| format!(" schemas={url}")).unwrap_or_default();
            let http = http.as_ref().map(|url| format!(" http={url}")).unwrap_or_default();
            // The directory stays last: it may hold spaces.
            format!(
                "ready bootstrap={bootstrap} nodes={nodes}{page}{schemas}{http} data_dir={}\n",
                data_dir.display()
            )
        })?;
        loop {
            self.poll_nodes();
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether all nodes have served and one is gone since: `dev-node kill` may come before this process has seen all of
    /// them serve.
    fn has_lost_a_node(&self) -> bool {
        self.nodes.iter().all(NodeProcess::is_ready) && self.nodes.iter().any(|node| node.running().is_none())
    }

    /// Fails if a node exited during startup, or if `READY_MAX` has elapsed.
    fn check_started(&mut self, started_at: Instant) -> Result<(), CliError> {
        for (id, child) in &mut self.children {
            let node = NodeProcess::of(&self.layout, *id);
            // One that was killed and started again by `dev-node` has another process.
            if !node.is_ready()
                && let Ok(Some(status)) = child.try_wait()
                && node.is_newest(child.id())
            {
                return Err(CliError::new(format!(
                    "node {id} did not start ({status}):\n{}",
                    node.log_end()
                )));
            }
        }
        if started_at.elapsed() < READY_MAX {
            return Ok(());
        }
        let unready: Vec<_> = self.nodes.iter().filter(|node| !node.is_ready()).collect();
        let node = unready.first().copied().unwrap_or(&self.nodes[0]);
        Err(CliError::new(format!(
            "the cluster does not serve after {} s; the log of node {} ends with\n{}",
            READY_MAX.as_secs(),
            node.id,
            node.log_end()
        )))
    }

    /// Reports nodes that have died or restarted since the last poll.
    fn poll_nodes(&mut self) {
        let dir = self.layout.dir.display();
        for (at, node) in self.nodes.iter().enumerate() {
            let status = self
                .children
                .iter_mut()
                .find(|(id, _)| *id == node.id)
                .and_then(|(_, child)| try_reap(child));
            if status.is_some() {
                self.children.retain(|(id, _)| *id != node.id);
            }
            let running = node.running();
            match (self.running[at], running) {
                (Some(Pid(pid)), None) => {
                    let how =
                        status.map_or_else(|| "is gone".to_owned(), |status| format!("has ended ({status})"));
                    note(format!(
                        "node {id} (process {pid}) {how}; `highwater dev-node start {id} --data-dir {dir}` starts it again",
                        id = node.id
                    ));
                }
                (before, Some(Pid(pid))) if before != running => {
                    note(format!("node {} is process {pid}", node.id));
                }
                _ => {}
            }
            self.running[at] = running;
        }
    }

    /// Stops nodes one at a time while a majority remains, so that each transfers its leadership. Then stops the rest.
    async fn stop_all(&mut self) {
        let running = |nodes: &[NodeProcess]| -> Vec<(NodeProcess, Pid)> {
            nodes.iter().filter_map(|node| Some((node.clone(), node.running()?))).collect()
        };
        let majority = self.nodes.len() / 2 + 1;
        let mut left = running(&self.nodes);
        while left.len() > majority {
            let Some((node, pid)) = left.pop() else { break };
            self.stop(&[(node, pid)]).await;
        }
        self.stop(&left).await;
    }

    async fn stop(&mut self, nodes: &[(NodeProcess, Pid)]) {
        for (node, pid) in nodes {
            // A paused node handles SIGTERM only after SIGCONT.
            for process_signal in [ProcessSignal::Terminate, ProcessSignal::Continue] {
                if let Err(error) = node.signal(*pid, process_signal) {
                    note(error);
                }
            }
        }
        let gone = async {
            while nodes.iter().any(|(node, pid)| node.running() == Some(*pid)) {
                self.children.retain_mut(|(_, child)| try_reap(child).is_none());
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(STOP_MAX, gone).await.is_err() {
            for (node, pid) in nodes.iter().filter(|(node, pid)| node.running() == Some(*pid)) {
                note(format!("node {} does not stop and is killed", node.id));
                let _ = node.signal(*pid, ProcessSignal::Kill);
            }
        }
    }

    fn kill_all(&mut self) {
        for node in &self.nodes {
            if let Some(pid) = node.running()
                && let Err(error) = node.signal(pid, ProcessSignal::Kill)
            {
                note(error);
            }
        }
        for (_, mut child) in self.children.drain(..) {
            // It was killed just now, or had ended.
            let _ = child.wait();
        }
    }
}

/// Returns the child's exit status if it has exited.
fn try_reap(child: &mut Child) -> Option<ExitStatus> {
    child.try_wait().ok().flatten()
}
