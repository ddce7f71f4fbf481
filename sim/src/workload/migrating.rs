//! Carries the requests of members that change their protocol to whole nodes.

use super::Workload;
use crate::client::{Client, To, World};
use crate::migrants::{GROUP, MEMBERS, Migrant};
use crate::rng::Rng;
use highwater_core::coordinator::group::assigned::ConsumerAnswer;
use highwater_core::coordinator::group::{GroupReply, GroupRequest};
use highwater_protocol::ApiKey;
use madsim::runtime::NodeHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the group may take to settle in a healthy cluster.
const SETTLE_MAX: Duration = Duration::from_secs(20);

/// Starts the members.
pub fn begin(world: &Arc<World>, clients: &NodeHandle, rng: &mut Rng, workload: &mut Workload) {
    let Some(topic) = workload.topics.first() else { return };
    for number in 0..MEMBERS {
        let mut client = Client::new(world, rng.fork(), format!("migrant-{number}"));
        // Older versions have no instance id.
        client.speak(ApiKey::JoinGroup, 5, i16::MAX);
        let mut member = Migrant::new(number, rng.fork());
        member.topic = (topic.name.clone(), topic.id, topic.partitions);
        workload.tasks.push(clients.spawn(run(client, member)));
    }
}

async fn run(mut client: Client, mut member: Migrant) {
    let world = client.world.clone();
    let mut deadline = None;
    loop {
        member.is_calm = world.is_stopping();
        if member.is_calm {
            let verdict = world.history().migrants.is_settled(member.topic.2);
            if verdict.is_ok() || Instant::now() > *deadline.get_or_insert(Instant::now() + SETTLE_MAX) {
                return world.history().judge("L4", verdict);
            }
        }
        let request = member.next(&mut world.history().migrants);
        let reply = ask(&mut client, request).await;
        client.note(format_args!("{reply:?}"));
        // Once the group has settled the others end, and a late answer must not unsettle it.
        if world.is_stopping() && world.history().migrants.is_settled(member.topic.2).is_ok() {
            return;
        }
        let verdict = member.told(&mut world.history().migrants, reply);
        client.heed(verdict.clone().unwrap_or_default());
        world.history().judge("O22", verdict.map(drop));
        client.rest(20, 300).await;
    }
}

async fn ask(client: &mut Client, request: GroupRequest) -> Option<GroupReply> {
    let to = To::Coordinator(GROUP);
    Some(match request {
        GroupRequest::ConsumerHeartbeat(_, beat) => {
            GroupReply::ConsumerHeartbeat(ConsumerAnswer::Response(client.ask(to, &beat).await?))
        }
        GroupRequest::JoinGroup(_, join) => GroupReply::JoinGroup(client.ask(to, &join).await?),
        GroupRequest::SyncGroup(_, sync) => GroupReply::SyncGroup(client.ask(to, &sync).await?),
        GroupRequest::Heartbeat(beat) => GroupReply::Heartbeat(client.ask(to, &beat).await?),
        GroupRequest::LeaveGroup(_, leave) => GroupReply::LeaveGroup(client.ask(to, &leave).await?),
        GroupRequest::OffsetCommit(_, commit) => GroupReply::OffsetCommit(client.ask(to, &commit).await?),
        _ => unreachable!("it asks for nothing else"),
    })
}
