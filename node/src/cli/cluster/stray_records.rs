//! Finds the stray logs that have records which their partition lacks, so that `strays delete` does not discard them
//! unnoticed.

use super::state::{self, Partition};
use highwater_client::ClientError;
use highwater_command_support::waiting::format_name_list;
use highwater_core::ids::{BrokerId, LeaderEpoch};
use highwater_core::metadata::strays::{StrayLog, StrayTopic};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};

/// Fails if a topic with the name of one of `topics` exists, but is another topic or lacks a partition that has records. The
/// stray logs then look like spare copies, but may be the only ones.
pub(super) async fn check_none_is_replaced(client: &Client, topics: &[StrayTopic]) -> Result<(), CliError> {
    let partitions = state::partitions(client).await?;
    let existing = SortedSet::from_iter(partitions.iter().map(|it| (it.topic.as_str(), it.index)));
    let mut replaced = Vec::new();
    for topic in topics {
        let Some(name) = topic.name.as_deref().filter(|name| existing.contains(&(*name, 0))) else {
            continue;
        };
        let failed = |error| CliError::call(format!("nothing is deleted: {name} cannot be compared"), &error);
        let is_same_topic = client.topic(name).await.map_err(failed)?.id.0 == topic.id.0;
        let has_partition =
            |log: &StrayLog| is_same_topic && existing.contains(&(name, log.id.partition.partition.0));
        if topic.logs.iter().any(|(_, log)| log.start < log.end && !has_partition(log)) {
            replaced.push(format!("{name} (id {})", topic.id));
        }
    }
    if replaced.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "nothing is deleted, because the current topic of the same name has another id or fewer partitions, and has none \
         of these records: {}\n  keep them with `highwater cluster strays adopt ID`, which takes --as NEW for another \
         name, or add --force",
        format_name_list(&replaced)
    )))
}

/// Fails if a log of `topics` continues beyond the offset at which its last leader epoch ends in the partition's leader.
pub(super) async fn check_none_is_longer(client: &Client, topics: &[StrayTopic]) -> Result<(), CliError> {
    let partitions = state::partitions(client).await?;
    let by_name = SortedMap::from_iter(partitions.iter().map(|it| ((it.topic.as_str(), it.index), it)));
    let mut longer = Vec::new();
    for (broker, log) in topics.iter().flat_map(|topic| &topic.logs) {
        let Some(name) = log.topic.as_deref() else { continue };
        let Some(partition) = by_name.get(&(name, log.id.partition.partition.0)) else { continue };
        let failed = |error| {
            CliError::call(format!("nothing is deleted: {} cannot be compared", partition.name()), &error)
        };
        if let Some(end) = epoch_end(client, partition, log).await.map_err(failed)?
            && end < log.end.0
        {
            longer.push(format!(
                "{} on node {broker} (offsets {} to {})",
                partition.name(),
                end.max(0),
                log.end.0 - 1
            ));
        }
    }
    if longer.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "nothing is deleted, because these logs have records that their partitions lack: {}\n  save them with `highwater \
         log dump --records DIRECTORY` if you need them, and then add --force",
        format_name_list(&longer)
    )))
}

/// Returns the offset at which the last epoch of `log` ends in the leader of `partition`, or -1 if the leader does not know
/// that epoch. Returns `None` if the log is empty or belongs to another topic of that name, or if there is no leader.
async fn epoch_end(
    client: &Client,
    partition: &Partition,
    log: &StrayLog,
) -> Result<Option<i64>, ClientError> {
    let Some(leader) = partition.leader else { return Ok(None) };
    let is_same_topic = client.topic(&partition.topic).await?.id.0 == log.id.partition.topic_id.0;
    if !is_same_topic || log.last_epoch == LeaderEpoch::NONE {
        return Ok(None);
    }
    let requested = OffsetForLeaderPartition {
        partition: partition.index,
        current_leader_epoch: -1,
        leader_epoch: log.last_epoch.0,
    };
    let topics = vec![OffsetForLeaderTopic { topic: partition.topic.clone(), partitions: vec![requested] }];
    let response = client
        .broker(BrokerId(leader))
        .await?
        .send(&OffsetForLeaderEpochRequest { replica_id: -1, topics })
        .await?;
    let found =
        response.topics.iter().flat_map(|topic| &topic.partitions).next().ok_or(ClientError::Correlation)?;
    match found.error_code {
        ErrorCode::None => Ok(Some(found.end_offset)),
        code => Err(ClientError::kafka(code)),
    }
}
