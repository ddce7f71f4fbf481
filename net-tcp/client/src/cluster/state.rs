//! A client's cached cluster metadata and broker connections, and the order in which it tries brokers.

use super::{BrokerAddress, METADATA_AGE_MS_MAX, Partition, Topic};
use crate::connection::ConnectionMonitor;
use crate::waits::{Awaited, WaitTracker};
use crate::{ClientError, Connection};
use highwater_core::ids::{BrokerId, LeaderEpoch, PartitionIndex};
use highwater_protocol::messages::MetadataResponse;
use highwater_protocol::{ErrorCode, Uuid};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;

/// A client's mutable state for one cluster: cached metadata, broker connections and the health of each broker.
#[derive(Debug, Default)]
pub(super) struct ClusterState {
    pub(super) cluster_id: Option<String>,
    pub(super) controller: Option<BrokerId>,
    pub(super) brokers: BTreeMap<BrokerId, BrokerAddress>,
    pub(super) topics: BTreeMap<String, Arc<Topic>>,
    pub(super) names: BTreeMap<Uuid, String>,
    /// For each partition, the metadata with the highest leader epoch that any broker has reported. A broker
    /// that is isolated from the cluster still responds with stale metadata, which must not replace newer
    /// metadata (KIP-320). Metadata without a topic id or leader epoch cannot be ordered, so it always replaces
    /// the entry.
    pub(super) newest_partitions: BTreeMap<(Uuid, PartitionIndex), Partition>,
    /// Counts how often the client has dropped a topic's cached metadata as possibly stale. Each increment
    /// rotates the order in which the client tries brokers, so that the next Metadata request goes to another
    /// broker.
    pub(super) stale_count: usize,
    pub(super) connections: BTreeMap<BrokerAddress, Connection>,
    /// The time and error of the first failed connection attempt since the last successful one. `None` if no
    /// attempt has failed since then.
    pub(super) unreachable_since: Option<(Instant, ClientError)>,
    /// Brokers that were too slow to connect or to respond. The client tries them last.
    pub(super) unresponsive: BTreeSet<BrokerAddress>,
    /// Brokers that the client tries after the others, because they may be isolated from the cluster or still
    /// starting. Their last Metadata response was older than `METADATA_AGE_MS_MAX`, or listed no brokers. The
    /// most recently added broker is last.
    pub(super) outdated: Vec<BrokerAddress>,
    pub(super) waits: WaitTracker,
    /// Weak handles to the client's broker connections, for reporting which responses the client is waiting
    /// for. Unlike `connections`, this list includes the connections that a single caller opened for its
    /// exclusive use.
    pub(super) connection_monitors: Vec<(BrokerAddress, ConnectionMonitor)>,
}

impl ClusterState {
    pub(super) fn controller_address(&self) -> Option<BrokerAddress> {
        self.brokers.get(&self.controller?).cloned()
    }

    pub(super) fn record_metadata_age(&mut self, broker: BrokerAddress, age_ms: i64) {
        self.outdated.retain(|old| *old != broker);
        self.outdated.extend((age_ms > METADATA_AGE_MS_MAX).then_some(broker));
    }

    /// Returns broker addresses in the order in which to try them: connected brokers first, then the others,
    /// with outdated and unresponsive brokers moved to the end.
    ///
    /// The connected and the other brokers are each rotated by `stale_count`, which grows whenever cached
    /// metadata proves stale. If only one broker is connected, it may be isolated from the cluster, so it goes
    /// after the others while `stale_count` is odd.
    pub(super) fn candidates(&mut self, bootstrap: &[BrokerAddress]) -> Vec<BrokerAddress> {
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
                let first = self.stale_count % list.len();
                list.rotate_left(first);
            }
        }
        let mut candidates = if connected.len() == 1 && self.stale_count % 2 == 1 {
            others.append(&mut connected);
            others
        } else {
            connected.append(&mut others);
            connected
        };
        candidates.sort_by_key(|address| {
            (self.unresponsive.contains(address), self.outdated.iter().position(|old| old == address))
        });
        candidates
    }

    /// Returns the shared connection to `address`, if it is open.
    pub(super) fn open_connection(&self, address: &BrokerAddress) -> Option<Connection> {
        self.connections.get(address).filter(|connection| !connection.is_closed()).cloned()
    }

    /// Whether a request to the broker at `current` can fail over to another broker: `current` is not marked
    /// unresponsive, and at least one other known or bootstrap address is not marked either.
    pub(super) fn has_alternative(&self, current: &BrokerAddress, bootstrap: &[BrokerAddress]) -> bool {
        let mut others = self.brokers.values().chain(bootstrap);
        !self.unresponsive.contains(current)
            && others.any(|address| address != current && !self.unresponsive.contains(address))
    }

    /// Updates `waits`, the client's report of what it is waiting for, for the topics in `response`: adds each
    /// partition that has no leader, and removes each partition that has one.
    pub(super) fn record_leader_waits(&mut self, response: &MetadataResponse) {
        for topic in response.topics.iter().filter_map(|topic| self.topics.get(topic.name.as_ref()?)) {
            for (index, partition) in &topic.partitions {
                let awaited = Awaited::Leader(topic.name.clone(), *index);
                match partition.leader {
                    Some(_) => self.waits.record_success(&awaited),
                    None => {
                        self.waits
                            .record_failure(awaited, &ClientError::kafka(ErrorCode::LeaderNotAvailable));
                    }
                }
            }
        }
    }

    /// Returns a broker address that works although no broker advertises it, typically a bootstrap address. It
    /// is the address of an open connection in `connections`. Returns `None` if none of these is open, or if
    /// any open one uses an advertised address.
    fn reachable_unadvertised_address(&self) -> Option<&BrokerAddress> {
        let is_advertised =
            |address: &BrokerAddress| self.brokers.values().any(|advertised| advertised == address);
        let mut live = self.connections.iter().filter(|(_, connection)| !connection.is_closed());
        let (first, _) = live.next()?;
        (!is_advertised(first) && !live.any(|(address, _)| is_advertised(address))).then_some(first)
    }

    /// Returns an advertised broker address to test, if the client's only open connections use addresses that
    /// are not advertised.
    pub(super) fn unverified_address(&self) -> Option<BrokerAddress> {
        self.reachable_unadvertised_address().and_then(|_| self.brokers.values().next().cloned())
    }

    /// Gathers the addresses needed to diagnose whether `advertised`, to which a connection has failed, is a
    /// misconfigured advertised listener. Returns the unadvertised address of an open connection, typically a
    /// bootstrap address, and the advertised addresses other than `advertised`.
    ///
    /// Returns `None` if no broker advertises `advertised`, if no shared connection is open, or if an open one
    /// uses an advertised address.
    pub(super) fn suspect_address(
        &self,
        advertised: &BrokerAddress,
    ) -> Option<(BrokerAddress, Vec<BrokerAddress>)> {
        let reachable = self.reachable_unadvertised_address()?.clone();
        let (same, others): (Vec<_>, Vec<_>) =
            self.brokers.values().cloned().partition(|known| known == advertised);
        (!same.is_empty()).then_some((reachable, others))
    }

    /// Stores the `reported` metadata of a partition unless a higher leader epoch is already known. Metadata
    /// without a topic id or leader epoch is always stored. Returns the metadata that now applies.
    fn merge_partition(&mut self, topic: Uuid, partition: PartitionIndex, reported: Partition) -> Partition {
        let known = self.newest_partitions.entry((topic, partition)).or_insert(reported);
        // Old brokers send no topic id or no leader epoch. Their metadata cannot be ordered, so accept it.
        if topic == Uuid::default()
            || reported.leader_epoch == LeaderEpoch::NONE
            || reported.leader_epoch >= known.leader_epoch
        {
            *known = reported;
        }
        *known
    }

    pub(super) fn apply_metadata(&mut self, response: &MetadataResponse) {
        self.cluster_id.clone_from(&response.cluster_id);
        self.controller = (response.controller_id >= 0).then_some(BrokerId(response.controller_id));
        let address =
            |host: &str, port| Some(BrokerAddress { host: host.into(), port: u16::try_from(port).ok()? });
        self.brokers = (response.brokers.iter())
            .filter_map(|broker| Some((BrokerId(broker.node_id), address(&broker.host, broker.port)?)))
            .collect();
        for topic in &response.topics {
            let Some(name) = &topic.name else { continue };
            if topic.error_code.is_error() {
                self.topics.remove(name);
                self.newest_partitions.retain(|(id, _), _| *id != topic.topic_id);
            } else {
                self.names.insert(topic.topic_id, name.clone());
                let mut reported = Topic::from_metadata(name, topic);
                for (index, partition) in &mut reported.partitions {
                    *partition = self.merge_partition(reported.id, *index, *partition);
                }
                self.topics.insert(name.clone(), Arc::new(reported));
            }
        }
    }
}
