//! Finds internal topics that have too few replicas because they were created when the cluster had fewer nodes.
//!
//! With `highwater.healing=on` the controller adds the replicas. On any other cluster, `cluster under-replicated` and
//! `add-voter` name these topics, and `cluster reassign --internal` adds the replicas.

use super::moving::Placement;
use super::reassign;
use super::spread::{BrokerRacks, Move};
use super::state::{self, Partition};
use highwater_command_support::output::{count, note};
use highwater_core::coordinator::internal_topics::CoordinatorTopic;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::offsets::PartitionName;
use serde::Serialize;

/// Names the command that adds the missing replicas.
pub(super) const REMEDY: &str = "`highwater cluster reassign --internal` gives them more";

/// An internal topic with too few replicas.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct ReplicaShortfall {
    pub(super) topic: String,
    /// The smallest replica count among the topic's partitions.
    pub(super) replicas: usize,
    /// The configured replication factor, capped at the number of usable brokers.
    #[serde(rename = "wanted")]
    pub(super) target_replicas: usize,
}

impl ReplicaShortfall {
    /// Describes the shortfall in one clause.
    pub(super) fn describe(&self) -> String {
        let replicas = count(self.replicas as u64, "replica", "replicas");
        format!("{} has {replicas}, and {} are wanted", self.topic, self.target_replicas)
    }
}

/// Returns the internal topics that have too few replicas, given the usable brokers.
pub(super) async fn short(
    client: &Client,
    all: &[Partition],
    broker_racks: &BrokerRacks,
) -> Vec<ReplicaShortfall> {
    let mut short = Vec::new();
    for &CoordinatorTopic { name: topic, replication_factor_setting: setting, .. } in CoordinatorTopic::all()
    {
        let replicas = all.iter().filter(|p| p.topic == topic).map(|p| p.replicas.len()).min();
        let Some(replicas) = replicas.filter(|replicas| *replicas < broker_racks.len()) else { continue };
        let Some(target_replicas) = configured_factor(client, broker_racks, setting).await else { continue };
        let target_replicas = target_replicas.min(broker_racks.len());
        if replicas < target_replicas {
            short.push(ReplicaShortfall { topic: topic.to_owned(), replicas, target_replicas });
        }
    }
    short
}

/// Returns the value of `setting` on the first broker that reports it.
async fn configured_factor(client: &Client, broker_racks: &BrokerRacks, setting: &str) -> Option<usize> {
    for id in broker_racks.keys() {
        if let Some(value) = state::setting_with_timeout(client, *id, setting).await {
            return value.parse().ok();
        }
    }
    None
}

/// Returns the moves that add the missing replicas, including ongoing moves, and all partitions of internal topics.
pub(super) async fn plan(
    client: &Client,
    placement: &Placement,
) -> Result<(Vec<Move>, Vec<PartitionName>), CliError> {
    let (all, broker_racks) = (&placement.partitions, reassign::usable(client).await?);
    let mut moves = Vec::new();
    for short in short(client, all, &broker_racks).await {
        let chosen: Vec<_> = all.iter().filter(|partition| partition.topic == short.topic).cloned().collect();
        moves.extend(reassign::spread_over(all, &chosen, &broker_racks, Some(short.target_replicas))?);
    }
    let is_internal = |p: &&Partition| CoordinatorTopic::all().any(|topic| topic.name == p.topic);
    let internal: Vec<_> = all.iter().filter(is_internal).cloned().collect();
    Ok((placement.with_ongoing(moves, &internal), internal.iter().map(Partition::name).collect()))
}

/// Prints a reminder if internal topics need more replicas. Commands call it after the cluster has grown.
pub(super) async fn remind(client: &Client) {
    let (Ok(all), Ok(broker_racks)) = (state::partitions(client).await, reassign::usable(client).await)
    else {
        return;
    };
    let short = short(client, &all, &broker_racks).await;
    if !short.is_empty() {
        let shortfalls = short.iter().map(ReplicaShortfall::describe).collect::<Vec<_>>().join("; ");
        note(format!("{shortfalls}: {REMEDY}"));
    }
}
