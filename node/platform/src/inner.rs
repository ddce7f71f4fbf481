//! The node's own clients: they reach every broker at the port where nodes reach each other.
//!
//! ```text
//!  page, lag of groups ─▶ InnerDial ─PREFACE─▶ the peer listener of a node ─▶ Junction ─▶ Visitors ─▶ its server for clients
//!                                                     another node ─hello─▶    └──────▶ the transport
//! ```
//!
//! They speak Kafka's protocol as every client does. But what `advertised.listeners` tells clients may be good for another
//! network only, such as `localhost` outside of a container. The peer listener is known to work: without it there would be
//! no cluster. Its name among listeners is [`PEER_LISTENER`], so the metadata send such a client from one peer port to the next.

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

/// What a client says first at a peer listener, which says it back. No hello of a node begins so, and no request of Kafka's.
const PREFACE: [u8; 4] = *b"KFK1";

/// How long a new connection may be silent: as long as a node waits for the answer to its hello.
const FIRST_BYTE_MAX: Duration = Duration::from_secs(2);

/// How long it may then take to say what it is. The transport decides about those that take longer.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// How long another address of a broker is tried.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// The first byte of a handshake of TLS.
const TLS_HANDSHAKE: u8 = 0x16;

type Arrived = (Socket, SocketAddr);

/// The peer listener for the transport: clients are sent on to [`Visitors`].
#[derive(Debug)]
pub(crate) struct Junction {
    listener: TcpListen,
    /// Bounds the connections in `sorting`.
    lobby: Arc<Lobby>,
    /// Each answers with the connection if it is the transport's.
    sorting: JoinSet<(SocketAddr, io::Result<Option<Socket>>)>,
    keys: Arc<Keys>,
    refusals: Notices<String>,
    started: std::time::Instant,
    visitors: mpsc::Sender<Arrived>,
}

/// The clients that come to the peer listener, as a listener of their own.
#[derive(Debug)]
pub struct Visitors {
    arrived: mpsc::Receiver<Arrived>,
    door: PeerListener,
}

/// Where the clients go that come to this door, and what hears of them.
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

/// Completes TLS if the other side begins it. Nobody gets past without, where it is required.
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

/// Lets the other side log in if it wants to. Nobody gets past without, where it is required.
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

/// Sends a client on; gives back whoever is none.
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
    // It is there, and the buffer of a new connection has room for the answer.
    let met = async {
        stream.read_exact(&mut [0; PREFACE.len()]).await?;
        stream.write_all(&PREFACE).await
    };
    if matches!(timeout(SILENCE_MAX, met).await, Ok(Ok(()))) {
        // With too many before it, it is closed, and comes again.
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

/// Connects a node's transport to the others.
#[derive(Debug)]
pub(crate) struct NodeDial(pub(crate) Arc<Keys>);

impl Dial for NodeDial {
    type Stream = SendfileStream<Socket>;

    async fn dial(&self, host: &str, port: u16) -> io::Result<Self::Stream> {
        let call = async |protocol| {
            self.0.call_node(protocol, Some(host), TcpDial::default().dial(host, port).await?).await
        };
        let called = call(self.0.protocol_of_calls()).await;
        // A controller that is also a broker demands all that this node does, so that is tried first.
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

/// Connects a node's own client to the brokers of its cluster.
#[derive(Clone, Debug)]
pub struct InnerDial {
    view: Arc<View>,
    /// The node's own peer listener. What others are told may not lead back here.
    here: SocketAddr,
    keys: Arc<Keys>,
    person: Option<Person>,
}

impl InnerDial {
    /// For the clients of a node whose peer listener is at `peer_port`.
    pub const fn new(view: Arc<View>, peer_port: SocketAddr, keys: Arc<Keys>) -> Self {
        Self { view, keys, here: reachable(peer_port), person: None }
    }

    /// The same with the permissions of this person, if one is given.
    pub fn on_behalf_of(self, person: Option<Person>) -> Self {
        Self { person, ..self }
    }

    /// Connects to a peer listener as a client.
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

    /// The broker to ask first: this one.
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

/// Names the person on a new connection. A broker that does not understand would serve it with all permissions.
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
                // A release without this listener for clients: one of those that clients are told of may do.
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

/// Which broker has this address on any of its listeners, and where it is on all of them.
fn broker_at(image: &MetadataImage, host: &str, port: u16) -> Option<(BrokerId, Vec<Endpoint>)> {
    let is_there = |at: &Endpoint| at.host == host && at.port == port;
    let (id, broker) = image.brokers().find(|(_, broker)| broker.endpoints.iter().any(is_there))?;
    Some((id, broker.endpoints.clone()))
}

/// Whether somebody was there and closed the connection.
fn is_turned_away(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
    )
}

/// Where this machine reaches a listener of its own.
const fn reachable(at: SocketAddr) -> SocketAddr {
    let ip = match at.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    SocketAddr::new(ip, at.port())
}
