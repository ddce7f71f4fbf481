//! Connecting to a peer, again and again, for as long as it is to be reached.
//!
//! Where it is may be told by several: the metadata, the configuration, itself. The best address is tried first, and where
//! nobody answers, or somebody else does, the others have their turn at once. Pauses lie between rounds.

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

/// Why an attempt came to nothing.
#[derive(Debug)]
enum DialError {
    /// Nobody answered.
    Call(CallError),
    /// One side refuses.
    Refused { refusal: HandshakeRefusal, by_peer: bool },
    /// Its cluster is another than this node's.
    Strange { theirs: String, own: String },
    /// The peer is elsewhere, or the transport stops.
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
    /// Whether nobody listens there.
    fn is_refused_connection(&self) -> bool {
        matches!(self, Self::Call(CallError::Connect(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
    }

    /// Whether trying again soon is of no use: somebody has to mend a configuration.
    fn is_lasting(&self) -> bool {
        match self {
            Self::Refused { refusal, .. } => {
                !matches!(refusal, HandshakeRefusal::Stopping | HandshakeRefusal::Busy)
            }
            // A certificate is refused.
            Self::Call(CallError::Connect(error) | CallError::Handshake(HandshakeError::Io(error))) => {
                error.kind() == io::ErrorKind::InvalidData
            }
            Self::Strange { .. } | Self::Call(CallError::Handshake(HandshakeError::Hello(_))) => true,
            _ => false,
        }
    }
}

/// How long to rest between attempts, and what was said about them.
#[derive(Default)]
struct Attempts {
    pause: Duration,
    /// Where nobody was found in this round.
    tried: Vec<PeerAddress>,
    /// Whether another round may help: something other than a person's mistake stood in the way.
    may_help: bool,
    /// What the log has last of each address, so that one trouble is one line.
    said: SortedMap<PeerAddress, String>,
    /// Where somebody else answered, who is left in peace until then, although other addresses are tried quickly.
    refused: SortedMap<PeerAddress, Instant>,
}

impl Attempts {
    /// The addresses that are no use now.
    fn passed_over(&mut self) -> Vec<PeerAddress> {
        let now = Instant::now();
        self.refused.retain(|_, until| *until > now);
        self.tried.iter().chain(self.refused.keys()).cloned().collect()
    }
}

impl<D: Dial> Shared<D> {
    /// Keeps one connection of a class to a peer, until it is elsewhere.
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
                    // Only there it says something of the peer that nobody listens.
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
                // Only ever closed: the peer is elsewhere.
                _ = dialing.valid.changed() => return,
                () = dialing.poke.notified(), if !is_up => {}
                () = rest => {}
            }
        }
    }

    /// One attempt: connect, hello, judgement.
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

    /// Tells the other side, which accepted, that this one does not.
    async fn decline(&self, stream: &mut D::Stream, refusal: &HandshakeRefusal) {
        use tokio::io::AsyncWriteExt;
        let notice = Notice::Refused(refusal.clone()).frame();
        // In the oldest format that there is: if not even that is common, the connection just closes.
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
            Class::Bulk => tracing::debug!("connected to node {peer} at {address} for bulk"),
        }
        self.tell_link(peer, LinkEvent::Up);
    }

    /// How long to rest after a connection that stood. One that fails soon after it stood every time is no better
    /// than none.
    fn after_link(&self, attempts: &Attempts, begun: Instant, end: &LinkEnd) -> Duration {
        if matches!(end, LinkEnd::RefusedByPeer(refusal) if *refusal != HandshakeRefusal::Malformed) {
            self.options.refused_backoff
        } else if begun.elapsed() >= self.options.stable_after {
            Duration::ZERO
        } else {
            self.longer(attempts.pause)
        }
    }

    /// How long to rest after an attempt that failed: not at all while there are other addresses.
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
        // Both connections have the same trouble; it is told of once, by the one that matters more.
        if attempts.said.get(address) == Some(&said) || class == Class::Bulk {
            tracing::debug!("node {peer} at {address} cannot be used for {class}: {said}");
        } else if error.is_lasting() {
            let pace = self.options.refused_backoff;
            tracing::warn!("node {peer} at {address} cannot be used: {said}; trying again every {pace:?}");
        } else if !attempt.is_last {
            tracing::info!("node {peer} is not found at {address}: {said}; trying its other addresses");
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

    /// Throws away what waited for an attempt that failed.
    fn lose(&self, queue: &SendQueue) {
        queue.close(LinkEnd::PeerClosed);
        self.counters.frames_lost.fetch_add(queue.clear() as u64, Relaxed);
    }

    /// A connection that stood is over.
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
