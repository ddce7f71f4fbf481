//! Splits a byte stream into length-prefixed frames, using one buffer that grows with the bytes actually
//! received.
//!
//! A length prefix alone allocates nothing: the buffer doubles as data arrives. Only a connection that has
//! already sent a frame of some size gets a buffer of that size up front, so that a busy producer's frames are
//! read in place, without a second copy.
//!
//! A frame longer than [`FREE_BYTES`] is a *long frame*. Its header is inspected as soon as it arrives, so that
//! the service can discard parts that it would reject anyway ([`Sift`]). The rest is read once its memory is
//! reserved ([`crate::memory`]).

use crate::close::{CloseReason, OtherProtocol};
use crate::memory::{Claim, FREE_BYTES, Place, RequestMemory};
use crate::service::Sift;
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
/// The largest buffer that is allocated up front for a frame because the connection has already sent a frame of
/// that size.
const TRUSTED_BYTES_MAX: usize = 4 << 20;
/// The read buffer size for a client whose requests are queuing up in the socket. It fits five 64 KiB batches,
/// which then reach the log in one write.
const WIDE_BYTES: usize = 384 << 10;
const PREFIX: usize = 4;
/// The number of bytes of a long frame that must arrive before its header is inspected: API key, version and
/// correlation id.
const HEAD_BYTES_MIN: usize = 8;
/// The maximum number of bytes of a long frame that are inspected early. A longer header is parsed once the
/// frame is complete.
pub(crate) const HEAD_BYTES_MAX: usize = 1 << 10;
/// The memory to reserve for a request that is decoded in full, as a multiple of its encoded size. Includes the
/// encoded bytes (see [`highwater_protocol::Reader::memory_max`]).
const DECODED_WEIGHT: u64 = 5;
/// How many times the progress of a long frame is checked within its timeout.
const LOOKS: u32 = 20;
/// The minimum number of bytes of a long frame that must arrive between two progress checks. For a small frame,
/// the minimum is its length divided by `PROGRESS_CHECKS`, if that is less.
const STEADY_BYTES: usize = 32 << 10;

/// Reads length-prefixed frames from a stream, and manages the read buffer and its memory reservations.
#[derive(Debug)]
pub(crate) struct FrameReader {
    buf: BytesMut,
    /// The server's memory budget from which long frames reserve. Only client connections have one.
    memory: Option<Arc<RequestMemory>>,
    /// The reservation that covers `buf`, if the buffer exceeds the per-connection allowance `FREE_BYTES`.
    claim: Option<Arc<Claim>>,
    /// The reservation for the full length of the frame that is being received.
    frame_claim: Option<Arc<Claim>>,
    place: Option<Place>,
    long: Option<LongFrame>,
    frame_bytes_max: usize,
    /// How long a long frame may take to arrive while other connections are waiting for memory.
    long_time_max: Duration,
    read_bytes_max: usize,
    /// The buffer space to offer to the next read when no frame of known length is in progress.
    read_bytes: usize,
    /// The length of the longest frame received since the buffer was last released, capped at
    /// [`TRUSTED_BYTES_MAX`]. Up to this size, a frame's buffer is allocated up front.
    trusted_bytes: usize,
    /// Whether the last read filled a buffer of the maximum regular size, which suggests that more requests are
    /// queued in the socket.
    is_backlogged: bool,
    /// Whether nothing has been read since the buffer was released. In this state, a buffer is allocated only
    /// for the duration of a read attempt.
    quiet: bool,
}

/// The state of a partially received frame that is longer than `FREE_BYTES` and whose header has been
/// inspected.
struct LongFrame {
    announced: i32,
    sift: Option<Box<dyn Sift>>,
    /// The position in the read buffer at which the request body starts.
    body_at: usize,
    /// The number of upcoming bytes to discard on arrival, as the request filter decided.
    left_out: usize,
    /// The number of bytes received since the last progress check.
    received: usize,
    /// The time of the next check whether this frame has stalled while other connections wait for memory.
    look_at: Instant,
    /// The time after which the frame counts as stalled even if bytes are still arriving.
    ends_at: Instant,
    /// Whether the server paused reading since the last progress check. If so, the next check restarts the
    /// frame's timeout.
    is_excused: bool,
}

impl fmt::Debug for LongFrame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LongFrame({})", self.announced)
    }
}

/// A complete frame that keeps its memory reservation alive until the last slice of the frame is dropped.
struct Claimed {
    frame: Bytes,
    _claim: Arc<Claim>,
}

impl AsRef<[u8]> for Claimed {
    fn as_ref(&self) -> &[u8] {
        &self.frame
    }
}

impl FrameReader {
    pub(crate) fn new(frame_bytes_max: usize, read_bytes_max: usize) -> Self {
        Self {
            buf: BytesMut::new(),
            memory: None,
            claim: None,
            frame_claim: None,
            place: None,
            long: None,
            frame_bytes_max,
            long_time_max: Duration::ZERO,
            read_bytes_max: read_bytes_max.max(READ_BYTES_MIN),
            read_bytes: READ_BYTES_MIN,
            trusted_bytes: 0,
            is_backlogged: false,
            quiet: true,
        }
    }

    /// Makes the reader reserve long frames from the shared budget `memory`, and allows their headers to be
    /// inspected before they are complete.
    pub(crate) fn sharing(self, memory: Arc<RequestMemory>, long_time_max: Duration) -> Self {
        Self { memory: Some(memory), long_time_max, ..self }
    }

    /// Reads once from `stream` into the buffer, and returns the number of bytes read. Zero means the end of
    /// the stream.
    pub(crate) fn poll_read<S>(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut S,
    ) -> Poll<std::io::Result<usize>>
    where
        S: AsyncRead + Unpin,
    {
        ready!(self.poll_room(cx));
        let have = self.buf.len();
        let room = self.buf.capacity() - have;
        let read = pin!(stream.read_buf(&mut self.buf)).poll(cx);
        match read {
            Poll::Ready(Ok(n)) => {
                self.quiet = false;
                self.is_backlogged = n == room && self.read_bytes == self.read_bytes_max;
                if n == room {
                    self.read_bytes = (self.read_bytes * 2).min(self.read_bytes_max);
                }
                if let Some(long) = &mut self.long {
                    long.received = long.received.saturating_add(n);
                    self.leave_out_from(have);
                }
            }
            Poll::Pending if self.quiet => self.shrink(),
            _ => {}
        }
        read
    }

    /// Appends bytes that the caller read from the stream directly.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.buf.extend_from_slice(bytes);
    }

    /// Returns the first bytes, after the length prefix, of an incomplete long frame that has not been
    /// inspected yet. Returns `None` if there is no such frame, and an error if the bytes are TLS or HTTP.
    pub(crate) fn unseen_head(&self) -> Result<Option<Bytes>, CloseReason> {
        let Some(length) = self.announced() else { return Ok(None) };
        let have = self.buf.len() - PREFIX;
        // `next_frame` handles short frames, complete frames and invalid lengths.
        let is_long = usize::try_from(length).is_ok_and(|bytes| PREFIX + bytes > FREE_BYTES && bytes > have);
        if !is_long || self.long.is_some() || have < HEAD_BYTES_MIN {
            return Ok(None);
        }
        match OtherProtocol::of(&self.buf) {
            Some(protocol) => Err(CloseReason::OtherProtocol(protocol)),
            None => Ok(Some(Bytes::copy_from_slice(&self.buf[PREFIX..][..have.min(HEAD_BYTES_MAX)]))),
        }
    }

    /// Marks the current long frame as inspected and starts its timeout. `header_bytes` is the length of its
    /// request header, and `filter` may discard parts of its body.
    pub(crate) fn seen(&mut self, header_bytes: usize, sift: Option<Box<dyn Sift>>) {
        let announced = self.announced().expect("the frame's head was inspected");
        let now = Instant::now();
        self.long = Some(LongFrame {
            announced,
            sift,
            body_at: PREFIX + header_bytes,
            left_out: 0,
            // Count the bytes already buffered as progress for the first check.
            received: self.buf.len(),
            look_at: now + self.long_time_max / LOOKS,
            ends_at: now + self.long_time_max,
            is_excused: false,
        });
        self.leave_out_from(self.buf.len());
    }

    /// Returns the next complete frame, without its length prefix and any discarded parts, or `None` if more
    /// bytes are needed.
    pub(crate) fn next_frame(&mut self) -> Result<Option<Bytes>, CloseReason> {
        let Some(frame_bytes) = self.frame_bytes()? else { return Ok(None) };
        if self.buf.len() < PREFIX + frame_bytes || self.is_dropping() {
            return Ok(None);
        }
        self.trusted_bytes = self.trusted_bytes.max(frame_bytes.min(TRUSTED_BYTES_MAX));
        self.buf.advance(PREFIX);
        let frame = self.buf.split_to(frame_bytes).freeze();
        self.long = None;
        self.frame_claim = None;
        let Some(claim) = self.claim.clone() else { return Ok(Some(frame)) };
        if frame_bytes > TRUSTED_BYTES_MAX {
            // Leave the buffer to this frame alone, because the next frame is unlikely to be as long.
            self.shrink();
        }
        Ok(Some(Bytes::from_owner(Claimed { frame, _claim: claim })))
    }

    /// Whether the buffer contains bytes that have not been returned as a frame yet.
    pub(crate) fn is_partial(&self) -> bool {
        !self.buf.is_empty()
    }

    /// Whether reading is paused because the current frame is waiting for a memory reservation.
    pub(crate) const fn waits_for_memory(&self) -> bool {
        self.place.is_some()
    }

    /// Returns when to call `check_stalled` next, or `None` unless a long frame with a memory reservation is in
    /// progress.
    pub(crate) fn look_at(&self) -> Option<Instant> {
        self.long.as_ref().filter(|_| self.claim.is_some()).map(|long| long.look_at)
    }

    /// Returns whether the current long frame has stalled or timed out while other connections are waiting for
    /// memory, and schedules the next check. Call it at [`FrameReader::next_check_at`].
    pub(crate) fn holds_up_others(&mut self, now: Instant) -> bool {
        let Some(long) = &mut self.long else { return false };
        if std::mem::take(&mut long.is_excused) {
            long.ends_at = now + self.long_time_max;
            long.received = usize::MAX;
        }
        let steady = STEADY_BYTES.min(usize::try_from(long.announced).unwrap_or(0) / LOOKS as usize);
        let is_steady = std::mem::take(&mut long.received) >= steady && now < long.ends_at;
        long.look_at = now + self.long_time_max / LOOKS;
        !is_steady && self.is_memory_short()
    }

    /// Records that the server paused reading, so that the delay does not count against the client's current
    /// long frame.
    pub(crate) const fn excuse(&mut self) {
        if let Some(long) = &mut self.long {
            long.is_excused = true;
        }
    }

    fn is_memory_short(&self) -> bool {
        self.memory.as_ref().is_some_and(|memory| memory.is_short())
    }

    /// Whether the current frame's length prefix exceeds the maximum frame size.
    pub(crate) fn is_too_long(&self) -> bool {
        self.announced()
            .and_then(|length| usize::try_from(length).ok())
            .is_some_and(|n| n > self.frame_bytes_max)
    }

    /// Rejects the current frame if it exceeds `bytes_max`, the size limit for a client that has not
    /// authenticated.
    pub(crate) fn check_login_length(&self, bytes_max: usize) -> Result<(), CloseReason> {
        let Some(length) = self.announced().filter(|length| length.unsigned_abs() as usize > bytes_max)
        else {
            return Ok(());
        };
        Err(match OtherProtocol::of(&self.buf) {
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
    pub(crate) fn is_spacious(&self) -> bool {
        !self.quiet
    }

    /// Frees the buffer's spare capacity and resets its growth heuristics. Buffered bytes are preserved.
    pub(crate) fn release(&mut self) {
        self.quiet = true;
        self.read_bytes = READ_BYTES_MIN;
        self.trusted_bytes = 0;
        self.shrink();
    }

    /// Returns the length prefix at the start of the buffer, or `None` if it has not fully arrived.
    fn announced(&self) -> Option<i32> {
        self.buf.first_chunk::<PREFIX>().map(|prefix| i32::from_be_bytes(*prefix))
    }

    /// Returns the validated length of the frame at the start of the buffer, or `None` if its prefix has not
    /// fully arrived. Fails if the length is negative or too large.
    fn frame_bytes(&self) -> Result<Option<usize>, CloseReason> {
        let Some(length) = self.announced() else { return Ok(None) };
        let Ok(bytes) = usize::try_from(length) else { return Err(CloseReason::FrameLength(length)) };
        if bytes <= self.frame_bytes_max {
            return Ok(Some(bytes));
        }
        match &self.long {
            None if self.memory.is_some() && self.buf.len() < PREFIX + HEAD_BYTES_MIN => Ok(Some(bytes)),
            // The size limit applies to the bytes that remain after filtering.
            Some(long) if long.sift.is_some() && self.buf.len() <= PREFIX + self.frame_bytes_max => {
                Ok(Some(bytes))
            }
            long => Err(CloseReason::FrameLength(long.as_ref().map_or(length, |long| long.announced))),
        }
    }

    /// Whether the next incoming bytes belong to a range that the request filter discards.
    fn is_dropping(&self) -> bool {
        self.long.as_ref().is_some_and(|long| long.left_out > 0)
    }

    /// Applies the request filter to the newly received bytes, which start at buffer position `from`. Removes
    /// discarded ranges from the buffer and reduces the length prefix accordingly.
    fn leave_out_from(&mut self, from: usize) {
        let Some(long) = &mut self.long else { return };
        let dropped = long.left_out.min(self.buf.len() - from);
        long.left_out -= dropped;
        remove(&mut self.buf, from, dropped);
        while long.left_out == 0
            && let Some(sift) = &mut long.sift
        {
            let length =
                i32::from_be_bytes(*self.buf.first_chunk().expect("the current frame has a length prefix"));
            let end = PREFIX + usize::try_from(length).expect("the current frame's length is not negative");
            let here = end.min(self.buf.len());
            let Some(cut) = sift.sift(&mut self.buf[long.body_at..here]) else { return };
            let at = long.body_at + cut.at;
            if at + cut.bytes > end {
                // The range extends past the end of the frame. The decoder will report the malformed request.
                long.sift = None;
                return;
            }
            let dropped = cut.bytes.min(here - at);
            remove(&mut self.buf, at, dropped);
            long.left_out = cut.bytes - dropped;
            let kept = i32::try_from(end - PREFIX - cut.bytes).expect("filtering only shortens the frame");
            self.buf[..PREFIX].copy_from_slice(&kept.to_be_bytes());
        }
    }

    /// Ensures that the buffer has capacity for the next read. Returns `Pending` while the required memory
    /// reservation is unavailable.
    fn poll_room(&mut self, cx: &Context<'_>) -> Poll<()> {
        if self.buf.is_empty() && self.claim.is_some() && self.is_memory_short() {
            self.shrink();
        }
        if self.buf.is_empty() {
            // Rewind to the start of the allocation while that needs no copy. Otherwise a frame that does not
            // fit after the previous one would have to be moved.
            let _ = self.buf.try_reclaim(self.buf.capacity() + 1);
        }
        if std::mem::take(&mut self.is_backlogged) {
            self.widen();
        }
        let have = self.buf.len();
        let room = self.buf.capacity() - have;
        let is_dropping = self.is_dropping();
        match self.frame_bytes() {
            Ok(Some(frame_bytes)) if !is_dropping && PREFIX + frame_bytes > have + room => {
                let whole = PREFIX + frame_bytes;
                let trusted = whole.min(PREFIX + self.trusted_bytes);
                if room < self.read_bytes / 2 || have + room < trusted {
                    let wanted = whole.min(trusted.max(2 * have).max(have + self.read_bytes));
                    return self.poll_grow(cx, wanted, whole);
                }
            }
            Ok(Some(frame_bytes)) if !is_dropping && PREFIX + frame_bytes > have => {}
            _ if room < self.read_bytes / 2 => self.reserve(self.read_bytes),
            _ => {}
        }
        Poll::Ready(())
    }

    /// Switches to a buffer of `BACKLOG_BUFFER_BYTES`, which fits several short frames, if the memory budget
    /// has spare capacity.
    fn widen(&mut self) {
        let is_long =
            self.announced().is_some_and(|length| PREFIX + length.unsigned_abs() as usize > FREE_BYTES);
        if self.claim.is_some() || is_long || self.buf.len() > FREE_BYTES {
            return;
        }
        if let Some(claim) = self.memory.as_ref().and_then(|memory| memory.try_claim_spare(WIDE_BYTES as u64))
        {
            self.reallocate(WIDE_BYTES, Some(Arc::new(claim)));
        }
    }

    /// Grows the buffer to `capacity` bytes for a frame of `frame_size` bytes, prefix included. Growing beyond
    /// `FREE_BYTES` requires a reservation for the entire frame, and may have to wait for it.
    fn poll_grow(&mut self, cx: &Context<'_>, wanted: usize, whole: usize) -> Poll<()> {
        let have = self.buf.len();
        if self.buf.try_reclaim(wanted - have) {
            return Poll::Ready(());
        }
        let Some(memory) = self.memory.clone().filter(|_| wanted > FREE_BYTES) else {
            self.reallocate(wanted, None);
            return Poll::Ready(());
        };
        let is_decoded_whole = self.long.as_ref().is_some_and(|long| long.sift.is_none());
        let weight = if is_decoded_whole { DECODED_WEIGHT } else { 1 };
        let bytes = whole.min(PREFIX + self.frame_bytes_max) as u64 * weight;
        // A client must fill its free allowance before it can reserve, unless it has sent long frames before or
        // half of this one.
        let may_claim = have >= FREE_BYTES || wanted == whole;
        let claim = match self.frame_claim.take().filter(|claim| claim.covers(bytes)) {
            Some(claim) => claim,
            None => match may_claim.then(|| memory.try_claim(bytes)).flatten() {
                Some(claim) => Arc::new(claim),
                None if have < FREE_BYTES => {
                    if self.buf.capacity() < FREE_BYTES {
                        self.reallocate(FREE_BYTES, None);
                    }
                    return Poll::Ready(());
                }
                None => {
                    // Release the buffer's reservation first, so that the connection does not wait for its own
                    // memory.
                    self.claim = None;
                    Arc::new(ready!(memory.poll_claim(cx, bytes, &mut self.place)))
                }
            },
        };
        self.frame_claim = Some(claim.clone());
        self.reallocate(wanted, Some(claim));
        Poll::Ready(())
    }

    /// Ensures capacity for `additional` bytes. Reuses the current allocation if no frame still references it,
    /// and otherwise allocates a new buffer.
    fn reserve(&mut self, additional: usize) {
        if !self.buf.try_reclaim(additional) {
            let claim = self.claim.take().filter(|_| self.buf.len() > FREE_BYTES);
            self.reallocate(self.buf.len() + additional, claim);
        }
    }

    /// Shrinks the buffer to its contents, and releases the reservations if the contents fit in `FREE_BYTES`.
    fn shrink(&mut self) {
        let claim = self.claim.take().filter(|_| self.buf.len() > FREE_BYTES);
        if claim.is_none() {
            self.frame_claim = None;
        }
        self.reallocate(self.buf.len(), claim);
    }

    /// Moves the contents to a new buffer of exactly `capacity` bytes, covered by `reservation`. `BytesMut` on
    /// its own would double the capacity.
    fn reallocate(&mut self, capacity: usize, claim: Option<Arc<Claim>>) {
        let mut buf = BytesMut::with_capacity(capacity);
        buf.extend_from_slice(&self.buf);
        self.buf = buf;
        self.claim = claim;
    }
}

/// Removes `bytes` bytes at position `start` from `buf`, and shifts the remainder down.
fn remove(buf: &mut BytesMut, at: usize, bytes: usize) {
    if bytes > 0 {
        let end = buf.len();
        buf.copy_within(at + bytes..end, at);
        buf.truncate(end - bytes);
    }
}
