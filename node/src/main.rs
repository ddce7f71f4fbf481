//! The `highwater` command.

use highwater_broker::runtime::os;
use std::process::ExitCode;

/// The loader calls the functions in this section before Rust's runtime starts.
#[used]
#[cfg_attr(target_os = "linux", unsafe(link_section = ".init_array"))]
#[cfg_attr(target_os = "macos", unsafe(link_section = "__DATA,__mod_init_func"))]
static BEFORE_MAIN: extern "C" fn() = os::keep_closed_stdout_unwritable;

fn main() -> ExitCode {
    os::disable_nss_modules_if_static();
    highwater::cli::run(&highwater::cli::Cli::of_process())
}
