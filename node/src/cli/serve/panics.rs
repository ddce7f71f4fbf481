//! What a panic means to a broker.
//!
//! Some harm nothing but themselves ([`current_containment`]). After any other something is missing that the node cannot do
//! without, a timer or a lock's owner: it would stand there, say that it is well, and answer nothing. So the process ends,
//! and whoever runs it starts it again.

use super::log_output::LogOutput;
use highwater_broker::runtime::cell;
use highwater_net_tcp::current_containment;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;
use std::thread::Thread;

/// The exit code of a process that ended in disorder, as of any failure.
const FAILED: i32 = 1;

/// How threads of sled are named. It holds only what can be made anew.
const STORE_THREADS: &str = "sled-";

/// From now on a panic is told in the log, and ends this process unless it harms nothing but itself.
pub fn end_on_panic(log: LogOutput) {
    std::panic::set_hook(Box::new(move |panic| {
        let thread = std::thread::current();
        let contained =
            current_containment().filter(|_| !cell::is_holding_essential_cell()).or_else(|| store(&thread));
        tell(panic, &thread, contained);
        if contained.is_none() {
            log.flush();
            std::process::exit(FAILED);
        }
    }));
}

fn store(thread: &Thread) -> Option<&'static str> {
    thread.name().is_some_and(|name| name.starts_with(STORE_THREADS)).then_some("the store of checkpoints")
}

fn tell(panic: &PanicHookInfo<'_>, thread: &Thread, contained: Option<&str>) {
    let why = panic.payload_as_str().unwrap_or("of an unknown kind");
    let place = panic.location().map(ToString::to_string).unwrap_or_default();
    let thread = thread.name().unwrap_or("unnamed");
    match contained {
        Some(what) => tracing::error!(%place, thread, "a panic has ended {what}; please report it: {why}"),
        None => tracing::error!(
            %place, thread,
            "a panic ends this process, which cannot go on without what failed; please report it: {why}"
        ),
    }
    // Only with RUST_BACKTRACE=1.
    let trace = Backtrace::capture();
    if trace.status() == BacktraceStatus::Captured {
        tracing::error!("the panic came from\n{trace}");
    }
}
