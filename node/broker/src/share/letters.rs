//! Dead letters: records that a share group gives up, written to the group's topic for them (KIP-1191).
//!
//! ```text
//!  ShareCell ─Bury─▶ read the records ─▶ one batch for each piece ─▶ the leader of the letters' partition, here or elsewhere
//!            ◀─Buried / BuryFailed── stored on all in-sync replicas, or not: then it is tried again
//! ```
//!
//! Until its letter is stored, a record stays with the group: nobody gets it, and it holds nobody up. After a fail-over in
//! between there may be a second letter, never none.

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

/// No field of a record needs more bytes for its length.
const FIELD_OVERHEAD_BYTES: usize = 5;

/// Nor a record for what else is in it, its part of the batch's header included.
const RECORD_OVERHEAD_BYTES: usize = 100;

/// What a letter needs beside the record itself: its headers, and the batch around it.
const LETTER_OVERHEAD_BYTES: i32 = 64 << 10;

/// Why dead letters are not written. They are tried again.
#[derive(Debug)]
pub(super) enum Unwritten {
    /// The topic is being created.
    Creating,
    /// There is no topic, and the broker creates none.
    NoTopic(String),
    /// The topic does not let groups write.
    NotAllowed(String),
    /// The partition's new leader does not know yet that the records are committed.
    Uncommitted,
    /// The records are on their way from the object store.
    Later(Goal),
    /// Nobody leads the letters' partition.
    NoLeader(String),
    /// This topic is compacted, and the letters have no keys: their records have none, or are not copied.
    NoKey { topic: String, copies_record: bool },
    /// The leader of the letters' partition has not stored them.
    Refused(String, ErrorCode),
    /// A letter is larger than this topic takes.
    TooLarge(String),
    /// Another broker leads by now, and writes what is owed.
    Deposed,
    /// The records cannot be read, or the letters not be stored.
    Failed(String),
}

/// Where the records lie.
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

/// What became of dead letters that were to be written.
#[derive(Debug)]
pub(super) struct Written {
    /// These were written together.
    pub(super) letters: Vec<Bury>,
    /// How many letters that makes.
    pub(super) count: u64,
    /// How many records got none: they are letters that were where theirs would go before.
    pub(super) stayed: u64,
    /// Whether they are stored.
    pub(super) result: Result<(), Unwritten>,
    /// These did not fit beside them.
    pub(super) left: Vec<Bury>,
}

/// Writes the dead letters of these records, as many as fit into a batch; `then` hears what became of them, or why none can be
/// written now. Blocks while it reads.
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
        // Everything that was to be written is gone from the log, or needs no letter.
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

/// A batch of letters and its way.
struct Prepared {
    to: TopicPartition,
    leader: BrokerId,
    /// `None` if the log has none of the records any more.
    batch: Option<Vec<u8>>,
    /// Whether the topic would refuse them, because it needs keys.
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
                // The letters so far leave now, so that their block is not needed again.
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

/// Letters that become one batch.
struct LetterBatch<'a> {
    /// Topic and partition of the records, and the group that gives them up.
    of: (&'a str, PartitionIndex, &'a str),
    /// The letters' topic.
    to: &'a str,
    builder: Builder,
    bytes: usize,
    count: u64,
    stayed: u64,
    bytes_max: usize,
    copies_record: bool,
    /// Whether the letters' topic is compacted.
    needs_keys: bool,
    /// Whether it is, and these letters have no keys.
    lacks_keys: bool,
    now: Timestamp,
}

impl LetterBatch<'_> {
    /// Adds the letter of a record. `false` if it does not fit beside those that are there.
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
        // A batch is refused as a whole, so letters that the topic takes do not go with those that it refuses.
        let lacks_key = self.needs_keys && key.is_none();
        if self.count > 0 && lacks_key != self.lacks_keys {
            return false;
        }
        self.lacks_keys = lacks_key;
        if bytes > self.bytes_max {
            // It was small enough where it comes from, perhaps because it was compressed.
            self.builder = Builder::new(codec);
        }
        self.bytes += bytes;
        self.count += 1;
        // Retention is to count from now, however old the record is.
        self.builder.push(self.now, key, value, &headers);
        true
    }
}

/// Where the letters of a partition go: to the same one always, so that they keep their order.
fn place(topic: &Topic, of: PartitionIndex) -> Option<(TopicPartition, BrokerId)> {
    let partition = PartitionIndex(of.0 % topic.partition_count().max(1));
    let leader = topic.partitions.get(&partition)?.leader?;
    Some((TopicPartition { topic_id: topic.id, partition }, leader))
}

/// Reads the records from `first` to `last` that the log has, until `take` wants no more: then this is the one that it did not
/// take.
fn read(
    source: &Source<'_>,
    first: Offset,
    last: Offset,
    mut take: impl FnMut(&Record, Codec) -> bool,
) -> Result<Option<Offset>, Unwritten> {
    let failed = |why: &dyn fmt::Display| Unwritten::Failed(format!("the records cannot be read: {why}"));
    // One batch comes whole whatever its size.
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
            // What retention has deleted needs no letter.
            Err(ErrorCode::OffsetOutOfRange) => {
                let (_, log_start) = source.partition.watermarks().map_err(|code| failed(&code.name()))?;
                if log_start <= next {
                    return Ok(None);
                }
                next = log_start;
                continue;
            }
            // Nor does what the disk has damaged: there is nothing left to put into one.
            Err(code @ ErrorCode::CorruptMessage) => {
                let readable = source.partition.readable_from(next);
                next = readable.ok_or_else(|| failed(&code.name()))?;
                continue;
            }
            // Its replica may be gone from here, too.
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
                // The rest of them was compacted.
                true => Ok(None),
                false => Err(Unwritten::Uncommitted),
            };
        }
    }
    Ok(None)
}

/// Stores letters that another leader has written, or this one.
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
        let then = then.take().expect("asked for once");
        Waiter::Produced(Box::new(move |result| then(result.map(drop).map_err(|error| error.code))))
    });
    if let (Some(answer), Some(then)) = (answer, then) {
        then(answer.map(drop).map_err(|error| error.code));
    }
}

/// Has the topic created, if the broker may do that. Whoever needs it tries again.
fn create(shares: &Shares, name: &str, source: &Partition) {
    let largest = source.config().message_bytes_max.saturating_add(LETTER_OVERHEAD_BYTES);
    // A letter is to outlive what the record would have outlived.
    let image = shares.view.image();
    let replicas = image.partition(source.id()).map_or(1, |state| state.replicas.len());
    let active = image.brokers().filter(|(_, broker)| broker.is_active()).count();
    shares.creations.create_topic(
        name,
        i16::try_from(replicas.min(active)).unwrap_or(1),
        &[
            ("errors.deadletterqueue.group.enable", "true"),
            // They are to wait for somebody who reads them.
            ("retention.ms", "-1"),
            ("max.message.bytes", &largest.to_string()),
        ],
    );
}
