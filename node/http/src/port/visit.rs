//! What a connection's socket, its requests and the bodies of its responses know of each other. hyper owns all three.

use super::body::Chunks;
use super::{Port, Service};
use highwater_broker::security::HttpClient;
use highwater_core::sync::Mutex;
use highwater_net_tcp::PendingConnectionPermit;
use hyper::http::Extensions;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// One connection.
pub(crate) struct Visit {
    pub(crate) client: HttpClient,
    pub(super) extensions: Extensions,
    pub(super) service: Arc<dyn Service>,
    seat: Option<Arc<PendingConnectionPermit>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_settled: bool,
    /// hyper is done with a response, but may still have some of it in its buffer.
    awaits_flush: bool,
    endless: Option<Endless>,
    ends_at_hang_up: bool,
    requests: u64,
}

/// A body that the connection sends without hyper.
pub(super) struct Endless {
    pub(super) chunks: Box<dyn Chunks>,
    /// False for HTTP/1.0, which nginx speaks to servers by default.
    pub(super) is_chunked: bool,
}

impl Visit {
    pub(super) fn begin(
        service: Arc<dyn Service>,
        client: HttpClient,
        extensions: Extensions,
        seat: Option<Arc<PendingConnectionPermit>>,
    ) -> Arc<Self> {
        if let Some(connections) = service.connections() {
            connections.fetch_add(1, Relaxed);
        }
        Arc::new(Self { client, extensions, service, seat, state: Mutex::default() })
    }

    pub(super) fn port(&self) -> &Port {
        self.service.port()
    }

    /// The client has authenticated, and is not evicted until its response has been sent.
    pub(crate) fn settle(&self) {
        let mut state = self.state.lock();
        // The flush of an earlier, pipelined response says nothing about this request.
        state.awaits_flush = false;
        if !std::mem::replace(&mut state.is_settled, true) {
            self.port().settled.fetch_add(1, Relaxed);
            if let Some(seat) = &self.seat {
                seat.mark_authenticated();
            }
        }
    }

    /// The port waits for the client, so a newcomer may take its place.
    pub(super) fn unsettle(&self) {
        if std::mem::take(&mut self.state.lock().is_settled) {
            self.port().settled.fetch_sub(1, Relaxed);
            if let Some(seat) = &self.seat {
                seat.mark_idle();
            }
        }
    }

    /// Drops the present request when the client closes its side. Other requests are answered, because a client that has only
    /// finished sending looks the same.
    pub(crate) fn end_at_hang_up(&self) {
        self.state.lock().ends_at_hang_up = true;
    }

    pub(super) fn ends_at_hang_up(&self) -> bool {
        self.state.lock().ends_at_hang_up
    }

    pub(super) fn note_request(&self) {
        let mut state = self.state.lock();
        state.ends_at_hang_up = false;
        state.requests += 1;
    }

    pub(super) fn has_received_request(&self) -> bool {
        self.state.lock().requests > 0
    }

    /// hyper has buffered all of a response, or the head of an endless one.
    pub(super) fn note_buffered(&self, endless: Option<Endless>) {
        let mut state = self.state.lock();
        state.awaits_flush = true;
        state.endless = endless;
    }

    /// The socket has taken all that was buffered.
    pub(super) fn note_flushed(&self) {
        let mut state = self.state.lock();
        let is_idle = std::mem::take(&mut state.awaits_flush) && state.endless.is_none();
        drop(state);
        if is_idle {
            self.unsettle();
        }
    }

    /// The body of an endless response, once its head has been sent.
    pub(super) fn take_endless(&self) -> Option<Endless> {
        let mut state = self.state.lock();
        if state.awaits_flush { None } else { state.endless.take() }
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        self.unsettle();
        if let Some(connections) = self.service.connections() {
            connections.fetch_sub(1, Relaxed);
        }
    }
}
