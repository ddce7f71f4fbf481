//! Reaps orphaned processes in a container.
//!
//! If the broker is PID 1, it inherits the children of processes that exit, such as a killed probe. Unless it reaps
//! them, zombies fill the container's process table. The broker has no children of its own to wait for.

use highwater_broker::runtime::os;
use tokio::signal::unix::{SignalKind, signal};

/// The id of the process that inherits orphans.
const INIT_PID: u32 = 1;

/// Reaps orphans for as long as the broker runs, if it is PID 1.
pub(super) async fn reap() {
    if std::process::id() != INIT_PID {
        return;
    }
    let Ok(mut children) = signal(SignalKind::child()) else { return };
    while children.recv().await.is_some() {
        while os::reap_child() {}
    }
}
