//! Clients that die permanently or stall, and the check that a group removes a dead member within a bounded
//! time (O23).

use super::share_group::SHARE_GROUP;
use crate::shared::rng::Rng;
use crate::whole::client::{RequestTarget, SimClient, SimWorld};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{DescribeGroupsRequest, ShareGroupDescribeRequest};
use std::sync::Arc;
use std::time::Duration;

/// The client id of a group member that dies permanently during the run.
pub const DYING_CLIENT_ID: &str = "mortal";

/// The maximum number of polls, 100 ms apart, for a dead member's removal. The total is several times the
/// longest session timeout of a run.
const POLLS_MAX: usize = 200;

/// Runs the client future `work` for a random time, at most until the faults end, and then abandons it at an
/// arbitrary point. The client's connections either close, or stay open and silent like those of a machine
/// without power.
pub async fn run_until_death(world: Arc<SimWorld>, mut rng: Rng, work: impl Future<Output = ()>) {
    let step = Duration::from_millis(100);
    let mut work = Box::pin(work);
    for _ in 0..rng.within(1, 100) {
        if world.have_faults_ended() || tokio::time::timeout(step, &mut work).await.is_ok() {
            break;
        }
    }
    world.record_key_event("a member dies permanently");
    let is_silent = rng.happens(500);
    while is_silent && !world.is_stopping() {
        tokio::time::sleep(step).await;
    }
}

/// Runs the client future `work` to completion. Until the faults end, pauses it for up to 5 seconds at random
/// moments, as a long garbage collection would.
pub async fn run_with_stalls(world: Arc<SimWorld>, mut rng: Rng, work: impl Future<Output = ()>) {
    let mut work = Box::pin(work);
    while tokio::time::timeout(Duration::from_millis(rng.within(1, 300)), &mut work).await.is_err() {
        if !world.have_faults_ended() {
            tokio::time::sleep(Duration::from_millis(rng.within(500, 5000))).await;
        }
    }
}

/// Waits until `group` has removed its dead member, whose client id is `DYING_CLIENT_ID`. After a timeout,
/// reports a violation of O23 (a live member owns every partition).
pub async fn await_removal(mut client: SimClient, group: &str) {
    for _ in 0..POLLS_MAX {
        let members = member_client_ids(&mut client, group).await;
        if client.world.is_stopping()
            || members.is_some_and(|members| members.iter().all(|member| member != DYING_CLIENT_ID))
        {
            return;
        }
        client.sleep_between(100, 100).await;
    }
    client.world.history().report_violation(
        "O23",
        format_args!("a client has long been dead, and is still a member of {group}"),
    );
}

/// Returns the client ids of a group's members, or `None` if the request fails. A group that does not exist has
/// no members.
async fn member_client_ids(client: &mut SimClient, group: &str) -> Option<Vec<String>> {
    let (to, groups) = (RequestTarget::Coordinator(group), vec![group.to_owned()]);
    let (code, members) = if group == SHARE_GROUP {
        let request = ShareGroupDescribeRequest { group_ids: groups, include_authorized_operations: true };
        let description = client.send(to, &request).await?.groups.pop()?;
        (description.error_code, description.members.into_iter().map(|member| member.client_id).collect())
    } else {
        let request = DescribeGroupsRequest { groups, ..Default::default() };
        let description = client.send(to, &request).await?.groups.pop()?;
        (description.error_code, description.members.into_iter().map(|member| member.client_id).collect())
    };
    client.invalidate_routes_on_error(code);
    matches!(code, ErrorCode::None | ErrorCode::GroupIdNotFound).then_some(members)
}
