//! The state under the controller cell's lock: the quorum cell, its files, and the pending work for the disk
//! worker.

use super::files::Files;
use super::telling::Teller;
use super::vote_file::{self, VoteState};
use super::{NotController, snapshot};
use crate::storage::log::LogError;
use highwater_core::cell::quorum::{self, QuorumCell, Taking};
use highwater_core::ids::{BrokerId, DirectoryId, Offset};
use highwater_core::metadata::Record;
use highwater_core::quorum::{Input, SnapshotId, VoteRecord, VoterChangeError};
use highwater_core::time::{Alarm, Instant, Now};
use std::fmt;
use std::io;

/// Delivers a plan's result once its records are committed and applied, or once this node can no longer
/// determine the outcome.
pub(super) type Then = Box<dyn FnOnce(Result<Offset, NotController>) + Send>;
/// Delivers the result of adding or removing a voter.
pub(super) type VoterThen = Box<dyn FnOnce(Result<(), VoterChangeError>) + Send>;
/// The effects of a quorum step, which the shell carries out after it releases the lock.
pub(super) type After = quorum::After<Then, VoterThen>;

/// The quorum cell, its files and its pending disk work, all protected by the `ControllerCell`'s lock.
pub(super) struct State {
    pub(super) cell: QuorumCell<Then, VoterThen>,
    pub(super) files: Files,
    /// Whether the quorum machine has requested a flush of the metadata log.
    pub(super) wants_flush: bool,
    /// The vote that the quorum machine has requested to be persisted, until the disk worker takes it.
    pub(super) wants_vote: Option<VoteRecord>,
    /// The replacement directory id to preserve in the vote file; see [`VoteState::replica`].
    replica: Option<DirectoryId>,
    teller: Teller,
    /// Tracks the earliest timer that is armed for the cell.
    pub(super) alarm: Alarm,
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State").field("quorum", self.cell.quorum()).finish_non_exhaustive()
    }
}

impl State {
    pub(super) fn new(cell: QuorumCell<Then, VoterThen>, files: Files, replica: Option<DirectoryId>) -> Self {
        Self {
            cell,
            files,
            wants_flush: false,
            wants_vote: None,
            replica,
            teller: Teller::default(),
            alarm: Alarm::default(),
        }
    }

    /// Records the disk work that a step requested and logs its events, then returns the step's output.
    fn noted(&mut self, after: After) -> After {
        self.wants_flush |= after.wants_flush;
        self.wants_vote = after.vote.or(self.wants_vote);
        after.events.iter().for_each(|event| self.teller.tell(event));
        if after.is_elected {
            tracing::info!(epoch = self.cell.quorum().epoch().0, "this node is the active controller");
        }
        after
    }

    /// Passes an input to the quorum machine, and returns the effects to carry out outside the lock.
    pub(super) fn step(&mut self, now: Now, input: Input) -> After {
        let after = self.cell.step(now, &mut self.files, input);
        self.noted(after)
    }

    /// Handles the expiry of one of the quorum machine's deadlines.
    pub(super) fn due(&mut self, now: Now) -> After {
        let after = self.cell.due(now, &mut self.files);
        self.noted(after)
    }

    /// Appends a plan's records. `on_commit` later receives the result.
    pub(super) fn submit(&mut self, now: Now, records: Vec<Record>, then: Then) -> After {
        let after = self.cell.submit(now, &mut self.files, records, then);
        self.noted(after)
    }

    /// Appends a plan's records during startup, without a callback.
    pub(super) fn propose(&mut self, now: Now, records: Vec<Record>) -> After {
        let (_, after) = self.cell.propose(now, &mut self.files, records);
        self.noted(after)
    }

    /// Returns whether the disk worker should flush the log now, and if so clears the request.
    ///
    /// A log that has failed is never flushed again (ST-01). While an append is still in flight, no flush can
    /// cover it; its completion notifies the worker again. The machine requests another flush whenever one
    /// falls short of the log's end, so without these checks the worker would spin and never stop with its
    /// node.
    pub(super) fn take_wanted_flush(&mut self) -> bool {
        if self.files.log.poisoned().is_some() {
            self.wants_flush = false;
        }
        self.files.log.pending().is_none() && std::mem::take(&mut self.wants_flush)
    }

    /// Reports a completed flush of the metadata log to the quorum machine.
    pub(super) fn flushed(&mut self, now: Now) -> After {
        self.step(now, Input::Flushed { through: self.files.log.flushed_through() })
    }

    /// Reports to the quorum that a peer's host refuses connections.
    pub(super) fn link_refused(&mut self, now: Now, peer: BrokerId) -> After {
        let after = self.cell.link_refused(now, &mut self.files, peer);
        self.noted(after)
    }

    pub(super) fn link_up(&mut self, now: Now, peer: BrokerId) -> After {
        let after = self.cell.link_up(now, &mut self.files, peer);
        self.noted(after)
    }

    /// Handles the result of loading a snapshot that was fetched from the leader.
    pub(super) fn installed(
        &mut self,
        now: Now,
        id: SnapshotId,
        loaded: io::Result<snapshot::Loaded>,
    ) -> After {
        let loaded = loaded.inspect_err(|error| {
            tracing::warn!(%error, "a fetched snapshot of the metadata is not usable; fetching it again");
        });
        let loaded = loaded.ok().map(|loaded| (loaded.image, loaded.voters));
        let after = self.cell.installed(now, &mut self.files, id, loaded);
        self.noted(after)
    }

    /// Handles the result of writing a snapshot, and schedules a retry after a failure.
    pub(super) fn snapshot_taken(&mut self, now: Now, id: SnapshotId, result: io::Result<()>) -> After {
        match result {
            Ok(()) => {
                self.files.snapshots.taken(now.mono);
                self.step(now, Input::SnapshotTaken(id))
            }
            Err(error) => {
                let again = self.files.snapshots.failed(now.mono);
                tracing::error!(%error, again_in = ?again, "failed to write a metadata snapshot; the log keeps growing");
                After::default()
            }
        }
    }

    /// Returns the time at which a snapshot becomes due without further appends. `None` if there are no new
    /// committed records or no such time.
    pub(super) fn snapshot_due(&self) -> Option<Instant> {
        self.files.snapshots.due_at().filter(|_| self.cell.has_news())
    }

    /// Returns the snapshot to write now, if enough bytes or time have accumulated since the last one, and
    /// marks it as in progress.
    pub(super) fn begin_snapshot(&mut self, now: Now) -> Option<Taking> {
        if !self.cell.has_news() || !self.files.snapshots.is_due(now.mono) {
            return None;
        }
        self.files.snapshots.begun();
        Some(self.cell.taking())
    }

    /// Deletes the segment files before the metadata log's start offset.
    pub(super) fn remove_doomed(&mut self, now: Now) {
        if let Err(error) = self.files.log.remove_doomed(now.wall) {
            tracing::warn!(%error, "failed to remove obsolete metadata log segments");
        }
    }

    /// Builds the contents of the vote file for `vote`.
    pub(super) fn vote_state(&self, vote: VoteRecord) -> VoteState {
        VoteState { vote, committed: self.cell.controller().image().offset(), replica: self.replica }
    }

    /// Closes the log at a clean shutdown and, unless this node is the sole voter, persists the committed
    /// offset in the vote file.
    pub(super) fn close(&mut self) -> Result<(), LogError> {
        self.files.log.close()?;
        let quorum = self.cell.quorum();
        let place = &self.files.place;
        if !quorum.is_sole_voter()
            && let Err(error) =
                vote_file::write(&*place.disk, &place.data_dir, self.vote_state(quorum.vote()))
        {
            tracing::warn!(%error, "the committed metadata offset was not stored; the next startup waits to learn it from the leader");
        }
        Ok(())
    }
}
