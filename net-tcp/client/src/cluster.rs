//! A cluster as a client sees it: bootstrap addresses, who leads what, one connection per broker, retries.

mod brokers;
mod starting;
mod view;

pub(crate) use brokers::Brokers;

use super::waits::Wait;
use super::{ClientError, ClientOptions, Connection, Dial};
use highwater_core::ids::{BrokerId, LeaderEpoch, PartitionIndex};
use highwater_protocol::messages::{MetadataResponse, MetadataResponseTopic};
use highwater_protocol::{ErrorCode, Request, Uuid};
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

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
    dial: Arc<D>,
    pub(crate) brokers: Brokers,
}

impl<D> Clone for Cluster<D> {
    fn clone(&self) -> Self {
        Self { dial: self.dial.clone(), brokers: self.brokers.clone() }
    }
}

impl<D: Dial> Cluster<D> {
    /// A view of the cluster that `bootstrap` (`host:port`, separated by commas) belongs to. Connects when first
    /// used.
    pub fn new(dial: D, bootstrap: &str, options: ClusterOptions) -> Result<Self, ClientError> {
        let bootstrap = bootstrap.split(',').map(BrokerAddress::parse).collect::<Result<Vec<_>, _>>()?;
        let dial = Arc::new(dial);
        Ok(Self { brokers: Brokers::new(dial.clone(), bootstrap, options), dial })
    }

    /// The options it was made with.
    pub fn options(&self) -> &ClusterOptions {
        self.brokers.options()
    }

    /// How it connects to brokers, and logs in there.
    pub fn dialer(&self) -> &D {
        &self.dial
    }

    /// The cluster's id, once known.
    pub fn cluster_id(&self) -> Option<String> {
        self.brokers.cluster_id()
    }

    /// For how long nobody of the cluster could be reached, and why. `None` while a connection stands, or nobody tries.
    pub fn unreached(&self) -> Option<(Duration, ClientError)> {
        self.brokers.unreached()
    }

    /// What calls wait for at the moment, the longest wait first.
    pub fn waits(&self) -> Vec<Wait> {
        self.brokers.waits()
    }

    /// Where it was first told to ask.
    pub fn bootstrap(&self) -> &[BrokerAddress] {
        self.brokers.bootstrap()
    }

    /// The brokers that were last told of.
    pub fn brokers(&self) -> BTreeMap<BrokerId, BrokerAddress> {
        self.brokers.brokers()
    }

    /// The name of a topic that was last told of with this id.
    pub fn topic_name(&self, id: Uuid) -> Option<String> {
        self.brokers.topic_name(id)
    }

    /// Sends to any broker that can be reached, with retries.
    pub async fn send<R: Request + Sync>(&self, request: &R) -> Result<R::Response, ClientError> {
        Ok(self.retry(|| self.brokers.ask(request)).await?.1)
    }

    /// Sends to any broker that can be reached, once. That broker has [`ClientOptions::request_max`] for its answer.
    pub async fn send_once<R: Request + Sync>(&self, request: &R) -> Result<R::Response, ClientError> {
        Ok(self.brokers.ask(request).await?.1)
    }

    /// Sends to one broker, once. A broker that is not known is asked for.
    pub async fn send_to<R: Request + Sync>(
        &self,
        broker: BrokerId,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.brokers.send_to(broker, request).await
    }

    /// Runs a call again while it fails with an error that may pass, up to [`ClusterOptions::call_max`].
    pub async fn retry<T, F>(&self, call: impl FnMut() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        self.brokers.retry(call).await
    }

    /// A connection to `broker`, shared with all who ask for it.
    pub async fn broker(&self, broker: BrokerId) -> Result<Connection, ClientError> {
        self.brokers.broker(broker).await
    }

    /// A connection to `broker` that is the caller's alone.
    pub async fn dedicated(
        &self,
        broker: BrokerId,
        options: ClientOptions,
    ) -> Result<Connection, ClientError> {
        self.brokers.dedicated(broker, options).await
    }

    /// Sends to the controller, or to any broker where none is known; once, because what it asks for may be done although
    /// no answer came. Reaching the controller is tried again: the others name one that died until they have elected
    /// the next.
    pub async fn send_to_controller<R: Request + Sync>(
        &self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.brokers.controller().await?.send(request).await
    }

    /// A connection to whichever broker answers: one that is connected, a known one, a bootstrap address.
    pub async fn any(&self) -> Result<Connection, ClientError> {
        self.brokers.any().await
    }

    /// What is known of a topic; asked for, with retries, if nothing is. Some partitions may have no leader: the others
    /// can be used.
    pub async fn topic(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        self.brokers.topic(name).await
    }

    /// Who leads a partition, and in which epoch. Retries until somebody does.
    pub async fn leader(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<(BrokerId, LeaderEpoch), ClientError> {
        self.brokers.leader(topic, partition).await
    }

    /// Who leads a partition, with the topic's id, as far as known without asking.
    pub fn known_leader(&self, topic: &str, partition: PartitionIndex) -> Option<(BrokerId, Uuid)> {
        self.brokers.known_leader(topic, partition)
    }

    /// Forgets a topic's metadata, which an answer has shown to be stale.
    pub fn forget(&self, topic: &str) {
        self.brokers.forget(topic);
    }

    /// Asks for metadata: of all topics, or of those named (none of them: brokers only).
    pub async fn refresh(&self, topics: Option<&[&str]>) -> Result<MetadataResponse, ClientError> {
        self.brokers.refresh(topics).await
    }

    /// Who coordinates a group, with retries.
    pub async fn coordinator(&self, group: &str) -> Result<BrokerId, ClientError> {
        self.brokers.coordinator(group).await
    }

    /// Who coordinates a transactional id, with retries.
    pub async fn transaction_coordinator(&self, id: &str) -> Result<BrokerId, ClientError> {
        self.brokers.transaction_coordinator(id).await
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
