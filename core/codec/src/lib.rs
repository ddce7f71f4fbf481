//! Converts the keys and values of records to text and back, for the commands, the web UI and the HTTP port.
//!
//! ```text
//!  without a schema   bytes ◀─ DataFormat ─▶ text
//!  with a schema      bytes ─▶ Frame ─▶ Definition ─▶ ReferenceResolver ─▶ Schema ◀─ JsonDialect ─▶ JSON
//! ```
//!
//! The crate performs no IO. Each caller fetches definitions from its registry, with its user's permissions.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

mod cache;
mod definition;
mod dialect;
mod format;
mod frame;
pub mod json;
mod references;
mod rules;
pub mod subject;

pub use cache::GenerationalCache;
pub use definition::{Definition, Reference, Version};
pub use dialect::{AvroJson, JsonDialect, PayloadError};
pub use format::{DataFormat, FormatError};
pub use frame::Frame;
pub use references::{DefinitionError, ReferenceResolver};
pub use rules::UnsupportedRules;
