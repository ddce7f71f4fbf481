//! Builds and parses the headers of dead letters: Kafka's headers (KIP-1191) and some Highwater extensions. All
//! values are text.
//!
//! The record's original headers come first. If a redriven record fails again, its new dead letter omits the
//! headers of the earlier failure, but retains the [redrive count](REDRIVES) and the [original
//! timestamp](RECORD_TIME).
//!
//! A consumer of the dead-letter topic may fail too. Kafka then writes a dead letter for the dead letter, and
//! loops forever if the same consumers receive the new one. Highwater prevents such loops in two ways:
//!
//! - A dead letter that fails into its own topic gets one final dead letter, which reports the latest failure
//!   of the original record.
//! - A record never returns to a dead-letter topic that it has already passed through.

use bytes::Bytes;

use super::partition::Bury;
use super::reason::Why;
use super::runs::Death;
use crate::batch::{Header, Record};
use crate::ids::{Offset, PartitionIndex};
use crate::time::Timestamp;

/// The name prefix of all headers that describe why a record was dead-lettered.
const PREFIX: &str = "__dlq.errors.";

/// The names of the dead-letter headers that Kafka defines (KIP-1191).
pub(crate) const DEATH_HEADERS: [&str; 6] = [
    "__dlq.errors.topic",
    "__dlq.errors.partition",
    "__dlq.errors.offset",
    "__dlq.errors.group",
    "__dlq.errors.delivery.count",
    "__dlq.errors.message",
];

/// Header with the time at which the group gave the record up, in milliseconds. This header and the following
/// ones are Highwater extensions.
const TIME: &str = "__dlq.errors.time";

/// Header with the exit code of the last command that failed to process the record.
const EXIT_CODE: &str = "__dlq.errors.exit.code";

/// Header with the failure reason that the last member reported.
const REASON: &str = "__dlq.errors.reason";

/// Header with the comma-separated dead-letter topics that the record has passed through, ending with the
/// current one.
const PATH: &str = "__dlq.errors.path";

/// Header with the offset of the first dead letter for the same record, in the same partition.
const REPEATS: &str = "__dlq.errors.repeats";

/// Header with the number of times that a record was redriven from a dead-letter topic. It stays on the record,
/// so that a record that always fails is not redriven forever.
pub(crate) const REDRIVES: &str = "__dlq.redrives";

/// Header with the record's original timestamp, in milliseconds. Dead letters and redriven records carry the
/// time of their own write as their timestamp, because retention counts from the timestamp.
pub(crate) const RECORD_TIME: &str = "__dlq.timestamp";

/// The group whose committed offsets earlier releases use to track redriven dead letters. These offsets never
/// expire and do not count as lag.
pub const REDRIVES_GROUP: &str = "highwater-redrive";

/// The source record and failure details that a dead letter's headers describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LetterFrom {
    pub topic: String,
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// The share group that gave the record up.
    pub group_id: String,
    /// The record's delivery count.
    pub deliveries: u16,
    /// The broker's explanation of why the record was given up.
    pub message: String,
    /// The exit code of the last failed command, if the member reported one.
    pub exit_code: Option<i32>,
    /// The failure reason that the last member reported, if any. This is user-supplied text.
    pub reason: Option<String>,
    /// The time at which the record was given up. `None` in dead letters written by Kafka.
    pub time: Option<Timestamp>,
    /// The record's original timestamp. If `None`, the dead letter's own timestamp is the original one.
    pub record_time: Option<Timestamp>,
    /// The number of times that the record was redriven before this failure.
    pub redrives: u32,
    /// The offset of the first dead letter for the same record in the same partition, if this dead letter
    /// reports a later failure.
    pub repeats: Option<Offset>,
}

/// A record that a share group gives up, with its location and the group's id.
#[derive(Clone, Copy, Debug)]
pub struct GivenUp<'a> {
    /// The topic that contains the record.
    pub topic: &'a str,
    /// The partition that contains the record.
    pub partition: PartitionIndex,
    /// The record that could not be processed.
    pub record: &'a Record,
    pub group_id: &'a str,
}

/// Builds the headers of a dead letter for `dead_letter_topic`: the record's original headers if
/// `include_record_headers` is set, followed by the failure details.
///
/// Returns `None` if the record is itself a dead letter and another one would create a loop (see the module
/// documentation). The caller then writes no dead letter.
pub fn letter_headers(
    given_up: GivenUp<'_>,
    copies_record: bool,
    letter: &Bury,
    to: &str,
    now: Timestamp,
) -> Option<Vec<Header>> {
    let GivenUp { topic, partition, record, group_id } = given_up;
    let before = origin_of(&record.headers);
    let (mut path, mut repeats) = (Vec::new(), None);
    let (mut from_topic, mut from_partition, mut from_offset) = (topic, partition, record.offset);
    if let Some((before, _)) = &before {
        path = path_of(&record.headers, topic);
        if topic == to {
            if before.repeats.is_some() {
                return None;
            }
            repeats = Some(record.offset);
            (from_topic, from_partition, from_offset) = (&before.topic, before.partition, before.offset);
        } else if path.iter().any(|been| been == to) {
            return None;
        }
    }
    if repeats.is_none() {
        path.push(to.to_owned());
    }
    let record_time = number(&record.headers, RECORD_TIME).unwrap_or(record.timestamp.0);
    let [topic_key, partition_key, offset_key, group_key, deliveries_key, message_key] = DEATH_HEADERS;
    let mut told = vec![
        (topic_key, from_topic.to_owned()),
        (partition_key, from_partition.to_string()),
        (offset_key, from_offset.to_string()),
        (group_key, group_id.to_owned()),
        (deliveries_key, letter.deliveries.to_string()),
        (message_key, message(letter, repeats)),
        (TIME, now.0.to_string()),
        (PATH, path.join(",")),
        (RECORD_TIME, record_time.to_string()),
    ];
    told.extend(repeats.map(|first| (REPEATS, first.to_string())));
    if let Why::Told(reason) = &letter.why {
        told.extend(reason.exit_code().map(|code| (EXIT_CODE, code.to_string())));
        told.extend((!reason.text().is_empty()).then(|| (REASON, reason.text().to_owned())));
    }
    let told = told.into_iter().map(|(key, value)| Header { key: key.into(), value: Some(value.into()) });
    let own = record.headers.iter().filter(|header| copies_record && !is_of_death(header));
    Some(own.filter(|header| header.key != RECORD_TIME.as_bytes()).cloned().chain(told).collect())
}

/// Returns one or two sentences that explain why the record was given up, for the `__dlq.errors.message`
/// header.
fn message(letter: &Bury, repeats: Option<Offset>) -> String {
    let mut message = match letter.of {
        Death::Rejected => "A member of the group rejected the record.".to_owned(),
        Death::DeliveredTooOften => {
            format!("The record was delivered {} times, and no member accepted it.", letter.deliveries)
        }
    };
    if letter.why == Why::Lost {
        message.push_str(
            " The reason is unknown: what the member said of it was lost before this letter was written.",
        );
    }
    if let Some(first) = repeats {
        message.push_str(&format!(
            " It was a dead letter of this topic already, at offset {first}. If it fails once more, no letter follows."
        ));
    }
    message
}

/// Returns the dead-letter topics that a dead letter in `topic` has passed through, including `topic`. The path
/// is empty if a user copied the dead letter there from another topic.
fn path_of(headers: &[Header], topic: &str) -> Vec<String> {
    match text(headers, PATH) {
        Some(path) if path.rsplit(',').next() == Some(topic) => path.split(',').map(str::to_owned).collect(),
        Some(_) => Vec::new(),
        None => vec![topic.to_owned()],
    }
}

fn is_of_death(header: &Header) -> bool {
    header.key.starts_with(PREFIX.as_bytes())
}

fn text(headers: &[Header], name: &str) -> Option<String> {
    let header = headers.iter().rev().find(|header| header.key == name.as_bytes())?;
    String::from_utf8(header.value.as_deref()?.to_vec()).ok()
}

fn number<N: std::str::FromStr>(headers: &[Header], name: &str) -> Option<N> {
    text(headers, name)?.parse().ok()
}

/// Parses a dead letter's headers into its origin and the record's original headers. Returns `None` if the
/// headers do not name a source topic, partition and offset.
pub fn origin_of(headers: &[Header]) -> Option<(LetterFrom, Vec<Header>)> {
    let [topic, partition, offset, group_id, deliveries, message] = DEATH_HEADERS;
    let from = LetterFrom {
        topic: text(headers, topic)?,
        partition: PartitionIndex(number(headers, partition)?),
        offset: Offset(number(headers, offset)?),
        group_id: text(headers, group_id).unwrap_or_default(),
        deliveries: number(headers, deliveries).unwrap_or_default(),
        message: text(headers, message).unwrap_or_default(),
        exit_code: number(headers, EXIT_CODE),
        reason: text(headers, REASON),
        time: number(headers, TIME).map(Timestamp),
        record_time: number(headers, RECORD_TIME).map(Timestamp),
        redrives: number(headers, REDRIVES).unwrap_or_default(),
        repeats: number(headers, REPEATS).map(Offset),
    };
    let is_ours = |header: &&Header| {
        is_of_death(header) || [REDRIVES, RECORD_TIME].iter().any(|ours| header.key == ours.as_bytes())
    };
    let own = headers.iter().filter(|header| !is_ours(header));
    Some((from, own.cloned().collect()))
}

/// Returns the headers for a record that is redriven to its source topic: the original headers, the incremented
/// redrive count, and the original timestamp `record_time`.
pub fn redriven(own: Vec<Header>, from: &LetterFrom, record_time: Timestamp) -> Vec<Header> {
    let header = |key: &'static str, value: String| Header {
        key: Bytes::from_static(key.as_bytes()),
        value: Some(value.into()),
    };
    let told =
        [header(REDRIVES, (from.redrives + 1).to_string()), header(RECORD_TIME, record_time.0.to_string())];
    own.into_iter().chain(told).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::reason::FailureReason;
    use super::*;

    fn header(key: &'static str, value: &'static str) -> Header {
        Header { key: key.into(), value: Some(value.into()) }
    }

    fn record(offset: i64, headers: Vec<Header>) -> Record {
        Record { offset: Offset(offset), timestamp: Timestamp(7), key: None, value: None, headers }
    }

    /// Returns the dead letter, at `offset` of `dead_letter_topic`, for a record that fails in `topic`. Returns
    /// `None` if loop prevention suppresses it.
    fn fail(record_failed: &Record, topic: &str, to: &str, at: i64) -> Option<Record> {
        let letter = Bury {
            first: record_failed.offset,
            last: record_failed.offset,
            deliveries: 5,
            of: Death::Rejected,
            why: Why::Untold,
        };
        let given_up =
            GivenUp { topic, partition: PartitionIndex(2), record: record_failed, group_id: "billing" };
        Some(record(at, letter_headers(given_up, true, &letter, to, Timestamp(99))?))
    }

    fn origin(letter: &Record) -> LetterFrom {
        origin_of(&letter.headers).expect("the record is a dead letter").0
    }

    #[test]
    fn a_letter_tells_where_it_comes_from_and_what_was_the_records_own() {
        let headers =
            vec![header("trace", "7"), header("__dlq.errors.message", "older"), header(REDRIVES, "1")];
        let record = record(4, headers);
        let why = Why::Told(Arc::new(FailureReason::new(Some(3), "no price\n\u{1b}[31m")));
        let letter =
            Bury { first: Offset(3), last: Offset(9), deliveries: 5, of: Death::DeliveredTooOften, why };
        let given_up =
            GivenUp { topic: "orders", partition: PartitionIndex(2), record: &record, group_id: "billing" };
        let headers = letter_headers(given_up, true, &letter, "dlq", Timestamp(99)).expect("the first failure gets a dead letter");
        let (from, rest) = origin_of(&headers).expect("the headers contain the origin");
        assert_eq!(
            (from.topic.as_str(), from.partition, from.offset),
            ("orders", PartitionIndex(2), Offset(4))
        );
        assert_eq!((from.group_id.as_str(), from.deliveries, from.redrives), ("billing", 5, 1));
        assert_eq!((from.exit_code, from.reason.as_deref()), (Some(3), Some("no price\n\u{1b}[31m")));
        assert_eq!((from.time, from.record_time), (Some(Timestamp(99)), Some(Timestamp(7))));
        assert_eq!(rest, [header("trace", "7")]);
        let again = redriven(rest, &from, Timestamp(7));
        assert_eq!(again, [header("trace", "7"), header(REDRIVES, "2"), header(RECORD_TIME, "7")]);
        assert_eq!(origin_of(&again), None, "a redriven record is not a dead letter");
        let without =
            letter_headers(given_up, false, &letter, "dlq", Timestamp(99)).expect("the first failure gets a dead letter");
        assert_eq!(origin_of(&without).expect("the headers contain the origin").1, []);
    }

    #[test]
    fn a_reason_that_is_lost_is_called_unknown() {
        let letter =
            Bury { first: Offset(0), last: Offset(0), deliveries: 1, of: Death::Rejected, why: Why::Lost };
        assert!(message(&letter, None).contains("rejected the record. The reason is unknown"));
        assert!(!message(&Bury { why: Why::Untold, ..letter }, None).contains("unknown"));
    }

    #[test]
    fn a_letter_that_fails_again_gets_one_more_letter_in_its_topic() {
        let first = fail(&record(4, Vec::new()), "orders", "dlq", 0).expect("a dead letter");
        let second = fail(&first, "dlq", "dlq", 1).expect("a second dead letter reports the latest failure");
        let from = origin(&second);
        assert_eq!((from.topic.as_str(), from.offset, from.repeats), ("orders", Offset(4), Some(Offset(0))));
        assert!(from.message.contains("already, at offset 0"), "{}", from.message);
        assert!(fail(&second, "dlq", "dlq", 2).is_none(), "no third dead letter is written");
        let own =
            fail(&record(4, Vec::new()), "orders", "orders", 5).expect("a dead letter in the source topic still reports the failure");
        let again = fail(&own, "orders", "orders", 6).expect("a second dead letter reports the latest failure");
        assert!(fail(&again, "orders", "orders", 7).is_none());
    }

    #[test]
    fn letters_do_not_go_round_in_several_topics() {
        let first = fail(&record(4, Vec::new()), "a", "b", 0).expect("a dead letter");
        let second = fail(&first, "b", "c", 0).expect("a dead letter for a dead letter");
        assert_eq!((origin(&second).topic.as_str(), origin(&second).offset), ("b", Offset(0)));
        let third = fail(&second, "c", "a", 9).expect("the record was never a dead letter in topic a");
        assert!(fail(&third, "a", "b", 1).is_none());
        // A dead letter that a user copies to its source topic, with all its headers, counts as a new record.
        assert!(fail(&first, "a", "b", 1).is_some());
        // A redriven record also counts as a new record.
        let (from, own) = origin_of(&third.headers).expect("a dead letter");
        assert!(fail(&record(1, redriven(own, &from, Timestamp(7))), "a", "b", 1).is_some());
    }
}
