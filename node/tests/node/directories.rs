//! Copies data directories and stores, as a snapshot or a cloned disk does.

use std::path::Path;
use std::process::Command;

/// Copies `from` to the new directory `to`, and keeps the times and permissions of its files.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}
