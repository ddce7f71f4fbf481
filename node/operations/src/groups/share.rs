//! Queries the members and the progress of share groups (KIP-932).

use super::committed::send_to_coordinator;
use super::lag::Lag;
use crate::CliError;
use crate::client::Client;
use crate::offsets::{self, PartitionName};
use highwater_client::ClientError;
use highwater_core::share::ShareStats;
use highwater_core::share::stats_from_message;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse, ListOffsetsPartitionResponse, ShareGroupDescribeRequest,
    ShareGroupDescribeResponse, ShareGroupDescribeResponseDescribedGroup,
};
use std::sync::Arc;
use tokio::task::JoinSet;

/// The type and protocol of share groups. Their committed offset is the first unfinished one; later records may already
/// be finished.
pub(crate) const SHARE: &str = "share";

/// A share group's progress in a partition.
#[derive(Clone, Debug)]
pub struct Progress {
    /// The start offset. All records below it are finished.
    pub start: i64,
    /// How many records are not done.
    pub lag: Option<i64>,
    /// The persisted stats of the unfinished records, if the broker reports them.
    pub stats: Option<ShareStats>,
}

/// The share group of this name, if there is one. Brokers that know no share groups have none.
pub async fn describe(
    cluster: &Client,
    group: &str,
) -> Result<Option<ShareGroupDescribeResponseDescribedGroup>, CliError> {
    let request =
        ShareGroupDescribeRequest { group_ids: vec![group.into()], include_authorized_operations: true };
    let codes =
        |response: &ShareGroupDescribeResponse| response.groups.iter().map(|g| g.error_code).collect();
    let context = format!("group {group} cannot be described");
    let response = match send_to_coordinator(cluster, group, &request, codes).await {
        Err(ClientError::UnsupportedApi(_)) => return Ok(None),
        response => response.map_err(|error| CliError::call(&context, &error))?,
    };
    let Some(described) = response.groups.into_iter().next() else { return Ok(None) };
    match described.error_code {
        ErrorCode::None => Ok(Some(described)),
        // `UnsupportedVersion` means that share groups are disabled in the cluster.
        ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion => Ok(None),
        code => Err(CliError::refused(context, code, described.error_message)),
    }
}

/// Returns the group's progress in the partitions that it has read.
pub async fn progress(cluster: &Client, group: &str) -> Result<SortedMap<PartitionName, Progress>, CliError> {
    let of_group =
        DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None, include_figures: true };
    let request = DescribeShareGroupOffsetsRequest { groups: vec![of_group] };
    let codes =
        |response: &DescribeShareGroupOffsetsResponse| response.groups.iter().map(|g| g.error_code).collect();
    let response = send_to_coordinator(cluster, group, &request, codes).await;
    let context = format!("the offsets of group {group}");
    let response = response.map_err(|error| CliError::call(&context, &error))?;
    if let Some(refused) = response.groups.iter().find(|group| group.error_code.is_error())
        && refused.error_code != ErrorCode::GroupIdNotFound
    {
        return Err(CliError::refused(context, refused.error_code, refused.error_message.clone()));
    }
    let mut progress = SortedMap::new();
    for topic in response.groups.into_iter().flat_map(|group| group.topics) {
        for partition in topic.partitions.iter().filter(|partition| partition.start_offset >= 0) {
            let lag = Some(partition.lag).filter(|lag| *lag >= 0);
            let topic_partition = PartitionName::new(&topic.topic_name, partition.partition_index);
            let stats = partition.figures.first().map(stats_from_message);
            progress.insert(topic_partition, Progress { start: partition.start_offset, lag, stats });
        }
    }
    Ok(progress)
}

/// A share group's lag and stats in one partition.
pub type PartitionStatus = (Lag, ShareStats);

/// Queries the leaders of the group's partitions. Skips partitions that are not in `ends`, because they were deleted.
pub async fn partition_statuses(
    cluster: &Client,
    group: &str,
    progress: &SortedMap<PartitionName, Progress>,
    ends: &SortedMap<PartitionName, Option<i64>>,
) -> Result<SortedMap<PartitionName, PartitionStatus>, CliError> {
    let led =
        progress.iter().filter(|(topic_partition, _)| ends.get(topic_partition).copied().flatten().is_some());
    let starts = led.map(|(topic_partition, progress)| (topic_partition.clone(), progress.start)).collect();
    let responses = offsets::lag_details(cluster, &starts, group).await?;
    let to_status = |(topic_partition, response): (PartitionName, ListOffsetsPartitionResponse)| {
        let persisted = &progress[&topic_partition];
        let age_ms = Some(response.age_ms).filter(|ms| *ms >= 0);
        let lag = persisted.lag.map_or(Lag::UNKNOWN, |lag| Lag::new(lag, age_ms));
        // Without an active consumer the leader has no stats, so use the persisted ones.
        let stats = response.share.first().map(stats_from_message).or_else(|| persisted.stats.clone());
        (topic_partition, (lag, stats.unwrap_or_default()))
    };
    let leaderless = progress.iter().filter(|(topic_partition, _)| ends.get(topic_partition) == Some(&None));
    let unknown = leaderless.map(|(topic_partition, persisted)| {
        (topic_partition.clone(), (Lag::UNKNOWN, persisted.stats.clone().unwrap_or_default()))
    });
    Ok(responses.into_iter().map(to_status).chain(unknown).collect())
}

/// Returns each group's lag by partition. Queries the end offsets once for all groups.
pub(super) async fn lags(
    cluster: &Client,
    groups: SortedMap<String, SortedMap<PartitionName, Progress>>,
) -> Result<Vec<(String, SortedMap<PartitionName, Lag>)>, CliError> {
    let topic_partitions = groups.values().flat_map(SortedMap::keys).collect();
    let ends = Arc::new(offsets::ends(cluster, &topic_partitions).await?);
    drop(topic_partitions);
    let mut requests = JoinSet::new();
    for (group, progress) in groups {
        let cluster = cluster.clone();
        let ends = ends.clone();
        requests.spawn(async move {
            let statuses = partition_statuses(&cluster, &group, &progress, &ends).await?;
            let lags: SortedMap<_, _> =
                statuses.into_iter().map(|(topic_partition, (lag, _))| (topic_partition, lag)).collect();
            Ok::<_, CliError>((group, lags))
        });
    }
    requests.join_all().await.into_iter().collect()
}
