//! The messages that simulated clients and nodes exchange, and the events of the event queue. Messages are
//! passed as values: nothing is encoded, and record batches are shared handles.

use super::network::EndpointId;
use super::node::sim_log::StoredBatch;
use super::node::tiering::TieringTimer;
use crate::shared::schemas::RegistryResponse;
use crate::shared::transactions::{TransactionRequest, TransactionResponse};
use bytes::Bytes;
use highwater_core::batch::{StampedBatch, ValidBatch};
use highwater_core::cell::{ClientFetchReply, PartitionRead, ShareFetchResults};
use highwater_core::coordinator::LogLoadId;
use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_core::coordinator::share_state::{ShareStateReply, ShareStateRequest};
use highwater_core::coordinator::transaction::RoutedTxnMessage;
use highwater_core::fetch::{FetchPartition, SessionRequest, TopicKey};
use highwater_core::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::metadata::peer::{BrokerReply, BrokerRequest};
use highwater_core::quorum::{self, ReplicaKey, VoteRecord};
use highwater_core::replica::{Acks, ProduceError, ProduceResult, ReplicaFetch, ReplicaFetchReply};
use highwater_core::share::Acknowledgement;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages as wire;
use std::sync::Arc;
use std::time::Duration;

/// A message on the simulated network.
#[derive(Debug)]
pub(crate) enum SimMessage {
    /// A client's request to a node. The response carries the same `id`.
    SimRequest { id: u64, sequence: RequestSequence, body: SimRequest },
    /// A node's response to the client request with this `id`.
    SimResponse { id: u64, body: SimResponse },
    /// A message between two replicas of the metadata log. `payload` holds the record batches or snapshot bytes
    /// that accompany a fetch reply.
    Quorum { from: ReplicaKey, message: quorum::QuorumMessage, payload: Bytes },
    /// A broker's request to the node that it believes to be the active controller.
    BrokerRequest(BrokerRequest),
    /// A controller's reply to a broker's request.
    BrokerReply(BrokerReply),
    /// A follower's fetch request to its leader.
    ReplicaFetch(ReplicaFetch),
    /// A leader's reply to a follower's fetch. `parts` holds one list of record batches for each partition that
    /// returns records.
    ReplicaFetchReply { reply: ReplicaFetchReply, parts: Vec<Vec<StampedBatch>> },
    /// A request from a partition leader to the share coordinator, which leads `partition` of the share state
    /// topic.
    ShareState { correlation: u64, partition: TopicPartition, request: ShareStateRequest },
    /// The share coordinator's reply to the `ShareState` request with the same `correlation`.
    ShareStateReply { correlation: u64, reply: ShareStateReply },
    /// A message between a transaction coordinator and a partition leader.
    Transaction(Box<RoutedTxnMessage>),
    /// A notification from the network that the connection to the sender is established (`is_up`) or has
    /// broken.
    Link { is_up: bool },
}

impl SimMessage {
    /// Returns a copy of the message for the network to deliver twice. Returns `None` for messages that are
    /// never duplicated: client requests and responses, share state messages and link notifications.
    pub(crate) fn duplicate(&self) -> Option<Self> {
        Some(match self {
            Self::SimRequest { .. } | Self::SimResponse { .. } => return None,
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
            // A duplicated request for ownership of share state would act as a second owner, so the network
            // never duplicates these messages.
            Self::ShareState { .. } | Self::ShareStateReply { .. } | Self::Link { .. } => return None,
        })
    }
}

/// The position of a request in a client's traffic to one node: the number of the connection, and the request's
/// number on that connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RequestSequence {
    pub(crate) connection: u32,
    pub(crate) number: u32,
}

/// Identifies a client's request by the client's endpoint and the request's id.
pub(crate) type ClientRequestId = (EndpointId, u64);

/// A request from a simulated client to a node.
#[derive(Debug)]
pub(crate) enum SimRequest {
    Metadata,
    Produce {
        partition: TopicPartition,
        batch: ValidBatch,
        acks: Acks,
    },
    Fetch(Box<FetchRequest>),
    LatestOffset {
        partition: TopicPartition,
        leader_epoch: Option<LeaderEpoch>,
    },
    /// Deletes the oldest `permille` thousandths of the partition's committed records.
    DeleteRecords {
        partition: TopicPartition,
        permille: i64,
    },
    Group {
        coordinator: PartitionIndex,
        request: Box<GroupRequest>,
    },
    Share(Box<ShareRequest>),
    Transactional(Box<TransactionRequest>),
    Schemas(Box<wire::SchemaRegistryRequest>),
    Admin(Box<AdminRequest>),
}

/// A simulated consumer's fetch request to a broker.
#[derive(Debug)]
pub(crate) struct FetchRequest {
    pub(crate) session: SessionRequest,
    pub(crate) partitions: Vec<FetchPartition>,
    pub(crate) forgotten: Vec<(TopicKey, PartitionIndex)>,
    pub(crate) limits: FetchLimits,
}

/// The limits of a fetch: the minimum bytes to wait for, the maximum bytes to return, and the maximum wait
/// time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchLimits {
    pub(crate) bytes_min: i32,
    pub(crate) bytes_max: i32,
    pub(crate) wait_max: Duration,
}

/// Returns the topic partition that an entry of a consumer's fetch refers to.
pub(crate) fn partition_of(requested: &FetchPartition) -> TopicPartition {
    let TopicKey::Id(topic_id) = requested.topic else { unreachable!("simulated clients name topics by id") };
    TopicPartition { topic_id, partition: requested.partition }
}

/// A share group member's request to a broker, which acknowledges records and fetches new ones.
#[derive(Debug)]
pub(crate) struct ShareRequest {
    /// The share session epoch, which numbers the requests in the session.
    pub(crate) epoch: i32,
    /// The partitions that the member fetches from this broker.
    pub(crate) partitions: Vec<TopicPartition>,
    /// The member's acknowledgements of records that it acquired earlier, by partition.
    pub(crate) acknowledgements: Vec<(TopicPartition, Vec<Acknowledgement>)>,
    pub(crate) records_max: usize,
    pub(crate) limits: FetchLimits,
}

/// Identifies, for the oracles, the share partition instance that delivered records to a member. An instance is
/// a leader's in-memory delivery state for the share group in one partition.
///
/// The leader epoch alone is not enough. Each instance requests ownership of the persisted state from the share
/// coordinator, and loses it if an older request arrives late. The leader then opens a new instance in the same
/// epoch, which may have older state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SharePartitionOwner {
    pub(crate) leader_epoch: LeaderEpoch,
    /// Identifies one instance of a share partition on its broker. The upper 32 bits hold the process's
    /// incarnation, and the lower bits a number that the process assigns to each instance that it opens.
    pub(crate) instance: u64,
}

/// A broker's response to a share group member, by partition. In place of record data, it identifies the share
/// partition instance that delivered the records.
pub(crate) type ShareResponse = ShareFetchResults<Option<SharePartitionOwner>>;

/// A request from a simulated operator to the active controller.
#[derive(Clone, Debug)]
pub(crate) enum AdminRequest {
    CreateTopics(wire::CreateTopicsRequest),
    DeleteTopics(wire::DeleteTopicsRequest),
    CreatePartitions(wire::CreatePartitionsRequest),
    AlterConfigs(wire::IncrementalAlterConfigsRequest),
    Reassign(wire::AlterPartitionReassignmentsRequest),
    ElectLeaders(wire::ElectLeadersRequest),
    /// Removes a node from the voters of the metadata quorum (KIP-853).
    RemoveVoter(BrokerId),
    /// Adds a node to the voters of the metadata quorum (KIP-853).
    AddVoter(BrokerId),
}

/// A node's response to a simulated client.
#[derive(Debug)]
pub(crate) enum SimResponse {
    Metadata(Arc<MetadataImage>),
    Produce(Result<ProduceResult, ProduceError>),
    Fetch(Result<ClientFetchReply<Vec<StoredBatch>>, ErrorCode>),
    LatestOffset(Result<(Offset, LeaderEpoch), ErrorCode>),
    /// The response to `DeleteRecords`. It is sent whether or not the deletion succeeded.
    RecordsDeleted,
    Group(Box<GroupReply>),
    Share(Result<ShareResponse, ErrorCode>),
    Transactional(Box<Result<TransactionResponse, ErrorCode>>),
    Schemas(RegistryResponse),
    /// The response to an administrative request: the error code of the request's first item.
    Admin(ErrorCode),
}

/// The result of a consumer's fetch for one partition.
pub(crate) type FetchedPartition = PartitionRead<Vec<StoredBatch>>;

/// An event that is scheduled in the simulation's event queue.
#[derive(Debug)]
pub(crate) enum SimEvent {
    /// A message arrives at the endpoint `to`.
    Deliver { from: EndpointId, to: EndpointId, message: SimMessage },
    /// A timer of a node fires. It is ignored unless the node still runs the given process incarnation.
    Node { node: u16, incarnation: u32, timer: NodeTimer },
    /// The timer of the client at the endpoint `client` fires. `alarm` is always 0.
    Client { client: u16, alarm: u64 },
    /// The fault with this index in the run's fault plan is injected. The number `u32::MAX - n` instead
    /// restarts the node with index `n`, after that node crashed or shut down.
    Fault(u32),
    /// The oracles check the backups in the object store.
    CheckBackups,
    /// The mirror, its source cluster and its clients each execute one step.
    Mirror,
}

/// A timer inside a simulated node: a deadline, or the completion of a delayed operation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NodeTimer {
    /// A timer of the node's replica of this partition, or of the replica's log or coordinator.
    Cell(TopicPartition, CellTimer),
    /// A deadline of the quorum state machine has expired.
    Quorum,
    /// A flush of the metadata log has completed. `through` and `truncations` are the log's end offset and
    /// truncation count when the flush started.
    QuorumFlushed { through: Offset, truncations: u32 },
    /// A quorum vote has been synced to disk.
    VoteStored(VoteRecord),
    /// A deadline of the broker's registration and heartbeats, or of the controller's broker sessions, has
    /// expired.
    Broker,
    /// The healing worker wakes up.
    Healing,
    /// The broker epoch of a registration has been synced to disk.
    RegistrationPersisted(BrokerEpoch),
    /// A deadline of the fetcher that replicates from this leader has expired.
    Fetcher(BrokerId),
    /// A deadline of this follower's replication session has expired.
    Session(BrokerId),
    /// The maximum wait time of the consumer fetch with this id has expired.
    Fetch(u64),
    /// A deadline of the share group's delivery state for this partition, such as an acquisition lock's, has
    /// expired.
    Share(TopicPartition),
    /// The maximum wait time of the share fetch with this id has expired.
    ShareFetch(u64),
    /// The request to the share coordinator with this correlation id has timed out.
    ShareStateTimeout(u64),
    /// The background task that prepares the schema registry change with this id has finished, so the change
    /// can be proposed.
    SchemaProposal(u64),
    /// A timer of the node's tiered storage.
    Tier(TieringTimer),
}

/// A timer of one partition's replica, log or coordinator on a node: a deadline, or the completion of a delayed
/// disk operation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CellTimer {
    /// A deadline of the partition's replica or coordinator has expired.
    Deadline,
    /// A flush of the partition's log has completed. `through` and `truncations` are the log's end offset and
    /// truncation count when the flush started. `cell_number` identifies the replica instance that started it.
    Flushed { through: Offset, cell_number: u64, truncations: u32 },
    /// A delayed append to the partition's log has completed. It is ignored if the replica instance
    /// `cell_number` has been replaced since.
    Appended { cell_number: u64 },
    /// A coordinator has finished reading its log.
    Loaded(LogLoadId),
    /// The background scrubber has reread the log, and detects any damage in it.
    Scrubbed,
}
