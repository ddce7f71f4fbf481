//! The start view: nodes, controller, rates, faults and lagging groups.

use super::cluster::{HISTORY_MAX, Point, Row, Snapshot};
use super::groups::Groups;
use super::late::LaggingGroups;
use super::live::View;
use super::shared::{Subscription, next};
use super::sums::PartitionCounts;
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
    cluster: Subscription<Snapshot>,
    groups: Subscription<Groups>,
    viewer: Arc<Viewer>,
    /// The chart for a user who may see only the rates of some topics.
    own_history: VecDeque<Row>,
}

#[derive(Serialize)]
pub(super) struct OverviewResponse {
    cluster_id: String,
    version: &'static str,
    /// The node that serves this page.
    node: i32,
    controller: Option<i32>,
    /// The time since the last contact with a controller, if the metadata is stale. The data about other nodes is then
    /// at least that old, and values that may have changed are `null` or `unknown`.
    stale_seconds: Option<f64>,
    nodes: Vec<NodeRow>,
    /// Excludes internal topics.
    topics: usize,
    /// Includes the partitions of internal topics.
    partitions: usize,
    internal_partitions: usize,
    under_replicated: Option<usize>,
    offline: Option<usize>,
    records_per_second: f64,
    produced_bytes_per_second: Option<f64>,
    fetched_bytes_per_second: Option<f64>,
    history: Vec<Row>,
    #[serde(flatten)]
    late: LaggingGroups,
}

#[derive(Default, Serialize)]
struct NodeRow {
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
    /// The number of this node's replicas that are out of sync.
    behind: Option<usize>,
    /// The reason why the node cannot use the object store.
    #[serde(skip_serializing_if = "Option::is_none")]
    store_trouble: Option<String>,
}

impl Overview {
    pub(super) fn new(viewer: Arc<Viewer>) -> Self {
        Self {
            cluster: viewer.cluster.subscribe(),
            groups: viewer.groups.subscribe(),
            viewer,
            own_history: VecDeque::new(),
        }
    }

    /// Removes the data that only DescribeLogDirs and DescribeQuorum would return.
    fn hide_cluster(&mut self, response: &mut OverviewResponse, cluster: &Snapshot) {
        let visible = cluster
            .image
            .topics()
            .filter(|topic| !topic.is_internal() && self.viewer.can_describe_topic(&topic.name));
        let topic_stats = visible.filter_map(|topic| cluster.topic_stats.get(&topic.id));
        response.records_per_second = topic_stats.fold(0.0, |sum, stats| sum + stats.records_per_second);
        response.produced_bytes_per_second = None;
        response.fetched_bytes_per_second = None;
        if let Some([time, ..]) = response.history.last() {
            self.own_history.push_back([*time, Some(response.records_per_second), None, None]);
        }
        if self.own_history.len() > HISTORY_MAX {
            self.own_history.pop_front();
        }
        response.history = self.own_history.iter().copied().collect();
        response.nodes.retain(|node| node.roles.contains(&"broker"));
        for node in &mut response.nodes {
            let NodeRow { id, address, rack, state, answers, leads, replicas, behind, .. } =
                std::mem::take(node);
            let roles = vec!["broker"];
            *node = NodeRow {
                id,
                address,
                rack,
                roles,
                state,
                answers,
                leads,
                replicas,
                behind,
                ..NodeRow::default()
            };
        }
    }
}

impl View for Overview {
    type Update = OverviewResponse;

    async fn next(&mut self) -> Result<OverviewResponse, CliError> {
        let cluster = next(&mut self.cluster).await.ok_or_else(super::node_stopping)?;
        let groups = self.groups.borrow().clone();
        let groups = groups.map(|groups| groups.filtered_for(&self.viewer));
        let own_sums = self
            .viewer
            .is_restricted()
            .then(|| PartitionCounts::of(&cluster.image, |topic| self.viewer.can_describe_topic(topic)));
        let mut response = build_response(
            self.viewer.node()?.id(),
            &cluster,
            own_sums.as_ref().unwrap_or(&cluster.sums),
            groups.as_deref(),
        );
        if !self.viewer.can_describe_cluster() {
            self.hide_cluster(&mut response, &cluster);
        }
        Ok(response)
    }
}

fn build_response(
    node: BrokerId,
    cluster: &Snapshot,
    sums: &PartitionCounts,
    groups: Option<&Groups>,
) -> OverviewResponse {
    let image = &cluster.image;
    let ids: SortedSet<BrokerId> =
        image.brokers().map(|(id, _)| id).chain(cluster.voters.iter().copied()).collect();
    let is_current = cluster.stale.is_none();
    let drained = image.drained_brokers();
    let nodes = ids.into_iter().map(|id| {
        let counts = sums.replicas.get(&id).copied().unwrap_or_default();
        NodeRow {
            leads: is_current.then_some(counts.leads),
            replicas: counts.replicas,
            behind: is_current.then_some(counts.behind),
            ..node_row(id, &drained, cluster)
        }
    });
    let latest = cluster.history.back();
    let rate = |of: fn(&Point) -> f64| latest.map_or(0.0, of);
    OverviewResponse {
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
        late: groups.map(LaggingGroups::of).unwrap_or_default(),
    }
}

fn node_row(id: BrokerId, drained: &SortedSet<BrokerId>, cluster: &Snapshot) -> NodeRow {
    let registration = cluster.image.broker(id);
    let activity = cluster.brokers.get(&id);
    let roles = [(registration.is_some(), "broker"), (cluster.voters.contains(&id), "controller")];
    let address = registration.and_then(|broker| broker.endpoints.first());
    NodeRow {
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
        ..NodeRow::default()
    }
}
