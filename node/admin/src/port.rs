//! The connections of the admin port: how many there may be, and for how long.
//!
//! A probe has no password and must always get in. So no connection keeps its place for good: at the limit a new one
//! [replaces another](PendingConnections). A browser whose stream of events ends that way connects again.

use crate::page::Caller;
use axum::Router;
use axum::extract::ConnectInfo;
use highwater_net_tcp::{AcceptLogLimiter, Listen, PendingConnections, Stream};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tower_service::Service;

/// How long a new connection may take for TLS and the head of its first request.
const FIRST_REQUEST_MAX: Duration = Duration::from_secs(10);
/// How long it may then be idle. This is longer than the usual interval of Prometheus, which keeps its connection.
const IDLE_MAX: Duration = Duration::from_secs(75);
/// The longest head of a request.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// Serves `router` until the task is aborted.
pub(crate) async fn serve(mut listener: impl Listen, router: Router, connections_max: usize) -> ! {
    let lobby = PendingConnections::new("the admin port", connections_max);
    let mut failures = AcceptLogLimiter::default();
    loop {
        let (stream, from, seat) = lobby.accept(&mut listener, &mut failures).await;
        let router = router.clone();
        tokio::spawn(async move { seat.run_until_evicted(converse(stream, from, router)).await });
    }
}

async fn converse(mut stream: impl Stream, from: SocketAddr, router: Router) {
    let deadline = Instant::now() + FIRST_REQUEST_MAX;
    let caller = match timeout_at(deadline, std::future::poll_fn(|cx| stream.poll_handshake(cx))).await {
        Ok(Ok(certified)) => Caller::new(from, certified),
        failed => {
            tracing::debug!(%from, ?failed, "a connection to the admin port has not completed TLS");
            return;
        }
    };
    let asked = Notify::new();
    let service = service_fn(|mut request: hyper::Request<Incoming>| {
        asked.notify_one();
        request.extensions_mut().insert(ConnectInfo(caller.clone()));
        // A router is always ready.
        router.clone().call(request)
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_MAX).max_buf_size(HEAD_BYTES_MAX);
    let connection = http.serve_connection(TokioIo::new(stream), service);
    tokio::select! {
        biased;
        ended = connection => {
            if let Err(error) = ended {
                tracing::debug!(%from, %error, "a connection to the admin port has ended");
            }
        }
        () = no_request(&asked, deadline) => tracing::debug!(%from, "a connection to the admin port has sent no request"),
    }
}

/// Returns only if the first request is overdue.
async fn no_request(asked: &Notify, deadline: Instant) {
    if timeout_at(deadline, asked.notified()).await.is_ok() {
        std::future::pending::<()>().await;
    }
}
