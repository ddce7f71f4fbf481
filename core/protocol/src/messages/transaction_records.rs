//! The records of `__transaction_state`. A 16-bit version precedes each stored key and value.

use crate::{Message, Uuid};

/// The key of a record in `__transaction_state`: the transactional id.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct TransactionLogKey {
    pub transactional_id: String,
}

/// The value of a record in `__transaction_state`: the state of a transactional id and its latest transaction.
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
    /// Highwater extension: a counter that increases with each transaction of this transactional id.
    #[kafka(tag = 10000, tagged = "1+")]
    pub number: i32,
    /// Highwater extension: an offset of the metadata log at which all partitions of the transaction existed. A
    /// broker whose metadata has reached this offset and lacks such a partition knows that it was deleted.
    #[kafka(tag = 10001, tagged = "1+")]
    pub metadata_offset: i64,
    /// Highwater extension: the cause of the last producer epoch bump (1: EndTxn, 2: InitProducerId, 3:
    /// transaction timeout), recorded because the producer may not know its new epoch yet and may retry with
    /// the previous one. 0 if no such retry is allowed.
    #[kafka(tag = 10002, tagged = "1+")]
    pub former_cause: i8,
    /// Highwater extension: the producer id that was in use before the last epoch bump. Meaningful only if
    /// `former_cause` is not 0.
    #[kafka(tag = 10003, tagged = "1+")]
    pub former_producer_id: i64,
    /// Highwater extension: the producer epoch that was in use before the last epoch bump. Meaningful only if
    /// `former_cause` is not 0.
    #[kafka(tag = 10004, tagged = "1+")]
    pub former_producer_epoch: i16,
    /// Highwater extension: the `client.id` and network address of the client that last initialized this
    /// transactional id with InitProducerId.
    #[kafka(tag = 10005, tagged = "1+")]
    pub client: String,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct PartitionsSchema {
    pub topic: String,
    pub partition_ids: Vec<i32>,
    /// Highwater extension: the topic's id, which ensures that a recreated topic with the same name receives no
    /// transaction marker.
    #[kafka(tag = 10000, tagged = "1+")]
    pub topic_id: Uuid,
}
