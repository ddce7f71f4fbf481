//! What happened in a test cluster: its steps, each record's way, and what follows from them.

mod clients;
mod data;
mod details;
mod diagnosis;
mod fact;
mod findings;
mod html;
mod journal;
mod mishap;
mod schemas;
mod spans;
#[cfg(test)]
mod story;
mod ways;

#[doc(hidden)]
pub use details::{Details, Heading};
#[doc(hidden)]
pub use diagnosis::{Cause, Diagnosis};
pub(crate) use fact::{Excerpt, Fact, Identity, Place, Stored, Write};
pub(crate) use journal::{Journal, RECORDS_MAX, Rejoin};
pub(crate) use mishap::{Failure, Mishap};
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
    /// The test that has failed with this cluster.
    pub failed_test: Option<String>,
    /// The faults of the seed or the options that happened.
    pub troubles: Vec<Trouble>,
    /// What the steps prove. Those of failed tests come first, and among them the gravest.
    pub findings: Vec<Finding>,
    /// Without heartbeats and fetches that brought nothing new.
    pub steps: Vec<Step>,
    /// Each record that a client is known to have stored.
    pub records: Vec<Way>,
    /// How many steps are missing because the timeline was full.
    pub steps_left_out: u64,
}

/// Something that went wrong for a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// What the broker has seen.
    pub text: String,
    /// The mistake that usually causes it. The broker cannot see the code, so this is a guess.
    pub hint: String,
    /// The steps that show it.
    pub steps: Vec<usize>,
}

/// Who takes a step.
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
    /// From 1.
    pub number: usize,
    /// Since the cluster's start.
    pub ms: u64,
    /// Who takes it.
    pub lane: Lane,
    /// The kind of request, if it is one.
    pub request: Option<Request>,
    /// The node that was asked.
    pub node: Option<i32>,
    /// What the lane does.
    pub text: String,
    /// What went wrong with the request.
    pub mishap: Option<String>,
    /// How often it came in a row. Only steps that went wrong are counted so.
    pub times: u64,
}

/// A record's way from its producer to the groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Way {
    /// Such as `orders-1@812`.
    pub name: String,
    /// The beginning of its key.
    pub key: Option<String>,
    /// The beginning of its value.
    pub value: Option<String>,
    /// Who stored it.
    pub written: Visit,
    /// Whether it belongs to a transaction that was not committed.
    pub is_uncommitted: bool,
    /// Who fetched it. Clients fetch ahead, so a service may not have seen it.
    pub delivered: Vec<Visit>,
    /// Who committed an offset behind it, or accepted it.
    pub committed: Vec<Visit>,
}

/// A client's step on a record's way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Visit {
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

    /// One page with these timelines. It is one file, and makes no request.
    pub fn html(title: &str, timelines: &[Self]) -> String {
        let troubles = timelines.iter().flat_map(|timeline| &timeline.troubles).map(Trouble::to_string);
        let heading =
            Heading { command: title.to_owned(), troubles: troubles.collect(), ..Heading::default() };
        let details = Details::default();
        page(&heading, &timelines.iter().map(|timeline| (timeline, &details)).collect::<Vec<_>>())
    }

    /// Writes the page, and makes its directory.
    pub fn save(&self, path: impl AsRef<Path>) -> Result<(), Error> {
        write_page(path.as_ref(), &Self::html("Timeline", std::slice::from_ref(self)))
    }

    /// Saves the page under the name of a failed test, and returns what to print.
    ///
    /// `troubles` has a sentence for each fault that happened. If it is empty, the timeline's own faults are told.
    pub(crate) fn report(mut self, test: &str, details: &Details, troubles: &[String]) -> String {
        let safe = |char: char| if char.is_ascii_alphanumeric() || char == '_' { char } else { '-' };
        let name: String =
            test.chars().skip(test.chars().count().saturating_sub(FILE_NAME_CHARS_MAX)).map(safe).collect();
        let path = Path::new(Self::DIRECTORY).join(name + ".html");
        let path = std::path::absolute(&path).unwrap_or(path);
        self.failed_test = Some(test.to_owned());
        let troubles = match troubles {
            [] => self.troubles.iter().map(Trouble::to_string).collect(),
            told => told.to_vec(),
        };
        let heading = Heading { failed_tests: vec![test.to_owned()], troubles, ..Heading::default() };
        let saved = match write_page(&path, &page(&heading, &[(&self, details)])) {
            Ok(()) => path.display().to_string(),
            Err(error) => error.0,
        };
        let troubles = heading.troubles.iter().map(|trouble| format!("{trouble}\n"));
        let findings = self.findings.iter().filter(|it| details.explains(it, &heading.failed_tests));
        let told: String = troubles.chain(findings.map(|it| format!("{} {}\n", it.text, it.hint))).collect();
        format!("{told}Timeline: {saved}")
    }
}

/// One page for the clusters of a run.
#[doc(hidden)]
pub fn page(heading: &Heading, clusters: &[(&Timeline, &Details)]) -> String {
    html::Page { heading, clusters }.to_string()
}

fn write_page(path: &Path, page: &str) -> Result<(), Error> {
    let made = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    made.and_then(|()| std::fs::write(path, page))
        .map_err(|error| Error(format!("{} cannot be written: {error}", path.display())))
}

impl fmt::Display for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Test => f.write_str("the test"),
            Self::Client(id) if id.is_empty() => f.write_str("a client without an id"),
            Self::Client(id) => f.write_str(id),
            Self::Group(id) => write!(f, "group {id}"),
            Self::Node(id) => write!(f, "node {id}"),
        }
    }
}

/// Text of a client as one bounded line that means nothing to a terminal.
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
