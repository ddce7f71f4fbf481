//! A connection to one broker, which pipelines typed requests and receives their responses in order.
//!
//! A background task owns both directions of the stream. Handles are cheap to clone, and the connection closes
//! when the last one is dropped. As in Kafka's own clients, a request timeout closes the connection, because
//! all later responses on the stream would be late too.

use super::{ClientError, ClientFuture, Dial, Login};
use crate::frames::FrameReader;
use crate::stream::Stream;
use bytes::Bytes;
use highwater_core::cluster_control::{self, ControlOperation};
use highwater_protocol::messages::{
    ApiVersionsRequest, ClusterControlRequest, ClusterControlResponse, MirrorRequest, MirrorResponse,
    RestoreRequest, RestoreResponse, SchemaRegistryRequest, SchemaRegistryResponse,
};
use highwater_protocol::{ApiKey, EncodeError, ErrorCode, Message, Request, decode_response, request_frame};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout};

/// The options that apply to every broker connection of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientOptions {
    /// The client id sent in every request.
    pub client_id: String,
    /// The timeout for establishing a connection, including API version negotiation and authentication
    /// (`socket.connection.setup.timeout.ms`).
    pub connect_max: Duration,
    /// The timeout for a response (`request.timeout.ms`).
    pub request_max: Duration,
    /// The maximum number of in-flight requests on one connection. Further requests wait.
    pub requests_in_flight_max: usize,
    /// The maximum size of a response that the client accepts.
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

/// A cloneable handle to a connection to one broker.
#[derive(Clone, Debug)]
pub struct Connection {
    shared: Arc<ConnectionState>,
    frames: mpsc::UnboundedSender<Bytes>,
    versions: Arc<BTreeMap<i16, (i16, i16)>>,
}

/// The state that a connection's handles share with its background task.
#[derive(Debug)]
struct ConnectionState {
    options: ClientOptions,
    /// Limits the number of in-flight requests, which also bounds the queue of outgoing frames.
    in_flight_permits: Arc<Semaphore>,
    requests: Mutex<RequestQueue>,
    timed_out: Notify,
    closed: Notify,
}

#[derive(Debug, Default)]
struct RequestQueue {
    next_correlation_id: i32,
    /// The in-flight requests in the order in which they were sent. Kafka's protocol guarantees that responses
    /// arrive in that order.
    in_flight: VecDeque<InFlightRequest>,
    close_reason: Option<ClientError>,
    /// The request frames that are deferred until SASL authentication completes, because the broker accepts no
    /// other requests during authentication. Each frame has an `InFlightRequest` if it expects a response. The
    /// field is `None` outside authentication.
    deferred: Option<Vec<(Bytes, Option<InFlightRequest>)>>,
}

#[derive(Debug)]
struct InFlightRequest {
    correlation_id: i32,
    /// The request's API key, or `None` for a Highwater-specific request.
    key: Option<ApiKey>,
    sent_at: Instant,
    response_sender: oneshot::Sender<Result<Bytes, ClientError>>,
    /// This request's share of the connection's limit on in-flight requests. It is held until the response
    /// arrives, even if the caller has stopped waiting.
    _permit: OwnedSemaphorePermit,
}

/// A request that has been sent and whose response can be awaited.
#[derive(Debug)]
#[must_use = "the response may be an error"]
pub struct Pending<R> {
    response: ResponseReceiver,
    version: i16,
    request: PhantomData<fn() -> R>,
}

/// The non-generic part of a [`Pending`], which receives the raw response frame.
#[derive(Debug)]
struct ResponseReceiver {
    frame: oneshot::Receiver<Result<Bytes, ClientError>>,
    deadline: Instant,
    shared: Arc<ConnectionState>,
}

impl Connection {
    /// Connects to a broker, negotiates API versions, and authenticates if the dialer has credentials.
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

    /// Creates a connection on an already connected stream, and negotiates API versions.
    pub async fn open<S: Stream>(stream: S, options: ClientOptions) -> Result<Self, ClientError> {
        let shared = Arc::new(ConnectionState {
            in_flight_permits: Arc::new(Semaphore::new(options.requests_in_flight_max.max(1))),
            options,
            requests: Mutex::default(),
            timed_out: Notify::new(),
            closed: Notify::new(),
        });
        let (frames, queue) = mpsc::unbounded_channel();
        tokio::spawn(drive(stream, queue, shared.clone()));
        Self::with_negotiated_versions(shared, frames).await
    }

    fn with_negotiated_versions(
        shared: Arc<ConnectionState>,
        frames: mpsc::UnboundedSender<Bytes>,
    ) -> ClientFuture<'static, Self> {
        Box::pin(async move {
            let max_version = ApiVersionsRequest::VERSIONS.max;
            let versions = BTreeMap::from([(ApiKey::ApiVersions.code(), (0, max_version))]);
            let mut connection = Self { shared, frames, versions: Arc::new(versions) };
            connection.versions = Arc::new(connection.negotiate().await?);
            Ok(connection)
        })
    }

    /// Authenticates with SASL, and schedules re-authentication before each session expires (KIP-368).
    pub fn log_in<'a>(
        &'a self,
        login: &'a Login,
    ) -> Pin<Box<dyn Future<Output = Result<(), ClientError>> + Send + 'a>> {
        Box::pin(async move {
            self.shared.lock_requests().deferred = Some(Vec::new());
            let lifetime =
                login.authenticate(self).await.inspect_err(|error| self.shared.close(error.clone()))?;
            let mut queue = self.shared.lock_requests();
            for (frame, request) in queue.deferred.take().into_iter().flatten() {
                self.enqueue(&mut queue, frame, request)?;
            }
            if let Some(lifetime) = lifetime {
                self.schedule_reauthentication(lifetime / 4 * 3, login.clone());
            }
            Ok(())
        })
    }

    fn schedule_reauthentication(&self, delay: Duration, login: Login) {
        let (shared, frames, versions) =
            (self.shared.clone(), self.frames.downgrade(), self.versions.clone());
        tokio::spawn(async move {
            if timeout(delay, shared.closed.notified()).await.is_err()
                && let Some(frames) = frames.upgrade()
            {
                // A failure closes the connection, which reports the error to its callers.
                let _ = Self { shared, frames, versions }.log_in(&login).await;
            }
        });
    }

    /// Queues a frame for sending. During authentication, it defers all frames except SASL requests. `request`
    /// is `None` if the broker sends no response (`acks=0`). The caller holds the lock on the request queue, so
    /// that frames and in-flight requests have the same order.
    fn enqueue(
        &self,
        queue: &mut RequestQueue,
        frame: Bytes,
        request: Option<InFlightRequest>,
    ) -> Result<(), ClientError> {
        if let Some(deferred) = &mut queue.deferred
            && !request.as_ref().is_some_and(|request| request.key.is_some_and(is_sasl_request))
        {
            deferred.push((frame, request));
            return Ok(());
        }
        queue.in_flight.extend(request);
        self.frames.send(frame).map_err(|_| ClientError::Closed)
    }

    /// Fetches the API versions that the broker supports, as a map from API key to the minimum and maximum
    /// version. Sends the newest ApiVersions version first, and falls back to the broker's newest if the broker
    /// is older (KIP-511).
    async fn negotiate(&self) -> Result<BTreeMap<i16, (i16, i16)>, ClientError> {
        let request = ApiVersionsRequest {
            client_software_name: SchemaRegistryRequest::SOFTWARE.into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
        };
        let newest = ApiVersionsRequest::VERSIONS.max;
        let frame = self.begin_in(&request, newest).await?.response.frame().await?;
        let response = if frame.get(4..6) == Some(&ErrorCode::UnsupportedVersion.code().to_be_bytes()) {
            // The rejection uses version 0. Kafka lists only ApiVersions itself in it, and before 2.4 lists
            // nothing.
            let (_, rejection) = decode_response::<ApiVersionsRequest>(&frame, 0)?;
            let api_versions =
                rejection.api_keys.iter().find(|api| api.api_key == ApiKey::ApiVersions.code());
            let version = api_versions.map_or(0, |api| api.max_version.clamp(0, newest));
            self.begin_in(&request, version).await?.answer().await?
        } else {
            decode_response::<ApiVersionsRequest>(&frame, newest)?.1
        };
        if response.error_code.is_error() {
            return Err(ClientError::kafka(response.error_code));
        }
        Ok(response.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version))).collect())
    }

    /// Returns the newest version of `R` that both client and broker support.
    pub fn version<R: Request>(&self) -> Result<i16, ClientError> {
        let unsupported = ClientError::UnsupportedApi(R::KEY);
        let &(min, max) = self.versions.get(&R::KEY.code()).ok_or(unsupported.clone())?;
        let version = R::VERSIONS.max.min(max);
        if version >= min.max(R::VERSIONS.min) { Ok(version) } else { Err(unsupported) }
    }

    /// Sends a request and waits for its response.
    pub async fn send<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        self.begin(request).await?.answer().await
    }

    /// Sends a request without waiting for its response. Waits first if the connection is at its in-flight
    /// limit. Requests are sent in the order in which these calls complete.
    pub async fn begin<R: Request>(&self, request: &R) -> Result<Pending<R>, ClientError> {
        self.begin_in(request, self.version::<R>()?).await
    }

    /// Like [`Connection::begin`], with an API version that the caller chooses.
    pub async fn begin_in<R: Request>(&self, request: &R, version: i16) -> Result<Pending<R>, ClientError> {
        let frame = |correlation_id, client_id: &str| {
            request_frame(request, version, correlation_id, Some(client_id))
        };
        self.start_request(Some(R::KEY), version, frame).await
    }

    /// Calls the REST API of the broker's schema registry, with the permissions of this connection's principal.
    ///
    /// Fails with `UNSUPPORTED_VERSION` if the broker has no registry, as with Kafka or an older Highwater.
    #[doc(hidden)]
    pub async fn schema_registry(
        &self,
        request: &SchemaRegistryRequest,
    ) -> Result<SchemaRegistryResponse, ClientError> {
        if !self.versions.contains_key(&SchemaRegistryRequest::KEY) {
            let message = "this broker has no schema registry".to_owned();
            return Err(ClientError::Kafka(ErrorCode::UnsupportedVersion, Some(message)));
        }
        let frame = |correlation_id, client_id: &str| request.frame(correlation_id, client_id);
        let pending: Pending<()> = self.start_request(None, SchemaRegistryRequest::VERSION, frame).await?;
        Ok(SchemaRegistryResponse::from_frame(&pending.response.frame().await?)?)
    }

    /// Sends one request of the `highwater restore` command.
    ///
    /// Fails with `UNSUPPORTED_VERSION` if the broker cannot restore backups, as with Kafka or an older
    /// Highwater.
    #[doc(hidden)]
    pub async fn restore(&self, request: &RestoreRequest) -> Result<RestoreResponse, ClientError> {
        if !self.versions.contains_key(&RestoreRequest::KEY) {
            let message = "this broker cannot restore a backup".to_owned();
            return Err(ClientError::Kafka(ErrorCode::UnsupportedVersion, Some(message)));
        }
        let frame = |correlation_id, client_id: &str| request.frame(correlation_id, client_id);
        let pending: Pending<()> = self.start_request(None, RestoreRequest::VERSION, frame).await?;
        Ok(RestoreResponse::from_frame(&pending.response.frame().await?)?)
    }

    /// Sends one request of the `highwater mirror` command.
    ///
    /// Fails with `UNSUPPORTED_VERSION` if the broker does not support mirrors, as with Kafka or an older
    /// Highwater.
    #[doc(hidden)]
    pub async fn mirror(&self, request: &MirrorRequest) -> Result<MirrorResponse, ClientError> {
        if !self.versions.contains_key(&MirrorRequest::KEY) {
            let message = "this broker has no mirrors: it is not Highwater, or an older release".to_owned();
            return Err(ClientError::Kafka(ErrorCode::UnsupportedVersion, Some(message)));
        }
        let frame = |correlation_id, client_id: &str| request.frame(correlation_id, client_id);
        let pending: Pending<()> = self.start_request(None, MirrorRequest::VERSION, frame).await?;
        Ok(MirrorResponse::from_frame(&pending.response.frame().await?)?)
    }

    /// Executes one operation of the ClusterControl API, and returns its result.
    ///
    /// Fails with `UNSUPPORTED_VERSION` if the broker lacks the operation, as with Kafka or an older Highwater.
    #[doc(hidden)]
    pub async fn control<O: ControlOperation + Sync>(&self, operation: &O) -> Result<O::Output, ClientError> {
        let unsupported = || {
            let message = format!(
                "this broker lacks the operation {}: it is not Highwater, or another release",
                O::NAME
            );
            ClientError::Kafka(ErrorCode::UnsupportedVersion, Some(message))
        };
        if !self.versions.contains_key(&ClusterControlRequest::KEY) {
            return Err(unsupported());
        }
        let arguments = cluster_control::encode(operation);
        let request = ClusterControlRequest { operation: O::NAME.to_owned(), arguments };
        let frame = |correlation_id, client_id: &str| request.frame(correlation_id, client_id);
        let pending: Pending<()> = self.start_request(None, ClusterControlRequest::VERSION, frame).await?;
        let response = ClusterControlResponse::from_frame(&pending.response.frame().await?)?;
        if response.error_code.is_error() {
            let message = String::from_utf8_lossy(&response.result).into_owned();
            return Err(ClientError::Kafka(response.error_code, Some(message)));
        }
        cluster_control::decode(&response.result).ok_or_else(unsupported)
    }

    /// Waits until the connection is below its limit of in-flight requests, and then queues the frame that
    /// `encode` builds from a correlation id and the client id. Returns a handle for awaiting the response.
    async fn start_request<R>(
        &self,
        key: Option<ApiKey>,
        version: i16,
        encode: impl Fn(i32, &str) -> Result<Bytes, EncodeError>,
    ) -> Result<Pending<R>, ClientError> {
        let permit = self.acquire_permit(key).await?;
        let response = self.send_frame(key, permit, &encode)?;
        Ok(Pending { response, version, request: PhantomData })
    }

    fn acquire_permit(&self, key: Option<ApiKey>) -> ClientFuture<'_, OwnedSemaphorePermit> {
        Box::pin(async move {
            let permits = u32::from(!key.is_some_and(is_sasl_request));
            let permit = self.shared.in_flight_permits.clone();
            let permit = timeout(self.shared.options.request_max, permit.acquire_many_owned(permits)).await;
            let permit = permit.map_err(|_| ClientError::TimedOut)?;
            permit.map_err(|_| self.shared.closed_error())
        })
    }

    fn send_frame(
        &self,
        key: Option<ApiKey>,
        permit: OwnedSemaphorePermit,
        encode: &dyn Fn(i32, &str) -> Result<Bytes, EncodeError>,
    ) -> Result<ResponseReceiver, ClientError> {
        let (response_sender, receiver) = oneshot::channel();
        {
            let mut queue = self.shared.lock_requests();
            if let Some(error) = &queue.close_reason {
                return Err(error.clone());
            }
            let correlation_id = queue.next_correlation_id;
            let frame = encode(correlation_id, &self.shared.options.client_id)?;
            queue.next_correlation_id = correlation_id.wrapping_add(1);
            let sent_at = Instant::now();
            let response_sender =
                InFlightRequest { correlation_id, key, sent_at, response_sender, _permit: permit };
            self.enqueue(&mut queue, frame, Some(response_sender))?;
        }
        let deadline = Instant::now() + self.shared.options.request_max;
        Ok(ResponseReceiver { frame: receiver, deadline, shared: self.shared.clone() })
    }

    /// Sends a request to which the broker does not respond, namely a Produce request with `acks=0`.
    pub fn send_unanswered<R: Request>(&self, request: &R) -> Result<(), ClientError> {
        let version = self.version::<R>()?;
        let mut queue = self.shared.lock_requests();
        if let Some(error) = &queue.close_reason {
            return Err(error.clone());
        }
        let correlation_id = queue.next_correlation_id;
        queue.next_correlation_id = correlation_id.wrapping_add(1);
        let frame = request_frame(request, version, correlation_id, Some(&self.shared.options.client_id))?;
        self.enqueue(&mut queue, frame, None)
    }

    /// Whether the connection has closed.
    pub fn is_closed(&self) -> bool {
        self.shared.lock_requests().close_reason.is_some()
    }

    /// Returns a monitor for the connection's in-flight requests, which does not keep the connection open.
    pub(super) fn monitor(&self) -> ConnectionMonitor {
        ConnectionMonitor(Arc::downgrade(&self.shared))
    }
}

/// Whether `key` is SaslHandshake or SaslAuthenticate. These requests are sent while all others are deferred
/// for authentication, and do not count towards the limit of in-flight requests.
const fn is_sasl_request(key: ApiKey) -> bool {
    matches!(key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)
}

/// A weak handle that observes a connection's in-flight requests without keeping the connection open.
#[derive(Debug)]
pub(super) struct ConnectionMonitor(Weak<ConnectionState>);

impl ConnectionMonitor {
    /// Whether the monitored connection has closed or been dropped.
    pub(super) fn is_closed(&self) -> bool {
        self.0.upgrade().is_none_or(|shared| shared.lock_requests().close_reason.is_some())
    }

    /// Returns the API key and send time of the oldest in-flight request. Returns `None` if there is none, or
    /// if it is Highwater-specific.
    pub(super) fn oldest_in_flight(&self) -> Option<(ApiKey, Instant)> {
        let shared = self.0.upgrade()?;
        let queue = shared.lock_requests();
        let oldest = queue.in_flight.front()?;
        Some((oldest.key?, oldest.sent_at))
    }
}

impl<R: Request> Pending<R> {
    /// Waits for the response and decodes it.
    pub async fn answer(self) -> Result<R::Response, ClientError> {
        let version = self.version;
        let frame = self.response.frame().await?;
        Ok(decode_response::<R>(&frame, version)?.1)
    }
}

impl ResponseReceiver {
    /// Waits for the raw response frame. A timeout closes the connection.
    fn frame(self) -> ClientFuture<'static, Bytes> {
        Box::pin(async move {
            match timeout(time_until(self.deadline), self.frame).await {
                Ok(result) => result.map_err(|_| ClientError::Closed)?,
                Err(_) => {
                    self.shared.timed_out.notify_one();
                    Err(ClientError::TimedOut)
                }
            }
        })
    }
}

impl ConnectionState {
    fn lock_requests(&self) -> MutexGuard<'_, RequestQueue> {
        self.requests.lock()
    }

    /// Returns the error for a request made after the connection closed: the cause if it is not retriable, and
    /// otherwise `Closed`. A TLS rejection can arrive before the first request is sent.
    fn closed_error(&self) -> ClientError {
        self.lock_requests()
            .close_reason
            .clone()
            .filter(|cause| !cause.is_retriable())
            .unwrap_or(ClientError::Closed)
    }

    /// Marks the connection as closed, and fails all in-flight, deferred and future requests.
    fn close(&self, error: ClientError) {
        let requests = {
            let mut queue = self.lock_requests();
            queue.close_reason.get_or_insert_with(|| error.clone());
            let deferred = queue.deferred.take().into_iter().flatten().filter_map(|(_, requests)| requests);
            std::mem::take(&mut queue.in_flight).into_iter().chain(deferred)
        };
        self.closed.notify_one();
        self.in_flight_permits.close();
        for request in requests {
            // The caller may have stopped waiting.
            let _ = request.response_sender.send(Err(error.clone()));
        }
    }
}

/// The connection's background task, which reads and writes concurrently until either direction ends or a
/// request times out.
async fn drive<S: Stream>(
    stream: S,
    mut frames: mpsc::UnboundedReceiver<Bytes>,
    shared: Arc<ConnectionState>,
) {
    let (reader, writer) = tokio::io::split(stream);
    let error = tokio::select! {
        biased;
        () = shared.timed_out.notified() => ClientError::TimedOut,
        error = read(reader, &shared) => error,
        error = write(writer, &mut frames) => error,
    };
    // The frame queue outlives this call, so that no sender finds it closed before the cause is recorded.
    shared.close(error);
}

async fn write<S: Stream>(
    mut writer: WriteHalf<S>,
    frames: &mut mpsc::UnboundedReceiver<Bytes>,
) -> ClientError {
    while let Some(frame) = frames.recv().await {
        if let Err(error) = writer.write_all(&frame).await {
            return error.into();
        }
        // Before flushing, also write the frames that were queued during the previous write.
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

async fn read<S: Stream>(reader: ReadHalf<S>, shared: &ConnectionState) -> ClientError {
    let mut frames = FrameReader::new(reader, shared.options.response_bytes_max);
    loop {
        if let Err(error) = frames.next().await.and_then(|frame| deliver_response(frame, shared)) {
            return error;
        }
    }
}

fn deliver_response(frame: Bytes, shared: &ConnectionState) -> Result<(), ClientError> {
    let correlation_id = frame.first_chunk().map(|id| i32::from_be_bytes(*id));
    let request = {
        let mut queue = shared.lock_requests();
        match queue.in_flight.front() {
            Some(request) if Some(request.correlation_id) == correlation_id => queue.in_flight.pop_front(),
            _ => None,
        }
    };
    // The caller may have stopped waiting. That is no error: the response still arrived in order.
    let _ = request.ok_or(ClientError::Correlation)?.response_sender.send(Ok(frame));
    Ok(())
}

/// Returns the time remaining until `deadline`. The simulated clock supports only timeouts that are given as a
/// duration.
fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Runs `call` until it succeeds, fails with a non-retriable error, or `deadline` passes, with exponential
/// backoff between attempts.
pub(super) async fn retry<T, F>(
    deadline: Instant,
    backoff: Duration,
    backoff_max: Duration,
    mut call: impl FnMut() -> F,
) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let mut delay = backoff;
    loop {
        match timeout(time_until(deadline), call()).await {
            Ok(Err(error)) if error.is_retriable() && Instant::now() + delay < deadline => {
                log_retry(&error, delay);
                tokio::time::sleep(delay).await;
                delay = (delay * 2).min(backoff_max);
            }
            Ok(result) => return result,
            Err(_) => return Err(ClientError::TimedOut),
        }
    }
}

/// Logs a retry. It is a separate function because the generic [`retry`] is compiled once for each caller.
fn log_retry(error: &ClientError, delay: Duration) {
    tracing::debug!(%error, pause = ?delay, "retrying");
}
