//! The leader role: appending records, serving fetches, and advancing the high watermark to the offset that a
//! majority has flushed.

use super::control::LogBatch;
use super::exchange::{QuorumEffect, QuorumEvent, VoterChangeError};
use super::log::FetchPositionCheck;
use super::message::{
    BeginEpoch, EndEpoch, FetchOutcome, FetchReply, FetchRequest, QuorumMessage, SnapshotChunk, SnapshotFetch,
};
use super::voters::ReplicaKey;
use super::{Quorum, QuorumRole};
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
pub(super) const SHUTDOWN_REASON: &str = "the node is shutting down";

/// The state of the quorum's leader during one epoch.
#[derive(Debug)]
pub struct QuorumLeaderState {
    /// The offset of the first record of this leader's epoch.
    pub epoch_start: Offset,
    /// The voters that voted for this leader.
    pub granting_voters: Vec<BrokerId>,
    /// The time at which this replica became the leader.
    pub elected_at: Instant,
    /// The replication progress of the other replicas, including observers.
    pub(super) replicas: SortedMap<ReplicaKey, QuorumReplicaProgress>,
    /// The fetches that wait for new records or a new high watermark, at most one per replica.
    parked_fetches: SortedMap<ReplicaKey, ParkedFetch>,
    /// The time at which the leader next sends `BeginEpoch` to the voters that have not fetched recently.
    pub(super) announce_at: Instant,
}

/// The leader's record of one replica's progress, derived from that replica's fetches in the current epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuorumReplicaProgress {
    /// The offset of the replica's latest fetch that matched the leader's epoch and log. The replica has
    /// flushed all records below it.
    pub(super) end: Offset,
    /// The arrival time of the replica's latest fetch that matched the leader's epoch and log.
    pub(super) fetched_at: Instant,
    /// The arrival time of the replica's latest fetch that proves that it still follows this leader, or the
    /// election time if there is none. The leader lease is computed from it. Fetches that arrive just after a
    /// gap in fetching may have been delayed, and do not count.
    fresh_fetch_at: Instant,
    /// The arrival time of the first fetch after the replica's latest gap in fetching, or `None` if there was
    /// no gap. A gap is half of the fetch timeout or more without a fetch.
    resumed_at: Option<Instant>,
    /// The last time at which the replica fetched from the leader's log end, and was thus fully caught up.
    pub(super) caught_up_at: Option<Instant>,
    /// The last time at which the replica reported that its data directory was removed.
    pub(super) disk_lost_at: Option<Instant>,
}

/// A fetch whose reply the leader delays until it has new records or a new high watermark to send, or the
/// deadline passes.
#[derive(Clone, Debug)]
struct ParkedFetch {
    request: FetchRequest,
    deadline: Instant,
}

impl QuorumLeaderState {
    pub(super) const fn new(epoch_start: Offset, granting_voters: Vec<BrokerId>, now: Instant) -> Self {
        Self {
            epoch_start,
            granting_voters,
            elected_at: now,
            replicas: SortedMap::new(),
            parked_fetches: SortedMap::new(),
            announce_at: now,
        }
    }

    /// Updates the progress of replica `from` after its fetch at offset `end`. Evicts the replica with the
    /// oldest fetch if more than `REPLICAS_MAX` are tracked.
    ///
    /// A fetch carries no send time. Fetches that arrive after a gap of at least `silence_threshold` may have
    /// waited in a buffer while this process was paused, and their sender may follow another leader by now.
    /// Only a fetch that arrives at least a quarter of the threshold after the end of the gap proves that the
    /// sender still follows this leader.
    fn record_fetch(
        &mut self,
        from: ReplicaKey,
        end: Offset,
        log_end: Offset,
        now: Instant,
        silence_threshold: Duration,
    ) {
        let progress = self.replicas.get(&from);
        let was_silent =
            progress.map_or(self.elected_at, |progress| progress.fetched_at) + silence_threshold <= now;
        let resumed_at = was_silent.then_some(now).or_else(|| progress?.resumed_at);
        let is_fresh =
            guard!(LeaseOfFreshFetch, resumed_at.is_none_or(|at| at + silence_threshold / 4 <= now));
        let fresh_fetch_at =
            if is_fresh { now } else { progress.map_or(self.elected_at, |progress| progress.fresh_fetch_at) };
        let caught_up_before = progress.and_then(|progress| progress.caught_up_at);
        let caught_up_at = if end >= log_end { Some(now) } else { caught_up_before };
        let disk_lost_at = progress.and_then(|progress| progress.disk_lost_at);
        self.replicas.insert(
            from,
            QuorumReplicaProgress {
                end,
                fetched_at: now,
                fresh_fetch_at,
                resumed_at,
                caught_up_at,
                disk_lost_at,
            },
        );
        if self.replicas.len() > REPLICAS_MAX {
            let least_recent =
                self.replicas.iter().min_by_key(|(_, progress)| progress.fetched_at).map(|(key, _)| *key);
            if let Some(least_recent) = least_recent {
                self.replicas.remove(&least_recent);
                self.parked_fetches.remove(&least_recent);
            }
        }
    }
}

impl Quorum {
    /// Assigns the next offset and the current epoch to a batch from the controller, and appends it. Panics if
    /// this replica is not the leader.
    pub(super) fn propose(&mut self, now: Now, batch: &ValidBatch, out: &mut Outbox<QuorumEffect>) {
        assert!(matches!(self.role, QuorumRole::Leader(_)), "only the leader appends");
        let batch = LogBatch::stamped(batch, self.log.end, self.epoch());
        self.append(now, batch, out);
    }

    /// Appends a batch that this leader created, requests a flush, and replies to the fetches that were waiting
    /// for records. Also sends `BeginEpoch` to the voters that have not fetched recently, if an announcement is
    /// due.
    pub(super) fn append(&mut self, now: Now, batch: LogBatch, out: &mut Outbox<QuorumEffect>) {
        let are_voters_changed = self.log.append(&batch).expect("the leader's own batches are readable");
        if are_voters_changed {
            self.handle_voters_changed(now, out);
        }
        out.push(QuorumEffect::Append(batch));
        out.push(QuorumEffect::Flush);
        self.serve_parked_fetches(now, out);
        self.announce_leadership(now, out);
    }

    /// Returns how long a leader may go without fetches from a majority before it resigns.
    fn check_quorum_timeout(&self) -> Duration {
        self.config.fetch_timeout + self.config.fetch_timeout / 2
    }

    /// Returns when this leader last had contact with a majority: each voter of some majority has fetched at or
    /// after the returned time. A voter that has not fetched yet counts as having fetched at the election.
    /// Returns `None` if this replica is not the leader or is a majority on its own.
    pub(super) fn majority_fetched_at(&self) -> Option<Instant> {
        self.majority_time(|progress| progress.fetched_at)
    }

    /// Returns the latest instant at or after which each voter of some majority has fetched. `time` selects
    /// which of a voter's fetch times to use.
    ///
    /// The leader counts towards the majority if it is a voter. The election time replaces a missing or earlier
    /// fetch time. Returns `None` if this replica is not the leader or is a majority on its own.
    fn majority_time(&self, time: fn(&QuorumReplicaProgress) -> Instant) -> Option<Instant> {
        let QuorumRole::Leader(state) = &self.role else { return None };
        let others = self.voters().keys().filter(|key| key.id != self.local_key.id);
        let mut times: Vec<Instant> = others
            .map(|key| {
                state
                    .replicas
                    .get(&key)
                    .map_or(state.elected_at, |progress| time(progress).max(state.elected_at))
            })
            .collect();
        times.sort_unstable();
        // The leader counts towards the majority if it is a voter, so it needs this many other voters.
        let needed = self.voters().majority() - usize::from(self.is_voter());
        times.len().checked_sub(needed).and_then(|index| times.get(index).copied())
    }

    /// Returns whether this replica is the leader and a majority has fetched so recently that no other leader
    /// can have been elected. This lease lasts half of the fetch timeout, whereas followers wait for the full
    /// timeout before they abandon a silent leader. Without the lease, the leader may be partitioned from the
    /// cluster, and its view of the brokers may be stale.
    pub fn has_leader_lease(&self, now: Instant) -> bool {
        let fresh_fetch_at = self.majority_time(|progress| progress.fresh_fetch_at);
        matches!(self.role, QuorumRole::Leader(_))
            && guard!(LeaseOfFollowedLeader, fresh_fetch_at.is_none_or(|at| now < at + self.lease_duration()))
    }

    fn lease_duration(&self) -> Duration {
        self.config.fetch_timeout / 2
    }

    pub(super) fn leader_deadline(&self) -> Option<Instant> {
        let QuorumRole::Leader(state) = &self.role else { return None };
        let parked = state.parked_fetches.values().map(|parked| parked.deadline).min();
        let check_at = self.majority_fetched_at().map(|fetched_at| fetched_at + self.check_quorum_timeout());
        let announce_at = (!self.is_sole_voter()).then_some(state.announce_at);
        [parked, check_at, announce_at, self.joining_deadline()].into_iter().flatten().min()
    }

    pub(super) fn handle_leader_timeout(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let timeout = self.check_quorum_timeout();
        let has_majority =
            self.majority_fetched_at().is_none_or(|fetched_at| fetched_at + timeout > now.mono);
        if !guard!(QuorumCheckQuorum, has_majority) {
            return self.resign(now, "a majority of the voters has stopped fetching", out);
        }
        self.expire_joining_voter(now, out);
        self.serve_parked_fetches(now, out);
        self.announce_leadership(now, out);
    }

    /// Sends `BeginEpoch` to the voters that have not fetched recently, if an announcement is due.
    fn announce_leadership(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let (epoch, interval) = (self.epoch(), self.config.fetch_wait_max);
        let voters: Vec<ReplicaKey> =
            self.voters().keys().filter(|key| key.id != self.local_key.id).collect();
        let QuorumRole::Leader(state) = &mut self.role else { return };
        if state.announce_at > now.mono {
            return;
        }
        state.announce_at = now.mono + interval;
        let is_silent = |key: &ReplicaKey| {
            state.replicas.get(key).is_none_or(|progress| progress.fetched_at + interval * 2 < now.mono)
        };
        let silent_voters: Vec<ReplicaKey> = voters.into_iter().filter(is_silent).collect();
        for key in silent_voters {
            self.send(
                key.id,
                QuorumMessage::BeginEpoch(BeginEpoch { epoch, voter_directory_id: key.directory_id }),
                out,
            );
        }
    }

    /// Serves another replica's fetch. Replies at once if this replica is not the leader of the request's
    /// epoch, or if the sender must truncate its log or load a snapshot. Only after those checks does the fetch
    /// offset count as an acknowledgement, which may advance the high watermark. The reply then waits for new
    /// records, a new high watermark or a timeout.
    pub(super) fn handle_fetch(
        &mut self,
        now: Now,
        from: ReplicaKey,
        request: &FetchRequest,
        payload: &[u8],
        out: &mut Outbox<QuorumEffect>,
    ) {
        if request.epoch > self.epoch() {
            self.enter_epoch(now, request.epoch, out);
        }
        let is_current_epoch = request.epoch == self.epoch();
        let is_leader = matches!(self.role, QuorumRole::Leader(_));
        if !is_leader || !guard!(QuorumFetchEpoch, is_current_epoch) {
            if self.is_fetch_from_fork(payload) {
                self.observe_fork(from, out);
            }
            return self.send_fetch_reply(from, request, FetchOutcome::NotLeader, out);
        }
        if !self.can_serve_history(payload) {
            self.last_unserved_history = Some((from.id, now.mono));
            self.observe_fork(from, out);
            out.push(QuorumEffect::Log(QuorumEvent::HistoryMissing(from.id)));
            return self.send_fetch_reply(from, request, FetchOutcome::HistoryMissing, out);
        }
        match self.log.check_fetch_position(request.offset, request.last_epoch) {
            FetchPositionCheck::BeforeStart => match self.log.snapshot {
                Some(id) => self.send_fetch_reply(from, request, FetchOutcome::Snapshot { id }, out),
                None => self.send_fetch_reply(from, request, FetchOutcome::NotLeader, out),
            },
            FetchPositionCheck::Diverges { epoch, end } => {
                self.send_fetch_reply(from, request, FetchOutcome::Diverging { epoch, end }, out);
            }
            FetchPositionCheck::Matches => {
                let (log_end, wait, lease_duration) =
                    (self.log.end, self.config.fetch_wait_max, self.lease_duration());
                let QuorumRole::Leader(state) = &mut self.role else { return };
                state.record_fetch(from, request.offset, log_end, now.mono, lease_duration);
                // A replica that searches for the leader repeats its fetch more often than `wait`. If each
                // repetition postponed the reply, an idle leader would never send one.
                let deadline =
                    state.parked_fetches.get(&from).map_or(now.mono + wait, |replaced| replaced.deadline);
                state.parked_fetches.insert(from, ParkedFetch { request: request.clone(), deadline });
                self.advance_high_watermark(now, out);
                self.serve_parked_fetches(now, out);
                self.promote_joining_voter(now, out);
            }
        }
    }

    fn send_fetch_reply(
        &mut self,
        to: ReplicaKey,
        request: &FetchRequest,
        outcome: FetchOutcome,
        out: &mut Outbox<QuorumEffect>,
    ) {
        let reply = self.build_fetch_reply(request.correlation, outcome);
        self.send(to.id, QuorumMessage::FetchReply(reply), out);
    }

    fn build_fetch_reply(&self, correlation: u64, outcome: FetchOutcome) -> FetchReply {
        FetchReply { epoch: self.epoch(), leader: self.leader(), correlation, outcome }
    }

    /// Returns the exclusive end of the records that other replicas may fetch. A sole voter serves only flushed
    /// records: its epoch is persisted only in its log, so after a crash it could write different records at
    /// unflushed offsets in the same epoch.
    fn fetchable_end(&self) -> Offset {
        if self.is_sole_voter() { self.log.flushed } else { self.log.end }
    }

    /// Replies to each waiting fetch that has new records or a new high watermark to receive, or whose deadline
    /// has passed.
    pub(super) fn serve_parked_fetches(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let (fetchable_end, high_watermark) = (self.fetchable_end(), self.high_watermark);
        let QuorumRole::Leader(state) = &mut self.role else { return };
        let is_ready = |parked: &ParkedFetch| {
            fetchable_end > parked.request.offset
                || high_watermark > parked.request.high_watermark
                || parked.deadline <= now.mono
        };
        let ready: Vec<ReplicaKey> =
            state.parked_fetches.iter().filter(|(_, parked)| is_ready(parked)).map(|(key, _)| *key).collect();
        for key in ready {
            let QuorumRole::Leader(state) = &mut self.role else { return };
            let Some(ParkedFetch { request, .. }) = state.parked_fetches.remove(&key) else { continue };
            let outcome = FetchOutcome::Records { high_watermark };
            let reply = self.build_fetch_reply(request.correlation, outcome);
            let effect = match fetchable_end > request.offset {
                true => QuorumEffect::SendRecords {
                    to: key.id,
                    reply,
                    from: request.offset,
                    until: fetchable_end,
                },
                false => QuorumEffect::Send { to: key.id, message: QuorumMessage::FetchReply(reply) },
            };
            self.send_or_defer(effect, out);
        }
    }

    pub(super) fn handle_snapshot_fetch(
        &mut self,
        from: ReplicaKey,
        request: &SnapshotFetch,
        out: &mut Outbox<QuorumEffect>,
    ) {
        let is_leader = matches!(self.role, QuorumRole::Leader(_));
        if !is_leader || request.epoch != self.epoch() {
            let outcome = FetchOutcome::NotLeader;
            let reply = self.build_fetch_reply(request.correlation, outcome);
            return self.send(from.id, QuorumMessage::FetchReply(reply), out);
        }
        let SnapshotFetch { epoch, correlation, id, position } = *request;
        let chunk = SnapshotChunk { epoch, correlation, id, position, size: None };
        self.send_or_defer(QuorumEffect::SendChunk { to: from.id, chunk }, out);
    }

    /// Returns the highest offset up to which a majority of the voters has flushed the log, or 0 if this
    /// replica is not the leader. The leader's own log also counts only up to its flushed end, because a crash
    /// could lose the rest (CQ-02).
    fn majority_end(&self) -> Offset {
        let QuorumRole::Leader(state) = &self.role else { return Offset::ZERO };
        let local_end = planted!(QuorumLeaderFlushed, self.log.end, self.log.flushed);
        let mut ends: Vec<Offset> = self
            .voters()
            .keys()
            .map(|key| match key == self.local_key {
                true => local_end,
                false => state.replicas.get(&key).map_or(Offset::ZERO, |progress| progress.end),
            })
            .collect();
        ends.sort_unstable();
        ends[ends.len() - self.voters().majority()]
    }

    pub(super) fn advance_high_watermark(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let QuorumRole::Leader(state) = &self.role else { return };
        let through = self.majority_end();
        // The comparison is strict, because a majority must have the epoch's first record itself (CQ-01,
        // KAFKA-12619).
        if through <= self.high_watermark || !guard!(QuorumOwnEpochCommit, through > state.epoch_start) {
            return;
        }
        self.commit(through, out);
        self.finish_voter_change(now, out);
        self.serve_parked_fetches(now, out);
    }

    /// Performs the cleanup common to every loss of leadership: logs the resignation and fails pending voter
    /// changes with `NotLeader`. Does nothing if this replica is not the leader. The caller sets the new role.
    pub(super) fn leave_leadership(&mut self, reason: &'static str, out: &mut Outbox<QuorumEffect>) {
        let QuorumRole::Leader(_) = &self.role else { return };
        if let Some(fetched_at) = self.majority_fetched_at() {
            self.up_to_date_at = self.up_to_date_at.max(fetched_at);
        }
        let is_shutdown = reason == SHUTDOWN_REASON;
        out.push(QuorumEffect::Log(QuorumEvent::Resigned { epoch: self.epoch(), reason, is_shutdown }));
        let voter_change_tokens =
            self.pending_voter_change.take().map(|(tokens, _)| tokens).unwrap_or_default();
        let joining = self.joining_voter.take().map(|joining| joining.tokens).unwrap_or_default();
        self.pending_voter_updates.clear();
        for token in voter_change_tokens.into_iter().chain(joining) {
            out.push(QuorumEffect::VoterChange { token, result: Err(VoterChangeError::NotLeader) });
        }
    }

    /// Resigns the leadership and sends `EndEpoch` to the other voters, ranking the voter with the longest log
    /// as the first successor.
    pub(super) fn resign(&mut self, now: Now, reason: &'static str, out: &mut Outbox<QuorumEffect>) {
        let QuorumRole::Leader(state) = &self.role else { return };
        let others = self.voters().keys().filter(|key| key.id != self.local_key.id);
        let mut successors: Vec<(Offset, BrokerId)> = others
            .map(|key| (state.replicas.get(&key).map_or(Offset::ZERO, |progress| progress.end), key.id))
            .collect();
        successors.sort_unstable_by_key(|(end, id)| (std::cmp::Reverse(*end), *id));
        let successors: Vec<BrokerId> = successors.into_iter().map(|(_, id)| id).collect();
        let epoch = self.epoch();
        for id in successors.clone() {
            let end = EndEpoch { epoch, successors: successors.clone() };
            self.send(id, QuorumMessage::EndEpoch(end), out);
        }
        self.leave_leadership(reason, out);
        let until = now.mono + self.config.election_timeout;
        self.role = QuorumRole::Resigned { until };
    }
}
