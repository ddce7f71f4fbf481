//! Share groups over the wire: who is in one, and what it has read (KIP-932).

use super::committed::ask;
use super::lag::Lag;
use crate::CliError;
use crate::client::Client;
use crate::offsets::{self, Place};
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

/// The type and protocol of share groups. Their committed offset is the first that is not done, and more may be done behind it.
pub(crate) const SHARE: &str = "share";

/// How far a share group is in a partition.
#[derive(Clone, Debug)]
pub struct Progress {
    /// Everything below is done.
    pub start: i64,
    /// How many records are not done.
    pub lag: Option<i64>,
    /// What is kept of those, if the broker tells.
    pub figures: Option<ShareStats>,
}

/// The share group of this name, if there is one. Brokers that know no share groups have none.
pub async fn describe(
    cluster: &Client,
    group: &str,
) -> Result<Option<ShareGroupDescribeResponseDescribedGroup>, CliError> {
    let request =
        ShareGroupDescribeRequest { group_ids: vec![group.into()], include_authorized_operations: true };
    let codes = |answer: &ShareGroupDescribeResponse| answer.groups.iter().map(|g| g.error_code).collect();
    let what = format!("group {group} cannot be described");
    let answer = match ask(cluster, group, &request, codes).await {
        Err(ClientError::UnsupportedApi(_)) => return Ok(None),
        answer => answer.map_err(|error| CliError::call(&what, &error))?,
    };
    let Some(described) = answer.groups.into_iter().next() else { return Ok(None) };
    match described.error_code {
        ErrorCode::None => Ok(Some(described)),
        // The second one: the cluster has not turned share groups on.
        ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion => Ok(None),
        code => Err(CliError::refused(what, code, described.error_message)),
    }
}

/// How far the group is in the partitions that it has read.
pub async fn progress(cluster: &Client, group: &str) -> Result<SortedMap<Place, Progress>, CliError> {
    let of_group =
        DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None, include_figures: true };
    let request = DescribeShareGroupOffsetsRequest { groups: vec![of_group] };
    let codes =
        |answer: &DescribeShareGroupOffsetsResponse| answer.groups.iter().map(|g| g.error_code).collect();
    let answer = ask(cluster, group, &request, codes).await;
    let what = format!("the offsets of group {group}");
    let answer = answer.map_err(|error| CliError::call(&what, &error))?;
    if let Some(refused) = answer.groups.iter().find(|group| group.error_code.is_error())
        && refused.error_code != ErrorCode::GroupIdNotFound
    {
        return Err(CliError::refused(what, refused.error_code, refused.error_message.clone()));
    }
    let mut progress = SortedMap::new();
    for topic in answer.groups.into_iter().flat_map(|group| group.topics) {
        for partition in topic.partitions.iter().filter(|partition| partition.start_offset >= 0) {
            let lag = Some(partition.lag).filter(|lag| *lag >= 0);
            let place = Place::new(&topic.topic_name, partition.partition_index);
            let figures = partition.figures.first().map(stats_from_message);
            progress.insert(place, Progress { start: partition.start_offset, lag, figures });
        }
    }
    Ok(progress)
}

/// How far a share group is behind in a partition, and what it does there.
pub type Look = (Lag, ShareStats);

/// Asks the leaders of the partitions that the group has read, if they are in `ends`: the others are deleted.
pub async fn looks(
    cluster: &Client,
    group: &str,
    progress: &SortedMap<Place, Progress>,
    ends: &SortedMap<Place, Option<i64>>,
) -> Result<SortedMap<Place, Look>, CliError> {
    let led = progress.iter().filter(|(place, _)| ends.get(place).copied().flatten().is_some());
    let starts = led.map(|(place, progress)| (place.clone(), progress.start)).collect();
    let answers = offsets::looks(cluster, &starts, group).await?;
    let look = |(place, answer): (Place, ListOffsetsPartitionResponse)| {
        let kept = &progress[&place];
        let age_ms = Some(answer.age_ms).filter(|ms| *ms >= 0);
        let lag = kept.lag.map_or(Lag::UNKNOWN, |lag| Lag::new(lag, age_ms));
        // Where nobody reads, the leader knows nothing, and what is kept is all there is.
        let figures = answer.share.first().map(stats_from_message).or_else(|| kept.figures.clone());
        (place, (lag, figures.unwrap_or_default()))
    };
    let leaderless = progress.iter().filter(|(place, _)| ends.get(place) == Some(&None));
    let unknown = leaderless
        .map(|(place, kept)| (place.clone(), (Lag::UNKNOWN, kept.figures.clone().unwrap_or_default())));
    Ok(answers.into_iter().map(look).chain(unknown).collect())
}

/// How far each group is behind in the partitions that it has read. Ends are asked for once for all groups.
pub(super) async fn lags(
    cluster: &Client,
    groups: SortedMap<String, SortedMap<Place, Progress>>,
) -> Result<Vec<(String, SortedMap<Place, Lag>)>, CliError> {
    let places = groups.values().flat_map(SortedMap::keys).collect();
    let ends = Arc::new(offsets::ends(cluster, &places).await?);
    drop(places);
    let mut asked = JoinSet::new();
    for (group, progress) in groups {
        let cluster = cluster.clone();
        let ends = ends.clone();
        asked.spawn(async move {
            let looks = looks(&cluster, &group, &progress, &ends).await?;
            let lags: SortedMap<_, _> = looks.into_iter().map(|(place, (lag, _))| (place, lag)).collect();
            Ok::<_, CliError>((group, lags))
        });
    }
    asked.join_all().await.into_iter().collect()
}
