//! What a dead letter says of the record that it is about: Kafka's headers (KIP-1191) and some of ours, all of them text.
//!
//! The record's own headers come first. A record that was sent back from the dead letters and dies again has the headers of
//! its earlier death no more, but the number of its [redrives](REDRIVES) and its [first time](RECORD_TIME).
//!
//! Somebody may work on the dead letters, and fail again. Kafka writes a letter about the letter then, without end if that
//! comes to those who wrote the first. Here a letter about a letter of the same topic tells the newest failure of the same
//! record, and is the last; and no record comes to a topic of dead letters in which it was before.

use bytes::Bytes;

use super::partition::Bury;
use super::reason::Why;
use super::runs::Death;
use crate::batch::{Header, Record};
use crate::ids::{Offset, PartitionIndex};
use crate::time::Timestamp;

/// How the names of all headers begin that tell of a death.
const PREFIX: &str = "__dlq.errors.";

/// The headers that Kafka knows.
pub(crate) const DEATH_HEADERS: [&str; 6] = [
    "__dlq.errors.topic",
    "__dlq.errors.partition",
    "__dlq.errors.offset",
    "__dlq.errors.group",
    "__dlq.errors.delivery.count",
    "__dlq.errors.message",
];

/// When the record was given up, in milliseconds. This one and the others below are ours.
const TIME: &str = "__dlq.errors.time";

/// The exit code of the command that failed last.
const EXIT_CODE: &str = "__dlq.errors.exit.code";

/// What the last member said of its failure.
const REASON: &str = "__dlq.errors.reason";

/// The letter's topic, and before it those in which the record was a letter, too.
const PATH: &str = "__dlq.errors.path";

/// The offset of the first letter about the same record, in the same partition.
const REPEATS: &str = "__dlq.errors.repeats";

/// How often a record was sent back from the dead letters. It stays with the record, so that one that always dies does not
/// go round for ever.
pub(crate) const REDRIVES: &str = "__dlq.redrives";

/// The time that the record had at first, in milliseconds. Its letter has the time of its writing, and a record that is sent
/// back that of its sending: retention counts from there.
pub(crate) const RECORD_TIME: &str = "__dlq.timestamp";

/// A group in whose offsets earlier releases remember which letters were sent back. They do not expire, and are no lag.
pub const REDRIVES_GROUP: &str = "highwater-redrive";

/// Where a dead letter comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LetterFrom {
    pub topic: String,
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// The group that has given up.
    pub group_id: String,
    /// How often the record was delivered.
    pub deliveries: u16,
    /// Why it was given up.
    pub message: String,
    /// The exit code of the command that failed last, if it was told.
    pub exit_code: Option<i32>,
    /// What the last member said of its failure, if it said something: text of a user.
    pub reason: Option<String>,
    /// When; `None` in letters of Kafka.
    pub time: Option<Timestamp>,
    /// The record's own time. Letters without it have it themselves.
    pub record_time: Option<Timestamp>,
    /// How often the record was sent back before.
    pub redrives: u32,
    /// The first letter about the same record, in the same partition: this one tells of a later failure.
    pub repeats: Option<Offset>,
}

/// A record that a group gives up.
#[derive(Clone, Copy, Debug)]
pub struct GivenUp<'a> {
    /// Where it lies.
    pub topic: &'a str,
    /// In which partition.
    pub partition: PartitionIndex,
    /// The record itself.
    pub record: &'a Record,
    pub group_id: &'a str,
}

/// The headers of a dead letter in the topic `to`: those of the record, if it `copies_record`, and what became of it. `None` if
/// the record is a letter itself that was in that topic before: it stays where it is.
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

/// Why a record is given up, in a sentence or two.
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

/// The topics in which a letter that lies in `topic` was a letter, this one included. A copy that somebody made elsewhere has
/// been nowhere.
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

/// Where a dead letter comes from, and the headers that are the record's own. `None` if it does not say so.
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

/// The headers of a record that is sent back to where it came from. `record_time` is the time that it had there.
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

    /// The letter of a record that fails in `topic`, as it lies in `to` at an offset.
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
        origin_of(&letter.headers).expect("it is a letter").0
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
        let headers = letter_headers(given_up, true, &letter, "dlq", Timestamp(99)).expect("it is the first");
        let (from, rest) = origin_of(&headers).expect("it says all");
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
        assert_eq!(origin_of(&again), None, "it is no letter any more");
        let without =
            letter_headers(given_up, false, &letter, "dlq", Timestamp(99)).expect("it is the first");
        assert_eq!(origin_of(&without).expect("it says all").1, []);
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
        let first = fail(&record(4, Vec::new()), "orders", "dlq", 0).expect("a letter");
        let second = fail(&first, "dlq", "dlq", 1).expect("it tells the newest failure");
        let from = origin(&second);
        assert_eq!((from.topic.as_str(), from.offset, from.repeats), ("orders", Offset(4), Some(Offset(0))));
        assert!(from.message.contains("already, at offset 0"), "{}", from.message);
        assert!(fail(&second, "dlq", "dlq", 2).is_none(), "it stays where it is");
        let own =
            fail(&record(4, Vec::new()), "orders", "orders", 5).expect("nobody would see why it failed");
        let again = fail(&own, "orders", "orders", 6).expect("as above");
        assert!(fail(&again, "orders", "orders", 7).is_none());
    }

    #[test]
    fn letters_do_not_go_round_in_several_topics() {
        let first = fail(&record(4, Vec::new()), "a", "b", 0).expect("a letter");
        let second = fail(&first, "b", "c", 0).expect("a letter about a letter");
        assert_eq!((origin(&second).topic.as_str(), origin(&second).offset), ("b", Offset(0)));
        let third = fail(&second, "c", "a", 9).expect("it was no letter in a");
        assert!(fail(&third, "a", "b", 1).is_none());
        // Somebody copies a letter to where it came from, with all its headers: that is a new record.
        assert!(fail(&first, "a", "b", 1).is_some());
        // So is one that was sent back.
        let (from, own) = origin_of(&third.headers).expect("a letter");
        assert!(fail(&record(1, redriven(own, &from, Timestamp(7))), "a", "b", 1).is_some());
    }
}
