//! A schema registry client. It reaches the cluster's registry over a broker connection, or an external one over HTTP.
//!
//! | to | use |
//! | --- | --- |
//! | call the REST API | [`Registry`] |
//! | find a record's schema | [`SchemaResolver`] |
//! | show subjects | [`summary`], [`detail`] |
//! | judge a change | [`review`], [`verdict`] |
//! | change a subject | [`register`], [`level`] |
//! | copy a registry | [`import`] |
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they
//! change without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]

mod cache;
mod contexts;
mod definition;
pub mod detail;
mod differences;
pub mod draft;
mod error;
pub mod import;
pub mod level;
pub mod register;
mod registry;
mod remote;
mod resolver;
pub mod review;
mod routes;
pub mod summary;
pub mod verdict;

pub use cache::ResolvedSchema;
pub use definition::Unregistered;
pub use error::RegistryError;
pub use highwater_codec::{Definition, Reference, Version, subject};
pub use highwater_schema::frame::RecordPart;
pub use registry::Registry;
pub use remote::{REGISTRY_SETTINGS, Remote, RemoteConfigError, URL_SETTING};
pub use resolver::SchemaResolver;
pub use routes::{Config, Deleted, SubjectVersion, in_parallel};
