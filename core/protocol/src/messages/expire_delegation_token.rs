//! ExpireDelegationToken (40): expires a delegation token (KIP-48).

use bytes::Bytes;

use crate::{ErrorCode, Message};

/// Makes a delegation token expire after `expiry_time_period_ms`.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = ExpireDelegationToken, versions = "1-2", flexible = "2+", response = ExpireDelegationTokenResponse)]
pub struct ExpireDelegationTokenRequest {
    pub hmac: Bytes,
    pub expiry_time_period_ms: i64,
}

/// The new expiry time of the delegation token.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "1-2", flexible = "2+")]
pub struct ExpireDelegationTokenResponse {
    pub error_code: ErrorCode,
    pub expiry_timestamp_ms: i64,
    pub throttle_time_ms: i32,
}
