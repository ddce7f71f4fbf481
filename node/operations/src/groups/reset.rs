//! Moving a group's offsets, or showing where they would go.

use super::commit::commit;
use super::committed::{self, DEAD, EMPTY};
use super::destination::{Destination, Target};
use super::{move_share, share};
use crate::client::Client;
use crate::offsets::{Place, Scope};
use crate::topics::partitions::places;
use crate::{CliError, permissions};
use highwater_core::security::Operation;
use highwater_core::sorted::SortedMap;
use serde::Serialize;

/// What somebody asks for.
#[derive(Debug)]
pub struct Move {
    /// The group's id.
    pub group: String,
    /// `None` for all that the group has offsets of.
    pub topics: Option<Vec<Scope>>,
    /// Where to.
    pub to: Destination,
    /// Whether a group that is not there yet becomes a share group.
    pub share: bool,
    /// False to change nothing.
    pub execute: bool,
}

/// Where a group was, and where it goes.
#[derive(Debug, Serialize)]
pub struct Reset {
    pub group: String,
    /// False if this only shows what would change.
    pub executed: bool,
    pub partitions: Vec<ResetPartition>,
    #[serde(skip)]
    pub kind: Kind,
    /// What is not as it was asked for; JSON tells it in its fields.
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

/// The same in one partition.
#[derive(Debug, Serialize)]
pub struct ResetPartition {
    pub topic: String,
    pub partition: i32,
    /// Where a share group has done everything below; `null` if nothing was committed.
    pub committed_offset: Option<i64>,
    pub new_offset: i64,
    /// What was asked for, if the log does not have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outside_offset: Option<i64>,
}

/// What a group's offset is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The next record that a consumer reads.
    Consumer,
    /// The first record that is not done.
    Share,
}

/// Finds the new offsets, and moves the group if that is wanted.
pub async fn reset(wanted: &Move, cluster: &Client) -> Result<Reset, CliError> {
    let group = &wanted.group;
    let (kind, committed) = present(wanted, cluster).await?;
    let places = scope(wanted, cluster, &committed).await?;
    let targets = wanted.to.targets(cluster, &places, &committed).await?;
    // The coordinator would move the offsets in the topics that the caller may read, and refuse the others.
    if wanted.execute && places.windows(2).any(|pair| pair[0].topic != pair[1].topic) {
        let topics = Vec::from_iter(places.iter().map(|place| place.topic.clone()));
        let checked = permissions::check_topics(cluster, &topics, Operation::Read).await;
        checked.map_err(|error| error.context(format!("the offsets of group {group} were not moved")))?;
    }
    match kind {
        _ if !wanted.execute => {}
        Kind::Share => {
            let offsets = targets.iter().map(|(place, target)| (place.clone(), target.offset)).collect();
            move_share::move_to(cluster, group, &offsets).await?;
        }
        Kind::Consumer => {
            let positions = targets
                .iter()
                .map(|(place, target)| (place.clone(), (target.offset, String::new())))
                .collect();
            commit(cluster, group, &positions).await?;
        }
    }
    let notes = wanted.to.notes(&targets);
    let partition = |(place, target): (Place, Target)| ResetPartition {
        committed_offset: committed.get(&place).copied(),
        partition: place.partition.0,
        topic: place.topic,
        new_offset: target.offset,
        outside_offset: target.outside,
    };
    let partitions = targets.into_iter().map(partition).collect();
    Ok(Reset { group: group.clone(), executed: wanted.execute, partitions, kind, notes })
}

/// Where a group of any type is.
#[derive(Debug)]
pub struct Standing {
    /// `None` if there is no such group.
    pub kind: Option<Kind>,
    /// Kafka's name of its state.
    pub state: String,
    /// Its offset in each partition.
    pub offsets: SortedMap<Place, i64>,
}

impl Standing {
    /// Asks the group's coordinator.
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
        let offsets = progress.into_iter().map(|(place, progress)| (place, progress.start)).collect();
        Ok(Self { kind: Some(Kind::Share), state: shared.group_state, offsets })
    }

    /// Whether its state says that somebody is in it.
    pub fn has_members(&self) -> bool {
        self.state != EMPTY && self.state != DEAD
    }
}

/// Where the group is now. Fails if it has members, who would go on where they are.
async fn present(wanted: &Move, cluster: &Client) -> Result<(Kind, SortedMap<Place, i64>), CliError> {
    let group = &wanted.group;
    let standing = Standing::of(cluster, group).await?;
    if wanted.share && standing.kind == Some(Kind::Consumer) {
        return Err(CliError::usage(format!("--share: group {group} exists already, and is no share group")));
    }
    if standing.has_members() {
        return Err(CliError::new(format!(
            "group {group} is {}: its members would go on where they are\n  stop its consumers first; \
             `highwater group describe {group}` shows them",
            standing.state
        )));
    }
    let kind_if_new = if wanted.share { Kind::Share } else { Kind::Consumer };
    Ok((standing.kind.unwrap_or(kind_if_new), standing.offsets))
}

/// The partitions that are meant.
async fn scope(
    wanted: &Move,
    cluster: &Client,
    committed: &SortedMap<Place, i64>,
) -> Result<Vec<Place>, CliError> {
    let Some(mut scopes) = wanted.topics.clone() else {
        if committed.is_empty() {
            let group = &wanted.group;
            return Err(CliError::new(format!(
                "group {group} has committed nothing; name topics with --topic"
            )));
        }
        return Ok(committed.keys().cloned().collect());
    };
    if let Destination::Listed(listed) = &wanted.to {
        scopes.extend(
            listed
                .keys()
                .map(|place| Scope { topic: place.topic.clone(), partitions: vec![place.partition.0] }),
        );
    }
    places(cluster, &scopes).await
}
