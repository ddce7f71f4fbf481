//! Workloads for the web UI tests: rider positions, a current and a lagging group, and records that contain markup.

use super::{ESCAPE, MARKUP};
use crate::cluster::harness::{DevCluster, TEST_TIMEOUT, program_without_stdin};
use crate::launcher::{Background, Server, run_to_exit, signal};
use crate::ports::cluster_ports;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use tempfile::NamedTempFile;

/// Background producers and consumers, which are killed on drop.
pub(crate) struct Workload {
    /// The URL of the first node's web UI.
    pub(crate) ui_url: String,
    _children: Vec<Background>,
}

impl Workload {
    pub(crate) fn start(cluster: &DevCluster) -> Self {
        cluster.cli(&["topic", "create", "riders", "--partitions", "6"]);
        cluster.cli(&["topic", "create", "orders", "--partitions", "2", "--config", "retention.ms=86400000"]);
        let order = |key: &str, value: &str, header: &str| {
            let line = format!("{key}|{value}\n");
            let args = ["produce", "orders", "--key-separator", "|", "--header", header];
            run_with_input(cluster, &args, line.as_bytes());
        };
        order(MARKUP, MARKUP, &format!("trace={MARKUP}"));
        order(ESCAPE, ESCAPE, &format!("trace={ESCAPE}"));
        order("order-1", "{\"pizza\":\"Margherita\",\"rider\":7}", "shop=north");
        for group in ["billing", "map", MARKUP, ESCAPE] {
            cluster.cli(&["consume", "orders", "--group", group]);
        }
        // This group consumes the existing record, and then stays without members.
        run_with_input(cluster, &["produce", "riders"], b"{}\n");
        cluster.cli(&["consume", "riders", "--group", "left"]);
        let bootstrap = cluster.bootstrap();
        let follow = |group: &str, output: Stdio| {
            let args = ["consume", "riders", "--group", group, "--follow", "--from", "earliest"];
            Background::spawn(
                program_without_stdin()
                    .args(args)
                    .args(["--bootstrap", &bootstrap])
                    .stdout(output)
                    .stderr(Stdio::null()),
            )
        };
        // The test never reads the output of `billing`, so that group never commits, and its lag grows from these
        // offsets.
        cluster.cli(&["group", "reset-offsets", "billing", "--topic=riders", "--to-earliest", "--execute"]);
        let mut children = vec![follow("map", Stdio::null()), follow("billing", Stdio::piped())];
        // Forty riders, five times a second.
        let riders = "n=0; while :; do n=$((n+1)); for r in $(seq 1 40); do \
                      echo \"rider-$r {\\\"lat\\\":52.$((5000+r*7+n%90)),\\\"lon\\\":13.$((4000+n%80+r)),\\\"speed\\\":$((n%25))}\"; \
                      done; sleep 0.2; done";
        let mut source = Background::spawn(Command::new("sh").args(["-c", riders]).stdout(Stdio::piped()));
        let lines = source.take_stdout();
        let produce = ["produce", "riders", "--key-separator", " ", "--bootstrap", &bootstrap];
        let sink = Background::spawn(
            program_without_stdin().args(produce).stdin(lines).stdout(Stdio::null()).stderr(Stdio::null()),
        );
        children.extend([source, sink]);
        Self { ui_url: ui_url_of(cluster), _children: children }
    }
}

/// The share group `kitchen`. Its workers block on slow meals, and fail on meals that are smudged or contain markup.
pub(crate) struct ShareWorkers {
    /// Workers block on slow meals while this file exists. It is dropped first, because `highwater work` waits for
    /// its workers before it exits.
    _block_file: NamedTempFile,
    _process: Background,
}

impl ShareWorkers {
    pub(crate) fn start(cluster: &DevCluster) -> Self {
        cluster.cli(&["topic", "create", "meals", "--partitions", "3"]);
        let settings = ["errors.deadletterqueue.topic.name=dlq.kitchen", "share.delivery.count.limit=2"];
        let pauses = ["highwater.retry.delay.ms=1500"];
        let settings = settings.iter().chain(&pauses).flat_map(|setting| ["--config", setting]);
        cluster.cli(&[&["group", "alter", "kitchen"], &settings.collect::<Vec<_>>()[..]].concat());
        let dishes =
            ["Margherita", "Ramen", "slow stew", "Falafel", MARKUP, "smudged", "Tagine", "slow roast"];
        let meals = dishes.iter().cycle().take(24).enumerate();
        let meals: String =
            meals.map(|(index, dish)| format!("table-{index}|{{\"dish\":\"{dish}\"}}\n")).collect();
        let args = ["produce", "meals", "--key-separator", "|", "--header", "waiter=Kim"];
        run_with_input(cluster, &args, meals.as_bytes());
        let script = "read -r meal; case $meal in *smudged*|*script*) exit 1;; *slow*) while test -e $0; do sleep 0.2; done;; esac";
        let block_file = NamedTempFile::new().expect("a file");
        let mut command = program_without_stdin();
        command.args(["work", "meals", "--group", "kitchen", "--workers", "8", "--from-beginning"]);
        command.args(["--bootstrap", &cluster.bootstrap(), "--", "sh", "-c", script]).arg(block_file.path());
        let process = Background::spawn(command.stdout(Stdio::null()).stderr(Stdio::null()));
        Self { _block_file: block_file, _process: process.with_graceful_stop() }
    }
}

/// Returns the URL of the web UI from the first node's ready line.
fn ui_url_of(cluster: &DevCluster) -> String {
    let ready = cluster.ready();
    let mut fields = ready.split_whitespace();
    fields.find_map(|field| field.strip_prefix("page=")).expect("a page").to_owned()
}

pub(crate) fn run_with_input(cluster: &DevCluster, args: &[&str], input: &[u8]) {
    let mut command = program_without_stdin();
    command.args(args).args(["--bootstrap", &cluster.bootstrap()]);
    run_to_exit(command, input).ok();
}

/// A running `highwater demo riders`.
pub(crate) struct Demo(Server);

/// Starts the demo, and returns it with the URL of its web page.
pub(crate) fn demo() -> (Demo, String) {
    let mut command = program_without_stdin();
    command.args(["demo", "riders", "--port", &cluster_ports().to_string()]);
    let server = Server::start(&mut command, TEST_TIMEOUT);
    crate::http::client::Http::at(server.ready_value("http").expect("it names an HTTP port"))
        .get("/topics")
        .ok();
    let ui_url = server.ready_value("page").expect("it names a page").to_owned();
    (Demo(server), ui_url)
}

impl Demo {
    /// Returns the data directory of the demo's nodes.
    pub(crate) fn data_dir(&self) -> PathBuf {
        let prefix = format!("highwater-{}-", self.0.pid());
        let dirs = std::fs::read_dir(std::env::temp_dir()).expect("a directory").flatten();
        let mut dirs = dirs.filter(|dir| dir.file_name().to_string_lossy().starts_with(&prefix));
        dirs.next().expect("the demo has a directory").path()
    }

    /// Sends SIGINT, as Ctrl-C does, and waits for the exit.
    pub(crate) fn interrupt(&mut self) -> ExitStatus {
        signal(self.0.pid(), "-INT");
        self.0.wait_for_exit()
    }
}
