//! Changes to the voter set, one voter at a time (KIP-853).
//!
//! A change starts only after the leader has committed a record of its own epoch, and only while no other
//! change is uncommitted. Otherwise two disjoint majorities could exist. A new voter must catch up before it is
//! added, because a majority that depends on it could not commit anything until then.

use super::control::{ControlRecord, LogBatch, control_batch};
use super::exchange::{QuorumEffect, VoterChangeError};
use super::voters::{ReplicaKey, Voter, VoterSet};
use super::{Quorum, QuorumMessage, QuorumRole};
use crate::guard;
use crate::ids::{BrokerId, Token};
use crate::machine::Outbox;
use crate::time::{Instant, Now};
use crate::voters::ControllerRegistration;
use std::time::Duration;

/// The maximum number of requests that may wait for the same new voter. Duplicates arise because a requester
/// retries when it receives no reply.
const JOIN_WAITERS_MAX: usize = 16;

/// A replica that the leader will add to the voter set once it has caught up.
#[derive(Debug)]
pub(super) struct JoiningVoter {
    id: BrokerId,
    voter: Voter,
    /// The ids (tokens) of the `AddVoter` requests that wait until this replica has been added to the voters.
    pub(super) tokens: Vec<Token>,
    /// The time at which the `AddVoter` requests fail with `NotCaughtUp` if the new voter has not been added
    /// yet.
    deadline: Instant,
}

impl JoiningVoter {
    const fn key(&self) -> ReplicaKey {
        ReplicaKey { id: self.id, directory_id: self.voter.directory_id }
    }
}

impl Quorum {
    pub(super) fn add_voter(
        &mut self,
        now: Now,
        token: Token,
        id: BrokerId,
        voter: Voter,
        catch_up_timeout: Duration,
        out: &mut Outbox<QuorumEffect>,
    ) {
        let key = ReplicaKey { id, directory_id: voter.directory_id };
        if let Some(joining) = self.joining_voter.as_mut().filter(|joining| joining.key() == key)
            && joining.tokens.len() < JOIN_WAITERS_MAX
        {
            joining.tokens.push(token);
            joining.deadline = joining.deadline.max(now.mono + catch_up_timeout);
            return;
        }
        if let Err(error) = self.check_can_add(id) {
            return reply_to_requesters(vec![token], Err(error), out);
        }
        self.joining_voter =
            Some(JoiningVoter { id, voter, tokens: vec![token], deadline: now.mono + catch_up_timeout });
        self.promote_joining_voter(now, out);
        self.expire_joining_voter(now, out);
    }

    pub(super) fn remove_voter(
        &mut self,
        now: Now,
        token: Token,
        voter: ReplicaKey,
        out: &mut Outbox<QuorumEffect>,
    ) {
        match self.check_can_remove(voter) {
            Ok(()) => self.change_voters(now, vec![token], self.voters().without(voter.id), out),
            Err(error) => reply_to_requesters(vec![token], Err(error), out),
        }
    }

    /// Checks that a request to add node `id` would be accepted now.
    pub(crate) fn check_can_add(&self, id: BrokerId) -> Result<(), VoterChangeError> {
        self.check_can_accept_request()?;
        if self.voters().get(id).is_some() { Err(VoterChangeError::Duplicate) } else { Ok(()) }
    }

    /// Checks that a request to remove `voter` would be accepted now.
    pub(crate) fn check_can_remove(&self, voter: ReplicaKey) -> Result<(), VoterChangeError> {
        self.check_can_accept_request()?;
        match self.voters().contains(voter) {
            false => Err(VoterChangeError::Unknown),
            true if self.voters().len() == 1 => Err(VoterChangeError::LastVoter),
            true => Ok(()),
        }
    }

    /// Appends the unchanged voter set, and replies to `token` once it and all earlier records are committed.
    /// [`Quorum::check_can_accept_request`] must have passed.
    pub(crate) fn confirm_voters(&mut self, now: Now, token: Token, out: &mut Outbox<QuorumEffect>) {
        self.change_voters(now, vec![token], self.voters().clone(), out);
    }

    /// Whether the change that `token` requested is appended, but not committed.
    pub(crate) fn is_committing_voter_change(&self, token: Token) -> bool {
        self.pending_voter_change.as_ref().is_some_and(|(tokens, _)| tokens.contains(&token))
    }

    /// Sends the leader the registration of this dedicated controller.
    pub(crate) fn send_registration(
        &mut self,
        leader: BrokerId,
        registration: ControllerRegistration,
        out: &mut Outbox<QuorumEffect>,
    ) {
        self.send(leader, QuorumMessage::RegisterController { epoch: self.epoch(), registration }, out);
    }

    /// Returns the leader and the replicas that have caught up with it, or nothing on another replica.
    pub(crate) fn caught_up_replicas(&self, now: Instant) -> Vec<ReplicaKey> {
        let QuorumRole::Leader(state) = &self.role else { return Vec::new() };
        let others = state.replicas.keys().copied().filter(|key| self.is_caught_up(now, *key));
        others.chain([self.local_key]).collect()
    }

    /// Queues a change of a voter's endpoints, which does not affect majorities. The leader appends it once no
    /// other voter change is in progress. Does nothing if this replica is not the leader or `id` is not a
    /// voter.
    pub(super) fn update_voter(
        &mut self,
        now: Now,
        id: BrokerId,
        voter: Voter,
        out: &mut Outbox<QuorumEffect>,
    ) {
        if matches!(self.role, QuorumRole::Leader(_)) && self.voters().get(id).is_some() {
            self.pending_voter_updates.insert(id, voter);
            self.apply_voter_updates(now, out);
        }
    }

    /// Appends a voters record for the next queued endpoint update, if a voter change is allowed now. Discards
    /// updates that change nothing or name no current voter.
    fn apply_voter_updates(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        while !self.pending_voter_updates.is_empty() && self.check_can_change_voters().is_ok() {
            let (id, voter) = self.pending_voter_updates.pop_first().expect("an update is queued");
            let key = ReplicaKey { id, directory_id: voter.directory_id };
            let has_changed = self.voters().get(id).is_some_and(|current| *current != voter);
            if has_changed && self.voters().contains(key) {
                let voters = self.voters().with(id, voter);
                self.change_voters(now, Vec::new(), voters, out);
            }
        }
    }

    /// Checks that the voter set may change now: this replica is the leader, it has committed a record of its
    /// epoch, and no earlier voter change is uncommitted.
    fn check_can_change_voters(&self) -> Result<(), VoterChangeError> {
        if !matches!(self.role, QuorumRole::Leader(_)) {
            return Err(VoterChangeError::NotLeader);
        }
        if !guard!(QuorumVoterChangeOwnEpoch, self.is_active()) {
            return Err(VoterChangeError::Busy);
        }
        let is_committed = self.log.voters.last_change_offset().is_none_or(|at| at < self.high_watermark);
        if !guard!(QuorumVoterChangeAlone, is_committed && self.pending_voter_change.is_none()) {
            return Err(VoterChangeError::Busy);
        }
        Ok(())
    }

    /// Checks that an operator's add or remove request may start: the voter set may change, and no new voter is
    /// still catching up.
    pub(crate) fn check_can_accept_request(&self) -> Result<(), VoterChangeError> {
        self.check_can_change_voters()?;
        if self.joining_voter.is_some() { Err(VoterChangeError::Busy) } else { Ok(()) }
    }

    /// Returns whether the replica reached the leader's log end within the last fetch timeout, so that adding
    /// it as a voter would not stall commits.
    fn is_caught_up(&self, now: Instant, key: ReplicaKey) -> bool {
        let QuorumRole::Leader(state) = &self.role else { return false };
        let caught_up_at = state.replicas.get(&key).and_then(|caught_up_at| caught_up_at.caught_up_at);
        caught_up_at.is_some_and(|at| at + self.config.fetch_timeout > now)
    }

    /// Adds the replica that an `AddVoter` request is waiting for to the voter set, if that replica has caught
    /// up and a voter change is allowed now.
    pub(super) fn promote_joining_voter(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let is_ready =
            self.joining_voter.as_ref().is_some_and(|joining| self.is_caught_up(now.mono, joining.key()));
        if !is_ready || self.check_can_change_voters().is_err() {
            return;
        }
        let Some(JoiningVoter { id, voter, tokens, .. }) = self.joining_voter.take() else { return };
        let voters = self.voters().with(id, voter);
        self.change_voters(now, tokens, voters, out);
    }

    pub(super) fn joining_deadline(&self) -> Option<Instant> {
        self.joining_voter.as_ref().map(|joining| joining.deadline)
    }

    /// Fails the pending `AddVoter` requests with `NotCaughtUp` if the new voter has not been added by their
    /// deadline.
    pub(super) fn expire_joining_voter(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        if let Some(joining) = self.joining_voter.take_if(|joining| joining.deadline <= now.mono) {
            reply_to_requesters(joining.tokens, Err(VoterChangeError::NotCaughtUp), out);
        }
    }

    fn change_voters(
        &mut self,
        now: Now,
        tokens: Vec<Token>,
        voters: VoterSet,
        out: &mut Outbox<QuorumEffect>,
    ) {
        let offset = self.log.end;
        self.pending_voter_change = Some((tokens, offset)).filter(|(tokens, _)| !tokens.is_empty());
        let batch = control_batch(&[ControlRecord::Voters(voters)], now.wall);
        self.append(now, LogBatch::stamped(&batch, offset, self.epoch()), out);
        self.advance_high_watermark(now, out);
    }

    /// Replies to the requesters of a voter change once it is committed. A leader that removed itself resigns
    /// at that point; otherwise the leader starts the next queued update of a voter's endpoints. Called when
    /// the high watermark advances.
    pub(super) fn finish_voter_change(&mut self, now: Now, out: &mut Outbox<QuorumEffect>) {
        let high_watermark = self.high_watermark;
        if let Some((tokens, _)) = self.pending_voter_change.take_if(|(_, offset)| *offset < high_watermark) {
            reply_to_requesters(tokens, Ok(()), out);
        }
        let is_committed = self.log.voters.last_change_offset().is_none_or(|at| at < self.high_watermark);
        if is_committed && !self.is_voter() {
            self.serve_parked_fetches(now, out);
            return self.resign(now, "the node is no longer a voter", out);
        }
        self.apply_voter_updates(now, out);
    }
}

fn reply_to_requesters(
    tokens: Vec<Token>,
    result: Result<(), VoterChangeError>,
    out: &mut Outbox<QuorumEffect>,
) {
    for token in tokens {
        out.push(QuorumEffect::VoterChange { token, result });
    }
}
