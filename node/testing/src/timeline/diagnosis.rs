//! The likely cause of a failed run, in few enough kinds that a sweep can group its seeds by them.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Those that point to a mistake in the service come first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// A record, or the work for it, is lost.
    Lost,
    /// A consumer never reads some records.
    Skipped,
    /// A record is stored or handled twice.
    Doubled,
    /// Records are stored or delivered out of order.
    Reordered,
    /// A consumer reads records of an aborted transaction.
    AbortedRead,
    /// A client does not go on after a fault, although it has the time.
    Stopped,
    /// The client library does not survive the fault with its default settings.
    ClientLimit,
    /// The test ends before a client could recover.
    GaveUp,
    /// The brokers have seen nothing wrong.
    #[default]
    #[serde(other)]
    NoFinding,
}

/// What a verdict says about a failed run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Diagnosis {
    /// Its kind.
    pub cause: Cause,
    /// The `client.id` that it is about, with `*` for parts that look random.
    pub client: Option<String>,
    /// The step that shows it.
    pub step: Option<usize>,
    /// For [`Cause::GaveUp`], the time from the fault to the end of the test.
    pub waited_ms: Option<u64>,
    /// If the faults seem to have hit only the test's own clients, the selectors that spare them.
    pub spare: Vec<String>,
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let who = self.client.as_deref().unwrap_or("a client");
        match self.cause {
            Cause::Lost => write!(f, "records lost by {who}"),
            Cause::Skipped => write!(f, "records skipped by {who}"),
            Cause::Doubled => write!(f, "records stored or handled twice by {who}"),
            Cause::Reordered => write!(f, "records out of order at {who}"),
            Cause::AbortedRead => write!(f, "aborted records read by {who}"),
            Cause::Stopped => write!(f, "{who} stopped after a fault"),
            Cause::ClientLimit => write!(f, "a known limit of the client library of {who}"),
            Cause::GaveUp => {
                let wait =
                    self.waited_ms.map_or("soon".to_owned(), |ms| format!("{:.1} s", ms as f64 / 1000.0));
                write!(f, "the test gave up {wait} after a fault, before {who} could recover")
            }
            Cause::NoFinding => f.write_str("no finding"),
        }
    }
}
