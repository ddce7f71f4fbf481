//! Waits for expected records, and explains a failure.

use super::StoredRecord;
use super::expectation::{Condition, Expectation};
use super::reader::{ReadError, ReadProgress, TopicReader};
use crate::timeline::{Lane, printable};
use crate::{Error, World};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// The limit on one pass over the topic. Even an expectation with a timeout of zero gets one pass.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const LISTED_ITEMS_MAX: usize = 10;

/// How to treat a record that the expectation does not list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnlistedRecords {
    Allow,
    Reject,
}

impl World {
    /// Waits until the topic has the expected records, and possibly others. Returns all that count for the
    /// [`Expectation`], ordered by partition and offset. Faults do not affect the reads.
    pub async fn wait_for(&self, expectation: Expectation) -> Result<Vec<StoredRecord>, Error> {
        self.await_records(&expectation, UnlistedRecords::Allow).await
    }

    /// Like [`World::wait_for`], but also fails on a record whose key or value is not listed. Duplicates pass.
    ///
    /// If an open transaction contains or precedes such a record, this method waits for the transaction to end, and
    /// passes only if the record was aborted.
    pub async fn assert_at_least_once(&self, expectation: Expectation) -> Result<Vec<StoredRecord>, Error> {
        if matches!(expectation.condition, Condition::Count(_)) {
            return Err(Error::new(
                "list the expected keys or values: in a count, a duplicate could hide a loss",
            ));
        }
        self.await_records(&expectation, UnlistedRecords::Reject).await
    }

    async fn await_records(
        &self,
        expectation: &Expectation,
        unlisted: UnlistedRecords,
    ) -> Result<Vec<StoredRecord>, Error> {
        if expectation.timeout > TIMEOUT_MAX {
            return Err(Error(format!("the timeout can be at most {} s", TIMEOUT_MAX.as_secs())));
        }
        let start_offsets = if expectation.includes_earlier_records {
            Arc::default()
        } else {
            self.start_offsets(expectation.test.as_deref())
        };
        let topic = printable(&expectation.topic);
        self.shared.note(Lane::Test, &format!("waits for records in {topic}"));
        let mut reader = TopicReader::new(self, &expectation.topic, start_offsets);
        let started_at = Instant::now();
        loop {
            let is_last_pass = started_at.elapsed() >= expectation.timeout;
            let read = timeout(READ_TIMEOUT, read_pass(&mut reader, unlisted))
                .await
                .unwrap_or(Err(ReadError::TimedOut));
            reader.progress.records.sort_by_key(|record| (record.partition, record.offset));
            let comparison = expectation.condition.compare(&reader.progress.records);
            let hidden = expectation.condition.compare(read.as_deref().unwrap_or_default()).unexpected;
            // Without any record, only a complete read shows that the topic exists.
            let is_conclusive =
                read.is_ok() || (unlisted == UnlistedRecords::Allow && !reader.progress.records.is_empty());
            let headline = if unlisted == UnlistedRecords::Reject && !comparison.unexpected.is_empty() {
                format!(
                    "{topic} has unexpected records: {}",
                    list(comparison.unexpected.into_iter(), describe_record)
                )
            } else if matches!(read, Err(ReadError::TooLarge)) {
                format!("{topic} is too large to check")
            } else if comparison.is_complete && is_conclusive && hidden.is_empty() {
                return Ok(reader.progress.records);
            } else if is_last_pass {
                let shortfall = if comparison.is_complete && !hidden.is_empty() {
                    let records = list(hidden.into_iter(), describe_record);
                    format!("unexpected records are in or behind an open transaction: {records}")
                } else {
                    describe_shortfall(&expectation.condition, &reader.progress.records)
                };
                format!(
                    "timed out after {} s waiting for {topic}: {shortfall}",
                    expectation.timeout.as_secs_f64()
                )
            } else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            let details = describe_details(&expectation.condition, &reader.progress, read.err());
            return Err(Error(format!("{headline}\n  {}", details.join("\n  "))));
        }
    }
}

/// Reads the new committed records into `reader`. Returns the records beyond the last stable offsets, if they could
/// fail the check.
async fn read_pass(
    reader: &mut TopicReader<'_>,
    unlisted: UnlistedRecords,
) -> Result<Vec<StoredRecord>, ReadError> {
    reader.catch_up().await?;
    match unlisted {
        UnlistedRecords::Allow => Ok(Vec::new()),
        UnlistedRecords::Reject => reader.read_unstable().await,
    }
}

fn describe_shortfall(condition: &Condition, records: &[StoredRecord]) -> String {
    match condition {
        Condition::Count(count) => format!("found {} of {count} records", records.len()),
        Condition::Contains(part, expected) => {
            let found = expected.len() - condition.compare(records).missing.len();
            format!("found {found} of {} {}", expected.len(), part.plural())
        }
    }
}

fn describe_details(condition: &Condition, progress: &ReadProgress, error: Option<ReadError>) -> Vec<String> {
    let mut lines = Vec::new();
    if let Condition::Contains(_, expected) = condition {
        lines.push(format!(
            "missing:  {}",
            list(condition.compare(&progress.records).missing.into_iter(), quote)
        ));
        lines.push(format!("expected: {}", list(expected.iter(), quote)));
    }
    lines.push(format!("seen:     {}", list(progress.records.iter(), describe_record)));
    lines.extend(error.map(|error| format!("The topic could not be read: {error}.")));
    if progress.has_open_transaction() {
        lines.push("An open transaction hides further records.".to_owned());
    }
    if progress.has_skipped_earlier_records {
        lines.push("Records from before this test were ignored; from_beginning includes them.".to_owned());
    }
    lines
}

fn list<T>(items: impl ExactSizeIterator<Item = T>, describe: impl Fn(T) -> String) -> String {
    let count = items.len();
    let listed = items.take(LISTED_ITEMS_MAX).map(describe).collect::<Vec<_>>().join(", ");
    match count {
        0 => "none".to_owned(),
        1..=LISTED_ITEMS_MAX => listed,
        _ => format!("{listed}, and {} more", count - LISTED_ITEMS_MAX),
    }
}

fn describe_record(record: &StoredRecord) -> String {
    match record.key {
        Some(_) => format!("{}: {}", quote(&record.key), quote(&record.value)),
        None => quote(&record.value),
    }
}

fn quote(bytes: &Option<Bytes>) -> String {
    let Some(bytes) = bytes else { return "null".to_owned() };
    let text = str::from_utf8(bytes).map_or_else(|_| printable(&bytes.escape_ascii().to_string()), printable);
    format!("'{text}'")
}
