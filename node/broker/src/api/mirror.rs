//! The handler for Mirror, Highwater's own request that `highwater mirror` sends. It runs on the active
//! controller.
//!
//! A mirror creates topics and ACLs, and makes the nodes connect to an arbitrary address. A change therefore
//! needs the permissions `alter` and `alter-configs` on the cluster. The status names topics and groups, and
//! needs `describe` on the cluster. A user who may describe a topic may learn whether a mirror protects it, so that
//! `topic delete` never skips its checks unnoticed.

use super::authorization::Operation::{Alter, AlterConfigs, Describe};
use super::authorization::missing_permission_message;
use super::{RequestCall, Responder};
use crate::mirrors::MirrorService;
use highwater_net_tcp::ApiRange;
use highwater_protocol::Message;
use highwater_protocol::messages::{ApiVersion, MirrorRequest, MirrorResponse};
use std::time::Duration;

const KEY: i16 = MirrorRequest::KEY;
const VERSION: i16 = MirrorRequest::VERSION;

/// The versions that the broker accepts of Mirror, Highwater's own request that carries a `highwater mirror`
/// command.
pub(super) const RANGE: ApiRange = ApiRange {
    api_key: KEY,
    version_min: VERSION,
    version_max: VERSION,
    advertised_min: VERSION,
    flexible_min: i16::MAX,
};

/// The ApiVersions entry for Mirror, the request that carries a `highwater mirror` command. Only Highwater's
/// own clients receive it.
pub(super) const ADVERTISED: ApiVersion =
    ApiVersion { api_key: KEY, min_version: VERSION, max_version: VERSION };

/// Handles Mirror, Highwater's own request that carries a `highwater mirror` command. Forwards the request to
/// the active controller, which authorizes the command and passes it to the mirror service.
pub(super) fn handle(call: RequestCall<'_>) {
    let Some(call) = call.forward_unless_active_controller() else { return };
    let request = match MirrorRequest::from_bytes(&call.raw.body, VERSION) {
        Ok(request) => request,
        Err(error) => return call.responder.reject(format!("Mirror: {error}")),
    };
    let can_describe = |topic: &str| call.broker.can_describe_topic(topic);
    if let Some(response) =
        MirrorService::serve_topic_query(&request.command, &call.metadata().image(), can_describe)
    {
        return send_response(call.responder, &response);
    }
    let authorize = |operation| {
        let rejection =
            |code| MirrorResponse::refused(code, missing_permission_message(operation, "the cluster"));
        call.broker.cluster(operation).map_err(rejection)
    };
    let cluster = if MirrorService::is_read_only(&request.command) {
        authorize(Describe)
    } else {
        authorize(AlterConfigs).and(authorize(Alter))
    };
    let responder = call.responder;
    match cluster {
        Ok(cluster) => {
            cluster
                .mirrors()
                .serve(request.command, Box::new(|response| send_response(responder, &response)));
        }
        Err(rejection) => send_response(responder, &rejection),
    }
}

fn send_response(responder: Responder, response: &MirrorResponse) {
    let frame = response.frame(responder.header().correlation_id);
    responder.send_frame(frame, Duration::ZERO);
}
