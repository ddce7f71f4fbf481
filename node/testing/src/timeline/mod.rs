//! The history of a test cluster: its steps, its records, and the observations derived from them.

mod activity;
mod clients;
mod details;
mod diagnosis;
mod disruption;
mod fact;
mod html;
mod journal;
mod observations;
mod page_data;
mod schemas;
mod spans;
mod traces;

pub(crate) use details::TestOutcome;
#[doc(hidden)]
pub use details::{Details, FailureSummary, Heading};
#[doc(hidden)]
pub use diagnosis::{Cause, Diagnosis};
pub(crate) use disruption::{Disruption, Failure};
pub(crate) use fact::{Excerpt, Fact, Identity, PartitionName, Stored, Write};
pub(crate) use journal::{Journal, RECORDS_MAX, Rejoin};
#[doc(hidden)]
pub use observations::{Observations, RowKind};
pub(crate) use schemas::Schemas;

use crate::{Error, Request, Trouble};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;

const TEXT_CHARS_MAX: usize = 600;
const FILE_NAME_CHARS_MAX: usize = 150;

/// What happened in a test cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    /// The test that failed with this cluster.
    pub failed_test: Option<String>,
    /// The faults of the seed or the options that fired.
    pub troubles: Vec<Trouble>,
    /// Anomalies in the steps, not compared with other runs. Failed tests come first, each with its gravest finding first.
    pub findings: Vec<Finding>,
    /// Excludes successful heartbeats and empty fetches.
    pub steps: Vec<Step>,
    /// Each record that a client is known to have stored.
    pub records: Vec<RecordHistory>,
    /// How many steps are missing because the timeline was full.
    pub steps_left_out: u64,
}

/// An anomaly that the brokers observed, such as a record that was stored twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The observation, with one example.
    pub text: String,
    /// A reference to the section of the manual that gives advice.
    pub hint: String,
    /// The numbers of the example's steps.
    pub steps: Vec<usize>,
}

/// The actor of a step, drawn as one lane of the sequence diagram.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", tag = "kind", content = "name")]
pub enum Lane {
    /// The test's own commands.
    Test,
    /// All clients with this `client.id`.
    Client(String),
    /// A group.
    Group(String),
    /// A node.
    Node(i32),
}

/// A request, an election or a rebalance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// Starts at 1.
    pub number: usize,
    /// Milliseconds since the cluster started.
    pub ms: u64,
    /// The actor.
    pub lane: Lane,
    /// The kind of request, if it is one.
    pub request: Option<Request>,
    /// The node that received the request.
    pub node: Option<i32>,
    /// The action, such as `fetches orders-0@3`.
    pub text: String,
    /// The fault or error that disrupted the request.
    pub mishap: Option<String>,
    /// The number of consecutive repetitions. Only disrupted requests are merged.
    pub times: u64,
}

/// A record's write, deliveries and commits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordHistory {
    /// Such as `orders-1@812`.
    pub name: String,
    /// The first bytes of the key.
    pub key: Option<String>,
    /// The first bytes of the value.
    pub value: Option<String>,
    /// The write that stored the record.
    pub written: RecordEvent,
    /// Whether it belongs to a transaction that was not committed.
    pub is_uncommitted: bool,
    /// The fetches that returned the record. Clients prefetch, so the application may not have seen it.
    pub delivered: Vec<RecordEvent>,
    /// The offset commits that cover the record, and its acceptances in share groups.
    pub committed: Vec<RecordEvent>,
}

/// A write, delivery or commit in a [`RecordHistory`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordEvent {
    /// The step's number.
    pub step: usize,
    /// The `client.id`.
    pub client: String,
    /// Unknown if several groups read the partition with this `client.id`.
    pub group: Option<String>,
}

impl Timeline {
    /// Where failed tests leave their timelines, below the current directory.
    pub const DIRECTORY: &str = "highwater-test";

    /// Renders these timelines as one self-contained HTML page.
    pub fn html(title: &str, timelines: &[Self]) -> String {
        let faults = timelines.iter().flat_map(|timeline| &timeline.troubles).map(Trouble::to_string);
        let heading = Heading { command: title.to_owned(), faults: faults.collect(), ..Heading::default() };
        let details = Details::default();
        page(&heading, &timelines.iter().map(|timeline| (timeline, &details)).collect::<Vec<_>>())
    }

    /// Writes the HTML page, creating its directory if necessary.
    pub fn save(&self, path: impl AsRef<Path>) -> Result<(), Error> {
        write_page(path.as_ref(), &Self::html("Timeline", std::slice::from_ref(self)))
    }

    /// Saves the page under the name of a failed test, and returns what to print.
    ///
    /// `faults` describes each fault that fired. If it is empty, the timeline's own faults are listed.
    pub(crate) fn report(
        mut self,
        test: &str,
        error: Option<&str>,
        details: &Details,
        faults: &[String],
    ) -> String {
        let safe = |char: char| if char.is_ascii_alphanumeric() || char == '_' { char } else { '-' };
        let name: String =
            test.chars().skip(test.chars().count().saturating_sub(FILE_NAME_CHARS_MAX)).map(safe).collect();
        let path = Path::new(Self::DIRECTORY).join(name + ".html");
        let path = std::path::absolute(&path).unwrap_or(path);
        self.failed_test = Some(test.to_owned());
        let faults = match faults {
            [] => self.troubles.iter().map(Trouble::to_string).collect(),
            given => given.to_vec(),
        };
        let observations = Observations::of([details], Some(test));
        let failure = FailureSummary {
            test: Some(test.to_owned()),
            error: error.map(str::to_owned),
            experiment: None,
            observations: Some(observations.clone()),
        };
        let heading = Heading {
            failed_tests: vec![test.to_owned()],
            faults,
            failures: vec![failure],
            ..Heading::default()
        };
        let saved = match write_page(&path, &page(&heading, &[(&self, details)])) {
            Ok(()) => path.display().to_string(),
            Err(error) => error.0,
        };
        let faults = details.faults_during(test).unwrap_or(heading.faults);
        let faults: String = faults.into_iter().map(|fault| fault + "\n").collect();
        format!("{faults}{observations}Timeline: {saved}")
    }
}

/// Renders one HTML page for all clusters of a run.
#[doc(hidden)]
pub fn page(heading: &Heading, clusters: &[(&Timeline, &Details)]) -> String {
    html::HtmlPage { heading, clusters }.to_string()
}

fn write_page(path: &Path, page: &str) -> Result<(), Error> {
    let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    created
        .and_then(|()| std::fs::write(path, page))
        .map_err(|error| Error(format!("{} cannot be written: {error}", path.display())))
}

/// Stands in for an empty `client.id`.
const UNNAMED_CLIENT: &str = "a client without an id";

impl fmt::Display for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Test => f.write_str("the test"),
            Self::Client(id) if id.is_empty() => f.write_str(UNNAMED_CLIENT),
            Self::Client(id) => f.write_str(id),
            Self::Group(id) => write!(f, "group {id}"),
            Self::Node(id) => write!(f, "node {id}"),
        }
    }
}

/// Truncates client-supplied text and escapes its control characters, so that it is safe to print.
pub(crate) fn printable(text: &str) -> String {
    let (mut chars, mut line) = (text.chars(), String::new());
    for char in chars.by_ref().take(TEXT_CHARS_MAX) {
        if char.is_control() {
            line.extend(char.escape_default());
        } else {
            line.push(char);
        }
    }
    line.extend(chars.next().map(|_| '…'));
    line
}
