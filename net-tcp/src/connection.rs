//! The task of one client connection. It reads frames, passes them to the service in batches, and writes the
//! responses in request order.
//!
//! The task is a single hand-written future over one stream, without split halves or channels. A batch that the
//! service completes immediately is therefore read, handled and written without a wake-up in between. Each loop
//! iteration collects completed replies, writes, closes if due, dispatches buffered requests, reads and checks
//! deadlines, in that order. The task parks when an iteration makes no progress.
//!
//! Memory is bounded: reading pauses while too many requests or response bytes are pending, and an idle
//! connection releases its buffers.

use crate::close::CloseReason;
use crate::counters::ServerCounters;
use crate::frame::{FrameReader, HEAD_BYTES_MAX};
use crate::header::{HeaderParser, ParsedFrame};
use crate::limits::ServerLimits;
use crate::listener::Stream;
use crate::lockstep::{BusyPollPermits, LockstepDetector, SMALL_BYTES};
use crate::memory::RequestMemory;
use crate::order::RequestSequencer;
use crate::output::{BufferPool, ResponseWriter};
use crate::pending_connections::PendingConnectionPermit;
use crate::reply::{ConnectionSignal, Reply, ReplyKind, ReplyQueue};
use crate::service::{ConnCtx, LoginPhase, RequestBatch, Service, ServiceRequest};
use crate::yield_policy::{WakeSnapshot, WokenConnection, YieldPolicy};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::io::ErrorKind;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// The longest time for which a connection that `start_closing` is closing stays open to send its remaining
/// responses, for example after a protocol violation.
const LINGER: Duration = Duration::from_secs(1);
/// The number of bytes that a connection may receive in one poll of its task before it yields to other tasks;
/// the limit for sending is four times as much. Without a limit, a client that sends as fast as it is served
/// would occupy a worker thread for as long as the runtime allows, which is tens of milliseconds.
pub(crate) const POLL_BYTES_MAX: usize = 256 << 10;
/// The maximum number of consecutive non-blocking reads with which a connection busy-polls for its client's
/// next request before it yields to the runtime.
const BUSY_POLL_READS_MAX: u32 = 16;
/// How long a connection must be idle before it releases its buffers.
const RELEASE_AFTER: Duration = Duration::from_secs(1);

/// The delay between sending a connection's final response and closing it. kafka-python discards a response
/// that it reads together with the close.
const FINAL_RESPONSE_DELAY: Duration = Duration::from_millis(100);

/// The time within which a client must authenticate after it connects.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(30);

/// The close reason for an unauthenticated connection that was evicted to admit a newer one.
pub(crate) const EVICTED: CloseReason = CloseReason::Service(Cow::Borrowed(
    "the client had not authenticated when a newer connection needed its place",
));

/// The service, counters and resource pools that all connections of a server share.
pub(crate) struct ServerContext<S> {
    pub(crate) service: Arc<S>,
    pub(crate) counters: ServerCounters,
    pub(crate) pool: Arc<BufferPool>,
    pub(crate) busy_poll_permits: Arc<BusyPollPermits>,
    pub(crate) yield_policy: Arc<YieldPolicy>,
    pub(crate) request_memory: Arc<RequestMemory>,
    /// The server's start time. Requests are timestamped with the time that has elapsed since then.
    pub(crate) started: Instant,
}

impl<S> ServerContext<S> {
    /// Converts a tokio instant to the core crate's `Instant`, which here counts nanoseconds since the server
    /// started. Earlier instants map to zero.
    pub(crate) fn instant(&self, at: Instant) -> highwater_core::time::Instant {
        let nanos = at.saturating_duration_since(self.started).as_nanos();
        highwater_core::time::Instant::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// The timeouts and scheduled actions of a client connection. When one is due, `handle_deadline` closes the
/// connection, resumes reading after a throttle, releases idle buffers, or checks whether a large request has
/// stalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DeadlineKind {
    Close,
    Unmute,
    WriteStalled,
    FrameStalled,
    LongFrame,
    Idle,
    ReleaseBuffers,
    Authentication,
}

/// The state of a connection that accepts no more requests and closes once its responses are sent, or at a
/// deadline.
struct PendingClose {
    /// Whether the closing connection stays open until its close deadline even after all responses are sent, so
    /// that the client can read the last response before it sees the close.
    should_linger: bool,
    reason: CloseReason,
    deadline: Instant,
    /// Whether the closing connection also waits, until its close deadline, for the replies to requests that
    /// the service is still processing. If `false`, those replies are discarded.
    should_await_replies: bool,
}

/// The server's state for one client connection, driven by `run`.
///
/// A connection starts open. It is muted while `muted_until` is set, and then neither reads nor dispatches
/// requests. It is closing once `closing` is set, and ends when its responses are sent or the deadline passes.
/// I/O errors, timeouts and eviction end it immediately.
pub(crate) struct ServerConnection<T, S: Service> {
    stream: T,
    shared: Arc<ServerContext<S>>,
    limits: Arc<ServerLimits>,
    ctx: ConnCtx<S::State>,
    queue: ReplyQueue,
    headers: HeaderParser,
    frames: FrameReader,
    /// Parsed requests that the request handler (`Service`) has not taken yet. The connection does not read
    /// while any remain.
    pending: VecDeque<ServiceRequest>,
    order: RequestSequencer,
    output: ResponseWriter,
    /// A scratch buffer for the replies collected from the connection's `ReplyQueue`, reused to avoid
    /// allocations.
    completed_replies: Vec<Reply>,
    lockstep: LockstepDetector,
    /// The number of bytes received during the current poll of this task.
    poll_bytes: usize,
    /// A guard that lets this connection write its response before the connection that caused it continues,
    /// such as a fetch response that a produce request completed. The other connection's task pauses until the
    /// guard is dropped at the end of this task's poll. `None` unless a completed reply woke this task.
    wake_guard: Option<WokenConnection>,
    /// Registers the connection as unauthenticated, so that the server may evict it to admit a newer one.
    /// `None` once the client has authenticated, or if it does not have to.
    pending_permit: Option<PendingConnectionPermit>,
    closing: Option<PendingClose>,
    muted_until: Option<Instant>,
    connected_at: Instant,
    last_read_at: Instant,
    last_write_at: Instant,
    timer: DeadlineTimer,
}

impl<T: Stream, S: Service> ServerConnection<T, S> {
    pub(crate) fn new(
        stream: T,
        shared: Arc<ServerContext<S>>,
        limits: Arc<ServerLimits>,
        ctx: ConnCtx<S::State>,
        queue: ReplyQueue,
        pending_permit: Option<PendingConnectionPermit>,
    ) -> Self {
        let now = Instant::now();
        Self {
            stream,
            headers: HeaderParser::new(shared.service.api_table()),
            frames: FrameReader::new(limits.request_bytes_max, limits.read_buffer_bytes_max)
                .with_shared_memory(shared.request_memory.clone(), limits.long_request_time_max),
            output: ResponseWriter::new(shared.pool.clone()),
            lockstep: LockstepDetector::new(shared.busy_poll_permits.clone(), limits.lockstep_wait_max),
            shared,
            poll_bytes: 0,
            wake_guard: None,
            limits,
            ctx,
            queue,
            pending: VecDeque::new(),
            order: RequestSequencer::default(),
            completed_replies: Vec::new(),
            pending_permit,
            closing: None,
            muted_until: None,
            connected_at: now,
            last_read_at: now,
            last_write_at: now,
            timer: DeadlineTimer::default(),
        }
    }

    /// Serves the client connection until it closes. Returns the per-connection context, which the caller
    /// passes to `Service::disconnected`, and the reason for the close.
    pub(crate) async fn run(mut self) -> (ConnCtx<S::State>, CloseReason) {
        let reason = poll_fn(|cx| {
            let polled = self.poll(cx);
            self.wake_guard = None;
            polled
        })
        .await;
        (self.ctx, reason)
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<CloseReason> {
        self.poll_bytes = 0;
        loop {
            if self.check_eviction(cx) {
                return Poll::Ready(EVICTED);
            }
            let now = Instant::now();
            if let Err(reason) = self.send_responses(cx, now) {
                return Poll::Ready(reason);
            }
            if let Some(closing) = self.closing.take_if(|closing| {
                !closing.should_linger
                    && self.output.is_empty()
                    && !(closing.should_await_replies && self.queue.pending_count() > 0)
            }) {
                return Poll::Ready(closing.reason);
            }
            let snapshot = self.shared.yield_policy.snapshot();
            if self.dispatch_requests(now) {
                if self.should_yield_to_woken(snapshot, cx) {
                    return Poll::Pending;
                }
                continue;
            }
            // Yield only after dispatching, so that received data is handled while it is still in the CPU
            // cache.
            if self.poll_bytes >= POLL_BYTES_MAX {
                yield_to_runtime(cx);
                return Poll::Pending;
            }
            let progress = match self.poll_read(cx, now) {
                Poll::Pending => self.poll_deadline(cx, now),
                read => read,
            };
            match progress {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(reason)) => return Poll::Ready(reason),
                Poll::Pending if self.should_busy_poll(now) => {
                    if !self.busy_poll_read() {
                        yield_to_runtime(cx);
                        return Poll::Pending;
                    }
                }
                Poll::Pending if self.queue.park(cx.waker()) => return Poll::Pending,
                Poll::Pending => {}
            }
        }
    }

    /// Whether this connection's task should pause because its request woke other connections whose responses
    /// should go out first, as a produce wakes a waiting fetch. `before` holds the wake counters from before
    /// the request was dispatched. If `true`, the task is woken once one of those connections has been polled.
    ///
    /// Applies only to a single small request, because a pipelining client has more work to do.
    fn should_yield_to_woken(&self, before: WakeSnapshot, cx: &Context<'_>) -> bool {
        self.lockstep.has_single_small_request()
            && self.shared.yield_policy.register_waiter(before, cx.waker())
    }

    /// Whether to busy-poll the socket instead of parking the task: the connection is open, not throttled and
    /// has no request or response in progress, and its `LockstepDetector` expects the next request sooner than
    /// parking and waking would take.
    fn should_busy_poll(&mut self, now: Instant) -> bool {
        let is_between_requests = self.output.is_empty()
            && !self.frames.has_buffered_bytes()
            && self.closing.is_none()
            && self.muted_until.is_none()
            && self.queue.pending_count() == 0;
        is_between_requests && self.lockstep.should_busy_poll(now)
    }

    /// Tries a few non-blocking reads for the next request, and returns whether any bytes arrived. Reading
    /// directly is faster than a pass through the runtime, which would have to wake another worker that is
    /// blocked on socket events.
    fn busy_poll_read(&mut self) -> bool {
        let mut buf = [0; SMALL_BYTES];
        for _ in 0..BUSY_POLL_READS_MAX {
            match self.stream.read_now(&mut buf) {
                Ok(n @ 1..) => {
                    self.frames.push(&buf[..n]);
                    self.record_received(n, Instant::now());
                    return true;
                }
                Err(e) if e.kind() == ErrorKind::WouldBlock => std::hint::spin_loop(),
                // The next regular read reports the EOF or error soon enough.
                Ok(0) | Err(_) => return false,
            }
        }
        false
    }

    fn record_received(&mut self, n: usize, now: Instant) {
        self.last_read_at = now;
        self.poll_bytes += n;
        self.lockstep.record_read(now);
        self.shared.counters.bytes_in.fetch_add(n as u64, Relaxed);
    }

    /// Collects completed replies and any close or shutdown signal from the connection's reply queue, and
    /// writes as many response bytes as the socket accepts. Returns `Err` if the connection must close
    /// immediately.
    fn send_responses(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<(), CloseReason> {
        let (signal, wake_guard) = self.queue.take_completed(&mut self.completed_replies);
        self.wake_guard = self.wake_guard.take().or(wake_guard);
        match signal {
            Some(ConnectionSignal::Close(reason)) => return Err(reason),
            Some(ConnectionSignal::Drain(deadline)) => self.drain(deadline),
            None => {}
        }
        let mut completed_replies = std::mem::take(&mut self.completed_replies);
        self.shared.counters.replies.fetch_add(completed_replies.len() as u64, Relaxed);
        for reply in completed_replies.drain(..) {
            self.process_reply(reply, now)?;
        }
        self.completed_replies = completed_replies;
        self.write(cx, now)
    }

    fn process_reply(&mut self, reply: Reply, now: Instant) -> Result<(), CloseReason> {
        if self.closing.as_ref().is_some_and(|closing| !closing.should_await_replies) {
            self.queue.mark_sent(reply.frame_bytes());
            return Ok(());
        }
        if let Some(time) = reply.throttle {
            self.shared.counters.throttles.fetch_add(1, Relaxed);
            self.muted_until = self.muted_until.max(now.checked_add(time));
            self.queue.clear_throttled();
        }
        match reply.kind {
            ReplyKind::Send { head, parts, len } => {
                if self.output.is_empty() {
                    self.last_write_at = now;
                }
                if !self.output.push_frame(head, parts, len) {
                    return Err(CloseReason::ReplyTooLarge);
                }
            }
            ReplyKind::None => {}
            ReplyKind::Close(reason) => self.start_closing(reason, now, false),
        }
        if let Some(reason) = reply.close_after {
            self.pending.clear();
            self.closing = Some(PendingClose {
                reason: *reason,
                deadline: now + FINAL_RESPONSE_DELAY,
                should_await_replies: false,
                should_linger: true,
            });
        }
        Ok(())
    }

    fn write(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<(), CloseReason> {
        let mut written = 0;
        let polled = self.output.poll_write(cx, &mut self.stream, &mut written);
        if written > 0 {
            self.last_write_at = now;
            self.lockstep.record_write(written);
            self.queue.mark_sent(written);
            self.shared.counters.bytes_out.fetch_add(written, Relaxed);
        }
        match polled {
            Poll::Ready(result) => result,
            Poll::Pending => Ok(()),
        }
    }

    /// Starts a graceful shutdown: accepts no more requests, drops those that the service has not taken yet,
    /// and closes once the responses to the others are sent, or at `deadline`. Does nothing if the connection
    /// is already closing.
    fn drain(&mut self, deadline: Instant) {
        if self.closing.is_none() {
            // The service never saw these requests, so their slots must be completed here.
            for request in self.pending.drain(..) {
                self.queue.reply(request.slot, Reply::none());
            }
            self.closing = Some(PendingClose {
                reason: CloseReason::Shutdown,
                deadline,
                should_await_replies: true,
                should_linger: false,
            });
        }
    }

    /// Stops reading requests, and closes the connection once its responses are sent, or after `LINGER` at the
    /// latest. If `should_await_replies`, the requests that are already parsed are still served. Otherwise only
    /// the responses that are already queued for writing are sent.
    fn start_closing(&mut self, reason: CloseReason, now: Instant, should_await_replies: bool) {
        if !should_await_replies {
            self.pending.clear();
        }
        self.closing =
            Some(PendingClose { reason, deadline: now + LINGER, should_await_replies, should_linger: false });
    }

    /// Parses complete request frames, up to the limit of requests in flight, and passes them to
    /// `Service::handle`. Does nothing while the connection is throttled. Returns whether the service took a
    /// request or the connection started closing.
    fn dispatch_requests(&mut self, now: Instant) -> bool {
        if self.muted_until.is_some() {
            return false;
        }
        let was_open = self.closing.is_none();
        self.parse(now);
        if self.pending.is_empty() {
            return was_open && self.closing.is_some();
        }
        self.lockstep.record_requests(self.pending.len(), self.pending[0].body.len());
        let mut batch = RequestBatch::new(
            &mut self.pending,
            &mut self.order,
            &self.queue,
            self.limits.reply_bytes_unsent_max,
        );
        self.shared.service.handle(&mut self.ctx, &mut batch, &self.queue);
        let taken = batch.taken();
        if let Some(pause) = self.ctx.pause.take() {
            self.muted_until = self.muted_until.max(now.checked_add(pause));
        }
        self.shared.counters.requests.fetch_add(taken as u64, Relaxed);
        self.shared.counters.batches.fetch_add(u64::from(taken > 0), Relaxed);
        taken > 0 || (was_open && self.closing.is_some())
    }

    fn parse(&mut self, now: Instant) {
        if self.closing.is_some() || !self.frames.has_buffered_bytes() {
            return;
        }
        let free_slots = self.requests_in_flight_max().saturating_sub(self.queue.pending_count());
        let login = self.login_phase();
        for _ in 0..free_slots {
            let length_check = match login {
                Some(login) => self.frames.check_login_length(login.frame_bytes_max),
                None => Ok(()),
            };
            let frame = match length_check
                .and_then(|()| self.inspect_long_frame())
                .and_then(|()| self.frames.next_frame())
            {
                Ok(None) => return,
                Ok(Some(bytes)) if login.is_some_and(|login| login.is_raw_sasl) => {
                    Ok(ParsedFrame::raw_sasl(bytes))
                }
                Ok(Some(bytes)) => self.headers.parse(bytes),
                Err(reason) => Err(reason),
            };
            match frame {
                Ok(ParsedFrame::Request(header, body)) => {
                    let received_at = self.shared.instant(now);
                    let barrier = self.shared.service.barrier(header.api_key);
                    let slot = self.queue.open_slot();
                    self.pending.push_back(ServiceRequest { slot, header, body, received_at, barrier });
                }
                Ok(ParsedFrame::UnsupportedApiVersions { correlation_id }) => {
                    let response = self.headers.apis().unsupported_version_response(correlation_id);
                    self.queue.reply(self.queue.open_slot(), Reply::new(response));
                }
                // Serve the earlier requests, but nothing after this frame can be trusted.
                Err(reason) => return self.start_closing(reason, now, true),
            }
        }
    }

    /// Checks the header of a large request before its body has arrived, and starts the timeout for receiving
    /// that body. The request handler (`Service`) may supply a `RequestFilter`, which discards unneeded parts
    /// of the body as they arrive.
    ///
    /// Fails if the request's API is unsupported, or if the client is sending TLS or HTTP instead of Kafka's
    /// protocol. The connection then closes without reading the body. Does nothing unless the read buffer
    /// starts with an incomplete frame larger than `UNRESERVED_BYTES_MAX`.
    fn inspect_long_frame(&mut self) -> Result<(), CloseReason> {
        let Some(head) = self.frames.uninspected_head()? else { return Ok(()) };
        let head_bytes = head.len();
        match self.headers.parse(head) {
            Ok(ParsedFrame::Request(header, body)) => {
                let filter = self.shared.service.request_filter(&header);
                self.frames.start_long_frame(head_bytes - body.len(), filter);
            }
            // The header may still be incomplete.
            Err(CloseReason::Header) if head_bytes < HEAD_BYTES_MAX => {}
            Err(reason @ CloseReason::UnsupportedApi { .. }) if !self.frames.is_too_long() => {
                return Err(reason);
            }
            // `parse` handles these cases once the frame is complete or turns out to be too long.
            Ok(ParsedFrame::UnsupportedApiVersions { .. }) | Err(_) => {
                self.frames.start_long_frame(head_bytes, None);
            }
        }
        Ok(())
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<Result<(), CloseReason>> {
        if !self.can_read() {
            // The server has paused reading, so this time must not count towards the client's timeouts.
            self.last_read_at = now;
            self.frames.mark_paused();
            return Poll::Pending;
        }
        let read = self.frames.poll_read(cx, &mut self.stream);
        if self.frames.is_waiting_for_memory() {
            self.last_read_at = now;
            self.frames.mark_paused();
        }
        read.map(|read| match read {
            Ok(0) => {
                self.start_closing(CloseReason::PeerClosed, now, false);
                Ok(())
            }
            Ok(n) => {
                self.record_received(n, now);
                Ok(())
            }
            Err(e) => Err(CloseReason::Io(e.kind())),
        })
    }

    fn can_read(&self) -> bool {
        self.closing.is_none()
            && self.muted_until.is_none()
            && self.pending.is_empty()
            && self.queue.pending_count() < self.requests_in_flight_max()
            && self.queue.bytes_unsent() < self.limits.reply_bytes_unsent_max
    }

    fn requests_in_flight_max(&self) -> usize {
        if self.login_phase().is_some() { 1 } else { self.limits.requests_in_flight_max.max(1) }
    }

    /// Returns whether the server has evicted this unauthenticated connection to admit a newer one.
    ///
    /// Otherwise updates the connection's eviction priority. An authenticated connection becomes exempt. A
    /// connection whose client has sent data is evicted after the silent connections from the same address.
    fn check_eviction(&mut self, cx: &Context<'_>) -> bool {
        let Some(pending_permit) = &self.pending_permit else { return false };
        if pending_permit.poll_evicted(cx).is_ready() {
            return true;
        }
        if self.login_phase().is_none() {
            self.pending_permit = None;
        } else if self.last_read_at > self.connected_at {
            pending_permit.mark_data_received();
        }
        false
    }

    fn login_phase(&self) -> Option<LoginPhase> {
        self.shared.service.login_phase(&self.ctx.state)
    }

    /// Enforces the connection's timeouts, and runs its scheduled actions, such as resuming reads after a
    /// throttle or freeing idle buffers. Handles only the earliest deadline, and returns `Pending` if none is
    /// due yet. `Ready(Err)` means that the connection must close. `Ready(Ok)` means that an action ran or the
    /// timer fired, so the caller must poll again.
    fn poll_deadline(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<Result<(), CloseReason>> {
        let Some((deadline, kind)) = self.next_deadline() else { return Poll::Pending };
        if deadline <= now {
            return Poll::Ready(self.handle_deadline(kind));
        }
        self.timer.poll_until(cx, deadline).map(Ok)
    }

    /// Returns the time and kind of the connection's earliest timeout or scheduled action. Returns `None` if
    /// there is none, for example while the connection has no buffers to free and waits only for the request
    /// handler (`Service`).
    fn next_deadline(&self) -> Option<(Instant, DeadlineKind)> {
        let active_at = self.last_read_at.max(self.last_write_at);
        let after = |since: Instant, time: Duration, kind| Some((since.checked_add(time)?, kind));
        let peer_deadline = if !self.output.is_empty() {
            after(self.last_write_at, self.limits.write_stall_max, DeadlineKind::WriteStalled)
        } else if !self.can_read() {
            None
        } else if self.frames.has_buffered_bytes() {
            after(self.last_read_at, self.limits.idle_max, DeadlineKind::FrameStalled)
        } else if self.queue.pending_count() == 0 {
            after(active_at, self.limits.idle_max, DeadlineKind::Idle)
        } else {
            None
        };
        let has_buffers =
            self.frames.has_releasable_memory() || (self.output.is_empty() && self.output.capacity() > 0);
        let release =
            if has_buffers { after(active_at, RELEASE_AFTER, DeadlineKind::ReleaseBuffers) } else { None };
        let close = self.closing.as_ref().map(|closing| (closing.deadline, DeadlineKind::Close));
        let unmute = self.muted_until.map(|until| (until, DeadlineKind::Unmute));
        let long_frame =
            self.frames.next_check_at().filter(|_| self.can_read()).map(|at| (at, DeadlineKind::LongFrame));
        let login = self
            .login_phase()
            .and_then(|_| after(self.connected_at, AUTHENTICATION_TIMEOUT, DeadlineKind::Authentication));
        [peer_deadline, release, close, unmute, long_frame, login]
            .into_iter()
            .flatten()
            .min_by_key(|(deadline, _)| *deadline)
    }

    fn handle_deadline(&mut self, kind: DeadlineKind) -> Result<(), CloseReason> {
        match kind {
            DeadlineKind::Close => {
                return Err(self
                    .closing
                    .take()
                    .expect("only a closing connection has a close deadline")
                    .reason);
            }
            DeadlineKind::WriteStalled => return Err(CloseReason::WriteStalled),
            DeadlineKind::FrameStalled => return Err(CloseReason::FrameStalled),
            DeadlineKind::LongFrame if self.frames.check_stalled(Instant::now()) => {
                return Err(CloseReason::FrameStalled);
            }
            DeadlineKind::LongFrame => {}
            DeadlineKind::Idle => return Err(CloseReason::Idle),
            DeadlineKind::Authentication => {
                return Err(CloseReason::Service(
                    format!("the client has not authenticated within {AUTHENTICATION_TIMEOUT:?}").into(),
                ));
            }
            DeadlineKind::Unmute => self.muted_until = None,
            DeadlineKind::ReleaseBuffers => {
                self.frames.release();
                self.output.release();
                self.stream.release();
            }
        }
        Ok(())
    }
}

/// Schedules the current task to be polled again after all other ready tasks and pending socket events. The
/// caller must then return `Poll::Pending`.
///
/// Waking the task directly would notify a second worker thread every time; yielding does so only if that
/// worker is asleep and no other worker is searching for work. A self-pipe, which notifies no worker, was
/// tried: it used 1.4x less CPU for a client that sends one request at a time, but doubled its p99 and gained
/// nothing end to end.
pub(crate) fn yield_to_runtime(cx: &mut Context<'_>) {
    let first = pin!(tokio::task::yield_now()).poll(cx);
    assert!(first.is_pending(), "the first poll is the yield");
}

/// A timer for a frequently changing deadline that avoids rearming. If the deadline moves later, the timer is
/// rearmed only after the earlier deadline has fired. An armed timer is not polled again, because each poll of
/// a simulated timer adds a heap entry.
#[derive(Default)]
pub(crate) struct DeadlineTimer {
    sleep: Option<Pin<Box<Sleep>>>,
    waker: Option<Waker>,
}

impl DeadlineTimer {
    /// Waits for `deadline`. May return `Ready` early, so the caller must check the time again.
    pub(crate) fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if sleep.deadline() > deadline || sleep.is_elapsed() {
            sleep.as_mut().reset(deadline);
            self.waker = None;
        }
        if self.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            return Poll::Pending;
        }
        self.waker = Some(cx.waker().clone());
        sleep.as_mut().poll(cx)
    }
}
