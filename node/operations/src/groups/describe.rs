//! Describes a group: its members, offsets, lag and last rebalances.

use super::committed::{self, DEAD};
use super::delivery_stats::DeliveryStats;
use super::describe_share::{self, ShareGroupDetails};
use super::lag::{self, Lag};
use super::names::{MemberIds, member_names};
use super::share;
use crate::CliError;
use crate::client::Client;
use crate::offsets::{self, PartitionName};
use crate::transactions::open::{BlockingTransaction, ahead_of};
use bytes::Bytes;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::Message;
use highwater_protocol::messages::{
    ConsumerProtocolAssignment, DescribedGroup, DescribedGroupMember, DescribedRebalance,
};
use serde::Serialize;
use std::cmp::Reverse;

/// The full description of a group.
#[derive(Clone, Debug, Serialize)]
pub struct Group {
    /// The group's id.
    pub group: String,
    /// Kafka's name of its state, such as `Stable`.
    pub state: String,
    /// The group's assignor.
    pub protocol: String,
    /// `classic`, `consumer`, `streams` or `share`.
    pub group_type: String,
    /// Sentences that describe what blocks the group.
    pub waits_for: Vec<String>,
    /// The group's coordinator.
    pub coordinator: i32,
    /// Unprocessed records in all partitions; `null` if nothing is committed, or the lag is unknown.
    pub lag: Option<i64>,
    /// The age of the oldest unprocessed record; `null` if nothing is committed, or the age is unknown.
    pub lag_seconds: Option<f64>,
    /// The offsets between the group's positions and the starts of their logs, whose records it can no longer read.
    pub deleted_unread: i64,
    pub members: Vec<Member>,
    /// The partitions that the group consumes, or has committed offsets for.
    pub partitions: Vec<Partition>,
    /// The most recent rebalances; empty if the coordinator does not report them.
    pub rebalances: Vec<Rebalance>,
    /// Open transactions at which the group stops if it reads committed records only.
    pub held_by: Vec<BlockingTransaction>,
    /// Present only for share groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<ShareGroupDetails>,
}

/// A rebalance of a group.
#[derive(Clone, Debug, Serialize)]
pub struct Rebalance {
    /// The start of the rebalance, in milliseconds since 1970.
    pub timestamp: i64,
    /// The generation that the rebalance ended.
    pub generation: i32,
    /// The member that triggered the rebalance.
    pub member: String,
    /// A human-readable description of what that member did.
    pub cause: String,
    /// The time until the group was stable; `null` if it is still rebalancing, or the time is unknown.
    pub seconds: Option<f64>,
    /// Whether all members stopped consuming during the rebalance.
    pub is_pause: bool,
}

/// A member of a group.
#[derive(Clone, Debug, Serialize)]
pub struct Member {
    /// The member id.
    pub member: String,
    /// The display name: the instance id, or the client id if it is unique, or else the member id.
    pub name: String,
    /// The member's `group.instance.id`, if it is a static member.
    pub instance: Option<String>,
    /// The member's `client.id`.
    pub client: String,
    /// The address that the member connects from.
    pub host: String,
    /// The number of assigned partitions.
    pub partitions: usize,
    /// The size of its target assignment, with server-side assignment.
    pub target_partitions: Option<usize>,
    /// How long the group has waited for this member to revoke partitions or to rejoin.
    pub awaited_seconds: Option<f64>,
}

/// A partition that a group reads.
#[derive(Clone, Debug, Serialize)]
pub struct Partition {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// `null` if nothing is committed.
    pub committed_offset: Option<i64>,
    /// The end offset; `null` if the leader did not respond.
    pub high_watermark: Option<i64>,
    /// The number of unprocessed records; `null` if unknown.
    pub lag: Option<i64>,
    /// Age of the first record that is not committed; 0 if there is none.
    pub lag_seconds: Option<f64>,
    /// The member that owns the partition.
    pub member: Option<String>,
    /// The owner in the target assignment, with server-side assignment.
    pub target_member: Option<String>,
    /// Present only for share groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<DeliveryStats>,
}

impl Group {
    /// The names of the members, by their ids.
    pub fn member_names(&self) -> SortedMap<&str, &str> {
        self.members.iter().map(|member| (member.member.as_str(), member.name.as_str())).collect()
    }

    /// Retains the `count` partitions with the highest lag, and returns the previous number of partitions.
    pub fn retain_most_lagging(&mut self, count: usize) -> usize {
        let all = self.partitions.len();
        if all > count {
            self.partitions.sort_by_key(|partition| Reverse(partition.lag));
            self.partitions.truncate(count);
        }
        all
    }
}

/// Queries the group's coordinator, and the leaders of the group's partitions.
pub async fn describe(cluster: &Client, name: &str) -> Result<Group, CliError> {
    let described = committed::describe(cluster, name).await?;
    let offsets = committed::offsets(cluster, name).await?;
    let rebalances = described.rebalances.iter().map(Rebalance::new).collect();
    if described.group_state == DEAD && offsets.is_empty() {
        if let Some(group) = share::describe(cluster, name).await? {
            return Ok(Group { rebalances, ..describe_share::describe(cluster, group).await? });
        }
        let message = format!("there is no group {name}\n  `highwater group list` lists them");
        return Err(CliError::not_found(message));
    }
    let targets = owners(&described, |member| &member.target_assignment);
    let owners = owners(&described, |member| &member.member_assignment);
    let all: SortedSet<&PartitionName> = offsets.keys().chain(owners.keys()).chain(targets.keys()).collect();
    let ends = offsets::ends(cluster, &all).await?;
    let mut lags = lag::lags(cluster, &SortedMap::from([(name.to_owned(), offsets.clone())])).await?;
    let lags = lags.remove(name).unwrap_or_default();
    let partitions: Vec<_> = (all.into_iter())
        .map(|topic_partition| {
            let committed_offset = offsets.get(topic_partition).copied();
            let lag = lags.get(topic_partition).copied().unwrap_or(Lag::UNKNOWN);
            Partition {
                topic: topic_partition.topic.clone(),
                partition: topic_partition.partition.0,
                committed_offset,
                high_watermark: ends.get(topic_partition).copied().flatten(),
                lag: lag.records,
                lag_seconds: lag.seconds,
                member: owners.get(topic_partition).cloned(),
                target_member: targets.get(topic_partition).cloned(),
                share: None,
            }
        })
        .collect();
    let broker = cluster.coordinator(name).await;
    let broker = broker.map_err(|error| CliError::call(format!("group {name}"), &error))?;
    let lag = lags.values().copied().reduce(Lag::and);
    let ids: Vec<_> = described.members.iter().map(ids_of).collect();
    let names = member_names(&ids);
    Ok(Group {
        group: name.to_owned(),
        lag: records_behind(lag, &partitions),
        lag_seconds: lag.and_then(|lag| lag.seconds),
        members: described
            .members
            .iter()
            .zip(&names)
            .map(|(member, name)| Member::new(member, name))
            .collect(),
        deleted_unread: deleted_unread(cluster, &partitions).await?,
        held_by: ahead_of(cluster, &partitions).await?,
        partitions,
        rebalances,
        waits_for: waits_for(&described, &names),
        group_type: if described.group_type.is_empty() { "classic".to_owned() } else { described.group_type },
        coordinator: broker.0,
        state: described.group_state,
        protocol: described.protocol_data,
        share: None,
    })
}

/// Returns the total lag. It is unknown for a group without commits, and 0 if all commits are for deleted topics.
pub(super) fn records_behind(sum: Option<Lag>, partitions: &[Partition]) -> Option<i64> {
    match sum {
        Some(sum) => sum.records,
        None => has_commits(partitions).then_some(0),
    }
}

/// Returns how many offsets lie between a group's positions and the starts of the logs that have a leader.
pub(super) async fn deleted_unread(cluster: &Client, partitions: &[Partition]) -> Result<i64, CliError> {
    let behind = SortedMap::from_iter(partitions.iter().filter_map(|it| {
        let position =
            it.committed_offset.filter(|offset| (0..it.high_watermark.unwrap_or(0)).contains(offset))?;
        Some((PartitionName::new(&it.topic, it.partition), position))
    }));
    let starts = offsets::list(cluster, &Vec::from_iter(behind.keys().cloned()), offsets::EARLIEST).await?;
    Ok(starts.iter().map(|(partition, start)| (start - behind[partition]).max(0)).sum())
}

/// Whether a group has committed an offset for any of these partitions.
pub fn has_commits(partitions: &[Partition]) -> bool {
    partitions.iter().any(|partition| partition.committed_offset.is_some())
}

fn seconds(ms: i64) -> Option<f64> {
    Some(std::time::Duration::from_millis(u64::try_from(ms).ok()?).as_secs_f64())
}

fn ids_of(member: &DescribedGroupMember) -> MemberIds<'_> {
    MemberIds {
        member: &member.member_id,
        instance: member.group_instance_id.as_deref(),
        client: &member.client_id,
    }
}

/// `names` are those of the group's members, in their order.
fn waits_for(group: &DescribedGroup, names: &[&str]) -> Vec<String> {
    let members = group.members.iter().zip(names).filter_map(|(member, name)| {
        let who = format!("{name} at {}", member.client_host.trim_start_matches('/'));
        if member.is_away {
            return Some(format!("Static member {who} has stopped. Its partitions wait for it."));
        }
        let is_classic = group.group_type.is_empty();
        let action = if is_classic && group.group_state == "CompletingRebalance" {
            "assign the partitions. If it is dead, the group goes on after its session.timeout.ms"
        } else if is_classic {
            "join again. The group goes on after its session.timeout.ms if it is dead, or its max.poll.interval.ms if it is busy"
        } else if member.member_assignment == member.target_assignment {
            "join again"
        } else {
            "let go of partitions"
        };
        Some(format!("The group has waited {:.1} s for {who} to {action}.", seconds(member.awaited_ms)?))
    });
    members.chain(Some(group.obstacle.clone()).filter(|reason| !reason.is_empty())).collect()
}

/// Which member reads which partition.
pub(super) fn owners(
    group: &DescribedGroup,
    of: fn(&DescribedGroupMember) -> &Bytes,
) -> SortedMap<PartitionName, String> {
    let mut owners = SortedMap::new();
    for member in &group.members {
        for topic in assignment(of(member)).unwrap_or_default().assigned_partitions {
            for partition in topic.partitions {
                owners.insert(PartitionName::new(&topic.topic, partition), member.member_id.clone());
            }
        }
    }
    owners
}

/// Decodes an assignment in the consumer protocol: a 16-bit version, then the message.
fn assignment(bytes: &Bytes) -> Option<ConsumerProtocolAssignment> {
    let version = i16::from_be_bytes(*bytes.first_chunk()?);
    let range = ConsumerProtocolAssignment::VERSIONS;
    let mut reader = highwater_protocol::Reader::new(bytes);
    reader.i16().ok()?;
    ConsumerProtocolAssignment::decode(&mut reader, version.clamp(range.min, range.max)).ok()
}

impl Rebalance {
    fn new(rebalance: &DescribedRebalance) -> Self {
        Self {
            timestamp: rebalance.timestamp_ms,
            generation: rebalance.generation,
            member: rebalance.member_id.clone(),
            cause: rebalance.cause.clone(),
            seconds: seconds(rebalance.duration_ms),
            is_pause: rebalance.is_pause,
        }
    }
}

impl Member {
    fn new(member: &DescribedGroupMember, name: &str) -> Self {
        let count = |bytes| {
            Some(assignment(bytes)?.assigned_partitions.iter().map(|topic| topic.partitions.len()).sum())
        };
        Self {
            member: member.member_id.clone(),
            name: name.to_owned(),
            instance: member.group_instance_id.clone(),
            client: member.client_id.clone(),
            host: member.client_host.clone(),
            partitions: count(&member.member_assignment).unwrap_or(0),
            target_partitions: count(&member.target_assignment),
            awaited_seconds: seconds(member.awaited_ms),
        }
    }
}
