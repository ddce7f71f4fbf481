//! The peer listener: accepts connections, validates their hellos, and either starts a link or rejects the
//! connection.

use super::link::Link;
use super::queue::SendQueue;
use super::{Shared, Who, handshake};
use crate::accepting::AcceptTrouble;
use crate::listener::{Listen, Stream};
use crate::lobby::{Lobby, Seat};
use highwater_client::Dial;
use highwater_core::transport::{Accepted, Class, HandshakeRefusal, Hello, HelloAnswer, LinkEvent, WHOEVER};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

impl<D: Dial> Shared<D> {
    /// Accepts peer connections, and spawns a task for each, until the transport stops.
    pub(super) async fn listen<L: Listen>(self: Arc<Self>, mut listener: L) {
        let hellos = Lobby::new("the listener for nodes", self.options.hellos_waiting_max);
        let mut failures = AcceptTrouble::default();
        loop {
            let (stream, address, seat) = tokio::select! {
                biased;
                () = self.stopped() => return,
                accepted = hellos.accept(&mut listener, &mut failures) => accepted,
            };
            let shared = self.clone();
            tokio::spawn(async move {
                let met = shared.meet(stream, address, &seat).await;
                drop(seat);
                if let Some((stream, accepted, class, queue)) = met {
                    shared.carry(stream, accepted, class, queue, address).await;
                }
            });
        }
    }

    /// Reads the hello on an accepted connection, validates it and replies. Returns `None` if the handshake
    /// fails or is rejected, or if the connection is evicted.
    async fn meet<T: Stream>(
        self: &Arc<Self>,
        mut stream: T,
        address: SocketAddr,
        seat: &Seat,
    ) -> Option<(T, Accepted, Class, Arc<SendQueue>)> {
        let heard = tokio::select! {
            biased;
            () = self.stopped() => return None,
            heard = seat.attend(timeout(self.options.hello_max, handshake::hear(&mut stream))) => heard?,
        };
        let hello = match heard {
            Ok(Ok(hello)) => hello,
            Ok(Err(error)) => {
                self.counters.hellos_refused.fetch_add(1, Relaxed);
                self.warn(format_args!(
                    "a connection from {address} to the peer listener is closed: {error}"
                ));
                return None;
            }
            Err(_) => {
                self.counters.hellos_refused.fetch_add(1, Relaxed);
                self.warn(format_args!(
                    "a connection from {address} to the peer listener is closed: it said no hello"
                ));
                return None;
            }
        };
        // The connection is about to enter the peer table, so it must not be evicted halfway. Sending the reply
        // is quick.
        seat.settle();
        let queue = Arc::new(SendQueue::new(self.options.queue(hello.class)));
        let local = self.local();
        let (judged, others) = {
            let mut roster = self.roster.lock();
            let others = if hello.to == WHOEVER { roster.addresses() } else { Vec::new() };
            (roster.accept(&local, &hello, &queue, self.options.accepted_max), others)
        };
        let answer = match &judged {
            Ok(accepted) => local.answer(*accepted),
            Err(refusal) => HelloAnswer::Refused(refusal.clone()),
        };
        let answered = handshake::answer(&mut stream, &answer, &others);
        let answered = timeout(self.options.hello_max, answered).await;
        match judged {
            Ok(accepted) if matches!(answered, Ok(Ok(()))) => {
                self.follow(&hello);
                Some((stream, accepted, hello.class, queue))
            }
            Ok(_) => {
                self.roster.lock().leave(hello.from.id, &queue);
                None
            }
            Err(refusal) => {
                self.turn_away(stream, &hello, address, &refusal).await;
                None
            }
        }
    }

    /// Processes the listener address in a peer's hello. If this node was dialing the peer at other addresses,
    /// it restarts the dialers with the new one.
    fn follow(self: &Arc<Self>, hello: &Hello) {
        let Some(address) = &hello.address else { return };
        if let Some(handler) = self.handler.upgrade()
            && hello.class == Class::Control
        {
            handler.called(hello.from.id, address);
        }
        let dialing = self.roster.lock().follow(&hello.from, address);
        if let Some(dialing) = dialing {
            tracing::info!("node {} has moved to {address}", hello.from.id);
            self.dial_both(&dialing);
        }
    }

    /// Logs and counts a rejected hello, and shuts the stream down gracefully so that the peer receives the
    /// rejection.
    async fn turn_away<T: Stream>(
        &self,
        mut stream: T,
        hello: &Hello,
        address: SocketAddr,
        refusal: &HandshakeRefusal,
    ) {
        self.counters.hellos_refused.fetch_add(1, Relaxed);
        let who = Who(&hello.from);
        if *refusal == HandshakeRefusal::Stopping || hello.to == WHOEVER {
            tracing::debug!("{who} at {address} is turned away: {refusal}");
        } else if let HandshakeRefusal::ForeignCluster { ours } = refusal {
            let theirs = hello.cluster_id.as_deref().unwrap_or_default();
            let why = format!("it belongs to cluster {theirs}, and this node to cluster {ours}");
            self.warn_of_visitor(&who, address, &why);
        } else {
            self.warn_of_visitor(&who, address, &refusal.to_string());
        }
        let _ = timeout(self.options.linger_max, stream.shutdown()).await;
    }

    /// Runs the link of an accepted connection on the runtime of its class.
    async fn carry<T: Stream>(
        self: Arc<Self>,
        stream: T,
        accepted: Accepted,
        class: Class,
        queue: Arc<SendQueue>,
        address: SocketAddr,
    ) {
        let id = accepted.peer.id;
        self.counters.links_accepted.fetch_add(1, Relaxed);
        tracing::debug!("node {id} connected from {address} for {class}");
        self.tell_link(id, LinkEvent::Up);
        match class {
            Class::Control => self.run_accepted(stream, accepted, class, queue).await,
            Class::Bulk => {
                let bulk = self.bulk.clone();
                bulk.spawn(async move {
                    match stream.adopted() {
                        Ok(stream) => self.run_accepted(stream, accepted, class, queue).await,
                        Err(error) => {
                            let end = super::LinkEnd::Io(error.kind());
                            self.left(&accepted, class, &queue, &end);
                        }
                    }
                });
            }
        }
    }

    async fn run_accepted<T: Stream>(
        self: &Arc<Self>,
        stream: T,
        accepted: Accepted,
        class: Class,
        queue: Arc<SendQueue>,
    ) {
        let end = Link::new(self, stream, accepted, class, queue.clone()).run().await;
        self.left(&accepted, class, &queue, &end);
    }
}
