//! Summarises a replica's log, so that the controller can compare the replicas of a partition without reading
//! their records (KIP-966).

use super::{EpochStart, Replica, ReplicaRole};
use crate::ids::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

/// The offsets and the newest leader epochs of one replica's log. Peer messages and metadata records contain
/// this type, so its encoding must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSummary {
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// A lower bound of the committed offset. A restart resets it to the log start offset.
    pub high_watermark: Offset,
    /// The last [`Self::EPOCHS_MAX`] leader epochs that have records in the log, oldest first.
    pub epochs: Vec<EpochStart>,
    /// Whether some of the log's records are known to be unreadable.
    pub is_damaged: bool,
}

impl LogSummary {
    /// The maximum number of leader epochs in a summary.
    pub const EPOCHS_MAX: usize = 16;

    /// The summary of a replica whose broker has no log for it. No existing log is both empty and damaged.
    pub const MISSING: Self = Self {
        start: Offset::ZERO,
        end: Offset::ZERO,
        high_watermark: Offset::ZERO,
        epochs: Vec::new(),
        is_damaged: true,
    };

    /// Returns the leader epoch of the last record, or `None` if the log is empty.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.last().map(|entry| entry.epoch)
    }

    /// Returns the log with the highest leader epoch, and among those the one with the highest end offset. The
    /// first of several equal logs wins.
    ///
    /// A log that retention has emptied has no epoch. It wins if it ends after the best other log, because that
    /// log has only deleted records and would assign their successors' offsets again.
    pub fn longest<'a, K>(logs: impl IntoIterator<Item = (K, &'a Self)>) -> Option<(K, &'a Self)> {
        let (empty, non_empty): (Vec<_>, Vec<_>) =
            logs.into_iter().partition(|(_, log)| log.epochs.is_empty());
        // `max_by_key` returns the last of several equal elements.
        let best = non_empty.into_iter().rev().max_by_key(|(_, log)| (log.last_epoch(), log.end));
        best.into_iter().chain(empty).rev().max_by_key(|(_, log)| log.end)
    }

    /// Whether this log has more records than `eligible`, and can replace it without the loss of a committed
    /// record even if `eligible` is complete.
    ///
    /// A higher epoch alone does not suffice. A leader commits the records of earlier epochs without writing
    /// one of its own, so a complete log can end in a lower epoch than a deposed leader's uncommitted tail.
    pub fn supersedes(&self, eligible: &Self) -> bool {
        if self.epochs.is_empty() || self.end <= eligible.end || self.last_epoch() < eligible.last_epoch() {
            return false;
        }
        let has_more_committed = self.high_watermark > eligible.end;
        let has_missed_deletion = self.start < eligible.start;
        has_more_committed || (self.continues(eligible) && !has_missed_deletion && !self.is_damaged)
    }

    /// Whether this log has the same leader epoch as `shorter` at the last offset of `shorter`, which implies
    /// the same records up to there.
    fn continues(&self, shorter: &Self) -> bool {
        let Some(last_epoch) = shorter.last_epoch() else { return true };
        match self.epochs.iter().rfind(|entry| entry.start < shorter.end) {
            Some(entry) => entry.epoch == last_epoch,
            // The offset was deleted, or precedes the summarised epochs.
            None => self.epochs.first().is_some_and(|first| first.epoch >= last_epoch),
        }
    }
}

impl Replica {
    /// Summarises the log, including the appends in flight. Returns `None` if the replica is offline.
    pub fn log_summary(&self) -> Option<LogSummary> {
        if matches!(self.role, ReplicaRole::Offline(_)) {
            return None;
        }
        // An election adds an epoch to the index before that epoch has any record.
        let entries = self.epochs.entries();
        let written = &entries[..entries.partition_point(|entry| entry.start < self.log.next)];
        Some(LogSummary {
            start: self.log.start,
            end: self.log.next,
            high_watermark: self.high_watermark,
            epochs: written[written.len().saturating_sub(LogSummary::EPOCHS_MAX)..].to_vec(),
            is_damaged: !self.lost.is_empty(),
        })
    }
}
