//! Heartbeat (12): keeps the session of a classic group member alive.

use crate::{ErrorCode, Message};

/// Tells the coordinator that a member of a classic group is still alive.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = Heartbeat, versions = "0-4", flexible = "4+", response = HeartbeatResponse)]
pub struct HeartbeatRequest {
    pub group_id: String,
    pub generation_id: i32,
    pub member_id: String,
    #[kafka(versions = "3+", nullable = "0+")]
    pub group_instance_id: Option<String>,
}

/// Reports through the error code whether the member's generation is still current.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-4", flexible = "4+")]
pub struct HeartbeatResponse {
    #[kafka(versions = "1+")]
    pub throttle_time_ms: i32,
    pub error_code: ErrorCode,
}
