//! A TCP connection with optional TLS, for both clients and listeners.

use crate::check::Check;
use crate::tls::Tls;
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
/// How long the socket stays open after a failed handshake, so that the client can read the TLS alert. Closing
/// with unread bytes would reset the connection.
const LINGER: Duration = Duration::from_millis(200);
/// The size of the read buffer below TLS, which one system call can fill.
pub(crate) const READ_BYTES: usize = 120 << 10;
/// The maximum amount of data that rustls encrypts and buffers for one write system call.
pub(crate) const WRITE_BYTES: usize = 256 << 10;
/// The minimum size of a read that marks a connection as busy. Equals one full TLS record.
const BUSY_BYTES_MIN: usize = 16 << 10;

/// The TCP stream below TLS, with a read buffer because rustls reads only 4 KiB at a time. An idle connection
/// frees the buffer.
struct Wire {
    /// The TCP socket. `None` only while the socket is being moved to another runtime.
    stream: Option<TcpStream>,
    ahead: BytesMut,
    /// Whether the last read was large. If so, the buffer stays allocated for the next read, until
    /// [`Stream::release`] is called.
    is_busy: bool,
}

impl Wire {
    fn new(stream: TcpStream) -> Self {
        Self { stream: Some(stream), ahead: BytesMut::new(), is_busy: false }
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

impl AsyncRead for Wire {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, ahead, is_busy } = self.get_mut();
        if ahead.is_empty()
            && let Some(stream) = stream
        {
            let Poll::Ready(read) = poll_fill(stream, cx, ahead) else {
                if !*is_busy {
                    *ahead = BytesMut::new();
                }
                return Poll::Pending;
            };
            *is_busy = read? >= BUSY_BYTES_MIN;
        }
        let bytes = ahead.len().min(buf.remaining());
        buf.put_slice(&ahead[..bytes]);
        ahead.advance(bytes);
        Poll::Ready(Ok(()))
    }
}

/// A TLS connection whose handshake is complete.
struct Secured {
    stream: TlsStream<Wire>,
    check: Arc<Check>,
}

impl Secured {
    fn new(stream: impl Into<TlsStream<Wire>>, check: Arc<Check>) -> Box<Self> {
        Box::new(Self { stream: stream.into(), check })
    }

    /// Decrypts as many TLS records into `buf` as are available and fit.
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let at_first = buf.remaining();
        loop {
            let room = buf.remaining();
            match Pin::new(&mut self.stream).poll_read(cx, buf) {
                Poll::Ready(Ok(())) if (1..room).contains(&buf.remaining()) => {}
                // Many clients close without sending close_notify. Frames are length-prefixed, so truncation is
                // still detected.
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    return Poll::Ready(Ok(()));
                }
                Poll::Ready(Err(error)) if room == at_first => {
                    return Poll::Ready(Err(self.check.explain(error)));
                }
                Poll::Pending if room == at_first => return Poll::Pending,
                _ => return Poll::Ready(Ok(())),
            }
        }
    }
}

impl Drop for Secured {
    /// Sends a TLS close_notify on a best-effort basis, because OpenSSL peers report an error if the connection
    /// ends without one.
    fn drop(&mut self) {
        let _ = Pin::new(&mut self.stream).poll_shutdown(&mut Context::from_waker(Waker::noop()));
    }
}

/// The state of a `MaybeTlsStream`. `Plain` never changes. A server-side TLS socket starts in `Accepting`, and
/// its handshake moves it to `Tls` or `Failed`. A client-side TLS socket starts in `Tls`.
enum State {
    Plain(TcpStream),
    Accepting(Pin<Box<dyn Future<Output = io::Result<Box<Secured>>> + Send>>),
    Secured(Box<Secured>),
    Failed,
}

/// A TCP connection that is either plaintext or encrypted with TLS.
pub struct Socket(State);

impl std::fmt::Debug for Socket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if matches!(self.0, State::Plain(_)) { "Socket(plain)" } else { "Socket(TLS)" })
    }
}

impl Socket {
    /// Wraps a TCP stream without TLS.
    pub const fn plain(stream: TcpStream) -> Self {
        Self(State::Plain(stream))
    }

    /// Wraps an accepted TCP stream in server-side TLS. The handshake runs when the socket is first used.
    pub fn accept(tls: Arc<Tls>, stream: TcpStream) -> Self {
        Self(State::Accepting(Box::pin(async move {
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
    pub async fn connect(tls: &Arc<Tls>, host: Option<&str>, stream: TcpStream) -> io::Result<Self> {
        let name = match host {
            Some(host) => ServerName::try_from(host.to_owned()).map_err(io::Error::other)?,
            None => stream.peer_addr()?.ip().into(),
        };
        let check = Check::new(tls, tls.checks_host && host.is_some());
        let connector = TlsConnector::from(tls.client_config(check.clone()));
        let connected = connector
            .connect_with(name, Wire::new(stream), |session| session.set_buffer_limit(Some(WRITE_BYTES)))
            .await;
        let stream = connected.map_err(|error| match error.kind() {
            kind @ (io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
                io::Error::new(kind, "it closed the connection in the handshake, and may not speak TLS")
            }
            _ => check.explain(error),
        })?;
        Ok(Self(State::Secured(Secured::new(stream, check))))
    }

    /// Returns the underlying TCP stream, or `None` if the connection uses TLS.
    pub const fn without_tls(&self) -> Option<&TcpStream> {
        match &self.0 {
            State::Plain(stream) => Some(stream),
            _ => None,
        }
    }

    /// Waits for the first incoming bytes and returns whether they start with `start`. Does not consume them.
    pub async fn begins_with<const N: usize>(&mut self, start: [u8; N]) -> io::Result<bool> {
        std::future::poll_fn(|cx| self.poll_ready(cx)).await?;
        let mut first = [0; N];
        match &mut self.0 {
            State::Plain(stream) => Ok(stream.peek(&mut first).await? == N && first == start),
            State::Secured(secured) => Ok(secured.stream.fill_buf().await?.starts_with(&start)),
            _ => Ok(false),
        }
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let State::Accepting(handshake) = &mut self.0 {
            let done = ready!(handshake.as_mut().poll(cx));
            self.0 = State::Failed;
            self.0 = State::Secured(done?);
        }
        Poll::Ready(if matches!(self.0, State::Failed) {
            Err(io::ErrorKind::NotConnected.into())
        } else {
            Ok(())
        })
    }

    fn writer(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<&mut (dyn AsyncWrite + Unpin)>> {
        ready!(self.poll_ready(cx))?;
        Poll::Ready(Ok(match &mut self.0 {
            State::Plain(stream) => stream,
            State::Secured(secured) => &mut secured.stream,
            _ => unreachable!("the handshake is complete"),
        }))
    }
}

async fn accept(tls: &Arc<Tls>, stream: TcpStream) -> io::Result<Box<Secured>> {
    let check = Check::new(tls, false);
    let acceptor = TlsAcceptor::from(tls.server_config(check.clone()));
    match acceptor
        .accept_with(Wire::new(stream), |session| session.set_buffer_limit(Some(WRITE_BYTES)))
        .into_fallible()
        .await
    {
        Ok(stream) => {
            check
                .verify_resumed(stream.get_ref().1)
                .map_err(|error| check.explain(io::Error::other(error)))?;
            Ok(Secured::new(stream, check))
        }
        Err((error, mut wire)) => {
            let _ = wire.shutdown().await;
            let _ = timeout(LINGER, tokio::io::copy(&mut wire, &mut tokio::io::sink())).await;
            Err(check.explain(error))
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_ready(cx))?;
        match &mut self.0 {
            State::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            State::Secured(secured) => secured.poll_read(cx, buf),
            _ => unreachable!("the handshake is complete"),
        }
    }
}

/// Implements `AsyncWrite` for a type by delegating to the stream that its `writer` method returns.
macro_rules! writes {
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

writes!(Wire);
writes!(Socket);

impl Stream for Socket {
    fn adopted(self) -> io::Result<Self> {
        Ok(Self(match self.0 {
            State::Plain(stream) => State::Plain(stream.adopted()?),
            State::Secured(mut secured) => {
                let wire = secured.stream.get_mut().0;
                wire.stream = wire.stream.take().map(Stream::adopted).transpose()?;
                State::Secured(secured)
            }
            other => other,
        }))
    }

    fn release(&mut self) {
        if let State::Secured(secured) = &mut self.0 {
            let wire = secured.stream.get_mut().0;
            if wire.ahead.is_empty() {
                wire.ahead = BytesMut::new();
            }
        }
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<String>>> {
        self.poll_ready(cx).map_ok(|()| match &self.0 {
            State::Secured(secured) => secured.check.user.get(),
            _ => None,
        })
    }
}
