//! DescribeShareGroupOffsets (90): returns the start offsets of share groups (KIP-932).
//!
//! Highwater extension: with `include_figures`, the response also reports statistics on the persisted delivery
//! attempts. The extension uses tagged fields, which other brokers and clients ignore (KIP-482).

use super::SharePartitionFigures;
use crate::{ErrorCode, Message, Uuid};

/// Requests the start offsets of share groups.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = DescribeShareGroupOffsets, versions = "0-1", flexible = "0+", response = DescribeShareGroupOffsetsResponse)]
pub struct DescribeShareGroupOffsetsRequest {
    pub groups: Vec<DescribeShareGroupOffsetsRequestGroup>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsRequestGroup {
    pub group_id: String,
    #[kafka(nullable = "0+")]
    pub topics: Option<Vec<DescribeShareGroupOffsetsRequestTopic>>,
    /// Highwater extension: whether the response should include each partition's delivery statistics.
    #[kafka(tag = 10000, tagged = "0+")]
    pub include_figures: bool,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsRequestTopic {
    pub topic_name: String,
    pub partitions: Vec<i32>,
}

/// The start offset and lag of each requested share group, per partition.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-1", flexible = "0+")]
pub struct DescribeShareGroupOffsetsResponse {
    pub throttle_time_ms: i32,
    pub groups: Vec<DescribeShareGroupOffsetsResponseGroup>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsResponseGroup {
    pub group_id: String,
    pub topics: Vec<DescribeShareGroupOffsetsResponseTopic>,
    pub error_code: ErrorCode,
    #[kafka(nullable = "0+")]
    pub error_message: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsResponseTopic {
    pub topic_name: String,
    pub topic_id: Uuid,
    pub partitions: Vec<DescribeShareGroupOffsetsResponsePartition>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsResponsePartition {
    pub partition_index: i32,
    pub start_offset: i64,
    pub leader_epoch: i32,
    #[kafka(versions = "1+", default = -1)]
    pub lag: i64,
    pub error_code: ErrorCode,
    #[kafka(nullable = "0+")]
    pub error_message: Option<String>,
    /// Highwater extension: the share group's delivery statistics for the partition's unfinished records,
    /// derived from the persisted share state. Has one element if the request set `include_figures` and the
    /// group has such state for the partition; otherwise empty.
    ///
    /// These statistics omit the currently acquired records, which only the partition leader knows. ListOffsets
    /// reports those.
    #[kafka(tag = 10000, tagged = "0+")]
    pub figures: Vec<SharePartitionFigures>,
}
