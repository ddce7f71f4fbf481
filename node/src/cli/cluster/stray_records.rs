//! Finds the stray logs that have records which their partition lacks, so that `strays delete` does not discard them
//! unnoticed.

use super::state::{self, Partition};
use highwater_client::{ClientError, offsets};
use highwater_command_support::waiting::format_name_list;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset};
use highwater_core::metadata::strays::{StrayLog, StrayTopic};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_protocol::messages::OffsetForLeaderPartition;

/// Fails if a log of `topics` looks like a spare copy, because a topic has its name, but has records that this topic lacks.
pub(super) async fn check_all_are_copies(client: &Client, topics: &[StrayTopic]) -> Result<(), CliError> {
    let partitions = state::partitions(client).await?;
    let by_name = SortedMap::from_iter(partitions.iter().map(|it| ((it.topic.as_str(), it.index), it)));
    let mut replaced = SortedSet::new();
    let mut longer = Vec::new();
    for topic in topics {
        let Some(name) = topic.name.as_deref().filter(|name| by_name.contains_key(&(*name, 0))) else {
            continue;
        };
        let failed = |error| CliError::call(format!("nothing is deleted: {name} cannot be compared"), &error);
        let is_same_topic = client.topic(name).await.map_err(failed)?.id.0 == topic.id.0;
        for (broker, log) in &topic.logs {
            match by_name.get(&(name, log.id.partition.partition.0)) {
                Some(partition) if is_same_topic => {
                    if let Some(first) = first_missing_offset(client, partition, log).await.map_err(failed)? {
                        let last = log.end.0 - 1;
                        longer.push(format!(
                            "{} on node {broker} (offsets {first} to {last})",
                            partition.name()
                        ));
                    }
                }
                _ => replaced.extend((log.start < log.end).then(|| format!("{name} (id {})", topic.id))),
            }
        }
    }
    if !replaced.is_empty() {
        return Err(CliError::new(format!(
            "nothing is deleted, because the current topic of the same name has another id or fewer partitions, and has \
             none of these records: {}\n  keep them with `highwater cluster strays adopt ID`, which takes --as NEW for \
             another name, or add --force",
            format_name_list(&Vec::from_iter(replaced))
        )));
    }
    if !longer.is_empty() {
        return Err(CliError::new(format!(
            "nothing is deleted, because these logs have records that their partitions lack: {}\n  save them with \
             `highwater log dump --records DIRECTORY` if you need them, and then add --force",
            format_name_list(&longer)
        )));
    }
    Ok(())
}

/// Returns the offset at which the last epoch of `log` ends in the leader of `partition`, if `log` continues beyond it.
/// Returns `None` if there is no leader to compare with.
async fn first_missing_offset(
    client: &Client,
    partition: &Partition,
    log: &StrayLog,
) -> Result<Option<Offset>, ClientError> {
    let Some(leader) = partition.leader else { return Ok(None) };
    if log.last_epoch == LeaderEpoch::NONE {
        return Ok(None);
    }
    let requested = OffsetForLeaderPartition {
        partition: partition.index,
        current_leader_epoch: -1,
        leader_epoch: log.last_epoch.0,
    };
    let end =
        offsets::epoch_end(&client.broker(BrokerId(leader)).await?, &partition.topic, requested).await?;
    Ok((end < log.end).then_some(end.max(Offset(0))))
}
