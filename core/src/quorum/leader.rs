//! The leader role: appending records, serving fetches, and advancing the high watermark to the offset that a
//! majority has flushed.

use super::control::LogBatch;
use super::exchange::{Effect, Event, VoterChangeError};
use super::log::Position;
use super::message::{
    BeginEpoch, EndEpoch, FetchOutcome, FetchReply, FetchRequest, Message, SnapshotChunk, SnapshotFetch,
};
use super::voters::ReplicaKey;
use super::{Quorum, Role};
use crate::batch::ValidBatch;
use crate::ids::{BrokerId, Offset};
use crate::machine::Outbox;
use crate::sorted::SortedMap;
use crate::time::{Instant, Now};
use crate::{guard, planted};
use std::time::Duration;

/// The maximum number of replicas whose progress a leader tracks. Beyond it, the leader evicts the replica
/// whose last fetch is the oldest.
const REPLICAS_MAX: usize = 1024;

/// The resignation reason of a leader whose node is shutting down.
pub(super) const STOPPING: &str = "the node stops";

/// The state of the quorum's leader during one epoch.
#[derive(Debug)]
pub struct Leader {
    /// The offset of the first record of this leader's epoch.
    pub epoch_start: Offset,
    /// The voters that voted for this leader.
    pub granting: Vec<BrokerId>,
    /// The time at which this replica became the leader.
    pub since: Instant,
    /// The replication progress of the other replicas, including observers.
    pub(super) replicas: SortedMap<ReplicaKey, Progress>,
    /// The fetches that wait for new records or a new high watermark, at most one per replica.
    parked: SortedMap<ReplicaKey, Parked>,
    /// The time at which the leader next sends `BeginEpoch` to the voters that have not fetched recently.
    pub(super) announce_at: Instant,
}

/// The leader's record of one replica's progress, derived from that replica's fetches in the current epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    /// The replica's latest fetch offset. The replica has flushed all records below it.
    pub(super) end: Offset,
    /// The time at which the replica's latest fetch arrived.
    pub(super) fetched_at: Instant,
    /// The arrival time of the replica's latest fetch that is known to be fresh. Fetches that arrive just after
    /// a gap may have been delayed, and do not count.
    followed_at: Instant,
    /// The arrival time of the first fetch after the replica's latest gap in fetching, if there was such a gap.
    resumed_at: Option<Instant>,
    /// The last time at which the replica fetched from the leader's log end, and was thus fully caught up.
    pub(super) caught_up_at: Option<Instant>,
}

/// A fetch that the leader holds until it has something to send or the deadline passes.
#[derive(Clone, Debug)]
struct Parked {
    request: FetchRequest,
    until: Instant,
}

impl Leader {
    pub(super) const fn new(epoch_start: Offset, granting: Vec<BrokerId>, now: Instant) -> Self {
        Self {
            epoch_start,
            granting,
            since: now,
            replicas: SortedMap::new(),
            parked: SortedMap::new(),
            announce_at: now,
        }
    }

    /// Updates a replica's progress from a fetch at offset `end`.
    ///
    /// A fetch carries no send time. The fetches that end a gap of `silence_threshold` may have waited in a
    /// buffer while this process was paused, and their sender may follow another leader by now. Only a fetch
    /// that arrives at least a quarter of the threshold later proves that the sender still follows this leader.
    fn note(&mut self, from: ReplicaKey, end: Offset, log_end: Offset, now: Instant, silence: Duration) {
        let known = self.replicas.get(&from);
        let was_silent = known.map_or(self.since, |known| known.fetched_at) + silence <= now;
        let resumed_at = was_silent.then_some(now).or_else(|| known?.resumed_at);
        let is_fresh = guard!(LeaseOfFreshFetch, resumed_at.is_none_or(|at| at + silence / 4 <= now));
        let followed_at = if is_fresh { now } else { known.map_or(self.since, |known| known.followed_at) };
        let caught_up_before = known.and_then(|known| known.caught_up_at);
        let caught_up_at = if end >= log_end { Some(now) } else { caught_up_before };
        self.replicas.insert(from, Progress { end, fetched_at: now, followed_at, resumed_at, caught_up_at });
        if self.replicas.len() > REPLICAS_MAX {
            let silent = self.replicas.iter().min_by_key(|(_, known)| known.fetched_at).map(|(key, _)| *key);
            if let Some(silent) = silent {
                self.replicas.remove(&silent);
                self.parked.remove(&silent);
            }
        }
    }
}

impl Quorum {
    /// Assigns the next offset and the current epoch to a batch from the controller, and appends it.
    pub(super) fn propose(&mut self, now: Now, batch: &ValidBatch, out: &mut Outbox<Effect>) {
        assert!(matches!(self.role, Role::Leader(_)), "only the leader appends");
        let batch = LogBatch::stamped(batch, self.log.end, self.epoch());
        self.append(now, batch, out);
    }

    /// Appends a batch that this leader created, requests a flush, and serves the parked fetches.
    pub(super) fn append(&mut self, now: Now, batch: LogBatch, out: &mut Outbox<Effect>) {
        let are_voters_changed = self.log.append(&batch).expect("the leader's own batches are readable");
        if are_voters_changed {
            self.voters_changed(now, out);
        }
        out.push(Effect::Append(batch));
        out.push(Effect::Flush);
        self.serve_parked(now, out);
        self.announce(now, out);
    }

    /// Returns how long a leader may go without fetches from a majority before it resigns.
    fn check_quorum_timeout(&self) -> Duration {
        self.config.fetch_timeout + self.config.fetch_timeout / 2
    }

    /// Returns the latest time since which a majority of the voters has fetched. Returns `None` if this replica
    /// is not the leader or is a majority on its own.
    pub(super) fn quorum_heard_at(&self) -> Option<Instant> {
        self.majority_at(|known| known.fetched_at)
    }

    /// Returns the latest instant that the `time` values of a majority of the voters have reached. Returns
    /// `None` if this replica is not the leader or is a majority on its own.
    fn majority_at(&self, time: fn(&Progress) -> Instant) -> Option<Instant> {
        let Role::Leader(state) = &self.role else { return None };
        let others = self.voters().keys().filter(|key| key.id != self.me.id);
        let mut heard: Vec<Instant> = others
            .map(|key| state.replicas.get(&key).map_or(state.since, |known| time(known).max(state.since)))
            .collect();
        heard.sort_unstable();
        // The leader counts towards the majority if it is a voter, so it needs this many other voters.
        let needed = self.voters().majority() - usize::from(self.is_voter());
        heard.len().checked_sub(needed).and_then(|at| heard.get(at).copied())
    }

    /// Returns whether this replica is the leader and a majority has fetched so recently that no other leader
    /// can have been elected. The lease lasts half of the fetch timeout, after which followers campaign.
    /// Without the lease, the leader may be partitioned, and its view of the brokers may be stale.
    pub fn is_followed(&self, now: Instant) -> bool {
        let followed_at = self.majority_at(|known| known.followed_at);
        matches!(self.role, Role::Leader(_))
            && guard!(LeaseOfFollowedLeader, followed_at.is_none_or(|at| now < at + self.lately()))
    }

    fn lately(&self) -> Duration {
        self.config.fetch_timeout / 2
    }

    pub(super) fn leader_deadline(&self) -> Option<Instant> {
        let Role::Leader(state) = &self.role else { return None };
        let parked = state.parked.values().map(|parked| parked.until).min();
        let check_at = self.quorum_heard_at().map(|heard| heard + self.check_quorum_timeout());
        let announce_at = (!self.is_sole_voter()).then_some(state.announce_at);
        [parked, check_at, announce_at, self.joining_deadline()].into_iter().flatten().min()
    }

    pub(super) fn leader_timeout(&mut self, now: Now, out: &mut Outbox<Effect>) {
        let timeout = self.check_quorum_timeout();
        let is_heard = self.quorum_heard_at().is_none_or(|heard| heard + timeout > now.mono);
        if !guard!(QuorumCheckQuorum, is_heard) {
            return self.resign(now, "a majority of the voters is silent", out);
        }
        self.give_joining_up(now, out);
        self.serve_parked(now, out);
        self.announce(now, out);
    }

    /// Sends `BeginEpoch` to the voters that have not fetched recently, if an announcement is due.
    fn announce(&mut self, now: Now, out: &mut Outbox<Effect>) {
        let (epoch, interval) = (self.epoch(), self.config.fetch_wait_max);
        let voters: Vec<ReplicaKey> = self.voters().keys().filter(|key| key.id != self.me.id).collect();
        let Role::Leader(state) = &mut self.role else { return };
        if state.announce_at > now.mono {
            return;
        }
        state.announce_at = now.mono + interval;
        let is_silent = |key: &ReplicaKey| {
            state.replicas.get(key).is_none_or(|known| known.fetched_at + interval * 2 < now.mono)
        };
        let silent: Vec<ReplicaKey> = voters.into_iter().filter(is_silent).collect();
        for key in silent {
            self.send(key.id, Message::BeginEpoch(BeginEpoch { epoch, to: key.directory_id }), out);
        }
    }

    /// Handles a fetch request. The order matters: check the epoch, then check the log for divergence, and only
    /// then count the fetch offset as an acknowledgement.
    pub(super) fn handle_fetch(
        &mut self,
        now: Now,
        from: ReplicaKey,
        request: &FetchRequest,
        out: &mut Outbox<Effect>,
    ) {
        if request.epoch > self.epoch() {
            self.enter_epoch(now, request.epoch, out);
        }
        let is_fetch_of_epoch = request.epoch == self.epoch();
        let leads = matches!(self.role, Role::Leader(_));
        if !leads || !guard!(QuorumFetchEpoch, is_fetch_of_epoch) {
            return self.reply_fetch(from, request, FetchOutcome::NotLeader, out);
        }
        match self.log.position(request.offset, request.last_epoch) {
            Position::BeforeStart => match self.log.snapshot {
                Some(id) => self.reply_fetch(from, request, FetchOutcome::Snapshot { id }, out),
                None => self.reply_fetch(from, request, FetchOutcome::NotLeader, out),
            },
            Position::Diverges { epoch, end } => {
                self.reply_fetch(from, request, FetchOutcome::Diverging { epoch, end }, out);
            }
            Position::Matches => {
                let (log_end, wait, lately) = (self.log.end, self.config.fetch_wait_max, self.lately());
                let Role::Leader(state) = &mut self.role else { return };
                state.note(from, request.offset, log_end, now.mono, lately);
                state.parked.insert(from, Parked { request: request.clone(), until: now.mono + wait });
                self.advance_high_watermark(now, out);
                self.serve_parked(now, out);
                self.let_join(now, out);
            }
        }
    }

    fn reply_fetch(
        &mut self,
        to: ReplicaKey,
        request: &FetchRequest,
        outcome: FetchOutcome,
        out: &mut Outbox<Effect>,
    ) {
        let reply = self.fetch_reply(request.correlation, outcome);
        self.send(to.id, Message::FetchReply(reply), out);
    }

    fn fetch_reply(&self, correlation: u64, outcome: FetchOutcome) -> FetchReply {
        FetchReply { epoch: self.epoch(), leader: self.leader(), correlation, outcome }
    }

    /// Returns the exclusive end of the records that other replicas may fetch. A sole voter serves only flushed
    /// records: its epoch is persisted only in its log, so after a crash it could write different records at
    /// unflushed offsets in the same epoch.
    fn shown_end(&self) -> Offset {
        if self.is_sole_voter() { self.log.flushed } else { self.log.end }
    }

    /// Replies to each parked fetch that has new records or a new high watermark to receive, or whose deadline
    /// has passed.
    pub(super) fn serve_parked(&mut self, now: Now, out: &mut Outbox<Effect>) {
        let (shown, high_watermark) = (self.shown_end(), self.high_watermark);
        let Role::Leader(state) = &mut self.role else { return };
        let is_ready = |parked: &Parked| {
            shown > parked.request.offset
                || high_watermark > parked.request.high_watermark
                || parked.until <= now.mono
        };
        let ready: Vec<ReplicaKey> =
            state.parked.iter().filter(|(_, parked)| is_ready(parked)).map(|(key, _)| *key).collect();
        for key in ready {
            let Role::Leader(state) = &mut self.role else { return };
            let Some(Parked { request, .. }) = state.parked.remove(&key) else { continue };
            let outcome = FetchOutcome::Records { high_watermark };
            let reply = self.fetch_reply(request.correlation, outcome);
            let effect = match shown > request.offset {
                true => Effect::SendRecords { to: key.id, reply, from: request.offset, until: shown },
                false => Effect::Send { to: key.id, message: Message::FetchReply(reply) },
            };
            self.say(effect, out);
        }
    }

    pub(super) fn handle_snapshot_fetch(
        &mut self,
        from: ReplicaKey,
        request: &SnapshotFetch,
        out: &mut Outbox<Effect>,
    ) {
        let leads = matches!(self.role, Role::Leader(_));
        if !leads || request.epoch != self.epoch() {
            let outcome = FetchOutcome::NotLeader;
            let reply = self.fetch_reply(request.correlation, outcome);
            return self.send(from.id, Message::FetchReply(reply), out);
        }
        let SnapshotFetch { epoch, correlation, id, position } = *request;
        let chunk = SnapshotChunk { epoch, correlation, id, position, size: None };
        self.say(Effect::SendChunk { to: from.id, chunk }, out);
    }

    /// Returns the highest offset up to which a majority of the voters has flushed the log. The leader's own
    /// log also counts only up to its flushed end (CQ-02).
    fn majority_end(&self) -> Offset {
        let Role::Leader(state) = &self.role else { return Offset::ZERO };
        let own = planted!(QuorumLeaderFlushed, self.log.end, self.log.flushed);
        let mut ends: Vec<Offset> = self
            .voters()
            .keys()
            .map(|key| match key == self.me {
                true => own,
                false => state.replicas.get(&key).map_or(Offset::ZERO, |known| known.end),
            })
            .collect();
        ends.sort_unstable();
        ends[ends.len() - self.voters().majority()]
    }

    pub(super) fn advance_high_watermark(&mut self, now: Now, out: &mut Outbox<Effect>) {
        let Role::Leader(state) = &self.role else { return };
        let through = self.majority_end();
        // The comparison is strict, because a majority must have the epoch's first record itself (CQ-01,
        // KAFKA-12619).
        if through <= self.high_watermark || !guard!(QuorumOwnEpochCommit, through > state.epoch_start) {
            return;
        }
        self.commit(through, out);
        self.finish_voter_change(now, out);
        self.serve_parked(now, out);
    }

    /// Performs the cleanup common to every loss of leadership: logs the resignation and fails pending voter
    /// changes. Does nothing on other roles. The caller sets the new role.
    pub(super) fn leave_leadership(&mut self, why: &'static str, out: &mut Outbox<Effect>) {
        let Role::Leader(_) = &self.role else { return };
        if let Some(heard_at) = self.quorum_heard_at() {
            self.current_at = self.current_at.max(heard_at);
        }
        let is_asked = why == STOPPING;
        out.push(Effect::Log(Event::Resigned { epoch: self.epoch(), why, is_asked }));
        let waiting = self.change.take().map(|(tokens, _)| tokens).unwrap_or_default();
        let joining = self.joining.take().map(|joining| joining.tokens).unwrap_or_default();
        self.moved.clear();
        for token in waiting.into_iter().chain(joining) {
            out.push(Effect::VoterChange { token, result: Err(VoterChangeError::NotLeader) });
        }
    }

    /// Resigns the leadership and sends `EndEpoch` to the other voters, ranking the voter with the longest log
    /// as the first successor.
    pub(super) fn resign(&mut self, now: Now, why: &'static str, out: &mut Outbox<Effect>) {
        let Role::Leader(state) = &self.role else { return };
        let others = self.voters().keys().filter(|key| key.id != self.me.id);
        let mut successors: Vec<(Offset, BrokerId)> = others
            .map(|key| (state.replicas.get(&key).map_or(Offset::ZERO, |known| known.end), key.id))
            .collect();
        successors.sort_unstable_by_key(|(end, id)| (std::cmp::Reverse(*end), *id));
        let successors: Vec<BrokerId> = successors.into_iter().map(|(_, id)| id).collect();
        let epoch = self.epoch();
        for id in successors.clone() {
            let end = EndEpoch { epoch, successors: successors.clone() };
            self.send(id, Message::EndEpoch(end), out);
        }
        self.leave_leadership(why, out);
        let until = now.mono + self.config.election_timeout;
        self.role = Role::Resigned { until };
    }
}
