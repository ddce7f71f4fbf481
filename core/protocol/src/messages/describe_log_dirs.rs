//! DescribeLogDirs (35): log directories (KIP-113, KIP-827).
//!
//! One thing is ours: who asks for it is told what the broker does, too, so that one request a broker is enough to watch
//! a cluster. That stands in tagged fields, which brokers and clients pass over if they do not know them (KIP-482).

use super::PartitionTiers;
use crate::{ErrorCode, Message};

/// Asks what lies in the log directories.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = DescribeLogDirs, versions = "1-5", flexible = "2+", response = DescribeLogDirsResponse)]
pub struct DescribeLogDirsRequest {
    #[kafka(nullable = "0+")]
    pub topics: Option<Vec<DescribableLogDirTopic>>,
    #[kafka(tag = 10000, tagged = "2+")]
    pub include_activity: bool,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribableLogDirTopic {
    pub topic: String,
    pub partitions: Vec<i32>,
}

/// Sizes of replicas by directory.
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
    /// Of the broker, if it was asked for: one.
    #[kafka(tag = 10000, tagged = "2+")]
    pub activity: Vec<BrokerActivity>,
}

/// What a broker has done since it started, and who is connected to it.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct BrokerActivity {
    pub connections: i64,
    pub produced_bytes: i64,
    pub fetched_bytes: i64,
    /// Why the broker cannot use its object store; empty if it can, or has none.
    #[kafka(tag = 10000, tagged = "2+")]
    pub store_trouble: String,
    /// The release that the broker runs; empty before 0.1.5.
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
    /// From the leader, if activity was asked for; else −1.
    #[kafka(tag = 10000, tagged = "2+", default = -1)]
    pub high_watermark: i64,
    /// From the leader, if activity was asked for and the partition uses the object store: one.
    #[kafka(tag = 10001, tagged = "2+")]
    pub tiers: Vec<PartitionTiers>,
}
