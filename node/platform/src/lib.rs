//! What a real process lends the broker where the simulator lends its own: sockets and the store on sled.

mod clients;
mod door;
mod inner;
mod keys;
pub mod sendfile;
mod sled_store;

pub use clients::{serve_clients, serve_visitors, start_broker};
pub use door::Door;
pub use inner::InnerDial;
pub use inner::Visitors;
pub use keys::{Certified, Keys, TlsListen};
pub use sendfile::SendfileListen;
pub use sled_store::SledMeta;
