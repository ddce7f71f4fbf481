//! DescribeLogDirs (35): describes a broker's log directories (KIP-113, KIP-827).
//!
//! Highwater extension: with `include_activity`, the response also reports the broker's activity, so that one
//! request per broker suffices to monitor a cluster. The extension uses tagged fields, which brokers and
//! clients ignore if they do not know the tags (KIP-482).

use super::PartitionTiers;
use crate::{ErrorCode, Message};

/// Requests the replicas in a broker's log directories, with their sizes.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = DescribeLogDirs, versions = "1-5", flexible = "2+", response = DescribeLogDirsResponse)]
pub struct DescribeLogDirsRequest {
    #[kafka(nullable = "0+")]
    pub topics: Option<Vec<DescribableLogDirTopic>>,
    /// Highwater extension: whether the response should also report the broker's connections and traffic, and
    /// the high watermark and tiered storage status of each partition that the broker leads.
    #[kafka(tag = 10000, tagged = "2+")]
    pub include_activity: bool,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribableLogDirTopic {
    pub topic: String,
    pub partitions: Vec<i32>,
}

/// The sizes of the broker's replicas, grouped by log directory.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "1-5", flexible = "2+")]
pub struct DescribeLogDirsResponse {
    pub throttle_time_ms: i32,
    #[kafka(versions = "3+")]
    pub error_code: ErrorCode,
    pub results: Vec<DescribeLogDirsResult>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeLogDirsResult {
    pub error_code: ErrorCode,
    pub log_dir: String,
    pub topics: Vec<DescribeLogDirsTopic>,
    #[kafka(versions = "4+", default = -1)]
    pub total_bytes: i64,
    #[kafka(versions = "4+", default = -1)]
    pub usable_bytes: i64,
    #[kafka(versions = "5+")]
    pub is_cordoned: bool,
    /// Highwater extension: the broker's connection and traffic statistics. Has one element if the request set
    /// `include_activity`; otherwise empty.
    #[kafka(tag = 10000, tagged = "2+")]
    pub activity: Vec<BrokerActivity>,
}

/// Highwater extension: a broker's number of connections, its traffic since startup, its object store error and
/// its release.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct BrokerActivity {
    pub connections: i64,
    pub produced_bytes: i64,
    pub fetched_bytes: i64,
    /// The reason why the broker cannot use its object store. Empty if the store works or none is configured.
    #[kafka(tag = 10000, tagged = "2+")]
    pub store_trouble: String,
    /// The Highwater release that the broker runs. Empty for releases before 0.1.5.
    #[kafka(tag = 10001, tagged = "2+")]
    pub release: String,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeLogDirsTopic {
    pub name: String,
    pub partitions: Vec<DescribeLogDirsPartition>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeLogDirsPartition {
    pub partition_index: i32,
    pub partition_size: i64,
    pub offset_lag: i64,
    pub is_future_key: bool,
    /// Highwater extension: the partition's high watermark if this broker is the leader and the request set
    /// `include_activity`; otherwise −1.
    #[kafka(tag = 10000, tagged = "2+", default = -1)]
    pub high_watermark: i64,
    /// Highwater extension: the partition's tiered storage status. Has one element if this broker is the
    /// leader, the request set `include_activity` and the partition uses the object store; otherwise empty.
    #[kafka(tag = 10001, tagged = "2+")]
    pub tiers: Vec<PartitionTiers>,
}
