//! The client's handle to a cluster: bootstrap addresses, partition leaders, one connection per broker, and
//! retries.

mod cluster_client;
mod starting;
mod state;

pub(crate) use cluster_client::ClusterClient;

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

/// The longest time, in milliseconds, that a broker may report since its last contact with a controller before
/// the client considers its metadata outdated. Such a broker may be isolated from the cluster, so the client
/// tries other brokers first.
const METADATA_AGE_MS_MAX: i64 = 2000;

/// The timeouts, retry policy and connection options of a [`Cluster`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterOptions {
    /// The options for each broker connection.
    pub client: ClientOptions,
    /// The timeout for one call, including all its retries (`default.api.timeout.ms`).
    pub call_max: Duration,
    /// The initial backoff before a retry (`retry.backoff.ms`).
    pub retry_backoff: Duration,
    /// The maximum backoff before a retry (`retry.backoff.max.ms`).
    pub retry_backoff_max: Duration,
    /// Whether a metadata request for an unknown topic may create that topic (`allow.auto.create.topics`).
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

/// The network address of a broker. It displays as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokerAddress {
    /// The host name or IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl BrokerAddress {
    /// Parses `host:port` or `[v6]:port`. Like the Java client, it ignores a protocol prefix such as `SSL://`.
    pub fn parse(address: &str) -> Result<Self, ClientError> {
        let invalid_address = || ClientError::Address(address.into());
        let without_protocol = address.split_once("://").map_or(address, |(_, rest)| rest);
        let (host, port) = without_protocol.trim().rsplit_once(':').ok_or_else(invalid_address)?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        if host.is_empty() {
            return Err(invalid_address());
        }
        Ok(Self { host: host.into(), port: port.parse().map_err(|_| invalid_address())? })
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

/// A topic as described by the latest metadata response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic's name.
    pub name: String,
    /// The topic's id, or zero if the broker does not support topic ids.
    pub id: Uuid,
    /// The topic's partitions, by index.
    pub partitions: BTreeMap<PartitionIndex, Partition>,
}

/// A partition's leadership as described by the latest metadata response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The partition's leader, or `None` if it has no leader.
    pub leader: Option<BrokerId>,
    /// The partition's current leader epoch.
    pub leader_epoch: LeaderEpoch,
}

/// A client's handle to a cluster. It is cheap to clone, and clones share connections and metadata.
#[derive(Debug)]
pub struct Cluster<D> {
    dial: Arc<D>,
    pub(crate) brokers: ClusterClient,
}

impl<D> Clone for Cluster<D> {
    fn clone(&self) -> Self {
        Self { dial: self.dial.clone(), brokers: self.brokers.clone() }
    }
}

impl<D: Dial> Cluster<D> {
    /// Creates a handle to the cluster at `bootstrap`, a comma-separated list of `host:port` addresses. It
    /// connects on first use.
    pub fn new(dial: D, bootstrap: &str, options: ClusterOptions) -> Result<Self, ClientError> {
        let bootstrap = bootstrap.split(',').map(BrokerAddress::parse).collect::<Result<Vec<_>, _>>()?;
        let dial = Arc::new(dial);
        Ok(Self { brokers: ClusterClient::new(dial.clone(), bootstrap, options), dial })
    }

    /// Returns the options with which this handle was created.
    pub fn options(&self) -> &ClusterOptions {
        self.brokers.options()
    }

    /// Returns the dialer that connects and authenticates to the brokers.
    pub fn dialer(&self) -> &D {
        &self.dial
    }

    /// Returns the cluster id, or `None` until a broker has reported it.
    pub fn cluster_id(&self) -> Option<String> {
        self.brokers.cluster_id()
    }

    /// Returns how long all brokers have been unreachable, and the error of the first failed connection
    /// attempt. Returns `None` while a shared connection is open, or if no attempt has failed since the last
    /// successful one.
    pub fn unreached(&self) -> Option<(Duration, ClientError)> {
        self.brokers.unreached()
    }

    /// Returns the connections, coordinators, leaders and responses that this client's calls are currently
    /// waiting for, longest wait first.
    pub fn waits(&self) -> Vec<Wait> {
        self.brokers.waits()
    }

    /// Returns the bootstrap addresses with which this handle was created.
    pub fn bootstrap(&self) -> &[BrokerAddress] {
        self.brokers.bootstrap()
    }

    /// Returns the brokers listed in the latest metadata.
    pub fn brokers(&self) -> BTreeMap<BrokerId, BrokerAddress> {
        self.brokers.brokers()
    }

    /// Looks up a topic's name by its id in the cached metadata.
    pub fn topic_name(&self, id: Uuid) -> Option<String> {
        self.brokers.topic_name(id)
    }

    /// Sends a request to any reachable broker, with retries.
    pub async fn send<R: Request + Sync>(&self, request: &R) -> Result<R::Response, ClientError> {
        Ok(self.retry(|| self.brokers.send_to_any(request)).await?.1)
    }

    /// Sends a request to any reachable broker, and does not retry after an error.
    ///
    /// Several brokers may still receive the request: if one does not respond within two seconds, the client
    /// sends the request to another. The last responsive candidate must respond within
    /// [`ClientOptions::request_max`].
    pub async fn send_once<R: Request + Sync>(&self, request: &R) -> Result<R::Response, ClientError> {
        Ok(self.brokers.send_to_any(request).await?.1)
    }

    /// Sends a request to `broker`, without retries. Refreshes the metadata first if the broker is unknown.
    pub async fn send_to<R: Request + Sync>(
        &self,
        broker: BrokerId,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.brokers.send_to(broker, request).await
    }

    /// Repeats `call` while it fails with a retriable error, for at most [`ClusterOptions::call_max`].
    pub async fn retry<T, F>(&self, call: impl FnMut() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        self.brokers.retry(call).await
    }

    /// Returns the shared connection to `broker`, connecting if necessary.
    pub async fn broker(&self, broker: BrokerId) -> Result<Connection, ClientError> {
        self.brokers.broker(broker).await
    }

    /// Opens a new connection to `broker` for the caller's exclusive use.
    pub async fn dedicated(
        &self,
        broker: BrokerId,
        options: ClientOptions,
    ) -> Result<Connection, ClientError> {
        self.brokers.dedicated(broker, options).await
    }

    /// Sends a request to the controller, or to any broker if no controller is known.
    ///
    /// The request is sent only once, because it may have taken effect even if no response arrives. Connecting
    /// to the controller is retried, because brokers report a dead controller until its successor is elected.
    pub async fn send_to_controller<R: Request + Sync>(
        &self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        self.brokers.controller().await?.send(request).await
    }

    /// Returns a connection to any reachable broker. It generally tries connected brokers first, then known
    /// brokers, then the bootstrap addresses. Brokers that were unresponsive or had outdated metadata come
    /// last.
    pub async fn any(&self) -> Result<Connection, ClientError> {
        self.brokers.any().await
    }

    /// Returns a topic's cached metadata, or fetches it with retries. Some partitions may have no leader; the
    /// others are still usable.
    pub async fn topic(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        self.brokers.topic(name).await
    }

    /// Returns a partition's leader and leader epoch. Retries while the partition has no leader.
    pub async fn leader(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<(BrokerId, LeaderEpoch), ClientError> {
        self.brokers.leader(topic, partition).await
    }

    /// Returns a partition's leader and the topic's id from the cached metadata, without sending a request.
    /// Returns `None` if the cache has no leader for the partition.
    pub fn known_leader(&self, topic: &str, partition: PartitionIndex) -> Option<(BrokerId, Uuid)> {
        self.brokers.known_leader(topic, partition)
    }

    /// Discards a topic's cached metadata, after a response has shown it to be stale.
    pub fn forget(&self, topic: &str) {
        self.brokers.forget(topic);
    }

    /// Fetches metadata for the given topics, or for all topics if `topics` is `None`. An empty list fetches
    /// only the brokers.
    pub async fn refresh(&self, topics: Option<&[&str]>) -> Result<MetadataResponse, ClientError> {
        self.brokers.refresh(topics).await
    }

    /// Finds the coordinator of a group, with retries.
    pub async fn coordinator(&self, group: &str) -> Result<BrokerId, ClientError> {
        self.brokers.coordinator(group).await
    }

    /// Finds the coordinator of a transactional id, with retries.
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

    /// Returns a partition's leader and leader epoch, or an error if the partition is unknown or has no leader.
    pub fn leader(&self, partition: PartitionIndex) -> Result<(BrokerId, LeaderEpoch), ClientError> {
        let partition = self.partitions.get(&partition);
        let partition = partition.ok_or(ClientError::kafka(ErrorCode::UnknownTopicOrPartition))?;
        let leader = partition.leader.ok_or(ClientError::kafka(ErrorCode::LeaderNotAvailable))?;
        Ok((leader, partition.leader_epoch))
    }
}

#[cfg(test)]
mod tests;
