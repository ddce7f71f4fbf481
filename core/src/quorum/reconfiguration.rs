//! Changes to the voter set, one voter at a time (KIP-853).
//!
//! A change starts only after the leader has committed a record of its own epoch, and only while no other
//! change is uncommitted. Otherwise two disjoint majorities could exist. A new voter must catch up before it is
//! added, because a majority that depends on it could not commit anything until then.

use super::control::{ControlRecord, LogBatch, control_batch};
use super::exchange::{Effect, VoterChangeError};
use super::voters::{ReplicaKey, Voter, VoterSet};
use super::{Quorum, Role};
use crate::guard;
use crate::ids::{BrokerId, Token};
use crate::machine::Outbox;
use crate::time::{Instant, Now};
use std::time::Duration;

/// The maximum number of requests that may wait for the same new voter. Duplicates arise because a requester
/// retries when it receives no reply.
const WAITING_MAX: usize = 16;

/// A replica that the leader will add to the voter set once it has caught up.
#[derive(Debug)]
pub(super) struct Joining {
    id: BrokerId,
    voter: Voter,
    /// The tokens of the `AddVoter` requests that wait for this replica.
    pub(super) tokens: Vec<Token>,
    /// The time at which the waiting requests fail with `NotCaughtUp`.
    until: Instant,
}

impl Joining {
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
        wait: Duration,
        out: &mut Outbox<Effect>,
    ) {
        let key = ReplicaKey { id, directory_id: voter.directory_id };
        if let Some(joining) = self.joining.as_mut().filter(|joining| joining.key() == key)
            && joining.tokens.len() < WAITING_MAX
        {
            joining.tokens.push(token);
            joining.until = joining.until.max(now.mono + wait);
            return;
        }
        let checked = self.check_no_other().and_then(|()| match self.voters().get(id) {
            Some(_) => Err(VoterChangeError::Duplicate),
            None => Ok(()),
        });
        if let Err(error) = checked {
            return answer(vec![token], Err(error), out);
        }
        self.joining = Some(Joining { id, voter, tokens: vec![token], until: now.mono + wait });
        self.let_join(now, out);
        self.give_joining_up(now, out);
    }

    pub(super) fn remove_voter(
        &mut self,
        now: Now,
        token: Token,
        voter: ReplicaKey,
        out: &mut Outbox<Effect>,
    ) {
        let checked = self.check_no_other().and_then(|()| match self.voters().contains(voter) {
            false => Err(VoterChangeError::Unknown),
            true if self.voters().len() == 1 => Err(VoterChangeError::LastVoter),
            true => Ok(self.voters().without(voter.id)),
        });
        match checked {
            Ok(voters) => self.change_voters(now, vec![token], voters, out),
            Err(error) => answer(vec![token], Err(error), out),
        }
    }

    /// Queues a change of a voter's endpoints, which does not affect majorities. The leader appends it once no
    /// other voter change is in progress.
    pub(super) fn update_voter(&mut self, now: Now, id: BrokerId, voter: Voter, out: &mut Outbox<Effect>) {
        if matches!(self.role, Role::Leader(_)) && self.voters().get(id).is_some() {
            self.moved.insert(id, voter);
            self.let_move(now, out);
        }
    }

    /// Appends a voters record for the next queued endpoint update, if a voter change is allowed now. Discards
    /// updates that change nothing or name no current voter.
    fn let_move(&mut self, now: Now, out: &mut Outbox<Effect>) {
        while !self.moved.is_empty() && self.check_change().is_ok() {
            let (id, voter) = self.moved.pop_first().expect("an update is queued");
            let key = ReplicaKey { id, directory_id: voter.directory_id };
            let is_other = self.voters().get(id).is_some_and(|known| *known != voter);
            if is_other && self.voters().contains(key) {
                let voters = self.voters().with(id, voter);
                self.change_voters(now, Vec::new(), voters, out);
            }
        }
    }

    /// Checks that the voter set may change now: this replica is the active leader, and no earlier change is
    /// uncommitted.
    fn check_change(&self) -> Result<(), VoterChangeError> {
        if !matches!(self.role, Role::Leader(_)) {
            return Err(VoterChangeError::NotLeader);
        }
        if !guard!(QuorumVoterChangeOwnEpoch, self.is_active()) {
            return Err(VoterChangeError::Busy);
        }
        let is_committed = self.log.voters.changed_at().is_none_or(|at| at < self.high_watermark);
        if !guard!(QuorumVoterChangeAlone, is_committed && self.change.is_none()) {
            return Err(VoterChangeError::Busy);
        }
        Ok(())
    }

    /// Checks that an operator's add or remove request may start: the voter set may change, and no new voter is
    /// still catching up.
    fn check_no_other(&self) -> Result<(), VoterChangeError> {
        self.check_change()?;
        if self.joining.is_some() { Err(VoterChangeError::Busy) } else { Ok(()) }
    }

    /// Returns whether the replica reached the leader's log end within the last fetch timeout, so that adding
    /// it as a voter would not stall commits.
    fn is_caught_up(&self, now: Now, key: ReplicaKey) -> bool {
        let Role::Leader(state) = &self.role else { return false };
        let known = state.replicas.get(&key).and_then(|known| known.caught_up_at);
        known.is_some_and(|at| at + self.config.fetch_timeout > now.mono)
    }

    /// Adds the joining replica to the voter set if it has caught up and a voter change is allowed now.
    pub(super) fn let_join(&mut self, now: Now, out: &mut Outbox<Effect>) {
        let is_ready = self.joining.as_ref().is_some_and(|joining| self.is_caught_up(now, joining.key()));
        if !is_ready || self.check_change().is_err() {
            return;
        }
        let Some(Joining { id, voter, tokens, .. }) = self.joining.take() else { return };
        let voters = self.voters().with(id, voter);
        self.change_voters(now, tokens, voters, out);
    }

    pub(super) fn joining_deadline(&self) -> Option<Instant> {
        self.joining.as_ref().map(|joining| joining.until)
    }

    /// Fails the pending `AddVoter` requests with `NotCaughtUp` if the joining replica's deadline has passed.
    pub(super) fn give_joining_up(&mut self, now: Now, out: &mut Outbox<Effect>) {
        if let Some(joining) = self.joining.take_if(|joining| joining.until <= now.mono) {
            answer(joining.tokens, Err(VoterChangeError::NotCaughtUp), out);
        }
    }

    fn change_voters(&mut self, now: Now, tokens: Vec<Token>, voters: VoterSet, out: &mut Outbox<Effect>) {
        let offset = self.log.end;
        self.change = Some((tokens, offset)).filter(|(tokens, _)| !tokens.is_empty());
        let batch = control_batch(&[ControlRecord::Voters(voters)], now.wall);
        self.append(now, LogBatch::stamped(&batch, offset, self.epoch()), out);
        self.advance_high_watermark(now, out);
    }

    /// Replies to the requesters of a voter change once it is committed. A leader that removed itself resigns
    /// at that point.
    pub(super) fn finish_voter_change(&mut self, now: Now, out: &mut Outbox<Effect>) {
        let high_watermark = self.high_watermark;
        if let Some((tokens, _)) = self.change.take_if(|(_, offset)| *offset < high_watermark) {
            answer(tokens, Ok(()), out);
        }
        let is_committed = self.log.voters.changed_at().is_none_or(|at| at < self.high_watermark);
        if is_committed && !self.is_voter() {
            self.serve_parked(now, out);
            return self.resign(now, "it is no voter any more", out);
        }
        self.let_move(now, out);
    }
}

fn answer(tokens: Vec<Token>, result: Result<(), VoterChangeError>, out: &mut Outbox<Effect>) {
    for token in tokens {
        out.push(Effect::VoterChange { token, result });
    }
}
