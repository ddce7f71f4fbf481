//! Sends stretches of segment files to TCP clients inside the kernel, without passing them through user space.
//!
//! Only on Linux and for plain sockets. The simulator's streams have no descriptor, and TLS must see the bytes: they
//! read and write.

use highwater_broker::runtime::os;
use highwater_broker::storage::log::FileRegion;
use highwater_broker::storage::region::RegionPart;
use highwater_net_tcp::{FilePart, Listen, Stream, TcpListen};
use std::any::Any;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// How much is asked of one `sendfile`: a task with a fast peer must give way now and then.
const SEND_BYTES_MAX: u64 = 1 << 20;

/// A TCP listener whose connections send files.
#[derive(Debug)]
pub struct SendfileListen(pub TcpListen);

impl Listen for SendfileListen {
    type Stream = SendfileStream;

    async fn accept(&mut self) -> io::Result<(SendfileStream, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        Ok((SendfileStream { stream, is_refused: false }, peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// How much is read at once of a file that the kernel does not send.
const READ_BYTES_MAX: usize = 64 << 10;

/// A TCP stream that sends files.
#[derive(Debug)]
pub struct SendfileStream {
    stream: TcpStream,
    /// The kernel has refused to send a file of ours: not every file system lets it.
    is_refused: bool,
}

impl SendfileStream {
    /// Calls `send` when the socket has room, and again after it found none.
    fn poll_send(
        &self,
        cx: &mut Context<'_>,
        send: impl Fn(BorrowedFd<'_>) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.stream.poll_write_ready(cx))?;
            match self.stream.try_io(Interest::WRITABLE, || send(self.stream.as_fd())) {
                // The runtime has noted that the socket is full.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
    }

    /// Reads a piece of a file and writes what the socket takes of it.
    fn poll_read_and_write(
        &mut self,
        cx: &mut Context<'_>,
        region: &FileRegion,
        from: u64,
        wanted: usize,
    ) -> Poll<io::Result<usize>> {
        // Not before there is room: what is not written now is read again.
        ready!(self.stream.poll_write_ready(cx))?;
        let mut piece = vec![0; wanted.min(READ_BYTES_MAX)];
        match region.file.handle()?.read_at(&mut piece, from)? {
            0 => Poll::Ready(Ok(0)),
            read => Pin::new(&mut self.stream).poll_write(cx, &piece[..read]),
        }
    }
}

impl Stream for SendfileStream {
    fn read_now(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.stream.read_now(buf)
    }

    fn sends_files(&self, part: &dyn FilePart) -> bool {
        let is_local = (part as &dyn Any).downcast_ref().is_some_and(|RegionPart(region)| region.is_local());
        cfg!(target_os = "linux") && !self.is_refused && is_local
    }

    fn poll_send_file(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        part: &dyn FilePart,
        pos: u64,
        len: u64,
    ) -> Poll<io::Result<usize>> {
        let Some(RegionPart(region)) = (part as &dyn Any).downcast_ref::<RegionPart>() else {
            return Poll::Ready(Err(io::ErrorKind::Unsupported.into()));
        };
        let wanted = usize::try_from(len.min(SEND_BYTES_MAX)).unwrap_or(usize::MAX);
        let from = region.from + pos;
        if !self.is_refused {
            let sent = ready!(self.poll_send(cx, |socket| {
                let sent = region.with_descriptor(|file| os::send_file(socket, file, from, wanted))?;
                sent.unwrap_or_else(|| Err(io::ErrorKind::Unsupported.into()))
            }));
            self.is_refused = matches!(&sent, Err(error) if os::is_refusal(error));
            if !self.is_refused {
                return Poll::Ready(none_is_eof(sent).inspect_err(|error| region.read_failed(error)));
            }
        }
        // Only the rest of this one file: those behind it are read as on every other stream.
        let sent = self.poll_read_and_write(cx, region, from, wanted).map(none_is_eof);
        sent.map(|sent| sent.inspect_err(|error| region.read_failed(error)))
    }

    fn poll_write_before_file(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_send(cx, |socket| os::send_before_more(socket, buf))
    }
}

/// A region that a response has promised is there.
fn none_is_eof(sent: io::Result<usize>) -> io::Result<usize> {
    sent.and_then(|sent| if sent == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(sent) })
}

impl AsyncRead for SendfileStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for SendfileStream {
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
    use highwater_net_tcp::{
        ApiTable, CloseReason, ConnCtx, ConnInfo, Limits, Reply, ReplyPart, ReplyQueue, Requests, Server,
        Service, SocketOptions,
    };
    use std::future::poll_fn;
    use std::path::Path;
    use std::sync::Arc;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// More than any socket buffer takes at once.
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

    /// An accepted stream with a send buffer far smaller than the file, and what its peer reads until the stream ends.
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
    async fn a_stretch_larger_than_the_socket_follows_its_head_whole() {
        let dir = tempfile::tempdir().unwrap();
        let (from, len) = (13, FILE_BYTES - 20);
        let part = RegionPart(FileRegion { file: file(dir.path()), from: from as u64, len });
        let (mut stream, peer) = connect().await;
        assert!(stream.sends_files(&part));
        let head = poll_fn(|cx| Pin::new(&mut stream).poll_write_before_file(cx, b"head")).await.unwrap();
        assert_eq!(head, 4);
        let mut pos = 0;
        while pos < part.len() {
            let left = part.len() - pos;
            let sent =
                poll_fn(|cx| Pin::new(&mut stream).poll_send_file(cx, &part, pos, left)).await.unwrap();
            assert!((sent as u64) < part.len(), "the socket was to be full in between");
            pos += sent as u64;
        }
        drop(stream);
        let received = peer.await.unwrap();
        assert_eq!(&received[..4], b"head");
        assert!(received[4..] == content()[from..from + len], "other bytes arrived than were sent");
    }

    #[tokio::test]
    async fn what_the_kernel_does_not_send_is_read() {
        // It can be read, but the kernel's own files are among those that it sends nothing of.
        let path = Path::new("/proc/self/comm");
        let content = std::fs::read(path).unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let file = SegmentFile::existing(disk, OpenFiles::new(4), path.to_owned());
        let part = RegionPart(FileRegion { file, from: 1, len: content.len() - 1 });
        let (mut stream, peer) = connect().await;
        assert!(stream.sends_files(&part));
        let sent = poll_fn(|cx| Pin::new(&mut stream).poll_send_file(cx, &part, 0, part.len())).await;
        assert_eq!(sent.unwrap() as u64, part.len());
        assert!(!stream.sends_files(&part), "the next one goes the portable way at once");
        drop(stream);
        assert_eq!(peer.await.unwrap(), content[1..]);
    }

    #[tokio::test]
    async fn a_file_shorter_than_promised_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let part = RegionPart(FileRegion { file: file(dir.path()), from: FILE_BYTES as u64, len: 100_000 });
        let (mut stream, _peer) = connect().await;
        let sent = poll_fn(|cx| Pin::new(&mut stream).poll_send_file(cx, &part, 0, 100_000)).await;
        assert_eq!(sent.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }

    /// Answers every request with the same regions.
    struct Regions(Vec<FileRegion>);

    impl Service for Regions {
        type State = ();

        fn api_table(&self) -> Arc<ApiTable> {
            Arc::new(ApiTable::served())
        }

        fn connected(&self, _: &ConnInfo, _: &ReplyQueue) {}

        fn handle(&self, _: &mut ConnCtx<()>, requests: &mut Requests<'_>, replies: &ReplyQueue) {
            for request in requests {
                let parts = self.0.iter().map(|region| ReplyPart::File(Arc::new(RegionPart(region.clone()))));
                replies.reply(request.slot, Reply::with_parts("head", parts.collect()));
            }
        }

        fn disconnected(&self, _: ConnCtx<()>, _: &CloseReason) {}
    }

    #[tokio::test]
    async fn a_region_that_lies_elsewhere_is_served_through_the_buffer() {
        const LEN: usize = 300_000;
        let dir = tempfile::tempdir().unwrap();
        let local = FileRegion { file: file(dir.path()), from: 13 + LEN as u64, len: LEN };
        let file = SegmentFile::elsewhere(Arc::new(RealDisk), OpenFiles::new(4), local.file.path());
        let elsewhere = FileRegion { file, from: 13, len: LEN };
        let (stream, _peer) = connect().await;
        assert!(!stream.sends_files(&RegionPart(elsewhere.clone())));
        assert!(stream.sends_files(&RegionPart(local.clone())));
        assert!(!elsewhere.read_cached_into(&mut vec![0; LEN]).unwrap(), "reading it may block");

        let bound = TcpListen::bind("127.0.0.1:0".parse().unwrap(), SocketOptions::default()).await.unwrap();
        let mut client = TcpStream::connect(bound.local_addr().unwrap()).await.unwrap();
        let regions = Arc::new(Regions(vec![elsewhere, local]));
        let server = Server::new(regions, Limits::default(), tokio::time::Instant::now());
        tokio::spawn(async move { server.serve("PLAINTEXT", SendfileListen(bound)).await });
        // The header of a Fetch of version 4, without a client id.
        client.write_all(&[0, 0, 0, 10, 0, 1, 0, 4, 0, 0, 0, 0, 0xff, 0xff]).await.unwrap();
        let mut answer = vec![0; client.read_u32().await.unwrap() as usize];
        client.read_exact(&mut answer).await.unwrap();
        assert!(answer[4..] == content()[13..13 + 2 * LEN], "other bytes arrived than were sent");
    }
}
