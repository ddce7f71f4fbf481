//! Ctrl-C or SIGTERM during repeated runs. The runner then ends them, and prints the results so far.

use highwater_broker::runtime::os;
use std::future::pending;
use std::io;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

/// Holds the signal's number once it has been received.
pub(super) struct Interruption(watch::Receiver<Option<i32>>);

impl Interruption {
    /// Listens on a thread of its own, because each run has a runtime that ends with it.
    pub(super) fn listen() -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let entered = runtime.enter();
        let interrupt = unless_ignored(libc::SIGINT)?;
        let terminate = unless_ignored(libc::SIGTERM)?;
        drop(entered);
        let (sender, receiver) = watch::channel(None);
        let forward = async move {
            let number = tokio::select! {
                biased;
                _ = next(interrupt) => libc::SIGINT,
                _ = next(terminate) => libc::SIGTERM,
                () = sender.closed() => return,
            };
            sender.send_replace(Some(number));
        };
        std::thread::Builder::new().spawn(move || runtime.block_on(forward))?;
        Ok(Self(receiver))
    }

    /// The shell's exit code for a process that the received signal has terminated.
    pub(super) fn exit_code(&self) -> Option<u8> {
        self.0.borrow().map(|number| 128 + number as u8)
    }

    pub(super) async fn wait(&self) {
        self.0.clone().wait_for(Option::is_some).await.map(drop).expect("the thread sends before it ends");
    }
}

/// A shell has SIGINT ignored for a command in the background.
fn unless_ignored(number: i32) -> io::Result<Option<Signal>> {
    if os::is_signal_ignored(number) { Ok(None) } else { signal(SignalKind::from_raw(number)).map(Some) }
}

async fn next(signal: Option<Signal>) -> Option<()> {
    match signal {
        Some(mut signal) => signal.recv().await,
        None => pending().await,
    }
}
