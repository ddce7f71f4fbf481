//! The quorum state machine's model of its metadata log: offsets, epochs and voter sets, but no records.
//!
//! The state machine decides on every append and truncation, so this model describes the log as it will be
//! after all effects emitted so far have been carried out. Only the flushed offset
//! ([`QuorumLogState::flushed`]) arrives as an input.

use super::control::{BadControlBatch, ControlRecord, LogBatch, control_records};
use super::exchange::RecoveredQuorumState;
use super::lineage::Lineage;
use super::message::SnapshotId;
use super::voters::{VoterHistory, VoterSet};
use crate::ids::{LeaderEpoch, Offset};
use crate::replica::LeaderEpochIndex;

/// The offsets, leader epochs and voter sets of one replica's metadata log.
#[derive(Clone, Debug)]
pub(super) struct QuorumLogState {
    /// The log start offset, together with the epoch of the preceding record.
    pub(super) start: SnapshotId,
    /// The id of the newest complete snapshot, if any.
    pub(super) snapshot: Option<SnapshotId>,
    /// The log end offset, which the next appended record receives.
    pub(super) end: Offset,
    /// The exclusive end of the records that are synced to disk.
    pub(super) flushed: Offset,
    epochs: LeaderEpochIndex,
    pub(super) lineage: Lineage,
    pub(super) voters: VoterHistory,
    /// Whether this replica has seen a record of the voter set in its log or in a snapshot. Truncating that
    /// record does not reset the flag.
    pub(super) has_voters_record: bool,
}

/// The result of comparing a fetch's offset and last epoch with the leader's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FetchPositionCheck {
    /// The follower's log equals the leader's log below the fetch offset.
    Matches,
    /// The follower's log diverges from the leader's log below the fetch offset.
    Diverges {
        /// The largest epoch in the leader's log that does not exceed the follower's last epoch.
        epoch: LeaderEpoch,
        /// The end offset of `epoch` in the leader's log.
        end: Offset,
    },
    /// The leader's log starts too late to validate the fetch position, so the follower needs a snapshot.
    BeforeStart,
}

impl QuorumLogState {
    pub(super) fn new(recovered: RecoveredQuorumState) -> Self {
        let RecoveredQuorumState {
            vote: _,
            start,
            snapshot,
            end,
            flushed,
            epochs,
            lineage,
            voters,
            has_voters_record,
        } = recovered;
        Self { start, snapshot, end, flushed, epochs, lineage, voters, has_voters_record }
    }

    /// Returns the epoch of the last record, or [`LeaderEpoch::NONE`] if the log has never had a record.
    pub(super) fn last_epoch(&self) -> LeaderEpoch {
        match self.epochs.latest() {
            LeaderEpoch::NONE => self.start.epoch,
            epoch => epoch,
        }
    }

    /// Returns the latest voter set, whether or not it is committed.
    pub(super) fn latest_voters(&self) -> &VoterSet {
        self.voters.latest()
    }

    /// Compares a follower's fetch offset and last epoch with this log, which is the leader's.
    pub(super) fn check_fetch_position(&self, offset: Offset, last_epoch: LeaderEpoch) -> FetchPositionCheck {
        if offset < self.start.end || last_epoch < self.start.epoch {
            return FetchPositionCheck::BeforeStart;
        }
        if offset == self.start.end {
            let is_equal = offset == Offset::ZERO || last_epoch == self.start.epoch;
            return if is_equal { FetchPositionCheck::Matches } else { FetchPositionCheck::BeforeStart };
        }
        let epoch_end = self.epochs.end_offset_for(last_epoch, self.end);
        if epoch_end.end < Offset::ZERO {
            // The follower's epoch is higher than every epoch in this log.
            return FetchPositionCheck::Diverges { epoch: self.last_epoch(), end: self.end };
        }
        if epoch_end.epoch == last_epoch && epoch_end.end >= offset {
            FetchPositionCheck::Matches
        } else {
            FetchPositionCheck::Diverges { epoch: epoch_end.epoch, end: epoch_end.end }
        }
    }

    /// Returns the offset to truncate to after the leader reported that `epoch` ends at `end` in its log: the
    /// lower of that offset and the epoch's local end.
    pub(super) fn truncation_offset(&self, epoch: LeaderEpoch, end: Offset) -> Offset {
        let local = self.epochs.end_offset_for(epoch, self.end);
        if local.end < Offset::ZERO { end } else { local.end.min(end) }
    }

    /// Returns the epoch of the record just before offset `end`.
    pub(super) fn epoch_before(&self, end: Offset) -> LeaderEpoch {
        match end <= self.start.end {
            true => self.start.epoch,
            false => self.epochs.epoch_of(Offset(end.0 - 1)).unwrap_or(self.start.epoch),
        }
    }

    /// Updates the log's end offset, epochs and voter sets for a batch that is about to be appended. Returns
    /// whether the batch contains a new voter set, or an error if its control records cannot be decoded. Panics
    /// if the batch does not start at the log end or has an older epoch than the log.
    pub(super) fn append(&mut self, batch: &LogBatch) -> Result<bool, BadControlBatch> {
        let header = &batch.header;
        assert_eq!(header.base_offset, self.end, "the log has no gaps");
        let control_records_in_batch = match header.attributes.is_control() {
            true => control_records(&batch.bytes)?,
            false => Vec::new(),
        };
        let is_in_order = self.epochs.assign(header.leader_epoch, header.base_offset);
        assert!(is_in_order, "epochs never decrease along the log");
        self.end = header.next_offset();
        self.lineage.observe(header);
        let mut are_voters_changed = false;
        for (offset, record) in control_records_in_batch {
            if let ControlRecord::Voters(voters) = record {
                self.voters.push(offset, voters);
                self.has_voters_record = true;
                are_voters_changed = true;
            }
        }
        Ok(are_voters_changed)
    }

    /// Discards the tracked offsets, epochs and voter sets from offset `end` on, because the log is being
    /// truncated there.
    pub(super) fn truncate(&mut self, end: Offset) {
        self.end = end;
        self.flushed = self.flushed.min(end);
        self.epochs.truncate_end(end);
        self.lineage.truncate(end);
        self.voters.truncate(end);
    }

    /// Restarts the tracked log, empty, at the end of the installed snapshot `id`. `voters` is the snapshot's
    /// voter set; `None` retains the latest known set.
    pub(super) fn reset(&mut self, id: SnapshotId, voters: Option<VoterSet>, lineage: Lineage) {
        self.has_voters_record |= voters.is_some();
        let voters = voters.unwrap_or_else(|| self.voters.latest().clone());
        self.start = id;
        self.snapshot = Some(id);
        self.end = id.end;
        self.flushed = id.end;
        self.epochs = LeaderEpochIndex::new();
        self.lineage = lineage;
        self.voters = VoterHistory::new(voters);
    }

    /// Moves the log start to the end of snapshot `id`.
    pub(super) fn advance_start(&mut self, id: SnapshotId) {
        self.start = id;
        self.epochs.truncate_start(id.end);
        self.voters.advance_start(id.end);
    }

    pub(super) fn assert_invariants(&self) {
        assert!(self.start.end <= self.end, "the log start does not exceed the log end");
        assert!(self.flushed <= self.end, "the flushed offset does not exceed the log end");
        assert!(
            self.start.end == Offset::ZERO || self.snapshot.is_some_and(|newest| newest >= self.start),
            "the log starts at offset 0 or at a snapshot"
        );
        assert_eq!(self.lineage.tip().end, self.end, "the lineage covers the log");
        self.epochs.assert_invariants();
    }
}
