//! Kafka's wire protocol. Each message is declared once, and the decoder checks every length against the
//! remaining bytes.
//!
//! The crate contains no networking and no request handling. Each message is one struct in [`messages`] that
//! covers all its versions. Attributes on the fields describe the wire format, and the derive macro generates
//! the codec from them.
//!
//! **This crate is internal.** Its items are public only so that Highwater's other crates can use them, and
//! they change without notice. Rustdoc therefore hides them, unless `RUSTDOCFLAGS` contains
//! `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

extern crate self as highwater_protocol;

mod api;
mod api_key;
mod error_code;
pub mod fetch;
pub mod field;
mod header;
pub mod incoming_produce;
mod message;
pub mod messages;
pub mod produce;
mod reader;
pub mod schema;
pub mod share_fetch;
mod text;
pub mod topics;
mod uuid;
mod writer;

pub use api::{
    API_TABLE, Api, BrokerFeatures, IncomingRequest, RequestBody, ResponseBody, api_versions_response,
    api_versions_unsupported,
};
pub use api_key::ApiKey;
pub use error_code::ErrorCode;
pub use header::{RequestError, RequestHeader, ResponseHeader, decode_response, request_frame};
pub use highwater_protocol_derive::Message;
pub use message::{Message, Request};
pub use reader::{DecodeError, Length, Reader};
pub use text::FrameStr;
pub use uuid::{Uuid, UuidError};
pub use writer::{EncodeError, Writer};
