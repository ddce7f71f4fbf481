//! A local cluster of the binary under test, on ports of its own, which goes with its guard.

use crate::launcher::{Server, program};
use crate::ports::cluster_ports;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// Long enough for a loaded machine: whoever waits that long has failed.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

const NODES: u16 = 3;

/// A running cluster of three nodes.
#[derive(Debug)]
pub(crate) struct DevCluster {
    dev: Server,
    dir: Option<TempDir>,
    port: u16,
}

impl DevCluster {
    /// A new cluster.
    pub(crate) fn start(args: &[&str]) -> Self {
        Self::spawn(tempfile::tempdir().expect("a directory"), cluster_ports(), args)
    }

    /// The cluster that a directory has.
    pub(crate) fn again(dir: TempDir, bootstrap: &str) -> Self {
        let port = bootstrap.split(',').next().and_then(|address| address.rsplit_once(':'));
        let port = port.and_then(|(_, port)| port.parse().ok()).expect("a bootstrap line");
        Self::spawn(dir, port, &[])
    }

    fn spawn(dir: TempDir, port: u16, args: &[&str]) -> Self {
        let mut dev = command(dir.path(), "dev");
        dev.args(["--port", &port.to_string()]).args(args);
        let mut cluster = Self { dev: Server::spawn(&mut dev, PATIENCE), dir: Some(dir), port };
        cluster.dev.wait_ready();
        assert!(cluster.ready().starts_with("ready bootstrap=127.0.0.1:"), "{}", cluster.ready());
        cluster
    }

    /// The line that says where everything is.
    #[allow(dead_code, reason = "not every test that shares this reads it")]
    pub(crate) fn ready(&self) -> &str {
        self.dev.ready()
    }

    fn dir(&self) -> &Path {
        self.dir.as_ref().expect("it is there until the cluster is stopped").path()
    }

    /// Where clients begin.
    pub(crate) fn bootstrap(&self) -> String {
        let addresses: Vec<_> = (0..NODES).map(|n| format!("127.0.0.1:{}", self.port + n)).collect();
        addresses.join(",")
    }

    /// What `highwater dev` has told on standard error.
    pub(crate) fn said(&self) -> String {
        self.dev.log()
    }

    /// Runs a verb of `dev-node`, which must succeed; what it printed.
    pub(crate) fn verb(&self, words: &[&str]) -> String {
        let mut command = command(self.dir(), "dev-node");
        succeed(command.args(words), self)
    }

    /// A verb about one node.
    pub(crate) fn node(&self, verb: &str, node: i32) {
        self.verb(&[verb, &node.to_string()]);
    }

    /// Kills a node and starts it again with an empty disk.
    pub(crate) fn lose_disk(&self, node: i32) {
        self.node("kill", node);
        let data = self.dir().join(node.to_string()).join("data");
        std::fs::remove_dir_all(data).expect("a dead node's directory can be removed");
        self.node("start", node);
    }

    /// Who leads a partition.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> i32 {
        let printed = self.verb(&["leader", topic, &partition.to_string()]);
        printed.trim().parse().expect("a node's id")
    }

    /// The documented rolling restart.
    pub(crate) fn roll(&self) {
        self.verb(&["roll"]);
    }

    /// Where a node that is ready serves records over HTTP.
    #[allow(dead_code, reason = "not every test that shares this reads it")]
    pub(crate) fn http_address(&self, node: i32) -> String {
        let ready = text(&self.dir().join(node.to_string()).join("out"));
        let address = ready.split_whitespace().find_map(|word| word.strip_prefix("http=http://"));
        address.unwrap_or_else(|| panic!("node {node} names no HTTP port: {ready}")).to_owned()
    }

    /// The nodes' processes.
    pub(crate) fn pids(&self) -> Vec<String> {
        (1..=NODES).map(|id| text(&self.dir().join(id.to_string()).join("pid"))).collect()
    }

    /// Runs another command against the cluster, which must succeed; what it printed.
    pub(crate) fn cli(&self, words: &[&str]) -> String {
        let mut command = plain();
        succeed(command.args(words).args(["--bootstrap", &self.bootstrap()]), self)
    }

    /// Like [`Self::cli`], but returns a failure as an error, so that a polling caller can retry.
    pub(crate) fn try_cli(&self, words: &[&str]) -> Result<String, String> {
        try_run(plain().args(words).args(["--bootstrap", &self.bootstrap()]))
    }

    /// Waits until every replica is in sync.
    pub(crate) fn whole(&self) {
        self.cli(&["cluster", "under-replicated", "--wait", "100"]);
    }

    /// Stops it as Ctrl-C does, which must end in order; its directory and bootstrap line.
    pub(crate) fn stop(mut self) -> (TempDir, String) {
        self.dev.terminate();
        let status = self.dev.wait_end();
        assert_eq!(status.code(), Some(0), "{}", self.said());
        assert!(!self.said().contains("is killed"), "every node stopped in order: {}", self.said());
        let bootstrap = self.bootstrap();
        (self.dir.take().expect("it is taken once"), bootstrap)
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
            // One that is not there any more is dead enough.
            let _ = command(self.dir(), "dev-node").args(["kill", &id.to_string()]).status();
        }
    }
}

/// A command of the binary, free of the settings of whoever runs the tests.
pub(crate) fn plain() -> Command {
    let mut command = program();
    command.stdin(Stdio::null());
    command
}

fn command(dir: &Path, verb: &str) -> Command {
    let mut command = plain();
    command.arg(verb).arg("--data-dir").arg(dir);
    command
}

fn succeed(command: &mut Command, cluster: &DevCluster) -> String {
    try_run(command).unwrap_or_else(|error| panic!("{error}\n{}", cluster.said()))
}

fn try_run(command: &mut Command) -> Result<String, String> {
    let output = command.output().expect("the binary runs");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    if !output.status.success() {
        return Err(format!("{command:?}: {}\n{said}", output.status));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn text(path: &Path) -> String {
    let mut text = Vec::new();
    if let Ok(mut file) = File::open(path) {
        file.read_to_end(&mut text).expect("a file that is open can be read");
    }
    String::from_utf8_lossy(&text).into_owned()
}
