//! Messages between a transaction coordinator and the leaders of the transaction's partitions.
//!
//! - Before a transaction's first write to a partition, the leader sends `AddPartition`, and the coordinator
//!   replies with `PartitionAdded`.
//! - After the decision to commit or abort, the coordinator sends `WriteMarker`, and the leader replies with
//!   `MarkerWritten`.
//!
//! Any message may be lost, delayed or duplicated. The sender retries, and a [`TransactionNumber`] identifies
//! outdated messages. Messages are encoded with postcard.

use highwater_protocol::ErrorCode;
use serde::{Deserialize, Serialize};

use super::requests::{Add, AdditionKind, PartitionAddition};
use super::{TransactionReply, TransactionRequest};
use crate::batch::{TransactionMarker, TransactionNumber};
use crate::coordinator::internal_topics::{OFFSETS, TRANSACTIONS};
use crate::coordinator::{CoordinatorRequest, ProducerIdAndEpoch};
use crate::ids::{BrokerId, LeaderEpoch, Offset, Token, TopicPartition};
use crate::metadata::MetadataImage;

/// The coordinator's decision to commit or abort a transaction, from which partition leaders write the markers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionDecision {
    /// The producer id and epoch to write in the markers.
    pub producer: ProducerIdAndEpoch,
    /// The number of the transaction being ended, with the epoch of the coordinator that sends its markers.
    /// Receivers use it to recognise outdated messages.
    pub transaction_number: TransactionNumber,
    /// Whether the transaction commits or aborts.
    pub marker: TransactionMarker,
    /// A metadata log offset at which all the transaction's partitions existed. A partition that is missing
    /// from the metadata at this or a later offset was deleted, and needs no marker.
    pub metadata_offset: Offset,
    /// The transactional id, which routes the leader's reply back to the coordinator.
    pub transactional_id: String,
}

/// Identifies a partition leader's [`AddPartition`] request, so that the coordinator's reply can be routed and
/// matched to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddPartitionOrigin {
    pub partition: TopicPartition,
    /// The producer that wants to write to the partition.
    pub producer: ProducerIdAndEpoch,
    /// The leader epoch of the partition leader that requests to add its partition to a transaction, and the
    /// token that it assigned to the request. The leader matches the coordinator's reply by this pair.
    pub request_id: (LeaderEpoch, Token),
}

/// A partition leader's request to add its partition to a producer's transaction, or to verify that the
/// producer has added it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddPartition {
    origin: AddPartitionOrigin,
    transactional_id: String,
    /// The request to add a partition to a transaction, or to verify that it was added. Its partition list and
    /// metadata offset stay empty until [`TxnMessage::route`] fills them in from the metadata image.
    addition: PartitionAddition,
}

impl AddPartition {
    pub(crate) const fn new(
        origin: AddPartitionOrigin,
        transactional_id: String,
        kind: AdditionKind,
    ) -> Self {
        let addition = PartitionAddition {
            producer: origin.producer,
            partitions: Vec::new(),
            metadata_offset: Offset::ZERO,
            kind,
        };
        Self { origin, transactional_id, addition }
    }

    /// Converts the message into a coordinator request, and a function that turns the coordinator's reply into
    /// the message for the leader.
    pub(crate) fn into_request(self) -> (TransactionRequest, impl FnOnce(TransactionReply) -> TxnMessage) {
        let Self { origin, transactional_id, addition } = self;
        let to_message =
            move |reply| TxnMessage::PartitionAdded(origin, Add::from_reply(reply).map_err(ErrorCode::code));
        (Add(transactional_id, addition).into_request(), to_message)
    }
}

/// A message between a transaction coordinator and a partition leader; see the [module](self). Only add
/// variants at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnMessage {
    /// A partition leader's request that the coordinator add its partition to a transaction, or verify that it
    /// was added, before the producer's first transactional write to it.
    AddPartition(AddPartition),
    /// The coordinator's reply to `AddPartition`: the number of the transaction that includes the partition, or
    /// a Kafka error code.
    PartitionAdded(AddPartitionOrigin, Result<TransactionNumber, i16>),
    /// The coordinator's request that the partition's leader write a commit or abort marker.
    WriteMarker(TransactionDecision, TopicPartition),
    /// A partition leader's reply to `WriteMarker`: the partition no longer needs the transaction marker, for
    /// example because the marker is committed or the partition was deleted.
    MarkerWritten(TransactionDecision, TopicPartition),
}

/// A transaction message together with its destination partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutedTxnMessage {
    /// The partition whose leader must receive the transaction message: a partition in the transaction, or the
    /// coordinator's partition of `__transaction_state`.
    pub destination: TopicPartition,
    pub message: TxnMessage,
}

impl TxnMessage {
    /// Returns the transactional id if this message requests to add or verify a partition of
    /// `__consumer_offsets`, that is, for a transactional offset commit. Call it only after `route`, which
    /// fills in the message's partitions.
    pub fn offset_commit_transactional_id(&self) -> Option<&str> {
        let Self::AddPartition(AddPartition { transactional_id, addition, .. }) = self else { return None };
        let has_offsets = addition.partitions.iter().any(|(_, topic)| topic == OFFSETS.name);
        has_offsets.then_some(transactional_id)
    }

    /// Resolves the message's destination partition and that partition's leader. Returns `None` while the
    /// partition is unknown or has no leader.
    ///
    /// Also fills in the partition and metadata offset of an `AddPartition`. A `WriteMarker` for a deleted
    /// partition becomes a `MarkerWritten` addressed to the coordinator.
    pub fn route(mut self, image: &MetadataImage) -> Option<(BrokerId, RoutedTxnMessage)> {
        let destination = match &mut self {
            Self::AddPartition(AddPartition { origin, transactional_id, addition }) => {
                addition.partitions =
                    vec![(origin.partition, image.topic_by_id(origin.partition.topic_id)?.name.to_string())];
                addition.metadata_offset = image.offset();
                TRANSACTIONS.partition_for_key(image, transactional_id)?
            }
            Self::WriteMarker(decision, target)
                if image.partition(*target).is_none() && image.offset() >= decision.metadata_offset =>
            {
                return Self::MarkerWritten(decision.clone(), *target).route(image);
            }
            Self::WriteMarker(_, partition)
            | Self::PartitionAdded(AddPartitionOrigin { partition, .. }, _) => *partition,
            Self::MarkerWritten(decision, _) => {
                TRANSACTIONS.partition_for_key(image, &decision.transactional_id)?
            }
        };
        Some((image.partition(destination)?.leader?, RoutedTxnMessage { destination, message: self }))
    }
}

impl RoutedTxnMessage {
    /// Encodes the routed message for sending to a peer.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("numbers and text always serialize")
    }

    /// Decodes a routed message, or returns `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}
