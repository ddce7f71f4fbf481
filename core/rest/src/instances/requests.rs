//! What a client asks of its instance.

use super::fields::Fields;
use super::settings::positive;
use crate::{Code, InstanceAction, Problem, Query};
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_core::time::Timestamp;
use serde_json::Value;
use std::fmt;
use std::time::Duration;

const TOPICS_MAX: usize = 1000;
const TOPIC_BYTES_MAX: usize = 249;
const TOPIC_NAME: &str = "the name of a topic: up to 249 letters, digits, '.', '_' and '-'";

/// A partition, by the name of its topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamedPartition {
    /// Its topic.
    pub topic: String,
    /// Its number.
    pub index: PartitionIndex,
}

impl fmt::Display for NamedPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {} of the topic {}", self.index, self.topic)
    }
}

/// An offset of a group, as Kafka stores it.
#[derive(Debug)]
pub struct NamedOffset {
    /// Where it applies.
    pub partition: NamedPartition,
    /// The next record to read.
    pub offset: Offset,
    /// A text of the client.
    pub metadata: String,
}

/// What an instance subscribes to.
#[derive(Debug)]
pub enum Topics {
    /// These topics.
    Named(Vec<String>),
    /// Those whose whole name matches this regular expression.
    Matching(String),
}

/// Where to go on in a partition.
#[derive(Clone, Copy, Debug)]
pub enum SeekTarget {
    /// At this record.
    Offset(Offset),
    /// At the first record of this time or later, or else at the end.
    Time(Timestamp),
    /// At the first record.
    Beginning,
    /// After the last record.
    End,
}

/// The parameters of one poll.
#[derive(Clone, Copy, Debug)]
pub struct PollLimits {
    /// `timeout`
    pub wait: Option<Duration>,
    /// `max_bytes`, which counts stored keys and values.
    pub bytes_max: usize,
}

/// One request to an instance.
#[derive(Debug)]
pub enum Command {
    /// Ends it.
    Delete,
    /// Commits these offsets, or else all that was handed out.
    Commit(Option<Vec<NamedOffset>>),
    /// Shows the committed offsets of these partitions, or else of all that it reads.
    Committed(Option<Vec<NamedPartition>>),
    /// Replaces its subscription.
    Subscribe(Topics),
    /// Shows its subscription.
    Subscription,
    /// Ends its subscription or assignment.
    Unsubscribe,
    /// Replaces the partitions that it reads without joining the group.
    Assign(Vec<NamedPartition>),
    /// Shows the partitions that it reads.
    Assignment,
    /// Moves in these partitions.
    Seek(Vec<(NamedPartition, SeekTarget)>),
    /// Moves in all partitions that it reads.
    SeekAll(SeekTarget),
    /// Hands out the next records.
    Poll(PollLimits),
}

/// Reads a date with a time of day.
type ParseTime = fn(&str) -> Option<Timestamp>;

impl Command {
    /// Reads a request.
    pub fn parse(
        action: InstanceAction,
        query: &Query,
        body: &[u8],
        parse_time: ParseTime,
    ) -> Result<Self, Problem> {
        let fields = |known: &[&str]| Fields::parse(body, Code::Invalid)?.only(known);
        let required_partitions = || {
            let mut fields = fields(&["partitions"])?;
            partitions(&mut fields)?.ok_or_else(|| fields.missing("partitions"))
        };
        // An empty list means what it means to Java's consumer.
        let seek_to = |target, named: Vec<NamedPartition>| match named.is_empty() {
            true => Self::SeekAll(target),
            false => Self::Seek(named.into_iter().map(|partition| (partition, target)).collect()),
        };
        Ok(match action {
            InstanceAction::Delete => Self::Delete,
            InstanceAction::Commit => commit(fields(&["offsets"])?)?,
            InstanceAction::Committed => Self::Committed(partitions(&mut fields(&["partitions"])?)?),
            InstanceAction::Subscribe => subscribe(fields(&["topics", "topic_pattern", "topicPattern"])?)?,
            InstanceAction::Subscription => Self::Subscription,
            InstanceAction::Unsubscribe => Self::Unsubscribe,
            InstanceAction::Assign => match required_partitions()? {
                named if named.is_empty() => Self::Unsubscribe,
                named => Self::Assign(named),
            },
            InstanceAction::Assignment => Self::Assignment,
            InstanceAction::Seek => seek(fields(&["offsets", "timestamps"])?, parse_time)?,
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

/// Other fields are passed over, so that a client can send a record back as it got it.
fn partition(item: &mut Fields) -> Result<NamedPartition, Problem> {
    let topic = item
        .text("topic")?
        .filter(|name| is_topic_name(name))
        .ok_or_else(|| item.wrong("topic", TOPIC_NAME))?;
    let index = item.number("partition", 0..=i32::MAX.into())?.ok_or_else(|| item.missing("partition"))?;
    Ok(NamedPartition { topic, index: PartitionIndex(index as i32) })
}

fn partitions(fields: &mut Fields) -> Result<Option<Vec<NamedPartition>>, Problem> {
    fields.objects("partitions")?.map(|mut items| items.iter_mut().map(partition).collect()).transpose()
}

fn offset(item: &mut Fields, lowest: i64) -> Result<Offset, Problem> {
    item.number("offset", lowest..=i64::MAX - 1)?.map(Offset).ok_or_else(|| item.missing("offset"))
}

fn commit(mut fields: Fields) -> Result<Command, Problem> {
    let Some(items) = fields.objects("offsets")? else { return Ok(Command::Commit(None)) };
    let mut offsets = Vec::new();
    for mut item in items {
        offsets.push(NamedOffset {
            partition: partition(&mut item)?,
            // The client names the last record that is done.
            offset: offset(&mut item, -1)?.plus(1),
            metadata: item.text("metadata")?.unwrap_or_default(),
        });
    }
    Ok(Command::Commit(Some(offsets)))
}

fn subscribe(fields: Fields) -> Result<Command, Problem> {
    let mut fields = fields.alias("topicPattern", "topic_pattern");
    let pattern = fields.text("topic_pattern")?.filter(|pattern| !pattern.is_empty());
    let items = match (fields.list("topics")?, pattern) {
        (None, None) => return Err(fields.missing("topics or topic_pattern")),
        (Some(items), Some(_)) if !items.is_empty() => {
            return Err(Problem::new(
                Code::IllegalState,
                "A subscription has topics or a topic_pattern. Leave one out.",
            ));
        }
        (_, Some(pattern)) => return Ok(Command::Subscribe(Topics::Matching(pattern))),
        (Some(items), None) => items,
    };
    if items.len() > TOPICS_MAX {
        return Err(
            fields.wrong("topics", &format!("at most {TOPICS_MAX} names. Use topic_pattern for more"))
        );
    }
    let mut names = Vec::new();
    for (index, item) in items.into_iter().enumerate() {
        match item {
            Value::String(name) if is_topic_name(&name) => names.push(name),
            _ => return Err(fields.wrong(&format!("topics[{index}]"), TOPIC_NAME)),
        }
    }
    Ok(if names.is_empty() { Command::Unsubscribe } else { Command::Subscribe(Topics::Named(names)) })
}

fn seek(mut fields: Fields, parse_time: ParseTime) -> Result<Command, Problem> {
    let offsets = fields.objects("offsets")?;
    let times = fields.objects("timestamps")?;
    if offsets.is_none() && times.is_none() {
        return Err(fields.missing("offsets or timestamps"));
    }
    let mut targets = Vec::new();
    for mut item in offsets.unwrap_or_default() {
        targets.push((partition(&mut item)?, SeekTarget::Offset(offset(&mut item, 0)?)));
    }
    for mut item in times.unwrap_or_default() {
        let text = item.text("timestamp")?.ok_or_else(|| item.missing("timestamp"))?;
        let time = text.parse().ok().map(time_of_number).or_else(|| parse_time(&text));
        let time = time.ok_or_else(|| item.wrong("timestamp", "a time such as 2026-05-04T12:00:00Z"))?;
        // Negative times have other meanings in ListOffsets.
        targets.push((partition(&mut item)?, SeekTarget::Time(time.max(Timestamp(0)))));
    }
    Ok(Command::Seek(targets))
}

/// Java writes a time as seconds since 1970, and records show milliseconds.
const fn time_of_number(number: i64) -> Timestamp {
    /// The year 1973 in milliseconds, and 5138 in seconds.
    const SECONDS_MAX: i64 = 100_000_000_000;
    Timestamp(if number < SECONDS_MAX { number.saturating_mul(1000) } else { number })
}
