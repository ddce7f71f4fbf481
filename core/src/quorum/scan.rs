//! Rebuilds a replica's leader epochs and voter history from the batches of the metadata log at node startup.

use super::control::{ControlRecord, control_records};
use super::exchange::{RecoveredQuorumState, VoteRecord};
use super::lineage::Lineage;
use super::message::SnapshotId;
use super::voters::{VoterHistory, VoterSet};
use crate::batch::BatchHeader;
use crate::ids::Offset;
use crate::replica::LeaderEpochIndex;
use bytes::Bytes;

/// An inconsistency that the startup scan found in the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumLogScanError {
    /// The leader epoch decreases at this offset.
    EpochDecreased(Offset),
    /// The control batch at this offset cannot be decoded.
    UnreadableControlBatch(Offset),
}

/// A scan of the metadata log from its start, which collects the leader epochs and voter sets.
#[derive(Debug)]
pub struct QuorumLogScan {
    epochs: LeaderEpochIndex,
    lineage: Lineage,
    voters: VoterHistory,
    has_voters_record: bool,
}

impl QuorumLogScan {
    /// Starts a scan of the metadata log. `snapshot_voters` is the voter set of the snapshot at which the log
    /// starts. If it is `None`, the scan starts from `bootstrap`, the node's configured voters. `lineage` is
    /// the snapshot's, or empty without a snapshot.
    pub fn new(snapshot_voters: Option<VoterSet>, bootstrap: VoterSet, lineage: Lineage) -> Self {
        let has_voters_record = snapshot_voters.is_some();
        let voters = VoterHistory::new(snapshot_voters.unwrap_or(bootstrap));
        Self { epochs: LeaderEpochIndex::new(), lineage, voters, has_voters_record }
    }

    /// Records the leader epoch of the next batch, and fails if the epoch decreases. Returns `true` for a
    /// control batch, which the caller must then pass in full to [`QuorumLogScan::observe_control_batch`].
    pub fn observe(&mut self, header: &BatchHeader) -> Result<bool, QuorumLogScanError> {
        self.lineage.observe(header);
        match self.epochs.assign(header.leader_epoch, header.base_offset) {
            true => Ok(header.attributes.is_control()),
            false => Err(QuorumLogScanError::EpochDecreased(header.base_offset)),
        }
    }

    /// Adds the voter sets in a control batch to the scan's voter history. Fails if the batch cannot be
    /// decoded.
    pub fn observe_control_batch(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
    ) -> Result<(), QuorumLogScanError> {
        let records = control_records(batch)
            .map_err(|_| QuorumLogScanError::UnreadableControlBatch(header.base_offset))?;
        for (offset, record) in records {
            if let ControlRecord::Voters(set) = record {
                self.voters.push(offset, set);
                self.has_voters_record = true;
            }
        }
        Ok(())
    }

    /// Finishes the scan of the metadata log after its last batch, and returns the state from which
    /// [`super::Quorum::new`] creates the replica. The arguments become the fields of the same names.
    pub fn finish(
        self,
        vote: Option<VoteRecord>,
        (start, snapshot): (SnapshotId, Option<SnapshotId>),
        (end, flushed): (Offset, Offset),
    ) -> RecoveredQuorumState {
        let Self { epochs, lineage, voters, has_voters_record } = self;
        RecoveredQuorumState {
            vote,
            start,
            snapshot,
            end,
            flushed,
            epochs,
            lineage,
            voters,
            has_voters_record,
        }
    }
}
