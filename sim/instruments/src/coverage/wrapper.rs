//! Lets this program act as cargo's `RUSTC_WRAPPER`, which adds coverage counters to selected crates and leaves
//! the others unchanged.
//!
//! Using `RUSTFLAGS` instead would rebuild and instrument every dependency.

use crate::sweep::PACKAGES;
use std::process::{Command, ExitCode};

/// The environment variable that the coverage build sets, so that this program knows that cargo started it as
/// the rustc wrapper.
pub(super) const WRAPPER_ENV_VAR: &str = "HIGHWATER_COVERAGE_BUILD";

pub(crate) fn is_called_by_cargo() -> bool {
    std::env::var_os(WRAPPER_ENV_VAR).is_some()
}

/// Runs the rustc command that cargo passed as arguments, and adds coverage instrumentation if the package
/// being compiled is one of [`PACKAGES`].
pub(crate) fn run_rustc() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    let mut rustc = Command::new(arguments.next().expect("cargo names the compiler first"));
    rustc.args(arguments);
    // A function from the core is counted only if the crate that generates its code is instrumented too.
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
