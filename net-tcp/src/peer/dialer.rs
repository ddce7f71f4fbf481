//! The dialer task, which maintains one outgoing connection to a peer and reconnects for as long as the peer
//! has an address.
//!
//! A peer can have several candidate addresses: from the metadata, the configuration or the peer itself. The
//! dialer tries the preferred address first. If no node responds there, or a different node does, it tries the
//! other addresses immediately. It backs off only after a full round over the addresses.

use super::call::{CallError, Called};
use super::handshake::HandshakeError;
use super::link::{Link, LinkEnd};
use super::queue::SendQueue;
use super::roster::Attempt;
use super::{Dialing, Shared};
use highwater_client::Dial;
use highwater_core::sorted::SortedMap;
use highwater_core::transport::{
    Accepted, Class, HandshakeRefusal, HelloAnswer, LinkEvent, Notice, PeerAddress,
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
    /// Connecting or the handshake failed, so no hello reply arrived.
    Call(CallError),
    /// The handshake was rejected: by the peer if `by_peer` is true, and otherwise by this node.
    Refused { refusal: HandshakeRefusal, by_peer: bool },
    /// The node at the dialed address belongs to a different cluster.
    Strange { theirs: String, own: String },
    /// The attempt was cancelled, because the peer's address changed or was removed, or because the transport
    /// is stopping.
    Void,
}

impl fmt::Display for DialError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Call(error) => error.fmt(f),
            Self::Refused { refusal, by_peer: true } => write!(f, "it refuses this node: {refusal}"),
            Self::Refused { refusal, by_peer: false } => write!(f, "this node refuses it: {refusal}"),
            Self::Strange { theirs, own } => {
                write!(
                    f,
                    "the node there belongs to cluster {theirs}, and the data directory of this node to cluster {own}"
                )
            }
            Self::Void => f.write_str("its address changed"),
        }
    }
}

impl DialError {
    /// Whether the connection was refused, which means that no process listens at the address.
    fn is_refused_connection(&self) -> bool {
        matches!(self, Self::Call(CallError::Connect(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Whether the error will persist until an operator fixes a configuration, so that a quick retry is
    /// pointless.
    fn is_lasting(&self) -> bool {
        match self {
            Self::Refused { refusal, .. } => {
                !matches!(refusal, HandshakeRefusal::Stopping | HandshakeRefusal::Busy)
            }
            // A TLS certificate was rejected.
            Self::Call(CallError::Connect(error) | CallError::Handshake(HandshakeError::Io(error))) => {
                error.kind() == io::ErrorKind::InvalidData
            }
            Self::Strange { .. } | Self::Call(CallError::Handshake(HandshakeError::Hello(_))) => true,
            _ => false,
        }
    }
}

/// A dialer's state across attempts: the current backoff, the addresses that failed, and the errors already
/// logged.
#[derive(Default)]
struct Attempts {
    pause: Duration,
    /// The addresses that have failed in the current round of dial attempts.
    tried: Vec<PeerAddress>,
    /// Whether an attempt in this round failed for a reason other than misconfiguration, so that a quick retry
    /// may succeed.
    may_help: bool,
    /// The last error logged for each address. A repetition of the same error is logged only at debug level.
    said: SortedMap<PeerAddress, String>,
    /// The addresses that failed with a permanent error, each with the instant until which the dialer skips it.
    /// Other addresses are still retried quickly.
    refused: SortedMap<PeerAddress, Instant>,
}

impl Attempts {
    /// Returns the addresses that the next attempt should skip: those that failed in this round, and those that
    /// are suspended.
    fn passed_over(&mut self) -> Vec<PeerAddress> {
        let now = Instant::now();
        self.refused.retain(|_, until| *until > now);
        self.tried.iter().chain(self.refused.keys()).cloned().collect()
    }
}

impl<D: Dial> Shared<D> {
    /// Maintains one connection of `class` to a peer, reconnecting with backoff, until `target` is cancelled.
    pub(super) async fn keep_dialing(self: Arc<Self>, mut dialing: Dialing, class: Class) {
        let mut attempts = Attempts::default();
        loop {
            let limits = self.options.queue(class);
            let passed_over = attempts.passed_over();
            let attempt = self.roster.lock().begin_dial(&dialing, class, limits, &passed_over);
            let Some(attempt) = attempt else { return };
            let begun = Instant::now();
            let dialed = self.dial(&dialing, class, &attempt).await;
            let is_up = dialed.is_ok();
            let is_turned_away =
                matches!(dialed, Err(DialError::Call(CallError::Handshake(HandshakeError::Io(_)))));
            self.roster.lock().note_attempt(&dialing, class, is_turned_away);
            let next = match dialed {
                Ok((stream, accepted)) => {
                    attempts.tried.clear();
                    attempts.said.clear();
                    attempts.refused.clear();
                    self.counters.links_dialed.fetch_add(1, Relaxed);
                    self.announce(&dialing, &attempt.address, class);
                    let link = Link::new(&self, stream, accepted, class, attempt.queue.clone());
                    let end = link.run().await;
                    self.left(&accepted, class, &attempt.queue, &end);
                    self.after_link(&attempts, begun, &end)
                }
                Err(error) => {
                    self.lose(&attempt.queue);
                    let pause = self.after_failure(&dialing, class, &mut attempts, &attempt, &error);
                    // A refused connection suggests that the peer is down only if it occurs at the preferred
                    // address.
                    if error.is_refused_connection() && attempt.is_best {
                        self.tell_link(dialing.peer, LinkEvent::Refused);
                    }
                    pause
                }
            };
            self.roster.lock().end_dial(&dialing, class);
            if attempt.is_last || is_up {
                attempts.pause = next;
            }
            let pause = self.jittered(next);
            let rest = async {
                if pause.is_zero() {
                    tokio::task::yield_now().await;
                } else {
                    tokio::time::sleep(pause).await;
                }
            };
            tokio::select! {
                biased;
                // No value is ever sent: the channel closes to cancel this dialer.
                _ = dialing.valid.changed() => return,
                () = dialing.poke.notified(), if !is_up => {}
                () = rest => {}
            }
        }
    }

    /// Makes one dial attempt: connects, exchanges hellos and validates the reply. Aborts if `target` is
    /// cancelled.
    async fn dial(
        &self,
        dialing: &Dialing,
        class: Class,
        attempt: &Attempt,
    ) -> Result<(D::Stream, Accepted), DialError> {
        let mut valid = dialing.valid.clone();
        tokio::select! {
            biased;
            _ = valid.changed() => Err(DialError::Void),
            dialed = self.connect(dialing, class, attempt) => dialed,
        }
    }

    async fn connect(
        &self,
        dialing: &Dialing,
        class: Class,
        attempt: &Attempt,
    ) -> Result<(D::Stream, Accepted), DialError> {
        let local = self.local();
        let hello = local.hello(dialing.peer, class);
        let Called { mut stream, answer, .. } =
            self.call(&attempt.address, &hello).await.map_err(DialError::Call)?;
        let concluded = self.roster.lock().conclude(&local, dialing, class, &answer, attempt);
        match concluded {
            Ok(accepted) => Ok((stream, accepted)),
            Err((refusal, by_peer)) => {
                self.counters.hellos_refused.fetch_add(1, Relaxed);
                if !by_peer {
                    self.decline(&mut stream, &refusal).await;
                }
                let HandshakeRefusal::ForeignCluster { ours } = &refusal else {
                    return Err(DialError::Refused { refusal, by_peer });
                };
                let theirs = match answer {
                    HelloAnswer::Accepted { cluster_id, .. } => cluster_id.unwrap_or_default(),
                    HelloAnswer::Refused(_) => ours.clone(),
                };
                if let Some(handler) = self.handler.upgrade() {
                    handler.strange(dialing.peer, &theirs);
                }
                Err(DialError::Strange { theirs, own: local.cluster_id.unwrap_or_default() })
            }
        }
    }

    /// Notifies a peer that accepted our hello that this node rejects its reply, and shuts the stream down.
    async fn decline(&self, stream: &mut D::Stream, refusal: &HandshakeRefusal) {
        use tokio::io::AsyncWriteExt;
        let notice = Notice::Refused(refusal.clone()).frame();
        // Use the oldest frame format. A peer that does not support it just sees the connection close.
        let bytes = highwater_core::transport::Format::V1.encode(&notice);
        let said = async {
            stream.write_all(&bytes).await?;
            stream.flush().await?;
            stream.shutdown().await
        };
        let _ = timeout(self.options.linger_max, said).await;
    }

    fn announce(&self, dialing: &Dialing, address: &PeerAddress, class: Class) {
        let peer = dialing.peer;
        match class {
            Class::Control => tracing::info!("connected to node {peer} at {address}"),
            Class::Bulk => tracing::debug!("connected to node {peer} at {address} for bulk traffic"),
        }
        self.tell_link(peer, LinkEvent::Up);
    }

    /// Returns the backoff to apply after an established connection has ended. A short-lived connection counts
    /// as a failed attempt, so the backoff keeps growing.
    fn after_link(&self, attempts: &Attempts, begun: Instant, end: &LinkEnd) -> Duration {
        if matches!(end, LinkEnd::RefusedByPeer(refusal) if *refusal != HandshakeRefusal::Malformed) {
            self.options.refused_backoff
        } else if begun.elapsed() >= self.options.stable_after {
            Duration::ZERO
        } else {
            self.longer(attempts.pause)
        }
    }

    /// Records and logs a failed dial attempt, and returns the backoff before the next one. The backoff is zero
    /// while untried addresses remain.
    fn after_failure(
        &self,
        dialing: &Dialing,
        class: Class,
        attempts: &mut Attempts,
        attempt: &Attempt,
        error: &DialError,
    ) -> Duration {
        if matches!(error, DialError::Void) {
            return Duration::ZERO;
        }
        self.counters.dials_failed.fetch_add(1, Relaxed);
        attempts.may_help |= !error.is_lasting();
        attempts.tried.push(attempt.address.clone());
        if error.is_lasting() {
            attempts.refused.insert(attempt.address.clone(), Instant::now() + self.options.refused_backoff);
        }
        let pause = match (attempt.is_last, attempts.may_help) {
            (false, _) => Duration::ZERO,
            (true, true) => self.longer(attempts.pause),
            (true, false) => self.options.refused_backoff,
        };
        let (peer, address) = (dialing.peer, &attempt.address);
        let said = error.to_string();
        // The control and bulk connections fail alike, so only the control connection logs above debug level.
        if attempts.said.get(address) == Some(&said) || class == Class::Bulk {
            tracing::debug!("node {peer} at {address} cannot be used for {class}: {said}");
        } else if error.is_lasting() {
            let pace = self.options.refused_backoff;
            tracing::warn!("node {peer} at {address} cannot be used: {said}; trying again every {pace:?}");
        } else if !attempt.is_last {
            tracing::info!("node {peer} was not found at {address}: {said}; trying its other addresses");
        } else {
            tracing::info!("node {peer} at {address} cannot be reached: {said}; trying again");
        }
        attempts.said.insert(address.clone(), said);
        if attempt.is_last {
            attempts.tried.clear();
            attempts.may_help = false;
        }
        pause
    }

    fn longer(&self, pause: Duration) -> Duration {
        (pause * 2).clamp(self.options.backoff_min, self.options.backoff_max)
    }

    /// Closes the send queue of a failed dial attempt, and counts its frames as lost.
    fn lose(&self, queue: &SendQueue) {
        queue.close(LinkEnd::PeerClosed);
        self.counters.frames_lost.fetch_add(queue.clear() as u64, Relaxed);
    }

    /// Handles the end of an established connection: removes it from the peer table, logs the reason, and
    /// notifies the handler if it was a reset.
    pub(super) fn left(&self, accepted: &Accepted, class: Class, queue: &Arc<SendQueue>, end: &LinkEnd) {
        let id = accepted.peer.id;
        let is_last = {
            let mut roster = self.roster.lock();
            roster.leave(id, queue);
            !roster.is_connected(id)
        };
        self.counters.links_ended.fetch_add(1, Relaxed);
        match end {
            LinkEnd::Frame(_) | LinkEnd::FrameLength(_) | LinkEnd::RefusedByPeer(_) => {
                self.warn(format_args!("the {class} connection with node {id} is closed: {end}"));
            }
            LinkEnd::Stopped | LinkEnd::Superseded | LinkEnd::AddressChanged => {
                tracing::debug!("the {class} connection with node {id} is closed: {end}");
            }
            _ if is_last => tracing::info!("the last connection with node {id} ended: {end}"),
            _ => tracing::debug!("a {class} connection with node {id} ended: {end}"),
        }
        if end.is_reset() {
            self.tell_link(id, LinkEvent::Reset);
        }
    }
}
