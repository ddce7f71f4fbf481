//! Deleting groups, or a group's offsets of one topic.

use super::committed;
use super::reset::{Kind, Standing};
use crate::CliError;
use crate::client::Client;
use crate::offsets::{Place, Scope};
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic, DeleteShareGroupOffsetsResponse, OffsetDeleteRequest,
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic, OffsetDeleteResponse,
};
use serde::Serialize;

/// The groups that are gone.
#[derive(Debug, Default, Serialize)]
pub struct Deleted {
    pub deleted: Vec<String>,
    /// Those that were not there.
    pub missing: Vec<String>,
}

/// Returns those that are gone, and why each of the others is not. With `if_exists` a missing one is no failure.
pub async fn delete(
    cluster: &Client,
    groups: &[String],
    if_exists: bool,
) -> Result<(Deleted, Vec<String>), CliError> {
    let mut outcome = Deleted::default();
    let mut failures = Vec::new();
    for group in groups {
        let what = format!("group {group} was not deleted");
        let request = DeleteGroupsRequest { groups_names: vec![group.clone()] };
        let codes =
            |answer: &DeleteGroupsResponse| answer.results.iter().map(|result| result.error_code).collect();
        let answer = committed::ask(cluster, group, &request, codes).await;
        let answer = answer.map_err(|error| CliError::call(&what, &error))?;
        match codes(&answer).first().copied().unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => outcome.deleted.push(group.clone()),
            ErrorCode::GroupIdNotFound if if_exists => outcome.missing.push(group.clone()),
            code => failures.push(CliError::refused(what, code, None).to_string()),
        }
    }
    Ok((outcome, failures))
}

/// Deletes the group's offsets in this scope, and returns what they were.
pub async fn delete_offsets(
    cluster: &Client,
    group: &str,
    scope: &Scope,
) -> Result<SortedMap<Place, i64>, CliError> {
    let Scope { topic, partitions } = scope;
    let what = format!("the offsets of group {group} in topic {topic} were not deleted");
    let Standing { kind, mut offsets, .. } = Standing::of(cluster, group).await?;
    let kind = kind.ok_or_else(|| CliError::refused(&what, ErrorCode::GroupIdNotFound, None))?;
    offsets.retain(|place, _| {
        place.topic == *topic && (partitions.is_empty() || partitions.contains(&place.partition.0))
    });
    let missing =
        partitions.iter().map(|index| Place::new(topic, *index)).find(|place| !offsets.contains_key(place));
    if offsets.is_empty() || missing.is_some() {
        let place = missing.map_or_else(|| topic.clone(), |place| place.to_string());
        return Err(CliError::new(format!(
            "group {group} has no offset in {place}\n  `highwater group describe {group}` shows what it has"
        )));
    }
    match kind {
        Kind::Consumer => delete_committed(cluster, group, topic, &offsets, &what).await?,
        Kind::Share if partitions.is_empty() => delete_shared(cluster, group, topic, &what).await?,
        Kind::Share => {
            return Err(CliError::usage("a share group forgets only whole topics: leave out the partitions"));
        }
    }
    Ok(offsets)
}

/// OffsetDelete (KIP-496). The group may have members, if none of them subscribes to the topic.
async fn delete_committed(
    cluster: &Client,
    group: &str,
    topic: &str,
    offsets: &SortedMap<Place, i64>,
    what: &str,
) -> Result<(), CliError> {
    let partitions = offsets
        .keys()
        .map(|place| OffsetDeleteRequestPartition { partition_index: place.partition.0 })
        .collect();
    let topics = vec![OffsetDeleteRequestTopic { name: topic.into(), partitions }];
    let request = OffsetDeleteRequest { group_id: group.into(), topics };
    let codes = |answer: &OffsetDeleteResponse| -> Vec<ErrorCode> {
        let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.error_code).chain([answer.error_code]).collect()
    };
    let answer = committed::ask(cluster, group, &request, codes).await;
    let answer = answer.map_err(|error| CliError::call(what, &error))?;
    codes(&answer).into_iter().try_for_each(|code| {
        let is_read = code == ErrorCode::GroupSubscribedToTopic;
        CliError::unless_ok(what, code, is_read.then(|| "first stop the members that read it".to_owned()))
    })
}

/// DeleteShareGroupOffsets (KIP-932). The group must have no members.
async fn delete_shared(cluster: &Client, group: &str, topic: &str, what: &str) -> Result<(), CliError> {
    let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: topic.into() }];
    let request = DeleteShareGroupOffsetsRequest { group_id: group.into(), topics };
    let codes = |answer: &DeleteShareGroupOffsetsResponse| vec![answer.error_code];
    let answer = committed::ask(cluster, group, &request, codes).await;
    let answer = answer.map_err(|error| CliError::call(what, &error))?;
    CliError::unless_ok(what, answer.error_code, answer.error_message)?;
    answer
        .responses
        .into_iter()
        .try_for_each(|topic| CliError::unless_ok(what, topic.error_code, topic.error_message))
}
