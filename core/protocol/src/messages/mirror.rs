//! Mirror (18521): carries one command of `highwater mirror`. This API is specific to Highwater, like
//! [`super::RestoreRequest`].
//!
//! The active controller handles the request, and other nodes forward it there. The crate `highwater-mirror`
//! encodes and decodes the payloads.

use bytes::Bytes;

use super::extension;
use crate::{DecodeError, EncodeError, ErrorCode, Message};

/// Carries an encoded command of `highwater mirror`, which changes or queries a mirror: the continuous copying
/// of topics from another cluster.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct MirrorRequest {
    pub command: Bytes,
}

/// The encoded reply to a mirror command, or the reason why the command was rejected.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct MirrorResponse {
    pub error_code: ErrorCode,
    /// The encoded reply to the `highwater mirror` command. If `error_code` is an error, holds the error
    /// message in UTF-8 instead.
    pub answer: Bytes,
}

impl MirrorRequest {
    /// The API key of Highwater's Mirror API (18521), one above the key of its Restore API.
    pub const KEY: i16 = 0x4859;
    /// The only version of the Mirror API.
    pub const VERSION: i16 = 0;

    /// Encodes the request as a complete frame, including the length prefix and the header.
    pub fn frame(&self, correlation_id: i32, client_id: &str) -> Result<Bytes, EncodeError> {
        extension::request_frame(Self::KEY, self, correlation_id, client_id)
    }
}

impl MirrorResponse {
    /// Creates an error response with the given code and message.
    pub fn refused(error_code: ErrorCode, message: String) -> Self {
        Self { error_code, answer: message.into() }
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
