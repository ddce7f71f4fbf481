//! Clients that die permanently or stall, and the check that a group removes a dead member within a bounded
//! time (O23).

use super::sharing::SHARERS;
use crate::shared::rng::Rng;
use crate::whole::client::{Client, To, World};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{DescribeGroupsRequest, ShareGroupDescribeRequest};
use std::sync::Arc;
use std::time::Duration;

/// The client id of a group member that dies permanently during the run.
pub const MORTAL: &str = "mortal";

/// The maximum number of polls, 100 ms apart, for a dead member's removal. The total is several times the
/// longest session timeout of a run.
const LOOKS_MAX: usize = 200;

/// Runs the client future `work` for a random time, at most until the faults end, and then abandons it at an
/// arbitrary point. The client's connections either close, or stay open and silent like those of a machine
/// without power.
pub async fn live(world: Arc<World>, mut rng: Rng, work: impl Future<Output = ()>) {
    let step = Duration::from_millis(100);
    let mut work = Box::pin(work);
    for _ in 0..rng.within(1, 100) {
        if world.is_calm() || tokio::time::timeout(step, &mut work).await.is_ok() {
            break;
        }
    }
    world.note("a member dies permanently");
    let is_silent = rng.happens(500);
    while is_silent && !world.is_stopping() {
        tokio::time::sleep(step).await;
    }
}

/// Runs the client future `work` to completion, but pauses it for seconds at random moments, as a long garbage
/// collection would.
pub async fn dawdle(world: Arc<World>, mut rng: Rng, work: impl Future<Output = ()>) {
    let mut work = Box::pin(work);
    while tokio::time::timeout(Duration::from_millis(rng.within(1, 300)), &mut work).await.is_err() {
        if !world.is_calm() {
            tokio::time::sleep(Duration::from_millis(rng.within(500, 5000))).await;
        }
    }
}

/// Waits until `group` has no member with `DYING_CLIENT_ID`, and reports an O23 violation after a timeout.
pub async fn await_removal(mut client: Client, group: &str) {
    for _ in 0..LOOKS_MAX {
        let members = members(&mut client, group).await;
        if client.world.is_stopping()
            || members.is_some_and(|members| members.iter().all(|member| member != MORTAL))
        {
            return;
        }
        client.rest(100, 100).await;
    }
    client
        .world
        .history()
        .complain("O23", format_args!("a client has long been dead, and is still a member of {group}"));
}

/// Returns the client ids of a group's members, or `None` if the request fails.
async fn members(client: &mut Client, group: &str) -> Option<Vec<String>> {
    let (to, groups) = (To::Coordinator(group), vec![group.to_owned()]);
    let (code, members) = if group == SHARERS {
        let request = ShareGroupDescribeRequest { group_ids: groups, include_authorized_operations: true };
        let found = client.ask(to, &request).await?.groups.pop()?;
        (found.error_code, found.members.into_iter().map(|member| member.client_id).collect())
    } else {
        let request = DescribeGroupsRequest { groups, ..Default::default() };
        let found = client.ask(to, &request).await?.groups.pop()?;
        (found.error_code, found.members.into_iter().map(|member| member.client_id).collect())
    };
    client.heed(code);
    matches!(code, ErrorCode::None | ErrorCode::GroupIdNotFound).then_some(members)
}
