//! The file that keeps a node from starting until an operator has removed it.
//!
//! A node writes it when it learns that it must not run on its data directory. A supervisor would otherwise
//! restart the node until no other node happens to object, for example during the next rolling restart.

use super::setup::StartError;
use crate::storage::disk::{Disk, read_all, replace_file};
use std::io;
use std::path::Path;

const FILE_NAME: &str = "start-refused";
const FILE_BYTES_MAX: u64 = 4096;

/// Stores `reason` in `data_dir`, and returns the message for the operator.
pub(crate) fn record(disk: &dyn Disk, data_dir: &Path, reason: &str) -> String {
    let path = data_dir.join(FILE_NAME);
    match replace_file(disk, &path, reason.as_bytes()) {
        Ok(()) => message(&path, reason),
        Err(error) => {
            format!("{reason}. Do not restart it as it is: {} cannot be written: {error}", path.display())
        }
    }
}

/// Fails if an earlier process has recorded a refusal in `data_dir`.
pub(super) fn check(disk: &dyn Disk, data_dir: &Path) -> Result<(), StartError> {
    let path = data_dir.join(FILE_NAME);
    let reason = match read_all(disk, &path, FILE_BYTES_MAX) {
        Ok(reason) => String::from_utf8_lossy(&reason).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => format!("cannot read whether an earlier start was refused: {error}"),
    };
    Err(StartError::Roles(message(&path, &reason)))
}

fn message(path: &Path, reason: &str) -> String {
    format!("{reason}. To run on this directory nevertheless, delete {}", path.display())
}
