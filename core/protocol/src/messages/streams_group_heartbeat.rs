//! StreamsGroupHeartbeat (88): the API through which an instance of a Kafka Streams application joins, stays in
//! and leaves its group (KIP-1071).

use crate::{ErrorCode, Message};

/// A streams group member's heartbeat, which reports its state. A null field is unchanged since the previous
/// heartbeat.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = StreamsGroupHeartbeat, versions = "0-1", flexible = "0+", response = StreamsGroupHeartbeatResponse)]
pub struct StreamsGroupHeartbeatRequest {
    pub group_id: String,
    pub member_id: String,
    pub member_epoch: i32,
    pub endpoint_information_epoch: i32,
    #[kafka(nullable = "0+")]
    pub instance_id: Option<String>,
    #[kafka(nullable = "0+")]
    pub rack_id: Option<String>,
    #[kafka(default = -1)]
    pub rebalance_timeout_ms: i32,
    #[kafka(nullable = "0+")]
    pub topology: Option<StreamsTopology>,
    #[kafka(nullable = "0+")]
    pub active_tasks: Option<Vec<StreamsTaskIds>>,
    #[kafka(nullable = "0+")]
    pub standby_tasks: Option<Vec<StreamsTaskIds>>,
    #[kafka(nullable = "0+")]
    pub warmup_tasks: Option<Vec<StreamsTaskIds>>,
    #[kafka(nullable = "0+")]
    pub process_id: Option<String>,
    #[kafka(nullable = "0+")]
    pub user_endpoint: Option<StreamsEndpoint>,
    #[kafka(nullable = "0+")]
    pub client_tags: Option<Vec<StreamsKeyValue>>,
    #[kafka(nullable = "0+")]
    pub task_offsets: Option<Vec<StreamsTaskOffset>>,
    #[kafka(nullable = "0+")]
    pub task_end_offsets: Option<Vec<StreamsTaskOffset>>,
    pub shutdown_application: bool,
}

/// The topology of a Kafka Streams application: the topics that each subtopology reads and writes.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-1", flexible = "0+")]
pub struct StreamsTopology {
    pub epoch: i32,
    pub subtopologies: Vec<StreamsSubtopology>,
}

impl StreamsTopology {
    /// Returns the names of the topology's source, repartition and changelog topics, excluding those that only
    /// `source_topic_regex` matches. A name can appear more than once.
    pub fn topics(&self) -> impl Iterator<Item = &String> {
        self.subtopologies.iter().flat_map(|subtopology| {
            let internal =
                subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
            subtopology
                .source_topics
                .iter()
                .chain(&subtopology.repartition_sink_topics)
                .chain(internal.map(|topic| &topic.name))
        })
    }
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct StreamsSubtopology {
    pub subtopology_id: String,
    pub source_topics: Vec<String>,
    pub source_topic_regex: Vec<String>,
    pub state_changelog_topics: Vec<StreamsTopicInfo>,
    pub repartition_sink_topics: Vec<String>,
    pub repartition_source_topics: Vec<StreamsTopicInfo>,
    pub copartition_groups: Vec<StreamsCopartitionGroup>,
}

/// A set of topics that must be copartitioned because they are joined, given as indexes into the subtopology's
/// topic lists.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct StreamsCopartitionGroup {
    pub source_topics: Vec<i16>,
    pub source_topic_regex: Vec<i16>,
    pub repartition_source_topics: Vec<i16>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct StreamsTopicInfo {
    pub name: String,
    pub partitions: i32,
    pub replication_factor: i16,
    pub topic_configs: Vec<StreamsKeyValue>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct StreamsKeyValue {
    pub key: String,
    pub value: String,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct StreamsEndpoint {
    pub host: String,
    pub port: u16,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct StreamsTaskOffset {
    pub subtopology_id: String,
    pub partition: i32,
    pub offset: i64,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct StreamsTaskIds {
    pub subtopology_id: String,
    pub partitions: Vec<i32>,
}

/// The member's current epoch, the group's status, and the tasks assigned to the member.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-1", flexible = "0+")]
pub struct StreamsGroupHeartbeatResponse {
    pub throttle_time_ms: i32,
    pub error_code: ErrorCode,
    #[kafka(nullable = "0+")]
    pub error_message: Option<String>,
    pub member_id: String,
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    #[kafka(versions = "0")]
    pub acceptable_recovery_lag_legacy: i32,
    pub task_offset_interval_ms: i32,
    #[kafka(versions = "1+", default = -1)]
    pub acceptable_recovery_lag: i64,
    #[kafka(nullable = "0+")]
    pub status: Option<Vec<StreamsStatus>>,
    #[kafka(nullable = "0+")]
    pub active_tasks: Option<Vec<StreamsTaskIds>>,
    #[kafka(nullable = "0+")]
    pub standby_tasks: Option<Vec<StreamsTaskIds>>,
    #[kafka(nullable = "0+")]
    pub warmup_tasks: Option<Vec<StreamsTaskIds>>,
    #[kafka(versions = "1+")]
    pub topology_description_required: bool,
    pub endpoint_information_epoch: i32,
    #[kafka(nullable = "0+")]
    pub partitions_by_user_endpoint: Option<Vec<StreamsEndpointPartitions>>,
}

/// A condition that keeps a streams group from running normally, such as a missing source topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct StreamsStatus {
    pub status_code: i8,
    pub status_detail: String,
}

impl StreamsStatus {
    pub const MISSING_SOURCE_TOPICS: i8 = 1;
    pub const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
    pub const MISSING_INTERNAL_TOPICS: i8 = 3;
    pub const SHUTDOWN_APPLICATION: i8 = 4;
    pub const ASSIGNMENT_DELAYED: i8 = 5;
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct StreamsEndpointPartitions {
    pub user_endpoint: StreamsEndpoint,
    pub active_partitions: Vec<StreamsTopicPartitions>,
    pub standby_partitions: Vec<StreamsTopicPartitions>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct StreamsTopicPartitions {
    pub topic: String,
    pub partitions: Vec<i32>,
}
