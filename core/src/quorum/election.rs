//! Leader discovery and elections: probing for the leader, the pre-vote (KIP-996), and the vote itself.

use super::exchange::{QuorumEffect, QuorumEvent, VoteRecord};
use super::follower::QuorumObserverState;
use super::leader::QuorumLeaderState;
use super::message::{BeginEpoch, EndEpoch, FetchRequest, QuorumMessage, VoteReply, VoteRequest};
use super::voters::{ReplicaKey, Voter, VoterSet};
use super::{ControlRecord, LeaderChange, LogBatch, Quorum, QuorumRole, UNKNOWN_CANDIDATE, control_batch};
use crate::ids::{BrokerId, DirectoryId, LeaderEpoch, Offset};
use crate::machine::Outbox;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::{Instant, Now};
use crate::{guard, planted};
use std::time::Duration;

/// The number of pre-votes in which a new process yields to a voter that rejects it. Together they last about as long
/// as that voter may wait before its own first campaign.
pub(super) const CAUTIOUS_ROUNDS: u8 = 4;

/// The state of a voter that knows of no leader.
#[derive(Clone, Copy, Debug)]
pub struct UnattachedState {
    /// The time at which the voter stops waiting for a leader and starts a pre-vote.
    pub election_at: Instant,
    /// The time at which the voter next probes a peer to find the leader.
    pub probe_at: Instant,
}

/// The state of one round of pre-votes or votes, held by the replica that requested them.
#[derive(Clone, Debug)]
pub struct ElectionState {
    /// The voters that granted their vote or pre-vote to this replica, each with its directory id. Includes
    /// this replica if it is a voter.
    pub granted: SortedMap<BrokerId, DirectoryId>,
    /// The voters that rejected the vote request.
    pub rejected: SortedSet<BrokerId>,
    /// The time at which this replica stops waiting for replies to its vote or pre-vote requests, and abandons
    /// this election attempt.
    pub deadline: Instant,
    /// The leader that this replica abandoned before it started the pre-vote, if any.
    pub lost_leader: Option<ReplicaKey>,
}

impl Quorum {
    /// Returns the role for this replica while it has no leader. A replica that may campaign is `Unattached`,
    /// and starts its campaign `election_delay` after `now`. Any other replica is an `Observer`.
    pub(super) fn leaderless_role(&self, now: Instant, election_delay: Duration) -> QuorumRole {
        if self.can_campaign() {
            QuorumRole::Unattached(UnattachedState { election_at: now + election_delay, probe_at: now })
        } else {
            QuorumRole::Observer(QuorumObserverState::searching(now))
        }
    }

    /// Returns a randomised time for which a voter waits for a leader before it campaigns.
    fn election_delay(&mut self) -> Duration {
        self.config.election_timeout + self.random.duration_below(self.config.election_timeout)
    }

    fn election_round_duration(&mut self) -> Duration {
        self.config.election_timeout / 4 + self.random.duration_below(self.config.election_timeout / 4)
    }

    /// Moves to a newer epoch whose leader is not known yet, stepping down first if this replica is the leader.
    pub(super) fn enter_epoch(&mut self, now: Now, epoch: LeaderEpoch, out: &mut Outbox<QuorumEffect>) {
        self.leave_leadership("another replica is in a newer epoch", out);
        self.update_vote(VoteRecord { epoch, voted_for: None }, out);
        let delay = self.election_delay();
        self.role = self.leaderless_role(now.mono, delay);
    }

    pub(super) fn handle_unattached_timeout(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let QuorumRole::Unattached(state) = self.role else { return };
        if state.election_at <= now.mono {
            return self.campaign(now, None, out);
        }
        if state.probe_at <= now.mono {
            self.probe_for_leader(out);
            let backoff = self.config.retry_backoff;
            let probe_at = now.mono + backoff + self.random.duration_below(backoff);
            self.role = QuorumRole::Unattached(UnattachedState { probe_at, ..state });
        }
    }

    /// Looks for the leader by sending a fetch to a random other voter, whose reply names the leader if that
    /// voter knows it. If no voters are known, picks a peer that has connected to this node. Does nothing if
    /// there is no peer to choose.
    pub(super) fn probe_for_leader(&mut self, out: &mut Outbox<QuorumEffect>) {
        let local_id = self.local_key.id;
        let mut others: Vec<BrokerId> =
            self.voters().keys().map(|key| key.id).filter(|id| *id != local_id).collect();
        if self.voters().is_empty() {
            others.extend(&self.discovered_peers);
        }
        // A refused leader may return with its current disk, and need not be a voter in the local log.
        others.extend(self.history_conflict.map(|conflict| conflict.leader));
        if others.is_empty() {
            return;
        }
        let to = others[self.random.index_below(others.len())];
        let request = self.build_fetch_request();
        self.send_fetch(to, request, out);
    }

    /// Builds a fetch request at the flushed end of the log. A leader counts the offset of every fetch as an
    /// acknowledgement, even if the fetch only probes for the leader, and a voter must not acknowledge
    /// unflushed records (CQ-02).
    pub(super) fn build_fetch_request(&mut self) -> FetchRequest {
        let offset = planted!(QuorumFetchFlushed, self.log.end, self.log.flushed);
        // The node waits for the leader's verdict on its history, so the leader must not delay that reply.
        let is_awaiting_verdict = self.leader() != self.verified_leader();
        FetchRequest {
            epoch: self.epoch(),
            correlation: self.next_correlation(),
            offset,
            last_epoch: self.log.epoch_before(offset),
            high_watermark: if is_awaiting_verdict { Offset::ZERO } else { self.high_watermark },
        }
    }

    /// Starts a pre-vote, or an election directly if this replica is the sole voter. A replica that may not
    /// campaign becomes an observer instead. `lost_leader` is the leader that this replica has just abandoned,
    /// if any.
    pub(super) fn campaign(
        &mut self,
        now: Now,
        lost_leader: Option<ReplicaKey>,
        out: &mut Outbox<QuorumEffect>,
    ) {
        if !self.can_campaign() {
            self.role = self.leaderless_role(now.mono, Duration::ZERO);
            return;
        }
        if self.is_sole_voter() {
            return self.become_candidate(now, out);
        }
        let election = self.new_election(now, lost_leader);
        self.role = QuorumRole::Prospective(election);
        self.request_votes(true, out);
    }

    fn new_election(&mut self, now: Now, lost_leader: Option<ReplicaKey>) -> ElectionState {
        let deadline = now.mono + self.election_round_duration();
        let own_vote = self.is_voter().then_some((self.local_key.id, self.local_key.directory_id));
        let granted = own_vote.into_iter().collect();
        ElectionState { granted, rejected: SortedSet::new(), deadline, lost_leader }
    }

    fn request_votes(&mut self, is_pre_vote: bool, out: &mut Outbox<QuorumEffect>) {
        let (epoch, end, last_epoch) = (self.epoch(), self.log.end, self.log.last_epoch());
        let others: Vec<ReplicaKey> =
            self.voters().keys().filter(|key| key.id != self.local_key.id).collect();
        for key in others {
            let request =
                VoteRequest { epoch, is_pre_vote, voter_directory_id: key.directory_id, end, last_epoch };
            self.send(key.id, QuorumMessage::Vote(request), out);
        }
    }

    /// Moves to the next epoch as a candidate, votes for this replica, and requests the other votes.
    fn become_candidate(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let epoch = self.epoch().next();
        let election = self.new_election(now, None);
        self.update_vote(VoteRecord { epoch, voted_for: Some(self.local_key) }, out);
        self.role = QuorumRole::Candidate(election);
        if self.is_sole_voter() {
            if self.is_vote_stored() {
                self.become_leader(now, out);
            }
            return;
        }
        out.push(QuorumEffect::Log(QuorumEvent::Campaign { epoch }));
        self.request_votes(false, out);
    }

    /// Whether a pre-vote that has a majority still waits for the other voters. A new process cannot know whether its
    /// disk was rolled back. Together with a lagging voter, it could outvote the only voter that has all committed
    /// records, so it first lets that voter campaign.
    fn awaits_all_voters(&self, election: &ElectionState) -> bool {
        self.cautious_rounds_left > 0 && election.granted.len() < self.voters().len()
    }

    /// Ends a pre-vote or election at its deadline. A pre-vote that has only waited for silent voters succeeds.
    /// Otherwise the next attempt starts after a short random delay, so that competing voters do not collide again.
    pub(super) fn handle_election_timeout(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        if let QuorumRole::Prospective(election) = &self.role {
            let election = election.clone();
            self.track_postponed_election(&election, out);
            if self.has_won_pre_vote(&election) {
                if election.rejected.is_empty() {
                    return self.become_candidate(now, out);
                }
                self.cautious_rounds_left = self.cautious_rounds_left.saturating_sub(1);
            }
        }
        let delay = self.random.duration_below(self.config.election_timeout / 4);
        self.role = self.leaderless_role(now.mono, delay);
    }

    pub(super) fn handle_vote(
        &mut self,
        now: Now,
        from: ReplicaKey,
        request: &VoteRequest,
        out: &mut Outbox<QuorumEffect>,
    ) {
        let is_bootstrap = request.voter_directory_id == DirectoryId::UNKNOWN;
        let is_addressed_to_local = if is_bootstrap {
            !self.is_replacement
        } else {
            request.voter_directory_id == self.local_key.directory_id
        };
        let mut is_granted = false;
        if guard!(QuorumDirectoryId, is_addressed_to_local) && request.epoch >= self.epoch() {
            if request.epoch > self.epoch() {
                self.enter_epoch(now, request.epoch, out);
            }
            is_granted = match request.is_pre_vote {
                _ if self.is_superseded() => false,
                true => self.can_grant_pre_vote(request),
                false => self.try_grant_vote(now, from, request, out),
            };
        } else if !is_addressed_to_local {
            out.push(QuorumEffect::Log(QuorumEvent::VoteForReplacedDisk(from)));
        }
        let reply = VoteReply {
            epoch: self.epoch(),
            leader: self.leader(),
            request_epoch: request.epoch,
            is_pre_vote: request.is_pre_vote,
            is_granted,
        };
        self.send(from.id, QuorumMessage::VoteReply(reply), out);
    }

    /// Returns whether the candidate's log is at least as up to date as the local log, and so contains every
    /// local record that may be committed.
    fn is_up_to_date(&self, request: &VoteRequest) -> bool {
        let is_up_to_date = (request.last_epoch, request.end) >= (self.log.last_epoch(), self.log.end);
        guard!(QuorumVoteLogUpToDate, is_up_to_date)
    }

    /// Decides a pre-vote request. Grants it only if no leader is known to be alive (KIP-996) and the
    /// requester's log is up to date.
    fn can_grant_pre_vote(&self, request: &VoteRequest) -> bool {
        let has_live_leader = match &self.role {
            QuorumRole::Leader(_) => true,
            QuorumRole::Follower(state) => state.has_fetched && self.dead_peer != Some(state.leader.id),
            QuorumRole::Observer(state) => {
                state.leader.is_some_and(|leader| self.dead_peer != Some(leader.id))
            }
            _ => false,
        };
        guard!(QuorumPreVoteNoLeader, !has_live_leader) && self.is_up_to_date(request)
    }

    fn try_grant_vote(
        &mut self,
        now: Now,
        from: ReplicaKey,
        request: &VoteRequest,
        out: &mut Outbox<QuorumEffect>,
    ) -> bool {
        let can_vote = match self.vote.voted_for {
            None => self.leader().is_none(),
            Some(voted_for) => voted_for == from,
        };
        if !guard!(QuorumVoteOnce, can_vote) || !self.is_up_to_date(request) {
            return false;
        }
        if matches!(self.role, QuorumRole::Leader(_)) {
            return false;
        }
        self.update_vote(VoteRecord { epoch: self.epoch(), voted_for: Some(from) }, out);
        let delay = self.election_delay();
        self.role = self.leaderless_role(now.mono, delay);
        true
    }

    pub(super) fn handle_vote_reply(
        &mut self,
        now: Now,
        from: ReplicaKey,
        reply: &VoteReply,
        out: &mut Outbox<QuorumEffect>,
    ) {
        if reply.epoch > self.epoch() {
            return self.learn_leader(now, reply.epoch, reply.leader, out);
        }
        let is_pre_vote = match &self.role {
            QuorumRole::Prospective(_) => true,
            QuorumRole::Candidate(_) => false,
            _ => return,
        };
        let is_current = reply.request_epoch == self.epoch() && reply.is_pre_vote == is_pre_vote;
        if !guard!(QuorumVoteReplyCurrent, is_current) || !self.voters().contains(from) {
            return;
        }
        let (QuorumRole::Prospective(election) | QuorumRole::Candidate(election)) = &mut self.role else {
            return;
        };
        if reply.is_granted {
            election.granted.insert(from.id, from.directory_id);
            return self.count_votes(now, out);
        }
        election.rejected.insert(from.id);
        let reported_leader = reply.leader.filter(|_| reply.epoch == self.vote.epoch);
        if let Some(leader) = reported_leader.filter(|leader| self.dead_peer != Some(leader.id)) {
            // The leader is still active, or other voters still reach it: only this replica was disconnected.
            return self.learn_leader(now, reply.epoch, Some(leader), out);
        }
        self.shorten_round_if_lost(now);
    }

    /// Ends the current pre-vote or election early, after a short random delay, if so many voters have rejected
    /// this replica that it cannot win a majority.
    fn shorten_round_if_lost(&mut self, now: Now) {
        let (len, majority) = (self.voters().len(), self.voters().majority());
        let (QuorumRole::Prospective(election) | QuorumRole::Candidate(election)) = &mut self.role else {
            return;
        };
        if election.rejected.len() > len - majority {
            let delay = self.random.duration_below(self.config.election_timeout / 8);
            election.deadline = election.deadline.min(now.mono + delay);
        }
    }

    /// Returns whether `granted` votes win an election. A majority suffices if the directory ids of all voters
    /// are known (KIP-853). Otherwise a node with a wiped disk could be mistaken for the voter that it
    /// replaced, so the vote must be unanimous.
    fn is_elected(voters: &VoterSet, granted: usize) -> bool {
        let needed = if voters.has_all_directory_ids() { voters.majority() } else { voters.len() };
        guard!(QuorumMajority, granted >= needed)
    }

    fn has_won_pre_vote(&self, election: &ElectionState) -> bool {
        Self::is_elected(self.voters(), election.granted.len()) && self.has_reliable_majority(election)
    }

    pub(super) fn count_votes(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        match &self.role {
            QuorumRole::Prospective(election)
                if self.has_won_pre_vote(election) && !self.awaits_all_voters(election) =>
            {
                self.become_candidate(now, out);
            }
            QuorumRole::Candidate(election) if Self::is_elected(self.voters(), election.granted.len()) => {
                self.become_leader(now, out);
            }
            _ => {}
        }
    }

    /// Makes this replica, which has won an election, the leader, and appends the epoch's `LeaderChange`
    /// record. Also appends a record with the voter set if the log has none or some voters' directory ids were
    /// unknown until they voted. Panics if this replica is not a candidate.
    fn become_leader(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let QuorumRole::Candidate(election) = &self.role else { unreachable!("a leader was a candidate") };
        let granted = election.granted.clone();
        let voters = self.voters().clone();
        let granting: Vec<BrokerId> = granted.keys().copied().collect();
        let change = LeaderChange {
            leader: self.local_key.id,
            voters: voters.keys().map(|key| key.id).collect(),
            granting: granting.clone(),
            nonce: self.term_nonce.wrapping_add_signed(self.epoch().0.into()),
        };
        let mut records = vec![ControlRecord::LeaderChange(change)];
        if !self.log.has_voters_record || !voters.has_all_directory_ids() {
            let pinned = voters.iter().map(|(id, voter)| {
                let directory_id = *granted.get(&id).unwrap_or(&voter.directory_id);
                (id, Voter { directory_id, ..voter.clone() })
            });
            records.push(ControlRecord::Voters(VoterSet::new(pinned)));
        }
        self.history_conflict = None;
        self.record_known_leader();
        let (epoch, epoch_start) = (self.epoch(), self.log.end);
        self.role =
            QuorumRole::Leader(Box::new(QuorumLeaderState::new(epoch_start, granting.clone(), now.mono)));
        out.push(QuorumEffect::Log(QuorumEvent::Elected { epoch, granting }));
        let batch = control_batch(&records, now.wall);
        self.append(now, LogBatch::stamped(&batch, epoch_start, epoch), out);
    }

    /// Applies the epoch and leader that a peer reported. Follows the leader if it is another node, the epoch
    /// is not stale, and no leader is known for it yet. If no other node is named as the leader, enters the
    /// epoch if it is newer.
    pub(super) fn learn_leader(
        &mut self,
        now: Now,
        epoch: LeaderEpoch,
        leader: Option<ReplicaKey>,
        out: &mut Outbox<QuorumEffect>,
    ) {
        match leader.filter(|leader| leader.id != self.local_key.id && *leader != UNKNOWN_CANDIDATE) {
            Some(leader) => self.follow(now, epoch, leader, out),
            None if epoch > self.epoch() => self.enter_epoch(now, epoch, out),
            None => {}
        }
    }

    pub(super) fn handle_begin_epoch(
        &mut self,
        now: Now,
        from: ReplicaKey,
        begin: &BeginEpoch,
        out: &mut Outbox<QuorumEffect>,
    ) {
        if !guard!(QuorumEpochNotStale, begin.epoch >= self.epoch()) {
            return self.announce_recovery(from.id, begin.epoch, out);
        }
        if begin.voter_directory_id != DirectoryId::UNKNOWN
            && begin.voter_directory_id != self.local_key.directory_id
        {
            // The message was addressed to the disk that this replica replaced. The sender is still a valid
            // leader.
            out.push(QuorumEffect::Log(QuorumEvent::ForeignDirectory(self.local_key)));
        }
        self.follow(now, begin.epoch, from, out);
    }

    /// Schedules an election after the leader has resigned with `EndEpoch`. The first successor that the
    /// message lists campaigns immediately, and the other followers wait according to their position in the
    /// list. Ignores the message unless this replica follows the sender in that epoch.
    pub(super) fn handle_end_epoch(&mut self, now: Now, from: ReplicaKey, end: &EndEpoch) {
        let backoff = self.config.retry_backoff;
        let local_id = self.local_key.id;
        let QuorumRole::Follower(state) = &mut self.role else { return };
        if end.epoch != self.vote.epoch || state.leader != from {
            return;
        }
        let rank = end.successors.iter().position(|id| *id == local_id).unwrap_or(end.successors.len());
        let rank = u32::try_from(rank.min(16)).expect("at most 16");
        self.dead_peer = Some(from.id);
        state.leader_expires_at = state.leader_expires_at.min(now.mono + backoff * (2 * rank));
    }

    /// Handles the loss of the link to a peer. If the peer is the leader, its process is presumed dead, and the
    /// followers campaign early, staggered by node id to avoid a split vote.
    pub(super) fn handle_link_down(&mut self, now: Now, peer: BrokerId) {
        self.forget_other_quorum(peer);
        let is_leader = self.leader().is_some_and(|leader| leader.id == peer);
        if !is_leader || peer == self.local_key.id {
            return;
        }
        self.dead_peer = Some(peer);
        let local_id = self.local_key.id;
        let rank = self.voters().keys().filter(|key| key.id != peer && key.id < local_id).count();
        let rank = u32::try_from(rank.min(16)).expect("at most 16");
        let delay = self.config.retry_backoff * (2 * rank)
            + self.random.duration_below(self.config.retry_backoff / 4);
        if let QuorumRole::Follower(state) = &mut self.role {
            state.leader_expires_at = state.leader_expires_at.min(now.mono + delay);
        }
    }
}
