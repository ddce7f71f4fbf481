//! The controller quorum, which decides which controller is active and which metadata records are committed.
//!
//! Every controller has a replica of the metadata log, and [`Quorum`] is the state machine of one replica. The
//! replicas elect a leader, which is the active controller. The leader appends records, the other replicas
//! fetch them, and a record is committed once a majority of the voters has flushed it. This is Raft in the form
//! of Kafka's KRaft (KIP-595, KIP-630, KIP-853, KIP-996). [`QuorumRole`] lists the states and their
//! transitions. The main ones are:
//!
//! | from | event | to |
//! | --- | --- | --- |
//! | `Unattached` | the voter finds the leader | `Follower` |
//! | `Unattached` | the election timeout expires | `Prospective` |
//! | `Follower` | the leader stops replying | `Prospective` |
//! | `Prospective` | a majority grants pre-votes | `Candidate` |
//! | `Candidate` | a majority grants votes | `Leader` |
//! | `Leader` | no majority fetches, or the node shuts down | `Resigned` |
//! | `Resigned` | a timeout expires | `Unattached` |
//!
//! An `Observer` is not a voter. It fetches like a follower, and never campaigns.
//!
//! Safety rests on three rules:
//!
//! - Only flushed records count. A follower's [`message::FetchRequest`] carries the offset up to which the
//!   follower has flushed its log, and the leader counts its own log in the same way.
//! - A leader commits nothing until a majority has the first record of the leader's own epoch.
//! - A replica persists its epoch and vote before it sends any message. While a [`QuorumEffect::StoreVote`] is
//!   in flight, all messages are deferred.
//!
//! These rules assume that voters keep their disks. If they do not, [`rollback`] postpones the election where the
//! metadata show it, and [`continuity`] protects the other replicas.
//!
//! A sole voter needs no election and does not persist votes, because its log proves its epoch. For that reason
//! it serves only flushed records to other nodes.
//!
//! This module does not interpret metadata records (see [`crate::metadata`]). It does no file I/O and holds no
//! records. Its shell, the caller that owns the disk and the network, passes in each [`QuorumInput`] and
//! carries out each [`QuorumEffect`]. For example, the shell reads the log to serve a fetch.

mod contested;
mod continuity;
mod control;
mod describe;
mod election;
mod exchange;
mod follower;
mod leader;
mod lineage;
mod log;
mod lost_disks;
mod message;
mod moved_voters;
mod random;
mod reconfiguration;
pub mod recovery_source;
mod rollback;
mod scan;
mod superseding;
mod voters;

pub use contested::{OtherQuorum, OtherQuorumKind};
pub use continuity::{HistoryConflict, ObservedFork};
pub use control::{
    BadBatch, BadControlBatch, ControlRecord, LeaderChange, LogBatch, SnapshotHeader, control_batch,
    control_records,
};
pub use describe::{QuorumStatus, ReplicaStatus};
pub use election::{ElectionState, UnattachedState};
pub use exchange::{
    QuorumConfig, QuorumEffect, QuorumEvent, QuorumInput, RecoveredQuorumState, VoteRecord, VoterChangeError,
};
pub use follower::{QuorumFetcher, QuorumFollowerState, QuorumObserverState};
pub use leader::QuorumLeaderState;
pub use lineage::{Containment, HistoryPoint, Lineage};
pub use message::{
    BeginEpoch, EndEpoch, FetchOutcome, FetchReply, FetchRequest, MESSAGE_VERSION, QuorumMessage,
    SnapshotChunk, SnapshotFetch, SnapshotId, VoteReply, VoteRequest,
};
pub use moved_voters::AddressListing;
pub use rollback::PostponedElection;
pub use scan::{QuorumLogScan, QuorumLogScanError};
pub use superseding::{recovery_epoch, recovery_slot};
pub use voters::{ReplicaKey, Voter, VoterHistory, VoterSet};

use crate::ids::{BrokerId, LeaderEpoch, Offset, Token};
use crate::machine::{Machine, Outbox};
use crate::random::initial_request_id;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::{Instant, Now};
use crate::{guard, planted};
use contested::AnnouncedRecovery;
use continuity::EpochLeader;
use log::QuorumLogState;
use random::JitterSource;
use reconfiguration::JoiningVoter;
use std::time::Duration;

/// The maximum number of outgoing messages that are deferred while a vote is being persisted. Further messages
/// are dropped, and the protocol's retries recover from the loss.
const DEFERRED_SENDS_MAX: usize = 256;

/// A placeholder candidate that a replica records as its vote at startup if its log contains a newer epoch than
/// its vote file. That epoch already had a leader, so the replica must not vote in it.
const UNKNOWN_CANDIDATE: ReplicaKey =
    ReplicaKey { id: BrokerId(-1), directory_id: crate::ids::DirectoryId::UNKNOWN };

/// The Raft role of a metadata log replica, together with the state that only this role needs.
///
/// Transitions:
///
/// - Any role becomes `Unattached`, `Follower` or `Observer` when the replica learns of a higher epoch.
/// - `Unattached` and `Follower` become `Prospective` after a timeout. A sole voter skips that role.
/// - `Prospective` becomes `Candidate`, in the next epoch, when it wins the pre-vote.
/// - `Candidate` becomes `Leader` when it wins the election.
/// - `Prospective`, `Candidate` and `Resigned` become `Unattached` after a timeout. A voter also becomes
///   `Unattached` when it grants its vote to another replica.
/// - A voter without a leader becomes `Follower` when it discovers the leader of its epoch. A `Follower`
///   becomes `Unattached` when its leader replies `NotLeader`.
/// - Within its epoch, `Leader` can only become `Resigned`.
/// - `Observer` becomes `Follower` or `Unattached` when the replica is added to the voter set. A removed voter
///   becomes `Observer` once it knows that the removal is committed.
#[derive(Debug)]
pub enum QuorumRole {
    /// A voter that knows of no leader in its epoch.
    Unattached(UnattachedState),
    /// A voter that is collecting pre-votes to find out whether it could win an election (KIP-996).
    Prospective(ElectionState),
    /// A voter that has started an election in a new epoch and is collecting votes.
    Candidate(ElectionState),
    /// The elected leader, which is the only replica that appends new records to the metadata log.
    Leader(Box<QuorumLeaderState>),
    /// A voter that replicates the leader's log.
    Follower(QuorumFollowerState),
    /// A replica that replicates the leader's log, but is not a voter and never campaigns.
    Observer(QuorumObserverState),
    /// A former leader of the current epoch, which waits so that other voters can campaign first. A restarted
    /// replica also starts in this role if it voted for itself and so may have been the leader.
    Resigned {
        /// The time at which the resigned leader stops waiting and may campaign again.
        until: Instant,
    },
}

/// The Raft state machine of one replica of the metadata log.
#[derive(Debug)]
pub struct Quorum {
    local_key: ReplicaKey,
    config: QuorumConfig,
    random: JitterSource,
    log: QuorumLogState,
    /// The current epoch and vote, which may not be persisted yet.
    vote: VoteRecord,
    /// The epoch and vote that were last persisted in the vote file.
    stored_vote: VoteRecord,
    /// Whether the current vote was derived from the log's last epoch at startup and has yet to be written to
    /// the vote file. The first `handle_timeout` call requests that write.
    is_vote_from_log: bool,
    role: QuorumRole,
    /// The exclusive end of the records that this replica knows to be committed.
    high_watermark: Offset,
    /// The exclusive end of the records that an earlier process knew to be committed.
    previously_committed: Offset,
    /// The last leader that accepted this replica's history.
    verified: Option<EpochLeader>,
    history_conflict: Option<HistoryConflict>,
    /// The last replica whose history this replica lacked as the leader, and the time of that fetch.
    last_unserved_history: Option<(BrokerId, Instant)>,
    /// The committed point at which this replica last refused a leader, in this process or an earlier one.
    refused_point: Option<HistoryPoint>,
    /// The replicas for which this process has reported an [`ObservedFork`].
    forked_replicas: SortedSet<ReplicaKey>,
    /// A recovery that this replica joins unless its own quorum turns out to work.
    deferred_recovery: Option<AnnouncedRecovery>,
    /// An epoch of the recovered quorum that this replica has refused, in this process or an earlier one.
    refused_recovery: Option<LeaderEpoch>,
    other_quorum: Option<OtherQuorum>,
    /// Whether this replica's data directory has been removed.
    is_disk_lost: bool,
    /// The listing of each peer's address, as of the peer's last message.
    address_listings: SortedMap<BrokerId, AddressListing>,
    /// The last leader that this replica has voted for, or that a peer at an expected address has named.
    witnessed_leader: Option<moved_voters::LeaderClaim>,
    /// The random number that this process writes into the first batch of its terms.
    term_nonce: u64,
    /// The correlation id of the latest fetch request. The ids start at a random number, so that replies to an
    /// earlier incarnation of the node do not match.
    last_correlation: u64,
    /// The outgoing messages that wait until the current vote is persisted.
    deferred_sends: Vec<QuorumEffect>,
    /// The node id of the most recent quorum leader that is presumed to have stopped, because its link went
    /// down or it resigned with `EndEpoch`. A message from that node or a new link to it clears the field.
    dead_peer: Option<BrokerId>,
    /// The previous leader, if this replica abandoned it after a fetch timeout without any sign that its
    /// process died. Cleared when this replica follows a leader again.
    silent_leader: Option<BrokerId>,
    /// The number of pre-votes in which this process still yields to a voter that rejects it. Zero once it has known a
    /// leader. See [`Self::awaits_all_voters`].
    cautious_rounds_left: u8,
    /// Whether this process has followed a leader, or has been one.
    has_known_leader: bool,
    /// The voters that run on an older copy of their data directory. Empty once this process has known a leader.
    rolled_back_voters: SortedSet<BrokerId>,
    postponed_election: Option<PostponedElection>,
    /// The last time at which this replica was known to have all committed records. Initially the time at which
    /// the process started. It does not advance while the replica leads: `staleness` then uses the time at
    /// which a majority last fetched, and this field catches up to that time when the leadership ends.
    up_to_date_at: Instant,
    /// Whether this replica may skip writing its epoch and vote to the vote file while it remains the sole
    /// voter. Set at startup if a voter set that is already on disk makes it the sole voter. No other replica
    /// can then be elected, and the records in the log persist the epoch.
    can_skip_vote_file: bool,
    /// The uncommitted voter change that operators are waiting for, if any: the ids (tokens) of the `AddVoter`
    /// or `RemoveVoter` requests to answer, and the offset of the record that holds the new voter set.
    pending_voter_change: Option<(Vec<Token>, Offset)>,
    /// The replica that the leader will add to the voters once it has caught up.
    joining_voter: Option<JoiningVoter>,
    /// The voters whose endpoints have changed. The leader appends a voters record for each as soon as no other
    /// change is in progress.
    pending_voter_updates: SortedMap<BrokerId, Voter>,
    /// The peers that connected while this replica knew no voters. The replica probes these peers to find the
    /// leader.
    discovered_peers: SortedSet<BrokerId>,
    /// Whether this replica replaces a damaged copy of the metadata log on the same node. Its cluster then
    /// already exists, so the replica rejects vote requests that would bootstrap a new one.
    is_replacement: bool,
}

impl Quorum {
    /// Creates a metadata log replica from the state that was recovered from disk. `seed` determines its random
    /// timeouts. The replica starts no election before its first [`Machine::handle_timeout`] call. For a sole
    /// voter that call is due immediately, and makes it the leader.
    pub fn new(
        local_key: ReplicaKey,
        config: QuorumConfig,
        seed: u64,
        recovered: RecoveredQuorumState,
        now: Now,
    ) -> Self {
        let recovered_vote = recovered.vote.unwrap_or_default();
        let log = QuorumLogState::new(recovered);
        // An epoch that wrote to the log already had a leader, so this replica must not vote in it.
        let vote = match log.last_epoch() > recovered_vote.epoch {
            true => VoteRecord { epoch: log.last_epoch(), voted_for: Some(UNKNOWN_CANDIDATE) },
            false => recovered_vote,
        };
        let start = log.start.end;
        let mut quorum = Self {
            local_key,
            config,
            random: JitterSource::new(seed),
            log,
            vote,
            stored_vote: recovered_vote,
            is_vote_from_log: vote != recovered_vote,
            role: QuorumRole::Resigned { until: now.mono },
            high_watermark: start,
            previously_committed: start,
            verified: None,
            history_conflict: None,
            last_unserved_history: None,
            refused_point: None,
            forked_replicas: SortedSet::new(),
            deferred_recovery: None,
            refused_recovery: None,
            other_quorum: None,
            is_disk_lost: false,
            address_listings: SortedMap::new(),
            witnessed_leader: None,
            term_nonce: crate::random::mix(seed),
            last_correlation: planted!(QuorumFetchReplyOfThisLife, 0, initial_request_id(seed)),
            deferred_sends: Vec::new(),
            dead_peer: None,
            silent_leader: None,
            cautious_rounds_left: election::CAUTIOUS_ROUNDS,
            has_known_leader: false,
            rolled_back_voters: SortedSet::new(),
            postponed_election: None,
            up_to_date_at: now.mono,
            can_skip_vote_file: false,
            pending_voter_change: None,
            joining_voter: None,
            pending_voter_updates: SortedMap::new(),
            discovered_peers: SortedSet::new(),
            is_replacement: false,
        };
        let are_voters_flushed =
            quorum.log.voters.last_change_offset().is_none_or(|at| at < quorum.log.flushed);
        quorum.can_skip_vote_file = quorum.is_sole_voter() && are_voters_flushed;
        let delay = if quorum.is_sole_voter() { Duration::ZERO } else { quorum.startup_delay() };
        let may_have_led = vote.voted_for == Some(local_key) && !quorum.can_skip_vote_file;
        quorum.role = match may_have_led {
            // A restarted replica never resumes its leadership, because it may have lost unflushed records
            // (CQ-02). It lets other voters campaign first.
            true => planted!(
                QuorumNoResume,
                QuorumRole::Leader(Box::new(QuorumLeaderState::new(quorum.log.end, Vec::new(), now.mono))),
                QuorumRole::Resigned { until: now.mono + delay }
            ),
            false => quorum.leaderless_role(now.mono, delay),
        };
        quorum
    }

    /// Marks this replica as the replacement of a damaged one, which means that its cluster already exists. The
    /// replica then does not vote to bootstrap a new cluster, whose empty metadata would lack all of its
    /// broker's topics.
    #[must_use]
    pub const fn replacing_damaged(mut self) -> Self {
        self.is_replacement = true;
        self
    }

    /// Returns the node id and directory id of this replica.
    pub const fn local_key(&self) -> ReplicaKey {
        self.local_key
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
        self.stored_vote
    }

    pub const fn role(&self) -> &QuorumRole {
        &self.role
    }

    /// Returns the leader of the current epoch, if this replica knows it.
    pub fn leader(&self) -> Option<ReplicaKey> {
        match &self.role {
            QuorumRole::Leader(_) => Some(self.local_key),
            QuorumRole::Follower(state) => Some(state.leader),
            QuorumRole::Observer(state) => state.leader,
            QuorumRole::Unattached(_)
            | QuorumRole::Prospective(_)
            | QuorumRole::Candidate(_)
            | QuorumRole::Resigned { .. } => None,
        }
    }

    /// Returns the previous leader whose fetch timeout led to this replica's election. Returns `None` if this
    /// replica is not the leader, if the previous leader handed over, or if its process appeared dead.
    pub fn silent_predecessor(&self) -> Option<BrokerId> {
        self.silent_leader.filter(|_| matches!(self.role, QuorumRole::Leader(_)))
    }

    /// Returns how long this replica may have been missing new metadata. On a leader, this is the time since a
    /// majority last fetched, or zero if the leader is a majority on its own. On other replicas, it is the time
    /// since the replica was last known to be caught up, or since the process started. Up to a second is
    /// normal.
    pub fn staleness(&self, now: Instant) -> Duration {
        let up_to_date_at = match &self.role {
            QuorumRole::Leader(_) => self.majority_fetched_at().unwrap_or(now),
            _ => self.up_to_date_at,
        };
        now.since(up_to_date_at.min(now))
    }

    /// Returns whether this replica is the leader and has committed the first record of its epoch, and thus all
    /// earlier records. The controller decides on metadata changes only while this holds, so that its replies
    /// never rest on uncommitted records of an earlier leader (CQ-11).
    pub fn is_active(&self) -> bool {
        matches!(&self.role, QuorumRole::Leader(state) if self.high_watermark > state.epoch_start)
    }

    /// Returns the exclusive end of the committed records.
    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the end offset of the local metadata log, including the appends and truncations that this state
    /// machine has requested but its caller has not carried out yet.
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
        self.log.voters.in_effect_before(end)
    }

    /// Returns the epoch of the record just before offset `end`, for a snapshot that ends there.
    pub fn epoch_before(&self, end: Offset) -> LeaderEpoch {
        self.log.epoch_before(end)
    }

    /// Returns whether this replica is in the latest voter set. Returns `false` if the replica's log is
    /// obsolete because an operator has recovered the quorum from another replica.
    pub fn is_voter(&self) -> bool {
        self.voters().contains(self.local_key) && !self.is_superseded()
    }

    /// Returns whether this replica may campaign for leadership. A voter may, unless an operator's recovery of
    /// the quorum has made its log obsolete.
    ///
    /// A removed voter also may, without counting its own vote, until it knows that the removal is committed:
    /// it may be the only replica with the log that the others need (Raft dissertation, section 4.2.2).
    fn can_campaign(&self) -> bool {
        let is_leaving = |changed_at: Offset| {
            changed_at >= self.high_watermark
                && self.log.voters.in_effect_before(changed_at).contains(self.local_key)
        };
        let is_listed = self.voters().contains(self.local_key)
            || self.log.voters.last_change_offset().is_some_and(is_leaving);
        is_listed && !self.is_superseded()
    }

    /// Returns whether this replica is the only voter. Returns `false` if the replica's log is obsolete because
    /// an operator has recovered the quorum from another replica.
    pub fn is_sole_voter(&self) -> bool {
        self.voters().is_sole(self.local_key) && !self.is_superseded()
    }

    /// Returns a random delay before the first campaign after startup. The delay can be short, because the
    /// pre-vote protects an existing leader from disruption.
    fn startup_delay(&mut self) -> Duration {
        self.random.duration_below(self.config.election_timeout / 4)
    }

    fn next_correlation(&mut self) -> u64 {
        self.last_correlation += 1;
        self.last_correlation
    }

    /// Emits `effect`, which sends a message, if the current epoch and vote are persisted or a sole voter need
    /// not persist them. Otherwise defers the effect until they are persisted, or drops it if
    /// `DEFERRED_SENDS_MAX` effects are already deferred.
    fn send_or_defer(&mut self, effect: QuorumEffect, out: &mut Outbox<QuorumEffect>) {
        let is_stored = self.is_vote_stored();
        if guard!(QuorumVoteStored, is_stored) {
            out.push(effect);
        } else if self.deferred_sends.len() < DEFERRED_SENDS_MAX {
            self.deferred_sends.push(effect);
        }
    }

    fn send(&mut self, to: BrokerId, message: QuorumMessage, out: &mut Outbox<QuorumEffect>) {
        self.send_or_defer(QuorumEffect::Send { to, message }, out);
    }

    fn is_vote_stored(&self) -> bool {
        self.stored_vote == self.vote || (self.can_skip_vote_file && self.is_sole_voter())
    }

    /// Makes `vote` the current epoch and vote. If that is a change, discards the deferred messages and emits
    /// `StoreVote`, unless this replica is a sole voter that needs no vote file. Panics if the epoch would
    /// decrease.
    fn update_vote(&mut self, vote: VoteRecord, out: &mut Outbox<QuorumEffect>) {
        assert!(vote.epoch >= self.vote.epoch, "the epoch never decreases");
        if vote != self.vote {
            self.vote = vote;
            // The deferred messages belong to the previous epoch or vote.
            self.deferred_sends.clear();
            self.store_vote(out);
        }
    }

    fn store_vote(&self, out: &mut Outbox<QuorumEffect>) {
        if !self.is_vote_stored() {
            out.push(QuorumEffect::StoreVote(self.vote));
        }
    }

    fn handle_vote_stored(&mut self, now: Now, vote: VoteRecord, out: &mut Outbox<QuorumEffect>) {
        self.stored_vote = vote;
        if self.stored_vote == self.vote {
            for effect in self.deferred_sends.drain(..) {
                out.push(effect);
            }
            if self.is_sole_voter() {
                self.count_votes(now, out);
            }
        }
    }

    fn handle_flushed(&mut self, now: Now, through: Offset, out: &mut Outbox<QuorumEffect>) {
        self.log.flushed = self.log.flushed.max(through.min(self.log.end));
        match &self.role {
            QuorumRole::Leader(_) => {
                self.advance_high_watermark(now, out);
                self.serve_parked_fetches(now, out);
            }
            QuorumRole::Follower(_) | QuorumRole::Observer(_) => self.follow_high_watermark(now, out),
            _ => {}
        }
    }

    fn commit(&mut self, through: Offset, out: &mut Outbox<QuorumEffect>) {
        assert!(through <= self.log.end, "committed records are in the log");
        if through > self.high_watermark {
            self.high_watermark = through;
            out.push(QuorumEffect::Committed { through });
        }
    }

    fn handle_message(
        &mut self,
        now: Now,
        from: ReplicaKey,
        message: QuorumMessage,
        payload: bytes::Bytes,
        out: &mut Outbox<QuorumEffect>,
    ) {
        self.settle_deferred_recovery(now, out);
        if from.id == self.local_key.id
            || self.reject_if_rival(now, from.id, &message, out)
            || self.reject_if_unwitnessed(now, from, &message, out)
            || self.reject_if_contested(now, from, &message, out)
        {
            return;
        }
        if self.dead_peer == Some(from.id) {
            self.dead_peer = None;
        }
        match message {
            // `QuorumCell` handles this message, because it changes the metadata.
            QuorumMessage::RegisterController { .. } => {}
            QuorumMessage::DiskLost { .. } => self.handle_lost_disk(now.mono, from),
            QuorumMessage::Vote(request) => self.handle_vote(now, from, &request, out),
            QuorumMessage::VoteReply(reply) => self.handle_vote_reply(now, from, &reply, out),
            QuorumMessage::BeginEpoch(begin) => self.handle_begin_epoch(now, from, &begin, out),
            QuorumMessage::EndEpoch(end) => self.handle_end_epoch(now, from, &end),
            QuorumMessage::Fetch(request) => self.handle_fetch(now, from, &request, &payload, out),
            QuorumMessage::FetchReply(reply) => self.handle_fetch_reply(now, from, reply, payload, out),
            QuorumMessage::SnapshotFetch(request) => self.handle_snapshot_fetch(from, &request, out),
            QuorumMessage::SnapshotChunk(chunk) => self.handle_chunk(now, from, &chunk, payload, out),
        }
    }

    fn handle_link_up(&mut self, now: Now, peer: BrokerId, out: &mut Outbox<QuorumEffect>) {
        self.expire_history_verdict(peer);
        self.forget_other_quorum(peer);
        if self.dead_peer == Some(peer) {
            self.dead_peer = None;
        }
        if let QuorumRole::Leader(state) = &mut self.role {
            state.announce_at = now.mono;
        }
        if self.voters().is_empty() {
            self.discovered_peers.insert(peer);
        }
        self.announce_recovery(peer, LeaderEpoch::NONE, out);
        if self.leader().is_some_and(|leader| leader.id == peer) {
            self.fetch_again(now, out);
        }
    }

    fn handle_snapshot_taken(&mut self, id: SnapshotId, out: &mut Outbox<QuorumEffect>) {
        let is_newer = self.log.snapshot.is_none_or(|newest| id > newest) && id > self.log.start;
        if !is_newer || !guard!(QuorumSnapshotCommitted, id.end <= self.high_watermark) {
            return;
        }
        self.log.snapshot = Some(id);
        self.log.advance_start(id);
        out.push(QuorumEffect::AdvanceLogStart(id));
    }
}

impl Machine for Quorum {
    type Input = QuorumInput;
    type Effect = QuorumEffect;

    fn handle(&mut self, now: Now, input: QuorumInput, out: &mut Outbox<QuorumEffect>) {
        match input {
            QuorumInput::Received { from, message, payload } => {
                self.handle_message(now, from, message, payload, out);
            }
            QuorumInput::LinkUp(peer) => self.handle_link_up(now, peer, out),
            QuorumInput::LinkDown(peer) => self.handle_link_down(now, peer),
            QuorumInput::Propose(batch) => self.propose(now, &batch, out),
            QuorumInput::Flushed { through } => self.handle_flushed(now, through, out),
            QuorumInput::VoteStored(vote) => self.handle_vote_stored(now, vote, out),
            QuorumInput::SnapshotTaken(id) => self.handle_snapshot_taken(id, out),
            QuorumInput::SnapshotInstalled { id, voters, lineage } => {
                self.handle_snapshot_installed(now, id, voters, lineage, out);
            }
            QuorumInput::SnapshotRejected(id) => self.handle_snapshot_rejected(now, id, out),
            QuorumInput::AddVoter { token, id, voter, catch_up_timeout } => {
                self.add_voter(now, token, id, voter, catch_up_timeout, out);
            }
            QuorumInput::RemoveVoter { token, voter } => self.remove_voter(now, token, voter, out),
            QuorumInput::UpdateVoter { id, voter } => self.update_voter(now, id, voter, out),
            QuorumInput::Resign => self.resign(now, leader::SHUTDOWN_REASON, out),
        }
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        // Persist a vote derived from the log now. All messages wait for that, and finding the leader of the
        // same epoch would not trigger a write.
        if std::mem::take(&mut self.is_vote_from_log) {
            self.store_vote(out);
        }
        self.settle_deferred_recovery(now, out);
        match &self.role {
            QuorumRole::Unattached(_) => self.handle_unattached_timeout(now, out),
            QuorumRole::Prospective(election) | QuorumRole::Candidate(election)
                if election.deadline <= now.mono =>
            {
                self.handle_election_timeout(now, out);
            }
            QuorumRole::Prospective(_) | QuorumRole::Candidate(_) => {}
            QuorumRole::Leader(_) => self.handle_leader_timeout(now, out),
            QuorumRole::Follower(_) => self.handle_follower_timeout(now, out),
            QuorumRole::Observer(_) => self.handle_observer_timeout(now, out),
            QuorumRole::Resigned { until } if *until <= now.mono => {
                self.role = self.leaderless_role(now.mono, Duration::ZERO);
            }
            QuorumRole::Resigned { .. } => {}
        }
    }

    fn next_timeout(&self) -> Option<Instant> {
        match &self.role {
            QuorumRole::Unattached(state) => Some(state.election_at.min(state.probe_at)),
            QuorumRole::Prospective(election) | QuorumRole::Candidate(election) => Some(election.deadline),
            QuorumRole::Leader(_) => self.leader_deadline(),
            QuorumRole::Follower(state) => Some(state.leader_expires_at.min(state.fetcher.due_at)),
            QuorumRole::Observer(state) => Some(state.fetcher.due_at),
            QuorumRole::Resigned { until } => Some(*until),
        }
    }

    fn assert_invariants(&self) {
        self.log.assert_invariants();
        assert!(self.high_watermark <= self.log.end, "committed records are in the log");
        assert!(
            self.log.start.end <= self.high_watermark,
            "the log start does not exceed the high watermark"
        );
        assert!(self.log.last_epoch() <= self.vote.epoch, "no record has a future epoch");
        let is_leader = matches!(&self.role, QuorumRole::Leader(_));
        assert!(is_leader || self.joining_voter.is_none(), "only a leader waits for a new voter");
        match &self.role {
            QuorumRole::Leader(state) => {
                assert!(state.epoch_start <= self.log.end, "the leader's epoch starts within the log");
                assert_eq!(
                    self.log.last_epoch(),
                    self.vote.epoch,
                    "a leader's last record has the leader's epoch"
                );
            }
            QuorumRole::Candidate(_) => {
                assert_eq!(self.vote.voted_for, Some(self.local_key), "a candidate votes for itself");
            }
            QuorumRole::Follower(_) => assert!(self.can_campaign(), "a follower takes part in elections"),
            QuorumRole::Observer(_) => assert!(!self.is_voter(), "an observer does not vote"),
            QuorumRole::Unattached(_) | QuorumRole::Prospective(_) | QuorumRole::Resigned { .. } => {}
        }
        assert!(
            self.deferred_sends.len() <= DEFERRED_SENDS_MAX,
            "the number of deferred messages is bounded"
        );
    }
}
