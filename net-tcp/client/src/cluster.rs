//! A cluster as a client sees it: bootstrap addresses, who leads what, one connection per broker, retries.

mod starting;

use super::connection::{Watch, retry};
use super::waits::{Awaited, Wait, Waits};
use super::{ClientError, ClientOptions, Connection, Dial};
use highwater_core::coordinator::internal_topics::key_type;
use highwater_core::ids::{BrokerId, LeaderEpoch, PartitionIndex};
use highwater_core::sync::{Mutex, MutexGuard};
use highwater_protocol::messages::{
    FindCoordinatorRequest, MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};
use highwater_protocol::{ErrorCode, Request, Uuid};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// After which time without an answer another broker is connected to as well.
const NEXT_AFTER: Duration = Duration::from_millis(300);

/// How long a broker may take for an answer that others can give as well.
const ANSWER_SOON: Duration = Duration::from_secs(2);

/// How old metadata may be before another broker is asked next time.
const AGE_MS_MAX: i64 = 2000;

/// How a client treats its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterOptions {
    /// For each connection.
    pub client: ClientOptions,
    /// Longest time for one call with all its retries (`default.api.timeout.ms`).
    pub call_max: Duration,
    /// First pause before a retry (`retry.backoff.ms`).
    pub retry_backoff: Duration,
    /// Longest pause before a retry (`retry.backoff.max.ms`).
    pub retry_backoff_max: Duration,
    /// Whether asking for a topic may create it (`allow.auto.create.topics`).
    pub allow_auto_topic_creation: bool,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            client: ClientOptions::default(),
            call_max: Duration::from_secs(60),
            retry_backoff: Duration::from_millis(100),
            retry_backoff_max: Duration::from_secs(1),
            allow_auto_topic_creation: false,
        }
    }
}

/// Where a broker is. Shown as it is written: `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokerAddress {
    /// Name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl BrokerAddress {
    /// Reads `host:port`, `[v6]:port` included. As in Java, a protocol before it (`SSL://`) is passed over.
    pub fn parse(address: &str) -> Result<Self, ClientError> {
        let wrong = || ClientError::Address(address.into());
        let without_protocol = address.split_once("://").map_or(address, |(_, rest)| rest);
        let (host, port) = without_protocol.trim().rsplit_once(':').ok_or_else(wrong)?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        if host.is_empty() {
            return Err(wrong());
        }
        Ok(Self { host: host.into(), port: port.parse().map_err(|_| wrong())? })
    }
}

impl fmt::Display for BrokerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// A topic as the metadata last told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// Its id; zero from a broker that has none.
    pub id: Uuid,
    /// Its partitions by index.
    pub partitions: BTreeMap<PartitionIndex, Partition>,
}

/// A partition as the metadata last told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partition {
    /// Who leads it, if anybody.
    pub leader: Option<BrokerId>,
    /// In which epoch.
    pub leader_epoch: LeaderEpoch,
}

/// A client's view of a cluster. Cheap to clone; clones share connections and metadata.
#[derive(Debug)]
pub struct Cluster<D> {
    inner: Arc<Inner<D>>,
}

#[derive(Debug)]
struct Inner<D> {
    dial: D,
    options: ClusterOptions,
    bootstrap: Vec<BrokerAddress>,
    view: Mutex<View>,
}

#[derive(Debug, Default)]
struct View {
    cluster_id: Option<String>,
    controller: Option<BrokerId>,
    brokers: BTreeMap<BrokerId, BrokerAddress>,
    topics: BTreeMap<String, Arc<Topic>>,
    names: BTreeMap<Uuid, String>,
    /// What the highest leader epoch told of a partition was, told by whomever: a broker that is cut off from the others
    /// still answers, with what was true before (KIP-320).
    newest: BTreeMap<(Uuid, PartitionIndex), Partition>,
    /// Rises with every piece of metadata that turned out stale, so that somebody else is asked next.
    stale: usize,
    connections: BTreeMap<BrokerAddress, Connection>,
    /// Since when no broker could be connected to, and why the first time.
    unreached: Option<(Instant, ClientError)>,
    /// Brokers that did not answer in time, connected or not: asked last.
    doubted: BTreeSet<BrokerAddress>,
    /// Brokers whose last metadata were old, the latest last. They may be cut off, so others are asked first.
    outdated: Vec<BrokerAddress>,
    waits: Waits,
    /// All connections, also those that belong to one caller alone.
    watched: Vec<(BrokerAddress, Watch)>,
}

impl<D> Clone for Cluster<D> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

impl<D: Dial> Cluster<D> {
    /// A view of the cluster that `bootstrap` (`host:port`, separated by commas) belongs to. Connects when first
    /// used.
    pub fn new(dial: D, bootstrap: &str, options: ClusterOptions) -> Result<Self, ClientError> {
        let bootstrap = bootstrap.split(',').map(BrokerAddress::parse).collect::<Result<Vec<_>, _>>()?;
        Ok(Self { inner: Arc::new(Inner { dial, options, bootstrap, view: Mutex::default() }) })
    }

    /// The options it was made with.
    pub fn options(&self) -> &ClusterOptions {
        &self.inner.options
    }

    /// How it connects to brokers, and logs in there.
    pub fn dialer(&self) -> &D {
        &self.inner.dial
    }

    /// The cluster's id, once known.
    pub fn cluster_id(&self) -> Option<String> {
        self.view().cluster_id.clone()
    }

    /// For how long nobody of the cluster could be reached, and why. `None` while a connection stands, or nobody tries.
    pub fn unreached(&self) -> Option<(Duration, ClientError)> {
        let view = self.view();
        let (since, why) = view.unreached.as_ref()?;
        let is_alone = view.connections.values().all(Connection::is_closed);
        is_alone.then(|| (since.elapsed(), why.clone()))
    }

    /// What calls wait for at the moment, the longest wait first.
    pub fn waits(&self) -> Vec<Wait> {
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

    /// Where it was first told to ask.
    pub fn bootstrap(&self) -> &[BrokerAddress] {
        &self.inner.bootstrap
    }

    /// The brokers that were last told of.
    pub fn brokers(&self) -> BTreeMap<BrokerId, BrokerAddress> {
        self.view().brokers.clone()
    }

    /// The name of a topic that was last told of with this id.
    pub fn topic_name(&self, id: Uuid) -> Option<String> {
        self.view().names.get(&id).cloned()
    }

    /// Sends to any broker that can be reached, with retries.
    pub async fn send<R: Request + Sync>(&self, request: &R) -> Result<R::Response, ClientError> {
        Ok(self.retry(|| self.ask(request)).await?.1)
    }

    /// Sends to any broker that can be reached, once. That broker has [`ClientOptions::request_max`] for its answer.
    pub async fn send_once<R: Request + Sync>(&self, request: &R) -> Result<R::Response, ClientError> {
        Ok(self.ask(request).await?.1)
    }

    /// Sends to one broker, once. A broker that is not known is asked for.
    pub async fn send_to<R: Request + Sync>(
        &self,
        broker: BrokerId,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.broker(broker).await?.send(request).await
    }

    /// Runs a call again while it fails with an error that may pass, up to [`ClusterOptions::call_max`].
    pub async fn retry<T, F>(&self, call: impl FnMut() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let options = &self.inner.options;
        let deadline = Instant::now() + options.call_max;
        retry(deadline, options.retry_backoff, options.retry_backoff_max, call).await
    }

    /// A connection to `broker`, shared with all who ask for it.
    pub async fn broker(&self, broker: BrokerId) -> Result<Connection, ClientError> {
        let address = self.address(broker).await?;
        let known = self.view().connected(&address);
        if let Some(connection) = known {
            return Ok(connection);
        }
        self.view().waits.begins(Awaited::Broker(address.clone()), self.connect_max());
        let connected = self.connection(&address).await;
        self.view().waits.end(Awaited::Broker(address), &connected);
        connected
    }

    fn connect_max(&self) -> Duration {
        self.inner.options.client.connect_max
    }

    /// A connection to `broker` that is the caller's alone.
    pub async fn dedicated(
        &self,
        broker: BrokerId,
        options: ClientOptions,
    ) -> Result<Connection, ClientError> {
        let address = self.address(broker).await?;
        self.view().waits.begins(Awaited::Broker(address.clone()), options.connect_max);
        let connected = self.connect(&address, options).await;
        self.view().waits.end(Awaited::Broker(address), &connected);
        connected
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

    /// Sends to the controller, or to any broker where none is known; once, because what it asks for may be done although
    /// no answer came. Reaching the controller is tried again: the others name one that died until they have elected
    /// the next.
    pub async fn send_to_controller<R: Request + Sync>(
        &self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let controller = self.retry(|| async {
            self.refresh(Some(&[])).await?;
            // While a cluster forms the controller has no address yet. Others pass on what is for it.
            let controller = self.view().controller_address();
            match controller {
                Some(address) => self.connection(&address).await,
                None => self.any().await,
            }
        });
        controller.await?.send(request).await
    }

    /// A connection to whichever broker answers: one that is connected, a known one, a bootstrap address.
    pub async fn any(&self) -> Result<Connection, ClientError> {
        Ok(self.any_at().await?.1)
    }

    /// As [`Cluster::any`], with its address. Whoever is slow to answer soon has company.
    async fn any_at(&self) -> Result<(BrokerAddress, Connection), ClientError> {
        let mut candidates = self.view().candidates(&self.inner.bootstrap).into_iter();
        self.view().waits.begins(Awaited::AnyBroker, self.connect_max());
        let (mut calls, mut latest) = (Vec::new(), None);
        let mut failed = ClientError::Closed;
        loop {
            if let Some(address) = candidates.next() {
                latest = Some(address.clone());
                let call = async move { Ok((address.clone(), self.connection(&address).await?)) };
                calls.push(Box::pin(call) as Call<'_>);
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
                // Next time the others come first.
                Err(_) => self.view().doubted.extend(latest.take()),
            }
        }
    }

    /// Asks whichever broker answers, for something that all of them know. One that stands still takes the connection and says
    /// nothing: then others are asked, and it has its full time only if they are silent, too.
    async fn ask<R: Request + Sync>(&self, request: &R) -> Result<(BrokerAddress, R::Response), ClientError> {
        loop {
            let (address, connection) = self.any_at().await?;
            if !self.view().has_other(&address, &self.inner.bootstrap) {
                let answer = connection.send(request).await?;
                self.view().doubted.remove(&address);
                return Ok((address, answer));
            }
            match timeout(ANSWER_SOON, connection.send(request)).await {
                Ok(answer) => return Ok((address, answer?)),
                Err(_) => {
                    tracing::debug!(%address, "no answer yet: another broker is asked");
                    self.view().doubted.insert(address);
                }
            }
        }
    }

    /// What is known of a topic; asked for, with retries, if nothing is. Some partitions may have no leader: the others
    /// can be used.
    pub async fn topic(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        match self.known_topic(name) {
            Some(topic) => Ok(topic),
            None => self.retry(|| self.ask_for_topic(name)).await,
        }
    }

    pub(super) fn known_topic(&self, name: &str) -> Option<Arc<Topic>> {
        self.view().topics.get(name).cloned()
    }

    /// As [`Cluster::topic`], but asks once, whatever is known.
    pub(super) async fn ask_for_topic(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        self.refresh(Some(&[name])).await?;
        self.known_topic(name).ok_or(ClientError::kafka(ErrorCode::UnknownTopicOrPartition))
    }

    /// Who leads a partition, and in which epoch. Retries until somebody does.
    pub async fn leader(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<(BrokerId, LeaderEpoch), ClientError> {
        match self.topic(topic).await?.leader(partition) {
            Err(ClientError::Kafka(ErrorCode::LeaderNotAvailable, _)) => {
                self.retry(|| async { self.ask_for_topic(topic).await?.leader(partition) }).await
            }
            known => known,
        }
    }

    /// Who leads a partition, with the topic's id, as far as known without asking.
    pub fn known_leader(&self, topic: &str, partition: PartitionIndex) -> Option<(BrokerId, Uuid)> {
        let view = self.view();
        let topic = view.topics.get(topic)?;
        Some((topic.partitions.get(&partition)?.leader?, topic.id))
    }

    /// Forgets a topic's metadata, which an answer has shown to be stale.
    pub fn forget(&self, topic: &str) {
        let mut view = self.view();
        if view.topics.remove(topic).is_some() {
            view.stale += 1;
        }
    }

    /// Asks for metadata: of all topics, or of those named (none of them: brokers only).
    pub async fn refresh(&self, topics: Option<&[&str]>) -> Result<MetadataResponse, ClientError> {
        let request = MetadataRequest {
            topics: topics.map(|names| {
                let named =
                    |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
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
            // The addresses that are known stay, for when the brokers have started.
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
    }

    /// Who coordinates a group, with retries.
    pub async fn coordinator(&self, group: &str) -> Result<BrokerId, ClientError> {
        self.find_coordinator(key_type::GROUP, group, Awaited::Coordinator(group.to_owned())).await
    }

    /// Who coordinates a transactional id, with retries.
    pub async fn transaction_coordinator(&self, id: &str) -> Result<BrokerId, ClientError> {
        self.find_coordinator(key_type::TRANSACTION, id, Awaited::TransactionCoordinator(id.to_owned())).await
    }

    async fn find_coordinator(
        &self,
        key_type: i8,
        key: &str,
        what: Awaited,
    ) -> Result<BrokerId, ClientError> {
        let request =
            FindCoordinatorRequest { key: key.into(), key_type, coordinator_keys: vec![key.into()] };
        let look = || async {
            let (_, answer) = self.ask(&request).await?;
            // Versions before 4 ask for one key and answer in other fields (KIP-699).
            let (error_code, error_message, node_id, host, port) = match answer
                .coordinators
                .into_iter()
                .next()
            {
                Some(found) => (found.error_code, found.error_message, found.node_id, found.host, found.port),
                None => (answer.error_code, answer.error_message, answer.node_id, answer.host, answer.port),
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
                // What else failed is no trouble of this group.
                _ => view.waits.has(&what),
            }
            drop(view);
            found
        })
        .await
    }

    async fn connection(&self, address: &BrokerAddress) -> Result<Connection, ClientError> {
        if let Some(connection) = self.view().connected(address) {
            return Ok(connection);
        }
        let connection = self.connect(address, self.inner.options.client.clone()).await?;
        let mut view = self.view();
        match view.connections.get(address) {
            // Two were made at once: all use the first, so that requests keep their order.
            Some(other) if !other.is_closed() => Ok(other.clone()),
            _ => {
                view.connections.insert(address.clone(), connection.clone());
                Ok(connection)
            }
        }
    }

    /// Fails with [`ClientError::WrongAddress`] if no broker can be reached where the cluster says that it is. Whoever has
    /// much patience asks first.
    pub(super) async fn check_addresses(&self) -> Result<(), ClientError> {
        let unproven = self.view().unproven();
        let Some(address) = unproven else { return Ok(()) };
        match self.connection(&address).await {
            Err(error @ ClientError::WrongAddress { .. }) => Err(error),
            // What else is wrong may pass.
            _ => Ok(()),
        }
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
        Connection::connect(&self.inner.dial, &address.host, address.port, options).await
    }

    /// Makes [`ClientError::WrongAddress`] of a failure to connect, if that is what it shows: a broker answers at an address
    /// of the caller's, and none of those that it names itself can be reached. Waiting would not help.
    async fn blame(&self, told: &BrokerAddress, error: ClientError) -> ClientError {
        let in_doubt = self.view().in_doubt(told).filter(|_| !matches!(error, ClientError::Security(_)));
        let Some((by, mut others)) = in_doubt else { return error };
        let has_metadata = self.view().cluster_id.is_some();
        if !has_metadata {
            // FindCoordinator names a single broker, which may just have died.
            let Some(listed) = self.brokers_listed_by(&by).await else { return error };
            others = listed;
            others.retain(|other| other != told);
        }
        for other in &others {
            if self.dial(other, self.inner.options.client.clone()).await.is_ok() {
                return error;
            }
        }
        // One that has died since names nobody wrongly.
        if self.view().connections.get(&by).is_none_or(Connection::is_closed) {
            return error;
        }
        ClientError::WrongAddress { told: told.clone(), by, why: Box::new(error) }
    }

    /// The addresses in the metadata of a broker that is connected. `None` if it names none.
    async fn brokers_listed_by(&self, by: &BrokerAddress) -> Option<Vec<BrokerAddress>> {
        let connection = self.view().connected(by)?;
        let request = MetadataRequest { topics: Some(Vec::new()), include_age: true, ..Default::default() };
        let brokers = connection.send(&request).await.ok()?.brokers.into_iter();
        let listed = Vec::from_iter(brokers.filter_map(|broker| {
            Some(BrokerAddress { port: broker.port.try_into().ok()?, host: broker.host })
        }));
        if listed.is_empty() { None } else { Some(listed) }
    }

    fn view(&self) -> MutexGuard<'_, View> {
        self.inner.view.lock()
    }
}

/// An attempt to connect to a broker.
type Call<'a> = Pin<Box<dyn Future<Output = Result<(BrokerAddress, Connection), ClientError>> + Send + 'a>>;

/// What the first of these that is done came to.
async fn first_done(calls: &mut Vec<Call<'_>>) -> Result<(BrokerAddress, Connection), ClientError> {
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

impl View {
    fn controller_address(&self) -> Option<BrokerAddress> {
        self.brokers.get(&self.controller?).cloned()
    }

    fn note_age(&mut self, by: BrokerAddress, age_ms: i64) {
        self.outdated.retain(|old| *old != by);
        self.outdated.extend((age_ms > AGE_MS_MAX).then_some(by));
    }

    /// Whom to ask, in this order: who is connected, beginning with another one each time that an answer was stale,
    /// then the others. A lone connection may be to a broker that is cut off: every other time it comes last.
    fn candidates(&mut self, bootstrap: &[BrokerAddress]) -> Vec<BrokerAddress> {
        self.connections.retain(|_, connection| !connection.is_closed());
        let mut connected: Vec<_> = self.connections.keys().cloned().collect();
        let mut others: Vec<BrokerAddress> = Vec::new();
        for address in self.brokers.values().chain(bootstrap) {
            if !connected.contains(address) && !others.contains(address) {
                others.push(address.clone());
            }
        }
        for list in [&mut connected, &mut others] {
            if !list.is_empty() {
                let first = self.stale % list.len();
                list.rotate_left(first);
            }
        }
        let mut candidates = if connected.len() == 1 && self.stale % 2 == 1 {
            others.append(&mut connected);
            others
        } else {
            connected.append(&mut others);
            connected
        };
        candidates.sort_by_key(|address| {
            (self.doubted.contains(address), self.outdated.iter().position(|old| old == address))
        });
        candidates
    }

    /// The connection that all calls to an address share, if it stands.
    fn connected(&self, address: &BrokerAddress) -> Option<Connection> {
        self.connections.get(address).filter(|connection| !connection.is_closed()).cloned()
    }

    /// Whether somebody else could be asked who has not been silent lately.
    fn has_other(&self, asked: &BrokerAddress, bootstrap: &[BrokerAddress]) -> bool {
        let mut others = self.brokers.values().chain(bootstrap);
        !self.doubted.contains(asked) && others.any(|at| at != asked && !self.doubted.contains(at))
    }

    /// Takes note of which of the partitions that were asked for have no leader.
    fn note_leaders(&mut self, answer: &MetadataResponse) {
        for topic in answer.topics.iter().filter_map(|topic| self.topics.get(topic.name.as_ref()?)) {
            for (index, partition) in &topic.partitions {
                let what = Awaited::Leader(topic.name.clone(), *index);
                match partition.leader {
                    Some(_) => self.waits.has(&what),
                    None => self.waits.lacks(what, &ClientError::kafka(ErrorCode::LeaderNotAvailable)),
                }
            }
        }
    }

    /// The one address that answers, while none of those that were told has.
    fn answers_elsewhere(&self) -> Option<&BrokerAddress> {
        let is_told = |address: &BrokerAddress| self.brokers.values().any(|told| told == address);
        let mut live = self.connections.iter().filter(|(_, connection)| !connection.is_closed());
        let (first, _) = live.next()?;
        (!is_told(first) && !live.any(|(address, _)| is_told(address))).then_some(first)
    }

    /// An address that was told, if none of them has been of any use yet.
    fn unproven(&self) -> Option<BrokerAddress> {
        self.answers_elsewhere().and_then(|_| self.brokers.values().next().cloned())
    }

    /// If the address that a broker was said to have is in doubt: the address that answers, and all others that were told.
    fn in_doubt(&self, told: &BrokerAddress) -> Option<(BrokerAddress, Vec<BrokerAddress>)> {
        let by = self.answers_elsewhere()?.clone();
        let (same, others): (Vec<_>, Vec<_>) =
            self.brokers.values().cloned().partition(|known| known == told);
        (!same.is_empty()).then_some((by, others))
    }

    /// What is known of a partition, now that this was told of it.
    fn newest(&mut self, topic: Uuid, partition: PartitionIndex, told: Partition) -> Partition {
        let known = self.newest.entry((topic, partition)).or_insert(told);
        // Without an id, or an epoch, a broker is too old to tell what is newer.
        if topic == Uuid::default()
            || told.leader_epoch == LeaderEpoch::NONE
            || told.leader_epoch >= known.leader_epoch
        {
            *known = told;
        }
        *known
    }

    fn learn(&mut self, answer: &MetadataResponse) {
        self.cluster_id.clone_from(&answer.cluster_id);
        self.controller = (answer.controller_id >= 0).then_some(BrokerId(answer.controller_id));
        let address =
            |host: &str, port| Some(BrokerAddress { host: host.into(), port: u16::try_from(port).ok()? });
        self.brokers = (answer.brokers.iter())
            .filter_map(|broker| Some((BrokerId(broker.node_id), address(&broker.host, broker.port)?)))
            .collect();
        for topic in &answer.topics {
            let Some(name) = &topic.name else { continue };
            if topic.error_code.is_error() {
                self.topics.remove(name);
                self.newest.retain(|(id, _), _| *id != topic.topic_id);
            } else {
                self.names.insert(topic.topic_id, name.clone());
                let mut told = Topic::from_metadata(name, topic);
                for (index, partition) in &mut told.partitions {
                    *partition = self.newest(told.id, *index, *partition);
                }
                self.topics.insert(name.clone(), Arc::new(told));
            }
        }
    }
}

impl Topic {
    fn from_metadata(name: &str, topic: &MetadataResponseTopic) -> Self {
        let partitions = topic.partitions.iter().map(|partition| {
            let leader = (partition.leader_id >= 0).then_some(BrokerId(partition.leader_id));
            let leader_epoch = LeaderEpoch(partition.leader_epoch);
            (PartitionIndex(partition.partition_index), Partition { leader, leader_epoch })
        });
        Self { name: name.into(), id: topic.topic_id, partitions: partitions.collect() }
    }

    /// Who leads a partition, and in which epoch.
    pub fn leader(&self, partition: PartitionIndex) -> Result<(BrokerId, LeaderEpoch), ClientError> {
        let partition = self.partitions.get(&partition);
        let partition = partition.ok_or(ClientError::kafka(ErrorCode::UnknownTopicOrPartition))?;
        let leader = partition.leader.ok_or(ClientError::kafka(ErrorCode::LeaderNotAvailable))?;
        Ok((leader, partition.leader_epoch))
    }
}

#[cfg(test)]
mod tests;
