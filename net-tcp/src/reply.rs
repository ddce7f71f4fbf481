//! Replies to requests, and the per-connection queue that accepts them from any thread in any order and
//! releases them in request order.

use crate::close::CloseReason;
use crate::yield_policy::{WokenConnection, YieldPolicy};
use bytes::{Buf, Bytes};
pub use highwater_core::transport::{FilePart, PayloadPart as ReplyPart};
use parking_lot::{Mutex, MutexGuard};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::Waker;
use std::time::Duration;
use tokio::time::Instant;

/// A request's position in its connection's response order, counted from 0. It identifies the request when a
/// reply is submitted to the [`ReplyQueue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplySlot(pub u64);

/// A service's result for one request: a response to send, no response, or an instruction to close the
/// connection.
#[derive(Debug)]
pub struct Reply {
    pub(crate) kind: ReplyKind,
    pub(crate) throttle: Option<Duration>,
    /// If set, the connection closes for this reason, `FINAL_RESPONSE_DELAY` after it starts to send this
    /// response. It sends no later response.
    pub(crate) close_after: Option<Box<CloseReason>>,
}

#[derive(Debug)]
pub(crate) enum ReplyKind {
    Send { head: Bytes, parts: Vec<ReplyPart>, len: u64 },
    None,
    Close(CloseReason),
}

impl Reply {
    /// Creates a reply from an in-memory response: its header and body, without the length prefix.
    pub fn new(head: impl Into<Bytes>) -> Self {
        Self::with_parts(head, Vec::new())
    }

    /// Creates a reply whose response consists of `head` followed by `parts`. `head` holds the response header
    /// and the start of the body, without the length prefix.
    pub fn with_parts(head: impl Into<Bytes>, parts: Vec<ReplyPart>) -> Self {
        let head = head.into();
        let len = parts.iter().fold(head.len() as u64, |sum, part| sum.saturating_add(part.size()));
        Self { kind: ReplyKind::Send { head, parts, len }, throttle: None, close_after: None }
    }

    /// Creates a reply from an encoded response frame that consists of `head` followed by `parts`. Unlike in
    /// [`Reply::with_parts`], `head` starts with the 4-byte length prefix, as the protocol crate encodes it.
    /// This function drops the prefix, and the writer recomputes it.
    pub fn framed(mut head: Bytes, parts: Vec<ReplyPart>) -> Self {
        head.advance(head.len().min(4));
        Self::with_parts(head, parts)
    }

    /// Creates a reply that completes its request without sending a response, as for a produce with `acks=0`.
    pub fn none() -> Self {
        Self { kind: ReplyKind::None, throttle: None, close_after: None }
    }

    /// Creates a reply that closes the connection once the responses to all earlier requests have been sent.
    /// The client has at most a second to read them. Kafka also closes the connection for a malformed request
    /// body and for a failed produce with `acks=0`.
    pub fn close(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::close_with_reason(CloseReason::Service(reason.into()))
    }

    pub(crate) fn close_with_reason(reason: CloseReason) -> Self {
        Self { kind: ReplyKind::Close(reason), throttle: None, close_after: None }
    }

    /// Throttles the client: the response is sent immediately, and the connection then stops reading for `time`
    /// (KIP-219). The caller must also set `throttle_time_ms` in the response.
    #[must_use]
    pub fn throttled(mut self, time: Duration) -> Self {
        self.throttle = (!time.is_zero()).then_some(time);
        self
    }

    /// Makes this reply's response the last one on its connection. The connection starts to send the response,
    /// and closes after a short fixed delay that lets the client read it.
    #[must_use]
    pub fn then_close(self, reason: impl Into<Cow<'static, str>>) -> Self {
        Self { close_after: Some(Box::new(CloseReason::Service(reason.into()))), ..self }
    }

    /// Returns the size of the response in bytes, excluding the length prefix.
    pub fn len(&self) -> u64 {
        match &self.kind {
            ReplyKind::Send { len, .. } => *len,
            ReplyKind::None | ReplyKind::Close(_) => 0,
        }
    }

    /// Whether the reply has no response bytes to send.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the size of the response in bytes, including the length prefix, or 0 if there is no response.
    pub(crate) fn frame_bytes(&self) -> u64 {
        match &self.kind {
            ReplyKind::Send { len, .. } => len.saturating_add(4),
            ReplyKind::None | ReplyKind::Close(_) => 0,
        }
    }
}

/// A command from outside a connection's task to close the connection.
#[derive(Clone, Debug)]
pub(crate) enum ConnectionSignal {
    /// Close the connection immediately, for the given reason.
    Close(CloseReason),
    /// Accept no more requests, and close once the accepted requests have their responses, or at the given
    /// deadline.
    Drain(Instant),
}

/// Delivers replies to one connection, in request order. Cheap to clone. Its methods can be called from any
/// thread at any time, never block, and do nothing once the connection has closed.
#[derive(Clone)]
pub struct ReplyQueue {
    shared: Arc<ReplyQueueInner>,
}

struct ReplyQueueInner {
    yield_policy: Arc<YieldPolicy>,
    state: Mutex<ReplyQueueState>,
    /// The total size of the responses that are complete but not yet written to the socket.
    bytes_unsent: AtomicU64,
    /// Whether a queued reply throttles the client (KIP-219). While set, the service receives no further
    /// requests from this connection.
    throttled: AtomicBool,
}

#[derive(Default)]
struct ReplyQueueState {
    /// The position in the connection's response order (`ReplySlot`) of the oldest request whose reply has not
    /// been collected, which is the first entry in `slots`.
    first: u64,
    /// One entry per request whose reply the connection has not collected yet, in request order. An entry is
    /// `None` until its reply is submitted.
    slots: VecDeque<Option<Reply>>,
    signal: Option<ConnectionSignal>,
    /// The first and last `ReplySlot` of the earlier requests that must all have their replies before the
    /// connection's next request may start. `None` if no request is blocked.
    awaited: Option<(ReplySlot, ReplySlot)>,
    closed: bool,
    /// The waker of the connection's task. `Some` if and only if the task is parked.
    parked: Option<Waker>,
    /// Set when this queue wakes the parked connection task, until that task collects it. Other connections may
    /// wait for this guard to drop, so that the woken connection writes its response first.
    wake_guard: Option<WokenConnection>,
}

impl ReplyQueueState {
    fn has_pending_events(&self) -> bool {
        self.signal.is_some()
            || matches!(self.slots.front(), Some(Some(_)))
            || self.is_awaited_range_complete()
    }

    /// Whether the connection's next request is waiting for the replies to earlier requests, and all of those
    /// replies have now been submitted.
    fn is_awaited_range_complete(&self) -> bool {
        self.awaited.is_some_and(|(first, last)| self.is_range_complete(first, last))
    }

    fn is_range_complete(&self, first: ReplySlot, last: ReplySlot) -> bool {
        // Slots before `self.first` have already been completed and collected.
        let index = |slot: u64| {
            let index = usize::try_from(slot.saturating_sub(self.first)).unwrap_or(usize::MAX);
            index.min(self.slots.len())
        };
        self.slots.range(index(first.0)..index(last.0 + 1)).all(Option::is_some)
    }
}

impl fmt::Debug for ReplyQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.lock();
        f.debug_struct("ReplyQueue")
            .field("first", &state.first)
            .field("waiting", &state.slots.len())
            .field("closed", &state.closed)
            .finish()
    }
}

impl ReplyQueue {
    /// Creates the reply queue for a new connection. All queues of a server share one `yield_policy`.
    pub(crate) fn new(yield_policy: Arc<YieldPolicy>) -> Self {
        Self {
            shared: Arc::new(ReplyQueueInner {
                yield_policy,
                state: Mutex::default(),
                bytes_unsent: AtomicU64::new(0),
                throttled: AtomicBool::new(false),
            }),
        }
    }

    /// Submits the reply to the request in `slot`. Replies may be submitted in any order, and are sent in
    /// request order. A second reply to the same request, or a reply to a closed connection, is dropped.
    pub fn reply(&self, slot: ReplySlot, reply: Reply) {
        let mut state = self.lock();
        if state.closed {
            return;
        }
        let Some(index) = slot.0.checked_sub(state.first).and_then(|distance| usize::try_from(distance).ok())
        else {
            return;
        };
        let Some(entry @ None) = state.slots.get_mut(index) else { return };
        self.shared.bytes_unsent.fetch_add(reply.frame_bytes(), Relaxed);
        if reply.throttle.is_some() {
            self.shared.throttled.store(true, Relaxed);
        }
        *entry = Some(reply);
        if index == 0 || state.is_awaited_range_complete() {
            self.wake(state);
        }
    }

    /// Closes the connection immediately, discarding any unsent responses.
    pub fn close(&self, reason: impl Into<Cow<'static, str>>) {
        self.signal(ConnectionSignal::Close(CloseReason::Service(reason.into())));
    }

    /// Whether the connection has closed, so that further replies are dropped.
    pub fn is_closed(&self) -> bool {
        self.lock().closed
    }

    pub(crate) fn signal(&self, signal: ConnectionSignal) {
        let mut state = self.lock();
        if !state.closed {
            state.signal = Some(signal);
            self.wake(state);
        }
    }

    /// Appends an entry for the connection's next request to the response order, and returns the `ReplySlot`
    /// under which its reply must be submitted.
    pub(crate) fn open_slot(&self) -> ReplySlot {
        let mut state = self.lock();
        state.slots.push_back(None);
        ReplySlot(state.first + state.slots.len() as u64 - 1)
    }

    /// Returns whether all requests from `first` to `last` inclusive have their replies. If not, the connection
    /// is woken once they do.
    pub(crate) fn watch_range(&self, first: ReplySlot, last: ReplySlot) -> bool {
        let mut state = self.lock();
        let is_complete = state.is_range_complete(first, last);
        state.awaited = (!is_complete).then_some((first, last));
        is_complete
    }

    /// Returns the number of requests whose reply the connection has not collected yet.
    pub(crate) fn pending_count(&self) -> usize {
        self.lock().slots.len()
    }

    /// Moves the replies that can be sent now, those with no unanswered request before them, to `completed`.
    /// Returns the pending close or shutdown signal, if any.
    ///
    /// If this queue woke the connection's task, also returns a guard. The task must drop it after its poll, to
    /// resume the connections that waited for it to write first.
    pub(crate) fn take_completed(
        &self,
        completed: &mut Vec<Reply>,
    ) -> (Option<ConnectionSignal>, Option<WokenConnection>) {
        let mut state = self.lock();
        state.parked = None;
        if state.is_awaited_range_complete() {
            // The connection is awake and checks the range again itself.
            state.awaited = None;
        }
        while let Some(Some(_)) = state.slots.front() {
            completed.extend(state.slots.pop_front().flatten());
            state.first += 1;
        }
        (state.signal.take(), state.wake_guard.take())
    }

    /// Registers `waker` to be woken when a reply can be sent, a close or shutdown is signalled, or a request
    /// that waited for earlier replies may start. Returns `false`, without registering, if one of these has
    /// already happened.
    pub(crate) fn park(&self, waker: &Waker) -> bool {
        let mut state = self.lock();
        if state.has_pending_events() {
            return false;
        }
        match &mut state.parked {
            Some(parked) => parked.clone_from(waker),
            parked => *parked = Some(waker.clone()),
        }
        true
    }

    /// Returns the total size of the responses that are complete but not yet written to the socket.
    pub(crate) fn bytes_unsent(&self) -> u64 {
        self.shared.bytes_unsent.load(Relaxed)
    }

    /// Subtracts `bytes` from the count of unsent response bytes, after they were written or discarded.
    pub(crate) fn mark_sent(&self, bytes: u64) {
        self.shared.bytes_unsent.fetch_sub(bytes, Relaxed);
    }

    /// Whether a queued reply throttles the client (KIP-219), in which case no further requests of this
    /// connection should be handled.
    pub(crate) fn is_throttled(&self) -> bool {
        self.shared.throttled.load(Relaxed)
    }

    /// Records that the connection has applied a throttling reply and paused reading, so that `is_throttled`
    /// returns `false` until another such reply is queued.
    pub(crate) fn clear_throttled(&self) {
        self.shared.throttled.store(false, Relaxed);
    }

    /// Marks the connection as closed, and drops all queued and future replies.
    pub(crate) fn mark_closed(&self) {
        let discarded = {
            let mut state = self.lock();
            state.closed = true;
            state.parked = None;
            (std::mem::take(&mut state.slots), state.wake_guard.take())
        };
        // Drop outside the lock: dropping a part may close a file, and dropping the guard wakes other tasks.
        drop(discarded);
    }

    /// Releases the lock, and wakes the connection's task if it is parked.
    fn wake(&self, mut state: MutexGuard<'_, ReplyQueueState>) {
        if let Some(waker) = state.parked.take() {
            state.wake_guard = Some(self.shared.yield_policy.record_wake());
            drop(state);
            waker.wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, ReplyQueueState> {
        self.shared.state.lock()
    }
}
