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
use highwater_core::transport::{
    FRAME_LENGTH_BYTES, Frame, FrameFormat, LinkEvent, PeerAddress, PeerHandler, PeerIdentity, PeerTransport,
    SendError, TrafficClass,
};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// The maximum number of frames and link events queued for one node. Further ones are dropped.
const INBOX_FRAMES_MAX: usize = 20_000;

/// The delay and faults that one direction of a link applies to frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkFaults {
    /// The minimum and maximum delay of a frame, in microseconds.
    pub delay_us: (u64, u64),
    /// The probability that a frame is lost, in thousandths.
    pub lost_permille: u32,
    /// The probability that a frame arrives twice, in thousandths.
    pub duplicated_permille: u32,
    /// Whether frames of the same traffic class may be reordered.
    pub can_reorder: bool,
    /// Whether the link silently drops all frames and link events.
    pub is_blocked: bool,
}

impl Default for LinkFaults {
    fn default() -> Self {
        Self {
            delay_us: (100, 1_000),
            lost_permille: 0,
            duplicated_permille: 0,
            can_reorder: false,
            is_blocked: false,
        }
    }
}

/// An in-memory peer network that connects the nodes of one run and injects faults into individual frames.
#[derive(Debug)]
pub struct PeerNet {
    state: Mutex<PeerNetState>,
}

#[derive(Debug)]
struct PeerNetState {
    rng: Rng,
    /// The endpoints of the running nodes.
    nodes: SortedMap<BrokerId, Arc<PeerEndpoint>>,
    /// The fault settings of the links that differ from the default, keyed by sender and receiver.
    link_faults: SortedMap<(BrokerId, BrokerId), LinkFaults>,
    default_faults: LinkFaults,
}

/// The network endpoint of one incarnation of a node.
struct PeerEndpoint {
    identity: PeerIdentity,
    handler: Weak<dyn PeerHandler>,
    inbox: Mutex<PeerInbox>,
    changed: Notify,
}

impl std::fmt::Debug for PeerEndpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerEndpoint").field("identity", &self.identity).finish_non_exhaustive()
    }
}

#[derive(Default)]
struct PeerInbox {
    scheduled: BinaryHeap<Reverse<ScheduledDelivery>>,
    sequence: u64,
    /// The arrival time of the latest frame from each sender in each traffic class.
    last_arrivals: SortedMap<(BrokerId, TrafficClass), Instant>,
    /// The peers whose address the node has set on its transport.
    addresses: SortedSet<BrokerId>,
    is_closed: bool,
}

struct ScheduledDelivery {
    at: Instant,
    sequence: u64,
    payload: PeerPayload,
}

enum PeerPayload {
    Frame(PeerIdentity, TrafficClass, Frame),
    Link(BrokerId, LinkEvent),
}

impl PartialEq for ScheduledDelivery {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ScheduledDelivery {}

impl PartialOrd for ScheduledDelivery {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ScheduledDelivery {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

impl PeerNet {
    /// Creates a network in which every link starts with `default_faults`.
    pub fn new(rng: Rng, default_faults: LinkFaults) -> Arc<Self> {
        let state =
            PeerNetState { rng, nodes: SortedMap::new(), link_faults: SortedMap::new(), default_faults };
        Arc::new(Self { state: Mutex::new(state) })
    }

    /// Sets the faults that apply to frames from `from` to `to`.
    pub fn set_link_faults(&self, from: BrokerId, to: BrokerId, faults: LinkFaults) {
        self.state.lock().link_faults.insert((from, to), faults);
    }

    /// Silently drops everything that `from` sends to `to`.
    pub fn block_link(&self, from: BrokerId, to: BrokerId) {
        let mut state = self.state.lock();
        let faults = state.faults_between(from, to);
        state.link_faults.insert((from, to), LinkFaults { is_blocked: true, ..faults });
    }

    /// Resets all links to the default fault settings.
    pub fn heal(&self) {
        self.state.lock().link_faults.clear();
    }

    /// Removes a crashed node from the network and drops the frames in flight to it. Each connected peer
    /// receives `LinkEvent::Reset`. A peer that has the node's address also receives `LinkEvent::Refused`, as
    /// if it had failed to reconnect. A blocked link drops both events.
    pub fn crash(&self, id: BrokerId) {
        let mut state = self.state.lock();
        let Some(dead) = state.nodes.remove(&id) else { return };
        dead.close();
        for other in state.nodes.values().cloned().collect::<Vec<_>>() {
            if other.has_address_of(id) || dead.has_address_of(other.identity.id) {
                state.send_link_event(id, &other, LinkEvent::Reset);
            }
            if other.has_address_of(id) {
                state.send_link_event(id, &other, LinkEvent::Refused);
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
            let endpoint = Arc::new(PeerEndpoint {
                identity,
                handler: setup.handler,
                inbox: Mutex::default(),
                changed: Notify::new(),
            });
            net.state.lock().register(&endpoint);
            let delivering = endpoint.clone();
            setup.control.spawn(async move { delivering.deliver().await });
            Arc::new(PeerNetTransport { net, endpoint })
        })
    }
}

impl PeerNetState {
    fn faults_between(&self, from: BrokerId, to: BrokerId) -> LinkFaults {
        self.link_faults.get(&(from, to)).copied().unwrap_or(self.default_faults)
    }

    fn register(&mut self, endpoint: &Arc<PeerEndpoint>) {
        let id = endpoint.identity.id;
        self.nodes.insert(id, endpoint.clone());
        for other in self.nodes.values().cloned().collect::<Vec<_>>() {
            if other.has_address_of(id) {
                self.send_link_event(id, &other, LinkEvent::Up);
            }
        }
    }

    fn delay(&mut self, faults: LinkFaults) -> Duration {
        let (min_us, max_us) = faults.delay_us;
        Duration::from_micros(self.rng.within(min_us, max_us.max(min_us)))
    }

    /// Delivers to `to` an event about its link with `from`, unless that link is blocked.
    fn send_link_event(&mut self, from: BrokerId, to: &PeerEndpoint, event: LinkEvent) {
        let faults = self.faults_between(from, to.identity.id);
        if !faults.is_blocked {
            let at = Instant::now() + self.delay(faults);
            to.enqueue(at, PeerPayload::Link(from, event));
        }
    }

    /// Schedules the delivery of a frame, applying the link's loss, duplication and delay.
    fn send_frame(&mut self, from: &PeerEndpoint, to: &PeerEndpoint, class: TrafficClass, frame: &Frame) {
        let is_loopback = from.identity.id == to.identity.id;
        let faults = if is_loopback {
            LinkFaults::default()
        } else {
            self.faults_between(from.identity.id, to.identity.id)
        };
        if faults.is_blocked || self.rng.happens(faults.lost_permille) {
            return;
        }
        let copies = if self.rng.happens(faults.duplicated_permille) { 2 } else { 1 };
        for _ in 0..copies {
            let at = Instant::now() + self.delay(faults);
            let bytes = FrameFormat::V1.encode(frame).slice(FRAME_LENGTH_BYTES..);
            let frame = FrameFormat::V1.decode(bytes).expect("it was just encoded");
            let at =
                if faults.can_reorder { at } else { to.ordered_arrival_time(from.identity.id, class, at) };
            to.enqueue(at, PeerPayload::Frame(from.identity, class, frame));
        }
    }
}

impl PeerEndpoint {
    fn has_address_of(&self, peer: BrokerId) -> bool {
        self.inbox.lock().addresses.contains(&peer)
    }

    /// Returns the arrival time for a frame: `at`, or the arrival time of the previous frame of the same sender
    /// and class if that is later.
    fn ordered_arrival_time(&self, from: BrokerId, class: TrafficClass, at: Instant) -> Instant {
        let mut inbox = self.inbox.lock();
        let last = inbox.last_arrivals.entry((from, class)).or_insert(at);
        *last = (*last).max(at);
        *last
    }

    fn enqueue(&self, at: Instant, payload: PeerPayload) {
        let mut inbox = self.inbox.lock();
        if inbox.is_closed || inbox.scheduled.len() >= INBOX_FRAMES_MAX {
            return;
        }
        inbox.sequence += 1;
        let sequence = inbox.sequence;
        inbox.scheduled.push(Reverse(ScheduledDelivery { at, sequence, payload }));
        drop(inbox);
        self.changed.notify_one();
    }

    fn close(&self) {
        let mut inbox = self.inbox.lock();
        inbox.is_closed = true;
        inbox.scheduled.clear();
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
                match inbox.scheduled.peek() {
                    Some(Reverse(due)) if due.at <= Instant::now() => Ok(inbox.scheduled.pop()),
                    Some(Reverse(due)) => Err(Some(due.at)),
                    None => Err(None),
                }
            };
            match next {
                Ok(due) => {
                    let (Some(Reverse(due)), Some(handler)) = (due, self.handler.upgrade()) else { return };
                    match due.payload {
                        PeerPayload::Frame(from, class, frame) => handler.on_frame(&from, class, frame),
                        PeerPayload::Link(peer, event) => handler.on_link_event(peer, event),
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
struct PeerNetTransport {
    net: Arc<PeerNet>,
    endpoint: Arc<PeerEndpoint>,
}

impl PeerTransport for PeerNetTransport {
    fn try_send(&self, to: BrokerId, class: TrafficClass, frame: Frame) -> Result<(), SendError> {
        frame.check(class).map_err(|_| SendError::TooLarge)?;
        if self.endpoint.inbox.lock().is_closed {
            return Err(SendError::Stopped);
        }
        let mut state = self.net.state.lock();
        let local_id = self.endpoint.identity.id;
        let Some(other) = state.nodes.get(&to).cloned() else {
            let is_known = self.endpoint.has_address_of(to);
            return Err(if is_known { SendError::NotConnected } else { SendError::UnknownPeer });
        };
        if to != local_id && !self.endpoint.has_address_of(to) && !other.has_address_of(local_id) {
            return Err(SendError::UnknownPeer);
        }
        state.send_frame(&self.endpoint, &other, class, &frame);
        Ok(())
    }

    fn set_address(&self, peer: BrokerId, address: Option<PeerAddress>) {
        let local_id = self.endpoint.identity.id;
        if peer == local_id {
            return;
        }
        let is_new = {
            let mut inbox = self.endpoint.inbox.lock();
            match address {
                Some(_) => inbox.addresses.insert(peer),
                None => {
                    inbox.addresses.remove(&peer);
                    false
                }
            }
        };
        if !is_new {
            return;
        }
        let mut state = self.net.state.lock();
        let other = state.nodes.get(&peer).cloned();
        let event = if other.is_some() { LinkEvent::Up } else { LinkEvent::Refused };
        state.send_link_event(peer, &self.endpoint, event);
        if let Some(other) = other {
            state.send_link_event(local_id, &other, LinkEvent::Up);
        }
    }

    fn set_cluster_id(&self, _cluster_id: &str) {}

    fn stop(&self) {
        let mut state = self.net.state.lock();
        let id = self.endpoint.identity.id;
        // A later incarnation may already have replaced this endpoint.
        if state.nodes.get(&id).is_some_and(|registered| Arc::ptr_eq(registered, &self.endpoint)) {
            state.nodes.remove(&id);
            for other in state.nodes.values().cloned().collect::<Vec<_>>() {
                if other.has_address_of(id) {
                    state.send_link_event(id, &other, LinkEvent::Reset);
                    state.send_link_event(id, &other, LinkEvent::Refused);
                }
            }
        }
        drop(state);
        self.endpoint.close();
    }
}
