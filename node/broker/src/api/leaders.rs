//! Handlers for ElectLeaders (43), AlterPartitionReassignments (45) and ListPartitionReassignments (46), which
//! change or report the leaders and replica assignments of partitions.

use super::RequestCall;
use crate::api::authorization::Operation::{Alter, Describe};
use highwater_core::metadata::describe_reassignments;
use highwater_protocol::messages::{
    AlterPartitionReassignmentsRequest, ElectLeadersRequest, ListPartitionReassignmentsRequest,
};

/// Handles ElectLeaders: has the controller run preferred or unclean leader elections for the requested
/// partitions. Requires `Alter` on the cluster.
pub(super) fn elect(call: RequestCall<'_>, mut request: ElectLeadersRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Alter) else { return };
    if call.responder.version() == 0 {
        // Version 0 supports only preferred leader elections.
        request.election_type = 0;
    }
    cluster
        .metadata()
        .plan(call.responder, |controller, context| controller.plan_elect_leaders(context, &request));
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
