//! SIGHUP: the terminal that a command was typed into is closed.

use highwater_os::os;
use std::io;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Hears of it, except under `nohup`, which has it ignored.
#[derive(Debug)]
pub struct Hangup(Option<Signal>);

impl Hangup {
    /// From now on it does not end the process by itself.
    pub fn hear() -> io::Result<Self> {
        // Before a handler takes the place of what was there.
        let is_ignored = os::is_signal_ignored(libc::SIGHUP);
        Ok(Self(if is_ignored { None } else { Some(signal(SignalKind::hangup())?) }))
    }

    /// Waits for it.
    pub async fn recv(&mut self) {
        match &mut self.0 {
            Some(signal) => {
                signal.recv().await;
            }
            None => std::future::pending().await,
        }
    }
}
