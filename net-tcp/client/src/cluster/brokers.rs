//! Implements [`Cluster`](super::Cluster): metadata lookups, coordinator discovery and shared broker
//! connections. The [`Dial`] type is erased, so this code is compiled once, in this crate.

use super::view::View;
use super::{BrokerAddress, ClusterOptions, Topic};
use crate::connection::retry;
use crate::waits::{Awaited, Wait};
use crate::{Call, ClientError, ClientOptions, Connection, Dial};
use highwater_core::coordinator::internal_topics::key_type;
use highwater_core::ids::{BrokerId, LeaderEpoch, PartitionIndex};
use highwater_core::sync::{Mutex, MutexGuard};
use highwater_protocol::messages::{
    FindCoordinatorRequest, MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use highwater_protocol::{ErrorCode, Request, Uuid};
use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a connection attempt may stay pending before the client also tries the next broker, in parallel.
const NEXT_AFTER: Duration = Duration::from_millis(300);

/// How long the client waits for a broker's response before it tries another broker. Applies only to requests
/// that any broker can serve.
const ANSWER_SOON: Duration = Duration::from_secs(2);

/// An object-safe version of [`Dial`], which opens connections to brokers.
pub(super) trait Connect: Send + Sync {
    fn connect<'a>(&'a self, address: &'a BrokerAddress, options: ClientOptions) -> Call<'a, Connection>;
}

impl<D: Dial> Connect for D {
    fn connect<'a>(&'a self, address: &'a BrokerAddress, options: ClientOptions) -> Call<'a, Connection> {
        Box::pin(Connection::connect(self, &address.host, address.port, options))
    }
}

impl fmt::Debug for dyn Connect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dial")
    }
}

/// The non-generic implementation of [`Cluster`](super::Cluster), which documents the methods of the same name.
/// Clones share their metadata and connections.
#[derive(Clone, Debug)]
pub(crate) struct Brokers {
    inner: Arc<Inner>,
}

/// The configuration and mutable state that all clones of a `ClusterClient` share.
#[derive(Debug)]
struct Inner {
    /// Opens broker connections. The `AssertUnwindSafe` wrapper ensures that the unwind safety of a
    /// `Cluster<D>` depends only on `D`.
    dial: AssertUnwindSafe<Arc<dyn Connect>>,
    options: ClusterOptions,
    bootstrap: Vec<BrokerAddress>,
    view: Mutex<View>,
}

impl Brokers {
    pub(super) fn new(
        dial: Arc<dyn Connect>,
        bootstrap: Vec<BrokerAddress>,
        options: ClusterOptions,
    ) -> Self {
        let dial = AssertUnwindSafe(dial);
        Self { inner: Arc::new(Inner { dial, options, bootstrap, view: Mutex::default() }) }
    }

    pub(crate) fn options(&self) -> &ClusterOptions {
        &self.inner.options
    }

    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.view().cluster_id.clone()
    }

    pub(crate) fn unreached(&self) -> Option<(Duration, ClientError)> {
        let view = self.view();
        let (since, why) = view.unreached.as_ref()?;
        let is_alone = view.connections.values().all(Connection::is_closed);
        is_alone.then(|| (since.elapsed(), why.clone()))
    }

    pub(crate) fn waits(&self) -> Vec<Wait> {
        let mut view = self.view();
        let mut waits = view.waits.all();
        view.watched.retain(|(_, watch)| !watch.is_over());
        waits.extend(view.watched.iter().filter_map(|(at, watch)| {
            let (key, since) = watch.awaited()?;
            let what = Awaited::Answer(at.clone(), key);
            Some(Wait { what, time: since.elapsed(), why: ClientError::TimedOut })
        }));
        waits.sort_by_key(|wait| std::cmp::Reverse(wait.time));
        waits
    }

    pub(crate) fn bootstrap(&self) -> &[BrokerAddress] {
        &self.inner.bootstrap
    }

    pub(crate) fn brokers(&self) -> BTreeMap<BrokerId, BrokerAddress> {
        self.view().brokers.clone()
    }

    pub(crate) fn topic_name(&self, id: Uuid) -> Option<String> {
        self.view().names.get(&id).cloned()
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

    pub(crate) fn broker(&self, broker: BrokerId) -> Call<'_, Connection> {
        Box::pin(async move {
            let address = self.address(broker).await?;
            let known = self.view().connected(&address);
            if let Some(connection) = known {
                return Ok(connection);
            }
            self.view().waits.begins(Awaited::Broker(address.clone()), self.connect_max());
            let connected = self.connection(&address).await;
            self.view().waits.end(Awaited::Broker(address), &connected);
            connected
        })
    }

    fn connect_max(&self) -> Duration {
        self.inner.options.client.connect_max
    }

    pub(crate) fn dedicated(&self, broker: BrokerId, options: ClientOptions) -> Call<'_, Connection> {
        Box::pin(async move {
            let address = self.address(broker).await?;
            self.view().waits.begins(Awaited::Broker(address.clone()), options.connect_max);
            let connected = self.connect(&address, options).await;
            self.view().waits.end(Awaited::Broker(address), &connected);
            connected
        })
    }

    async fn address(&self, broker: BrokerId) -> Result<BrokerAddress, ClientError> {
        let known = self.view().brokers.get(&broker).cloned();
        match known {
            Some(address) => Ok(address),
            None => {
                self.refresh(Some(&[])).await?;
                let address = self.view().brokers.get(&broker).cloned();
                address.ok_or_else(|| {
                    let why = format!("the cluster names no address of broker {broker}: does it run?");
                    ClientError::Kafka(ErrorCode::BrokerNotAvailable, Some(why))
                })
            }
        }
    }

    pub(crate) fn controller(&self) -> Call<'_, Connection> {
        Box::pin(self.retry(|| async {
            self.refresh(Some(&[])).await?;
            // While a cluster is forming, the controller has no address yet. Other brokers forward requests to
            // it.
            let controller = self.view().controller_address();
            match controller {
                Some(address) => self.connection(&address).await,
                None => self.any().await,
            }
        }))
    }

    pub(crate) async fn any(&self) -> Result<Connection, ClientError> {
        Ok(self.any_at().await?.1)
    }

    /// Returns a connection to any broker, with that broker's address. If an attempt takes longer than
    /// `NEXT_CONNECT_DELAY`, the next candidate is tried in parallel, and the first connection wins.
    fn any_at(&self) -> Call<'_, (BrokerAddress, Connection)> {
        Box::pin(async move {
            let mut candidates = self.view().candidates(&self.inner.bootstrap).into_iter();
            self.view().waits.begins(Awaited::AnyBroker, self.connect_max());
            let (mut calls, mut latest) = (Vec::new(), None);
            let mut failed = ClientError::Closed;
            loop {
                if let Some(address) = candidates.next() {
                    latest = Some(address.clone());
                    let call = async move { Ok((address.clone(), self.connection(&address).await?)) };
                    calls.push(Box::pin(call) as Attempt<'_>);
                }
                let done = match (calls.is_empty(), candidates.len()) {
                    (true, _) => {
                        self.view().waits.lacks(Awaited::AnyBroker, &failed);
                        return Err(failed);
                    }
                    (false, 0) => Ok(first_done(&mut calls).await),
                    (false, _) => timeout(NEXT_AFTER, first_done(&mut calls)).await,
                };
                match done {
                    Ok(Ok(connected)) => {
                        self.view().waits.has(&Awaited::AnyBroker);
                        return Ok(connected);
                    }
                    Ok(Err(_)) if matches!(failed, ClientError::Security(_)) => {}
                    Ok(Err(error)) => failed = error,
                    // The broker is slow to connect, so prefer the others next time.
                    Err(_) => self.view().doubted.extend(latest.take()),
                }
            }
        })
    }

    /// Sends a request that any broker can serve, and returns the responding broker's address with the
    /// response.
    ///
    /// A hung broker accepts the connection but never responds, so the request moves to another broker after
    /// `FAILOVER_TIMEOUT`. A broker gets the full request timeout only if no responsive alternative is left.
    pub(super) async fn ask<R: Request + Sync>(
        &self,
        request: &R,
    ) -> Result<(BrokerAddress, R::Response), ClientError> {
        loop {
            let (address, connection) = self.any_at().await?;
            if !self.view().has_other(&address, &self.inner.bootstrap) {
                let answer = connection.send(request).await?;
                self.view().doubted.remove(&address);
                return Ok((address, answer));
            }
            match timeout(ANSWER_SOON, connection.send(request)).await {
                Ok(answer) => return Ok((address, answer?)),
                Err(_) => self.doubt(address),
            }
        }
    }

    fn doubt(&self, address: BrokerAddress) {
        tracing::debug!(%address, "no response yet: trying another broker");
        self.view().doubted.insert(address);
    }

    pub(crate) async fn topic(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        match self.known_topic(name) {
            Some(topic) => Ok(topic),
            None => self.wait_for_topic(name).await,
        }
    }

    fn wait_for_topic<'a>(&'a self, name: &'a str) -> Call<'a, Arc<Topic>> {
        Box::pin(self.retry(|| self.ask_for_topic(name)))
    }

    pub(crate) fn known_topic(&self, name: &str) -> Option<Arc<Topic>> {
        self.view().topics.get(name).cloned()
    }

    /// Fetches a topic's metadata from a broker. Unlike [`Self::topic`], it ignores the cache and does not
    /// retry.
    pub(crate) async fn ask_for_topic(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        self.refresh(Some(&[name])).await?;
        self.known_topic(name).ok_or(ClientError::kafka(ErrorCode::UnknownTopicOrPartition))
    }

    pub(crate) fn leader<'a>(
        &'a self,
        topic: &'a str,
        partition: PartitionIndex,
    ) -> Call<'a, (BrokerId, LeaderEpoch)> {
        Box::pin(async move {
            match self.topic(topic).await?.leader(partition) {
                Err(ClientError::Kafka(ErrorCode::LeaderNotAvailable, _)) => {
                    self.retry(|| async { self.ask_for_topic(topic).await?.leader(partition) }).await
                }
                known => known,
            }
        })
    }

    pub(crate) fn known_leader(&self, topic: &str, partition: PartitionIndex) -> Option<(BrokerId, Uuid)> {
        let view = self.view();
        let topic = view.topics.get(topic)?;
        Some((topic.partitions.get(&partition)?.leader?, topic.id))
    }

    pub(crate) fn forget(&self, topic: &str) {
        let mut view = self.view();
        if view.topics.remove(topic).is_some() {
            view.stale += 1;
        }
    }

    pub(crate) fn refresh<'a>(&'a self, topics: Option<&'a [&'a str]>) -> Call<'a, MetadataResponse> {
        Box::pin(async move {
            let request = MetadataRequest {
                topics: topics.map(|names| {
                    let named = |name: &&str| MetadataRequestTopic {
                        name: Some((*name).into()),
                        ..Default::default()
                    };
                    names.iter().map(named).collect()
                }),
                allow_auto_topic_creation: self.inner.options.allow_auto_topic_creation,
                include_age: true,
                ..Default::default()
            };
            let (by, answer) = self.ask_for_metadata(&request).await?;
            if answer.error_code.is_error() {
                return Err(ClientError::kafka(answer.error_code));
            }
            if answer.brokers.is_empty() {
                // Retain the cached broker addresses for use once the brokers have started.
                return Ok(answer);
            }
            let mut view = self.view();
            view.learn(&answer);
            view.note_age(by, answer.age_ms);
            if topics.is_some() {
                view.note_leaders(&answer);
            }
            drop(view);
            if let Some([name]) = topics
                && let Some(topic) = answer.topics.first()
                && topic.error_code.is_error()
            {
                tracing::debug!(topic = name, error = %topic.error_code, "metadata");
                return Err(ClientError::kafka(topic.error_code));
            }
            Ok(answer)
        })
    }

    pub(crate) async fn coordinator(&self, group: &str) -> Result<BrokerId, ClientError> {
        self.find_coordinator(key_type::GROUP, group, Awaited::Coordinator(group.to_owned())).await
    }

    pub(crate) async fn transaction_coordinator(&self, id: &str) -> Result<BrokerId, ClientError> {
        self.find_coordinator(key_type::TRANSACTION, id, Awaited::TransactionCoordinator(id.to_owned())).await
    }

    fn find_coordinator<'a>(&'a self, key_type: i8, key: &'a str, what: Awaited) -> Call<'a, BrokerId> {
        Box::pin(async move {
            let request =
                FindCoordinatorRequest { key: key.into(), key_type, coordinator_keys: vec![key.into()] };
            let look = || async {
                let (_, answer) = self.ask(&request).await?;
                // Versions before 4 look up a single key and return the result in top-level fields (KIP-699).
                let (error_code, error_message, node_id, host, port) = match answer
                    .coordinators
                    .into_iter()
                    .next()
                {
                    Some(found) => {
                        (found.error_code, found.error_message, found.node_id, found.host, found.port)
                    }
                    None => {
                        (answer.error_code, answer.error_message, answer.node_id, answer.host, answer.port)
                    }
                };
                if error_code.is_error() {
                    return Err(ClientError::Kafka(error_code, error_message));
                }
                let port = u16::try_from(port).map_err(|_| ClientError::Address(format!("{host}:{port}")))?;
                self.view().brokers.insert(BrokerId(node_id), BrokerAddress { host, port });
                Ok(BrokerId(node_id))
            };
            self.retry(|| async {
                let found = look().await;
                let mut view = self.view();
                match &found {
                    Err(error @ ClientError::Kafka(..)) => view.waits.lacks(what.clone(), error),
                    // Other errors, such as connection failures, are not specific to this coordinator.
                    _ => view.waits.has(&what),
                }
                drop(view);
                found
            })
            .await
        })
    }

    async fn connection(&self, address: &BrokerAddress) -> Result<Connection, ClientError> {
        if let Some(connection) = self.view().connected(address) {
            return Ok(connection);
        }
        let connection = self.connect(address, self.inner.options.client.clone()).await?;
        let mut view = self.view();
        match view.connections.get(address) {
            // Two tasks connected concurrently. Both use the first connection, so that requests stay in order.
            Some(other) if !other.is_closed() => Ok(other.clone()),
            _ => {
                view.connections.insert(address.clone(), connection.clone());
                Ok(connection)
            }
        }
    }

    /// Fails with [`ClientError::WrongAddress`] if no broker is reachable at its advertised address. The
    /// producer calls this before it queues records that would otherwise wait for a long timeout.
    pub(crate) fn check_addresses(&self) -> Call<'_, ()> {
        Box::pin(async move {
            let unproven = self.view().unproven();
            let Some(address) = unproven else { return Ok(()) };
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
                let mut view = self.view();
                view.unreached = None;
                view.doubted.remove(address);
                view.watched.retain(|(_, watch)| !watch.is_over());
                view.watched.push((address.clone(), connection.watch()));
                Ok(connection)
            }
            Err(error) => {
                self.view().unreached.get_or_insert_with(|| (Instant::now(), error.clone()));
                Err(self.blame(address, error).await)
            }
        }
    }

    async fn dial(&self, address: &BrokerAddress, options: ClientOptions) -> Result<Connection, ClientError> {
        self.inner.dial.connect(address, options).await
    }

    /// Converts a failure to connect to `advertised` into [`ClientError::WrongAddress`] if a broker responds at
    /// a bootstrap address while none of the advertised addresses is reachable. Retrying cannot fix that.
    /// Otherwise returns `error` unchanged.
    async fn blame(&self, told: &BrokerAddress, error: ClientError) -> ClientError {
        let in_doubt = self.view().in_doubt(told).filter(|_| !matches!(error, ClientError::Security(_)));
        let Some((by, mut others)) = in_doubt else { return error };
        let has_metadata = self.view().cluster_id.is_some();
        if !has_metadata {
            // FindCoordinator returns only one broker, which may just have crashed, so fetch the full list.
            let Some(listed) = self.brokers_listed_by(&by).await else { return error };
            others = listed;
            others.retain(|other| other != told);
        }
        for other in &others {
            if self.dial(other, self.inner.options.client.clone()).await.is_ok() {
                return error;
            }
        }
        // If the bootstrap broker has gone down too, the failures do not prove that the addresses are wrong.
        if self.view().connections.get(&by).is_none_or(Connection::is_closed) {
            return error;
        }
        ClientError::WrongAddress { told: told.clone(), by, why: Box::new(error) }
    }

    /// Fetches the advertised addresses of all brokers from the already connected broker at `broker_address`.
    /// Returns `None` if there is no connection, the request fails or the response lists no brokers.
    async fn brokers_listed_by(&self, by: &BrokerAddress) -> Option<Vec<BrokerAddress>> {
        let connection = self.view().connected(by)?;
        let request = MetadataRequest { topics: Some(Vec::new()), include_age: true, ..Default::default() };
        let brokers = connection.send(&request).await.ok()?.brokers.into_iter();
        let listed = Vec::from_iter(brokers.filter_map(|broker| {
            Some(BrokerAddress { port: broker.port.try_into().ok()?, host: broker.host })
        }));
        if listed.is_empty() { None } else { Some(listed) }
    }

    pub(super) fn view(&self) -> MutexGuard<'_, View> {
        self.inner.view.lock()
    }
}

/// An attempt to connect to a broker.
type Attempt<'a> = Call<'a, (BrokerAddress, Connection)>;

/// Waits for the first connection attempt to complete, removes it from `attempts` and returns its result.
async fn first_done(calls: &mut Vec<Attempt<'_>>) -> Result<(BrokerAddress, Connection), ClientError> {
    poll_fn(|cx| {
        for at in 0..calls.len() {
            if let Poll::Ready(done) = calls[at].as_mut().poll(cx) {
                drop(calls.remove(at));
                return Poll::Ready(done);
            }
        }
        Poll::Pending
    })
    .await
}
