//! Writes dead letters: the records that a share group gives up go to the group's dead-letter topic (KIP-1191).
//!
//! A `ShareCell`, the leader's state for one group and partition, requests dead letters for ranges of records.
//! This module reads the records, builds one batch at a time, and sends it to the leader of the dead-letter
//! partition, which may be this broker. The `ShareCell` then learns whether all in-sync replicas have stored
//! the batch, and retries if not.
//!
//! Until its dead letter is stored, a record stays pending in the group: no member receives it, and it blocks
//! no other record. A failover in between can cause a duplicate dead letter, but never a missing one.

use super::ShareService;
use super::cell::is_deposed;
use crate::partition::{Partition, PartitionWaiter};
use crate::view::NodeView;
use highwater_core::batch::{self, BatchBuilder, Codec, Record, validate};
use highwater_core::config::ShareGroupConfig;
use highwater_core::coordinator::share_state::ShareKey;
use highwater_core::coordinator::share_state::peer::{SharePeerReply, SharePeerRequest};
use highwater_core::fetch::ReadLimit;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use highwater_core::metadata::{PartitionState, Topic, cap_replication_factor};
use highwater_core::replica::{Acks, ConsumerFetchParams, Isolation};
use highwater_core::share::{DeadLetterRequest, FailedRecord, dead_letter_headers};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_tier::cold::{ColdReadError, ColdReadGoal, ColdReadRange};
use std::fmt;

/// The maximum number of bytes that encode the length of a record's key, value or header field.
const FIELD_OVERHEAD_BYTES: usize = 5;

/// An upper bound on the bytes that a record needs besides its key, value and headers, including its share of
/// the batch header.
const RECORD_OVERHEAD_BYTES: usize = 100;

/// The bytes that a dead letter may need in addition to the original record, for its headers and the enclosing
/// batch.
const DEAD_LETTER_OVERHEAD_BYTES: i32 = 64 << 10;

/// The reason why dead letters were not written. The write is retried, except after `Deposed`.
#[derive(Debug)]
pub(super) enum DeadLetterError {
    /// The dead-letter topic is being created.
    CreatingTopic,
    /// The dead-letter topic does not exist, and its automatic creation is disabled.
    NoTopic(String),
    /// The named topic lacks `errors.deadletterqueue.group.enable=true`, so it cannot be a dead-letter topic.
    NotAllowed(String),
    /// The records to copy to the dead-letter topic cannot be read yet. This broker has just become the source
    /// partition's leader, and does not know yet that they are committed.
    Uncommitted,
    /// The records are still being read from the object store.
    ColdReadPending(ColdReadGoal),
    /// The target partition in the named dead-letter topic has no leader.
    NoLeader(String),
    /// The dead-letter topic is compacted, but the dead letters have no keys, because their records have none
    /// or are not copied.
    NoKey { topic: String, should_copy_record: bool },
    /// The partition leader of the named dead-letter topic rejected the batch or did not reply.
    Rejected(String, ErrorCode),
    /// A dead letter exceeds the size limit of the named dead-letter topic.
    TooLarge(String),
    /// This broker no longer leads the source partition. The new leader will write the outstanding dead
    /// letters.
    Deposed,
    /// Reading the records or storing the dead letters failed for the given reason.
    Failed(String),
}

/// The share partition whose records are being dead-lettered.
pub(super) struct DeadLetterSource<'a> {
    pub(super) key: &'a ShareKey,
    pub(super) partition: &'a Partition,
    pub(super) leader_epoch: LeaderEpoch,
}

impl fmt::Display for DeadLetterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreatingTopic => f.write_str("their topic is being created"),
            Self::NoTopic(topic) => write!(
                f,
                "there is no topic {topic}, and errors.deadletterqueue.auto.create.topics.enable is false"
            ),
            Self::NotAllowed(topic) => {
                write!(f, "topic {topic} needs errors.deadletterqueue.group.enable=true")
            }
            Self::Uncommitted => f.write_str("their records are not known to be committed yet"),
            Self::ColdReadPending(_) => f.write_str("their records are on their way from the object store"),
            Self::NoLeader(topic) => write!(f, "their partition of topic {topic} has no leader"),
            Self::NoKey { topic, should_copy_record } => {
                let reason = if *should_copy_record {
                    "their records have none"
                } else {
                    "errors.deadletterqueue.copy.record.enable is false"
                };
                write!(
                    f,
                    "topic {topic} is compacted and takes no dead-letter record without a key, but {reason}; set \
                     cleanup.policy=delete for that topic"
                )
            }
            Self::Rejected(
                topic,
                code @ (ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend),
            ) => {
                write!(
                    f,
                    "topic {topic} has fewer replicas in sync than its min.insync.replicas ({})",
                    code.name()
                )
            }
            Self::Rejected(topic, code) => write!(f, "topic {topic} has not stored them ({})", code.name()),
            Self::TooLarge(topic) => {
                write!(
                    f,
                    "a dead-letter record is larger than max.message.bytes or segment.bytes of topic {topic}"
                )
            }
            Self::Deposed => f.write_str("another broker leads the partition"),
            Self::Failed(reason) => f.write_str(reason),
        }
    }
}

/// The outcome of an attempt to write one batch of dead letters.
#[derive(Debug)]
pub(super) struct DeadLetterWriteOutcome {
    /// The ranges of source records that this batch of dead letters covered.
    pub(super) requests: Vec<DeadLetterRequest>,
    /// The number of dead letters in the batch.
    pub(super) count: u64,
    /// The number of records that got no dead letter, because they are dead letters that have already been
    /// through this dead-letter topic.
    pub(super) skipped: u64,
    /// `Ok` if the batch was stored, or if there was nothing to store.
    pub(super) result: Result<(), DeadLetterError>,
    /// The ranges of source records whose dead letters were left for a later batch.
    pub(super) remaining: Vec<DeadLetterRequest>,
}

/// Writes the dead letters for as many of `requests` as fit into one batch. `on_result` receives the outcome,
/// or the reason why nothing can be written now. Blocks while it reads the records.
pub(super) fn write(
    shares: &ShareService,
    source: &DeadLetterSource<'_>,
    config: &ShareGroupConfig,
    requests: &[DeadLetterRequest],
    on_result: impl FnOnce(Result<DeadLetterWriteOutcome, DeadLetterError>) + Send + 'static,
) {
    if !config.has_dead_letters() {
        // The group has opted out since it gave these records up.
        return on_result(Ok(DeadLetterWriteOutcome {
            requests: requests.to_vec(),
            count: 0,
            skipped: 0,
            result: Ok(()),
            remaining: Vec::new(),
        }));
    }
    let topic = config.dead_letter_topic_for(&source.key.group_id, source.partition.topic());
    let PreparedDeadLetters { target, leader, batch, is_missing_keys, requests, count, skipped, remaining } =
        match prepare(shares, source, config, topic.clone(), requests) {
            Err(reason) => return on_result(Err(reason)),
            Ok(prepared) => prepared,
        };
    let Some(batch) = batch else {
        // All requested records have been deleted from the log or need no dead letter.
        return on_result(Ok(DeadLetterWriteOutcome { requests, count, skipped, result: Ok(()), remaining }));
    };
    if is_missing_keys {
        let result = Err(DeadLetterError::NoKey { topic, should_copy_record: config.should_copy_record });
        return on_result(Ok(DeadLetterWriteOutcome { requests, count, skipped, result, remaining }));
    }
    let request = SharePeerRequest::DeadLetters { partition: target, batch };
    shares.state_client.send_to_broker(leader, request, move |reply| {
        let result = match reply {
            Ok(SharePeerReply::DeadLetters(Ok(()))) => Ok(()),
            Ok(SharePeerReply::DeadLetters(Err(
                ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge,
            ))) => Err(DeadLetterError::TooLarge(topic)),
            Ok(SharePeerReply::DeadLetters(Err(error))) | Err(error) => {
                Err(DeadLetterError::Rejected(topic, error))
            }
            Ok(_) => Err(DeadLetterError::Failed("the reply has an unexpected type".to_owned())),
        };
        on_result(Ok(DeadLetterWriteOutcome { requests, count, skipped, result, remaining }));
    });
}

/// An encoded batch of dead letters, with its target partition and the requests that it covers.
struct PreparedDeadLetters {
    target: TopicPartition,
    leader: BrokerId,
    /// The encoded batch of dead letters. `None` if there is nothing to write, for example because the
    /// requested records were deleted from the log or need no dead letter.
    batch: Option<Vec<u8>>,
    /// Whether the dead-letter topic would reject the batch, because it is compacted and the dead letters have
    /// no keys.
    is_missing_keys: bool,
    requests: Vec<DeadLetterRequest>,
    count: u64,
    skipped: u64,
    remaining: Vec<DeadLetterRequest>,
}

fn prepare(
    shares: &ShareService,
    source: &DeadLetterSource<'_>,
    config: &ShareGroupConfig,
    name: String,
    requests: &[DeadLetterRequest],
) -> Result<PreparedDeadLetters, DeadLetterError> {
    let image = shares.view.image();
    let Some(topic) = image.topic(&name) else {
        if !shares.view.broker_config().share.auto_create_dead_letter_topics {
            return Err(DeadLetterError::NoTopic(name));
        }
        create_topic(shares, &name, source.partition);
        return Err(DeadLetterError::CreatingTopic);
    };
    let topic_config = shares.view.topic_config(&image, topic.id);
    if !topic_config.is_dead_letter_queue {
        return Err(DeadLetterError::NotAllowed(name));
    }
    let ShareKey { group_id, partition } = source.key;
    let (target, leader) = target_partition(topic, partition.partition)
        .ok_or_else(|| DeadLetterError::NoLeader(name.clone()))?;
    let mut batch = DeadLetterBatchBuilder {
        origin: (source.partition.topic(), partition.partition, group_id),
        target_topic: &name,
        builder: BatchBuilder::new(Codec::None),
        bytes: 0,
        count: 0,
        skipped: 0,
        bytes_max: usize::try_from(topic_config.message_bytes_max.min(topic_config.segment_bytes))
            .unwrap_or(0),
        should_copy_record: config.should_copy_record,
        needs_keys: topic_config.cleanup_policy.compact,
        is_missing_keys: false,
        now: shares.shell.clock.now().wall,
    };
    let (mut included, mut remaining): (Vec<DeadLetterRequest>, Vec<DeadLetterRequest>) =
        (Vec::new(), Vec::new());
    for request in requests {
        let stopped_at = if remaining.is_empty() {
            let add_record = |record: &Record, codec: Codec| batch.add(request, (record, codec));
            match read(source, request.first, request.last, add_record) {
                // Send the dead letters collected so far now, so that their block need not be read again.
                Err(DeadLetterError::ColdReadPending(ColdReadGoal::Offset(next)))
                    if next > request.first || !included.is_empty() =>
                {
                    Some(next)
                }
                stopped_at => stopped_at?,
            }
        } else {
            Some(request.first)
        };
        match stopped_at {
            None => included.push(request.clone()),
            Some(next) => {
                if next > request.first {
                    included.push(DeadLetterRequest { last: next.plus(-1), ..request.clone() });
                }
                remaining.push(DeadLetterRequest { first: next, ..request.clone() });
            }
        }
    }
    let DeadLetterBatchBuilder { builder, count, skipped, is_missing_keys, .. } = batch;
    let batch = (count > 0).then(|| builder.build().bytes().to_vec());
    Ok(PreparedDeadLetters {
        target,
        leader,
        batch,
        is_missing_keys,
        requests: included,
        count,
        skipped,
        remaining,
    })
}

/// Collects dead letters into one record batch.
struct DeadLetterBatchBuilder<'a> {
    /// The source topic and partition of the records, and the id of the group that gave them up.
    origin: (&'a str, PartitionIndex, &'a str),
    /// The name of the dead-letter topic.
    target_topic: &'a str,
    builder: BatchBuilder,
    bytes: usize,
    count: u64,
    skipped: u64,
    bytes_max: usize,
    should_copy_record: bool,
    /// Whether the dead-letter topic is compacted, and therefore requires keys.
    needs_keys: bool,
    /// Whether the topic requires keys and the dead letters in this batch have none.
    is_missing_keys: bool,
    now: Timestamp,
}

impl DeadLetterBatchBuilder<'_> {
    /// Adds the dead letter for a record to the batch, or counts the record as skipped if it has already been
    /// through this dead-letter topic.
    ///
    /// Returns `false` if the dead letter must go into a later batch. That is the case if this batch is full,
    /// or if it would mix dead letters with and without keys for a compacted topic, which would reject the
    /// whole batch.
    fn add(&mut self, request: &DeadLetterRequest, (record, codec): (&Record, Codec)) -> bool {
        let (topic, partition, group_id) = self.origin;
        let failed_record = FailedRecord { topic, partition, record, group_id };
        let headers =
            dead_letter_headers(failed_record, self.should_copy_record, request, self.target_topic, self.now);
        let Some(headers) = headers else {
            self.skipped += 1;
            return true;
        };
        let (key, value) = match self.should_copy_record {
            true => (record.key.as_deref(), record.value.as_deref()),
            false => (None, None),
        };
        let size = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len) + FIELD_OVERHEAD_BYTES;
        let header_sizes =
            headers.iter().map(|header| size(Some(&header.key)) + size(header.value.as_deref()));
        let bytes = size(key) + size(value) + header_sizes.sum::<usize>() + RECORD_OVERHEAD_BYTES;
        if self.bytes > 0 && self.bytes + bytes > self.bytes_max {
            return false;
        }
        // A batch is accepted or rejected as a unit, so do not mix dead letters that the topic accepts with
        // ones that it rejects.
        let is_missing_key = self.needs_keys && key.is_none();
        if self.count > 0 && is_missing_key != self.is_missing_keys {
            return false;
        }
        self.is_missing_keys = is_missing_key;
        if bytes > self.bytes_max {
            // The record fitted into its source topic, perhaps only because it was compressed, so use the same
            // codec.
            self.builder = BatchBuilder::new(codec);
        }
        self.bytes += bytes;
        self.count += 1;
        // Use the current time, so that retention counts from now regardless of the record's age.
        self.builder.push(self.now, key, value, &headers);
        true
    }
}

/// Returns the dead-letter partition for a source partition, with its leader, or `None` if it has no leader.
/// The partition is the source index modulo the partition count of `topic`, so dead letters stay in order while
/// that count is unchanged.
fn target_partition(topic: &Topic, source_partition: PartitionIndex) -> Option<(TopicPartition, BrokerId)> {
    let partition = PartitionIndex(source_partition.0 % topic.partition_count().max(1));
    let leader = topic.partitions.get(&partition)?.leader?;
    Some((TopicPartition { topic_id: topic.id, partition }, leader))
}

/// Passes the log's records from `first` to `last` inclusive to `add_record`, omitting deleted and permanently
/// lost ones. If that returns `false`, stops and returns the offset of the declined record. Returns `None`
/// after the whole range.
fn read(
    source: &DeadLetterSource<'_>,
    first: Offset,
    last: Offset,
    mut add_record: impl FnMut(&Record, Codec) -> bool,
) -> Result<Option<Offset>, DeadLetterError> {
    let read_error =
        |reason: &dyn fmt::Display| DeadLetterError::Failed(format!("the records cannot be read: {reason}"));
    // A fetch always returns at least one complete batch, even if it is larger than `step_bytes`.
    let step_bytes =
        source.partition.with_log(|log| log.config().step_bytes).map_err(|reason| read_error(&reason))?;
    let mut next = first;
    while next <= last {
        let params = ConsumerFetchParams {
            offset: next,
            current_leader_epoch: Some(source.leader_epoch),
            last_fetched_epoch: None,
            isolation: Isolation::ReadUncommitted,
            allow_follower: false,
        };
        let fetched = match source.partition.fetch(params, step_bytes, true) {
            Ok(fetched) => fetched,
            // Records that retention has deleted need no dead letter.
            Err(ErrorCode::OffsetOutOfRange) => {
                let (_, log_start) =
                    source.partition.watermarks().map_err(|code| read_error(&code.name()))?;
                if log_start <= next {
                    return Ok(None);
                }
                next = log_start;
                continue;
            }
            Err(ErrorCode::CorruptMessage) if source.partition.may_have_other_copy(next) => {
                return Err(read_error(
                    &"they are damaged on this disk; start the partition's other replicas",
                ));
            }
            // Records that are damaged on disk get no dead letter, because there is nothing left to copy.
            Err(code @ ErrorCode::CorruptMessage) => {
                let readable = source.partition.readable_from(next);
                let readable = readable.ok_or_else(|| read_error(&code.name()))?;
                tracing::error!(
                    topic = %source.partition.topic(), partition = source.key.partition.partition.0,
                    group = %source.key.group_id, first = next.0, last = last.0.min(readable.0 - 1),
                    "records leave a share group without dead letters, because they are damaged on their only replica"
                );
                next = readable;
                continue;
            }
            // The partition may also have been removed from this broker.
            Err(code) if is_deposed(code) || code == ErrorCode::UnknownTopicOrPartition => {
                return Err(DeadLetterError::Deposed);
            }
            Err(code) => return Err(read_error(&code.name())),
        };
        let bytes = match &fetched.cold {
            None => {
                source.partition.read_verified(&fetched.plan.regions).map_err(|error| read_error(&error))?
            }
            Some(log) => {
                let range = ColdReadRange {
                    offset: next,
                    until: fetched.bounds.end.min(last.plus(1)),
                    offsets_max: usize::MAX,
                    isolation: params.isolation,
                    limit: ReadLimit { bytes_max: step_bytes, at_least_one_batch: true },
                };
                match source.partition.read_cold(log, &range) {
                    Ok(batches) => batches.bytes,
                    Err(ColdReadError::Pending(goal)) => return Err(DeadLetterError::ColdReadPending(goal)),
                    Err(ColdReadError::Unavailable) => return Err(read_error(&"the object store fails")),
                    Err(ColdReadError::Damaged { .. }) => {
                        return Err(read_error(&"their object in the store is damaged or missing"));
                    }
                    Err(ColdReadError::Lost { next: readable }) => {
                        next = readable;
                        continue;
                    }
                }
            }
        };
        let read_start = next;
        for (header, batch) in
            batch::complete_batches(bytes).take_while(|(header, _)| header.base_offset <= last)
        {
            if !header.attributes.is_control() {
                let codec = header.attributes.codec().unwrap_or(Codec::None);
                for record in batch::records(&batch).map_err(|error| read_error(&error))? {
                    let record = record.map_err(|error| read_error(&error))?;
                    if (next..=last).contains(&record.offset) && !add_record(&record, codec) {
                        return Ok(Some(record.offset));
                    }
                }
            }
            next = next.max(header.next_offset());
        }
        if next == read_start {
            return match next < fetched.bounds.end {
                // Compaction has removed the remaining records.
                true => Ok(None),
                false => Err(DeadLetterError::Uncommitted),
            };
        }
    }
    Ok(None)
}

/// Appends a batch of dead letters to the local partition `target`, with `acks=all`. The batch comes from this
/// broker or another one.
pub(super) fn store(
    view: &NodeView,
    target: TopicPartition,
    batch: Vec<u8>,
    on_result: impl FnOnce(Result<(), ErrorCode>) + Send + 'static,
) {
    let Some(partition) = view.partition_table().get(target) else {
        return on_result(Err(ErrorCode::NotLeaderOrFollower));
    };
    let rules =
        crate::partition::settings::batch_rules(&partition.config(), view.clock().now().wall, i16::MAX);
    let batch = match validate(batch.into(), &rules) {
        Ok(batch) => batch,
        Err(error) => return on_result(Err(error.code())),
    };
    let mut on_result = Some(on_result);
    let reply = partition.produce(batch, Acks::All, || {
        let on_result = on_result.take().expect("the waiter is created at most once");
        PartitionWaiter::Produce(Box::new(move |result| {
            on_result(result.map(drop).map_err(|error| error.code));
        }))
    });
    if let (Some(reply), Some(on_result)) = (reply, on_result) {
        on_result(reply.map(drop).map_err(|error| error.code));
    }
}

/// Requests the creation of the dead-letter topic `name`, without waiting. The topic's replication factor and
/// message size limit derive from `source`, the partition whose records the group gave up. The caller retries
/// its write later.
fn create_topic(shares: &ShareService, name: &str, source: &Partition) {
    let message_bytes_max = source.config().message_bytes_max.saturating_add(DEAD_LETTER_OVERHEAD_BYTES);
    // Match the source's replication factor, so that a dead letter survives the same failures as its record.
    let image = shares.view.image();
    let replicas = image.partition(source.id()).map_or(1, PartitionState::replication_factor);
    // A factor that nobody has chosen grows with the cluster, so leave it open for the dead-letter topic too.
    let is_default = image.healing().has_default_factor(source.id().topic_id);
    shares.topic_creator.create_topic(
        name,
        if is_default { -1 } else { cap_replication_factor(&image, replicas) },
        &[
            ("errors.deadletterqueue.group.enable", "true"),
            // Retain dead letters indefinitely, so that they are still there when an operator reads them.
            ("retention.ms", "-1"),
            ("cleanup.policy", "delete"),
            ("max.message.bytes", &message_bytes_max.to_string()),
        ],
    );
}
