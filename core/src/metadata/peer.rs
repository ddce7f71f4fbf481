//! The messages between a broker and the active controller: registration, heartbeats, ISR changes and producer
//! ids.
//!
//! Each request carries the sender's incarnation id and a correlation id, and the reply repeats both. The
//! broker can therefore recognise a reply to an earlier incarnation or to an abandoned request. The transport
//! identifies the sender of each message. Replies report only committed state.
//!
//! Messages are encoded with postcard, and the frame carries their version. Only add variants and fields at the
//! end. Any other change requires a new version, and the tests pin the bytes of each version.

use super::disks::DiskFault;
use super::records::{Endpoint, FeatureRange};
use crate::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch, ProducerId, TopicPartition};
use crate::replica::LogSummary;
use crate::tier::PointerProposal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The broker-controller message version that this release writes, and the newest version that it reads.
pub const BROKER_MESSAGE_VERSION: u8 = 0;

/// The maximum number of items, such as partitions or endpoints, in one request from a broker to the
/// controller. `BrokerRequest::decode` rejects a larger request, so none of its items is processed.
pub const BROKER_MESSAGE_ITEMS_MAX: usize = 10_000;

/// A broker's request to the active controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerRequest {
    /// The incarnation id of the broker process that sends the request (KIP-380).
    pub incarnation: [u8; 16],
    /// The correlation id, which is unique within the sender's incarnation.
    pub correlation: u64,
    /// The operation that the broker requests.
    pub body: BrokerRequestBody,
}

/// The operations that a broker can request from the active controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BrokerRequestBody {
    /// Registers the broker with the controller. If this incarnation is already registered, the reply repeats
    /// its broker epoch.
    Register(RegisterBroker),
    /// Renews the broker's session with the controller.
    Heartbeat(BrokerHeartbeat),
    /// Changes the ISR of partitions that the broker leads (KIP-497).
    AlterPartitions {
        /// The sender's broker epoch.
        broker_epoch: BrokerEpoch,
        /// The ISR changes. The controller accepts or rejects each independently.
        items: Vec<AlterPartition>,
    },
    /// Allocates a block of producer ids to the broker (KIP-730).
    AllocateProducerIds {
        /// The sender's broker epoch.
        broker_epoch: BrokerEpoch,
    },
    /// Reports which of the broker's logs have failed, and which failed replicas have since been recreated.
    ReplicaHealth {
        /// The sender's broker epoch.
        broker_epoch: BrokerEpoch,
        /// The health reports for the broker's replicas. If several name the same replica, the controller uses
        /// the one with the highest sequence number.
        items: Vec<ReplicaHealth>,
    },
    /// Proposes new manifest pointers, which locate a partition's data in the object store, for partitions that
    /// the broker leads. Requires metadata level [`FORMAT_TIERING`](super::FORMAT_TIERING).
    ProposePointers {
        /// The sender's broker epoch.
        broker_epoch: BrokerEpoch,
        /// The proposed manifest pointers, each of which locates one partition's data in the object store. The
        /// controller accepts or rejects each independently.
        items: Vec<PointerProposal>,
    },
    /// Reports the health of the broker's disk. Requires metadata format level 7. The reply is
    /// [`BrokerReplyBody::HealthRecorded`].
    DiskHealth(DiskReport),
    /// Reports the broker's free space and the sizes of its replicas. Requires metadata format level 8. The
    /// broker repeats it periodically, and needs no reply.
    Storage(crate::healing::StorageReport),
    /// Reports where the broker's logs of leaderless partitions end. Requires metadata format level 8. The reply
    /// is [`BrokerReplyBody::HealthRecorded`].
    LogEnds {
        /// The sender's broker epoch.
        broker_epoch: BrokerEpoch,
        items: Vec<LogEndReport>,
    },
    /// Reports retention settings that a quorum recovery has discarded. Requires metadata format level 8. The node
    /// repeats it until the metadata have the settings, and needs neither a registration nor a reply.
    RetentionFloors(Vec<super::RetentionFloor>),
    /// Reports the generation that the broker has synced to its data directory. Requires metadata format level 8. The
    /// broker repeats it until the metadata have it, and needs no reply.
    DirectoryGeneration(u64),
}

/// A broker's report on its log of a partition that has no leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEndReport {
    pub partition: TopicPartition,
    /// The partition's leader epoch in the sender's metadata. The log cannot grow until that epoch ends.
    pub leader_epoch: LeaderEpoch,
    /// The log's offsets and epochs, or `None` if the log is offline.
    pub log: Option<LogSummary>,
    /// Whether the sender has waited `highwater.election.wait.ms` for the offline replicas.
    pub has_waited: bool,
}

/// A broker's report to the controller on the health of its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    /// The sender's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The reason why the disk cannot accept records; `None` if the disk is healthy.
    pub fault: Option<DiskFault>,
    /// The logs that failed because the disk was full, and have been reopened with all their records.
    pub reopened: Vec<ReplicaHealth>,
}

/// A broker's report on the health of one of its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaHealth {
    pub partition: TopicPartition,
    /// Whether the replica's log has failed or is corrupt. `false` means that the replica was recreated empty,
    /// or was reopened intact if it is listed in [`DiskReport::reopened`].
    pub is_failed: bool,
    /// The number of times that the replica's health has changed since the broker process started. Requests may
    /// be delayed or duplicated, so a report with a higher number supersedes earlier reports.
    pub sequence: u32,
}

/// The request with which a broker process registers with the controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterBroker {
    /// The id of the broker's data directory, which only one process at a time can lock.
    pub directory_id: [u8; 16],
    /// The broker's address for each listener. The address for traffic between nodes uses a reserved listener
    /// name.
    pub endpoints: Vec<Endpoint>,
    /// The broker's rack (`broker.rack`), if it is set.
    pub rack: Option<String>,
    /// The feature levels that the broker supports (KIP-584).
    pub features: Vec<FeatureRange>,
    /// The last broker epoch known to a process that used the broker's data directory, provided that no writes
    /// since then can have been lost: every such process either shut down cleanly or crashed while its
    /// operating system kept running (KIP-966). Otherwise `None`.
    pub clean_shutdown_epoch: Option<BrokerEpoch>,
}

/// A broker's periodic liveness message to the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerHeartbeat {
    /// The sender's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The offset up to which the broker has applied the metadata log.
    pub metadata_offset: Offset,
    /// Whether the broker requests to stay fenced, because it has not yet persisted its broker epoch. The
    /// controller ignores this flag once the broker is active.
    pub wants_fence: bool,
    /// Whether the broker requests a controlled shutdown, in which other brokers first take over its
    /// leaderships (KIP-841).
    pub wants_shutdown: bool,
}

/// A leader's request to change its partition's ISR. It succeeds only if the partition has not changed since
/// the leader last saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterPartition {
    pub partition: TopicPartition,
    /// The leader epoch of the requesting leader.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which the leader based its ISR change. The controller rejects the change if the
    /// current epoch differs.
    pub partition_epoch: PartitionEpoch,
    /// The new ISR, with the broker epoch in which each member caught up (KIP-903).
    pub isr: Vec<IsrMember>,
}

/// A member of a proposed ISR, with the broker epoch in which it caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsrMember {
    /// The id of the broker that is proposed as an ISR member.
    pub id: BrokerId,
    /// The follower's broker epoch when it caught up with the leader. The controller rejects the ISR change if
    /// that broker has registered again since.
    pub epoch: BrokerEpoch,
}

/// The controller's reply to a [`BrokerRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerReply {
    /// The incarnation id of the requesting broker, copied from its request so that a later process can ignore
    /// the reply.
    pub incarnation: [u8; 16],
    /// The correlation id copied from the request.
    pub correlation: u64,
    /// The controller's result for the request.
    pub body: BrokerReplyBody,
}

/// The controller's result for a broker's request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BrokerReplyBody {
    /// The receiving node is not the active controller. The request had no effect.
    NotController,
    /// The controller rejected the entire request, which had no effect.
    Rejected(BrokerRejection),
    /// The broker is registered.
    Registered {
        /// The broker epoch that the controller assigned to the registration.
        broker_epoch: BrokerEpoch,
    },
    /// The reply to a heartbeat: the broker's state in the committed metadata.
    Heartbeat(HeartbeatReply),
    /// The result of each item of an `AlterPartitions` request, in request order.
    PartitionsAltered(Vec<Result<AlteredPartition, AlterPartitionRejection>>),
    /// A block of producer ids allocated exclusively to the broker.
    ProducerIds {
        /// The first producer id in the block.
        first: ProducerId,
        /// The number of producer ids in the block.
        len: i64,
    },
    /// The controller has committed a `ReplicaHealth`, `DiskHealth` or `LogEnds` report, ignoring partitions that
    /// do not exist.
    HealthRecorded,
    /// The controller has committed or rejected each item of a `ProposePointers` request. The broker learns the
    /// outcomes from the metadata.
    PointersDecided,
}

/// The controller's reply to a heartbeat, which describes the broker's state in the committed metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatReply {
    /// Whether the broker has applied the metadata log up to its own registration record and up to the batch
    /// that last fenced it. The controller unfences a broker only after it has caught up.
    pub is_caught_up: bool,
    /// Whether the broker is fenced.
    pub is_fenced: bool,
    /// Whether the broker may shut down, because it leads no partitions any more and the other brokers know
    /// this.
    pub can_stop: bool,
}

/// The state of a partition after a successful ISR change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlteredPartition {
    /// The partition's leader; `None` if it has no leader.
    pub leader: Option<BrokerId>,
    /// The partition's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch after the ISR change.
    pub partition_epoch: PartitionEpoch,
    pub isr: Vec<BrokerId>,
}

/// The reason why the controller rejected a broker's entire request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BrokerRejection {
    /// No broker with this id is registered.
    NotRegistered,
    /// The request's broker epoch is outdated: the broker has registered again, or another process has taken
    /// over its id.
    StaleBrokerEpoch,
    /// Another process with the same broker id is active and has an unexpired session. Either that process uses
    /// a different data directory, or the request may be a delayed one from an earlier process.
    DuplicateRegistration,
    /// The registration request has a negative broker id, too many endpoints, or an empty or repeated listener
    /// name.
    InvalidRegistration,
    /// The registering broker does not support a feature level that the cluster has finalized, or the cluster's
    /// metadata level is too low for the health report that the broker sent.
    UnsupportedVersion,
    /// The request is out of bounds. This release's controller never sends this rejection: a request with too
    /// many items already fails to decode.
    InvalidRequest,
    /// All producer ids have been allocated.
    NoProducerIds,
}

/// The reason why the controller rejected the ISR change of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlterPartitionRejection {
    /// No topic has the requested id.
    UnknownTopicId,
    /// The topic does not have the requested partition.
    UnknownPartition,
    /// The request's leader epoch or partition epoch is newer than the one that the controller knows.
    NewerEpochs,
    /// The request's leader epoch is older than the partition's current leader epoch.
    FencedLeaderEpoch,
    /// The sender is not the leader, or the proposed ISR lacks the leader, contains a non-replica or contains a
    /// duplicate.
    InvalidRequest,
    /// The partition has changed since the partition epoch in the request, or an earlier item of the request
    /// names the same partition.
    StalePartitionEpoch,
    /// A member of the proposed ISR is unregistered, fenced or shutting down, has restarted since it caught up,
    /// or has a failed log. A broker with a disk fault is also ineligible to join while the leader's disk is
    /// healthy.
    IneligibleReplica,
}

impl BrokerRequest {
    /// Encodes the request in version [`BROKER_MESSAGE_VERSION`].
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a request that was encoded in message version `version`, and checks its item count.
    pub fn decode(version: u8, bytes: &[u8]) -> Result<Self, MessageError> {
        let request: Self = decode(version, bytes)?;
        let items = match &request.body {
            BrokerRequestBody::Register(register) => register.endpoints.len() + register.features.len(),
            BrokerRequestBody::AlterPartitions { items, .. } => {
                items.len().max(items.iter().map(|item| item.isr.len()).max().unwrap_or(0))
            }
            BrokerRequestBody::LogEnds { items, .. } => {
                let mut logs = items.iter().filter_map(|item| item.log.as_ref());
                if logs.any(|log| log.epochs.len() > LogSummary::EPOCHS_MAX) {
                    return Err(MessageError::Malformed);
                }
                items.len()
            }
            BrokerRequestBody::ReplicaHealth { items, .. } => items.len(),
            BrokerRequestBody::ProposePointers { items, .. } => items.len(),
            BrokerRequestBody::DiskHealth(report) => report.reopened.len(),
            BrokerRequestBody::Storage(report) => report.replica_bytes.len(),
            BrokerRequestBody::RetentionFloors(floors) => floors.len(),
            BrokerRequestBody::Heartbeat(_)
            | BrokerRequestBody::AllocateProducerIds { .. }
            | BrokerRequestBody::DirectoryGeneration(_) => 0,
        };
        if items > BROKER_MESSAGE_ITEMS_MAX { Err(MessageError::TooLarge) } else { Ok(request) }
    }

    /// Builds the reply to this request, with the same incarnation and correlation id.
    pub const fn reply(&self, body: BrokerReplyBody) -> BrokerReply {
        BrokerReply { incarnation: self.incarnation, correlation: self.correlation, body }
    }
}

impl BrokerReply {
    /// Encodes the reply in version [`BROKER_MESSAGE_VERSION`].
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a reply that was encoded in message version `version`.
    pub fn decode(version: u8, bytes: &[u8]) -> Result<Self, MessageError> {
        decode(version, bytes)
    }
}

fn encode<M: Serialize>(message: &M) -> Vec<u8> {
    postcard::to_vec(message).expect("broker messages always serialize")
}

fn decode<M: DeserializeOwned>(version: u8, bytes: &[u8]) -> Result<M, MessageError> {
    if version > BROKER_MESSAGE_VERSION {
        return Err(MessageError::Version(version));
    }
    match postcard::take_from_bytes(bytes) {
        Ok((message, [])) => Ok(message),
        _ => Err(MessageError::Malformed),
    }
}

/// The reason why a message between a broker and the controller could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The message has this version, which only a newer release of Highwater can read.
    #[error(
        "a message of version {0}, and this release reads versions up to \
         {BROKER_MESSAGE_VERSION}"
    )]
    Version(u8),
    /// The message has an unknown type, is truncated, or has trailing bytes.
    #[error("a message that cannot be read")]
    Malformed,
    /// The request has more than [`BROKER_MESSAGE_ITEMS_MAX`] items.
    #[error("a message of more than {BROKER_MESSAGE_ITEMS_MAX} items")]
    TooLarge,
}

impl fmt::Display for BrokerRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotRegistered => "the broker is not registered",
            Self::StaleBrokerEpoch => "the broker has registered anew since",
            Self::DuplicateRegistration => {
                "another process with this node id is registered; if it has stopped, the next attempt after its \
                 session timeout succeeds"
            }
            Self::InvalidRegistration => "the registration is invalid",
            Self::UnsupportedVersion => "the broker lacks a feature level that the cluster has finalized",
            Self::InvalidRequest => "the request is out of bounds",
            Self::NoProducerIds => "all producer ids are given out",
        })
    }
}

impl fmt::Display for AlterPartitionRejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnknownTopicId => "the topic is gone",
            Self::UnknownPartition => "there is no such partition",
            Self::NewerEpochs => "the controller is behind",
            Self::FencedLeaderEpoch => "a newer leader was elected",
            Self::InvalidRequest => "the change is invalid",
            Self::StalePartitionEpoch => "the partition has changed since",
            Self::IneligibleReplica => "a replica of the new ISR is fenced, stopping or restarted",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::records::topic_partition;
    use super::*;
    use crate::ids::TopicId;
    use proptest::prelude::*;

    fn requests() -> Vec<BrokerRequest> {
        let endpoint = Endpoint { listener: "PEER".into(), host: "::1".into(), port: 9192 };
        let register = RegisterBroker {
            directory_id: [8; 16],
            endpoints: vec![endpoint],
            rack: Some("r".into()),
            features: vec![FeatureRange { name: "f".into(), min: 1, max: 30 }],
            clean_shutdown_epoch: Some(BrokerEpoch(5)),
        };
        let heartbeat = BrokerHeartbeat {
            broker_epoch: BrokerEpoch(5),
            metadata_offset: Offset(300),
            wants_fence: false,
            wants_shutdown: true,
        };
        let item = AlterPartition {
            partition: topic_partition(TopicId([7; 16]), 3),
            leader_epoch: LeaderEpoch(2),
            partition_epoch: PartitionEpoch(4),
            isr: vec![IsrMember { id: BrokerId(1), epoch: BrokerEpoch(5) }],
        };
        let bodies = [
            BrokerRequestBody::Register(register),
            BrokerRequestBody::Heartbeat(heartbeat),
            BrokerRequestBody::AlterPartitions { broker_epoch: BrokerEpoch(5), items: vec![item] },
            BrokerRequestBody::AllocateProducerIds { broker_epoch: BrokerEpoch(5) },
            BrokerRequestBody::ReplicaHealth {
                broker_epoch: BrokerEpoch(5),
                items: vec![ReplicaHealth {
                    partition: topic_partition(TopicId([7; 16]), 3),
                    is_failed: true,
                    sequence: 1,
                }],
            },
            BrokerRequestBody::DiskHealth(DiskReport {
                broker_epoch: BrokerEpoch(5),
                fault: Some(DiskFault::Full),
                reopened: vec![ReplicaHealth {
                    partition: topic_partition(TopicId([7; 16]), 3),
                    is_failed: false,
                    sequence: 2,
                }],
            }),
        ];
        bodies.map(|body| BrokerRequest { incarnation: [9; 16], correlation: 300, body }).into()
    }

    fn replies() -> Vec<BrokerReply> {
        let altered = AlteredPartition {
            leader: Some(BrokerId(1)),
            leader_epoch: LeaderEpoch(2),
            partition_epoch: PartitionEpoch(5),
            isr: vec![BrokerId(1), BrokerId(2)],
        };
        let heartbeat = HeartbeatReply { is_caught_up: true, is_fenced: false, can_stop: true };
        let bodies = [
            BrokerReplyBody::NotController,
            BrokerReplyBody::Rejected(BrokerRejection::DuplicateRegistration),
            BrokerReplyBody::Registered { broker_epoch: BrokerEpoch(5) },
            BrokerReplyBody::Heartbeat(heartbeat),
            BrokerReplyBody::PartitionsAltered(vec![
                Ok(altered),
                Err(AlterPartitionRejection::IneligibleReplica),
            ]),
            BrokerReplyBody::ProducerIds { first: ProducerId(1000), len: 1000 },
            BrokerReplyBody::HealthRecorded,
        ];
        bodies.map(|body| BrokerReply { incarnation: [9; 16], correlation: 300, body }).into()
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|b| format!("{b:02x}")).collect()
    }

    /// The hex encodings of the sample requests as released versions send them. Only add lines; never change
    /// existing lines.
    const GOLDEN_REQUESTS: &[&str] = &[
        "{9}ac0200{8}010450454552033a3a31e84701017201016602 3c010a",
        "{9}ac02010ad8040001",
        "{9}ac02020a01{7}06040801020a",
        "{9}ac02030a",
        "{9}ac02040a01{7}060101",
        "{9}ac02060a010001{7}060002",
    ];
    const GOLDEN_REPLIES: &[&str] = &[
        "{9}ac0200",
        "{9}ac020102",
        "{9}ac02020a",
        "{9}ac0203010001",
        "{9}ac0204020001 02040a020204 0106",
        "{9}ac0205d00fd00f",
        "{9}ac0206",
    ];

    fn golden(line: &str) -> String {
        let ids = [("{7}", "07"), ("{8}", "08"), ("{9}", "09")];
        ids.iter().fold(line.replace(' ', ""), |line, (id, byte)| line.replace(id, &byte.repeat(16)))
    }

    #[test]
    fn bytes_of_released_versions_are_read_and_written() {
        let requests = requests();
        assert_eq!(requests.len(), GOLDEN_REQUESTS.len());
        for (request, line) in requests.iter().zip(GOLDEN_REQUESTS) {
            assert_eq!(hex(&request.encode()), golden(line), "{request:?}");
            assert_eq!(BrokerRequest::decode(0, &request.encode()).as_ref(), Ok(request));
        }
        let replies = replies();
        assert_eq!(replies.len(), GOLDEN_REPLIES.len());
        for (reply, line) in replies.iter().zip(GOLDEN_REPLIES) {
            assert_eq!(hex(&reply.encode()), golden(line), "{reply:?}");
            assert_eq!(BrokerReply::decode(0, &reply.encode()).as_ref(), Ok(reply));
        }
    }

    #[test]
    fn newer_truncated_and_oversized_messages_are_rejected() {
        for request in requests() {
            let mut bytes = request.encode();
            assert_eq!(BrokerRequest::decode(1, &bytes), Err(MessageError::Version(1)));
            bytes.push(0);
            assert_eq!(BrokerRequest::decode(0, &bytes), Err(MessageError::Malformed), "{request:?}");
            bytes.truncate(bytes.len() - 2);
            assert_eq!(BrokerRequest::decode(0, &bytes), Err(MessageError::Malformed), "{request:?}");
        }
        let item = match requests().remove(2).body {
            BrokerRequestBody::AlterPartitions { items, .. } => items[0].clone(),
            other => panic!("the third sample changes partitions: {other:?}"),
        };
        let items = vec![item; BROKER_MESSAGE_ITEMS_MAX + 1];
        let body = BrokerRequestBody::AlterPartitions { broker_epoch: BrokerEpoch(1), items };
        let oversized = BrokerRequest { incarnation: [0; 16], correlation: 0, body };
        assert_eq!(BrokerRequest::decode(0, &oversized.encode()), Err(MessageError::TooLarge));
    }

    #[test]
    fn a_huge_declared_item_count_is_rejected_without_allocation() {
        // An `AlterPartitions` request that declares 2^63 items but contains none.
        let mut bytes = vec![9; 16];
        bytes.extend([1, 2, 10, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f]);
        assert_eq!(BrokerRequest::decode(0, &bytes), Err(MessageError::Malformed));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_are_decoded_or_rejected(
            bytes in prop::collection::vec(any::<u8>(), 0..200), corrupt_index in 0usize..200, corrupt_byte in any::<u8>(),
        ) {
            let _ = BrokerRequest::decode(0, &bytes);
            let _ = BrokerReply::decode(0, &bytes);
            for mut bytes in requests().iter().map(BrokerRequest::encode) {
                let corrupt_index = corrupt_index % bytes.len();
                bytes[corrupt_index] = corrupt_byte;
                if let Ok(request) = BrokerRequest::decode(0, &bytes) {
                    prop_assert_eq!(BrokerRequest::decode(0, &request.encode()), Ok(request));
                }
            }
        }
    }
}
