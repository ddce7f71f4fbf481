//! The quorum's cell: the machine of the metadata log, the controller that plans on that log, and those who wait for a
//! commit.
//!
//! ```text
//!  plan ──▶ Controller ──▶ Quorum ──▶ MetadataLog, peers ──▶ Committed ──▶ Controller ──▶ After: image, answers
//! ```
//!
//! Every node has one. On the leader it plans; on the others it follows, and what is committed reaches them in the same
//! way. The host is the node or the direct driver of the simulator, as with a partition's [`Cell`](super::Cell).
//!
//! What always holds:
//!
//! - Storage effects are carried out in the order emitted. Behind an append whose outcome the disk owes they wait.
//! - A leader plans on all that its log holds, committed or not.
//! - An answer leaves once its records, and all that they were planned on, are committed (CQ-11), or once this node has
//!   ceased to lead: then nobody knows what becomes of them.
//! - What is committed and cannot be read ends the node: a standby that went on without it would lead with incomplete
//!   state one day (CQ-08).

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

/// The token of a change of voters that the cell has begun itself. Those of operators follow it.
const NOBODY_WAITS: Token = Token(0);

/// This node is not the active controller, or ceased to be before what was planned was committed. Whether it will be
/// is not known then: who retries must be able to find it done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node is not the active controller")]
pub struct NotController;

/// Something in the metadata log that cannot be understood.
#[derive(Debug)]
pub enum Unreadable {
    /// A batch does not read.
    Batch(BatchError),
    /// The record at this offset does not decode.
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

/// The metadata log and its snapshots, as the cell uses them. An error ends the node: nothing else says what it holds.
pub trait MetadataLog {
    /// Why it fails.
    type Error: fmt::Display + From<Unreadable>;

    /// Whether the disk owes the outcome of an append.
    fn is_busy(&self) -> bool;

    /// The end of all that was appended.
    fn end(&self) -> Offset;

    /// Appends a batch.
    fn append(&mut self, now: Now, batch: &LogBatch) -> Result<(), Self::Error>;

    /// Cuts everything from a batch boundary on.
    fn truncate(&mut self, now: Now, to: Offset) -> Result<(), Self::Error>;

    /// Empties the log, which begins at a snapshot now.
    fn begin_at(&mut self, now: Now, snapshot: SnapshotId) -> Result<(), Self::Error>;

    /// Drops what a snapshot holds.
    fn advance_start(&mut self, now: Now, snapshot: SnapshotId) -> Result<(), Self::Error>;

    /// Writes a piece of a snapshot that is being fetched; at 0 it begins anew.
    fn write_piece(&mut self, id: SnapshotId, position: u64, bytes: &Bytes) -> Result<(), Self::Error>;

    /// Reads a piece of a snapshot, and the size of the whole; nothing if there is no such snapshot any more.
    fn read_piece(&self, id: SnapshotId, position: u64) -> Option<(u64, Bytes)>;

    /// Reads whole batches that begin before `until`, the first one however large it is.
    fn read(&self, from: Offset, until: Offset) -> Result<Vec<LogBatch>, Self::Error>;
}

/// The results of one step. The host delivers them without any lock.
#[derive(Debug)]
pub struct After<T, V> {
    /// Messages to peers, each with its payload.
    pub messages: Vec<(BrokerId, Message, Vec<Bytes>)>,
    /// What was committed, to be carried out in this order.
    pub committed: Vec<Committed>,
    /// How far the log is committed, if that is news.
    pub through: Option<Offset>,
    /// Answers to plans, to be given once `committed` is carried out; with the offset that they rest on.
    pub ready: Vec<(T, Result<Offset, NotController>)>,
    /// Answers that need not wait for that.
    pub answered: Vec<(T, Result<Offset, NotController>)>,
    /// Answers to changes of voters.
    pub voter_answers: Vec<(V, Result<(), VoterChangeError>)>,
    /// What an operator should read.
    pub events: Vec<Event>,
    /// This node has just become the active controller.
    pub is_elected: bool,
    /// The log is to be flushed; [`Input::Flushed`] tells how far.
    pub wants_flush: bool,
    /// To be stored; [`Input::VoteStored`] tells when.
    pub vote: Option<VoteRecord>,
    /// A snapshot was fetched, and is to be loaded; [`QuorumCell::installed`] tells what it holds.
    pub install: Option<SnapshotId>,
    /// Files of the log's beginning can go.
    pub has_new_start: bool,
    /// The node is to end, and why.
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

/// A snapshot to write.
#[derive(Debug)]
pub struct Taking {
    /// Its name.
    pub id: SnapshotId,
    /// The metadata at its end.
    pub image: Arc<MetadataImage>,
    /// The voters at its end.
    pub voters: VoterSet,
}

/// Quorum and controller of one node. `T` is who waits for a plan, `V` who waits for a change of voters.
#[derive(Debug)]
pub struct QuorumCell<T, V> {
    quorum: Quorum,
    controller: Controller,
    outbox: Outbox<Effect>,
    /// Storage effects behind an append whose outcome the disk still owes.
    queued: VecDeque<Effect>,
    /// Each with the log end that must be committed first.
    waiting: VecDeque<(Offset, T)>,
    changes: SortedMap<Token, V>,
    token_last: Token,
    /// A snapshot that was fetched and waits for the machine to take it.
    loaded: Option<(SnapshotId, MetadataImage)>,
    /// Peers whose connection was reset, and that did not answer since.
    reset: SortedSet<BrokerId>,
    was_leading: bool,
    was_active: bool,
}

impl<T, V> QuorumCell<T, V> {
    /// The cell of a node that has just begun. `image` is the metadata where its log begins.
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

    /// Takes what is known to be committed from the log.
    ///
    /// # Errors
    /// The log fails.
    pub fn recover<L: MetadataLog>(&mut self, log: &L, committed: Offset) -> Result<(), L::Error> {
        self.catch_up(log, committed)?;
        self.controller.committed(committed);
        Ok(())
    }

    /// The quorum's machine.
    pub const fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// The metadata, committed and planned.
    pub const fn controller(&self) -> &Controller {
        &self.controller
    }

    /// Whether this node leads the quorum.
    pub const fn is_leading(&self) -> bool {
        matches!(self.quorum.role(), Role::Leader(_))
    }

    /// How many wait for a commit.
    pub fn waiting(&self) -> usize {
        self.waiting.len() + self.changes.len()
    }

    /// Hands an input to the machine and carries out what follows.
    pub fn step(&mut self, now: Now, log: &mut impl MetadataLog, input: Input) -> After<T, V> {
        if let Input::Received { from, message: Message::Fetch(_), .. } = &input {
            self.return_vote(now, *from);
        }
        self.quorum.handle(now, input, &mut self.outbox);
        self.carry_out(now, log)
    }

    /// Takes the next step by which a node with a new disk gets its vote back. The quorum refuses a change of voters while
    /// another is under way, and the next fetch tries again.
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

    /// A deadline of the machine has passed.
    pub fn due(&mut self, now: Now, log: &mut impl MetadataLog) -> After<T, V> {
        self.quorum.handle_timeout(now, &mut self.outbox);
        self.carry_out(now, log)
    }

    /// Appends what was planned, if this node still is the active controller; `then` is told what becomes of it.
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
        // An answer without records of its own rests on those before it: on some that are not committed, perhaps.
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

    /// Appends what was planned; the log end behind it.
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

    /// Remembers who waits for a change of voters.
    pub fn wait_for_voters(&mut self, then: V) -> Token {
        self.token_last.0 += 1;
        self.changes.insert(self.token_last, then);
        self.token_last
    }

    /// The connection to a peer was reset.
    pub fn link_reset(&mut self, peer: BrokerId) {
        self.reset.insert(peer);
    }

    /// A peer's machine refuses connections: its process is dead, if there was one before.
    pub fn link_refused(&mut self, now: Now, log: &mut impl MetadataLog, peer: BrokerId) -> After<T, V> {
        match self.reset.remove(&peer) {
            true => self.step(now, log, Input::LinkDown(peer)),
            false => After::default(),
        }
    }

    /// A connection to a peer stands.
    pub fn link_up(&mut self, now: Now, log: &mut impl MetadataLog, peer: BrokerId) -> After<T, V> {
        self.reset.remove(&peer);
        self.step(now, log, Input::LinkUp(peer))
    }

    /// A snapshot that was fetched is loaded, with the voters that it holds; `None` if it is damaged.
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

    /// Whether something is committed that the newest snapshot does not hold, and the quorum knows that it is: a node
    /// that has just started remembers more than it has heard.
    pub fn has_news(&self) -> bool {
        let newest = self.quorum.snapshot().unwrap_or(self.quorum.log_start());
        let offset = self.controller.image().offset();
        offset > newest.end && offset <= self.quorum.high_watermark()
    }

    /// The snapshot that can be taken now, given that there is news; [`Input::SnapshotTaken`] tells when it is there.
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

    /// Carries out storage effects in the order emitted, up to one that the disk has not finished.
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
                    // The quorum's own records take offsets between those of the controller.
                    self.controller.passed(records_in(&batch));
                }
                log.append(now, &batch)?;
            }
            Effect::Truncate { to } => log.truncate(now, to)?,
            Effect::Reset(id) => {
                log.begin_at(now, id)?;
                let (loaded, image) =
                    self.loaded.take().expect("a snapshot is loaded before the log begins at it");
                assert_eq!(loaded, id, "the snapshot that was loaded is the one the machine takes");
                after.committed.push(self.controller.restore(image));
                after.has_new_start = true;
            }
            Effect::AdvanceLogStart(id) => {
                log.advance_start(now, id)?;
                after.has_new_start = true;
            }
            Effect::WriteSnapshot { id, position, bytes } => log.write_piece(id, position, &bytes)?,
            Effect::InstallSnapshot(id) => after.install = Some(id),
            other => unreachable!("{other:?} is no storage effect"),
        }
        Ok(())
    }

    /// Lets the controller's state see the log up to `end`.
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

/// The controller's records in a batch of the metadata log.
///
/// # Errors
/// The batch or one of its records cannot be read.
pub fn records_of(batch: &LogBatch) -> Result<Vec<Record>, Unreadable> {
    let mut records = Vec::new();
    for record in batch::records(&batch.bytes).map_err(Unreadable::Batch)? {
        let record = record.map_err(Unreadable::Batch)?;
        let value = record.value.unwrap_or_default();
        records.push(Record::decode(&value).map_err(|error| Unreadable::Record(record.offset, error))?);
    }
    Ok(records)
}
