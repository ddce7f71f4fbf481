//! UnregisterBroker (64): removes a broker's registration (KIP-631).

use crate::{ErrorCode, Message};

/// Removes a broker's registration from the cluster metadata.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = UnregisterBroker, versions = "0", flexible = "0+", response = UnregisterBrokerResponse)]
pub struct UnregisterBrokerRequest {
    pub broker_id: i32,
}

/// Reports whether the broker was unregistered.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0", flexible = "0+")]
pub struct UnregisterBrokerResponse {
    pub throttle_time_ms: i32,
    pub error_code: ErrorCode,
    #[kafka(nullable = "0+")]
    pub error_message: Option<String>,
}
