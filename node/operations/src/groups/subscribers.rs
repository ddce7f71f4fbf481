//! Finds the groups whose running members would read a topic as soon as it is created, restored or copied.
//!
//! A deletion can empty a member's assignment while its client keeps the position, so subscriptions count too. Members
//! of share groups have no positions: the brokers track their progress by topic id.

use super::committed::{self, send_to_coordinator};
use super::list::listing;
use crate::CliError;
use crate::client::Client;
use highwater_core::pattern::{Pattern, PatternLimits};
use highwater_core::sorted::SortedSet;
use highwater_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerProtocolAssignment,
    ConsumerProtocolSubscription, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use highwater_protocol::{Message, Reader};
use std::time::{Duration, Instant};

/// How long the search waits, in total, for classic groups to finish their rebalances.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The topics to which a group's running members subscribe.
#[derive(Debug, Default)]
pub struct Subscription {
    /// The topics that members name or are assigned. Members of a classic group resolve their patterns themselves, and
    /// name only existing matches.
    pub topics: SortedSet<String>,
    /// The patterns that the coordinator resolves.
    patterns: Vec<Pattern>,
    /// Whether the subscription of a member could not be read.
    is_incomplete: bool,
}

impl Subscription {
    /// Whether a member is known to subscribe to `topic`.
    pub fn includes(&self, topic: &str) -> bool {
        self.topics.contains(topic) || self.patterns.iter().any(|pattern| pattern.matches(topic))
    }
}

/// Returns the groups with members that subscribe to `topic`, or whose subscriptions are unknown.
pub async fn subscribed_groups(client: &Client, topic: &str) -> Result<Vec<String>, CliError> {
    let mut groups = subscriptions(client).await?;
    groups.retain(|(_, subscription)| subscription.is_incomplete || subscription.includes(topic));
    Ok(groups.into_iter().map(|(group, _)| group).collect())
}

/// Returns the id and the subscription of each group that has members with positions.
pub async fn subscriptions(client: &Client) -> Result<Vec<(String, Subscription)>, CliError> {
    let deadline = Instant::now() + REBALANCE_TIMEOUT;
    let mut subscriptions = Vec::new();
    for listed in listing(client, None, drop).await?.into_iter().filter(|group| group.state != "Empty") {
        let group = &listed.group;
        let subscription = match (listed.group_type.as_str(), listed.protocol_type.as_str()) {
            ("consumer", _) => consumer_subscription(client, group).await?,
            ("streams", _) => streams_subscription(client, group).await?,
            (_, "consumer") => classic_subscription(client, group, deadline).await?,
            _ => continue,
        };
        subscriptions.push((listed.group, subscription));
    }
    Ok(subscriptions)
}

async fn classic_subscription(
    client: &Client,
    group: &str,
    deadline: Instant,
) -> Result<Subscription, CliError> {
    let mut described = committed::describe(client, group).await?;
    // A rebalancing group reports no subscriptions.
    while matches!(&*described.group_state, "PreparingRebalance" | "CompletingRebalance")
        && Instant::now() < deadline
    {
        tokio::time::sleep(POLL_INTERVAL).await;
        described = committed::describe(client, group).await?;
    }
    let mut subscription = Subscription::default();
    for member in &described.members {
        match decode_common_fields::<ConsumerProtocolSubscription>(&member.member_metadata) {
            Some(decoded) => subscription.topics.extend(decoded.topics),
            None => subscription.is_incomplete = true,
        }
        if let Some(assignment) =
            decode_common_fields::<ConsumerProtocolAssignment>(&member.member_assignment)
        {
            subscription.topics.extend(assignment.assigned_partitions.into_iter().map(|owned| owned.topic));
        }
    }
    Ok(subscription)
}

/// Decodes the fields that all versions of a consumer protocol message share.
fn decode_common_fields<M: Message>(bytes: &bytes::Bytes) -> Option<M> {
    let mut reader = Reader::new(bytes);
    reader.i16().ok()?;
    M::decode(&mut reader, 0).ok()
}

async fn consumer_subscription(client: &Client, group: &str) -> Result<Subscription, CliError> {
    let request = ConsumerGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() };
    let codes =
        |response: &ConsumerGroupDescribeResponse| response.groups.iter().map(|it| it.error_code).collect();
    let response = send_to_coordinator(client, group, &request, codes).await;
    let groups = response.map_err(|error| CliError::call(format!("group {group}"), &error))?.groups;
    let is_incomplete = groups.iter().any(|described| described.error_code.is_error());
    let mut subscription = Subscription { is_incomplete, ..Subscription::default() };
    for member in groups.into_iter().flat_map(|described| described.members) {
        subscription.topics.extend(member.subscribed_topic_names);
        match member.subscribed_topic_regex.map(|text| Pattern::compile(&text, PatternLimits::FILTER)) {
            Some(Ok(pattern)) => subscription.patterns.push(pattern),
            Some(Err(_)) => subscription.is_incomplete = true,
            None => {}
        }
    }
    Ok(subscription)
}

async fn streams_subscription(client: &Client, group: &str) -> Result<Subscription, CliError> {
    let request = StreamsGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() };
    let codes =
        |response: &StreamsGroupDescribeResponse| response.groups.iter().map(|it| it.error_code).collect();
    let response = send_to_coordinator(client, group, &request, codes).await;
    let groups = response.map_err(|error| CliError::call(format!("group {group}"), &error))?.groups;
    let Some(parts) = groups.into_iter().find_map(|described| described.topology?.subtopologies) else {
        return Ok(Subscription { is_incomplete: true, ..Subscription::default() });
    };
    let mut subscription = Subscription::default();
    for part in parts {
        let internal = part.repartition_source_topics.into_iter().chain(part.state_changelog_topics);
        subscription.topics.extend(internal.map(|info| info.name).chain(part.source_topics));
    }
    Ok(subscription)
}
