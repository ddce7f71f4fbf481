//! The handler for SchemaRegistry, Highwater's own request that carries the registry's REST API over a Kafka
//! connection. The registry checks the user's permissions itself.

use crate::audit::AuditActor;
use crate::schemas::{SchemaCall, SchemaRegistryService};
use highwater_net_tcp::{ApiRange, Reply, ReplyQueue, ServiceRequest};
use highwater_protocol::messages::{ApiVersion, SchemaRegistryRequest, SchemaRegistryResponse};
use highwater_protocol::{ErrorCode, Message};
use std::sync::Arc;

const KEY: i16 = SchemaRegistryRequest::KEY;
const VERSION: i16 = SchemaRegistryRequest::VERSION;

/// The versions that the broker accepts of SchemaRegistry, Highwater's own request that carries a schema
/// registry REST call over a Kafka connection.
pub(super) const RANGE: ApiRange = ApiRange {
    api_key: KEY,
    version_min: VERSION,
    version_max: VERSION,
    advertised_min: VERSION,
    flexible_min: i16::MAX,
};

/// The ApiVersions entry for SchemaRegistry, the request that carries a schema registry REST call over a Kafka
/// connection. Only Highwater's own clients receive it.
pub(super) const ADVERTISED: ApiVersion =
    ApiVersion { api_key: KEY, min_version: VERSION, max_version: VERSION };

/// Handles SchemaRegistry, Highwater's own request: runs the REST call that it carries on a new task, and
/// responds with the HTTP status and body. The client must already be authenticated if its listener requires
/// authentication.
pub(super) fn handle(
    schemas: &Arc<SchemaRegistryService>,
    principal: Arc<str>,
    actor: AuditActor,
    request: ServiceRequest,
    replies: &ReplyQueue,
) {
    let ServiceRequest { slot, header, body, .. } = request;
    let SchemaRegistryRequest { method, target, body } =
        match SchemaRegistryRequest::from_bytes(&body, VERSION) {
            Ok(request) => request,
            Err(error) => return replies.reply(slot, Reply::close(format!("SchemaRegistry: {error}"))),
        };
    let (schemas, replies) = (schemas.clone(), replies.clone());
    tokio::spawn(async move {
        let call = SchemaCall { method, target, body, principal, host: actor.address };
        let response = schemas.call_as(actor, call).await;
        let kafka_response = SchemaRegistryResponse {
            error_code: if response.is_retriable() {
                ErrorCode::CoordinatorNotAvailable
            } else {
                ErrorCode::None
            },
            status: response.status.cast_signed(),
            body: response.body,
        };
        let frame = kafka_response.frame(header.correlation_id);
        replies.reply(slot, frame.map_or_else(|error| Reply::close(error.to_string()), Reply::new));
    });
}
