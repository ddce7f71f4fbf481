//! Generates the tables of `docs/metrics.md` from `/metrics` of a broker that has used every feature.

use super::categories::{Categories, find_category};
use super::markdown::{code, prose, table};
use crate::broker::harness::{Serve, TEST_TIMEOUT};
use crate::broker::schemas::register_one;
use crate::http::client::Http;
use crate::launcher::program;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

const CATEGORIES: Categories = &[
    (
        "Clients",
        "highwater_requests highwater_produce highwater_fetch highwater_connections highwater_accept \
         highwater_network highwater_replies highwater_topic highwater_offset",
    ),
    (
        "Partitions and disk",
        "highwater_partitions highwater_log_bytes highwater_log_damages highwater_lost highwater_scrub highwater_disk highwater_journal",
    ),
    ("Object store", "highwater_store"),
    ("Mirrors", "highwater_mirror"),
    ("Replication", "highwater_leader_ highwater_under highwater_replication highwater_follow highwater_isr"),
    (
        "Cluster",
        "highwater_active highwater_brokers highwater_leaderless highwater_unclean highwater_reassigned \
         highwater_preferred highwater_quorum highwater_metadata",
    ),
    (
        "Security",
        "highwater_tls highwater_logins highwater_access highwater_certificate highwater_credential",
    ),
    (
        "Health",
        "highwater_critical highwater_node_findings highwater_healing highwater_committed_truncations",
    ),
    ("Consumer groups", "highwater_group"),
    ("Transactions", "highwater_open_transactions highwater_oldest_open"),
    ("Share groups", "highwater_share highwater_dead"),
    ("Schema registry", "highwater_schema"),
    ("Records over HTTP", "highwater_http"),
    ("Connections between nodes", "highwater_peer"),
    ("Process", "process_ highwater_build highwater_log_lines highwater_metrics"),
];

/// Labels with too many values to list in a table.
const UNBOUNDED_LABELS: [&str; 8] =
    ["api", "cluster", "group", "mirror", "route", "status", "topic", "version"];

/// A histogram has one series for each of these name suffixes.
const HISTOGRAM_SUFFIXES: [&str; 3] = ["_bucket", "_count", "_sum"];

/// The label of a histogram's buckets.
const BUCKET_LABEL: &str = "le";

/// Every metric that a node can export.
pub(super) static METRICS: LazyLock<Vec<Metric>> = LazyLock::new(|| parse(&scrape()));

pub(crate) fn section() -> String {
    let metrics = &*METRICS;
    assert_complete(metrics);
    let mut section = String::new();
    for (title, _) in CATEGORIES {
        let in_category = metrics.iter().filter(|metric| metric.category() == *title).map(Metric::row);
        let rows = table(["Metric", "Type", "Labels", "Meaning"], in_category);
        write!(section, "\n### {title}\n{rows}").expect("writing to a String cannot fail");
    }
    section
}

/// Asserts that `metrics` includes every name in the source code. A broker exports some metrics only conditionally.
fn assert_complete(metrics: &[Metric]) {
    let dir = super::root().join("node/admin/src/metrics");
    let modules = std::fs::read_dir(&dir).expect("the sources can be listed");
    let files = modules.map(|entry| entry.expect("the sources can be listed").path());
    let read = |file| std::fs::read_to_string(file).expect("the source can be read");
    let source: String = files.chain([dir.with_extension("rs")]).map(read).collect();
    let is_in_name = |c: char| c.is_ascii_lowercase() || c == '_';
    let is_name = |text: &&str| text.starts_with("highwater_") && text.chars().all(is_in_name);
    let names: Vec<_> = source.split('"').filter(is_name).collect();
    assert!(!names.is_empty(), "the metrics have moved to another file");
    // The exported name of a counter has the suffix `_total`.
    let is_exported = |name: &str| metrics.iter().any(|metric| metric.name.starts_with(name));
    let missing: Vec<_> = names.into_iter().filter(|name| !is_exported(name)).collect();
    assert!(
        missing.is_empty(),
        "let the broker in `scrape` meet the conditions of these metrics: {missing:?}"
    );
}

/// A metric family, parsed from `/metrics`.
#[derive(Debug, Default)]
pub(super) struct Metric {
    /// The name in queries. For some types it is longer than the name in the `# TYPE` line.
    name: String,
    kind: String,
    help: String,
    /// The name of each label, with its observed values.
    labels: Vec<(String, BTreeSet<String>)>,
}

impl Metric {
    /// Whether this metric has a series called `name`.
    pub(super) fn has_series(&self, name: &str) -> bool {
        match name.strip_prefix(&self.name) {
            Some(suffix) if self.is_histogram() => HISTOGRAM_SUFFIXES.contains(&suffix),
            Some(suffix) => suffix.is_empty(),
            None => false,
        }
    }

    /// Whether the series of that name has this label.
    pub(super) fn has_label(&self, series: &str, label: &str) -> bool {
        let is_bucket = self.is_histogram() && series.ends_with("_bucket");
        (is_bucket && label == BUCKET_LABEL) || self.labels.iter().any(|(name, _)| name == label)
    }

    /// Returns all possible values of `label`, or `None` if they cannot be enumerated.
    pub(super) fn values(&self, label: &str) -> Option<&BTreeSet<String>> {
        if UNBOUNDED_LABELS.contains(&label) {
            return None;
        }
        self.labels.iter().find(|(name, _)| name == label).map(|(_, values)| values)
    }

    fn is_histogram(&self) -> bool {
        self.kind == "histogram"
    }

    fn category(&self) -> &'static str {
        find_category(CATEGORIES, &self.name)
            .unwrap_or_else(|| panic!("{} belongs under no heading", self.name))
    }

    fn row(&self) -> [String; 4] {
        assert!(!self.name.is_empty(), "a metric has no sample: {self:?}");
        let label =
            |(name, values): &(String, BTreeSet<String>)| match UNBOUNDED_LABELS.contains(&name.as_str()) {
                true => code(name),
                false => {
                    let values: Vec<_> = values.iter().map(|value| code(value)).collect();
                    format!("{}: {}", code(name), values.join(", "))
                }
            };
        let labels: Vec<_> = self.labels.iter().map(label).collect();
        [code(&self.name), self.kind.clone(), labels.join("; "), prose(&self.help) + "."]
    }

    /// Adds a sample line, such as `name{label="value"} 1`.
    fn add(&mut self, sample: &str) {
        let (series, _) = sample.rsplit_once(' ').expect("a value follows the name");
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        if self.is_histogram() {
            let name = HISTOGRAM_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix));
            self.name = name.expect("a histogram's series has a suffix").to_owned();
        } else {
            name.clone_into(&mut self.name);
        }
        // No label value in this scrape contains a comma or a quote.
        for (label, value) in labels.trim_end_matches('}').split(',').filter_map(|pair| pair.split_once('='))
        {
            if label == BUCKET_LABEL {
                continue;
            }
            let value = value.trim_matches('"').to_owned();
            match self.labels.iter_mut().find(|(name, _)| name == label) {
                Some((_, values)) => drop(values.insert(value)),
                None => self.labels.push((label.to_owned(), BTreeSet::from([value]))),
            }
        }
    }
}

/// Parses the OpenMetrics text format.
fn parse(page: &str) -> Vec<Metric> {
    let mut metrics: Vec<Metric> = Vec::new();
    for line in page.lines().filter(|line| *line != "# EOF") {
        let declared =
            |prefix: &str| line.strip_prefix(prefix)?.split_once(' ').map(|(_, rest)| rest.to_owned());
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

/// Scrapes a broker that has a topic, groups, a schema, a certificate, an object store, a mirror and a completed scrub.
/// Without these, some metrics would have no labels, and others would be absent.
fn scrape() -> String {
    let dir = tempfile::tempdir().expect("a directory can be made");
    let dir = dir.path();
    run_ok(&mut command(dir, "secure init ."));
    let settings = dir.join("node-1.properties").display().to_string();
    let broker = Serve::at(&dir.join("data"))
        .args([&settings, "--admin", "127.0.0.1:0", "--schemas", "127.0.0.1:0", "--http", "127.0.0.1:0"])
        .set("highwater.admin.tls=false")
        .set("highwater.http.tls=false")
        .set("group.initial.rebalance.delay.ms=0")
        .set("highwater.scrub.initial.delay.ms=0")
        .set(&format!("highwater.tiering.url=file://{}", dir.join("store").display()))
        .set("highwater.tiering.backup=true")
        .start();
    let client = |args: &str| {
        let mut client = command(dir, args);
        client.env("HIGHWATER_BOOTSTRAP", broker.address().to_string());
        client.env("HIGHWATER_COMMAND_CONFIG", "admin.properties");
        client
    };
    register_one(
        &broker,
        &std::fs::read_to_string(dir.join("admin.properties")).expect("the settings file exists"),
    );
    assert_eq!(Http::at(broker.ready_value("http").expect("the port is open")).get("/topics").status, 401);
    run_ok(&mut client("topic create docs"));
    run_ok(&mut client("produce docs --raw --file ca.pem"));
    run_ok(&mut client("consume docs --group readers --from earliest"));
    let source = Serve::ephemeral().start();
    source.command("topic create copied");
    run_ok(&mut client(&format!("mirror create old --from {} --interval 100ms --wait", source.address())));
    let mut workers =
        client("work docs --group cooks --from-beginning -- sleep 5").spawn().expect("the command starts");
    let deadline = Instant::now() + TEST_TIMEOUT;
    let page = loop {
        let (status, page) = broker.admin_get("/metrics");
        assert_eq!(status, 200, "{page}");
        // The share group has metrics only while its workers run.
        let are_working = page.contains("highwater_share_group_in_flight_records{");
        let is_backed_up =
            page.contains("highwater_store_bytes{") && page.contains("highwater_store_backup_last");
        let is_mirrored = page.contains("highwater_mirror_lag_seconds{")
            && page.contains("highwater_mirror_last_sync_timestamp_seconds{");
        if are_working && is_backed_up && is_mirrored && page.contains("highwater_scrub_last_pass") {
            break page;
        }
        assert!(
            workers.try_wait().expect("the child process can be awaited").is_none(),
            "the workers exited early"
        );
        assert!(Instant::now() < deadline, "some metrics do not appear:\n{page}");
        std::thread::sleep(Duration::from_millis(50));
    };
    workers.kill().expect("it was running");
    workers.wait().expect("the child process can be awaited");
    broker.stop_cleanly();
    page
}

/// Builds a `highwater` command that runs in `dir`.
fn command(dir: &Path, args: &str) -> Command {
    let mut command = program();
    command.args(args.split(' ')).current_dir(dir).stdin(Stdio::null()).stdout(Stdio::null());
    command
}

fn run_ok(command: &mut Command) {
    assert!(command.status().expect("the command starts").success(), "{command:?}");
}
