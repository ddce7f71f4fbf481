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
mod clocks;
mod known_addresses;
mod network;

pub use alone::alone;
pub(crate) use known_addresses::KnownAddresses;
pub use network::{over, over_with};

use crate::runtime::clock::Clock;
use clocks::ClockSkewMonitor;
use highwater_core::ageing::ClockReport;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::BrokerRegistration;
use highwater_core::quorum::AddressListing;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use highwater_core::transport::{
    ClusterCall, Frame, FrameKind, LinkEvent, LocalPeer, PEER_LISTENER, PayloadPart, PeerAddress,
    PeerHandler, PeerIdentity, PeerStatus, PeerTransport, SendError, TrafficClass,
};
use highwater_net_tcp::peer::PeerCounters;
use parking_lot::{Mutex, MutexGuard, RwLock};
use serde::de::DeserializeOwned;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;

/// How long the call of another cluster stays reported. A rejected node calls again every few seconds.
const FOREIGN_CALL_REPORTED_FOR: Duration = Duration::from_secs(30);

/// The part of [`PeerHandler`] that needs the whole node.
pub(crate) trait PeerHost: Send + Sync {
    fn has_voters_besides(&self, peer: BrokerId) -> bool;
    fn on_rejected_as_duplicate(&self, witness: BrokerId);
    /// Called only after [`Peers::report_foreign_calls`].
    fn on_foreign_call(&self, call: &ClusterCall);
}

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
struct PeerDispatcher {
    clock_skew: ClockSkewMonitor,
    /// The latest call from another cluster that counts this node as a member, and when it arrived.
    foreign_call: Mutex<Option<(ClusterCall, Instant)>>,
    /// When this process founded its cluster, if another cluster may still claim the node.
    founded_at: Mutex<Option<Instant>>,
    handlers: RwLock<PeerHandlers>,
    unhandled: AtomicU64,
    known_addresses: Mutex<KnownAddresses>,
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
    host: Option<Weak<dyn PeerHost>>,
    /// The node that has rejected this process as a duplicate, retained for a host that is set later.
    duplicate_witness: Option<BrokerId>,
}

/// A node's handle for exchanging frames with all other nodes.
pub struct Peers {
    local_id: BrokerId,
    transport: Arc<dyn PeerTransport>,
    counters: Arc<PeerCounters>,
    dispatcher: Arc<PeerDispatcher>,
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
    pub fn open(
        open: OpenPeers,
        local: LocalPeer,
        control: Handle,
        bulk: Handle,
        clock: Clock,
        seed: u64,
    ) -> Arc<Self> {
        Self::open_with_addresses(open, local, control, bulk, clock, seed, KnownAddresses::default())
    }

    /// Like [`Peers::open`], but checks even the first connection against `known`.
    pub(crate) fn open_with_addresses(
        open: OpenPeers,
        local: LocalPeer,
        control: Handle,
        bulk: Handle,
        clock: Clock,
        seed: u64,
        known: KnownAddresses,
    ) -> Arc<Self> {
        let dispatcher = Arc::new(PeerDispatcher {
            known_addresses: Mutex::new(known),
            clock_skew: ClockSkewMonitor::new(clock),
            foreign_call: Mutex::default(),
            founded_at: Mutex::default(),
            handlers: RwLock::default(),
            unhandled: AtomicU64::new(0),
            announced_addresses: Mutex::default(),
            foreign_clusters: Mutex::default(),
        });
        let handler: Weak<dyn PeerHandler> = Arc::downgrade(&dispatcher) as Weak<dyn PeerHandler>;
        let counters = Arc::new(PeerCounters::default());
        let setup = PeersSetup { local, control, bulk, seed, handler, counters: counters.clone() };
        Arc::new(Self { local_id: setup.local.identity.id, transport: open(setup), counters, dispatcher })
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

    /// Connects the node, once it has been built.
    pub(crate) fn set_host(&self, host: Weak<dyn PeerHost>) {
        let mut handlers = self.dispatcher.handlers.write();
        handlers.host = Some(host);
        let witness = handlers.duplicate_witness;
        drop(handlers);
        if let Some(witness) = witness {
            self.dispatcher.on_rejected_as_duplicate(witness);
        }
    }

    /// Returns the time since this process founded its cluster and called [`Self::report_foreign_calls`].
    pub(crate) fn time_since_founding(&self) -> Option<Duration> {
        let founded_at = (*self.dispatcher.founded_at.lock())?;
        Some(self.dispatcher.clock_skew.clock.mono().since(founded_at))
    }

    /// Passes the calls of other clusters to the host from now on, starting with one that has already arrived.
    pub(crate) fn report_foreign_calls(&self) {
        *self.dispatcher.founded_at.lock() = Some(self.dispatcher.clock_skew.clock.mono());
        if let Some(call) = self.foreign_call() {
            self.dispatcher.on_foreign_call(&call);
        }
    }

    /// Returns a recent call from another cluster that counts this node as a member.
    pub fn foreign_call(&self) -> Option<ClusterCall> {
        let (call, received_at) = self.dispatcher.foreign_call.lock().clone()?;
        let age = self.dispatcher.clock_skew.clock.mono().since(received_at);
        (age < FOREIGN_CALL_REPORTED_FOR).then_some(call)
    }

    /// Returns the state of the connections to each known node.
    pub fn statuses(&self) -> Vec<PeerStatus> {
        self.transport.statuses()
    }

    /// Whether `id` is this node, or a connected node that this node does not fail to dial.
    pub fn is_reachable(&self, id: BrokerId) -> bool {
        let is_reached = |status: &PeerStatus| status.is_connected && status.dial_failure.is_none();
        id == self.local_id || self.statuses().iter().any(|status| status.id == id && is_reached(status))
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
        self.dispatcher.known_addresses.lock().configured.insert(peer, address.clone());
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
        if let Some(address) = &address {
            self.dispatcher.known_addresses.lock().recorded.insert(peer, address.clone());
        } else {
            self.dispatcher.known_addresses.lock().recorded.remove(&peer);
            self.dispatcher.known_addresses.lock().of_voters.remove(&peer);
            self.dispatcher.clock_skew.clock.peer_clocks().remove(peer);
        }
        self.transport.set_address(peer, address);
        let configured = || self.dispatcher.known_addresses.lock().configured.get(&peer).cloned();
        if let (true, Some(configured)) = (is_removed, configured()) {
            self.transport.set_address(peer, Some(configured));
        }
    }

    /// Sets a peer's address from the voter set, like [`Self::set_address`].
    pub(crate) fn set_voter_address(&self, voter: BrokerId, address: PeerAddress) {
        self.dispatcher.known_addresses.lock().of_voters.insert(voter, address.clone());
        self.set_address(voter, Some(address));
    }

    /// Returns the listening address that `peer` announced when it connected to this node, if it has connected.
    pub(crate) fn announced_address(&self, peer: BrokerId) -> Option<PeerAddress> {
        self.dispatcher.announced_addresses.lock().get(&peer).cloned()
    }

    /// Returns whether the settings or the metadata name the address of the process `peer`.
    pub(crate) fn address_listing(&self, peer: &PeerIdentity) -> AddressListing {
        let announced = self.announced_address(peer.id);
        self.dispatcher.known_addresses.lock().listing(peer, announced.as_ref())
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

    fn on_peer_dialed(&self, peer: &PeerIdentity, address: &PeerAddress) {
        self.known_addresses.lock().record_dial(peer, address);
    }

    fn on_foreign_call(&self, call: &ClusterCall) {
        *self.foreign_call.lock() = Some((call.clone(), self.clock_skew.clock.mono()));
        let is_founder = self.founded_at.lock().is_some();
        if is_founder && let Some(host) = self.host() {
            host.on_foreign_call(call);
        }
    }

    fn on_rejected_as_duplicate(&self, witness: BrokerId) {
        self.handlers.write().duplicate_witness = Some(witness);
        if let Some(host) = self.host() {
            host.on_rejected_as_duplicate(witness);
        }
    }

    fn has_voters_besides(&self, peer: BrokerId) -> bool {
        self.host().is_some_and(|host| host.has_voters_besides(peer))
    }

    fn known_addresses(&self, peer: BrokerId) -> Vec<PeerAddress> {
        self.known_addresses.lock().of_peer(peer).cloned().collect()
    }

    fn time_to_report(&self) -> Option<ClockReport> {
        Some(self.clock_skew.clock.report())
    }

    fn on_peer_time(&self, peer: BrokerId, report: Option<ClockReport>) {
        self.clock_skew.record(peer, report);
    }
}

impl PeerDispatcher {
    fn host(&self) -> Option<Arc<dyn PeerHost>> {
        self.handlers.read().host.as_ref()?.upgrade()
    }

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

/// Returns the address of a broker's peer listener, or `None` if its registration has no such endpoint.
pub(crate) fn peer_address(registration: &BrokerRegistration) -> Option<PeerAddress> {
    let endpoint = registration.endpoint(PEER_LISTENER)?;
    Some(PeerAddress { host: endpoint.host.clone(), port: endpoint.port })
}

#[cfg(test)]
mod tests;
