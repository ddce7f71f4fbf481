//! An in-memory network between nodes, for faults that madsim's TCP cannot simulate: individual frames are
//! lost, duplicated or delayed, links are silently blocked in one direction, and no connection error reveals
//! the fault.
//!
//! Frames are encoded and decoded in the real wire format. The caller sets the possible faults of each link
//! with [`PeerNet::set_link_faults`], and the run's seed determines what happens to each frame.
//! [`PeerNet::open`] provides a node's transport. The harness must report crashes through [`PeerNet::crash`],
//! because the network cannot detect them.

use crate::shared::rng::Rng;
use highwater_broker::peers::{OpenPeers, PeersSetup};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::sync::Mutex;
use highwater_core::transport::{
    Class, FRAME_LENGTH_BYTES, Format, Frame, LinkEvent, PeerAddress, PeerHandler, PeerIdentity,
    PeerTransport, SendError,
};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// The maximum number of deliveries queued for one node. Further frames are dropped.
const INBOX_FRAMES_MAX: usize = 20_000;

/// The delay and faults that one direction of a link applies to frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wire {
    /// The minimum and maximum delay of a frame, in microseconds.
    pub delay_us: (u64, u64),
    /// The probability that a frame is lost, in thousandths.
    pub lost_permille: u32,
    /// The probability that a frame arrives twice, in thousandths.
    pub doubled_permille: u32,
    /// Whether frames of the same traffic class may be reordered.
    pub reorders: bool,
    /// Whether the link silently drops all frames and link events.
    pub is_cut: bool,
}

impl Default for Wire {
    fn default() -> Self {
        Self { delay_us: (100, 1_000), lost_permille: 0, doubled_permille: 0, reorders: false, is_cut: false }
    }
}

/// An in-memory peer network that connects the nodes of one run and injects faults into individual frames.
#[derive(Debug)]
pub struct PeerNet {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    rng: Rng,
    /// The endpoints of the running nodes.
    nodes: SortedMap<BrokerId, Arc<Endpoint>>,
    /// The fault settings of the links that differ from the default, keyed by sender and receiver.
    wires: SortedMap<(BrokerId, BrokerId), Wire>,
    usual: Wire,
}

/// The network endpoint of one incarnation of a node.
struct Endpoint {
    identity: PeerIdentity,
    handler: Weak<dyn PeerHandler>,
    inbox: Mutex<Inbox>,
    changed: Notify,
}

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Endpoint").field("identity", &self.identity).finish_non_exhaustive()
    }
}

#[derive(Default)]
struct Inbox {
    due: BinaryHeap<Reverse<Due>>,
    sequence: u64,
    /// The arrival time of the latest frame from each sender in each traffic class.
    last: SortedMap<(BrokerId, Class), Instant>,
    /// The peers whose address the node has set on its transport.
    addresses: SortedSet<BrokerId>,
    is_closed: bool,
}

struct Due {
    at: Instant,
    sequence: u64,
    what: Delivery,
}

enum Delivery {
    Frame(PeerIdentity, Class, Frame),
    Link(BrokerId, LinkEvent),
}

impl PartialEq for Due {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Due {}

impl PartialOrd for Due {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Due {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

impl PeerNet {
    /// Creates a network in which every link starts with `default_faults`.
    pub fn new(rng: Rng, usual: Wire) -> Arc<Self> {
        let state = State { rng, nodes: SortedMap::new(), wires: SortedMap::new(), usual };
        Arc::new(Self { state: Mutex::new(state) })
    }

    /// Sets the faults that apply to frames from `from` to `to`.
    pub fn set_wire(&self, from: BrokerId, to: BrokerId, wire: Wire) {
        self.state.lock().wires.insert((from, to), wire);
    }

    /// Silently drops everything that `from` sends to `to`.
    pub fn cut(&self, from: BrokerId, to: BrokerId) {
        let mut state = self.state.lock();
        let wire = state.wire(from, to);
        state.wires.insert((from, to), Wire { is_cut: true, ..wire });
    }

    /// Resets all links to the default fault settings.
    pub fn heal(&self) {
        self.state.lock().wires.clear();
    }

    /// Removes a crashed node and drops the frames in flight to it. Its peers see their connections reset and
    /// refused, unless the link to them is blocked.
    pub fn crash(&self, id: BrokerId) {
        let mut state = self.state.lock();
        let Some(dead) = state.nodes.remove(&id) else { return };
        dead.close();
        for other in state.nodes.values().cloned().collect::<Vec<_>>() {
            if other.knows(id) || dead.knows(other.identity.id) {
                state.tell(id, &other, LinkEvent::Reset);
            }
            if other.knows(id) {
                state.tell(id, &other, LinkEvent::Refused);
            }
        }
    }

    /// Returns a factory for a node's transport on this network, for use in
    /// [`highwater_broker::node::Platform`].
    pub fn open(self: &Arc<Self>) -> OpenPeers {
        let net = self.clone();
        Box::new(move |setup: PeersSetup| {
            let identity = setup.local.identity;
            net.crash(identity.id);
            let endpoint = Arc::new(Endpoint {
                identity,
                handler: setup.handler,
                inbox: Mutex::default(),
                changed: Notify::new(),
            });
            net.state.lock().enter(&endpoint);
            let delivering = endpoint.clone();
            setup.control.spawn(async move { delivering.deliver().await });
            Arc::new(NetPeers { net, endpoint })
        })
    }
}

impl State {
    fn wire(&self, from: BrokerId, to: BrokerId) -> Wire {
        self.wires.get(&(from, to)).copied().unwrap_or(self.usual)
    }

    fn enter(&mut self, endpoint: &Arc<Endpoint>) {
        let id = endpoint.identity.id;
        self.nodes.insert(id, endpoint.clone());
        for other in self.nodes.values().cloned().collect::<Vec<_>>() {
            if other.knows(id) {
                self.tell(id, &other, LinkEvent::Up);
            }
        }
    }

    fn delay(&mut self, wire: Wire) -> Duration {
        let (least, most) = wire.delay_us;
        Duration::from_micros(self.rng.within(least, most.max(least)))
    }

    /// Delivers to `to` an event about its link with `from`, unless that link is blocked.
    fn tell(&mut self, from: BrokerId, to: &Endpoint, event: LinkEvent) {
        let wire = self.wire(from, to.identity.id);
        if !wire.is_cut {
            let at = Instant::now() + self.delay(wire);
            to.put(at, Delivery::Link(from, event));
        }
    }

    /// Schedules the delivery of a frame, applying the link's loss, duplication and delay.
    fn carry(&mut self, from: &Endpoint, to: &Endpoint, class: Class, frame: &Frame) {
        let own = from.identity.id == to.identity.id;
        let wire = if own { Wire::default() } else { self.wire(from.identity.id, to.identity.id) };
        if wire.is_cut || self.rng.happens(wire.lost_permille) {
            return;
        }
        let copies = if self.rng.happens(wire.doubled_permille) { 2 } else { 1 };
        for _ in 0..copies {
            let at = Instant::now() + self.delay(wire);
            let bytes = Format::V1.encode(frame).slice(FRAME_LENGTH_BYTES..);
            let frame = Format::V1.decode(bytes).expect("it was just encoded");
            let at = if wire.reorders { at } else { to.after_last(from.identity.id, class, at) };
            to.put(at, Delivery::Frame(from.identity, class, frame));
        }
    }
}

impl Endpoint {
    fn knows(&self, peer: BrokerId) -> bool {
        self.inbox.lock().addresses.contains(&peer)
    }

    /// Returns the arrival time for a frame: `at`, or the arrival time of the previous frame of the same sender
    /// and class if that is later.
    fn after_last(&self, from: BrokerId, class: Class, at: Instant) -> Instant {
        let mut inbox = self.inbox.lock();
        let last = inbox.last.entry((from, class)).or_insert(at);
        *last = (*last).max(at);
        *last
    }

    fn put(&self, at: Instant, what: Delivery) {
        let mut inbox = self.inbox.lock();
        if inbox.is_closed || inbox.due.len() >= INBOX_FRAMES_MAX {
            return;
        }
        inbox.sequence += 1;
        let sequence = inbox.sequence;
        inbox.due.push(Reverse(Due { at, sequence, what }));
        drop(inbox);
        self.changed.notify_one();
    }

    fn close(&self) {
        let mut inbox = self.inbox.lock();
        inbox.is_closed = true;
        inbox.due.clear();
        drop(inbox);
        self.changed.notify_one();
    }

    /// Passes each queued frame or link event to the node's handler when it is due, until the node crashes or
    /// stops.
    async fn deliver(&self) {
        loop {
            let next = {
                let mut inbox = self.inbox.lock();
                if inbox.is_closed {
                    return;
                }
                match inbox.due.peek() {
                    Some(Reverse(due)) if due.at <= Instant::now() => Ok(inbox.due.pop()),
                    Some(Reverse(due)) => Err(Some(due.at)),
                    None => Err(None),
                }
            };
            match next {
                Ok(due) => {
                    let (Some(Reverse(due)), Some(handler)) = (due, self.handler.upgrade()) else { return };
                    match due.what {
                        Delivery::Frame(from, class, frame) => handler.received(&from, class, frame),
                        Delivery::Link(peer, event) => handler.link(peer, event),
                    }
                }
                Err(Some(at)) => {
                    tokio::select! {
                        biased;
                        () = self.changed.notified() => {}
                        () = sleep_until(at) => {}
                    }
                }
                Err(None) => self.changed.notified().await,
            }
        }
    }
}

/// One node's `PeerTransport` on the in-memory network.
struct NetPeers {
    net: Arc<PeerNet>,
    endpoint: Arc<Endpoint>,
}

impl PeerTransport for NetPeers {
    fn try_send(&self, to: BrokerId, class: Class, frame: Frame) -> Result<(), SendError> {
        frame.check(class).map_err(|_| SendError::TooLarge)?;
        if self.endpoint.inbox.lock().is_closed {
            return Err(SendError::Stopped);
        }
        let mut state = self.net.state.lock();
        let me = self.endpoint.identity.id;
        let Some(other) = state.nodes.get(&to).cloned() else {
            let is_known = self.endpoint.knows(to);
            return Err(if is_known { SendError::NotConnected } else { SendError::UnknownPeer });
        };
        if to != me && !self.endpoint.knows(to) && !other.knows(me) {
            return Err(SendError::UnknownPeer);
        }
        state.carry(&self.endpoint, &other, class, &frame);
        Ok(())
    }

    fn set_address(&self, peer: BrokerId, address: Option<PeerAddress>) {
        let me = self.endpoint.identity.id;
        if peer == me {
            return;
        }
        let is_news = {
            let mut inbox = self.endpoint.inbox.lock();
            match address {
                Some(_) => inbox.addresses.insert(peer),
                None => {
                    inbox.addresses.remove(&peer);
                    false
                }
            }
        };
        if !is_news {
            return;
        }
        let mut state = self.net.state.lock();
        let other = state.nodes.get(&peer).cloned();
        let event = if other.is_some() { LinkEvent::Up } else { LinkEvent::Refused };
        state.tell(peer, &self.endpoint, event);
        if let Some(other) = other {
            state.tell(me, &other, LinkEvent::Up);
        }
    }

    fn set_cluster_id(&self, _cluster_id: &str) {}

    fn stop(&self) {
        let mut state = self.net.state.lock();
        let id = self.endpoint.identity.id;
        // A later incarnation may already have replaced this endpoint.
        if state.nodes.get(&id).is_some_and(|known| Arc::ptr_eq(known, &self.endpoint)) {
            state.nodes.remove(&id);
            for other in state.nodes.values().cloned().collect::<Vec<_>>() {
                if other.knows(id) {
                    state.tell(id, &other, LinkEvent::Reset);
                    state.tell(id, &other, LinkEvent::Refused);
                }
            }
        }
        drop(state);
        self.endpoint.close();
    }
}
