//! Who is known, where, and connected how. Decides where a frame goes and who may connect; does no IO.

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

#[derive(Default)]
pub(super) struct Roster {
    peers: SortedMap<BrokerId, Peer>,
    accepted: usize,
    is_stopped: bool,
}

#[derive(Default)]
struct Peer {
    dialing: Option<Dialed>,
    /// The life of it that was last reached from here.
    reached: Option<[u8; 16]>,
    /// Where it called from, if nobody had said that it is there.
    moved_to: Option<PeerAddress>,
    /// Connections behind their hello, the newest last.
    links: Vec<Link>,
}

/// The most addresses that are kept of one peer.
const ADDRESSES_MAX: usize = 8;

/// What this node does to connect to a peer.
struct Dialed {
    /// Where it may be, never empty: where it was reached or told to be last comes first, the others are for when nobody is
    /// there any more.
    addresses: Vec<PeerAddress>,
    /// Dropped when the peer is known to be elsewhere, or gone.
    _valid: watch::Sender<()>,
    poke: Arc<Notify>,
    /// The attempt or connection of each class; none in the pause between attempts.
    queues: [Option<Arc<SendQueue>>; 2],
    /// For each class, whether the peer closed the last attempt before its hello.
    is_turned_away: [bool; 2],
}

struct Link {
    peer: PeerIdentity,
    class: Class,
    is_accepted: bool,
    queue: Arc<SendQueue>,
}

/// An attempt to connect.
pub(super) struct Attempt {
    pub(super) address: PeerAddress,
    /// The peer was last reached there, or told to be there.
    pub(super) is_best: bool,
    /// Every other address was tried since.
    pub(super) is_last: bool,
    pub(super) queue: Arc<SendQueue>,
}

impl Roster {
    /// Where frames to a peer go: to the connection made from here, or, where its address is not known or belongs to an
    /// earlier life of it, to one that the peer has made. So a peer that comes back elsewhere is answered before it can
    /// tell where it is. Other connections of the peer must not step in: frames stuck on one would arrive behind later ones.
    pub(super) fn queue_to(&self, to: BrokerId, class: Class) -> Result<Arc<SendQueue>, SendError> {
        let peer = self.peers.get(&to).ok_or(SendError::UnknownPeer)?;
        let dialed = peer.dialing.as_ref().and_then(|dialed| dialed.queues[class as usize].as_ref());
        let may_answer = |link: &&Link| {
            let is_elsewhere = peer.dialing.is_none() || peer.reached != Some(link.peer.incarnation);
            is_elsewhere && link.is_accepted && link.class == class
        };
        let accepted = peer.links.iter().rev().find(may_answer);
        let accepted = accepted.map(|link| &link.queue);
        // A closed broker calls a plain controller, and refuses each of its calls. Frames that waited for those would be lost.
        let is_turned_away =
            peer.dialing.as_ref().is_some_and(|dialed| dialed.is_turned_away[class as usize]);
        let queue = if is_turned_away { accepted.or(dialed) } else { dialed.or(accepted) };
        queue.cloned().ok_or(SendError::NotConnected)
    }

    /// Notes whether the peer has closed an attempt before its hello.
    pub(super) fn note_attempt(&mut self, dialing: &Dialing, class: Class, is_turned_away: bool) {
        if let Some(dialed) = self.dialed(dialing) {
            dialed.is_turned_away[class as usize] = is_turned_away;
        }
    }

    /// Notes where a peer is by the newest word, or that it is gone; what is to be dialed, if that is news.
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
                // It is tried anyway. Whoever is connected elsewhere stays so: there the peer was found.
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

    /// Notes one more place where a peer may be, for when it is not found where it was said to be; what is to be dialed, if
    /// nothing was known of it.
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

    /// The peers whose addresses are known, each with the best of them.
    pub(super) fn addresses(&self) -> Vec<(BrokerId, PeerAddress)> {
        let address = |peer: &Peer| peer.dialing.as_ref().map(|dialed| dialed.addresses[0].clone());
        self.peers.iter().filter_map(|(id, peer)| Some((*id, address(peer)?))).collect()
    }

    /// A peer that calls says where it is; what is to be dialed, if it was looked for elsewhere. One that nobody looks for is
    /// left alone, and one that is reached as it is, too: not everybody can be where it takes itself to be.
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

    /// Says something to every other peer that is connected, once.
    fn tell_others(&self, but: BrokerId, notice: &Notice) {
        for peer in self.peers.iter().filter(|(id, _)| **id != but).map(|(_, peer)| peer) {
            if let Some(link) = peer.links.iter().rev().find(|link| link.class == Class::Control) {
                // One that ends hears of it when it connects again.
                let _ = link.queue.push(notice.frame().into());
            }
        }
    }

    /// Tells a peer that has just connected where those are that have moved.
    fn tell_moved(&self, to: BrokerId, queue: &SendQueue) {
        for (id, peer) in self.peers.iter().filter(|(id, _)| **id != to) {
            if let Some(at) = &peer.moved_to {
                let _ = queue.push(Notice::Moved { peer: *id, to: at.clone() }.frame().into());
            }
        }
    }

    /// Another peer says where one is. It may help if that one is looked for, and is not found.
    pub(super) fn hear_of(&mut self, id: BrokerId, address: PeerAddress) {
        if self.peers.get(&id).is_some_and(|peer| peer.dialing.is_some()) {
            self.suggest(id, address);
        }
    }

    /// Begins an attempt to connect, at the first address that was not tried yet: from now on frames wait for its outcome.
    /// None if the peer is elsewhere, or gone.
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

    /// Ends an attempt or the connection it led to.
    pub(super) fn end_dial(&mut self, dialing: &Dialing, class: Class) {
        if let Some(dialed) = self.dialed(dialing) {
            dialed.queues[class as usize] = None;
        }
    }

    /// What is known of this very address; a later one has its own signal.
    fn dialed(&mut self, dialing: &Dialing) -> Option<&mut Dialed> {
        let dialed = self.peers.get_mut(&dialing.peer)?.dialing.as_mut()?;
        Arc::ptr_eq(&dialed.poke, &dialing.poke).then_some(dialed)
    }

    /// Judges a hello and, if it is accepted, enters the connection.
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

    /// Judges the answer to a hello and, if it is good, enters the connection.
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

    /// Who of this id is connected.
    fn alive(&self, id: BrokerId) -> Option<PeerIdentity> {
        Some(self.peers.get(&id)?.links.last()?.peer)
    }

    fn enter(&mut self, identity: PeerIdentity, class: Class, is_accepted: bool, queue: &Arc<SendQueue>) {
        let peer = self.peers.entry(identity.id).or_default();
        for old in &peer.links {
            // One process holds a data directory, so that another incarnation on it is its successor; and a peer that
            // connects again has given the connection before up.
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

    /// Strikes an ended connection out.
    pub(super) fn leave(&mut self, id: BrokerId, queue: &Arc<SendQueue>) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if let Some(at) = peer.links.iter().position(|link| Arc::ptr_eq(&link.queue, queue)) {
            self.accepted -= usize::from(peer.links.remove(at).is_accepted);
        }
        self.forget_if_empty(id);
    }

    /// Whether anyone of this id is connected.
    pub(super) fn is_connected(&self, id: BrokerId) -> bool {
        self.peers.get(&id).is_some_and(|peer| !peer.links.is_empty())
    }

    fn forget_if_empty(&mut self, id: BrokerId) {
        if self.peers.get(&id).is_some_and(|peer| peer.dialing.is_none() && peer.links.is_empty()) {
            self.peers.remove(&id);
        }
    }

    /// Ends everything.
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
