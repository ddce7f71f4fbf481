//! Handles admin requests on a simulated node. The active controller plans most of them; changes of voters go
//! to the metadata quorum.

use super::meta::{CommitWaiter, MetadataReplica};
use crate::direct::env::SimEnv;
use crate::direct::message::{AdminRequest, ClientRequestId, SimResponse};
use highwater_core::ids::{BrokerId, DirectoryId, TopicId};
use highwater_core::metadata::{Controller, PlanContext, Record};
use highwater_core::quorum::{QuorumInput, ReplicaKey, Voter, VoterChangeError};
use highwater_protocol::ErrorCode;
use std::time::Duration;

/// The time that a new voter of the metadata quorum has to catch up with the leader. It is shorter than the
/// request timeout of the simulated admin client.
const VOTER_CATCH_UP_TIMEOUT: Duration = Duration::from_millis(1500);

/// Carries out a request of the simulated admin client (the operator), and responds once the resulting metadata
/// or change of voters is committed or has failed. Responds with `NotController` unless this node is the active
/// controller.
pub(crate) fn serve(
    env: &mut SimEnv,
    meta: &mut MetadataReplica,
    operator: ClientRequestId,
    request: &AdminRequest,
) {
    if !meta.quorum().is_active() {
        return env.respond(operator, SimResponse::Admin(ErrorCode::NotController));
    }
    match *request {
        AdminRequest::RemoveVoter(id) => remove_voter(env, meta, operator, id),
        AdminRequest::AddVoter(id) => add_voter(env, meta, operator, id),
        _ => {
            let planned = meta.plan(|controller, context| plan(controller, context, env, request));
            let (records, code) = planned.expect("the controller is active");
            meta.submit(env, records, CommitWaiter::Client(operator, code));
        }
    }
}

fn add_voter(env: &mut SimEnv, meta: &mut MetadataReplica, operator: ClientRequestId, id: BrokerId) {
    let registered = meta.image().broker(id).map(|broker| DirectoryId(broker.directory_id));
    let voter = Voter { directory_id: registered.unwrap_or_default(), endpoints: Vec::new() };
    meta.change_voters(env, operator, |token| QuorumInput::AddVoter {
        token,
        id,
        voter,
        catch_up_timeout: VOTER_CATCH_UP_TIMEOUT,
    });
}

fn remove_voter(env: &mut SimEnv, meta: &mut MetadataReplica, operator: ClientRequestId, id: BrokerId) {
    let current = meta.quorum().voters().get(id).map(|current| current.directory_id);
    let voter = ReplicaKey { id, directory_id: current.unwrap_or_default() };
    meta.change_voters(env, operator, |token| QuorumInput::RemoveVoter { token, voter });
}

/// Converts the result of a change of the metadata quorum's voters to the error code for the simulated admin
/// client.
pub(crate) const fn voter_change_error_code(result: Result<(), VoterChangeError>) -> ErrorCode {
    match result {
        Ok(()) => ErrorCode::None,
        Err(VoterChangeError::NotLeader) => ErrorCode::NotController,
        Err(VoterChangeError::Busy | VoterChangeError::NotCaughtUp) => ErrorCode::ReassignmentInProgress,
        Err(VoterChangeError::Duplicate) => ErrorCode::DuplicateVoter,
        Err(VoterChangeError::Unknown | VoterChangeError::LastVoter) => ErrorCode::VoterNotFound,
    }
}

/// Plans an admin request on the controller. Returns the metadata records to append, and the error code for the
/// response, which for most requests is that of their first item. Panics on a request to add or remove a voter.
fn plan(
    controller: &Controller,
    context: PlanContext<'_>,
    env: &mut SimEnv,
    request: &AdminRequest,
) -> (Vec<Record>, ErrorCode) {
    match request {
        AdminRequest::CreateTopics(request) => {
            let ids: Vec<_> = request.topics.iter().map(|_| topic_id(env.next_id())).collect();
            let plan = controller.plan_create_topics(context, request, &ids);
            (plan.records, plan.response.topics.first().map_or(ErrorCode::None, |topic| topic.error_code))
        }
        AdminRequest::DeleteTopics(request) => {
            let plan = controller.plan_delete_topics(context, request);
            let first = plan.response.responses.first();
            (plan.records, first.map_or(ErrorCode::None, |topic| topic.error_code))
        }
        AdminRequest::CreatePartitions(request) => {
            let plan = controller.plan_create_partitions(request);
            let first = plan.response.results.first();
            (plan.records, first.map_or(ErrorCode::None, |topic| topic.error_code))
        }
        AdminRequest::AlterConfigs(request) => {
            let plan = controller.plan_incremental_alter_configs(context, request);
            let first = plan.response.responses.first();
            (plan.records, first.map_or(ErrorCode::None, |resource| resource.error_code))
        }
        AdminRequest::Reassign(request) => {
            let plan = controller.plan_alter_reassignments(context, request);
            let first = plan.response.responses.first().and_then(|topic| topic.partitions.first());
            (plan.records, first.map_or(plan.response.error_code, |partition| partition.error_code))
        }
        AdminRequest::ElectLeaders(request) => {
            let plan = controller.plan_elect_leaders(context, request);
            (plan.records, plan.response.error_code)
        }
        AdminRequest::RemoveVoter(_) | AdminRequest::AddVoter(_) => {
            unreachable!("the quorum handles changes of voters, not the controller")
        }
    }
}

/// Derives a deterministic topic id from a number that is unique within the run.
fn topic_id(number: u64) -> TopicId {
    let mut id = [0x5a; 16];
    id[..8].copy_from_slice(&number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes());
    id[8..].copy_from_slice(&number.to_be_bytes());
    TopicId(id)
}
