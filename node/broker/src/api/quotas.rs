//! Handlers for DescribeClientQuotas (48) and AlterClientQuotas (49) (KIP-546).

use super::RequestCall;
use crate::api::authorization::Operation::{AlterConfigs, DescribeConfigs};
use highwater_core::metadata::describe_client_quotas;
use highwater_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

/// Handles DescribeClientQuotas: responds with the client quotas that match the request's filter. Requires
/// `DescribeConfigs` on the cluster.
pub(super) fn describe(call: RequestCall<'_>, request: &DescribeClientQuotasRequest) {
    let Some((call, cluster)) = call.authorize_cluster(DescribeConfigs) else { return };
    let image = cluster.metadata().image();
    call.responder.send(&describe_client_quotas(&image, request));
}

/// Handles AlterClientQuotas: has the controller set or remove client quotas. Requires `AlterConfigs` on the
/// cluster.
pub(super) fn alter(call: RequestCall<'_>, request: AlterClientQuotasRequest) {
    let Some((call, cluster)) = call.authorize_cluster(AlterConfigs) else { return };
    cluster.metadata().plan(call.responder, |controller, _| controller.plan_alter_client_quotas(&request));
}
