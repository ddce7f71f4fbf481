//! Dedicated threads for TLS handshakes and authentication between nodes.
//!
//! Signatures, certificate checks and password hashes take milliseconds each, and any connection to the peer
//! listener can trigger them. On the control runtime they would delay heartbeats, and on the node's other
//! runtime they would wait for disk I/O.

use std::io;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A thread that runs handshakes on its own runtime. Dropping this value stops the thread.
#[derive(Debug)]
pub(crate) struct HandshakeThread {
    pub(crate) runtime: Handle,
    _shutdown: oneshot::Sender<()>,
}

/// The threads for incoming and outgoing peer handshakes. They are separate so that this node's outgoing
/// handshakes do not queue after those of unauthenticated connections.
#[derive(Debug)]
pub(crate) struct HandshakeThreads {
    pub(crate) incoming: HandshakeThread,
    pub(crate) outgoing: HandshakeThread,
}

impl HandshakeThreads {
    pub(crate) fn start() -> io::Result<Self> {
        Ok(Self {
            incoming: HandshakeThread::start("hw-accept")?,
            outgoing: HandshakeThread::start("hw-dial")?,
        })
    }
}

impl HandshakeThread {
    fn start(name: &str) -> io::Result<Self> {
        // This runtime needs no I/O driver: a socket stays registered with the runtime that created it, and
        // that runtime wakes the task on this thread.
        let runtime = Builder::new_current_thread().enable_time().build()?;
        let handle = runtime.handle().clone();
        let (shutdown, dropped) = oneshot::channel();
        std::thread::Builder::new().name(name.to_owned()).spawn(move || runtime.block_on(dropped))?;
        Ok(Self { runtime: handle, _shutdown: shutdown })
    }
}
