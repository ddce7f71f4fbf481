//! Runs the [`StallWatchdog`] on a thread that a stalled disk cannot block.

use highwater_broker::maintenance::stall_watchdog::StallWatchdog;
use highwater_broker::node::Node;
use highwater_broker::runtime::sockets::disconnect_clients;
use std::net::SocketAddr;
use std::sync::Arc;
use std::{io, thread};

/// Starts the thread, which ends once `node` has been dropped.
pub(super) fn watch(node: &Arc<Node>, listeners: Vec<SocketAddr>) -> io::Result<()> {
    let node = Arc::downgrade(node);
    let run = move || {
        let mut watchdog = StallWatchdog::default();
        while let Some(should_disconnect) = node.upgrade().map(|node| node.poll_stall_watchdog(&mut watchdog))
        {
            if should_disconnect {
                match disconnect_clients(&listeners) {
                    Ok(connections) => tracing::warn!(
                        connections,
                        "the disk is stalled, so the clients were disconnected to find the new leaders"
                    ),
                    Err(error) => {
                        tracing::warn!(%error, "failed to disconnect the clients of a stalled disk");
                    }
                }
            }
            thread::sleep(StallWatchdog::POLL_INTERVAL);
        }
    };
    thread::Builder::new().name("hw-disk-stall".to_owned()).spawn(run).map(drop)
}
