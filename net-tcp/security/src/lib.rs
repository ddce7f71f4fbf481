//! TLS, key stores and OAuth, configured through Kafka's settings. Only real processes use this crate; the
//! simulator has no TLS.
//!
//! To connect a client to a secured cluster:
//!
//! ```no_run
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let dial = highwater_security::SecureDial::of_properties(&std::fs::read_to_string("client.properties")?)?;
//! let cluster = highwater_client::Cluster::new(dial, "localhost:9092", Default::default())?;
//! # Ok(()) }
//! ```
//!
//! **This crate is internal.** `docs/stability.md` guarantees only [`SecureDial`]. The other items are public
//! only for use by Highwater's own crates, and they change without notice. Rustdoc therefore hides them unless
//! `RUSTDOCFLAGS` contains `--cfg internal_docs`.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod authority;
mod blocking;
mod certificate;
mod dial;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub mod error;
mod expiry;
mod http;
mod jwt;
mod mapping;
mod oauth;
mod rejection;
mod signature;
mod socket;
mod store;
mod tls;
mod verifier;
mod version1;

#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use authority::CertificateAuthority;
pub use dial::{CLIENT_SETTINGS, SecureDial};
pub use highwater_core::config::ConfigMap;
pub use highwater_core::security::SecurityProtocol;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use http::HttpClient;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use oauth::JwksValidator;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use socket::MaybeTlsStream;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use store::inline_stores;
#[cfg_attr(all(doc, not(internal_docs)), doc(hidden))]
pub use tls::{NodeTrustPolicy, ReloadableTls, TlsContext, TlsRole};

use error::KeyFileError;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

#[allow(
    deprecated,
    reason = "ring has no post-quantum key exchange; aws-lc, which has, adds minutes to every build"
)]
fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Creates the encrypter for TLS session tickets. It uses a random key that rotates every six hours.
#[allow(deprecated, reason = "as for `crypto_provider`")]
fn new_ticketer() -> Result<Arc<dyn rustls::server::ProducesTickets>, rustls::Error> {
    rustls::crypto::ring::Ticketer::new()
}

/// The maximum total size of the keys and certificates in one file or directory.
const STORE_BYTES_MAX: usize = 4 << 20;

/// Reads a file of keys or certificates. Fails if the file is empty or reaches `STORE_BYTES_MAX`.
fn read_file(path: impl AsRef<Path>) -> Result<Vec<u8>, KeyFileError> {
    let mut bytes = Vec::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(STORE_BYTES_MAX as u64).read_to_end(&mut bytes));
    match read {
        Ok(0) => Err(KeyFileError::Empty),
        Ok(STORE_BYTES_MAX) => Err(KeyFileError::TooLarge),
        Ok(_) => Ok(bytes),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Err(KeyFileError::PermissionDenied(error))
        }
        Err(error) => Err(KeyFileError::Io(error)),
    }
}

/// Reads a key store or trust store from `path`. If `path` is a directory, as librdkafka's `ssl.ca.location`
/// allows, concatenates all PEM certificate files in it.
fn read_store(path: &str) -> Result<Vec<u8>, KeyFileError> {
    let Ok(entries) = std::fs::read_dir(path) else { return read_file(path) };
    // `openssl rehash` adds a symlink to each file. Canonicalize the paths to read each certificate only once.
    let mut files = Vec::from_iter(entries.filter_map(|entry| entry.ok()?.path().canonicalize().ok()));
    files.retain(|file| file.is_file());
    files.sort();
    files.dedup();
    let mut certificates = Vec::new();
    for file in files {
        let Ok(bytes) = read_file(file) else { continue };
        if ascii_text(&bytes).contains("-----BEGIN CERTIFICATE") {
            certificates.extend(bytes);
        }
        if certificates.len() > STORE_BYTES_MAX {
            return Err(KeyFileError::DirectoryTooLarge);
        }
    }
    if certificates.is_empty() {
        return Err(KeyFileError::DirectoryWithoutCertificates);
    }
    Ok(certificates)
}

/// Extracts the ASCII characters from text encoded as UTF-8 or UTF-16, with or without a byte order mark.
fn ascii_text(bytes: &[u8]) -> String {
    bytes.iter().filter(|byte| (1..0x80).contains(*byte)).map(|byte| char::from(*byte)).collect()
}
