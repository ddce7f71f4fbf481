//! RemoveRaftVoter (81): removes a voter from the metadata quorum (KIP-853).

use crate::{ErrorCode, Message, Uuid};

/// Removes a voter from the metadata quorum.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = RemoveRaftVoter, versions = "0", flexible = "0+", response = RemoveRaftVoterResponse)]
pub struct RemoveRaftVoterRequest {
    #[kafka(nullable = "0+")]
    pub cluster_id: Option<String>,
    pub voter_id: i32,
    pub voter_directory_id: Uuid,
}

/// Reports whether the voter was removed from the quorum.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0", flexible = "0+")]
pub struct RemoveRaftVoterResponse {
    pub throttle_time_ms: i32,
    pub error_code: ErrorCode,
    #[kafka(nullable = "0+")]
    pub error_message: Option<String>,
}
