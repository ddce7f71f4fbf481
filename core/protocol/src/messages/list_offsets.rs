//! ListOffsets (2): looks up offsets by timestamp.
//!
//! Highwater adds three extensions:
//!
//! - With an offset in `age_at`, the response reports how many records remain from that offset and the age of
//!   the first. Tools use this for a group's lag.
//! - With `share_group`, the response reports that group's delivery statistics for each partition.
//! - With `include_tiers`, the response reports which data is on the local disk and which is in the object
//!   store.
//!
//! All three use tagged fields, which brokers and clients ignore if they do not know the tags (KIP-482).

use crate::{ErrorCode, Message};

/// Requests each partition's offset for a timestamp, or for a special timestamp such as earliest or latest.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = ListOffsets, versions = "1-11", flexible = "6+", response = ListOffsetsResponse)]
pub struct ListOffsetsRequest {
    pub replica_id: i32,
    #[kafka(versions = "2+")]
    pub isolation_level: i8,
    pub topics: Vec<ListOffsetsTopic>,
    #[kafka(versions = "10+")]
    pub timeout_ms: i32,
    /// Highwater extension: the share group whose per-partition statistics the response should include. Empty
    /// for none.
    #[kafka(tag = 10000, tagged = "6+")]
    pub share_group: String,
    /// Highwater extension: whether the response should include each partition's tiered storage status.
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
    /// Highwater extension: an offset, usually a group's committed offset, from which to measure lag. The
    /// response then reports how many records remain from that offset, and the age of the first. −1 for no
    /// measurement.
    #[kafka(tag = 10000, tagged = "6+", default = -1)]
    pub age_at: i64,
}

/// The offset found for each requested partition.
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
    /// Highwater extension: the age in milliseconds of the first record at or after the request's `age_at`
    /// offset. −1 if the request did not set `age_at`, if there is no such record, or if the broker could not
    /// read the timestamp, for example because the object store was too slow.
    #[kafka(tag = 10000, tagged = "6+", default = -1)]
    pub age_ms: i64,
    /// Highwater extension: the partition's delivery statistics for the share group that the request names in
    /// `share_group`. Has at most one element. Empty if the request names no group, if the client may not
    /// describe the group, or if the group does not read the partition on this broker.
    #[kafka(tag = 10001, tagged = "6+")]
    pub share: Vec<SharePartitionFigures>,
    /// Highwater extension: the number of records remaining from the request's `age_at` offset onwards. The
    /// number can be an estimate if some offsets hold no consumable record. −1 if the request did not set
    /// `age_at`, or if `error_code` is an error.
    #[kafka(tag = 10002, tagged = "6+", default = -1)]
    pub left: i64,
    /// Highwater extension: the partition's tiered storage status. Has one element if the request set
    /// `include_tiers` and the partition uses the object store; otherwise empty.
    #[kafka(tag = 10003, tagged = "6+")]
    pub tiers: Vec<PartitionTiers>,
}

/// Highwater extension: the offsets and sizes of a partition's data on its leader's disk and in the object
/// store.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct PartitionTiers {
    /// How the partition uses the object store:
    ///
    /// - 0: tiered, so old records exist only in the store.
    /// - 1: the store holds a backup.
    /// - 2: the replicas are restoring the partition from the store.
    pub kind: i8,
    pub local_start: i64,
    pub local_bytes: i64,
    /// The partition's first offset in the object store; −1 if the store holds no records of the partition.
    pub store_start: i64,
    /// The offset that follows the partition's last record in the object store; −1 if the store holds no
    /// records of the partition.
    pub store_end: i64,
    pub store_bytes: i64,
    /// The number of bytes that await upload to the object store. Only records below the last stable offset
    /// count.
    pub lag_bytes: i64,
    /// How many milliseconds the oldest record that awaits upload to the object store has been waiting. 0 if
    /// all records below the last stable offset are uploaded, and −1 if the time is unknown.
    pub lag_ms: i64,
}

/// Highwater extension: a share group's delivery statistics for one partition. Durations are in milliseconds,
/// and −1 if they do not apply.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct SharePartitionFigures {
    /// The number of the partition's records that members of the share group have acquired and still hold
    /// locked.
    pub held: i64,
    /// The longest time in milliseconds for which any currently acquired record has been locked; −1 if no
    /// record is acquired.
    #[kafka(default = -1)]
    pub held_ms: i64,
    /// The number of records that a share group cannot redeliver until their retry backoff ends.
    pub pausing: i64,
    /// The time in milliseconds until the earliest retry backoff of a record ends; −1 if no record is in
    /// backoff.
    #[kafka(default = -1)]
    pub next_retry_ms: i64,
    /// The number of records that the share group has given up on, and that are not yet stored in its
    /// dead-letter queue.
    pub dying: i64,
    /// The remaining time in milliseconds for which the share group's circuit breaker pauses delivery from this
    /// partition, because the group gave up on too many records; −1 if delivery is not paused.
    #[kafka(default = -1)]
    pub paused_ms: i64,
    pub attempts: Vec<ShareAttempts>,
}

/// One bucket of a delivery count histogram: the number of `records` that have been delivered `deliveries`
/// times.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct ShareAttempts {
    pub deliveries: i32,
    pub records: i64,
}
