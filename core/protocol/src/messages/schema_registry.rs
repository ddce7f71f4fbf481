//! SchemaRegistry (18519): tunnels one call of the schema registry's REST API through the Kafka protocol. This
//! API is specific to Highwater.
//!
//! CLI commands know a broker's address and credentials but not the registry's, so the broker serves the same
//! routes through this API. The request does not implement [`crate::Request`], because [`crate::ApiKey`] is an
//! exhaustive enum of Kafka's APIs. A broker advertises the API only to clients whose software name is
//! [`SchemaRegistryRequest::SOFTWARE`], so other clients never see a key that Kafka lacks.

use bytes::Bytes;

use super::extension;
use crate::{DecodeError, EncodeError, ErrorCode, Message, Writer};

/// An HTTP request to the schema registry, which runs with the permissions of the connection's principal.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct SchemaRegistryRequest {
    /// The HTTP method: `GET`, `POST`, `PUT` or `DELETE`.
    pub method: String,
    /// The HTTP request target: the path and query, percent-encoded.
    pub target: String,
    /// The HTTP request body: JSON, or empty.
    pub body: Bytes,
}

/// The registry's HTTP response.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct SchemaRegistryResponse {
    /// `COORDINATOR_NOT_AVAILABLE` if the registry had no leader or was too busy, so that the client may retry
    /// the request. Otherwise no error, regardless of the HTTP status.
    pub error_code: ErrorCode,
    /// The HTTP status.
    pub status: i16,
    /// The HTTP response body: JSON, or the plain schema text for routes that end in `/schema`. An error body
    /// has the fields `error_code` and `message`.
    pub body: Bytes,
}

impl SchemaRegistryRequest {
    /// The API key of SchemaRegistry: the ASCII letters `HW`, far above the keys that Kafka and other brokers
    /// use.
    pub const KEY: i16 = 0x4857;
    /// The only version of the SchemaRegistry API.
    pub const VERSION: i16 = 0;
    /// The `client_software_name` that a client must send in ApiVersions for the broker to advertise this API.
    pub const SOFTWARE: &'static str = "highwater";

    /// Encodes the request as a complete frame, including the length prefix and the header.
    pub fn frame(&self, correlation_id: i32, client_id: &str) -> Result<Bytes, EncodeError> {
        extension::request_frame(Self::KEY, self, correlation_id, client_id)
    }
}

impl SchemaRegistryResponse {
    /// Encodes the response as a frame without the length prefix.
    pub fn frame(&self, correlation_id: i32) -> Result<Bytes, EncodeError> {
        let mut w = Writer::with_capacity(self.body.len() + 16);
        w.put_i32(correlation_id);
        self.encode(&mut w, SchemaRegistryRequest::VERSION);
        w.finish()
    }

    /// Decodes a frame that [`SchemaRegistryResponse::frame`] encoded.
    pub fn from_frame(frame: &Bytes) -> Result<Self, DecodeError> {
        extension::decode_response(frame)
    }
}
