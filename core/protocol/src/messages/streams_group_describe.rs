//! StreamsGroupDescribe (89): describes streams groups (KIP-1071).

use super::{StreamsEndpoint, StreamsKeyValue, StreamsTaskIds, StreamsTaskOffset, StreamsTopicInfo};
use crate::{ErrorCode, Message};

/// Requests the state, topology and members of streams groups.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = StreamsGroupDescribe, versions = "0-1", flexible = "0+", response = StreamsGroupDescribeResponse)]
pub struct StreamsGroupDescribeRequest {
    pub group_ids: Vec<String>,
    pub include_authorized_operations: bool,
    #[kafka(versions = "1+")]
    pub include_topology_description: bool,
}

/// The state, topology and members of each requested streams group.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-1", flexible = "0+")]
pub struct StreamsGroupDescribeResponse {
    pub throttle_time_ms: i32,
    pub groups: Vec<DescribedStreamsGroup>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribedStreamsGroup {
    pub error_code: ErrorCode,
    #[kafka(nullable = "0+")]
    pub error_message: Option<String>,
    pub group_id: String,
    pub group_state: String,
    pub group_epoch: i32,
    pub assignment_epoch: i32,
    #[kafka(nullable = "0+")]
    pub topology: Option<DescribedTopology>,
    pub members: Vec<DescribedStreamsMember>,
    #[kafka(default = -2147483648)]
    pub authorized_operations: i32,
    #[kafka(versions = "1+", nullable = "0+")]
    pub topology_description: Option<TopologyDescription>,
    #[kafka(versions = "1+")]
    pub topology_description_status: i8,
    #[kafka(versions = "1+", nullable = "0+")]
    pub assignor_name: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribedTopology {
    pub epoch: i32,
    #[kafka(nullable = "0+")]
    pub subtopologies: Option<Vec<DescribedSubtopology>>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribedSubtopology {
    pub subtopology_id: String,
    pub source_topics: Vec<String>,
    pub repartition_sink_topics: Vec<String>,
    pub state_changelog_topics: Vec<StreamsTopicInfo>,
    pub repartition_source_topics: Vec<StreamsTopicInfo>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribedStreamsMember {
    pub member_id: String,
    pub member_epoch: i32,
    #[kafka(nullable = "0+")]
    pub instance_id: Option<String>,
    #[kafka(nullable = "0+")]
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topology_epoch: i32,
    pub process_id: String,
    #[kafka(nullable = "0+")]
    pub user_endpoint: Option<StreamsEndpoint>,
    pub client_tags: Vec<StreamsKeyValue>,
    pub task_offsets: Vec<StreamsTaskOffset>,
    pub task_end_offsets: Vec<StreamsTaskOffset>,
    pub assignment: StreamsAssignment,
    pub target_assignment: StreamsAssignment,
    pub is_classic: bool,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct StreamsAssignment {
    pub active_tasks: Vec<StreamsTaskIds>,
    pub standby_tasks: Vec<StreamsTaskIds>,
    pub warmup_tasks: Vec<StreamsTaskIds>,
}

/// The processor graph of a Kafka Streams application.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TopologyDescription {
    pub subtopologies: Vec<TopologyDescriptionSubtopology>,
    pub global_stores: Vec<TopologyDescriptionGlobalStore>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct TopologyDescriptionSubtopology {
    pub subtopology_id: String,
    pub nodes: Vec<TopologyDescriptionNode>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct TopologyDescriptionNode {
    pub name: String,
    pub node_type: i8,
    pub source_topics: Vec<String>,
    #[kafka(nullable = "0+")]
    pub sink_topic: Option<String>,
    pub stores: Vec<String>,
    pub successors: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct TopologyDescriptionGlobalStore {
    pub source: TopologyDescriptionNode,
    pub processor: TopologyDescriptionNode,
}
