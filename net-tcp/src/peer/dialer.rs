//! The dialer task, which maintains one outgoing connection to a peer and reconnects for as long as the peer
//! has an address.
//!
//! A peer can have several candidate addresses: from the metadata, the configuration or the peer itself. The
//! dialer tries the preferred address first. If no node responds there, or a different node does, it tries the
//! other addresses immediately. It backs off only after a full round over the addresses.

use super::connect::{ConnectError, HandshakeResult};
use super::handshake::HandshakeError;
use super::link::{LinkCloseReason, PeerLink};
use super::peer_table::DialAttempt;
use super::queue::SendQueue;
use super::{DialTarget, TransportContext};
use highwater_client::Dial;
use highwater_core::sorted::SortedMap;
use highwater_core::transport::{
    AcceptedHandshake, HandshakeRejection, HelloReply, LinkEvent, LinkMessage, PeerAddress, TrafficClass,
};
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The reason why an attempt to dial a peer failed.
#[derive(Debug)]
enum DialError {
    /// Connecting or the handshake failed before the peer's handshake reply arrived.
    Connect(ConnectError),
    /// The handshake was rejected: by the peer if `by_peer` is true, and otherwise by this node.
    Rejected { rejection: HandshakeRejection, by_peer: bool },
    /// The node at the dialed address belongs to a different cluster.
    ForeignCluster { remote_cluster_id: String, local_cluster_id: String },
    /// The attempt was cancelled, because the peer's address changed or was removed, or because the transport
    /// is stopping.
    Cancelled,
}

impl fmt::Display for DialError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect(error) => error.fmt(f),
            Self::Rejected { rejection, by_peer: true } => write!(f, "it rejected this node: {rejection}"),
            Self::Rejected { rejection, by_peer: false } => write!(f, "this node rejected it: {rejection}"),
            Self::ForeignCluster { remote_cluster_id, local_cluster_id } => {
                write!(
                    f,
                    "the node there belongs to cluster {remote_cluster_id}, and the data directory of this node to cluster {local_cluster_id}"
                )
            }
            Self::Cancelled => f.write_str("its address changed"),
        }
    }
}

impl DialError {
    /// Whether the connection was refused, which means that no process listens at the address.
    fn is_connection_refused(&self) -> bool {
        matches!(self, Self::Connect(ConnectError::Io(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Whether no process of the dialed node responded at the address.
    const fn is_address_vacant(&self) -> bool {
        matches!(
            self,
            Self::Connect(_)
                | Self::ForeignCluster { .. }
                | Self::Rejected { rejection: HandshakeRejection::WrongNode { .. }, .. }
        )
    }

    /// Whether this dial error will persist until an operator fixes a configuration, so that a quick retry is
    /// pointless.
    fn is_permanent(&self) -> bool {
        match self {
            Self::Rejected { rejection, .. } => {
                !matches!(rejection, HandshakeRejection::Stopping | HandshakeRejection::Busy)
            }
            // A TLS certificate was rejected.
            Self::Connect(ConnectError::Io(error) | ConnectError::Handshake(HandshakeError::Io(error))) => {
                error.kind() == io::ErrorKind::InvalidData
            }
            Self::ForeignCluster { .. }
            | Self::Connect(ConnectError::Handshake(HandshakeError::Hello(_))) => true,
            _ => false,
        }
    }
}

/// The state that the task which dials a peer keeps across attempts: the current backoff, the addresses that
/// failed, and the errors already logged.
#[derive(Default)]
struct RetryState {
    backoff: Duration,
    /// The peer's addresses that have failed in the current round, which is one pass over all of its candidate
    /// addresses.
    tried: Vec<PeerAddress>,
    /// Whether a dial attempt in the current pass over the peer's addresses failed for a reason other than
    /// misconfiguration, so that a quick retry may succeed.
    has_transient_failure: bool,
    /// The last error logged for each address. A repetition of the same error is logged only at debug level.
    logged_errors: SortedMap<PeerAddress, String>,
    is_unreachable_logged: bool,
    /// The peer's addresses that failed with a permanent error, each with the instant until which dial attempts
    /// skip it. If every address is skipped, the preferred one is dialed anyway.
    suspended_until: SortedMap<PeerAddress, Instant>,
}

impl RetryState {
    /// Returns the addresses that the next dial attempt should skip: those that already failed in the current
    /// pass over the peer's addresses, and those suspended after a permanent error. Removes expired
    /// suspensions.
    fn excluded_addresses(&mut self) -> Vec<PeerAddress> {
        let now = Instant::now();
        self.suspended_until.retain(|_, until| *until > now);
        self.tried.iter().chain(self.suspended_until.keys()).cloned().collect()
    }
}

impl<D: Dial> TransportContext<D> {
    /// Maintains one connection of `class` to a peer, reconnecting with backoff, until `target` is cancelled.
    pub(super) async fn run_dialer(self: Arc<Self>, mut target: DialTarget, class: TrafficClass) {
        let mut retry = RetryState::default();
        loop {
            let limits = self.options.queue_limits(class);
            let excluded = retry.excluded_addresses();
            let attempt = self.peer_table.lock().start_dial(&target, class, limits, &excluded);
            let Some(attempt) = attempt else { return };
            let started_at = Instant::now();
            let result = self.dial(&target, class, &attempt).await;
            let has_connected = result.is_ok();

            let next_backoff = match result {
                Ok((stream, accepted)) => {
                    retry.tried.clear();
                    retry.logged_errors.clear();
                    retry.is_unreachable_logged = false;
                    retry.suspended_until.clear();
                    self.counters.links_dialed.fetch_add(1, Relaxed);
                    self.report_connected(&target, &attempt.address, class);
                    let link = PeerLink::new(&self, stream, accepted, class, attempt.queue.clone());
                    let close_reason = link.run().await;
                    self.handle_link_end(&accepted, class, &attempt.queue, &close_reason);
                    self.backoff_after_disconnect(&retry, started_at, &close_reason)
                }
                Err(error) => {
                    self.discard_queue(&attempt.queue);
                    let backoff = self.record_failure(&target, class, &mut retry, &attempt, &error);
                    // A refused connection suggests that the peer is down only if it occurs at the preferred
                    // address.
                    if error.is_connection_refused() && attempt.is_preferred {
                        self.notify_link_event(target.peer, LinkEvent::Refused);
                    }
                    backoff
                }
            };
            self.peer_table.lock().end_dial(&target, class);
            if attempt.is_last_in_round || has_connected {
                retry.backoff = next_backoff;
            }
            let backoff = self.jittered(next_backoff);
            let sleep = async {
                if backoff.is_zero() {
                    tokio::task::yield_now().await;
                } else {
                    tokio::time::sleep(backoff).await;
                }
            };
            tokio::select! {
                biased;
                // No value is ever sent: the channel closes to cancel this dialer.
                _ = target.cancelled.changed() => return,
                () = target.retry_now.notified(), if !has_connected => {}
                () = sleep => {}
            }
        }
    }

    /// Makes one dial attempt: connects, exchanges hellos and validates the reply. Aborts if `target` is
    /// cancelled.
    async fn dial(
        &self,
        target: &DialTarget,
        class: TrafficClass,
        attempt: &DialAttempt,
    ) -> Result<(D::Stream, AcceptedHandshake), DialError> {
        let mut cancelled = target.cancelled.clone();
        tokio::select! {
            biased;
            _ = cancelled.changed() => Err(DialError::Cancelled),
            result = self.connect(target, class, attempt) => result,
        }
    }

    async fn connect(
        &self,
        target: &DialTarget,
        class: TrafficClass,
        attempt: &DialAttempt,
    ) -> Result<(D::Stream, AcceptedHandshake), DialError> {
        let local = self.local();
        let mut hello = local.hello(target.peer, class);
        hello.has_other_voters =
            self.handler.upgrade().is_some_and(|handler| handler.has_voters_besides(target.peer));
        let HandshakeResult { mut stream, reply, .. } =
            self.connect_and_handshake(&attempt.address, &hello).await.map_err(DialError::Connect)?;
        let known = self.known_addresses(target.peer);
        let validated = self.peer_table.lock().accept_reply(&local, target, class, &reply, attempt, &known);
        match validated {
            Ok(accepted) => {
                if let Some(handler) = self.handler.upgrade() {
                    handler.on_peer_dialed(&accepted.peer, &attempt.address);
                }
                Ok((stream, accepted))
            }
            Err((rejection, by_peer)) => {
                self.counters.hellos_refused.fetch_add(1, Relaxed);
                if by_peer {
                    self.yield_if_duplicate(target.peer, &rejection);
                } else {
                    self.send_rejection(&mut stream, &rejection).await;
                }
                let HandshakeRejection::ForeignCluster { cluster_id: rejecting_cluster_id } = &rejection
                else {
                    return Err(DialError::Rejected { rejection, by_peer });
                };
                let remote_cluster_id = match reply {
                    HelloReply::Accepted { cluster_id, .. } => cluster_id.unwrap_or_default(),
                    HelloReply::Rejected(_) => rejecting_cluster_id.clone(),
                };
                if let Some(handler) = self.handler.upgrade() {
                    handler.on_foreign_cluster(target.peer, &remote_cluster_id);
                }
                Err(DialError::ForeignCluster {
                    remote_cluster_id,
                    local_cluster_id: local.cluster_id.unwrap_or_default(),
                })
            }
        }
    }

    /// Sends `rejection` to a peer that accepted this node's handshake but whose reply this node rejects, and
    /// shuts the stream down. Ignores failures.
    async fn send_rejection(&self, stream: &mut D::Stream, rejection: &HandshakeRejection) {
        use tokio::io::AsyncWriteExt;
        let message = LinkMessage::Rejected(rejection.clone()).to_frame();
        // Use the oldest frame format. A peer that does not support it just sees the connection close.
        let bytes = highwater_core::transport::FrameFormat::V1.encode(&message);
        let send = async {
            stream.write_all(&bytes).await?;
            stream.flush().await?;
            stream.shutdown().await
        };
        let _ = timeout(self.options.linger_timeout, send).await;
    }

    fn report_connected(&self, target: &DialTarget, address: &PeerAddress, class: TrafficClass) {
        let peer = target.peer;
        match class {
            TrafficClass::Control => tracing::info!("connected to node {peer} at {address}"),
            TrafficClass::Bulk => tracing::debug!("connected to node {peer} at {address} for bulk traffic"),
        }
        self.notify_link_event(peer, LinkEvent::Up);
    }

    /// Returns the delay before redialing after an established connection has ended.
    ///
    /// A rejection by the peer, except for a malformed frame, causes the long `rejection_backoff`. Otherwise a
    /// connection that lasted for `stable_after` is redialed at once, and a shorter one counts as a failed
    /// attempt, so the backoff keeps growing.
    fn backoff_after_disconnect(
        &self,
        retry: &RetryState,
        started_at: Instant,
        close_reason: &LinkCloseReason,
    ) -> Duration {
        if matches!(close_reason, LinkCloseReason::RejectedByPeer(rejection) if *rejection != HandshakeRejection::Malformed)
        {
            self.options.rejection_backoff
        } else if started_at.elapsed() >= self.options.stable_after {
            Duration::ZERO
        } else {
            self.next_backoff(retry.backoff)
        }
    }

    /// Records and logs a failed dial attempt, and returns the backoff before the next one. The backoff is zero
    /// while untried addresses remain. A cancelled attempt is not recorded and has no backoff.
    fn record_failure(
        &self,
        target: &DialTarget,
        class: TrafficClass,
        retry: &mut RetryState,
        attempt: &DialAttempt,
        error: &DialError,
    ) -> Duration {
        if matches!(error, DialError::Cancelled) {
            return Duration::ZERO;
        }
        self.counters.dials_failed.fetch_add(1, Relaxed);
        self.peer_table.lock().record_vacancy(target.peer, &attempt.address, error.is_address_vacant());
        retry.has_transient_failure |= !error.is_permanent();
        retry.tried.push(attempt.address.clone());
        if error.is_permanent() {
            retry
                .suspended_until
                .insert(attempt.address.clone(), Instant::now() + self.options.rejection_backoff);
        }
        let backoff = match (attempt.is_last_in_round, retry.has_transient_failure) {
            (false, _) => Duration::ZERO,
            (true, true) => self.next_backoff(retry.backoff),
            (true, false) => self.options.rejection_backoff,
        };
        let (peer, address) = (target.peer, &attempt.address);
        let message = error.to_string();
        // The control and bulk connections fail alike, so only the control connection logs above debug level.
        if retry.logged_errors.get(address) == Some(&message) || class == TrafficClass::Bulk {
            tracing::debug!("node {peer} at {address} cannot be used for {class}: {message}");
        } else if error.is_permanent() {
            let interval = self.options.rejection_backoff;
            tracing::warn!(
                "node {peer} at {address} cannot be used: {message}; trying again every {interval:?}"
            );
        } else if !attempt.is_last_in_round {
            tracing::info!("node {peer} was not found at {address}: {message}; trying its other addresses");
        } else {
            tracing::info!("node {peer} at {address} cannot be reached: {message}; trying again");
        }
        if class == TrafficClass::Control && attempt.is_preferred {
            self.report_dial_failure(target, retry, address, &message);
        }
        retry.logged_errors.insert(address.clone(), message);
        if attempt.is_last_in_round {
            retry.tried.clear();
            retry.has_transient_failure = false;
        }
        backoff
    }

    /// Records a failure in the peer's status, and warns once if the peer runs but its address stays unreachable.
    fn report_dial_failure(
        &self,
        target: &DialTarget,
        retry: &mut RetryState,
        address: &PeerAddress,
        error: &str,
    ) {
        let status = self.peer_table.lock().record_dial_failure(target, address, error);
        let is_unreachable = status.is_some_and(|status| status.unreachable_address().is_some());
        if is_unreachable && !std::mem::replace(&mut retry.is_unreachable_logged, true) {
            tracing::warn!(
                "node {} has connected to this node, but cannot be reached at {address}: {error}. Using its connections \
                 instead; check the firewall and its highwater.peer.advertised.listener",
                target.peer
            );
        }
    }

    fn next_backoff(&self, backoff: Duration) -> Duration {
        (backoff * 2).clamp(self.options.backoff_min, self.options.backoff_max)
    }

    /// Closes the send queue of a failed dial attempt, and counts its frames as lost.
    fn discard_queue(&self, queue: &SendQueue) {
        queue.close(LinkCloseReason::PeerClosed);
        self.counters.frames_lost.fetch_add(queue.clear() as u64, Relaxed);
    }

    /// Removes an ended connection from the peer table and logs the reason. If the peer or the network ended
    /// it, also sends `LinkEvent::Reset` to the node's frame handler.
    pub(super) fn handle_link_end(
        &self,
        accepted: &AcceptedHandshake,
        class: TrafficClass,
        queue: &Arc<SendQueue>,
        close_reason: &LinkCloseReason,
    ) {
        let id = accepted.peer.id;
        let is_last = {
            let mut peer_table = self.peer_table.lock();
            peer_table.remove_link(id, queue);
            !peer_table.is_connected(id)
        };
        self.counters.links_ended.fetch_add(1, Relaxed);
        match close_reason {
            LinkCloseReason::RejectedByPeer(HandshakeRejection::Busy) => {
                tracing::debug!("node {id} is still connected to this node's previous process");
            }
            LinkCloseReason::Frame(_)
            | LinkCloseReason::FrameLength(_)
            | LinkCloseReason::RejectedByPeer(_) => {
                self.warn_rate_limited(format_args!(
                    "the {class} connection with node {id} is closed: {close_reason}"
                ));
            }
            LinkCloseReason::Stopped | LinkCloseReason::Superseded | LinkCloseReason::AddressChanged => {
                tracing::debug!("the {class} connection with node {id} is closed: {close_reason}");
            }
            _ if is_last => tracing::info!("the last connection with node {id} ended: {close_reason}"),
            _ => tracing::debug!("a {class} connection with node {id} ended: {close_reason}"),
        }
        if close_reason.is_reset() {
            self.notify_link_event(id, LinkEvent::Reset);
        }
    }
}
