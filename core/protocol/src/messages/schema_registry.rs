//! SchemaRegistry (18519): one call of the schema registry's REST API. This request is Highwater's own.
//!
//! Commands know a broker's address and login, not the registry's, so the broker answers the same routes here. The request is no
//! [`crate::Request`], because [`crate::ApiKey`] lists Kafka's APIs and is closed. A broker advertises it only to clients that call
//! their software [`SchemaRegistryRequest::SOFTWARE`]: other clients never see a key that Kafka does not have.

use bytes::Bytes;

use crate::{DecodeError, EncodeError, ErrorCode, Length, Message, Reader, Writer};

/// An HTTP request to the registry. It acts with the rights of the connection's user.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct SchemaRegistryRequest {
    /// `GET`, `POST`, `PUT` or `DELETE`.
    pub method: String,
    /// The path and the query, percent-encoded.
    pub target: String,
    /// JSON, or nothing.
    pub body: Bytes,
}

/// The registry's HTTP response.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0")]
pub struct SchemaRegistryResponse {
    /// `COORDINATOR_NOT_AVAILABLE` if no leader has answered and another attempt may help; otherwise none, whatever the status.
    pub error_code: ErrorCode,
    /// The HTTP status.
    pub status: i16,
    /// JSON; a schema's own text for the routes that end in `/schema`. A refusal has `error_code` and `message`.
    pub body: Bytes,
}

impl SchemaRegistryRequest {
    /// The API key: the letters `HW`, far above the keys of Kafka and of other brokers.
    pub const KEY: i16 = 0x4857;
    /// The only version.
    pub const VERSION: i16 = 0;
    /// The `client_software_name` to which a broker advertises the request.
    pub const SOFTWARE: &'static str = "highwater";

    /// A whole request frame, its length first.
    pub fn frame(&self, correlation_id: i32, client_id: &str) -> Result<Bytes, EncodeError> {
        let mut w = Writer::with_capacity(128);
        w.put_i32(0);
        w.put_i16(Self::KEY);
        w.put_i16(Self::VERSION);
        w.put_i32(correlation_id);
        w.put_length(Length::Short, Some(client_id.len()));
        w.put(client_id.as_bytes());
        self.encode(&mut w, Self::VERSION);
        w.patch_frame_length(0);
        w.finish()
    }
}

impl SchemaRegistryResponse {
    /// A response frame without its length.
    pub fn frame(&self, correlation_id: i32) -> Result<Bytes, EncodeError> {
        let mut w = Writer::with_capacity(self.body.len() + 16);
        w.put_i32(correlation_id);
        self.encode(&mut w, SchemaRegistryRequest::VERSION);
        w.finish()
    }

    /// Reads what [`SchemaRegistryResponse::frame`] has written.
    pub fn from_frame(frame: &Bytes) -> Result<Self, DecodeError> {
        let mut r = Reader::new(frame);
        let _correlation_id = r.i32()?;
        Self::decode(&mut r, SchemaRegistryRequest::VERSION)
    }
}
