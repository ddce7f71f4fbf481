//! An HTTP/1 server that manages connections, and leaves routing to a [`Service`].
//!
//! Sockets and services are boxed, so that hyper's generic code is compiled only once.

pub(crate) mod body;
mod connection;
mod context;
pub(crate) mod headers;
mod relay;
mod transport;
mod web;

pub(crate) use context::ConnectionContext;
pub use web::serve_web;

use body::ResponseBody;
use highwater_broker::config::HttpAccess;
use highwater_broker::security::HttpClient;
use highwater_net_tcp::{
    AcceptLogLimiter, Listen, PendingConnectionPermit, PendingConnections, Stream, contain_task,
};
use hyper::body::Incoming;
use hyper::http::Extensions;
use parking_lot::Mutex;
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
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Most load balancers keep idle connections for 60 seconds, and a request fails if the server closes first.
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(75);

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The access policy of a port.
#[derive(Clone, Debug, Default)]
pub struct AccessPolicy {
    /// The authentication requirements for clients.
    pub access: HttpAccess,
    /// Whether the port is bound to loopback, where a browser has no legitimate reason to use a non-local host name.
    pub is_local: bool,
}

/// The request handler of a port.
pub(crate) trait Service: Send + Sync {
    fn port(&self) -> &Port;

    /// Handles one request. Evicting the connection drops the future. See also [`ConnectionContext::cancel_on_disconnect`].
    fn exchange(
        self: Arc<Self>,
        context: Arc<ConnectionContext>,
        request: hyper::Request<Incoming>,
    ) -> BoxFuture<'static, hyper::Response<ResponseBody>>;

    /// Admits or rejects a new connection. The port closes a rejected connection after the delay in the error.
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
    /// An unsent response occupies memory, so the port disconnects a client that reads nothing for `stall_timeout`.
    Api { stall_timeout: Duration },
    /// For browsers and probes. Header names are in lower case, and a client that closes its side cancels its request.
    Web,
}

/// The state that all connections of a port share.
pub(crate) struct Port {
    /// The port's name in log messages.
    title: &'static str,
    profile: Profile,
    /// How long the port waits for the complete head of a connection's next request.
    idle_timeout: Duration,
    /// The number of connections that are serving an authenticated request, and therefore cannot be evicted.
    active_connections: AtomicUsize,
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
            active_connections: AtomicUsize::new(0),
            is_stopping: watch::Sender::new(false),
            handshakes: Mutex::default(),
        }
    }

    pub(crate) fn with_idle_timeout(self, idle_timeout: Duration) -> Self {
        Self { idle_timeout, ..self }
    }

    /// Returns the number of authenticated requests in flight, including streams.
    pub(crate) fn requests_in_flight(&self) -> usize {
        self.active_connections.load(Relaxed)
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
        // Waiting cannot fail, because `self` owns the sender.
        let _ = self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
    }

    /// Waits until all connections have ended.
    pub(crate) async fn drained(&self) {
        self.is_stopping.closed().await;
    }

    fn log_failed_handshake(&self, host: IpAddr, error: &dyn fmt::Display) {
        if self.profile == Profile::Web {
            // TCP probes fail the handshake routinely.
            tracing::debug!(%host, %error, "a connection to {} has not completed TLS", self.title);
        } else if let Some(before) = self.handshakes.lock().record_failure(Instant::now()) {
            tracing::warn!(before, "a TLS handshake from {host} has failed at {}: {error}", self.title);
        }
    }
}

/// Accepts connections until the port stops. Beyond `connections_max`, a new one replaces one that is idle or has not
/// authenticated. If there is none, clients wait in the listener's backlog.
pub(crate) async fn serve(service: Arc<dyn Service>, mut listener: impl Listen, connections_max: usize) {
    let pending_connections = PendingConnections::new(service.port().title, connections_max);
    let mut failures = AcceptLogLimiter::default();
    let accepting = async {
        loop {
            let (stream, peer, permit) = pending_connections.accept(&mut listener, &mut failures).await;
            spawn(service.clone(), Box::new(stream), peer, permit);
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
    permit: PendingConnectionPermit,
) {
    let permit = Arc::new(permit);
    let connection = Box::pin(handshake_and_serve(service, stream, peer, permit.clone()));
    tokio::spawn(async move { permit.run_until_evicted(connection).await });
}

async fn handshake_and_serve(
    service: Arc<dyn Service>,
    mut stream: Box<dyn Stream>,
    peer: SocketAddr,
    permit: Arc<PendingConnectionPermit>,
) {
    let host = peer.ip().to_canonical();
    if let Err(pause) = service.admit(host) {
        return sleep(pause).await;
    }
    let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
    let client = match timeout(HANDSHAKE_TIMEOUT, poll_fn(|cx| stream.poll_handshake(cx))).await {
        Ok(Ok(certificate_user)) => HttpClient { host, certificate_user },
        Ok(Err(error)) => return service.port().log_failed_handshake(host, &error),
        Err(error) => return service.port().log_failed_handshake(host, &error),
    };
    let extensions = service.extensions(peer, &client);
    let context = ConnectionContext::new(service, client, extensions, Some(permit));
    let mut connection = run_contained(context.clone(), Box::new(stream));
    if context.port().profile == Profile::Web {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let has_ended = timeout(remaining, &mut connection).await.is_ok();
        if has_ended || !context.has_received_request() {
            return;
        }
    }
    connection.await;
}

/// Serves an already accepted connection until it closes.
pub(crate) fn serve_connection(
    service: Arc<dyn Service>,
    socket: Box<dyn Socket>,
    client: HttpClient,
) -> BoxFuture<'static, ()> {
    run_contained(ConnectionContext::new(service, client, Extensions::new(), None), socket)
}

fn run_contained(context: Arc<ConnectionContext>, socket: Box<dyn Socket>) -> BoxFuture<'static, ()> {
    Box::pin(contain_task("an HTTP connection", connection::run(context, socket)))
}
