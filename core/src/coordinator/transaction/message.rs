//! The messages between the coordinator of a transaction and the leaders of its partitions.
//!
//! ```text
//!  leader ──AddPartition──▶ coordinator ──PartitionAdded──▶ leader    before the first write of a transaction
//!  coordinator ──Mark──▶ leader ──Marked──▶ coordinator               after its end
//! ```
//!
//! Each may be lost, late or doubled: the sender repeats it, and a [`TransactionNumber`] tells what is outdated. The bytes are postcard.

use highwater_protocol::ErrorCode;
use serde::{Deserialize, Serialize};

use super::questions::{Add, Addition, AdditionKind};
use super::{TransactionReply, TransactionRequest};
use crate::batch::{Marker, TransactionNumber};
use crate::coordinator::internal_topics::{OFFSETS, TRANSACTIONS};
use crate::coordinator::{Producer, Question};
use crate::ids::{BrokerId, LeaderEpoch, Offset, Token, TopicPartition};
use crate::metadata::MetadataImage;

/// How a transaction ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// In whose name the markers go.
    pub producer: Producer,
    /// Which transaction, and who says so.
    pub transaction_number: TransactionNumber,
    /// Commit or abort.
    pub marker: Marker,
    /// A partition that metadata of this offset or a later one lack was deleted.
    pub metadata_offset: Offset,
    /// Leads back to the coordinator.
    pub transactional_id: String,
}

/// Names a question of a partition's leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asking {
    pub partition: TopicPartition,
    /// Who wants to write there.
    pub producer: Producer,
    /// The leadership that asks, and its number for the question.
    pub question: (LeaderEpoch, Token),
}

/// A leader asks whether its partition is part of a producer's open transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddPartition {
    asking: Asking,
    transactional_id: String,
    /// Its partition is filled in from the metadata on the way out.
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

    /// The request to the coordinator, and what makes a message of its reply.
    pub(crate) fn into_request(self) -> (TransactionRequest, impl FnOnce(TransactionReply) -> TxnMessage) {
        let Self { asking, transactional_id, addition } = self;
        let answer =
            move |reply| TxnMessage::PartitionAdded(asking, Add::answer(reply).map_err(ErrorCode::code));
        (Add(transactional_id, addition).into_request(), answer)
    }
}

/// See the [module](self). Grows at the end only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnMessage {
    /// A producer wants to write.
    AddPartition(AddPartition),
    /// The transaction that has the partition, or Kafka's number of an error.
    PartitionAdded(Asking, Result<TransactionNumber, i16>),
    /// The partition is to get a marker.
    Mark(Decision, TopicPartition),
    /// It needs that marker no longer.
    Marked(Decision, TopicPartition),
}

/// A message with the partition whose cell is to get it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The partition.
    pub to: TopicPartition,
    pub message: TxnMessage,
}

impl TxnMessage {
    /// The transactional id, if this routed message asks whether its producer may commit the offsets of a group.
    pub fn committer_of_offsets(&self) -> Option<&str> {
        let Self::AddPartition(AddPartition { transactional_id, addition, .. }) = self else { return None };
        let has_offsets = addition.partitions.iter().any(|(_, topic)| topic == OFFSETS.name);
        has_offsets.then_some(transactional_id)
    }

    /// Finds the broker that is to get the message; `None` while there is none.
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
    /// Its bytes.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_allocvec(self).expect("numbers and text always serialize")
    }

    /// Reads them; `None` for anything else.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}
