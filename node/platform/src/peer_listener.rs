//! Holds the peer listener's socket from the start of the process until the node starts to accept peers.
//!
//! If no port is configured, the operating system chooses one. The port that the node has advertised before is
//! known only later, when the node reads its metadata. No connection is accepted until then, so that the
//! listener can still be rebound to that port.

use crate::NodeCredentials;
use crate::internal_clients::{InternalClientListener, PeerDemultiplexer, PeerDial, internal_client_channel};
use highwater_broker::peers::{MoveDoor, OpenPeers, over_with};
use highwater_broker::start::founder::Founder;
use highwater_core::transport::{ClusterCall, PeerAddress};
use highwater_net_tcp::peer::PeerOptions;
use highwater_net_tcp::{Listen, SocketOptions, TcpListen};
use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// The bound socket on which a node will accept other nodes. It can be rebound to another address until the
/// peer transport starts to accept on it.
#[derive(Clone, Debug)]
pub struct PeerListener {
    bound: Arc<Mutex<BoundSocket>>,
    /// The tokio runtime with which the peer listener's socket is registered. It is the node's runtime for
    /// control traffic, such as heartbeats.
    control: Handle,
    credentials: Arc<NodeCredentials>,
}

#[derive(Debug)]
struct BoundSocket {
    /// The listening socket, or `None` after the peer transport has taken it.
    listener: Option<TcpListen>,
    address: SocketAddr,
}

impl PeerListener {
    /// Creates a peer listener without TLS or authentication from a bound socket, which must be registered with
    /// the runtime `control`.
    pub fn new(listener: TcpListen, control: Handle) -> io::Result<Self> {
        let address = listener.local_addr()?;
        Ok(Self {
            bound: Arc::new(Mutex::new(BoundSocket { listener: Some(listener), address })),
            control,
            credentials: Arc::default(),
        })
    }

    /// Sets the credentials that determine whether peer connections use TLS and authentication.
    pub fn with_credentials(self, credentials: Arc<NodeCredentials>) -> Self {
        Self { credentials, ..self }
    }

    /// Returns the address to which the listener is currently bound.
    pub fn local_addr(&self) -> SocketAddr {
        self.bound().address
    }

    /// Runs [`Founder::listen`] on this socket. Callers must pass the same TLS and authentication as peers.
    pub async fn listen_for_cluster(&self, founder: &Founder, pending_max: usize) -> Option<ClusterCall> {
        let listener = self.bound().listener.take()?;
        let (client_sender, _) = internal_client_channel(self.clone(), 1);
        let mut demultiplexer =
            PeerDemultiplexer::new(listener, client_sender, self.credentials.clone(), pending_max.max(1));
        let call = founder.listen(&mut demultiplexer).await;
        self.bound().listener = Some(demultiplexer.into_listener());
        call
    }

    /// Returns the function that starts the peer transport on this socket, and the listener for the internal
    /// Kafka clients that connect to the same port.
    ///
    /// `pending_max` limits the connections that are not established yet, and `links_max` limits the accepted
    /// peer connections. The returned function panics if the peer transport has already taken the socket.
    pub fn open(&self, pending_max: usize, links_max: usize) -> (OpenPeers, InternalClientListener) {
        // A pending connection waits in one of three stages: for its handshake, for its hello, or as a client
        // to be accepted.
        let stage_pending_max = (pending_max / 3).max(1);
        let options = PeerOptions {
            pending_connections_max: stage_pending_max,
            accepted_max: links_max,
            ..PeerOptions::default()
        };
        let peer_listener = self.clone();
        let (client_sender, client_listener) = internal_client_channel(self.clone(), stage_pending_max);
        let open = Box::new(move |setup| {
            let listener =
                peer_listener.bound().listener.take().expect("the peer listener is opened only once");
            let demultiplexer = PeerDemultiplexer::new(
                listener,
                client_sender,
                peer_listener.credentials.clone(),
                stage_pending_max,
            );
            over_with(PeerDial(peer_listener.credentials), demultiplexer, options)(setup)
        });
        (open, client_listener)
    }

    /// Returns a function that rebinds the peer listener to the address passed to it. A node calls it before
    /// the peer transport starts, to return to the port that it advertised before a restart. If `host` is set,
    /// the function binds to that local host instead of the host in the address.
    pub fn rebinder(&self, host: Option<String>) -> MoveDoor {
        let peer_listener = self.clone();
        Box::new(move |advertised: &PeerAddress| {
            let host = host.as_deref().unwrap_or(&advertised.host);
            let addresses = bind_addresses(host, advertised.port)?;
            if addresses.contains(&peer_listener.local_addr()) {
                return Ok(());
            }
            let listener = bind_with_retry(&addresses)?;
            listener.set_nonblocking(true)?;
            let address = listener.local_addr()?;
            let _runtime_guard = peer_listener.control.enter();
            let listener =
                TcpListen::new(tokio::net::TcpListener::from_std(listener)?, SocketOptions::default());
            *peer_listener.bound() = BoundSocket { listener: Some(listener), address };
            Ok(())
        })
    }

    fn bound(&self) -> MutexGuard<'_, BoundSocket> {
        self.bound.lock()
    }
}

/// Resolves the candidate addresses for binding to `host`, in the order in which to try them. An empty host
/// means all interfaces: IPv6 first, then IPv4 for machines without IPv6.
fn bind_addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if host.is_empty() {
        return Ok(vec![(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()]);
    }
    Ok((host, port).to_socket_addrs()?.collect())
}

/// Binds to the first of `addresses` that works, and retries briefly while the port is in use. The system also
/// assigns ephemeral ports to outgoing connections, so the port may be occupied for a moment, for example by
/// another node that is dialing this one.
fn bind_with_retry(addresses: &[SocketAddr]) -> io::Result<std::net::TcpListener> {
    const ATTEMPTS: usize = 10;
    const RETRY_DELAY: Duration = Duration::from_millis(50);
    for _ in 1..ATTEMPTS {
        match std::net::TcpListener::bind(addresses) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => std::thread::sleep(RETRY_DELAY),
            result => return result,
        }
    }
    std::net::TcpListener::bind(addresses)
}
