//! Commits offsets for a group without joining it.

use super::committed;
use crate::CliError;
use crate::client::Client;
use crate::offsets::PartitionName;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};

/// Commits offsets and their metadata without a member id or generation, as Kafka's own tool does.
pub async fn commit(
    cluster: &Client,
    group: &str,
    positions: &SortedMap<PartitionName, (i64, String)>,
) -> Result<(), CliError> {
    let context = format!("the offsets of group {group} were not moved");
    let mut topics: Vec<OffsetCommitRequestTopic> = Vec::new();
    for (topic_partition, (offset, metadata)) in positions {
        if topics.last().is_none_or(|topic| topic.name != topic_partition.topic) {
            let topic = cluster.topic(&topic_partition.topic).await;
            let topic = topic.map_err(|error| CliError::call(&context, &error))?;
            let name = topic_partition.topic.clone();
            topics.push(OffsetCommitRequestTopic { name, topic_id: topic.id, partitions: Vec::new() });
        }
        topics.last_mut().expect("the topic was pushed above").partitions.push(
            OffsetCommitRequestPartition {
                partition_index: topic_partition.partition.0,
                committed_offset: *offset,
                committed_metadata: Some(metadata.clone()),
                ..Default::default()
            },
        );
    }
    let request = OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() };
    let codes = |response: &OffsetCommitResponse| {
        response.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code).collect()
    };
    let response = committed::send_to_coordinator(cluster, group, &request, codes).await;
    let response = response.map_err(|error| CliError::call(&context, &error))?;
    let Some(code) = codes(&response).into_iter().find(|code: &ErrorCode| code.is_error()) else {
        return Ok(());
    };
    let mut refused = Vec::new();
    for topic in &response.topics {
        // From version 10 on, the response has only the topic id.
        let name = cluster.topic_name(topic.topic_id).unwrap_or_else(|| topic.name.clone());
        let failed = topic.partitions.iter().filter(|partition| partition.error_code.is_error());
        refused.extend(failed.map(|partition| format!("{name}-{}", partition.partition_index)));
    }
    if refused.len() < positions.len() {
        let context = format!("the offsets of group {group} were moved, except in {}", refused.join(", "));
        return Err(CliError::refused(context, code, None));
    }
    Err(CliError::refused(context, code, None))
}
