//! A node's HTTP ports for clients: the schema registry's, and the one for records.
//!
//! `port` contains the code that both share: connections, their limits, and the reading of bodies and credentials.
//! All other HTTP ports use the same server through [`serve_web`].
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
#![forbid(unsafe_code)]

mod port;
mod records;
mod registry;
mod timer;

pub use port::{AccessPolicy, serve_web};
pub use records::{BoxedDial, Gateway, GatewaySetup};
pub use registry::{FindRegistry, RegistryPort};
