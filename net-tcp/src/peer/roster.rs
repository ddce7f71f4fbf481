//! The peer table, which tracks each peer's addresses and connections. It selects the connection for each
//! outgoing frame and decides which handshakes to accept. It performs no I/O.

use super::link::LinkEnd;
use super::queue::SendQueue;
use super::{Dialing, QueueLimits};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_core::transport::{
    Accepted, Class, HandshakeRefusal, Hello, HelloAnswer, LocalPeer, Notice, PeerAddress, PeerIdentity,
    SendError,
};
use std::sync::Arc;
use tokio::sync::{Notify, watch};

/// The addresses, dial state and established connections of all known peers.
#[derive(Default)]
pub(super) struct Roster {
    peers: SortedMap<BrokerId, Peer>,
    accepted: usize,
    is_stopped: bool,
}

/// The dial state and established connections of one peer.
#[derive(Default)]
struct Peer {
    dialing: Option<Dialed>,
    /// The peer's incarnation id at the time of this node's last successful dial.
    reached: Option<[u8; 16]>,
    /// The address that the peer advertised in its hello, if this node did not know that address. It is
    /// forwarded to other peers.
    moved_to: Option<PeerAddress>,
    /// The peer's established connections, oldest first.
    links: Vec<Link>,
}

/// The maximum number of candidate addresses stored for one peer.
const ADDRESSES_MAX: usize = 8;

/// The candidate addresses and outgoing connections of a peer that this node dials.
struct Dialed {
    /// The peer's candidate addresses; never empty. The preferred address, which was most recently reached or
    /// set, comes first. The others are fallbacks.
    addresses: Vec<PeerAddress>,
    /// Dropping this sender cancels the peer's dialer tasks. That happens when the peer gets a new address or
    /// is removed.
    _valid: watch::Sender<()>,
    poke: Arc<Notify>,
    /// For each class, the send queue of the current dial attempt or outgoing connection. `None` during the
    /// backoff between attempts.
    queues: [Option<Arc<SendQueue>>; 2],
    /// For each class, whether the last dial attempt ended with an I/O error during the handshake, typically
    /// because the peer closed the connection.
    is_turned_away: [bool; 2],
}

/// The peer table's record of one established connection.
struct Link {
    peer: PeerIdentity,
    class: Class,
    is_accepted: bool,
    queue: Arc<SendQueue>,
}

/// One attempt to dial a peer: the address to try, and the queue in which frames wait for the outcome.
pub(super) struct Attempt {
    pub(super) address: PeerAddress,
    /// Whether the attempt uses the peer's preferred address, which was most recently reached or set.
    pub(super) is_best: bool,
    /// Whether this attempt is the last of its round, because no other candidate address remains to be tried.
    pub(super) is_last: bool,
    pub(super) queue: Arc<SendQueue>,
}

impl Roster {
    /// Selects the send queue for frames of `class` to peer `to`.
    ///
    /// The connection that this node dialed is preferred. An accepted connection is the fallback only if the
    /// peer has no known address, or if this node has not yet dialed the peer's current incarnation. A peer
    /// that restarts at a new address thus receives replies before it can announce that address. In other cases
    /// there is no fallback, because frames stalled on one connection would arrive after later frames on the
    /// other.
    pub(super) fn queue_to(&self, to: BrokerId, class: Class) -> Result<Arc<SendQueue>, SendError> {
        let peer = self.peers.get(&to).ok_or(SendError::UnknownPeer)?;
        let dialed = peer.dialing.as_ref().and_then(|dialed| dialed.queues[class as usize].as_ref());
        let may_answer = |link: &&Link| {
            let is_elsewhere = peer.dialing.is_none() || peer.reached != Some(link.peer.incarnation);
            is_elsewhere && link.is_accepted && link.class == class
        };
        let accepted = peer.links.iter().rev().find(may_answer);
        let accepted = accepted.map(|link| &link.queue);
        // A broker that requires secure peer connections can dial a plaintext controller, but aborts each
        // handshake from it. Frames queued for such attempts would be lost, so prefer the accepted connection.
        let is_turned_away =
            peer.dialing.as_ref().is_some_and(|dialed| dialed.is_turned_away[class as usize]);
        let queue = if is_turned_away { accepted.or(dialed) } else { dialed.or(accepted) };
        queue.cloned().ok_or(SendError::NotConnected)
    }

    /// Records whether the latest dial attempt for `class` was aborted during the handshake.
    pub(super) fn note_attempt(&mut self, dialing: &Dialing, class: Class, is_turned_away: bool) {
        if let Some(dialed) = self.dialed(dialing) {
            dialed.is_turned_away[class as usize] = is_turned_away;
        }
    }

    /// Sets a peer's preferred address, or stops dialing the peer if `address` is `None`. If the address is
    /// new, cancels the old dialers and returns the target for which the caller must spawn new ones.
    pub(super) fn set_address(&mut self, id: BrokerId, address: Option<PeerAddress>) -> Option<Dialing> {
        if self.is_stopped {
            return None;
        }
        let peer = self.peers.entry(id).or_default();
        let Some(address) = address else {
            if let Some(before) = peer.dialing.take() {
                before.close(&LinkEnd::AddressChanged);
            }
            self.forget_if_empty(id);
            return None;
        };
        let mut addresses = vec![address];
        if let Some(dialed) = &mut peer.dialing {
            if let Some(at) = dialed.addresses.iter().position(|known| *known == addresses[0]) {
                // The address is already a candidate. Prefer it only if there is no outgoing connection, which
                // would prove that the current address works.
                if !peer.links.iter().any(|link| !link.is_accepted) {
                    dialed.addresses[..=at].rotate_right(1);
                    dialed.poke.notify_waiters();
                }
                return None;
            }
            dialed.close(&LinkEnd::AddressChanged);
            addresses.append(&mut dialed.addresses);
            addresses.truncate(ADDRESSES_MAX);
        }
        let (sender, valid) = watch::channel(());
        let poke = Arc::new(Notify::new());
        peer.dialing = Some(Dialed {
            addresses,
            _valid: sender,
            poke: poke.clone(),
            queues: [None, None],
            is_turned_away: [false; 2],
        });
        Some(Dialing { peer: id, valid, poke })
    }

    /// Adds a fallback address for a peer. If the peer had no address, returns the target for which the caller
    /// must spawn dialers.
    pub(super) fn suggest(&mut self, id: BrokerId, address: PeerAddress) -> Option<Dialing> {
        let known = self.peers.get_mut(&id).and_then(|peer| peer.dialing.as_mut());
        let Some(Dialed { addresses, poke, .. }) = known else { return self.set_address(id, Some(address)) };
        if !addresses.contains(&address) {
            addresses.truncate(ADDRESSES_MAX - 1);
            addresses.push(address);
            poke.notify_waiters();
        }
        None
    }

    /// Returns the preferred address of each peer that has an address.
    pub(super) fn addresses(&self) -> Vec<(BrokerId, PeerAddress)> {
        let address = |peer: &Peer| peer.dialing.as_ref().map(|dialed| dialed.addresses[0].clone());
        self.peers.iter().filter_map(|(id, peer)| Some((*id, address(peer)?))).collect()
    }

    /// Applies the address that a peer advertised in its hello. Returns the target for which the caller must
    /// spawn dialers if the address replaces the preferred one.
    ///
    /// Does nothing for a peer that this node does not dial. If this node already has an outgoing connection to
    /// the same incarnation, the address becomes only a fallback, because a peer's advertised address may be
    /// unreachable from here.
    pub(super) fn follow(&mut self, from: &PeerIdentity, address: &PeerAddress) -> Option<Dialing> {
        let peer = self.peers.get_mut(&from.id)?;
        let is_known = peer.dialing.as_ref()?.addresses.contains(address);
        let is_reached =
            peer.links.iter().any(|link| !link.is_accepted && link.peer.incarnation == from.incarnation);
        if is_reached {
            return self.suggest(from.id, address.clone());
        }
        if is_known {
            peer.moved_to.take_if(|moved_to| moved_to != address);
        } else {
            peer.moved_to = Some(address.clone());
            self.tell_others(from.id, &Notice::Moved { peer: from.id, to: address.clone() });
        }
        self.set_address(from.id, Some(address.clone()))
    }

    /// Sends `message` to every connected peer other than `except`, on one control connection each.
    fn tell_others(&self, but: BrokerId, notice: &Notice) {
        for peer in self.peers.iter().filter(|(id, _)| **id != but).map(|(_, peer)| peer) {
            if let Some(link) = peer.links.iter().rev().find(|link| link.class == Class::Control) {
                // If the connection is closing, the peer receives the address change when it reconnects.
                let _ = link.queue.push(notice.frame().into());
            }
        }
    }

    /// Sends a newly connected peer the new addresses of all other peers that have moved.
    fn tell_moved(&self, to: BrokerId, queue: &SendQueue) {
        for (id, peer) in self.peers.iter().filter(|(id, _)| **id != to) {
            if let Some(at) = &peer.moved_to {
                let _ = queue.push(Notice::Moved { peer: *id, to: at.clone() }.frame().into());
            }
        }
    }

    /// Adds an address for peer `id` that a third node reported, as a fallback. Does nothing unless this node
    /// dials that peer.
    pub(super) fn hear_of(&mut self, id: BrokerId, address: PeerAddress) {
        if self.peers.get(&id).is_some_and(|peer| peer.dialing.is_some()) {
            self.suggest(id, address);
        }
    }

    /// Starts a dial attempt at the first candidate address that is not in `tried`, or else at the preferred
    /// address. From now on, frames for the peer wait in the attempt's queue. Returns `None` if `target` has
    /// been cancelled.
    pub(super) fn begin_dial(
        &mut self,
        dialing: &Dialing,
        class: Class,
        limits: QueueLimits,
        tried: &[PeerAddress],
    ) -> Option<Attempt> {
        let dialed = self.dialed(dialing)?;
        let queue = Arc::new(SendQueue::new(limits));
        dialed.queues[class as usize] = Some(queue.clone());
        let mut left = dialed.addresses.iter().enumerate().filter(|(_, address)| !tried.contains(address));
        let (at, address) = left.next().unwrap_or((0, &dialed.addresses[0]));
        let others = left.count();
        Some(Attempt { address: address.clone(), is_best: at == 0, is_last: others == 0, queue })
    }

    /// Removes the send queue of a dial attempt that failed, or whose connection has ended.
    pub(super) fn end_dial(&mut self, dialing: &Dialing, class: Class) {
        if let Some(dialed) = self.dialed(dialing) {
            dialed.queues[class as usize] = None;
        }
    }

    /// Returns the dial state that belongs to `target`. Returns `None` if the peer was removed, or if a new
    /// address has replaced that state.
    fn dialed(&mut self, dialing: &Dialing) -> Option<&mut Dialed> {
        let dialed = self.peers.get_mut(&dialing.peer)?.dialing.as_mut()?;
        Arc::ptr_eq(&dialed.poke, &dialing.poke).then_some(dialed)
    }

    /// Validates an incoming hello, and registers the connection if the hello is accepted.
    pub(super) fn accept(
        &mut self,
        local: &LocalPeer,
        hello: &Hello,
        queue: &Arc<SendQueue>,
        accepted_max: usize,
    ) -> Result<Accepted, HandshakeRefusal> {
        if self.is_stopped {
            return Err(HandshakeRefusal::Stopping);
        }
        if self.accepted >= accepted_max {
            return Err(HandshakeRefusal::Busy);
        }
        let accepted = local.accept(hello, self.alive(hello.from.id).as_ref())?;
        self.enter(accepted.peer, hello.class, true, queue);
        Ok(accepted)
    }

    /// Validates the reply to this node's hello. On success, registers the connection and makes its address the
    /// preferred one. In an error, the flag is true if the peer rejected the handshake, and false if this node
    /// did.
    pub(super) fn conclude(
        &mut self,
        local: &LocalPeer,
        dialing: &Dialing,
        class: Class,
        answer: &HelloAnswer,
        attempt: &Attempt,
    ) -> Result<Accepted, (HandshakeRefusal, bool)> {
        let to = dialing.peer;
        let accepted = local.conclude(to, answer, self.alive(to).as_ref())?;
        self.enter(accepted.peer, class, false, &attempt.queue);
        self.peers.entry(to).or_default().reached = Some(accepted.peer.incarnation);
        if let Some(Dialed { addresses, .. }) = self.dialed(dialing)
            && let Some(at) = addresses.iter().position(|known| *known == attempt.address)
        {
            addresses[..=at].rotate_right(1);
        }
        Ok(accepted)
    }

    /// Returns the identity on the newest connection with node `id`, or `None` if that node is not connected.
    fn alive(&self, id: BrokerId) -> Option<PeerIdentity> {
        Some(self.peers.get(&id)?.links.last()?.peer)
    }

    fn enter(&mut self, identity: PeerIdentity, class: Class, is_accepted: bool, queue: &Arc<SendQueue>) {
        let peer = self.peers.entry(identity.id).or_default();
        for old in &peer.links {
            // Only one process can lock a data directory, so a different incarnation on it is the successor.
            // Also, a peer that reconnects has abandoned its previous connection.
            let is_older_life = old.peer.incarnation != identity.incarnation;
            if is_older_life || (old.class == class && old.is_accepted == is_accepted) {
                old.queue.close(LinkEnd::Superseded);
            }
        }
        if let Some(dialed) = &peer.dialing
            && is_accepted
        {
            dialed.poke.notify_waiters();
        }
        self.accepted += usize::from(is_accepted);
        if class == Class::Control {
            self.tell_moved(identity.id, queue);
        }
        let peer = self.peers.entry(identity.id).or_default();
        peer.links.push(Link { peer: identity, class, is_accepted, queue: queue.clone() });
    }

    /// Removes the ended connection that owns `queue` from the entry of peer `id`.
    pub(super) fn leave(&mut self, id: BrokerId, queue: &Arc<SendQueue>) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if let Some(at) = peer.links.iter().position(|link| Arc::ptr_eq(&link.queue, queue)) {
            self.accepted -= usize::from(peer.links.remove(at).is_accepted);
        }
        self.forget_if_empty(id);
    }

    /// Whether this node has any established connection with node `id`.
    pub(super) fn is_connected(&self, id: BrokerId) -> bool {
        self.peers.get(&id).is_some_and(|peer| !peer.links.is_empty())
    }

    fn forget_if_empty(&mut self, id: BrokerId) {
        if self.peers.get(&id).is_some_and(|peer| peer.dialing.is_none() && peer.links.is_empty()) {
            self.peers.remove(&id);
        }
    }

    /// Cancels all dialers and closes all connections. The table rejects new addresses and hellos afterwards.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
        for peer in self.peers.values_mut() {
            if let Some(dialed) = peer.dialing.take() {
                dialed.close(&LinkEnd::Stopped);
            }
            for link in &peer.links {
                link.queue.close(LinkEnd::Stopped);
            }
        }
    }
}

impl Dialed {
    fn close(&self, end: &LinkEnd) {
        for queue in self.queues.iter().flatten() {
            queue.close(end.clone());
        }
    }
}
