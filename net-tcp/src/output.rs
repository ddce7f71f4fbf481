//! Writes completed responses to the socket. Small parts are coalesced, large parts are written by reference,
//! and files are read only as fast as the socket accepts data.
//!
//! Responses wait in `queued`. The *stage* holds the data for one write: small parts and file contents copied
//! into one buffer, and large parts by reference. The stage is refilled only after it has been fully written,
//! so a slow client occupies at most one buffer, however large its responses are.

use crate::close::CloseReason;
use crate::connection::{POLL_BYTES_MAX, yield_to_runtime};
use crate::listener::Stream;
use crate::reply::{FilePart, ReplyPart};
use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// Response parts up to this size are copied into the write buffer, which is cheaper than an extra entry in a
/// vectored write.
const COPIED_BYTES_MAX: usize = 4 << 10;
/// The maximum size of a connection's private write buffer. Larger buffers come from the pool.
const SMALL_BUFFER_BYTES: usize = 16 << 10;
/// The size of a pooled write buffer, and therefore the most that is read from a file at once.
const LARGE_BUFFER_BYTES: usize = 256 << 10;
/// The maximum number of slices in one vectored write.
const SLICES_MAX: usize = 32;
/// The minimum remaining size of a file part for which a separate sendfile call pays off, if the stream
/// supports it.
const SENDFILE_BYTES_MIN: u64 = 64 << 10;

/// A pool of large write buffers. Connections borrow them only while writing, so idle connections hold none.
#[derive(Debug)]
pub(crate) struct BufferPool {
    free: Mutex<Vec<Vec<u8>>>,
    pooled_max: usize,
}

impl BufferPool {
    pub(crate) fn new(pooled_max: usize) -> Self {
        Self { free: Mutex::default(), pooled_max }
    }

    fn take(&self) -> Vec<u8> {
        let free = self.free.lock().pop();
        free.unwrap_or_else(|| vec![0; LARGE_BUFFER_BYTES])
    }

    fn put(&self, buffer: Vec<u8>) {
        let mut free = self.free.lock();
        if free.len() < self.pooled_max {
            free.push(buffer);
        }
    }
}

/// A part of a response that waits in a connection's output queue and has not been prepared for a socket write
/// yet.
enum QueuedPart {
    Length(i32),
    Bytes(Bytes),
    File { part: Arc<dyn FilePart>, pos: u64 },
}

/// A part of a response that is prepared (staged) for the next write to the socket.
enum StagedSegment {
    /// The byte range `from..to` of the connection's write buffer.
    Buffered { from: usize, to: usize },
    /// A large response part that is written by reference, without a copy.
    Shared(Bytes),
    /// The remainder of a file-backed response part from `pos`, which the stream sends with sendfile. No other
    /// segment shares its write.
    File { part: Arc<dyn FilePart>, pos: u64 },
}

/// Queues a connection's completed responses and writes them to its stream.
pub(crate) struct ResponseWriter {
    queued: VecDeque<QueuedPart>,
    stage: VecDeque<StagedSegment>,
    buffer: Vec<u8>,
    buffered: usize,
    /// The total number of response bytes, including length prefixes, that have not been written to the socket
    /// yet.
    bytes: u64,
    needs_flush: bool,
    pool: Arc<BufferPool>,
}

impl ResponseWriter {
    pub(crate) fn new(pool: Arc<BufferPool>) -> Self {
        Self {
            queued: VecDeque::new(),
            stage: VecDeque::new(),
            buffer: Vec::new(),
            buffered: 0,
            bytes: 0,
            needs_flush: false,
            pool,
        }
    }

    /// Queues a response for writing: a length prefix, then `head`, then `parts`. `head` holds the response
    /// header and the start of the body, and `len` is the total size of `head` and `parts`. Returns `false` and
    /// queues nothing if `len` does not fit in an `i32`.
    #[must_use]
    pub(crate) fn push_frame(&mut self, head: Bytes, parts: Vec<ReplyPart>, len: u64) -> bool {
        let Ok(length) = i32::try_from(len) else { return false };
        self.bytes += 4 + len;
        self.queued.push_back(QueuedPart::Length(length));
        self.queued.push_back(QueuedPart::Bytes(head));
        self.queued.extend(parts.into_iter().map(|part| match part {
            ReplyPart::Bytes(bytes) => QueuedPart::Bytes(bytes),
            ReplyPart::File(part) => QueuedPart::File { part, pos: 0 },
        }));
        true
    }

    /// Whether all queued responses have been written and flushed.
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0 && !self.needs_flush
    }

    /// Returns the size in bytes of the write buffer that is currently allocated.
    pub(crate) fn capacity(&self) -> usize {
        self.buffer.len()
    }

    /// Frees the write buffer and the queues' capacity, unless bytes remain to be written.
    pub(crate) fn release(&mut self) {
        if self.bytes == 0 {
            self.return_buffer();
            self.buffer = Vec::new();
            self.queued.shrink_to(0);
            self.stage.shrink_to(0);
        }
    }

    /// Writes until all responses are written and flushed, the stream would block, or the task must yield to
    /// others. Adds the number of bytes written to `written`.
    pub(crate) fn poll_write<S: Stream>(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut S,
        written: &mut u64,
    ) -> Poll<Result<(), CloseReason>> {
        while self.bytes > 0 {
            if self.stage.is_empty() {
                ready!(self.poll_fill_stage(cx, stream)).map_err(|e| CloseReason::FilePart(e.kind()))?;
            }
            if self.stage.is_empty() {
                // Only empty parts remained.
                assert_eq!(self.bytes, 0, "the unwritten byte count exceeds the queued parts");
                break;
            }
            let n = ready!(self.poll_write_stage(cx, stream)).map_err(|e| CloseReason::Io(e.kind()))?;
            if n == 0 {
                return Poll::Ready(Err(CloseReason::Io(io::ErrorKind::WriteZero)));
            }
            *written += n as u64;
            self.needs_flush = true;
            self.advance(n);
            if *written >= 4 * POLL_BYTES_MAX as u64 && self.bytes > 0 {
                yield_to_runtime(cx);
                return Poll::Pending;
            }
        }
        if self.needs_flush {
            ready!(Pin::new(stream).poll_flush(cx)).map_err(|e| CloseReason::Io(e.kind()))?;
            self.needs_flush = false;
            self.return_buffer();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_fill_stage<S: Stream>(&mut self, cx: &mut Context<'_>, stream: &S) -> Poll<io::Result<()>> {
        self.buffered = 0;
        while let Some(queued_part) = self.queued.front_mut() {
            match queued_part {
                &mut QueuedPart::Length(length) => {
                    if !self.copy_in(&length.to_be_bytes()) {
                        break;
                    }
                    self.queued.pop_front();
                }
                QueuedPart::Bytes(bytes) if bytes.len() <= COPIED_BYTES_MAX => {
                    let bytes = bytes.clone();
                    if !self.copy_in(&bytes) {
                        break;
                    }
                    self.queued.pop_front();
                }
                QueuedPart::Bytes(_) => {
                    if self.stage.len() >= SLICES_MAX {
                        break;
                    }
                    let Some(QueuedPart::Bytes(bytes)) = self.queued.pop_front() else {
                        unreachable!("seen above")
                    };
                    self.stage.push_back(StagedSegment::Shared(bytes));
                }
                QueuedPart::File { part, pos } if *pos >= part.len() => {
                    self.queued.pop_front();
                }
                QueuedPart::File { part, pos } if should_use_sendfile(stream, &**part, *pos) => {
                    if self.stage.is_empty() {
                        self.stage.push_back(StagedSegment::File { part: part.clone(), pos: *pos });
                        self.queued.pop_front();
                    }
                    break;
                }
                QueuedPart::File { .. } => {
                    let full = ready!(self.poll_read_file(cx))?;
                    if full {
                        break;
                    }
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Reads from the file-backed response part at the front of the output queue into the free space of the
    /// write buffer, and adds those bytes to the next socket write. Returns `true` if that write should happen
    /// now, because the buffer is full, or because other data is ready while the file is still loading.
    fn poll_read_file(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.buffer.len() < LARGE_BUFFER_BYTES {
            self.enlarge_buffer();
        }
        let Some(QueuedPart::File { part, pos }) = self.queued.front_mut() else {
            unreachable!("called for a file in front")
        };
        let spare = LARGE_BUFFER_BYTES - self.buffered;
        let read_len = usize::try_from(part.len() - *pos).map_or(spare, |remaining| remaining.min(spare));
        if read_len == 0 {
            return Poll::Ready(Ok(true));
        }
        match part.poll_read_at(cx, *pos, &mut self.buffer[self.buffered..][..read_len]) {
            // Write the data that is already staged while the file is being loaded.
            Poll::Pending if !self.stage.is_empty() => Poll::Ready(Ok(true)),
            Poll::Pending => Poll::Pending,
            Poll::Ready(Err(e)) => Poll::Ready(Err(e)),
            Poll::Ready(Ok(0)) => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            Poll::Ready(Ok(n)) => {
                assert!(n <= read_len, "a file part read more bytes than requested");
                *pos += n as u64;
                self.stage_buffered(n);
                Poll::Ready(Ok(false))
            }
        }
    }

    /// Adds a small response part to the next socket write by copying it into the write buffer, which grows if
    /// necessary. Returns `false`, and copies nothing, if the buffer would exceed `LARGE_BUFFER_BYTES`.
    fn copy_in(&mut self, bytes: &[u8]) -> bool {
        let needed = self.buffered + bytes.len();
        if needed > self.buffer.len() {
            if self.buffer.len() < SMALL_BUFFER_BYTES && needed <= SMALL_BUFFER_BYTES {
                let size = needed.next_power_of_two().clamp(1 << 10, SMALL_BUFFER_BYTES);
                self.buffer.resize(size, 0);
            } else if self.buffer.len() < LARGE_BUFFER_BYTES && needed <= LARGE_BUFFER_BYTES {
                self.enlarge_buffer();
            } else {
                return false;
            }
        }
        self.buffer[self.buffered..needed].copy_from_slice(bytes);
        self.stage_buffered(bytes.len());
        true
    }

    /// Replaces the connection's private write buffer with a large one from the pool, preserving its contents.
    fn enlarge_buffer(&mut self) {
        let mut large = self.pool.take();
        large[..self.buffered].copy_from_slice(&self.buffer[..self.buffered]);
        self.buffer = large;
    }

    /// Returns the write buffer to the pool if it came from there, and marks the buffer as empty.
    fn return_buffer(&mut self) {
        if self.buffer.len() == LARGE_BUFFER_BYTES {
            self.pool.put(std::mem::take(&mut self.buffer));
        }
        self.buffered = 0;
    }

    /// Adds the `n` bytes that were just placed at the end of the write buffer's contents to `stage`, the list
    /// of segments for the next socket write.
    fn stage_buffered(&mut self, n: usize) {
        let from = self.buffered;
        self.buffered += n;
        match self.stage.back_mut() {
            Some(StagedSegment::Buffered { to, .. }) => *to += n,
            _ if n == 0 => {}
            _ => self.stage.push_back(StagedSegment::Buffered { from, to: from + n }),
        }
    }

    fn poll_write_stage<S: Stream>(&self, cx: &mut Context<'_>, stream: &mut S) -> Poll<io::Result<usize>> {
        let stream = Pin::new(stream);
        match self.stage.front() {
            Some(StagedSegment::File { part, pos }) => {
                stream.poll_send_file(cx, &**part, *pos, part.len() - *pos)
            }
            Some(_) if self.stage.len() > 1 && stream.is_write_vectored() => {
                let mut slices = [IoSlice::new(&[]); SLICES_MAX];
                let mut count = 0;
                for (slice, segment) in slices.iter_mut().zip(&self.stage) {
                    *slice = IoSlice::new(self.segment_bytes(segment));
                    count += 1;
                }
                stream.poll_write_vectored(cx, &slices[..count])
            }
            Some(segment) if self.is_sendfile_next(&*stream) => {
                stream.poll_write_before_file(cx, self.segment_bytes(segment))
            }
            Some(segment) => stream.poll_write(cx, self.segment_bytes(segment)),
            None => unreachable!("the stage was filled before"),
        }
    }

    /// Whether the next queued part is a file that will be sent with sendfile.
    fn is_sendfile_next<S: Stream>(&self, stream: &S) -> bool {
        matches!(self.queued.front(), Some(QueuedPart::File { part, pos }) if should_use_sendfile(stream, &**part, *pos))
    }

    fn segment_bytes<'a>(&'a self, segment: &'a StagedSegment) -> &'a [u8] {
        match segment {
            StagedSegment::Buffered { from, to } => &self.buffer[*from..*to],
            StagedSegment::Shared(bytes) => bytes,
            StagedSegment::File { .. } => unreachable!("a file is alone in its stage"),
        }
    }

    /// Consumes the `n` bytes that the socket accepted from `stage`, the segments prepared for the current
    /// write. Panics if `n` exceeds the unwritten bytes.
    fn advance(&mut self, mut n: usize) {
        assert!(n as u64 <= self.bytes, "the stream reported more bytes written than were offered");
        self.bytes -= n as u64;
        while n > 0 {
            let segment = self.stage.front_mut().expect("no more was written than was staged");
            let done = match segment {
                StagedSegment::Buffered { from, to } => {
                    let step = n.min(*to - *from);
                    *from += step;
                    n -= step;
                    from == to
                }
                StagedSegment::Shared(bytes) => {
                    let step = n.min(bytes.len());
                    bytes.advance(step);
                    n -= step;
                    bytes.is_empty()
                }
                StagedSegment::File { part, pos } => {
                    *pos += n as u64;
                    n = 0;
                    *pos == part.len()
                }
            };
            if done {
                self.stage.pop_front();
            }
        }
    }
}

/// Whether to send the remainder of a file part with sendfile instead of copying it through the write buffer.
fn should_use_sendfile<S: Stream>(stream: &S, part: &dyn FilePart, pos: u64) -> bool {
    part.len() - pos >= SENDFILE_BYTES_MIN && stream.sends_files(part)
}

impl Drop for ResponseWriter {
    fn drop(&mut self) {
        self.return_buffer();
    }
}
