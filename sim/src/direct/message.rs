//! What travels between clients and nodes, and what happens at a given time. Values go as they are: nothing is
//! encoded, record batches are shared handles.

use super::network::Place;
use super::node::store::StoredBatch;
use super::node::tiering::TierDue;
use crate::shared::schemas::Answer;
use crate::shared::transactions::{Ask, Told};
use bytes::Bytes;
use highwater_core::batch::{StampedBatch, ValidBatch};
use highwater_core::cell::{FetchReply, PartitionRead, ShareAnswers};
use highwater_core::coordinator::Reading;
use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_core::coordinator::share_state::{ShareStateReply, ShareStateRequest};
use highwater_core::coordinator::transaction::Route;
use highwater_core::fetch::{FetchPartition, SessionRequest, TopicKey};
use highwater_core::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::metadata::peer::{BrokerReply, BrokerRequest};
use highwater_core::quorum::{self, ReplicaKey, VoteRecord};
use highwater_core::replica::{Acks, ProduceError, Produced, ReplicaFetch, ReplicaFetchReply};
use highwater_core::share::Acknowledgement;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages as wire;
use std::sync::Arc;
use std::time::Duration;

/// A message on the simulated network.
#[derive(Debug)]
pub(crate) enum Message {
    /// From a client; its answer names the same number.
    Request { id: u64, order: Order, body: Request },
    /// To a client.
    Response { id: u64, body: Response },
    /// Between replicas of the metadata log.
    Quorum { from: ReplicaKey, message: quorum::Message, payload: Bytes },
    /// From a broker to what it takes for the active controller.
    BrokerRequest(BrokerRequest),
    /// From a controller.
    BrokerReply(BrokerReply),
    /// From a follower to its leader.
    ReplicaFetch(ReplicaFetch),
    /// The answer, with the batches of each answer that has some.
    ReplicaFetchReply { reply: ReplicaFetchReply, parts: Vec<Vec<StampedBatch>> },
    /// From the leader of a partition to the keeper of a share group's state.
    ShareState { correlation: u64, at: TopicPartition, request: ShareStateRequest },
    /// Its answer.
    ShareStateReply { correlation: u64, reply: ShareStateReply },
    /// Between the coordinator of a transaction and the leader of a partition.
    Transaction(Box<Route>),
    /// A connection to the sender stands, or its process is gone: told by the network.
    Link { is_up: bool },
}

impl Message {
    /// The same message once more: between nodes a network may do that, a client's connection does not.
    pub(crate) fn duplicate(&self) -> Option<Self> {
        Some(match self {
            Self::Request { .. } | Self::Response { .. } => return None,
            Self::Quorum { from, message, payload } => {
                Self::Quorum { from: *from, message: message.clone(), payload: payload.clone() }
            }
            Self::Transaction(route) => Self::Transaction(route.clone()),
            Self::BrokerRequest(request) => Self::BrokerRequest(request.clone()),
            Self::BrokerReply(reply) => Self::BrokerReply(reply.clone()),
            Self::ReplicaFetch(fetch) => Self::ReplicaFetch(fetch.clone()),
            Self::ReplicaFetchReply { reply, parts } => {
                Self::ReplicaFetchReply { reply: reply.clone(), parts: parts.clone() }
            }
            // Whoever claims a state twice is two owners of it, so nobody sends a claim again.
            Self::ShareState { .. } | Self::ShareStateReply { .. } | Self::Link { .. } => return None,
        })
    }
}

/// A request's place: which of the client's connections to the node, and where on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Order {
    pub(crate) connection: u32,
    pub(crate) number: u32,
}

/// A client, and the number of its request.
pub(crate) type Caller = (Place, u64);

/// What clients ask.
#[derive(Debug)]
pub(crate) enum Request {
    Metadata,
    Produce {
        partition: TopicPartition,
        batch: ValidBatch,
        acks: Acks,
    },
    Fetch(Box<FetchRequest>),
    Latest {
        partition: TopicPartition,
        leader_epoch: Option<LeaderEpoch>,
    },
    /// Deletes so many thousandths of the committed records.
    DeleteRecords {
        partition: TopicPartition,
        permille: i64,
    },
    Group {
        coordinator: PartitionIndex,
        request: Box<GroupRequest>,
    },
    Share(Box<ShareRequest>),
    Transactional(Box<Ask>),
    Schemas(Box<wire::SchemaRegistryRequest>),
    Admin(Box<AdminRequest>),
}

/// What a consumer asks of a broker.
#[derive(Debug)]
pub(crate) struct FetchRequest {
    pub(crate) session: SessionRequest,
    pub(crate) partitions: Vec<FetchPartition>,
    pub(crate) forgotten: Vec<(TopicKey, PartitionIndex)>,
    pub(crate) appetite: Appetite,
}

/// How much a fetch waits for, how much it takes, and how long it waits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Appetite {
    pub(crate) bytes_min: i32,
    pub(crate) bytes_max: i32,
    pub(crate) wait_max: Duration,
}

/// Which partition a consumer means.
pub(crate) fn partition_of(wanted: &FetchPartition) -> TopicPartition {
    let TopicKey::Id(topic_id) = wanted.topic else { unreachable!("simulated clients name topics by id") };
    TopicPartition { topic_id, partition: wanted.partition }
}

/// What a member of the share group asks of a broker.
#[derive(Debug)]
pub(crate) struct ShareRequest {
    /// The request's number in the session.
    pub(crate) epoch: i32,
    /// What the member reads there.
    pub(crate) partitions: Vec<TopicPartition>,
    /// What became of records that it had.
    pub(crate) acknowledgements: Vec<(TopicPartition, Vec<Acknowledgement>)>,
    pub(crate) records_max: usize,
    pub(crate) appetite: Appetite,
}

/// Who gives a member records. A cell that lost its claim to the group's state is followed by one that may know less: that
/// happens if a claim arrives long after another one was made.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Giver {
    pub(crate) leader_epoch: LeaderEpoch,
    /// Of the process, and of the cell there.
    pub(crate) number: u64,
}

/// What a member gets. In the place of records it is told who gives them.
pub(crate) type Shared = ShareAnswers<Option<Giver>>;

/// What operators ask of the active controller.
#[derive(Clone, Debug)]
pub(crate) enum AdminRequest {
    CreateTopics(wire::CreateTopicsRequest),
    DeleteTopics(wire::DeleteTopicsRequest),
    CreatePartitions(wire::CreatePartitionsRequest),
    AlterConfigs(wire::IncrementalAlterConfigsRequest),
    Reassign(wire::AlterPartitionReassignmentsRequest),
    ElectLeaders(wire::ElectLeadersRequest),
    /// Takes a node's vote in the quorum of the metadata log away (KIP-853).
    RemoveVoter(BrokerId),
    /// Gives it one.
    AddVoter(BrokerId),
}

/// What they are told.
#[derive(Debug)]
pub(crate) enum Response {
    Metadata(Arc<MetadataImage>),
    Produce(Result<Produced, ProduceError>),
    Fetch(Result<FetchReply<Vec<StoredBatch>>, ErrorCode>),
    Latest(Result<(Offset, LeaderEpoch), ErrorCode>),
    /// Records are deleted, or are not.
    RecordsDeleted,
    Group(Box<GroupReply>),
    Share(Result<Shared, ErrorCode>),
    Transactional(Box<Result<Told, ErrorCode>>),
    Schemas(Answer),
    /// The code of the first item.
    Admin(ErrorCode),
}

/// What a consumer got of a partition.
pub(crate) type Fetched = PartitionRead<Vec<StoredBatch>>;

/// What is planned to happen.
#[derive(Debug)]
pub(crate) enum Event {
    /// A message arrives.
    Deliver { from: Place, to: Place, message: Message },
    /// Something inside a node, of one life of it, is due.
    Node { node: u16, life: u32, due: Due },
    /// A client looks at its clock.
    Client { client: u16, alarm: u64 },
    /// A fault of the run's plan.
    Fault(u32),
    /// The oracles read the backups in the object store.
    LookAtBackups,
    /// The mirror, its source and its clients take a turn.
    Mirror,
}

/// What may be due in a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Due {
    /// Something of a partition.
    Cell(TopicPartition, CellDue),
    /// A deadline of the quorum machine.
    Quorum,
    /// A flush of the metadata log that covers what was there when it began.
    QuorumFlushed { through: Offset, cuts: u32 },
    /// A vote is on the device.
    VoteStored(VoteRecord),
    /// A deadline of the broker's lifecycle, or of the controller's sessions.
    Broker,
    /// A registration is on the device.
    Remembered(BrokerEpoch),
    /// A deadline of the fetcher from a leader.
    Fetcher(BrokerId),
    /// A deadline of a follower's session.
    Session(BrokerId),
    /// A consumer's fetch that has waited long enough.
    Fetch(u64),
    /// A deadline of a share group's cell.
    Share(TopicPartition),
    /// A member's fetch that has waited long enough.
    ShareFetch(u64),
    /// The answer of a share group's keeper that has taken too long.
    ShareAnswer(u64),
    /// A change of the schema registry whose task has ended.
    SchemaProposal(u64),
    /// Something that has to do with the object store.
    Tier(TierDue),
}

/// What may be due in a partition's cell.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CellDue {
    /// A deadline of its machines.
    Deadline,
    /// A flush that covers what was there when it began.
    Flushed { through: Offset, cell_number: u64, truncations: u32 },
    /// The outcome of an append that took its time.
    Appended { cell_number: u64 },
    /// The end of a coordinator's reading of its log.
    Loaded(Reading),
    /// The log was read again in the background.
    Scrubbed,
}
