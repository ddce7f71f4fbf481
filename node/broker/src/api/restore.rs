//! The handler for Restore, Highwater's own request that `highwater restore` and `highwater backup` send. It
//! runs on the active controller.
//!
//! A restore installs users, ACLs, quotas and settings, so it needs the permissions `alter` and `alter-configs`
//! on the cluster. A principal with `alter` can grant itself every other permission anyway. Reading the backup
//! status needs only `describe`.

use super::authorization::Operation::{Alter, AlterConfigs, Describe};
use super::authorization::{Cluster, lacks};
use super::{Call, Responder};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::Plan;
use highwater_core::metadata::restoration::{RESTORATION_BYTES_MAX, Restoration};
use highwater_net_tcp::ApiRange;
use highwater_protocol::messages::{ApiVersion, RestoreRequest, RestoreResponse};
use highwater_protocol::{ErrorCode, Message};
use highwater_tier::control::{Answer, Command};
use std::time::Duration;

const KEY: i16 = RestoreRequest::KEY;
const VERSION: i16 = RestoreRequest::VERSION;

/// The versions of the Restore request that connections accept.
pub(super) const RANGE: ApiRange = ApiRange {
    api_key: KEY,
    version_min: VERSION,
    version_max: VERSION,
    advertised_min: VERSION,
    flexible_min: i16::MAX,
};

/// The entry for the Restore request in ApiVersions responses to Highwater's own clients.
pub(super) const ADVERTISED: ApiVersion =
    ApiVersion { api_key: KEY, min_version: VERSION, max_version: VERSION };

/// A voter that has not fetched within this time counts as not running.
const VOTER_SILENCE_MAX: Duration = Duration::from_secs(5);

/// Handles Restore. The request carries a backup command, the metadata to restore, or an empty payload that
/// asks for a summary of this cluster.
pub(super) fn handle(call: Call<'_>) {
    let Some(call) = call.unless_active() else { return };
    let door = |operation| {
        let refusal = |code| RestoreResponse::refused(code, lacks(operation, "the cluster"));
        call.broker.cluster(operation).map_err(refusal)
    };
    let request = match RestoreRequest::from_bytes(&call.raw.body, VERSION) {
        Ok(request) => request,
        Err(error) => return call.responder.refuse(format!("Restore: {error}")),
    };
    let command = Command::decode(&request.restoration);
    let only_looks = command == Some(Command::Status);
    let cluster = match if only_looks { door(Describe) } else { door(AlterConfigs).and(door(Alter)) } {
        Ok(cluster) => cluster,
        Err(refusal) => return answer(call.responder, &refusal),
    };
    if let Some(command) = command {
        let (backups, responder) = (cluster.metadata().backups().clone(), call.responder);
        let access = call.broker.clone();
        return call.broker.spawn(async move {
            let response = match backups.command(command).await {
                Ok(mut done) => {
                    if let Answer::Status(status) = &mut done {
                        status.retain_topics(|topic| access.shows(topic));
                    }
                    RestoreResponse { survey: done.encode(), ..RestoreResponse::default() }
                }
                Err(why) => RestoreResponse::refused(ErrorCode::InvalidRequest, why.to_string()),
            };
            answer(responder, &response);
        });
    }
    if request.restoration.is_empty() {
        return survey(cluster, call.responder);
    }
    let restoration = match read(&call, &request) {
        Ok(restoration) => restoration,
        Err(refusal) => return answer(call.responder, &refusal),
    };
    let responder = call.responder;
    cluster.controller().submit(
        |controller| {
            let mut plan = controller.plan_restore(cluster.plan_context(), &restoration);
            if request.validate_only {
                plan.records.clear();
            }
            plan
        },
        move |planned| match planned {
            Ok(response) => answer(responder, &response),
            Err(_) => responder.not_controller(),
        },
    );
}

/// Decodes the metadata to restore. Returns an error response if the payload is too large or malformed, or if
/// its ACLs would remove the sender's own permissions on the cluster.
fn read(call: &Call<'_>, request: &RestoreRequest) -> Result<Restoration, RestoreResponse> {
    let bytes = request.restoration.len();
    if bytes > RESTORATION_BYTES_MAX {
        let why = format!(
            "The metadata of a restore can have {RESTORATION_BYTES_MAX} bytes, and these have {bytes}."
        );
        return Err(RestoreResponse::refused(ErrorCode::PolicyViolation, why));
    }
    let Some(restoration) = Restoration::decode(&request.restoration) else {
        let why = "The request cannot be read: run the command of the same release as the nodes.";
        return Err(RestoreResponse::refused(ErrorCode::InvalidRequest, why.to_owned()));
    };
    if let Some(rights) = &call.conn.state.rights {
        let acls = restoration.acls_beside(&call.metadata().image().security().acls);
        if ![Alter, AlterConfigs].into_iter().all(|operation| rights.would_allow_on_cluster(&acls, operation))
        {
            let why = "The ACLs of the backup would take this user's permissions on the cluster away. Restore as a user of \
                       super.users, or first allow this user alter and alter-configs on the cluster.";
            return Err(RestoreResponse::refused(ErrorCode::PolicyViolation, why.to_owned()));
        }
    }
    Ok(restoration)
}

/// Responds with a summary of this cluster as the target of a restore, including the store's ownership marker
/// and the absent nodes.
fn survey(cluster: Cluster<'_>, responder: Responder) {
    // The command may just have written the store's ownership marker. It repeats the request until this node
    // has seen the marker.
    cluster.bucket().look_again();
    let claim = cluster
        .bucket()
        .standing()
        .and_then(|standing| standing.claim().map(|claim| (claim.generation, claim.owner.mark)));
    let silent = silent_voters(cluster);
    cluster.controller().submit(
        |controller| Plan { records: Vec::new(), response: controller.survey(cluster.plan_context()) },
        move |surveyed| {
            let Ok(mut survey) = surveyed else { return responder.not_controller() };
            survey.claim = claim;
            survey.absent_nodes.extend(silent);
            survey.absent_nodes.sort_unstable();
            survey.absent_nodes.dedup();
            answer(responder, &RestoreResponse { survey: survey.encode(), ..RestoreResponse::default() });
        },
    );
}

/// Returns the voters that are not running. A voter that has never started is not among the registered brokers,
/// but may be intended as a broker.
fn silent_voters(cluster: Cluster<'_>) -> Vec<BrokerId> {
    let voters = cluster.controller().status().map(|status| status.voters).unwrap_or_default();
    // The quorum leader reports the current time as its own fetch time.
    let Some(now) = voters.iter().filter_map(|voter| voter.fetched_at).max() else { return Vec::new() };
    let silent =
        voters.iter().filter(|voter| voter.fetched_at.is_none_or(|at| now.since(at) > VOTER_SILENCE_MAX));
    silent.map(|voter| voter.replica.id).collect()
}

fn answer(responder: Responder, response: &RestoreResponse) {
    let frame = response.frame(responder.header().correlation_id);
    responder.send_frame(frame, Duration::ZERO);
}
