//! Orphans of a container.
//!
//! Where the broker is a container's first process, the kernel gives it the children of others that have ended: of a probe
//! that was run in the container and killed, say. Nobody else buries them, and dead ones fill the container's table of
//! processes. The broker itself starts no process that it would wait for.

use highwater_broker::runtime::os;
use tokio::signal::unix::{SignalKind, signal};

/// The first process, which orphans are given to.
const FIRST: u32 = 1;

/// Buries orphans for as long as the broker runs, if that falls to it.
pub(super) async fn bury() {
    if std::process::id() != FIRST {
        return;
    }
    let Ok(mut children) = signal(SignalKind::child()) else { return };
    while children.recv().await.is_some() {
        while os::reap_child() {}
    }
}
