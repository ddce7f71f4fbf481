//! The client's side of O50: a group that commits once and is then left alone. `cluster::days` lets the time pass.

use super::group::{self, Member};
use super::mortal::MORTAL;
use crate::client::{Client, To, TopicInfo, World};
use crate::rng::Rng;
use std::sync::Arc;

/// The group.
pub const GROUP: &str = "group-ageing";

/// What it commits.
pub const OFFSET: i64 = 7;

const TRIES_MAX: usize = 300;

/// A member joins, commits and dies.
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

/// The committed offset, once a coordinator tells it.
pub async fn committed(mut client: Client, topic: TopicInfo) -> Option<i64> {
    for _ in 0..TRIES_MAX {
        if let Some(found) = group::committed(&mut client, GROUP, std::slice::from_ref(&topic), &[0]).await {
            return found.first().map(|(_, offset)| *offset);
        }
        client.rest(100, 100).await;
    }
    None
}
