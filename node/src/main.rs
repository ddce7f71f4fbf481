//! The `highwater` command.

use std::process::ExitCode;

fn main() -> ExitCode {
    highwater::os::disable_nss_modules_if_static();
    highwater::cli::run(&highwater::cli::Cli::of_process())
}
