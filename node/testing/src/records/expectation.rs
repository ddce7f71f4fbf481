//! The records that a test expects, and their comparison with the stored ones.

use super::json::ExpectationFields;
use super::{StoredRecord, to_bytes};
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use serde::Deserialize;
use std::time::Duration;

/// Long enough for a client to recover from several faults.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// The records that a test expects in a topic, in any order.
///
/// Only committed records count, and only those stored since the current test
/// [began](crate::World::begin_test). Outside a test, the whole topic counts.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "ExpectationFields")]
#[must_use]
pub struct Expectation {
    pub(super) topic: String,
    pub(super) condition: Condition,
    pub(super) timeout: Duration,
    /// The calling test, which matters if several are running.
    pub(crate) test: Option<String>,
    pub(super) includes_earlier_records: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Condition {
    Count(usize),
    /// Each of these keys or values occurs at least as often as it is listed.
    Contains(RecordPart, Vec<Option<Bytes>>),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum RecordPart {
    Key,
    Value,
}

/// The result of checking records against a [`Condition`].
#[derive(Default)]
pub(super) struct Comparison<'a> {
    pub(super) is_complete: bool,
    pub(super) missing: Vec<&'a Option<Bytes>>,
    /// The records whose key or value is not listed. A duplicate of a listed one is not unexpected.
    pub(super) unexpected: Vec<&'a StoredRecord>,
}

impl Expectation {
    /// Expects at least `count` records. Duplicates count too, so prefer keys or values when faults are injected.
    pub fn count(topic: &str, count: usize) -> Self {
        Self::new(topic, Condition::Count(count))
    }

    /// Expects a record for each key. A key that is listed twice must occur twice.
    pub fn keys(topic: &str, keys: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        Self::new(
            topic,
            Condition::Contains(RecordPart::Key, keys.into_iter().map(to_bytes).map(Some).collect()),
        )
    }

    /// Expects a record for each value. A value that is listed twice must occur twice.
    pub fn values(topic: &str, values: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        Self::new(
            topic,
            Condition::Contains(RecordPart::Value, values.into_iter().map(to_bytes).map(Some).collect()),
        )
    }

    /// Sets how long to wait: 30 seconds by default, and at most an hour.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Also counts the records that were stored before the test began.
    pub const fn from_beginning(mut self) -> Self {
        self.includes_earlier_records = true;
        self
    }

    pub(super) fn new(topic: &str, condition: Condition) -> Self {
        Self {
            topic: topic.to_owned(),
            condition,
            timeout: DEFAULT_TIMEOUT,
            test: None,
            includes_earlier_records: false,
        }
    }
}

impl RecordPart {
    pub(super) const fn plural(self) -> &'static str {
        match self {
            Self::Key => "keys",
            Self::Value => "values",
        }
    }

    const fn of(self, record: &StoredRecord) -> &Option<Bytes> {
        match self {
            Self::Key => &record.key,
            Self::Value => &record.value,
        }
    }
}

impl Condition {
    pub(super) fn compare<'a>(&'a self, records: &'a [StoredRecord]) -> Comparison<'a> {
        let (part, expected) = match self {
            Self::Count(count) => {
                return Comparison { is_complete: records.len() >= *count, ..Comparison::default() };
            }
            Self::Contains(part, expected) => (part, expected),
        };
        let mut occurrences: SortedMap<_, usize> = expected.iter().map(|item| (item, 0)).collect();
        let mut unexpected = Vec::new();
        for record in records {
            match occurrences.get_mut(&part.of(record)) {
                Some(count) => *count += 1,
                None => unexpected.push(record),
            }
        }
        let mut missing = Vec::new();
        for item in expected {
            match occurrences.get_mut(&item) {
                Some(count) if *count > 0 => *count -= 1,
                _ => missing.push(item),
            }
        }
        Comparison { is_complete: missing.is_empty(), missing, unexpected }
    }
}
