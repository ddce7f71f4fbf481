//! The production implementations of the broker's sockets and of its checkpoint store on sled. The simulator
//! substitutes its own.
//!
//! **This crate is internal.** Its items are public only so that Highwater's crates can reach each other, and they change
//! without notice. So rustdoc hides them, unless `RUSTDOCFLAGS` has `--cfg internal_docs`.

#![cfg_attr(all(doc, not(internal_docs)), doc(hidden))]

mod clients;
mod credentials;
mod handshakes;
mod internal_clients;
mod mirrors;
mod peer_auth;
mod peer_listener;
pub mod sendfile;
mod sled_store;

pub use clients::{serve_clients, serve_internal_clients, start_broker};
pub use credentials::{CredentialsError, ListenerTls, NodeCredentials, TlsListen};
pub use internal_clients::{InternalClientListener, InternalDial, PeerDial};
pub use mirrors::{SourceSettingsError, open_source};
pub use peer_listener::PeerListener;
pub use sendfile::SendfileListen;
pub use sled_store::SledMeta;
