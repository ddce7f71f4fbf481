//! Queries each node of a local cluster separately, so that a paused node cannot block the others.

use super::layout::Layout;
use super::process::NodeProcess;
use highwater_client::{ClientError, ClientOptions, Connection, TcpDial};
use highwater_core::sorted::SortedSet;
use highwater_protocol::messages::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use std::time::Duration;

/// The connect and request timeout for one node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks one node for metadata: of these topics, or of all.
pub(in crate::cli) async fn metadata(
    layout: &Layout,
    node: u16,
    topics: Option<&[&str]>,
) -> Result<MetadataResponse, ClientError> {
    let options = ClientOptions {
        client_id: "highwater-dev".into(),
        connect_max: REQUEST_TIMEOUT,
        request_max: REQUEST_TIMEOUT,
        ..ClientOptions::default()
    };
    let (host, port) = layout.address(node);
    let connection = Connection::connect(&TcpDial::default(), host, port, options).await?;
    let named = |name: &&str| MetadataRequestTopic { name: Some((*name).to_owned()), ..Default::default() };
    let request = MetadataRequest {
        topics: topics.map(|names| names.iter().map(named).collect()),
        allow_auto_topic_creation: false,
        ..MetadataRequest::default()
    };
    connection.send(&request).await
}

/// The brokers that a node knows to be serving.
pub(in crate::cli) async fn brokers(layout: &Layout, node: u16) -> SortedSet<i32> {
    match metadata(layout, node, Some(&[])).await {
        Ok(response) => response.brokers.into_iter().map(|broker| broker.node_id).collect(),
        Err(_) => SortedSet::new(),
    }
}

/// Whether every node serves and knows that all others do.
pub(in crate::cli) async fn is_serving(layout: &Layout) -> bool {
    for id in layout.ids() {
        let known = match NodeProcess::of(layout, id).is_ready() {
            true => brokers(layout, id).await,
            false => return false,
        };
        if layout.ids().any(|id| !known.contains(&i32::from(id))) {
            return false;
        }
    }
    true
}

/// Counts the partitions that are leaderless or under-replicated in the metadata of `node`.
pub(in crate::cli) async fn partitions_behind(layout: &Layout, node: u16) -> Result<usize, ClientError> {
    let response = metadata(layout, node, None).await?;
    let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.filter(|p| p.leader_id < 0 || p.isr_nodes.len() < p.replica_nodes.len()).count())
}
