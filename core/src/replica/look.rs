//! What a session finds when it looks over the partitions that one follower follows, and what follows from that.

use super::message::{FetchPosition, PartitionAnswer};
use crate::fetch::Slot;
use crate::ids::TopicPartition;

/// A partition worth reading for a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dirty {
    /// Its place in the session.
    pub slot: Slot,
    pub partition: TopicPartition,
    /// Where the follower stands.
    pub position: FetchPosition,
    /// The partition has not taken this position yet: it is to hear `Input::FollowerFetched` before it is read.
    pub is_new: bool,
}

/// What a partition has to tell the follower.
#[derive(Clone, Copy, Debug)]
pub struct Told<T> {
    /// Its place in the session.
    pub slot: Slot,
    pub answer: PartitionAnswer,
    /// There are batches, for which this look had no room.
    pub is_cut: bool,
    /// What the shell needs to send the answer's batches.
    pub with: T,
}

/// What was found so far; see [`ReplicaSession::found`](super::ReplicaSession::found).
#[derive(Debug)]
pub struct Look<T> {
    pub(super) told: Vec<Told<T>>,
    /// There are batches or errors: the follower is to have them now.
    pub(super) is_urgent: bool,
    pub(super) has_offsets: bool,
}

impl<T> Default for Look<T> {
    fn default() -> Self {
        Self { told: Vec::new(), is_urgent: false, has_offsets: false }
    }
}

/// What follows from a look.
#[derive(Debug)]
pub(crate) enum Weighed<T> {
    /// The fetch goes on waiting.
    Wait,
    /// The follower is to have a reply, and earlier looks found something for it, too: look over the dirty partitions once
    /// more, then reply.
    LookAgain,
    /// Reply with this.
    Reply(Vec<Told<T>>),
}
