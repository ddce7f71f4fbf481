//! SIGHUP: the terminal that a command was typed into is closed.

use highwater_os::os;
use std::io;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives SIGHUP, unless the process ignores it, as under `nohup`.
#[derive(Debug)]
pub struct Hangup(Option<Signal>);

impl Hangup {
    /// Installs the handler. Afterwards, SIGHUP no longer terminates the process.
    pub fn listen() -> io::Result<Self> {
        // Check this first, because the handler replaces the signal's disposition.
        let is_ignored = os::is_signal_ignored(libc::SIGHUP);
        Ok(Self(if is_ignored { None } else { Some(signal(SignalKind::hangup())?) }))
    }

    /// Waits for the next SIGHUP.
    pub async fn recv(&mut self) {
        match &mut self.0 {
            Some(signal) => {
                signal.recv().await;
            }
            None => std::future::pending().await,
        }
    }
}
