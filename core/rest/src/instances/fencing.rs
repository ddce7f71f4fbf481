//! The checks that keep stale requests, responses and nodes from acting on a consumer instance.

use highwater_core::client::consumer::Position;
use highwater_core::guard;
use highwater_core::ids::{LeaderEpoch, Offset, TopicId};
use std::fmt;
use std::time::Duration;

/// A lease that was not checked for this long may have been interrupted, for example in a paused process.
const LEASE_CHECK_AGE_MAX: Duration = Duration::from_millis(500);

/// A random number that distinguishes a consumer instance from earlier and later instances of the same name.
/// It is part of the instance's `base_uri`, and grants no access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InstanceIncarnation(u64);

impl InstanceIncarnation {
    /// Derives an incarnation from a random UUID.
    pub const fn from_uuid(uuid: [u8; 16]) -> Self {
        let bits = u128::from_be_bytes(uuid);
        Self((bits >> 64) as u64 ^ bits as u64)
    }

    pub(crate) fn parse(segment: &str) -> Option<Self> {
        u64::from_str_radix(segment, 16).ok().map(Self)
    }

    /// Returns whether the instance accepts a request whose URL has the incarnation `requested`. A URL that a
    /// client has built from the names has none, and addresses whichever instance has the name.
    pub fn accepts(self, requested: Option<Self>) -> bool {
        guard!(InstanceIncarnation, requested.is_none_or(|requested| requested == self))
    }
}

impl fmt::Display for InstanceIncarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A node's knowledge of its lease from the controller.
#[derive(Clone, Copy, Debug)]
pub struct LeaseStatus {
    /// Whether the node has a lease now.
    pub has_lease: bool,
    /// The time since the node last confirmed that it owns its instances, or `None` if its last check failed.
    pub confirmation_age: Option<Duration>,
}

impl LeaseStatus {
    /// Returns whether the lease rules out that another node has declared this node's instances lost.
    pub fn is_uninterrupted(self) -> bool {
        let is_confirmed = self.confirmation_age.is_some_and(|age| age < LEASE_CHECK_AGE_MAX);
        guard!(InstanceLease, self.has_lease && is_confirmed)
    }
}

/// Returns whether an instance was created after another node last declared its node's instances lost.
pub fn is_newer_than_loss(instance_age: Duration, loss_age: Duration) -> bool {
    guard!(InstanceLease, instance_age < loss_age)
}

/// Returns whether a client's offsets apply to the topic `current`. `consumed` is the id that the topic had when
/// the instance last returned records of the partition.
pub fn is_same_topic(consumed: Option<TopicId>, current: TopicId) -> bool {
    guard!(HttpOffsetTopicId, consumed.is_none_or(|consumed| consumed == current))
}

/// Returns whether the response to a fetch from `requested` is still usable. A fetch can outlive its poll, and
/// the position moves back if that poll's response is not delivered.
pub fn is_fetch_current(requested: Position, current: Position) -> bool {
    guard!(InstanceFetchContinues, requested == current)
}

/// Returns the position to move back to if an unclean election has removed records before `position` (KIP-320).
/// `diverging_end` is the end offset of the fetch response's diverging epoch, which is negative if there is none.
pub fn position_after_divergence(position: Position, diverging_end: Offset) -> Option<Position> {
    if guard!(InstanceFetchContinues, diverging_end < Offset::ZERO) {
        return None;
    }
    Some(Position { offset: position.offset.min(diverging_end), leader_epoch: LeaderEpoch::NONE })
}
