//! The peer listener: accepts connections, validates their hellos, and either starts a link or rejects the
//! connection.

use super::link::PeerLink;
use super::queue::SendQueue;
use super::{PeerLabel, TransportContext, handshake};
use crate::accepting::AcceptLogLimiter;
use crate::listener::{Listen, Stream};
use crate::pending_connections::{PendingConnectionPermit, PendingConnections};
use highwater_client::Dial;
use highwater_core::transport::{
    ANY_PEER, AcceptedHandshake, ClusterCall, HandshakeRejection, Hello, HelloReply, LinkEvent, TrafficClass,
};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

impl<D: Dial> TransportContext<D> {
    /// Accepts peer connections, and spawns a task for each, until the transport stops.
    pub(super) async fn listen<L: Listen>(self: Arc<Self>, mut listener: L) {
        let pending_connections =
            PendingConnections::new("the listener for nodes", self.options.pending_connections_max);
        let mut failures = AcceptLogLimiter::default();
        loop {
            let (stream, address, permit) = tokio::select! {
                biased;
                () = self.stopped() => return,
                accepted = pending_connections.accept(&mut listener, &mut failures) => accepted,
            };
            let shared = self.clone();
            tokio::spawn(async move {
                let admitted = shared.accept_handshake(stream, address, &permit).await;
                drop(permit);
                if let Some((stream, accepted, class, queue)) = admitted {
                    shared.start_accepted_link(stream, accepted, class, queue, address).await;
                }
            });
        }
    }

    /// Reads the handshake message on an accepted connection, validates it and replies. Returns `None` if the
    /// handshake fails or is rejected, if the transport stops, or if the connection is evicted to admit a newer
    /// one.
    async fn accept_handshake<T: Stream>(
        self: &Arc<Self>,
        mut stream: T,
        address: SocketAddr,
        permit: &PendingConnectionPermit,
    ) -> Option<(T, AcceptedHandshake, TrafficClass, Arc<SendQueue>)> {
        let received = tokio::select! {
            biased;
            () = self.stopped() => return None,
            received = permit.run_until_evicted(timeout(self.options.hello_timeout, handshake::read_hello(&mut stream))) => received?,
        };
        let hello = match received {
            Ok(Ok(hello)) => hello,
            Ok(Err(error)) => {
                self.counters.hellos_refused.fetch_add(1, Relaxed);
                self.warn_rate_limited(format_args!(
                    "a connection from {address} to the peer listener is closed: {error}"
                ));
                return None;
            }
            Err(_) => {
                self.counters.hellos_refused.fetch_add(1, Relaxed);
                self.warn_rate_limited(format_args!(
                    "a connection from {address} to the peer listener is closed: it sent no hello in time"
                ));
                return None;
            }
        };
        // The connection is about to enter the peer table, so it must not be evicted halfway. Sending the reply
        // is quick.
        permit.mark_authenticated();
        let queue = Arc::new(SendQueue::new(self.options.queue_limits(hello.class)));
        let local = self.local();
        let peer_addresses =
            if hello.to == ANY_PEER { self.peer_table.lock().addresses() } else { Vec::new() };
        let Some(decision) = self.try_accept(&hello, &queue) else {
            let accepted = self.accept_after_address_check(&mut stream, &hello, &queue).await?;
            return Some((stream, accepted, hello.class, queue));
        };
        let reply = match &decision {
            Ok(accepted) => local.reply(*accepted),
            Err(rejection) => HelloReply::Rejected(rejection.clone()),
        };
        let reply_result = handshake::send_reply(&mut stream, &reply, &peer_addresses);
        let reply_result = timeout(self.options.hello_timeout, reply_result).await;
        match decision {
            Ok(accepted) if matches!(reply_result, Ok(Ok(()))) => {
                self.update_peer_address(&hello);
                Some((stream, accepted, hello.class, queue))
            }
            Ok(_) => {
                self.peer_table.lock().remove_link(hello.from.id, &queue);
                None
            }
            Err(rejection) => {
                self.close_rejected(stream, &hello, address, &rejection).await;
                None
            }
        }
    }

    /// Registers or rejects a connection. Returns `None` while its node's known addresses remain to be dialed.
    fn try_accept(
        &self,
        hello: &Hello,
        queue: &Arc<SendQueue>,
    ) -> Option<Result<AcceptedHandshake, HandshakeRejection>> {
        let local = self.local();
        let known = self.known_addresses(hello.from.id);
        let mut peer_table = self.peer_table.lock();
        if local.accept(hello, None).is_ok()
            && peer_table.must_wait(&hello.from, hello.address.as_ref(), &known)
        {
            return None;
        }
        Some(peer_table.accept(&local, hello, queue, self.options.accepted_max, &known))
    }

    /// Holds a connection from a new address, without reading its frames, until [`Self::try_accept`] decides. After
    /// `None`, the connection closes, and the peer learns of any rejection at its next attempt.
    ///
    /// The reply goes first, because only an acceptance identifies this process. Two nodes that know each other
    /// under other names than they announce would otherwise wait for each other.
    async fn accept_after_address_check<T: Stream>(
        self: &Arc<Self>,
        stream: &mut T,
        hello: &Hello,
        queue: &Arc<SendQueue>,
    ) -> Option<AcceptedHandshake> {
        let local = self.local();
        let reply = local.reply(local.accept(hello, None).ok()?);
        let check = async {
            handshake::send_reply(stream, &reply, &[]).await.ok()?;
            loop {
                if let Some(decision) = self.try_accept(hello, queue) {
                    return decision.ok();
                }
                sleep(self.options.backoff_min).await;
            }
        };
        let accepted = timeout(self.options.idle_timeout, check).await.ok()??;
        self.update_peer_address(hello);
        Some(accepted)
    }

    /// Records the listener address that a peer advertised in its handshake, if any. Restarts the dialer tasks
    /// if the peer has moved to an address at which this node was not dialing it. First reports the address to
    /// the node's `PeerHandler`, which therefore knows it before any frame arrives from there.
    fn update_peer_address(self: &Arc<Self>, hello: &Hello) {
        let Some(address) = &hello.address else { return };
        if let Some(handler) = self.handler.upgrade() {
            handler.on_peer_address(hello.from.id, address);
        }
        let target = self.peer_table.lock().apply_advertised_address(&hello.from, address);
        if let Some(target) = target {
            tracing::info!("node {} has moved to {address}", hello.from.id);
            self.spawn_dialers(&target);
        }
    }

    /// Logs and counts a handshake that this node rejected, and shuts the stream down gracefully so that the
    /// peer receives the rejection.
    async fn close_rejected<T: Stream>(
        &self,
        mut stream: T,
        hello: &Hello,
        address: SocketAddr,
        rejection: &HandshakeRejection,
    ) {
        self.counters.hellos_refused.fetch_add(1, Relaxed);
        let peer = PeerLabel(&hello.from);
        let may_be_restart = *rejection == HandshakeRejection::Busy
            && !self.peer_table.lock().is_full(self.options.accepted_max);
        let is_own_probe = hello.from == self.local().identity;
        if *rejection == HandshakeRejection::Stopping
            || hello.to == ANY_PEER
            || may_be_restart
            || is_own_probe
        {
            tracing::debug!("{peer} at {address} was rejected: {rejection}");
        } else if let HandshakeRejection::ForeignCluster { cluster_id } = rejection {
            let remote_cluster_id = hello.cluster_id.as_deref().unwrap_or_default();
            let reason =
                format!("it belongs to cluster {remote_cluster_id}, and this node to cluster {cluster_id}");
            self.warn_rejected_peer(&peer, address, &reason);
            if let Some(call) = ClusterCall::from_hello(hello, self.id)
                && let Some(handler) = self.handler.upgrade()
            {
                handler.on_foreign_call(&call);
            }
        } else {
            self.warn_rejected_peer(&peer, address, &rejection.to_string());
        }
        let _ = timeout(self.options.linger_timeout, stream.shutdown()).await;
    }

    /// Serves an accepted peer connection until it ends. A control connection (quorum messages and heartbeats)
    /// runs on the current task. A bulk connection (replication and forwarded requests) moves to a new task on
    /// a separate runtime, and this call then returns at once.
    async fn start_accepted_link<T: Stream>(
        self: Arc<Self>,
        stream: T,
        accepted: AcceptedHandshake,
        class: TrafficClass,
        queue: Arc<SendQueue>,
        address: SocketAddr,
    ) {
        let id = accepted.peer.id;
        self.counters.links_accepted.fetch_add(1, Relaxed);
        tracing::debug!("node {id} connected from {address} for {class}");
        self.notify_link_event(id, LinkEvent::Up);
        match class {
            TrafficClass::Control => self.run_accepted(stream, accepted, class, queue).await,
            TrafficClass::Bulk => {
                let bulk = self.bulk.clone();
                bulk.spawn(async move {
                    match stream.adopted() {
                        Ok(stream) => self.run_accepted(stream, accepted, class, queue).await,
                        Err(error) => {
                            let close_reason = super::LinkCloseReason::Io(error.kind());
                            self.handle_link_end(&accepted, class, &queue, &close_reason);
                        }
                    }
                });
            }
        }
    }

    async fn run_accepted<T: Stream>(
        self: &Arc<Self>,
        stream: T,
        accepted: AcceptedHandshake,
        class: TrafficClass,
        queue: Arc<SendQueue>,
    ) {
        let close_reason = PeerLink::new(self, stream, accepted, class, queue.clone()).run().await;
        self.handle_link_end(&accepted, class, &queue, &close_reason);
    }
}
