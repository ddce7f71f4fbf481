//! The messages about instances that nodes exchange, encoded with postcard. Add variants only at the end.

use bytes::Bytes;
use highwater_broker::peers::calls::CallResponder;
use highwater_rest::{EmbeddedFormat, RestApiError};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Identifies an instance. Names are scoped by principal, so no user can see, use or block another's instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct InstanceId {
    /// The owner, whom the sending node has authenticated.
    pub(super) principal: String,
    pub(super) group: String,
    pub(super) name: String,
}

/// A request between nodes. On the wire it follows an [`InstanceId`], and precedes the HTTP body.
#[derive(Serialize, Deserialize)]
pub(super) enum PeerRequest {
    /// Queries whether the receiver has the instance.
    Find,
    /// Announces that the sender will create the instance, unless the receiver has it.
    Claim,
    /// Queries when the receiver last declared the sender's instances lost. The instance id is ignored.
    DeclaredLost,
    /// Forwards an HTTP request of the instance's owner.
    Request { host: IpAddr, method: String, target: String, accept: Option<String> },
}

/// The first part of a reply between nodes. The second part is the body for the client.
#[derive(Serialize, Deserialize)]
pub(super) enum PeerReply {
    Absent,
    Present,
    DeclaredLost {
        ago_ms: u64,
    },
    /// The request has succeeded. `format` is set if the body contains records.
    Done {
        format: Option<String>,
    },
    Refused {
        status: u16,
        error_code: i32,
        message: String,
    },
}

impl PeerRequest {
    pub(super) fn encode(&self, id: &InstanceId, body: &[u8]) -> Bytes {
        let mut bytes = postcard::to_vec(&(id, self)).expect("nothing that postcard cannot write");
        bytes.extend_from_slice(body);
        bytes.into()
    }

    pub(super) fn decode(bytes: &Bytes) -> Option<(InstanceId, Self, Bytes)> {
        let ((id, peer_request), body) = postcard::take_from_bytes(bytes).ok()?;
        Some((id, peer_request, bytes.slice_ref(body)))
    }
}

impl PeerReply {
    pub(super) fn records(format: EmbeddedFormat) -> Self {
        Self::Done { format: Some(format.name().to_owned()) }
    }

    /// Sends the reply, and returns whether the forwarding node has confirmed its delivery to the client.
    pub(super) async fn send(self, reply: CallResponder, body: Bytes) -> bool {
        let head = postcard::to_vec(&self).expect("nothing that postcard cannot write");
        reply.send(vec![head.into(), body]).await
    }

    /// Sends the reply in the background, without waiting for a confirmation.
    pub(super) fn send_detached(self, reply: CallResponder, body: Bytes) {
        tokio::spawn(self.send(reply, body));
    }

    pub(super) fn decode(parts: &[Bytes]) -> Option<(Self, Bytes)> {
        let [head, body, ..] = parts else { return None };
        Some((postcard::from_bytes(head).ok()?, body.clone()))
    }
}

impl From<RestApiError> for PeerReply {
    fn from(RestApiError { status, error_code, message, .. }: RestApiError) -> Self {
        Self::Refused { status, error_code, message }
    }
}
