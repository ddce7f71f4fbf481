//! The metrics on `docs/metrics.md`: what a broker that has done a little of everything shows at `/metrics`.

use super::markdown::{code, prose, table};
use super::subjects::{Subjects, subject};
use crate::broker::harness::Serve;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::process::{Command, Stdio};

const SUBJECTS: Subjects = &[
    (
        "Clients",
        "highwater_requests highwater_produce highwater_fetch highwater_connections highwater_accept \
         highwater_network highwater_replies",
    ),
    (
        "Partitions and disk",
        "highwater_partitions highwater_log_bytes highwater_log_damages highwater_lost highwater_scrub highwater_disk",
    ),
    ("Replication", "highwater_leader_ highwater_under highwater_replication highwater_follow highwater_isr"),
    (
        "Cluster",
        "highwater_active highwater_brokers highwater_leaderless highwater_unclean highwater_reassigned \
         highwater_preferred highwater_quorum highwater_metadata",
    ),
    ("Security", "highwater_tls highwater_logins highwater_access"),
    ("Consumer groups", "highwater_group"),
    ("Transactions", "highwater_open_transactions highwater_oldest_open"),
    ("Share groups", "highwater_share highwater_dead"),
    ("Connections between nodes", "highwater_peer"),
    ("Process", "process_ highwater_build highwater_log_lines"),
];

/// Labels with more values than a table has room for.
const OPEN_LABELS: [&str; 4] = ["api", "group", "topic", "version"];

pub(crate) fn part() -> String {
    let metrics = read(&page());
    let mut part = String::new();
    for (title, _) in SUBJECTS {
        let of_subject = metrics.iter().filter(|metric| metric.subject() == *title).map(Metric::row);
        let rows = table(["Metric", "Type", "Labels", "Meaning"], of_subject);
        write!(part, "\n### {title}\n{rows}").expect("text takes everything");
    }
    part
}

/// One metric as the page shows it.
#[derive(Debug, Default)]
struct Metric {
    /// As queries write it, which for some types is longer than what the page declares.
    name: String,
    kind: String,
    help: String,
    /// Each with its values.
    labels: Vec<(String, BTreeSet<String>)>,
}

impl Metric {
    fn subject(&self) -> &'static str {
        subject(SUBJECTS, &self.name).unwrap_or_else(|| panic!("{} belongs under no heading", self.name))
    }

    fn row(&self) -> [String; 4] {
        assert!(!self.name.is_empty(), "a metric shows no value: {self:?}");
        let label = |(name, values): &(String, BTreeSet<String>)| match OPEN_LABELS.contains(&name.as_str()) {
            true => code(name),
            false => {
                let values: Vec<_> = values.iter().map(|value| code(value)).collect();
                format!("{}: {}", code(name), values.join(", "))
            }
        };
        let labels: Vec<_> = self.labels.iter().map(label).collect();
        [code(&self.name), self.kind.clone(), labels.join("; "), prose(&self.help) + "."]
    }

    /// Adds a line with a value, such as `name{label="value"} 1`.
    fn add(&mut self, sample: &str) {
        let (series, _) = sample.rsplit_once(' ').expect("a value behind the name");
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        name.clone_into(&mut self.name);
        // No value here has a comma or a quote in it.
        for (label, value) in labels.trim_end_matches('}').split(',').filter_map(|pair| pair.split_once('='))
        {
            let value = value.trim_matches('"').to_owned();
            match self.labels.iter_mut().find(|(name, _)| name == label) {
                Some((_, values)) => drop(values.insert(value)),
                None => self.labels.push((label.to_owned(), BTreeSet::from([value]))),
            }
        }
    }
}

/// The metrics of a page in OpenMetrics' text form.
fn read(page: &str) -> Vec<Metric> {
    let mut metrics: Vec<Metric> = Vec::new();
    for line in page.lines().filter(|line| *line != "# EOF") {
        let declared = |what: &str| line.strip_prefix(what)?.split_once(' ').map(|(_, rest)| rest.to_owned());
        if let Some(help) = declared("# HELP ") {
            metrics.push(Metric { help, ..Metric::default() });
            continue;
        }
        let metric = metrics.last_mut().expect("a description comes first");
        match declared("# TYPE ") {
            Some(kind) => metric.kind = kind,
            None => metric.add(line),
        }
    }
    metrics
}

/// What a broker shows that has a topic and a group, without which some metrics would have no labels.
fn page() -> String {
    let broker =
        Serve::ephemeral().args(["--admin", "127.0.0.1:0"]).set("group.initial.rebalance.delay.ms=0").start();
    let address = broker.address().to_string();
    run(&["topic", "create", "docs", "--bootstrap", &address]);
    run(&["produce", "docs", "--bootstrap", &address, "--raw", "--file", "Cargo.toml"]);
    run(&["consume", "docs", "--bootstrap", &address, "--group", "readers", "--from", "earliest"]);
    let cooks =
        ["work", "docs", "--bootstrap", &address, "--group", "cooks", "--from-beginning", "--", "sleep", "5"];
    let mut cooks =
        Command::new(env!("CARGO_BIN_EXE_highwater")).args(cooks).spawn().expect("the command starts");
    let page = loop {
        let (status, page) = broker.page("/metrics");
        assert_eq!(status, 200, "{page}");
        // While they work, there are figures of their group.
        if page.contains("highwater_share_group_in_flight_records{") {
            break page;
        }
        assert!(cooks.try_wait().expect("it is our child").is_none(), "they have ended");
        std::thread::sleep(std::time::Duration::from_millis(50));
    };
    cooks.kill().expect("it was running");
    cooks.wait().expect("it is our child");
    broker.stop_cleanly();
    page
}

/// Runs a command of the program in the crate's directory.
fn run(args: &[&str]) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_highwater"));
    let status = command.args(args).stdin(Stdio::null()).stdout(Stdio::null()).status();
    assert!(status.expect("the command starts").success(), "{args:?}");
}
