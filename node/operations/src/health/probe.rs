//! Connects to the advertised address of each broker, checks which node responds, and collects its findings.

use super::{ActiveQuorum, QUERY_TIMEOUT, with_timeout};
use crate::client::{Client, Route};
use highwater_client::{ClientError, Connection};
use highwater_core::health::{
    DescribeControllerHealth, DescribeNodeHealth, FindingKind, NodeFinding, NodeGauges, NodeHealth,
};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::{DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The timeout for a broker that is probably down. It delays every report while that broker's machine is off.
const DOWN_BROKER_TIMEOUT: Duration = Duration::from_millis(500);

const ADDRESS_REMEDY: &str = "If the node runs and clients use this network, correct its advertised.listeners \
                              (--advertise), or the DNS name, firewall or proxy in front of it.";

/// The findings of all nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeReports {
    pub(super) findings: Vec<NodeFinding>,
    /// Has an entry for each node that responded, which is `None` for an older release.
    pub(super) gauges: SortedMap<BrokerId, Option<NodeGauges>>,
    /// The nodes that should be running, but whose findings are unknown.
    pub(super) unknown_nodes: Vec<BrokerId>,
    /// Why the brokers could not be listed.
    pub(super) listing_error: Option<ClientError>,
}

/// Lists all registered brokers. A fenced broker may be running, and its findings may explain why it is fenced.
pub(super) async fn describe_cluster(client: &Client) -> Result<DescribeClusterResponse, ClientError> {
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let response = with_timeout(client.send(&request)).await?;
    if response.error_code.is_error() {
        return Err(ClientError::Kafka(response.error_code, response.error_message));
    }
    Ok(response)
}

impl NodeReports {
    pub(super) async fn collect(
        client: &Client,
        cluster: Result<DescribeClusterResponse, ClientError>,
        quorum: Option<&ActiveQuorum>,
    ) -> Self {
        let cluster = match cluster {
            Ok(cluster) => cluster,
            Err(error) => return Self { listing_error: Some(error), ..Self::default() },
        };
        let is_down = |broker: &DescribeClusterBroker| {
            let id = BrokerId(broker.broker_id);
            broker.is_fenced || quorum.is_some_and(|quorum| quorum.health.silent_nodes.contains(&id))
        };
        let mut probes = JoinSet::new();
        for broker in cluster.brokers.iter().cloned() {
            let client = client.clone();
            let time_max = if is_down(&broker) { DOWN_BROKER_TIMEOUT } else { QUERY_TIMEOUT };
            probes.spawn(async move {
                let result = timeout(time_max, probe(&client, &broker)).await;
                (result.unwrap_or(Err(ClientError::TimedOut)), broker)
            });
        }
        let mut reports = Self::default();
        let is_active_broker =
            |id: BrokerId| cluster.brokers.iter().any(|broker| broker.broker_id == id.0 && !broker.is_fenced);
        if let Some(quorum) = quorum
            && !is_active_broker(quorum.leader)
        {
            match with_timeout(async { client.any().await?.control(&DescribeControllerHealth).await }).await {
                Ok(health) => reports.add(health),
                Err(_) => reports.unknown_nodes.push(quorum.leader),
            }
        }
        // A node's internal client connects to peer addresses, which the nodes check themselves.
        let uses_client_addresses = matches!(client.dialer(), Route::Advertised(_));
        for (result, broker) in probes.join_all().await {
            let id = BrokerId(broker.broker_id);

            match (address_problem(&result, &broker, &cluster.cluster_id), result) {
                (None, Ok(health)) => reports.add(health),
                _ if is_down(&broker) => {}
                (Some(problem), _) if uses_client_addresses => {
                    let kind = FindingKind::ClientAddressUnreachable;
                    reports.findings.push(NodeFinding::new(id, kind, problem, ADDRESS_REMEDY));
                }
                _ => reports.unknown_nodes.push(id),
            }
        }
        reports.unknown_nodes.sort();
        reports
    }

    fn add(&mut self, health: NodeHealth) {
        self.findings.extend(health.findings);
        self.gauges.insert(health.node, health.gauges);
    }
}

/// Uses a new connection, because an existing one does not prove that the advertised address works.
async fn probe(client: &Client, broker: &DescribeClusterBroker) -> Result<NodeHealth, ClientError> {
    let port = u16::try_from(broker.port).map_err(|_| ClientError::Address(address_of(broker)))?;
    let connection =
        Connection::connect(client.dialer(), &broker.host, port, client.options().client.clone()).await?;
    connection.control(&DescribeNodeHealth).await
}

/// Describes the problem that a probe found with the broker's address.
fn address_problem(
    result: &Result<NodeHealth, ClientError>,
    broker: &DescribeClusterBroker,
    cluster_id: &str,
) -> Option<String> {
    let reason = match result {
        Ok(NodeHealth { node, cluster_id: Some(other), .. }) if other != cluster_id => {
            format!("node {node} of cluster {other} responds there")
        }
        Ok(NodeHealth { node, .. }) if node.0 != broker.broker_id => format!("node {node} responds there"),
        // A broker that refuses the operation is reachable.
        Ok(_) | Err(ClientError::Kafka(..)) => return None,
        Err(error) => error.to_string(),
    };
    Some(format!("this machine cannot reach it at its advertised address {}: {reason}", address_of(broker)))
}

fn address_of(broker: &DescribeClusterBroker) -> String {
    format!("{}:{}", broker.host, broker.port)
}
