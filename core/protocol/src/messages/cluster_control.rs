//! ClusterControl (18522): carries one operation of `highwater cluster` for which Kafka has no request. This
//! API is specific to Highwater, like [`super::RestoreRequest`].
//!
//! The payloads are opaque to this crate: `highwater_core::cluster_control` encodes and decodes them.

use bytes::Bytes;

use super::extension;
use crate::{DecodeError, EncodeError, ErrorCode, Message};

/// Requests one named operation from a broker, or from the active controller.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct ClusterControlRequest {
    /// The name of the operation. A node that does not know it responds with `UNSUPPORTED_VERSION`.
    pub operation: String,
    /// The operation's encoded arguments.
    pub arguments: Bytes,
}

/// The encoded result of an operation, or the reason why it failed.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct ClusterControlResponse {
    pub error_code: ErrorCode,
    /// The operation's encoded result. If `error_code` is an error, holds the error message in UTF-8 instead.
    pub result: Bytes,
}

impl ClusterControlRequest {
    /// The API key of Highwater's ClusterControl API (18522), one above the key of its Mirror API.
    pub const KEY: i16 = 0x485a;
    /// The only version of the ClusterControl API.
    pub const VERSION: i16 = 0;

    /// Encodes the request as a complete frame, including the length prefix and the header.
    pub fn frame(&self, correlation_id: i32, client_id: &str) -> Result<Bytes, EncodeError> {
        extension::request_frame(Self::KEY, self, correlation_id, client_id)
    }
}

impl ClusterControlResponse {
    /// Encodes the response as a complete frame, including the length prefix and the header.
    pub fn frame(&self, correlation_id: i32) -> Result<Bytes, EncodeError> {
        extension::response_frame(self, correlation_id)
    }

    /// Decodes a response frame whose length prefix has been removed.
    pub fn from_frame(frame: &Bytes) -> Result<Self, DecodeError> {
        extension::decode_response(frame)
    }
}
