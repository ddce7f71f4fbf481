//! The metrics on `docs/metrics.md`: what a broker that has done a little of everything shows at `/metrics`.

use super::markdown::{code, prose, table};
use super::subjects::{Subjects, subject};
use crate::broker::harness::{PATIENCE, Serve};
use crate::broker::schemas::register_one;
use crate::http::client::Http;
use crate::launcher::program;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

const SUBJECTS: Subjects = &[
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
    ("Health", "highwater_critical highwater_node_findings highwater_healing"),
    ("Consumer groups", "highwater_group"),
    ("Transactions", "highwater_open_transactions highwater_oldest_open"),
    ("Share groups", "highwater_share highwater_dead"),
    ("Schema registry", "highwater_schema"),
    ("Records over HTTP", "highwater_http"),
    ("Connections between nodes", "highwater_peer"),
    ("Process", "process_ highwater_build highwater_log_lines highwater_metrics"),
];

/// Labels with more values than a table has room for.
const OPEN_LABELS: [&str; 8] = ["api", "cluster", "group", "mirror", "route", "status", "topic", "version"];

/// A histogram has a series with each of these behind its name.
const HISTOGRAM_SUFFIXES: [&str; 3] = ["_bucket", "_count", "_sum"];

/// The label of a histogram's buckets.
const BUCKET_LABEL: &str = "le";

/// Every metric that a node can show.
pub(super) static METRICS: LazyLock<Vec<Metric>> = LazyLock::new(|| read(&page()));

pub(crate) fn part() -> String {
    let metrics = &*METRICS;
    assert_complete(metrics);
    let mut part = String::new();
    for (title, _) in SUBJECTS {
        let of_subject = metrics.iter().filter(|metric| metric.subject() == *title).map(Metric::row);
        let rows = table(["Metric", "Type", "Labels", "Meaning"], of_subject);
        write!(part, "\n### {title}\n{rows}").expect("text takes everything");
    }
    part
}

/// A broker does not show a metric whose condition it does not meet, so this compares with the names in the source.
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
    // A counter is shown with `_total` behind its name.
    let is_shown = |name: &str| metrics.iter().any(|metric| metric.name.starts_with(name));
    let missing: Vec<_> = names.into_iter().filter(|name| !is_shown(name)).collect();
    assert!(missing.is_empty(), "let the broker in `page` meet the conditions of these metrics: {missing:?}");
}

/// One metric as the page shows it.
#[derive(Debug, Default)]
pub(super) struct Metric {
    /// As queries write it, which for some types is longer than what the page declares.
    name: String,
    kind: String,
    help: String,
    /// Each with its values.
    labels: Vec<(String, BTreeSet<String>)>,
}

impl Metric {
    /// Whether a query finds this metric under that name.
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

    /// All values that a label can have; `None` if there is no such list.
    pub(super) fn values(&self, label: &str) -> Option<&BTreeSet<String>> {
        if OPEN_LABELS.contains(&label) {
            return None;
        }
        self.labels.iter().find(|(name, _)| name == label).map(|(_, values)| values)
    }

    fn is_histogram(&self) -> bool {
        self.kind == "histogram"
    }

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
        if self.is_histogram() {
            let name = HISTOGRAM_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix));
            self.name = name.expect("a histogram's series has a suffix").to_owned();
        } else {
            name.clone_into(&mut self.name);
        }
        // No value here has a comma or a quote in it.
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

/// What a broker shows that has a topic, groups, a schema, a certificate, an object store, a mirror and a finished check of its segments. Without these, some
/// metrics would have no labels, and others would be absent.
fn page() -> String {
    let dir = tempfile::tempdir().expect("a directory can be made");
    let dir = dir.path();
    succeed(&mut command(dir, "secure init ."));
    let settings = dir.join("node-1.properties").display().to_string();
    let broker = Serve::at(&dir.join("data"))
        .args([&settings, "--admin", "127.0.0.1:0", "--schemas", "127.0.0.1:0", "--http", "127.0.0.1:0"])
        .set("highwater.http.tls=false")
        .set("group.initial.rebalance.delay.ms=0")
        .set("highwater.scrub.initial.delay.ms=0")
        .set(&format!("highwater.tiering.url=file://{}", dir.join("store").display()))
        .set("highwater.tiering.backup=true")
        .start();
    let client = |words: &str| {
        let mut client = command(dir, words);
        client.env("HIGHWATER_BOOTSTRAP", broker.address().to_string());
        client.env("HIGHWATER_COMMAND_CONFIG", "admin.properties");
        client
    };
    register_one(
        &broker,
        &std::fs::read_to_string(dir.join("admin.properties")).expect("the settings are there"),
    );
    assert_eq!(Http::at(broker.told("http").expect("the port is open")).get("/topics").status, 401);
    succeed(&mut client("topic create docs"));
    succeed(&mut client("produce docs --raw --file ca.pem"));
    succeed(&mut client("consume docs --group readers --from earliest"));
    let source = Serve::ephemeral().start();
    source.command("topic create copied");
    succeed(&mut client(&format!("mirror create old --from {} --interval 100ms --wait", source.address())));
    let mut cooks =
        client("work docs --group cooks --from-beginning -- sleep 5").spawn().expect("the command starts");
    let deadline = Instant::now() + PATIENCE;
    let page = loop {
        let (status, page) = broker.page("/metrics");
        assert_eq!(status, 200, "{page}");
        // While they work, there are figures of their group.
        let are_working = page.contains("highwater_share_group_in_flight_records{");
        let is_saved =
            page.contains("highwater_store_bytes{") && page.contains("highwater_store_backup_last");
        let is_copied = page.contains("highwater_mirror_lag_seconds{")
            && page.contains("highwater_mirror_last_sync_timestamp_seconds{");
        if are_working && is_saved && is_copied && page.contains("highwater_scrub_last_pass") {
            break page;
        }
        assert!(cooks.try_wait().expect("it is our child").is_none(), "they have ended");
        assert!(Instant::now() < deadline, "some metrics do not appear:\n{page}");
        std::thread::sleep(Duration::from_millis(50));
    };
    cooks.kill().expect("it was running");
    cooks.wait().expect("it is our child");
    broker.stop_cleanly();
    page
}

/// A command of the program that runs in this directory.
fn command(dir: &Path, words: &str) -> Command {
    let mut command = program();
    command.args(words.split(' ')).current_dir(dir).stdin(Stdio::null()).stdout(Stdio::null());
    command
}

fn succeed(command: &mut Command) {
    assert!(command.status().expect("the command starts").success(), "{command:?}");
}
