//! The transport between nodes: implements [`PeerTransport`] over TCP, or over any stream that `Listen` and
//! `Dial` provide.
//!
//! ```text
//!             ┌ dialer(control) ─┐ hello        ┌───────────┐
//!  try_send ─>│ dialer(bulk)     │──────> link <┤ the other │
//!   by queue  └ listener ────────┘ reply        └───────────┘
//! ```
//!
//! For each peer there are two connections that this node dialed (one per [`Class`]) and two that the peer
//! dialed. A node sends on the connections that it dialed if it knows the peer's address, and otherwise on the
//! accepted ones. It receives on all four. A [`link`] is a connection that has completed the hello handshake.
//! One task serves each link: it passes received frames to the handler, and writes queued frames with one flush
//! per batch, without copying payloads.
//!
//! Memory is bounded in both directions. Send queues have byte and frame limits. A reader buffers only the
//! current frame, and the buffer grows as bytes arrive. Invalid input from a peer never causes a panic: the
//! receiving node logs the reason, sends it to the peer, and closes the connection.
//!
//! Frames that are still queued when a connection ends are lost, as the contract of
//! [`highwater_core::transport`] allows.
//!
//! [`Class`]: highwater_core::transport::Class

mod call;
mod counters;
mod dialer;
mod finder;
mod handshake;
mod link;
mod listener;
mod options;
mod queue;
mod roster;

pub use counters::{PeerCounters, PeerCountersSnapshot};
pub use options::{PeerOptions, QueueLimits};

use crate::listener::Listen;
use crate::output::BufferPool;
use crate::server::LogBudget;
use highwater_client::Dial;
use highwater_core::ids::BrokerId;
use highwater_core::notices::Notices;
use highwater_core::random::SplitMix64;
use highwater_core::sync::Mutex;
use highwater_core::time::Instant as CoreInstant;
use highwater_core::transport::{
    CLUSTER_ID_BYTES_MAX, Class, Frame, FrameKind, LinkEvent, LocalPeer, Part, PeerAddress, PeerHandler,
    PeerIdentity, PeerTransport, SendError,
};
use link::{Hearsay, LinkEnd};
use queue::{Outgoing, SendQueue};
use roster::Roster;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The maximum number of large write buffers that a transport pools for reuse.
const POOLED_BUFFERS_MAX: usize = 8;

/// Everything that [`TcpPeers::start`] needs, apart from the dialer and the listener.
#[derive(Clone)]
pub struct PeerParts {
    /// This node's identity, cluster id and address, which it presents in handshakes.
    pub local: LocalPeer,
    /// The receiver of incoming frames and link events. After the handler is dropped, each connection closes
    /// when its next frame arrives.
    pub handler: Weak<dyn PeerHandler>,
    /// The runtime for control connections, the listener and the handshakes of accepted connections.
    pub control: Handle,
    /// The runtime for bulk connections.
    pub bulk: Handle,
    /// The random seed for the jitter of reconnect backoffs.
    pub seed: u64,
    /// The transport's limits and timeouts.
    pub options: PeerOptions,
    /// The counters that the transport updates.
    pub counters: Arc<PeerCounters>,
}

impl fmt::Debug for PeerParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerParts").field("local", &self.local).finish_non_exhaustive()
    }
}

/// A node's transport to all other nodes. Dropping it calls [`PeerTransport::stop`].
pub struct TcpPeers<D: Dial> {
    shared: Arc<Shared<D>>,
}

/// The state shared by all tasks of a peer transport: its dialers, listener and links.
struct Shared<D> {
    dial: D,
    id: BrokerId,
    local: Mutex<LocalPeer>,
    handler: Weak<dyn PeerHandler>,
    control: Handle,
    bulk: Handle,
    options: PeerOptions,
    counters: Arc<PeerCounters>,
    pool: Arc<BufferPool>,
    roster: Mutex<Roster>,
    /// The queues for frames that the node sends to itself, indexed by [`Class`].
    own: [Arc<SendQueue>; 2],
    /// Becomes true when the transport stops. The transport's tasks watch this flag.
    stopping: watch::Sender<bool>,
    /// The seeded random generator for backoff jitter.
    random: Mutex<SplitMix64>,
    refusal_log: Mutex<LogBudget>,
    /// Rate-limits the warnings about rejected peers, keyed by peer and reason. A rejected peer retries every
    /// few seconds.
    turned_away: Mutex<Notices<String>>,
    started: Instant,
}

impl<D: Dial> fmt::Debug for TcpPeers<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpPeers").field("id", &self.shared.id).finish_non_exhaustive()
    }
}

impl<D: Dial> TcpPeers<D> {
    /// Starts the transport. It accepts connections on `listener`, if given, and dials each peer whose address
    /// is passed to [`PeerTransport::set_address`].
    pub fn start<L: Listen>(parts: PeerParts, dial: D, listener: Option<L>) -> Arc<Self> {
        let PeerParts { local, handler, control, bulk, seed, options, counters } = parts;
        let shared = Arc::new(Shared {
            dial,
            id: local.identity.id,
            local: Mutex::new(local),
            handler,
            control,
            bulk,
            counters,
            pool: Arc::new(BufferPool::new(POOLED_BUFFERS_MAX)),
            roster: Mutex::default(),
            own: Class::ALL.map(|class| Arc::new(SendQueue::new(options.queue(class)))),
            options,
            stopping: watch::Sender::new(false),
            random: Mutex::new(SplitMix64::new(seed)),
            refusal_log: Mutex::default(),
            turned_away: Mutex::default(),
            started: Instant::now(),
        });
        for class in Class::ALL {
            let looping = shared.clone();
            shared.runtime(class).spawn(async move { looping.deliver_own(class).await });
        }
        if let Some(listener) = listener {
            let listening = shared.clone();
            shared.control.spawn(async move { listening.listen(listener).await });
        }
        Arc::new(Self { shared })
    }

    /// Returns the transport's connection and traffic counters.
    pub fn counters(&self) -> &Arc<PeerCounters> {
        &self.shared.counters
    }
}

impl<D: Dial> PeerTransport for TcpPeers<D> {
    fn try_send(&self, to: BrokerId, class: Class, frame: Frame) -> Result<(), SendError> {
        self.try_send_parts(to, class, frame, Vec::new())
    }

    fn try_send_parts(
        &self,
        to: BrokerId,
        class: Class,
        frame: Frame,
        parts: Vec<Part>,
    ) -> Result<(), SendError> {
        assert_ne!(frame.kind, FrameKind::Link, "link frames are reserved for the transport");
        let shared = &*self.shared;
        let sent = match frame.check_with(&parts, class) {
            Err(_) => Err(SendError::TooLarge),
            Ok(()) => shared.queue_to(to, class).and_then(|queue| queue.push(Outgoing { frame, parts })),
        };
        if sent.is_err() {
            shared.counters.frames_not_sent.fetch_add(1, Relaxed);
        }
        sent
    }

    fn set_address(&self, peer: BrokerId, address: Option<PeerAddress>) {
        if peer == self.shared.id {
            return;
        }
        let dialing = self.shared.roster.lock().set_address(peer, address);
        if let Some(dialing) = dialing {
            self.shared.dial_both(&dialing);
        }
    }

    fn find(&self, at: PeerAddress) {
        let finding = self.shared.clone();
        self.shared.control.spawn(async move { finding.find(at).await });
    }

    fn set_cluster_id(&self, cluster_id: &str) {
        assert!(cluster_id.len() <= CLUSTER_ID_BYTES_MAX, "the cluster id is too long for a hello");
        self.shared.local.lock().cluster_id = Some(cluster_id.to_owned());
    }

    fn stop(&self) {
        if !self.shared.stopping.send_replace(true) {
            self.shared.roster.lock().stop();
            for queue in &self.shared.own {
                queue.close(LinkEnd::Stopped);
            }
        }
    }
}

impl<D: Dial> Drop for TcpPeers<D> {
    fn drop(&mut self) {
        self.stop();
    }
}

impl<D: Dial> Shared<D> {
    const fn runtime(&self, class: Class) -> &Handle {
        match class {
            Class::Control => &self.control,
            Class::Bulk => &self.bulk,
        }
    }

    /// Spawns the tasks that maintain the control connection and the bulk connection to a peer.
    fn dial_both(self: &Arc<Self>, dialing: &Dialing) {
        for class in Class::ALL {
            let (shared, dialing) = (self.clone(), dialing.clone());
            self.runtime(class).spawn(async move { shared.keep_dialing(dialing, class).await });
        }
    }

    /// Returns the send queue for frames of `class` to node `to`, which is a loopback queue if `to` is this
    /// node.
    fn queue_to(&self, to: BrokerId, class: Class) -> Result<Arc<SendQueue>, SendError> {
        if self.is_stopping() {
            return Err(SendError::Stopped);
        }
        if to == self.id {
            return Ok(self.own[class as usize].clone());
        }
        self.roster.lock().queue_to(to, class)
    }

    fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Waits until the transport stops.
    async fn stopped(&self) {
        let mut stopping = self.stopping.subscribe();
        // This cannot fail, because `self` owns the sender.
        let _ = stopping.wait_for(|stopping| *stopping).await;
    }

    fn local(&self) -> LocalPeer {
        self.local.lock().clone()
    }

    fn tell_link(&self, peer: BrokerId, event: LinkEvent) {
        if let Some(handler) = self.handler.upgrade()
            && !self.is_stopping()
        {
            handler.link(peer, event);
        }
    }

    /// Delivers the frames that the node sends to itself to its own handler, until the transport stops.
    async fn deliver_own(&self, class: Class) {
        let queue = &self.own[class as usize];
        let me = self.local().identity;
        let mut frames = Vec::new();
        while queue.wait(&mut frames).await {
            for Outgoing { mut frame, parts } in frames.drain(..) {
                let Ok(more) = parts.into_iter().map(Part::into_bytes).collect::<Result<Vec<_>, _>>() else {
                    self.counters.frames_lost.fetch_add(1, Relaxed);
                    continue;
                };
                frame.payload.extend(more);
                let Some(handler) = self.handler.upgrade() else { return };
                handler.received(&me, class, frame);
            }
            // Yield, so that a continuous stream of loopback frames cannot starve other tasks.
            tokio::task::yield_now().await;
        }
    }

    /// Returns a random delay between `delay_max / 2` and `delay_max`.
    fn jittered(&self, at_most: Duration) -> Duration {
        let half = at_most / 2;
        let spread = u64::try_from(half.as_nanos()).unwrap_or(u64::MAX).saturating_add(1);
        half + Duration::from_nanos(self.random.lock().next_u64() % spread)
    }

    /// Logs a warning that a peer's hello was rejected, at most once a minute for each peer and reason.
    fn warn_of_visitor(&self, who: &Who<'_>, address: SocketAddr, why: &str) {
        let now =
            CoreInstant::from_nanos(u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX));
        if let Some(suppressed) = self.turned_away.lock().are_due(now, format!("{who}: {why}")) {
            tracing::warn!(suppressed, "{who} at {address} is turned away: {why}");
        }
    }

    /// Logs a warning about a peer's behaviour, unless the transport has used up its log budget.
    fn warn(&self, what: fmt::Arguments<'_>) {
        if let Some(suppressed) = self.refusal_log.lock().spend(Instant::now()) {
            tracing::warn!(suppressed, "{what}");
        }
    }
}

impl<D: Dial> Hearsay for Shared<D> {
    fn hear_of(&self, peer: BrokerId, at: PeerAddress) {
        if peer != self.id {
            tracing::debug!("node {peer} has reportedly moved to {at}");
            self.roster.lock().hear_of(peer, at);
        }
    }
}

/// A dialer task's handle to the peer that it connects to. The task ends when the peer table drops the matching
/// `DialState`.
#[derive(Clone)]
struct Dialing {
    peer: BrokerId,
    /// A channel that closes to cancel the dialer when the peer gets a new address, is removed, or the
    /// transport stops.
    valid: watch::Receiver<()>,
    /// Interrupts the backoff between dial attempts when the peer connects to this node or an address for it is
    /// reported.
    poke: Arc<Notify>,
}

/// Formats a peer's identity as `node <id>` for log messages.
struct Who<'a>(&'a PeerIdentity);

impl fmt::Display for Who<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}", self.0.id)
    }
}
