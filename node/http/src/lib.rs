//! The schema registry's HTTP port: it finds out who asks, reads the body, and hands the call to the broker.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

mod exchange;
mod headers;

use highwater_broker::config::HttpAccess;
use highwater_broker::schemas::Schemas;
use highwater_broker::security::HttpClient;
use highwater_core::sync::Mutex;
use highwater_net_tcp::{AcceptTrouble, Listen, Lobby, Seat, Stream, contained};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout};

/// How long a handshake of TLS may take.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How long a connection may take for the head of its next request. So long it may be idle.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The longest time from one request to the next. It ends a client that does not read, whose response would hold memory for ever.
const STALLED_MAX: Duration = Duration::from_secs(300);
/// The longest head of a request.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The memory for the bodies of all requests under way.
const BODIES_BYTES_MAX: usize = 128 << 20;

/// Finds a node's registry, with the runtime on which that node runs. A test cluster has none while all its nodes are dead.
pub type FindRegistry = Box<dyn Fn() -> Option<(Arc<Schemas>, Handle)> + Send + Sync>;

/// Who gets in.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// What clients must show.
    pub access: HttpAccess,
    /// Whether the port is bound to loopback, so that no other name can honestly lead to it.
    pub is_local: bool,
}

/// See the [crate].
pub struct RegistryPort {
    find: FindRegistry,
    entry: Entry,
    bodies: Semaphore,
    handshakes: Mutex<AcceptTrouble>,
}

impl fmt::Debug for RegistryPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RegistryPort").field(&self.entry).finish()
    }
}

impl RegistryPort {
    /// A port in front of the registry that `find` returns for each request.
    pub fn new(find: FindRegistry, entry: Entry) -> Arc<Self> {
        Arc::new(Self { find, entry, bodies: Semaphore::new(BODIES_BYTES_MAX), handshakes: Mutex::default() })
    }

    /// Accepts connections until the task is aborted. Beyond `connections_max`, a new one replaces one that has not authenticated.
    /// If all have, clients wait in the listener's backlog.
    pub async fn serve(self: Arc<Self>, mut listener: impl Listen, connections_max: usize) {
        let lobby = Lobby::new("the schema registry", connections_max);
        let mut failures = AcceptTrouble::default();
        loop {
            let (stream, peer, seat) = lobby.accept(&mut listener, &mut failures).await;
            let port = self.clone();
            let seat = Arc::new(seat);
            tokio::spawn(async move { seat.attend(port.meet(stream, peer.ip(), seat.clone())).await });
        }
    }

    async fn meet(self: Arc<Self>, mut stream: impl Stream, host: IpAddr, seat: Arc<Seat>) {
        match timeout(HANDSHAKE_MAX, std::future::poll_fn(|cx| stream.poll_handshake(cx))).await {
            Ok(Ok(certified)) => {
                self.converse(stream, HttpClient { host: host.to_canonical(), certified }, Some(seat)).await;
            }
            Ok(Err(error)) => self.tell_failed_handshake(host, &error),
            Err(error) => self.tell_failed_handshake(host, &error),
        }
    }

    /// Serves one connection to its end.
    pub async fn attend(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        client: HttpClient,
    ) {
        self.converse(stream, client, None).await;
    }

    async fn converse(
        self: Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        client: HttpClient,
        seat: Option<Arc<Seat>>,
    ) {
        let (host, begun) = (client.host, Notify::new());
        let service = service_fn(|request| {
            begun.notify_one();
            let (port, client) = (self.clone(), client.clone());
            let seat = seat.clone();
            async move { Ok::<_, Infallible>(port.exchange(&client, seat.as_deref(), request).await) }
        });
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(IDLE_MAX)
            .max_buf_size(HEAD_BYTES_MAX)
            .title_case_headers(true);
        let connection = http.serve_connection(TokioIo::new(stream), service);
        let stalled = async { while timeout(STALLED_MAX, begun.notified()).await.is_ok() {} };
        tokio::select! {
            biased;
            ended = contained("a connection to the schema registry", connection) => {
                if let Err(error) = ended {
                    tracing::debug!(%host, %error, "a connection to the schema registry has ended");
                }
            }
            () = stalled => tracing::debug!(%host, "a client of the schema registry does not read its response"),
        }
    }

    fn tell_failed_handshake(&self, host: IpAddr, error: &dyn fmt::Display) {
        if let Some(before) = self.handshakes.lock().arises(Instant::now()) {
            tracing::warn!(
                before,
                "a handshake of TLS from {host} has failed at the schema registry: {error}"
            );
        }
    }
}
