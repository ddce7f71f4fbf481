//! Writes dead letters: the records that a share group gives up go to the group's dead-letter topic (KIP-1191).
//!
//! The share cell requests dead letters for ranges of records. This module reads the records, builds one batch
//! at a time, and sends it to the leader of the dead-letter partition, which may be this broker. The cell then
//! learns whether all in-sync replicas have stored the batch, and retries if not.
//!
//! Until its dead letter is stored, a record stays pending in the group: no member receives it, and it blocks
//! no other record. A failover in between can cause a duplicate dead letter, but never a missing one.

use super::Shares;
use super::cell::is_deposed;
use crate::partition::{Partition, Waiter};
use crate::view::View;
use highwater_core::batch::{self, Builder, Codec, Record, validate};
use highwater_core::config::ShareGroupConfig;
use highwater_core::coordinator::share_state::ShareKey;
use highwater_core::coordinator::share_state::peer::{ShareAnswer, ShareQuestion};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use highwater_core::metadata::Topic;
use highwater_core::replica::{Acks, FetchFrom, Isolation};
use highwater_core::share::{Bury, GivenUp, letter_headers};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_tier::cold::{Goal, Unread, Wanted};
use std::fmt;

/// The maximum number of bytes that encode the length of a record's key, value or header field.
const FIELD_OVERHEAD_BYTES: usize = 5;

/// An upper bound on the bytes that a record needs besides its key, value and headers, including its share of
/// the batch header.
const RECORD_OVERHEAD_BYTES: usize = 100;

/// The bytes that a dead letter may need in addition to the original record, for its headers and the enclosing
/// batch.
const LETTER_OVERHEAD_BYTES: i32 = 64 << 10;

/// The reason why dead letters were not written. The write is retried.
#[derive(Debug)]
pub(super) enum Unwritten {
    /// The dead-letter topic is being created.
    Creating,
    /// The dead-letter topic does not exist, and its automatic creation is disabled.
    NoTopic(String),
    /// The topic's configuration does not allow its use as a dead-letter topic.
    NotAllowed(String),
    /// The source partition's new leader does not know yet that the records are committed.
    Uncommitted,
    /// The records are still being read from the object store.
    Later(Goal),
    /// The target partition in the dead-letter topic has no leader.
    NoLeader(String),
    /// The dead-letter topic is compacted, but the dead letters have no keys, because their records have none
    /// or are not copied.
    NoKey { topic: String, copies_record: bool },
    /// The leader of the dead-letter partition rejected the batch or did not reply.
    Refused(String, ErrorCode),
    /// A dead letter exceeds the size limit of the dead-letter topic.
    TooLarge(String),
    /// Another broker now leads the source partition, and will write the outstanding dead letters.
    Deposed,
    /// Reading the records or storing the dead letters failed for the given reason.
    Failed(String),
}

/// The share partition whose records are being dead-lettered.
pub(super) struct Source<'a> {
    pub(super) key: &'a ShareKey,
    pub(super) partition: &'a Partition,
    pub(super) leader_epoch: LeaderEpoch,
}

impl fmt::Display for Unwritten {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Creating => f.write_str("their topic is being created"),
            Self::NoTopic(topic) => write!(
                f,
                "there is no topic {topic}, and errors.deadletterqueue.auto.create.topics.enable is false"
            ),
            Self::NotAllowed(topic) => {
                write!(f, "topic {topic} needs errors.deadletterqueue.group.enable=true")
            }
            Self::Uncommitted => f.write_str("their records are not known to be committed yet"),
            Self::Later(_) => f.write_str("their records are on their way from the object store"),
            Self::NoLeader(topic) => write!(f, "their partition of topic {topic} has no leader"),
            Self::NoKey { topic, copies_record } => {
                let why = if *copies_record {
                    "their records have none"
                } else {
                    "errors.deadletterqueue.copy.record.enable is false"
                };
                write!(
                    f,
                    "topic {topic} is compacted and takes no dead-letter record without a key, but {why}; set \
                     cleanup.policy=delete for that topic"
                )
            }
            Self::Refused(
                topic,
                code @ (ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend),
            ) => {
                write!(
                    f,
                    "topic {topic} has fewer replicas in sync than its min.insync.replicas ({})",
                    code.name()
                )
            }
            Self::Refused(topic, code) => write!(f, "topic {topic} has not stored them ({})", code.name()),
            Self::TooLarge(topic) => {
                write!(
                    f,
                    "a dead-letter record is larger than max.message.bytes or segment.bytes of topic {topic}"
                )
            }
            Self::Deposed => f.write_str("another broker leads the partition"),
            Self::Failed(why) => f.write_str(why),
        }
    }
}

/// The outcome of an attempt to write one batch of dead letters.
#[derive(Debug)]
pub(super) struct Written {
    /// The requests that this batch covered.
    pub(super) letters: Vec<Bury>,
    /// The number of dead letters in the batch.
    pub(super) count: u64,
    /// The number of records that got no dead letter, because they are dead letters that have already been
    /// through the target topic.
    pub(super) stayed: u64,
    /// `Ok` if the batch was stored, or if there was nothing to store.
    pub(super) result: Result<(), Unwritten>,
    /// The requests that did not fit into this batch and still have to be written.
    pub(super) left: Vec<Bury>,
}

/// Writes the dead letters for as many of `requests` as fit into one batch. `on_result` receives the outcome,
/// or the reason why nothing can be written now. Blocks while it reads the records.
pub(super) fn write(
    shares: &Shares,
    source: &Source<'_>,
    config: &ShareGroupConfig,
    letters: &[Bury],
    then: impl FnOnce(Result<Written, Unwritten>) + Send + 'static,
) {
    let Prepared { to, leader, batch, lacks_keys, letters, count, stayed, left } =
        match prepare(shares, source, config, letters) {
            Err(why) => return then(Err(why)),
            Ok(prepared) => prepared,
        };
    let Some(batch) = batch else {
        // All requested records have been deleted from the log or need no dead letter.
        return then(Ok(Written { letters, count, stayed, result: Ok(()), left }));
    };
    let topic = config.dead_letter_topic.clone().unwrap_or_default();
    if lacks_keys {
        let result = Err(Unwritten::NoKey { topic, copies_record: config.copies_record });
        return then(Ok(Written { letters, count, stayed, result, left }));
    }
    let question = ShareQuestion::Letters { partition: to, batch };
    shares.states.ask_broker(leader, question, move |answer| {
        let result = match answer {
            Ok(ShareAnswer::Letters(Ok(()))) => Ok(()),
            Ok(ShareAnswer::Letters(Err(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge))) => {
                Err(Unwritten::TooLarge(topic))
            }
            Ok(ShareAnswer::Letters(Err(error))) | Err(error) => Err(Unwritten::Refused(topic, error)),
            Ok(_) => Err(Unwritten::Failed("another question was answered".to_owned())),
        };
        then(Ok(Written { letters, count, stayed, result, left }));
    });
}

/// An encoded batch of dead letters, with its target partition and the requests that it covers.
struct Prepared {
    to: TopicPartition,
    leader: BrokerId,
    /// The encoded batch, or `None` if no record needs a dead letter or is still in the log.
    batch: Option<Vec<u8>>,
    /// Whether the dead-letter topic would reject the batch, because it is compacted and the dead letters have
    /// no keys.
    lacks_keys: bool,
    letters: Vec<Bury>,
    count: u64,
    stayed: u64,
    left: Vec<Bury>,
}

fn prepare(
    shares: &Shares,
    source: &Source<'_>,
    config: &ShareGroupConfig,
    letters: &[Bury],
) -> Result<Prepared, Unwritten> {
    let name = config.dead_letter_topic.clone().unwrap_or_default();
    let image = shares.view.image();
    let Some(topic) = image.topic(&name) else {
        if !shares.view.broker_config().share.creates_dead_letter_topics {
            return Err(Unwritten::NoTopic(name));
        }
        create(shares, &name, source.partition);
        return Err(Unwritten::Creating);
    };
    let topic_config = shares.view.topic_config(&image, topic.id);
    if !topic_config.takes_dead_letters {
        return Err(Unwritten::NotAllowed(name));
    }
    let ShareKey { group_id, partition } = source.key;
    let (to, leader) = place(topic, partition.partition).ok_or_else(|| Unwritten::NoLeader(name.clone()))?;
    let mut batch = LetterBatch {
        of: (source.partition.topic(), partition.partition, group_id),
        to: &name,
        builder: Builder::new(Codec::None),
        bytes: 0,
        count: 0,
        stayed: 0,
        bytes_max: usize::try_from(topic_config.message_bytes_max.min(topic_config.segment_bytes))
            .unwrap_or(0),
        copies_record: config.copies_record,
        needs_keys: topic_config.cleanup_policy.compact,
        lacks_keys: false,
        now: shares.shell.clock.now().wall,
    };
    let (mut taken, mut left): (Vec<Bury>, Vec<Bury>) = (Vec::new(), Vec::new());
    for letter in letters {
        let stopped_at = if left.is_empty() {
            let take = |record: &Record, codec: Codec| batch.add(letter, (record, codec));
            match read(source, letter.first, letter.last, take) {
                // Send the dead letters collected so far now, so that their block need not be read again.
                Err(Unwritten::Later(Goal::Offset(next))) if next > letter.first || !taken.is_empty() => {
                    Some(next)
                }
                stopped_at => stopped_at?,
            }
        } else {
            Some(letter.first)
        };
        match stopped_at {
            None => taken.push(letter.clone()),
            Some(next) => {
                if next > letter.first {
                    taken.push(Bury { last: next.plus(-1), ..letter.clone() });
                }
                left.push(Bury { first: next, ..letter.clone() });
            }
        }
    }
    let LetterBatch { builder, count, stayed, lacks_keys, .. } = batch;
    let batch = (count > 0).then(|| builder.build().bytes().to_vec());
    Ok(Prepared { to, leader, batch, lacks_keys, letters: taken, count, stayed, left })
}

/// Collects dead letters into one record batch.
struct LetterBatch<'a> {
    /// The source topic and partition of the records, and the id of the group that gave them up.
    of: (&'a str, PartitionIndex, &'a str),
    /// The name of the dead-letter topic.
    to: &'a str,
    builder: Builder,
    bytes: usize,
    count: u64,
    stayed: u64,
    bytes_max: usize,
    copies_record: bool,
    /// Whether the dead-letter topic is compacted, and therefore requires keys.
    needs_keys: bool,
    /// Whether the topic requires keys and the dead letters in this batch have none.
    lacks_keys: bool,
    now: Timestamp,
}

impl LetterBatch<'_> {
    /// Adds the dead letter for a record. Returns `false` if it must go into a later batch.
    fn add(&mut self, letter: &Bury, (record, codec): (&Record, Codec)) -> bool {
        let (topic, partition, group_id) = self.of;
        let given_up = GivenUp { topic, partition, record, group_id };
        let headers = letter_headers(given_up, self.copies_record, letter, self.to, self.now);
        let Some(headers) = headers else {
            self.stayed += 1;
            return true;
        };
        let (key, value) = match self.copies_record {
            true => (record.key.as_deref(), record.value.as_deref()),
            false => (None, None),
        };
        let size = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len) + FIELD_OVERHEAD_BYTES;
        let of_headers = headers.iter().map(|header| size(Some(&header.key)) + size(header.value.as_deref()));
        let bytes = size(key) + size(value) + of_headers.sum::<usize>() + RECORD_OVERHEAD_BYTES;
        if self.bytes > 0 && self.bytes + bytes > self.bytes_max {
            return false;
        }
        // A batch is accepted or rejected as a unit, so do not mix dead letters that the topic accepts with
        // ones that it rejects.
        let lacks_key = self.needs_keys && key.is_none();
        if self.count > 0 && lacks_key != self.lacks_keys {
            return false;
        }
        self.lacks_keys = lacks_key;
        if bytes > self.bytes_max {
            // The record fitted into its source topic, perhaps only because it was compressed, so use the same
            // codec.
            self.builder = Builder::new(codec);
        }
        self.bytes += bytes;
        self.count += 1;
        // Use the current time, so that retention counts from now regardless of the record's age.
        self.builder.push(self.now, key, value, &headers);
        true
    }
}

/// Returns the dead-letter partition for a source partition, with its leader, or `None` if it has no leader.
/// The mapping is fixed, so that dead letters stay in order.
fn place(topic: &Topic, of: PartitionIndex) -> Option<(TopicPartition, BrokerId)> {
    let partition = PartitionIndex(of.0 % topic.partition_count().max(1));
    let leader = topic.partitions.get(&partition)?.leader?;
    Some((TopicPartition { topic_id: topic.id, partition }, leader))
}

/// Passes the log's records from `first` to `last` inclusive to `add_record`. If that returns `false`, stops
/// and returns the offset of the declined record.
fn read(
    source: &Source<'_>,
    first: Offset,
    last: Offset,
    mut take: impl FnMut(&Record, Codec) -> bool,
) -> Result<Option<Offset>, Unwritten> {
    let failed = |why: &dyn fmt::Display| Unwritten::Failed(format!("the records cannot be read: {why}"));
    // A fetch always returns at least one complete batch, even if it is larger than `step_bytes`.
    let step_bytes = source.partition.with_log(|log| log.config().step_bytes).map_err(|why| failed(&why))?;
    let mut next = first;
    while next <= last {
        let from = FetchFrom {
            offset: next,
            current_leader_epoch: Some(source.leader_epoch),
            last_fetched_epoch: None,
            isolation: Isolation::ReadUncommitted,
            from_follower: false,
        };
        let fetched = match source.partition.fetch(from, step_bytes, true) {
            Ok(fetched) => fetched,
            // Records that retention has deleted need no dead letter.
            Err(ErrorCode::OffsetOutOfRange) => {
                let (_, log_start) = source.partition.watermarks().map_err(|code| failed(&code.name()))?;
                if log_start <= next {
                    return Ok(None);
                }
                next = log_start;
                continue;
            }
            // Records that are damaged on disk get no dead letter, because there is nothing left to copy.
            Err(code @ ErrorCode::CorruptMessage) => {
                let readable = source.partition.readable_from(next);
                next = readable.ok_or_else(|| failed(&code.name()))?;
                continue;
            }
            // The partition may also have been removed from this broker.
            Err(code) if is_deposed(code) || code == ErrorCode::UnknownTopicOrPartition => {
                return Err(Unwritten::Deposed);
            }
            Err(code) => return Err(failed(&code.name())),
        };
        let bytes = match &fetched.cold {
            None => fetched.plan.read().map_err(|error| failed(&error))?,
            Some(log) => {
                let wanted = Wanted {
                    offset: next,
                    until: fetched.bounds.end.min(last.plus(1)),
                    offsets_max: usize::MAX,
                    isolation: from.isolation,
                    limit: ReadLimit { bytes_max: step_bytes, at_least_one_batch: true },
                };
                match source.partition.read_cold(log, &wanted) {
                    Ok(batches) => batches.bytes,
                    Err(Unread::Later(goal)) => return Err(Unwritten::Later(goal)),
                    Err(Unread::Unavailable) => return Err(failed(&"the object store fails")),
                    Err(Unread::Damaged { .. }) => {
                        return Err(failed(&"their object in the store is damaged or missing"));
                    }
                    Err(Unread::Lost { next: readable }) => {
                        next = readable;
                        continue;
                    }
                }
            }
        };
        let before = next;
        for (header, batch) in
            batch::whole_batches(bytes).take_while(|(header, _)| header.base_offset <= last)
        {
            if !header.attributes.is_control() {
                let codec = header.attributes.codec().unwrap_or(Codec::None);
                for record in batch::records(&batch).map_err(|error| failed(&error))? {
                    let record = record.map_err(|error| failed(&error))?;
                    if (next..=last).contains(&record.offset) && !take(&record, codec) {
                        return Ok(Some(record.offset));
                    }
                }
            }
            next = next.max(header.next_offset());
        }
        if next == before {
            return match next < fetched.bounds.end {
                // Compaction has removed the remaining records.
                true => Ok(None),
                false => Err(Unwritten::Uncommitted),
            };
        }
    }
    Ok(None)
}

/// Appends a batch of dead letters to the local partition `target`, with `acks=all`. The batch comes from this
/// broker or another one.
pub(super) fn store(
    view: &View,
    at: TopicPartition,
    batch: Vec<u8>,
    then: impl FnOnce(Result<(), ErrorCode>) + Send + 'static,
) {
    let Some(partition) = view.partition_table().get(at) else {
        return then(Err(ErrorCode::NotLeaderOrFollower));
    };
    let rules =
        crate::partition::settings::batch_rules(&partition.config(), view.clock().now().wall, i16::MAX);
    let batch = match validate(batch.into(), &rules) {
        Ok(batch) => batch,
        Err(error) => return then(Err(error.code())),
    };
    let mut then = Some(then);
    let answer = partition.produce(batch, Acks::All, || {
        let then = then.take().expect("the waiter is created at most once");
        Waiter::Produced(Box::new(move |result| then(result.map(drop).map_err(|error| error.code))))
    });
    if let (Some(answer), Some(then)) = (answer, then) {
        then(answer.map(drop).map_err(|error| error.code));
    }
}

/// Requests the creation of the dead-letter topic, without waiting. The caller retries its write later.
fn create(shares: &Shares, name: &str, source: &Partition) {
    let largest = source.config().message_bytes_max.saturating_add(LETTER_OVERHEAD_BYTES);
    // Match the source's replication factor, so that a dead letter survives the same failures as its record.
    let image = shares.view.image();
    let replicas = image.partition(source.id()).map_or(1, |state| state.replicas.len());
    let active = image.brokers().filter(|(_, broker)| broker.is_active()).count();
    shares.creations.create_topic(
        name,
        i16::try_from(replicas.min(active)).unwrap_or(1),
        &[
            ("errors.deadletterqueue.group.enable", "true"),
            // Retain dead letters indefinitely, so that they are still there when an operator reads them.
            ("retention.ms", "-1"),
            ("max.message.bytes", &largest.to_string()),
        ],
    );
}
