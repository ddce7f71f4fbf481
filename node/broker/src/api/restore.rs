//! The handler for Restore, Highwater's own request that `highwater restore` and `highwater backup` send. It
//! runs on the active controller.
//!
//! A restore installs users, ACLs, quotas and settings, so it needs the permissions `alter` and `alter-configs`
//! on the cluster. A principal with `alter` can grant itself every other permission anyway. Reading the backup
//! status needs only `describe`.

use super::authorization::Operation::{Alter, AlterConfigs, Describe};
use super::authorization::{ClusterAccess, missing_permission_message};
use super::{RequestCall, Responder};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::Plan;
use highwater_core::metadata::restoration::{RESTORATION_BYTES_MAX, RestorePayload};
use highwater_net_tcp::ApiRange;
use highwater_protocol::messages::{ApiVersion, RestoreRequest, RestoreResponse};
use highwater_protocol::{ErrorCode, Message};
use highwater_tier::control::{BackupControlReply, BackupControlRequest};
use highwater_tier::restore::command::{ProbeLookup, StoreProbe};
use highwater_tier::store::Store;
use std::sync::Arc;
use std::time::Duration;

const KEY: i16 = RestoreRequest::KEY;
const VERSION: i16 = RestoreRequest::VERSION;

/// The versions that the broker accepts of Restore, Highwater's own request that `highwater restore` and
/// `highwater backup` send.
pub(super) const RANGE: ApiRange = ApiRange {
    api_key: KEY,
    version_min: VERSION,
    version_max: VERSION,
    advertised_min: VERSION,
    flexible_min: i16::MAX,
};

/// The ApiVersions entry for Restore, the request that `highwater restore` and `highwater backup` send. Only
/// Highwater's own clients receive it.
pub(super) const ADVERTISED: ApiVersion =
    ApiVersion { api_key: KEY, min_version: VERSION, max_version: VERSION };

/// A voter of the metadata quorum that has not fetched within this time is reported to `highwater restore` as
/// offline.
const VOTER_FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Handles Restore, Highwater's own request, on the active controller. Depending on the payload, runs a backup
/// command, looks for a probe object, restores metadata from a backup, or, if the payload is empty, responds with
/// a summary of this cluster.
pub(super) fn handle(call: RequestCall<'_>) {
    let Some(call) = call.forward_unless_active_controller() else { return };
    let authorize = |operation| {
        let rejection =
            |code| RestoreResponse::refused(code, missing_permission_message(operation, "the cluster"));
        call.broker.cluster(operation).map_err(rejection)
    };
    let request = match RestoreRequest::from_bytes(&call.raw.body, VERSION) {
        Ok(request) => request,
        Err(error) => return call.responder.reject(format!("Restore: {error}")),
    };
    let command = BackupControlRequest::decode(&request.restoration);
    let is_read_only = command.as_ref().is_some_and(BackupControlRequest::is_status);
    let cluster = match if is_read_only {
        authorize(Describe)
    } else {
        authorize(AlterConfigs).and(authorize(Alter))
    } {
        Ok(cluster) => cluster,
        Err(rejection) => return send_response(call.responder, &rejection),
    };
    if let Some(command) = command {
        let (backups, responder) = (cluster.metadata().backups().clone(), call.responder);
        let access = call.broker.clone();
        return call.broker.spawn(async move {
            let response = match backups.handle_command(command).await {
                Ok(mut reply) => {
                    // The result of a backup is not filtered, because hiding a loss would report a false success.
                    // Its sender has Alter on the cluster, and so may grant itself any permission.
                    if let BackupControlReply::Status(status) = &mut reply {
                        status.retain_topics(|topic| access.can_describe_topic(topic));
                    }
                    RestoreResponse { survey: reply.encode(), ..RestoreResponse::default() }
                }
                Err(reason) => RestoreResponse::refused(ErrorCode::InvalidRequest, reason.to_string()),
            };
            send_response(responder, &response);
        });
    }
    if let Some(probe) = StoreProbe::decode(&request.restoration) {
        return call.broker.spawn(send_probe_lookup(probe, cluster.bucket().store(), call.responder));
    }
    if request.restoration.is_empty() {
        return send_target_summary(cluster, call.responder);
    }
    let restoration = match decode_restoration(&call, &request) {
        Ok(restoration) => restoration,
        Err(rejection) => return send_response(call.responder, &rejection),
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
            Ok(response) => send_response(responder, &response),
            Err(_) => responder.not_controller(),
        },
    );
}

/// Responds with whether this node's store has `probe`.
async fn send_probe_lookup(probe: StoreProbe, store: Option<Arc<dyn Store>>, responder: Responder) {
    let lookup = match store {
        Some(store) => probe.look_up(&*store).await,
        None => ProbeLookup::Failed { reason: "the store is not open".to_owned() },
    };
    send_response(responder, &RestoreResponse { survey: lookup.encode(), ..RestoreResponse::default() });
}

/// Decodes the metadata to restore. Returns an error response if the payload is too large or malformed, or if
/// its ACLs would remove the sender's own permissions on the cluster.
fn decode_restoration(
    call: &RequestCall<'_>,
    request: &RestoreRequest,
) -> Result<RestorePayload, RestoreResponse> {
    let bytes = request.restoration.len();
    if bytes > RESTORATION_BYTES_MAX {
        let reason = format!(
            "The metadata of a restore can have {RESTORATION_BYTES_MAX} bytes, and these have {bytes}."
        );
        return Err(RestoreResponse::refused(ErrorCode::PolicyViolation, reason));
    }
    let Some(restoration) = RestorePayload::decode(&request.restoration) else {
        let reason = "The request cannot be read: run the command of the same release as the nodes.";
        return Err(RestoreResponse::refused(ErrorCode::InvalidRequest, reason.to_owned()));
    };
    if let Some(permissions) = &call.conn.state.permissions {
        let acls = restoration.merged_acls(&call.metadata().image().security().acls);
        if ![Alter, AlterConfigs]
            .into_iter()
            .all(|operation| permissions.would_allow_on_cluster(&acls, operation))
        {
            let reason = "The ACLs of the backup would take this user's permissions on the cluster away. Restore as a user of \
                       super.users, or first allow this user alter and alter-configs on the cluster.";
            return Err(RestoreResponse::refused(ErrorCode::PolicyViolation, reason.to_owned()));
        }
    }
    Ok(restoration)
}

/// Responds with a summary of this cluster as the target of a restore. The summary includes the offline nodes
/// and the ownership marker, the object that records which cluster may write to the object store.
fn send_target_summary(cluster: ClusterAccess<'_>, responder: Responder) {
    // `highwater restore` may just have written the store's ownership marker. It repeats the request until this
    // node has seen the marker.
    cluster.bucket().recheck_ownership();
    let marker = cluster
        .bucket()
        .ownership()
        .and_then(|ownership| ownership.marker().map(|marker| (marker.generation, marker.owner.mark)));
    let offline = offline_voters(cluster);
    cluster.controller().submit(
        |controller| Plan {
            records: Vec::new(),
            response: controller.restore_target_summary(cluster.plan_context()),
        },
        move |result| {
            let Ok(mut summary) = result else { return responder.not_controller() };
            summary.ownership_marker = marker;
            summary.offline_nodes.extend(offline);
            summary.offline_nodes.sort_unstable();
            summary.offline_nodes.dedup();
            send_response(
                responder,
                &RestoreResponse { survey: summary.encode(), ..RestoreResponse::default() },
            );
        },
    );
}

/// Returns the voters that have not fetched from the quorum's leader within [`VOTER_FETCH_TIMEOUT`]. The broker
/// registrations alone would miss a voter that has never started, although it may be intended as a broker.
fn offline_voters(cluster: ClusterAccess<'_>) -> Vec<BrokerId> {
    let voters = cluster.controller().status().map(|status| status.voters).unwrap_or_default();
    // The quorum leader reports the current time as its own fetch time.
    let Some(now) = voters.iter().filter_map(|voter| voter.fetched_at).max() else { return Vec::new() };
    let offline =
        voters.iter().filter(|voter| voter.fetched_at.is_none_or(|at| now.since(at) > VOTER_FETCH_TIMEOUT));
    offline.map(|voter| voter.replica.id).collect()
}

fn send_response(responder: Responder, response: &RestoreResponse) {
    let frame = response.frame(responder.header().correlation_id);
    responder.send_frame(frame, Duration::ZERO);
}
