//! AddOffsetsToTxn (25): adds a consumer group's offsets to a transaction (KIP-98).

use crate::{ErrorCode, Message};

/// Notifies the transaction coordinator that a transaction is about to commit offsets for a group.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = AddOffsetsToTxn, versions = "0-4", flexible = "3+", response = AddOffsetsToTxnResponse)]
pub struct AddOffsetsToTxnRequest {
    pub transactional_id: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub group_id: String,
}

/// Reports whether the group was added to the transaction.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-4", flexible = "3+")]
pub struct AddOffsetsToTxnResponse {
    pub throttle_time_ms: i32,
    pub error_code: ErrorCode,
}
