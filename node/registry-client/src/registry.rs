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
/// How long a call may take, unless [`Registry::with_patience`] says otherwise.
const CALL_MAX: Duration = Duration::from_secs(20);
/// After which time a command says that it waits.
const TELL_AFTER: Duration = Duration::from_millis(1500);

/// A schema registry. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Registry {
    transport: Transport,
    patience: Duration,
    threads: Arc<Semaphore>,
    /// Whether the present wait was told of. `None` unless a user waits at a terminal.
    is_wait_told: Option<Arc<AtomicBool>>,
}

#[derive(Clone, Debug)]
enum Transport {
    Broker(Client),
    Http(Arc<Remote>),
    Node(InProcess),
}

/// The registry of the node that this runs in.
#[derive(Clone)]
struct InProcess(LocalRegistry);

impl fmt::Debug for InProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InProcess")
    }
}

/// The body of every refusal.
#[derive(Deserialize)]
struct ErrorBody {
    error_code: i32,
    message: String,
}

impl Registry {
    /// The cluster's own, with the rights of this client's user.
    pub fn of_cluster(cluster: Client) -> Self {
        Self::new(Transport::Broker(cluster))
    }

    /// That of the node that this runs in.
    pub(crate) fn of_node(own: LocalRegistry) -> Self {
        Self::new(Transport::Node(InProcess(own)))
    }

    /// Somebody else's.
    pub fn at(remote: Remote) -> Self {
        Self::new(Transport::Http(Arc::new(remote)))
    }

    fn new(transport: Transport) -> Self {
        Self {
            transport,
            patience: CALL_MAX,
            threads: Arc::new(Semaphore::new(PARALLEL_MAX)),
            is_wait_told: None,
        }
    }

    /// The same with another limit for each call.
    #[must_use]
    pub fn with_patience(self, patience: Duration) -> Self {
        Self { patience, ..self }
    }

    /// The same for a command: it says on standard error when it waits.
    #[must_use]
    pub fn telling_waits(self) -> Self {
        Self { is_wait_told: Some(Arc::default()), ..self }
    }

    /// The address of somebody else's registry, without its login.
    pub fn url(&self) -> Option<String> {
        match &self.transport {
            Transport::Broker(_) | Transport::Node(_) => None,
            Transport::Http(remote) => Some(remote.to_string()),
        }
    }

    /// Sends a request, and reads the answer. `body` is JSON or empty.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: &'static str,
        target: String,
        body: String,
    ) -> Result<T, RegistryError> {
        let answer = self.exchange(method, &target, body).await?;
        serde_json::from_slice(&answer).map_err(|error| self.garbled(method, &target, &error))
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, target: String) -> Result<T, RegistryError> {
        self.call("GET", target, String::new()).await
    }

    /// The body of a good answer.
    pub(crate) async fn exchange(
        &self,
        method: &'static str,
        target: &str,
        body: String,
    ) -> Result<Vec<u8>, RegistryError> {
        let mut sending = pin!(self.send(method, target, body));
        let (status, answer) = match (timeout(TELL_AFTER, &mut sending).await, &self.is_wait_told) {
            (Ok(sent), _) => sent?,
            (Err(_), None) => sending.await?,
            (Err(_), Some(is_told)) => {
                if !is_told.swap(true, Relaxed) {
                    note(format!("waiting for {self}"));
                }
                let sent = sending.await?;
                is_told.store(false, Relaxed);
                sent
            }
        };
        if (200..300).contains(&status) {
            return Ok(answer);
        }
        match serde_json::from_slice(&answer) {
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
                self.ask_broker(cluster, &request).await
            }
            Transport::Node(InProcess(call)) => {
                let (status, answer) = call(method, target.to_owned(), body).await;
                Ok((status, answer.into()))
            }
            Transport::Http(remote) => {
                let remote = remote.clone();
                let target = target.to_owned();
                let patience = self.patience;
                let sent = self.on_thread(move || remote.send(method, &target, body.as_bytes(), patience));
                sent.await?.map_err(|why| self.unreachable(why))
            }
        }
    }

    async fn ask_broker(
        &self,
        cluster: &Client,
        request: &SchemaRegistryRequest,
    ) -> Result<(u16, Vec<u8>), RegistryError> {
        let attempts = cluster.retry(|| async {
            let answer = cluster.any().await?.schema_registry(request).await?;
            if answer.error_code.is_error() {
                let said = serde_json::from_slice::<ErrorBody>(&answer.body).ok();
                return Err(ClientError::Kafka(answer.error_code, said.map(|said| said.message)));
            }
            Ok(answer)
        });
        match timeout(self.patience, attempts).await {
            Ok(Ok(answer)) => Ok((answer.status.unsigned_abs(), answer.body.to_vec())),
            Ok(Err(ClientError::Kafka(ErrorCode::UnsupportedVersion, _))) => Err(RegistryError::Absent),
            Ok(Err(error)) => Err(self.unreachable(error_text(&error))),
            Err(_) => Err(self.unreachable(format!("no answer within {} s", self.patience.as_secs()))),
        }
    }

    /// Runs what blocks or computes for long, so that the caller's runtime goes on: the page shares it with the broker.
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

    fn unreachable(&self, why: String) -> RegistryError {
        RegistryError::Unreachable { registry: self.to_string(), why }
    }

    fn garbled(&self, method: &str, target: &str, error: &serde_json::Error) -> RegistryError {
        RegistryError::Garbled(format!(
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
