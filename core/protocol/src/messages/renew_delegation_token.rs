//! RenewDelegationToken (39): extends the validity of a delegation token (KIP-48).

use bytes::Bytes;

use crate::{ErrorCode, Message};

/// Extends the validity of a delegation token.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = RenewDelegationToken, versions = "1-2", flexible = "2+", response = RenewDelegationTokenResponse)]
pub struct RenewDelegationTokenRequest {
    pub hmac: Bytes,
    pub renew_period_ms: i64,
}

/// The new expiry time of the renewed delegation token.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "1-2", flexible = "2+")]
pub struct RenewDelegationTokenResponse {
    pub error_code: ErrorCode,
    pub expiry_timestamp_ms: i64,
    pub throttle_time_ms: i32,
}
