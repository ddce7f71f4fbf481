//! This program as cargo's `RUSTC_WRAPPER`: it adds coverage counters to some crates, and leaves the others as they are.
//!
//! `RUSTFLAGS` would build every dependency again, and count in each of them.

use crate::sweep::PACKAGES;
use std::process::{Command, ExitCode};

/// Set for the build, so that this program knows its role.
pub(super) const VARIABLE: &str = "HIGHWATER_COVERAGE_BUILD";

pub(crate) fn is_called_by_cargo() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

/// Runs the compiler that the arguments name.
pub(crate) fn run_rustc() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    let mut rustc = Command::new(arguments.next().expect("cargo names the compiler first"));
    rustc.args(arguments);
    // A function of the core counts only if the crate that compiles it has counters, too.
    if std::env::var("CARGO_PKG_NAME").is_ok_and(|package| PACKAGES.contains(&package.as_str())) {
        rustc.arg("-Cinstrument-coverage");
    }
    match rustc.status() {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("cannot start {}: {error}", rustc.get_program().display());
            ExitCode::FAILURE
        }
    }
}
