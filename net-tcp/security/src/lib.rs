//! TLS, key stores and OAuth, set up by Kafka's settings. Only real processes use this crate; the simulator has no TLS.
//!
//! A client of a closed cluster:
//!
//! ```no_run
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let dial = highwater_security::SecureDial::of_properties(&std::fs::read_to_string("client.properties")?)?;
//! let cluster = highwater_client::Cluster::new(dial, "localhost:9092", Default::default())?;
//! # Ok(()) }
//! ```
//!
//! **This crate is internal.** `docs/stability.md` offers only [`SecureDial`]. Its other items are public only so that
//! Highwater's crates can reach each other, and they change without notice. So rustdoc hides them, unless `RUSTDOCFLAGS`
//! has `--cfg internal_docs`.

#![forbid(unsafe_code)]

mod authority;
mod certificate;
mod check;
mod dial;
mod mapping;
mod oauth;
mod socket;
mod store;
mod tls;

#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use authority::Authority;
pub use dial::{CLIENT_SETTINGS, SecureDial};
pub use highwater_core::config::ConfigMap;
pub use highwater_core::security::SecurityProtocol;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use oauth::Jwks;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use socket::Socket;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use tls::{Nodes, Renewable, Role, Tls};

use std::io::Read;

#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange; aws-lc, which has, adds minutes to every build"
)]
fn cryptography() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Reads a file of keys or certificates.
fn read_file(path: &str) -> Result<Vec<u8>, String> {
    const BYTES_MAX: u64 = 4 << 20;
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes));
    match read.map_err(|error| error.to_string())? as u64 {
        0 => Err("the file is empty".to_owned()),
        BYTES_MAX => Err("the file has more than 4 MiB, too much for keys and certificates".to_owned()),
        _ => Ok(bytes),
    }
}

/// The ASCII characters of a text, whether it was saved as UTF-8 or UTF-16, with a byte order mark or without.
fn ascii(bytes: &[u8]) -> String {
    bytes.iter().filter(|byte| (1..0x80).contains(*byte)).map(|byte| char::from(*byte)).collect()
}
