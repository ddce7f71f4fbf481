//! `highwater cluster nodes`

use super::quorum::{self, Role};
use super::state::{self, Partition};
use super::voters;
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{align_right, table, text};
use highwater_core::health::FindingKind;
use highwater_core::ids::BrokerId;
use highwater_core::voters::{Departures, DescribeDepartures};
use highwater_operations::client::Client;
use highwater_operations::health::{HealthReport, HealthSummary};
use highwater_operations::words::plain;
use highwater_operations::{CliError, tiers};
use serde::Serialize;
use std::time::Duration;
use tokio::time::timeout;

const DEPARTURES_TIMEOUT: Duration = Duration::from_secs(3);

/// Flags of `highwater cluster nodes`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater cluster nodes
      lists the nodes and their problems, and shows what would stop working if one node or rack failed
  highwater cluster nodes --json | jq '.nodes[] | select(.state != \"active\")'")]
pub(in crate::cli) struct NodesArgs {
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Serialize)]
struct Nodes {
    cluster_id: String,
    /// The active controller; `null` while there is none.
    controller: Option<i32>,
    /// The time since the last contact with a controller; `null` if the metadata are current.
    stale_seconds: Option<f64>,
    /// The brokers.
    nodes: Vec<Node>,
    /// `null` if the quorum cannot be described.
    dedicated_controllers: Option<Vec<DedicatedController>>,
    /// A sentence for each voter that the quorum cannot count on now.
    missing_votes: Vec<String>,
    /// The nodes that are drained for maintenance, including stopped ones; `null` if unknown.
    drained: Option<Vec<BrokerId>>,
    /// The nodes whose decommissioning has begun; `null` if unknown.
    decommissioning: Option<Vec<BrokerId>>,
    #[serde(flatten)]
    health: HealthSummary,
}

#[derive(Serialize)]
struct Node {
    id: i32,
    address: String,
    rack: Option<String>,
    /// `active`, `fenced` or `drained`; `silent` if the node has not contacted the controller for two seconds, and
    /// `unknown` if the metadata are stale.
    state: &'static str,
    /// The node's quorum role: `leader`, `voter`, `observer`, or `null` if the quorum does not know the node.
    quorum: Option<Role>,
    /// The number of partitions that the node leads; `null` if unknown.
    leads: Option<usize>,
    replicas: usize,
    /// The number of the node's out-of-sync replicas; `null` if unknown.
    behind: Option<usize>,
    /// The node's release; `null` if the node does not respond, or is older than 0.1.5.
    release: Option<String>,
    /// The object store fault that the node reports, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    store_trouble: Option<String>,
}

/// A voter that is not registered as a broker.
#[derive(Serialize)]
struct DedicatedController {
    id: i32,
    /// The peer address; `null` if the active controller does not report it.
    address: Option<String>,
    /// `active` or `silent`.
    state: &'static str,
    /// The quorum role. A voter with a new disk is an `observer` until it has caught up.
    quorum: Role,
}

fn dedicated_controllers(quorum: &quorum::Quorum, brokers: &[Node]) -> Vec<DedicatedController> {
    let describe = |voter: &quorum::Member| {
        let listeners = quorum.addresses.iter().find(|(id, _)| *id == voter.id);
        let listener = listeners.and_then(|(_, listeners)| listeners.first());
        DedicatedController {
            id: voter.id,
            address: listener.map(|listener| format!("{}:{}", listener.host, listener.port)),
            state: if quorum.is_silent(voter.id) { "silent" } else { "active" },
            quorum: quorum.role(voter.id).unwrap_or(voter.role),
        }
    };
    // An observer may be a broker that has not registered yet, or that was just removed.
    let voters = quorum.members.iter().filter(|member| member.role != Role::Observer);
    voters.filter(|voter| brokers.iter().all(|broker| broker.id != voter.id)).map(describe).collect()
}

/// Returns `None` if the controller does not respond in time, or runs an older release.
async fn query_departures(client: &Client) -> Option<Departures> {
    timeout(DEPARTURES_TIMEOUT, voters::send_operation(client, &DescribeDepartures)).await.ok()?.ok()?
}

/// Shows the nodes.
pub(super) fn run(args: &NodesArgs, output: Output) -> Result<(), CliError> {
    let nodes = args.connect.run(|client| async move {
        let brokers = state::brokers(&client).await?;
        let seen = state::fresh_snapshot(&client).await?;
        let (partitions, stale) = (&seen.partitions, seen.stale);
        let active = brokers.brokers.iter().filter(|broker| !broker.is_fenced);
        let active: Vec<_> = active.map(|broker| broker.broker_id).collect();
        let health = async {
            match stale {
                None => HealthReport::collect(&client).await,
                Some(_) => HealthReport::collect_without_controller(&client).await,
            }
        };
        let (drained, activities, health) =
            tokio::join!(state::drained(&client, &active), tiers::activities(&client, &active), health);
        // The broker has already removed the topics that this user may not describe.
        let health = health.summary(|_| true);
        // An older cluster may have no quorum.
        let quorum = match stale {
            None => quorum::query_with_timeout(&client).await.ok(),
            Some(_) => None,
        };
        let departures = match quorum {
            Some(_) => query_departures(&client).await,
            None => None,
        };
        let node = |broker: &highwater_protocol::messages::DescribeClusterBroker| {
            let id = broker.broker_id;
            let count = |is: &dyn Fn(&Partition) -> bool| partitions.iter().filter(|p| is(p)).count();
            let non_empty = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
            Node {
                id,
                address: format!("{}:{}", broker.host, broker.port),
                rack: broker.rack.clone(),
                state: match broker.is_fenced {
                    _ if stale.is_some() => "unknown",
                    true => "fenced",
                    false if quorum.as_ref().is_some_and(|quorum| quorum.is_silent(id)) => "silent",
                    false if drained.contains(&id) => "drained",
                    false => "active",
                },
                quorum: quorum.as_ref().and_then(|quorum| quorum.role(id)),
                leads: stale.is_none().then(|| count(&|p| p.leader == Some(id))),
                replicas: count(&|p| p.replicas.contains(&id)),
                behind: stale.is_none().then(|| count(&|p| p.missing().contains(&id))),
                release: activities.get(&id).and_then(|it| non_empty(&it.release)),
                store_trouble: activities.get(&id).and_then(|it| non_empty(&it.store_trouble)),
            }
        };
        let nodes: Vec<_> = brokers.brokers.iter().map(node).collect();
        let dedicated_controllers = quorum.as_ref().map(|quorum| dedicated_controllers(quorum, &nodes));
        // A voter that refuses the controller's history looks silent, and must not be removed.
        let has_history_conflict =
            health.findings.iter().any(|it| it.kind == FindingKind::HistoryRefused.name());
        let missing_votes = match &quorum {
            Some(quorum) if !has_history_conflict => quorum.missing_votes(),
            _ => Vec::new(),
        };
        // Prefer the quorum's leader: `DescribeCluster` names a broker instead of a dedicated controller.
        let controller = quorum.map_or(brokers.controller, |quorum| quorum.leader);
        let controller = controller.filter(|_| stale.is_none());
        let stale_seconds = stale.map(|age| age.as_secs_f64());
        Ok(Nodes {
            cluster_id: brokers.cluster_id,
            controller,
            stale_seconds,
            nodes,
            dedicated_controllers,
            missing_votes,
            drained: departures.as_ref().map(|it| it.drained.clone()),
            decommissioning: departures.map(|it| it.decommissioning),
            health,
        })
    })?;
    output.print(&nodes, human)?;
    match nodes.controller {
        Some(_) => Ok(()),
        None => Err(CliError::new(
            "there is no active controller: nothing can be created or changed, and no other leader elected, until most of \
             the voters run and reach each other; if most of them are gone for good, stop a node that has survived and \
             run `highwater cluster recover-quorum --data-dir DIR` on it",
        )),
    }
}

fn human(nodes: &Nodes) -> String {
    let mut table =
        table(["NODE", "ADDRESS", "RACK", "STATE", "QUORUM", "LEADS", "REPLICAS", "BEHIND", "RELEASE"]);
    align_right(&mut table, &[0, 5, 6, 7]);
    for node in &nodes.nodes {
        table.add_row([
            node.id.to_string(),
            node.address.clone(),
            node.rack.clone().unwrap_or_else(|| "-".to_owned()),
            node.state.to_owned(),
            node.quorum.map_or("-", Role::name).to_owned(),
            format_count(node.leads),
            node.replicas.to_string(),
            format_count(node.behind),
            node.release.clone().unwrap_or_else(|| "unknown".to_owned()),
        ]);
    }
    let none = || match nodes.stale_seconds {
        Some(seconds) => format!("none for {seconds:.0} s"),
        None => "none".to_owned(),
    };
    let controller = nodes.controller.map_or_else(none, |id| format!("node {id}"));
    let mut out = format!("cluster {}, active controller: {controller}\n{}", nodes.cluster_id, text(&table));
    for DedicatedController { id, address, state, quorum } in nodes.dedicated_controllers.iter().flatten() {
        let address = plain(address.as_deref().unwrap_or("an unknown address"));
        out.push_str(&format!("dedicated controller {id} at {address}: {state}, {}\n", quorum.name()));
    }
    for node in &nodes.nodes {
        if let Some(fault) = &node.store_trouble {
            out.push_str(&format!("node {}: {}\n", node.id, plain(fault)));
        }
    }
    for id in nodes.drained.iter().flatten() {
        out.push_str(&format!("node {id} is drained, so healing does not replace it; `highwater cluster undrain {id}` ends that\n"));
    }
    for id in nodes.decommissioning.iter().flatten() {
        out.push_str(&format!(
            "node {id} is being decommissioned; `highwater cluster decommission {id}` continues that\n"
        ));
    }
    for missing in &nodes.missing_votes {
        out.push_str(&format!("{missing}\n"));
    }
    out + &nodes.health.to_string()
}

fn format_count(known: Option<usize>) -> String {
    known.map_or_else(|| "unknown".to_owned(), |count| count.to_string())
}
