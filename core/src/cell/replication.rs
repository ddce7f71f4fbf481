//! The replication methods of a partition's cell: a leader serves followers' fetches, and a follower applies
//! its leader's replies.

use super::{CellDeliveries, FollowChange, PartitionCell, PartitionLog};
use crate::ids::{BrokerId, Offset, Token, TopicPartition};
use crate::replica::{
    FetchOutcome, FetchPartitionChange, FetchPosition, FollowerFetch, LeaderFetchOutcome, LeaderFetchResult,
    ReplicaInput, ReplicationRejection,
};
use crate::time::Now;
use highwater_protocol::ErrorCode;

/// The result of a leader's read of one partition for a follower. `B` is the location of the batches in the
/// log. `W` is the handle of a watch, a one-time wake-up for new data.
#[derive(Debug)]
pub struct FollowerRead<B, W = Token> {
    /// The partition's fetch result, to be sent to the follower.
    pub outcome: FetchOutcome,
    /// The location of the batches to send.
    pub batches: B,
    /// Whether batches are available, but none fitted into the reply's size limit.
    pub is_size_limited: bool,
    /// The handle of the watch (a one-time wake-up for new data) that was registered on the partition because
    /// no batches were read. `None` if none was registered.
    pub watch: Option<W>,
}

impl<B: Default, W> FollowerRead<B, W> {
    /// Creates a result that contains only the error `code`.
    pub fn rejected(code: ErrorCode) -> Self {
        Self::without_batches(FetchOutcome::rejected(code))
    }

    /// Creates a read result that has only `outcome`: no batches, and no registered wake-up.
    fn without_batches(outcome: FetchOutcome) -> Self {
        Self { outcome, batches: B::default(), is_size_limited: false, watch: None }
    }
}

/// The state of a follower's replica after it has handled a fetch result from its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicateOutcome {
    /// The replica follows this leader, and fetches next from this position.
    Following(BrokerId, FetchPosition),
    /// The replica cannot fetch at present: it follows no leader, or waits for its disk or the object store. It
    /// reports its position to the fetcher later.
    Deferred,
    /// The replica rejected the fetched batches, for the given reason.
    InvalidBatches(&'static str),
}

impl ReplicateOutcome {
    /// Converts this outcome into the update for the fetcher that fetches from `leader`.
    pub fn to_partition_change(self, partition: TopicPartition, leader: BrokerId) -> FetchPartitionChange {
        match self {
            Self::Following(followed, position) if followed == leader => {
                FetchPartitionChange::Moved { partition, position }
            }
            Self::Following(..) | Self::Deferred => FetchPartitionChange::Busy { partition },
            Self::InvalidBatches(_) => FetchPartitionChange::Failed { partition },
        }
    }
}

impl<W, L: 'static> PartitionCell<W, L> {
    /// Serves a follower's fetch from this partition.
    ///
    /// Records the follower's progress if `is_new` is set. Then calls `read`, which plans a read between two
    /// offsets and returns its location and size in bytes. If nothing was read and `watch` is `Some`, registers
    /// that waiter to be woken when the log end or the high watermark advances. Call `run` afterwards to
    /// execute the resulting effects.
    pub fn serve_follower<B: Default>(
        &mut self,
        now: Now,
        fetch: &FollowerFetch,
        is_new: bool,
        watch: Option<W>,
        read: impl FnOnce(Offset, Offset) -> Result<(B, u32), ErrorCode>,
    ) -> FollowerRead<B> {
        if is_new {
            self.handle_input(now, ReplicaInput::FollowerFetched(*fetch));
        }
        let bounds = match self.replica.follower_bounds(fetch) {
            Ok(bounds) => bounds,
            Err(outcome) => return FollowerRead::without_batches(outcome),
        };
        let from = fetch.position.offset;
        let (batches, bytes) = match read(from, bounds.end) {
            Ok(read) => read,
            Err(code) => return FollowerRead::rejected(code),
        };
        let (high_watermark, log_start) = (bounds.high_watermark, bounds.log_start);
        let watch = watch.filter(|_| bytes == 0).map(|waiter| {
            let token = self.next_token();
            self.add_waiter(token, waiter);
            let watch =
                ReplicaInput::WatchReplica { token, end_beyond: from, high_watermark_beyond: high_watermark };
            self.handle_input(now, watch);
            token
        });
        let outcome = FetchOutcome::Data { high_watermark, log_start, bytes };
        FollowerRead { outcome, batches, is_size_limited: bytes == 0 && bounds.end > from, watch }
    }

    /// Applies the leader's result for this follower's fetch, and executes the resulting effects.
    pub fn replicate(
        &mut self,
        now: Now,
        replicated: LeaderFetchResult,
        log: &mut impl PartitionLog,
        deliveries: &mut CellDeliveries<W, L>,
    ) -> ReplicateOutcome {
        let has_batches =
            matches!(&replicated.outcome, LeaderFetchOutcome::Data { batches, .. } if !batches.is_empty());
        let checked = self.replica.check_replicated(&replicated);
        self.handle_input(now, ReplicaInput::Replicate(replicated));
        self.run(now, log, deliveries);
        // The return value carries the new position. The host needs a separate report only if the replica has
        // left a leader.
        deliveries.follow_change.take_if(|FollowChange { previous_leader, .. }| previous_leader.is_none());
        match (checked, self.replica.fetch_position()) {
            (Err(ReplicationRejection::InvalidBatches(reason)), _) if has_batches => {
                ReplicateOutcome::InvalidBatches(reason)
            }
            (_, Some((leader, position))) => ReplicateOutcome::Following(leader, position),
            (_, None) => ReplicateOutcome::Deferred,
        }
    }
}
