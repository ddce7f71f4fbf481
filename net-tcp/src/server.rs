//! The TCP server for Kafka clients. It accepts connections on any number of listeners, runs one task per
//! connection, and shuts them down gracefully.

use crate::accepting::{ACCEPT_BACKOFF, AcceptFailure, AcceptTrouble};
use crate::admission::{Admission, Permit};
use crate::close::CloseReason;
use crate::connection::{Connection, EVICTED, Shared};
use crate::contained::contained;
use crate::counters::Counters;
use crate::limits::Limits;
use crate::listener::Listen;
use crate::lobby::Seat;
use crate::lockstep::Places;
use crate::memory::RequestMemory;
use crate::output::BufferPool;
use crate::reply::{ReplyQueue, Signal};
use crate::service::{ConnCtx, ConnId, ConnInfo, Service};
use highwater_core::notices::Notices;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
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
/// The maximum number of rejected connections that are logged per second. Further rejections are only counted.
const REFUSALS_LOGGED_PER_SECOND_MAX: u32 = 20;

/// Serves one [`Service`] on any number of listeners. Cheap to clone; all clones refer to the same server.
pub struct Server<S: Service> {
    inner: Arc<Inner<S>>,
}

struct Inner<S: Service> {
    shared: Arc<Shared<S>>,
    limits: Mutex<Arc<Limits>>,
    admission: Arc<Admission>,
    conn_id_next: AtomicU64,
    /// The reply queue of every open connection, through which the server signals shutdown.
    live: Mutex<SortedMap<ConnId, ReplyQueue>>,
    stopping: watch::Sender<bool>,
    /// Rate-limits the warnings about closed connections per IP address and reason, because clients reconnect
    /// immediately.
    closes_told: Mutex<Notices<(IpAddr, String)>>,
    refusal_log: Mutex<LogBudget>,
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
    pub fn new(service: Arc<S>, limits: Limits, started: Instant) -> Self {
        let shared = Shared {
            service,
            counters: Counters::default(),
            pool: Arc::new(BufferPool::new(POOLED_BUFFERS_MAX)),
            courtesy: Arc::default(),
            lockstep_places: Arc::new(Places::new(limits.lockstep_connections_max)),
            request_memory: Arc::new(RequestMemory::new(limits.request_memory_max)),
            started,
        };
        Self {
            inner: Arc::new(Inner {
                shared: Arc::new(shared),
                limits: Mutex::new(Arc::new(limits)),
                admission: Arc::default(),
                conn_id_next: AtomicU64::new(1),
                live: Mutex::default(),
                stopping: watch::Sender::new(false),
                closes_told: Mutex::default(),
                refusal_log: Mutex::default(),
            }),
        }
    }

    /// Returns the server's connection and traffic counters.
    pub fn counters(&self) -> &Counters {
        &self.inner.shared.counters
    }

    /// Replaces the server's limits. Per-connection limits apply only to new connections; server-wide limits
    /// apply immediately.
    pub fn update_limits(&self, limits: Limits) {
        self.inner.shared.request_memory.resize(limits.request_memory_max);
        *self.inner.limits.lock() = Arc::new(limits);
        self.inner.admission.reconsider();
    }

    /// Accepts and serves connections from `listener` until [`Server::shutdown`] is called. `name` is the
    /// listener's configured name.
    pub async fn serve<L: Listen>(&self, name: &str, mut listener: L) {
        let name: Arc<str> = name.into();
        let mut stopping = self.inner.stopping.subscribe();
        let mut trouble = AcceptTrouble::default();
        loop {
            let accepted = tokio::select! {
                biased;
                _ = stopping.wait_for(|stopping| *stopping) => return,
                accepted = self.accept(&mut listener, &name, &mut trouble) => accepted,
            };
            match accepted {
                Ok((stream, peer)) => {
                    let pace = self.pace(&name);
                    if !pace.is_zero() {
                        tokio::select! {
                            biased;
                            _ = stopping.wait_for(|stopping| *stopping) => return,
                            () = sleep(pace) => {}
                        }
                    }
                    self.admit(stream, peer, &name);
                }
                Err(error) => {
                    self.counters().accept_errors.fetch_add(1, Relaxed);
                    if let Some(before) = trouble.arises(Instant::now()) {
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
        for queue in self.inner.live.lock().values() {
            queue.signal(Signal::Drain(deadline));
        }
        // Connections close themselves at the deadline. The extra second is for tasks that are busy at that
        // moment.
        if timeout(grace + Duration::from_secs(1), self.inner.admission.empty()).await.is_err() {
            tracing::warn!("some connections did not end in time");
        }
    }

    async fn accept<L: Listen>(
        &self,
        listener: &mut L,
        name: &str,
        trouble: &mut AcceptTrouble,
    ) -> std::io::Result<(L::Stream, SocketAddr)> {
        let limits = || self.limits();
        if !self.inner.admission.has_room(name, &limits())
            && let Some(before) = trouble.arises(Instant::now())
        {
            let open = self.counters().snapshot().connections_open();
            tracing::warn!(
                listener = %name, open, before,
                "there are as many connections as may be: new clients wait until others disconnect; raise max.connections, \
                 or the limit of open files (ulimit -n), of which clients have a part"
            );
        }
        self.inner.admission.room(name, limits).await;
        let accepted = listener.accept().await?;
        self.inner.admission.make_room(&limits());
        Ok(accepted)
    }

    /// Returns the current limits. Releases their lock before returning, so the caller can safely acquire other
    /// locks.
    fn limits(&self) -> Arc<Limits> {
        self.inner.limits.lock().clone()
    }

    /// Records a newly accepted connection, and returns how long the connection rate limits delay it. The delay
    /// also holds up later connections on the same listener.
    fn pace(&self, listener: &Arc<str>) -> Duration {
        let now = self.inner.shared.instant(Instant::now());
        self.inner.admission.pace(now, listener, &self.limits())
    }

    fn admit<T: crate::Stream>(&self, stream: T, peer: SocketAddr, listener: &Arc<str>) {
        let limits = self.limits();
        let Some(permit) = self.inner.admission.admit(peer.ip(), listener, &limits) else {
            self.counters().connections_refused.fetch_add(1, Relaxed);
            if let Some(suppressed) = self.inner.refusal_log.lock().spend(Instant::now()) {
                tracing::warn!(%peer, suppressed, "connection dropped: max.connections.per.ip is reached");
            }
            return;
        };
        if let Err(held) = self.inner.shared.service.admits(peer.ip()) {
            self.counters().connections_throttled.fetch_add(1, Relaxed);
            tracing::debug!(%peer, ?held, "closing connection: its address exceeds the connection rate");
            let mut stopping = self.inner.stopping.subscribe();
            tokio::spawn(async move {
                // Delay the close to slow down a client that reconnects immediately (KIP-612).
                tokio::select! {
                    biased;
                    _ = stopping.wait_for(|stopping| *stopping) => {}
                    () = sleep(held) => {}
                }
                drop((stream, permit));
            });
            return;
        }
        let id = ConnId(self.inner.conn_id_next.fetch_add(1, Relaxed));
        let info = ConnInfo { id, peer, listener: listener.clone() };
        let server = self.clone();
        let serving = async move { server.run(stream, info, permit, limits).await };
        tokio::spawn(contained("a client's connection", serving));
    }

    async fn run<T: crate::Stream>(
        &self,
        mut stream: T,
        info: ConnInfo,
        permit: Permit,
        limits: Arc<Limits>,
    ) {
        let queue = ReplyQueue::new(self.inner.shared.courtesy.clone());
        let presence = Presence::enter(self, info.id, queue.clone(), permit);
        tracing::debug!(conn = %info.id, peer = %info.peer, listener = %info.listener, "connected");
        let state = self.inner.shared.service.connected(&info, &queue);
        let mut ctx = ConnCtx::new(info, state);
        let at_once = stream.poll_handshake(&mut Context::from_waker(Waker::noop()));
        let needs_login = self.inner.shared.service.login_phase(&ctx.state).is_some();
        let is_unauthenticated = at_once.is_pending() || needs_login;
        let seat = is_unauthenticated.then(|| self.inner.admission.seat(ctx.info.peer.ip()));
        let shaken = match at_once {
            Poll::Ready(shaken) => shaken.map_err(|error| self.handshake_failed(&error)),
            Poll::Pending => self.shake_hands(&mut stream, seat.as_ref().expect("a connection with a pending handshake has a permit")).await,
        };
        match shaken {
            Ok(Some(user)) => self.inner.shared.service.certified(&mut ctx, &user),
            Ok(None) => {}
            Err(reason) => {
                // Drop these before the connection permit, whose release makes the listener check its capacity
                // again.
                drop((stream, seat));
                return presence.leave(ctx, &reason);
            }
        }
        let connection = Connection::new(stream, self.inner.shared.clone(), limits, ctx, queue, seat);
        let (ctx, reason) = connection.run().await;
        presence.leave(ctx, &reason);
    }

    /// Completes the TLS handshake and returns the user of the client's certificate, if any. Fails on eviction
    /// or shutdown. Runs on the connection's own task, so that a slow client delays no other client.
    async fn shake_hands(
        &self,
        stream: &mut impl crate::Stream,
        seat: &Seat,
    ) -> Result<Option<String>, CloseReason> {
        let mut stopping = self.inner.stopping.subscribe();
        let shaken = tokio::select! {
            biased;
            shaken = seat.attend(std::future::poll_fn(|cx| stream.poll_handshake(cx))) => shaken,
            _ = stopping.wait_for(|stopping| *stopping) => return Err(CloseReason::Shutdown),
        };
        shaken.ok_or(EVICTED)?.map_err(|error| self.handshake_failed(&error))
    }

    fn handshake_failed(&self, error: &std::io::Error) -> CloseReason {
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
        if !reason.is_noteworthy() {
            tracing::debug!(conn = %id, %peer, %listener, %reason, "connection closed");
            return;
        }
        let now = self.inner.shared.instant(Instant::now());
        if let Some(suppressed) = self.inner.closes_told.lock().are_due(now, (peer.ip(), reason.to_string()))
        {
            tracing::warn!(conn = %id, %peer, %listener, suppressed, "connection closed: {reason}");
        }
    }
}

/// Registers a connection with its server, and removes the registration however the connection's task ends,
/// including by panic.
struct Presence<S: Service> {
    server: Server<S>,
    id: ConnId,
    queue: ReplyQueue,
    _permit: Permit,
    left: bool,
}

impl<S: Service> Presence<S> {
    fn enter(server: &Server<S>, id: ConnId, queue: ReplyQueue, permit: Permit) -> Self {
        server.counters().connections_accepted.fetch_add(1, Relaxed);
        server.inner.live.lock().insert(id, queue.clone());
        if *server.inner.stopping.borrow() {
            // The server started to stop while this connection was being accepted, so `shutdown` may have
            // missed it.
            queue.signal(Signal::Close(CloseReason::Shutdown));
        }
        Self { server: server.clone(), id, queue, _permit: permit, left: false }
    }

    fn leave(mut self, ctx: ConnCtx<S::State>, reason: &CloseReason) {
        self.left = true;
        // Close the queue first, so that no replies are accepted while the service cleans up the connection.
        self.queue.shut();
        self.server.log_close(&ctx.info, reason);
        self.server.counters().count_closed(reason);
        self.server.inner.shared.service.disconnected(ctx, reason);
    }
}

impl<S: Service> Drop for Presence<S> {
    fn drop(&mut self) {
        self.server.inner.live.lock().remove(&self.id);
        if !self.left {
            self.queue.shut();
            let panicked = std::thread::panicking();
            let reason = if panicked { CloseReason::Panic } else { CloseReason::Shutdown };
            self.server.counters().count_closed(&reason);
        }
    }
}

/// Limits log lines per second, so that a flood of misbehaving clients does not flood the log.
#[derive(Debug, Default)]
pub(crate) struct LogBudget {
    second: Option<Instant>,
    spent: u32,
    suppressed: u64,
}

impl LogBudget {
    /// Returns `None` if the current second's budget is spent. Otherwise allows one log line, and returns the
    /// number of lines suppressed since the last one.
    pub(crate) fn spend(&mut self, now: Instant) -> Option<u64> {
        if self.second.is_none_or(|second| now.saturating_duration_since(second) >= Duration::from_secs(1)) {
            self.second = Some(now);
            self.spent = 0;
        }
        if self.spent < REFUSALS_LOGGED_PER_SECOND_MAX {
            self.spent += 1;
            Some(std::mem::take(&mut self.suppressed))
        } else {
            self.suppressed += 1;
            None
        }
    }
}
