//! Randomness for ids and seeds.

use crate::CliError;
use std::fs::File;
use std::io::Read;

/// Bytes from the operating system.
pub fn random<const N: usize>() -> Result<[u8; N], CliError> {
    let mut bytes = [0; N];
    File::open("/dev/urandom")
        .and_then(|mut source| source.read_exact(&mut bytes))
        .map_err(|error| CliError::new(format!("no randomness from /dev/urandom: {error}")))?;
    Ok(bytes)
}
