//! What ends a broker from outside: a signal, or the end of whoever started it.

use super::CliError;
use highwater_broker::runtime::os;
use highwater_command_support::hangup::Hangup;
use std::os::unix::process::parent_id;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// How often a throw-away broker looks whether its parent is still there.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// What may end the broker. Heard from the moment this is made.
#[derive(Debug)]
pub(in crate::cli) struct Ends {
    terminate: Signal,
    interrupt: Signal,
    hangup: Hangup,
    parent: Option<u32>,
}

impl Ends {
    /// With `follows_parent` the end of the process that started this one counts, too, unless that put it into the
    /// background. The end of a `parent` that was named counts in any case.
    pub(in crate::cli) fn hear(follows_parent: bool, parent: Option<u32>) -> Result<Self, CliError> {
        let failed = |error| CliError::new(format!("signals cannot be heard: {error}"));
        // Before handlers take the place of what was there.
        let parent = parent.or_else(|| (follows_parent && !is_in_background()).then(parent_id));
        Ok(Self {
            terminate: signal(SignalKind::terminate()).map_err(failed)?,
            interrupt: signal(SignalKind::interrupt()).map_err(failed)?,
            hangup: Hangup::hear().map_err(failed)?,
            parent,
        })
    }

    /// Waits for one of them, and says which.
    pub(in crate::cli) async fn next(&mut self) -> &'static str {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
            () = self.hangup.recv() => "SIGHUP",
            () = parent_gone(self.parent) => "the process that started this broker is gone",
        }
    }
}

async fn parent_gone(parent: Option<u32>) {
    let Some(parent) = parent else { return std::future::pending().await };
    // Not PR_SET_PDEATHSIG: that fires when the parent's thread ends, and test runners start brokers from threads.
    while parent_id() == parent {
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

/// Whether the process was started to go on without its parent: `&` in a script (where a shell has SIGINT ignored), `&` at a
/// prompt (where it leads a group of its own), `nohup`, `setsid`.
fn is_in_background() -> bool {
    os::is_signal_ignored(libc::SIGINT)
        || os::is_signal_ignored(libc::SIGHUP)
        || os::is_process_group_leader()
}
