//! The handler for Mirror, Highwater's own request that `highwater mirror` sends. It runs on the active
//! controller.
//!
//! A mirror creates topics and ACLs, and makes the nodes connect to an arbitrary address. A change therefore
//! needs the permissions `alter` and `alter-configs` on the cluster. The status names topics and groups, and
//! needs `describe` on the cluster.

use super::authorization::Operation::{Alter, AlterConfigs, Describe};
use super::authorization::lacks;
use super::{Call, Responder};
use crate::mirrors::Mirrors;
use highwater_net_tcp::ApiRange;
use highwater_protocol::Message;
use highwater_protocol::messages::{ApiVersion, MirrorRequest, MirrorResponse};
use std::time::Duration;

const KEY: i16 = MirrorRequest::KEY;
const VERSION: i16 = MirrorRequest::VERSION;

/// The versions of the Mirror request that connections accept.
pub(super) const RANGE: ApiRange = ApiRange {
    api_key: KEY,
    version_min: VERSION,
    version_max: VERSION,
    advertised_min: VERSION,
    flexible_min: i16::MAX,
};

/// The entry for the Mirror request in ApiVersions responses to Highwater's own clients.
pub(super) const ADVERTISED: ApiVersion =
    ApiVersion { api_key: KEY, min_version: VERSION, max_version: VERSION };

/// Handles Mirror.
pub(super) fn handle(call: Call<'_>) {
    let Some(call) = call.unless_active() else { return };
    let request = match MirrorRequest::from_bytes(&call.raw.body, VERSION) {
        Ok(request) => request,
        Err(error) => return call.responder.refuse(format!("Mirror: {error}")),
    };
    let door = |operation| {
        let refusal = |code| MirrorResponse::refused(code, lacks(operation, "the cluster"));
        call.broker.cluster(operation).map_err(refusal)
    };
    let cluster = if Mirrors::only_asks(&request.command) {
        door(Describe)
    } else {
        door(AlterConfigs).and(door(Alter))
    };
    let responder = call.responder;
    match cluster {
        Ok(cluster) => {
            cluster.mirrors().serve(request.command, Box::new(|response| answer(responder, &response)));
        }
        Err(refusal) => answer(responder, &refusal),
    }
}

fn answer(responder: Responder, response: &MirrorResponse) {
    let frame = response.frame(responder.header().correlation_id);
    responder.send_frame(frame, Duration::ZERO);
}
