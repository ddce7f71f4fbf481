//! Resolves a topic's partitions, and adds partitions.

use super::TIMEOUT_MS;
use crate::CliError;
use crate::client::Client;
use crate::offsets::{PartitionName, Scope};
use highwater_core::ids::PartitionIndex;
use highwater_core::sorted::SortedSet;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{CreatePartitionsRequest, CreatePartitionsTopic};

/// Raises the number of partitions to `count`.
pub async fn add_partitions(
    cluster: &Client,
    topic: &str,
    count: i32,
    dry_run: bool,
) -> Result<(), CliError> {
    let request = CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic { name: topic.into(), count, assignments: None }],
        timeout_ms: TIMEOUT_MS,
        validate_only: dry_run,
    };
    let context = format!("topic {topic} did not get {count} partitions");
    let response =
        cluster.send_to_controller(&request).await.map_err(|error| CliError::call(&context, &error))?;
    match response.results.into_iter().next() {
        Some(result) if result.error_code == ErrorCode::UnknownTopicOrPartition => {
            Err(CliError::no_topic(topic))
        }
        Some(result) if result.error_code.is_error() => {
            Err(CliError::refused(context, result.error_code, result.error_message))
        }
        _ => Ok(()),
    }
}

/// The partitions that these scopes name. Fails if one does not exist.
pub async fn resolve_scopes(cluster: &Client, scopes: &[Scope]) -> Result<Vec<PartitionName>, CliError> {
    let mut topic_partitions = SortedSet::new();
    for Scope { topic: name, partitions } in scopes {
        let failed = |error| CliError::of_topic(name, &error);
        cluster.refresh(Some(&[name])).await.map_err(failed)?;
        let topic = cluster.topic(name).await.map_err(failed)?;
        if let Some(unknown) =
            partitions.iter().find(|&&p| !topic.partitions.contains_key(&PartitionIndex(p)))
        {
            let last = topic.partitions.len() - 1;
            return Err(CliError::usage(format!(
                "topic {name} has no partition {unknown}, only 0 to {last}"
            )));
        }
        let all = topic.partitions.keys().map(|index| index.0);
        let requested = all.filter(|index| partitions.is_empty() || partitions.contains(index));
        topic_partitions.extend(requested.map(|index| PartitionName::new(name, index)));
    }
    Ok(topic_partitions.into_iter().collect())
}
