//! DeleteGroups (42): deletes groups (KIP-229).

use crate::{ErrorCode, Message};

/// Deletes the listed groups.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = DeleteGroups, versions = "0-2", flexible = "2+", response = DeleteGroupsResponse)]
pub struct DeleteGroupsRequest {
    pub groups_names: Vec<String>,
}

/// The result of the deletion for each group.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-2", flexible = "2+")]
pub struct DeleteGroupsResponse {
    pub throttle_time_ms: i32,
    pub results: Vec<DeletableGroupResult>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DeletableGroupResult {
    pub group_id: String,
    pub error_code: ErrorCode,
}
