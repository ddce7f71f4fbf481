//! The clients for the offset retention check (O50): a group that commits once and then stays idle.
//! `cluster::days` advances the time.

use super::group::{self, Member};
use super::mortal::MORTAL;
use crate::shared::rng::Rng;
use crate::whole::client::{Client, To, TopicInfo, World};
use highwater_protocol::messages::DescribeGroupsRequest;
use std::sync::Arc;

pub const GROUP: &str = "group-ageing";

/// The offset that the groups of this module commit.
pub const OFFSET: i64 = 7;

const TRIES_MAX: usize = 300;

/// Joins `GROUP` with one member, commits `OFFSET`, and drops the member without leaving the group. Returns
/// `None` if a step fails.
pub async fn commit(world: Arc<World>, rng: Rng, topic: TopicInfo) -> Option<()> {
    let mut member = Member::new(Client::new(&world, rng, MORTAL), GROUP.to_owned(), topic);
    let joined = match member.join().await {
        Some(joined) => joined,
        None => member.join().await?,
    };
    member.sync(&joined).await?;
    let request =
        group::commit(GROUP, &member.topic, &[(0, OFFSET)], joined.generation_id, &member.member_id);
    let answer = member.client.ask(To::Coordinator(GROUP), &request).await?;
    (!answer.topics.first()?.partitions.first()?.error_code.is_error()).then_some(())
}

/// The id of the group that stays in a rebalance while its offset's retention time passes.
pub const RESTLESS: &str = "group-restless";

/// Commits an offset with a retention time of one minute, for a topic that the member does not subscribe to.
/// Then starts a rebalance that lasts half an hour.
pub async fn commit_and_rebalance(client: Client, topic: TopicInfo) -> Option<()> {
    let other = TopicInfo { name: "other".into(), ..topic.clone() };
    let mut member = Member::new(client, RESTLESS.to_owned(), other);
    member.session_timeout_ms = 1_800_000;
    let joined = match member.join().await {
        Some(joined) => joined,
        None => member.join().await?,
    };
    member.sync(&joined).await?;
    let mut request =
        group::commit(RESTLESS, &topic, &[(0, OFFSET)], joined.generation_id, &member.member_id);
    request.retention_time_ms = 60_000;
    let answer = member.client.ask_in(To::Coordinator(RESTLESS), &request, 4).await?;
    let is_committed = !answer.topics.first()?.partitions.first()?.error_code.is_error();
    (member.join().await?.generation_id > joined.generation_id && is_committed).then_some(())
}

/// Checks that `REBALANCING_GROUP` retains its offset during its rebalance, because the coordinator does not
/// yet know which topics the group will read (O20).
pub async fn check_restless(mut client: Client, topic: TopicInfo) -> Option<()> {
    let found = group::committed(&mut client, RESTLESS, &[topic], &[0]).await?;
    let request = DescribeGroupsRequest { groups: vec![RESTLESS.into()], ..Default::default() };
    let described = client.ask(To::Coordinator(RESTLESS), &request).await?;
    if described.groups.first()?.group_state == "CompletingRebalance" && found != [(0, OFFSET)] {
        client.world.history().complain("O20", format_args!("{RESTLESS} has lost its offset in a rebalance"));
    }
    Some(())
}

/// Fetches the committed offset of `GROUP`, retrying until a coordinator responds. Returns `None` after
/// `TRIES_MAX` attempts.
pub async fn committed(mut client: Client, topic: TopicInfo) -> Option<i64> {
    for _ in 0..TRIES_MAX {
        if let Some(found) = group::committed(&mut client, GROUP, std::slice::from_ref(&topic), &[0]).await {
            return found.first().map(|(_, offset)| *offset);
        }
        client.rest(100, 100).await;
    }
    None
}
