//! A record that fails repeatedly: in its topic, as a dead letter, and after a redrive. Each dead letter must name
//! the record's origin, and dead letters must not circulate forever.

use super::auditor::{AuditResult, Auditor, OK, expect, required};
use super::share_member::{AuditedShareMember, REJECT, acknowledgement};
use super::sharing::{FROM_EARLIEST, LONG_LOCK};
use crate::whole::client::{RequestTarget, TopicInfo};
use crate::whole::workload::reading::{LATEST, read_from};
use crate::whole::workload::writing::produce_request;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{BatchBuilder, Codec, Record};
use highwater_core::metadata::resource_type::GROUP;
use highwater_core::share::{REASON_BYTES_MAX, parse_origin, redrive_headers};
use highwater_protocol::messages as wire;

/// The group setting that names the dead-letter topic.
pub(super) const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// The topic setting that lets share groups write dead letters to the topic.
pub(super) const DEAD_LETTERS_ENABLED: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");

const TOPIC_HEADER: &str = "__dlq.errors.topic";
const OFFSET_HEADER: &str = "__dlq.errors.offset";
const PATH_HEADER: &str = "__dlq.errors.path";
const REASON_HEADER: &str = "__dlq.errors.reason";
const REPEATS_HEADER: &str = "__dlq.errors.repeats";
const REDRIVES_HEADER: &str = "__dlq.redrives";
const TIMESTAMP_HEADER: &str = "__dlq.timestamp";

/// A header's name, and its value or `None` if the header must be absent.
type ExpectedHeader<'a> = (&'a str, Option<&'a str>);

pub(super) async fn check_repeated_failures(auditor: &mut Auditor) -> AuditResult {
    let source = auditor.topic_with_records(1).await?;
    let first = auditor.create_topic(&format!("dlq.{}-a", source.name), &[DEAD_LETTERS_ENABLED]).await?;
    let second = auditor.create_topic(&format!("dlq.{}-b", source.name), &[DEAD_LETTERS_ENABLED]).await?;
    // These groups write their dead letters to `first` and to `second`.
    let [to_first, to_second] = [&first, &second].map(|queue| format!("to-{}", queue.name));
    for (group, queue) in [(&to_first, &first), (&to_second, &second)] {
        auditor
            .configure((GROUP, group), &[FROM_EARLIEST, LONG_LOCK, (DEAD_LETTER_TOPIC, &queue.name)])
            .await?;
    }
    let timestamp = read(auditor, &source, 0).await?.timestamp.0.to_string();
    let original_time = (TIMESTAMP_HEADER, Some(&*timestamp));
    let origin = [(TOPIC_HEADER, Some(&*source.name)), (OFFSET_HEADER, Some("0")), original_time];

    let mut source_reader = AuditedShareMember::join(auditor, &to_first, "source", &source).await?;
    let reason = "r".repeat(REASON_BYTES_MAX);
    reject(auditor, &mut source_reader, 0, &format!("too long: {reason}")).await?;
    let details =
        [(PATH_HEADER, Some(&*first.name)), (REASON_HEADER, Some(&*reason)), (REPEATS_HEADER, None)];
    let letter = expect_letter(auditor, &first, 0, &[origin, details].concat()).await?;

    let mut forwarder = AuditedShareMember::join(auditor, &to_second, "first", &first).await?;
    reject(auditor, &mut forwarder, 0, "").await?;
    let path = format!("{},{}", first.name, second.name);
    let headers = [
        (TOPIC_HEADER, Some(&*first.name)),
        (PATH_HEADER, Some(&*path)),
        (REASON_HEADER, None),
        original_time,
    ];
    expect_letter(auditor, &second, 0, &headers).await?;

    // A dead letter does not return to a topic that it has passed through.
    let mut returner = AuditedShareMember::join(auditor, &to_first, "second", &second).await?;
    reject(auditor, &mut returner, 0, "").await?;
    auditor.expect_offset(&first, LATEST, 1).await?;

    // A dead letter that fails in its group's own dead-letter topic is repeated only once.
    let mut repeater = AuditedShareMember::join(auditor, &to_first, "first", &first).await?;
    reject(auditor, &mut repeater, 0, "again").await?;
    let details =
        [(PATH_HEADER, Some(&*first.name)), (REASON_HEADER, Some("again")), (REPEATS_HEADER, Some("0"))];
    expect_letter(auditor, &first, 1, &[origin, details].concat()).await?;
    reject(auditor, &mut repeater, 1, "").await?;
    auditor.expect_offset(&first, LATEST, 2).await?;

    redrive(auditor, &letter, &source).await?;
    reject(auditor, &mut source_reader, 1, "").await?;
    let headers =
        [(OFFSET_HEADER, Some("1")), (REDRIVES_HEADER, Some("1")), (REPEATS_HEADER, None), original_time];
    expect_letter(auditor, &first, 2, &headers).await.map(drop)
}

/// Acquires the record at `offset`, which must be the only available one, rejects it with `reason`, and waits until
/// the group has finished it.
async fn reject(
    auditor: &mut Auditor,
    member: &mut AuditedShareMember,
    offset: i64,
    reason: &str,
) -> AuditResult {
    expect("the deliveries", member.acquire(auditor).await?, vec![(offset, 1)])?;
    let reason = wire::AcknowledgementReason { text: reason.into(), ..Default::default() };
    let rejection = wire::AcknowledgementBatch { reason, ..acknowledgement(offset, REJECT) };
    member.acknowledge(auditor, "a rejection", vec![rejection], OK).await?;
    member.await_dead_letters(auditor).await
}

async fn read(auditor: &mut Auditor, topic: &TopicInfo, offset: i64) -> AuditResult<Record> {
    let fetched = Box::pin(read_from(&mut auditor.client, topic, 0, offset)).await;
    required("a record", fetched.and_then(|fetched| fetched.records.into_iter().next()))
}

/// Checks that the last record of `queue` is at `offset`, and that it has the original value and `headers`.
async fn expect_letter(
    auditor: &mut Auditor,
    queue: &TopicInfo,
    offset: i64,
    headers: &[ExpectedHeader<'_>],
) -> AuditResult<Record> {
    auditor.expect_offset(queue, LATEST, offset + 1).await?;
    let letter = read(auditor, queue, offset).await?;
    expect("a dead letter's value", letter.value.as_deref(), Some(auditor.name.as_bytes()))?;
    for (name, expected) in headers {
        let named = letter.headers.iter().filter(|header| header.key == name.as_bytes());
        let values = named.map(|header| String::from_utf8_lossy(header.value.as_deref().unwrap_or_default()));
        let what = format!("the header {name} at offset {offset} of {}", queue.name);
        expect(&what, Vec::from_iter(values), Vec::from_iter(expected.map(Into::into)))?;
    }
    Ok(letter)
}

/// Writes the record of `letter` back to `source`, with the headers that `highwater dlq redrive` gives it.
async fn redrive(auditor: &mut Auditor, letter: &Record, source: &TopicInfo) -> AuditResult {
    let (origin, original_headers) = required("a dead letter's origin", parse_origin(&letter.headers))?;
    let record_time = origin.record_time.unwrap_or(letter.timestamp);
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(
        Clock::wall(),
        None,
        letter.value.as_deref(),
        &redrive_headers(original_headers, &origin, record_time),
    );
    let mut request = produce_request(source, 0, BatchBuilder::new(Codec::None), &[]);
    request.topic_data[0].partition_data[0].records = Some(builder.build().bytes().clone());
    auditor.send("a redrive", RequestTarget::Leader(source.key(0)), &request, OK).await.map(drop)
}
