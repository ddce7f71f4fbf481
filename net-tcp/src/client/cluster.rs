//! Compatibility wrappers for the cluster, broker address and topic types, which return the error type of
//! release 7e67183.

use super::{ClientError, ClientOptions, ClusterOptions, Connection, Dial, Partition};
use highwater_client::messages::MetadataResponse;
use highwater_client::{self as current, BrokerId, LeaderEpoch, PartitionIndex, Request, Uuid};
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// The network address of a broker. Displayed as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokerAddress {
    /// The host name or IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl BrokerAddress {
    /// Parses `host:port`. An IPv6 host is written in brackets: `[v6]:port`.
    pub fn parse(address: &str) -> Result<Self, ClientError> {
        Ok(Self::from_current(current::BrokerAddress::parse(address)?))
    }

    pub(super) fn from_current(address: current::BrokerAddress) -> Self {
        Self { host: address.host, port: address.port }
    }

    pub(super) fn into_current(self) -> current::BrokerAddress {
        current::BrokerAddress { host: self.host, port: self.port }
    }
}

impl fmt::Display for BrokerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.clone().into_current().fmt(f)
    }
}

/// A topic as described by the latest metadata response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic name.
    pub name: String,
    /// The topic id, or zero if the broker does not support topic ids.
    pub id: Uuid,
    /// The topic's partitions, by index.
    pub partitions: BTreeMap<PartitionIndex, Partition>,
}

impl Topic {
    /// Returns a partition's leader and leader epoch. Fails if the partition is unknown or has no leader. See
    /// [`highwater_client::Topic::leader`].
    pub fn leader(&self, partition: PartitionIndex) -> Result<(BrokerId, LeaderEpoch), ClientError> {
        // Copy only the requested partition, so that the cost does not grow with the partition count.
        let partitions = self.partitions.range(partition..=partition).map(|(index, state)| (*index, *state));
        let topic = current::Topic { name: self.name.clone(), id: self.id, partitions: partitions.collect() };
        Ok(topic.leader(partition)?)
    }
}

/// A client's view of a cluster. Cheap to clone; clones share connections and metadata.
#[derive(Debug)]
pub struct Cluster<D>(pub(super) current::Cluster<D>);

impl<D> Clone for Cluster<D> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<D: Dial> Cluster<D> {
    /// Creates a handle to the cluster at `bootstrap`, a comma-separated list of `host:port` addresses. The
    /// handle opens its connections through `dial`, on first use. See [`highwater_client::Cluster::new`].
    pub fn new(dial: D, bootstrap: &str, options: ClusterOptions) -> Result<Self, ClientError> {
        Ok(Self(current::Cluster::new(dial, bootstrap, options)?))
    }

    /// Returns the options with which this handle was created. See [`highwater_client::Cluster::options`].
    pub fn options(&self) -> &ClusterOptions {
        self.0.options()
    }

    /// Returns the cluster id, or `None` until a broker has reported it. See
    /// [`highwater_client::Cluster::cluster_id`].
    pub fn cluster_id(&self) -> Option<String> {
        self.0.cluster_id()
    }

    /// Returns how long all brokers have been unreachable, and the error of the first failed connection
    /// attempt. Returns `None` while a shared connection is open, or if no attempt has failed since the last
    /// successful one. See [`highwater_client::Cluster::unreached`].
    pub fn unreached(&self) -> Option<(Duration, ClientError)> {
        self.0.unreached().map(|(elapsed, error)| (elapsed, error.into()))
    }

    /// Returns the brokers listed in the latest metadata. See [`highwater_client::Cluster::brokers`].
    pub fn brokers(&self) -> BTreeMap<BrokerId, BrokerAddress> {
        self.0.brokers().into_iter().map(|(id, address)| (id, BrokerAddress::from_current(address))).collect()
    }

    /// Returns the name of the topic with this id, or `None` if the cached metadata does not contain it. See
    /// [`highwater_client::Cluster::topic_name`].
    pub fn topic_name(&self, id: Uuid) -> Option<String> {
        self.0.topic_name(id)
    }

    /// Sends a request to any reachable broker, with retries, and returns the response. See
    /// [`highwater_client::Cluster::send`].
    pub async fn send<R: Request + Sync>(&self, request: &R) -> Result<R::Response, ClientError> {
        Ok(self.0.send(request).await?)
    }

    /// Sends a request to `broker`, without retries, and returns the response. See
    /// [`highwater_client::Cluster::send_to`].
    pub async fn send_to<R: Request + Sync>(
        &self,
        broker: BrokerId,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        Ok(self.0.send_to(broker, request).await?)
    }

    /// Repeats `call` while it fails with a retriable error, for at most `ClusterOptions::call_max`. See
    /// [`highwater_client::Cluster::retry`].
    pub async fn retry<T, F>(&self, mut call: impl FnMut() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let attempt = || {
            let future = call();
            async { future.await.map_err(ClientError::into_current) }
        };
        Ok(self.0.retry(attempt).await?)
    }

    /// Returns the connection to `broker` that all clones of this handle share, and connects first if
    /// necessary. See [`highwater_client::Cluster::broker`].
    pub async fn broker(&self, broker: BrokerId) -> Result<Connection, ClientError> {
        Ok(Connection(self.0.broker(broker).await?))
    }

    /// Opens a new connection to `broker` for the caller's exclusive use. See
    /// [`highwater_client::Cluster::dedicated`].
    pub async fn dedicated(
        &self,
        broker: BrokerId,
        options: ClientOptions,
    ) -> Result<Connection, ClientError> {
        Ok(Connection(self.0.dedicated(broker, options).await?))
    }

    /// Sends a request to the controller, or to any broker if no controller is known. The request is not
    /// retried, because it may have taken effect even if no response arrives. See
    /// [`highwater_client::Cluster::send_to_controller`].
    pub async fn send_to_controller<R: Request + Sync>(
        &self,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        Ok(self.0.send_to_controller(request).await?)
    }

    /// Returns a connection to any reachable broker. See [`highwater_client::Cluster::any`].
    pub async fn any(&self) -> Result<Connection, ClientError> {
        Ok(Connection(self.0.any().await?))
    }

    /// Returns a topic's cached metadata, or else fetches it with retries. See
    /// [`highwater_client::Cluster::topic`].
    pub async fn topic(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        let topic = self.0.topic(name).await?;
        Ok(Arc::new(Topic { name: topic.name.clone(), id: topic.id, partitions: topic.partitions.clone() }))
    }

    /// Returns a partition's leader and leader epoch. Retries while the partition has no leader. See
    /// [`highwater_client::Cluster::leader`].
    pub async fn leader(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<(BrokerId, LeaderEpoch), ClientError> {
        Ok(self.0.leader(topic, partition).await?)
    }

    /// Returns a partition's leader and the topic's id from the cached metadata, without sending a request.
    /// Returns `None` if the cache has no leader for the partition. See
    /// [`highwater_client::Cluster::known_leader`].
    pub fn known_leader(&self, topic: &str, partition: PartitionIndex) -> Option<(BrokerId, Uuid)> {
        self.0.known_leader(topic, partition)
    }

    /// Discards a topic's cached metadata. Call it when a response shows that the metadata is stale. See
    /// [`highwater_client::Cluster::forget`].
    pub fn forget(&self, topic: &str) {
        self.0.forget(topic);
    }

    /// Fetches metadata for `topics`, or for all topics if it is `None`. An empty list fetches only the
    /// brokers. See [`highwater_client::Cluster::refresh`].
    pub async fn refresh(&self, topics: Option<&[&str]>) -> Result<MetadataResponse, ClientError> {
        Ok(self.0.refresh(topics).await?)
    }

    /// Finds the broker that coordinates `group`, with retries. See [`highwater_client::Cluster::coordinator`].
    pub async fn coordinator(&self, group: &str) -> Result<BrokerId, ClientError> {
        Ok(self.0.coordinator(group).await?)
    }
}
