//! The first view: nodes, controller, rates, what is wrong, and which groups are late.

use super::cluster::{HISTORY_MAX, Point, Row, Snapshot};
use super::groups::Groups;
use super::late::Late;
use super::live::View;
use super::shared::{Seen, next};
use super::sums::Sums;
use super::viewer::Viewer;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::BrokerState;
use highwater_core::sorted::SortedSet;
use highwater_operations::CliError;
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Overview {
    cluster: Seen<Snapshot>,
    groups: Seen<Groups>,
    viewer: Arc<Viewer>,
    /// The chart of a person who sees only the rates of some topics.
    own_history: VecDeque<Row>,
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
    produced_bytes_per_second: Option<f64>,
    fetched_bytes_per_second: Option<f64>,
    history: Vec<Row>,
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
    drained: bool,
    answers: bool,
    disk_total_bytes: Option<i64>,
    disk_available_bytes: Option<i64>,
    connections: Option<i64>,
    produced_bytes_per_second: Option<f64>,
    fetched_bytes_per_second: Option<f64>,
    leads: Option<usize>,
    replicas: usize,
    /// Its replicas that are not in sync.
    behind: Option<usize>,
    /// Why it cannot use the object store.
    #[serde(skip_serializing_if = "Option::is_none")]
    store_trouble: Option<String>,
}

impl Overview {
    pub(super) fn new(viewer: Arc<Viewer>) -> Self {
        Self {
            cluster: viewer.cluster.look(),
            groups: viewer.groups.look(),
            viewer,
            own_history: VecDeque::new(),
        }
    }

    /// Takes out what only DescribeLogDirs and DescribeQuorum tell.
    fn hide_cluster(&mut self, look: &mut Look, cluster: &Snapshot) {
        let shown = cluster
            .image
            .topics()
            .filter(|topic| !topic.is_internal() && self.viewer.shows_topic(&topic.name));
        let flows = shown.filter_map(|topic| cluster.flows.get(&topic.id));
        look.records_per_second = flows.fold(0.0, |sum, flow| sum + flow.records_per_second);
        look.produced_bytes_per_second = None;
        look.fetched_bytes_per_second = None;
        if let Some([time, ..]) = look.history.last() {
            self.own_history.push_back([*time, Some(look.records_per_second), None, None]);
        }
        if self.own_history.len() > HISTORY_MAX {
            self.own_history.pop_front();
        }
        look.history = self.own_history.iter().copied().collect();
        look.nodes.retain(|node| node.roles.contains(&"broker"));
        for node in &mut look.nodes {
            let NodeLook { id, address, rack, state, answers, leads, replicas, behind, .. } =
                std::mem::take(node);
            let roles = vec!["broker"];
            *node = NodeLook {
                id,
                address,
                rack,
                roles,
                state,
                answers,
                leads,
                replicas,
                behind,
                ..NodeLook::default()
            };
        }
    }
}

impl View for Overview {
    type Look = Look;

    async fn next(&mut self) -> Result<Look, CliError> {
        let cluster = next(&mut self.cluster).await.ok_or_else(super::node_stopping)?;
        let groups = self.groups.borrow().clone();
        let groups = groups.map(|groups| groups.seen_by(&self.viewer));
        let own_sums = self
            .viewer
            .is_restricted()
            .then(|| Sums::of(&cluster.image, |topic| self.viewer.shows_topic(topic)));
        let mut look = look(
            self.viewer.node()?.id(),
            &cluster,
            own_sums.as_ref().unwrap_or(&cluster.sums),
            groups.as_deref(),
        );
        if !self.viewer.shows_cluster() {
            self.hide_cluster(&mut look, &cluster);
        }
        Ok(look)
    }
}

fn look(node: BrokerId, cluster: &Snapshot, sums: &Sums, groups: Option<&Groups>) -> Look {
    let image = &cluster.image;
    let ids: SortedSet<BrokerId> =
        image.brokers().map(|(id, _)| id).chain(cluster.voters.iter().copied()).collect();
    let is_current = cluster.stale.is_none();
    let drained = image.drained_brokers();
    let nodes = ids.into_iter().map(|id| {
        let held = sums.replicas.get(&id).copied().unwrap_or_default();
        NodeLook {
            leads: is_current.then_some(held.leads),
            replicas: held.replicas,
            behind: is_current.then_some(held.behind),
            ..node_look(id, &drained, cluster)
        }
    });
    let latest = cluster.history.back();
    let rate = |of: fn(&Point) -> f64| latest.map_or(0.0, of);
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
        produced_bytes_per_second: Some(rate(|point| point.produced_bytes_per_second)),
        fetched_bytes_per_second: Some(rate(|point| point.fetched_bytes_per_second)),
        history: cluster.history.iter().map(Point::row).collect(),
        late: groups.map(Late::of).unwrap_or_default(),
    }
}

fn node_look(id: BrokerId, drained: &SortedSet<BrokerId>, cluster: &Snapshot) -> NodeLook {
    let registration = cluster.image.broker(id);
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
        drained: drained.contains(&id),
        answers: activity.is_some(),
        disk_total_bytes: activity.and_then(|activity| activity.disk_total_bytes),
        disk_available_bytes: activity.and_then(|activity| activity.disk_available_bytes),
        connections: activity.and_then(|activity| activity.connections),
        produced_bytes_per_second: Some(activity.map_or(0.0, |activity| activity.produced_bytes_per_second)),
        fetched_bytes_per_second: Some(activity.map_or(0.0, |activity| activity.fetched_bytes_per_second)),
        store_trouble: activity.and_then(|activity| activity.store_trouble.clone()),
        ..NodeLook::default()
    }
}
