//! The broker's panic policy.
//!
//! Some panics are contained ([`current_containment`]). Any other destroys something essential, such as a timer or a
//! lock's owner, and the node would report itself healthy without responding to requests. The process therefore exits,
//! so that its supervisor restarts it.

use super::log_output::LogOutput;
use highwater_broker::runtime::cell;
use highwater_net_tcp::current_containment;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;
use std::thread::Thread;

/// The exit code after a panic, the same as for any other failure.
const FAILED: i32 = 1;

/// The prefix of sled's thread names. sled holds only data that the node can rebuild.
const STORE_THREADS: &str = "sled-";

/// Installs a hook that logs each panic, and exits the process unless the panic is contained.
pub fn end_on_panic(log: LogOutput) {
    std::panic::set_hook(Box::new(move |panic| {
        let thread = std::thread::current();
        let contained =
            current_containment().filter(|_| !cell::is_holding_essential_cell()).or_else(|| store(&thread));
        log_panic(panic, &thread, contained);
        if contained.is_none() {
            log.flush();
            std::process::exit(FAILED);
        }
    }));
}

fn store(thread: &Thread) -> Option<&'static str> {
    thread.name().is_some_and(|name| name.starts_with(STORE_THREADS)).then_some("the store of checkpoints")
}

fn log_panic(panic: &PanicHookInfo<'_>, thread: &Thread, contained: Option<&str>) {
    let reason = panic.payload_as_str().unwrap_or("of an unknown kind");
    let location = panic.location().map(ToString::to_string).unwrap_or_default();
    let thread = thread.name().unwrap_or("unnamed");
    match contained {
        Some(what) => {
            tracing::error!(place = %location, thread, "a panic has ended {what}; please report it: {reason}");
        }
        None => tracing::error!(
            place = %location, thread,
            "a panic ends this process, which cannot go on without what failed; please report it: {reason}"
        ),
    }
    // Only with RUST_BACKTRACE=1.
    let trace = Backtrace::capture();
    if trace.status() == BacktraceStatus::Captured {
        tracing::error!("the panic came from\n{trace}");
    }
}
