//! Internal topics with fewer replicas than they should have: those that were made while the cluster had fewer nodes.
//!
//! With `highwater.healing=on` the controller adds the replicas. On any other cluster, `cluster under-replicated` and
//! `add-voter` name these topics, and `cluster reassign --internal` adds the replicas.

use super::moving::Placement;
use super::reassign;
use super::spread::{Move, Places};
use super::state::{self, Partition};
use highwater_command_support::output::{count, note};
use highwater_core::coordinator::internal_topics::CoordinatorTopic;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::offsets::Place;
use serde::Serialize;

/// The command that raises them.
pub(super) const REMEDY: &str = "`highwater cluster reassign --internal` gives them more";

/// An internal topic with too few replicas.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Short {
    pub(super) topic: String,
    /// Of the partition that has the fewest.
    pub(super) replicas: usize,
    /// What its setting asks for, as far as there are nodes for it.
    pub(super) wanted: usize,
}

impl Short {
    /// In a few words.
    pub(super) fn told(&self) -> String {
        let replicas = count(self.replicas as u64, "replica", "replicas");
        format!("{} has {replicas}, and {} are wanted", self.topic, self.wanted)
    }
}

/// The internal topics that have too few, given where replicas may be.
pub(super) async fn short(client: &Client, all: &[Partition], places: &Places) -> Vec<Short> {
    let mut short = Vec::new();
    for &CoordinatorTopic { name: topic, replication_factor_setting: setting, .. } in CoordinatorTopic::all()
    {
        let replicas = all.iter().filter(|p| p.topic == topic).map(|p| p.replicas.len()).min();
        let Some(replicas) = replicas.filter(|replicas| *replicas < places.len()) else { continue };
        let Some(wanted) = wanted(client, places, setting).await else { continue };
        let wanted = wanted.min(places.len());
        if replicas < wanted {
            short.push(Short { topic: topic.to_owned(), replicas, wanted });
        }
    }
    short
}

/// What the first broker that answers has set.
async fn wanted(client: &Client, places: &Places, setting: &str) -> Option<usize> {
    for id in places.keys() {
        if let Some(value) = state::setting_soon(client, *id, setting).await {
            return value.parse().ok();
        }
    }
    None
}

/// The moves that give them as many as they should have, those under way included; and all of their partitions.
pub(super) async fn plan(
    client: &Client,
    placement: &Placement,
) -> Result<(Vec<Move>, Vec<Place>), CliError> {
    let (all, places) = (&placement.partitions, reassign::usable(client).await?);
    let mut moves = Vec::new();
    for short in short(client, all, &places).await {
        let chosen: Vec<_> = all.iter().filter(|partition| partition.topic == short.topic).cloned().collect();
        moves.extend(reassign::spread_over(all, &chosen, &places, Some(short.wanted))?);
    }
    let is_internal = |p: &&Partition| CoordinatorTopic::all().any(|topic| topic.name == p.topic);
    let internal: Vec<_> = all.iter().filter(is_internal).cloned().collect();
    Ok((placement.with_under_way(moves, &internal), internal.iter().map(Partition::place).collect()))
}

/// Tells whoever has just made a cluster larger what is left to do.
pub(super) async fn remind(client: &Client) {
    let (Ok(all), Ok(places)) = (state::partitions(client).await, reassign::usable(client).await) else {
        return;
    };
    let short = short(client, &all, &places).await;
    if !short.is_empty() {
        let told = short.iter().map(Short::told).collect::<Vec<_>>().join("; ");
        note(format!("{told}: {REMEDY}"));
    }
}
