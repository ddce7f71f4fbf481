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

use super::partition::DeadLetterRequest;
use super::reason::ReasonStatus;
use super::runs::DeadLetterCause;
use crate::batch::{Header, Record};
use crate::ids::{Offset, PartitionIndex};
use crate::time::Timestamp;

/// The name prefix of all headers that describe why a record was dead-lettered.
const ERROR_HEADER_PREFIX: &str = "__dlq.errors.";

/// The names of the dead-letter headers that Kafka defines (KIP-1191).
pub(crate) const KAFKA_ERROR_HEADERS: [&str; 6] = [
    "__dlq.errors.topic",
    "__dlq.errors.partition",
    "__dlq.errors.offset",
    "__dlq.errors.group",
    "__dlq.errors.delivery.count",
    "__dlq.errors.message",
];

/// Header with the time at which the share group gave the record up, in milliseconds since the Unix epoch. This
/// header and the following ones are Highwater extensions.
const TIME: &str = "__dlq.errors.time";

/// Header with the exit code of the external command that a consumer ran to process the record, from the last
/// failed attempt.
const EXIT_CODE: &str = "__dlq.errors.exit.code";

/// Header with the failure reason from the share group member that last tried to process the record.
const REASON: &str = "__dlq.errors.reason";

/// Header with the comma-separated dead-letter topics that the record has passed through, ending with the
/// current one.
const PATH: &str = "__dlq.errors.path";

/// Header of a dead letter that reports the failure of an earlier dead letter in the same topic. It holds the
/// offset of that earlier dead letter, which is in the same partition.
const REPEATS: &str = "__dlq.errors.repeats";

/// Header with the number of times that a record was redriven, that is, sent back from a dead-letter topic to
/// its source topic. It stays on the record, so that a record that always fails is not redriven forever.
pub(crate) const REDRIVES: &str = "__dlq.redrives";

/// Header with the record's original timestamp, in milliseconds. Dead letters and redriven records carry the
/// time of their own write as their timestamp, because retention counts from the timestamp.
pub(crate) const RECORD_TIME: &str = "__dlq.timestamp";

/// The id of the consumer group that earlier Highwater releases use to remember which dead letters were
/// redriven (sent back to their source topic). They store this in the group's committed offsets, which never
/// expire and do not count as lag.
pub const REDRIVES_GROUP: &str = "highwater-redrive";

/// The source record and failure details that a dead letter's headers describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterOrigin {
    pub topic: String,
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// The share group that gave the record up.
    pub group_id: String,
    /// The record's delivery count.
    pub deliveries: u16,
    /// The broker's explanation of why the record was given up.
    pub message: String,
    /// The exit code of the external command that last failed to process the record, if the consumer reported
    /// one.
    pub exit_code: Option<i32>,
    /// The failure reason from the member that last tried to process the record, if any. This is user-supplied
    /// text.
    pub reason: Option<String>,
    /// The time at which the record was given up. `None` in dead letters written by Kafka.
    pub time: Option<Timestamp>,
    /// The original timestamp of the record that failed, from the `__dlq.timestamp` header. `None` if the dead
    /// letter has no valid header of this name; readers then use the dead letter's own timestamp.
    pub record_time: Option<Timestamp>,
    /// The number of times that the record was sent back from a dead-letter topic to its source topic before
    /// this failure.
    pub redrives: u32,
    /// The offset of the first dead letter for the same record in the same partition, if this dead letter
    /// reports a later failure.
    pub repeats: Option<Offset>,
}

/// A record that a share group gives up, with its location and the group's id.
#[derive(Clone, Copy, Debug)]
pub struct FailedRecord<'a> {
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
/// Returns `None` if the record is itself a dead letter and another one would create a loop. That is the case
/// if it has already passed through `dead_letter_topic` and is now in another topic, or if it fails in
/// `dead_letter_topic` and already reports a failure there. The caller then writes no dead letter.
pub fn dead_letter_headers(
    failed_record: FailedRecord<'_>,
    include_record_headers: bool,
    request: &DeadLetterRequest,
    dead_letter_topic: &str,
    now: Timestamp,
) -> Option<Vec<Header>> {
    let FailedRecord { topic, partition, record, group_id } = failed_record;
    let previous = parse_origin(&record.headers);
    let (mut path, mut repeats) = (Vec::new(), None);
    let (mut origin_topic, mut origin_partition, mut origin_offset) = (topic, partition, record.offset);
    if let Some((previous, _)) = &previous {
        path = topic_path(&record.headers, topic);
        if topic == dead_letter_topic {
            if previous.repeats.is_some() {
                return None;
            }
            repeats = Some(record.offset);
            (origin_topic, origin_partition, origin_offset) =
                (&previous.topic, previous.partition, previous.offset);
        } else if path.iter().any(|visited| visited == dead_letter_topic) {
            return None;
        }
    }
    if repeats.is_none() {
        path.push(dead_letter_topic.to_owned());
    }
    let record_time = header_number(&record.headers, RECORD_TIME).unwrap_or(record.timestamp.0);
    let [topic_key, partition_key, offset_key, group_key, deliveries_key, message_key] = KAFKA_ERROR_HEADERS;
    let mut added_headers = vec![
        (topic_key, origin_topic.to_owned()),
        (partition_key, origin_partition.to_string()),
        (offset_key, origin_offset.to_string()),
        (group_key, group_id.to_owned()),
        (deliveries_key, request.deliveries.to_string()),
        (message_key, error_message(request, repeats)),
        (TIME, now.0.to_string()),
        (PATH, path.join(",")),
        (RECORD_TIME, record_time.to_string()),
    ];
    added_headers.extend(repeats.map(|first| (REPEATS, first.to_string())));
    if let ReasonStatus::Reported(reason) = &request.reason {
        added_headers.extend(reason.exit_code().map(|code| (EXIT_CODE, code.to_string())));
        added_headers.extend((!reason.text().is_empty()).then(|| (REASON, reason.text().to_owned())));
    }
    let added_headers =
        added_headers.into_iter().map(|(key, value)| Header { key: key.into(), value: Some(value.into()) });
    let original_headers =
        record.headers.iter().filter(|header| include_record_headers && !is_error_header(header));
    Some(
        original_headers
            .filter(|header| header.key != RECORD_TIME.as_bytes())
            .cloned()
            .chain(added_headers)
            .collect(),
    )
}

/// Returns the text of a dead letter's `__dlq.errors.message` header, which explains why the share group gave
/// the record up. The text also mentions if the member's failure reason was lost. `repeats` is the failed
/// record's offset if that record is itself a dead letter in the same dead-letter topic.
fn error_message(request: &DeadLetterRequest, repeats: Option<Offset>) -> String {
    let mut message = match request.cause {
        DeadLetterCause::Rejected => "A member of the group rejected the record.".to_owned(),
        DeadLetterCause::DeliveryLimitReached => {
            format!("The record was delivered {} times, and no member accepted it.", request.deliveries)
        }
    };
    if request.reason == ReasonStatus::Lost {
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

/// Returns the dead-letter topics that a dead letter in `topic` has passed through, including `topic`. Returns
/// an empty list if the path header ends with another topic, which means that a user copied the dead letter to
/// `topic`.
fn topic_path(headers: &[Header], topic: &str) -> Vec<String> {
    match header_text(headers, PATH) {
        Some(path) if path.rsplit(',').next() == Some(topic) => path.split(',').map(str::to_owned).collect(),
        Some(_) => Vec::new(),
        None => vec![topic.to_owned()],
    }
}

fn is_error_header(header: &Header) -> bool {
    header.key.starts_with(ERROR_HEADER_PREFIX.as_bytes())
}

fn header_text(headers: &[Header], name: &str) -> Option<String> {
    let header = headers.iter().rev().find(|header| header.key == name.as_bytes())?;
    String::from_utf8(header.value.as_deref()?.to_vec()).ok()
}

fn header_number<N: std::str::FromStr>(headers: &[Header], name: &str) -> Option<N> {
    header_text(headers, name)?.parse().ok()
}

/// Parses a dead letter's headers into its origin and the record's original headers. Returns `None` if the
/// headers do not name a source topic, partition and offset.
pub fn parse_origin(headers: &[Header]) -> Option<(DeadLetterOrigin, Vec<Header>)> {
    let [topic, partition, offset, group_id, deliveries, message] = KAFKA_ERROR_HEADERS;
    let origin = DeadLetterOrigin {
        topic: header_text(headers, topic)?,
        partition: PartitionIndex(header_number(headers, partition)?),
        offset: Offset(header_number(headers, offset)?),
        group_id: header_text(headers, group_id).unwrap_or_default(),
        deliveries: header_number(headers, deliveries).unwrap_or_default(),
        message: header_text(headers, message).unwrap_or_default(),
        exit_code: header_number(headers, EXIT_CODE),
        reason: header_text(headers, REASON),
        time: header_number(headers, TIME).map(Timestamp),
        record_time: header_number(headers, RECORD_TIME).map(Timestamp),
        redrives: header_number(headers, REDRIVES).unwrap_or_default(),
        repeats: header_number(headers, REPEATS).map(Offset),
    };
    let is_added_header = |header: &&Header| {
        is_error_header(header) || [REDRIVES, RECORD_TIME].iter().any(|name| header.key == name.as_bytes())
    };
    let original_headers = headers.iter().filter(|header| !is_added_header(header));
    Some((origin, original_headers.cloned().collect()))
}

/// Returns the headers for a record that is redriven to its source topic: the original headers, the incremented
/// redrive count, and the original timestamp `record_time`.
pub fn redrive_headers(
    original_headers: Vec<Header>,
    origin: &DeadLetterOrigin,
    record_time: Timestamp,
) -> Vec<Header> {
    let header = |key: &'static str, value: String| Header {
        key: Bytes::from_static(key.as_bytes()),
        value: Some(value.into()),
    };
    let added_headers =
        [header(REDRIVES, (origin.redrives + 1).to_string()), header(RECORD_TIME, record_time.0.to_string())];
    original_headers.into_iter().chain(added_headers).collect()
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

    /// Returns the dead letter, at `offset` of `dead_letter_topic`, for the record `source` that a member
    /// rejects in `topic`. Returns `None` if `source` is itself a dead letter and another one would create a
    /// loop.
    fn dead_letter_for(source: &Record, topic: &str, dead_letter_topic: &str, offset: i64) -> Option<Record> {
        let request = DeadLetterRequest {
            first: source.offset,
            last: source.offset,
            deliveries: 5,
            cause: DeadLetterCause::Rejected,
            reason: ReasonStatus::NotReported,
        };
        let failed_record =
            FailedRecord { topic, partition: PartitionIndex(2), record: source, group_id: "billing" };
        Some(record(
            offset,
            dead_letter_headers(failed_record, true, &request, dead_letter_topic, Timestamp(99))?,
        ))
    }

    fn expect_origin(dead_letter: &Record) -> DeadLetterOrigin {
        parse_origin(&dead_letter.headers).expect("the record is a dead letter").0
    }

    #[test]
    fn dead_letter_preserves_origin_and_original_headers() {
        let headers =
            vec![header("trace", "7"), header("__dlq.errors.message", "older"), header(REDRIVES, "1")];
        let record = record(4, headers);
        let reason_status =
            ReasonStatus::Reported(Arc::new(FailureReason::new(Some(3), "no price\n\u{1b}[31m")));
        let request = DeadLetterRequest {
            first: Offset(3),
            last: Offset(9),
            deliveries: 5,
            cause: DeadLetterCause::DeliveryLimitReached,
            reason: reason_status,
        };
        let failed_record = FailedRecord {
            topic: "orders",
            partition: PartitionIndex(2),
            record: &record,
            group_id: "billing",
        };
        let headers = dead_letter_headers(failed_record, true, &request, "dlq", Timestamp(99))
            .expect("the first failure gets a dead letter");
        let (origin, original_headers) = parse_origin(&headers).expect("the headers contain the origin");
        assert_eq!(
            (origin.topic.as_str(), origin.partition, origin.offset),
            ("orders", PartitionIndex(2), Offset(4))
        );
        assert_eq!((origin.group_id.as_str(), origin.deliveries, origin.redrives), ("billing", 5, 1));
        assert_eq!((origin.exit_code, origin.reason.as_deref()), (Some(3), Some("no price\n\u{1b}[31m")));
        assert_eq!((origin.time, origin.record_time), (Some(Timestamp(99)), Some(Timestamp(7))));
        assert_eq!(original_headers, [header("trace", "7")]);
        let redriven = redrive_headers(original_headers, &origin, Timestamp(7));
        assert_eq!(redriven, [header("trace", "7"), header(REDRIVES, "2"), header(RECORD_TIME, "7")]);
        assert_eq!(parse_origin(&redriven), None, "a redriven record is not a dead letter");
        let without_record = dead_letter_headers(failed_record, false, &request, "dlq", Timestamp(99))
            .expect("the first failure gets a dead letter");
        assert_eq!(parse_origin(&without_record).expect("the headers contain the origin").1, []);
    }

    #[test]
    fn lost_reason_is_reported_as_unknown() {
        let request = DeadLetterRequest {
            first: Offset(0),
            last: Offset(0),
            deliveries: 1,
            cause: DeadLetterCause::Rejected,
            reason: ReasonStatus::Lost,
        };
        assert!(error_message(&request, None).contains("rejected the record. The reason is unknown"));
        assert!(
            !error_message(&DeadLetterRequest { reason: ReasonStatus::NotReported, ..request }, None)
                .contains("unknown")
        );
    }

    #[test]
    fn failed_dead_letter_is_repeated_only_once_in_same_topic() {
        let first = dead_letter_for(&record(4, Vec::new()), "orders", "dlq", 0).expect("a dead letter");
        let second = dead_letter_for(&first, "dlq", "dlq", 1)
            .expect("a second dead letter reports the latest failure");
        let second_origin = expect_origin(&second);
        assert_eq!(
            (second_origin.topic.as_str(), second_origin.offset, second_origin.repeats),
            ("orders", Offset(4), Some(Offset(0)))
        );
        assert!(second_origin.message.contains("already, at offset 0"), "{}", second_origin.message);
        assert!(dead_letter_for(&second, "dlq", "dlq", 2).is_none(), "no third dead letter is written");
        let same_topic = dead_letter_for(&record(4, Vec::new()), "orders", "orders", 5)
            .expect("a dead letter in the source topic still reports the failure");
        let repeated = dead_letter_for(&same_topic, "orders", "orders", 6)
            .expect("a second dead letter reports the latest failure");
        assert!(dead_letter_for(&repeated, "orders", "orders", 7).is_none());
    }

    #[test]
    fn dead_letters_do_not_cycle_between_topics() {
        let first = dead_letter_for(&record(4, Vec::new()), "a", "b", 0).expect("a dead letter");
        let second = dead_letter_for(&first, "b", "c", 0).expect("a dead letter for a dead letter");
        assert_eq!((expect_origin(&second).topic.as_str(), expect_origin(&second).offset), ("b", Offset(0)));
        let third =
            dead_letter_for(&second, "c", "a", 9).expect("the record was never a dead letter in topic a");
        assert!(dead_letter_for(&third, "a", "b", 1).is_none());
        // A dead letter that a user copies to its source topic, with all its headers, counts as a new record.
        assert!(dead_letter_for(&first, "a", "b", 1).is_some());
        // A redriven record also counts as a new record.
        let (origin, original_headers) = parse_origin(&third.headers).expect("a dead letter");
        assert!(
            dead_letter_for(
                &record(1, redrive_headers(original_headers, &origin, Timestamp(7))),
                "a",
                "b",
                1
            )
            .is_some()
        );
    }
}
