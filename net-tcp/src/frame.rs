//! From bytes to frames, in one buffer whose size follows the bytes that really arrived.
//!
//! A length prefix is a promise and costs nothing: the buffer grows with what was received, by doubling. Only a
//! connection that has sent frames of some size gets room for the next one of that size at once, so that a busy
//! producer's frames are read into place, without a second copy.
//!
//! A frame longer than [`FREE_BYTES`] is looked at as soon as its header is there: the service may leave out what it will
//! refuse anyway ([`Sift`]). The rest of it is read once its memory is claimed ([`crate::memory`]).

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

/// First size of a read buffer.
const READ_BYTES_MIN: usize = 4 << 10;
/// Largest frame whose like is given room at once.
const TRUSTED_BYTES_MAX: usize = 4 << 20;
/// The buffer of a client whose requests wait in the socket. It takes five batches of 64 KiB, which then reach the log in one write.
const WIDE_BYTES: usize = 384 << 10;
const PREFIX: usize = 4;
/// How much of a long frame must be there before it is looked at: key, version and correlation id.
const HEAD_BYTES_MIN: usize = 8;
/// How much of it is looked at. A longer header is read with its frame.
pub(crate) const HEAD_BYTES_MAX: usize = 1 << 10;
/// The memory that a request may take which is decoded as a whole, in multiples of its bytes (see
/// [`highwater_protocol::Reader::memory_max`]), its bytes included.
const DECODED_WEIGHT: u64 = 5;
/// In so many parts of the time that a long frame may take it is looked whether more of it comes.
const LOOKS: u32 = 20;
/// What must come of a long frame between two looks, unless it is shorter than so many of these: less would take too long.
const STEADY_BYTES: usize = 32 << 10;

#[derive(Debug)]
pub(crate) struct FrameReader {
    buf: BytesMut,
    /// Whom long frames ask for memory. Only those of clients do.
    memory: Option<Arc<RequestMemory>>,
    /// For the memory of `buf`, if it has more than each connection may.
    claim: Option<Arc<Claim>>,
    /// For all of the frame under way.
    frame_claim: Option<Arc<Claim>>,
    place: Option<Place>,
    long: Option<LongFrame>,
    frame_bytes_max: usize,
    /// How long a frame may take to come in while others wait for its memory.
    long_time_max: Duration,
    read_bytes_max: usize,
    /// How much to offer the next read when no frame is known to be under way.
    read_bytes: usize,
    /// The longest frame received since the buffer was last released, up to [`TRUSTED_BYTES_MAX`].
    trusted_bytes: usize,
    /// The last read has filled the buffer, although that had its full size.
    is_backlogged: bool,
    /// Released, and nothing read since: memory is held only while the stream is asked.
    quiet: bool,
}

/// A long frame under way whose header was read.
struct LongFrame {
    announced: i32,
    sift: Option<Box<dyn Sift>>,
    /// Where its body begins in the buffer.
    body_at: usize,
    /// Bytes still to come that are not kept.
    left_out: usize,
    /// What has come since the last look.
    received: usize,
    /// When to look whether others wait for its memory.
    look_at: Instant,
    /// When it has taken too long.
    ends_at: Instant,
    /// Nothing was read for a while, so that its time begins anew.
    is_excused: bool,
}

impl fmt::Debug for LongFrame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LongFrame({})", self.announced)
    }
}

/// A frame together with the claim on its memory.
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

    /// One whose long frames share this memory with others, and are looked at before they are whole.
    pub(crate) fn sharing(self, memory: Arc<RequestMemory>, long_time_max: Duration) -> Self {
        Self { memory: Some(memory), long_time_max, ..self }
    }

    /// Reads what the stream has, once. `Ready(0)` is its end.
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

    /// Takes bytes that were read elsewhere.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.buf.extend_from_slice(bytes);
    }

    /// The beginning of a long frame that nobody has looked at yet, without its length.
    pub(crate) fn unseen_head(&self) -> Result<Option<Bytes>, CloseReason> {
        let Some(length) = self.announced() else { return Ok(None) };
        let have = self.buf.len() - PREFIX;
        // One that is short, whole, or no frame at all is for `next_frame`.
        let is_long = usize::try_from(length).is_ok_and(|bytes| PREFIX + bytes > FREE_BYTES && bytes > have);
        if !is_long || self.long.is_some() || have < HEAD_BYTES_MIN {
            return Ok(None);
        }
        match OtherProtocol::of(&self.buf) {
            Some(protocol) => Err(CloseReason::OtherProtocol(protocol)),
            None => Ok(Some(Bytes::copy_from_slice(&self.buf[PREFIX..][..have.min(HEAD_BYTES_MAX)]))),
        }
    }

    /// Says what the long frame under way is: its header has so many bytes, and `sift` may leave out some of the others.
    pub(crate) fn seen(&mut self, header_bytes: usize, sift: Option<Box<dyn Sift>>) {
        let announced = self.announced().expect("its head was asked for");
        let now = Instant::now();
        self.long = Some(LongFrame {
            announced,
            sift,
            body_at: PREFIX + header_bytes,
            left_out: 0,
            // What is there already: it counts as steady until the second look.
            received: self.buf.len(),
            look_at: now + self.long_time_max / LOOKS,
            ends_at: now + self.long_time_max,
            is_excused: false,
        });
        self.leave_out_from(self.buf.len());
    }

    /// The next whole frame, without its length and without what was left out.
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
            // Its memory is its own: the next frame is not as long.
            self.shrink();
        }
        Ok(Some(Bytes::from_owner(Claimed { frame, _claim: claim })))
    }

    /// Whether a frame was begun.
    pub(crate) fn is_partial(&self) -> bool {
        !self.buf.is_empty()
    }

    /// Whether the frame under way waits for memory, and the peer for us.
    pub(crate) const fn waits_for_memory(&self) -> bool {
        self.place.is_some()
    }

    /// When to look whether others wait for the memory of the frame under way.
    pub(crate) fn look_at(&self) -> Option<Instant> {
        self.long.as_ref().filter(|_| self.claim.is_some()).map(|long| long.look_at)
    }

    /// Whether others wait for the memory of the frame under way, and it stands still or takes too long. Asked at
    /// [`FrameReader::look_at`].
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

    /// The peer is not to blame for what was not read until now.
    pub(crate) const fn excuse(&mut self) {
        if let Some(long) = &mut self.long {
            long.is_excused = true;
        }
    }

    fn is_memory_short(&self) -> bool {
        self.memory.as_ref().is_some_and(|memory| memory.is_short())
    }

    /// Whether the frame under way is announced as longer than any may be.
    pub(crate) fn is_too_long(&self) -> bool {
        self.announced()
            .and_then(|length| usize::try_from(length).ok())
            .is_some_and(|n| n > self.frame_bytes_max)
    }

    /// Refuses a frame that is too long for a client that has not logged in.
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

    /// Whether there is memory to release.
    pub(crate) fn is_spacious(&self) -> bool {
        !self.quiet
    }

    /// Gives the buffer's memory back, except for what is in it.
    pub(crate) fn release(&mut self) {
        self.quiet = true;
        self.read_bytes = READ_BYTES_MIN;
        self.trusted_bytes = 0;
        self.shrink();
    }

    /// The length that the buffer begins with.
    fn announced(&self) -> Option<i32> {
        self.buf.first_chunk::<PREFIX>().map(|prefix| i32::from_be_bytes(*prefix))
    }

    /// The length of the frame that begins the buffer, once its prefix is there.
    fn frame_bytes(&self) -> Result<Option<usize>, CloseReason> {
        let Some(length) = self.announced() else { return Ok(None) };
        let Ok(bytes) = usize::try_from(length) else { return Err(CloseReason::FrameLength(length)) };
        if bytes <= self.frame_bytes_max {
            return Ok(Some(bytes));
        }
        match &self.long {
            None if self.memory.is_some() && self.buf.len() < PREFIX + HEAD_BYTES_MIN => Ok(Some(bytes)),
            // The limit is for what is kept.
            Some(long) if long.sift.is_some() && self.buf.len() <= PREFIX + self.frame_bytes_max => {
                Ok(Some(bytes))
            }
            long => Err(CloseReason::FrameLength(long.as_ref().map_or(length, |long| long.announced))),
        }
    }

    /// Whether what comes next is not kept.
    fn is_dropping(&self) -> bool {
        self.long.as_ref().is_some_and(|long| long.left_out > 0)
    }

    /// Drops what is to be left out of the bytes from `from` on, which are new, and looks at the others.
    fn leave_out_from(&mut self, from: usize) {
        let Some(long) = &mut self.long else { return };
        let dropped = long.left_out.min(self.buf.len() - from);
        long.left_out -= dropped;
        remove(&mut self.buf, from, dropped);
        while long.left_out == 0
            && let Some(sift) = &mut long.sift
        {
            let length =
                i32::from_be_bytes(*self.buf.first_chunk().expect("the frame under way has a prefix"));
            let end = PREFIX + usize::try_from(length).expect("the frame under way has a length");
            let here = end.min(self.buf.len());
            let Some(cut) = sift.sift(&mut self.buf[long.body_at..here]) else { return };
            let at = long.body_at + cut.at;
            if at + cut.bytes > end {
                // More than the frame has: whoever decodes it will say so.
                long.sift = None;
                return;
            }
            let dropped = cut.bytes.min(here - at);
            remove(&mut self.buf, at, dropped);
            long.left_out = cut.bytes - dropped;
            let kept = i32::try_from(end - PREFIX - cut.bytes).expect("it is less than before");
            self.buf[..PREFIX].copy_from_slice(&kept.to_be_bytes());
        }
    }

    /// Makes room for the next read. Waits if that takes memory that others have.
    fn poll_room(&mut self, cx: &Context<'_>) -> Poll<()> {
        if self.buf.is_empty() && self.claim.is_some() && self.is_memory_short() {
            self.shrink();
        }
        if self.buf.is_empty() {
            // Back to the buffer's beginning while that is free: a frame that does not fit behind the last one is moved there.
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

    /// Takes a buffer for several short frames, if there is memory to spare.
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

    /// Makes the buffer `wanted` bytes large, for a frame that has `whole`.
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
        // Only who has sent long frames before, or half of this one, need not begin with what every connection has.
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
                    // Whoever waits must not wait for itself.
                    self.claim = None;
                    Arc::new(ready!(memory.poll_claim(cx, bytes, &mut self.place)))
                }
            },
        };
        self.frame_claim = Some(claim.clone());
        self.reallocate(wanted, Some(claim));
        Poll::Ready(())
    }

    /// Room for `additional` bytes: in this buffer if no slice of it is alive, else in a new one.
    fn reserve(&mut self, additional: usize) {
        if !self.buf.try_reclaim(additional) {
            let claim = self.claim.take().filter(|_| self.buf.len() > FREE_BYTES);
            self.reallocate(self.buf.len() + additional, claim);
        }
    }

    /// Keeps no more memory than what is in the buffer needs.
    fn shrink(&mut self) {
        let claim = self.claim.take().filter(|_| self.buf.len() > FREE_BYTES);
        if claim.is_none() {
            self.frame_claim = None;
        }
        self.reallocate(self.buf.len(), claim);
    }

    /// A buffer of exactly this capacity with the same content (`BytesMut` alone would double).
    fn reallocate(&mut self, capacity: usize, claim: Option<Arc<Claim>>) {
        let mut buf = BytesMut::with_capacity(capacity);
        buf.extend_from_slice(&self.buf);
        self.buf = buf;
        self.claim = claim;
    }
}

/// Takes `bytes` bytes at `at` out of a buffer.
fn remove(buf: &mut BytesMut, at: usize, bytes: usize) {
    if bytes > 0 {
        let end = buf.len();
        buf.copy_within(at + bytes..end, at);
        buf.truncate(end - bytes);
    }
}
