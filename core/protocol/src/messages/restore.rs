//! Restore (18520): carries one step of `highwater restore`, or a command of `highwater backup`. This API is
//! specific to Highwater, like [`super::SchemaRegistryRequest`].
//!
//! The active controller handles the request, and other nodes forward it there. The payloads are opaque to this
//! crate: `highwater_core::metadata::restoration` encodes and decodes the metadata to restore.

use bytes::Bytes;

use super::extension;
use crate::{DecodeError, EncodeError, ErrorCode, Message};

/// The request that the commands `highwater restore` and `highwater backup` send to the active controller.
/// Depending on the payload in `restoration`, the controller does one of the following:
///
/// - Describes its cluster, including the existing topics and offline nodes, so that a restore can be prepared.
/// - Restores topics and other metadata from a backup.
/// - Runs a command of `highwater backup`.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct RestoreRequest {
    /// The encoded metadata to restore from a backup, or an encoded command of `highwater backup`. If empty,
    /// the request only queries a summary of the cluster to restore into.
    pub restoration: Bytes,
    /// If `true`, the controller only validates the metadata to restore and changes nothing. The flag has no
    /// effect on a command of `highwater backup`.
    pub validate_only: bool,
}

/// The active controller's response to `highwater restore` or `highwater backup`. Holds the result of the
/// command. If the request had no payload, describes the cluster instead, including its existing topics and
/// offline nodes.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct RestoreResponse {
    pub error_code: ErrorCode,
    #[kafka(nullable = "0+")]
    pub error_message: Option<String>,
    /// The encoded payload of the response, which depends on the request's `restoration` field:
    ///
    /// - If that field was empty: a `RestoreTargetSummary`, which describes the cluster to restore into.
    /// - If it held a command of `highwater backup`: the reply to that command.
    /// - If it held metadata to restore, or if the request failed: empty.
    pub survey: Bytes,
    /// Messages for the operator that describe where the cluster differs from the backup.
    pub notes: Vec<String>,
}

impl RestoreRequest {
    /// The API key of Highwater's Restore API (18520), one above the key of its SchemaRegistry API.
    pub const KEY: i16 = 0x4858;
    /// The only version of the Restore API.
    pub const VERSION: i16 = 0;

    /// Encodes the request as a complete frame, including the length prefix and the header.
    pub fn frame(&self, correlation_id: i32, client_id: &str) -> Result<Bytes, EncodeError> {
        extension::request_frame(Self::KEY, self, correlation_id, client_id)
    }
}

impl RestoreResponse {
    /// Creates an error response with the given code and message.
    pub fn refused(error_code: ErrorCode, message: String) -> Self {
        Self { error_code, error_message: Some(message), ..Self::default() }
    }

    /// Encodes the response as a complete frame, including the length prefix and the header.
    pub fn frame(&self, correlation_id: i32) -> Result<Bytes, EncodeError> {
        extension::response_frame(self, correlation_id)
    }

    /// Decodes a response frame whose length prefix has been removed.
    pub fn from_frame(frame: &Bytes) -> Result<Self, DecodeError> {
        extension::decode_response(frame)
    }
}
