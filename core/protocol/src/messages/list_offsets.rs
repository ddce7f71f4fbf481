//! ListOffsets (2): offsets by timestamp.
//!
//! Three things are ours. Who names an offset is told how many records are left from there on, and how old the first is: the lag
//! of a group. Who names a share group is told what it does with each partition. A client can also ask what lies on the disk and
//! what in the object store. All stand in tagged fields, which brokers and clients pass over if they do not know them (KIP-482).

use crate::{ErrorCode, Message};

/// Asks for the offset of a timestamp, or of a special one: earliest, latest and so on.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = ListOffsets, versions = "1-11", flexible = "6+", response = ListOffsetsResponse)]
pub struct ListOffsetsRequest {
    pub replica_id: i32,
    #[kafka(versions = "2+")]
    pub isolation_level: i8,
    pub topics: Vec<ListOffsetsTopic>,
    #[kafka(versions = "10+")]
    pub timeout_ms: i32,
    /// The group whose figures are wanted; empty for none.
    #[kafka(tag = 10000, tagged = "6+")]
    pub share_group: String,
    #[kafka(tag = 10001, tagged = "6+")]
    pub include_tiers: bool,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct ListOffsetsTopic {
    pub name: String,
    pub partitions: Vec<ListOffsetsPartition>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct ListOffsetsPartition {
    pub partition_index: i32,
    #[kafka(versions = "4+", default = -1)]
    pub current_leader_epoch: i32,
    pub timestamp: i64,
    #[kafka(tag = 10000, tagged = "6+", default = -1)]
    pub age_at: i64,
}

/// An offset for each partition asked for.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "1-11", flexible = "6+")]
pub struct ListOffsetsResponse {
    #[kafka(versions = "2+")]
    pub throttle_time_ms: i32,
    pub topics: Vec<ListOffsetsTopicResponse>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct ListOffsetsTopicResponse {
    pub name: String,
    pub partitions: Vec<ListOffsetsPartitionResponse>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct ListOffsetsPartitionResponse {
    pub partition_index: i32,
    pub error_code: ErrorCode,
    #[kafka(default = -1)]
    pub timestamp: i64,
    #[kafka(default = -1)]
    pub offset: i64,
    #[kafka(versions = "4+", default = -1)]
    pub leader_epoch: i32,
    /// Milliseconds since the record at `age_at`; −1 if there is none, or nobody asked.
    #[kafka(tag = 10000, tagged = "6+", default = -1)]
    pub age_ms: i64,
    /// What `share_group` does here; empty if it has no members that read the partition.
    #[kafka(tag = 10001, tagged = "6+")]
    pub share: Vec<SharePartitionFigures>,
    /// Records from `age_at` on; −1 if nobody asked.
    #[kafka(tag = 10002, tagged = "6+", default = -1)]
    pub left: i64,
    /// One, if it was asked for and the partition uses the object store.
    #[kafka(tag = 10003, tagged = "6+")]
    pub tiers: Vec<PartitionTiers>,
}

/// What a partition has on its leader's disk and in the object store.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct PartitionTiers {
    /// 0: old records are only in the store. 1: the store holds a backup. 2: the replicas download it.
    pub kind: i8,
    pub local_start: i64,
    pub local_bytes: i64,
    /// −1 before the first upload, like `store_end`.
    pub store_start: i64,
    pub store_end: i64,
    pub store_bytes: i64,
    /// Bytes that are not uploaded yet.
    pub lag_bytes: i64,
    /// For how long the first of them has waited; 0 if there is none, and −1 if that is unknown.
    pub lag_ms: i64,
}

/// What a share group does with a partition. Times are milliseconds, and −1 if there is nothing to tell.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct SharePartitionFigures {
    /// Records that members have.
    pub held: i64,
    /// For how long the first of them has been held.
    #[kafka(default = -1)]
    pub held_ms: i64,
    /// Records that pause before their next attempt.
    pub pausing: i64,
    /// When the first of these pauses ends.
    #[kafka(default = -1)]
    pub next_retry_ms: i64,
    /// Records that are given up, and whose dead letters are not stored yet.
    pub dying: i64,
    /// How long the group pauses here, because it gave up too many records.
    #[kafka(default = -1)]
    pub paused_ms: i64,
    pub attempts: Vec<ShareAttempts>,
}

/// How many records were delivered how often.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct ShareAttempts {
    pub deliveries: i32,
    pub records: i64,
}
