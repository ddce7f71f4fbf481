//! The clients for the check that a coordinator retains an empty group's offsets for the retention period and
//! then deletes them (O50). One group commits once and then stays idle, and another stays in a rebalance.
//! `cluster::days` advances the time.

use super::failing_clients::DYING_CLIENT_ID;
use super::group::{self, ClassicGroupMember};
use crate::shared::rng::Rng;
use crate::whole::client::{RequestTarget, SimClient, SimWorld, TopicInfo};
use highwater_protocol::messages::DescribeGroupsRequest;
use std::sync::Arc;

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

/// Joins `REBALANCING_GROUP` and commits an offset with a retention time of one minute, for a topic that the
/// member does not subscribe to. Then starts a rebalance that lasts half an hour, during which the offset must
/// not expire. Returns `None` if a step fails.
pub async fn commit_and_rebalance(client: SimClient, topic: TopicInfo) -> Option<()> {
    let other = TopicInfo { name: "other".into(), ..topic.clone() };
    let mut member = ClassicGroupMember::new(client, REBALANCING_GROUP.to_owned(), other);
    member.session_timeout_ms = 1_800_000;
    let joined = match member.join().await {
        Some(joined) => joined,
        None => member.join().await?,
    };
    member.sync(&joined).await?;
    let mut request = group::commit_request(
        REBALANCING_GROUP,
        &topic,
        &[(0, OFFSET)],
        joined.generation_id,
        &member.member_id,
    );
    request.retention_time_ms = 60_000;
    let response =
        member.client.send_with_version(RequestTarget::Coordinator(REBALANCING_GROUP), &request, 4).await?;
    let is_committed = !response.topics.first()?.partitions.first()?.error_code.is_error();
    (member.join().await?.generation_id > joined.generation_id && is_committed).then_some(())
}

/// Checks that `REBALANCING_GROUP` retains its offset during its rebalance, because the coordinator does not
/// yet know which topics the group will read (O20).
pub async fn check_offset_survives_rebalance(mut client: SimClient, topic: TopicInfo) -> Option<()> {
    let offsets = group::fetch_committed_offsets(&mut client, REBALANCING_GROUP, &[topic], &[0]).await?;
    let request = DescribeGroupsRequest { groups: vec![REBALANCING_GROUP.into()], ..Default::default() };
    let described = client.send(RequestTarget::Coordinator(REBALANCING_GROUP), &request).await?;
    if described.groups.first()?.group_state == "CompletingRebalance" && offsets != [(0, OFFSET)] {
        client
            .world
            .history()
            .report_violation("O20", format_args!("{REBALANCING_GROUP} has lost its offset in a rebalance"));
    }
    Some(())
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
