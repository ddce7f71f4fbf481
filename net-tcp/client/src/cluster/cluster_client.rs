//! Implements [`Cluster`](super::Cluster): metadata lookups, coordinator discovery and shared broker
//! connections. The [`Dial`] type is erased, so this code is compiled once, in this crate.

use super::state::ClusterState;
use super::{BrokerAddress, ClusterOptions, Topic};
use crate::connection::retry;
use crate::waits::{Awaited, Wait};
use crate::{ClientError, ClientFuture, ClientOptions, Connection, Dial};
use highwater_core::coordinator::internal_topics::key_type;
use highwater_core::ids::{BrokerId, LeaderEpoch, PartitionIndex};
use highwater_protocol::messages::{
    FindCoordinatorRequest, MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use highwater_protocol::{ErrorCode, Request, Uuid};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a connection attempt may stay pending before the client also tries the next broker, in parallel.
const NEXT_CONNECT_DELAY: Duration = Duration::from_millis(300);

/// How long the client waits for a broker's response before it tries another broker. Applies only to requests
/// that any broker can serve.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// An object-safe version of [`Dial`], which opens connections to brokers.
pub(super) trait DynDial: Send + Sync {
    fn connect<'a>(
        &'a self,
        address: &'a BrokerAddress,
        options: ClientOptions,
    ) -> ClientFuture<'a, Connection>;
}

impl<D: Dial> DynDial for D {
    fn connect<'a>(
        &'a self,
        address: &'a BrokerAddress,
        options: ClientOptions,
    ) -> ClientFuture<'a, Connection> {
        Box::pin(Connection::connect(self, &address.host, address.port, options))
    }
}

impl fmt::Debug for dyn DynDial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dial")
    }
}

/// The non-generic implementation of [`Cluster`](super::Cluster), which documents the methods of the same name.
/// Clones share their metadata and connections.
#[derive(Clone, Debug)]
pub(crate) struct ClusterClient {
    inner: Arc<ClusterClientInner>,
}

/// The configuration and mutable state that all clones of a `ClusterClient` share.
#[derive(Debug)]
struct ClusterClientInner {
    dial: Arc<dyn DynDial>,
    options: ClusterOptions,
    bootstrap: Vec<BrokerAddress>,
    state: Mutex<ClusterState>,
}

impl ClusterClient {
    pub(super) fn new(
        dial: Arc<dyn DynDial>,
        bootstrap: Vec<BrokerAddress>,
        options: ClusterOptions,
    ) -> Self {
        Self { inner: Arc::new(ClusterClientInner { dial, options, bootstrap, state: Mutex::default() }) }
    }

    pub(crate) fn options(&self) -> &ClusterOptions {
        &self.inner.options
    }

    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.state().cluster_id.clone()
    }

    pub(crate) fn unreached(&self) -> Option<(Duration, ClientError)> {
        let state = self.state();
        let (since, error) = state.unreachable_since.as_ref()?;
        let is_disconnected = state.connections.values().all(Connection::is_closed);
        is_disconnected.then(|| (since.elapsed(), error.clone()))
    }

    pub(crate) fn waits(&self) -> Vec<Wait> {
        let mut state = self.state();
        let mut waits = state.waits.snapshot();
        state.connection_monitors.retain(|(_, watch)| !watch.is_closed());
        waits.extend(state.connection_monitors.iter().filter_map(|(address, watch)| {
            let (key, since) = watch.oldest_in_flight()?;
            let awaited = Awaited::Answer(address.clone(), key);
            Some(Wait { what: awaited, time: since.elapsed(), why: ClientError::TimedOut })
        }));
        waits.sort_by_key(|wait| std::cmp::Reverse(wait.time));
        waits
    }

    pub(crate) fn bootstrap(&self) -> &[BrokerAddress] {
        &self.inner.bootstrap
    }

    pub(crate) fn brokers(&self) -> BTreeMap<BrokerId, BrokerAddress> {
        self.state().brokers.clone()
    }

    pub(crate) fn topic_name(&self, id: Uuid) -> Option<String> {
        self.state().names.get(&id).cloned()
    }

    pub(crate) async fn send_to<R: Request + Sync>(
        &self,
        broker: BrokerId,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.broker(broker).await?.send(request).await
    }

    pub(crate) async fn retry<T, F>(&self, call: impl FnMut() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let options = &self.inner.options;
        let deadline = Instant::now() + options.call_max;
        retry(deadline, options.retry_backoff, options.retry_backoff_max, call).await
    }

    pub(crate) fn broker(&self, broker: BrokerId) -> ClientFuture<'_, Connection> {
        Box::pin(async move {
            let address = self.address(broker).await?;
            let cached = self.state().open_connection(&address);
            if let Some(connection) = cached {
                return Ok(connection);
            }
            self.state().waits.start_attempt(Awaited::Broker(address.clone()), self.connect_max());
            let connected = self.connection(&address).await;
            self.state().waits.finish_attempt(Awaited::Broker(address), &connected);
            connected
        })
    }

    fn connect_max(&self) -> Duration {
        self.inner.options.client.connect_max
    }

    pub(crate) fn dedicated(&self, broker: BrokerId, options: ClientOptions) -> ClientFuture<'_, Connection> {
        Box::pin(async move {
            let address = self.address(broker).await?;
            self.state().waits.start_attempt(Awaited::Broker(address.clone()), options.connect_max);
            let connected = self.connect(&address, options).await;
            self.state().waits.finish_attempt(Awaited::Broker(address), &connected);
            connected
        })
    }

    async fn address(&self, broker: BrokerId) -> Result<BrokerAddress, ClientError> {
        let cached = self.state().brokers.get(&broker).cloned();
        match cached {
            Some(address) => Ok(address),
            None => {
                self.refresh(Some(&[])).await?;
                let address = self.state().brokers.get(&broker).cloned();
                address.ok_or_else(|| {
                    let message = format!("the cluster names no address of broker {broker}: does it run?");
                    ClientError::Kafka(ErrorCode::BrokerNotAvailable, Some(message))
                })
            }
        }
    }

    pub(crate) fn controller(&self) -> ClientFuture<'_, Connection> {
        Box::pin(self.retry(|| async {
            self.refresh(Some(&[])).await?;
            // While a cluster is forming, the controller has no address yet. Other brokers forward requests to
            // it.
            let controller = self.state().controller_address();
            match controller {
                Some(address) => self.connection(&address).await,
                None => self.any().await,
            }
        }))
    }

    pub(crate) async fn any(&self) -> Result<Connection, ClientError> {
        Ok(self.any_with_address().await?.1)
    }

    /// Returns a connection to any broker, with that broker's address. If an attempt takes longer than
    /// `NEXT_CONNECT_DELAY`, the next broker is tried in parallel, and the first connection wins. Fails once
    /// the attempts to all known and bootstrap addresses have failed.
    fn any_with_address(&self) -> ClientFuture<'_, (BrokerAddress, Connection)> {
        Box::pin(async move {
            let mut candidates = self.state().candidates(&self.inner.bootstrap).into_iter();
            self.state().waits.start_attempt(Awaited::AnyBroker, self.connect_max());
            let (mut attempts, mut latest) = (Vec::new(), None);
            let mut last_error = ClientError::Closed;
            loop {
                if let Some(address) = candidates.next() {
                    latest = Some(address.clone());
                    let call = async move { Ok((address.clone(), self.connection(&address).await?)) };
                    attempts.push(Box::pin(call) as ConnectAttempt<'_>);
                }
                let result = match (attempts.is_empty(), candidates.len()) {
                    (true, _) => {
                        self.state().waits.record_failure(Awaited::AnyBroker, &last_error);
                        return Err(last_error);
                    }
                    (false, 0) => Ok(first_completed(&mut attempts).await),
                    (false, _) => timeout(NEXT_CONNECT_DELAY, first_completed(&mut attempts)).await,
                };
                match result {
                    Ok(Ok(connected)) => {
                        self.state().waits.record_success(&Awaited::AnyBroker);
                        return Ok(connected);
                    }
                    Ok(Err(_)) if matches!(last_error, ClientError::Security(_)) => {}
                    Ok(Err(error)) => last_error = error,
                    // The broker is slow to connect, so prefer the others next time.
                    Err(_) => self.state().unresponsive.extend(latest.take()),
                }
            }
        })
    }

    /// Sends a request that any broker can serve, and returns the responding broker's address with the
    /// response.
    ///
    /// A hung broker accepts the connection but never responds, so the request moves to another broker after
    /// `FAILOVER_TIMEOUT`. A broker gets the full request timeout only if no responsive alternative is left.
    pub(super) async fn send_to_any<R: Request + Sync>(
        &self,
        request: &R,
    ) -> Result<(BrokerAddress, R::Response), ClientError> {
        loop {
            let (address, connection) = self.any_with_address().await?;
            if !self.state().has_alternative(&address, &self.inner.bootstrap) {
                let response = connection.send(request).await?;
                self.state().unresponsive.remove(&address);
                return Ok((address, response));
            }
            match timeout(FAILOVER_TIMEOUT, connection.send(request)).await {
                Ok(response) => return Ok((address, response?)),
                Err(_) => self.mark_unresponsive(address),
            }
        }
    }

    fn mark_unresponsive(&self, address: BrokerAddress) {
        tracing::debug!(%address, "no response yet: trying another broker");
        self.state().unresponsive.insert(address);
    }

    pub(crate) async fn topic(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        match self.known_topic(name) {
            Some(topic) => Ok(topic),
            None => self.wait_for_topic(name).await,
        }
    }

    fn wait_for_topic<'a>(&'a self, name: &'a str) -> ClientFuture<'a, Arc<Topic>> {
        Box::pin(self.retry(|| self.fetch_topic(name)))
    }

    pub(crate) fn known_topic(&self, name: &str) -> Option<Arc<Topic>> {
        self.state().topics.get(name).cloned()
    }

    /// Fetches a topic's metadata from a broker. Unlike [`Self::topic`], it ignores the cache and does not
    /// retry.
    pub(crate) async fn fetch_topic(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        self.refresh(Some(&[name])).await?;
        self.known_topic(name).ok_or(ClientError::kafka(ErrorCode::UnknownTopicOrPartition))
    }

    pub(crate) fn leader<'a>(
        &'a self,
        topic: &'a str,
        partition: PartitionIndex,
    ) -> ClientFuture<'a, (BrokerId, LeaderEpoch)> {
        Box::pin(async move {
            match self.topic(topic).await?.leader(partition) {
                Err(ClientError::Kafka(ErrorCode::LeaderNotAvailable, _)) => {
                    self.retry(|| async { self.fetch_topic(topic).await?.leader(partition) }).await
                }
                cached => cached,
            }
        })
    }

    pub(crate) fn known_leader(&self, topic: &str, partition: PartitionIndex) -> Option<(BrokerId, Uuid)> {
        let state = self.state();
        let topic = state.topics.get(topic)?;
        Some((topic.partitions.get(&partition)?.leader?, topic.id))
    }

    pub(crate) fn forget(&self, topic: &str) {
        let mut state = self.state();
        if state.topics.remove(topic).is_some() {
            state.stale_count += 1;
        }
    }

    pub(crate) fn refresh<'a>(&'a self, topics: Option<&'a [&'a str]>) -> ClientFuture<'a, MetadataResponse> {
        Box::pin(async move {
            let request = MetadataRequest {
                topics: topics.map(|names| {
                    let request_topic = |name: &&str| MetadataRequestTopic {
                        name: Some((*name).into()),
                        ..Default::default()
                    };
                    names.iter().map(request_topic).collect()
                }),
                allow_auto_topic_creation: self.inner.options.allow_auto_topic_creation,
                include_age: true,
                ..Default::default()
            };
            let (responder, response) = self.fetch_metadata(&request).await?;
            if response.error_code.is_error() {
                return Err(ClientError::kafka(response.error_code));
            }
            if response.brokers.is_empty() {
                // Retain the cached broker addresses for use once the brokers have started.
                return Ok(response);
            }
            let mut state = self.state();
            state.apply_metadata(&response);
            state.record_metadata_age(responder, response.age_ms);
            if topics.is_some() {
                state.record_leader_waits(&response);
            }
            drop(state);
            if let Some([name]) = topics
                && let Some(topic) = response.topics.first()
                && topic.error_code.is_error()
            {
                tracing::debug!(topic = name, error = %topic.error_code, "metadata");
                return Err(ClientError::kafka(topic.error_code));
            }
            Ok(response)
        })
    }

    pub(crate) async fn coordinator(&self, group: &str) -> Result<BrokerId, ClientError> {
        self.find_coordinator(key_type::GROUP, group, Awaited::Coordinator(group.to_owned())).await
    }

    pub(crate) async fn transaction_coordinator(&self, id: &str) -> Result<BrokerId, ClientError> {
        self.find_coordinator(key_type::TRANSACTION, id, Awaited::TransactionCoordinator(id.to_owned())).await
    }

    fn find_coordinator<'a>(
        &'a self,
        key_type: i8,
        key: &'a str,
        awaited: Awaited,
    ) -> ClientFuture<'a, BrokerId> {
        Box::pin(async move {
            let request =
                FindCoordinatorRequest { key: key.into(), key_type, coordinator_keys: vec![key.into()] };
            let lookup = || async {
                let (_, response) = self.send_to_any(&request).await?;
                // Versions before 4 look up a single key and return the result in top-level fields (KIP-699).
                let (error_code, error_message, node_id, host, port) = match response
                    .coordinators
                    .into_iter()
                    .next()
                {
                    Some(result) => {
                        (result.error_code, result.error_message, result.node_id, result.host, result.port)
                    }
                    None => (
                        response.error_code,
                        response.error_message,
                        response.node_id,
                        response.host,
                        response.port,
                    ),
                };
                if error_code.is_error() {
                    return Err(ClientError::Kafka(error_code, error_message));
                }
                let port = u16::try_from(port).map_err(|_| ClientError::Address(format!("{host}:{port}")))?;
                self.state().brokers.insert(BrokerId(node_id), BrokerAddress { host, port });
                Ok(BrokerId(node_id))
            };
            self.retry(|| async {
                let result = lookup().await;
                let mut state = self.state();
                match &result {
                    Err(error @ ClientError::Kafka(..)) => state.waits.record_failure(awaited.clone(), error),
                    // Other errors, such as connection failures, are not specific to this coordinator.
                    _ => state.waits.record_success(&awaited),
                }
                drop(state);
                result
            })
            .await
        })
    }

    async fn connection(&self, address: &BrokerAddress) -> Result<Connection, ClientError> {
        if let Some(connection) = self.state().open_connection(address) {
            return Ok(connection);
        }
        let connection = self.connect(address, self.inner.options.client.clone()).await?;
        let mut state = self.state();
        match state.connections.get(address) {
            // Two tasks connected concurrently. Both use the first connection, so that requests stay in order.
            Some(other) if !other.is_closed() => Ok(other.clone()),
            _ => {
                state.connections.insert(address.clone(), connection.clone());
                Ok(connection)
            }
        }
    }

    /// Detects early that the brokers advertise addresses which this client cannot reach. The producer calls
    /// this before it queues records that would otherwise wait for a long timeout.
    ///
    /// Connects to one advertised address if shared connections are open, but none to an advertised address.
    /// Fails with [`ClientError::WrongAddress`] if no broker is reachable at its advertised address, and
    /// ignores all other errors.
    pub(crate) fn check_addresses(&self) -> ClientFuture<'_, ()> {
        Box::pin(async move {
            let unverified = self.state().unverified_address();
            let Some(address) = unverified else { return Ok(()) };
            match self.connection(&address).await {
                Err(error @ ClientError::WrongAddress { .. }) => Err(error),
                // Any other error may be transient.
                _ => Ok(()),
            }
        })
    }

    async fn connect(
        &self,
        address: &BrokerAddress,
        options: ClientOptions,
    ) -> Result<Connection, ClientError> {
        match self.dial(address, options).await {
            Ok(connection) => {
                let mut state = self.state();
                state.unreachable_since = None;
                state.unresponsive.remove(address);
                state.connection_monitors.retain(|(_, watch)| !watch.is_closed());
                state.connection_monitors.push((address.clone(), connection.monitor()));
                Ok(connection)
            }
            Err(error) => {
                self.state().unreachable_since.get_or_insert_with(|| (Instant::now(), error.clone()));
                Err(self.diagnose_connect_error(address, error).await)
            }
        }
    }

    async fn dial(&self, address: &BrokerAddress, options: ClientOptions) -> Result<Connection, ClientError> {
        self.inner.dial.connect(address, options).await
    }

    /// Diagnoses a failure to connect to the broker address `advertised`. Returns
    /// [`ClientError::WrongAddress`], which retrying cannot fix, if a bootstrap connection is open while none
    /// of the advertised addresses is reachable. Otherwise, and for a TLS or SASL error, returns `error`
    /// unchanged.
    async fn diagnose_connect_error(&self, advertised: &BrokerAddress, error: ClientError) -> ClientError {
        let suspect =
            self.state().suspect_address(advertised).filter(|_| !matches!(error, ClientError::Security(_)));
        let Some((reachable, mut others)) = suspect else { return error };
        let has_metadata = self.state().cluster_id.is_some();
        if !has_metadata {
            // FindCoordinator returns only one broker, which may just have crashed, so fetch the full list.
            let Some(listed) = self.brokers_listed_by(&reachable).await else { return error };
            others = listed;
            others.retain(|other| other != advertised);
        }
        for other in &others {
            if self.dial(other, self.inner.options.client.clone()).await.is_ok() {
                return error;
            }
        }
        // If the bootstrap broker has gone down too, the failures do not prove that the addresses are wrong.
        if self.state().connections.get(&reachable).is_none_or(Connection::is_closed) {
            return error;
        }
        ClientError::WrongAddress { told: advertised.clone(), by: reachable, why: Box::new(error) }
    }

    /// Fetches the advertised addresses of all brokers from the already connected broker at `broker_address`.
    /// Returns `None` if there is no connection, the request fails or the response lists no brokers.
    async fn brokers_listed_by(&self, broker_address: &BrokerAddress) -> Option<Vec<BrokerAddress>> {
        let connection = self.state().open_connection(broker_address)?;
        let request = MetadataRequest { topics: Some(Vec::new()), include_age: true, ..Default::default() };
        let brokers = connection.send(&request).await.ok()?.brokers.into_iter();
        let listed = Vec::from_iter(brokers.filter_map(|broker| {
            Some(BrokerAddress { port: broker.port.try_into().ok()?, host: broker.host })
        }));
        if listed.is_empty() { None } else { Some(listed) }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, ClusterState> {
        self.inner.state.lock()
    }
}

/// An attempt to connect to a broker.
type ConnectAttempt<'a> = ClientFuture<'a, (BrokerAddress, Connection)>;

/// Waits for the first connection attempt to complete, removes it from `attempts` and returns its result.
async fn first_completed(
    attempts: &mut Vec<ConnectAttempt<'_>>,
) -> Result<(BrokerAddress, Connection), ClientError> {
    poll_fn(|cx| {
        for index in 0..attempts.len() {
            if let Poll::Ready(result) = attempts[index].as_mut().poll(cx) {
                drop(attempts.remove(index));
                return Poll::Ready(result);
            }
        }
        Poll::Pending
    })
    .await
}
