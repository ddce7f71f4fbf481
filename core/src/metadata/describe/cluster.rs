//! Builds the response to DescribeCluster (KIP-700, KIP-919).

use super::{CLUSTER_OPERATIONS, DescribeContext};
use crate::ids::BrokerId;
use crate::metadata::image::MetadataImage;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse};

/// The DescribeCluster endpoint type that requests the brokers' endpoints.
const ENDPOINT_TYPE_BROKER: i8 = 1;
/// The DescribeCluster endpoint type that requests the controllers' endpoints. It is rejected, because
/// Highwater's controllers have no listeners of their own.
const ENDPOINT_TYPE_CONTROLLER: i8 = 2;

/// Builds the response to a DescribeCluster request.
pub fn describe_cluster(
    image: &MetadataImage,
    context: DescribeContext<'_>,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    let rejection = match request.endpoint_type {
        ENDPOINT_TYPE_BROKER => None,
        ENDPOINT_TYPE_CONTROLLER => Some((
            ErrorCode::MismatchedEndpointType,
            "This is a broker, and the request asks for a controller.".to_owned(),
        )),
        other => Some((ErrorCode::UnsupportedEndpointType, format!("There is no endpoint type {other}."))),
    };
    if let Some((error_code, message)) = rejection {
        return DescribeClusterResponse {
            error_code,
            error_message: Some(message),
            endpoint_type: ENDPOINT_TYPE_BROKER,
            ..DescribeClusterResponse::default()
        };
    }
    let brokers = image
        .brokers()
        .filter(|(_, registration)| registration.is_active() || request.include_fenced_brokers)
        .filter_map(|(id, registration)| {
            let endpoint = registration.endpoint(context.listener)?;
            Some(DescribeClusterBroker {
                broker_id: id.0,
                host: endpoint.host.clone(),
                port: i32::from(endpoint.port),
                rack: registration.rack.clone(),
                is_fenced: !registration.is_active(),
            })
        })
        .collect();
    let operations =
        if request.include_cluster_authorized_operations { CLUSTER_OPERATIONS } else { i32::MIN };
    DescribeClusterResponse {
        endpoint_type: ENDPOINT_TYPE_BROKER,
        cluster_id: image.cluster_id().unwrap_or_default().to_owned(),
        controller_id: context.controller.unwrap_or(BrokerId(-1)).0,
        brokers,
        cluster_authorized_operations: operations,
        ..DescribeClusterResponse::default()
    }
}
