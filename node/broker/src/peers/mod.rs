//! The node's door to other nodes: one transport out, frames in to whoever handles their kind.
//!
//! Not a protocol: what frames say is the business of the cells that send and handle them. A cell plugs in with
//! [`Peers::handle`] (one handler per [`FrameKind`]) and [`Peers::watch_links`], and sends with [`Peers::send`]; it does
//! all three with nothing but these peers at hand.
//!
//! - A handler is called without any lock held, on the control runtime for control frames and on the main runtime for
//!   bulk frames, one frame after the other for one connection. It locks its cell, hands the message to its machine and
//!   returns; it never blocks.
//! - Sending blocks nobody and promises nothing: machines retry by their time-outs. A frame to the node itself comes
//!   back through the same handlers, from another task. Send after the cell is unlocked, as all effects for others.
//! - A cell that answers a message checks whom it is from: [`PeerIdentity`] names node, process and data directory.
//! - Frames of a kind that nobody handles (yet) are dropped and counted.

mod alone;
pub mod calls;
mod network;

pub use alone::alone;
pub use network::{over, over_with};

use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::{Mutex, MutexGuard, RwLock};
use highwater_core::transport::{
    Class, Frame, FrameKind, LinkEvent, LocalPeer, Part, PeerAddress, PeerHandler, PeerIdentity,
    PeerTransport, SendError,
};
use highwater_net_tcp::peer::PeerCounters;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;

/// Handles every frame of a kind.
pub trait FrameHandler: Send + Sync {
    /// A frame arrived from `from`.
    fn received(&self, from: &PeerIdentity, frame: Frame);
}

/// Hears what happens to the ways to peers.
pub trait LinkWatcher: Send + Sync {
    /// Something happened to the way to `peer`: a hint, see [`LinkEvent`].
    fn link(&self, peer: BrokerId, link: LinkEvent);

    /// `peer` has called, and says that it listens there.
    fn called(&self, peer: BrokerId, from: &PeerAddress) {
        let _ = (peer, from);
    }
}

/// What a node's transport is made of.
#[derive(Clone)]
pub struct PeersSetup {
    /// Who this node is.
    pub local: LocalPeer,
    /// Where control connections live; in the simulator the same as `bulk`.
    pub control: Handle,
    /// Where bulk connections live.
    pub bulk: Handle,
    /// For the jitter of pauses.
    pub seed: u64,
    /// Who hears what arrives.
    pub handler: Weak<dyn PeerHandler>,
    /// What the transport counts into.
    pub counters: Arc<PeerCounters>,
}

impl fmt::Debug for PeersSetup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeersSetup").field("local", &self.local).finish_non_exhaustive()
    }
}

/// Makes a node's transport, on a network of the maker's choice. Listening starts here.
pub type OpenPeers = Box<dyn FnOnce(PeersSetup) -> Arc<dyn PeerTransport> + Send>;

/// Listens at an address of this node instead of where the system let it, or says why it cannot.
pub type MoveDoor = Box<dyn FnMut(&PeerAddress) -> std::io::Result<()> + Send>;

/// Who hears what. Stands before the transport does, so that nothing is missed that arrives with the first connection.
#[derive(Default)]
struct Dispatch {
    handlers: RwLock<Handlers>,
    unhandled: AtomicU64,
    /// Where each peer says that it listens.
    callers: Mutex<SortedMap<BrokerId, PeerAddress>>,
    /// The other clusters whose nodes answered where peers should be.
    strangers: Mutex<SortedMap<BrokerId, String>>,
}

#[derive(Default)]
struct Handlers {
    /// By the kind's code.
    frames: Vec<Option<Weak<dyn FrameHandler>>>,
    links: Vec<Weak<dyn LinkWatcher>>,
}

/// A node's way to all others.
pub struct Peers {
    transport: Arc<dyn PeerTransport>,
    counters: Arc<PeerCounters>,
    dispatch: Arc<Dispatch>,
    /// Where the configuration says that peers are.
    placed: Mutex<SortedMap<BrokerId, PeerAddress>>,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Peers")
    }
}

impl Peers {
    /// Opens the door. Nothing is handled yet.
    pub fn open(open: OpenPeers, local: LocalPeer, control: Handle, bulk: Handle, seed: u64) -> Arc<Self> {
        let dispatch = Arc::new(Dispatch::default());
        let handler: Weak<dyn PeerHandler> = Arc::downgrade(&dispatch) as Weak<dyn PeerHandler>;
        let counters = Arc::new(PeerCounters::default());
        let setup = PeersSetup { local, control, bulk, seed, handler, counters: counters.clone() };
        Arc::new(Self { transport: open(setup), counters, dispatch, placed: Mutex::default() })
    }

    /// From now on frames of this kind go to `handler`, as long as it lives.
    pub fn handle(&self, kind: FrameKind, handler: Weak<dyn FrameHandler>) {
        assert_ne!(kind, FrameKind::Link, "the transport's own frames are not for handlers");
        let mut handlers = self.dispatch.handlers.write();
        let at = usize::from(kind.code());
        if handlers.frames.len() <= at {
            handlers.frames.resize(at + 1, None);
        }
        handlers.frames[at] = Some(handler);
    }

    /// From now on `watcher` hears what happens to links, as long as it lives.
    pub fn watch_links(&self, watcher: Weak<dyn LinkWatcher>) {
        self.dispatch.handlers.write().links.push(watcher);
    }

    /// As [`Peers::send`], with parts behind the frame's payload that may lie in files.
    pub(crate) fn send_parts(
        &self,
        to: BrokerId,
        class: Class,
        frame: Frame,
        parts: Vec<Part>,
    ) -> Result<(), SendError> {
        self.transport.try_send_parts(to, class, frame, parts)
    }

    /// Sends a frame, or says why it did not.
    pub fn send(&self, to: BrokerId, class: Class, frame: Frame) -> Result<(), SendError> {
        self.transport.try_send(to, class, frame)
    }

    /// Tells where the configuration says that a peer listens. Said first, as whatever is told later is tried before it.
    pub fn place(&self, peer: BrokerId, address: PeerAddress) {
        self.placed.lock().insert(peer, address.clone());
        self.transport.set_address(peer, Some(address));
    }

    /// Tells where the configuration says that some node listens, without its id.
    pub fn find(&self, at: PeerAddress) {
        self.transport.find(at);
    }

    /// Tells where the metadata say that a peer listens, or that it is gone; then it is where the configuration says, if it
    /// does. The metadata know better than a configuration that was written when the cluster was made; where nobody is
    /// there any more, the transport tries what it was told before.
    pub fn set_address(&self, peer: BrokerId, address: Option<PeerAddress>) {
        let is_gone = address.is_none();
        self.transport.set_address(peer, address);
        let placed = || self.placed.lock().get(&peer).cloned();
        if let (true, Some(placed)) = (is_gone, placed()) {
            self.transport.set_address(peer, Some(placed));
        }
    }

    /// Where a peer that has called says that it listens.
    pub(crate) fn caller(&self, peer: BrokerId) -> Option<PeerAddress> {
        self.dispatch.callers.lock().get(&peer).cloned()
    }

    /// The cluster of a node that answered where a peer should be, if that is another one, and no peer was found since.
    pub fn other_cluster(&self) -> Option<String> {
        self.dispatch.strangers().values().next().cloned()
    }

    /// The transport itself.
    pub fn transport(&self) -> &Arc<dyn PeerTransport> {
        &self.transport
    }

    /// What the transport has counted.
    pub fn counters(&self) -> &PeerCounters {
        &self.counters
    }

    /// Frames of kinds that nobody handled.
    #[cfg(test)]
    pub(crate) fn unhandled(&self) -> u64 {
        self.dispatch.unhandled.load(Relaxed)
    }
}

impl PeerHandler for Dispatch {
    fn received(&self, from: &PeerIdentity, _class: Class, frame: Frame) {
        let handler = {
            let handlers = self.handlers.read();
            handlers.frames.get(usize::from(frame.kind.code())).cloned().flatten()
        };
        match handler.and_then(|handler| handler.upgrade()) {
            Some(handler) => handler.received(from, frame),
            None => {
                self.unhandled.fetch_add(1, Relaxed);
            }
        }
    }

    fn link(&self, peer: BrokerId, link: LinkEvent) {
        if link == LinkEvent::Up {
            self.strangers().clear();
        }
        self.watchers().for_each(|watcher| watcher.link(peer, link));
    }

    fn strange(&self, peer: BrokerId, cluster_id: &str) {
        self.strangers().insert(peer, cluster_id.to_owned());
    }

    fn called(&self, peer: BrokerId, from: &PeerAddress) {
        self.callers.lock().insert(peer, from.clone());
        self.watchers().for_each(|watcher| watcher.called(peer, from));
    }
}

impl Dispatch {
    fn strangers(&self) -> MutexGuard<'_, SortedMap<BrokerId, String>> {
        self.strangers.lock()
    }

    fn watchers(&self) -> impl Iterator<Item = Arc<dyn LinkWatcher>> + use<> {
        let handlers = self.handlers.read();
        let watchers = handlers.links.clone();
        drop(handlers);
        watchers.into_iter().filter_map(|watcher| watcher.upgrade())
    }
}

#[cfg(test)]
mod tests;
