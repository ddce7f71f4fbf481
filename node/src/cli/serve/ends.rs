//! External shutdown triggers: a signal, or the exit of the parent process.

use super::CliError;
use highwater_broker::runtime::os;
use highwater_command_support::hangup::Hangup;
use std::os::unix::process::parent_id;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// How often an ephemeral broker checks that its parent is alive.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Receives shutdown triggers from the moment of its creation.
#[derive(Debug)]
pub(in crate::cli) struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Hangup,
    parent: Option<u32>,
}

impl ShutdownSignals {
    /// Installs the signal handlers. With `follows_parent`, the parent's exit also triggers a shutdown, unless this
    /// process runs in the background. The exit of an explicit `parent` always does.
    pub(in crate::cli) fn install(follows_parent: bool, parent: Option<u32>) -> Result<Self, CliError> {
        let failed = |error| CliError::new(format!("signals cannot be heard: {error}"));
        // Read the inherited signal dispositions before the handlers replace them.
        let parent = parent.or_else(|| (follows_parent && !is_in_background()).then(parent_id));
        Ok(Self {
            terminate: signal(SignalKind::terminate()).map_err(failed)?,
            interrupt: signal(SignalKind::interrupt()).map_err(failed)?,
            hangup: Hangup::listen().map_err(failed)?,
            parent,
        })
    }

    /// Waits for the next trigger and returns its description.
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
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether the process is meant to outlive its parent: `&` in a script (the shell ignores SIGINT for it), `&` at a
/// prompt (it leads its own process group), `nohup` or `setsid`.
fn is_in_background() -> bool {
    os::is_signal_ignored(libc::SIGINT)
        || os::is_signal_ignored(libc::SIGHUP)
        || os::is_process_group_leader()
}
