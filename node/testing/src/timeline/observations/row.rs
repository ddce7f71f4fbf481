//! The rows of a report. docs/test-results.md has a section for each [`RowKind`].

use crate::timeline::{Cause, Finding, UNNAMED_CLIENT};
use highwater_core::sorted::SortedMap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// Declares each kind once, so that `RowKind::ALL` cannot miss one.
macro_rules! row_kinds {
    ($($(#[$doc:meta])* $kind:ident => $label:literal,)*) => {
        /// What a row counts, ordered from the gravest kind to the mildest.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum RowKind {
            $($(#[$doc])* $kind,)*
        }

        impl RowKind {
            /// Every kind, gravest first.
            pub const ALL: [Self; 25] = [$(Self::$kind),*];

            /// The row's title, which is also its heading in the manual.
            pub const fn label(self) -> &'static str {
                match self {
                    $(Self::$kind => $label,)*
                }
            }
        }
    };
}

row_kinds! {
    /// Every write of a record failed.
    NeverStored => "never stored",
    /// A record exists only in aborted transactions.
    Aborted => "aborted and never committed",
    /// Two different records were acknowledged at one offset.
    OffsetReused => "offset reused",
    /// A group committed past a record that it never received.
    CommittedUndelivered => "committed but never delivered",
    /// A consumer jumped to the latest offset, past uncommitted records.
    Skipped => "skipped",
    /// A fault matches a known limit of the client's library.
    ClientLimit => "known client limit",
    /// A consumer without a group read other partitions of the topic, but not this one.
    UnreadPartition => "partition not read",
    /// A `read_uncommitted` consumer received an aborted record.
    AbortedRead => "aborted but delivered",
    /// Every write of a record failed, and its key was then stored in another topic.
    StoredElsewhere => "stored in another topic",
    /// A later record overtook one whose first write failed.
    StoredOutOfOrder => "stored out of order",
    /// The retry of a failed write succeeded only after the test had ended.
    StoredLate => "stored after the test",
    /// A client made no progress after a failed request.
    Stopped => "no progress after an error",
    /// The journal does not show whether a record was stored.
    Unconfirmed => "outcome unknown",
    /// A failed write has no recognisable retry, yet its topic has as many records as in passing runs.
    FailedWrite => "failed write",
    /// A topic received fewer records than in any passing run.
    FewerStored => "fewer records",
    /// A record repeats the key and value of another in its topic.
    StoredTwice => "stored twice",
    /// A consumer received the same offset again.
    DeliveredTwice => "delivered twice",
    /// A delay, hold or outage outlasted the test.
    FaultActive => "ended during a fault",
    /// A consumer of the topic had not received a record by the end.
    Undelivered => "not delivered",
    /// A consumer received a record after a newer one from another partition.
    DeliveredOutOfOrder => "delivered out of order",
    /// A group had not committed a delivered record by the end.
    Uncommitted => "left uncommitted",
    /// A topic received more records than in any passing run.
    MoreStored => "more records",
    /// A topic has another number of partitions than in passing runs.
    PartitionCount => "different partition count",
    /// A restarted service fetched records again that it had never tried to commit.
    Refetched => "fetched again after a restart",
    /// A failed write is followed by an equal record with another timestamp.
    AssumedRetry => "assumed retry",
}

impl RowKind {
    /// The section of the manual that explains the row.
    pub fn link(self) -> String {
        format!("docs/test-results.md#{}", self.label().replace(' ', "-"))
    }

    /// The value of `verdict.cause`. Kinds that no released value describes map to [`Cause::NoFinding`].
    pub const fn cause(self) -> Cause {
        match self {
            Self::NeverStored | Self::Aborted | Self::OffsetReused => Cause::Lost,
            Self::CommittedUndelivered | Self::Skipped | Self::UnreadPartition => Cause::Skipped,
            Self::ClientLimit => Cause::ClientLimit,
            Self::AbortedRead => Cause::AbortedRead,
            Self::StoredOutOfOrder | Self::DeliveredOutOfOrder => Cause::Reordered,
            Self::Stopped => Cause::Stopped,
            Self::StoredTwice | Self::DeliveredTwice => Cause::Doubled,
            _ => Cause::NoFinding,
        }
    }

    pub(super) fn is_loss(self) -> bool {
        self <= Self::Skipped
    }

    pub(super) fn is_possible_loss(self) -> bool {
        use RowKind::{FailedWrite, FewerStored, Unconfirmed, Undelivered, UnreadPartition};
        self.is_loss()
            || matches!(self, UnreadPartition | Unconfirmed | FailedWrite | FewerStored | Undelivered)
    }

    /// Whether the row counts pending work, which many passing tests leave behind too.
    pub(super) const fn is_backlog(self) -> bool {
        matches!(self, Self::Undelivered | Self::Uncommitted | Self::UnreadPartition | Self::FaultActive)
    }
}

/// The group or client that a row is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Actor {
    Group(String),
    Client(String),
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(id) => write!(f, "group {id}"),
            Self::Client(id) if id.is_empty() || id == UNNAMED_CLIENT => f.write_str(UNNAMED_CLIENT),
            Self::Client(id) => write!(f, "client {id}"),
        }
    }
}

/// All occurrences of one kind for one topic and actor.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Row {
    pub(super) kind: RowKind,
    pub(super) topic: Option<String>,
    pub(super) actor: Option<Actor>,
    pub(super) count: usize,
    /// The closest count among the passing runs, if the row was compared.
    pub(super) passing_count: Option<usize>,
    /// Whether the counts exclude duplicates.
    pub(super) is_distinct: bool,
    /// How many failed records have a key that their topic did not store afterwards.
    pub(super) keys_missing: usize,
    /// The topics that stored the records' keys after their writes had failed.
    pub(super) other_topics: BTreeSet<String>,
    pub(super) example: Example,
}

/// One occurrence, in full sentences.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Example {
    pub(super) text: String,
    /// The `client.id` of the first cited step.
    pub(super) client: Option<String>,
    /// The index of the cluster to which `steps` refer.
    pub(super) cluster: usize,
    pub(super) steps: Vec<usize>,
}

impl Example {
    pub(super) fn new(text: String, steps: &[usize]) -> Self {
        Self { text, steps: steps.to_vec(), ..Self::default() }
    }
}

/// Collects the rows of one test.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) rows: SortedMap<(RowKind, Option<String>, Option<Actor>), Row>,
    pub(super) has_ambiguous_deliveries: bool,
}

impl Tally {
    /// Counts one occurrence. Calls `example` only for the first occurrence of a row.
    pub(super) fn count(
        &mut self,
        kind: RowKind,
        topic: Option<&str>,
        actor: Option<&Actor>,
        example: impl FnOnce() -> Example,
    ) -> &mut Row {
        let entry = self.rows.entry((kind, topic.map(str::to_owned), actor.cloned()));
        let row =
            entry.or_insert_with(|| Row { actor: actor.cloned(), ..Row::new(kind, topic, 0, example()) });
        row.count += 1;
        row
    }
}

impl Row {
    pub(super) fn new(kind: RowKind, topic: Option<&str>, count: usize, example: Example) -> Self {
        let topic = topic.map(str::to_owned);
        Self {
            kind,
            topic,
            actor: None,
            count,
            passing_count: None,
            is_distinct: false,
            keys_missing: 0,
            other_topics: BTreeSet::new(),
            example,
        }
    }

    /// How far the count exceeds that of passing runs.
    pub(super) fn excess(&self) -> usize {
        self.count.saturating_sub(self.passing_count.unwrap_or(0))
    }

    pub(super) fn summary(&self) -> String {
        let (initial, rest) = self.kind.label().split_at(1);
        let plural = if self.count == 1 { "" } else { "s" };
        let unit = match self.kind {
            RowKind::FewerStored if self.is_distinct => format!("distinct record{plural} in total for"),
            RowKind::FewerStored | RowKind::MoreStored => format!("record{plural} in total for"),
            RowKind::PartitionCount => format!("partition{plural} in"),
            RowKind::StoredTwice if self.count > 1 => "extra copies in".to_owned(),
            _ => format!("record{plural} of"),
        };
        let records = self.topic.iter().map(|topic| format!("{} {unit} {topic}", self.count));
        let subject: Vec<_> = records.chain(self.actor.iter().map(Actor::to_string)).collect();
        let comparison = match self.passing_count {
            None | Some(0) => String::new(),
            Some(count) if self.kind == RowKind::PartitionCount => format!(" (passing runs: {count})"),
            Some(count) if count > self.count => format!(" (passing runs: at least {count})"),
            Some(count) => format!(" ({} above the maximum of passing runs)", self.count - count),
        };
        let keys = if self.kind.is_loss() && (1..self.count).contains(&self.keys_missing) {
            format!(" Of these, {} may have been retried with another value.", self.count - self.keys_missing)
        } else {
            String::new()
        };
        format!("{}{rest}: {}{comparison}.{keys}", initial.to_uppercase(), subject.join(", "))
    }

    pub(super) fn finding(&self) -> Finding {
        let mut steps = self.example.steps.clone();
        steps.sort_unstable();
        steps.dedup();
        let text = format!("{} {}", self.summary(), self.example.text).trim_end().to_owned();
        Finding { text, hint: format!("See {}", self.kind.link()), steps }
    }
}
