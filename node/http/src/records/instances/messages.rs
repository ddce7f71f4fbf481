//! What nodes say to each other about instances, as postcard. Variants are only added at the end.

use bytes::Bytes;
use highwater_broker::peers::calls::CallResponder;
use highwater_rest::{EmbeddedFormat, RestApiError};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Each user has its own names, so nobody can see, use or block the instance of another.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct InstanceId {
    /// The sending node vouches for it.
    pub(super) principal: String,
    pub(super) group: String,
    pub(super) name: String,
}

/// It follows the [`InstanceId`] that it is about, and the body of a request follows it.
#[derive(Serialize, Deserialize)]
pub(super) enum Question {
    /// Do you have it?
    Find,
    /// The sender is about to create it, unless you have it.
    Claim,
    /// When did you last give up the sender's instances? This is about all of them.
    WrittenOff,
    /// Carry out this request of its owner.
    Request { host: IpAddr, method: String, target: String, accept: Option<String> },
}

/// The first part of an answer. The second is the body for the client.
#[derive(Serialize, Deserialize)]
pub(super) enum Answer {
    Absent,
    Present,
    WrittenOff {
        ago_ms: u64,
    },
    /// The request was carried out. The name of a format says that the body has records.
    Done {
        format: Option<String>,
    },
    Refused {
        status: u16,
        error_code: i32,
        message: String,
    },
}

impl Question {
    pub(super) fn encode(&self, id: &InstanceId, body: &[u8]) -> Bytes {
        let mut bytes = postcard::to_allocvec(&(id, self)).expect("nothing that postcard cannot write");
        bytes.extend_from_slice(body);
        bytes.into()
    }

    pub(super) fn decode(bytes: &Bytes) -> Option<(InstanceId, Self, Bytes)> {
        let ((id, question), body) = postcard::take_from_bytes(bytes).ok()?;
        Some((id, question, bytes.slice_ref(body)))
    }
}

impl Answer {
    pub(super) fn records(format: EmbeddedFormat) -> Self {
        Self::Done { format: Some(format.name().to_owned()) }
    }

    /// Returns whether the entrance has taken the answer for its client.
    pub(super) async fn send(self, reply: CallResponder, body: Bytes) -> bool {
        let head = postcard::to_allocvec(&self).expect("nothing that postcard cannot write");
        reply.send(vec![head.into(), body]).await
    }

    /// Sends an answer whose loss changes nothing.
    pub(super) fn post(self, reply: CallResponder, body: Bytes) {
        tokio::spawn(self.send(reply, body));
    }

    pub(super) fn decode(parts: &[Bytes]) -> Option<(Self, Bytes)> {
        let [head, body, ..] = parts else { return None };
        Some((postcard::from_bytes(head).ok()?, body.clone()))
    }
}

impl From<RestApiError> for Answer {
    fn from(RestApiError { status, error_code, message, .. }: RestApiError) -> Self {
        Self::Refused { status, error_code, message }
    }
}
