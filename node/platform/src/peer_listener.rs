//! The listener for other nodes between the start of the process and the moment at which the node opens its door.
//!
//! Where no port was named the system chooses one, and only the node's metadata, which are read later, say at which port it
//! was listed. Until then nobody is let in, so that the listener can still go there.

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

/// See the [module](self).
#[derive(Clone, Debug)]
pub struct PeerListener {
    bound: Arc<Mutex<Bound>>,
    /// The runtime on which connections are accepted.
    control: Handle,
    keys: Arc<Keys>,
}

#[derive(Debug)]
struct Bound {
    /// None once the node has it.
    listener: Option<TcpListen>,
    address: SocketAddr,
}

impl PeerListener {
    /// The door of this listener, which is a socket of the runtime `control`.
    pub fn new(listener: TcpListen, control: Handle) -> io::Result<Self> {
        let address = listener.local_addr()?;
        Ok(Self {
            bound: Arc::new(Mutex::new(Bound { listener: Some(listener), address })),
            control,
            keys: Arc::default(),
        })
    }

    /// The same with TLS, as far as the keys ask for it.
    pub fn with_keys(self, keys: Arc<Keys>) -> Self {
        Self { keys, ..self }
    }

    /// Where it listens now.
    pub fn local_addr(&self) -> SocketAddr {
        self.bound().address
    }

    /// Lets other nodes in, and tells where the clients among them are to be served.
    ///
    /// At most `callers_max` connections are on their way in, and `links_max` are accepted as those of nodes.
    pub fn open(&self, callers_max: usize, links_max: usize) -> (OpenPeers, Visitors) {
        // A caller waits in one of three places: for its handshake, for its hello, or as a client to be accepted.
        let waiting_max = (callers_max / 3).max(1);
        let options = PeerOptions {
            hellos_waiting_max: waiting_max,
            accepted_max: links_max,
            ..PeerOptions::default()
        };
        let door = self.clone();
        let (clients, visitors) = visitors(self.clone(), waiting_max);
        let open = Box::new(move |setup| {
            let listener = door.bound().listener.take().expect("a door is opened once");
            let junction = Junction::new(listener, clients, door.keys.clone(), waiting_max);
            over_with(NodeDial(door.keys), junction, options)(setup)
        });
        (open, visitors)
    }

    /// Has the door elsewhere, as long as it is closed. On `host` if that is given: an address of this machine behind which
    /// the listed one is.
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

/// Where to listen for `host`, the first place that works; without a host on every address of the machine, which may have
/// no IPv6.
fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if host.is_empty() {
        return Ok(vec![(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()]);
    }
    Ok((host, port).to_socket_addrs()?.collect())
}

/// A port that the system chose is one that it also gives to whoever connects, for as long as that lasts: to other nodes that
/// are looking for this one, perhaps.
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
