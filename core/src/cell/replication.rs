//! The replication methods of a partition's cell: a leader serves followers' fetches, and a follower applies
//! its leader's replies.

use super::{Cell, Deliveries, FollowChange, Log};
use crate::error_code::ErrorCode;
use crate::ids::{BrokerId, Offset, Token, TopicPartition};
use crate::replica::{
    FetchOutcome, FetchPosition, FollowerFetch, Input, NotReplicated, PartitionChange, Replicated,
    ReplicatedOutcome,
};
use crate::time::Now;

/// The result of a leader's read of one partition for a follower. `B` locates the batches, and `W` is the
/// handle that removes a watch.
#[derive(Debug)]
pub struct Served<B, W = Token> {
    /// The partition's fetch result, to be sent to the follower.
    pub outcome: FetchOutcome,
    /// The location of the batches to send.
    pub batches: B,
    /// Whether batches are available, but none fitted into the reply's size limit.
    pub is_cut: bool,
    /// The watch that was registered because there was nothing to read.
    pub watch: Option<W>,
}

impl<B: Default, W> Served<B, W> {
    /// Creates a result that contains only the error `code`.
    pub fn refused(code: ErrorCode) -> Self {
        Self::only(FetchOutcome::refused(code))
    }

    /// Creates a result without batches and without a watch.
    fn only(outcome: FetchOutcome) -> Self {
        Self { outcome, batches: B::default(), is_cut: false, watch: None }
    }
}

/// The state of a follower's replica after it has handled a fetch result from its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivered {
    /// The replica follows this leader, and fetches next from this position.
    At(BrokerId, FetchPosition),
    /// The replica has no leader, or is still waiting for its disk. It reports its position to the fetcher
    /// later.
    Later,
    /// The replica rejected the fetched batches, for the given reason.
    Misfit(&'static str),
}

impl Delivered {
    /// Converts this outcome into the update for the fetcher that fetches from `leader`.
    pub fn change(self, partition: TopicPartition, leader: BrokerId) -> PartitionChange {
        match self {
            Self::At(followed, position) if followed == leader => {
                PartitionChange::Moved { partition, position }
            }
            Self::At(..) | Self::Later => PartitionChange::Busy { partition },
            Self::Misfit(_) => PartitionChange::Failed { partition },
        }
    }
}

impl<W, L: 'static> Cell<W, L> {
    /// Serves a follower's fetch from this partition.
    ///
    /// Records the follower's progress if `is_new` is set. Then calls `read`, which plans a read between two
    /// offsets and returns its location and size in bytes. If nothing was read, registers `watch` to fire when
    /// there is more. Call `run` afterwards to execute the resulting effects.
    pub fn serve_follower<B: Default>(
        &mut self,
        now: Now,
        fetch: &FollowerFetch,
        is_new: bool,
        watch: Option<W>,
        read: impl FnOnce(Offset, Offset) -> Result<(B, u32), ErrorCode>,
    ) -> Served<B> {
        if is_new {
            self.input(now, Input::FollowerFetched(*fetch));
        }
        let bounds = match self.replica.follower_bounds(fetch) {
            Ok(bounds) => bounds,
            Err(outcome) => return Served::only(outcome),
        };
        let from = fetch.position.offset;
        let (batches, bytes) = match read(from, bounds.end) {
            Ok(read) => read,
            Err(code) => return Served::refused(code),
        };
        let (high_watermark, log_start) = (bounds.high_watermark, bounds.log_start);
        let watch = watch.filter(|_| bytes == 0).map(|waiter| {
            let token = self.token();
            self.wait(token, waiter);
            let watch =
                Input::WatchReplica { token, end_beyond: from, high_watermark_beyond: high_watermark };
            self.input(now, watch);
            token
        });
        let outcome = FetchOutcome::Data { high_watermark, log_start, bytes };
        Served { outcome, batches, is_cut: bytes == 0 && bounds.end > from, watch }
    }

    /// Applies the leader's result for this follower's fetch, and executes the resulting effects.
    pub fn replicate(
        &mut self,
        now: Now,
        replicated: Replicated,
        log: &mut impl Log,
        deliveries: &mut Deliveries<W, L>,
    ) -> Delivered {
        let has_batches =
            matches!(&replicated.outcome, ReplicatedOutcome::Data { batches, .. } if !batches.is_empty());
        let checked = self.replica.check_replicated(&replicated);
        self.input(now, Input::Replicate(replicated));
        self.run(now, log, deliveries);
        // The return value carries the new position. The host needs a separate report only if the replica has
        // left a leader.
        deliveries.following.take_if(|FollowChange { left, .. }| left.is_none());
        match (checked, self.replica.fetch_position()) {
            (Err(NotReplicated::Misfit(why)), _) if has_batches => Delivered::Misfit(why),
            (_, Some((leader, position))) => Delivered::At(leader, position),
            (_, None) => Delivered::Later,
        }
    }
}
