//! The first view: nodes, controller, rates, what is wrong, and which groups are late.

use super::cluster::Snapshot;
use super::groups::Groups;
use super::late::Late;
use super::live::View;
use super::shared::{Seen, next};
use super::viewer::Viewer;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::{BrokerState, MetadataImage};
use highwater_core::sorted::SortedSet;
use serde::Serialize;

#[derive(Debug)]
pub(super) struct Overview {
    node: BrokerId,
    cluster: Seen<Snapshot>,
    groups: Seen<Groups>,
}

#[derive(Serialize)]
pub(super) struct Look {
    cluster_id: String,
    version: &'static str,
    /// The node that serves this page.
    node: i32,
    controller: Option<i32>,
    /// For how long this node has heard from no controller. Then what it says of others is from before that, and what may have
    /// changed since is `null` or `unknown`.
    stale_seconds: Option<f64>,
    nodes: Vec<NodeLook>,
    /// Without internal topics.
    topics: usize,
    /// With those of internal topics.
    partitions: usize,
    internal_partitions: usize,
    under_replicated: Option<usize>,
    offline: Option<usize>,
    records_per_second: f64,
    produced_bytes_per_second: f64,
    fetched_bytes_per_second: f64,
    /// Time in milliseconds, then the three rates.
    history: Vec<[f64; 4]>,
    #[serde(flatten)]
    late: Late,
}

#[derive(Default, Serialize)]
struct NodeLook {
    id: i32,
    address: Option<String>,
    rack: Option<String>,
    roles: Vec<&'static str>,
    state: &'static str,
    answers: bool,
    disk_total_bytes: Option<i64>,
    disk_available_bytes: Option<i64>,
    connections: Option<i64>,
    produced_bytes_per_second: f64,
    fetched_bytes_per_second: f64,
    leads: Option<usize>,
    replicas: usize,
    /// Its replicas that are not in sync.
    behind: Option<usize>,
    /// Why it cannot use the object store.
    #[serde(skip_serializing_if = "Option::is_none")]
    store_trouble: Option<String>,
}

impl Overview {
    pub(super) fn new(viewer: &Viewer) -> Result<Self, String> {
        let node = viewer.node()?.id();
        Ok(Self { node, cluster: viewer.cluster.look(), groups: viewer.groups.look() })
    }
}

impl View for Overview {
    type Look = Look;

    async fn next(&mut self) -> Result<Look, String> {
        let cluster = next(&mut self.cluster).await.ok_or("the node stops")?;
        let groups = self.groups.borrow().clone();
        Ok(look(self.node, &cluster, groups.as_deref()))
    }
}

fn look(node: BrokerId, cluster: &Snapshot, groups: Option<&Groups>) -> Look {
    let (image, sums) = (&cluster.image, &cluster.sums);
    let ids: SortedSet<BrokerId> =
        image.brokers().map(|(id, _)| id).chain(cluster.voters.iter().copied()).collect();
    let is_current = cluster.stale.is_none();
    let nodes = ids.into_iter().map(|id| {
        let held = sums.replicas.get(&id).copied().unwrap_or_default();
        NodeLook {
            leads: is_current.then_some(held.leads),
            replicas: held.replicas,
            behind: is_current.then_some(held.behind),
            ..node_look(id, image, cluster)
        }
    });
    let latest = cluster.history.back();
    let rate = |of: fn(&super::cluster::Point) -> f64| latest.map_or(0.0, of);
    Look {
        cluster_id: image.cluster_id().unwrap_or_default().to_owned(),
        version: env!("CARGO_PKG_VERSION"),
        node: node.0,
        controller: cluster.controller.map(|id| id.0),
        stale_seconds: cluster.stale_seconds(),
        nodes: nodes.collect(),
        topics: sums.topics,
        partitions: sums.partitions,
        internal_partitions: sums.internal_partitions,
        under_replicated: is_current.then_some(sums.under_replicated),
        offline: is_current.then_some(sums.offline),
        records_per_second: rate(|point| point.records_per_second),
        produced_bytes_per_second: rate(|point| point.produced_bytes_per_second),
        fetched_bytes_per_second: rate(|point| point.fetched_bytes_per_second),
        history: cluster.history.iter().map(super::cluster::Point::row).collect(),
        late: groups.map(Late::of).unwrap_or_default(),
    }
}

fn node_look(id: BrokerId, image: &MetadataImage, cluster: &Snapshot) -> NodeLook {
    let registration = image.broker(id);
    let activity = cluster.brokers.get(&id);
    let roles = [(registration.is_some(), "broker"), (cluster.voters.contains(&id), "controller")];
    let address = registration.and_then(|broker| broker.endpoints.first());
    NodeLook {
        id: id.0,
        address: address.map(|at| format!("{}:{}", at.host, at.port)),
        rack: registration.and_then(|broker| broker.rack.clone()),
        roles: roles.into_iter().filter(|(is, _)| *is).map(|(_, role)| role).collect(),
        state: match registration.map(|broker| broker.state) {
            _ if cluster.stale.is_some() => "unknown",
            Some(BrokerState::Active) => "active",
            Some(BrokerState::Fenced) => "fenced",
            Some(BrokerState::Stopping) => "stopping",
            None => "controller",
        },
        answers: activity.is_some(),
        disk_total_bytes: activity.and_then(|activity| activity.disk_total_bytes),
        disk_available_bytes: activity.and_then(|activity| activity.disk_available_bytes),
        connections: activity.and_then(|activity| activity.connections),
        produced_bytes_per_second: activity.map_or(0.0, |activity| activity.produced_bytes_per_second),
        fetched_bytes_per_second: activity.map_or(0.0, |activity| activity.fetched_bytes_per_second),
        store_trouble: activity.and_then(|activity| activity.store_trouble.clone()),
        ..NodeLook::default()
    }
}
