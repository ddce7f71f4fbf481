//! Sends an endless body with no buffer of its own. Thousands of these are open at once, and nearly all are idle.

use super::Port;
use super::context::EndlessBody;
use super::transport::Transport;
use bytes::Buf;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;
use tokio::io::AsyncWriteExt;

/// Runs until the body ends, the client disconnects or the port stops. Sends each chunk before polling for the next.
pub(super) async fn relay(transport: &mut Transport, mut body: EndlessBody, port: &Port) -> io::Result<()> {
    let mut stopping = pin!(port.stopping());
    loop {
        let next = poll_fn(|cx| {
            if transport.poll_disconnect(cx).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted));
            }
            if stopping.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Ok(None));
            }
            body.chunks.poll_chunk(cx).map(Ok)
        });
        let Some(chunk) = next.await? else {
            return send(transport, &[], body.is_chunked).await;
        };
        if !chunk.is_empty() {
            send(transport, &chunk, body.is_chunked).await?;
        }
    }
}

/// An empty chunk ends the body (RFC 9112, section 7.1).
async fn send(transport: &mut Transport, chunk: &[u8], is_chunked: bool) -> io::Result<()> {
    if is_chunked {
        let length = format!("{:x}\r\n", chunk.len());
        transport.write_all_buf(&mut length.as_bytes().chain(chunk).chain(&b"\r\n"[..])).await?;
    } else {
        transport.write_all(chunk).await?;
    }
    transport.flush().await
}
