//! DescribeGroups (15): describes classic groups.
//!
//! Highwater extension: with `include_rebalances`, the response lists each group's recent rebalances with their
//! causes, and also describes consumer and streams groups. The extension uses tagged fields, which brokers and
//! clients ignore if they do not know the tags (KIP-482). Kafka's own tags count up from 0.

use bytes::Bytes;

use crate::{ErrorCode, Message};

/// Requests the state and members of classic groups. With the Highwater extension `include_rebalances`, also
/// covers consumer and streams groups.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = DescribeGroups, versions = "0-6", flexible = "5+", response = DescribeGroupsResponse)]
pub struct DescribeGroupsRequest {
    pub groups: Vec<String>,
    #[kafka(versions = "3+")]
    pub include_authorized_operations: bool,
    /// Highwater extension: whether the response should list each group's recent rebalances, and also describe
    /// consumer and streams groups.
    #[kafka(tag = 10000, tagged = "5+")]
    pub include_rebalances: bool,
}

/// The state and members of each requested group.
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
    /// Highwater extension: the group's recent rebalances. Empty unless the request set `include_rebalances`.
    #[kafka(tag = 10000, tagged = "5+")]
    pub rebalances: Vec<DescribedRebalance>,
    /// Highwater extension: the group's type. Empty for a classic group.
    #[kafka(tag = 10001, tagged = "5+")]
    pub group_type: String,
    /// Highwater extension: the reason why a streams group is not ready, such as a missing source topic. Empty
    /// if the group is ready, has no members, or is not a streams group.
    #[kafka(tag = 10002, tagged = "5+")]
    pub obstacle: String,
}

/// Highwater extension: a recent rebalance of a group, which started at `timestamp_ms` and ended the generation
/// `generation`.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribedRebalance {
    pub timestamp_ms: i64,
    pub generation: i32,
    pub member_id: String,
    pub cause: String,
    /// The time in milliseconds from the start of the rebalance until the group was stable or empty. -1 if the
    /// rebalance is still in progress, or if the broker does not report the duration.
    #[kafka(tag = 10000, tagged = "5+", default = -1)]
    pub duration_ms: i64,
    /// Whether all members had to stop consuming for this rebalance. `true` only for a classic group that was
    /// using one of the eager assignors `range`, `roundrobin` and `sticky`.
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
    /// Highwater extension: the member's target assignment as computed by the broker, encoded like
    /// `member_assignment`. Empty in a classic group.
    #[kafka(tag = 10000, tagged = "5+")]
    pub target_assignment: Bytes,
    /// Highwater extension: how many milliseconds the group has been waiting for this member to revoke
    /// partitions or to rejoin. -1 if the group is not waiting for the member.
    #[kafka(tag = 10001, tagged = "5+", default = -1)]
    pub awaited_ms: i64,
    /// Highwater extension: whether the member is offline. An offline member is a static member that has left
    /// temporarily (member epoch -2) and retains its partitions.
    #[kafka(tag = 10002, tagged = "5+")]
    pub is_away: bool,
}
