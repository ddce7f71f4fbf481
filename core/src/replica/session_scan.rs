//! The types with which a leader scans the partitions of one follower's fetch session and decides whether to
//! reply.

use super::message::{FetchPosition, PartitionFetchReply};
use crate::fetch::FetchSlot;
use crate::ids::TopicPartition;

/// A partition of a follower's fetch session that may have new data, and that the leader must therefore read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirtyPartition {
    /// The partition's index among the partitions of the follower's fetch session.
    pub slot: FetchSlot,
    pub partition: TopicPartition,
    /// The follower's fetch position in the partition.
    pub position: FetchPosition,
    /// Whether the leader replica has yet to record the follower's fetch position. If so, it must receive
    /// `ReplicaInput::FollowerFetched` before the read.
    pub is_new: bool,
}

/// The result of reading one partition for a follower: batches, new offsets or an error.
#[derive(Clone, Copy, Debug)]
pub struct PartitionUpdate<T> {
    /// The partition's index among the partitions of the follower's fetch session.
    pub slot: FetchSlot,
    pub reply: PartitionFetchReply,
    /// Whether the partition has further batches that did not fit into the byte limits of the fetch reply.
    pub has_more: bool,
    /// The handle with which the caller loads and sends the batches of this partition's reply.
    pub batches: T,
}

/// The updates that a leader collects for a follower while it reads, once, each partition of the fetch session
/// that may have new data. `T` is the caller's handle for a partition's batches. See
/// [`ReplicaSession::record_update`](super::ReplicaSession::record_update).
#[derive(Debug)]
pub struct SessionScan<T> {
    pub(super) updates: Vec<PartitionUpdate<T>>,
    /// Whether reading the session's partitions found batches or errors, which the follower must receive
    /// without delay.
    pub(super) is_urgent: bool,
    pub(super) has_offsets: bool,
}

impl<T> Default for SessionScan<T> {
    fn default() -> Self {
        Self { updates: Vec::new(), is_urgent: false, has_offsets: false }
    }
}

/// The next action for a follower's pending fetch, after the leader has read all partitions that may have
/// updates.
#[derive(Debug)]
pub(crate) enum ScanDecision<T> {
    /// Leave the fetch pending.
    Wait,
    /// Read the partitions once more, then reply to the follower. A reply is due, and it must include the new
    /// high watermarks and log start offsets that earlier reads found but did not send.
    Rescan,
    /// Reply to the fetch with these updates.
    Reply(Vec<PartitionUpdate<T>>),
}
