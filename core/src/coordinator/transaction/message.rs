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

use super::questions::{Add, Addition, AdditionKind};
use super::{TransactionReply, TransactionRequest};
use crate::batch::{Marker, TransactionNumber};
use crate::coordinator::internal_topics::{OFFSETS, TRANSACTIONS};
use crate::coordinator::{Producer, Question};
use crate::ids::{BrokerId, LeaderEpoch, Offset, Token, TopicPartition};
use crate::metadata::MetadataImage;

/// The coordinator's decision to commit or abort a transaction, from which partition leaders write the markers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The producer id and epoch to write in the markers.
    pub producer: Producer,
    /// Identifies the transaction, and the epoch of the coordinator that sends the decision.
    pub transaction_number: TransactionNumber,
    /// Whether the transaction commits or aborts.
    pub marker: Marker,
    /// A metadata offset at which all the transaction's partitions existed. A partition that is missing at this
    /// or a later offset was deleted.
    pub metadata_offset: Offset,
    /// The transactional id, which routes the leader's reply back to the coordinator.
    pub transactional_id: String,
}

/// Identifies a partition leader's [`AddPartition`] request, so that the coordinator's reply can be routed and
/// matched to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asking {
    pub partition: TopicPartition,
    /// The producer that wants to write to the partition.
    pub producer: Producer,
    /// The leader epoch of the requesting leader, and the token that it assigned to the request.
    pub question: (LeaderEpoch, Token),
}

/// A partition leader's request to add its partition to a producer's transaction, or to verify that the
/// producer has added it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddPartition {
    asking: Asking,
    transactional_id: String,
    /// The request for the coordinator. [`TxnMessage::route`] fills in the partition and metadata offset from
    /// the metadata image.
    addition: Addition,
}

impl AddPartition {
    pub(crate) const fn new(asking: Asking, transactional_id: String, kind: AdditionKind) -> Self {
        let addition = Addition {
            producer: asking.producer,
            partitions: Vec::new(),
            metadata_offset: Offset::ZERO,
            kind,
        };
        Self { asking, transactional_id, addition }
    }

    /// Converts the message into a coordinator request, and a function that turns the coordinator's reply into
    /// the message for the leader.
    pub(crate) fn into_request(self) -> (TransactionRequest, impl FnOnce(TransactionReply) -> TxnMessage) {
        let Self { asking, transactional_id, addition } = self;
        let answer =
            move |reply| TxnMessage::PartitionAdded(asking, Add::answer(reply).map_err(ErrorCode::code));
        (Add(transactional_id, addition).into_request(), answer)
    }
}

/// A message between a transaction coordinator and a partition leader; see the [module](self). Only add
/// variants at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnMessage {
    /// Asks the coordinator to add or verify a partition before a producer's first transactional write to it.
    AddPartition(AddPartition),
    /// The coordinator's reply to `AddPartition`: the number of the transaction that includes the partition, or
    /// a Kafka error code.
    PartitionAdded(Asking, Result<TransactionNumber, i16>),
    /// Tells the partition's leader to write a commit or abort marker.
    Mark(Decision, TopicPartition),
    /// Tells the coordinator that the partition no longer needs the marker, for example because the marker is
    /// committed or the partition was deleted.
    Marked(Decision, TopicPartition),
}

/// A transaction message together with its destination partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The partition whose cell must receive the message.
    pub to: TopicPartition,
    pub message: TxnMessage,
}

impl TxnMessage {
    /// Returns the transactional id if this message asks to add or verify a partition of `__consumer_offsets`,
    /// that is, for a transactional offset commit. The message must already be routed.
    pub fn committer_of_offsets(&self) -> Option<&str> {
        let Self::AddPartition(AddPartition { transactional_id, addition, .. }) = self else { return None };
        let has_offsets = addition.partitions.iter().any(|(_, topic)| topic == OFFSETS.name);
        has_offsets.then_some(transactional_id)
    }

    /// Resolves the message's destination partition and that partition's leader. Returns `None` while the
    /// partition is unknown or has no leader.
    pub fn route(mut self, image: &MetadataImage) -> Option<(BrokerId, Route)> {
        let to = match &mut self {
            Self::AddPartition(AddPartition { asking, transactional_id, addition }) => {
                addition.partitions =
                    vec![(asking.partition, image.topic_by_id(asking.partition.topic_id)?.name.to_string())];
                addition.metadata_offset = image.offset();
                TRANSACTIONS.partition_of(image, transactional_id)?
            }
            Self::Mark(decision, at)
                if image.partition(*at).is_none() && image.offset() >= decision.metadata_offset =>
            {
                return Self::Marked(decision.clone(), *at).route(image);
            }
            Self::Mark(_, partition) | Self::PartitionAdded(Asking { partition, .. }, _) => *partition,
            Self::Marked(decision, _) => TRANSACTIONS.partition_of(image, &decision.transactional_id)?,
        };
        Some((image.partition(to)?.leader?, Route { to, message: self }))
    }
}

impl Route {
    /// Encodes the routed message for sending to a peer.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_allocvec(self).expect("numbers and text always serialize")
    }

    /// Decodes a routed message, or returns `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}
