//! Heartbeat (12): keeps the session of a classic group member alive.

use crate::{ErrorCode, Message};

/// Notifies the group coordinator that a member of a classic group is still alive.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = Heartbeat, versions = "0-4", flexible = "4+", response = HeartbeatResponse)]
pub struct HeartbeatRequest {
    pub group_id: String,
    pub generation_id: i32,
    pub member_id: String,
    #[kafka(versions = "3+", nullable = "0+")]
    pub group_instance_id: Option<String>,
}

/// The result of a classic group member's heartbeat. The error code reports whether the member must rejoin, for
/// example because a rebalance has started.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-4", flexible = "4+")]
pub struct HeartbeatResponse {
    #[kafka(versions = "1+")]
    pub throttle_time_ms: i32,
    pub error_code: ErrorCode,
}
