//! DescribeTransactions (65): describes transactions (KIP-664).

use crate::{ErrorCode, Message};

/// Requests the transaction state of the listed transactional ids.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = DescribeTransactions, versions = "0", flexible = "0+", response = DescribeTransactionsResponse)]
pub struct DescribeTransactionsRequest {
    pub transactional_ids: Vec<String>,
}

/// The state and partitions of each requested transaction.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0", flexible = "0+")]
pub struct DescribeTransactionsResponse {
    pub throttle_time_ms: i32,
    pub transaction_states: Vec<DescribeTransactionsResponseTransactionState>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeTransactionsResponseTransactionState {
    pub error_code: ErrorCode,
    pub transactional_id: String,
    pub transaction_state: String,
    pub transaction_timeout_ms: i32,
    pub transaction_start_time_ms: i64,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub topics: Vec<DescribeTransactionsResponseTopicData>,
    /// Highwater extension: the `client.id` and network address of the client that last initialized this
    /// transactional id with InitProducerId.
    #[kafka(tag = 10000, tagged = "0+")]
    pub client: String,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeTransactionsResponseTopicData {
    pub topic: String,
    pub partitions: Vec<i32>,
}
