//! The limits and intervals of the group coordinator, under Kafka's names.

use std::time::Duration;

/// The broker settings of the group coordinator. The comment of each configurable field names its setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`: the shortest session timeout that a classic member may request.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`: the longest session timeout that a classic member may request.
    pub session_timeout_ms_max: i32,
    /// `group.initial.rebalance.delay.ms`: how long an empty group waits for more members after the first
    /// member joins.
    pub initial_rebalance_delay: Duration,
    /// `group.max.size`: the maximum number of members in a classic group.
    pub members_max: usize,
    /// How long a new member's first JoinGroup may wait for the rebalance before the coordinator removes the
    /// member, which must then retry. Kafka has no setting for this timeout.
    pub new_member_join_timeout: Duration,
    /// `offset.metadata.max.bytes`: the maximum length of the metadata string of a committed offset, in UTF-16
    /// code units as in Kafka.
    pub offset_metadata_max: usize,
    /// `offsets.retention.minutes`: how long the coordinator retains committed offsets that are no longer in
    /// use.
    pub offsets_retention: Duration,
    /// Whether offsets outlive their group's unread records, as they do if `offsets.retention.minutes` is not set.
    /// They then expire only after a [`LogBounds`](super::requests::LogBounds) request.
    pub spares_unread_offsets: bool,
    /// `offsets.retention.check.interval.ms`: the interval between checks for expired offsets.
    pub offsets_retention_check_interval: Duration,
    /// `group.share.max.session.timeout.ms`: the session timeout that a coordinator applies to the members of a
    /// share group from the time it loads the group until their next heartbeat.
    pub share_session_timeout_max: Duration,
    /// The maximum size in bytes of a batch that must be appended atomically, which is `max.message.bytes` of
    /// `__consumer_offsets`. The coordinator rejects requests whose records exceed it.
    pub append_bytes_max: usize,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            initial_rebalance_delay: Duration::from_millis(3_000),
            members_max: i32::MAX as usize,
            new_member_join_timeout: Duration::from_secs(5 * 60),
            offset_metadata_max: 4_096,
            offsets_retention: Duration::from_secs(7 * 24 * 3_600),
            spares_unread_offsets: false,
            offsets_retention_check_interval: Duration::from_millis(600_000),
            share_session_timeout_max: Duration::from_secs(60),
            append_bytes_max: 1_048_588,
        }
    }
}
