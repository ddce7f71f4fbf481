//! Handlers for ElectLeaders (43), AlterPartitionReassignments (45) and ListPartitionReassignments (46), which
//! change or report the leaders and replica assignments of partitions.

use super::RequestCall;
use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::{Alter, Describe};
use highwater_core::metadata::{describe_reassignments, preview_elections};
use highwater_protocol::messages::{
    AlterPartitionReassignmentsRequest, ElectLeadersRequest, ListPartitionReassignmentsRequest,
};
use std::time::Duration;

/// Kafka's `ElectionType` code for an unclean election.
const UNCLEAN: i8 = 1;

/// How long a request waits for running brokers to report where their logs end.
pub(super) const LOG_ENDS_WAIT_MAX: Duration = Duration::from_secs(3);

/// Handles ElectLeaders: has the controller run preferred or unclean leader elections for the requested
/// partitions. Requires `Alter` on the cluster.
pub(super) fn elect(call: RequestCall<'_>, mut request: ElectLeadersRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Alter) else { return };
    if call.responder.version() == 0 {
        // Version 0 supports only preferred leader elections.
        request.election_type = 0;
    }
    if request.election_type != UNCLEAN {
        return cluster
            .metadata()
            .plan(call.responder, |controller, context| controller.plan_elect_leaders(context, &request));
    }
    // The other half of the client's timeout remains for the election itself.
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms / 2).unwrap_or(0));
    let broker = call.broker.clone();
    let responder = call.responder;
    call.broker.spawn(async move {
        wait_for_log_ends(&broker, timeout.min(LOG_ENDS_WAIT_MAX)).await;
        broker
            .metadata()
            .plan(responder, |controller, context| controller.plan_elect_leaders(context, &request));
    });
}

/// Waits until the running replicas of all leaderless partitions have reported their log ends, or for `timeout`.
/// Clients learn of a lost leader at the same time as those replicas, so a request can overtake the reports.
pub(super) async fn wait_for_log_ends(broker: &BrokerAccess, timeout: Duration) {
    let all_reported = async {
        loop {
            let image = broker.metadata().image();
            if preview_elections(&image).iter().all(|preview| preview.unreported.is_empty()) {
                return;
            }
            broker.metadata().wait_for_change(&image).await;
        }
    };
    broker.clock().before(Some(broker.clock().mono() + timeout), all_reported).await;
}

/// Handles AlterPartitionReassignments: has the controller start, change or cancel the reassignment of each
/// requested partition. Requires `Alter` on the cluster.
pub(super) fn reassign(call: RequestCall<'_>, request: AlterPartitionReassignmentsRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Alter) else { return };
    cluster
        .metadata()
        .plan(call.responder, |controller, context| controller.plan_alter_reassignments(context, &request));
}

/// Handles ListPartitionReassignments: responds with the ongoing reassignments of the requested partitions, or
/// of all partitions. Requires `Describe` on the cluster.
pub(super) fn list_reassignments(call: RequestCall<'_>, request: &ListPartitionReassignmentsRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Describe) else { return };
    let image = cluster.metadata().image();
    call.responder.send(&describe_reassignments(&image, request));
}
