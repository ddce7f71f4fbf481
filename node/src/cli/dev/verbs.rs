//! `highwater dev-node`: what can be done to one node of a local cluster. Each verb succeeds where nothing is left
//! to do, and acts only on processes that hold the lock on their file in the directory.

use super::layout::Layout;
use super::process::{NodeProcess, Pid};
use super::view;
use clap::{Args, Subcommand};
use highwater_broker::runtime::os::ProcessSignal;
use highwater_command_support::Output;
use highwater_command_support::connect::block_on;
use highwater_command_support::dev_cluster::DATA_DIR;
use highwater_command_support::output::note;
use highwater_core::sorted::SortedSet;
use highwater_operations::CliError;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a killed process may take to be gone.
const KILL_MAX: Duration = Duration::from_secs(10);
/// How long a graceful shutdown may take before the node is killed.
const STOP_MAX: Duration = Duration::from_secs(60);
/// How long a started node may take to become an active broker.
const START_MAX: Duration = Duration::from_secs(90);
/// How long `highwater dev` may take to spawn its nodes.
const SPAWN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a leader is looked for.
const LEADER_MAX: Duration = Duration::from_secs(30);
/// How long all nodes may lack a topic that was just created.
const UNKNOWN_MAX: Duration = Duration::from_secs(2);
/// How long a restarted node may take to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(300);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Flags of `highwater dev-node`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater dev-node leader orders 0
  highwater dev-node kill 2
  highwater dev-node start 2
  highwater dev-node roll
      restarts the nodes one at a time and waits for each to catch up, so clients keep working

All subcommands act on the cluster that `highwater dev` created in the directory given by --data-dir.")]
pub(in crate::cli) struct NodeArgs {
    #[command(subcommand)]
    verb: Verb,
    /// The data directory of the `highwater dev` cluster
    #[arg(long, global = true, value_name = "DIR", default_value = DATA_DIR)]
    data_dir: PathBuf,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Kill a node immediately (SIGKILL)
    Kill(Node),
    /// Shut a node down gracefully, after it has handed leadership of its partitions to other nodes
    Stop(Node),
    /// Start a node with its existing data, and wait until it is ready
    Start(Node),
    /// Freeze a node (SIGSTOP), so that it stays alive but does not respond
    Pause(Node),
    /// Resume a paused node
    Resume(Node),
    /// Print the id of the node that leads a partition
    Leader {
        /// The topic
        topic: String,
        /// The partition
        partition: i32,
    },
    /// Restart the nodes one at a time, waiting for each node to catch up before restarting the next
    Roll,
    /// Print each node's process id and address
    Status,
    /// Wait until every node is ready
    Wait,
}

#[derive(Debug, Args)]
struct Node {
    /// The node's id
    #[arg(value_name = "N")]
    id: u16,
}

#[derive(Serialize)]
struct Leader {
    leader: i32,
}

#[derive(Serialize)]
struct Status {
    nodes: Vec<NodeStatus>,
}

#[derive(Serialize)]
struct NodeStatus {
    id: u16,
    address: String,
    /// `null` if it does not run.
    pid: Option<u32>,
    /// The URL for records over HTTP, from the node's `ready` line.
    http: Option<String>,
}

/// Runs the subcommand.
pub(in crate::cli) fn run(args: &NodeArgs, output: Output) -> Result<(), CliError> {
    if matches!(args.verb, Verb::Wait) {
        wait_for_start(&args.data_dir);
    }
    let layout = Layout::open(&args.data_dir)?;
    let node = |node: &Node| {
        let known = layout.ids().any(|id| id == node.id);
        known.then(|| NodeProcess::of(&layout, node.id)).ok_or_else(|| {
            let (id, dir) = (node.id, layout.dir.display());
            CliError::usage(format!("{dir} has nodes 1 to {}, and no node {id}", layout.nodes))
        })
    };
    match &args.verb {
        Verb::Kill(id) => kill(&node(id)?).map(|()| note_remaining_web_ui(&layout)),
        Verb::Stop(id) => stop(&node(id)?).map(|()| note_remaining_web_ui(&layout)),
        Verb::Start(id) => block_on(start(&layout, &node(id)?)),
        Verb::Pause(id) => signal_running(&node(id)?, ProcessSignal::Stop),
        Verb::Resume(id) => signal_running(&node(id)?, ProcessSignal::Continue),
        Verb::Leader { topic, partition } => {
            let leader = block_on(leader(&layout, topic, *partition))?;
            output.print(&Leader { leader }, |found| format!("{}\n", found.leader))
        }
        Verb::Roll => block_on(roll(&layout)),
        Verb::Status => output.print(&status(&layout), human),
        Verb::Wait => block_on(wait(&layout)),
    }
}

/// Names a web UI that still works, for a user who had opened that of the stopped node.
fn note_remaining_web_ui(layout: &Layout) {
    let mut nodes = layout.ids().map(|id| NodeProcess::of(layout, id));
    if let Some(node) = nodes.find(|node| node.running().is_some())
        && let Some(url) = node.page()
    {
        note(format!("node {} still serves the web UI at {url}", node.id));
    }
}

fn kill(node: &NodeProcess) -> Result<(), CliError> {
    let Some(pid) = node.running() else { return Ok(()) };
    node.signal(pid, ProcessSignal::Kill)?;
    match node.wait_gone(pid, KILL_MAX) {
        true => Ok(()),
        false => Err(CliError::new(format!("node {} (process {}) does not die", node.id, pid.0))),
    }
}

fn stop(node: &NodeProcess) -> Result<(), CliError> {
    let Some(pid) = node.running() else { return Ok(()) };
    node.signal(pid, ProcessSignal::Terminate)?;
    // A paused node handles SIGTERM only after SIGCONT.
    node.signal(pid, ProcessSignal::Continue)?;
    if node.wait_gone(pid, STOP_MAX) {
        return Ok(());
    }
    note(format!("node {} does not stop after {} s and is killed", node.id, STOP_MAX.as_secs()));
    kill(node)
}

/// Waits for a `highwater dev` that has just started to spawn its nodes.
fn wait_for_start(dir: &Path) {
    let started_at = Instant::now();
    let is_running = |layout: Layout| layout.ids().all(|id| NodeProcess::of(&layout, id).running().is_some());
    while !Layout::open(dir).is_ok_and(is_running) && started_at.elapsed() < SPAWN_TIMEOUT {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until all nodes serve clients. Fails if a node's process is not running.
async fn wait(layout: &Layout) -> Result<(), CliError> {
    let started_at = Instant::now();
    while !view::is_serving(layout).await {
        if let Some(id) = layout.ids().find(|id| NodeProcess::of(layout, *id).running().is_none()) {
            return Err(CliError::new(format!(
                "node {id} is not running; `highwater dev-node start {id}` starts it"
            )));
        }
        if started_at.elapsed() >= START_MAX {
            let seconds = START_MAX.as_secs();
            return Err(CliError::new(format!("the cluster does not serve after {seconds} s")));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn start(layout: &Layout, node: &NodeProcess) -> Result<(), CliError> {
    let mut child = match node.running() {
        Some(_) => None,
        None => Some(node.spawn(layout)?),
    };
    let deadline = Instant::now() + START_MAX;
    loop {
        if let Some(Ok(Some(status))) = child.as_mut().map(std::process::Child::try_wait) {
            return Err(CliError::new(format!(
                "node {} did not start ({status}):\n{}",
                node.id,
                node.log_end()
            )));
        }
        if node.is_ready() && view::brokers(layout, node.id).await.contains(&i32::from(node.id)) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(CliError::new(format!(
                "node {} does not serve after {} s; its log ends with\n{}",
                node.id,
                START_MAX.as_secs(),
                node.log_end()
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn signal_running(node: &NodeProcess, signal: ProcessSignal) -> Result<(), CliError> {
    match node.running() {
        Some(pid) => node.signal(pid, signal),
        None => Err(CliError::new(format!("node {} is not running", node.id))),
    }
}

/// Asks the nodes in turn until one of them knows a leader.
async fn leader(layout: &Layout, topic: &str, partition: i32) -> Result<i32, CliError> {
    let started_at = Instant::now();
    let mut names: SortedSet<String> = SortedSet::new();
    loop {
        for id in layout.ids().filter(|id| NodeProcess::of(layout, *id).running().is_some()) {
            let Ok(response) = view::metadata(layout, id, None).await else { continue };
            names.extend(response.topics.iter().filter_map(|known| known.name.clone()));
            let named = response.topics.iter().filter(|known| known.name.as_deref() == Some(topic));
            let partitions = named.flat_map(|topic| &topic.partitions);
            let mut led = partitions.filter(|p| p.partition_index == partition && p.leader_id >= 0);
            if let Some(found) = led.next() {
                return Ok(found.leader_id);
            }
        }
        let is_unknown = !names.is_empty() && !names.contains(topic);
        if is_unknown && started_at.elapsed() >= UNKNOWN_MAX {
            return Err(CliError::no_topic(topic).suggesting(topic, names.iter().map(String::as_str)));
        }
        if started_at.elapsed() >= LEADER_MAX {
            return Err(CliError::new(format!("no node knows a leader of {topic}-{partition}")));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Restarts the nodes one by one, the active controller last: it need not move more than once.
async fn roll(layout: &Layout) -> Result<(), CliError> {
    let mut controller = None;
    for id in layout.ids() {
        if let Ok(response) = view::metadata(layout, id, Some(&[])).await {
            controller = u16::try_from(response.controller_id).ok();
            break;
        }
    }
    let others = layout.ids().filter(|id| Some(*id) != controller);
    for id in others.chain(controller) {
        let node = NodeProcess::of(layout, id);
        note(format!("restarting node {id}"));
        stop(&node)?;
        start(layout, &node).await?;
        caught_up(layout, id).await?;
    }
    note("all nodes are restarted and every replica is in sync");
    Ok(())
}

/// Waits until all replicas are in sync. Only then may the next node stop.
async fn caught_up(layout: &Layout, node: u16) -> Result<(), CliError> {
    let deadline = Instant::now() + CATCH_UP_MAX;
    loop {
        let behind = view::partitions_behind(layout, node).await;
        match behind {
            Ok(0) => return Ok(()),
            Ok(behind) if Instant::now() >= deadline => {
                return Err(CliError::new(format!(
                    "{behind} partitions still miss a replica; the rest is not restarted"
                )));
            }
            Err(error) if Instant::now() >= deadline => {
                return Err(CliError::call(format!("node {node} does not answer"), &error));
            }
            _ => sleep(POLL_INTERVAL).await,
        }
    }
}

fn status(layout: &Layout) -> Status {
    let nodes = layout.ids().map(|id| {
        let (host, port) = layout.address(id);
        let process = NodeProcess::of(layout, id);
        let pid = process.running().map(|Pid(pid)| pid);
        NodeStatus { id, address: format!("{host}:{port}"), pid, http: process.http() }
    });
    Status { nodes: nodes.collect() }
}

fn human(status: &Status) -> String {
    let mut table = highwater_command_support::output::table(["NODE", "ADDRESS", "PROCESS", "HTTP"]);
    for node in &status.nodes {
        let pid = node.pid.map_or_else(|| "not running".to_owned(), |pid| pid.to_string());
        table.add_row([
            node.id.to_string(),
            node.address.clone(),
            pid,
            node.http.clone().unwrap_or_default(),
        ]);
    }
    highwater_command_support::output::text(&table)
}
