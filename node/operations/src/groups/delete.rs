//! Deleting groups, or a group's offsets of one topic.

use super::describe::owners;
use super::reset::{GroupStatus, Kind};
use super::{committed, share};
use crate::change::{ChangeMode, IfMissing, after_applying, distinct, with_note};
use crate::client::Client;
use crate::offsets::{PartitionName, Scope};
use crate::{CliError, permissions};
use highwater_core::security::Operation;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequestTopic, DeleteShareGroupOffsetsResponse, OffsetDeleteRequest,
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic, OffsetDeleteResponse,
};
use serde::Serialize;

const STOP_READERS: &str = "first stop the members that read it";

/// The outcome of deleting groups.
#[derive(Debug, Default, Serialize)]
pub struct Deleted {
    pub deleted: Vec<String>,
    /// The groups that did not exist.
    pub missing: Vec<String>,
}

/// Deletes the groups, or none if one of them fails validation.
///
/// Returns the deleted groups, and an error for each of the others. With `if_exists`, a missing group is not an error.
pub async fn delete(
    cluster: &Client,
    groups: &[String],
    if_exists: bool,
) -> Result<(Deleted, Vec<CliError>), CliError> {
    let groups = &distinct(groups);
    if groups.len() > 1 {
        let missing = if if_exists { IfMissing::Skip } else { IfMissing::Fail };
        preview(cluster, groups, missing).await.map_err(|error| with_note(error, "no group was deleted"))?;
    }
    let mut outcome = Deleted::default();
    let mut failures = Vec::new();
    for group in groups {
        let context = format!("group {group} was not deleted");
        let request = DeleteGroupsRequest { groups_names: vec![group.clone()] };
        let codes = |response: &DeleteGroupsResponse| {
            response.results.iter().map(|result| result.error_code).collect()
        };
        let response = committed::send_to_coordinator(cluster, group, &request, codes).await;
        let response = response.map_err(|error| {
            let applied = outcome.deleted.iter().map(|group| format!("group {group} deleted"));
            after_applying(CliError::call(&context, &error), applied)
        })?;
        match codes(&response).first().copied().unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => outcome.deleted.push(group.clone()),
            ErrorCode::GroupIdNotFound if if_exists => outcome.missing.push(group.clone()),
            code => failures.push(CliError::refused(context, code, None)),
        }
    }
    Ok((outcome, failures))
}

/// Returns what [`delete`] would do, and fails if a group cannot be deleted.
pub async fn preview(cluster: &Client, groups: &[String], missing: IfMissing) -> Result<Deleted, CliError> {
    let mut outcome = Deleted::default();
    let mut failures = Vec::new();
    for group in distinct(groups) {
        let refusal = |code| CliError::refused(format!("group {group} cannot be deleted"), code, None);
        let status = GroupStatus::of(cluster, &group).await?;
        if let Err(denial) = permissions::check_group(cluster, &group, Operation::Delete).await {
            failures.push(denial);
        } else if status.has_members() {
            failures.push(refusal(ErrorCode::NonEmptyGroup));
        } else if status.kind.is_some() {
            outcome.deleted.push(group);
        } else if missing == IfMissing::Skip {
            outcome.missing.push(group);
        } else {
            failures.push(refusal(ErrorCode::GroupIdNotFound));
        }
    }
    CliError::combine(failures).map(|()| outcome)
}

/// Extends `error` if `topic` does not exist. A deleted copy's offsets are in the source's history, where no group
/// command shows them.
async fn with_saved_offsets_hint(cluster: &Client, topic: &str, error: CliError) -> CliError {
    let Ok(metadata) = cluster.refresh(None).await else { return error };
    if metadata.topics.iter().any(|it| it.name.as_deref() == Some(topic)) {
        return error;
    }
    error.with_suffix(format_args!(
        "\n  {topic} does not exist; if it was a mirror's copy, its offsets return with the next copy, unless you run \
         `highwater mirror forget CLUSTER_ID --group GROUP --execute`"
    ))
}

/// Deletes the group's offsets in this scope, and returns what they were.
pub async fn delete_offsets(
    cluster: &Client,
    group: &str,
    scope: &Scope,
    mode: ChangeMode,
) -> Result<SortedMap<PartitionName, i64>, CliError> {
    let Scope { topic, partitions } = scope;
    let context = format!("the offsets of group {group} in topic {topic} were not deleted");
    let GroupStatus { kind, mut offsets, .. } = GroupStatus::of(cluster, group).await?;
    let Some(kind) = kind else {
        let error = CliError::refused(&context, ErrorCode::GroupIdNotFound, None);
        return Err(with_saved_offsets_hint(cluster, topic, error).await);
    };
    offsets.retain(|topic_partition, _| {
        topic_partition.topic == *topic
            && (partitions.is_empty() || partitions.contains(&topic_partition.partition.0))
    });
    let missing = partitions
        .iter()
        .map(|index| PartitionName::new(topic, *index))
        .find(|topic_partition| !offsets.contains_key(topic_partition));
    if offsets.is_empty() || missing.is_some() {
        let topic_partition =
            missing.map_or_else(|| topic.clone(), |topic_partition| topic_partition.to_string());
        let error = CliError::new(format!(
            "group {group} has no offset in {topic_partition}\n  `highwater group describe {group}` shows what it has"
        ));
        return Err(with_saved_offsets_hint(cluster, topic, error).await);
    }
    match kind {
        Kind::Share if !partitions.is_empty() => {
            return Err(CliError::usage("a share group forgets only whole topics: leave out the partitions"));
        }
        _ if mode.is_dry_run() => check_offset_deletion(cluster, group, topic, &context).await?,
        Kind::Consumer => delete_committed(cluster, group, topic, &offsets, &context).await?,
        Kind::Share => delete_shared(cluster, group, topic, &context).await?,
    }
    Ok(offsets)
}

/// Repeats the coordinator's checks of the permissions and of the group's members.
async fn check_offset_deletion(
    cluster: &Client,
    group: &str,
    topic: &str,
    context: &str,
) -> Result<(), CliError> {
    permissions::check_group(cluster, group, Operation::Delete).await?;
    permissions::check_topics(cluster, &[topic.to_owned()], Operation::Read).await?;
    if share::describe(cluster, group).await?.is_some_and(|shared| !shared.members.is_empty()) {
        return Err(CliError::refused(context, ErrorCode::NonEmptyGroup, None));
    }
    let described = committed::describe(cluster, group).await?;
    if owners(&described, |member| &member.member_assignment).keys().any(|assigned| assigned.topic == topic) {
        return Err(CliError::refused(
            context,
            ErrorCode::GroupSubscribedToTopic,
            Some(STOP_READERS.to_owned()),
        ));
    }
    Ok(())
}

/// OffsetDelete (KIP-496). The group may have members, if none of them subscribes to the topic.
async fn delete_committed(
    cluster: &Client,
    group: &str,
    topic: &str,
    offsets: &SortedMap<PartitionName, i64>,
    context: &str,
) -> Result<(), CliError> {
    let partitions = offsets
        .keys()
        .map(|topic_partition| OffsetDeleteRequestPartition { partition_index: topic_partition.partition.0 })
        .collect();
    let topics = vec![OffsetDeleteRequestTopic { name: topic.into(), partitions }];
    let request = OffsetDeleteRequest { group_id: group.into(), topics };
    let codes = |response: &OffsetDeleteResponse| -> Vec<ErrorCode> {
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.error_code).chain([response.error_code]).collect()
    };
    let response = committed::send_to_coordinator(cluster, group, &request, codes).await;
    let response = response.map_err(|error| CliError::call(context, &error))?;
    codes(&response).into_iter().try_for_each(|code| {
        let is_read = code == ErrorCode::GroupSubscribedToTopic;
        CliError::unless_ok(context, code, is_read.then(|| STOP_READERS.to_owned()))
    })
}

/// DeleteShareGroupOffsets (KIP-932). The group must have no members.
async fn delete_shared(cluster: &Client, group: &str, topic: &str, context: &str) -> Result<(), CliError> {
    let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: topic.into() }];
    let request = DeleteShareGroupOffsetsRequest { group_id: group.into(), topics };
    let codes = |response: &DeleteShareGroupOffsetsResponse| vec![response.error_code];
    let response = committed::send_to_coordinator(cluster, group, &request, codes).await;
    let response = response.map_err(|error| CliError::call(context, &error))?;
    CliError::unless_ok(context, response.error_code, response.error_message)?;
    response
        .responses
        .into_iter()
        .try_for_each(|topic| CliError::unless_ok(context, topic.error_code, topic.error_message))
}
