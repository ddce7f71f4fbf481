//! Sends ranges of segment files to TCP clients and followers with `sendfile`, without copying them through
//! user space.
//!
//! This works only on Linux and for plaintext sockets. The simulator's streams have no file descriptor and TLS
//! must encrypt the bytes, so those streams read the file and write its bytes instead.

use highwater_broker::runtime::os;
use highwater_broker::storage::region::sendfile_region;
use highwater_net_tcp::{FilePart, Listen, Stream, TcpListen};
use highwater_security::MaybeTlsStream;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// The maximum number of bytes in one `sendfile` call, so that a task with a fast peer still yields regularly.
const SEND_BYTES_MAX: u64 = 1 << 20;

/// A TCP listener whose connections send file data with `sendfile`.
#[derive(Debug)]
pub struct SendfileListen(pub TcpListen);

impl Listen for SendfileListen {
    type Stream = SendfileStream;

    async fn accept(&mut self) -> io::Result<(SendfileStream, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        Ok((SendfileStream::new(stream), peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// The maximum number of bytes in one read when a file is copied through user space instead of with `sendfile`.
const READ_BYTES_MAX: usize = 64 << 10;

/// A stream that may be a plaintext TCP socket, which `sendfile` requires.
pub trait MaybePlain: Stream {
    /// Returns the TCP socket if the stream's bytes go to it unchanged, or `None` if the stream uses TLS.
    fn plain(&self) -> Option<&TcpStream>;
}

impl MaybePlain for TcpStream {
    fn plain(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl MaybePlain for MaybeTlsStream {
    fn plain(&self) -> Option<&TcpStream> {
        self.as_plain()
    }
}

/// A stream that sends file data with `sendfile` if the underlying stream is plaintext TCP.
#[derive(Debug)]
pub struct SendfileStream<S = TcpStream> {
    stream: S,
    /// Whether `sendfile` has proved unsupported on this stream, because the kernel rejected it or a file had
    /// no descriptor. Not every file system supports it.
    is_sendfile_unsupported: bool,
}

/// Calls `send` when the socket is writable, and retries after `WouldBlock` when it becomes writable again.
fn poll_send(
    socket: &TcpStream,
    cx: &mut Context<'_>,
    send: impl Fn(BorrowedFd<'_>) -> io::Result<usize>,
) -> Poll<io::Result<usize>> {
    loop {
        ready!(socket.poll_write_ready(cx))?;
        match socket.try_io(Interest::WRITABLE, || send(socket.as_fd())) {
            // `try_io` has cleared the socket's write readiness, so the next poll waits.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            sent => return Poll::Ready(sent),
        }
    }
}

impl<S: MaybePlain> SendfileStream<S> {
    pub(crate) const fn new(stream: S) -> Self {
        Self { stream, is_sendfile_unsupported: false }
    }

    /// The fallback for `sendfile`: reads up to `bytes_max` bytes of the file range `part` from `pos` into a
    /// buffer, and writes as many as the stream accepts. Returns the number of bytes written.
    fn poll_read_and_write(
        &mut self,
        cx: &mut Context<'_>,
        part: &dyn FilePart,
        pos: u64,
        bytes_max: usize,
    ) -> Poll<io::Result<usize>> {
        if let Some(socket) = self.stream.plain() {
            // Wait until the socket is writable, because bytes that are not written now must be read again.
            ready!(socket.poll_write_ready(cx))?;
        }
        let mut chunk = vec![0; bytes_max.min(READ_BYTES_MAX)];
        match part.read_at(pos, &mut chunk)? {
            // The response has already announced this region's length, so an early end of the file is an error.
            0 => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            read => Pin::new(&mut self.stream).poll_write(cx, &chunk[..read]),
        }
    }
}

impl<S: MaybePlain> Stream for SendfileStream<S> {
    fn adopted(self) -> io::Result<Self> {
        Ok(Self { stream: self.stream.adopted()?, ..self })
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<String>>> {
        self.stream.poll_handshake(cx)
    }

    fn read_now(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.stream.read_now(buf)
    }

    fn release(&mut self) {
        self.stream.release();
    }

    fn sends_files(&self, part: &dyn FilePart) -> bool {
        cfg!(target_os = "linux")
            && !self.is_sendfile_unsupported
            && self.stream.plain().is_some()
            && sendfile_region(part).is_some()
    }

    fn poll_send_file(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        part: &dyn FilePart,
        pos: u64,
        len: u64,
    ) -> Poll<io::Result<usize>> {
        let bytes_max = usize::try_from(len.min(SEND_BYTES_MAX)).unwrap_or(usize::MAX);
        if let Some((socket, region)) =
            self.stream.plain().zip(sendfile_region(part)).filter(|_| !self.is_sendfile_unsupported)
        {
            let sent = ready!(poll_send(socket, cx, |socket| {
                let sent = region
                    .with_descriptor(|file| os::send_file(socket, file, region.from + pos, bytes_max))?;
                sent.unwrap_or_else(|| Err(io::ErrorKind::Unsupported.into()))
            }));
            match sent {
                Ok(sent @ 1..) => return Poll::Ready(Ok(sent)),
                Err(error) if is_disconnect(&error) => return Poll::Ready(Err(error)),
                Err(error) => self.is_sendfile_unsupported = os::is_unsupported(&error),
                Ok(0) => {}
            }
        }
        // Fall back to an ordinary read, so that `FilePart::read_at` can handle an unreadable file. If
        // `sendfile` is unsupported, later parts are read as on any other stream.
        self.poll_read_and_write(cx, part, pos, bytes_max)
    }

    fn poll_write_before_file(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.stream.plain() {
            Some(socket) => poll_send(socket, cx, |socket| os::send_before_more(socket, buf)),
            None => Pin::new(&mut self.stream).poll_write(cx, buf),
        }
    }
}

fn is_disconnect(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe)
}

impl<S: MaybePlain> AsyncRead for SendfileStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: MaybePlain> AsyncWrite for SendfileStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use highwater_broker::storage::disk::{Disk, RealDisk};
    use highwater_broker::storage::log::{FileRegion, OpenFiles, SegmentFile};
    use highwater_broker::storage::region::RegionPart;
    use highwater_net_tcp::{
        ApiTable, CloseReason, ConnCtx, ConnInfo, Reply, ReplyPart, ReplyQueue, RequestBatch, Server,
        ServerLimits, Service, SocketOptions,
    };
    use std::future::poll_fn;
    use std::path::Path;
    use std::sync::Arc;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// The size of the test file, which exceeds any socket buffer.
    const FILE_BYTES: usize = 5 << 20;

    fn content() -> Vec<u8> {
        (0..FILE_BYTES as u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 24) as u8).collect()
    }

    fn file(dir: &Path) -> Arc<SegmentFile> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let file = SegmentFile::create(disk, OpenFiles::new(4), dir.join("0.log")).unwrap();
        file.handle().unwrap().write_now(0, &content()).unwrap();
        file
    }

    /// Returns an accepted stream whose send buffer is far smaller than the test file, and a task that collects
    /// all bytes that the peer receives.
    async fn connect() -> (SendfileStream, tokio::task::JoinHandle<Vec<u8>>) {
        let options = SocketOptions { send_buffer_bytes: Some(64 << 10), ..SocketOptions::default() };
        let bound = TcpListen::bind("127.0.0.1:0".parse().unwrap(), options).await.unwrap();
        let mut listener = SendfileListen(bound);
        let address = listener.local_addr().unwrap();
        let peer = tokio::spawn(async move {
            let mut received = Vec::new();
            TcpStream::connect(address).await.unwrap().read_to_end(&mut received).await.unwrap();
            received
        });
        (listener.accept().await.unwrap().0, peer)
    }

    #[tokio::test]
    async fn range_larger_than_the_socket_buffer_arrives_intact_after_its_header() {
        let dir = tempfile::tempdir().unwrap();
        let (from, len) = (13, FILE_BYTES - 20);
        let part = RegionPart(FileRegion::new(file(dir.path()), from as u64, len));
        let (mut stream, peer) = connect().await;
        assert!(stream.sends_files(&part));
        let head = poll_fn(|cx| Pin::new(&mut stream).poll_write_before_file(cx, b"head")).await.unwrap();
        assert_eq!(head, 4);
        let mut pos = 0;
        while pos < part.len() {
            let remaining = part.len() - pos;
            let sent =
                poll_fn(|cx| Pin::new(&mut stream).poll_send_file(cx, &part, pos, remaining)).await.unwrap();
            assert!((sent as u64) < part.len(), "the socket buffer should fill before the range is sent");
            pos += sent as u64;
        }
        drop(stream);
        let received = peer.await.unwrap();
        assert_eq!(&received[..4], b"head");
        assert!(received[4..] == content()[from..from + len], "the received bytes differ from the file");
    }

    #[tokio::test]
    async fn falls_back_to_reading_if_sendfile_is_unsupported() {
        // This procfs file is readable, but does not support `sendfile`.
        let path = Path::new("/proc/self/comm");
        let content = std::fs::read(path).unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let file = SegmentFile::existing(disk, OpenFiles::new(4), path.to_owned());
        let part = RegionPart(FileRegion::new(file, 1, content.len() - 1));
        let (mut stream, peer) = connect().await;
        assert!(stream.sends_files(&part));
        let sent = poll_fn(|cx| Pin::new(&mut stream).poll_send_file(cx, &part, 0, part.len())).await;
        assert_eq!(sent.unwrap() as u64, part.len());
        assert!(!stream.sends_files(&part), "later parts skip sendfile");
        drop(stream);
        assert_eq!(peer.await.unwrap(), content[1..]);
    }

    #[tokio::test]
    async fn file_shorter_than_its_region_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let part = RegionPart(FileRegion::new(file(dir.path()), FILE_BYTES as u64, 100_000));
        let (mut stream, _peer) = connect().await;
        let sent = poll_fn(|cx| Pin::new(&mut stream).poll_send_file(cx, &part, 0, 100_000)).await;
        assert_eq!(sent.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }

    /// A test service that responds to every request with the same file regions.
    struct FixedRegionsService(Vec<FileRegion>);

    impl Service for FixedRegionsService {
        type State = ();

        fn api_table(&self) -> Arc<ApiTable> {
            Arc::new(ApiTable::served())
        }

        fn connected(&self, _: &ConnInfo, _: &ReplyQueue) {}

        fn handle(&self, _: &mut ConnCtx<()>, requests: &mut RequestBatch<'_>, replies: &ReplyQueue) {
            for request in requests {
                let parts = self.0.iter().map(|region| ReplyPart::File(Arc::new(RegionPart(region.clone()))));
                replies.reply(request.slot, Reply::with_parts("head", parts.collect()));
            }
        }

        fn disconnected(&self, _: ConnCtx<()>, _: &CloseReason) {}
    }

    #[tokio::test]
    async fn remote_region_is_served_through_the_buffer() {
        const LEN: usize = 300_000;
        let dir = tempfile::tempdir().unwrap();
        let local = FileRegion::new(file(dir.path()), 13 + LEN as u64, LEN);
        let file = SegmentFile::remote(Arc::new(RealDisk), OpenFiles::new(4), local.file.path());
        let remote = FileRegion::new(file, 13, LEN);
        let (stream, _peer) = connect().await;
        assert!(!stream.sends_files(&RegionPart(remote.clone())));
        assert!(stream.sends_files(&RegionPart(local.clone())));
        assert!(!remote.read_cached_into(&mut vec![0; LEN]).unwrap(), "reading it may block");

        let bound = TcpListen::bind("127.0.0.1:0".parse().unwrap(), SocketOptions::default()).await.unwrap();
        let mut client = TcpStream::connect(bound.local_addr().unwrap()).await.unwrap();
        let regions = Arc::new(FixedRegionsService(vec![remote, local]));
        let server = Server::new(regions, ServerLimits::default(), tokio::time::Instant::now());
        tokio::spawn(async move { server.serve("PLAINTEXT", SendfileListen(bound)).await });
        // The header of a Fetch of version 4, without a client id.
        client.write_all(&[0, 0, 0, 10, 0, 1, 0, 4, 0, 0, 0, 0, 0xff, 0xff]).await.unwrap();
        let mut response = vec![0; client.read_u32().await.unwrap() as usize];
        client.read_exact(&mut response).await.unwrap();
        assert!(response[4..] == content()[13..13 + 2 * LEN], "the received bytes differ from the file");
    }
}
