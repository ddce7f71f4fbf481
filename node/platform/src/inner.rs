//! Connects a node's internal Kafka clients, such as those of the web UI and of the group lag metrics, to
//! brokers through their peer listeners.
//!
//! 1. `InternalDial` connects to a node's peer listener and sends `PREFACE`. The peer transport connects to the
//!    same port, but sends a hello.
//! 2. `PeerDemultiplexer` reads the first bytes of each connection. It passes a client to
//!    `InternalClientListener`, and any other connection to the peer transport.
//! 3. The broker's server for clients accepts from `InternalClientListener`.
//!
//! Internal clients use the Kafka protocol like any other client. But the addresses in `advertised.listeners`
//! may be reachable only from another network, such as `localhost` outside a container. The peer listener is
//! known to be reachable, because the cluster could not form otherwise. Its listener name is [`PEER_LISTENER`],
//! so Metadata responses direct an internal client to the peer ports of the other brokers.

use crate::Keys;
use crate::node_login::{self, NodeLogin};
use crate::peer_listener::PeerListener;
use crate::sendfile::SendfileStream;
use highwater_broker::config::Demand;
use highwater_broker::security::Person;
use highwater_broker::view::View;
use highwater_client::{ClientError, Dial, TcpDial};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::{Endpoint, MetadataImage};
use highwater_core::notices::Notices;
use highwater_core::time::Instant;
use highwater_core::transport::PEER_LISTENER;
use highwater_net_tcp::{Listen, Lobby, Stream, TcpListen};
use highwater_security::Socket;
use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The first bytes that an internal client sends to a peer listener, which echoes them. No peer hello and no
/// Kafka request starts with these bytes.
const PREFACE: [u8; 4] = *b"KFK1";

/// How long the peer listener waits for the first byte of a new connection. Equals the time for which a node
/// waits for the reply to its hello.
const FIRST_BYTE_MAX: Duration = Duration::from_secs(2);

/// How long the peer listener waits for the authentication magic or the client preface on a new connection. A
/// slower connection is passed to the peer transport, unless authentication is required and missing.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The timeout for connecting to one of a broker's client listeners, when its peer listener does not accept
/// internal clients.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// The first byte of a TLS handshake record.
const TLS_HANDSHAKE: u8 = 0x16;

type Arrived = (Socket, SocketAddr);

/// Accepts connections on the peer port, completes TLS and authentication, and routes each connection: internal
/// clients to [`InternalClientListener`], and all others to the peer transport.
#[derive(Debug)]
pub(crate) struct Junction {
    listener: TcpListen,
    /// Limits the number of connections in `routing_tasks`.
    lobby: Arc<Lobby>,
    /// One task for each connection that is not routed yet. A task returns the socket if the connection is for
    /// the peer transport.
    sorting: JoinSet<(SocketAddr, io::Result<Option<Socket>>)>,
    keys: Arc<Keys>,
    refusals: Notices<String>,
    started: std::time::Instant,
    visitors: mpsc::Sender<Arrived>,
}

/// A listener that yields the connections of internal Kafka clients that arrived on the peer port.
#[derive(Debug)]
pub struct Visitors {
    arrived: mpsc::Receiver<Arrived>,
    door: PeerListener,
}

/// Creates the channel that carries internal clients' connections from `peer_listener` to the broker. Returns
/// the sender, and the listener that receives from it.
pub(crate) fn visitors(door: PeerListener, waiting_max: usize) -> (mpsc::Sender<Arrived>, Visitors) {
    let (visitors, arrived) = mpsc::channel(waiting_max);
    (visitors, Visitors { arrived, door })
}

impl Junction {
    pub(crate) fn new(
        listener: TcpListen,
        visitors: mpsc::Sender<Arrived>,
        keys: Arc<Keys>,
        waiting_max: usize,
    ) -> Self {
        Self {
            listener,
            lobby: Lobby::new("the listener for nodes", waiting_max),
            sorting: JoinSet::new(),
            keys,
            refusals: Notices::default(),
            started: std::time::Instant::now(),
            visitors,
        }
    }

    fn report(&mut self, from: SocketAddr, why: impl std::fmt::Display) {
        let line = format!("a connection from {} to the listener for nodes is closed: {why}", from.ip());
        if let Some(suppressed) = self.refusals.are_due(Instant::ZERO + self.started.elapsed(), line.clone())
        {
            tracing::warn!(suppressed, "{line}");
        }
    }
}

impl Listen for Junction {
    type Stream = Socket;

    async fn accept(&mut self) -> io::Result<Arrived> {
        loop {
            tokio::select! {
                biased;
                Some(sorted) = self.sorting.join_next() => match sorted {
                    Ok((from, Ok(Some(peer)))) => return Ok((peer, from)),
                    Ok((from, Err(error))) if error.kind() == io::ErrorKind::InvalidData => self.report(from, error),
                    _ => {}
                },
                accepted = self.listener.accept() => {
                    let (stream, from) = accepted?;
                    let seat = self.lobby.admit(from.ip()).await;
                    let (keys, visitors) = (self.keys.clone(), self.visitors.clone());
                    let sorted = async move {
                        let sorted = seat.attend(sort(&keys, stream, from, visitors)).await;
                        (from, sorted.unwrap_or(Ok(None)))
                    };
                    let runtime = match &self.keys.handshakes {
                        Some(handshakes) => handshakes.incoming.runtime.clone(),
                        None => Handle::current(),
                    };
                    self.sorting.spawn_on(sorted, &runtime);
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// Completes the TLS handshake if the remote side starts one. Rejects a plaintext connection if TLS is
/// required.
async fn secure(keys: &Keys, stream: TcpStream) -> io::Result<Socket> {
    let mut first = [0];
    let refuse = |why: &str| Err(io::Error::new(io::ErrorKind::InvalidData, why));
    let Ok(peeked) = timeout(FIRST_BYTE_MAX, stream.peek(&mut first)).await else {
        return refuse("it said no hello");
    };
    let has_spoken = matches!(peeked, Ok(1));
    match (&keys.peers, first) {
        (Some((_, certified)), [TLS_HANDSHAKE]) => {
            let mut socket = Socket::accept(certified.tls.current(), stream);
            std::future::poll_fn(|cx| socket.poll_handshake(cx)).await.map(|_| socket)
        }
        (None, [TLS_HANDSHAKE]) => refuse("it speaks TLS, and highwater.peer.tls is none here"),
        (Some((Demand::Required, _)), _) if has_spoken => refuse(
            "it does not speak TLS, and highwater.peer.tls is required here; while other nodes have no TLS yet, set \
                 it to accepted",
        ),
        (Some((Demand::Required, _)), _) => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(Socket::plain(stream)),
    }
}

/// Authenticates the remote side if it starts the authentication exchange. Rejects a connection that does not
/// if authentication is required.
async fn log_in(keys: &Keys, stream: &mut Socket) -> io::Result<()> {
    let is_required = keys.login.as_ref().is_some_and(|login| login.demand == Demand::Required);
    match timeout(SILENCE_MAX, stream.begins_with(node_login::MAGIC)).await {
        Ok(Ok(true)) => NodeLogin::accept(keys.login.as_ref(), stream).await,
        _ if !is_required => Ok(()),
        Ok(Ok(false)) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "it does not authenticate, and highwater.peer.login is required here; while other nodes do not authenticate yet, set it \
             to accepted",
        )),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// Completes TLS and authentication on a new connection, and forwards an internal client to `client_sender`.
/// Returns the socket if the connection is not from an internal client.
async fn sort(
    keys: &Keys,
    stream: TcpStream,
    address: SocketAddr,
    visitors: mpsc::Sender<Arrived>,
) -> io::Result<Option<Socket>> {
    let mut stream = secure(keys, stream).await?;
    log_in(keys, &mut stream).await?;
    if !matches!(timeout(SILENCE_MAX, stream.begins_with(PREFACE)).await, Ok(Ok(true))) {
        return Ok(Some(stream));
    }
    // The preface has already arrived, and the send buffer of a new connection has space for the echo.
    let met = async {
        stream.read_exact(&mut [0; PREFACE.len()]).await?;
        stream.write_all(&PREFACE).await
    };
    if matches!(timeout(SILENCE_MAX, met).await, Ok(Ok(()))) {
        // If the queue is full, the connection closes and the client reconnects.
        let _ = visitors.try_send((stream, address));
    }
    Ok(None)
}

impl Listen for Visitors {
    type Stream = SendfileStream<Socket>;

    async fn accept(&mut self) -> io::Result<(Self::Stream, SocketAddr)> {
        match self.arrived.recv().await {
            Some((stream, address)) => Ok((SendfileStream::new(stream.adopted()?), address)),
            None => pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.door.local_addr())
    }
}

/// Dials other nodes for the peer transport, with TLS and authentication as configured.
#[derive(Debug)]
pub(crate) struct NodeDial(pub(crate) Arc<Keys>);

impl Dial for NodeDial {
    type Stream = SendfileStream<Socket>;

    async fn dial(&self, host: &str, port: u16) -> io::Result<Self::Stream> {
        let call = async |protocol| {
            self.0.call_node(protocol, Some(host), TcpDial::default().dial(host, port).await?).await
        };
        let called = call(self.0.protocol_of_calls()).await;
        // A controller that is also a broker has the same security requirements as this node, so the weaker
        // protocol is only the fallback.
        if let Err(error) = &called
            && let Some((controllers, protocol)) = &self.0.weaker_controllers
            && controllers.iter().any(|at| at.host == host && at.port == port)
            && (is_turned_away(error) || error.kind() == io::ErrorKind::Unsupported)
        {
            return call(*protocol).await.map(SendfileStream::new);
        }
        called.map(SendfileStream::new)
    }
}

/// Dials the brokers of the local cluster for a node's internal Kafka client, through their peer listeners.
#[derive(Clone, Debug)]
pub struct InnerDial {
    view: Arc<View>,
    /// The local address of this node's peer listener. The advertised address may not be reachable from this
    /// machine.
    here: SocketAddr,
    keys: Arc<Keys>,
    person: Option<Person>,
}

impl InnerDial {
    /// Creates a dialer for the internal clients of the node whose peer listener is bound to `peer_port`.
    pub const fn new(view: Arc<View>, peer_port: SocketAddr, keys: Arc<Keys>) -> Self {
        Self { view, keys, here: reachable(peer_port), person: None }
    }

    /// Makes the connections act with the permissions of `ui_user`. With `None`, they have all permissions.
    pub fn on_behalf_of(self, person: Option<Person>) -> Self {
        Self { person, ..self }
    }

    /// Connects to a peer listener and exchanges the preface that identifies an internal client.
    async fn meet(&self, host: &str, port: u16) -> io::Result<Socket> {
        let is_here = host.parse() == Ok(self.here.ip()) && port == self.here.port();
        let mut stream = self
            .keys
            .call_node(
                self.keys.protocol_of_calls(),
                (!is_here).then_some(host),
                TcpDial::default().dial(host, port).await?,
            )
            .await?;
        stream.write_all(&PREFACE).await?;
        let mut answer = [0; PREFACE.len()];
        stream.read_exact(&mut answer).await?;
        match answer == PREFACE {
            true => Ok(stream),
            false => Err(io::Error::new(io::ErrorKind::InvalidData, "no Highwater node listens there")),
        }
    }

    /// Returns the bootstrap address for an internal client: this node's own peer listener.
    pub const fn bootstrap(&self) -> SocketAddr {
        self.here
    }
}

impl Dial for InnerDial {
    type Stream = Socket;

    async fn dial(&self, host: &str, port: u16) -> io::Result<Socket> {
        let mut stream = self.reach(host, port).await?;
        if let Some(person) = &self.person {
            introduce(person, &mut stream).await?;
        }
        Ok(stream)
    }
}

/// Identifies the web UI user to the broker on a new connection. Fails if the user is subject to ACLs and the
/// broker does not confirm, because an older broker would serve the connection with all permissions.
async fn introduce(person: &Person, stream: &mut Socket) -> io::Result<()> {
    const ANSWER_BYTES_MAX: usize = 4096;
    stream.write_all(&person.introduction()).await?;
    stream.flush().await?;
    let length = stream.read_u32().await? as usize;
    if length > ANSWER_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "no Highwater node listens there"));
    }
    let mut answer = vec![0; length];
    stream.read_exact(&mut answer).await?;
    let has_all_permissions = person.user().is_none();
    if has_all_permissions || Person::is_accepted(answer) {
        return Ok(());
    }
    let why = "a broker runs an older release, which cannot check the ACLs of a user of the web UI: upgrade it, or log in with the \
         admin password";
    Err(io::Error::other(ClientError::Security(why.to_owned())))
}

impl InnerDial {
    async fn reach(&self, host: &str, port: u16) -> io::Result<Socket> {
        let Some((id, endpoints)) = broker_at(&self.view.image(), host, port) else {
            return self.meet(host, port).await;
        };
        if id == self.view.id() {
            return self.meet(&self.here.ip().to_string(), self.here.port()).await;
        }
        let (peer, others): (Vec<_>, Vec<_>) =
            endpoints.iter().partition(|at| at.listener.eq_ignore_ascii_case(PEER_LISTENER));
        let Some(peer) = peer.first() else { return self.meet(host, port).await };
        match self.meet(&peer.host, peer.port).await {
            Err(error)
                if is_turned_away(&error) && self.keys.peers.is_none() && self.keys.login.is_none() =>
            {
                // The broker may run a release whose peer listener does not serve clients. Try its advertised
                // client listeners.
                for at in others {
                    let dialed = timeout(CONNECT_MAX, TcpDial::default().dial(&at.host, at.port)).await;
                    if let Ok(Ok(stream)) = dialed {
                        return Ok(Socket::plain(stream));
                    }
                }
                Err(error)
            }
            met => met,
        }
    }
}

/// Returns the id and all endpoints of the broker that advertises `host:port` on any of its listeners.
fn broker_at(image: &MetadataImage, host: &str, port: u16) -> Option<(BrokerId, Vec<Endpoint>)> {
    let is_there = |at: &Endpoint| at.host == host && at.port == port;
    let (id, broker) = image.brokers().find(|(_, broker)| broker.endpoints.iter().any(is_there))?;
    Some((id, broker.endpoints.clone()))
}

/// Whether `error` means that the remote side accepted the connection and then closed it.
fn is_turned_away(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
    )
}

/// Returns the address at which this machine can connect to its own listener: a wildcard IP address becomes the
/// loopback address.
const fn reachable(at: SocketAddr) -> SocketAddr {
    let ip = match at.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    SocketAddr::new(ip, at.port())
}
