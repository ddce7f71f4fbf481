//! The clients for the check that a coordinator retains an empty group's offsets for the retention period and
//! then deletes them (O50). One group commits once and then stays idle, another stays in a rebalance, and two
//! stay stable. `cluster::days` advances the time.

use super::failing_clients::DYING_CLIENT_ID;
use super::group::{self, ClassicGroupMember};
use crate::shared::rng::Rng;
use crate::whole::client::{RequestTarget, SimClient, SimWorld, TopicInfo};
use highwater_protocol::messages::DescribeGroupsRequest;
use std::sync::Arc;
use std::time::Duration;

pub const GROUP: &str = "group-ageing";

/// The offset that the groups of the offset retention check commit for partition 0.
pub const OFFSET: i64 = 7;

const TRIES_MAX: usize = 300;

/// Joins `GROUP` with one member, commits `OFFSET`, and drops the member without leaving the group. Returns
/// `None` if a step fails.
pub async fn commit(world: Arc<SimWorld>, rng: Rng, topic: TopicInfo) -> Option<()> {
    let mut member =
        ClassicGroupMember::new(SimClient::new(&world, rng, DYING_CLIENT_ID), GROUP.to_owned(), topic);
    let joined = match member.join().await {
        Some(joined) => joined,
        None => member.join().await?,
    };
    member.sync(&joined).await?;
    let request =
        group::commit_request(GROUP, &member.topic, &[(0, OFFSET)], joined.generation_id, &member.member_id);
    let response = member.client.send(RequestTarget::Coordinator(GROUP), &request).await?;
    (!response.topics.first()?.partitions.first()?.error_code.is_error()).then_some(())
}

/// The id of the group that stays in a rebalance while its offset's retention time passes.
pub const REBALANCING_GROUP: &str = "group-restless";

/// The id of a stable group that reads the topic of its committed offset.
const SUBSCRIBED_GROUP: &str = "group-settled";

/// The id of a stable group that no longer reads the topic of its committed offset.
const UNSUBSCRIBED_GROUP: &str = "group-moved-on";

/// A little more than the interval at which a coordinator deletes expired offsets.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(11 * 60);

/// Lets three groups commit an offset of `topic` with a retention time of one minute. `REBALANCING_GROUP` then
/// starts a rebalance that lasts half an hour, and the other two stay stable for as long. Returns `None` if a
/// step fails.
pub async fn commit_and_rebalance(client: SimClient, topic: TopicInfo) -> Option<()> {
    let other = TopicInfo { name: "other".into(), ..topic.clone() };
    let (member, _) = commit_for_a_minute(client, SUBSCRIBED_GROUP, topic.clone(), &topic).await?;
    let (member, _) = commit_for_a_minute(member.client, UNSUBSCRIBED_GROUP, other.clone(), &topic).await?;
    let (mut member, generation) =
        commit_for_a_minute(member.client, REBALANCING_GROUP, other, &topic).await?;
    (member.join().await?.generation_id > generation).then_some(())
}

/// Joins `group_id` with a subscription to `subscribed`, and commits an offset of `topic` with a retention time
/// of one minute. Returns the member and its generation.
async fn commit_for_a_minute(
    client: SimClient,
    group_id: &str,
    subscribed: TopicInfo,
    topic: &TopicInfo,
) -> Option<(ClassicGroupMember, i32)> {
    let mut member = ClassicGroupMember::new(client, group_id.to_owned(), subscribed);
    member.session_timeout_ms = 1_800_000;
    let joined = match member.join().await {
        Some(joined) => joined,
        None => member.join().await?,
    };
    member.sync(&joined).await?;
    let mut request =
        group::commit_request(group_id, topic, &[(0, OFFSET)], joined.generation_id, &member.member_id);
    request.retention_time_ms = 60_000;
    let response = member.client.send_with_version(RequestTarget::Coordinator(group_id), &request, 4).await?;
    let is_committed = !response.topics.first()?.partitions.first()?.error_code.is_error();
    is_committed.then_some((member, joined.generation_id))
}

/// Checks the groups of `commit_and_rebalance` after the retention time of their offsets.
///
/// `REBALANCING_GROUP` retains its offset, because the coordinator does not yet know which topics the group will
/// read (O20). A stable group retains an offset only if it reads the topic (O50).
pub async fn check_offset_survives_rebalance(mut client: SimClient, topic: TopicInfo) -> Option<()> {
    let world = client.world.clone();
    if offset_in_state(&mut client, REBALANCING_GROUP, "CompletingRebalance", &topic).await? != OFFSET {
        let description = format_args!("{REBALANCING_GROUP} has lost its offset in a rebalance");
        world.history().report_violation("O20", description);
    }
    if offset_in_state(&mut client, SUBSCRIBED_GROUP, "Stable", &topic).await? != OFFSET {
        let description = format_args!("{SUBSCRIBED_GROUP} has lost the offset of a topic that it reads");
        world.history().report_violation("O50", description);
    }
    if offset_in_state(&mut client, UNSUBSCRIBED_GROUP, "Stable", &topic).await? != OFFSET {
        return Some(());
    }
    // A newly elected coordinator waits before its first scan for expired offsets.
    let epoch = world.history().coordinator_of(UNSUBSCRIBED_GROUP);
    world.fast_forward.advance(EXPIRY_INTERVAL);
    client.sleep_between(300, 300).await;
    let offset = offset_in_state(&mut client, UNSUBSCRIBED_GROUP, "Stable", &topic).await?;
    let mut history = world.history();
    if offset == OFFSET && history.coordinator_of(UNSUBSCRIBED_GROUP) == epoch {
        let description =
            format_args!("{UNSUBSCRIBED_GROUP} retains an expired offset of a topic that it left");
        history.report_violation("O50", description);
    }
    Some(())
}

/// Returns the offset that `group_id` has committed for partition 0 of `topic`, or `None` unless the group is in
/// `state` afterwards.
async fn offset_in_state(
    client: &mut SimClient,
    group_id: &str,
    state: &str,
    topic: &TopicInfo,
) -> Option<i64> {
    let offsets = group::fetch_committed_offsets(client, group_id, std::slice::from_ref(topic), &[0]).await?;
    let request = DescribeGroupsRequest { groups: vec![group_id.into()], ..Default::default() };
    let described = client.send(RequestTarget::Coordinator(group_id), &request).await?;
    (described.groups.first()?.group_state == state).then_some(offsets.first()?.1)
}

/// Fetches the committed offset of `GROUP`, retrying until a coordinator responds. Returns `None` after
/// `TRIES_MAX` attempts.
pub async fn fetch_committed_offset(mut client: SimClient, topic: TopicInfo) -> Option<i64> {
    for _ in 0..TRIES_MAX {
        if let Some(offsets) =
            group::fetch_committed_offsets(&mut client, GROUP, std::slice::from_ref(&topic), &[0]).await
        {
            return offsets.first().map(|(_, offset)| *offset);
        }
        client.sleep_between(100, 100).await;
    }
    None
}
