//! An established peer connection and its task, which passes received frames to the handler and writes queued
//! frames.
//!
//! Like a client connection, a link is one hand-written future over one stream. Each step dequeues frames,
//! writes, reads and delivers, and then checks the timeouts. The task parks when a step makes no progress. A
//! poll runs a bounded number of steps, so that a peer that sends continuously cannot starve other tasks.
//!
//! A link has three states:
//! - Open: frames flow in both directions. An I/O error, end of stream or timeout ends the link directly.
//! - Closing: entered when the send queue is closed, or when the peer sends a malformed frame, a rejection or a
//!   stop message. The link writes its close message, if there is one, and discards what it reads.
//! - Ended: entered from closing when the peer closes the stream, the stream fails or the linger deadline
//!   passes.

use super::queue::OutgoingFrame;
use super::{PeerCounters, PeerOptions, SendQueue, TransportContext};
use crate::close::CloseReason;
use crate::connection::DeadlineTimer;
use crate::frame::FrameReader;
use crate::listener::Stream;
use crate::output::ResponseWriter;
use crate::reply::ReplyPart;
use highwater_client::Dial;
use highwater_core::ageing::ClockReport;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{
    AcceptedHandshake, FrameError, FrameFormat, FrameKind, HandshakeRejection, LinkMessage, PeerAddress,
    PeerHandler, PeerIdentity, TrafficClass,
};
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of write-and-read cycles that a peer connection's task runs in one poll before it yields
/// to other tasks.
const STEPS_PER_POLL_MAX: usize = 64;

/// The reason why a peer connection has ended or must end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LinkCloseReason {
    /// The peer closed the connection.
    PeerClosed,
    /// The peer announced that it is shutting down gracefully.
    PeerStopping,
    /// The peer sent a rejection after the handshake, for example because it received a malformed frame.
    RejectedByPeer(HandshakeRejection),
    /// The socket failed.
    Io(io::ErrorKind),
    /// The peer announced a frame length that is negative or above the limit of the connection's traffic class
    /// (control or bulk).
    FrameLength(i32),
    /// The peer sent bytes that do not decode as a frame.
    Frame(FrameError),
    /// No bytes arrived within the idle timeout.
    Idle,
    /// Writing made no progress within the idle timeout.
    WriteStalled,
    /// A newer connection with the same peer replaced this one, or the peer restarted.
    Superseded,
    /// The peer's address changed or was removed.
    AddressChanged,
    /// This node's transport is stopping, or its frame handler has been dropped.
    Stopped,
}

impl LinkCloseReason {
    /// Whether the peer or the network ended the connection, as happens when the peer's process dies.
    pub(super) const fn is_reset(&self) -> bool {
        matches!(self, Self::PeerClosed | Self::PeerStopping | Self::Io(_))
    }

    /// Whether the connection ended because the peer sent a malformed frame.
    pub(super) const fn is_corrupt(&self) -> bool {
        matches!(self, Self::FrameLength(_) | Self::Frame(_))
    }

    /// Returns the message that notifies the peer why the connection closes. Returns `None` unless this node is
    /// stopping or has received a malformed frame.
    fn close_message(&self) -> Option<LinkMessage> {
        match self {
            Self::Stopped => Some(LinkMessage::Stopping),
            Self::FrameLength(_) | Self::Frame(_) => {
                Some(LinkMessage::Rejected(HandshakeRejection::Malformed))
            }
            _ => None,
        }
    }
}

impl fmt::Display for LinkCloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PeerClosed => f.write_str("the peer closed it"),
            Self::PeerStopping => f.write_str("the peer is stopping"),
            Self::RejectedByPeer(HandshakeRejection::Malformed) => {
                f.write_str("the peer received a malformed frame")
            }
            Self::RejectedByPeer(rejection) => write!(f, "the peer rejected it: {rejection}"),
            Self::Io(kind) => write!(f, "socket error: {kind}"),
            Self::FrameLength(length) => {
                write!(f, "a frame of {length} bytes was announced, which its class does not allow")
            }
            Self::Frame(error) => error.fmt(f),
            Self::Idle => f.write_str("nothing was received within the idle timeout"),
            Self::WriteStalled => f.write_str("writing stalled"),
            Self::Superseded => f.write_str("a newer connection replaced it"),
            Self::AddressChanged => f.write_str("the node's address changed"),
            Self::Stopped => f.write_str("this node is stopping"),
        }
    }
}

/// The kinds of deadline that a peer connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinkTimeout {
    Close,
    KeepAlive,
    Idle,
    WriteStalled,
}

/// The state of a peer connection that is closing: it sends its close message, if it has one, and waits until
/// `deadline` for the peer to close.
struct ClosingState {
    close_reason: LinkCloseReason,
    deadline: Instant,
    has_shut_down: bool,
}

/// Receives the link messages that concern the peer table.
pub(super) trait LinkMessageSink: Send + Sync {
    /// Records a [`LinkMessage::ProbeReply`].
    fn report_probe_reply(&self, from: &PeerIdentity, challenger: [u8; 16], uptime: Duration);

    /// Records that `peer` has reportedly moved to `address`.
    fn report_address(&self, peer: BrokerId, address: PeerAddress);
}

/// An established connection to a peer, with its send queue, buffers and timers.
pub(super) struct PeerLink<T> {
    stream: T,
    peer: PeerIdentity,
    class: TrafficClass,
    format: FrameFormat,
    queue: Arc<SendQueue>,
    handler: Weak<dyn PeerHandler>,
    sink: Weak<dyn LinkMessageSink>,
    transport_started_at: Instant,
    /// When the local wall time is next sent. `None` on a bulk connection.
    report_time_at: Option<Instant>,
    /// Whether this is a control connection that has received no frame yet.
    is_awaiting_peer_time: bool,
    /// The part of the peer's next reported time that the peer does not trust.
    untrusted_ms: i64,
    /// The number of the last [`LinkMessage::Route`] on this connection.
    route: u64,
    /// The highest such number on any connection of this class with the same process.
    newest_route: Arc<AtomicU64>,
    options: PeerOptions,
    counters: Arc<PeerCounters>,
    frames: FrameReader,
    output: ResponseWriter,
    /// The number of bytes in `output` that have not been written to the stream yet.
    unwritten_bytes: u64,
    /// A scratch buffer for frames removed from the send queue, reused across steps.
    batch: Vec<OutgoingFrame>,
    closing: Option<ClosingState>,
    last_read_at: Instant,
    last_write_at: Instant,
    timer: DeadlineTimer,
}

impl<T: Stream> PeerLink<T> {
    /// Creates the state of a peer connection over a stream that has completed the handshake.
    pub(super) fn new<D: Dial>(
        shared: &Arc<TransportContext<D>>,
        stream: T,
        accepted: AcceptedHandshake,
        class: TrafficClass,
        queue: Arc<SendQueue>,
    ) -> Self {
        let now = Instant::now();
        let sink: Arc<dyn LinkMessageSink> = shared.clone();
        let newest_route = shared.peer_table.lock().newest_route(&accepted.peer, class);
        let is_control = class == TrafficClass::Control;
        Self {
            sink: Arc::downgrade(&sink),
            transport_started_at: shared.started_at,
            report_time_at: is_control.then_some(now),
            is_awaiting_peer_time: is_control,
            untrusted_ms: 0,
            route: 0,
            newest_route,
            stream,
            peer: accepted.peer,
            class,
            format: accepted.format,
            queue,
            handler: shared.handler.clone(),
            options: shared.options.clone(),
            counters: shared.counters.clone(),
            frames: FrameReader::new(class.frame_bytes_max(), shared.options.read_bytes_max),
            output: ResponseWriter::new(shared.pool.clone()),
            unwritten_bytes: 0,
            batch: Vec::new(),
            closing: None,
            last_read_at: now,
            last_write_at: now,
            timer: DeadlineTimer::default(),
        }
    }

    /// Sends and receives frames until the connection ends, and returns the reason.
    pub(super) async fn run(mut self) -> LinkCloseReason {
        let close_reason = poll_fn(|cx| self.poll(cx)).await;
        // Close the queue, so that senders can no longer enqueue frames for this connection.
        self.queue.close(close_reason.clone());
        let lost = self.queue.clear() as u64;
        self.counters.frames_lost.fetch_add(lost, Relaxed);
        if close_reason.is_corrupt() {
            self.counters.frames_corrupt.fetch_add(1, Relaxed);
        }
        close_reason
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<LinkCloseReason> {
        for _ in 0..STEPS_PER_POLL_MAX {
            match self.step(cx) {
                Ok(Poll::Ready(())) => {}
                Ok(Poll::Pending) if self.try_park(cx) => return Poll::Pending,
                Ok(Poll::Pending) => {}
                Err(close_reason) => return Poll::Ready(close_reason),
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Runs one cycle of the connection: dequeues frames, writes, reads and checks the timeouts. Returns
    /// `Pending` if nothing was read and no deadline has passed, and an error once the connection has ended.
    fn step(&mut self, cx: &mut Context<'_>) -> Result<Poll<()>, LinkCloseReason> {
        let now = Instant::now();
        self.dequeue_frames(now);
        self.write(cx, now)?;
        let progress = match self.poll_read(cx, now)? {
            Poll::Pending => self.poll_timeouts(cx, now)?,
            read => read,
        };
        Ok(progress)
    }

    /// Registers the waker with the send queue, and returns whether the connection's task can sleep. A closing
    /// connection ignores its queue, which would report forever that it is closed.
    fn try_park(&self, cx: &Context<'_>) -> bool {
        self.closing.is_some() || self.queue.park(cx.waker(), self.has_write_capacity())
    }

    /// Whether the write buffer can accept more frames. If not, frames stay in the send queue.
    fn has_write_capacity(&self) -> bool {
        self.unwritten_bytes < self.options.write_bytes_max
    }

    /// Buffers the local wall time if it is due. This needs no timer, because keep-alives wake the connection.
    fn report_time(&mut self, now: Instant) {
        // A keep-alive that is due goes first, because it also releases the buffers of an idle connection.
        let is_keep_alive_due = self.next_timeout().0 <= now && !self.is_awaiting_peer_time;
        if self.report_time_at.is_none_or(|at| at > now) || is_keep_alive_due || !self.has_write_capacity() {
            return;
        }
        self.report_time_at = Some(now + self.options.keep_alive_interval);
        if let Some(ClockReport { wall, untrusted_ms }) =
            self.handler.upgrade().and_then(|handler| handler.time_to_report())
        {
            if untrusted_ms > 0 {
                self.buffer_frame(LinkMessage::UntrustedTime(untrusted_ms).to_frame().into(), now);
            }
            self.buffer_frame(LinkMessage::WallTime(wall).to_frame().into(), now);
        }
    }

    fn dequeue_frames(&mut self, now: Instant) {
        if self.closing.is_some() {
            return;
        }
        self.report_time(now);
        let capacity = self.options.write_bytes_max.saturating_sub(self.unwritten_bytes);
        let mut batch = std::mem::take(&mut self.batch);
        let close_reason = self.queue.take(capacity, &mut batch);
        self.counters.frames_out.fetch_add(batch.len() as u64, Relaxed);
        for frame in batch.drain(..) {
            self.buffer_frame(frame, now);
        }
        self.batch = batch;
        if let Some(close_reason) = close_reason {
            self.close(close_reason, now);
        }
    }

    /// Encodes a frame and appends it to the write buffer.
    fn buffer_frame(&mut self, OutgoingFrame { frame, parts }: OutgoingFrame, now: Instant) {
        if self.output.is_empty() {
            self.last_write_at = now;
        }
        let head = self.format.encode_head_with(&frame, &parts);
        let parts: Vec<_> = frame.payload.into_iter().map(ReplyPart::Bytes).chain(parts).collect();
        let length = parts.iter().fold(head.len() as u64, |sum, part| sum + part.size());
        self.unwritten_bytes += 4 + length;
        assert!(self.output.push_frame(head, parts, length), "a checked frame is far below 2 GiB");
    }

    fn write(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<(), LinkCloseReason> {
        if self.output.is_empty() {
            return self.shut_down_if_closing(cx);
        }
        let mut written = 0;
        let polled = self.output.poll_write(cx, &mut self.stream, &mut written);
        if written > 0 {
            self.last_write_at = now;
            self.unwritten_bytes -= written;
            self.counters.bytes_out.fetch_add(written, Relaxed);
        }
        match polled {
            Poll::Ready(Ok(())) => {
                self.counters.flushes.fetch_add(1, Relaxed);
                self.last_write_at = now;
                self.shut_down_if_closing(cx)
            }
            Poll::Ready(Err(reason)) => Err(self.close_reason_for(&reason)),
            Poll::Pending => Ok(()),
        }
    }

    /// Shuts down the stream's write side if the connection is closing, and otherwise does nothing. Called once
    /// the write buffer, including the close message, is flushed.
    fn shut_down_if_closing(&mut self, cx: &mut Context<'_>) -> Result<(), LinkCloseReason> {
        let Some(closing) = self.closing.as_mut().filter(|closing| !closing.has_shut_down) else {
            return Ok(());
        };
        match Pin::new(&mut self.stream).poll_shutdown(cx) {
            Poll::Ready(Ok(())) => closing.has_shut_down = true,
            Poll::Ready(Err(_)) => return Err(closing.close_reason.clone()),
            Poll::Pending => {}
        }
        Ok(())
    }

    /// Converts a stream failure into the reason for closing the peer connection. A connection that is already
    /// closing keeps its original reason.
    fn close_reason_for(&self, reason: &CloseReason) -> LinkCloseReason {
        match (&self.closing, reason) {
            (Some(closing), _) => closing.close_reason.clone(),
            (None, CloseReason::Io(kind)) => LinkCloseReason::Io(*kind),
            (None, CloseReason::FrameLength(length)) => LinkCloseReason::FrameLength(*length),
            (None, _) => LinkCloseReason::Io(io::ErrorKind::Other),
        }
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<Poll<()>, LinkCloseReason> {
        let read = match self.frames.poll_read(cx, &mut self.stream) {
            Poll::Pending => return Ok(Poll::Pending),
            Poll::Ready(Ok(read)) => read,
            Poll::Ready(Err(error)) => return Err(self.close_reason_for(&CloseReason::Io(error.kind()))),
        };
        if read == 0 {
            let closing = self.closing.take();
            return Err(closing.map_or(LinkCloseReason::PeerClosed, |closing| closing.close_reason));
        }
        self.last_read_at = now;
        self.counters.bytes_in.fetch_add(read as u64, Relaxed);
        if self.closing.is_some() {
            // Read and discard the input. Closing a socket with unread data resets it, which could lose the
            // close message.
            self.frames = FrameReader::new(self.class.frame_bytes_max(), self.options.read_bytes_max);
        } else if let Err(close_reason) = self.deliver() {
            self.close(close_reason, now);
        }
        Ok(Poll::Ready(()))
    }

    /// Decodes all complete frames in the read buffer, and passes them to the node's frame handler, except for
    /// the transport's own messages (`LinkMessage`), which it applies itself. Returns an error if the
    /// connection must close.
    fn deliver(&mut self) -> Result<(), LinkCloseReason> {
        loop {
            let bytes = match self.frames.next_frame() {
                Ok(Some(bytes)) => bytes,
                Ok(None) => return Ok(()),
                Err(reason) => return Err(self.close_reason_for(&reason)),
            };
            let frame = self.format.decode(bytes).map_err(LinkCloseReason::Frame)?;
            self.counters.frames_in.fetch_add(1, Relaxed);
            if frame.kind == FrameKind::Link {
                if let Some(message) = LinkMessage::decode(&frame).map_err(LinkCloseReason::Frame)? {
                    self.apply(message)?;
                }
                continue;
            }
            if self.route < self.newest_route.load(Relaxed) {
                self.counters.frames_lost.fetch_add(1, Relaxed);
                continue;
            }
            let Some(handler) = self.handler.upgrade() else { return Err(LinkCloseReason::Stopped) };
            if std::mem::take(&mut self.is_awaiting_peer_time) {
                handler.on_peer_time(self.peer.id, None);
            }
            handler.on_frame(&self.peer, self.class, frame);
        }
    }

    /// Applies a message of the peer's transport. Returns an error if the connection must close.
    fn apply(&mut self, message: LinkMessage) -> Result<(), LinkCloseReason> {
        match message {
            LinkMessage::KeepAlive => {}
            LinkMessage::Route(route) => {
                self.route = route;
                self.newest_route.fetch_max(route, Relaxed);
            }
            LinkMessage::Stopping => return Err(LinkCloseReason::PeerStopping),
            LinkMessage::Rejected(rejection) => return Err(LinkCloseReason::RejectedByPeer(rejection)),
            LinkMessage::Moved { peer, to } => {
                if let Some(sink) = self.sink.upgrade() {
                    sink.report_address(peer, to);
                }
            }
            LinkMessage::UntrustedTime(ms) => self.untrusted_ms = ms,
            LinkMessage::WallTime(wall) => {
                self.is_awaiting_peer_time = false;
                let report = ClockReport { wall, untrusted_ms: std::mem::take(&mut self.untrusted_ms) };
                if let Some(handler) = self.handler.upgrade() {
                    handler.on_peer_time(self.peer.id, Some(report));
                }
            }
            LinkMessage::Probe { challenger } => {
                let reply =
                    LinkMessage::ProbeReply { challenger, uptime: self.transport_started_at.elapsed() };
                // If the queue is full, the peer probes again at the challenger's next attempt.
                let _ = self.queue.push(reply.to_frame().into());
            }
            LinkMessage::ProbeReply { challenger, uptime } => {
                if let Some(sink) = self.sink.upgrade() {
                    sink.report_probe_reply(&self.peer, challenger, uptime);
                }
            }
        }
        Ok(())
    }

    /// Starts to close the connection: stops accepting frames in both directions, and buffers the message that
    /// explains `close_reason` to the peer, if there is one.
    fn close(&mut self, close_reason: LinkCloseReason, now: Instant) {
        self.queue.close(close_reason.clone());
        let close_message = close_reason.close_message();
        let linger = if close_message.is_some() { self.options.linger_timeout } else { Duration::ZERO };
        if let Some(message) = close_message {
            self.buffer_frame(message.to_frame().into(), now);
        }
        self.closing = Some(ClosingState { close_reason, deadline: now + linger, has_shut_down: false });
    }

    /// Acts on the connection's earliest deadline if it has passed: buffers a keep-alive message and frees idle
    /// buffers, or returns the reason for ending the connection. Otherwise sets the timer for that deadline.
    fn poll_timeouts(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<Poll<()>, LinkCloseReason> {
        let (deadline, timeout) = self.next_timeout();
        if deadline > now {
            return Ok(self.timer.poll_until(cx, deadline));
        }
        match timeout {
            LinkTimeout::Close => {
                let closing = self.closing.take().expect("only a closing link has a close deadline");
                return Err(closing.close_reason);
            }
            LinkTimeout::Idle => return Err(LinkCloseReason::Idle),
            LinkTimeout::WriteStalled => return Err(LinkCloseReason::WriteStalled),
            LinkTimeout::KeepAlive => {
                self.buffer_frame(LinkMessage::KeepAlive.to_frame().into(), now);
                self.stream.release();
                self.frames.release();
                self.output.release();
            }
        }
        Ok(Poll::Ready(()))
    }

    fn next_timeout(&self) -> (Instant, LinkTimeout) {
        if let Some(closing) = &self.closing {
            return (closing.deadline, LinkTimeout::Close);
        }
        let idle = (self.last_read_at + self.options.idle_timeout, LinkTimeout::Idle);
        let write = if self.output.is_empty() {
            (self.last_write_at + self.options.keep_alive_interval, LinkTimeout::KeepAlive)
        } else {
            (self.last_write_at + self.options.idle_timeout, LinkTimeout::WriteStalled)
        };
        if write.0 < idle.0 { write } else { idle }
    }
}
