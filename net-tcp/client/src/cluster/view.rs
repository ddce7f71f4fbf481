//! What a client knows of its cluster, and which broker it asks next.

use super::{AGE_MS_MAX, BrokerAddress, Partition, Topic};
use crate::connection::Watch;
use crate::waits::{Awaited, Waits};
use crate::{ClientError, Connection};
use highwater_core::ids::{BrokerId, LeaderEpoch, PartitionIndex};
use highwater_protocol::messages::MetadataResponse;
use highwater_protocol::{ErrorCode, Uuid};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct View {
    pub(super) cluster_id: Option<String>,
    pub(super) controller: Option<BrokerId>,
    pub(super) brokers: BTreeMap<BrokerId, BrokerAddress>,
    pub(super) topics: BTreeMap<String, Arc<Topic>>,
    pub(super) names: BTreeMap<Uuid, String>,
    /// What the highest leader epoch told of a partition was, told by whomever: a broker that is cut off from the others
    /// still answers, with what was true before (KIP-320).
    pub(super) newest: BTreeMap<(Uuid, PartitionIndex), Partition>,
    /// Rises with every piece of metadata that turned out stale, so that somebody else is asked next.
    pub(super) stale: usize,
    pub(super) connections: BTreeMap<BrokerAddress, Connection>,
    /// Since when no broker could be connected to, and why the first time.
    pub(super) unreached: Option<(Instant, ClientError)>,
    /// Brokers that did not answer in time, connected or not: asked last.
    pub(super) doubted: BTreeSet<BrokerAddress>,
    /// Brokers whose last metadata were old, the latest last. They may be cut off, so others are asked first.
    pub(super) outdated: Vec<BrokerAddress>,
    pub(super) waits: Waits,
    /// All connections, also those that belong to one caller alone.
    pub(super) watched: Vec<(BrokerAddress, Watch)>,
}

impl View {
    pub(super) fn controller_address(&self) -> Option<BrokerAddress> {
        self.brokers.get(&self.controller?).cloned()
    }

    pub(super) fn note_age(&mut self, by: BrokerAddress, age_ms: i64) {
        self.outdated.retain(|old| *old != by);
        self.outdated.extend((age_ms > AGE_MS_MAX).then_some(by));
    }

    /// Whom to ask, in this order: who is connected, beginning with another one each time that an answer was stale,
    /// then the others. A lone connection may be to a broker that is cut off: every other time it comes last.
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
    pub(super) fn connected(&self, address: &BrokerAddress) -> Option<Connection> {
        self.connections.get(address).filter(|connection| !connection.is_closed()).cloned()
    }

    /// Whether somebody else could be asked who has not been silent lately.
    pub(super) fn has_other(&self, asked: &BrokerAddress, bootstrap: &[BrokerAddress]) -> bool {
        let mut others = self.brokers.values().chain(bootstrap);
        !self.doubted.contains(asked) && others.any(|at| at != asked && !self.doubted.contains(at))
    }

    /// Takes note of which of the partitions that were asked for have no leader.
    pub(super) fn note_leaders(&mut self, answer: &MetadataResponse) {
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
    pub(super) fn unproven(&self) -> Option<BrokerAddress> {
        self.answers_elsewhere().and_then(|_| self.brokers.values().next().cloned())
    }

    /// If the address that a broker was said to have is in doubt: the address that answers, and all others that were told.
    pub(super) fn in_doubt(&self, told: &BrokerAddress) -> Option<(BrokerAddress, Vec<BrokerAddress>)> {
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

    pub(super) fn learn(&mut self, answer: &MetadataResponse) {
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
