//! The life of a connection: requests through hyper, perhaps one endless response, and a close that loses no response.

use super::body::{BoxError, Content};
use super::relay::relay;
use super::visit::Endless;
use super::wire::Wire;
use super::{Profile, Socket, Visit};
use crate::timer::RuntimeTimer;
use bytes::Bytes;
use hyper::Version;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

/// The longest head of a request.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// How long a client may go on sending after its last response.
const LINGER_MAX: Duration = Duration::from_secs(10);

pub(super) async fn converse(visit: Arc<Visit>, socket: Box<dyn Socket>) {
    let port = visit.port();
    let delays_stop = port.is_stopping.subscribe();
    // Boxed, so that an endless response does not keep hyper's state and its two buffers of 8 kB.
    let (mut wire, endless) = Box::pin(answer_requests(&visit, Wire::new(socket, visit.clone()))).await;
    if let Some(endless) = endless
        && let Err(error) = relay(&mut wire, endless, port).await
    {
        tracing::debug!(host = %visit.client.host, %error, "a stream of {} has ended", port.title);
        return;
    }
    // An orderly TLS shutdown would hide a failed body from an HTTP/1.0 client.
    if port.profile == Profile::Web {
        return;
    }
    drop(delays_stop);
    visit.unsettle();
    // Closing a socket with unread bytes resets it, and the client would see that in the place of a refusal.
    let linger = async {
        if wire.shutdown().await.is_ok() {
            poll_fn(|cx| wire.poll_hang_up(cx)).await;
        }
    };
    let _ = timeout(LINGER_MAX, linger).await;
}

/// Returns when the connection takes no more requests, with the body that is still to be sent.
async fn answer_requests(visit: &Arc<Visit>, wire: Wire) -> (Wire, Option<Endless>) {
    let service = service_fn(|mut request: hyper::Request<Incoming>| {
        visit.note_request();
        request.extensions_mut().extend(visit.extensions.clone());
        let is_chunked = request.version() == Version::HTTP_11;
        let exchange = visit.service.clone().exchange(visit.clone(), request);
        let visit = visit.clone();
        async move {
            Ok::<_, Infallible>(exchange.await.map(|content| Outgoing {
                content: Some(content),
                is_chunked,
                visit,
            }))
        }
    });
    let is_api = visit.port().profile != Profile::Web;
    let mut http = http1::Builder::new();
    http.timer(RuntimeTimer)
        .header_read_timeout(visit.port().idle_timeout)
        .max_buf_size(HEAD_BYTES_MAX)
        .half_close(is_api)
        .title_case_headers(is_api);
    let socket = wire.watch();
    let is_abandoned = |cx: &mut Context<'_>| visit.ends_at_hang_up() && socket.lock().has_ended(cx);
    let mut connection = http.serve_connection(TokioIo::new(wire), service);
    let mut stopping = pin!(visit.port().stopping());
    let mut is_stopping = false;
    let endless = poll_fn(|cx| {
        if !is_stopping && stopping.as_mut().poll(cx).is_ready() {
            is_stopping = true;
            Pin::new(&mut connection).graceful_shutdown();
        }
        if is_abandoned(cx) {
            return Poll::Ready(None);
        }
        let ended = Pin::new(&mut connection).poll(cx);
        // The request may have begun just now.
        if is_abandoned(cx) {
            return Poll::Ready(None);
        }
        if let Some(endless) = visit.take_endless() {
            return Poll::Ready(Some(endless));
        }
        if let Err(error) = ready!(ended) {
            tracing::debug!(host = %visit.client.host, %error, "a connection to {} has ended", visit.port().title);
        }
        Poll::Ready(None)
    })
    .await;
    (connection.into_parts().io.into_inner(), endless)
}

/// The body of a response, as hyper reads it.
struct Outgoing {
    /// `None` once the connection has taken it over.
    content: Option<Content>,
    is_chunked: bool,
    visit: Arc<Visit>,
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let chunk = match &mut self.content {
            Some(Content::Whole(bytes)) => (!bytes.is_empty()).then(|| std::mem::take(bytes)),
            Some(Content::Streamed(chunks)) => ready!(chunks.poll_chunk(cx)),
            Some(Content::Fallible(body)) => return Pin::new(body).poll_frame(cx),
            Some(Content::Endless(_)) | None => {
                if let Some(Content::Endless(chunks)) = self.content.take() {
                    self.visit.note_buffered(Some(Endless { chunks, is_chunked: self.is_chunked }));
                }
                // No waker is needed: `answer_requests` looks for the body after each poll of hyper.
                return Poll::Pending;
            }
        };
        Poll::Ready(chunk.map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.size_hint().exact() == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Some(Content::Whole(bytes)) => SizeHint::with_exact(bytes.len() as u64),
            Some(Content::Fallible(body)) => body.size_hint(),
            _ => SizeHint::default(),
        }
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        if self.content.is_some() {
            self.visit.note_buffered(None);
        }
    }
}
