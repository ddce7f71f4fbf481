//! Records of `__transaction_state`, each stored after its version as 16 bits.

use crate::{Message, Uuid};

/// Names a transaction.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct TransactionLogKey {
    pub transactional_id: String,
}

/// A transaction's state.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-1", flexible = "1+")]
pub struct TransactionLogValue {
    pub producer_id: i64,
    #[kafka(tag = 0, tagged = "1+", default = -1)]
    pub previous_producer_id: i64,
    #[kafka(tag = 1, tagged = "1+", default = -1)]
    pub next_producer_id: i64,
    pub producer_epoch: i16,
    #[kafka(tag = 3, tagged = "1+", default = -1)]
    pub next_producer_epoch: i16,
    pub transaction_timeout_ms: i32,
    pub transaction_status: i8,
    #[kafka(nullable = "0+")]
    pub transaction_partitions: Option<Vec<PartitionsSchema>>,
    pub transaction_last_update_timestamp_ms: i64,
    pub transaction_start_timestamp_ms: i64,
    #[kafka(tag = 2, tagged = "1+")]
    pub client_transaction_version: i16,
    /// Ours: counts the transactions of this id.
    #[kafka(tag = 10000, tagged = "1+")]
    pub number: i32,
    /// Ours: the offset of metadata that have all the partitions.
    #[kafka(tag = 10001, tagged = "1+")]
    pub metadata_offset: i64,
    /// Ours: why the last epoch ended, if its producer may go on in this one; else 0.
    #[kafka(tag = 10002, tagged = "1+")]
    pub former_cause: i8,
    /// Ours: the id of that producer.
    #[kafka(tag = 10003, tagged = "1+")]
    pub former_producer_id: i64,
    /// Ours: its epoch.
    #[kafka(tag = 10004, tagged = "1+")]
    pub former_producer_epoch: i16,
    /// Ours: the `client.id` and the address of the producer.
    #[kafka(tag = 10005, tagged = "1+")]
    pub client: String,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct PartitionsSchema {
    pub topic: String,
    pub partition_ids: Vec<i32>,
    /// Ours: a later topic of this name gets no marker.
    #[kafka(tag = 10000, tagged = "1+")]
    pub topic_id: Uuid,
}
