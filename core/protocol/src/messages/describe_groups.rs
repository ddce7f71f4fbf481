//! DescribeGroups (15): classic groups in full.
//!
//! One thing is ours: who asks for rebalances gets the last of them with their causes, and gets consumer and streams groups, too.
//! All that stands in tagged fields, which
//! brokers and clients pass over if they do not know them (KIP-482); Kafka's own tags count up from 0.

use bytes::Bytes;

use crate::{ErrorCode, Message};

/// Asks for the state of classic groups.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = DescribeGroups, versions = "0-6", flexible = "5+", response = DescribeGroupsResponse)]
pub struct DescribeGroupsRequest {
    pub groups: Vec<String>,
    #[kafka(versions = "3+")]
    pub include_authorized_operations: bool,
    #[kafka(tag = 10000, tagged = "5+")]
    pub include_rebalances: bool,
}

/// Groups with their members.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-6", flexible = "5+")]
pub struct DescribeGroupsResponse {
    #[kafka(versions = "1+")]
    pub throttle_time_ms: i32,
    pub groups: Vec<DescribedGroup>,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribedGroup {
    pub error_code: ErrorCode,
    #[kafka(versions = "6+", nullable = "0+")]
    pub error_message: Option<String>,
    pub group_id: String,
    pub group_state: String,
    pub protocol_type: String,
    pub protocol_data: String,
    pub members: Vec<DescribedGroupMember>,
    #[kafka(versions = "3+", default = -2147483648)]
    pub authorized_operations: i32,
    #[kafka(tag = 10000, tagged = "5+")]
    pub rebalances: Vec<DescribedRebalance>,
    /// Empty for a classic group.
    #[kafka(tag = 10001, tagged = "5+")]
    pub group_type: String,
    /// Why a streams group is not ready.
    #[kafka(tag = 10002, tagged = "5+")]
    pub obstacle: String,
}

/// A rebalance that began at `timestamp_ms` and ended `generation`.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribedRebalance {
    pub timestamp_ms: i64,
    pub generation: i32,
    pub member_id: String,
    pub cause: String,
    /// Until the group was stable; -1 if it is not yet, or the broker does not tell.
    #[kafka(tag = 10000, tagged = "5+", default = -1)]
    pub duration_ms: i64,
    /// Whether all members stopped reading meanwhile.
    #[kafka(tag = 10001, tagged = "5+")]
    pub is_pause: bool,
}

#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribedGroupMember {
    pub member_id: String,
    #[kafka(versions = "4+", nullable = "0+")]
    pub group_instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub member_metadata: Bytes,
    pub member_assignment: Bytes,
    /// What the broker wants it to own, in the form of an assignment.
    #[kafka(tag = 10000, tagged = "5+")]
    pub target_assignment: Bytes,
    /// For how long the group has waited for it to let go or to join again; -1 if it does not.
    #[kafka(tag = 10001, tagged = "5+", default = -1)]
    pub awaited_ms: i64,
    /// A static member has stopped, and keeps its partitions.
    #[kafka(tag = 10002, tagged = "5+")]
    pub is_away: bool,
}
