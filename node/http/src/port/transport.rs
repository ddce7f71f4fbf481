//! A socket whose writes fail once the client has stopped reading.

use super::{ConnectionContext, Profile, Socket};
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// See the [module](self).
pub(super) struct Transport {
    shared: Arc<Mutex<Peekable>>,
    context: Arc<ConnectionContext>,
    /// The stall timer, which runs while a write is blocked.
    stall: Option<Pin<Box<Sleep>>>,
}

/// A socket with one byte of lookahead, for detecting the end of its input.
pub(super) struct Peekable {
    socket: Box<dyn Socket>,
    peeked: Option<u8>,
}

impl Peekable {
    /// Whether the client has closed its side and all input has been read. Otherwise, registers the task for a wakeup.
    pub(super) fn has_ended(&mut self, cx: &mut Context<'_>) -> bool {
        if self.peeked.is_some() {
            return false;
        }
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        if Pin::new(&mut self.socket).poll_read(cx, &mut buffer).is_pending() {
            return false;
        }
        self.peeked = buffer.filled().first().copied();
        // hyper may be waiting for this byte.
        cx.waker().wake_by_ref();
        self.peeked.is_none()
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if buf.remaining() > 0
            && let Some(byte) = self.peeked.take()
        {
            buf.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.socket).poll_read(cx, buf)
    }
}

impl Transport {
    pub(super) fn new(socket: Box<dyn Socket>, context: Arc<ConnectionContext>) -> Self {
        Self { shared: Arc::new(Mutex::new(Peekable { socket, peeked: None })), context, stall: None }
    }

    /// Returns a handle through which the connection's task can check for EOF while hyper owns the transport.
    pub(super) fn watch(&self) -> Arc<Mutex<Peekable>> {
        self.shared.clone()
    }

    /// Discards all input, and completes when the client has disconnected.
    pub(super) fn poll_disconnect(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut space = [const { std::mem::MaybeUninit::uninit() }; 8192];
        loop {
            let mut buffer = ReadBuf::uninit(&mut space);
            let read = ready!(Pin::new(&mut self.shared.lock().socket).poll_read(cx, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
        }
    }

    fn apply_stall_timeout<T>(
        &mut self,
        cx: &mut Context<'_>,
        outcome: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let Profile::Api { stall_timeout } = self.context.port().profile else { return outcome };
        if outcome.is_ready() {
            self.stall = None;
            return outcome;
        }
        let stall = self.stall.get_or_insert_with(|| Box::pin(sleep(stall_timeout)));
        ready!(stall.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client does not read its response")))
    }
}

impl AsyncRead for Transport {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let transport = self.get_mut();
        let before = buf.filled().len();
        ready!(transport.shared.lock().poll_read(cx, buf))?;
        // Most clients read nothing until they have sent their whole request.
        if let Some(stall) = &mut transport.stall
            && buf.filled().len() > before
            && let Profile::Api { stall_timeout } = transport.context.port().profile
        {
            stall.as_mut().reset(Instant::now() + stall_timeout);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Transport {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.shared.lock().socket).poll_write(cx, buf);
        self.apply_stall_timeout(cx, outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.shared.lock().socket).poll_write_vectored(cx, bufs);
        self.apply_stall_timeout(cx, outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.shared.lock().socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.shared.lock().socket).poll_flush(cx);
        ready!(self.apply_stall_timeout(cx, outcome))?;
        // hyper flushes the socket only when its own buffer is empty.
        self.context.on_flushed();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.shared.lock().socket).poll_shutdown(cx);
        self.apply_stall_timeout(cx, outcome)
    }
}
