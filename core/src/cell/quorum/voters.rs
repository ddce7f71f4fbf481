//! Connects the [voter decisions](crate::voters) to the quorum, and orders them with operators' requests.

use super::{QuorumCell, QuorumStepOutput};
use crate::ids::{BrokerId, Token};
use crate::machine::Machine;
use crate::quorum::AddressListing;
use crate::quorum::{QuorumEffect, QuorumInput, QuorumMessage, ReplicaKey, VoterChangeError};
use crate::time::{Instant, Now};
use crate::voters::{
    AlterMembership, ControllerRegistration, Departures, INTERNAL_TOKEN, MembershipAction,
    ProposedVoterChange, VoteChoice, VoterSettings, VoterStep,
};
use std::time::Duration;

/// The maximum number of operators' requests that wait for the commit of the controller's own change.
const QUEUED_REQUESTS_MAX: usize = 16;

impl<T, V> QuorumCell<T, V> {
    /// Sets the local node's configuration. Call it before the node contacts its peers.
    pub fn configure_voters(&mut self, settings: VoterSettings) {
        self.supervisor.settings = settings;
    }

    /// Records whether this node can connect to the address of `peer`. A node that only connects outwards would
    /// miss elections, so the controller does not make it a voter.
    pub fn set_peer_reachable(&mut self, peer: BrokerId, is_reachable: bool) {
        if is_reachable {
            self.supervisor.unreachable.remove(&peer);
        } else {
            self.supervisor.unreachable.insert(peer);
        }
    }

    /// See [`Quorum::set_address_listing`](crate::quorum::Quorum::set_address_listing).
    pub fn set_address_listing(&mut self, peer: BrokerId, listing: AddressListing) {
        self.quorum.set_address_listing(peer, listing);
    }

    /// See [`Quorum::set_disk_lost`](crate::quorum::Quorum::set_disk_lost).
    pub const fn set_disk_lost(&mut self, is_lost: bool) {
        self.quorum.set_disk_lost(is_lost);
    }

    /// Returns the change of voters that is in progress or proposed, if this node is the active controller.
    pub fn proposed_voter_change(&self, now: Instant) -> Option<ProposedVoterChange> {
        if !self.quorum.is_active() {
            return None;
        }
        self.supervisor.proposed_change(&self.quorum, self.controller.latest(), now)
    }

    /// Handles [`IsVoteMoving`](crate::voters::IsVoteMoving), if this node is the active controller.
    pub fn is_vote_moving(&self, id: BrokerId, now: Instant) -> Option<bool> {
        let image = self.controller.latest();
        self.quorum.is_active().then(|| self.supervisor.is_vote_moving(&self.quorum, image, id, now))
    }

    /// Returns the nodes that are leaving service, if this node is the active controller.
    pub fn departures(&self, now: Instant) -> Option<Departures> {
        let image = self.controller.latest();
        self.quorum.is_active().then(|| self.supervisor.departures(&self.quorum, image, now))
    }

    /// Passes `input` to the quorum, after any voter decision that it triggers.
    pub(super) fn handle_input(&mut self, now: Now, input: QuorumInput) {
        if let QuorumInput::AddVoter { token, .. } | QuorumInput::RemoveVoter { token, .. } = input {
            self.queue_voter_request(token, input);
            return self.start_voter_requests(now);
        }
        self.start_voter_requests(now);
        if let QuorumInput::Received { from, message, .. } = &input {
            match message {
                QuorumMessage::Fetch(_) => self.supervise_voters(now, *from),
                QuorumMessage::RegisterController { epoch, registration }
                    if *epoch == self.quorum.epoch() =>
                {
                    self.register_controller(now, from.id, registration.clone());
                }
                _ => {}
            }
            self.register_local_controller(now);
        }
        self.quorum.handle(now, input, &mut self.outbox);
    }

    /// Passes the outcome of a step to the supervisor.
    pub(super) fn observe_step(&mut self, now: Now, output: &QuorumStepOutput<T, V>) {
        for committed in &output.committed {
            self.supervisor.observe(now.mono, committed);
        }
        if output.is_elected {
            self.supervisor.on_elected(&self.quorum, self.controller.latest(), now.mono);
        }
    }

    /// Whether this node may append records now. The controller counts the offsets of a control batch only when
    /// the cell executes the append.
    fn can_append(&self) -> bool {
        self.quorum.is_active() && self.controller.latest().offset() == self.quorum.log_end()
    }

    fn queue_voter_request(&mut self, token: Token, request: QuorumInput) {
        if self.voter_requests.len() < QUEUED_REQUESTS_MAX {
            self.voter_requests.push_back(request);
        } else {
            self.outbox.push(QuorumEffect::VoterChange { token, result: Err(VoterChangeError::Busy) });
        }
    }

    /// Starts the queued requests of operators. They wait while the controller's own change is uncommitted,
    /// because a script that changes one voter at a time does not expect a conflict.
    pub(super) fn start_voter_requests(&mut self, now: Now) {
        while !self.must_delay_voter_requests()
            && let Some(request) = self.voter_requests.pop_front()
        {
            self.start_voter_request(now, request);
        }
    }

    fn must_delay_voter_requests(&self) -> bool {
        self.quorum.is_active()
            && (!self.can_append() || self.quorum.is_committing_voter_change(INTERNAL_TOKEN))
    }

    fn start_voter_request(&mut self, now: Now, request: QuorumInput) {
        let image = self.controller.latest();
        if let QuorumInput::AddVoter { token, id, ref voter, .. } = request
            && image.membership().choice(id) == Some(VoteChoice::Promoted)
            && self.quorum.voters().contains(ReplicaKey { id, directory_id: voter.directory_id })
            && self.quorum.check_can_accept_request().is_ok()
        {
            let pin = AlterMembership { node: id, action: MembershipAction::Pin };
            let records = pin.plan(image, self.quorum.voters()).records;
            self.append(now, records);
            return self.quorum.confirm_voters(now, token, &mut self.outbox);
        }
        let records = self.supervisor.record_choice(&self.quorum, image, &request);
        if !records.is_empty() {
            self.append(now, records);
        }
        self.quorum.handle(now, request, &mut self.outbox);
    }

    fn supervise_voters(&mut self, now: Now, from: ReplicaKey) {
        if !self.can_append() || self.quorum.check_can_accept_request().is_err() {
            return;
        }
        let token = INTERNAL_TOKEN;
        let input = match self.supervisor.next_step(&self.quorum, self.controller.latest(), from, now.mono) {
            None => return,
            Some(VoterStep::AppendRecord(record)) => {
                self.append(now, vec![record]);
                return;
            }
            Some(VoterStep::RemoveVoter(voter)) => QuorumInput::RemoveVoter { token, voter },
            Some(VoterStep::AddVoter(id, voter)) => {
                QuorumInput::AddVoter { token, id, voter, catch_up_timeout: Duration::ZERO }
            }
        };
        self.quorum.handle(now, input, &mut self.outbox);
    }

    /// A dedicated controller repeats its registration until it finds it in the committed metadata.
    fn register_local_controller(&mut self, now: Now) {
        let id = self.quorum.local_key().id;
        let Some(leader) = self.quorum.verified_leader() else { return };
        let Some(registration) = self.supervisor.take_due_registration(id, self.controller.image(), now.mono)
        else {
            return;
        };
        if leader.id == id {
            self.register_controller(now, id, registration);
        } else {
            self.quorum.send_registration(leader.id, registration, &mut self.outbox);
        }
    }

    fn register_controller(&mut self, now: Now, id: BrokerId, registration: ControllerRegistration) {
        let image = self.controller.latest();
        let is_broker = image.broker(id).is_some_and(|broker| broker.is_active());
        if !self.can_append() || is_broker {
            return;
        }
        let record = image.update_membership(|membership| {
            membership.controllers.insert(id, registration);
        });
        if let Some(record) = record {
            self.append(now, vec![record]);
        }
    }
}
