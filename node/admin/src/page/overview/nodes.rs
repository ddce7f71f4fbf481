//! The Overview's table of nodes.

use crate::page::cluster::Snapshot;
use crate::page::partition_counts::PartitionCounts;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::{BrokerState, DiskFault};
use highwater_core::sorted::SortedSet;
use serde::Serialize;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum NodeState {
    /// The local metadata are stale.
    #[default]
    Unknown,
    Active,
    Fenced,
    Stopping,
    /// A dedicated controller, which has no broker registration.
    Controller,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct NodeRow {
    pub(super) id: i32,
    pub(super) address: Option<String>,
    pub(super) rack: Option<String>,
    pub(super) roles: Vec<&'static str>,
    pub(super) state: NodeState,
    #[serde(rename = "answers")]
    pub(super) is_responding: bool,
    #[serde(rename = "leads")]
    pub(super) leaders: Option<usize>,
    pub(super) replicas: usize,
    #[serde(rename = "behind")]
    pub(super) out_of_sync: Option<usize>,
    #[serde(flatten)]
    pub(super) details: NodeDetails,
}

/// The fields that need the describe permission on the cluster.
#[derive(Debug, Default, Serialize)]
pub(super) struct NodeDetails {
    #[serde(rename = "drained")]
    pub(super) is_drained: bool,
    pub(super) disk_total_bytes: Option<i64>,
    pub(super) disk_available_bytes: Option<i64>,
    #[serde(skip)]
    pub(super) disk_fault: Option<DiskFault>,
    connections: Option<i64>,
    produced_bytes_per_second: Option<f64>,
    fetched_bytes_per_second: Option<f64>,
    /// The reason why the node cannot use the object store.
    #[serde(rename = "store_trouble", skip_serializing_if = "Option::is_none")]
    pub(super) store_error: Option<String>,
}

/// Returns a row for each broker, with only the data that a Metadata response would give.
pub(super) fn public_rows(cluster: &Snapshot, counts: &PartitionCounts) -> Vec<NodeRow> {
    cluster.image.brokers().map(|(id, _)| public_row(id, cluster, counts)).collect()
}

/// Returns a complete row for each broker and each voter.
pub(super) fn detailed_rows(cluster: &Snapshot, counts: &PartitionCounts) -> Vec<NodeRow> {
    let ids =
        SortedSet::from_iter(cluster.image.brokers().map(|(id, _)| id).chain(cluster.voters.iter().copied()));
    let drained = cluster.image.drained_brokers();
    let detailed_row = |id| {
        let mut row = public_row(id, cluster, counts);
        row.roles.extend(cluster.voters.contains(&id).then_some("controller"));
        let activity = cluster.brokers.get(&id).cloned().unwrap_or_default();
        row.details = NodeDetails {
            is_drained: drained.contains(&id),
            disk_total_bytes: activity.disk_total_bytes,
            disk_available_bytes: activity.disk_available_bytes,
            disk_fault: cluster.image.disk_fault(id),
            connections: activity.connections,
            produced_bytes_per_second: Some(activity.produced_bytes_per_second),
            fetched_bytes_per_second: Some(activity.fetched_bytes_per_second),
            store_error: activity.store_error,
        };
        row
    };
    ids.into_iter().map(detailed_row).collect()
}

fn public_row(id: BrokerId, cluster: &Snapshot, counts: &PartitionCounts) -> NodeRow {
    let registration = cluster.image.broker(id);
    let endpoint = registration.and_then(|broker| broker.endpoints.first());
    let replicas = counts.replicas.get(&id).copied().unwrap_or_default();
    let is_current = cluster.stale.is_none();
    NodeRow {
        id: id.0,
        address: endpoint.map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port)),
        rack: registration.and_then(|broker| broker.rack.clone()),
        roles: Vec::from_iter(registration.and(Some("broker"))),
        state: match registration.map(|broker| broker.state) {
            _ if !is_current => NodeState::Unknown,
            Some(BrokerState::Active) => NodeState::Active,
            Some(BrokerState::Fenced) => NodeState::Fenced,
            Some(BrokerState::Stopping) => NodeState::Stopping,
            None => NodeState::Controller,
        },
        is_responding: cluster.brokers.contains_key(&id),
        leaders: is_current.then_some(replicas.leaders),
        replicas: replicas.replicas,
        out_of_sync: is_current.then_some(replicas.out_of_sync),
        details: NodeDetails::default(),
    }
}
