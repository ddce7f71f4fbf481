//! The `verdict` object of the JSON report. Its fields and values are released, so unused ones remain.

use serde::{Deserialize, Serialize};

/// The category of a failed test's gravest row. See [`RowKind::cause`](super::RowKind::cause).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// A record was sent, but never stored or committed.
    Lost,
    /// A consumer skipped records.
    Skipped,
    /// A record was stored or delivered twice.
    Doubled,
    /// Records were stored or delivered out of order.
    Reordered,
    /// A consumer received records of an aborted transaction.
    AbortedRead,
    /// A client made no progress after an error.
    Stopped,
    /// The client library does not survive the fault with its default settings.
    ClientLimit,
    /// No longer reported: brokers cannot know why a test ended.
    GaveUp,
    /// There is no row in any of the other categories.
    #[default]
    #[serde(other)]
    NoFinding,
}

/// The gravest row of a failed run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Diagnosis {
    /// The row's category.
    pub cause: Cause,
    /// The `client.id` in the row's example, with `*` for parts that look random.
    pub client: Option<String>,
    /// The main step of the row's example.
    pub step: Option<usize>,
    /// Always `None`.
    pub waited_ms: Option<u64>,
    /// Always empty.
    pub spare: Vec<String>,
}
