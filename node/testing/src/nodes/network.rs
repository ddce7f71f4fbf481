//! The network in memory on which nodes are reached, by each other and by their proxies.

use highwater_client::Dial;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::sync::Mutex;
use highwater_net_tcp::Listen;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::sync::{Notify, mpsc};

const BUFFER_BYTES: usize = 256 << 10;
const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Where a node listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Port {
    Clients(i32),
    Services(i32),
    Direct(i32),
    Peers(i32),
    /// For the clients through which nodes serve records over HTTP.
    #[cfg(not(madsim))]
    Gateways(i32),
}

#[derive(Debug, Default)]
pub(crate) struct Network {
    listeners: Mutex<SortedMap<Port, mpsc::UnboundedSender<DuplexStream>>>,
    cut: Mutex<SortedSet<i32>>,
    changed: Notify,
}

impl Network {
    pub(super) fn listen(&self, port: Port) -> Listener {
        let (sender, connections) = mpsc::unbounded_channel();
        self.listeners.lock().insert(port, sender);
        Listener(connections)
    }

    /// None if the node is dead.
    pub(crate) fn connect(&self, port: Port) -> Option<DuplexStream> {
        let (near, far) = duplex(BUFFER_BYTES);
        self.listeners.lock().get(&port)?.send(far).ok().map(|()| near)
    }

    pub(crate) fn set_cut(&self, node: i32, is_cut: bool) {
        if is_cut {
            self.cut.lock().insert(node)
        } else {
            self.cut.lock().remove(&node)
        };
        self.changed.notify_waiters();
    }

    pub(crate) fn is_cut(&self, node: i32) -> bool {
        self.cut.lock().contains(&node)
    }

    /// Lets `traffic` stand still while one of the nodes is cut off.
    pub(crate) async fn carry<T>(&self, nodes: &[i32], traffic: impl Future<Output = T>) -> T {
        let mut traffic = std::pin::pin!(traffic);
        loop {
            let changed = self.changed.notified();
            tokio::select! {
                biased;
                () = changed => {}
                done = &mut traffic, if !nodes.iter().any(|node| self.is_cut(*node)) => return done,
            }
        }
    }
}

pub(super) struct Listener(mpsc::UnboundedReceiver<DuplexStream>);

impl Listen for Listener {
    type Stream = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
        Ok((self.0.recv().await.ok_or(io::ErrorKind::NotConnected)?, NOWHERE))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(NOWHERE)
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
    /// Which of the other node's ports.
    pub(super) to: fn(i32) -> Port,
}

impl Dial for PeerDial {
    type Stream = DuplexStream;

    async fn dial(&self, _host: &str, port: u16) -> io::Result<DuplexStream> {
        let other = i32::from(port) - i32::from(peer_port(0));
        let network = self.network.clone();
        let ends = [self.from, other];
        network.carry(&ends, async {}).await;
        let mut far = network.connect((self.to)(other)).ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near, mut between) = duplex(BUFFER_BYTES);
        tokio::spawn(async move { network.carry(&ends, copy_bidirectional(&mut between, &mut far)).await });
        Ok(near)
    }
}
