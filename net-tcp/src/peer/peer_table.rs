//! The peer table, which tracks each peer's addresses and connections. It selects the connection for each
//! outgoing frame and decides which handshakes to accept. It performs no I/O.

use super::link::LinkCloseReason;
use super::queue::SendQueue;
use super::{DialTarget, QueueLimits};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_core::transport::{
    AcceptedHandshake, HandshakeRejection, Hello, HelloReply, LinkMessage, LocalPeer, PeerAddress,
    PeerIdentity, SendError, TrafficClass,
};
use std::sync::Arc;
use tokio::sync::{Notify, watch};

/// The addresses, dial state and established connections of all known peers.
#[derive(Default)]
pub(super) struct PeerTable {
    peers: SortedMap<BrokerId, PeerEntry>,
    accepted_count: usize,
    is_stopped: bool,
}

/// The dial state and established connections of one peer.
#[derive(Default)]
struct PeerEntry {
    dial_state: Option<DialState>,
    /// The peer's incarnation id at the time of this node's last successful dial.
    dialed_incarnation: Option<[u8; 16]>,
    /// The peer's new address, which this node forwards to its other peers. Set when the peer advertises an
    /// unknown address in its handshake, unless this node already has an outgoing connection to that process.
    moved_to: Option<PeerAddress>,
    /// The peer's established connections, oldest first.
    links: Vec<LinkEntry>,
}

/// The maximum number of candidate addresses stored for one peer.
const ADDRESSES_MAX: usize = 8;

/// The candidate addresses and outgoing connections of a peer that this node dials.
struct DialState {
    /// The peer's candidate addresses; never empty. The preferred address, which was most recently reached or
    /// set, comes first. The others are fallbacks.
    addresses: Vec<PeerAddress>,
    /// Dropping this sender cancels the peer's dialer tasks. That happens when the peer gets a new address or
    /// is removed.
    _cancel_on_drop: watch::Sender<()>,
    retry_now: Arc<Notify>,
    /// The send queue of the current dial attempt or outgoing connection, for each of the two connections to
    /// the peer, indexed by `TrafficClass`. `None` before the first attempt and between attempts.
    queues: [Option<Arc<SendQueue>>; 2],
    /// Whether the last dial attempt ended with an I/O error during the handshake, typically because the peer
    /// closed the connection. Has one entry for each of the two connections to the peer, indexed by
    /// `TrafficClass`.
    is_handshake_aborted: [bool; 2],
}

/// The peer table's record of one established connection.
struct LinkEntry {
    peer: PeerIdentity,
    class: TrafficClass,
    is_accepted: bool,
    queue: Arc<SendQueue>,
}

/// One attempt to dial a peer: the address to try, and the queue in which frames wait for the outcome.
pub(super) struct DialAttempt {
    pub(super) address: PeerAddress,
    /// Whether the attempt uses the peer's preferred address, which was most recently reached or set.
    pub(super) is_preferred: bool,
    /// Whether no other candidate address of the peer remains to be tried, so that the dialer backs off if this
    /// attempt fails.
    pub(super) is_last_in_round: bool,
    pub(super) queue: Arc<SendQueue>,
}

impl PeerTable {
    /// Selects the send queue for frames of `class` to peer `to`. Fails if the peer is unknown or has no usable
    /// connection.
    ///
    /// The connection that this node dialed is preferred, unless the last dial attempt was aborted during the
    /// handshake. An accepted connection is usable only if the peer has no known address, or if this node has
    /// not yet dialed the peer's current incarnation. A peer that restarts at a new address thus receives
    /// replies before it can announce that address. In other cases there is no fallback, because frames stalled
    /// on one connection would arrive after later frames on the other.
    pub(super) fn queue_to(&self, to: BrokerId, class: TrafficClass) -> Result<Arc<SendQueue>, SendError> {
        let peer = self.peers.get(&to).ok_or(SendError::UnknownPeer)?;
        let dialed = peer.dial_state.as_ref().and_then(|dialed| dialed.queues[class as usize].as_ref());
        let is_usable = |link: &&LinkEntry| {
            let is_unreached =
                peer.dial_state.is_none() || peer.dialed_incarnation != Some(link.peer.incarnation);
            is_unreached && link.is_accepted && link.class == class
        };
        let accepted = peer.links.iter().rev().find(is_usable);
        let accepted = accepted.map(|link| &link.queue);
        // A broker that requires secure peer connections can dial a plaintext controller, but aborts each
        // handshake from it. Frames queued for such attempts would be lost, so prefer the accepted connection.
        let is_handshake_aborted =
            peer.dial_state.as_ref().is_some_and(|dialed| dialed.is_handshake_aborted[class as usize]);
        let queue = if is_handshake_aborted { accepted.or(dialed) } else { dialed.or(accepted) };
        queue.cloned().ok_or(SendError::NotConnected)
    }

    /// Records whether the latest dial attempt for `class` was aborted during the handshake.
    pub(super) fn record_attempt(
        &mut self,
        target: &DialTarget,
        class: TrafficClass,
        is_handshake_aborted: bool,
    ) {
        if let Some(dial_state) = self.dial_state_mut(target) {
            dial_state.is_handshake_aborted[class as usize] = is_handshake_aborted;
        }
    }

    /// Sets a peer's address, or stops dialing the peer if `address` is `None`. Does nothing after the
    /// transport has stopped.
    ///
    /// A new address becomes the preferred one: the old dialer tasks are cancelled, and the caller must spawn
    /// new ones for the returned target. An address that is already a candidate becomes the preferred one only
    /// if there is no outgoing connection to the peer, and the result is `None`.
    pub(super) fn set_address(&mut self, id: BrokerId, address: Option<PeerAddress>) -> Option<DialTarget> {
        if self.is_stopped {
            return None;
        }
        let peer = self.peers.entry(id).or_default();
        let Some(address) = address else {
            if let Some(previous) = peer.dial_state.take() {
                previous.close(&LinkCloseReason::AddressChanged);
            }
            self.remove_if_unused(id);
            return None;
        };
        let mut addresses = vec![address];
        if let Some(dial_state) = &mut peer.dial_state {
            if let Some(index) = dial_state.addresses.iter().position(|known| *known == addresses[0]) {
                // The address is already a candidate. Prefer it only if there is no outgoing connection, which
                // would prove that the current address works.
                if !peer.links.iter().any(|link| !link.is_accepted) {
                    dial_state.addresses[..=index].rotate_right(1);
                    dial_state.retry_now.notify_waiters();
                }
                return None;
            }
            dial_state.close(&LinkCloseReason::AddressChanged);
            addresses.append(&mut dial_state.addresses);
            addresses.truncate(ADDRESSES_MAX);
        }
        let (sender, cancelled) = watch::channel(());
        let retry_now = Arc::new(Notify::new());
        peer.dial_state = Some(DialState {
            addresses,
            _cancel_on_drop: sender,
            retry_now: retry_now.clone(),
            queues: [None, None],
            is_handshake_aborted: [false; 2],
        });
        Some(DialTarget { peer: id, cancelled, retry_now })
    }

    /// Adds a fallback address for a peer. If the peer had no address, returns the target for which the caller
    /// must spawn dialers.
    pub(super) fn add_candidate_address(&mut self, id: BrokerId, address: PeerAddress) -> Option<DialTarget> {
        let known = self.peers.get_mut(&id).and_then(|peer| peer.dial_state.as_mut());
        let Some(DialState { addresses, retry_now, .. }) = known else {
            return self.set_address(id, Some(address));
        };
        if !addresses.contains(&address) {
            addresses.truncate(ADDRESSES_MAX - 1);
            addresses.push(address);
            retry_now.notify_waiters();
        }
        None
    }

    /// Returns the preferred address of each peer that has an address.
    pub(super) fn addresses(&self) -> Vec<(BrokerId, PeerAddress)> {
        let address =
            |peer: &PeerEntry| peer.dial_state.as_ref().map(|dial_state| dial_state.addresses[0].clone());
        self.peers.iter().filter_map(|(id, peer)| Some((*id, address(peer)?))).collect()
    }

    /// Applies the address that a peer advertised in its handshake. If the address is new and replaces the
    /// preferred one, returns the target for which the caller must spawn dialer tasks.
    ///
    /// Does nothing for a peer that this node does not dial. If this node already has an outgoing connection to
    /// the same incarnation, the address becomes only a fallback, because a peer's advertised address may be
    /// unreachable from here.
    pub(super) fn apply_advertised_address(
        &mut self,
        from: &PeerIdentity,
        address: &PeerAddress,
    ) -> Option<DialTarget> {
        let peer = self.peers.get_mut(&from.id)?;
        let is_known = peer.dial_state.as_ref()?.addresses.contains(address);
        let is_reached =
            peer.links.iter().any(|link| !link.is_accepted && link.peer.incarnation == from.incarnation);
        if is_reached {
            return self.add_candidate_address(from.id, address.clone());
        }
        if is_known {
            peer.moved_to.take_if(|moved_to| moved_to != address);
        } else {
            peer.moved_to = Some(address.clone());
            self.broadcast(from.id, &LinkMessage::Moved { peer: from.id, to: address.clone() });
        }
        self.set_address(from.id, Some(address.clone()))
    }

    /// Sends `message` to every connected peer other than `except`, on one control connection each.
    fn broadcast(&self, except: BrokerId, message: &LinkMessage) {
        for peer in self.peers.iter().filter(|(id, _)| **id != except).map(|(_, peer)| peer) {
            if let Some(link) = peer.links.iter().rev().find(|link| link.class == TrafficClass::Control) {
                // If the connection is closing, the peer receives the address change when it reconnects.
                let _ = link.queue.push(message.to_frame().into());
            }
        }
    }

    /// Sends a newly connected peer the new addresses of all other peers that have moved.
    fn send_moved_addresses(&self, to: BrokerId, queue: &SendQueue) {
        for (id, peer) in self.peers.iter().filter(|(id, _)| **id != to) {
            if let Some(address) = &peer.moved_to {
                let _ = queue.push(LinkMessage::Moved { peer: *id, to: address.clone() }.to_frame().into());
            }
        }
    }

    /// Adds an address for peer `id` that a third node reported, as a fallback. Does nothing unless this node
    /// dials that peer.
    pub(super) fn apply_reported_address(&mut self, id: BrokerId, address: PeerAddress) {
        if self.peers.get(&id).is_some_and(|peer| peer.dial_state.is_some()) {
            self.add_candidate_address(id, address);
        }
    }

    /// Starts a dial attempt at the peer's first candidate address that is not in `excluded`, or else at its
    /// preferred address. From now on, frames of `class` for the peer can wait in the attempt's queue. Returns
    /// `None` if `target` has been cancelled.
    pub(super) fn start_dial(
        &mut self,
        target: &DialTarget,
        class: TrafficClass,
        limits: QueueLimits,
        excluded: &[PeerAddress],
    ) -> Option<DialAttempt> {
        let dial_state = self.dial_state_mut(target)?;
        let queue = Arc::new(SendQueue::new(limits));
        dial_state.queues[class as usize] = Some(queue.clone());
        let mut candidates =
            dial_state.addresses.iter().enumerate().filter(|(_, address)| !excluded.contains(address));
        let (index, address) = candidates.next().unwrap_or((0, &dial_state.addresses[0]));
        let remaining = candidates.count();
        Some(DialAttempt {
            address: address.clone(),
            is_preferred: index == 0,
            is_last_in_round: remaining == 0,
            queue,
        })
    }

    /// Removes the send queue of a dial attempt that failed, or whose connection has ended.
    pub(super) fn end_dial(&mut self, target: &DialTarget, class: TrafficClass) {
        if let Some(dial_state) = self.dial_state_mut(target) {
            dial_state.queues[class as usize] = None;
        }
    }

    /// Returns the addresses and outgoing queues of the peer that `target` dials. Returns `None` if the peer
    /// was removed, or if a new address has cancelled `target`.
    fn dial_state_mut(&mut self, target: &DialTarget) -> Option<&mut DialState> {
        let dial_state = self.peers.get_mut(&target.peer)?.dial_state.as_mut()?;
        Arc::ptr_eq(&dial_state.retry_now, &target.retry_now).then_some(dial_state)
    }

    /// Validates a peer's incoming handshake, and registers the connection if it is accepted. Also rejects it
    /// if the transport has stopped, or if `accepted_max` accepted connections already exist.
    pub(super) fn accept(
        &mut self,
        local: &LocalPeer,
        hello: &Hello,
        queue: &Arc<SendQueue>,
        accepted_max: usize,
    ) -> Result<AcceptedHandshake, HandshakeRejection> {
        if self.is_stopped {
            return Err(HandshakeRejection::Stopping);
        }
        if self.accepted_count >= accepted_max {
            return Err(HandshakeRejection::Busy);
        }
        let accepted = local.accept(hello, self.connected_identity(hello.from.id).as_ref())?;
        self.insert_link(accepted.peer, hello.class, true, queue);
        Ok(accepted)
    }

    /// Validates the peer's reply to this node's handshake. On success, registers the connection and makes its
    /// address the preferred one. In an error, the flag is true if the peer rejected the handshake, and false
    /// if this node did.
    pub(super) fn accept_reply(
        &mut self,
        local: &LocalPeer,
        target: &DialTarget,
        class: TrafficClass,
        reply: &HelloReply,
        attempt: &DialAttempt,
    ) -> Result<AcceptedHandshake, (HandshakeRejection, bool)> {
        let to = target.peer;
        let accepted = local.check_reply(to, reply, self.connected_identity(to).as_ref())?;
        self.insert_link(accepted.peer, class, false, &attempt.queue);
        self.peers.entry(to).or_default().dialed_incarnation = Some(accepted.peer.incarnation);
        if let Some(DialState { addresses, .. }) = self.dial_state_mut(target)
            && let Some(index) = addresses.iter().position(|known| *known == attempt.address)
        {
            addresses[..=index].rotate_right(1);
        }
        Ok(accepted)
    }

    /// Returns the identity that node `id` presented on its newest connection, or `None` if that node is not
    /// connected.
    fn connected_identity(&self, id: BrokerId) -> Option<PeerIdentity> {
        Some(self.peers.get(&id)?.links.last()?.peer)
    }

    fn insert_link(
        &mut self,
        identity: PeerIdentity,
        class: TrafficClass,
        is_accepted: bool,
        queue: &Arc<SendQueue>,
    ) {
        let peer = self.peers.entry(identity.id).or_default();
        for old in &peer.links {
            // Only one process can lock a data directory, so a different incarnation on it is the successor.
            // Also, a peer that reconnects has abandoned its previous connection.
            let is_older_incarnation = old.peer.incarnation != identity.incarnation;
            if is_older_incarnation || (old.class == class && old.is_accepted == is_accepted) {
                old.queue.close(LinkCloseReason::Superseded);
            }
        }
        if let Some(dial_state) = &peer.dial_state
            && is_accepted
        {
            dial_state.retry_now.notify_waiters();
        }
        self.accepted_count += usize::from(is_accepted);
        if class == TrafficClass::Control {
            self.send_moved_addresses(identity.id, queue);
        }
        let peer = self.peers.entry(identity.id).or_default();
        peer.links.push(LinkEntry { peer: identity, class, is_accepted, queue: queue.clone() });
    }

    /// Removes the ended connection that owns `queue` from the entry of peer `id`.
    pub(super) fn remove_link(&mut self, id: BrokerId, queue: &Arc<SendQueue>) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if let Some(index) = peer.links.iter().position(|link| Arc::ptr_eq(&link.queue, queue)) {
            self.accepted_count -= usize::from(peer.links.remove(index).is_accepted);
        }
        self.remove_if_unused(id);
    }

    /// Whether this node has any established connection with node `id`.
    pub(super) fn is_connected(&self, id: BrokerId) -> bool {
        self.peers.get(&id).is_some_and(|peer| !peer.links.is_empty())
    }

    fn remove_if_unused(&mut self, id: BrokerId) {
        if self.peers.get(&id).is_some_and(|peer| peer.dial_state.is_none() && peer.links.is_empty()) {
            self.peers.remove(&id);
        }
    }

    /// Cancels all dialer tasks and closes all connections. Afterwards, the peer table ignores new addresses
    /// and rejects incoming handshakes.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
        for peer in self.peers.values_mut() {
            if let Some(dial_state) = peer.dial_state.take() {
                dial_state.close(&LinkCloseReason::Stopped);
            }
            for link in &peer.links {
                link.queue.close(LinkCloseReason::Stopped);
            }
        }
    }
}

impl DialState {
    fn close(&self, close_reason: &LinkCloseReason) {
        for queue in self.queues.iter().flatten() {
            queue.close(close_reason.clone());
        }
    }
}
