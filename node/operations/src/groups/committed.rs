//! Queries a group's state and committed offsets.

use crate::CliError;
use crate::client::Client;
use crate::offsets::PartitionName;
use highwater_client::ClientError;
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::{
    DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, OffsetFetchRequest,
    OffsetFetchRequestGroup, OffsetFetchResponse,
};
use highwater_protocol::{ErrorCode, Request, Uuid};
use tokio::sync::OnceCell;

/// The state of a group that does not exist.
pub const DEAD: &str = "Dead";
/// The state of a group without members.
pub const EMPTY: &str = "Empty";

/// Sends a request to the group's coordinator, and retries while the coordinator is moving or loading. `codes` extracts
/// the error codes from a response.
pub async fn send_to_coordinator<R: Request + Sync>(
    cluster: &Client,
    group: &str,
    request: &R,
    codes: impl Fn(&R::Response) -> Vec<ErrorCode>,
) -> Result<R::Response, ClientError> {
    let is_transient = |code: &ErrorCode| code.is_coordinator_missing();
    let attempt = || async {
        let response = cluster.send_to(cluster.coordinator(group).await?, request).await?;
        match codes(&response).into_iter().find(is_transient) {
            Some(code) => Err(ClientError::kafka(code)),
            None => Ok(response),
        }
    };
    cluster.retry(attempt).await
}

/// Describes a group. One that does not exist has the state [`DEAD`].
pub async fn describe(cluster: &Client, group: &str) -> Result<DescribedGroup, CliError> {
    let request = DescribeGroupsRequest {
        groups: vec![group.into()],
        include_rebalances: true,
        include_authorized_operations: true,
    };
    let failed = |error: &ClientError| CliError::call(format!("group {group} cannot be described"), error);
    let codes =
        |response: &DescribeGroupsResponse| response.groups.iter().map(|group| group.error_code).collect();
    let response =
        send_to_coordinator(cluster, group, &request, codes).await.map_err(|error| failed(&error))?;
    let described = response.groups.into_iter().next().unwrap_or_default();
    match described.error_code {
        ErrorCode::None => Ok(described),
        // Since version 6 (KIP-1043) that is an error.
        ErrorCode::GroupIdNotFound => Ok(DescribedGroup {
            group_id: group.into(),
            group_state: DEAD.into(),
            rebalances: described.rebalances,
            ..Default::default()
        }),
        code => Err(failed(&ClientError::Kafka(code, described.error_message))),
    }
}

/// Ensures that concurrent queries list the topics only once to resolve topic ids. A large cluster's list takes
/// megabytes.
#[derive(Debug, Default)]
pub(super) struct TopicNames(OnceCell<()>);

/// All offsets that the group has committed.
pub async fn offsets(cluster: &Client, group: &str) -> Result<SortedMap<PartitionName, i64>, CliError> {
    offsets_with(cluster, group, &TopicNames::default()).await
}

/// As [`offsets`], without listing the topics. A topic that the client has not cached may appear under its id.
pub async fn offsets_in_known_topics(
    cluster: &Client,
    group: &str,
) -> Result<SortedMap<PartitionName, i64>, CliError> {
    offsets_with(cluster, group, &TopicNames(OnceCell::from(()))).await
}

/// As [`offsets`], for one of many groups.
pub(super) async fn offsets_with(
    cluster: &Client,
    group: &str,
    names: &TopicNames,
) -> Result<SortedMap<PartitionName, i64>, CliError> {
    let positions = fetch(cluster, group, names).await?;
    Ok(positions.into_iter().map(|(topic_partition, (offset, _))| (topic_partition, offset)).collect())
}

/// As [`offsets`], with the metadata of each commit.
pub async fn positions(
    cluster: &Client,
    group: &str,
) -> Result<SortedMap<PartitionName, (i64, String)>, CliError> {
    fetch(cluster, group, &TopicNames::default()).await
}

async fn fetch(
    cluster: &Client,
    group: &str,
    names: &TopicNames,
) -> Result<SortedMap<PartitionName, (i64, String)>, CliError> {
    let context = format!("the offsets of group {group} cannot be read");
    let of_group = OffsetFetchRequestGroup { group_id: group.into(), topics: None, ..Default::default() };
    let request = OffsetFetchRequest {
        group_id: group.into(),
        topics: None,
        groups: vec![of_group],
        require_stable: false,
    };
    // Before version 8 there is one error for all, since then one per group.
    let codes = |response: &OffsetFetchResponse| {
        let codes = response.groups.iter().map(|group| group.error_code);
        codes.chain([response.error_code]).collect()
    };
    let response = send_to_coordinator(cluster, group, &request, codes).await;
    let response = response.map_err(|error| CliError::call(&context, &error))?;
    if let Some(code) = codes(&response).into_iter().find(|code: &ErrorCode| code.is_error()) {
        return match code {
            ErrorCode::GroupIdNotFound => Ok(SortedMap::new()),
            code => Err(CliError::refused(context, code, None)),
        };
    }
    let mut positions = SortedMap::new();
    for topic in &response.topics {
        for p in &topic.partitions {
            let metadata = p.metadata.clone().unwrap_or_default();
            positions
                .insert(PartitionName::new(&topic.name, p.partition_index), (p.committed_offset, metadata));
        }
    }
    for topic in response.groups.iter().flat_map(|group| &group.topics) {
        let name = match topic.name.is_empty() {
            true => topic_name(cluster, topic.topic_id, names).await?,
            false => topic.name.clone(),
        };
        for p in &topic.partitions {
            let metadata = p.metadata.clone().unwrap_or_default();
            positions.insert(PartitionName::new(&name, p.partition_index), (p.committed_offset, metadata));
        }
    }
    positions.retain(|_, (offset, _)| *offset >= 0);
    Ok(positions)
}

/// From version 10 on topics have ids instead of names (KIP-848).
async fn topic_name(cluster: &Client, id: Uuid, names: &TopicNames) -> Result<String, CliError> {
    if cluster.topic_name(id).is_none() {
        let failed = |error| CliError::call("topics cannot be listed", &error);
        names.0.get_or_try_init(|| async { cluster.refresh(None).await.map(drop) }).await.map_err(failed)?;
    }
    Ok(cluster.topic_name(id).unwrap_or_else(|| id.to_string()))
}
