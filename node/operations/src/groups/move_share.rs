//! Moving a share group to other offsets (AlterShareGroupOffsets, KIP-932).

use super::committed::send_to_coordinator;
use crate::CliError;
use crate::change::after_applying;
use crate::client::Client;
use crate::offsets::PartitionName;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic, AlterShareGroupOffsetsResponse,
};

/// Sets the group's start offsets. Creates the group if it does not exist.
pub(super) async fn move_to(
    cluster: &Client,
    group: &str,
    offsets: &SortedMap<PartitionName, i64>,
) -> Result<(), CliError> {
    let context = format!("the offsets of share group {group} were not moved");
    let mut topics: Vec<AlterShareGroupOffsetsRequestTopic> = Vec::new();
    for (topic_partition, start_offset) in offsets {
        if topics.last().is_none_or(|topic| topic.topic_name != topic_partition.topic) {
            let topic_name = topic_partition.topic.clone();
            topics.push(AlterShareGroupOffsetsRequestTopic { topic_name, partitions: Vec::new() });
        }
        let partition_index = topic_partition.partition.0;
        let partition =
            AlterShareGroupOffsetsRequestPartition { partition_index, start_offset: *start_offset };
        topics.last_mut().expect("the topic was pushed above").partitions.push(partition);
    }
    let request = AlterShareGroupOffsetsRequest { group_id: group.into(), topics };
    let codes = |response: &AlterShareGroupOffsetsResponse| {
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.error_code).chain([response.error_code]).collect()
    };
    let response = send_to_coordinator(cluster, group, &request, codes).await;
    let response = response.map_err(|error| CliError::call(&context, &error))?;
    if response.error_code.is_error() {
        return Err(CliError::refused(context, response.error_code, response.error_message));
    }
    // The request can succeed in part, so report each failed partition.
    let partitions = response.responses.into_iter().flat_map(|topic| {
        let name = topic.topic_name;
        topic
            .partitions
            .into_iter()
            .map(move |partition| (format!("{name}-{}", partition.partition_index), partition))
    });
    let failed = partitions.filter(|(_, partition)| partition.error_code != ErrorCode::None);
    let failures = Vec::from_iter(failed.map(|(name, partition)| {
        CliError::refused(format!("{context} in {name}"), partition.error_code, partition.error_message)
    }));
    let applied = (failures.len() < offsets.len()).then_some("the offsets in all other partitions");
    CliError::combine(failures).map_err(|error| after_applying(error, applied))
}
