//! The cell of the metadata log: the quorum's state machine, the controller that plans changes on that log, and
//! the requesters that wait for a commit.
//!
//! ```text
//!  plan ──▶ Controller ──▶ Quorum ──▶ MetadataLog, peers ──▶ Committed ──▶ Controller ──▶ QuorumStepOutput
//! ```
//!
//! Every node has one such cell. Only the quorum leader plans changes. The other nodes follow, and apply
//! committed records through the same code path. As for a partition's [`PartitionCell`](super::PartitionCell),
//! the host is the node or the simulator's direct driver.
//!
//! Invariants:
//!
//! - Storage effects are executed in the order emitted, and wait while an earlier append is pending.
//! - A leader plans against its entire log, including uncommitted records.
//! - A reply is released once its records, and all records that they were planned against, are committed
//!   (CQ-11). If the node loses leadership first, the reply is an error and the outcome is unknown.
//! - An unreadable committed record halts the node. A standby that skipped the record could later lead with
//!   incomplete state (CQ-08).

mod rollback;
mod voters;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::batch::{self, BatchBuilder, BatchError, Codec};
use crate::guard;
use crate::ids::{BrokerId, Offset, Token};
use crate::machine::{Machine, Outbox};
use crate::metadata::{CommittedMetadata, Controller, DirectoryAge, MetadataImage, Record, RecordError};
use crate::quorum::{
    Lineage, LogBatch, Quorum, QuorumEffect, QuorumEvent, QuorumInput, QuorumMessage, QuorumRole, SnapshotId,
    VoteRecord, VoterChangeError, VoterSet,
};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Now;
use crate::voters::{INTERNAL_TOKEN, VoterSupervisor};

/// The error for a metadata change on a node that is not the active controller, or lost that role before the
/// change's records were committed. In the second case the records may still be committed, so a retry must
/// tolerate finding the change already applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node is not the active controller")]
pub struct NotController;

/// An error in decoding a batch or record of the metadata log.
#[derive(Debug)]
pub enum MetadataDecodeError {
    /// A batch cannot be parsed.
    Batch(BatchError),
    /// The record at this offset cannot be decoded.
    Record(Offset, RecordError),
}

impl fmt::Display for MetadataDecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Batch(error) => error.fmt(f),
            Self::Record(offset, error) => write!(f, "the record at offset {offset}: {error}"),
        }
    }
}

/// The storage operations that a `QuorumCell` needs for the metadata log and its snapshots. Any error halts the
/// node, because it has no other source for its metadata.
pub trait MetadataLog {
    /// The error of a failed operation on the metadata log.
    type Error: fmt::Display + From<MetadataDecodeError>;

    /// Whether an append is still waiting for the disk.
    fn is_busy(&self) -> bool;

    /// Returns the log end offset, which follows the last appended record.
    fn end(&self) -> Offset;

    /// Appends a batch to the metadata log.
    fn append(&mut self, now: Now, batch: &LogBatch) -> Result<(), Self::Error>;

    /// Removes all records from offset `to` on, which must be a batch boundary.
    fn truncate(&mut self, now: Now, to: Offset) -> Result<(), Self::Error>;

    /// Deletes all records, and restarts the empty log at the end of `snapshot`.
    fn reset_to_snapshot(&mut self, now: Now, snapshot: SnapshotId) -> Result<(), Self::Error>;

    /// Advances the log start to the end of `snapshot`, discarding the records that the snapshot covers.
    fn advance_start(&mut self, now: Now, snapshot: SnapshotId) -> Result<(), Self::Error>;

    /// Writes a chunk of a snapshot that is being downloaded. Position 0 restarts the download.
    fn write_snapshot_chunk(
        &mut self,
        id: SnapshotId,
        position: u64,
        bytes: &Bytes,
    ) -> Result<(), Self::Error>;

    /// Reads the chunk of a snapshot at byte `position`. Returns the snapshot's total size and the chunk, or
    /// `None` if the snapshot no longer exists or the read fails.
    fn read_snapshot_chunk(&self, id: SnapshotId, position: u64) -> Option<(u64, Bytes)>;

    /// Reads complete batches from offset `from` that start before `until`. A size limit may end the read
    /// earlier, but the first batch is returned regardless of its size.
    fn read(&self, from: Offset, until: Offset) -> Result<Vec<LogBatch>, Self::Error>;
}

/// The messages, replies and I/O requests that one call of a `QuorumCell` produced. The caller acts on them
/// after releasing the cell's lock. `T` is a requester that waits for a metadata change, and `V` one that waits
/// for a voter change.
#[derive(Debug)]
pub struct QuorumStepOutput<T, V> {
    /// The messages to send to peers, each with its payload.
    pub messages: Vec<(BrokerId, QuorumMessage, Vec<Bytes>)>,
    /// The newly committed metadata changes, which the node must apply in this order.
    pub committed: Vec<CommittedMetadata>,
    /// The new high watermark of the metadata log, if it advanced in this step.
    pub committed_through: Option<Offset>,
    /// The replies to submitted metadata changes that the node sends after it has applied `committed`. A
    /// successful reply contains the log offset on which it depends.
    pub replies_after_apply: Vec<(T, Result<Offset, NotController>)>,
    /// The replies to submitted metadata changes that the node can send without first applying `committed`.
    pub immediate_replies: Vec<(T, Result<Offset, NotController>)>,
    /// The results of changes to the quorum's voter set, each with the requester that waits for it.
    pub voter_change_replies: Vec<(V, Result<(), VoterChangeError>)>,
    /// The quorum events that the node logs for the operator.
    pub events: Vec<QuorumEvent>,
    /// Whether this node became the active controller in this step.
    pub is_elected: bool,
    /// Whether the node must flush the metadata log, and then report the flushed offset with
    /// [`QuorumInput::Flushed`].
    pub should_flush: bool,
    /// A vote record that the node must persist, and then confirm with [`QuorumInput::VoteStored`].
    pub vote_to_store: Option<VoteRecord>,
    /// A downloaded snapshot that the node must load, and then pass to [`QuorumCell::handle_snapshot_loaded`].
    pub snapshot_to_install: Option<SnapshotId>,
    /// Whether the start of the metadata log has advanced, so that the node can delete the files before it.
    pub has_new_log_start: bool,
    /// The reason why the node must halt, if a fatal error occurred.
    pub halt_reason: Option<String>,
}

impl<T, V> Default for QuorumStepOutput<T, V> {
    fn default() -> Self {
        Self {
            messages: Vec::new(),
            committed: Vec::new(),
            committed_through: None,
            replies_after_apply: Vec::new(),
            immediate_replies: Vec::new(),
            voter_change_replies: Vec::new(),
            events: Vec::new(),
            is_elected: false,
            should_flush: false,
            vote_to_store: None,
            snapshot_to_install: None,
            has_new_log_start: false,
            halt_reason: None,
        }
    }
}

/// The contents of a metadata snapshot that the node must write to disk.
#[derive(Debug)]
pub struct SnapshotToWrite {
    /// The snapshot's end offset and epoch, which identify it.
    pub id: SnapshotId,
    /// The metadata image at the snapshot's end offset.
    pub image: Arc<MetadataImage>,
    /// The voter set at the snapshot's end offset.
    pub voters: VoterSet,
    pub lineage: Lineage,
}

/// The decoded contents of a metadata snapshot.
#[derive(Debug, Default)]
pub struct LoadedSnapshot {
    pub image: MetadataImage,
    /// `None` if the snapshot has no voters record.
    pub voters: Option<VoterSet>,
    pub lineage: Lineage,
}

/// One node's state machine of the metadata quorum, its controller, and the requesters that wait for a commit.
/// `T` is a requester that waits for a metadata change, and `V` one that waits for a voter change.
#[derive(Debug)]
pub struct QuorumCell<T, V> {
    quorum: Quorum,
    controller: Controller,
    outbox: Outbox<QuorumEffect>,
    /// The storage effects that wait for a pending append to complete.
    storage_queue: VecDeque<QuorumEffect>,
    /// The requesters of submitted metadata changes, each with the log end offset that must be committed before
    /// its reply.
    commit_waiters: VecDeque<(Offset, T)>,
    voter_change_waiters: SortedMap<Token, V>,
    /// The operators' requests to add or remove a voter that the quorum has not received yet.
    voter_requests: VecDeque<QuorumInput>,
    supervisor: VoterSupervisor,
    last_token: Token,
    /// A downloaded and loaded snapshot that the quorum state machine is about to install.
    loaded_snapshot: Option<(SnapshotId, MetadataImage)>,
    /// The peers whose connection was reset and has not been re-established.
    reset_peers: SortedSet<BrokerId>,
    /// The state in which this process has found its data directory, if the host has declared it.
    directory_age: Option<DirectoryAge>,
    was_leader: bool,
    was_active: bool,
}

impl<T, V> QuorumCell<T, V> {
    /// Creates the quorum and controller state of a node that has just started. `image` is the metadata at the
    /// start of its log.
    pub fn new(quorum: Quorum, image: MetadataImage) -> Self {
        Self {
            quorum,
            controller: Controller::new(image),
            outbox: Outbox::new(),
            storage_queue: VecDeque::new(),
            commit_waiters: VecDeque::new(),
            voter_change_waiters: SortedMap::new(),
            voter_requests: VecDeque::new(),
            supervisor: VoterSupervisor::default(),
            last_token: INTERNAL_TOKEN,
            loaded_snapshot: None,
            reset_peers: SortedSet::new(),
            directory_age: None,
            was_leader: false,
            was_active: false,
        }
    }

    /// Replays the log up to `committed`, the offset that is known to be committed, into the controller at
    /// startup. Returns the replayed records.
    ///
    /// # Errors
    /// Fails if the log cannot be read or decoded.
    pub fn recover<L: MetadataLog>(&mut self, log: &L, committed: Offset) -> Result<Vec<Record>, L::Error> {
        self.catch_up(log, committed)?;
        Ok(self.controller.on_committed(committed).map(|replayed| replayed.records).unwrap_or_default())
    }

    /// Passes each batch of the log that the controller has not replayed yet to `visit`. Skips a batch that cannot be
    /// decoded, because it may never be committed.
    pub fn visit_unreplayed<L: MetadataLog>(
        &self,
        log: &L,
        mut visit: impl FnMut(&[Record]),
    ) -> Result<(), L::Error> {
        let mut next = self.controller.latest().offset();
        let end = self.quorum.log_end();
        while next < end {
            let batches = log.read(next, end)?;
            let Some(last) = batches.last() else { break };
            next = last.header.next_offset();
            for batch in batches.iter().filter(|batch| !batch.header.attributes.is_control()) {
                visit(&decode_records(batch).unwrap_or_default());
            }
        }
        Ok(())
    }

    /// Returns the quorum's state machine.
    pub const fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// Returns the controller, which holds the committed metadata and the latest metadata, including
    /// uncommitted records.
    pub const fn controller(&self) -> &Controller {
        &self.controller
    }

    /// Whether this node leads the quorum.
    pub const fn is_leader(&self) -> bool {
        matches!(self.quorum.role(), QuorumRole::Leader(_))
    }

    /// Returns the number of requesters that wait for the commit of a metadata change or a voter change.
    pub fn waiter_count(&self) -> usize {
        self.commit_waiters.len() + self.voter_change_waiters.len()
    }

    /// Passes an input to the quorum's state machine, and executes the resulting effects.
    pub fn step(
        &mut self,
        now: Now,
        log: &mut impl MetadataLog,
        input: QuorumInput,
    ) -> QuorumStepOutput<T, V> {
        let checked = self.check_voter_directory(log, &input);
        self.handle_input(now, input);
        let mut output = self.execute_effects(now, log);
        output.halt_on_error(checked);
        output
    }

    /// Runs the due timers of the quorum's state machine, such as the election timeout, and executes the
    /// resulting effects.
    pub fn handle_timeout(&mut self, now: Now, log: &mut impl MetadataLog) -> QuorumStepOutput<T, V> {
        self.start_voter_requests(now);
        self.quorum.handle_timeout(now, &mut self.outbox);
        self.execute_effects(now, log)
    }

    /// Appends the records of a metadata change, if this node is still the active controller. The output of
    /// this or a later call returns `waiter`: with the log end offset once the log is committed up to it, or
    /// with [`NotController`]. `records` may be empty, to wait only for earlier records.
    pub fn submit(
        &mut self,
        now: Now,
        log: &mut impl MetadataLog,
        records: Vec<Record>,
        waiter: T,
    ) -> QuorumStepOutput<T, V> {
        let mut output = QuorumStepOutput::default();
        if !self.quorum.is_active() {
            output.immediate_replies.push((waiter, Err(NotController)));
            return output;
        }
        // A reply without records of its own still depends on earlier records, which may be uncommitted.
        let end = self.quorum.log_end().plus(records.len() as i64);
        if !records.is_empty() {
            self.commit_waiters.push_back((end, waiter));
            let (appended, output) = self.propose(now, log, records);
            assert_eq!(appended, end, "one offset per record");
            return output;
        }
        if guard!(AnswerCommitted, self.quorum.high_watermark() >= end) {
            output.immediate_replies.push((waiter, Ok(end)));
        } else {
            self.commit_waiters.push_back((end, waiter));
        }
        output
    }

    /// Appends the records of a metadata change for which no requester waits. Call it only on the active
    /// controller. Returns the log end offset after the records, and the output that the caller must act on.
    pub fn propose(
        &mut self,
        now: Now,
        log: &mut impl MetadataLog,
        records: Vec<Record>,
    ) -> (Offset, QuorumStepOutput<T, V>) {
        let end = self.append(now, records);
        (end, self.execute_effects(now, log))
    }

    fn append(&mut self, now: Now, records: Vec<Record>) -> Offset {
        let mut builder = BatchBuilder::new(Codec::None);
        for record in &records {
            builder.push(now.wall, None, Some(&record.encode()), &[]);
        }
        let end = self.controller.on_appended(records);
        self.quorum.handle(now, QuorumInput::Propose(builder.build()), &mut self.outbox);
        assert_eq!(self.quorum.log_end(), end, "the metadata log has one offset per record");
        end
    }

    /// Registers a requester that waits for a change of the voter set. Returns the token to put into the
    /// `QuorumInput` that requests the change.
    pub fn add_voter_change_waiter(&mut self, waiter: V) -> Token {
        self.last_token.0 += 1;
        self.voter_change_waiters.insert(self.last_token, waiter);
        self.last_token
    }

    /// Records that the connection to `peer` was reset. If reconnecting is then refused, the peer's process
    /// counts as dead.
    pub fn handle_link_reset(&mut self, peer: BrokerId) {
        self.reset_peers.insert(peer);
    }

    /// Notifies the quorum that the link to `peer` is down, if a connection to it was refused after an earlier
    /// one was reset: the peer's process has then died. Does nothing without an earlier reset.
    pub fn handle_connection_refused(
        &mut self,
        now: Now,
        log: &mut impl MetadataLog,
        peer: BrokerId,
    ) -> QuorumStepOutput<T, V> {
        match self.reset_peers.remove(&peer) {
            true => self.step(now, log, QuorumInput::LinkDown(peer)),
            false => QuorumStepOutput::default(),
        }
    }

    /// Notifies the quorum that a connection to `peer` is established.
    pub fn handle_link_up(
        &mut self,
        now: Now,
        log: &mut impl MetadataLog,
        peer: BrokerId,
    ) -> QuorumStepOutput<T, V> {
        self.reset_peers.remove(&peer);
        self.step(now, log, QuorumInput::LinkUp(peer))
    }

    /// Installs a downloaded snapshot that the caller has read from disk. `loaded` contains its metadata image
    /// and voter set. If it is `None`, the snapshot is damaged, and the quorum rejects it.
    pub fn handle_snapshot_loaded(
        &mut self,
        now: Now,
        log: &mut impl MetadataLog,
        id: SnapshotId,
        loaded: Option<LoadedSnapshot>,
    ) -> QuorumStepOutput<T, V> {
        let Some(LoadedSnapshot { image, voters, lineage }) = loaded else {
            return self.step(now, log, QuorumInput::SnapshotRejected(id));
        };
        self.loaded_snapshot = Some((id, image));
        let output = self.step(now, log, QuorumInput::SnapshotInstalled { id, voters, lineage });
        self.loaded_snapshot = None;
        output
    }

    /// Whether a new snapshot can be taken: the metadata image is ahead of the newest snapshot (or of the log
    /// start if there is none), and the quorum's high watermark covers the image. Directly after startup, the
    /// recovered image can be ahead of the high watermark.
    pub fn can_take_snapshot(&self) -> bool {
        let newest = self.quorum.snapshot().unwrap_or(self.quorum.log_start());
        let offset = self.controller.image().offset();
        offset > newest.end && offset <= self.quorum.high_watermark()
    }

    /// Returns the contents of a new snapshot. Call it only if [`QuorumCell::can_take_snapshot`] is true, and
    /// send [`QuorumInput::SnapshotTaken`] once the snapshot is written.
    pub fn prepare_snapshot(&self) -> SnapshotToWrite {
        let image = self.controller.image().clone();
        let end = image.offset();
        let id = SnapshotId { end, epoch: self.quorum.epoch_before(end) };
        SnapshotToWrite {
            id,
            image,
            voters: self.quorum.voters_at(end).clone(),
            lineage: self.quorum.lineage_at(end),
        }
    }

    fn execute_effects<L: MetadataLog>(&mut self, now: Now, log: &mut L) -> QuorumStepOutput<T, V> {
        let mut output = QuorumStepOutput::default();
        if self.is_leader() && !self.was_leader {
            output.halt_on_error(self.catch_up(log, log.end()));
        }
        let mut effects: Vec<QuorumEffect> = self.outbox.drain().collect();
        for effect in effects.drain(..) {
            self.execute_effect(now, log, effect, &mut output);
        }
        if self.was_leader && !self.is_leader() {
            self.controller.discard_pending();
            output
                .replies_after_apply
                .extend(self.commit_waiters.drain(..).map(|(_, waiter)| (waiter, Err(NotController))));
        }
        self.was_leader = self.is_leader();
        let is_active = self.quorum.is_active();
        output.is_elected = is_active && !self.was_active;
        self.was_active = is_active;
        self.observe_step(now, &output);
        #[cfg(any(debug_assertions, sim))]
        self.quorum.assert_invariants();
        output
    }

    fn execute_effect<L: MetadataLog>(
        &mut self,
        now: Now,
        log: &mut L,
        effect: QuorumEffect,
        output: &mut QuorumStepOutput<T, V>,
    ) {
        match effect {
            QuorumEffect::Send { to, message } => {
                let payload = self.payload_of(&message);
                output.messages.push((to, message, payload));
            }
            QuorumEffect::SendFetch { to, request, payload } => {
                output.messages.push((to, QuorumMessage::Fetch(request), vec![payload]));
            }
            QuorumEffect::SendRecords { to, reply, from, until } => match log.read(from, until) {
                Ok(batches) => {
                    let payload = batches.into_iter().map(|batch| batch.bytes).collect();
                    output.messages.push((to, QuorumMessage::FetchReply(reply), payload));
                }
                Err(error) => output.halt_reason = Some(error.to_string()),
            },
            QuorumEffect::SendChunk { to, mut chunk } => {
                let contents = log.read_snapshot_chunk(chunk.id, chunk.position);
                let (size, payload) = contents.map_or((None, Vec::new()), |(size, b)| (Some(size), vec![b]));
                chunk.size = size;
                output.messages.push((to, QuorumMessage::SnapshotChunk(chunk), payload));
            }
            QuorumEffect::Append(_)
            | QuorumEffect::Truncate { .. }
            | QuorumEffect::Reset(_)
            | QuorumEffect::AdvanceLogStart(_)
            | QuorumEffect::WriteSnapshot { .. }
            | QuorumEffect::InstallSnapshot(_) => {
                self.storage_queue.push_back(effect);
                self.drain_storage_queue(now, log, output);
            }
            QuorumEffect::Flush => output.should_flush = true,
            QuorumEffect::StoreVote(vote) => output.vote_to_store = Some(vote),
            QuorumEffect::Committed { through } => self.commit(log, through, output),
            QuorumEffect::VoterChange { token, result } => {
                output
                    .voter_change_replies
                    .extend(self.voter_change_waiters.remove(&token).map(|waiter| (waiter, result)));
            }
            QuorumEffect::Log(event) => output.events.push(event),
            QuorumEffect::Halt(reason) => output.halt_reason = Some(reason.to_owned()),
        }
    }

    /// Executes queued storage effects in the order emitted, until the queue is empty or the log is waiting for
    /// the disk.
    fn drain_storage_queue<L: MetadataLog>(
        &mut self,
        now: Now,
        log: &mut L,
        output: &mut QuorumStepOutput<T, V>,
    ) {
        while !log.is_busy()
            && let Some(effect) = self.storage_queue.pop_front()
        {
            let stored = self.execute_storage_effect(now, log, effect, output);
            output.halt_on_error(stored);
        }
    }

    fn execute_storage_effect<L: MetadataLog>(
        &mut self,
        now: Now,
        log: &mut L,
        effect: QuorumEffect,
        output: &mut QuorumStepOutput<T, V>,
    ) -> Result<(), L::Error> {
        match effect {
            QuorumEffect::Append(batch) => {
                if self.is_leader() && batch.header.attributes.is_control() {
                    // The quorum's control records occupy offsets between the controller's records.
                    self.controller.on_control_batch_appended(offset_count(&batch));
                }
                log.append(now, &batch)?;
            }
            QuorumEffect::Truncate { to } => log.truncate(now, to)?,
            QuorumEffect::Reset(id) => {
                log.reset_to_snapshot(now, id)?;
                let (loaded_id, image) =
                    self.loaded_snapshot.take().expect("a snapshot is loaded before the log is reset to it");
                assert_eq!(loaded_id, id, "the machine installs the loaded snapshot");
                output.committed.push(self.controller.restore(image));
                output.has_new_log_start = true;
            }
            QuorumEffect::AdvanceLogStart(id) => {
                log.advance_start(now, id)?;
                output.has_new_log_start = true;
            }
            QuorumEffect::WriteSnapshot { id, position, bytes } => {
                log.write_snapshot_chunk(id, position, &bytes)?;
            }
            QuorumEffect::InstallSnapshot(id) => output.snapshot_to_install = Some(id),
            other => unreachable!("{other:?} is not a storage effect"),
        }
        Ok(())
    }

    /// Replays the metadata log into the controller's latest state, which includes uncommitted records, up to
    /// offset `end`.
    fn catch_up<L: MetadataLog>(&mut self, log: &L, end: Offset) -> Result<(), L::Error> {
        while self.controller.latest().offset() < end {
            let batches = log.read(self.controller.latest().offset(), end)?;
            if batches.is_empty() {
                break;
            }
            for batch in &batches {
                if batch.header.attributes.is_control() {
                    self.controller.on_control_batch_appended(offset_count(batch));
                } else {
                    self.controller.on_appended(decode_records(batch)?);
                }
            }
        }
        Ok(())
    }

    fn commit<L: MetadataLog>(&mut self, log: &L, through: Offset, output: &mut QuorumStepOutput<T, V>) {
        if let Err(error) = self.catch_up(log, through) {
            output.halt_reason = Some(error.to_string());
            return;
        }
        output.committed_through = Some(through);
        output.committed.extend(self.controller.on_committed(through));
        while self.commit_waiters.front().is_some_and(|(end, _)| *end <= through) {
            output
                .replies_after_apply
                .extend(self.commit_waiters.pop_front().map(|(end, waiter)| (waiter, Ok(end))));
        }
    }
}

impl<T, V> QuorumStepOutput<T, V> {
    fn halt_on_error(&mut self, result: Result<(), impl fmt::Display>) {
        if let Err(error) = result {
            self.halt_reason = Some(error.to_string());
        }
    }
}

fn offset_count(batch: &LogBatch) -> i64 {
    i64::from(batch.header.last_offset_delta) + 1
}

/// Decodes the controller's records from a batch of the metadata log.
///
/// # Errors
/// Fails if the batch or one of its records cannot be decoded.
pub fn decode_records(batch: &LogBatch) -> Result<Vec<Record>, MetadataDecodeError> {
    let mut records = Vec::new();
    for record in batch::records(&batch.bytes).map_err(MetadataDecodeError::Batch)? {
        let record = record.map_err(MetadataDecodeError::Batch)?;
        let value = record.value.unwrap_or_default();
        records
            .push(Record::decode(&value).map_err(|error| MetadataDecodeError::Record(record.offset, error))?);
    }
    Ok(records)
}
