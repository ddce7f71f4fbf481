//! Riders who tell where they are, a group that keeps up, one that does not, and records that want to be more than text.

use super::{ESCAPE, MARKUP};
use crate::cluster::harness::{DevCluster, plain};
use crate::ports::cluster_ports;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use tempfile::NamedTempFile;

/// What goes on in the cluster, until it is dropped.
pub(crate) struct Story {
    /// Where the first node has its page.
    pub(crate) page: String,
    running: Vec<Child>,
}

impl Story {
    pub(crate) fn begin(cluster: &DevCluster) -> Self {
        cluster.cli(&["topic", "create", "riders", "--partitions", "6"]);
        cluster.cli(&["topic", "create", "orders", "--partitions", "2", "--config", "retention.ms=86400000"]);
        let order = |key: &str, value: &str, header: &str| {
            let line = format!("{key}|{value}\n");
            let words = ["produce", "orders", "--key-separator", "|", "--header", header];
            give(cluster, &words, line.as_bytes());
        };
        order(MARKUP, MARKUP, &format!("trace={MARKUP}"));
        order(ESCAPE, ESCAPE, &format!("trace={ESCAPE}"));
        order("order-1", "{\"pizza\":\"Margherita\",\"rider\":7}", "shop=north");
        for group in ["billing", "map", MARKUP, ESCAPE] {
            cluster.cli(&["consume", "orders", "--group", group]);
        }
        // Reads what there is, and never comes back.
        give(cluster, &["produce", "riders"], b"{}\n");
        cluster.cli(&["consume", "riders", "--group", "left"]);
        let bootstrap = cluster.bootstrap();
        let follow = |group: &str, output: Stdio| {
            let words = ["consume", "riders", "--group", group, "--follow", "--from", "earliest"];
            let child = plain()
                .args(words)
                .args(["--bootstrap", &bootstrap])
                .stdout(output)
                .stderr(Stdio::null())
                .spawn();
            child.expect("it starts")
        };
        // Nobody reads what the second one prints, so it never commits, and falls behind from these offsets.
        cluster.cli(&["group", "reset-offsets", "billing", "--topic=riders", "--to-earliest", "--execute"]);
        let mut running = vec![follow("map", Stdio::null()), follow("billing", Stdio::piped())];
        // Forty riders, five times a second.
        let riders = "n=0; while :; do n=$((n+1)); for r in $(seq 1 40); do \
                      echo \"rider-$r {\\\"lat\\\":52.$((5000+r*7+n%90)),\\\"lon\\\":13.$((4000+n%80+r)),\\\"speed\\\":$((n%25))}\"; \
                      done; sleep 0.2; done";
        let mut source = Command::new("sh");
        let mut source = source.args(["-c", riders]).stdout(Stdio::piped()).spawn().expect("a shell starts");
        let lines = source.stdout.take().expect("a pipe");
        let produce = ["produce", "riders", "--key-separator", " ", "--bootstrap", &bootstrap];
        let sink = plain().args(produce).stdin(lines).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        running.extend([source, sink.expect("it starts")]);
        Self { page: page_of(cluster), running }
    }
}

/// A kitchen that works on meals as a share group: it takes long for some, and cannot read those that smudged.
pub(crate) struct Kitchen {
    work: Child,
    /// There for as long as the slow meals take.
    fire: NamedTempFile,
}

impl Kitchen {
    pub(crate) fn open(cluster: &DevCluster) -> Self {
        cluster.cli(&["topic", "create", "meals", "--partitions", "3"]);
        let settings = ["errors.deadletterqueue.topic.name=dlq.kitchen", "share.delivery.count.limit=2"];
        let pauses = ["highwater.retry.delay.ms=1500"];
        let settings = settings.iter().chain(&pauses).flat_map(|setting| ["--config", setting]);
        cluster.cli(&[&["group", "alter", "kitchen"], &settings.collect::<Vec<_>>()[..]].concat());
        let dishes =
            ["Margherita", "Ramen", "slow stew", "Falafel", MARKUP, "smudged", "Tagine", "slow roast"];
        let meals = dishes.iter().cycle().take(24).enumerate();
        let meals: String = meals.map(|(at, dish)| format!("table-{at}|{{\"dish\":\"{dish}\"}}\n")).collect();
        let words = ["produce", "meals", "--key-separator", "|", "--header", "waiter=Kim"];
        give(cluster, &words, meals.as_bytes());
        let cook = "read -r meal; case $meal in *smudged*|*script*) exit 1;; *slow*) while test -e $0; do sleep 0.2; done;; esac";
        let fire = NamedTempFile::new().expect("a file");
        let mut command = plain();
        command.args(["work", "meals", "--group", "kitchen", "--workers", "8", "--from-beginning"]);
        command.args(["--bootstrap", &cluster.bootstrap(), "--", "sh", "-c", cook]).arg(fire.path());
        let work = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
        Self { work, fire }
    }
}

impl Drop for Kitchen {
    fn drop(&mut self) {
        // It waits for its commands.
        let _ = std::fs::remove_file(self.fire.path());
        let _ = Command::new("kill").args(["-TERM", &self.work.id().to_string()]).status();
        let _ = self.work.wait();
    }
}

/// The first node's own words.
fn page_of(cluster: &DevCluster) -> String {
    let ready = cluster.ready();
    let mut words = ready.split_whitespace();
    words.find_map(|word| word.strip_prefix("page=")).expect("a page").to_owned()
}

pub(crate) fn give(cluster: &DevCluster, words: &[&str], input: &[u8]) {
    let mut command = plain();
    command
        .args(words)
        .args(["--bootstrap", &cluster.bootstrap()])
        .stdin(Stdio::piped())
        .stdout(Stdio::null());
    let mut child = command.spawn().expect("the binary starts");
    child.stdin.take().expect("a pipe").write_all(input).expect("it reads");
    assert!(child.wait().expect("it is our child").success(), "{words:?}");
}

impl Drop for Story {
    fn drop(&mut self) {
        for child in &mut self.running {
            // One that has ended is as good.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// A running `highwater demo riders`.
pub(crate) struct Demo(Child);

/// Starts the demo; answers where its page is.
pub(crate) fn demo() -> (Demo, String) {
    let mut command = plain();
    command.args(["demo", "riders", "--port", &cluster_ports().to_string()]).stdout(Stdio::piped());
    let mut demo = Demo(command.spawn().expect("it starts"));
    let mut line = String::new();
    let stdout = demo.0.stdout.take().expect("a pipe");
    BufReader::new(stdout).read_line(&mut line).expect("it says where it is");
    let page = line.split_whitespace().find_map(|word| word.strip_prefix("page="));
    let http = line.split_whitespace().find_map(|word| word.strip_prefix("http="));
    crate::http::client::Http::at(http.expect("it names an HTTP port")).get("/topics").ok();
    (demo, page.unwrap_or_else(|| panic!("no page: {line}")).to_owned())
}

impl Demo {
    /// Where its nodes have their data.
    pub(crate) fn data_dir(&self) -> PathBuf {
        let ours = format!("highwater-{}-", self.0.id());
        let dirs = std::fs::read_dir(std::env::temp_dir()).expect("a directory").flatten();
        let mut dirs = dirs.filter(|dir| dir.file_name().to_string_lossy().starts_with(&ours));
        dirs.next().expect("the demo has a directory").path()
    }

    /// Ctrl-C.
    pub(crate) fn interrupt(&mut self) -> ExitStatus {
        let sent = Command::new("kill").args(["-INT", &self.0.id().to_string()]).status();
        assert!(sent.expect("kill is there").success());
        self.0.wait().expect("it is our child")
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        // Its nodes end with it.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
