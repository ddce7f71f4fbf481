//! The state shared by a connection's socket, request futures and response bodies, all of which hyper owns.

use super::body::ChunkSource;
use super::{Port, Service};
use highwater_broker::security::HttpClient;
use highwater_net_tcp::PendingConnectionPermit;
use hyper::http::Extensions;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The client identity and the request state of one connection.
pub(crate) struct ConnectionContext {
    pub(crate) client: HttpClient,
    pub(super) extensions: Extensions,
    pub(super) service: Arc<dyn Service>,
    permit: Option<Arc<PendingConnectionPermit>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    is_active: bool,
    /// hyper is done with a response, but may still have some of it in its buffer.
    is_flush_pending: bool,
    endless: Option<EndlessBody>,
    should_cancel_on_disconnect: bool,
    requests: u64,
}

/// A body that the connection sends without hyper.
pub(super) struct EndlessBody {
    pub(super) chunks: Box<dyn ChunkSource>,
    /// False for HTTP/1.0, which nginx uses for upstream servers by default.
    pub(super) is_chunked: bool,
}

impl ConnectionContext {
    pub(super) fn new(
        service: Arc<dyn Service>,
        client: HttpClient,
        extensions: Extensions,
        permit: Option<Arc<PendingConnectionPermit>>,
    ) -> Arc<Self> {
        if let Some(connections) = service.connections() {
            connections.fetch_add(1, Relaxed);
        }
        Arc::new(Self { client, extensions, service, permit, state: Mutex::default() })
    }

    pub(super) fn port(&self) -> &Port {
        self.service.port()
    }

    /// Protects the connection from eviction until its response has been sent. Call this only after authentication.
    pub(crate) fn mark_active(&self) {
        let mut state = self.state.lock();
        // The flush of an earlier, pipelined response must not make the connection evictable during this request.
        state.is_flush_pending = false;
        if !std::mem::replace(&mut state.is_active, true) {
            self.port().active_connections.fetch_add(1, Relaxed);
            if let Some(permit) = &self.permit {
                permit.mark_authenticated();
            }
        }
    }

    /// Allows a new connection to evict this one, because the port is waiting for the client.
    pub(super) fn mark_evictable(&self) {
        if std::mem::take(&mut self.state.lock().is_active) {
            self.port().active_connections.fetch_sub(1, Relaxed);
            if let Some(permit) = &self.permit {
                permit.mark_idle();
            }
        }
    }

    /// Cancels the current request if the client closes its side. By default a request still gets its response, because a
    /// disconnect is indistinguishable from a half-close.
    pub(crate) fn cancel_on_disconnect(&self) {
        self.state.lock().should_cancel_on_disconnect = true;
    }

    pub(super) fn should_cancel_on_disconnect(&self) -> bool {
        self.state.lock().should_cancel_on_disconnect
    }

    pub(super) fn on_request(&self) {
        let mut state = self.state.lock();
        state.should_cancel_on_disconnect = false;
        state.requests += 1;
    }

    pub(super) fn has_received_request(&self) -> bool {
        self.state.lock().requests > 0
    }

    /// Records that hyper has buffered a complete response, or the head of an endless one.
    pub(super) fn on_buffered(&self, endless: Option<EndlessBody>) {
        let mut state = self.state.lock();
        state.is_flush_pending = true;
        state.endless = endless;
    }

    /// Records that all buffered output has been written to the socket.
    pub(super) fn on_flushed(&self) {
        let mut state = self.state.lock();
        let is_idle = std::mem::take(&mut state.is_flush_pending) && state.endless.is_none();
        drop(state);
        if is_idle {
            self.mark_evictable();
        }
    }

    /// The body of an endless response, once its head has been sent.
    pub(super) fn take_endless(&self) -> Option<EndlessBody> {
        let mut state = self.state.lock();
        if state.is_flush_pending { None } else { state.endless.take() }
    }
}

impl Drop for ConnectionContext {
    fn drop(&mut self) {
        self.mark_evictable();
        if let Some(connections) = self.service.connections() {
            connections.fetch_sub(1, Relaxed);
        }
    }
}
