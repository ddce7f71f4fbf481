//! The controller quorum, which decides which controller is active and which metadata records are committed.
//!
//! Every controller has a replica of the metadata log, and [`Quorum`] is the state machine of one replica. The
//! replicas elect a leader, which is the active controller. The leader appends records, the other replicas
//! fetch them, and a record is committed once a majority of the voters has flushed it. This is Raft in the form
//! of Kafka's KRaft (KIP-595, KIP-630, KIP-853, KIP-996). [`QuorumRole`] lists the states and all transitions.
//! The main ones are:
//!
//! ```text
//!  Unattached --timeout--> Prospective --majority would--> Candidate --majority did--> Leader
//!      ^  '--- finds leader ---> Follower --leader silent--> Prospective                  |
//!      '------------------------- Resigned <--- a majority is silent, or the node stops --'
//!  Observer: not among the voters; follows like a follower and never campaigns.
//! ```
//!
//! Safety rests on three rules:
//!
//! - Only flushed records count. A follower's [`message::FetchRequest`] carries the offset up to which the
//!   follower has flushed its log, and the leader counts its own log in the same way.
//! - A leader commits nothing until a majority has the first record of the leader's own epoch.
//! - A replica persists its epoch and vote before it sends any message. While a [`QuorumEffect::StoreVote`] is
//!   in flight, all messages are deferred.
//!
//! A sole voter needs no election and does not persist votes, because its log proves its epoch. In return, it
//! serves only flushed records to other nodes.
//!
//! This module does not interpret metadata records (see [`crate::metadata`]). It does no file I/O and holds no
//! records: the shell reads the log to serve a fetch.

mod control;
mod describe;
mod election;
mod exchange;
mod follower;
mod leader;
mod log;
mod message;
mod random;
mod reconfiguration;
mod scan;
mod superseding;
mod voters;

pub use control::{
    BadBatch, BadControlBatch, ControlRecord, LeaderChange, LogBatch, SnapshotHeader, control_batch,
    control_records,
};
pub use describe::{QuorumStatus, ReplicaStatus};
pub use election::{Poll, Unattached};
pub use exchange::{Effect, Event, Input, QuorumConfig, Recovered, VoteRecord, VoterChangeError};
pub use follower::{Fetcher, Follower, Observer};
pub use leader::Leader;
pub use message::{
    BeginEpoch, EndEpoch, FetchOutcome, FetchReply, FetchRequest, MESSAGE_VERSION, Message, SnapshotChunk,
    SnapshotFetch, SnapshotId, VoteReply, VoteRequest,
};
pub use scan::{Scan, ScanError};
pub use superseding::{recovery_epoch, recovery_slot};
pub use voters::{ReplicaKey, Voter, VoterHistory, VoterSet};

use crate::ids::{BrokerId, LeaderEpoch, Offset, Token};
use crate::machine::{Machine, Outbox};
use crate::random::first_number;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::{Instant, Now};
use crate::{guard, planted};
use log::LogState;
use random::Random;
use reconfiguration::Joining;
use std::time::Duration;

/// The maximum number of outgoing messages that are deferred while a vote is being persisted. Further messages
/// are dropped, and the protocol's retries recover from the loss.
const HELD_MAX: usize = 256;

/// A placeholder for `voted_for` when the log contains a newer epoch than the vote file. That epoch already had
/// a leader, so this replica must not vote in it.
const SOMEBODY: ReplicaKey = ReplicaKey { id: BrokerId(-1), directory_id: crate::ids::DirectoryId::UNKNOWN };

/// The Raft role of a metadata log replica, together with the state that only this role needs.
///
/// Transitions:
///
/// - Any role becomes `Unattached`, `Follower` or `Observer` when the replica learns of a higher epoch.
/// - `Unattached` and `Follower` become `Prospective` after a timeout. A sole voter skips that role.
/// - `Prospective` becomes `Candidate`, in the next epoch, when it wins the pre-vote.
/// - `Candidate` becomes `Leader` when it wins the election.
/// - `Prospective`, `Candidate` and `Resigned` become `Unattached` after a timeout.
/// - A voter without a leader becomes `Follower` when it discovers the leader of its epoch. A `Follower`
///   becomes `Unattached` when its leader replies `NotLeader`.
/// - Within its epoch, `Leader` can only become `Resigned`.
/// - `Observer` becomes a voter's role, and the reverse, when the voter set changes.
#[derive(Debug)]
pub enum Role {
    /// A voter that knows of no leader in its epoch.
    Unattached(Unattached),
    /// A voter that is collecting pre-votes to find out whether it could win an election (KIP-996).
    Prospective(Poll),
    /// A voter that has started an election in a new epoch and is collecting votes.
    Candidate(Poll),
    /// The elected leader, which is the only replica that appends new records to the metadata log.
    Leader(Box<Leader>),
    /// A voter that replicates the leader's log.
    Follower(Follower),
    /// A replica that replicates the leader's log but does not vote.
    Observer(Observer),
    /// A former leader of the current epoch, which waits so that other voters can campaign first.
    Resigned {
        /// The time at which the resigned leader stops waiting and may campaign again.
        until: Instant,
    },
}

/// The Raft state machine of one replica of the metadata log.
#[derive(Debug)]
pub struct Quorum {
    me: ReplicaKey,
    config: QuorumConfig,
    random: Random,
    log: LogState,
    /// The current epoch and vote, which may not be persisted yet.
    vote: VoteRecord,
    /// The epoch and vote that were last persisted in the vote file.
    stored: VoteRecord,
    /// Whether `vote` was derived from the log at startup and still needs a `StoreVote` effect, which the first
    /// timeout emits.
    is_vote_from_log: bool,
    role: Role,
    /// The exclusive end of the records that this replica knows to be committed.
    high_watermark: Offset,
    /// The correlation id of the latest fetch request. The ids start at a random number, so that replies to an
    /// earlier incarnation of the node do not match.
    correlation: u64,
    /// The outgoing messages that wait until the current vote is persisted.
    held: Vec<Effect>,
    /// The most recent leader whose process appears dead, because its link went down or it sent `EndEpoch`. A
    /// message from that peer or a new link to it clears the field.
    dead: Option<BrokerId>,
    /// The previous leader, if this replica abandoned it after a fetch timeout without any sign that its
    /// process died. Cleared when this replica follows a leader again.
    lost: Option<BrokerId>,
    /// The last time at which this replica was known to have all committed records.
    current_at: Instant,
    /// Whether this replica was the sole voter at startup, according to a voter set that is already on disk.
    /// Its log then proves its leadership, so it need not write the vote file.
    skips_vote_file: bool,
    /// The uncommitted voter change that operators are waiting for: the tokens of their requests, and the
    /// offset of the voters record.
    change: Option<(Vec<Token>, Offset)>,
    /// The replica that the leader will add to the voters once it has caught up.
    joining: Option<Joining>,
    /// The voters whose endpoints have changed. The leader appends a voters record for each as soon as no other
    /// change is in progress.
    moved: SortedMap<BrokerId, Voter>,
    /// The peers that connected while this replica knew no voters. The replica probes these peers to find the
    /// leader.
    met: SortedSet<BrokerId>,
    /// Whether this replica replaces a damaged copy of the metadata log on the same node.
    is_replacement: bool,
}

impl Quorum {
    /// Creates a replica from the state that was recovered from disk. The replica does nothing before its first
    /// [`Machine::handle_timeout`] call. For a sole voter that call is due immediately, and makes it the
    /// leader.
    pub fn new(me: ReplicaKey, config: QuorumConfig, seed: u64, recovered: Recovered, now: Now) -> Self {
        let found = recovered.vote.unwrap_or_default();
        let log = LogState::new(recovered);
        // An epoch that wrote to the log already had a leader, so this replica must not vote in it.
        let vote = match log.last_epoch() > found.epoch {
            true => VoteRecord { epoch: log.last_epoch(), voted_for: Some(SOMEBODY) },
            false => found,
        };
        let start = log.start.end;
        let mut quorum = Self {
            me,
            config,
            random: Random::new(seed),
            log,
            vote,
            stored: found,
            is_vote_from_log: vote != found,
            role: Role::Resigned { until: now.mono },
            high_watermark: start,
            correlation: planted!(QuorumFetchReplyOfThisLife, 0, first_number(seed)),
            held: Vec::new(),
            dead: None,
            lost: None,
            current_at: now.mono,
            skips_vote_file: false,
            change: None,
            joining: None,
            moved: SortedMap::new(),
            met: SortedSet::new(),
            is_replacement: false,
        };
        let is_told = quorum.log.voters.changed_at().is_none_or(|at| at < quorum.log.flushed);
        quorum.skips_vote_file = quorum.is_sole_voter() && is_told;
        let delay = if quorum.is_sole_voter() { Duration::ZERO } else { quorum.startup_delay() };
        let has_led = vote.voted_for == Some(me) && !quorum.skips_vote_file;
        quorum.role = match has_led {
            // A restarted replica never resumes its leadership (CQ-02). It lets other voters campaign first.
            true => planted!(
                QuorumNoResume,
                Role::Leader(Box::new(Leader::new(quorum.log.end, Vec::new(), now.mono))),
                Role::Resigned { until: now.mono + delay }
            ),
            false => quorum.detached(now.mono, delay),
        };
        quorum
    }

    /// Marks this replica as the replacement of a damaged one, which means that its cluster already exists. The
    /// replica then does not vote to bootstrap a new cluster, because empty metadata would make its broker
    /// delete all logs.
    #[must_use]
    pub const fn replacing_damaged(mut self) -> Self {
        self.is_replacement = true;
        self
    }

    /// Returns the node id and directory id of this replica.
    pub const fn me(&self) -> ReplicaKey {
        self.me
    }

    /// Returns the current leader epoch of this replica.
    pub const fn epoch(&self) -> LeaderEpoch {
        self.vote.epoch
    }

    /// Returns the current epoch and vote, which may not be persisted yet.
    pub const fn vote(&self) -> VoteRecord {
        self.vote
    }

    /// Returns the epoch and vote that were last persisted.
    pub const fn stored_vote(&self) -> VoteRecord {
        self.stored
    }

    pub const fn role(&self) -> &Role {
        &self.role
    }

    /// Returns the leader of the current epoch, if this replica knows it.
    pub fn leader(&self) -> Option<ReplicaKey> {
        match &self.role {
            Role::Leader(_) => Some(self.me),
            Role::Follower(state) => Some(state.leader),
            Role::Observer(state) => state.leader,
            Role::Unattached(_) | Role::Prospective(_) | Role::Candidate(_) | Role::Resigned { .. } => None,
        }
    }

    /// Returns the previous leader whose fetch timeout led to this replica's election. Returns `None` if this
    /// replica is not the leader, if the previous leader handed over, or if its process appeared dead.
    pub fn silent_predecessor(&self) -> Option<BrokerId> {
        self.lost.filter(|_| matches!(self.role, Role::Leader(_)))
    }

    /// Returns how long this replica may have been missing new metadata. On a leader, this is the time since a
    /// majority last fetched. On other replicas, it is the time since the replica was last known to be caught
    /// up, or since the process started. Up to a second is normal.
    pub fn silence(&self, now: Instant) -> Duration {
        let current_at = match &self.role {
            Role::Leader(_) => self.quorum_heard_at().unwrap_or(now),
            _ => self.current_at,
        };
        now.since(current_at.min(now))
    }

    /// Returns whether this replica is the leader and has committed the first record of its epoch, and thus all
    /// earlier records. The controller plans only while this holds (CQ-11).
    pub fn is_active(&self) -> bool {
        matches!(&self.role, Role::Leader(state) if self.high_watermark > state.epoch_start)
    }

    /// Returns the exclusive end of the committed records.
    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the log end offset as it will be after the shell has carried out all effects emitted so far.
    pub const fn log_end(&self) -> Offset {
        self.log.end
    }

    /// Returns the log start offset, together with the epoch of the preceding record.
    pub const fn log_start(&self) -> SnapshotId {
        self.log.start
    }

    /// Returns the id of the newest complete snapshot, if any.
    pub const fn snapshot(&self) -> Option<SnapshotId> {
        self.log.snapshot
    }

    /// Returns the latest voter set, whether or not it is committed.
    pub fn voters(&self) -> &VoterSet {
        self.log.latest_voters()
    }

    /// Returns the voter set in effect just before offset `end`, for a snapshot that ends there.
    pub fn voters_at(&self, end: Offset) -> &VoterSet {
        self.log.voters.at(end)
    }

    /// Returns the epoch of the record just before offset `end`, for a snapshot that ends there.
    pub fn epoch_before(&self, end: Offset) -> LeaderEpoch {
        self.log.epoch_before(end)
    }

    /// Returns whether this replica is in the latest voter set and has not been superseded by a quorum
    /// recovery.
    pub fn is_voter(&self) -> bool {
        self.voters().contains(self.me) && !self.is_superseded()
    }

    /// Returns whether this replica may stand for election. A removed voter still may, without counting its own
    /// vote, until it knows that the removal is committed: it may be the only replica with the log that the
    /// others need (Raft dissertation, section 4.2.2).
    fn may_lead(&self) -> bool {
        let is_leaving = |at: Offset| at >= self.high_watermark && self.log.voters.at(at).contains(self.me);
        let is_listed =
            self.voters().contains(self.me) || self.log.voters.changed_at().is_some_and(is_leaving);
        is_listed && !self.is_superseded()
    }

    /// Returns whether this replica is the only voter and has not been superseded by a quorum recovery.
    pub fn is_sole_voter(&self) -> bool {
        self.voters().is_sole(self.me) && !self.is_superseded()
    }

    /// Returns a random delay before the first campaign after startup. The delay can be short, because the
    /// pre-vote protects an existing leader from disruption.
    fn startup_delay(&mut self) -> Duration {
        self.random.up_to(self.config.election_timeout / 4)
    }

    fn correlation(&mut self) -> u64 {
        self.correlation += 1;
        self.correlation
    }

    /// Emits a send effect if the current vote is persisted. Otherwise defers the effect until it is, or drops
    /// it if too many are deferred.
    fn say(&mut self, effect: Effect, out: &mut Outbox<Effect>) {
        let is_stored = self.is_vote_stored();
        if guard!(QuorumVoteStored, is_stored) {
            out.push(effect);
        } else if self.held.len() < HELD_MAX {
            self.held.push(effect);
        }
    }

    fn send(&mut self, to: BrokerId, message: Message, out: &mut Outbox<Effect>) {
        self.say(Effect::Send { to, message }, out);
    }

    fn is_vote_stored(&self) -> bool {
        self.stored == self.vote || (self.skips_vote_file && self.is_sole_voter())
    }

    /// Makes `vote` the current epoch and vote, and requests that the shell persist it.
    fn promise(&mut self, vote: VoteRecord, out: &mut Outbox<Effect>) {
        assert!(vote.epoch >= self.vote.epoch, "the epoch never decreases");
        if vote != self.vote {
            self.vote = vote;
            // The deferred messages belong to the previous epoch or vote.
            self.held.clear();
            self.store_vote(out);
        }
    }

    fn store_vote(&self, out: &mut Outbox<Effect>) {
        if !self.is_vote_stored() {
            out.push(Effect::StoreVote(self.vote));
        }
    }

    fn vote_stored(&mut self, now: Now, vote: VoteRecord, out: &mut Outbox<Effect>) {
        self.stored = vote;
        if self.stored == self.vote {
            for effect in self.held.drain(..) {
                out.push(effect);
            }
            if self.is_sole_voter() {
                self.count_votes(now, out);
            }
        }
    }

    fn flushed_through(&mut self, now: Now, through: Offset, out: &mut Outbox<Effect>) {
        self.log.flushed = self.log.flushed.max(through.min(self.log.end));
        match &self.role {
            Role::Leader(_) => {
                self.advance_high_watermark(now, out);
                self.serve_parked(now, out);
            }
            Role::Follower(_) | Role::Observer(_) => self.follow_high_watermark(now, out),
            _ => {}
        }
    }

    fn commit(&mut self, through: Offset, out: &mut Outbox<Effect>) {
        assert!(through <= self.log.end, "committed records are in the log");
        if through > self.high_watermark {
            self.high_watermark = through;
            out.push(Effect::Committed { through });
        }
    }

    fn received(
        &mut self,
        now: Now,
        from: ReplicaKey,
        message: Message,
        payload: bytes::Bytes,
        out: &mut Outbox<Effect>,
    ) {
        if from.id == self.me.id || self.refuses_rival(now, from.id, &message, out) {
            return;
        }
        if self.dead == Some(from.id) {
            self.dead = None;
        }
        match message {
            Message::Vote(request) => self.handle_vote(now, from, &request, out),
            Message::VoteReply(reply) => self.handle_vote_reply(now, from, &reply, out),
            Message::BeginEpoch(begin) => self.handle_begin_epoch(now, from, &begin, out),
            Message::EndEpoch(end) => self.handle_end_epoch(now, from, &end),
            Message::Fetch(request) => self.handle_fetch(now, from, &request, out),
            Message::FetchReply(reply) => self.handle_fetch_reply(now, from, reply, payload, out),
            Message::SnapshotFetch(request) => self.handle_snapshot_fetch(from, &request, out),
            Message::SnapshotChunk(chunk) => self.handle_chunk(now, from, &chunk, payload, out),
        }
    }

    fn link_up(&mut self, now: Now, peer: BrokerId, out: &mut Outbox<Effect>) {
        if self.dead == Some(peer) {
            self.dead = None;
        }
        if let Role::Leader(state) = &mut self.role {
            state.announce_at = now.mono;
        }
        if self.voters().is_empty() {
            self.met.insert(peer);
        }
        self.tell_of_recovery(peer, LeaderEpoch::NONE, out);
        if self.leader().is_some_and(|leader| leader.id == peer) {
            self.fetch_again(now, out);
        }
    }

    fn snapshot_taken(&mut self, id: SnapshotId, out: &mut Outbox<Effect>) {
        let is_newer = self.log.snapshot.is_none_or(|newest| id > newest) && id > self.log.start;
        if !is_newer || !guard!(QuorumSnapshotCommitted, id.end <= self.high_watermark) {
            return;
        }
        self.log.snapshot = Some(id);
        self.log.advance_start(id);
        out.push(Effect::AdvanceLogStart(id));
    }
}

impl Machine for Quorum {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Now, input: Input, out: &mut Outbox<Effect>) {
        match input {
            Input::Received { from, message, payload } => self.received(now, from, message, payload, out),
            Input::LinkUp(peer) => self.link_up(now, peer, out),
            Input::LinkDown(peer) => self.link_down(now, peer),
            Input::Propose(batch) => self.propose(now, &batch, out),
            Input::Flushed { through } => self.flushed_through(now, through, out),
            Input::VoteStored(vote) => self.vote_stored(now, vote, out),
            Input::SnapshotTaken(id) => self.snapshot_taken(id, out),
            Input::SnapshotInstalled { id, voters } => self.snapshot_installed(now, id, voters, out),
            Input::SnapshotRejected(id) => self.snapshot_rejected(now, id, out),
            Input::AddVoter { token, id, voter, wait } => {
                self.add_voter(now, token, id, voter, wait, out);
            }
            Input::RemoveVoter { token, voter } => self.remove_voter(now, token, voter, out),
            Input::UpdateVoter { id, voter } => self.update_voter(now, id, voter, out),
            Input::Resign => self.resign(now, leader::STOPPING, out),
        }
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<Effect>) {
        // Persist a vote derived from the log now. All messages wait for that, and finding the leader of the
        // same epoch would not trigger a write.
        if std::mem::take(&mut self.is_vote_from_log) {
            self.store_vote(out);
        }
        match &self.role {
            Role::Unattached(_) => self.unattached_timeout(now, out),
            Role::Prospective(poll) | Role::Candidate(poll) if poll.ends_at <= now.mono => {
                self.poll_timeout(now);
            }
            Role::Prospective(_) | Role::Candidate(_) => {}
            Role::Leader(_) => self.leader_timeout(now, out),
            Role::Follower(_) => self.follower_timeout(now, out),
            Role::Observer(_) => self.observer_timeout(now, out),
            Role::Resigned { until } if *until <= now.mono => {
                self.role = self.detached(now.mono, Duration::ZERO);
            }
            Role::Resigned { .. } => {}
        }
    }

    fn next_timeout(&self) -> Option<Instant> {
        match &self.role {
            Role::Unattached(state) => Some(state.election_at.min(state.probe_at)),
            Role::Prospective(poll) | Role::Candidate(poll) => Some(poll.ends_at),
            Role::Leader(_) => self.leader_deadline(),
            Role::Follower(state) => Some(state.lost_at.min(state.fetcher.due_at)),
            Role::Observer(state) => Some(state.fetcher.due_at),
            Role::Resigned { until } => Some(*until),
        }
    }

    fn assert_invariants(&self) {
        self.log.assert_invariants();
        assert!(self.high_watermark <= self.log.end, "committed records are in the log");
        assert!(self.log.start.end <= self.high_watermark, "the log start does not exceed the high watermark");
        assert!(self.log.last_epoch() <= self.vote.epoch, "no record has a future epoch");
        let is_leading = matches!(&self.role, Role::Leader(_));
        assert!(is_leading || self.joining.is_none(), "only a leader waits for a new voter");
        match &self.role {
            Role::Leader(state) => {
                assert!(state.epoch_start <= self.log.end, "the leader's epoch starts within the log");
                assert_eq!(self.log.last_epoch(), self.vote.epoch, "a leader's last record has the leader's epoch");
            }
            Role::Candidate(_) => {
                assert_eq!(self.vote.voted_for, Some(self.me), "a candidate votes for itself");
            }
            Role::Follower(_) => assert!(self.may_lead(), "a follower takes part in elections"),
            Role::Observer(_) => assert!(!self.is_voter(), "an observer does not vote"),
            Role::Unattached(_) | Role::Prospective(_) | Role::Resigned { .. } => {}
        }
        assert!(self.held.len() <= HELD_MAX, "the number of deferred messages is bounded");
    }
}
