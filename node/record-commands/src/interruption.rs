//! Turns SIGINT, SIGTERM and SIGHUP into a request to stop, so that a command can clean up and report first.

use highwater_command_support::hangup::Hangup;
use highwater_os::os::is_signal_ignored;
use std::future::pending;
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
pub(crate) struct Interruption(watch::Receiver<()>);

impl Interruption {
    /// Installs the signal handlers on the current runtime.
    pub(crate) fn listen(ignored: IgnoredSigint) -> Self {
        let (sender, receiver) = watch::channel(());
        // Without a handler, the signal's default action terminates the process.
        let _ = forward_signals(sender, ignored);
        Self(receiver)
    }

    /// Whether a signal has arrived. This costs one atomic load.
    pub(crate) fn is_requested(&self) -> bool {
        self.0.has_changed().unwrap_or(false)
    }

    /// Waits for the first signal.
    pub(crate) async fn wait(&self) {
        // Only the clone marks the change as seen.
        if self.0.clone().changed().await.is_err() {
            pending::<()>().await;
        }
    }

    /// Waits for the first signal, and then for `grace_period`.
    pub(crate) async fn wait_with_grace(&self, grace_period: Duration) {
        self.wait().await;
        tokio::time::sleep(grace_period).await;
    }
}

fn forward_signals(sender: watch::Sender<()>, ignored: IgnoredSigint) -> io::Result<()> {
    let sigint = SignalKind::interrupt();
    let is_sigint_handled = ignored == IgnoredSigint::Handle || !is_signal_ignored(sigint.as_raw_value());
    let mut interrupt = signal(sigint)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = Hangup::listen()?;
    tokio::spawn(async move {
        let mut is_repeated = false;
        loop {
            tokio::select! {
                biased;
                _ = terminate.recv() => {}
                () = hangup.recv() => {}
                _ = interrupt.recv(), if is_sigint_handled => {}
            }
            if is_repeated {
                std::process::exit(130);
            }
            is_repeated = true;
            sender.send_replace(());
        }
    });
    Ok(())
}
