//! Holds the peer listener's socket from the start of the process until the node starts to accept peers.
//!
//! If no port is configured, the operating system chooses one. The port that the node has advertised before is
//! known only later, when the node reads its metadata. No connection is accepted until then, so that the
//! listener can still be rebound to that port.

use crate::Keys;
use crate::inner::{Junction, NodeDial, Visitors, visitors};
use highwater_broker::peers::{MoveDoor, OpenPeers, over_with};
use highwater_core::sync::{Mutex, MutexGuard};
use highwater_core::transport::PeerAddress;
use highwater_net_tcp::peer::PeerOptions;
use highwater_net_tcp::{Listen, SocketOptions, TcpListen};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// The bound socket on which a node will accept other nodes. It can be rebound to another address until the
/// node opens it.
#[derive(Clone, Debug)]
pub struct PeerListener {
    bound: Arc<Mutex<Bound>>,
    /// The runtime on which connections are accepted.
    control: Handle,
    keys: Arc<Keys>,
}

#[derive(Debug)]
struct Bound {
    /// The listening socket, or `None` after the peer transport has taken it.
    listener: Option<TcpListen>,
    address: SocketAddr,
}

impl PeerListener {
    /// Wraps `listener`, which must be registered with the runtime `control`.
    pub fn new(listener: TcpListen, control: Handle) -> io::Result<Self> {
        let address = listener.local_addr()?;
        Ok(Self {
            bound: Arc::new(Mutex::new(Bound { listener: Some(listener), address })),
            control,
            keys: Arc::default(),
        })
    }

    /// Sets the credentials that determine whether peer connections use TLS and authentication.
    pub fn with_keys(self, keys: Arc<Keys>) -> Self {
        Self { keys, ..self }
    }

    /// Returns the address to which the listener is currently bound.
    pub fn local_addr(&self) -> SocketAddr {
        self.bound().address
    }

    /// Returns the function that starts the peer transport on this socket, and the listener for the internal
    /// Kafka clients that connect to the same port.
    ///
    /// `pending_max` limits the connections that are not established yet, and `links_max` limits the accepted
    /// peer connections.
    pub fn open(&self, callers_max: usize, links_max: usize) -> (OpenPeers, Visitors) {
        // A pending connection waits in one of three stages: for its handshake, for its hello, or as a client
        // to be accepted.
        let waiting_max = (callers_max / 3).max(1);
        let options = PeerOptions {
            hellos_waiting_max: waiting_max,
            accepted_max: links_max,
            ..PeerOptions::default()
        };
        let door = self.clone();
        let (clients, visitors) = visitors(self.clone(), waiting_max);
        let open = Box::new(move |setup| {
            let listener = door.bound().listener.take().expect("the peer listener is opened only once");
            let junction = Junction::new(listener, clients, door.keys.clone(), waiting_max);
            over_with(NodeDial(door.keys), junction, options)(setup)
        });
        (open, visitors)
    }

    /// Returns a function that rebinds the listener to an advertised address, for use before the listener is
    /// opened. If `host` is set, the function binds to that local host instead of the advertised host.
    pub fn mover(&self, host: Option<String>) -> MoveDoor {
        let door = self.clone();
        Box::new(move |listed: &PeerAddress| {
            let host = host.as_deref().unwrap_or(&listed.host);
            let listener = bind(&addresses(host, listed.port)?)?;
            listener.set_nonblocking(true)?;
            let address = listener.local_addr()?;
            let _on_control = door.control.enter();
            let listener =
                TcpListen::new(tokio::net::TcpListener::from_std(listener)?, SocketOptions::default());
            *door.bound() = Bound { listener: Some(listener), address };
            Ok(())
        })
    }

    fn bound(&self) -> MutexGuard<'_, Bound> {
        self.bound.lock()
    }
}

/// Resolves the candidate addresses for binding to `host`, in the order in which to try them. An empty host
/// means all interfaces: IPv6 first, then IPv4 for machines without IPv6.
fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if host.is_empty() {
        return Ok(vec![(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()]);
    }
    Ok((host, port).to_socket_addrs()?.collect())
}

/// Binds to the first of `addresses` that works, and retries briefly while the port is in use. The system also
/// assigns ephemeral ports to outgoing connections, so the port may be occupied for a moment, for example by
/// another node that is dialing this one.
fn bind(at: &[SocketAddr]) -> io::Result<std::net::TcpListener> {
    const TRIES: usize = 10;
    const PAUSE: Duration = Duration::from_millis(50);
    for _ in 1..TRIES {
        match std::net::TcpListener::bind(at) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => std::thread::sleep(PAUSE),
            done => return done,
        }
    }
    std::net::TcpListener::bind(at)
}
