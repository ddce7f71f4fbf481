//! An HTTP/1 server in front of a [`Service`]. It knows connections, and no routes.
//!
//! Sockets and services are boxed, so that hyper's generic code is compiled only once.

pub(crate) mod body;
mod connection;
pub(crate) mod headers;
mod relay;
mod visit;
mod web;
mod wire;

pub(crate) use visit::Visit;
pub use web::serve_web;

use body::Content;
use highwater_broker::config::HttpAccess;
use highwater_broker::security::HttpClient;
use highwater_core::sync::Mutex;
use highwater_net_tcp::{
    AcceptLogLimiter, Listen, PendingConnectionPermit, PendingConnections, Stream, contain_task,
};
use hyper::body::Incoming;
use hyper::http::Extensions;
use std::fmt;
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// How long a TLS handshake may take. With [`Profile::Web`], this includes the head of the first request.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Most load balancers keep idle connections for 60 seconds, and a request fails if the server closes first.
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(75);

pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Who gets in.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// What clients must show.
    pub access: HttpAccess,
    /// Whether the port is bound to loopback, so that no other name can honestly lead to it.
    pub is_local: bool,
}

/// What answers at a port.
pub(crate) trait Service: Send + Sync {
    fn port(&self) -> &Port;

    /// The future is dropped if the connection is evicted, and see [`Visit::end_at_hang_up`].
    fn exchange(
        self: Arc<Self>,
        visit: Arc<Visit>,
        request: hyper::Request<Incoming>,
    ) -> Boxed<'static, hyper::Response<Content>>;

    /// Decides about a new connection. One that is refused is closed after the time in the error.
    fn admit(&self, _host: IpAddr) -> Result<(), Duration> {
        Ok(())
    }

    /// Returns the values to attach to every request of a new connection.
    fn extensions(&self, _peer: SocketAddr, _client: &HttpClient) -> Extensions {
        Extensions::new()
    }

    /// The gauge of open connections, if the service has one.
    fn connections(&self) -> Option<&AtomicU64> {
        None
    }
}

/// A connection after its handshake.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

/// The connection handling that differs between ports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    /// For Confluent's APIs. Header names are in title case, and a half-closed connection still gets its response.
    /// A client may read nothing of a response, which holds memory meanwhile, for at most `stall_max`.
    Api { stall_max: Duration },
    /// For browsers and probes. Header names are in lower case, and a client that closes its side cancels its request.
    Web,
}

/// What the connections of one port share.
pub(crate) struct Port {
    /// What the log calls it.
    title: &'static str,
    profile: Profile,
    /// How long a connection may take until the head of its next request is complete.
    idle_timeout: Duration,
    /// The connections that cannot be evicted.
    settled: AtomicUsize,
    /// Each connection holds a receiver.
    is_stopping: watch::Sender<bool>,
    handshakes: Mutex<AcceptLogLimiter>,
}

impl Port {
    pub(crate) fn new(title: &'static str, profile: Profile) -> Self {
        Self {
            title,
            profile,
            idle_timeout: DEFAULT_IDLE_TIMEOUT,
            settled: AtomicUsize::new(0),
            is_stopping: watch::Sender::new(false),
            handshakes: Mutex::default(),
        }
    }

    pub(crate) fn with_idle_timeout(self, idle_timeout: Duration) -> Self {
        Self { idle_timeout, ..self }
    }

    /// How many authenticated requests are under way, including streams.
    pub(crate) fn requests_open(&self) -> usize {
        self.settled.load(Relaxed)
    }

    /// Closes the listener, idle connections and endless responses. Other requests get their responses.
    pub(crate) fn stop(&self) {
        self.is_stopping.send_replace(true);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        *self.is_stopping.borrow()
    }

    /// Waits for [`Self::stop`].
    pub(crate) async fn stopping(&self) {
        // It cannot fail, since this port has the sender.
        let _ = self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
    }

    /// Waits until all connections have ended.
    pub(crate) async fn drained(&self) {
        self.is_stopping.closed().await;
    }

    fn tell_failed_handshake(&self, host: IpAddr, error: &dyn fmt::Display) {
        if self.profile == Profile::Web {
            // TCP probes fail the handshake routinely.
            tracing::debug!(%host, %error, "a connection to {} has not completed TLS", self.title);
        } else if let Some(before) = self.handshakes.lock().record_failure(Instant::now()) {
            tracing::warn!(before, "a handshake of TLS from {host} has failed at {}: {error}", self.title);
        }
    }
}

/// Accepts connections until the port stops. Beyond `connections_max`, a new one replaces one that is idle or has not
/// authenticated. If there is none, clients wait in the listener's backlog.
pub(crate) async fn serve(service: Arc<dyn Service>, mut listener: impl Listen, connections_max: usize) {
    let lobby = PendingConnections::new(service.port().title, connections_max);
    let mut failures = AcceptLogLimiter::default();
    let accepting = async {
        loop {
            let (stream, peer, seat) = lobby.accept(&mut listener, &mut failures).await;
            spawn(service.clone(), Box::new(stream), peer, seat);
        }
    };
    tokio::select! {
        biased;
        () = service.port().stopping() => {}
        () = accepting => {}
    }
}

fn spawn(
    service: Arc<dyn Service>,
    stream: Box<dyn Stream>,
    peer: SocketAddr,
    seat: PendingConnectionPermit,
) {
    let seat = Arc::new(seat);
    let meeting = Box::pin(meet(service, stream, peer, seat.clone()));
    tokio::spawn(async move { seat.run_until_evicted(meeting).await });
}

async fn meet(
    service: Arc<dyn Service>,
    mut stream: Box<dyn Stream>,
    peer: SocketAddr,
    seat: Arc<PendingConnectionPermit>,
) {
    let host = peer.ip().to_canonical();
    if let Err(pause) = service.admit(host) {
        return sleep(pause).await;
    }
    let deadline = Instant::now() + HANDSHAKE_MAX;
    let client = match timeout(HANDSHAKE_MAX, poll_fn(|cx| stream.poll_handshake(cx))).await {
        Ok(Ok(certificate_user)) => HttpClient { host, certificate_user },
        Ok(Err(error)) => return service.port().tell_failed_handshake(host, &error),
        Err(error) => return service.port().tell_failed_handshake(host, &error),
    };
    let extensions = service.extensions(peer, &client);
    let visit = Visit::begin(service, client, extensions, Some(seat));
    let mut connection = run_contained(visit.clone(), Box::new(stream));
    if visit.port().profile == Profile::Web {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let has_ended = timeout(remaining, &mut connection).await.is_ok();
        if has_ended || !visit.has_received_request() {
            return;
        }
    }
    connection.await;
}

/// Serves a connection that the caller has accepted, to its end.
pub(crate) fn attend(
    service: Arc<dyn Service>,
    socket: Box<dyn Socket>,
    client: HttpClient,
) -> Boxed<'static, ()> {
    run_contained(Visit::begin(service, client, Extensions::new(), None), socket)
}

fn run_contained(visit: Arc<Visit>, socket: Box<dyn Socket>) -> Boxed<'static, ()> {
    Box::pin(contain_task("an HTTP connection", connection::converse(visit, socket)))
}
