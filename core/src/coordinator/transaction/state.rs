//! The transaction coordinator's persisted state: one record per transactional id, in Kafka's format with
//! additional Highwater tagged fields.

use highwater_protocol::messages::{PartitionsSchema, TransactionLogKey, TransactionLogValue};
use highwater_protocol::{Message, Uuid};

use crate::batch::TransactionMarker;
use crate::coordinator::{CoordinatorRecord, ProducerIdAndEpoch, ReplayError};
use crate::ids::{Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId, TopicPartition};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Timestamp;

pub(super) const KEY_VERSION: i16 = 0;
const VALUE_VERSION: i16 = 1;

/// The state of a transactional id's latest transaction. The parent module lists the transitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    /// The producer has not begun a transaction since InitProducerId.
    Empty,
    /// The transaction is open and accepts records.
    Ongoing,
    /// The coordinator has decided to commit or abort, and the markers are in flight.
    Prepare(TransactionMarker),
    /// All partitions of the transaction have committed their marker.
    Complete(TransactionMarker),
}

impl TransactionState {
    /// All transaction states, indexed by their numeric value in the log.
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::Prepare(TransactionMarker::Commit),
        Self::Prepare(TransactionMarker::Abort),
        Self::Complete(TransactionMarker::Commit),
        Self::Complete(TransactionMarker::Abort),
    ];

    /// Returns Kafka's name for the transaction state.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::Prepare(TransactionMarker::Commit) => "PrepareCommit",
            Self::Prepare(TransactionMarker::Abort) => "PrepareAbort",
            Self::Complete(TransactionMarker::Commit) => "CompleteCommit",
            Self::Complete(TransactionMarker::Abort) => "CompleteAbort",
        }
    }

    /// Whether the transaction is ongoing or still awaits markers, and may therefore block `read_committed`
    /// consumers.
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Ongoing | Self::Prepare(_))
    }

    /// Returns whether the transaction commits or aborts, or `None` if that is not decided.
    pub const fn marker(self) -> Option<TransactionMarker> {
        match self {
            Self::Prepare(marker) | Self::Complete(marker) => Some(marker),
            Self::Empty | Self::Ongoing => None,
        }
    }
}

/// The reason why a producer epoch was bumped without another producer taking over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EpochBumpCause {
    EndTxn = 1,
    InitProducerId = 2,
    Timeout = 3,
}

/// The persisted state of a transactional id, including its latest transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The producer id and epoch of the transaction. While the transaction is ending, the markers carry these
    /// values.
    pub producer: ProducerIdAndEpoch,
    /// The state of the latest transaction.
    pub status: TransactionState,
    /// The time at which the latest transaction began.
    pub started_at: Timestamp,
    pub(super) updated_at: Timestamp,
    pub(super) timeout_ms: i32,
    pub(super) number: Sequence,
    /// The transaction's partitions: for each topic id, the topic name and partition indexes.
    pub(super) topics: SortedMap<TopicId, (String, SortedSet<PartitionIndex>)>,
    pub(super) metadata_offset: Offset,
    /// The producer id that takes over once the markers are committed, because the current producer id's epochs
    /// are exhausted.
    pub(super) next_producer_id: Option<ProducerId>,
    pub(super) previous_producer_id: Option<ProducerId>,
    /// The producer's id and epoch before the last epoch bump, and the cause of the bump. The producer may not
    /// have learned its new epoch yet, and may retry with these values. `None` once the next transaction has
    /// begun, or if a new producer took over the transactional id.
    pub(super) before_epoch_bump: Option<(ProducerIdAndEpoch, EpochBumpCause)>,
    pub(super) client: String,
}

impl Transaction {
    pub(super) const fn new(id: ProducerId) -> Self {
        Self {
            producer: ProducerIdAndEpoch { id, epoch: ProducerEpoch(0) },
            status: TransactionState::Empty,
            started_at: Timestamp::NONE,
            updated_at: Timestamp::NONE,
            timeout_ms: 0,
            number: Sequence(0),
            topics: SortedMap::new(),
            metadata_offset: Offset::ZERO,
            next_producer_id: None,
            previous_producer_id: None,
            before_epoch_bump: None,
            client: String::new(),
        }
    }

    /// Returns the producer id and epoch that may begin the next transaction.
    pub(super) fn owner(&self) -> ProducerIdAndEpoch {
        self.next_producer_id.map_or(self.producer, |id| ProducerIdAndEpoch { id, epoch: ProducerEpoch(0) })
    }

    /// Returns the cause of the last epoch bump if `producer` is the id and epoch from before that bump, so
    /// that the coordinator can recognise a retry. Returns `None` for any other id or epoch, after a new
    /// producer took over the transactional id, and once the next transaction has begun.
    pub(super) fn bump_cause_for(&self, producer: ProducerIdAndEpoch) -> Option<EpochBumpCause> {
        self.before_epoch_bump.filter(|(former, _)| *former == producer).map(|(_, cause)| cause)
    }

    /// Increments the producer epoch, which fences all requests sent so far. With a `cause`, the same producer
    /// may continue in the new epoch; with `None`, the producer itself is fenced.
    pub(super) fn bump_epoch(&mut self, cause: Option<EpochBumpCause>) {
        self.before_epoch_bump = cause.map(|cause| (self.producer, cause));
        self.producer.epoch.0 = self.producer.epoch.0.saturating_add(1);
    }

    /// Resets the transactional id's state after a transaction: sets `status`, clears the partitions and
    /// switches to the next producer id, if one was chosen. Call this only when no markers are outstanding for
    /// the current producer id.
    pub(super) fn close(&mut self, status: TransactionState) {
        self.previous_producer_id =
            self.next_producer_id.map(|_| self.producer.id).or(self.previous_producer_id);
        (self.producer, self.next_producer_id, self.status) = (self.owner(), None, status);
        self.topics.clear();
    }

    pub(super) fn includes(&self, partition: TopicPartition) -> bool {
        self.topics
            .get(&partition.topic_id)
            .is_some_and(|(_, indexes)| indexes.contains(&partition.partition))
    }

    /// Returns the transaction's partitions, each with its topic name.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicPartition, &str)> {
        self.topics.iter().flat_map(|(&topic_id, (name, indexes))| {
            indexes.iter().map(move |&partition| (TopicPartition { topic_id, partition }, name.as_str()))
        })
    }

    fn to_value(&self) -> TransactionLogValue {
        let topics = self.topics.iter().map(|(id, (name, indexes))| PartitionsSchema {
            topic: name.clone(),
            topic_id: Uuid(id.0),
            partition_ids: indexes.iter().map(|index| index.0).collect(),
        });
        TransactionLogValue {
            producer_id: self.producer.id.0,
            producer_epoch: self.producer.epoch.0,
            previous_producer_id: self.previous_producer_id.unwrap_or(ProducerId::NONE).0,
            next_producer_id: self.next_producer_id.unwrap_or(ProducerId::NONE).0,
            transaction_timeout_ms: self.timeout_ms,
            transaction_status: TransactionState::ALL
                .iter()
                .take_while(|status| **status != self.status)
                .count() as i8,
            transaction_partitions: Some(topics.collect()),
            transaction_last_update_timestamp_ms: self.updated_at.0,
            transaction_start_timestamp_ms: self.started_at.0,
            number: self.number.0,
            metadata_offset: self.metadata_offset.0,
            former_cause: self.before_epoch_bump.map_or(0, |(_, cause)| cause as i8),
            former_producer_id: self.before_epoch_bump.map_or(0, |(former, _)| former.id.0),
            former_producer_epoch: self.before_epoch_bump.map_or(0, |(former, _)| former.epoch.0),
            client: self.client.clone(),
            ..Default::default()
        }
    }

    fn from_value(value: TransactionLogValue) -> Option<Self> {
        let id = |id| (id >= 0).then_some(ProducerId(id));
        let topic = |topic: PartitionsSchema| {
            (
                TopicId(topic.topic_id.0),
                (topic.topic, topic.partition_ids.into_iter().map(PartitionIndex).collect()),
            )
        };
        let former = ProducerIdAndEpoch {
            id: ProducerId(value.former_producer_id),
            epoch: ProducerEpoch(value.former_producer_epoch),
        };
        let mut causes =
            [EpochBumpCause::EndTxn, EpochBumpCause::InitProducerId, EpochBumpCause::Timeout].into_iter();
        Some(Self {
            producer: ProducerIdAndEpoch {
                id: id(value.producer_id)?,
                epoch: ProducerEpoch(value.producer_epoch),
            },
            status: *TransactionState::ALL.get(usize::try_from(value.transaction_status).ok()?)?,
            started_at: Timestamp(value.transaction_start_timestamp_ms),
            updated_at: Timestamp(value.transaction_last_update_timestamp_ms),
            timeout_ms: value.transaction_timeout_ms,
            number: Sequence(value.number),
            topics: value.transaction_partitions.into_iter().flatten().map(topic).collect(),
            metadata_offset: Offset(value.metadata_offset),
            next_producer_id: id(value.next_producer_id),
            previous_producer_id: id(value.previous_producer_id),
            before_epoch_bump: causes
                .find(|cause| *cause as i8 == value.former_cause)
                .map(|cause| (former, cause)),
            client: value.client,
        })
    }
}

/// The state that results from replaying one partition of `__transaction_state`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionDurable {
    pub(super) transactions: SortedMap<String, Transaction>,
    /// The transactional ids with an open transaction. This index avoids a full scan, because some clients use
    /// a new id for each transaction, so few of the many ids are open.
    open: SortedSet<String>,
}

impl TransactionDurable {
    pub(super) fn replay(&mut self, record: &CoordinatorRecord) -> Result<(), ReplayError> {
        const MALFORMED: ReplayError = ReplayError::Malformed("bytes that are no state of a transaction");
        let id =
            TransactionLogKey::from_versioned_bytes(&record.key).map_err(|_| MALFORMED)?.0.transactional_id;
        self.open.remove(&id);
        let Some(bytes) = &record.value else {
            self.transactions.remove(&id);
            return Ok(());
        };
        let (value, _) = TransactionLogValue::from_versioned_bytes(bytes).map_err(|_| MALFORMED)?;
        let transaction = Transaction::from_value(value).ok_or(MALFORMED)?;
        self.open.extend(transaction.status.is_open().then(|| id.clone()));
        self.transactions.insert(id, transaction);
        Ok(())
    }

    /// Returns the transactions that are ongoing or still await markers, ordered by transactional id.
    pub fn open_transactions(&self) -> impl Iterator<Item = (&String, &Transaction)> {
        self.open.iter().map(|id| (id, &self.transactions[id]))
    }
}

/// Whether `id` is a valid transactional id: not empty, and short enough for a record key.
pub(super) const fn is_valid_id(id: &str) -> bool {
    !id.is_empty() && id.len() <= i16::MAX as usize
}

/// Builds the record that stores a transactional id's state, or a tombstone if `transaction` is `None`.
pub(super) fn record(id: &str, transaction: Option<&Transaction>) -> CoordinatorRecord {
    let key = TransactionLogKey { transactional_id: id.to_owned() }.to_versioned_bytes(KEY_VERSION);
    let value = transaction.map(|transaction| transaction.to_value().to_versioned_bytes(VALUE_VERSION));
    CoordinatorRecord {
        key: key.expect("overlong transactional ids are rejected earlier"),
        value: value.transpose().expect("topic and client names are short enough to encode"),
    }
}
