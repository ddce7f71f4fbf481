//! Connects an axum router to the HTTP server of `highwater-http`.

use crate::page::Caller;
use axum::Router;
use axum::extract::ConnectInfo;
use axum::http::{Extensions, Request};
use futures_util::TryFutureExt;
use highwater_broker::security::HttpClient;
use highwater_net_tcp::Listen;
use std::net::SocketAddr;
use tower_service::Service;

/// Serves `router` until the task is aborted. `title` names the port in the log.
pub async fn serve_router(
    title: &'static str,
    listener: impl Listen,
    router: Router,
    connections_max: usize,
) {
    // A router is always ready.
    let handler =
        move |request: Request<_>| router.clone().call(request).unwrap_or_else(|never| match never {});
    highwater_http::serve_web(title, listener, connections_max, identify_caller, handler).await;
}

fn identify_caller(peer: SocketAddr, client: &HttpClient) -> Extensions {
    let mut extensions = Extensions::new();
    extensions.insert(ConnectInfo(Caller::new(peer, client.certificate_user.clone())));
    extensions
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use futures_util::stream;
    use highwater_net_tcp::{SocketOptions, TcpListen};
    use std::io;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tokio::sync::mpsc;
    use tokio::time::timeout;

    const TIMEOUT: Duration = Duration::from_secs(8);

    /// Requests a streamed response and reads its head. Returns the connection and the sender of the body's chunks.
    async fn open_stream() -> (TcpStream, mpsc::Sender<io::Result<String>>) {
        let (senders, mut opened) = mpsc::unbounded_channel();
        let router = Router::new().fallback(move || {
            let (sender, mut chunks) = mpsc::channel::<io::Result<String>>(1);
            senders.send(sender).unwrap();
            std::future::ready(Body::from_stream(stream::poll_fn(move |cx| chunks.poll_recv(cx))))
        });
        let listener = TcpListen::bind(([127, 0, 0, 1], 0).into(), SocketOptions::default()).await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        tokio::spawn(serve_router("a test port", listener, router, 1));
        client.write_all(b"GET / HTTP/1.1\r\nHost: test\r\n\r\n").await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(client.read_u8().await.unwrap().into());
        }
        assert!(head.contains("transfer-encoding: chunked"), "{head}");
        (client, opened.recv().await.unwrap())
    }

    #[tokio::test]
    async fn a_failed_body_ends_without_its_last_chunk() {
        let (mut client, body) = open_stream().await;
        body.send(Err(io::ErrorKind::Other.into())).await.unwrap();
        assert_eq!(timeout(TIMEOUT, client.read(&mut [0])).await.unwrap().unwrap(), 0);
    }

    #[tokio::test]
    async fn an_idle_stream_is_dropped_when_its_client_leaves() {
        let (client, body) = open_stream().await;
        drop(client);
        timeout(TIMEOUT, body.closed()).await.unwrap();
    }

    #[tokio::test]
    async fn a_new_connection_evicts_a_stream_from_a_full_port() {
        let (client, body) = open_stream().await;
        let _probe = TcpStream::connect(client.peer_addr().unwrap()).await.unwrap();
        timeout(TIMEOUT, body.closed()).await.unwrap();
    }
}
