//! Handlers for DescribeCluster (60), which lists the brokers, UnregisterBroker (64), which removes a broker
//! permanently, and UpdateFeatures (57), which changes the cluster's feature levels.

use super::RequestCall;
use crate::api::authorization::Operation::Alter;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::{Plan, describe_cluster};
use highwater_core::security::Resource;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeClusterRequest, UnregisterBrokerRequest, UnregisterBrokerResponse, UpdateFeaturesRequest,
};

/// Handles DescribeCluster: responds with the cluster id, the controller and the brokers, from this node's
/// metadata.
pub(super) fn describe(call: RequestCall<'_>, request: &DescribeClusterRequest) {
    let metadata = call.metadata();
    let image = metadata.image();
    let mut response = describe_cluster(&image, metadata.describe_context(call.listener()), request);
    call.broker
        .restrict_authorized_operations(&mut response.cluster_authorized_operations, Resource::CLUSTER);
    call.responder.send(&response);
}

/// Handles UnregisterBroker: removes a broker's registration from the metadata. Requires `Alter` on the
/// cluster.
pub(super) fn unregister_broker(call: RequestCall<'_>, request: &UnregisterBrokerRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Alter) else { return };
    let id = BrokerId(request.broker_id);
    cluster.metadata().plan(call.responder, |controller, context| {
        let Plan { records, response } = controller.plan_unregister_broker(context, id);
        let not_registered = |_| UnregisterBrokerResponse {
            error_code: ErrorCode::BrokerIdNotRegistered,
            error_message: Some(format!("The cluster has no broker {id}.")),
            ..Default::default()
        };
        Plan { records, response: response.err().map(not_registered).unwrap_or_default() }
    });
}

/// Handles UpdateFeatures: changes the cluster's feature levels, or changes none if any update is invalid.
/// Requires `Alter` on the cluster.
pub(super) fn update_features(call: RequestCall<'_>, mut request: UpdateFeaturesRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Alter) else { return };
    if call.responder.version() == 0 {
        // Version 0 has the flag `allow_downgrade` instead of an upgrade type. Type 1 is an upgrade, and 3 an
        // unsafe downgrade.
        for update in &mut request.feature_updates {
            update.upgrade_type = if update.allow_downgrade { 3 } else { 1 };
        }
    }
    cluster.metadata().plan(call.responder, |controller, _| controller.plan_update_features(&request));
}
