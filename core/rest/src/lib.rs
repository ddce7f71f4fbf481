//! The IO-free part of the HTTP API for records: routing, request parsing and response bodies. The API is
//! compatible with Confluent's REST Proxy, and also streams records as server-sent events.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

mod error;
pub mod events;
pub mod formats;
pub mod instances;
pub mod key;
pub mod media;
mod query;
mod route;
pub mod topics;
pub mod write;

pub use error::{RestApiError, RestErrorCode};
pub use media::EmbeddedFormat;
pub use query::QueryParameters;
pub use route::{ConsumerRoute, InstanceAction, MetadataRoute, Route};
