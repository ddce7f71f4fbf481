//! The state under the lock of `ControllerCell`: the metadata quorum's state machine, its files, and the
//! pending work for the disk worker.

use super::event_log::QuorumEventLogger;
use super::files::MetadataFiles;
use super::vote_file::{self, VoteState};
use super::{NotController, snapshot};
use crate::storage::log::LogError;
use highwater_core::cell::quorum::{self, QuorumCell, SnapshotToWrite};
use highwater_core::ids::{BrokerId, DirectoryId, Offset};
use highwater_core::metadata::Record;
use highwater_core::quorum::{QuorumInput, SnapshotId, VoteRecord, VoterChangeError};
use highwater_core::time::{ArmedDeadline, Instant, Now};
use std::fmt;
use std::io;

/// Delivers the result of a metadata change once its records are committed and applied, or `NotController` once
/// this node can no longer determine the outcome.
pub(super) type CommitCallback = Box<dyn FnOnce(Result<Offset, NotController>) + Send>;
/// Delivers the result of adding or removing a voter.
pub(super) type VoterChangeCallback = Box<dyn FnOnce(Result<(), VoterChangeError>) + Send>;
/// The actions that the metadata quorum requests after handling one event, such as messages to send, committed
/// records to apply and replies. `ControllerCell` carries them out.
pub(super) type ControllerStepOutput = quorum::QuorumStepOutput<CommitCallback, VoterChangeCallback>;

/// The mutable state of a node's metadata quorum member: the Raft state machine with the controller, its files
/// and its pending disk work. The lock in `ControllerCell` protects it.
pub(super) struct ControllerState {
    pub(super) cell: QuorumCell<CommitCallback, VoterChangeCallback>,
    pub(super) files: MetadataFiles,
    /// Whether the quorum has requested a flush of the metadata log that the disk worker has not started yet.
    pub(super) needs_flush: bool,
    /// The vote that the quorum needs persisted, until the disk worker takes it.
    pub(super) pending_vote: Option<VoteRecord>,
    /// The directory id that the node uses in the quorum since it lost its vote or metadata to damage. `None`
    /// if it uses the data directory's id. Every write of the vote file must preserve it; see
    /// [`VoteState::replica`].
    replica: Option<DirectoryId>,
    event_logger: QuorumEventLogger,
    /// The earliest timer that is armed for the quorum's timeouts and the next snapshot, so that no redundant
    /// timer is armed.
    pub(super) alarm: ArmedDeadline,
}

impl fmt::Debug for ControllerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ControllerState").field("quorum", self.cell.quorum()).finish_non_exhaustive()
    }
}

impl ControllerState {
    pub(super) fn new(
        cell: QuorumCell<CommitCallback, VoterChangeCallback>,
        files: MetadataFiles,
        replica: Option<DirectoryId>,
    ) -> Self {
        Self {
            cell,
            files,
            needs_flush: false,
            pending_vote: None,
            replica,
            event_logger: QuorumEventLogger::default(),
            alarm: ArmedDeadline::default(),
        }
    }

    /// Remembers the log flush and the vote that `output` requests, for the disk worker, and logs its quorum
    /// events. Returns `output` unchanged.
    fn record_effects(&mut self, output: ControllerStepOutput) -> ControllerStepOutput {
        self.needs_flush |= output.should_flush;
        self.pending_vote = output.vote_to_store.or(self.pending_vote);
        output.events.iter().for_each(|event| self.event_logger.log_once(event));
        if self.cell.is_leader() {
            super::votes::log_transitions(&output.committed);
        }
        if output.is_elected {
            tracing::info!(epoch = self.cell.quorum().epoch().0, "this node is the active controller");
        }
        output
    }

    /// Passes an event to the quorum's Raft state machine, and returns the actions that the caller must carry
    /// out.
    pub(super) fn step(&mut self, now: Now, input: QuorumInput) -> ControllerStepOutput {
        let output = self.cell.step(now, &mut self.files, input);
        self.record_effects(output)
    }

    /// Runs the quorum's expired timeouts, which may start an election, retry a request or resign the
    /// leadership. Returns the actions that the caller must carry out.
    pub(super) fn on_deadline(&mut self, now: Now) -> ControllerStepOutput {
        let output = self.cell.handle_timeout(now, &mut self.files);
        self.record_effects(output)
    }

    /// Appends the records of a metadata change to the log. `on_commit` receives the result once they are
    /// committed, or the leadership is lost.
    pub(super) fn submit(
        &mut self,
        now: Now,
        records: Vec<Record>,
        on_commit: CommitCallback,
    ) -> ControllerStepOutput {
        let output = self.cell.submit(now, &mut self.files, records, on_commit);
        self.record_effects(output)
    }

    /// Appends the records of a metadata change during startup, when no caller waits for the commit.
    pub(super) fn propose(&mut self, now: Now, records: Vec<Record>) -> ControllerStepOutput {
        let (_, output) = self.cell.propose(now, &mut self.files, records);
        self.record_effects(output)
    }

    /// Returns whether the disk worker should flush the log now, and if so clears the request.
    ///
    /// A log that has failed is never flushed again (ST-01). While an append is still in flight, no flush can
    /// cover it; its completion notifies the worker again. The quorum requests another flush whenever one falls
    /// short of the log's end, so without these checks the worker would spin and never stop with its node.
    pub(super) fn take_flush_request(&mut self) -> bool {
        if self.files.log.poison_cause().is_some() {
            self.needs_flush = false;
        }
        self.files.log.pending_append_id().is_none() && std::mem::take(&mut self.needs_flush)
    }

    /// Reports to the quorum how far the metadata log is flushed, which may commit records.
    pub(super) fn on_flushed(&mut self, now: Now) -> ControllerStepOutput {
        self.step(now, QuorumInput::Flushed { through: self.files.log.flushed_through() })
    }

    /// Handles a refused connection to `peer`. If an earlier connection to it was reset, its process has died,
    /// and the quorum is notified that the link is down.
    pub(super) fn on_link_refused(&mut self, now: Now, peer: BrokerId) -> ControllerStepOutput {
        let output = self.cell.handle_connection_refused(now, &mut self.files, peer);
        self.record_effects(output)
    }

    pub(super) fn on_link_up(&mut self, now: Now, peer: BrokerId) -> ControllerStepOutput {
        let output = self.cell.handle_link_up(now, &mut self.files, peer);
        self.record_effects(output)
    }

    /// Passes a snapshot that was fetched from the leader to the quorum, which resets its log and metadata
    /// image to it. If `loaded` is an error, logs a warning, and the quorum fetches the snapshot again.
    pub(super) fn on_snapshot_installed(
        &mut self,
        now: Now,
        id: SnapshotId,
        loaded: io::Result<snapshot::LoadedSnapshot>,
    ) -> ControllerStepOutput {
        let loaded = loaded.inspect_err(|error| {
            tracing::warn!(%error, "a fetched snapshot of the metadata is not usable; fetching it again");
        });
        let output = self.cell.handle_snapshot_loaded(now, &mut self.files, id, loaded.ok());
        self.record_effects(output)
    }

    /// Reports a newly written metadata snapshot to the quorum, so that it can advance the log's start offset.
    /// After a failure, logs the error and schedules a retry instead.
    pub(super) fn on_snapshot_written(
        &mut self,
        now: Now,
        id: SnapshotId,
        result: io::Result<()>,
    ) -> ControllerStepOutput {
        match result {
            Ok(()) => {
                self.files.snapshots.record_success(now.mono);
                self.step(now, QuorumInput::SnapshotTaken(id))
            }
            Err(error) => {
                let retry_delay = self.files.snapshots.record_failure(now.mono);
                tracing::error!(%error, again_in = ?retry_delay, "failed to write a metadata snapshot; the log keeps growing");
                ControllerStepOutput::default()
            }
        }
    }

    /// Returns the time at which a snapshot becomes due without further appends. `None` if there are no new
    /// committed records or no such time.
    pub(super) fn snapshot_due(&self) -> Option<Instant> {
        self.files.snapshots.due_at().filter(|_| self.cell.can_take_snapshot())
    }

    /// Returns the metadata snapshot to write now, and marks it as in progress. Returns `None` unless there are
    /// new committed records, enough bytes or time have accumulated, and no snapshot is in progress or awaiting
    /// a retry.
    pub(super) fn start_snapshot_if_due(&mut self, now: Now) -> Option<SnapshotToWrite> {
        if !self.cell.can_take_snapshot() || !self.files.snapshots.is_due(now.mono) {
            return None;
        }
        self.files.snapshots.record_start();
        Some(self.cell.prepare_snapshot())
    }

    /// Deletes the segment files before the metadata log's start offset.
    pub(super) fn remove_obsolete_segments(&mut self, now: Now) {
        if let Err(error) = self.files.log.delete_due_segments(now.wall) {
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
        let paths = &self.files.paths;
        if !quorum.is_sole_voter()
            && let Err(error) =
                vote_file::write(&*paths.disk, &paths.data_dir, self.vote_state(quorum.vote()))
        {
            tracing::warn!(%error, "the committed metadata offset was not stored; the next startup waits to learn it from the leader");
        }
        Ok(())
    }
}
