//! The in-memory network that connects the nodes to each other and to their proxies.

use super::ClientRole;
use highwater_client::Dial;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_net_tcp::Listen;
use parking_lot::Mutex;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::sync::{Notify, mpsc};

pub(crate) const BUFFER_BYTES: usize = 256 << 10;
const PLACEHOLDER_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A listener, with the id of its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Port {
    Clients(ClientRole, i32),
    Direct(i32),
    Peers(i32),
    /// For the clients through which nodes serve records over HTTP.
    #[cfg(not(madsim))]
    Gateways(i32),
}

#[derive(Debug, Default)]
pub(crate) struct Network {
    listeners: Mutex<SortedMap<Port, mpsc::UnboundedSender<DuplexStream>>>,
    isolated: Mutex<SortedSet<i32>>,
    changed: Notify,
}

impl Network {
    pub(super) fn listen(&self, port: Port) -> Listener {
        let (sender, connections) = mpsc::unbounded_channel();
        self.listeners.lock().insert(port, sender);
        Listener(connections)
    }

    /// Returns `None` if the node is down.
    pub(crate) fn connect(&self, port: Port) -> Option<DuplexStream> {
        let (local, remote) = duplex(BUFFER_BYTES);
        self.listeners.lock().get(&port)?.send(remote).ok().map(|()| local)
    }

    pub(crate) fn isolate(&self, node: i32) {
        self.isolated.lock().insert(node);
        self.changed.notify_waiters();
    }

    pub(crate) fn reconnect(&self, node: i32) {
        self.isolated.lock().remove(&node);
        self.changed.notify_waiters();
    }

    pub(crate) fn is_isolated(&self, node: i32) -> bool {
        self.isolated.lock().contains(&node)
    }

    /// Runs `traffic`, and suspends it while any of `nodes` is isolated.
    pub(crate) async fn run_while_connected<T>(&self, nodes: &[i32], traffic: impl Future<Output = T>) -> T {
        let mut traffic = std::pin::pin!(traffic);
        loop {
            let changed = self.changed.notified();
            tokio::select! {
                biased;
                () = changed => {}
                done = &mut traffic, if !nodes.iter().any(|node| self.is_isolated(*node)) => return done,
            }
        }
    }
}

pub(super) struct Listener(mpsc::UnboundedReceiver<DuplexStream>);

impl Listen for Listener {
    type Stream = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
        Ok((self.0.recv().await.ok_or(io::ErrorKind::NotConnected)?, PLACEHOLDER_ADDRESS))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(PLACEHOLDER_ADDRESS)
    }
}

/// The port at which other nodes reach a node. An id may be 0, and a port may not.
pub(super) const fn peer_port(node: i32) -> u16 {
    node as u16 + 1
}

/// Connects a node to another one.
pub(super) struct PeerDial {
    pub(super) network: Arc<Network>,
    pub(super) from: i32,
    /// Selects the listener on the remote node.
    pub(super) to: fn(i32) -> Port,
}

impl Dial for PeerDial {
    type Stream = DuplexStream;

    async fn dial(&self, _host: &str, port: u16) -> io::Result<DuplexStream> {
        let other = i32::from(port) - i32::from(peer_port(0));
        let network = self.network.clone();
        let ends = [self.from, other];
        network.run_while_connected(&ends, async {}).await;
        let mut remote = network.connect((self.to)(other)).ok_or(io::ErrorKind::ConnectionRefused)?;
        let (local, mut relay) = duplex(BUFFER_BYTES);
        tokio::spawn(async move {
            network.run_while_connected(&ends, copy_bidirectional(&mut relay, &mut remote)).await
        });
        Ok(local)
    }
}
