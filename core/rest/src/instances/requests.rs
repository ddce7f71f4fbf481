//! Parses the requests that a client sends to its consumer instance.

use super::fields::JsonFields;
use super::settings::positive;
use crate::{InstanceAction, QueryParameters, RestApiError, RestErrorCode};
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::time::Timestamp;
use serde_json::Value;
use std::fmt;
use std::time::Duration;

const TOPICS_MAX: usize = 1000;
const TOPIC_BYTES_MAX: usize = 249;
const TOPIC_NAME: &str = "the name of a topic: up to 249 letters, digits, '.', '_' and '-'";

/// A partition, identified by topic name and index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamedPartition {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub index: PartitionIndex,
}

impl fmt::Display for NamedPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {} of the topic {}", self.index, self.topic)
    }
}

/// A consumer group's offset for one partition, in the form in which Kafka stores it.
#[derive(Debug)]
pub struct NamedOffset {
    /// The partition to which the offset applies.
    pub partition: NamedPartition,
    /// The offset of the next record to read.
    pub offset: Offset,
    /// Arbitrary text that the client stores with the offset.
    pub metadata: String,
}

/// The topics to which a consumer instance subscribes.
#[derive(Debug)]
pub enum TopicSubscription {
    /// An explicit list of topic names.
    Named(Vec<String>),
    /// All topics whose entire name matches this regular expression.
    Matching(String),
}

/// The position to which a seek moves a consumer instance in a partition.
#[derive(Clone, Copy, Debug)]
pub enum SeekTarget {
    /// The record at this offset.
    Offset(Offset),
    /// The first record with this timestamp or a later one, or the end of the partition if there is none.
    Time(Timestamp),
    /// The first record of the partition.
    Beginning,
    /// The position after the last record of the partition.
    End,
}

/// The query parameters that limit the duration and response size of one poll.
#[derive(Clone, Copy, Debug)]
pub struct PollLimits {
    /// The `timeout` parameter: the maximum time to wait for records. `None` selects the instance's default.
    pub wait: Option<Duration>,
    /// The `max_bytes` parameter: the maximum total size of the returned keys and values, as stored. The first
    /// record is returned regardless of its size.
    pub bytes_max: usize,
}

/// A parsed request to a consumer instance.
#[derive(Debug)]
pub enum InstanceCommand {
    /// Deletes the instance.
    Delete,
    /// Commits the given offsets, or with `None` the offsets of all records delivered so far.
    Commit(Option<Vec<NamedOffset>>),
    /// Returns the committed offsets of the given partitions, or with `None` of all partitions that the
    /// instance reads.
    Committed(Option<Vec<NamedPartition>>),
    /// Replaces the instance's subscription.
    Subscribe(TopicSubscription),
    /// Returns the instance's subscription.
    Subscription,
    /// Clears the instance's subscription or manual assignment.
    Unsubscribe,
    /// Replaces the instance's manual assignment: the partitions that it reads without joining the group.
    Assign(Vec<NamedPartition>),
    /// Returns the partitions that the instance reads.
    Assignment,
    /// Seeks to the given target in each listed partition.
    Seek(Vec<(NamedPartition, SeekTarget)>),
    /// Seeks to the target in all partitions that the instance reads.
    SeekAll(SeekTarget),
    /// Returns the next records to the client.
    Poll(PollLimits),
}

/// A function that parses a date and time, and returns `None` for invalid text.
type ParseTime = fn(&str) -> Option<Timestamp>;

impl InstanceCommand {
    /// Parses the query parameters and body of a request for `action`.
    pub fn parse(
        action: InstanceAction,
        query: &QueryParameters,
        body: &[u8],
        parse_time: ParseTime,
    ) -> Result<Self, RestApiError> {
        let fields = |known: &[&str]| JsonFields::parse(body, RestErrorCode::Invalid)?.deny_unknown(known);
        let required_partitions = || {
            let mut fields = fields(&["partitions"])?;
            parse_partitions(&mut fields)?.ok_or_else(|| fields.missing("partitions"))
        };
        // An empty list means all assigned partitions, as in the Java consumer.
        let seek_to = |target, listed: Vec<NamedPartition>| match listed.is_empty() {
            true => Self::SeekAll(target),
            false => Self::Seek(listed.into_iter().map(|partition| (partition, target)).collect()),
        };
        Ok(match action {
            InstanceAction::Delete => Self::Delete,
            InstanceAction::Commit => parse_commit(fields(&["offsets"])?)?,
            InstanceAction::Committed => Self::Committed(parse_partitions(&mut fields(&["partitions"])?)?),
            InstanceAction::Subscribe => {
                parse_subscribe(fields(&["topics", "topic_pattern", "topicPattern"])?)?
            }
            InstanceAction::Subscription => Self::Subscription,
            InstanceAction::Unsubscribe => Self::Unsubscribe,
            InstanceAction::Assign => match required_partitions()? {
                listed if listed.is_empty() => Self::Unsubscribe,
                listed => Self::Assign(listed),
            },
            InstanceAction::Assignment => Self::Assignment,
            InstanceAction::Seek => parse_seek(fields(&["offsets", "timestamps"])?, parse_time)?,
            InstanceAction::SeekToBeginning => seek_to(SeekTarget::Beginning, required_partitions()?),
            InstanceAction::SeekToEnd => seek_to(SeekTarget::End, required_partitions()?),
            InstanceAction::Records => Self::Poll(PollLimits {
                wait: positive(query.number("timeout")?).map(|ms| Duration::from_millis(ms as u64)),
                bytes_max: positive(query.number("max_bytes")?).unwrap_or(usize::MAX),
            }),
        })
    }
}

fn is_topic_name(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=TOPIC_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_legal)
}

/// Parses the `topic` and `partition` fields of a list item. Other fields are ignored, so a client can send
/// back a record exactly as it received it.
fn parse_partition(item: &mut JsonFields) -> Result<NamedPartition, RestApiError> {
    let topic = item
        .text("topic")?
        .filter(|name| is_topic_name(name))
        .ok_or_else(|| item.invalid("topic", TOPIC_NAME))?;
    let index = item.number("partition", 0..=i32::MAX.into())?.ok_or_else(|| item.missing("partition"))?;
    Ok(NamedPartition { topic, index: PartitionIndex(index as i32) })
}

fn parse_partitions(fields: &mut JsonFields) -> Result<Option<Vec<NamedPartition>>, RestApiError> {
    fields.objects("partitions")?.map(|mut items| items.iter_mut().map(parse_partition).collect()).transpose()
}

fn parse_offset(item: &mut JsonFields, lowest: i64) -> Result<Offset, RestApiError> {
    item.number("offset", lowest..=i64::MAX - 1)?.map(Offset).ok_or_else(|| item.missing("offset"))
}

fn parse_commit(mut fields: JsonFields) -> Result<InstanceCommand, RestApiError> {
    let Some(items) = fields.objects("offsets")? else { return Ok(InstanceCommand::Commit(None)) };
    let mut offsets = Vec::new();
    for mut item in items {
        offsets.push(NamedOffset {
            partition: parse_partition(&mut item)?,
            // The client sends the offset of the last processed record, but Kafka stores the next offset.
            offset: parse_offset(&mut item, -1)?.plus(1),
            metadata: item.text("metadata")?.unwrap_or_default(),
        });
    }
    Ok(InstanceCommand::Commit(Some(offsets)))
}

fn parse_subscribe(fields: JsonFields) -> Result<InstanceCommand, RestApiError> {
    let mut fields = fields.alias("topicPattern", "topic_pattern")?;
    let pattern = fields.text("topic_pattern")?.filter(|pattern| !pattern.is_empty());
    let items = match (fields.list("topics")?, pattern) {
        (None, None) => return Err(fields.missing("topics or topic_pattern")),
        (Some(items), Some(_)) if !items.is_empty() => {
            return Err(RestApiError::new(
                RestErrorCode::IllegalState,
                "A subscription has topics or a topic_pattern. Leave one out.",
            ));
        }
        (_, Some(pattern)) => return Ok(InstanceCommand::Subscribe(TopicSubscription::Matching(pattern))),
        (Some(items), None) => items,
    };
    if items.len() > TOPICS_MAX {
        return Err(
            fields.invalid("topics", &format!("at most {TOPICS_MAX} names. Use topic_pattern for more"))
        );
    }
    let mut names = Vec::new();
    for (index, item) in items.into_iter().enumerate() {
        match item {
            Value::String(name) if is_topic_name(&name) => names.push(name),
            _ => return Err(fields.invalid(&format!("topics[{index}]"), TOPIC_NAME)),
        }
    }
    Ok(if names.is_empty() {
        InstanceCommand::Unsubscribe
    } else {
        InstanceCommand::Subscribe(TopicSubscription::Named(names))
    })
}

fn parse_seek(mut fields: JsonFields, parse_time: ParseTime) -> Result<InstanceCommand, RestApiError> {
    let offsets = fields.objects("offsets")?;
    let times = fields.objects("timestamps")?;
    if offsets.is_none() && times.is_none() {
        return Err(fields.missing("offsets or timestamps"));
    }
    let mut targets = Vec::new();
    for mut item in offsets.unwrap_or_default() {
        targets.push((parse_partition(&mut item)?, SeekTarget::Offset(parse_offset(&mut item, 0)?)));
    }
    for mut item in times.unwrap_or_default() {
        let text = item.text("timestamp")?.ok_or_else(|| item.missing("timestamp"))?;
        let time = text.parse().ok().map(timestamp_from_number).or_else(|| parse_time(&text));
        let time = time.ok_or_else(|| item.invalid("timestamp", "a time such as 2026-05-04T12:00:00Z"))?;
        // Negative times have other meanings in ListOffsets.
        targets.push((parse_partition(&mut item)?, SeekTarget::Time(time.max(Timestamp(0)))));
    }
    Ok(InstanceCommand::Seek(targets))
}

/// Converts a number to a timestamp. Java serializes a time as seconds since the Unix epoch, while records
/// carry milliseconds, so the unit is inferred from the magnitude.
const fn timestamp_from_number(number: i64) -> Timestamp {
    /// The threshold below which a number is interpreted as seconds. It is the year 1973 in milliseconds, and
    /// the year 5138 in seconds.
    const SECONDS_MAX: i64 = 100_000_000_000;
    Timestamp(if number < SECONDS_MAX { number.saturating_mul(1000) } else { number })
}
