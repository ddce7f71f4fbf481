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

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::vote_return::{self, Step};
use crate::batch::{self, BatchError, Builder, Codec};
use crate::guard;
use crate::ids::{BrokerId, Offset, Token};
use crate::machine::{Machine, Outbox};
use crate::metadata::{Committed, Controller, MetadataImage, Record, RecordError};
use crate::quorum::{
    Effect, Event, Input, LogBatch, Message, Quorum, ReplicaKey, Role, SnapshotId, VoteRecord,
    VoterChangeError, VoterSet,
};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Now;

/// The token of voter changes that the cell starts itself, which have no waiter. Operators' changes use higher
/// tokens.
const NOBODY_WAITS: Token = Token(0);

/// This node is not the active controller, or lost that role before the planned records were committed. In the
/// second case the records may still be committed, so a retry must tolerate finding the change already applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node is not the active controller")]
pub struct NotController;

/// An error in decoding a batch or record of the metadata log.
#[derive(Debug)]
pub enum Unreadable {
    /// A batch cannot be parsed.
    Batch(BatchError),
    /// The record at this offset cannot be decoded.
    Record(Offset, RecordError),
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Batch(error) => error.fmt(f),
            Self::Record(offset, error) => write!(f, "the record at offset {offset}: {error}"),
        }
    }
}

/// The storage operations that the quorum's cell needs for the metadata log and its snapshots. Any error halts
/// the node, because it has no other source for its metadata.
pub trait MetadataLog {
    /// The error of a failed operation on the metadata log.
    type Error: fmt::Display + From<Unreadable>;

    /// Whether an append is still waiting for the disk.
    fn is_busy(&self) -> bool;

    /// Returns the log end offset, which follows the last appended record.
    fn end(&self) -> Offset;

    /// Appends a batch to the metadata log.
    fn append(&mut self, now: Now, batch: &LogBatch) -> Result<(), Self::Error>;

    /// Removes all records from offset `to` on, which must be a batch boundary.
    fn truncate(&mut self, now: Now, to: Offset) -> Result<(), Self::Error>;

    /// Deletes all records, and restarts the empty log at the end of `snapshot`.
    fn begin_at(&mut self, now: Now, snapshot: SnapshotId) -> Result<(), Self::Error>;

    /// Advances the log start to the end of `snapshot`, discarding the records that the snapshot covers.
    fn advance_start(&mut self, now: Now, snapshot: SnapshotId) -> Result<(), Self::Error>;

    /// Writes a chunk of a snapshot that is being downloaded. Position 0 restarts the download.
    fn write_piece(&mut self, id: SnapshotId, position: u64, bytes: &Bytes) -> Result<(), Self::Error>;

    /// Reads the chunk of a snapshot at byte `position`. Returns the snapshot's total size and the chunk, or
    /// `None` if the snapshot no longer exists.
    fn read_piece(&self, id: SnapshotId, position: u64) -> Option<(u64, Bytes)>;

    /// Reads complete batches from `from` that start before `until`. The first batch is returned regardless of
    /// its size.
    fn read(&self, from: Offset, until: Offset) -> Result<Vec<LogBatch>, Self::Error>;
}

/// The results of one step of the quorum's cell, which the host acts on without holding the cell's lock. `T` is
/// a waiter for a plan, and `V` a waiter for a voter change.
#[derive(Debug)]
pub struct After<T, V> {
    /// The messages to send to peers, each with its payload.
    pub messages: Vec<(BrokerId, Message, Vec<Bytes>)>,
    /// The newly committed metadata changes, which the host must apply in this order.
    pub committed: Vec<Committed>,
    /// The new high watermark of the metadata log, if it advanced in this step.
    pub through: Option<Offset>,
    /// The replies to submitted plans that the host sends after it has applied `committed`. A successful reply
    /// contains the log offset on which it depends.
    pub ready: Vec<(T, Result<Offset, NotController>)>,
    /// The replies to submitted plans that the host can send without first applying `committed`.
    pub answered: Vec<(T, Result<Offset, NotController>)>,
    /// The results of voter changes, each with its waiter.
    pub voter_answers: Vec<(V, Result<(), VoterChangeError>)>,
    /// The quorum events that the host logs for the operator.
    pub events: Vec<Event>,
    /// Whether this node became the active controller in this step.
    pub is_elected: bool,
    /// Whether the host must flush the log, and then report the flushed offset with [`Input::Flushed`].
    pub wants_flush: bool,
    /// A vote record that the host must persist, and then confirm with [`Input::VoteStored`].
    pub vote: Option<VoteRecord>,
    /// A downloaded snapshot that the host must load, and then pass to [`QuorumCell::handle_snapshot_loaded`].
    pub install: Option<SnapshotId>,
    /// Whether the log start has advanced, so that the host can delete the files before it.
    pub has_new_start: bool,
    /// The reason why the node must halt, if a fatal error occurred.
    pub halt: Option<String>,
}

impl<T, V> Default for After<T, V> {
    fn default() -> Self {
        Self {
            messages: Vec::new(),
            committed: Vec::new(),
            through: None,
            ready: Vec::new(),
            answered: Vec::new(),
            voter_answers: Vec::new(),
            events: Vec::new(),
            is_elected: false,
            wants_flush: false,
            vote: None,
            install: None,
            has_new_start: false,
            halt: None,
        }
    }
}

/// The contents of a metadata snapshot that the host must write to disk.
#[derive(Debug)]
pub struct Taking {
    /// The snapshot's end offset and epoch, which identify it.
    pub id: SnapshotId,
    /// The metadata image at the snapshot's end offset.
    pub image: Arc<MetadataImage>,
    /// The voter set at the snapshot's end offset.
    pub voters: VoterSet,
}

/// One node's quorum state machine and controller. `T` is the host's waiter for a plan, and `V` its waiter for
/// a voter change.
#[derive(Debug)]
pub struct QuorumCell<T, V> {
    quorum: Quorum,
    controller: Controller,
    outbox: Outbox<Effect>,
    /// The storage effects that wait for a pending append to complete.
    queued: VecDeque<Effect>,
    /// The waiters for submitted plans, each with the log end offset that must be committed before its reply.
    waiting: VecDeque<(Offset, T)>,
    changes: SortedMap<Token, V>,
    token_last: Token,
    /// A downloaded and loaded snapshot that the quorum state machine is about to install.
    loaded: Option<(SnapshotId, MetadataImage)>,
    /// The peers whose connection was reset and has not been re-established.
    reset: SortedSet<BrokerId>,
    was_leading: bool,
    was_active: bool,
}

impl<T, V> QuorumCell<T, V> {
    /// Creates the cell of a node that has just started. `image` is the metadata at the start of its log.
    pub fn new(quorum: Quorum, image: MetadataImage) -> Self {
        Self {
            quorum,
            controller: Controller::new(image),
            outbox: Outbox::new(),
            queued: VecDeque::new(),
            waiting: VecDeque::new(),
            changes: SortedMap::new(),
            token_last: NOBODY_WAITS,
            loaded: None,
            reset: SortedSet::new(),
            was_leading: false,
            was_active: false,
        }
    }

    /// Replays the log up to `committed`, the offset that is known to be committed, into the controller at
    /// startup.
    ///
    /// # Errors
    /// Fails if the log cannot be read or decoded.
    pub fn recover<L: MetadataLog>(&mut self, log: &L, committed: Offset) -> Result<(), L::Error> {
        self.catch_up(log, committed)?;
        self.controller.committed(committed);
        Ok(())
    }

    /// Returns the quorum's state machine.
    pub const fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// Returns the controller, which holds the committed and the planned metadata.
    pub const fn controller(&self) -> &Controller {
        &self.controller
    }

    /// Whether this node leads the quorum.
    pub const fn is_leading(&self) -> bool {
        matches!(self.quorum.role(), Role::Leader(_))
    }

    /// Returns the number of plans and voter changes that wait for a commit.
    pub fn waiting(&self) -> usize {
        self.waiting.len() + self.changes.len()
    }

    /// Passes an input to the quorum's state machine, and executes the resulting effects.
    pub fn step(&mut self, now: Now, log: &mut impl MetadataLog, input: Input) -> After<T, V> {
        if let Input::Received { from, message: Message::Fetch(_), .. } = &input {
            self.return_vote(now, *from);
        }
        self.quorum.handle(now, input, &mut self.outbox);
        self.carry_out(now, log)
    }

    /// Takes the next step towards making a node with a replaced disk a voter again. The quorum rejects a voter
    /// change while another is in progress; the node's next fetch then retries.
    fn return_vote(&mut self, now: Now, from: ReplicaKey) {
        // The controller has not counted the offsets of queued control batches yet.
        if !self.quorum.is_active() || !self.queued.is_empty() {
            return;
        }
        let input = match vote_return::next_step(&self.quorum, self.controller.latest(), from, now.mono) {
            None => return,
            Some(Step::Note(record)) => {
                self.append(now, vec![record]);
                return;
            }
            Some(Step::Remove(voter)) => Input::RemoveVoter { token: NOBODY_WAITS, voter },
            Some(Step::Add(voter)) => {
                Input::AddVoter { token: NOBODY_WAITS, id: from.id, voter, wait: Duration::ZERO }
            }
        };
        self.quorum.handle(now, input, &mut self.outbox);
    }

    /// Handles an expired deadline of the quorum's state machine.
    pub fn due(&mut self, now: Now, log: &mut impl MetadataLog) -> After<T, V> {
        self.quorum.handle_timeout(now, &mut self.outbox);
        self.carry_out(now, log)
    }

    /// Appends the records of a plan, if this node is still the active controller. The output of this or a
    /// later step returns `waiter` together with the outcome.
    pub fn submit(
        &mut self,
        now: Now,
        log: &mut impl MetadataLog,
        records: Vec<Record>,
        then: T,
    ) -> After<T, V> {
        let mut after = After::default();
        if !self.quorum.is_active() {
            after.answered.push((then, Err(NotController)));
            return after;
        }
        // A reply without records of its own still depends on earlier records, which may be uncommitted.
        let end = self.quorum.log_end().plus(records.len() as i64);
        if !records.is_empty() {
            self.waiting.push_back((end, then));
            let (appended, after) = self.propose(now, log, records);
            assert_eq!(appended, end, "one offset per record");
            return after;
        }
        if guard!(AnswerCommitted, self.quorum.high_watermark() >= end) {
            after.answered.push((then, Ok(end)));
        } else {
            self.waiting.push_back((end, then));
        }
        after
    }

    /// Appends the records of a plan without registering a waiter. Returns the log end offset after the
    /// records, and the step's output.
    pub fn propose(
        &mut self,
        now: Now,
        log: &mut impl MetadataLog,
        records: Vec<Record>,
    ) -> (Offset, After<T, V>) {
        let end = self.append(now, records);
        (end, self.carry_out(now, log))
    }

    fn append(&mut self, now: Now, records: Vec<Record>) -> Offset {
        let mut builder = Builder::new(Codec::None);
        for record in &records {
            builder.push(now.wall, None, Some(&record.encode()), &[]);
        }
        let end = self.controller.appended(records);
        self.quorum.handle(now, Input::Propose(builder.build()), &mut self.outbox);
        assert_eq!(self.quorum.log_end(), end, "the metadata log has one offset per record");
        end
    }

    /// Registers a waiter for a voter change, and returns the token to use in the change's input.
    pub fn wait_for_voters(&mut self, then: V) -> Token {
        self.token_last.0 += 1;
        self.changes.insert(self.token_last, then);
        self.token_last
    }

    /// Records that the connection to `peer` was reset.
    pub fn link_reset(&mut self, peer: BrokerId) {
        self.reset.insert(peer);
    }

    /// Handles a refused connection to `peer`. If an earlier connection was reset, the peer's process has died,
    /// and the quorum is notified that the link is down.
    pub fn link_refused(&mut self, now: Now, log: &mut impl MetadataLog, peer: BrokerId) -> After<T, V> {
        match self.reset.remove(&peer) {
            true => self.step(now, log, Input::LinkDown(peer)),
            false => After::default(),
        }
    }

    /// Notifies the quorum that a connection to `peer` is established.
    pub fn link_up(&mut self, now: Now, log: &mut impl MetadataLog, peer: BrokerId) -> After<T, V> {
        self.reset.remove(&peer);
        self.step(now, log, Input::LinkUp(peer))
    }

    /// Installs a downloaded snapshot that the host has loaded. `loaded` contains its metadata image and voter
    /// set, or is `None` if the snapshot is damaged.
    pub fn installed(
        &mut self,
        now: Now,
        log: &mut impl MetadataLog,
        id: SnapshotId,
        loaded: Option<(MetadataImage, Option<VoterSet>)>,
    ) -> After<T, V> {
        let Some((image, voters)) = loaded else { return self.step(now, log, Input::SnapshotRejected(id)) };
        self.loaded = Some((id, image));
        let after = self.step(now, log, Input::SnapshotInstalled { id, voters });
        self.loaded = None;
        after
    }

    /// Whether the metadata image is ahead of the newest snapshot, and the quorum's high watermark covers the
    /// image. Directly after startup, the recovered image can be ahead of the high watermark.
    pub fn has_news(&self) -> bool {
        let newest = self.quorum.snapshot().unwrap_or(self.quorum.log_start());
        let offset = self.controller.image().offset();
        offset > newest.end && offset <= self.quorum.high_watermark()
    }

    /// Returns the contents of a new snapshot. Call it only if [`QuorumCell::can_take_snapshot`] is true, and
    /// send [`Input::SnapshotTaken`] once the snapshot is written.
    pub fn taking(&self) -> Taking {
        let image = self.controller.image().clone();
        let end = image.offset();
        let id = SnapshotId { end, epoch: self.quorum.epoch_before(end) };
        Taking { id, image, voters: self.quorum.voters_at(end).clone() }
    }

    fn carry_out<L: MetadataLog>(&mut self, now: Now, log: &mut L) -> After<T, V> {
        let mut after = After::default();
        if self.is_leading() && !self.was_leading {
            after.note(self.catch_up(log, log.end()));
        }
        let mut effects: Vec<Effect> = self.outbox.drain().collect();
        for effect in effects.drain(..) {
            self.carry_out_one(now, log, effect, &mut after);
        }
        if self.was_leading && !self.is_leading() {
            self.controller.abandon();
            after.ready.extend(self.waiting.drain(..).map(|(_, then)| (then, Err(NotController))));
        }
        self.was_leading = self.is_leading();
        let is_active = self.quorum.is_active();
        after.is_elected = is_active && !self.was_active;
        self.was_active = is_active;
        #[cfg(any(debug_assertions, sim))]
        self.quorum.assert_invariants();
        after
    }

    fn carry_out_one<L: MetadataLog>(
        &mut self,
        now: Now,
        log: &mut L,
        effect: Effect,
        after: &mut After<T, V>,
    ) {
        match effect {
            Effect::Send { to, message } => after.messages.push((to, message, Vec::new())),
            Effect::SendRecords { to, reply, from, until } => match log.read(from, until) {
                Ok(batches) => {
                    let payload = batches.into_iter().map(|batch| batch.bytes).collect();
                    after.messages.push((to, Message::FetchReply(reply), payload));
                }
                Err(error) => after.halt = Some(error.to_string()),
            },
            Effect::SendChunk { to, mut chunk } => {
                let piece = log.read_piece(chunk.id, chunk.position);
                let (size, payload) = piece.map_or((None, Vec::new()), |(size, b)| (Some(size), vec![b]));
                chunk.size = size;
                after.messages.push((to, Message::SnapshotChunk(chunk), payload));
            }
            Effect::Append(_)
            | Effect::Truncate { .. }
            | Effect::Reset(_)
            | Effect::AdvanceLogStart(_)
            | Effect::WriteSnapshot { .. }
            | Effect::InstallSnapshot(_) => {
                self.queued.push_back(effect);
                self.store_queued(now, log, after);
            }
            Effect::Flush => after.wants_flush = true,
            Effect::StoreVote(vote) => after.vote = Some(vote),
            Effect::Committed { through } => self.commit(log, through, after),
            Effect::VoterChange { token, result } => {
                after.voter_answers.extend(self.changes.remove(&token).map(|then| (then, result)));
            }
            Effect::Log(event) => after.events.push(event),
            Effect::Halt(why) => after.halt = Some(why.to_owned()),
        }
    }

    /// Executes queued storage effects in the order emitted, until the queue is empty or the log is waiting for
    /// the disk.
    fn store_queued<L: MetadataLog>(&mut self, now: Now, log: &mut L, after: &mut After<T, V>) {
        while !log.is_busy()
            && let Some(effect) = self.queued.pop_front()
        {
            let stored = self.store(now, log, effect, after);
            after.note(stored);
        }
    }

    fn store<L: MetadataLog>(
        &mut self,
        now: Now,
        log: &mut L,
        effect: Effect,
        after: &mut After<T, V>,
    ) -> Result<(), L::Error> {
        match effect {
            Effect::Append(batch) => {
                if self.is_leading() && batch.header.attributes.is_control() {
                    // The quorum's control records occupy offsets between the controller's records.
                    self.controller.passed(records_in(&batch));
                }
                log.append(now, &batch)?;
            }
            Effect::Truncate { to } => log.truncate(now, to)?,
            Effect::Reset(id) => {
                log.begin_at(now, id)?;
                let (loaded, image) =
                    self.loaded.take().expect("a snapshot is loaded before the log is reset to it");
                assert_eq!(loaded, id, "the machine installs the loaded snapshot");
                after.committed.push(self.controller.restore(image));
                after.has_new_start = true;
            }
            Effect::AdvanceLogStart(id) => {
                log.advance_start(now, id)?;
                after.has_new_start = true;
            }
            Effect::WriteSnapshot { id, position, bytes } => log.write_piece(id, position, &bytes)?,
            Effect::InstallSnapshot(id) => after.install = Some(id),
            other => unreachable!("{other:?} is not a storage effect"),
        }
        Ok(())
    }

    /// Replays the log into the controller's latest state, up to offset `end`.
    fn catch_up<L: MetadataLog>(&mut self, log: &L, end: Offset) -> Result<(), L::Error> {
        while self.controller.latest().offset() < end {
            let batches = log.read(self.controller.latest().offset(), end)?;
            if batches.is_empty() {
                break;
            }
            for batch in &batches {
                if batch.header.attributes.is_control() {
                    self.controller.passed(records_in(batch));
                } else {
                    self.controller.appended(records_of(batch)?);
                }
            }
        }
        Ok(())
    }

    fn commit<L: MetadataLog>(&mut self, log: &L, through: Offset, after: &mut After<T, V>) {
        if let Err(error) = self.catch_up(log, through) {
            after.halt = Some(error.to_string());
            return;
        }
        after.through = Some(through);
        after.committed.extend(self.controller.committed(through));
        while self.waiting.front().is_some_and(|(end, _)| *end <= through) {
            after.ready.extend(self.waiting.pop_front().map(|(end, then)| (then, Ok(end))));
        }
    }
}

impl<T, V> After<T, V> {
    fn note(&mut self, result: Result<(), impl fmt::Display>) {
        if let Err(error) = result {
            self.halt = Some(error.to_string());
        }
    }
}

fn records_in(batch: &LogBatch) -> i64 {
    i64::from(batch.header.last_offset_delta) + 1
}

/// Decodes the controller's records from a batch of the metadata log.
///
/// # Errors
/// Fails if the batch or one of its records cannot be decoded.
pub fn records_of(batch: &LogBatch) -> Result<Vec<Record>, Unreadable> {
    let mut records = Vec::new();
    for record in batch::records(&batch.bytes).map_err(Unreadable::Batch)? {
        let record = record.map_err(Unreadable::Batch)?;
        let value = record.value.unwrap_or_default();
        records.push(Record::decode(&value).map_err(|error| Unreadable::Record(record.offset, error))?);
    }
    Ok(records)
}
