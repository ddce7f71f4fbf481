//! The peer table, which tracks each peer's addresses and connections. It selects the connection for each
//! outgoing frame and decides which handshakes to accept. It performs no I/O.

mod admission;
mod routing;
mod status;

use super::link::LinkCloseReason;
use super::queue::SendQueue;
use super::{DialTarget, QueueLimits};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_core::transport::{
    AcceptedHandshake, AddressCheck, HandshakeRejection, Hello, HelloReply, IdChallenges, LinkMessage,
    LocalPeer, PeerAddress, PeerIdentity, TrafficClass,
};
use routing::Route;
use status::FailedDials;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The addresses, dial state and established connections of all known peers.
pub(super) struct PeerTable {
    started_at: Instant,
    peers: SortedMap<BrokerId, PeerEntry>,
    /// The number of the last `LinkMessage::Route` that this node has sent.
    last_route: u64,
    accepted_count: usize,
    is_stopped: bool,
}

/// The dial state and established connections of one peer.
#[derive(Default)]
struct PeerEntry {
    dial_state: Option<DialState>,
    /// The peer's incarnation id at the time of this node's last successful dial, indexed by `TrafficClass`.
    dialed_incarnation: [Option<[u8; 16]>; 2],
    /// The peer's new address, which this node forwards to its other peers. Set when the peer advertises an
    /// unknown address in its handshake, unless this node already has an outgoing connection to that process.
    moved_to: Option<PeerAddress>,
    /// The peer's established connections, oldest first.
    links: Vec<LinkEntry>,
    /// When the last outgoing connection ended, indexed by `TrafficClass`.
    outgoing_ended_at: [Option<Instant>; 2],
    /// The queue that received the last frame, indexed by `TrafficClass`.
    routes: [Option<Route>; 2],
    challenges: IdChallenges,
    address_check: AddressCheck,
    /// When a second running process with this node id was last rejected.
    duplicate_rejected_at: Option<Instant>,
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
    /// The failures to open the control connection since it last existed, or since the peer returned.
    failed_dials: Option<FailedDials>,
}

/// The peer table's record of one established connection.
struct LinkEntry {
    peer: PeerIdentity,
    /// The address that this node dialed, or that the peer announced.
    address: Option<PeerAddress>,
    class: TrafficClass,
    is_accepted: bool,
    queue: Arc<SendQueue>,
    /// See [`PeerTable::newest_route`].
    newest_route: Arc<AtomicU64>,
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
    pub(super) fn new() -> Self {
        Self {
            started_at: Instant::now(),
            peers: SortedMap::new(),
            last_route: 0,
            accepted_count: 0,
            is_stopped: false,
        }
    }

    /// Whether `accepted_max` accepted connections exist.
    pub(super) const fn is_full(&self, accepted_max: usize) -> bool {
        self.accepted_count >= accepted_max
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
            failed_dials: None,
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
        known: &[PeerAddress],
    ) -> Result<AcceptedHandshake, HandshakeRejection> {
        if self.is_stopped {
            return Err(HandshakeRejection::Stopping);
        }
        if self.is_full(accepted_max) {
            return Err(HandshakeRejection::Busy);
        }
        if local.accept(hello, None).is_ok() && self.displace_holder(hello, known) {
            return Err(HandshakeRejection::Busy);
        }
        let validated = local.accept(hello, self.connected_identity(hello.from.id).as_ref());
        if matches!(validated, Err(HandshakeRejection::IdInUse { .. })) {
            // A caller on another directory may replace a dead holder, so it retries. Once the probe has shown
            // that the holder runs, the caller must stop, or it would take the id at the holder's next restart.
            if let Err(duplicate @ HandshakeRejection::DuplicateProcess { .. }) =
                self.admit_process(local, &hello.from)
                && hello.from.id != local.identity.id
            {
                return Err(self.spare_known_address(hello, known, duplicate));
            }
        }
        let accepted = validated?;
        self.admit_process(local, &accepted.peer)
            .map_err(|rejection| self.spare_known_address(hello, known, rejection))?;
        self.insert_link(accepted.peer, hello.address.clone(), hello.class, true, queue);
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
        known: &[PeerAddress],
    ) -> Result<AcceptedHandshake, (HandshakeRejection, bool)> {
        let to = target.peer;
        let accepted = local.check_reply(to, reply, self.connected_identity(to).as_ref())?;
        self.admit_process(local, &accepted.peer).map_err(|rejection| (rejection, false))?;
        if self.must_wait(&accepted.peer, Some(&attempt.address), known) {
            return Err((HandshakeRejection::Busy, false));
        }
        self.insert_link(accepted.peer, Some(attempt.address.clone()), class, false, &attempt.queue);
        self.peers.entry(to).or_default().dialed_incarnation[class as usize] =
            Some(accepted.peer.incarnation);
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
        address: Option<PeerAddress>,
        class: TrafficClass,
        is_accepted: bool,
        queue: &Arc<SendQueue>,
    ) {
        let peer = self.peers.entry(identity.id).or_default();
        peer.address_check.record_admission(identity);
        for old in &peer.links {
            // A new incarnation is admitted only after its predecessor's control connections have ended.
            // Also, a peer that reconnects has abandoned its previous connection.
            let is_older_incarnation = old.peer.incarnation != identity.incarnation;
            if is_older_incarnation || (old.class == class && old.is_accepted == is_accepted) {
                old.queue.close(LinkCloseReason::Superseded);
            }
        }
        if let Some(dial_state) = &mut peer.dial_state {
            // Dials that failed while the peer was down say nothing about its address.
            let has_returned = peer.links.is_empty();
            if has_returned || (!is_accepted && class == TrafficClass::Control) {
                dial_state.failed_dials = None;
            }
            if is_accepted {
                dial_state.retry_now.notify_waiters();
            }
        }
        self.accepted_count += usize::from(is_accepted);
        if class == TrafficClass::Control {
            self.send_moved_addresses(identity.id, queue);
        }
        let newest_route = self.newest_route(&identity, class);
        let peer = self.peers.entry(identity.id).or_default();
        peer.links.push(LinkEntry {
            peer: identity,
            address,
            class,
            is_accepted,
            queue: queue.clone(),
            newest_route,
        });
    }

    /// Removes the ended connection that owns `queue` from the entry of peer `id`.
    pub(super) fn remove_link(&mut self, id: BrokerId, queue: &Arc<SendQueue>) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if let Some(index) = peer.links.iter().position(|link| Arc::ptr_eq(&link.queue, queue)) {
            let link = peer.links.remove(index);
            if link.is_accepted {
                self.accepted_count -= 1;
            } else {
                peer.outgoing_ended_at[link.class as usize] = Some(Instant::now());
            }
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
