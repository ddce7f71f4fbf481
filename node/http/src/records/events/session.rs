//! One open stream. Its connection pulls the events, so nothing is prepared for a client that does not read.

use super::{TICK, with_state};
use crate::records::caller::{BudgetShare, Caller};
use crate::records::{ChunkSource, Gateway, formats};
use bytes::Bytes;
use highwater_core::batch::Record;
use highwater_core::client::consumer::memory_size;
use highwater_core::ids::PartitionIndex;
use highwater_core::quota::QuotaKind;
use highwater_rest::events::{
    ControlEvent, FRAGMENT_BYTES, IdScope, RecordFingerprint, STALL_REPORT_DELAY, StallCause, StreamCursor,
    StreamId, StreamStep, end_event, retry_after, start_record,
};
use highwater_rest::formats::{DecodedRecord, RenderMode, StoredRecord};
use highwater_rest::key::ExactKeys;
use highwater_rest::{RestApiError, RestErrorCode};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// The approximate size of the records that one chunk contains.
const STEP_BYTES: usize = FRAGMENT_BYTES / 2;

/// The interval at which a blocked stream retries.
const BLOCKED_PAUSE: Duration = Duration::from_millis(400);

/// After waiting this long on a node without a controller, a stream ends, so that its client can try another node.
const DISCONNECTED_WAIT_MAX: Duration = Duration::from_secs(15);

/// Browsers reconnect after one to two times this, so that they do not all come at once.
const RECONNECT_MS: u64 = 750;

/// How long a new stream waits for the fingerprints of its first event id. Later ids get the missing ones.
const FINGERPRINT_WAIT_MAX: Duration = Duration::from_millis(500);

const NO_MEMORY_MESSAGE: &str = "Other streams are using this node's memory for large events.";

/// The parameters of a stream that the hub has opened.
pub(super) struct OpenedStream {
    pub(super) id: StreamId,
    pub(super) waker: Arc<Notify>,
    pub(super) scope: IdScope,
    pub(super) caller: Caller,
    pub(super) topic: Arc<str>,
    pub(super) render_mode: RenderMode,
    pub(super) exact_keys: ExactKeys,
    pub(super) is_reset: bool,
}

/// The response body of a stream. The future for the next chunk owns the session.
pub(super) struct StreamBody(Option<NextChunk>);

type NextChunk = Pin<Box<dyn Future<Output = Option<(Bytes, Box<Session>)>> + Send>>;

struct Session {
    gateway: Arc<Gateway>,
    stream: OpenedStream,
    _share: BudgetShare,
    phase: Phase,
    sent_at: Instant,
    /// The reason why available records cannot be sent, and the start of that delay.
    delay: Option<(String, Instant)>,
    /// The message and time of the last `waiting` event, until the stream resumes.
    reported_stall: Option<(String, Instant)>,
    is_behind: bool,
}

#[derive(Clone, Copy)]
enum Phase {
    New,
    Running,
    /// A large event is being sent in fragments, and this many bytes remain.
    Large(usize),
    Ended,
}

/// The result of polling the hub once.
enum SessionAction {
    Send(Bytes),
    /// Poll the hub again after this time, or when woken.
    Pause(Duration),
}

impl StreamBody {
    pub(super) async fn open(gateway: Arc<Gateway>, stream: OpenedStream, share: BudgetShare) -> Self {
        gateway.counters.streams.fetch_add(1, Ordering::Relaxed);
        let session = Box::new(Session {
            gateway,
            stream,
            _share: share,
            phase: Phase::New,
            sent_at: Instant::now(),
            delay: None,
            reported_stall: None,
            is_behind: false,
        });
        let _ = timeout(FINGERPRINT_WAIT_MAX, session.load_fingerprints()).await;
        Self::of(session)
    }

    fn of(mut session: Box<Session>) -> Self {
        Self(Some(Box::pin(async move {
            let chunk = session.next_chunk().await?;
            session.sent_at = Instant::now();
            Some((chunk, session))
        })))
    }
}

impl ChunkSource for StreamBody {
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let Some(next) = &mut self.0 else { return Poll::Ready(None) };
        let (chunk, session) = ready!(next.as_mut().poll(cx)).unzip();
        *self = session.map_or(Self(None), Self::of);
        Poll::Ready(chunk)
    }
}

impl Session {
    async fn load_fingerprints(&self) {
        while !with_state(&self.gateway, |state| state.hub.load_fingerprints(self.stream.id)) {
            self.stream.waker.notified().await;
        }
    }

    async fn next_chunk(&mut self) -> Option<Bytes> {
        if self.is_behind {
            // A stream with a backlog and a fast client never waits, and would starve other tasks.
            tokio::task::yield_now().await;
        }
        loop {
            let action = match self.phase {
                Phase::New => return Some(self.first_event()),
                Phase::Large(left) => return self.next_fragment(left),
                Phase::Ended => return None,
                Phase::Running => self.next_action().await,
            };
            match action {
                Ok(SessionAction::Send(chunk)) => return Some(chunk),
                Ok(SessionAction::Pause(Duration::ZERO)) => tokio::task::yield_now().await,
                Ok(SessionAction::Pause(pause)) => drop(timeout(pause, self.stream.waker.notified()).await),
                Err(error) => {
                    self.phase = Phase::Ended;
                    return Some(ControlEvent::Rejected(&error).encode(None).into());
                }
            }
        }
    }

    /// Returns the first event. Its id lets the client resume if the node dies before the first record.
    fn first_event(&mut self) -> Bytes {
        self.phase = Phase::Running;
        let pause = Duration::from_millis(RECONNECT_MS + self.stream.id.serial % RECONNECT_MS);
        let first = if self.stream.is_reset { ControlEvent::Reset } else { ControlEvent::Position };
        [retry_after(pause).as_bytes(), &self.event(&first)].concat().into()
    }

    fn event(&self, notice: &ControlEvent<'_>) -> Bytes {
        let cursor = self.gateway.streams.state.lock().hub.cursor(self.stream.id);
        notice.encode(cursor.map(|cursor| self.stream.scope.encode_id(&cursor)).as_deref()).into()
    }

    fn next_fragment(&mut self, left: usize) -> Option<Bytes> {
        let streams = &self.gateway.streams;
        let fragment = streams.outgoing.lock().next_fragment(self.stream.id, streams.now())?;
        self.phase = if fragment.len() < left { Phase::Large(left - fragment.len()) } else { Phase::Running };
        Some(fragment)
    }

    async fn next_action(&mut self) -> Result<SessionAction, RestApiError> {
        self.stream.caller.check_read(&self.stream.topic)?;
        if let Some(event) = self.stall_event()? {
            return Ok(SessionAction::Send(event));
        }
        let until_heartbeat = self.gateway.settings.stream_heartbeat.saturating_sub(self.sent_at.elapsed());
        let pause = match self.step().await? {
            // An id must not overtake a large event that it counts as sent.
            SessionAction::Pause(pause) if matches!(self.phase, Phase::Running) => pause.min(until_heartbeat),
            other => return Ok(other),
        };
        // The step may have ended a stall, which causes no wake-up.
        if let Some(event) = self.stall_event()? {
            return Ok(SessionAction::Send(event));
        }
        if until_heartbeat.is_zero() {
            return Ok(SessionAction::Send(self.event(&ControlEvent::Position)));
        }
        Ok(SessionAction::Pause(if self.reported_stall.is_some() {
            pause.min(DISCONNECTED_WAIT_MAX)
        } else {
            pause
        }))
    }

    /// Returns a `waiting` or `resumed` event if the stream's stall has changed.
    fn stall_event(&mut self) -> Result<Option<Bytes>, RestApiError> {
        let wait = with_state(&self.gateway, |state| state.hub.stall(self.stream.id));
        let is_leader_missing = wait
            .is_some_and(|it| matches!(it.cause, StallCause::LeaderUnavailable(_) | StallCause::NoLeader));
        let has_waited_long =
            self.reported_stall.as_ref().is_some_and(|(_, since)| since.elapsed() >= DISCONNECTED_WAIT_MAX);
        if is_leader_missing && has_waited_long && !self.gateway.node.membership().has_lease() {
            return Err(disconnected_error());
        }
        let delay = self.delay.as_ref().filter(|(_, since)| since.elapsed() >= STALL_REPORT_DELAY);
        let reason = delay.map(|(reason, _)| reason.clone()).or_else(|| wait.map(|wait| wait.to_string()));
        if reason.as_ref() == self.reported_stall.as_ref().map(|(reported_stall, _)| reported_stall) {
            return Ok(None);
        }
        let event = self.event(&reason.as_deref().map_or(ControlEvent::Resumed, ControlEvent::Waiting));
        self.reported_stall = reason.map(|reason| (reason, Instant::now()));
        Ok(Some(event))
    }

    async fn step(&mut self) -> Result<SessionAction, RestApiError> {
        let quota_pause = self.stream.caller.fetch_throttle_time();
        if !quota_pause.is_zero() {
            let reason = format!("{}.", self.stream.caller.quota_exceeded_message(QuotaKind::Fetch));
            return Ok(self.delayed(&reason, quota_pause.min(BLOCKED_PAUSE), Instant::now()));
        }
        let id = self.stream.id;
        let (step, searched_bytes) = with_state(&self.gateway, |state| {
            (state.hub.next_step(id, STEP_BYTES), state.hub.take_searched_bytes(id))
        });
        if searched_bytes > 0 {
            self.stream.caller.charge_read(searched_bytes);
        }
        let action = match step? {
            // Boxed, to keep the future of an idle stream small.
            StreamStep::Records { partition, records, cursor } => {
                return Ok(Box::pin(self.send(partition, records, cursor)).await);
            }
            StreamStep::Gap(gap) => SessionAction::Send(self.event(&ControlEvent::Gap(gap))),
            StreamStep::Scanned => SessionAction::Pause(Duration::ZERO),
            StreamStep::Blocked => {
                self.set_behind(true);
                SessionAction::Pause(BLOCKED_PAUSE)
            }
            StreamStep::Waiting => {
                self.set_behind(true);
                SessionAction::Pause(Duration::MAX)
            }
            StreamStep::CaughtUp => {
                self.set_behind(false);
                SessionAction::Pause(Duration::MAX)
            }
        };
        self.delay = None;
        Ok(action)
    }

    /// Encodes records as events, and rewinds the stream to before the first record that cannot be sent now.
    async fn send(
        &mut self,
        partition: PartitionIndex,
        records: Vec<(Record, RecordFingerprint)>,
        mut cursor: StreamCursor,
    ) -> SessionAction {
        let started_at = Instant::now();
        let start = cursor.position(partition);
        let prepared = self.prepare(partition, &records, &mut cursor).await;
        if !matches!(self.phase, Phase::Large(_)) {
            self.gateway.streams.outgoing.lock().remove(self.stream.id);
        }
        let count = prepared.as_ref().map_or(0, |(count, _)| *count);
        let reached = if count == 0 { start } else { cursor.position(partition) };
        if count < records.len()
            && let Some(position) = reached
        {
            self.gateway.streams.state.lock().hub.rewind(self.stream.id, partition, position);
        }
        match prepared {
            Ok((_, action)) => {
                self.delay = None;
                action
            }
            Err(error) => self.delayed(&error.message, TICK, started_at),
        }
    }

    /// Encodes a prefix of `records`, advances `cursor` past it, and returns its length, which is at least one.
    async fn prepare(
        &mut self,
        partition: PartitionIndex,
        records: &[(Record, RecordFingerprint)],
        cursor: &mut StreamCursor,
    ) -> Result<(usize, SessionAction), RestApiError> {
        let size = records.iter().map(|(record, _)| memory_size(record)).sum::<usize>();
        if size > STEP_BYTES / 2 {
            self.set_behind(true);
        }
        let streams = &self.gateway.streams;
        // Base64 and escapes make an event larger than its record.
        if size > FRAGMENT_BYTES && !streams.outgoing.lock().reserve(self.stream.id, 2 * size, streams.now())
        {
            return Err(RestApiError::new(RestErrorCode::Unavailable, NO_MEMORY_MESSAGE));
        }
        let mut text = Vec::with_capacity(FRAGMENT_BYTES.min(size + size / 2));
        let mut count = 0;
        let mut events = 0;
        for (record, fingerprint) in records {
            let length = text.len();
            match self.render(partition, record, &mut text).await {
                Ok(()) => count += 1,
                Err(error) if count == 0 => return Err(error),
                Err(_) => {
                    text.truncate(length);
                    break;
                }
            }
            cursor.advance(partition, record.offset, *fingerprint);
            if text.len() > length {
                end_event(Some(&self.stream.scope.encode_id(cursor)), &mut text);
                events += 1;
            }
            if text.len() > STEP_BYTES {
                break;
            }
        }
        let length = text.len();
        let action = if events == 0 {
            SessionAction::Pause(Duration::ZERO)
        } else if length <= FRAGMENT_BYTES {
            SessionAction::Send(text.into())
        } else if streams.outgoing.lock().store(self.stream.id, text, streams.now()) {
            self.phase = Phase::Large(length);
            SessionAction::Pause(Duration::ZERO)
        } else {
            return Err(RestApiError::new(RestErrorCode::Unavailable, NO_MEMORY_MESSAGE));
        };
        self.stream.caller.charge_read(length);
        self.gateway.counters.events_sent.fetch_add(events, Ordering::Relaxed);
        Ok((count, action))
    }

    /// Starts a record's event, unless its key only resembles that of the filter or of the caller's token.
    async fn render(
        &self,
        partition: PartitionIndex,
        record: &Record,
        out: &mut Vec<u8>,
    ) -> Result<(), RestApiError> {
        let render_mode = self.stream.render_mode;
        let borrowed = StoredRecord::new(&self.stream.topic, partition, record);
        if !self.stream.exact_keys.allows(record)
            || !formats::is_visible(&self.gateway, &self.stream.caller, borrowed).await?
        {
            return Ok(());
        }
        start_record(out);
        if memory_size(record) <= FRAGMENT_BYTES || borrowed.needs_schemas(render_mode) {
            return formats::render_record(&self.gateway, &self.stream.caller, render_mode, borrowed, out)
                .await;
        }
        // All streams of a topic get a large record at the same moment, and would hold up every other event.
        let _permit = self.gateway.streams.large_record_permit.acquire().await;
        let topic = self.stream.topic.clone();
        let record = record.clone();
        let mut text = out.clone();
        let write = move || {
            StoredRecord::new(&topic, partition, &record).write(
                render_mode,
                &DecodedRecord::default(),
                &mut text,
            );
            text
        };
        *out = self.gateway.offload_for(&self.stream.caller, write).await?;
        Ok(())
    }

    fn delayed(&mut self, reason: &str, pause: Duration, since: Instant) -> SessionAction {
        let since = self.delay.take().map_or(since, |(_, earlier)| earlier);
        self.delay = Some((reason.to_owned(), since));
        SessionAction::Pause(pause)
    }

    fn set_behind(&mut self, is_behind: bool) {
        let gauge = &self.gateway.counters.lagging_streams;
        if is_behind && !self.is_behind {
            gauge.fetch_add(1, Ordering::Relaxed);
        } else if self.is_behind && !is_behind {
            gauge.fetch_sub(1, Ordering::Relaxed);
        }
        self.is_behind = is_behind;
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.set_behind(false);
        self.gateway.counters.streams.fetch_sub(1, Ordering::Relaxed);
        let streams = &self.gateway.streams;
        streams.outgoing.lock().remove(self.stream.id);
        let mut state = streams.state.lock();
        state.wakers.remove(&self.stream.id.serial);
        state.hub.close(self.stream.id);
    }
}

pub(super) fn disconnected_error() -> RestApiError {
    RestApiError::new(
        RestErrorCode::Unavailable,
        "This node has lost contact with its cluster. Reconnect, to another node if you can.",
    )
}
