//! The byte stream under a connection. Servers and links between nodes use the same trait, so one simulated network carries all.

pub use highwater_core::transport::FilePart;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::net::TcpStream;

/// A byte stream that a connection can live on.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// The stream, woken by the runtime that this is called on: a socket belongs to the one it was made on.
    fn adopted(self) -> io::Result<Self>
    where
        Self: Sized,
    {
        Ok(self)
    }

    /// Completes the handshake of TLS, if there is one. Returns the user that the other side's certificate names.
    fn poll_handshake(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<Option<String>>> {
        Poll::Ready(Ok(None))
    }

    /// Reads what is there now, asking the kernel and not what the runtime knows of it; `WouldBlock` if that is nothing,
    /// or if the stream cannot be asked so.
    fn read_now(&mut self, _buf: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    /// The connection has been silent for a while: gives back the memory that only a busy one needs.
    fn release(&mut self) {}

    /// Whether [`Stream::poll_send_file`] works on this stream for this part.
    fn sends_files(&self, _part: &dyn FilePart) -> bool {
        false
    }

    /// Sends up to `len` bytes of `part`, from `pos` on, without passing them through user space.
    /// Never called unless [`Stream::sends_files`] said yes.
    fn poll_send_file(
        self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
        _part: &dyn FilePart,
        _pos: u64,
        _len: u64,
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(Err(io::ErrorKind::Unsupported.into()))
    }

    /// Writes `buf`, which a file sent by [`Stream::poll_send_file`] follows at once: the stream may wait for that
    /// before it wakes the peer.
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
        // The runtime's sockets do not block.
        io::Read::read(&mut &*socket2::SockRef::from(&*self), buf)
    }
}

impl Stream for DuplexStream {}
