//! The floor with TLS. It uses the broker's library and ciphers, and reads what it sends, because the kernel cannot encrypt it.

use super::requests::Floor;
use super::{ResponseChunk, read_frame};
use bytes::BytesMut;
use highwater_core::security::ListenerSettings;
use highwater_operations::CliError;
use highwater_security::{CertificateAuthority, ConfigMap, SecureDial, TlsContext, TlsRole};
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tempfile::NamedTempFile;

/// How much of a file is read and encrypted at once.
const CHUNK_BYTES: usize = 256 << 10;
const VALID_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

fn settings<const N: usize>(entries: [(&str, &str); N]) -> ConfigMap {
    entries.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Returns a file with a new key and its certificate for 127.0.0.1, and a dialer that trusts the certificate.
pub(super) fn fresh_key() -> Result<(NamedTempFile, SecureDial), CliError> {
    let failed = |error| CliError::new(format!("no certificate for the floor: {error}"));
    let valid = SystemTime::now() - Duration::from_secs(60)..SystemTime::now() + VALID_FOR;
    let (authority, authority_key) = CertificateAuthority::create(valid.clone()).map_err(failed)?;
    let issuer = CertificateAuthority::open(&authority, &authority_key).map_err(failed)?;
    let mut file = NamedTempFile::new()?;
    file.write_all(issuer.issue("floor", &["127.0.0.1".to_owned()], valid).map_err(failed)?.as_bytes())?;
    let client = settings([("security.protocol", "SSL"), ("ssl.ca.pem", &authority)]);
    Ok((file, SecureDial::of(&client).map_err(CliError::new)?))
}

pub(super) fn load(key: &Path) -> Result<Arc<TlsContext>, CliError> {
    let listener = settings([("ssl.keystore.location", &key.to_string_lossy())]);
    let loaded = TlsContext::load(ListenerSettings::from_static_config(&listener, ""), TlsRole::Listener);
    loaded.map_err(|reason| CliError::usage(format!("--floor-key: {reason}")))
}

pub(super) fn serve_connection(mut stream: impl Read + Write, floor: &Floor) -> io::Result<()> {
    let (mut buffer, mut chunk) = (BytesMut::new(), vec![0; CHUNK_BYTES]);
    loop {
        let request = read_frame(&mut stream, buffer)?;
        for part in floor.handle(&request)? {
            match part {
                ResponseChunk::Bytes(bytes) => stream.write_all(&bytes)?,
                ResponseChunk::FileRange(range) => {
                    for sent in (0..range.len).step_by(CHUNK_BYTES) {
                        let chunk = &mut chunk[..CHUNK_BYTES.min(range.len - sent)];
                        range.file.read_exact_at(chunk, range.from + sent as u64)?;
                        stream.write_all(chunk)?;
                    }
                }
            }
        }
        stream.flush()?;
        buffer = request.try_into_mut().unwrap_or_default();
    }
}
