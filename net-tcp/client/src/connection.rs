//! One connection to one broker: typed requests, pipelined, answered in order.
//!
//! A task owns the stream and both directions of it. Handles are cheap to clone; when the last is dropped, the
//! connection closes. A request that is not answered in time ends the connection, as in Kafka's own clients: all
//! behind it on the same stream would be late, too.

use super::{Call, ClientError, Dial, Login};
use crate::frames::Frames;
use crate::stream::Stream;
use bytes::Bytes;
use highwater_core::sync::{Mutex, MutexGuard};
use highwater_protocol::messages::{
    ApiVersionsRequest, MirrorRequest, MirrorResponse, RestoreRequest, RestoreResponse,
    SchemaRegistryRequest, SchemaRegistryResponse,
};
use highwater_protocol::{ApiKey, EncodeError, ErrorCode, Message, Request, decode_response, request_frame};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout};

/// What every connection of a client has in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientOptions {
    /// What the client calls itself in every request.
    pub client_id: String,
    /// Longest wait for a connection to be made (`socket.connection.setup.timeout.ms`).
    pub connect_max: Duration,
    /// Longest wait for an answer (`request.timeout.ms`).
    pub request_max: Duration,
    /// Requests under way on one connection; more wait for their turn.
    pub requests_in_flight_max: usize,
    /// Longest answer taken.
    pub response_bytes_max: usize,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            client_id: "highwater".into(),
            connect_max: Duration::from_secs(10),
            request_max: Duration::from_secs(30),
            requests_in_flight_max: 64,
            response_bytes_max: 256 << 20,
        }
    }
}

/// A handle to one connection.
#[derive(Clone, Debug)]
pub struct Connection {
    shared: Arc<Shared>,
    frames: mpsc::UnboundedSender<Bytes>,
    versions: Arc<BTreeMap<i16, (i16, i16)>>,
}

#[derive(Debug)]
struct Shared {
    options: ClientOptions,
    /// Bounds what is under way, and with it the queue of frames.
    room: Arc<Semaphore>,
    calls: Mutex<Calls>,
    overdue: Notify,
    ended: Notify,
}

#[derive(Debug, Default)]
struct Calls {
    correlation_id_next: i32,
    /// Who waits, in the order sent: answers come in that order (Kafka's protocol guide).
    waiting: VecDeque<Waiting>,
    ended: Option<ClientError>,
    /// Requests that wait for the end of a new login, during which a broker takes no others.
    held: Option<Vec<(Bytes, Option<Waiting>)>>,
}

#[derive(Debug)]
struct Waiting {
    correlation_id: i32,
    /// None for a request that is not Kafka's.
    key: Option<ApiKey>,
    since: Instant,
    answer: oneshot::Sender<Result<Bytes, ClientError>>,
    /// Held until answered, whether or not the caller still waits.
    _room: OwnedSemaphorePermit,
}

/// A request that is sent and not yet answered.
#[derive(Debug)]
#[must_use = "the answer may be an error"]
pub struct Pending<R> {
    answer: Answer,
    version: i16,
    request: PhantomData<fn() -> R>,
}

/// The part of a [`Pending`] that is the same for all requests.
#[derive(Debug)]
struct Answer {
    frame: oneshot::Receiver<Result<Bytes, ClientError>>,
    deadline: Instant,
    shared: Arc<Shared>,
}

impl Connection {
    /// Connects to a broker and learns what it speaks.
    pub async fn connect<D: Dial>(
        dial: &D,
        host: &str,
        port: u16,
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        let connect_max = options.connect_max;
        let connected = async {
            let connection = Self::open(dial.dial(host, port).await?, options).await?;
            if let Some(login) = dial.login() {
                connection.log_in(login).await?;
            }
            Ok(connection)
        };
        timeout(connect_max, connected).await.map_err(|_| ClientError::TimedOut)?
    }

    /// Speaks on a stream that is connected already, and learns what the broker speaks.
    pub async fn open<S: Stream>(stream: S, options: ClientOptions) -> Result<Self, ClientError> {
        let shared = Arc::new(Shared {
            room: Arc::new(Semaphore::new(options.requests_in_flight_max.max(1))),
            options,
            calls: Mutex::default(),
            overdue: Notify::new(),
            ended: Notify::new(),
        });
        let (frames, queue) = mpsc::unbounded_channel();
        tokio::spawn(drive(stream, queue, shared.clone()));
        Self::negotiated(shared, frames).await
    }

    fn negotiated(shared: Arc<Shared>, frames: mpsc::UnboundedSender<Bytes>) -> Call<'static, Self> {
        Box::pin(async move {
            let first = ApiVersionsRequest::VERSIONS.max;
            let versions = BTreeMap::from([(ApiKey::ApiVersions.code(), (0, first))]);
            let mut connection = Self { shared, frames, versions: Arc::new(versions) };
            connection.versions = Arc::new(connection.negotiate().await?);
            Ok(connection)
        })
    }

    /// Logs in, and again before each session ends (KIP-368).
    pub fn log_in<'a>(
        &'a self,
        login: &'a Login,
    ) -> Pin<Box<dyn Future<Output = Result<(), ClientError>> + Send + 'a>> {
        Box::pin(async move {
            self.shared.calls().held = Some(Vec::new());
            let lifetime = login.run(self).await.inspect_err(|error| self.shared.end(error.clone()))?;
            let mut calls = self.shared.calls();
            for (frame, waiting) in calls.held.take().into_iter().flatten() {
                self.enqueue(&mut calls, frame, waiting)?;
            }
            if let Some(lifetime) = lifetime {
                self.log_in_after(lifetime / 4 * 3, login.clone());
            }
            Ok(())
        })
    }

    fn log_in_after(&self, time: Duration, login: Login) {
        let (shared, frames, versions) =
            (self.shared.clone(), self.frames.downgrade(), self.versions.clone());
        tokio::spawn(async move {
            if timeout(time, shared.ended.notified()).await.is_err()
                && let Some(frames) = frames.upgrade()
            {
                // A failure ends the connection, and its callers hear why.
                let _ = Self { shared, frames, versions }.log_in(&login).await;
            }
        });
    }

    /// Called under the lock, so that frames and those who wait are in one order.
    fn enqueue(&self, calls: &mut Calls, frame: Bytes, waiting: Option<Waiting>) -> Result<(), ClientError> {
        if let Some(held) = &mut calls.held
            && !waiting.as_ref().is_some_and(|waiting| waiting.key.is_some_and(is_login))
        {
            held.push((frame, waiting));
            return Ok(());
        }
        calls.waiting.extend(waiting);
        self.frames.send(frame).map_err(|_| ClientError::Closed)
    }

    /// Asks in the newest version and, if the broker is older, in the newest of its own (KIP-511).
    async fn negotiate(&self) -> Result<BTreeMap<i16, (i16, i16)>, ClientError> {
        let request = ApiVersionsRequest {
            client_software_name: SchemaRegistryRequest::SOFTWARE.into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
        };
        let newest = ApiVersionsRequest::VERSIONS.max;
        let frame = self.begin_in(&request, newest).await?.answer.frame().await?;
        let answer = if frame.get(4..6) == Some(&ErrorCode::UnsupportedVersion.code().to_be_bytes()) {
            // The refusal comes in version 0. Kafka lists only ApiVersions itself there, and before 2.4 nothing at all.
            let (_, refusal) = decode_response::<ApiVersionsRequest>(&frame, 0)?;
            let own = refusal.api_keys.iter().find(|api| api.api_key == ApiKey::ApiVersions.code());
            let version = own.map_or(0, |api| api.max_version.clamp(0, newest));
            self.begin_in(&request, version).await?.answer().await?
        } else {
            decode_response::<ApiVersionsRequest>(&frame, newest)?.1
        };
        if answer.error_code.is_error() {
            return Err(ClientError::kafka(answer.error_code));
        }
        Ok(answer.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version))).collect())
    }

    /// The newest version of `R` that both sides speak.
    pub fn version<R: Request>(&self) -> Result<i16, ClientError> {
        let unsupported = ClientError::UnsupportedApi(R::KEY);
        let &(min, max) = self.versions.get(&R::KEY.code()).ok_or(unsupported.clone())?;
        let version = R::VERSIONS.max.min(max);
        if version >= min.max(R::VERSIONS.min) { Ok(version) } else { Err(unsupported) }
    }

    /// Sends a request and waits for its answer.
    pub async fn send<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        self.begin(request).await?.answer().await
    }

    /// Sends a request, after waiting for its turn. Requests leave in the order in which this is done.
    pub async fn begin<R: Request>(&self, request: &R) -> Result<Pending<R>, ClientError> {
        self.begin_in(request, self.version::<R>()?).await
    }

    /// As [`Connection::begin`], in a version of the caller's choice.
    pub async fn begin_in<R: Request>(&self, request: &R, version: i16) -> Result<Pending<R>, ClientError> {
        let frame = |correlation_id, client_id: &str| {
            request_frame(request, version, correlation_id, Some(client_id))
        };
        self.begin_frame(Some(R::KEY), version, frame).await
    }

    /// Calls the REST API of the broker's schema registry, with the rights of this connection's user.
    ///
    /// Fails with `UNSUPPORTED_VERSION` if the broker has no registry: it is Kafka, or an older Highwater.
    #[doc(hidden)]
    pub async fn schema_registry(
        &self,
        request: &SchemaRegistryRequest,
    ) -> Result<SchemaRegistryResponse, ClientError> {
        if !self.versions.contains_key(&SchemaRegistryRequest::KEY) {
            let why = "this broker has no schema registry".to_owned();
            return Err(ClientError::Kafka(ErrorCode::UnsupportedVersion, Some(why)));
        }
        let frame = |correlation_id, client_id: &str| request.frame(correlation_id, client_id);
        let pending: Pending<()> = self.begin_frame(None, SchemaRegistryRequest::VERSION, frame).await?;
        Ok(SchemaRegistryResponse::from_frame(&pending.answer.frame().await?)?)
    }

    /// One step of `highwater restore`.
    ///
    /// Fails with `UNSUPPORTED_VERSION` if the broker cannot restore: it is Kafka, or an older Highwater.
    #[doc(hidden)]
    pub async fn restore(&self, request: &RestoreRequest) -> Result<RestoreResponse, ClientError> {
        if !self.versions.contains_key(&RestoreRequest::KEY) {
            let why = "this broker cannot restore a backup".to_owned();
            return Err(ClientError::Kafka(ErrorCode::UnsupportedVersion, Some(why)));
        }
        let frame = |correlation_id, client_id: &str| request.frame(correlation_id, client_id);
        let pending: Pending<()> = self.begin_frame(None, RestoreRequest::VERSION, frame).await?;
        Ok(RestoreResponse::from_frame(&pending.answer.frame().await?)?)
    }

    /// One step of `highwater mirror`.
    ///
    /// Fails with `UNSUPPORTED_VERSION` if the broker has no mirrors: it is Kafka, or an older Highwater.
    #[doc(hidden)]
    pub async fn mirror(&self, request: &MirrorRequest) -> Result<MirrorResponse, ClientError> {
        if !self.versions.contains_key(&MirrorRequest::KEY) {
            let why = "this broker has no mirrors: it is not Highwater, or an older release".to_owned();
            return Err(ClientError::Kafka(ErrorCode::UnsupportedVersion, Some(why)));
        }
        let frame = |correlation_id, client_id: &str| request.frame(correlation_id, client_id);
        let pending: Pending<()> = self.begin_frame(None, MirrorRequest::VERSION, frame).await?;
        Ok(MirrorResponse::from_frame(&pending.answer.frame().await?)?)
    }

    /// Sends the frame that `encode` makes from a correlation id and the client id.
    async fn begin_frame<R>(
        &self,
        key: Option<ApiKey>,
        version: i16,
        encode: impl Fn(i32, &str) -> Result<Bytes, EncodeError>,
    ) -> Result<Pending<R>, ClientError> {
        let room = self.wait_for_room(key).await?;
        let answer = self.send_frame(key, room, &encode)?;
        Ok(Pending { answer, version, request: PhantomData })
    }

    fn wait_for_room(&self, key: Option<ApiKey>) -> Call<'_, OwnedSemaphorePermit> {
        Box::pin(async move {
            let permits = u32::from(!key.is_some_and(is_login));
            let room = self.shared.room.clone();
            let room = timeout(self.shared.options.request_max, room.acquire_many_owned(permits)).await;
            let room = room.map_err(|_| ClientError::TimedOut)?;
            room.map_err(|_| self.shared.closed())
        })
    }

    fn send_frame(
        &self,
        key: Option<ApiKey>,
        room: OwnedSemaphorePermit,
        encode: &dyn Fn(i32, &str) -> Result<Bytes, EncodeError>,
    ) -> Result<Answer, ClientError> {
        let (waiting, answer) = oneshot::channel();
        {
            let mut calls = self.shared.calls();
            if let Some(error) = &calls.ended {
                return Err(error.clone());
            }
            let correlation_id = calls.correlation_id_next;
            let frame = encode(correlation_id, &self.shared.options.client_id)?;
            calls.correlation_id_next = correlation_id.wrapping_add(1);
            let since = Instant::now();
            let waiting = Waiting { correlation_id, key, since, answer: waiting, _room: room };
            self.enqueue(&mut calls, frame, Some(waiting))?;
        }
        let deadline = Instant::now() + self.shared.options.request_max;
        Ok(Answer { frame: answer, deadline, shared: self.shared.clone() })
    }

    /// Sends a request that the broker does not answer (a produce without acks).
    pub fn send_unanswered<R: Request>(&self, request: &R) -> Result<(), ClientError> {
        let version = self.version::<R>()?;
        let mut calls = self.shared.calls();
        if let Some(error) = &calls.ended {
            return Err(error.clone());
        }
        let correlation_id = calls.correlation_id_next;
        calls.correlation_id_next = correlation_id.wrapping_add(1);
        let frame = request_frame(request, version, correlation_id, Some(&self.shared.options.client_id))?;
        self.enqueue(&mut calls, frame, None)
    }

    /// Whether the connection ended.
    pub fn is_closed(&self) -> bool {
        self.shared.calls().ended.is_some()
    }

    /// A look at what is under way, for as long as the connection lasts.
    pub(super) fn watch(&self) -> Watch {
        Watch(Arc::downgrade(&self.shared))
    }
}

/// The requests of a login pass those that are held, and need no room among them.
const fn is_login(key: ApiKey) -> bool {
    matches!(key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)
}

/// Sees what a connection waits for, and does not keep it.
#[derive(Debug)]
pub(super) struct Watch(Weak<Shared>);

impl Watch {
    /// Whether there is nothing more to see.
    pub(super) fn is_over(&self) -> bool {
        self.0.upgrade().is_none_or(|shared| shared.calls().ended.is_some())
    }

    /// The request whose answer is due next, and since when.
    pub(super) fn awaited(&self) -> Option<(ApiKey, Instant)> {
        let shared = self.0.upgrade()?;
        let calls = shared.calls();
        let first = calls.waiting.front()?;
        Some((first.key?, first.since))
    }
}

impl<R: Request> Pending<R> {
    /// Waits for the answer.
    pub async fn answer(self) -> Result<R::Response, ClientError> {
        let version = self.version;
        let frame = self.answer.frame().await?;
        Ok(decode_response::<R>(&frame, version)?.1)
    }
}

impl Answer {
    /// Waits for the answer as it came.
    fn frame(self) -> Call<'static, Bytes> {
        Box::pin(async move {
            match timeout(left_until(self.deadline), self.frame).await {
                Ok(answered) => answered.map_err(|_| ClientError::Closed)?,
                Err(_) => {
                    self.shared.overdue.notify_one();
                    Err(ClientError::TimedOut)
                }
            }
        })
    }
}

impl Shared {
    fn calls(&self) -> MutexGuard<'_, Calls> {
        self.calls.lock()
    }

    /// What a caller hears who comes after the end. A refusal by TLS can arrive before the first request has left.
    fn closed(&self) -> ClientError {
        self.calls().ended.clone().filter(|cause| !cause.is_retriable()).unwrap_or(ClientError::Closed)
    }

    /// Fails all that wait, and all that come.
    fn end(&self, error: ClientError) {
        let waiting = {
            let mut calls = self.calls();
            calls.ended.get_or_insert_with(|| error.clone());
            let held = calls.held.take().into_iter().flatten().filter_map(|(_, waiting)| waiting);
            std::mem::take(&mut calls.waiting).into_iter().chain(held)
        };
        self.ended.notify_one();
        self.room.close();
        for call in waiting {
            // Nobody may wait any more.
            let _ = call.answer.send(Err(error.clone()));
        }
    }
}

/// The connection's task: both directions at once, until one of them ends.
async fn drive<S: Stream>(stream: S, mut frames: mpsc::UnboundedReceiver<Bytes>, shared: Arc<Shared>) {
    let (reader, writer) = tokio::io::split(stream);
    let error = tokio::select! {
        biased;
        () = shared.overdue.notified() => ClientError::TimedOut,
        error = read(reader, &shared) => error,
        error = write(writer, &mut frames) => error,
    };
    // The queue lives until here, so that nobody finds it closed before the cause is noted.
    shared.end(error);
}

async fn write<S: Stream>(
    mut writer: WriteHalf<S>,
    frames: &mut mpsc::UnboundedReceiver<Bytes>,
) -> ClientError {
    while let Some(frame) = frames.recv().await {
        if let Err(error) = writer.write_all(&frame).await {
            return error.into();
        }
        // What was queued meanwhile goes with the same flush.
        while let Ok(frame) = frames.try_recv() {
            if let Err(error) = writer.write_all(&frame).await {
                return error.into();
            }
        }
        if let Err(error) = writer.flush().await {
            return error.into();
        }
    }
    ClientError::Closed
}

async fn read<S: Stream>(reader: ReadHalf<S>, shared: &Shared) -> ClientError {
    let mut frames = Frames::new(reader, shared.options.response_bytes_max);
    loop {
        if let Err(error) = frames.next().await.and_then(|frame| deliver(frame, shared)) {
            return error;
        }
    }
}

fn deliver(frame: Bytes, shared: &Shared) -> Result<(), ClientError> {
    let correlation_id = frame.first_chunk().map(|id| i32::from_be_bytes(*id));
    let call = {
        let mut calls = shared.calls();
        match calls.waiting.front() {
            Some(call) if Some(call.correlation_id) == correlation_id => calls.waiting.pop_front(),
            _ => None,
        }
    };
    // The caller may have stopped waiting; the answer was in its turn nevertheless.
    let _ = call.ok_or(ClientError::Correlation)?.answer.send(Ok(frame));
    Ok(())
}

/// The simulated clock knows time-outs by their length only.
fn left_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Runs `call` until it succeeds, fails for good, or `deadline` passes, pausing longer after each failure.
pub(super) async fn retry<T, F>(
    deadline: Instant,
    backoff: Duration,
    backoff_max: Duration,
    mut call: impl FnMut() -> F,
) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let mut pause = backoff;
    loop {
        match timeout(left_until(deadline), call()).await {
            Ok(Err(error)) if error.is_retriable() && Instant::now() + pause < deadline => {
                log_retry(&error, pause);
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(backoff_max);
            }
            Ok(result) => return result,
            Err(_) => return Err(ClientError::TimedOut),
        }
    }
}

/// Apart from [`retry`], which is compiled again for each of its callers.
fn log_retry(error: &ClientError, pause: Duration) {
    tracing::debug!(%error, ?pause, "trying again");
}
