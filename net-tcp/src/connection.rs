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
use crate::counters::Counters;
use crate::courtesy::{Courtesy, Moment, WokenConnection};
use crate::frame::{FrameReader, HEAD_BYTES_MAX};
use crate::header::{Frame, HeaderParser};
use crate::limits::Limits;
use crate::listener::Stream;
use crate::lobby::Seat;
use crate::lockstep::{Lockstep, Places, SMALL_BYTES};
use crate::memory::RequestMemory;
use crate::order::Order;
use crate::output::{BufferPool, Output};
use crate::reply::{Reply, ReplyKind, ReplyQueue, Signal};
use crate::service::{ConnCtx, LoginPhase, Request, Requests, Service};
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

/// How long a closing connection may take to send its completed or nearly completed responses, for example
/// after a protocol violation.
const LINGER: Duration = Duration::from_secs(1);
/// The number of bytes that a connection may receive in one poll before it yields to other tasks; the limit for
/// sending is a multiple of it. Without a limit, a client that sends as fast as it is served would occupy a
/// worker for as long as the runtime allows, which is tens of milliseconds.
pub(crate) const TURN_BYTES_MAX: usize = 256 << 10;
/// The maximum number of non-blocking reads in one round of busy-polling for a client's next request.
const AWAKE_READS_MAX: u32 = 16;
/// How long a connection must be idle before it releases its buffers.
const RELEASE_AFTER: Duration = Duration::from_secs(1);

/// The delay between sending a connection's final response and closing it. kafka-python discards a response
/// that it reads together with the close.
const LAST_ANSWER_PAUSE: Duration = Duration::from_millis(100);

/// The time within which a client must authenticate after it connects.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(30);

/// The close reason for an unauthenticated connection that was evicted to admit a newer one.
pub(crate) const EVICTED: CloseReason = CloseReason::Service(Cow::Borrowed(
    "the client had not authenticated when a newer connection needed its place",
));

/// The service, counters and resource pools that all connections of a server share.
pub(crate) struct Shared<S> {
    pub(crate) service: Arc<S>,
    pub(crate) counters: Counters,
    pub(crate) pool: Arc<BufferPool>,
    pub(crate) lockstep_places: Arc<Places>,
    pub(crate) courtesy: Arc<Courtesy>,
    pub(crate) request_memory: Arc<RequestMemory>,
    /// The origin of the server's clock, which timestamps requests.
    pub(crate) started: Instant,
}

impl<S> Shared<S> {
    /// Converts a tokio instant to the server's clock, which counts from `started`.
    pub(crate) fn instant(&self, at: Instant) -> highwater_core::time::Instant {
        let nanos = at.saturating_duration_since(self.started).as_nanos();
        highwater_core::time::Instant::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// The kinds of deadline that a connection waits for. `handle_deadline` defines the action for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Alarm {
    Close,
    Unmute,
    WriteStalled,
    FrameStalled,
    LongFrame,
    Idle,
    Release,
    Login,
}

/// The state of a connection that accepts no more requests and closes once its responses are sent, or at a
/// deadline.
struct Closing {
    /// Whether the connection stays open until the deadline even after all responses are sent.
    lingers: bool,
    reason: CloseReason,
    deadline: Instant,
    /// Whether the close waits for the replies to requests that the service is still processing.
    awaits_replies: bool,
}

/// The server's state for one client connection, driven by `run`.
///
/// A connection starts open. It is muted while `muted_until` is set, and then neither reads nor dispatches
/// requests. It is closing once `closing` is set, and ends when its responses are sent or the deadline passes.
/// I/O errors, timeouts and eviction end it immediately.
pub(crate) struct Connection<T, S: Service> {
    stream: T,
    shared: Arc<Shared<S>>,
    limits: Arc<Limits>,
    ctx: ConnCtx<S::State>,
    queue: ReplyQueue,
    headers: HeaderParser,
    frames: FrameReader,
    /// Parsed requests that the service has not consumed yet.
    pending: VecDeque<Request>,
    order: Order,
    output: Output,
    /// A scratch buffer for the replies collected from the queue, reused to avoid allocations.
    finished: Vec<Reply>,
    lockstep: Lockstep,
    /// The number of bytes received during the current poll of this task.
    turn_bytes: usize,
    /// Present during a poll that was triggered by a reply. Dropping it at the end of the poll resumes the
    /// connections that yielded to this one.
    turn: Option<WokenConnection>,
    /// Registers the connection as unauthenticated and evictable. `None` once the client has authenticated.
    seat: Option<Seat>,
    closing: Option<Closing>,
    muted_until: Option<Instant>,
    connected_at: Instant,
    read_at: Instant,
    wrote_at: Instant,
    timer: Timer,
}

impl<T: Stream, S: Service> Connection<T, S> {
    pub(crate) fn new(
        stream: T,
        shared: Arc<Shared<S>>,
        limits: Arc<Limits>,
        ctx: ConnCtx<S::State>,
        queue: ReplyQueue,
        seat: Option<Seat>,
    ) -> Self {
        let now = Instant::now();
        Self {
            stream,
            headers: HeaderParser::new(shared.service.api_table()),
            frames: FrameReader::new(limits.request_bytes_max, limits.read_buffer_bytes_max)
                .sharing(shared.request_memory.clone(), limits.long_request_time_max),
            output: Output::new(shared.pool.clone()),
            lockstep: Lockstep::new(shared.lockstep_places.clone(), limits.lockstep_wait_max),
            shared,
            turn_bytes: 0,
            turn: None,
            limits,
            ctx,
            queue,
            pending: VecDeque::new(),
            order: Order::default(),
            finished: Vec::new(),
            seat,
            closing: None,
            muted_until: None,
            connected_at: now,
            read_at: now,
            wrote_at: now,
            timer: Timer::default(),
        }
    }

    /// Serves the connection until it closes. Returns its context and the reason for the close.
    pub(crate) async fn run(mut self) -> (ConnCtx<S::State>, CloseReason) {
        let reason = poll_fn(|cx| {
            let polled = self.poll(cx);
            self.turn = None;
            polled
        })
        .await;
        (self.ctx, reason)
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<CloseReason> {
        self.turn_bytes = 0;
        loop {
            if self.is_evicted(cx) {
                return Poll::Ready(EVICTED);
            }
            let now = Instant::now();
            if let Err(reason) = self.answer(cx, now) {
                return Poll::Ready(reason);
            }
            if let Some(closing) = self.closing.take_if(|closing| {
                !closing.lingers
                    && self.output.is_empty()
                    && !(closing.awaits_replies && self.queue.waiting() > 0)
            }) {
                return Poll::Ready(closing.reason);
            }
            let moment = self.shared.courtesy.now();
            if self.hand_over(now) {
                if self.lets_others_first(moment, cx) {
                    return Poll::Pending;
                }
                continue;
            }
            // Yield only after dispatching, so that received data is handled while it is still in the CPU
            // cache.
            if self.turn_bytes >= TURN_BYTES_MAX {
                step_back(cx);
                return Poll::Pending;
            }
            let moved = match self.poll_read(cx, now) {
                Poll::Pending => self.poll_clock(cx, now),
                read => read,
            };
            match moved {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(reason)) => return Poll::Ready(reason),
                Poll::Pending if self.stays_awake(now) => {
                    if !self.read_awake() {
                        step_back(cx);
                        return Poll::Pending;
                    }
                }
                Poll::Pending if self.queue.park(cx.waker()) => return Poll::Pending,
                Poll::Pending => {}
            }
        }
    }

    /// Whether this task should yield because the request just dispatched woke other connections, whose
    /// responses should go out first. If so, arranges a wake-up. Applies only to a single small request,
    /// because a pipelining client has more work to do.
    fn lets_others_first(&self, before: Moment, cx: &Context<'_>) -> bool {
        self.lockstep.is_asked() && self.shared.courtesy.waits(before, cx.waker())
    }

    /// Whether to busy-poll the socket, because the client's next request is likely to arrive sooner than
    /// parking and waking would take.
    fn stays_awake(&mut self, now: Instant) -> bool {
        let is_between_requests = self.output.is_empty()
            && !self.frames.is_partial()
            && self.closing.is_none()
            && self.muted_until.is_none()
            && self.queue.waiting() == 0;
        is_between_requests && self.lockstep.stays_awake(now)
    }

    /// Tries a few non-blocking reads for the next request, and returns whether any bytes arrived. Reading
    /// directly is faster than a pass through the runtime, which would have to wake another worker that is
    /// blocked on socket events.
    fn read_awake(&mut self) -> bool {
        let mut buf = [0; SMALL_BYTES];
        for _ in 0..AWAKE_READS_MAX {
            match self.stream.read_now(&mut buf) {
                Ok(n @ 1..) => {
                    self.frames.push(&buf[..n]);
                    self.received(n, Instant::now());
                    return true;
                }
                Err(e) if e.kind() == ErrorKind::WouldBlock => std::hint::spin_loop(),
                // The next regular read reports the EOF or error soon enough.
                Ok(0) | Err(_) => return false,
            }
        }
        false
    }

    fn received(&mut self, n: usize, now: Instant) {
        self.read_at = now;
        self.turn_bytes += n;
        self.lockstep.received(now);
        self.shared.counters.bytes_in.fetch_add(n as u64, Relaxed);
    }

    /// Collects completed replies and signals from the reply queue, and writes as much as the socket accepts.
    /// An error closes the connection.
    fn answer(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<(), CloseReason> {
        let (signal, turn) = self.queue.take(&mut self.finished);
        self.turn = self.turn.take().or(turn);
        match signal {
            Some(Signal::Close(reason)) => return Err(reason),
            Some(Signal::Drain(deadline)) => self.drain(deadline),
            None => {}
        }
        let mut finished = std::mem::take(&mut self.finished);
        self.shared.counters.replies.fetch_add(finished.len() as u64, Relaxed);
        for reply in finished.drain(..) {
            self.take_reply(reply, now)?;
        }
        self.finished = finished;
        self.write(cx, now)
    }

    fn take_reply(&mut self, reply: Reply, now: Instant) -> Result<(), CloseReason> {
        if self.closing.as_ref().is_some_and(|closing| !closing.awaits_replies) {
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
                    self.wrote_at = now;
                }
                if !self.output.push_frame(head, parts, len) {
                    return Err(CloseReason::ReplyTooLarge);
                }
            }
            ReplyKind::None => {}
            ReplyKind::Close(reason) => self.refuse(reason, now, false),
        }
        if let Some(reason) = reply.last {
            self.pending.clear();
            self.closing = Some(Closing {
                reason: *reason,
                deadline: now + LAST_ANSWER_PAUSE,
                awaits_replies: false,
                lingers: true,
            });
        }
        Ok(())
    }

    fn write(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<(), CloseReason> {
        let mut wrote = 0;
        let polled = self.output.poll_write(cx, &mut self.stream, &mut wrote);
        if wrote > 0 {
            self.wrote_at = now;
            self.lockstep.wrote(wrote);
            self.queue.mark_sent(wrote);
            self.shared.counters.bytes_out.fetch_add(wrote, Relaxed);
        }
        match polled {
            Poll::Ready(result) => result,
            Poll::Pending => Ok(()),
        }
    }

    /// Starts a graceful shutdown: accepts no more requests, and closes once the service has replied to those
    /// in progress, or at `deadline`.
    fn drain(&mut self, deadline: Instant) {
        if self.closing.is_none() {
            // The service never saw these requests, so their slots must be completed here.
            for request in self.pending.drain(..) {
                self.queue.reply(request.slot, Reply::none());
            }
            self.closing = Some(Closing {
                reason: CloseReason::Shutdown,
                deadline,
                awaits_replies: true,
                lingers: false,
            });
        }
    }

    /// Stops accepting requests, and closes the connection within `LINGER`, after sending the responses that
    /// are complete by then.
    fn refuse(&mut self, reason: CloseReason, now: Instant, awaits_replies: bool) {
        if !awaits_replies {
            self.pending.clear();
        }
        self.closing = Some(Closing { reason, deadline: now + LINGER, awaits_replies, lingers: false });
    }

    /// Parses complete frames within the in-flight limit and passes the requests to the service. Returns
    /// whether the service consumed a request or the connection started closing.
    fn hand_over(&mut self, now: Instant) -> bool {
        if self.muted_until.is_some() {
            return false;
        }
        let was_open = self.closing.is_none();
        self.parse(now);
        if self.pending.is_empty() {
            return was_open && self.closing.is_some();
        }
        self.lockstep.asked(self.pending.len(), self.pending[0].body.len());
        let mut batch = Requests::new(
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
        if self.closing.is_some() || !self.frames.is_partial() {
            return;
        }
        let room = self.requests_in_flight_max().saturating_sub(self.queue.waiting());
        let login = self.login_phase();
        for _ in 0..room {
            let looked = match login {
                Some(login) => self.frames.check_login_length(login.frame_bytes_max),
                None => Ok(()),
            };
            let frame = match looked.and_then(|()| self.look_ahead()).and_then(|()| self.frames.next_frame())
            {
                Ok(None) => return,
                Ok(Some(bytes)) if login.is_some_and(|login| login.is_bare) => Ok(Frame::bare(bytes)),
                Ok(Some(bytes)) => self.headers.parse(bytes),
                Err(reason) => Err(reason),
            };
            match frame {
                Ok(Frame::Request(header, body)) => {
                    let received_at = self.shared.instant(now);
                    let holds_back = self.shared.service.holds_back(header.api_key);
                    let slot = self.queue.open_slot();
                    self.pending.push_back(Request { slot, header, body, received_at, holds_back });
                }
                Ok(Frame::UnsupportedApiVersions { correlation_id }) => {
                    let answer = self.headers.apis().unsupported_version_answer(correlation_id);
                    self.queue.reply(self.queue.open_slot(), Reply::new(answer));
                }
                // Serve the earlier requests, but nothing after this frame can be trusted.
                Err(reason) => return self.refuse(reason, now, true),
            }
        }
    }

    /// Parses the header of a long frame before the body has arrived. An unsupported API closes the connection
    /// before the rest is read. Otherwise the service may supply a filter that discards unneeded parts of the
    /// body.
    fn look_ahead(&mut self) -> Result<(), CloseReason> {
        let Some(head) = self.frames.unseen_head()? else { return Ok(()) };
        let head_bytes = head.len();
        match self.headers.parse(head) {
            Ok(Frame::Request(header, body)) => {
                let sift = self.shared.service.sift(&header);
                self.frames.seen(head_bytes - body.len(), sift);
            }
            // The header may still be incomplete.
            Err(CloseReason::Header) if head_bytes < HEAD_BYTES_MAX => {}
            Err(reason @ CloseReason::UnsupportedApi { .. }) if !self.frames.is_too_long() => {
                return Err(reason);
            }
            // `parse` handles these cases once the frame is complete or turns out to be too long.
            Ok(Frame::UnsupportedApiVersions { .. }) | Err(_) => self.frames.seen(head_bytes, None),
        }
        Ok(())
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<Result<(), CloseReason>> {
        if !self.may_read() {
            // The server has paused reading, so this time must not count towards the client's timeouts.
            self.read_at = now;
            self.frames.excuse();
            return Poll::Pending;
        }
        let read = self.frames.poll_read(cx, &mut self.stream);
        if self.frames.waits_for_memory() {
            self.read_at = now;
            self.frames.excuse();
        }
        read.map(|read| match read {
            Ok(0) => {
                self.refuse(CloseReason::PeerClosed, now, false);
                Ok(())
            }
            Ok(n) => {
                self.received(n, now);
                Ok(())
            }
            Err(e) => Err(CloseReason::Io(e.kind())),
        })
    }

    fn may_read(&self) -> bool {
        self.closing.is_none()
            && self.muted_until.is_none()
            && self.pending.is_empty()
            && self.queue.waiting() < self.requests_in_flight_max()
            && self.queue.bytes_unsent() < self.limits.reply_bytes_unsent_max
    }

    fn requests_in_flight_max(&self) -> usize {
        if self.login_phase().is_some() { 1 } else { self.limits.requests_in_flight_max.max(1) }
    }

    /// Whether this connection was evicted to admit a newer one. Also updates its eviction rank, and releases
    /// its permit once the client has authenticated, after which it cannot be evicted.
    fn is_evicted(&mut self, cx: &Context<'_>) -> bool {
        let Some(seat) = &self.seat else { return false };
        if seat.poll_evicted(cx).is_ready() {
            return true;
        }
        if self.login_phase().is_none() {
            self.seat = None;
        } else if self.read_at > self.connected_at {
            seat.note_speech();
        }
        false
    }

    fn login_phase(&self) -> Option<LoginPhase> {
        self.shared.service.login_phase(&self.ctx.state)
    }

    /// Handles the earliest deadline if it has passed, and otherwise arms the timer for it.
    fn poll_clock(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<Result<(), CloseReason>> {
        let Some((deadline, alarm)) = self.next_alarm() else { return Poll::Pending };
        if deadline <= now {
            return Poll::Ready(self.ring(alarm));
        }
        self.timer.poll_until(cx, deadline).map(Ok)
    }

    /// Returns the connection's earliest deadline and its kind. Returns `None` if the connection is waiting
    /// only for the service.
    fn next_alarm(&self) -> Option<(Instant, Alarm)> {
        let active_at = self.read_at.max(self.wrote_at);
        let after = |since: Instant, time: Duration, alarm| Some((since.checked_add(time)?, alarm));
        let waits_for_peer = if !self.output.is_empty() {
            after(self.wrote_at, self.limits.write_stall_max, Alarm::WriteStalled)
        } else if !self.may_read() {
            None
        } else if self.frames.is_partial() {
            after(self.read_at, self.limits.idle_max, Alarm::FrameStalled)
        } else if self.queue.waiting() == 0 {
            after(active_at, self.limits.idle_max, Alarm::Idle)
        } else {
            None
        };
        let holds_buffers =
            self.frames.is_spacious() || (self.output.is_empty() && self.output.capacity() > 0);
        let release = if holds_buffers { after(active_at, RELEASE_AFTER, Alarm::Release) } else { None };
        let close = self.closing.as_ref().map(|closing| (closing.deadline, Alarm::Close));
        let unmute = self.muted_until.map(|until| (until, Alarm::Unmute));
        let long_frame = self.frames.look_at().filter(|_| self.may_read()).map(|at| (at, Alarm::LongFrame));
        let login = self.login_phase().and_then(|_| after(self.connected_at, LOGIN_TIME_MAX, Alarm::Login));
        [waits_for_peer, release, close, unmute, long_frame, login]
            .into_iter()
            .flatten()
            .min_by_key(|(deadline, _)| *deadline)
    }

    fn ring(&mut self, alarm: Alarm) -> Result<(), CloseReason> {
        match alarm {
            Alarm::Close => return Err(self.closing.take().expect("only a closing connection has a close deadline").reason),
            Alarm::WriteStalled => return Err(CloseReason::WriteStalled),
            Alarm::FrameStalled => return Err(CloseReason::FrameStalled),
            Alarm::LongFrame if self.frames.holds_up_others(Instant::now()) => {
                return Err(CloseReason::FrameStalled);
            }
            Alarm::LongFrame => {}
            Alarm::Idle => return Err(CloseReason::Idle),
            Alarm::Login => {
                return Err(CloseReason::Service(
                    format!("the client has not authenticated within {LOGIN_TIME_MAX:?}").into(),
                ));
            }
            Alarm::Unmute => self.muted_until = None,
            Alarm::Release => {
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
/// Waking the task directly would notify a second worker every time; yielding does so only if that worker is
/// asleep and no other worker is searching for work. A self-pipe, which notifies no worker, was tried: it used
/// 1.4x less CPU for a lockstep client, but doubled its p99 and gained nothing end to end.
pub(crate) fn step_back(cx: &mut Context<'_>) {
    let first = pin!(tokio::task::yield_now()).poll(cx);
    assert!(first.is_pending(), "the first poll is the yield");
}

/// A timer for a frequently changing deadline that avoids rearming. If the deadline moves later, the timer is
/// rearmed only after the earlier deadline has fired. An armed timer is not polled again, because each poll of
/// a simulated timer adds a heap entry.
#[derive(Default)]
pub(crate) struct Timer {
    sleep: Option<Pin<Box<Sleep>>>,
    waker: Option<Waker>,
}

impl Timer {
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
