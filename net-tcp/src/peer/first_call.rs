//! Reads the hellos that arrive at a peer listener before its node has started.

use super::{PeerOptions, handshake};
use crate::accepting::AcceptLogLimiter;
use crate::listener::Listen;
use crate::pending_connections::PendingConnections;
use highwater_core::transport::Hello;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// Returns the first value that `select` extracts from a hello, or `None` once every node that dials this address
/// must have retried. Closes each connection without a reply, so its dialer tries again.
pub async fn first_call<L: Listen, T>(listener: &mut L, select: impl Fn(&Hello) -> Option<T>) -> Option<T> {
    let options = PeerOptions::default();
    let wait = options.backoff_max * 3 / 2;
    let pending = PendingConnections::new("the listener for nodes", options.pending_connections_max);
    let (sender, mut hellos) = mpsc::channel(options.pending_connections_max);
    let accept = async {
        let mut failures = AcceptLogLimiter::default();
        loop {
            let (mut stream, _, permit) = pending.accept(listener, &mut failures).await;
            let sender = sender.clone();
            tokio::spawn(async move {
                let read = timeout(wait, handshake::read_hello(&mut stream));
                if let Some(Ok(Ok(hello))) = permit.run_until_evicted(read).await {
                    // The receiver is gone if the wait has ended.
                    let _ = sender.send(hello).await;
                }
            });
        }
    };
    let receive = async {
        loop {
            if let Some(selected) = select(&hellos.recv().await?) {
                return Some(selected);
            }
        }
    };
    tokio::select! {
        biased;
        selected = receive => selected,
        () = sleep(wait) => None,
        never = accept => never,
    }
}
