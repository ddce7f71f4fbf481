//! Waits until the restored partitions serve clients.
//!
//! The metadata name a leader at once, but that replica must first load its manifest or download its objects. The
//! command therefore queries each leader for its log end offset.

use super::target::POLL_INTERVAL;
use super::with_progress;
use highwater_client::ClientError;
use highwater_command_support::output::{count, note};
use highwater_command_support::waiting::format_name_list;
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::configs::TOPIC;
use highwater_operations::offsets::{LATEST, PartitionName};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsTopic, MetadataResponse,
};
use highwater_tier::restore::RestorePlan;
use std::cell::RefCell;

/// The partitions that do not serve yet, each with the offset that its log has to reach.
type PendingPartitions = SortedMap<PartitionName, Offset>;

/// Waits for the partitions of a plan.
pub(super) async fn wait_for_plan(client: &Client, plan: &RestorePlan) -> Result<(), CliError> {
    let ends = plan.partitions.iter().map(|end| {
        let key = PartitionName::new(&end.topic, end.partition.partition.0);
        (key, end.restored.map_or(Offset::ZERO, |pointer| pointer.end))
    });
    wait(client, ends.collect()).await;
    Ok(())
}

/// Waits for the partitions of one topic, or of all.
pub(super) async fn wait_for_topics(client: &Client, only: Option<&str>) -> Result<(), CliError> {
    let metadata =
        client.refresh(None).await.map_err(|error| CliError::call("the topics cannot be listed", &error))?;
    let mut awaited = PendingPartitions::new();
    for topic in &metadata.topics {
        let Some(name) = topic.name.as_deref().filter(|name| only.is_none_or(|only| only == *name)) else {
            continue;
        };
        let keys =
            topic.partitions.iter().map(|partition| PartitionName::new(name, partition.partition_index));
        awaited.extend(keys.map(|key| (key, Offset::ZERO)));
    }
    wait(client, awaited).await;
    Ok(())
}

async fn wait(client: &Client, awaited: PendingPartitions) {
    let all = awaited.len();
    let awaited = RefCell::new(awaited);
    let mut unseen = 0;
    let shortage = RefCell::new(None);
    let polling = async {
        while !awaited.borrow().is_empty() {
            let mut left = awaited.borrow().clone();
            if let Ok(metadata) = client.refresh(None).await {
                unseen += poll(client, &metadata, &mut left).await;
                let found = find_replica_shortage(client, &metadata, &left).await;
                shortage.replace(found);
            }
            if !left.is_empty() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            awaited.replace(left);
        }
    };
    let describe_progress = || {
        let names = Vec::from_iter(awaited.borrow().keys().map(ToString::to_string));
        if let Some(shortage) = &*shortage.borrow() {
            return format!("{} of {all} partitions serve, and {shortage}", all - names.len());
        }
        format!(
            "{} of {all} partitions serve, and the brokers still load {}; they go on if this command ends, and log what fails",
            all - names.len(),
            format_name_list(&names)
        )
    };
    with_progress(describe_progress, polling).await;
    if all > unseen {
        note(format!("{} clients", count((all - unseen) as u64, "partition serves", "partitions serve")));
    }
    if unseen > 0 {
        note(format!(
            "whether {} clients is unknown: this user may not describe the topics, or they were deleted",
            count(unseen as u64, "partition serves", "partitions serve")
        ));
    }
}

/// Describes the first awaited topic that has too few running replicas to commit its downloaded records.
async fn find_replica_shortage(
    client: &Client,
    metadata: &MetadataResponse,
    awaited: &PendingPartitions,
) -> Option<String> {
    let running = Vec::from_iter(metadata.brokers.iter().map(|broker| broker.node_id));
    for topic in &metadata.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        let weakest = topic
            .partitions
            .iter()
            .filter(|partition| awaited.contains_key(&PartitionName::new(name, partition.partition_index)))
            .map(|partition| {
                partition.replica_nodes.iter().partition::<Vec<i32>, _>(|id| running.contains(id))
            })
            .filter(|(up, down)| !up.is_empty() && !down.is_empty())
            .min_by_key(|(up, _)| up.len());
        if let Some((up, down)) = weakest
            && let Some(minimum) = query_insync_min(client, BrokerId(up[0]), name).await
            && let Some(shortage) = describe_shortage(name, minimum, up.len(), &down)
        {
            return Some(shortage);
        }
    }
    None
}

async fn query_insync_min(client: &Client, broker: BrokerId, topic: &str) -> Option<usize> {
    let resource = DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name: topic.to_owned(),
        configuration_keys: Some(vec!["min.insync.replicas".to_owned()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    client.send_to(broker, &request).await.ok()?.results.pop()?.configs.pop()?.value?.parse().ok()
}

fn describe_shortage(topic: &str, minimum: usize, running: usize, down: &[i32]) -> Option<String> {
    if running >= minimum {
        return None;
    }
    Some(format!(
        "{topic} cannot, because it has min.insync.replicas={minimum} and only {}; start the brokers that are down \
         ({}), or run `highwater topic alter {topic} -c min.insync.replicas={running}`",
        count(running as u64, "running replica", "running replicas"),
        format_name_list(&Vec::from_iter(down.iter().map(i32::to_string)))
    ))
}

/// Removes the partitions that serve, and those that this user does not see. Returns the number of the latter.
///
/// A failed request is not an error: nodes may restart during the wait, and the client reports unreachable nodes.
async fn poll(client: &Client, metadata: &MetadataResponse, awaited: &mut PendingPartitions) -> usize {
    let mut by_leader: SortedMap<BrokerId, Vec<ListOffsetsTopic>> = SortedMap::new();
    let mut seen = PendingPartitions::new();
    for topic in &metadata.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        for partition in &topic.partitions {
            let key = PartitionName::new(name, partition.partition_index);
            let Some(end) = awaited.get(&key) else { continue };
            seen.insert(key, *end);
            if partition.leader_id < 0 {
                continue;
            }
            let topics = by_leader.entry(BrokerId(partition.leader_id)).or_default();
            if topics.last().is_none_or(|last| last.name != name) {
                topics.push(ListOffsetsTopic { name: name.to_owned(), partitions: Vec::new() });
            }
            topics.last_mut().expect("it was just added").partitions.push(ListOffsetsPartition {
                partition_index: partition.partition_index,
                timestamp: LATEST.0,
                ..Default::default()
            });
        }
    }
    for (leader, topics) in by_leader {
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let Ok(response) = client.send_to(leader, &request).await else { continue };
        for topic in response.topics {
            for partition in
                topic.partitions.iter().filter(|partition| partition.error_code == ErrorCode::None)
            {
                let key = PartitionName::new(&topic.name, partition.partition_index);
                if seen.get(&key).is_some_and(|end| partition.offset >= end.0) {
                    seen.remove(&key);
                    awaited.remove(&key);
                }
            }
        }
    }
    // A lagging broker may not know of the restore yet, so confirm that the unlisted partitions are hidden or deleted.
    if !seen.is_empty() || !is_settled(client, awaited).await {
        return 0;
    }
    std::mem::take(awaited).len()
}

/// Whether the brokers refuse to describe all these partitions, or the active controller does not have them.
async fn is_settled(client: &Client, awaited: &PendingPartitions) -> bool {
    let mut names = Vec::from_iter(awaited.keys().map(|key| key.topic.as_str()));
    names.dedup();
    if names.is_empty() {
        return true;
    }
    let Ok(summary) = super::target::fetch_summary(client).await else { return false };
    names.retain(|name| summary.topics.iter().any(|topic| topic.name == *name));
    for name in names {
        if !is_hidden(client, name).await {
            return false;
        }
    }
    true
}

/// Whether this user may not describe `topic`.
async fn is_hidden(client: &Client, topic: &str) -> bool {
    let response = client.refresh(Some(&[topic])).await;
    matches!(response, Err(ClientError::Kafka(ErrorCode::TopicAuthorizationFailed, _)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_broker_is_named_only_if_the_minimum_needs_it() {
        assert_eq!(describe_shortage("prices", 2, 2, &[7]), None);
        let text = describe_shortage("prices", 3, 2, &[7]).unwrap();
        assert!(
            text.contains("(7), or run `highwater topic alter prices -c min.insync.replicas=2`"),
            "{text}"
        );
    }
}
