//! The payloads that consumers of the classic protocol embed in the `metadata` field of JoinGroup and the
//! `assignment` field of SyncGroup. A 16-bit version precedes each payload.
//!
//! For a classic group, brokers forward these payloads and read only the topics of a subscription. They also
//! convert them for classic members of a consumer group (KIP-848).

use bytes::Bytes;

use crate::Message;

/// The subscription of a member of protocol type `consumer`, from which the group leader computes the
/// assignment.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-3")]
pub struct ConsumerProtocolSubscription {
    pub topics: Vec<String>,
    #[kafka(nullable = "0+")]
    pub user_data: Option<Bytes>,
    #[kafka(versions = "1+")]
    pub owned_partitions: Vec<ConsumerProtocolTopicPartition>,
    #[kafka(versions = "2+", default = -1)]
    pub generation_id: i32,
    #[kafka(versions = "3+", nullable = "0+")]
    pub rack_id: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct ConsumerProtocolTopicPartition {
    pub topic: String,
    pub partitions: Vec<i32>,
}

/// The partitions assigned to a member of protocol type `consumer`.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-3")]
pub struct ConsumerProtocolAssignment {
    pub assigned_partitions: Vec<ConsumerProtocolTopicPartition>,
    #[kafka(nullable = "0+")]
    pub user_data: Option<Bytes>,
}
