//! The TCP server for Kafka clients. It accepts connections on any number of listeners, runs one task per
//! connection, and shuts them down gracefully.

use crate::accepting::{ACCEPT_BACKOFF, AcceptFailure, AcceptLogLimiter};
use crate::admission::{AdmissionControl, ConnectionPermit};
use crate::close::CloseReason;
use crate::connection::{EVICTED, ServerConnection, ServerContext};
use crate::contained::contain_task;
use crate::counters::ServerCounters;
use crate::limits::ServerLimits;
use crate::listener::Listen;
use crate::lockstep::BusyPollPermits;
use crate::memory::RequestMemory;
use crate::output::BufferPool;
use crate::pending_connections::PendingConnectionPermit;
use crate::reply::{ConnectionSignal, ReplyQueue};
use crate::service::{ConnCtx, ConnId, ConnInfo, Service};
use highwater_core::log_limiter::LogRateLimiter;
use highwater_core::sorted::SortedMap;
use parking_lot::Mutex;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The maximum number of large write buffers that the server retains for reuse.
const POOLED_BUFFERS_MAX: usize = 16;
/// The maximum number of connections dropped because of `max.connections.per.ip` that are logged per second.
/// Further ones are only counted.
const REJECTIONS_LOGGED_PER_SECOND_MAX: u32 = 20;

/// Serves one [`Service`] on any number of listeners. Cheap to clone; all clones refer to the same server.
pub struct Server<S: Service> {
    inner: Arc<ServerInner<S>>,
}

struct ServerInner<S: Service> {
    shared: Arc<ServerContext<S>>,
    limits: Mutex<Arc<ServerLimits>>,
    admission: Arc<AdmissionControl>,
    conn_id_next: AtomicU64,
    /// The reply queue of every open connection, through which the server signals shutdown.
    open_connections: Mutex<SortedMap<ConnId, ReplyQueue>>,
    stopping: watch::Sender<bool>,
    /// Rate-limits the warnings about closed connections per IP address and reason, because clients reconnect
    /// immediately.
    close_log_limiter: Mutex<LogRateLimiter<(IpAddr, String)>>,
    rejection_log_budget: Mutex<LogBudget>,
}

impl<S: Service> Clone for Server<S> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

impl<S: Service> fmt::Debug for Server<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("counters", &self.counters().snapshot()).finish_non_exhaustive()
    }
}

impl<S: Service> Server<S> {
    /// Creates a server for `service`. `started` is the origin of the clock that timestamps requests.
    pub fn new(service: Arc<S>, limits: ServerLimits, started: Instant) -> Self {
        let shared = ServerContext {
            service,
            counters: ServerCounters::default(),
            pool: Arc::new(BufferPool::new(POOLED_BUFFERS_MAX)),
            yield_policy: Arc::default(),
            busy_poll_permits: Arc::new(BusyPollPermits::new(limits.lockstep_connections_max)),
            request_memory: Arc::new(RequestMemory::new(limits.request_memory_max)),
            started,
        };
        Self {
            inner: Arc::new(ServerInner {
                shared: Arc::new(shared),
                limits: Mutex::new(Arc::new(limits)),
                admission: Arc::default(),
                conn_id_next: AtomicU64::new(1),
                open_connections: Mutex::default(),
                stopping: watch::Sender::new(false),
                close_log_limiter: Mutex::default(),
                rejection_log_budget: Mutex::default(),
            }),
        }
    }

    /// Returns the server's connection and traffic counters.
    pub fn counters(&self) -> &ServerCounters {
        &self.inner.shared.counters
    }

    /// Replaces the server's limits. Per-connection limits apply only to new connections. Server-wide limits
    /// apply immediately, except for `lockstep_connections_max`, which is fixed when the server is created.
    pub fn update_limits(&self, limits: ServerLimits) {
        self.inner.shared.request_memory.resize(limits.request_memory_max);
        *self.inner.limits.lock() = Arc::new(limits);
        self.inner.admission.notify_waiters();
    }

    /// Accepts and serves connections from `listener` until [`Server::shutdown`] is called. `name` is the
    /// listener's configured name.
    pub async fn serve<L: Listen>(&self, name: &str, mut listener: L) {
        let name: Arc<str> = name.into();
        let mut stopping = self.inner.stopping.subscribe();
        let mut log_limiter = AcceptLogLimiter::default();
        loop {
            let accepted = tokio::select! {
                biased;
                _ = stopping.wait_for(|stopping| *stopping) => return,
                accepted = self.accept(&mut listener, &name, &mut log_limiter) => accepted,
            };
            match accepted {
                Ok((stream, peer)) => {
                    let delay = self.admission_delay(&name);
                    if !delay.is_zero() {
                        tokio::select! {
                            biased;
                            _ = stopping.wait_for(|stopping| *stopping) => return,
                            () = sleep(delay) => {}
                        }
                    }
                    self.admit(stream, peer, &name);
                }
                Err(error) => {
                    self.counters().accept_errors.fetch_add(1, Relaxed);
                    if let Some(before) = log_limiter.record_failure(Instant::now()) {
                        tracing::warn!(listener = %name, before, "{}", AcceptFailure(&error));
                    }
                    tokio::select! {
                        biased;
                        _ = stopping.wait_for(|stopping| *stopping) => return,
                        () = sleep(ACCEPT_BACKOFF) => {}
                    }
                }
            }
        }
    }

    /// Stops accepting, gives every connection up to `grace` to complete its current requests, and then closes
    /// it. Returns when all connection tasks have ended, or at most one second after `grace`.
    pub async fn shutdown(&self, grace: Duration) {
        let deadline = Instant::now() + grace;
        self.inner.stopping.send_replace(true);
        for queue in self.inner.open_connections.lock().values() {
            queue.signal(ConnectionSignal::Drain(deadline));
        }
        // Connections close themselves at the deadline. The extra second is for tasks that are busy at that
        // moment.
        if timeout(grace + Duration::from_secs(1), self.inner.admission.wait_until_empty()).await.is_err() {
            tracing::warn!("some connections did not end in time");
        }
    }

    async fn accept<L: Listen>(
        &self,
        listener: &mut L,
        name: &str,
        log_limiter: &mut AcceptLogLimiter,
    ) -> std::io::Result<(L::Stream, SocketAddr)> {
        let limits = || self.limits();
        if !self.inner.admission.has_capacity(name, &limits())
            && let Some(before) = log_limiter.record_failure(Instant::now())
        {
            let open = self.counters().snapshot().connections_open();
            tracing::warn!(
                listener = %name, open, before,
                "there are as many connections as may be: new clients wait until others disconnect; raise max.connections, \
                 or the limit of open files (ulimit -n), of which clients have a part"
            );
        }
        self.inner.admission.wait_for_capacity(name, limits).await;
        let accepted = listener.accept().await?;
        self.inner.admission.evict_if_full(&limits());
        Ok(accepted)
    }

    /// Returns the current limits. Releases their lock before returning, so the caller can safely acquire other
    /// locks.
    fn limits(&self) -> Arc<ServerLimits> {
        self.inner.limits.lock().clone()
    }

    /// Records a newly accepted connection in the connection rate limiters, and returns how long the server
    /// must wait before it serves that connection. The listener accepts no other connection in the meantime.
    fn admission_delay(&self, listener: &Arc<str>) -> Duration {
        let now = self.inner.shared.instant(Instant::now());
        self.inner.admission.record_connection(now, listener, &self.limits())
    }

    fn admit<T: crate::Stream>(&self, stream: T, peer: SocketAddr, listener: &Arc<str>) {
        let limits = self.limits();
        let Some(permit) = self.inner.admission.admit(peer.ip(), listener, &limits) else {
            self.counters().connections_refused.fetch_add(1, Relaxed);
            if let Some(suppressed) = self.inner.rejection_log_budget.lock().try_acquire(Instant::now()) {
                tracing::warn!(%peer, suppressed, "connection dropped: max.connections.per.ip is reached");
            }
            return;
        };
        if let Err(delay) = self.inner.shared.service.check_connection_rate(peer.ip()) {
            self.counters().connections_throttled.fetch_add(1, Relaxed);
            tracing::debug!(%peer, held = ?delay, "closing connection: its address exceeds the connection rate");
            let mut stopping = self.inner.stopping.subscribe();
            tokio::spawn(async move {
                // Delay the close to slow down a client that reconnects immediately (KIP-612).
                tokio::select! {
                    biased;
                    _ = stopping.wait_for(|stopping| *stopping) => {}
                    () = sleep(delay) => {}
                }
                drop((stream, permit));
            });
            return;
        }
        let id = ConnId(self.inner.conn_id_next.fetch_add(1, Relaxed));
        let info = ConnInfo { id, peer, listener: listener.clone() };
        let server = self.clone();
        let serving = async move { server.run(stream, info, permit, limits).await };
        tokio::spawn(contain_task("a client's connection", serving));
    }

    async fn run<T: crate::Stream>(
        &self,
        mut stream: T,
        info: ConnInfo,
        permit: ConnectionPermit,
        limits: Arc<ServerLimits>,
    ) {
        let queue = ReplyQueue::new(self.inner.shared.yield_policy.clone());
        let registration = ConnectionRegistration::register(self, info.id, queue.clone(), permit);
        tracing::debug!(conn = %info.id, peer = %info.peer, listener = %info.listener, "connected");
        let state = self.inner.shared.service.connected(&info, &queue);
        let mut ctx = ConnCtx::new(info, state);
        let first_poll = stream.poll_handshake(&mut Context::from_waker(Waker::noop()));
        let needs_login = self.inner.shared.service.login_phase(&ctx.state).is_some();
        let is_unauthenticated = first_poll.is_pending() || needs_login;
        let pending_permit =
            is_unauthenticated.then(|| self.inner.admission.register_unauthenticated(ctx.info.peer.ip()));
        let handshake = match first_poll {
            Poll::Ready(handshake) => handshake.map_err(|error| self.record_handshake_failure(&error)),
            Poll::Pending => {
                self.complete_handshake(
                    &mut stream,
                    pending_permit.as_ref().expect("a connection with a pending handshake has a permit"),
                )
                .await
            }
        };
        match handshake {
            Ok(Some(user)) => self.inner.shared.service.certificate_authenticated(&mut ctx, &user),
            Ok(None) => {}
            Err(reason) => {
                // Drop these before the connection permit, whose release makes the listener check its capacity
                // again.
                drop((stream, pending_permit));
                return registration.deregister(ctx, &reason);
            }
        }
        let connection =
            ServerConnection::new(stream, self.inner.shared.clone(), limits, ctx, queue, pending_permit);
        let (ctx, reason) = connection.run().await;
        registration.deregister(ctx, &reason);
    }

    /// Completes the TLS handshake and returns the user of the client's certificate, if any. Fails if the
    /// handshake fails, if the server shuts down, or if it evicts the connection through `pending_permit` to
    /// admit a newer one. Runs on the connection's own task, so that a slow client delays no other client.
    async fn complete_handshake(
        &self,
        stream: &mut impl crate::Stream,
        pending_permit: &PendingConnectionPermit,
    ) -> Result<Option<String>, CloseReason> {
        let mut stopping = self.inner.stopping.subscribe();
        let handshake = tokio::select! {
            biased;
            handshake = pending_permit.run_until_evicted(std::future::poll_fn(|cx| stream.poll_handshake(cx))) => handshake,
            _ = stopping.wait_for(|stopping| *stopping) => return Err(CloseReason::Shutdown),
        };
        handshake.ok_or(EVICTED)?.map_err(|error| self.record_handshake_failure(&error))
    }

    fn record_handshake_failure(&self, error: &std::io::Error) -> CloseReason {
        match error.kind() {
            std::io::ErrorKind::InvalidData => {
                self.counters().handshakes_failed.fetch_add(1, Relaxed);
                CloseReason::Service(error.to_string().into())
            }
            kind => CloseReason::Io(kind),
        }
    }

    fn log_close(&self, info: &ConnInfo, reason: &CloseReason) {
        let ConnInfo { id, peer, listener } = info;
        if !reason.should_warn() {
            tracing::debug!(conn = %id, %peer, %listener, %reason, "connection closed");
            return;
        }
        let now = self.inner.shared.instant(Instant::now());
        if let Some(suppressed) =
            self.inner.close_log_limiter.lock().try_log(now, (peer.ip(), reason.to_string()))
        {
            tracing::warn!(conn = %id, %peer, %listener, suppressed, "connection closed: {reason}");
        }
    }
}

/// Registers a connection with its server, and removes the registration however the connection's task ends,
/// including by panic.
struct ConnectionRegistration<S: Service> {
    server: Server<S>,
    id: ConnId,
    queue: ReplyQueue,
    _permit: ConnectionPermit,
    is_deregistered: bool,
}

impl<S: Service> ConnectionRegistration<S> {
    fn register(server: &Server<S>, id: ConnId, queue: ReplyQueue, permit: ConnectionPermit) -> Self {
        server.counters().connections_accepted.fetch_add(1, Relaxed);
        server.inner.open_connections.lock().insert(id, queue.clone());
        if *server.inner.stopping.borrow() {
            // The server started to stop while this connection was being accepted, so `shutdown` may have
            // missed it.
            queue.signal(ConnectionSignal::Close(CloseReason::Shutdown));
        }
        Self { server: server.clone(), id, queue, _permit: permit, is_deregistered: false }
    }

    fn deregister(mut self, ctx: ConnCtx<S::State>, reason: &CloseReason) {
        self.is_deregistered = true;
        // Close the queue first, so that no replies are accepted while the service cleans up the connection.
        self.queue.mark_closed();
        self.server.log_close(&ctx.info, reason);
        self.server.counters().count_closed(reason);
        self.server.inner.shared.service.disconnected(ctx, reason);
    }
}

impl<S: Service> Drop for ConnectionRegistration<S> {
    fn drop(&mut self) {
        self.server.inner.open_connections.lock().remove(&self.id);
        if !self.is_deregistered {
            self.queue.mark_closed();
            let panicked = std::thread::panicking();
            let reason = if panicked { CloseReason::Panic } else { CloseReason::Shutdown };
            self.server.counters().count_closed(&reason);
        }
    }
}

/// Limits log lines per second, so that a flood of misbehaving clients does not flood the log.
#[derive(Debug, Default)]
pub(crate) struct LogBudget {
    window_start: Option<Instant>,
    logged: u32,
    suppressed: u64,
}

impl LogBudget {
    /// Returns `None` if the current second's budget is spent. Otherwise allows one log line, and returns the
    /// number of lines suppressed since the last one.
    pub(crate) fn try_acquire(&mut self, now: Instant) -> Option<u64> {
        if self
            .window_start
            .is_none_or(|window_start| now.saturating_duration_since(window_start) >= Duration::from_secs(1))
        {
            self.window_start = Some(now);
            self.logged = 0;
        }
        if self.logged < REJECTIONS_LOGGED_PER_SECOND_MAX {
            self.logged += 1;
            Some(std::mem::take(&mut self.suppressed))
        } else {
            self.suppressed += 1;
            None
        }
    }
}
