//! Fixtures for the peer transport tests: nodes that record their events, an in-memory network, and a raw peer
//! that sends arbitrary bytes.
#![allow(unreachable_pub, missing_debug_implementations, reason = "a part of the test, not an interface")]

use bytes::Bytes;
use highwater_client::{Dial, TcpDial};
use highwater_core::ids::BrokerId;
use highwater_core::transport::{
    FRAME_LENGTH_BYTES, Frame, FrameFormat, FrameKind, Hello, HelloReply, LinkEvent, LinkMessage, LocalPeer,
    PeerAddress, PeerHandler, PeerIdentity, PeerTransport, SendError, TrafficClass,
};
use highwater_net_tcp::peer::{PeerCounters, PeerCountersSnapshot, PeerOptions, TcpPeers, TcpPeersConfig};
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
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A frame, or a change in a peer's connectivity, that the transport delivered to a test node's handler.
#[derive(Debug, PartialEq, Eq)]
pub enum PeerEvent {
    Frame(PeerIdentity, TrafficClass, Frame),
    Link(BrokerId, LinkEvent),
}

struct EventRecorder(mpsc::UnboundedSender<PeerEvent>, Vec<PeerAddress>);

impl PeerHandler for EventRecorder {
    fn on_frame(&self, from: &PeerIdentity, class: TrafficClass, frame: Frame) {
        let _ = self.0.send(PeerEvent::Frame(*from, class, frame));
    }

    fn known_addresses(&self, _peer: BrokerId) -> Vec<PeerAddress> {
        self.1.clone()
    }

    fn on_link_event(&self, peer: BrokerId, link: LinkEvent) {
        let _ = self.0.send(PeerEvent::Link(peer, link));
    }
}

/// A node under test: a running peer transport, and a queue of the events that it has delivered.
pub struct TestNode {
    pub id: BrokerId,
    pub identity: PeerIdentity,
    pub address: PeerAddress,
    pub transport: Arc<dyn PeerTransport>,
    counters: Arc<PeerCounters>,
    events: mpsc::UnboundedReceiver<PeerEvent>,
    /// Keeps the handler alive, because the transport holds only a weak reference to it.
    _recorder: Arc<EventRecorder>,
}

/// The identity and transport options with which a test node starts.
#[derive(Clone)]
pub struct TestNodeConfig {
    pub id: i32,
    pub cluster_id: Option<&'static str>,
    pub incarnation: u8,
    pub directory: u8,
    /// The configured addresses of the node's peer.
    pub known_addresses: Vec<PeerAddress>,
    pub options: PeerOptions,
}

pub fn node_config(id: i32) -> TestNodeConfig {
    let options = PeerOptions {
        backoff_max: Duration::from_millis(50),
        rejection_backoff: Duration::from_millis(100),
        ..PeerOptions::default()
    };
    TestNodeConfig {
        id,
        cluster_id: Some("cluster"),
        incarnation: 1,
        directory: id as u8,
        known_addresses: Vec::new(),
        options,
    }
}

impl TestNodeConfig {
    fn identity(&self) -> PeerIdentity {
        PeerIdentity {
            id: BrokerId(self.id),
            incarnation: [self.incarnation; 16],
            directory_id: [self.directory; 16],
        }
    }

    /// Starts the node on a free loopback port.
    pub async fn start(self) -> TestNode {
        self.start_at("127.0.0.1:0".parse().expect("an address")).await
    }

    pub async fn start_at(self, address: SocketAddr) -> TestNode {
        let listener = TcpListen::bind(address, SocketOptions::default()).await.expect("the port is free");
        let bound = listener.local_addr().expect("it is bound");
        self.start_on(TcpDial::default(), listener, bound)
    }

    /// Starts the node with the given dialer and listener. `bound` is the listener's address.
    pub fn start_on<D: Dial, L: Listen>(self, dial: D, listener: L, bound: SocketAddr) -> TestNode {
        let (sender, events) = mpsc::unbounded_channel();
        let recorder = Arc::new(EventRecorder(sender, self.known_addresses.clone()));
        let counters = Arc::new(PeerCounters::default());
        let identity = self.identity();
        let address = PeerAddress { host: bound.ip().to_string(), port: bound.port() };
        let cluster_id = self.cluster_id.map(str::to_owned);
        let peers_config = TcpPeersConfig {
            local: LocalPeer { identity, cluster_id, address: Some(address.clone()) },
            handler: Arc::downgrade(&recorder) as Weak<dyn PeerHandler>,
            control: Handle::current(),
            bulk: Handle::current(),
            seed: self.id as u64,
            options: self.options,
            counters: counters.clone(),
        };
        let transport = TcpPeers::start(peers_config, dial, Some(listener));
        TestNode { id: identity.id, identity, address, transport, counters, events, _recorder: recorder }
    }
}

impl TestNode {
    pub fn add_peer(&self, other: &TestNode) {
        self.transport.set_address(other.id, Some(other.address.clone()));
    }

    pub fn socket_addr(&self) -> SocketAddr {
        SocketAddr::new(self.address.host.parse().expect("an address"), self.address.port)
    }

    pub fn send(&self, to: &TestNode, class: TrafficClass, frame: Frame) -> Result<(), SendError> {
        self.transport.try_send(to.id, class, frame)
    }

    /// Waits for the next frame or connectivity event that the transport delivers. Panics on timeout.
    pub async fn next_event(&mut self) -> PeerEvent {
        timeout(TEST_TIMEOUT, self.events.recv())
            .await
            .expect("an event arrives in time")
            .expect("the recorder is alive")
    }

    /// Waits for the next received frame, skipping connectivity events. Panics on timeout.
    pub async fn next_frame(&mut self) -> (PeerIdentity, TrafficClass, Frame) {
        loop {
            if let PeerEvent::Frame(from, class, frame) = self.next_event().await {
                return (from, class, frame);
            }
        }
    }

    /// Waits until the transport reports `event` for `peer`, skipping all other events.
    pub async fn wait_for_link_event(&mut self, peer: BrokerId, event: LinkEvent) {
        while self.next_event().await != PeerEvent::Link(peer, event) {}
    }

    /// Discards all events recorded so far.
    pub fn clear_events(&mut self) {
        while self.events.try_recv().is_ok() {}
    }

    pub fn counts(&self) -> PeerCountersSnapshot {
        self.counters.snapshot()
    }

    /// Waits until the transport's counters satisfy `condition`. Panics with `expectation` on timeout.
    pub async fn wait_for_counters(
        &self,
        expectation: &str,
        condition: impl Fn(&PeerCountersSnapshot) -> bool,
    ) {
        let wait = async {
            while !condition(&self.counts()) {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        if timeout(TEST_TIMEOUT, wait).await.is_err() {
            panic!("{expectation}: {:?}", self.counts());
        }
    }
}

/// Starts two nodes, and waits until each has dialed both of its connections (control and bulk) to the other.
pub async fn connected_pair() -> (TestNode, TestNode) {
    let (mut one, mut two) = (node_config(1).start().await, node_config(2).start().await);
    one.add_peer(&two);
    two.add_peer(&one);
    for node in [&mut one, &mut two] {
        node.wait_for_counters("two connections each way", |counts| counts.links_open() == 4).await;
        node.clear_events();
    }
    (one, two)
}

pub fn frame(text: &str) -> Frame {
    Frame::new(FrameKind::Quorum, 0, text.as_bytes().to_vec())
}

pub fn payload_frame(parts: Vec<Bytes>) -> Frame {
    Frame::with_payload(FrameKind::ReplicaFetchReply, 3, &b"head"[..], parts)
}

/// An in-memory network whose listeners are addressed by port. Each stream buffers 64 KiB.
#[derive(Clone, Default)]
pub struct MemoryNet {
    blackholed: Arc<Mutex<BTreeSet<u16>>>,
    listeners: Arc<Mutex<BTreeMap<u16, mpsc::UnboundedSender<DuplexStream>>>>,
}

pub struct MemoryListener {
    port: u16,
    incoming: mpsc::UnboundedReceiver<DuplexStream>,
}

impl MemoryNet {
    /// Makes every later dial to `port` hang instead of failing, and returns the port's address.
    pub fn blackhole(&self, port: u16) -> PeerAddress {
        self.blackholed.lock().unwrap().insert(port);
        PeerAddress { host: address(port).ip().to_string(), port }
    }

    pub fn listen(&self, port: u16) -> (MemoryListener, SocketAddr) {
        let (sender, incoming) = mpsc::unbounded_channel();
        self.listeners.lock().unwrap().insert(port, sender);
        (MemoryListener { port, incoming }, address(port))
    }
}

fn address(port: u16) -> SocketAddr {
    SocketAddr::new([10, 0, 0, 1].into(), port)
}

impl Dial for MemoryNet {
    type Stream = DuplexStream;

    async fn dial(&self, _host: &str, port: u16) -> io::Result<DuplexStream> {
        if self.blackholed.lock().unwrap().contains(&port) {
            std::future::pending::<()>().await;
        }
        let (dialer_end, listener_end) = tokio::io::duplex(64 << 10);
        let listener = self.listeners.lock().unwrap().get(&port).cloned();
        let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
        listener.send(listener_end).map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(dialer_end)
    }
}

impl Listen for MemoryListener {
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
pub struct RawPeer {
    pub stream: TcpStream,
}

impl RawPeer {
    pub async fn connect(node: &TestNode) -> Self {
        Self { stream: TcpStream::connect(node.socket_addr()).await.expect("the node is listening") }
    }

    /// Connects to `node`, sends a handshake message with the identity in `config`, and returns the connection
    /// and the node's reply.
    pub async fn handshake(
        node: &TestNode,
        config: &TestNodeConfig,
        class: TrafficClass,
    ) -> (Self, HelloReply) {
        let cluster_id = config.cluster_id.map(str::to_owned);
        let hello =
            LocalPeer { identity: config.identity(), cluster_id, address: None }.hello(node.id, class);
        Self::handshake_with(node, &hello).await
    }

    pub async fn handshake_with(node: &TestNode, hello: &Hello) -> (Self, HelloReply) {
        let mut raw_peer = Self::connect(node).await;
        raw_peer.send_raw(&hello.encode()).await;
        let reply = raw_peer.read_reply().await;
        (raw_peer, reply)
    }

    pub async fn send_raw(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.expect("the connection is open");
    }

    async fn read_reply(&mut self) -> HelloReply {
        let mut bytes = Vec::new();
        loop {
            if let Some((reply, ..)) = HelloReply::decode(&bytes).expect("a valid hello reply") {
                return reply;
            }
            let byte = timeout(TEST_TIMEOUT, self.stream.read_u8()).await.expect("a hello reply in time");
            bytes.push(byte.expect("a hello reply before the connection closes"));
        }
    }

    /// Reads the next frame, including the transport's own messages such as keep-alives. Returns `None` when
    /// the connection ends.
    pub async fn read_frame(&mut self) -> Option<Frame> {
        let length = timeout(TEST_TIMEOUT, self.stream.read_u32()).await.expect("a frame in time").ok()?;
        let mut bytes = vec![0; length as usize];
        self.stream.read_exact(&mut bytes).await.ok()?;
        Some(FrameFormat::V1.decode(bytes.into()).expect("a frame"))
    }

    /// Reads the transport's next own message (`LinkMessage`), skipping keep-alives. Returns `None` when the
    /// connection ends, and panics on any other kind of frame.
    pub async fn read_link_message(&mut self) -> Option<LinkMessage> {
        loop {
            let message = LinkMessage::decode(&self.read_frame().await?)
                .expect("a link message")
                .expect("a message type known to this release");
            if message != LinkMessage::KeepAlive {
                return Some(message);
            }
        }
    }

    /// Reads and discards bytes until the node closes the connection.
    pub async fn wait_until_closed(&mut self) {
        let mut rest = Vec::new();
        // A reset also counts as a close.
        let _ = timeout(TEST_TIMEOUT, self.stream.read_to_end(&mut rest))
            .await
            .expect("the connection closes in time");
    }
}

/// Returns the encoding of a frame without its length prefix.
pub fn frame_body(frame: &Frame) -> Bytes {
    FrameFormat::V1.encode(frame).slice(FRAME_LENGTH_BYTES..)
}
