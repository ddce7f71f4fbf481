//! Metadata (3): describes brokers, topics and partition leaders.
//!
//! Highwater extension: with `include_age`, the response reports how stale the metadata may be, because a
//! broker that is disconnected from the controller still responds. The extension uses tagged fields, which
//! brokers and clients ignore if they do not know the tags (KIP-482).

use crate::{ErrorCode, Message, Uuid};

/// Requests the metadata of brokers and topics. Null `topics` selects all topics.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = Metadata, versions = "0-13", flexible = "9+", response = MetadataResponse)]
pub struct MetadataRequest {
    #[kafka(nullable = "1+")]
    pub topics: Option<Vec<MetadataRequestTopic>>,
    #[kafka(versions = "4+", default = true)]
    pub allow_auto_topic_creation: bool,
    #[kafka(versions = "8-10")]
    pub include_cluster_authorized_operations: bool,
    #[kafka(versions = "8+")]
    pub include_topic_authorized_operations: bool,
    #[kafka(tag = 10000, tagged = "9+")]
    pub include_age: bool,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct MetadataRequestTopic {
    #[kafka(versions = "10+")]
    pub topic_id: Uuid,
    #[kafka(nullable = "10+")]
    pub name: Option<String>,
}

/// The cluster's brokers, and the requested topics with their partitions and leaders.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-13", flexible = "9+")]
pub struct MetadataResponse {
    #[kafka(versions = "3+")]
    pub throttle_time_ms: i32,
    pub brokers: Vec<MetadataResponseBroker>,
    #[kafka(versions = "2+", nullable = "0+")]
    pub cluster_id: Option<String>,
    #[kafka(versions = "1+", default = -1)]
    pub controller_id: i32,
    pub topics: Vec<MetadataResponseTopic>,
    #[kafka(versions = "8-10", default = -2147483648)]
    pub cluster_authorized_operations: i32,
    #[kafka(versions = "13+")]
    pub error_code: ErrorCode,
    /// Highwater extension: how stale this metadata may be, in milliseconds since the broker's last contact
    /// with a working metadata quorum. −1 if the request did not set `include_age`, or if the broker does not
    /// report the time.
    #[kafka(tag = 10000, tagged = "9+", default = -1)]
    pub age_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct MetadataResponseBroker {
    pub node_id: i32,
    pub host: String,
    pub port: i32,
    #[kafka(versions = "1+", nullable = "0+")]
    pub rack: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct MetadataResponseTopic {
    pub error_code: ErrorCode,
    #[kafka(nullable = "12+")]
    pub name: Option<String>,
    #[kafka(versions = "10+")]
    pub topic_id: Uuid,
    #[kafka(versions = "1+")]
    pub is_internal: bool,
    pub partitions: Vec<MetadataResponsePartition>,
    #[kafka(versions = "8+", default = -2147483648)]
    pub topic_authorized_operations: i32,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct MetadataResponsePartition {
    pub error_code: ErrorCode,
    pub partition_index: i32,
    pub leader_id: i32,
    #[kafka(versions = "7+", default = -1)]
    pub leader_epoch: i32,
    pub replica_nodes: Vec<i32>,
    pub isr_nodes: Vec<i32>,
    #[kafka(versions = "5+")]
    pub offline_replicas: Vec<i32>,
}
