//! The follower and observer roles: fetching the leader's log, truncating diverged records, and downloading a
//! snapshot when the leader's log starts after the local log end.

use super::control::LogBatch;
use super::exchange::{QuorumEffect, QuorumEvent, VoteRecord};
use super::lineage::Lineage;
use super::message::{FetchOutcome, FetchReply, QuorumMessage, SnapshotChunk, SnapshotFetch, SnapshotId};
use super::voters::{ReplicaKey, VoterSet};
use super::{Quorum, QuorumRole};
use crate::ids::{LeaderEpoch, Offset};
use crate::machine::Outbox;
use crate::time::{Instant, Now};
use crate::{guard, planted};
use bytes::Bytes;
use std::time::Duration;

/// The delay of the next fetch while a downloaded snapshot is being installed. It is long enough to act as no
/// deadline, because the result of the installation triggers the next fetch.
const INSTALL_FETCH_DELAY: Duration = Duration::from_secs(86_400);

/// The reason for halting if a leader that cannot compare histories, such as one of an older release, requests
/// the truncation of committed records.
const COMMITTED_RECORDS_MISSING: &str = "the leader's log lacks records that are committed here. If the controllers \
     were wiped or rolled back, stop them, and run `highwater cluster recover-quorum --data-dir DIR` on a stopped broker";

/// The state of a voter that replicates the leader's log.
#[derive(Clone, Debug)]
pub struct QuorumFollowerState {
    /// The leader that this follower fetches from.
    pub leader: ReplicaKey,
    /// The time at which the follower abandons the leader and campaigns, unless a fetch reply arrives first.
    pub leader_expires_at: Instant,
    /// Whether the current leader has replied to a fetch of this follower. An observer that becomes a follower
    /// starts with `true`. While this is `true`, the follower rejects pre-votes (KIP-996), unless the leader
    /// has resigned or its link went down.
    pub has_fetched: bool,
    /// The state of the follower's fetch requests to the leader.
    pub fetcher: QuorumFetcher,
}

/// The state of an observer: a replica that replicates the leader's log, but is not a voter and never
/// campaigns.
#[derive(Clone, Debug)]
pub struct QuorumObserverState {
    /// The leader that this observer fetches from, or `None` while it is searching for one.
    pub leader: Option<ReplicaKey>,
    /// The time at which the observer's leader times out, unless a fetch reply arrives first. When the next
    /// fetch is due after this time, the observer searches for another leader instead.
    pub leader_expires_at: Instant,
    /// The state of the observer's fetch requests.
    pub fetcher: QuorumFetcher,
}

impl QuorumObserverState {
    /// Creates the state of an observer that has yet to find the leader.
    pub(super) const fn searching(now: Instant) -> Self {
        Self { leader: None, leader_expires_at: now, fetcher: QuorumFetcher::new(now) }
    }
}

/// The state of a follower's or observer's requests for records and snapshot chunks. At most one request is in
/// flight.
#[derive(Clone, Debug)]
pub struct QuorumFetcher {
    /// The time at which the next fetch is sent to the quorum's leader, or a fetch without a reply is retried.
    /// An observer that knows no leader probes a peer at this time.
    pub due_at: Instant,
    /// The correlation id of the fetch request in flight, if any.
    in_flight: Option<u64>,
    /// The time at which the most recent fetch request was sent.
    sent_at: Instant,
    /// Whether the next fetch must wait until `due_at`, because the last reply was unusable or the downloaded
    /// snapshot was corrupt.
    is_backing_off: bool,
    /// The highest high watermark that the leader has reported.
    high_watermark: Offset,
    /// The snapshot that is being downloaded, and the number of bytes received so far.
    download: Option<(SnapshotId, u64)>,
    /// Whether the snapshot download is complete and the snapshot is being installed. No fetch is sent during
    /// the installation.
    is_installing: bool,
}

impl QuorumFetcher {
    const fn new(due_at: Instant) -> Self {
        Self {
            due_at,
            in_flight: None,
            sent_at: due_at,
            is_backing_off: false,
            high_watermark: Offset::ZERO,
            download: None,
            is_installing: false,
        }
    }
}

impl Quorum {
    fn fetcher_mut(&mut self) -> Option<&mut QuorumFetcher> {
        match &mut self.role {
            QuorumRole::Follower(state) => Some(&mut state.fetcher),
            QuorumRole::Observer(state) => Some(&mut state.fetcher),
            _ => None,
        }
    }

    /// Returns the time at which to abandon the leader if it sends no reply from now on: the fetch timeout plus
    /// jitter.
    fn next_leader_expiry(&mut self, now: Now) -> Instant {
        now.mono + self.config.fetch_timeout + self.random.duration_below(self.config.fetch_timeout / 4)
    }

    /// Starts to replicate from `leader` in `epoch`, as a follower or observer. Changes nothing if the epoch is
    /// stale, or its leader is already known or lacks this replica's history. Logs `SecondLeader` if the known
    /// leader is another node.
    pub(super) fn follow(
        &mut self,
        now: Now,
        epoch: LeaderEpoch,
        leader: ReplicaKey,
        out: &mut Outbox<QuorumEffect>,
    ) {
        if epoch < self.epoch() || self.is_refused(leader.id, epoch) {
            return;
        }
        if epoch == self.epoch()
            && let Some(known_leader) = self.leader()
        {
            if known_leader.id != leader.id {
                out.push(QuorumEffect::Log(QuorumEvent::SecondLeader {
                    known_leader,
                    claimed_leader: leader,
                }));
            }
            return;
        }
        self.leave_leadership("another replica leads", out);
        self.silent_leader = None;
        self.record_known_leader();
        if epoch > self.epoch() {
            self.update_vote(VoteRecord { epoch, voted_for: None }, out);
        }
        let (leader_expires_at, fetcher) = (self.next_leader_expiry(now), QuorumFetcher::new(now.mono));
        self.role = match self.can_campaign() {
            true => QuorumRole::Follower(QuorumFollowerState {
                leader,
                leader_expires_at,
                has_fetched: false,
                fetcher,
            }),
            false => {
                QuorumRole::Observer(QuorumObserverState { leader: Some(leader), leader_expires_at, fetcher })
            }
        };
        out.push(QuorumEffect::Log(QuorumEvent::Following { leader, epoch }));
        self.fetch(now, out);
    }

    pub(super) fn handle_follower_timeout(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let QuorumRole::Follower(state) = &self.role else { return };
        if state.leader_expires_at <= now.mono {
            let leader = state.leader;
            let is_dead = self.dead_peer == Some(leader.id);
            out.push(QuorumEffect::Log(QuorumEvent::LeaderLost { leader, is_dead }));
            self.silent_leader = (!is_dead).then_some(leader.id);
            return self.campaign(now, Some(leader), out);
        }
        if state.fetcher.due_at <= now.mono {
            self.fetch(now, out);
        }
    }

    pub(super) fn handle_observer_timeout(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let backoff = self.config.retry_backoff;
        let probe_at = now.mono + backoff * 2 + self.random.duration_below(backoff);
        let QuorumRole::Observer(state) = &mut self.role else { return };
        if state.fetcher.due_at > now.mono {
            return;
        }
        match state.leader {
            Some(leader) if state.leader_expires_at <= now.mono => {
                let is_dead = self.dead_peer == Some(leader.id);
                out.push(QuorumEffect::Log(QuorumEvent::LeaderLost { leader, is_dead }));
                self.role = QuorumRole::Observer(QuorumObserverState::searching(now.mono));
            }
            Some(_) => self.fetch(now, out),
            None => {
                state.fetcher.due_at = probe_at;
                self.probe_for_leader(out);
            }
        }
    }

    /// Sends a new fetch immediately if this replica is a follower or observer. The new request replaces any
    /// request in flight, whose reply may be lost.
    pub(super) fn fetch_again(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        if self.fetcher_mut().is_some() {
            self.fetch(now, out);
        }
    }

    /// Sends the leader the next fetch for records or for a snapshot chunk. A fetch acknowledges all earlier
    /// records, which must be on disk by then (CQ-02), so an unflushed log causes a flush request instead.
    /// Sends nothing if no leader is known or a snapshot is being installed.
    fn fetch(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let Some(leader) = self.leader() else { return };
        let retry_at = now.mono + self.config.fetch_wait_max * 2;
        let is_flushed = self.log.flushed == self.log.end;
        if !guard!(QuorumFetchFlushed, is_flushed) {
            if let Some(fetcher) = self.fetcher_mut() {
                fetcher.due_at = retry_at;
            }
            return out.push(QuorumEffect::Flush);
        }
        let request = self.build_fetch_request();
        let (epoch, correlation) = (request.epoch, request.correlation);
        let Some(fetcher) = self.fetcher_mut() else { return };
        if fetcher.is_installing {
            fetcher.due_at = now.mono + INSTALL_FETCH_DELAY;
            return;
        }
        fetcher.in_flight = Some(correlation);
        fetcher.sent_at = now.mono;
        fetcher.is_backing_off = false;
        fetcher.due_at = retry_at;
        match fetcher.download {
            Some((id, position)) => {
                let request = SnapshotFetch { epoch, correlation, id, position };
                self.send(leader.id, QuorumMessage::SnapshotFetch(request), out);
            }
            None => {
                self.report_lost_disk(leader.id, out);
                self.send_fetch(leader.id, request, out);
            }
        }
    }

    /// Returns whether a reply comes from the current leader and matches the fetch in flight. If so, completes
    /// the fetch and restarts the timeout after which this replica abandons the leader. The caller ignores
    /// other replies, because a stale reply must not append to or truncate the log (PR-11).
    fn accept_reply(&mut self, now: Now, from: ReplicaKey, correlation: u64) -> bool {
        let leader_expires_at = self.next_leader_expiry(now);
        let leader = self.leader();
        let Some(fetcher) = self.fetcher_mut() else { return false };
        let is_current = fetcher.in_flight == Some(correlation) && leader.is_some_and(|l| l.id == from.id);
        if !guard!(QuorumFetchReplyCurrent, is_current) {
            return false;
        }
        fetcher.in_flight = None;
        match &mut self.role {
            QuorumRole::Follower(state) => {
                state.leader_expires_at = leader_expires_at;
                state.has_fetched = true;
            }
            QuorumRole::Observer(state) => state.leader_expires_at = leader_expires_at,
            _ => {}
        }
        true
    }

    /// Abandons the request in flight and schedules the next fetch after a backoff.
    fn back_off(&mut self, now: Now) {
        let due_at = now.mono + self.config.retry_backoff * 2;
        if let Some(fetcher) = self.fetcher_mut() {
            fetcher.in_flight = None;
            fetcher.is_backing_off = true;
            fetcher.due_at = due_at;
        }
    }

    pub(super) fn handle_fetch_reply(
        &mut self,
        now: Now,
        from: ReplicaKey,
        reply: FetchReply,
        payload: Bytes,
        out: &mut Outbox<QuorumEffect>,
    ) {
        if !guard!(QuorumEpochNotStale, reply.epoch >= self.epoch()) {
            return;
        }
        self.record_history_verdict(now, from, &reply, out);
        if reply.epoch > self.epoch() || self.leader().is_none() {
            let leader = reply.leader.filter(|leader| self.dead_peer != Some(leader.id));
            return self.learn_leader(now, reply.epoch, leader, out);
        }
        if !self.accept_reply(now, from, reply.correlation) {
            return;
        }
        match reply.outcome {
            FetchOutcome::Records { high_watermark } => {
                // The reply proves freshness only as of the time of the request, because a paused process may
                // read the reply much later.
                let mut sent_at = self.up_to_date_at;
                if let Some(fetcher) = self.fetcher_mut() {
                    fetcher.high_watermark = fetcher.high_watermark.max(high_watermark);
                    sent_at = fetcher.sent_at;
                }
                self.append_fetched_records(now, from, payload, out);
                if high_watermark <= self.log.end {
                    self.up_to_date_at = self.up_to_date_at.max(sent_at);
                }
            }
            FetchOutcome::Diverging { epoch, end } => self.truncate_diverged(now, epoch, end, out),
            FetchOutcome::Snapshot { id } => self.start_download(now, id, out),
            FetchOutcome::NotLeader | FetchOutcome::HistoryMissing => {
                let delay = self.random.duration_below(self.config.election_timeout / 4);
                self.role = self.leaderless_role(now.mono, delay);
            }
        }
    }

    fn append_fetched_records(
        &mut self,
        now: Now,
        from: ReplicaKey,
        payload: Bytes,
        out: &mut Outbox<QuorumEffect>,
    ) {
        let end_before = self.log.end;
        let mut are_voters_changed = false;
        for batch in LogBatch::split(payload) {
            match batch.ok().and_then(|batch| self.append_fetched_batch(batch, out)) {
                Some(has_voters_record) => are_voters_changed |= has_voters_record,
                None => {
                    out.push(QuorumEffect::Log(QuorumEvent::BadRecords(from)));
                    self.back_off(now);
                    break;
                }
            }
        }
        let has_grown = self.log.end > end_before;
        if has_grown {
            out.push(QuorumEffect::Flush);
        }
        if are_voters_changed {
            self.handle_voters_changed(now, out);
        }
        // The next fetch acknowledges the appended records, so it must wait for the flush.
        if !planted!(QuorumFetchFlushed, false, has_grown) {
            self.follow_high_watermark(now, out);
        }
    }

    /// Appends one batch fetched from the leader, and returns whether the batch contains a new voter set.
    /// Returns `None` and appends nothing if the batch does not start at the log end, its epoch is older than
    /// the log's last epoch or newer than the current one, or its control records cannot be decoded.
    fn append_fetched_batch(&mut self, batch: LogBatch, out: &mut Outbox<QuorumEffect>) -> Option<bool> {
        let header = &batch.header;
        let epochs = self.log.last_epoch().max(LeaderEpoch(0))..=self.epoch();
        let is_continuation = header.base_offset == self.log.end && epochs.contains(&header.leader_epoch);
        if !guard!(QuorumBatchContinues, is_continuation) {
            return None;
        }
        let are_voters_changed = self.log.append(&batch).ok()?;
        out.push(QuorumEffect::Append(batch));
        Some(are_voters_changed)
    }

    /// Truncates the records that the leader does not have, and fetches again. The truncation point comes from
    /// `epoch` and its `end` offset in the leader's log, never from the high watermark, which could lose
    /// records or leave the logs divergent (PR-01, PR-02).
    ///
    /// Backs off if there is nothing to truncate, and halts the node if committed records would be removed.
    fn truncate_diverged(
        &mut self,
        now: Now,
        epoch: LeaderEpoch,
        end: Offset,
        out: &mut Outbox<QuorumEffect>,
    ) {
        let (from, to) = (self.log.end, self.log.truncation_offset(epoch, end));
        if to >= from || to < Offset::ZERO {
            return self.back_off(now);
        }
        if !guard!(QuorumTruncateUncommitted, to >= self.committed_point().end) {
            out.push(QuorumEffect::Halt(COMMITTED_RECORDS_MISSING));
            return self.back_off(now);
        }
        let voters = self.voters().clone();
        self.log.truncate(to);
        self.high_watermark = self.high_watermark.min(to);
        self.previously_committed = self.previously_committed.min(to);
        out.push(QuorumEffect::Truncate { to });
        out.push(QuorumEffect::Log(QuorumEvent::Truncated { from, to }));
        if *self.voters() != voters {
            self.handle_voters_changed(now, out);
        }
        self.fetch_again(now, out);
    }

    /// Advances the local high watermark to the leader's, limited to the flushed end of the local log, and
    /// becomes an observer if that commits this voter's removal. Then sends the next fetch, unless one is in
    /// flight or the replica is backing off.
    pub(super) fn follow_high_watermark(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let flushed = self.log.flushed;
        let Some(fetcher) = self.fetcher_mut() else { return };
        let through = fetcher.high_watermark.min(flushed);
        let is_idle = fetcher.in_flight.is_none() && !fetcher.is_backing_off;
        self.commit(through, out);
        self.update_role_for_voters(now);
        if is_idle {
            self.fetch(now, out);
        }
    }

    fn start_download(&mut self, now: Now, id: SnapshotId, out: &mut Outbox<QuorumEffect>) {
        if id.end <= self.committed_point().end {
            return self.back_off(now);
        }
        let Some(fetcher) = self.fetcher_mut() else { return };
        if fetcher.download.is_none_or(|(downloading_id, _)| downloading_id != id) {
            fetcher.download = Some((id, 0));
            out.push(QuorumEffect::Log(QuorumEvent::FetchingSnapshot(id)));
        }
        self.fetch(now, out);
    }

    pub(super) fn handle_chunk(
        &mut self,
        now: Now,
        from: ReplicaKey,
        chunk: &SnapshotChunk,
        payload: Bytes,
        out: &mut Outbox<QuorumEffect>,
    ) {
        if chunk.epoch != self.epoch() || !self.accept_reply(now, from, chunk.correlation) {
            return;
        }
        let Some(fetcher) = self.fetcher_mut() else { return };
        let Some((id, position)) = fetcher.download else { return };
        let Some(size) = chunk.size else {
            // The leader has replaced this snapshot with a newer one.
            fetcher.download = None;
            return self.fetch(now, out);
        };
        let next = position + payload.len() as u64;
        let is_next = chunk.id == id && chunk.position == position && next <= size;
        if !guard!(QuorumSnapshotPieceNext, is_next) || payload.is_empty() {
            fetcher.download = None;
            return self.back_off(now);
        }
        fetcher.download = Some((id, next));
        fetcher.is_installing = next == size;
        let is_installing = fetcher.is_installing;
        out.push(QuorumEffect::WriteSnapshot { id, position, bytes: payload });
        if is_installing {
            out.push(QuorumEffect::InstallSnapshot(id));
        }
        self.fetch(now, out);
    }

    pub(super) fn handle_snapshot_installed(
        &mut self,
        now: Now,
        id: SnapshotId,
        voters: Option<VoterSet>,
        lineage: Lineage,
        out: &mut Outbox<QuorumEffect>,
    ) {
        let Some(fetcher) = self.fetcher_mut() else { return };
        let is_expected =
            fetcher.download.is_some_and(|(downloading_id, _)| downloading_id == id) && fetcher.is_installing;
        if !is_expected || id.end <= self.high_watermark {
            return;
        }
        let fetcher = self.fetcher_mut().expect("the role has a fetcher");
        fetcher.download = None;
        fetcher.is_installing = false;
        self.log.reset(id, voters, lineage);
        out.push(QuorumEffect::Reset(id));
        self.commit(id.end, out);
        self.handle_voters_changed(now, out);
        self.fetch_again(now, out);
    }

    pub(super) fn handle_snapshot_rejected(
        &mut self,
        now: Now,
        id: SnapshotId,
        _out: &mut Outbox<QuorumEffect>,
    ) {
        let Some(fetcher) = self.fetcher_mut() else { return };
        if fetcher.download.is_some_and(|(downloading_id, _)| downloading_id == id) {
            fetcher.download = None;
            fetcher.is_installing = false;
            self.back_off(now);
        }
    }

    /// Logs a change of the latest voter set, and updates this replica's role to match. An added observer
    /// becomes a voter at once; a removed voter becomes an observer only when the removal is committed. Also
    /// requests that an unpersisted vote be stored, because only a sole voter may skip that.
    pub(super) fn handle_voters_changed(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        out.push(QuorumEffect::Log(QuorumEvent::Voters(self.voters().clone())));
        self.store_vote(out);
        self.update_role_for_voters(now);
    }

    /// Makes an observer a voter if it may now campaign, and makes a voter an observer if it no longer may. A
    /// leader or resigned leader keeps its role.
    fn update_role_for_voters(&mut self, now: Now) {
        let can_campaign = self.can_campaign();
        let leader_expires_at = self.next_leader_expiry(now);
        let role = std::mem::replace(&mut self.role, QuorumRole::Resigned { until: now.mono });
        self.role = match role {
            QuorumRole::Follower(QuorumFollowerState { leader, leader_expires_at, fetcher, .. })
                if !can_campaign =>
            {
                QuorumRole::Observer(QuorumObserverState { leader: Some(leader), leader_expires_at, fetcher })
            }
            QuorumRole::Observer(QuorumObserverState { leader: Some(leader), fetcher, .. })
                if can_campaign =>
            {
                QuorumRole::Follower(QuorumFollowerState {
                    leader,
                    leader_expires_at,
                    has_fetched: true,
                    fetcher,
                })
            }
            QuorumRole::Observer(_) if can_campaign => {
                let delay = self.config.election_timeout;
                self.leaderless_role(now.mono, delay)
            }
            QuorumRole::Unattached(_) | QuorumRole::Prospective(_) | QuorumRole::Candidate(_)
                if !can_campaign =>
            {
                self.leaderless_role(now.mono, Duration::ZERO)
            }
            role => role,
        };
    }
}
