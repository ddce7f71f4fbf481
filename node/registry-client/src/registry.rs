//! One call of the REST API, over a broker connection, over HTTP, or inside of a node.

use crate::{RegistryError, Remote};
use highwater_client::ClientError;
use highwater_cluster_client::client::Client;
use highwater_cluster_client::error::error_text;
use highwater_cluster_client::words::note;
use highwater_mirror_link::schemas::LocalRegistry;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::SchemaRegistryRequest;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

/// How many calls or parsers of one registry run at once.
pub(crate) const PARALLEL_MAX: usize = 8;
/// The default request timeout. [`Registry::with_request_timeout`] overrides it.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request may take before a command prints a waiting notice.
const WAIT_NOTICE_DELAY: Duration = Duration::from_millis(1500);

/// A schema registry. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Registry {
    transport: Transport,
    request_timeout: Duration,
    threads: Arc<Semaphore>,
    /// Whether the notice for the current wait has been printed. `None` disables notices, which only commands need.
    is_wait_reported: Option<Arc<AtomicBool>>,
}

#[derive(Clone, Debug)]
enum Transport {
    Broker(Client),
    Http(Arc<Remote>),
    Node(InProcess),
}

/// The registry of the local node.
#[derive(Clone)]
struct InProcess(LocalRegistry);

impl fmt::Debug for InProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InProcess")
    }
}

/// The body of an error response.
#[derive(Deserialize)]
struct ErrorBody {
    error_code: i32,
    message: String,
}

impl Registry {
    /// Creates a client of the cluster's registry, with the permissions of the principal of `cluster`.
    pub fn of_cluster(cluster: Client) -> Self {
        Self::new(Transport::Broker(cluster))
    }

    /// Creates a client of the local node's registry.
    pub(crate) fn of_node(own: LocalRegistry) -> Self {
        Self::new(Transport::Node(InProcess(own)))
    }

    /// Creates a client of an external registry.
    pub fn at(remote: Remote) -> Self {
        Self::new(Transport::Http(Arc::new(remote)))
    }

    fn new(transport: Transport) -> Self {
        Self {
            transport,
            request_timeout: DEFAULT_TIMEOUT,
            threads: Arc::new(Semaphore::new(PARALLEL_MAX)),
            is_wait_reported: None,
        }
    }

    /// Sets the timeout of each request.
    #[must_use]
    pub fn with_request_timeout(self, request_timeout: Duration) -> Self {
        Self { request_timeout, ..self }
    }

    /// Enables a notice on standard error when a request is slow. Intended for commands.
    #[must_use]
    pub fn with_wait_notices(self) -> Self {
        Self { is_wait_reported: Some(Arc::default()), ..self }
    }

    /// Returns the address of an external registry, without credentials.
    pub fn url(&self) -> Option<String> {
        match &self.transport {
            Transport::Broker(_) | Transport::Node(_) => None,
            Transport::Http(remote) => Some(remote.to_string()),
        }
    }

    /// Sends a request and deserializes the response. `body` is JSON or empty.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: &'static str,
        target: String,
        body: String,
    ) -> Result<T, RegistryError> {
        let response = self.exchange(method, &target, body).await?;
        serde_json::from_slice(&response).map_err(|error| self.malformed_response(method, &target, &error))
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, target: String) -> Result<T, RegistryError> {
        self.call("GET", target, String::new()).await
    }

    /// Sends a request and returns the body of a successful response.
    pub(crate) async fn exchange(
        &self,
        method: &'static str,
        target: &str,
        body: String,
    ) -> Result<Vec<u8>, RegistryError> {
        let mut sending = pin!(self.send(method, target, body));
        let (status, response) =
            match (timeout(WAIT_NOTICE_DELAY, &mut sending).await, &self.is_wait_reported) {
                (Ok(sent), _) => sent?,
                (Err(_), None) => sending.await?,
                (Err(_), Some(is_reported)) => {
                    if !is_reported.swap(true, Relaxed) {
                        note(format!("waiting for {self}"));
                    }
                    let sent = sending.await?;
                    is_reported.store(false, Relaxed);
                    sent
                }
            };
        if (200..300).contains(&status) {
            return Ok(response);
        }
        match serde_json::from_slice(&response) {
            Ok(ErrorBody { error_code: code, message }) => {
                Err(RegistryError::Refused { status, code, message })
            }
            // A proxy or a gateway has answered.
            Err(_) => {
                let message = format!("{self} answers {method} {target} with HTTP status {status}");
                Err(RegistryError::Refused { status, code: i32::from(status), message })
            }
        }
    }

    async fn send(
        &self,
        method: &'static str,
        target: &str,
        body: String,
    ) -> Result<(u16, Vec<u8>), RegistryError> {
        match &self.transport {
            Transport::Broker(cluster) => {
                let request = SchemaRegistryRequest {
                    method: method.to_owned(),
                    target: target.to_owned(),
                    body: body.into(),
                };
                self.send_to_broker(cluster, &request).await
            }
            Transport::Node(InProcess(call)) => {
                let (status, response) = call(method, target.to_owned(), body).await;
                Ok((status, response.into()))
            }
            Transport::Http(remote) => {
                let remote = remote.clone();
                let target = target.to_owned();
                let request_timeout = self.request_timeout;
                let sent =
                    self.on_thread(move || remote.send(method, &target, body.as_bytes(), request_timeout));
                sent.await?.map_err(|error| self.unreachable(error.to_string()))
            }
        }
    }

    async fn send_to_broker(
        &self,
        cluster: &Client,
        request: &SchemaRegistryRequest,
    ) -> Result<(u16, Vec<u8>), RegistryError> {
        let attempts = cluster.retry(|| async {
            let response = cluster.any().await?.schema_registry(request).await?;
            if response.error_code.is_error() {
                let error_body = serde_json::from_slice::<ErrorBody>(&response.body).ok();
                return Err(ClientError::Kafka(
                    response.error_code,
                    error_body.map(|error_body| error_body.message),
                ));
            }
            Ok(response)
        });
        match timeout(self.request_timeout, attempts).await {
            Ok(Ok(response)) => Ok((response.status.unsigned_abs(), response.body.to_vec())),
            Ok(Err(ClientError::Kafka(ErrorCode::UnsupportedVersion, _))) => Err(RegistryError::Absent),
            Ok(Err(error)) => Err(self.unreachable(error_text(&error))),
            Err(_) => Err(self.unreachable(format!("no answer within {} s", self.request_timeout.as_secs()))),
        }
    }

    /// Runs blocking or CPU-heavy work on its own thread. The web UI shares its runtime with the broker and must not
    /// stall it.
    pub async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RegistryError> {
        let (done, result) = oneshot::channel();
        self.start_thread(Box::new(move || drop(done.send(work())))).await?;
        result.await.map_err(|_| self.unreachable("the client's thread has failed".to_owned()))
    }

    async fn start_thread(&self, work: Box<dyn FnOnce() + Send>) -> Result<(), RegistryError> {
        let permit = self.threads.clone().acquire_owned().await.expect("nobody closes the semaphore");
        let started = std::thread::Builder::new().name("hw-schemas".to_owned()).spawn(move || {
            work();
            drop(permit);
        });
        started.map(drop).map_err(|error| self.unreachable(format!("no thread can be started: {error}")))
    }

    fn unreachable(&self, reason: String) -> RegistryError {
        RegistryError::Unreachable { registry: self.to_string(), reason }
    }

    fn malformed_response(&self, method: &str, target: &str, error: &serde_json::Error) -> RegistryError {
        RegistryError::MalformedResponse(format!(
            "{self} does not answer {method} {target} as a schema registry does: {error}"
        ))
    }
}

impl fmt::Display for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.transport {
            Transport::Broker(_) | Transport::Node(_) => f.write_str("the cluster's schema registry"),
            Transport::Http(remote) => write!(f, "the schema registry at {remote}"),
        }
    }
}
