//! Finds the groups whose running members may have positions in a deleted topic.
//!
//! A deletion can empty a member's assignment while its client keeps the position, so subscriptions count too. Members
//! of share groups have no positions: the brokers track their progress by topic id.

use super::committed::{self, send_to_coordinator};
use super::list::listing;
use crate::CliError;
use crate::client::Client;
use highwater_core::pattern::{Pattern, PatternLimits};
use highwater_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerProtocolAssignment,
    ConsumerProtocolSubscription, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};
use highwater_protocol::{Message, Reader};
use std::time::{Duration, Instant};

/// How long the search waits, in total, for classic groups to finish their rebalances.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the groups with members that subscribe to `topic`, or whose subscriptions are unknown.
pub async fn subscribed_groups(client: &Client, topic: &str) -> Result<Vec<String>, CliError> {
    let deadline = Instant::now() + REBALANCE_TIMEOUT;
    let mut subscribed = Vec::new();
    for listed in listing(client, None, drop).await?.into_iter().filter(|group| group.state != "Empty") {
        let group = &listed.group;
        let may_read = match (listed.group_type.as_str(), listed.protocol_type.as_str()) {
            ("consumer", _) => may_consumer_group_read(client, group, topic).await?,
            ("streams", _) => may_streams_group_read(client, group, topic).await?,
            (_, "consumer") => may_classic_group_read(client, group, topic, deadline).await?,
            _ => false,
        };
        if may_read {
            subscribed.push(listed.group);
        }
    }
    Ok(subscribed)
}

async fn may_classic_group_read(
    client: &Client,
    group: &str,
    topic: &str,
    deadline: Instant,
) -> Result<bool, CliError> {
    let mut described = committed::describe(client, group).await?;
    // A rebalancing group reports no subscriptions.
    while matches!(&*described.group_state, "PreparingRebalance" | "CompletingRebalance")
        && Instant::now() < deadline
    {
        tokio::time::sleep(POLL_INTERVAL).await;
        described = committed::describe(client, group).await?;
    }
    Ok(described.members.iter().any(|member| {
        decode_common_fields::<ConsumerProtocolSubscription>(&member.member_metadata)
            .is_none_or(|subscription| subscription.topics.iter().any(|name| name == topic))
            || decode_common_fields::<ConsumerProtocolAssignment>(&member.member_assignment).is_some_and(
                |assignment| assignment.assigned_partitions.iter().any(|owned| owned.topic == topic),
            )
    }))
}

/// Decodes the fields that all versions of a consumer protocol message share.
fn decode_common_fields<M: Message>(bytes: &bytes::Bytes) -> Option<M> {
    let mut reader = Reader::new(bytes);
    reader.i16().ok()?;
    M::decode(&mut reader, 0).ok()
}

async fn may_consumer_group_read(client: &Client, group: &str, topic: &str) -> Result<bool, CliError> {
    let request = ConsumerGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() };
    let codes =
        |response: &ConsumerGroupDescribeResponse| response.groups.iter().map(|it| it.error_code).collect();
    let response = send_to_coordinator(client, group, &request, codes).await;
    let groups = response.map_err(|error| CliError::call(format!("group {group}"), &error))?.groups;
    let may_match = |text: &str| {
        Pattern::compile(text, PatternLimits::FILTER).ok().is_none_or(|pattern| pattern.matches(topic))
    };
    Ok(groups.iter().any(|described| described.error_code.is_error())
        || groups.iter().flat_map(|described| &described.members).any(|member| {
            member.subscribed_topic_names.iter().any(|name| name == topic)
                || member.subscribed_topic_regex.as_deref().is_some_and(may_match)
        }))
}

async fn may_streams_group_read(client: &Client, group: &str, topic: &str) -> Result<bool, CliError> {
    let request = StreamsGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() };
    let codes =
        |response: &StreamsGroupDescribeResponse| response.groups.iter().map(|it| it.error_code).collect();
    let response = send_to_coordinator(client, group, &request, codes).await;
    let groups = response.map_err(|error| CliError::call(format!("group {group}"), &error))?.groups;
    let Some(parts) = groups.into_iter().find_map(|described| described.topology?.subtopologies) else {
        return Ok(true);
    };
    Ok(parts.iter().any(|part| {
        let internal = part.repartition_source_topics.iter().chain(&part.state_changelog_topics);
        internal.map(|info| &info.name).chain(&part.source_topics).any(|name| name == topic)
    }))
}
