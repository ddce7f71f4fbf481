//! Moving a group's offsets, or showing where they would go.

use super::commit::commit;
use super::committed::{self, DEAD, EMPTY};
use super::destination::{Destination, Target};
use super::{move_share, share};
use crate::client::Client;
use crate::offsets::{PartitionName, Scope};
use crate::topics::partitions::resolve_scopes;
use crate::{CliError, permissions};
use highwater_core::security::Operation;
use highwater_core::sorted::SortedMap;
use serde::Serialize;

/// A request to reset a group's offsets.
#[derive(Debug)]
pub struct ResetRequest {
    /// The group's id.
    pub group: String,
    /// `None` selects all partitions in which the group has offsets.
    pub topics: Option<Vec<Scope>>,
    /// The target of the reset.
    pub to: Destination,
    /// Whether a group that does not exist is created as a share group.
    pub share: bool,
    /// False for a dry run.
    pub execute: bool,
}

/// A group's offsets before and after a reset.
#[derive(Debug, Serialize)]
pub struct Reset {
    pub group: String,
    /// False if this only shows what would change.
    pub executed: bool,
    pub partitions: Vec<ResetPartition>,
    #[serde(skip)]
    pub kind: Kind,
    /// Warnings about targets that differ from the request. The JSON conveys this in other fields.
    #[serde(skip)]
    pub notes: Vec<String>,
}

impl Reset {
    /// Fails unless the caller may execute this reset.
    pub async fn check_permissions(&self, cluster: &Client) -> Result<(), CliError> {
        permissions::check_group(cluster, &self.group, Operation::Read).await?;
        let topics = Vec::from_iter(self.partitions.iter().map(|partition| partition.topic.clone()));
        permissions::check_topics(cluster, &topics, Operation::Read).await
    }
}

/// One partition's offsets before and after a reset.
#[derive(Debug, Serialize)]
pub struct ResetPartition {
    pub topic: String,
    pub partition: i32,
    /// For a share group, the start offset. `null` if nothing was committed.
    pub committed_offset: Option<i64>,
    pub new_offset: i64,
    /// The requested offset, if it is out of range.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outside_offset: Option<i64>,
}

/// The type of a group, which determines the meaning of its offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The next record that a consumer reads.
    Consumer,
    /// The first record that is not done.
    Share,
}

/// Resolves the new offsets, and commits them if `request.execute` is set.
pub async fn reset(request: &ResetRequest, cluster: &Client) -> Result<Reset, CliError> {
    let group = &request.group;
    let (kind, committed) = current_offsets(request, cluster).await?;
    let topic_partitions = scope(request, cluster, &committed).await?;
    let targets = request.to.targets(cluster, &topic_partitions, &committed).await?;
    // The coordinator would move the offsets in the topics that the caller may read, and refuse the others.
    if request.execute && topic_partitions.windows(2).any(|pair| pair[0].topic != pair[1].topic) {
        let topics =
            Vec::from_iter(topic_partitions.iter().map(|topic_partition| topic_partition.topic.clone()));
        let checked = permissions::check_topics(cluster, &topics, Operation::Read).await;
        checked.map_err(|error| error.context(format!("the offsets of group {group} were not moved")))?;
    }
    match kind {
        _ if !request.execute => {}
        Kind::Share => {
            let offsets = targets
                .iter()
                .map(|(topic_partition, target)| (topic_partition.clone(), target.offset))
                .collect();
            move_share::move_to(cluster, group, &offsets).await?;
        }
        Kind::Consumer => {
            let positions = targets
                .iter()
                .map(|(topic_partition, target)| (topic_partition.clone(), (target.offset, String::new())))
                .collect();
            commit(cluster, group, &positions).await?;
        }
    }
    let notes = request.to.notes(&targets);
    let partition = |(topic_partition, target): (PartitionName, Target)| ResetPartition {
        committed_offset: committed.get(&topic_partition).copied(),
        partition: topic_partition.partition.0,
        topic: topic_partition.topic,
        new_offset: target.offset,
        outside_offset: target.outside,
    };
    let partitions = targets.into_iter().map(partition).collect();
    Ok(Reset { group: group.clone(), executed: request.execute, partitions, kind, notes })
}

/// The state and offsets of a group of any type.
#[derive(Debug)]
pub struct GroupStatus {
    /// `None` if there is no such group.
    pub kind: Option<Kind>,
    /// Kafka's name of its state.
    pub state: String,
    /// The group's current offset in each partition.
    pub offsets: SortedMap<PartitionName, i64>,
}

impl GroupStatus {
    /// Queries the group's coordinator.
    pub async fn of(cluster: &Client, group: &str) -> Result<Self, CliError> {
        let state = committed::describe(cluster, group).await?.group_state;
        let offsets = committed::offsets(cluster, group).await?;
        if state != DEAD || !offsets.is_empty() {
            return Ok(Self { kind: Some(Kind::Consumer), state, offsets });
        }
        let Some(shared) = share::describe(cluster, group).await? else {
            return Ok(Self { kind: None, state, offsets });
        };
        let progress = share::progress(cluster, group).await?;
        let offsets = progress
            .into_iter()
            .map(|(topic_partition, progress)| (topic_partition, progress.start))
            .collect();
        Ok(Self { kind: Some(Kind::Share), state: shared.group_state, offsets })
    }

    /// Whether the group's state implies that it has members.
    pub fn has_members(&self) -> bool {
        self.state != EMPTY && self.state != DEAD
    }
}

/// Returns the group's type and current offsets. Fails if it has members, because they would ignore the reset.
async fn current_offsets(
    request: &ResetRequest,
    cluster: &Client,
) -> Result<(Kind, SortedMap<PartitionName, i64>), CliError> {
    let group = &request.group;
    let status = GroupStatus::of(cluster, group).await?;
    if request.share && status.kind == Some(Kind::Consumer) {
        return Err(CliError::usage(format!("--share: group {group} exists already, and is no share group")));
    }
    if status.has_members() {
        return Err(CliError::new(format!(
            "group {group} is {}: its members would ignore the new offsets\n  stop its consumers first; \
             `highwater group describe {group}` shows them",
            status.state
        )));
    }
    let kind_if_new = if request.share { Kind::Share } else { Kind::Consumer };
    Ok((status.kind.unwrap_or(kind_if_new), status.offsets))
}

/// Resolves the partitions that the request selects.
async fn scope(
    request: &ResetRequest,
    cluster: &Client,
    committed: &SortedMap<PartitionName, i64>,
) -> Result<Vec<PartitionName>, CliError> {
    let Some(mut scopes) = request.topics.clone() else {
        if committed.is_empty() {
            let group = &request.group;
            return Err(CliError::new(format!(
                "group {group} has committed nothing; name topics with --topic"
            )));
        }
        return Ok(committed.keys().cloned().collect());
    };
    if let Destination::Listed(listed) = &request.to {
        scopes.extend(listed.keys().map(|topic_partition| Scope {
            topic: topic_partition.topic.clone(),
            partitions: vec![topic_partition.partition.0],
        }));
    }
    resolve_scopes(cluster, &scopes).await
}
