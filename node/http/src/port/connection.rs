//! Drives a connection: serves requests through hyper, sends at most one endless response, and closes gracefully.

use super::body::{BoxError, ResponseBody};
use super::context::EndlessBody;
use super::relay::relay;
use super::transport::Transport;
use super::{ConnectionContext, Profile, Socket};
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

/// The maximum size of a request line and its headers.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// How long a client may continue to send after its last response.
const LINGER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run(context: Arc<ConnectionContext>, socket: Box<dyn Socket>) {
    let port = context.port();
    let drain_guard = port.is_stopping.subscribe();
    // Boxed, so that an endless response does not keep hyper's state and its two buffers of 8 kB.
    let (mut transport, endless) =
        Box::pin(serve_requests(&context, Transport::new(socket, context.clone()))).await;
    if let Some(endless) = endless
        && let Err(error) = relay(&mut transport, endless, port).await
    {
        tracing::debug!(host = %context.client.host, %error, "a stream of {} has ended", port.title);
        return;
    }
    // An orderly TLS shutdown would hide a failed body from an HTTP/1.0 client.
    if port.profile == Profile::Web {
        return;
    }
    drop(drain_guard);
    context.mark_evictable();
    // Closing a socket with unread bytes resets it, and the client would see the reset instead of the error response.
    let linger = async {
        if transport.shutdown().await.is_ok() {
            poll_fn(|cx| transport.poll_disconnect(cx)).await;
        }
    };
    let _ = timeout(LINGER_TIMEOUT, linger).await;
}

/// Serves requests until the connection accepts no more. Returns the endless body, if any, that the caller must send.
async fn serve_requests(
    context: &Arc<ConnectionContext>,
    transport: Transport,
) -> (Transport, Option<EndlessBody>) {
    let service = service_fn(|mut request: hyper::Request<Incoming>| {
        context.on_request();
        request.extensions_mut().extend(context.extensions.clone());
        let is_chunked = request.version() == Version::HTTP_11;
        let exchange = context.service.clone().exchange(context.clone(), request);
        let context = context.clone();
        async move {
            Ok::<_, Infallible>(exchange.await.map(|content| OutgoingBody {
                content: Some(content),
                is_chunked,
                context,
            }))
        }
    });
    let is_api = context.port().profile != Profile::Web;
    let mut http = http1::Builder::new();
    http.timer(RuntimeTimer)
        .header_read_timeout(context.port().idle_timeout)
        .max_buf_size(HEAD_BYTES_MAX)
        .half_close(is_api)
        .title_case_headers(is_api);
    let socket = transport.watch();
    let is_abandoned =
        |cx: &mut Context<'_>| context.should_cancel_on_disconnect() && socket.lock().has_ended(cx);
    let mut connection = http.serve_connection(TokioIo::new(transport), service);
    let mut stopping = pin!(context.port().stopping());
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
        // That poll may have started a request that is cancelled on disconnect.
        if is_abandoned(cx) {
            return Poll::Ready(None);
        }
        if let Some(endless) = context.take_endless() {
            return Poll::Ready(Some(endless));
        }
        if let Err(error) = ready!(ended) {
            tracing::debug!(host = %context.client.host, %error, "a connection to {} has ended", context.port().title);
        }
        Poll::Ready(None)
    })
    .await;
    (connection.into_parts().io.into_inner(), endless)
}

/// The body of a response, as hyper reads it.
struct OutgoingBody {
    /// `None` once an endless body has moved to the [`ConnectionContext`].
    content: Option<ResponseBody>,
    is_chunked: bool,
    context: Arc<ConnectionContext>,
}

impl Body for OutgoingBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let chunk = match &mut self.content {
            Some(ResponseBody::Full(bytes)) => (!bytes.is_empty()).then(|| std::mem::take(bytes)),
            Some(ResponseBody::Streamed(chunks)) => ready!(chunks.poll_chunk(cx)),
            Some(ResponseBody::Fallible(body)) => return Pin::new(body).poll_frame(cx),
            Some(ResponseBody::Endless(_)) | None => {
                if let Some(ResponseBody::Endless(chunks)) = self.content.take() {
                    self.context.on_buffered(Some(EndlessBody { chunks, is_chunked: self.is_chunked }));
                }
                // No waker is needed: `serve_requests` looks for the body after each poll of hyper.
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
            Some(ResponseBody::Full(bytes)) => SizeHint::with_exact(bytes.len() as u64),
            Some(ResponseBody::Fallible(body)) => body.size_hint(),
            _ => SizeHint::default(),
        }
    }
}

impl Drop for OutgoingBody {
    fn drop(&mut self) {
        if self.content.is_some() {
            self.context.on_buffered(None);
        }
    }
}
