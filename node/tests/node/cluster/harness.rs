//! A local `highwater dev` cluster that has its own ports, and is killed when dropped.

use crate::launcher::{Server, program};
use crate::ports::cluster_ports;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// The limit for every wait. It is long enough for a loaded machine, so reaching it means failure.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(120);

const NODES: u16 = 3;

/// A running cluster of three nodes.
#[derive(Debug)]
pub(crate) struct DevCluster {
    dev: Server,
    dir: Option<TempDir>,
    port: u16,
}

impl DevCluster {
    /// Starts a new cluster.
    pub(crate) fn start(args: &[&str]) -> Self {
        Self::spawn(tempfile::tempdir().expect("a directory"), cluster_ports(), args)
    }

    /// Restarts the cluster in `dir` on its previous ports.
    pub(crate) fn restart(dir: TempDir, bootstrap: &str) -> Self {
        let port = bootstrap.split(',').next().and_then(|address| address.rsplit_once(':'));
        let port = port.and_then(|(_, port)| port.parse().ok()).expect("a bootstrap line");
        Self::spawn(dir, port, &[])
    }

    fn spawn(dir: TempDir, port: u16, args: &[&str]) -> Self {
        let mut dev = command(dir.path(), "dev");
        dev.args(["--port", &port.to_string()]).args(args);
        let mut cluster = Self { dev: Server::spawn(&mut dev, TEST_TIMEOUT), dir: Some(dir), port };
        cluster.dev.wait_ready();
        assert!(cluster.ready().starts_with("ready bootstrap=127.0.0.1:"), "{}", cluster.ready());
        cluster
    }

    /// Returns the ready line, which lists the cluster's addresses.
    #[allow(dead_code, reason = "not every test that shares this reads it")]
    pub(crate) fn ready(&self) -> &str {
        self.dev.ready()
    }

    fn dir(&self) -> &Path {
        self.dir.as_ref().expect("the cluster has not been stopped").path()
    }

    /// Returns the bootstrap servers.
    pub(crate) fn bootstrap(&self) -> String {
        let addresses: Vec<_> = (0..NODES).map(|n| format!("127.0.0.1:{}", self.port + n)).collect();
        addresses.join(",")
    }

    /// Returns the standard error of `highwater dev`.
    pub(crate) fn log(&self) -> String {
        self.dev.log()
    }

    /// Runs a `dev-node` subcommand, which must succeed. Returns its output.
    pub(crate) fn dev_node(&self, args: &[&str]) -> String {
        let mut command = command(self.dir(), "dev-node");
        run_ok(command.args(args), self)
    }

    /// Runs a `dev-node` subcommand on one node.
    pub(crate) fn node(&self, subcommand: &str, node: i32) {
        self.dev_node(&[subcommand, &node.to_string()]);
    }

    /// Kills a node and starts it again with an empty disk.
    pub(crate) fn lose_disk(&self, node: i32) {
        self.node("kill", node);
        let data = self.dir().join(node.to_string()).join("data");
        std::fs::remove_dir_all(data).expect("a dead node's directory can be removed");
        self.node("start", node);
    }

    /// Returns the node id of a partition's leader.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> i32 {
        let printed = self.dev_node(&["leader", topic, &partition.to_string()]);
        printed.trim().parse().expect("a node's id")
    }

    /// Performs the documented rolling restart.
    pub(crate) fn roll(&self) {
        self.dev_node(&["roll"]);
    }

    /// Returns the address of a ready node's HTTP port.
    #[allow(dead_code, reason = "not every test that shares this reads it")]
    pub(crate) fn http_address(&self, node: i32) -> String {
        let ready = text(&self.dir().join(node.to_string()).join("out"));
        let address = ready.split_whitespace().find_map(|field| field.strip_prefix("http=http://"));
        address.unwrap_or_else(|| panic!("node {node} names no HTTP port: {ready}")).to_owned()
    }

    /// Returns the process ids of the nodes.
    pub(crate) fn pids(&self) -> Vec<String> {
        (1..=NODES).map(|id| text(&self.dir().join(id.to_string()).join("pid"))).collect()
    }

    /// Runs a command against the cluster, which must succeed. Returns its output.
    pub(crate) fn cli(&self, args: &[&str]) -> String {
        let mut command = program_without_stdin();
        run_ok(command.args(args).args(["--bootstrap", &self.bootstrap()]), self)
    }

    /// Like [`Self::cli`], but returns a failure as an error, so that a polling caller can retry.
    pub(crate) fn try_cli(&self, args: &[&str]) -> Result<String, String> {
        try_run(program_without_stdin().args(args).args(["--bootstrap", &self.bootstrap()]))
    }

    /// Waits until every replica is in sync.
    pub(crate) fn wait_in_sync(&self) {
        self.cli(&["cluster", "under-replicated", "--wait", "100"]);
    }

    /// Stops the cluster with SIGTERM, and asserts a clean shutdown. Returns its directory and bootstrap servers.
    pub(crate) fn stop(mut self) -> (TempDir, String) {
        self.dev.terminate();
        let status = self.dev.wait_for_exit();
        assert_eq!(status.code(), Some(0), "{}", self.log());
        assert!(!self.log().contains("is killed"), "a node did not stop cleanly: {}", self.log());
        let bootstrap = self.bootstrap();
        (self.dir.take().expect("the cluster is stopped only once"), bootstrap)
    }

    fn logs(&self) -> String {
        let end = |path: PathBuf| {
            let text = text(&path);
            let lines: Vec<&str> = text.lines().collect();
            format!("--- {}\n{}\n", path.display(), lines[lines.len().saturating_sub(60)..].join("\n"))
        };
        (1..=NODES).map(|id| end(self.dir().join(id.to_string()).join("log"))).collect()
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        if self.dir.is_none() {
            return;
        }
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
        self.dev.kill_if_running();
        for id in 1..=NODES {
            // The command may fail if the node has already exited.
            let _ = command(self.dir(), "dev-node").args(["kill", &id.to_string()]).status();
        }
    }
}

/// Returns a command for the program that inherits neither settings nor standard input.
pub(crate) fn program_without_stdin() -> Command {
    let mut command = program();
    command.stdin(Stdio::null());
    command
}

fn command(dir: &Path, subcommand: &str) -> Command {
    let mut command = program_without_stdin();
    command.arg(subcommand).arg("--data-dir").arg(dir);
    command
}

fn run_ok(command: &mut Command, cluster: &DevCluster) -> String {
    try_run(command).unwrap_or_else(|error| panic!("{error}\n{}", cluster.log()))
}

fn try_run(command: &mut Command) -> Result<String, String> {
    let output = command.output().expect("the binary runs");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    if !output.status.success() {
        return Err(format!("{command:?}: {}\n{stderr}", output.status));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn text(path: &Path) -> String {
    let mut text = Vec::new();
    if let Ok(mut file) = File::open(path) {
        file.read_to_end(&mut text).expect("the file is readable");
    }
    String::from_utf8_lossy(&text).into_owned()
}
