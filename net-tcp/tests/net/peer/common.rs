//! Fixtures for the peer transport tests: nodes that record their events, an in-memory network, and a raw peer
//! that sends arbitrary bytes.
#![allow(unreachable_pub, missing_debug_implementations, reason = "a part of the test, not an interface")]

use bytes::Bytes;
use highwater_client::{Dial, TcpDial};
use highwater_core::ids::BrokerId;
use highwater_core::transport::{
    Class, FRAME_LENGTH_BYTES, Format, Frame, FrameKind, Hello, HelloAnswer, LinkEvent, LocalPeer, Notice,
    PeerAddress, PeerHandler, PeerIdentity, PeerTransport, SendError,
};
use highwater_net_tcp::peer::{PeerCounters, PeerCountersSnapshot, PeerOptions, PeerParts, TcpPeers};
use highwater_net_tcp::{Listen, SocketOptions, TcpListen};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// The timeout for every wait in these tests. It is long enough that reaching it means failure.
const PATIENCE: Duration = Duration::from_secs(20);

/// A frame or link event that the transport delivered to a test node's handler.
#[derive(Debug, PartialEq, Eq)]
pub enum Heard {
    Frame(PeerIdentity, Class, Frame),
    Link(BrokerId, LinkEvent),
}

struct Ear(mpsc::UnboundedSender<Heard>);

impl PeerHandler for Ear {
    fn received(&self, from: &PeerIdentity, class: Class, frame: Frame) {
        let _ = self.0.send(Heard::Frame(*from, class, frame));
    }

    fn link(&self, peer: BrokerId, link: LinkEvent) {
        let _ = self.0.send(Heard::Link(peer, link));
    }
}

/// A node under test: a running peer transport, and a queue of the events that it has delivered.
pub struct Node {
    pub id: BrokerId,
    pub identity: PeerIdentity,
    pub address: PeerAddress,
    pub peers: Arc<dyn PeerTransport>,
    counters: Arc<PeerCounters>,
    heard: mpsc::UnboundedReceiver<Heard>,
    /// Keeps the handler alive, because the transport holds only a weak reference to it.
    _ear: Arc<Ear>,
}

/// The identity and transport options with which a test node starts.
#[derive(Clone)]
pub struct NodePlan {
    pub id: i32,
    pub cluster_id: Option<&'static str>,
    pub incarnation: u8,
    pub directory: u8,
    pub options: PeerOptions,
}

pub fn plan(id: i32) -> NodePlan {
    let options = PeerOptions {
        backoff_max: Duration::from_millis(50),
        refused_backoff: Duration::from_millis(100),
        ..PeerOptions::default()
    };
    NodePlan { id, cluster_id: Some("cluster"), incarnation: 1, directory: id as u8, options }
}

impl NodePlan {
    fn identity(&self) -> PeerIdentity {
        PeerIdentity {
            id: BrokerId(self.id),
            incarnation: [self.incarnation; 16],
            directory_id: [self.directory; 16],
        }
    }

    /// Starts the node on a free loopback port.
    pub async fn start(self) -> Node {
        self.start_at("127.0.0.1:0".parse().expect("an address")).await
    }

    pub async fn start_at(self, address: SocketAddr) -> Node {
        let listener = TcpListen::bind(address, SocketOptions::default()).await.expect("the port is free");
        let bound = listener.local_addr().expect("it is bound");
        self.start_on(TcpDial::default(), listener, bound)
    }

    /// Starts the node with the given dialer and listener. `bound` is the listener's address.
    pub fn start_on<D: Dial, L: Listen>(self, dial: D, listener: L, bound: SocketAddr) -> Node {
        let (sender, heard) = mpsc::unbounded_channel();
        let ear = Arc::new(Ear(sender));
        let counters = Arc::new(PeerCounters::default());
        let identity = self.identity();
        let address = PeerAddress { host: bound.ip().to_string(), port: bound.port() };
        let cluster_id = self.cluster_id.map(str::to_owned);
        let parts = PeerParts {
            local: LocalPeer { identity, cluster_id, address: Some(address.clone()) },
            handler: Arc::downgrade(&ear) as Weak<dyn PeerHandler>,
            control: Handle::current(),
            bulk: Handle::current(),
            seed: self.id as u64,
            options: self.options,
            counters: counters.clone(),
        };
        let peers = TcpPeers::start(parts, dial, Some(listener));
        Node { id: identity.id, identity, address, peers, counters, heard, _ear: ear }
    }
}

impl Node {
    pub fn knows(&self, other: &Node) {
        self.peers.set_address(other.id, Some(other.address.clone()));
    }

    pub fn socket(&self) -> SocketAddr {
        SocketAddr::new(self.address.host.parse().expect("an address"), self.address.port)
    }

    pub fn send(&self, to: &Node, class: Class, frame: Frame) -> Result<(), SendError> {
        self.peers.try_send(to.id, class, frame)
    }

    /// Waits for the next frame or link event.
    pub async fn hears(&mut self) -> Heard {
        timeout(PATIENCE, self.heard.recv())
            .await
            .expect("an event arrives in time")
            .expect("the recorder is alive")
    }

    /// Waits for the next received frame, skipping link events.
    pub async fn hears_frame(&mut self) -> (PeerIdentity, Class, Frame) {
        loop {
            if let Heard::Frame(from, class, frame) = self.hears().await {
                return (from, class, frame);
            }
        }
    }

    /// Waits until the transport reports `event` for `peer`, skipping all other events.
    pub async fn hears_link(&mut self, peer: BrokerId, event: LinkEvent) {
        while self.hears().await != Heard::Link(peer, event) {}
    }

    /// Discards all events recorded so far.
    pub fn forget(&mut self) {
        while self.heard.try_recv().is_ok() {}
    }

    pub fn counts(&self) -> PeerCountersSnapshot {
        self.counters.snapshot()
    }

    /// Waits until the transport's counters satisfy `condition`. Panics with `expectation` on timeout.
    pub async fn counts_until(&self, what: &str, holds: impl Fn(&PeerCountersSnapshot) -> bool) {
        let looking = async {
            while !holds(&self.counts()) {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        if timeout(PATIENCE, looking).await.is_err() {
            panic!("{what}: {:?}", self.counts());
        }
    }
}

/// Starts two nodes, and waits until each has dialed both of its connections to the other.
pub async fn pair() -> (Node, Node) {
    let (mut one, mut two) = (plan(1).start().await, plan(2).start().await);
    one.knows(&two);
    two.knows(&one);
    for node in [&mut one, &mut two] {
        node.counts_until("two connections each way", |counts| counts.links_open() == 4).await;
        node.forget();
    }
    (one, two)
}

pub fn frame(text: &str) -> Frame {
    Frame::new(FrameKind::Quorum, 0, text.as_bytes().to_vec())
}

pub fn payload(parts: Vec<Bytes>) -> Frame {
    Frame::with_payload(FrameKind::ReplicaFetchReply, 3, &b"head"[..], parts)
}

/// An in-memory network whose listeners are addressed by port. Each stream buffers 64 KiB.
#[derive(Clone, Default)]
pub struct MemoryNet {
    silent: Arc<Mutex<BTreeSet<u16>>>,
    listeners: Arc<Mutex<BTreeMap<u16, mpsc::UnboundedSender<DuplexStream>>>>,
}

pub struct MemoryListen {
    port: u16,
    incoming: mpsc::UnboundedReceiver<DuplexStream>,
}

impl MemoryNet {
    /// Makes every later dial to `port` hang instead of failing, and returns the port's address.
    pub fn silence(&self, port: u16) -> PeerAddress {
        self.silent.lock().unwrap().insert(port);
        PeerAddress { host: address(port).ip().to_string(), port }
    }

    pub fn listen(&self, port: u16) -> (MemoryListen, SocketAddr) {
        let (sender, incoming) = mpsc::unbounded_channel();
        self.listeners.lock().unwrap().insert(port, sender);
        (MemoryListen { port, incoming }, address(port))
    }
}

fn address(port: u16) -> SocketAddr {
    SocketAddr::new([10, 0, 0, 1].into(), port)
}

impl Dial for MemoryNet {
    type Stream = DuplexStream;

    async fn dial(&self, _host: &str, port: u16) -> io::Result<DuplexStream> {
        if self.silent.lock().unwrap().contains(&port) {
            std::future::pending::<()>().await;
        }
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        let listener = self.listeners.lock().unwrap().get(&port).cloned();
        let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
        listener.send(theirs).map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(ours)
    }
}

impl Listen for MemoryListen {
    type Stream = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
        match self.incoming.recv().await {
            Some(stream) => Ok((stream, address(1))),
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(address(self.port))
    }
}

/// A fake peer on a plain TCP stream. It sends only the bytes that the test specifies, and no keep-alives.
pub struct Caller {
    pub stream: TcpStream,
}

impl Caller {
    pub async fn connect(node: &Node) -> Self {
        Self { stream: TcpStream::connect(node.socket()).await.expect("the node is listening") }
    }

    /// Connects to `node`, sends a hello with the identity in `config`, and returns the connection and the
    /// reply.
    pub async fn hello(node: &Node, plan: &NodePlan, class: Class) -> (Self, HelloAnswer) {
        let cluster_id = plan.cluster_id.map(str::to_owned);
        let hello = LocalPeer { identity: plan.identity(), cluster_id, address: None }.hello(node.id, class);
        Self::say_hello(node, &hello).await
    }

    pub async fn say_hello(node: &Node, hello: &Hello) -> (Self, HelloAnswer) {
        let mut caller = Self::connect(node).await;
        caller.say(&hello.encode()).await;
        let answer = caller.answer().await;
        (caller, answer)
    }

    pub async fn say(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.expect("the connection is open");
    }

    async fn answer(&mut self) -> HelloAnswer {
        let mut bytes = Vec::new();
        loop {
            if let Some((answer, ..)) = HelloAnswer::decode(&bytes).expect("a valid hello reply") {
                return answer;
            }
            let byte = timeout(PATIENCE, self.stream.read_u8()).await.expect("a hello reply in time");
            bytes.push(byte.expect("a hello reply before the connection closes"));
        }
    }

    /// Reads the next frame, including link messages. Returns `None` when the connection ends.
    pub async fn frame(&mut self) -> Option<Frame> {
        let length = timeout(PATIENCE, self.stream.read_u32()).await.expect("a frame in time").ok()?;
        let mut bytes = vec![0; length as usize];
        self.stream.read_exact(&mut bytes).await.ok()?;
        Some(Format::V1.decode(bytes.into()).expect("a frame"))
    }

    /// Reads the next link message other than a keep-alive. Returns `None` when the connection ends.
    pub async fn notice(&mut self) -> Option<Notice> {
        loop {
            let notice = Notice::decode(&self.frame().await?).expect("a link message").expect("a message type known to this release");
            if notice != Notice::KeepAlive {
                return Some(notice);
            }
        }
    }

    /// Reads and discards bytes until the node closes the connection.
    pub async fn is_closed(&mut self) {
        let mut rest = Vec::new();
        // A reset also counts as a close.
        let _ = timeout(PATIENCE, self.stream.read_to_end(&mut rest)).await.expect("the connection closes in time");
    }
}

/// Returns the encoding of a frame without its length prefix.
pub fn content(frame: &Frame) -> Bytes {
    Format::V1.encode(frame).slice(FRAME_LENGTH_BYTES..)
}
