//! The `highwater` command.

use std::process::ExitCode;

fn main() -> ExitCode {
    highwater::os::avoid_name_modules_if_static();
    highwater::cli::run(&highwater::cli::Cli::of_process())
}
