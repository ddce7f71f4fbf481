//! The leader epoch index, which maps each leader epoch to its start offset. It can be rebuilt from the log
//! alone (KIP-101, KIP-279, KIP-320).

use crate::ids::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

/// An entry of the leader epoch index: an epoch and its start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStart {
    pub epoch: LeaderEpoch,
    /// The offset of the epoch's first record, or the offset that this record will have if the epoch has
    /// written nothing yet.
    pub start: Offset,
}

/// The result of an epoch end offset lookup: the largest epoch that does not exceed the requested one, and its
/// end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochEnd {
    /// The largest leader epoch that does not exceed the requested one, or [`LeaderEpoch::NONE`] if the
    /// requested epoch is undefined or newer than all epochs of the log. A requested epoch that is older than
    /// all of them is returned unchanged.
    pub epoch: LeaderEpoch,
    /// The exclusive end offset of the leader epoch that the lookup found. It is the start of the oldest known
    /// epoch if the requested epoch is even older, and −1 if the requested epoch is undefined or newer than all
    /// epochs of the log.
    pub end: Offset,
}

impl EpochEnd {
    /// The result of an end offset lookup for a leader epoch that is undefined, or newer than all epochs of the
    /// log.
    pub(crate) const UNDEFINED: Self = Self { epoch: LeaderEpoch::NONE, end: Offset(-1) };
}

/// The start offset of each leader epoch in a log, like Kafka's leader epoch cache. Epochs and start offsets
/// both increase strictly. The last epoch may have no records yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderEpochIndex {
    entries: Vec<EpochStart>,
}

impl LeaderEpochIndex {
    /// Creates the index of an empty log.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns all entries, oldest first.
    pub fn entries(&self) -> &[EpochStart] {
        &self.entries
    }

    /// Returns the latest epoch, or [`LeaderEpoch::NONE`] if the index is empty.
    pub fn latest(&self) -> LeaderEpoch {
        self.entries.last().map_or(LeaderEpoch::NONE, |entry| entry.epoch)
    }

    /// Records that `epoch` writes from offset `start` on. Returns `false`, and changes nothing, if the epoch
    /// or the offset is below the last entry's.
    ///
    /// An epoch that wrote no records is replaced when the next epoch starts at the same offset.
    #[must_use]
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        let Some(last) = self.entries.last() else {
            self.entries.push(EpochStart { epoch, start });
            return true;
        };
        if epoch == last.epoch {
            return start >= last.start;
        }
        if epoch < last.epoch || start < last.start {
            return false;
        }
        if start == last.start {
            self.entries.pop();
        }
        self.entries.push(EpochStart { epoch, start });
        true
    }

    /// Returns the largest epoch that does not exceed `requested`, and that epoch's end offset. The latest
    /// epoch ends at `log_end`.
    ///
    /// If `requested` is older than all entries, returns it with the start offset of the oldest entry. If it is
    /// undefined or newer than the latest epoch, returns [`EpochEnd::UNDEFINED`].
    pub(crate) fn end_offset_for(&self, requested: LeaderEpoch, log_end: Offset) -> EpochEnd {
        if requested == LeaderEpoch::NONE || requested > self.latest() {
            return EpochEnd::UNDEFINED;
        }
        if requested == self.latest() {
            return EpochEnd { epoch: requested, end: log_end };
        }
        let above = self.entries.partition_point(|entry| entry.epoch <= requested);
        let end = self.entries[above].start;
        match above.checked_sub(1) {
            Some(floor) => EpochEnd { epoch: self.entries[floor].epoch, end },
            // The epoch is older than all entries, so it ends at the start of the oldest entry at the latest.
            None => EpochEnd { epoch: requested, end },
        }
    }

    /// Returns the epoch that wrote `offset`, or `None` if the offset precedes the first entry.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let above = self.entries.partition_point(|entry| entry.start <= offset);
        above.checked_sub(1).map(|index| self.entries[index].epoch)
    }

    /// Removes the epochs that start at or after the new log end offset.
    pub fn truncate_end(&mut self, log_end: Offset) {
        self.entries.retain(|entry| entry.start < log_end);
    }

    /// Removes all entries, for a log that restarts empty.
    pub fn clear(&mut self) {
        self.entries.clear();
    }

    /// Removes the epochs that end before the new log start offset. The epoch that contains that offset now
    /// starts there.
    pub fn truncate_start(&mut self, log_start: Offset) {
        let above = self.entries.partition_point(|entry| entry.start <= log_start);
        if let Some(floor) = above.checked_sub(1) {
            self.entries[floor].start = log_start;
            self.entries.drain(..floor);
        }
    }

    /// Extends this index to the records before the local log, which starts at offset `local_start`. Takes the
    /// entries below that offset from `older`, the epoch index of the records in the object store. Changes
    /// nothing if the joined epochs or offsets would be out of order.
    pub(super) fn prepend(&mut self, older: &Self, local_start: Offset) {
        let entries = older.entries.iter().copied().take_while(|entry| entry.start < local_start).collect();
        let mut joined = Self { entries };
        let mut local = self.clone();
        local.truncate_start(local_start);
        if local.entries.iter().all(|entry| joined.assign(entry.epoch, entry.start)) {
            *self = joined;
        }
    }

    /// Panics unless both the epochs and the start offsets increase strictly.
    pub fn assert_invariants(&self) {
        for pair in self.entries.windows(2) {
            assert!(pair[0].epoch < pair[1].epoch, "epochs increase: {pair:?}");
            assert!(pair[0].start < pair[1].start, "epoch start offsets increase: {pair:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(entries: &[(i32, i64)]) -> LeaderEpochIndex {
        let mut epochs = LeaderEpochIndex::new();
        for (epoch, start) in entries {
            assert!(epochs.assign(LeaderEpoch(*epoch), Offset(*start)));
        }
        epochs.assert_invariants();
        epochs
    }

    fn epoch_end_of(epochs: &LeaderEpochIndex, requested: i32) -> (i32, i64) {
        let epoch_end = epochs.end_offset_for(LeaderEpoch(requested), Offset(100));
        (epoch_end.epoch.0, epoch_end.end.0)
    }

    #[test]
    fn end_offset_for_uses_the_largest_epoch_not_above_the_requested_one() {
        let epochs = index(&[(2, 10), (4, 20), (7, 50)]);
        for (requested, expected) in [
            (-1, (-1, -1)),
            (1, (1, 10)),
            (2, (2, 20)),
            (3, (2, 20)),
            (4, (4, 50)),
            (6, (4, 50)),
            (7, (7, 100)),
            (8, (-1, -1)),
        ] {
            assert_eq!(epoch_end_of(&epochs, requested), expected, "requested {requested}");
        }
        assert_eq!(epoch_end_of(&LeaderEpochIndex::new(), 0), (-1, -1));
    }

    #[test]
    fn an_epoch_without_records_is_replaced() {
        assert_eq!(index(&[(1, 0), (2, 5), (3, 5), (4, 6)]), index(&[(1, 0), (3, 5), (4, 6)]));
    }

    #[test]
    fn out_of_order_assignments_are_rejected() {
        let mut epochs = index(&[(2, 10), (4, 20)]);
        assert!(!epochs.assign(LeaderEpoch(3), Offset(30)), "an older epoch after a newer one");
        assert!(!epochs.assign(LeaderEpoch(5), Offset(19)), "a newer epoch before an older one's start");
        assert_eq!(epochs, index(&[(2, 10), (4, 20)]));
    }

    #[test]
    fn the_index_can_be_truncated_at_both_ends() {
        let mut epochs = index(&[(2, 10), (4, 20), (7, 50)]);
        epochs.truncate_end(Offset(50));
        assert_eq!(epochs, index(&[(2, 10), (4, 20)]), "an entry at the new end is removed too");
        epochs.truncate_start(Offset(15));
        assert_eq!(epochs, index(&[(2, 15), (4, 20)]));
        epochs.truncate_start(Offset(25));
        assert_eq!(epochs, index(&[(4, 25)]));
        epochs.truncate_start(Offset(5));
        assert_eq!(epochs, index(&[(4, 25)]), "the start never moves back");
    }

    #[test]
    fn epoch_of_returns_the_epoch_that_wrote_an_offset() {
        let epochs = index(&[(2, 10), (4, 20)]);
        let epoch_at = |offset| epochs.epoch_of(Offset(offset)).map(|e| e.0);
        assert_eq!(
            (epoch_at(9), epoch_at(10), epoch_at(19), epoch_at(20), epoch_at(99)),
            (None, Some(2), Some(2), Some(4), Some(4))
        );
    }
}
