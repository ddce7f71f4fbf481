//! Records over HTTP in the form of Confluent's REST Proxy, and as server-sent events: routes, bodies and answers, without IO.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

pub mod events;
pub mod formats;
pub mod instances;
pub mod key;
pub mod media;
mod problem;
mod query;
mod route;
pub mod topics;
pub mod write;

pub use media::Format;
pub use problem::{Code, Problem};
pub use query::Query;
pub use route::{ConsumerRoute, InstanceAction, MetadataRoute, Route};
