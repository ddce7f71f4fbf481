//! Admits one process for each node id, as [`IdChallenges`](highwater_core::transport::IdChallenges) decides.

use super::{ADDRESSES_MAX, PeerEntry, PeerTable};
use crate::peer::link::LinkCloseReason;
use highwater_core::ids::BrokerId;
use highwater_core::time::Instant as CoreInstant;
use highwater_core::transport::{
    AddressCheck, HandshakeRejection, Hello, LinkMessage, LocalPeer, PeerAddress, PeerIdentity, TrafficClass,
    must_displace,
};
use std::time::Duration;
use tokio::time::Instant;

impl PeerTable {
    /// Rejects `caller` while another process holds its node id, and probes that process.
    ///
    /// Only control connections hold an id. A bulk connection may notice its end late, because its runtime can
    /// wait for a disk.
    pub(super) fn admit_process(
        &mut self,
        local: &LocalPeer,
        caller: &PeerIdentity,
    ) -> Result<(), HandshakeRejection> {
        let uptime = self.started_at.elapsed();
        if *caller == local.identity {
            // This node's former address still leads to this process.
            return Err(HandshakeRejection::IdInUse { id: caller.id, directory_id: caller.directory_id });
        }
        if caller.id == local.identity.id {
            self.peers.entry(caller.id).or_default().duplicate_rejected_at = Some(Instant::now());
            return Err(HandshakeRejection::DuplicateProcess { holder_uptime: uptime });
        }
        let Some(peer) = self.peers.get_mut(&caller.id) else { return Ok(()) };
        let control_links = peer.links.iter().filter(|link| link.class == TrafficClass::Control);
        let Some(holder) = control_links.clone().next_back() else { return Ok(()) };
        let decision = peer.challenges.admit(CoreInstant::ZERO + uptime, &holder.peer, caller);
        match decision {
            Ok(()) => {}
            Err(HandshakeRejection::Busy) => {
                let probe = LinkMessage::Probe { challenger: caller.incarnation };
                for link in control_links {
                    // The caller's next attempt repeats a probe that is lost.
                    let _ = link.queue.push(probe.to_frame().into());
                }
            }
            Err(_) => peer.duplicate_rejected_at = Some(Instant::now()),
        }
        decision
    }

    /// Closes the connections of the process that holds the id of `hello`'s sender, if [`must_displace`] says so. Returns
    /// whether it has done that. The sender is admitted at a later attempt, once those connections have ended.
    pub(super) fn displace_holder(&mut self, hello: &Hello, known: &[PeerAddress]) -> bool {
        let Some(peer) = self.peers.get_mut(&hello.from.id) else { return false };
        let Some(caller_address) = &hello.address else { return false };
        let is_holder = peer.links.iter().any(|link| link.peer == hello.from);
        let holder_addresses = Vec::from_iter(peer.links.iter().map(|link| link.address.as_ref()));
        if is_holder || !must_displace(caller_address, &holder_addresses, known) {
            return false;
        }
        peer.links.iter().for_each(|link| link.queue.close(LinkCloseReason::Superseded));
        // The displaced process must now wait for a dial to the known addresses, like any other newcomer.
        peer.address_check = AddressCheck::default();
        true
    }

    /// Whether `caller` at `address` must wait until the `known` addresses of its node have been dialed. If the id
    /// has a holder, [`Self::admit_process`] decides at once.
    pub(in crate::peer) fn must_wait(
        &self,
        caller: &PeerIdentity,
        address: Option<&PeerAddress>,
        known: &[PeerAddress],
    ) -> bool {
        let undialed = PeerEntry::default();
        let peer = self.peers.get(&caller.id).unwrap_or(&undialed);
        let mut known = known.to_vec();
        if let Some(dial_state) = &peer.dial_state {
            // An address that newer candidates have displaced is never dialed.
            known.retain(|known| {
                dial_state.addresses.len() < ADDRESSES_MAX || dial_state.addresses.contains(known)
            });
        }
        let has_holder = peer.links.iter().any(|link| link.class == TrafficClass::Control);
        !self.is_stopped && !has_holder && peer.address_check.must_wait(caller, address, &known)
    }

    pub(in crate::peer) fn record_vacancy(&mut self, id: BrokerId, address: &PeerAddress, is_vacant: bool) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.address_check.record_failed_dial(address, is_vacant);
        }
    }

    /// Lets a caller at a `known` address retry, if `rejection` would stop it in favour of a holder elsewhere.
    pub(super) fn spare_known_address(
        &self,
        hello: &Hello,
        known: &[PeerAddress],
        rejection: HandshakeRejection,
    ) -> HandshakeRejection {
        if matches!(rejection, HandshakeRejection::DuplicateProcess { .. })
            && hello.address.as_ref().is_some_and(|address| known.contains(address))
            && let Some(peer) = self.peers.get(&hello.from.id)
            && let Some(holder) = peer.links.last()
            && peer.links.iter().all(|link| link.address != hello.address)
        {
            return HandshakeRejection::IdInUse {
                id: holder.peer.id,
                directory_id: holder.peer.directory_id,
            };
        }
        rejection
    }

    pub(in crate::peer) fn record_probe_reply(
        &mut self,
        from: &PeerIdentity,
        challenger: [u8; 16],
        uptime: Duration,
    ) {
        let now = CoreInstant::ZERO + self.started_at.elapsed();
        if let Some(peer) = self.peers.get_mut(&from.id) {
            peer.challenges.record_reply(now, from, challenger, uptime);
        }
    }
}
