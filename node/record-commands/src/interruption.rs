//! Turns SIGINT, SIGTERM and SIGHUP into a request to stop, so that a command can clean up and report first.

use highwater_command_support::hangup::Hangup;
use highwater_command_support::output::note;
use highwater_operations::CliError;
use highwater_os::os::{is_signal_ignored, terminate_by_signal};
use std::io;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// What to do if the process started with SIGINT ignored, as the background commands of a shell script do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IgnoredSigint {
    Handle,
    KeepIgnoring,
}

/// Reports the first signal. A second signal exits the process at once.
#[derive(Clone, Debug)]
pub(crate) struct Interruption {
    sender: watch::Sender<Option<SignalKind>>,
    /// Never marks the signal as seen.
    receiver: watch::Receiver<Option<SignalKind>>,
}

/// Runs `command`. If a signal interrupted it, prints its error and terminates the process by that signal, because a
/// shell continues its script after a command that merely exits.
pub(crate) fn run_interruptible(
    command: impl FnOnce(&Interruption) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let interruption = Interruption::new();
    let result = command(&interruption);
    let Some(signal) = *interruption.receiver.borrow() else { return result };
    if let Err(error) = result
        && !error.is_quiet()
    {
        note(error.to_string());
    }
    terminate_by_signal(signal.as_raw_value())
}

impl Interruption {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = watch::channel(None);
        Self { sender, receiver }
    }

    /// Installs the signal handlers on the current runtime.
    pub(crate) fn listen(&self, ignored: IgnoredSigint) {
        // Without a handler, the signal's default action terminates the process.
        let _ = forward_signals(self.sender.clone(), ignored);
    }

    /// Whether a signal has arrived. This costs one atomic load.
    pub(crate) fn is_requested(&self) -> bool {
        self.receiver.has_changed().unwrap_or(false)
    }

    /// Waits for the first signal.
    pub(crate) async fn wait(&self) {
        self.receiver.clone().changed().await.expect("`self` holds a sender");
    }

    /// Waits for the first signal, and then for `grace_period`.
    pub(crate) async fn wait_with_grace(&self, grace_period: Duration) {
        self.wait().await;
        tokio::time::sleep(grace_period).await;
    }
}

fn forward_signals(sender: watch::Sender<Option<SignalKind>>, ignored: IgnoredSigint) -> io::Result<()> {
    let sigint = SignalKind::interrupt();
    let is_sigint_handled = ignored == IgnoredSigint::Handle || !is_signal_ignored(sigint.as_raw_value());
    let mut interrupt = signal(sigint)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = Hangup::listen()?;
    tokio::spawn(async move {
        loop {
            let received = tokio::select! {
                biased;
                _ = terminate.recv() => SignalKind::terminate(),
                () = hangup.recv() => SignalKind::hangup(),
                _ = interrupt.recv(), if is_sigint_handled => sigint,
            };
            let is_repeated = sender.send_replace(Some(received)).is_some();
            if is_repeated {
                std::process::exit(130);
            }
        }
    });
    Ok(())
}
