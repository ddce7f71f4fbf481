//! The byte stream underlying a connection. Clients, servers and peer links use the same trait, so one
//! simulated network can carry all their traffic.

pub use highwater_core::transport::FilePart;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::net::TcpStream;

/// A bidirectional byte stream that can carry a connection.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Moves the stream to the runtime on which this is called. A socket otherwise stays registered with the
    /// runtime that created it.
    fn adopted(self) -> io::Result<Self>
    where
        Self: Sized,
    {
        Ok(self)
    }

    /// Completes the TLS handshake, if the stream uses TLS. Returns the principal named by the peer's
    /// certificate, if any.
    fn poll_handshake(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<Option<String>>> {
        Poll::Ready(Ok(None))
    }

    /// Reads the available bytes directly from the kernel, bypassing the runtime's readiness tracking. Returns
    /// `WouldBlock` if there are none, or if the stream does not support direct reads.
    fn read_now(&mut self, _buf: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    /// Frees the memory that only an active connection needs. Called when the connection has been idle for a
    /// while.
    fn release(&mut self) {}

    /// Whether this stream can send the given file part with [`Stream::poll_send_file`].
    fn sends_files(&self, _part: &dyn FilePart) -> bool {
        false
    }

    /// Sends up to `len` bytes of `part`, starting at `pos`, without copying them through user space. Called
    /// only if [`Stream::sends_files`] returned `true`.
    fn poll_send_file(
        self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
        _part: &dyn FilePart,
        _pos: u64,
        _len: u64,
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(Err(io::ErrorKind::Unsupported.into()))
    }

    /// Writes `buf`, which a call to [`Stream::poll_send_file`] will follow immediately. The stream may delay
    /// transmission until then, so that the peer is woken only once.
    fn poll_write_before_file(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write(cx, buf)
    }
}

impl Stream for TcpStream {
    #[cfg(not(madsim))]
    fn adopted(self) -> io::Result<Self> {
        Self::from_std(self.into_std()?)
    }

    #[cfg(not(madsim))]
    fn read_now(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        // The runtime's sockets are non-blocking.
        io::Read::read(&mut &*socket2::SockRef::from(&*self), buf)
    }
}

impl Stream for DuplexStream {}
