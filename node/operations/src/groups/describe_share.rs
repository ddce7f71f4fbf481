//! Describes a share group. Its members may read the same partitions.

use super::delivery_stats::DeliveryStats;
use super::describe::{Group, Member, Partition, deleted_unread, records_behind};
use super::lag::Lag;
use super::names::{MemberIds, member_names};
use super::share::{self, SHARE};
use crate::CliError;
use crate::client::Client;
use crate::dead_letters::topics;
use crate::offsets::{self, PartitionName};
use crate::transactions::open::ahead_of;
use highwater_core::share::ShareStats;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::messages::{
    ShareGroupDescribeResponseDescribedGroup, ShareGroupDescribeResponseMember,
};
use serde::Serialize;

/// The part of a group's description that is specific to share groups.
#[derive(Clone, Debug, Serialize)]
pub struct ShareGroupDetails {
    /// The state of the group's records, over all partitions.
    #[serde(flatten)]
    pub work: DeliveryStats,
    /// The first of the dead-letter topics; `null` if the group has none yet, or they are unknown.
    pub dead_letter_topic: Option<String>,
    /// Why the dead-letter topic is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter_topic_unknown: Option<String>,
    /// The sum of the numbers in `dead_letter_topics`; `null` if unknown.
    pub dead_letters: Option<i64>,
    /// For each dead-letter topic, the dead letters that have not been redriven, including other groups'; `null` if
    /// unknown.
    pub dead_letter_topics: SortedMap<String, Option<i64>>,
}

/// Queries the group's persisted state, and the leaders of its partitions.
pub async fn describe(
    cluster: &Client,
    described: ShareGroupDescribeResponseDescribedGroup,
) -> Result<Group, CliError> {
    let name = &described.group_id;
    let progress = share::progress(cluster, name).await?;
    let mut owners: SortedMap<PartitionName, Vec<&str>> = SortedMap::new();
    for member in &described.members {
        for topic in &member.assignment.topic_partitions {
            for partition in &topic.partitions {
                owners
                    .entry(PartitionName::new(&topic.topic_name, *partition))
                    .or_default()
                    .push(&member.member_id);
            }
        }
    }
    let all: SortedSet<&PartitionName> = progress.keys().chain(owners.keys()).collect();
    let ends = offsets::ends(cluster, &all).await?;
    let statuses = share::partition_statuses(cluster, name, &progress, &ends).await?;
    // Describe the group even if the caller may not read its settings, or the dead-letter topic has no leader.
    let (topics, dead_letter_topic_unknown) = match topics::of_group(cluster, name).await {
        Ok(topics) => (topics, None),
        Err(error) => (Vec::new(), Some(error.to_string())),
    };
    let mut dead_letter_topics = SortedMap::new();
    for topic in &topics {
        dead_letter_topics.insert(topic.clone(), topics::waiting(cluster, topic).await);
    }
    let dead_letters =
        if dead_letter_topic_unknown.is_some() { None } else { dead_letter_topics.values().copied().sum() };
    let partition = |topic_partition: &PartitionName| {
        let (lag, stats) = statuses.get(topic_partition).cloned().unwrap_or_default();
        Partition {
            topic: topic_partition.topic.clone(),
            partition: topic_partition.partition.0,
            committed_offset: progress.get(topic_partition).map(|progress| progress.start),
            high_watermark: ends.get(topic_partition).copied().flatten(),
            lag: lag.records,
            lag_seconds: lag.seconds,
            member: owners.get(topic_partition).map(|members| members.join(" ")),
            share: Some(DeliveryStats::from(&stats)),
            target_member: None,
        }
    };
    let partitions: Vec<_> = all.iter().map(|topic_partition| partition(topic_partition)).collect();
    let broker = cluster.coordinator(name).await;
    let broker = broker.map_err(|error| CliError::call(format!("group {name}"), &error))?;
    let together = statuses.values().fold(ShareStats::default(), |sum, (_, stats)| sum.merge(stats));
    let lag = statuses.values().map(|(lag, _)| *lag).reduce(Lag::and);
    Ok(Group {
        group: name.clone(),
        lag: records_behind(lag, &partitions),
        lag_seconds: lag.and_then(|lag| lag.seconds),
        members: members(&described.members),
        deleted_unread: deleted_unread(cluster, &partitions).await?,
        held_by: ahead_of(cluster, &partitions).await?,
        partitions,
        rebalances: Vec::new(),
        coordinator: broker.0,
        state: described.group_state.clone(),
        protocol: SHARE.to_owned(),
        group_type: SHARE.to_owned(),
        waits_for: Vec::new(),
        share: Some(ShareGroupDetails {
            work: DeliveryStats::from(&together),
            dead_letter_topic: topics.into_iter().next(),
            dead_letter_topic_unknown,
            dead_letters,
            dead_letter_topics,
        }),
    })
}

fn members(described: &[ShareGroupDescribeResponseMember]) -> Vec<Member> {
    let ids: Vec<_> = described
        .iter()
        .map(|member| MemberIds { member: &member.member_id, instance: None, client: &member.client_id })
        .collect();
    described.iter().zip(member_names(&ids)).map(|(described, name)| member(described, name)).collect()
}

fn member(member: &ShareGroupDescribeResponseMember, name: &str) -> Member {
    Member {
        name: name.to_owned(),
        member: member.member_id.clone(),
        instance: None,
        target_partitions: None,
        awaited_seconds: None,
        client: member.client_id.clone(),
        host: member.client_host.clone(),
        partitions: member.assignment.topic_partitions.iter().map(|topic| topic.partitions.len()).sum(),
    }
}
