//! A TCP connection with optional TLS, for both clients and listeners.

use crate::tls::TlsContext;
use crate::verifier::HandshakeVerifier;
use bytes::{Buf, BytesMut};
use highwater_client::Stream;
use rustls::pki_types::ServerName;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// The maximum time that the socket stays open after a failed handshake, so that the client can read the TLS
/// alert. Closing with unread bytes would reset the connection.
const LINGER: Duration = Duration::from_millis(200);
/// The size of the read buffer below TLS, which one system call can fill.
pub(crate) const READ_BYTES: usize = 120 << 10;
/// The maximum amount of data that rustls encrypts and buffers for one write system call.
pub(crate) const WRITE_BYTES: usize = 256 << 10;
/// The minimum number of bytes in one socket read for a TLS connection to count as busy. A busy connection
/// retains its read buffer while it waits for more data. Equals one full TLS record.
const BUSY_BYTES_MIN: usize = 16 << 10;

/// The TCP stream below TLS, with a read buffer because rustls reads only 4 KiB at a time. An idle connection
/// frees the buffer.
struct BufferedTcpStream {
    /// The TCP socket. `None` only while the socket is being moved to another runtime.
    stream: Option<TcpStream>,
    read_buffer: BytesMut,
    /// Whether the last socket read returned at least `BUSY_BYTES_MIN` bytes. If so, `read_buffer` stays
    /// allocated while the stream waits for more data, until [`Stream::release`] is called.
    is_busy: bool,
}

impl BufferedTcpStream {
    fn new(stream: TcpStream) -> Self {
        Self { stream: Some(stream), read_buffer: BytesMut::new(), is_busy: false }
    }

    fn writer(&mut self, _cx: &Context<'_>) -> Poll<io::Result<&mut TcpStream>> {
        Poll::Ready(self.stream.as_mut().ok_or_else(|| io::ErrorKind::NotConnected.into()))
    }
}

fn poll_fill(stream: &mut TcpStream, cx: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<io::Result<usize>> {
    ready!(stream.poll_read_ready(cx))?;
    buffer.reserve(READ_BYTES);
    pin!(stream.read_buf(buffer)).poll(cx)
}

impl AsyncRead for BufferedTcpStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, read_buffer, is_busy } = self.get_mut();
        if read_buffer.is_empty()
            && let Some(stream) = stream
        {
            let Poll::Ready(read) = poll_fill(stream, cx, read_buffer) else {
                if !*is_busy {
                    *read_buffer = BytesMut::new();
                }
                return Poll::Pending;
            };
            *is_busy = read? >= BUSY_BYTES_MIN;
        }
        let bytes = read_buffer.len().min(buf.remaining());
        buf.put_slice(&read_buffer[..bytes]);
        read_buffer.advance(bytes);
        Poll::Ready(Ok(()))
    }
}

/// A TLS connection whose handshake is complete.
struct TlsConnection {
    stream: TlsStream<BufferedTcpStream>,
    verifier: Arc<HandshakeVerifier>,
}

impl TlsConnection {
    fn new(stream: impl Into<TlsStream<BufferedTcpStream>>, verifier: Arc<HandshakeVerifier>) -> Box<Self> {
        Box::new(Self { stream: stream.into(), verifier })
    }

    /// Decrypts as many TLS records into `buf` as are available and fit.
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let initial_remaining = buf.remaining();
        loop {
            let remaining = buf.remaining();
            match Pin::new(&mut self.stream).poll_read(cx, buf) {
                Poll::Ready(Ok(())) if (1..remaining).contains(&buf.remaining()) => {}
                // Many clients close without sending close_notify. Frames are length-prefixed, so truncation is
                // still detected.
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Poll::Ready(Ok(()));
                }
                Poll::Ready(Err(error)) if remaining == initial_remaining => {
                    return Poll::Ready(Err(self.verifier.explain_io_error(error)));
                }
                Poll::Pending if remaining == initial_remaining => return Poll::Pending,
                _ => return Poll::Ready(Ok(())),
            }
        }
    }
}

impl Drop for TlsConnection {
    /// Sends a TLS close_notify on a best-effort basis, because OpenSSL peers report an error if the connection
    /// ends without one.
    fn drop(&mut self) {
        let _ = Pin::new(&mut self.stream).poll_shutdown(&mut Context::from_waker(Waker::noop()));
    }
}

/// The state of a `MaybeTlsStream`. `Plain` never changes. A server-side TLS socket starts in `Accepting`, and
/// its handshake moves it to `Tls` or `Failed`. A client-side TLS socket starts in `Tls`.
enum SocketState {
    Plain(TcpStream),
    Accepting(Pin<Box<dyn Future<Output = io::Result<Box<TlsConnection>>> + Send>>),
    Tls(Box<TlsConnection>),
    Failed,
}

/// A TCP connection that is either plaintext or encrypted with TLS.
pub struct MaybeTlsStream(SocketState);

impl std::fmt::Debug for MaybeTlsStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if matches!(self.0, SocketState::Plain(_)) {
            "MaybeTlsStream(plain)"
        } else {
            "MaybeTlsStream(TLS)"
        })
    }
}

impl MaybeTlsStream {
    /// Wraps a TCP stream without TLS.
    pub const fn plain(stream: TcpStream) -> Self {
        Self(SocketState::Plain(stream))
    }

    /// Wraps an accepted TCP stream in server-side TLS. The handshake runs when the socket is first used.
    pub fn accept(tls: Arc<TlsContext>, stream: TcpStream) -> Self {
        Self(SocketState::Accepting(Box::pin(async move {
            timeout(HANDSHAKE_TIME_MAX, accept(&tls, stream)).await.unwrap_or_else(|_| {
                Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("the handshake of TLS was not complete after {HANDSHAKE_TIME_MAX:?}"),
                ))
            })
        })))
    }

    /// Performs the client-side TLS handshake on `stream`. If host name verification is enabled, the server's
    /// certificate must be valid for `host`; `None` skips that check.
    pub async fn connect(tls: &Arc<TlsContext>, host: Option<&str>, stream: TcpStream) -> io::Result<Self> {
        let name = match host {
            Some(host) => ServerName::try_from(host.to_owned()).map_err(io::Error::other)?,
            None => stream.peer_addr()?.ip().into(),
        };
        let verifier = HandshakeVerifier::new(tls, tls.should_verify_host && host.is_some());
        let connector = TlsConnector::from(tls.client_config(verifier.clone()));
        let connected = connector
            .connect_with(name, BufferedTcpStream::new(stream), |session| {
                session.set_buffer_limit(Some(WRITE_BYTES));
            })
            .await;
        let stream = connected.map_err(|error| match error.kind() {
            kind @ (io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
                io::Error::new(kind, "it closed the connection in the handshake, and may not speak TLS")
            }
            _ => verifier.explain_io_error(error),
        })?;
        Ok(Self(SocketState::Tls(TlsConnection::new(stream, verifier))))
    }

    /// Returns the underlying TCP stream, or `None` if the connection uses TLS.
    pub const fn as_plain(&self) -> Option<&TcpStream> {
        match &self.0 {
            SocketState::Plain(stream) => Some(stream),
            _ => None,
        }
    }

    /// Completes any TLS handshake, waits for the first incoming bytes, and returns whether they start with
    /// `start`. Does not consume them. Returns `false` if fewer than `N` bytes have arrived by then.
    pub async fn starts_with<const N: usize>(&mut self, start: [u8; N]) -> io::Result<bool> {
        std::future::poll_fn(|cx| self.poll_ready(cx)).await?;
        let mut first = [0; N];
        match &mut self.0 {
            SocketState::Plain(stream) => Ok(stream.peek(&mut first).await? == N && first == start),
            SocketState::Tls(connection) => Ok(connection.stream.fill_buf().await?.starts_with(&start)),
            _ => Ok(false),
        }
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let SocketState::Accepting(handshake) = &mut self.0 {
            let result = ready!(handshake.as_mut().poll(cx));
            self.0 = SocketState::Failed;
            self.0 = SocketState::Tls(result?);
        }
        Poll::Ready(if matches!(self.0, SocketState::Failed) {
            Err(io::ErrorKind::NotConnected.into())
        } else {
            Ok(())
        })
    }

    fn writer(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<&mut (dyn AsyncWrite + Unpin)>> {
        ready!(self.poll_ready(cx))?;
        Poll::Ready(Ok(match &mut self.0 {
            SocketState::Plain(stream) => stream,
            SocketState::Tls(connection) => &mut connection.stream,
            _ => unreachable!("the handshake is complete"),
        }))
    }
}

async fn accept(tls: &Arc<TlsContext>, stream: TcpStream) -> io::Result<Box<TlsConnection>> {
    let verifier = HandshakeVerifier::new(tls, false);
    let acceptor = TlsAcceptor::from(tls.server_config(verifier.clone()));
    match acceptor
        .accept_with(BufferedTcpStream::new(stream), |session| session.set_buffer_limit(Some(WRITE_BYTES)))
        .into_fallible()
        .await
    {
        Ok(stream) => {
            verifier
                .verify_resumed(stream.get_ref().1)
                .map_err(|error| verifier.explain_io_error(io::Error::other(error)))?;
            Ok(TlsConnection::new(stream, verifier))
        }
        Err((error, mut transport)) => {
            let _ = transport.shutdown().await;
            let _ = timeout(LINGER, tokio::io::copy(&mut transport, &mut tokio::io::sink())).await;
            Err(verifier.explain_io_error(error))
        }
    }
}

impl AsyncRead for MaybeTlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_ready(cx))?;
        match &mut self.0 {
            SocketState::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            SocketState::Tls(connection) => connection.poll_read(cx, buf),
            _ => unreachable!("the handshake is complete"),
        }
    }
}

/// Implements `AsyncWrite` for a type by delegating to the stream that its `writer` method returns.
macro_rules! delegate_async_write {
    ($type:ty) => {
        impl AsyncWrite for $type {
            fn poll_write(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                buf: &[u8],
            ) -> Poll<io::Result<usize>> {
                Pin::new(ready!(self.writer(cx))?).poll_write(cx, buf)
            }

            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bufs: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                Pin::new(ready!(self.writer(cx))?).poll_write_vectored(cx, bufs)
            }

            fn is_write_vectored(&self) -> bool {
                true
            }

            fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(ready!(self.writer(cx))?).poll_flush(cx)
            }

            fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(ready!(self.writer(cx))?).poll_shutdown(cx)
            }
        }
    };
}

delegate_async_write!(BufferedTcpStream);
delegate_async_write!(MaybeTlsStream);

impl Stream for MaybeTlsStream {
    fn adopted(self) -> io::Result<Self> {
        Ok(Self(match self.0 {
            SocketState::Plain(stream) => SocketState::Plain(stream.adopted()?),
            SocketState::Tls(mut connection) => {
                let transport = connection.stream.get_mut().0;
                transport.stream = transport.stream.take().map(Stream::adopted).transpose()?;
                SocketState::Tls(connection)
            }
            other => other,
        }))
    }

    fn release(&mut self) {
        if let SocketState::Tls(connection) = &mut self.0 {
            let transport = connection.stream.get_mut().0;
            if transport.read_buffer.is_empty() {
                transport.read_buffer = BytesMut::new();
            }
        }
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<String>>> {
        self.poll_ready(cx).map_ok(|()| match &self.0 {
            SocketState::Tls(connection) => connection.verifier.user.get(),
            _ => None,
        })
    }
}
