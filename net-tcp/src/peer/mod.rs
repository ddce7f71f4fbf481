//! The transport between nodes: implements [`PeerTransport`] over TCP, or over any stream that `Listen` and
//! `Dial` provide.
//!
//! ```text
//!             ┌ dialer(control) ─┐ hello        ┌───────────┐
//!  try_send ─>│ dialer(bulk)     │──────> link <┤ the other │
//!   by queue  └ listener ────────┘ reply        └───────────┘
//! ```
//!
//! For each peer there are two connections that this node dialed (one per [`TrafficClass`]) and two that the peer
//! dialed. A node sends on the connections that it dialed if it can reach the peer, and otherwise on the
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
//! [`TrafficClass`]: highwater_core::transport::TrafficClass

mod connect;
mod counters;
mod dialer;
mod discovery;
mod duplicates;
mod first_call;
mod handshake;
mod link;
mod listener;
mod options;
mod peer_table;
mod queue;

pub use counters::{PeerCounters, PeerCountersSnapshot};
pub use first_call::first_call;
pub use options::{PeerOptions, QueueLimits};

use crate::listener::Listen;
use crate::output::BufferPool;
use crate::server::LogBudget;
use highwater_client::Dial;
use highwater_core::ids::BrokerId;
use highwater_core::log_limiter::LogRateLimiter;
use highwater_core::random::SplitMix64;
use highwater_core::time::Instant as CoreInstant;
use highwater_core::transport::{
    CLUSTER_ID_BYTES_MAX, Frame, FrameKind, LinkEvent, LocalPeer, PayloadPart, PeerAddress, PeerHandler,
    PeerIdentity, PeerStatus, PeerTransport, SendError, TrafficClass,
};
use link::{LinkCloseReason, LinkMessageSink};
use parking_lot::Mutex;
use peer_table::PeerTable;
use queue::{OutgoingFrame, SendQueue};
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
pub struct TcpPeersConfig {
    /// This node's identity, cluster id and address, which it presents in handshakes.
    pub local: LocalPeer,
    /// The receiver of frames from other nodes, and of connection events. After the handler is dropped, each
    /// connection closes when its next frame for the handler arrives.
    pub handler: Weak<dyn PeerHandler>,
    /// The runtime for control connections (quorum traffic, heartbeats and registration), for the listener, and
    /// for the handshakes of accepted connections.
    pub control: Handle,
    /// The runtime for bulk connections, which carry replication and forwarded requests.
    pub bulk: Handle,
    /// The random seed for the jitter of reconnect backoffs.
    pub seed: u64,
    /// The transport's limits and timeouts.
    pub options: PeerOptions,
    /// The counters that the transport updates.
    pub counters: Arc<PeerCounters>,
}

impl fmt::Debug for TcpPeersConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpPeersConfig").field("local", &self.local).finish_non_exhaustive()
    }
}

/// A node's transport to all other nodes. Dropping it calls [`PeerTransport::stop`].
pub struct TcpPeers<D: Dial> {
    shared: Arc<TransportContext<D>>,
}

/// The state shared by all tasks of the transport between nodes: the tasks that dial peers, accept connections
/// and serve each connection.
struct TransportContext<D> {
    dial: D,
    id: BrokerId,
    local: Mutex<LocalPeer>,
    handler: Weak<dyn PeerHandler>,
    control: Handle,
    bulk: Handle,
    options: PeerOptions,
    counters: Arc<PeerCounters>,
    pool: Arc<BufferPool>,
    peer_table: Mutex<PeerTable>,
    /// The queues for frames that the node sends to itself, indexed by [`TrafficClass`].
    loopback_queues: [Arc<SendQueue>; 2],
    /// Becomes true when the transport stops. The transport's tasks watch this flag.
    stopping: watch::Sender<bool>,
    /// The seeded random generator for backoff jitter.
    random: Mutex<SplitMix64>,
    warning_budget: Mutex<LogBudget>,
    /// Rate-limits the warnings about rejected peers, keyed by peer and reason. A rejected peer retries every
    /// few seconds.
    rejection_log_limiter: Mutex<LogRateLimiter<String>>,
    started_at: Instant,
    /// When this node first dialed a peer. It opens its logs before that, which can take minutes.
    first_dial_at: Mutex<Option<Instant>>,
}

impl<D: Dial> fmt::Debug for TcpPeers<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpPeers").field("id", &self.shared.id).finish_non_exhaustive()
    }
}

impl<D: Dial> TcpPeers<D> {
    /// Starts the transport. It accepts connections on `listener`, if given, and dials each peer whose address
    /// is passed to [`PeerTransport::set_address`].
    pub fn start<L: Listen>(config: TcpPeersConfig, dial: D, listener: Option<L>) -> Arc<Self> {
        let TcpPeersConfig { local, handler, control, bulk, seed, options, counters } = config;
        let shared = Arc::new(TransportContext {
            dial,
            id: local.identity.id,
            local: Mutex::new(local),
            handler,
            control,
            bulk,
            counters,
            pool: Arc::new(BufferPool::new(POOLED_BUFFERS_MAX)),
            peer_table: Mutex::new(PeerTable::new()),
            loopback_queues: TrafficClass::ALL
                .map(|class| Arc::new(SendQueue::new(options.queue_limits(class)))),
            options,
            stopping: watch::Sender::new(false),
            random: Mutex::new(SplitMix64::new(seed)),
            warning_budget: Mutex::default(),
            rejection_log_limiter: Mutex::default(),
            started_at: Instant::now(),
            first_dial_at: Mutex::default(),
        });
        for class in TrafficClass::ALL {
            let loopback_context = shared.clone();
            shared.runtime(class).spawn(async move { loopback_context.run_loopback(class).await });
        }
        if let Some(listener) = listener {
            let listener_context = shared.clone();
            shared.control.spawn(async move { listener_context.listen(listener).await });
        }
        Arc::new(Self { shared })
    }

    /// Returns the transport's connection and traffic counters.
    pub fn counters(&self) -> &Arc<PeerCounters> {
        &self.shared.counters
    }
}

impl<D: Dial> PeerTransport for TcpPeers<D> {
    fn try_send(&self, to: BrokerId, class: TrafficClass, frame: Frame) -> Result<(), SendError> {
        self.try_send_parts(to, class, frame, Vec::new())
    }

    fn try_send_parts(
        &self,
        to: BrokerId,
        class: TrafficClass,
        frame: Frame,
        parts: Vec<PayloadPart>,
    ) -> Result<(), SendError> {
        assert_ne!(frame.kind, FrameKind::Link, "link frames are reserved for the transport");
        let shared = &*self.shared;
        let sent = match frame.check_with(&parts, class) {
            Err(_) => Err(SendError::TooLarge),
            Ok(()) => shared.queue_to(to, class).and_then(|queue| queue.push(OutgoingFrame { frame, parts })),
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
        let target = self.shared.peer_table.lock().set_address(peer, address);
        if let Some(target) = target {
            self.shared.spawn_dialers(&target);
        }
    }

    fn find(&self, address: PeerAddress) {
        let shared = self.shared.clone();
        self.shared.control.spawn(async move { shared.discover(address).await });
    }

    fn probe_former_address(&self, address: PeerAddress) {
        let shared = self.shared.clone();
        self.shared.control.spawn(async move { shared.probe_former_address(address).await });
    }

    fn statuses(&self) -> Vec<PeerStatus> {
        self.shared.peer_table.lock().statuses()
    }

    fn set_cluster_id(&self, cluster_id: &str) {
        assert!(cluster_id.len() <= CLUSTER_ID_BYTES_MAX, "the cluster id is too long for a hello");
        self.shared.local.lock().cluster_id = Some(cluster_id.to_owned());
    }

    fn stop(&self) {
        if !self.shared.stopping.send_replace(true) {
            self.shared.peer_table.lock().stop();
            for queue in &self.shared.loopback_queues {
                queue.close(LinkCloseReason::Stopped);
            }
        }
    }
}

impl<D: Dial> Drop for TcpPeers<D> {
    fn drop(&mut self) {
        self.stop();
    }
}

impl<D: Dial> TransportContext<D> {
    const fn runtime(&self, class: TrafficClass) -> &Handle {
        match class {
            TrafficClass::Control => &self.control,
            TrafficClass::Bulk => &self.bulk,
        }
    }

    /// Spawns one task for each of the two outgoing connections to a peer: control (quorum messages and
    /// heartbeats) and bulk (replication and forwarded requests). Each task reconnects until `target` is
    /// cancelled.
    fn spawn_dialers(self: &Arc<Self>, target: &DialTarget) {
        self.first_dial_at.lock().get_or_insert_with(Instant::now);
        for class in TrafficClass::ALL {
            let (shared, target) = (self.clone(), target.clone());
            self.runtime(class).spawn(async move { shared.run_dialer(target, class).await });
        }
    }

    /// Returns the send queue for frames of `class` to node `to`, which is a loopback queue if `to` is this
    /// node. Fails if the transport is stopping, or if the peer is unknown or not connected.
    fn queue_to(&self, to: BrokerId, class: TrafficClass) -> Result<Arc<SendQueue>, SendError> {
        if self.is_stopping() {
            return Err(SendError::Stopped);
        }
        if to == self.id {
            return Ok(self.loopback_queues[class as usize].clone());
        }
        self.peer_table.lock().queue_to(to, class)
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

    fn notify_link_event(&self, peer: BrokerId, event: LinkEvent) {
        if let Some(handler) = self.handler.upgrade()
            && !self.is_stopping()
        {
            handler.on_link_event(peer, event);
        }
    }

    /// Delivers the frames of `class` that the node sends to itself to its own frame handler, until the
    /// transport stops or the handler is dropped.
    async fn run_loopback(&self, class: TrafficClass) {
        let queue = &self.loopback_queues[class as usize];
        let identity = self.local().identity;
        let mut frames = Vec::new();
        while queue.wait(&mut frames).await {
            for OutgoingFrame { mut frame, parts } in frames.drain(..) {
                let Ok(part_bytes) =
                    parts.into_iter().map(PayloadPart::into_bytes).collect::<Result<Vec<_>, _>>()
                else {
                    self.counters.frames_lost.fetch_add(1, Relaxed);
                    continue;
                };
                frame.payload.extend(part_bytes);
                let Some(handler) = self.handler.upgrade() else { return };
                handler.on_frame(&identity, class, frame);
            }
            // Yield, so that a continuous stream of loopback frames cannot starve other tasks.
            tokio::task::yield_now().await;
        }
    }

    /// Returns a random delay between `delay_max / 2` and `delay_max`.
    fn jittered(&self, delay_max: Duration) -> Duration {
        let half = delay_max / 2;
        let spread = u64::try_from(half.as_nanos()).unwrap_or(u64::MAX).saturating_add(1);
        half + Duration::from_nanos(self.random.lock().next_u64() % spread)
    }

    /// Logs a warning that this node rejected a peer's handshake, at most once a minute for each peer and
    /// reason.
    fn warn_rejected_peer(&self, peer: &PeerLabel<'_>, address: SocketAddr, reason: &str) {
        let now =
            CoreInstant::from_nanos(u64::try_from(self.started_at.elapsed().as_nanos()).unwrap_or(u64::MAX));
        if let Some(suppressed) = self.rejection_log_limiter.lock().try_log(now, format!("{peer}: {reason}"))
        {
            tracing::warn!(suppressed, "{peer} at {address} was rejected: {reason}");
        }
    }

    /// Logs a warning about a peer's behaviour, unless the transport has exceeded its rate limit for such
    /// warnings.
    fn warn_rate_limited(&self, message: fmt::Arguments<'_>) {
        if let Some(suppressed) = self.warning_budget.lock().try_acquire(Instant::now()) {
            tracing::warn!(suppressed, "{message}");
        }
    }
}

impl<D: Dial> LinkMessageSink for TransportContext<D> {
    fn report_probe_reply(&self, from: &PeerIdentity, challenger: [u8; 16], uptime: Duration) {
        self.peer_table.lock().record_probe_reply(from, challenger, uptime);
    }

    fn report_address(&self, peer: BrokerId, address: PeerAddress) {
        if peer != self.id {
            tracing::debug!("node {peer} has reportedly moved to {address}");
            self.peer_table.lock().apply_reported_address(peer, address);
        }
    }
}

/// Identifies the peer to which a dialer task keeps reconnecting, and holds the channels that cancel the task
/// or end its backoff. The task ends when the peer table drops the matching `DialState`.
#[derive(Clone)]
struct DialTarget {
    peer: BrokerId,
    /// A channel that closes to cancel the task that dials a peer. It closes when the peer gets a new address
    /// or is removed, or when the transport stops.
    cancelled: watch::Receiver<()>,
    /// Ends the backoff after a failed dial attempt early, when the peer connects to this node or when this
    /// node learns an address for it.
    retry_now: Arc<Notify>,
}

/// Formats a peer's identity as `node <id>` for log messages.
struct PeerLabel<'a>(&'a PeerIdentity);

impl fmt::Display for PeerLabel<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}", self.0.id)
    }
}
