//! Splits a byte stream into length-prefixed frames, using one buffer that grows with the bytes actually
//! received.
//!
//! A length prefix alone allocates nothing: the buffer doubles as data arrives. Only a connection that has
//! already sent a frame of some size gets a buffer of that size up front, so that a busy producer's frames are
//! read in place, without a second copy.
//!
//! A frame longer than [`UNRESERVED_BYTES_MAX`] is a *long frame*. Its header is inspected as soon as it
//! arrives, so that the service can discard parts that it would reject anyway ([`RequestFilter`]). The rest is
//! read once its memory is reserved ([`crate::memory`]).

use crate::close::{CloseReason, OtherProtocol};
use crate::memory::{MemoryReservation, RequestMemory, UNRESERVED_BYTES_MAX, WaitTicket};
use crate::service::RequestFilter;
use bytes::{Buf, Bytes, BytesMut};
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::Instant;

/// The initial size of a connection's read buffer.
const READ_BYTES_MIN: usize = 4 << 10;
/// The largest read buffer that is allocated for a frame before its bytes arrive. Such an allocation also
/// requires that the connection has already sent a frame of that size.
const PREALLOCATED_BYTES_MAX: usize = 4 << 20;
/// The read buffer size for a client whose requests are queuing up in the socket. It fits five produce requests
/// with 64 KiB record batches, which the broker can then append to the log in one write.
const BACKLOG_BUFFER_BYTES: usize = 384 << 10;
const PREFIX_BYTES: usize = 4;
/// The number of bytes of a large request (above `UNRESERVED_BYTES_MAX`) that must arrive before its header is
/// first parsed: API key, version and correlation id.
const HEAD_BYTES_MIN: usize = 8;
/// The maximum number of leading bytes of a large request (above `UNRESERVED_BYTES_MAX`) that are parsed as its
/// header before the rest arrives. A longer header is parsed once the frame is complete.
pub(crate) const HEAD_BYTES_MAX: usize = 1 << 10;
/// The memory to reserve for a large request that has no `RequestFilter`, as a multiple of its encoded size. It
/// covers both the encoded bytes and the decoded request (see [`highwater_protocol::Reader::memory_max`]).
const DECODED_SIZE_FACTOR: u64 = 5;
/// How many times, within the time that a large request may take to arrive, the connection checks whether that
/// request has stalled.
const PROGRESS_CHECKS: u32 = 20;
/// The number of bytes of a large request that must arrive between two stall checks for it to count as
/// progressing. The request's length divided by `PROGRESS_CHECKS` is enough if that is less.
const PROGRESS_BYTES_MIN: usize = 32 << 10;

/// Reads length-prefixed frames from a stream, and manages the read buffer and its memory reservations.
#[derive(Debug)]
pub(crate) struct FrameReader {
    buf: BytesMut,
    /// The server-wide memory budget (`queued.max.request.bytes`) from which a read buffer above
    /// `UNRESERVED_BYTES_MAX` is reserved. `None` for connections between nodes, which reserve nothing.
    memory: Option<Arc<RequestMemory>>,
    /// The reservation from the server's request memory budget that covers the read buffer. `None` if the
    /// buffer is within `UNRESERVED_BYTES_MAX`, if the connection has no budget, or while the connection waits
    /// for a new reservation.
    reservation: Option<Arc<MemoryReservation>>,
    /// The reservation from the server's request memory budget for the entire frame that is being received,
    /// retained so that the buffer can grow again without reserving again.
    frame_reservation: Option<Arc<MemoryReservation>>,
    wait_ticket: Option<WaitTicket>,
    long_frame: Option<LongFrame>,
    frame_bytes_max: usize,
    /// How long a frame above `UNRESERVED_BYTES_MAX` may take to arrive while other connections are waiting for
    /// request memory.
    long_frame_timeout: Duration,
    read_bytes_max: usize,
    /// The buffer space to offer to the next read when no frame of known length is in progress.
    read_bytes: usize,
    /// The largest frame length for which the read buffer is allocated before the bytes arrive: the length of
    /// the longest frame received since the connection last released its buffer, capped at
    /// [`PREALLOCATED_BYTES_MAX`].
    preallocation_limit: usize,
    /// Whether the last read filled a buffer of the maximum regular size, which suggests that more requests are
    /// queued in the socket.
    is_backlogged: bool,
    /// Whether the connection is new or has released its read buffer for being idle, and has read nothing
    /// since. In this state, a buffer is allocated only for the duration of a read attempt.
    is_released: bool,
}

/// The progress of a partially received request frame that is longer than `UNRESERVED_BYTES_MAX`, from the
/// moment at which its header was inspected. Used to discard unneeded parts of the body, and to detect a client
/// that stalls while it holds request memory.
struct LongFrame {
    announced_length: i32,
    filter: Option<Box<dyn RequestFilter>>,
    /// The position in the read buffer at which the request body starts.
    body_start: usize,
    /// The number of upcoming bytes of this request to drop on arrival, because the service's `RequestFilter`
    /// does not need them.
    bytes_to_discard: usize,
    /// The number of bytes of this frame received since the last check whether it has stalled.
    received: usize,
    /// The time of the next check whether this frame has stalled while other connections wait for memory.
    next_check_at: Instant,
    /// The time after which the frame counts as stalled even if bytes are still arriving.
    deadline: Instant,
    /// Whether the server paused reading since the last check whether this frame has stalled. If so, the next
    /// check restarts the frame's timeout, because the client did not cause the delay.
    was_paused: bool,
}

impl fmt::Debug for LongFrame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LongFrame({})", self.announced_length)
    }
}

/// A complete frame that keeps its memory reservation alive until the last slice of the frame is dropped.
struct ReservedFrame {
    frame: Bytes,
    _reservation: Arc<MemoryReservation>,
}

impl AsRef<[u8]> for ReservedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

impl FrameReader {
    pub(crate) fn new(frame_bytes_max: usize, read_bytes_max: usize) -> Self {
        Self {
            buf: BytesMut::new(),
            memory: None,
            reservation: None,
            frame_reservation: None,
            wait_ticket: None,
            long_frame: None,
            frame_bytes_max,
            long_frame_timeout: Duration::ZERO,
            read_bytes_max: read_bytes_max.max(READ_BYTES_MIN),
            read_bytes: READ_BYTES_MIN,
            preallocation_limit: 0,
            is_backlogged: false,
            is_released: true,
        }
    }

    /// Makes the reader reserve memory for frames above `UNRESERVED_BYTES_MAX` from the server-wide budget
    /// `memory`, and allows their headers to be inspected before they are complete. Such a frame must arrive
    /// within `long_frame_timeout` if other connections are waiting for memory.
    pub(crate) fn with_shared_memory(self, memory: Arc<RequestMemory>, long_frame_timeout: Duration) -> Self {
        Self { memory: Some(memory), long_frame_timeout, ..self }
    }

    /// Reads once from `stream` into the buffer, and returns the number of bytes read. Zero means the end of
    /// the stream. Also returns `Pending` while the buffer cannot grow because the server's request memory is
    /// exhausted.
    pub(crate) fn poll_read<S>(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut S,
    ) -> Poll<std::io::Result<usize>>
    where
        S: AsyncRead + Unpin,
    {
        ready!(self.poll_capacity(cx));
        let buffered = self.buf.len();
        let spare = self.buf.capacity() - buffered;
        let read = pin!(stream.read_buf(&mut self.buf)).poll(cx);
        match read {
            Poll::Ready(Ok(n)) => {
                self.is_released = false;
                self.is_backlogged = n == spare && self.read_bytes == self.read_bytes_max;
                if n == spare {
                    self.read_bytes = (self.read_bytes * 2).min(self.read_bytes_max);
                }
                if let Some(long_frame) = &mut self.long_frame {
                    long_frame.received = long_frame.received.saturating_add(n);
                    self.apply_filter(buffered);
                }
            }
            Poll::Pending if self.is_released => self.shrink(),
            _ => {}
        }
        read
    }

    /// Appends bytes that the caller read from the stream directly.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.buf.extend_from_slice(bytes);
    }

    /// Returns up to `HEAD_BYTES_MAX` leading bytes, after the length prefix, of an incomplete frame above
    /// `UNRESERVED_BYTES_MAX`, so that the caller can parse its request header early.
    ///
    /// Returns `None` if there is no such frame, if fewer than `HEAD_BYTES_MIN` bytes have arrived, or if
    /// `start_long_frame` was already called for it. Fails if the bytes are TLS or HTTP.
    pub(crate) fn uninspected_head(&self) -> Result<Option<Bytes>, CloseReason> {
        let Some(length) = self.length_prefix() else { return Ok(None) };
        let buffered = self.buf.len() - PREFIX_BYTES;
        // `next_frame` handles short frames, complete frames and invalid lengths.
        let is_long = usize::try_from(length)
            .is_ok_and(|bytes| PREFIX_BYTES + bytes > UNRESERVED_BYTES_MAX && bytes > buffered);
        if !is_long || self.long_frame.is_some() || buffered < HEAD_BYTES_MIN {
            return Ok(None);
        }
        match OtherProtocol::detect(&self.buf) {
            Some(protocol) => Err(CloseReason::OtherProtocol(protocol)),
            None => {
                Ok(Some(Bytes::copy_from_slice(&self.buf[PREFIX_BYTES..][..buffered.min(HEAD_BYTES_MAX)])))
            }
        }
    }

    /// Starts the timeout of the large, incomplete frame at the start of the buffer, after the caller has
    /// inspected its request header. `header_bytes` is the length of that header, and `filter` may discard
    /// parts of the body. Panics if the buffer has no length prefix.
    pub(crate) fn start_long_frame(&mut self, header_bytes: usize, filter: Option<Box<dyn RequestFilter>>) {
        let announced_length = self.length_prefix().expect("the frame's head was inspected");
        let now = Instant::now();
        self.long_frame = Some(LongFrame {
            announced_length,
            filter,
            body_start: PREFIX_BYTES + header_bytes,
            bytes_to_discard: 0,
            // Count the bytes already buffered as progress for the first check.
            received: self.buf.len(),
            next_check_at: now + self.long_frame_timeout / PROGRESS_CHECKS,
            deadline: now + self.long_frame_timeout,
            was_paused: false,
        });
        self.apply_filter(self.buf.len());
    }

    /// Returns the next complete frame, without its length prefix and without the parts that a `RequestFilter`
    /// discarded, or `None` if more bytes are needed. Fails if the frame's length is negative or too large.
    pub(crate) fn next_frame(&mut self) -> Result<Option<Bytes>, CloseReason> {
        let Some(frame_bytes) = self.frame_bytes()? else { return Ok(None) };
        if self.buf.len() < PREFIX_BYTES + frame_bytes || self.is_discarding() {
            return Ok(None);
        }
        self.preallocation_limit = self.preallocation_limit.max(frame_bytes.min(PREALLOCATED_BYTES_MAX));
        self.buf.advance(PREFIX_BYTES);
        let frame = self.buf.split_to(frame_bytes).freeze();
        self.long_frame = None;
        self.frame_reservation = None;
        let Some(reservation) = self.reservation.clone() else { return Ok(Some(frame)) };
        if frame_bytes > PREALLOCATED_BYTES_MAX {
            // Leave the buffer to this frame alone, because the next frame is unlikely to be as long.
            self.shrink();
        }
        Ok(Some(Bytes::from_owner(ReservedFrame { frame, _reservation: reservation })))
    }

    /// Whether the buffer contains bytes that have not been returned as a frame yet.
    pub(crate) fn has_buffered_bytes(&self) -> bool {
        !self.buf.is_empty()
    }

    /// Whether reading is paused because the current frame is waiting for a memory reservation.
    pub(crate) const fn is_waiting_for_memory(&self) -> bool {
        self.wait_ticket.is_some()
    }

    /// Returns when to call `check_stalled` next. Returns `None` unless a frame above `UNRESERVED_BYTES_MAX` is
    /// partially received and the read buffer holds a memory reservation.
    pub(crate) fn next_check_at(&self) -> Option<Instant> {
        self.long_frame
            .as_ref()
            .filter(|_| self.reservation.is_some())
            .map(|long_frame| long_frame.next_check_at)
    }

    /// Checks the progress of the large frame that is being received, and schedules the next check. Call it at
    /// [`FrameReader::next_check_at`].
    ///
    /// Returns `true`, meaning that the connection should close, if other connections are waiting for request
    /// memory and the frame has either timed out or received too few bytes since the last check.
    pub(crate) fn check_stalled(&mut self, now: Instant) -> bool {
        let Some(long_frame) = &mut self.long_frame else { return false };
        if std::mem::take(&mut long_frame.was_paused) {
            long_frame.deadline = now + self.long_frame_timeout;
            long_frame.received = usize::MAX;
        }
        let required = PROGRESS_BYTES_MIN
            .min(usize::try_from(long_frame.announced_length).unwrap_or(0) / PROGRESS_CHECKS as usize);
        let is_progressing =
            std::mem::take(&mut long_frame.received) >= required && now < long_frame.deadline;
        long_frame.next_check_at = now + self.long_frame_timeout / PROGRESS_CHECKS;
        !is_progressing && self.is_memory_short()
    }

    /// Records that the server paused reading, so that a partially received large frame does not count as
    /// stalled because of the pause.
    pub(crate) const fn mark_paused(&mut self) {
        if let Some(long_frame) = &mut self.long_frame {
            long_frame.was_paused = true;
        }
    }

    fn is_memory_short(&self) -> bool {
        self.memory.as_ref().is_some_and(|memory| memory.has_waiters())
    }

    /// Whether the current frame's length prefix exceeds the maximum frame size.
    pub(crate) fn is_too_long(&self) -> bool {
        self.length_prefix()
            .and_then(|length| usize::try_from(length).ok())
            .is_some_and(|n| n > self.frame_bytes_max)
    }

    /// Rejects the current frame if it exceeds `bytes_max`, the size limit for a client that has not
    /// authenticated.
    pub(crate) fn check_login_length(&self, bytes_max: usize) -> Result<(), CloseReason> {
        let Some(length) = self.length_prefix().filter(|length| length.unsigned_abs() as usize > bytes_max)
        else {
            return Ok(());
        };
        Err(match OtherProtocol::detect(&self.buf) {
            Some(protocol) => CloseReason::OtherProtocol(protocol),
            None => CloseReason::Service(
                format!(
                    "a request of {length} bytes came before authentication: more than \
                     sasl.server.max.receive.size"
                )
                .into(),
            ),
        })
    }

    /// Whether data has been read since the last `release`, so that the buffer may hold memory to free.
    pub(crate) fn has_releasable_memory(&self) -> bool {
        !self.is_released
    }

    /// Frees the read buffer's spare capacity when the connection is idle, and makes the buffer grow from its
    /// minimum size again. Buffered bytes are preserved.
    pub(crate) fn release(&mut self) {
        self.is_released = true;
        self.read_bytes = READ_BYTES_MIN;
        self.preallocation_limit = 0;
        self.shrink();
    }

    /// Returns the length prefix at the start of the buffer, or `None` if it has not fully arrived.
    fn length_prefix(&self) -> Option<i32> {
        self.buf.first_chunk::<PREFIX_BYTES>().map(|prefix| i32::from_be_bytes(*prefix))
    }

    /// Returns the length of the frame at the start of the buffer, or `None` if its prefix has not fully
    /// arrived. Fails if the length is negative or above the maximum frame size.
    ///
    /// On a client connection, an oversized length is tolerated until the start of the header has arrived, and
    /// afterwards as long as a `RequestFilter` keeps the buffered bytes within the maximum.
    fn frame_bytes(&self) -> Result<Option<usize>, CloseReason> {
        let Some(length) = self.length_prefix() else { return Ok(None) };
        let Ok(bytes) = usize::try_from(length) else { return Err(CloseReason::FrameLength(length)) };
        if bytes <= self.frame_bytes_max {
            return Ok(Some(bytes));
        }
        match &self.long_frame {
            None if self.memory.is_some() && self.buf.len() < PREFIX_BYTES + HEAD_BYTES_MIN => {
                Ok(Some(bytes))
            }
            // The size limit applies to the bytes that remain after filtering.
            Some(long_frame)
                if long_frame.filter.is_some() && self.buf.len() <= PREFIX_BYTES + self.frame_bytes_max =>
            {
                Ok(Some(bytes))
            }
            long_frame => Err(CloseReason::FrameLength(
                long_frame.as_ref().map_or(length, |long_frame| long_frame.announced_length),
            )),
        }
    }

    /// Whether the next incoming bytes belong to a part of the current request that the service's
    /// `RequestFilter` has chosen to discard.
    fn is_discarding(&self) -> bool {
        self.long_frame.as_ref().is_some_and(|long_frame| long_frame.bytes_to_discard > 0)
    }

    /// Runs the current frame's `RequestFilter`, if any, on the newly received bytes, which start at buffer
    /// position `from`. Removes the ranges that the filter discards from the buffer, and reduces the frame's
    /// length prefix accordingly.
    fn apply_filter(&mut self, from: usize) {
        let Some(long_frame) = &mut self.long_frame else { return };
        let discarded = long_frame.bytes_to_discard.min(self.buf.len() - from);
        long_frame.bytes_to_discard -= discarded;
        remove(&mut self.buf, from, discarded);
        while long_frame.bytes_to_discard == 0
            && let Some(filter) = &mut long_frame.filter
        {
            let length =
                i32::from_be_bytes(*self.buf.first_chunk().expect("the current frame has a length prefix"));
            let end =
                PREFIX_BYTES + usize::try_from(length).expect("the current frame's length is not negative");
            let buffered_end = end.min(self.buf.len());
            let Some(range) = filter.next_discard(&mut self.buf[long_frame.body_start..buffered_end]) else {
                return;
            };
            let start = long_frame.body_start + range.position;
            if start + range.bytes > end {
                // The range extends past the end of the frame. The decoder will report the malformed request.
                long_frame.filter = None;
                return;
            }
            let discarded = range.bytes.min(buffered_end - start);
            remove(&mut self.buf, start, discarded);
            long_frame.bytes_to_discard = range.bytes - discarded;
            let new_length =
                i32::try_from(end - PREFIX_BYTES - range.bytes).expect("filtering only shortens the frame");
            self.buf[..PREFIX_BYTES].copy_from_slice(&new_length.to_be_bytes());
        }
    }

    /// Ensures that the buffer has capacity for the next read. Returns `Pending` while the required memory
    /// reservation is unavailable.
    fn poll_capacity(&mut self, cx: &Context<'_>) -> Poll<()> {
        if self.buf.is_empty() && self.reservation.is_some() && self.is_memory_short() {
            self.shrink();
        }
        if self.buf.is_empty() {
            // Rewind to the start of the allocation while that needs no copy. Otherwise a frame that does not
            // fit after the previous one would have to be moved.
            let _ = self.buf.try_reclaim(self.buf.capacity() + 1);
        }
        if std::mem::take(&mut self.is_backlogged) {
            self.grow_for_backlog();
        }
        let buffered = self.buf.len();
        let spare = self.buf.capacity() - buffered;
        let is_discarding = self.is_discarding();
        match self.frame_bytes() {
            Ok(Some(frame_bytes)) if !is_discarding && PREFIX_BYTES + frame_bytes > buffered + spare => {
                let frame_size = PREFIX_BYTES + frame_bytes;
                let preallocated = frame_size.min(PREFIX_BYTES + self.preallocation_limit);
                if spare < self.read_bytes / 2 || buffered + spare < preallocated {
                    let capacity =
                        frame_size.min(preallocated.max(2 * buffered).max(buffered + self.read_bytes));
                    return self.poll_grow(cx, capacity, frame_size);
                }
            }
            Ok(Some(frame_bytes)) if !is_discarding && PREFIX_BYTES + frame_bytes > buffered => {}
            _ if spare < self.read_bytes / 2 => self.reserve(self.read_bytes),
            _ => {}
        }
        Poll::Ready(())
    }

    /// Switches to a read buffer of `BACKLOG_BUFFER_BYTES`, so that one read can fetch several requests that
    /// are queued in the socket. Does nothing if the buffer already has a memory reservation, if the current
    /// frame or the buffered data exceed `UNRESERVED_BYTES_MAX`, or if the server has no request memory to
    /// spare.
    fn grow_for_backlog(&mut self) {
        let is_long = self
            .length_prefix()
            .is_some_and(|length| PREFIX_BYTES + length.unsigned_abs() as usize > UNRESERVED_BYTES_MAX);
        if self.reservation.is_some() || is_long || self.buf.len() > UNRESERVED_BYTES_MAX {
            return;
        }
        if let Some(reservation) =
            self.memory.as_ref().and_then(|memory| memory.try_reserve_spare(BACKLOG_BUFFER_BYTES as u64))
        {
            self.reallocate(BACKLOG_BUFFER_BYTES, Some(Arc::new(reservation)));
        }
    }

    /// Grows the read buffer to `capacity` bytes for a frame of `frame_size` bytes, prefix included.
    ///
    /// On a client connection, growing beyond `UNRESERVED_BYTES_MAX` requires a memory reservation for the
    /// entire frame. Without one, the buffer grows only to that limit, and once it is full this function
    /// returns `Pending` until the memory is available.
    fn poll_grow(&mut self, cx: &Context<'_>, capacity: usize, frame_size: usize) -> Poll<()> {
        let buffered = self.buf.len();
        if self.buf.try_reclaim(capacity - buffered) {
            return Poll::Ready(());
        }
        let Some(memory) = self.memory.clone().filter(|_| capacity > UNRESERVED_BYTES_MAX) else {
            self.reallocate(capacity, None);
            return Poll::Ready(());
        };
        let is_fully_decoded = self.long_frame.as_ref().is_some_and(|long_frame| long_frame.filter.is_none());
        let weight = if is_fully_decoded { DECODED_SIZE_FACTOR } else { 1 };
        let bytes = frame_size.min(PREFIX_BYTES + self.frame_bytes_max) as u64 * weight;
        // A client must send `UNRESERVED_BYTES_MAX` bytes before it can reserve, unless it has sent a frame of
        // this size before or half of this one.
        let can_reserve = buffered >= UNRESERVED_BYTES_MAX || capacity == frame_size;
        let reservation = match self.frame_reservation.take().filter(|reservation| reservation.covers(bytes))
        {
            Some(reservation) => reservation,
            None => match can_reserve.then(|| memory.try_reserve(bytes)).flatten() {
                Some(reservation) => Arc::new(reservation),
                None if buffered < UNRESERVED_BYTES_MAX => {
                    if self.buf.capacity() < UNRESERVED_BYTES_MAX {
                        self.reallocate(UNRESERVED_BYTES_MAX, None);
                    }
                    return Poll::Ready(());
                }
                None => {
                    // Release the buffer's reservation first, so that the connection does not wait for its own
                    // memory.
                    self.reservation = None;
                    Arc::new(ready!(memory.poll_reserve(cx, bytes, &mut self.wait_ticket)))
                }
            },
        };
        self.frame_reservation = Some(reservation.clone());
        self.reallocate(capacity, Some(reservation));
        Poll::Ready(())
    }

    /// Ensures that the read buffer has capacity for `additional` more bytes. Reuses the current allocation if
    /// it can provide that space, and otherwise allocates a new buffer.
    fn reserve(&mut self, additional: usize) {
        if !self.buf.try_reclaim(additional) {
            let reservation = self.reservation.take().filter(|_| self.buf.len() > UNRESERVED_BYTES_MAX);
            self.reallocate(self.buf.len() + additional, reservation);
        }
    }

    /// Shrinks the read buffer to its contents. Releases its memory reservations if the contents fit in
    /// `UNRESERVED_BYTES_MAX`.
    fn shrink(&mut self) {
        let reservation = self.reservation.take().filter(|_| self.buf.len() > UNRESERVED_BYTES_MAX);
        if reservation.is_none() {
            self.frame_reservation = None;
        }
        self.reallocate(self.buf.len(), reservation);
    }

    /// Moves the contents to a new buffer of exactly `capacity` bytes, covered by `reservation`. `BytesMut` on
    /// its own would double the capacity.
    fn reallocate(&mut self, capacity: usize, reservation: Option<Arc<MemoryReservation>>) {
        let mut buf = BytesMut::with_capacity(capacity);
        buf.extend_from_slice(&self.buf);
        self.buf = buf;
        self.reservation = reservation;
    }
}

/// Removes `bytes` bytes at position `start` from `buf`, and shifts the remainder down.
fn remove(buf: &mut BytesMut, start: usize, bytes: usize) {
    if bytes > 0 {
        let end = buf.len();
        buf.copy_within(start + bytes..end, start);
        buf.truncate(end - bytes);
    }
}
