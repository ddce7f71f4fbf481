//! The node's connection to other nodes. [`Peers`] sends frames through one transport, and dispatches each
//! incoming frame to the handler of its kind.
//!
//! This module does not interpret frames; that is up to the components that send and handle them. A component
//! registers with [`Peers::register_handler`] (one handler per [`FrameKind`]) and [`Peers::watch_links`], and
//! sends with [`Peers::send`]. It needs only the `Peers` for all three.
//!
//! - Handlers are called without any lock held: on the control runtime for control frames, and on the main
//!   runtime for bulk frames. The frames of one connection are handled sequentially. A handler locks its state,
//!   passes the message to its state machine and returns; it never blocks.
//! - Sending never blocks and does not guarantee delivery, so state machines retry after their timeouts. A
//!   frame addressed to this node reaches the same handlers from another task. Send only after releasing the
//!   component's lock, as with all external effects.
//! - A component that replies to a message checks the sender: [`PeerIdentity`] identifies the node, its process
//!   and its data directory.
//! - Frames of a kind that has no handler (yet) are dropped and counted.

mod alone;
pub mod calls;
mod network;

pub use alone::alone;
pub use network::{over, over_with};

use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::{Mutex, MutexGuard, RwLock};
use highwater_core::transport::{
    Frame, FrameKind, LinkEvent, LocalPeer, PayloadPart, PeerAddress, PeerHandler, PeerIdentity,
    PeerTransport, SendError, TrafficClass,
};
use highwater_net_tcp::peer::PeerCounters;
use serde::de::DeserializeOwned;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;

/// Handles all incoming peer frames of one [`FrameKind`].
pub trait FrameHandler: Send + Sync {
    /// Handles a frame that arrived from the peer `from`.
    fn received(&self, from: &PeerIdentity, frame: Frame);
}

/// Decodes an optional field that a newer release has appended to a frame's header. `rest` holds the bytes after
/// the older fields, and is empty in a frame from an older release.
pub(crate) fn appended_field<T: DeserializeOwned>(rest: &[u8]) -> Option<T> {
    postcard::take_from_bytes::<Option<T>>(rest).ok().and_then(|(field, _)| field)
}

/// Receives events about this node's links to its peers.
pub trait LinkWatcher: Send + Sync {
    /// Reports a change of the connection to `peer`, for example that it came up or was reset. The event is
    /// only a hint; see [`LinkEvent`].
    fn link_changed(&self, peer: BrokerId, link: LinkEvent);

    /// Reports that `peer` has connected to this node and announced that it listens at `from`.
    fn peer_connected(&self, peer: BrokerId, from: &PeerAddress) {
        let _ = (peer, from);
    }
}

/// The parameters from which a node's peer transport is created.
#[derive(Clone)]
pub struct PeersSetup {
    /// The identity of this node.
    pub local: LocalPeer,
    /// The runtime that drives the connections for control traffic, such as the metadata quorum and heartbeats.
    /// In the simulator it is the same as `bulk`.
    pub control: Handle,
    /// The runtime that drives the connections for bulk traffic, such as replication and forwarded requests.
    pub bulk: Handle,
    /// The random seed for the jitter of backoff delays.
    pub seed: u64,
    /// The receiver of incoming frames and link events.
    pub handler: Weak<dyn PeerHandler>,
    /// The counters that the transport updates.
    pub counters: Arc<PeerCounters>,
}

impl fmt::Debug for PeersSetup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeersSetup").field("local", &self.local).finish_non_exhaustive()
    }
}

/// A function that creates a node's peer transport, on a network of its choice, and starts listening.
pub type OpenPeers = Box<dyn FnOnce(PeersSetup) -> Arc<dyn PeerTransport> + Send>;

/// A function that rebinds the node's peer listener from the port that the operating system assigned to the
/// given address. It returns an error if it cannot bind that address.
pub type MoveDoor = Box<dyn FnMut(&PeerAddress) -> std::io::Result<()> + Send>;

/// Dispatches incoming frames and link events to the registered handlers. It is created before the transport,
/// so that nothing from the first connection is missed.
#[derive(Default)]
struct PeerDispatcher {
    handlers: RwLock<PeerHandlers>,
    unhandled: AtomicU64,
    /// The listening address that each peer announced when it connected.
    announced_addresses: Mutex<SortedMap<BrokerId, PeerAddress>>,
    /// For each peer at whose address a node of another cluster responded, the id of that cluster. The map is
    /// cleared whenever a link to any peer comes up.
    foreign_clusters: Mutex<SortedMap<BrokerId, String>>,
}

/// The registered frame handlers and link watchers.
#[derive(Default)]
struct PeerHandlers {
    /// The frame handlers, indexed by the code of their `FrameKind`.
    frames: Vec<Option<Weak<dyn FrameHandler>>>,
    links: Vec<Weak<dyn LinkWatcher>>,
}

/// A node's handle for exchanging frames with all other nodes.
pub struct Peers {
    transport: Arc<dyn PeerTransport>,
    counters: Arc<PeerCounters>,
    dispatcher: Arc<PeerDispatcher>,
    /// The peer addresses from the static configuration.
    configured_addresses: Mutex<SortedMap<BrokerId, PeerAddress>>,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Peers")
    }
}

impl Peers {
    /// Creates the transport with `open` and starts listening. No frame handlers are registered yet. The
    /// runtimes `control` and `bulk` drive the connections for control traffic and bulk traffic, and `seed`
    /// seeds the jitter of backoff delays.
    pub fn open(open: OpenPeers, local: LocalPeer, control: Handle, bulk: Handle, seed: u64) -> Arc<Self> {
        let dispatcher = Arc::new(PeerDispatcher::default());
        let handler: Weak<dyn PeerHandler> = Arc::downgrade(&dispatcher) as Weak<dyn PeerHandler>;
        let counters = Arc::new(PeerCounters::default());
        let setup = PeersSetup { local, control, bulk, seed, handler, counters: counters.clone() };
        Arc::new(Self {
            transport: open(setup),
            counters,
            dispatcher,
            configured_addresses: Mutex::default(),
        })
    }

    /// Registers `handler` for all frames of `kind`, for as long as the handler is alive. Replaces an earlier
    /// handler of that kind. Panics for `FrameKind::Link`, which the transport handles itself.
    pub fn register_handler(&self, kind: FrameKind, handler: Weak<dyn FrameHandler>) {
        assert_ne!(kind, FrameKind::Link, "the transport's own frames are not for handlers");
        let mut handlers = self.dispatcher.handlers.write();
        let index = usize::from(kind.code());
        if handlers.frames.len() <= index {
            handlers.frames.resize(index + 1, None);
        }
        handlers.frames[index] = Some(handler);
    }

    /// Registers `watcher` for link events, for as long as the watcher is alive.
    pub fn watch_links(&self, watcher: Weak<dyn LinkWatcher>) {
        self.dispatcher.handlers.write().links.push(watcher);
    }

    /// Like [`Peers::send`], but appends `parts`, which may be file regions, to the frame's payload.
    pub(crate) fn send_parts(
        &self,
        to: BrokerId,
        class: TrafficClass,
        frame: Frame,
        parts: Vec<PayloadPart>,
    ) -> Result<(), SendError> {
        self.transport.try_send_parts(to, class, frame, parts)
    }

    /// Sends a frame without blocking. An error means that the frame was not sent; success does not guarantee
    /// delivery.
    pub fn send(&self, to: BrokerId, class: TrafficClass, frame: Frame) -> Result<(), SendError> {
        self.transport.try_send(to, class, frame)
    }

    /// Sets a peer's address from the static configuration. Call this before [`Peers::set_address`], because
    /// the transport tries newer addresses first.
    pub fn set_configured_address(&self, peer: BrokerId, address: PeerAddress) {
        self.configured_addresses.lock().insert(peer, address.clone());
        self.transport.set_address(peer, Some(address));
    }

    /// Gives the transport a configured address of a node whose id is not known yet, so that it connects and
    /// learns the id.
    pub fn discover(&self, address: PeerAddress) {
        self.transport.find(address);
    }

    /// Sets a peer's address from the metadata. `None` means that the peer was removed, and restores its
    /// configured address if it has one.
    ///
    /// The metadata take precedence, because the configuration may date from the cluster's creation. If no node
    /// responds at the new address, the transport falls back on earlier addresses.
    pub fn set_address(&self, peer: BrokerId, address: Option<PeerAddress>) {
        let is_removed = address.is_none();
        self.transport.set_address(peer, address);
        let configured = || self.configured_addresses.lock().get(&peer).cloned();
        if let (true, Some(configured)) = (is_removed, configured()) {
            self.transport.set_address(peer, Some(configured));
        }
    }

    /// Returns the listening address that `peer` announced when it connected to this node, if it has connected.
    pub(crate) fn announced_address(&self, peer: BrokerId) -> Option<PeerAddress> {
        self.dispatcher.announced_addresses.lock().get(&peer).cloned()
    }

    /// Returns the id of another cluster whose node responded at a peer's address. Returns `None` if that has
    /// not happened since a link to a peer last came up.
    pub fn foreign_cluster_id(&self) -> Option<String> {
        self.dispatcher.foreign_clusters().values().next().cloned()
    }

    /// Returns the underlying transport.
    pub fn transport(&self) -> &Arc<dyn PeerTransport> {
        &self.transport
    }

    /// Returns the transport's counters.
    pub fn counters(&self) -> &PeerCounters {
        &self.counters
    }

    /// Returns the number of frames that were dropped because their kind had no handler.
    #[cfg(test)]
    pub(crate) fn unhandled(&self) -> u64 {
        self.dispatcher.unhandled.load(Relaxed)
    }
}

impl PeerHandler for PeerDispatcher {
    fn on_frame(&self, from: &PeerIdentity, _class: TrafficClass, frame: Frame) {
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

    fn on_link_event(&self, peer: BrokerId, link: LinkEvent) {
        if link == LinkEvent::Up {
            self.foreign_clusters().clear();
        }
        self.watchers().for_each(|watcher| watcher.link_changed(peer, link));
    }

    fn on_foreign_cluster(&self, peer: BrokerId, cluster_id: &str) {
        self.foreign_clusters().insert(peer, cluster_id.to_owned());
    }

    fn on_peer_address(&self, peer: BrokerId, from: &PeerAddress) {
        self.announced_addresses.lock().insert(peer, from.clone());
        self.watchers().for_each(|watcher| watcher.peer_connected(peer, from));
    }
}

impl PeerDispatcher {
    fn foreign_clusters(&self) -> MutexGuard<'_, SortedMap<BrokerId, String>> {
        self.foreign_clusters.lock()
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
