//! Simulated connections: madsim's TCP with added connection resets and network partitions. A node whose disk
//! is frozen (persists no further writes) counts as already crashed, and sends nothing.
//!
//! A reset happens at a flush: the written bytes are lost and both sides see an error. Either a request is lost
//! before it arrives, or its response is lost after the request took effect.
//!
//! A link is blocked in one direction at a time. Data sent over a blocked link is delayed, as if TCP were
//! retransmitting it, and arrives when the link is unblocked. Connecting hangs, because a handshake needs both
//! directions. madsim's own partitions would reject new connections immediately and let an end of stream
//! through, so a node could never mistake a silent peer for a dead one.
//!
//! `forwarding` stalls or resets the one connection that carries a chosen request between two nodes.

mod forwarding;

use crate::shared::disk::SimDisk;
use crate::shared::request_coverage::RequestCoverage;
use crate::shared::rng::Rng;
use crate::shared::scenario::{LateRequestFaultKind, RequestCopy};
use crate::whole::client::BROKER_PORT;
use crate::whole::machine::INTERNAL_CLIENT_PORT;
use bytes::Bytes;
use forwarding::{FlushOutcome, ForwardingFaults, PeerFlush};
use highwater_client::Dial;
use highwater_core::sorted::SortedSet;
use highwater_net_tcp::{Listen, SocketOptions, Stream, TcpListen};
use parking_lot::{Mutex, MutexGuard};
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The network faults between machines, shared by all connections of a run.
#[derive(Debug)]
pub struct NetFaults {
    state: Mutex<NetFaultState>,
    /// The number of reads, on any connection, that returned data.
    data_read_count: AtomicU64,
}

#[derive(Debug)]
struct NetFaultState {
    rng: Rng,
    reset_permille: u32,
    /// The blocked links, as pairs of sender and receiver.
    blocked_links: SortedSet<(IpAddr, IpAddr)>,
    /// The machine whose peer port is behind a firewall.
    firewalled: Option<IpAddr>,
    /// The wakers of the tasks that wait for a link to be unblocked.
    blocked_tasks: Vec<Waker>,
    request_coverage: RequestCoverage,
    forwarding: ForwardingFaults,
}

impl NetFaults {
    /// Creates a network in which each flush resets its connection with probability `reset_permille`, in
    /// thousandths.
    pub fn new(rng: Rng, reset_permille: u32) -> Arc<Self> {
        let state = NetFaultState {
            rng,
            reset_permille,
            blocked_links: SortedSet::new(),
            firewalled: None,
            blocked_tasks: Vec::new(),
            request_coverage: RequestCoverage::default(),
            forwarding: ForwardingFaults::default(),
        };
        Arc::new(Self { state: Mutex::new(state), data_read_count: AtomicU64::new(0) })
    }

    /// Blocks all traffic from `from` to `to`.
    pub fn block_link(&self, from: IpAddr, to: IpAddr) {
        self.state().blocked_links.insert((from, to));
    }

    /// Unblocks traffic from `from` to `to`, so that the delayed data arrives.
    pub fn unblock_link(&self, from: IpAddr, to: IpAddr) {
        self.state().blocked_links.remove(&(from, to));
        self.wake_blocked_tasks();
    }

    /// Resets the connections that other nodes have dialed to `machine`, and makes their new attempts hang. The
    /// machine's own connections and those of clients still work.
    pub(crate) fn set_firewalled(&self, machine: Option<IpAddr>) {
        self.state().firewalled = machine;
    }

    /// Unblocks all links.
    pub fn unblock_all(&self) {
        self.state().blocked_links.clear();
        self.wake_blocked_tasks();
    }

    /// Whether connections are still reset at random.
    pub fn has_resets(&self) -> bool {
        self.state().reset_permille > 0
    }

    /// Ends all network faults: disables resets and unblocks all links.
    pub fn heal(&self) {
        self.state().reset_permille = 0;
        self.unblock_all();
    }

    /// Arms a fault for the next request that any node forwards and that contains `marker`.
    pub(crate) fn arm_forwarding_fault(&self, kind: LateRequestFaultKind, copy: RequestCopy, marker: String) {
        self.state().forwarding.arm(kind, copy, marker);
    }

    /// Ends the armed fault, so that the delayed data arrives. Returns whether the fault was injected.
    pub(crate) fn disarm_forwarding_fault(&self) -> bool {
        let was_injected = self.state().forwarding.disarm();
        self.wake_blocked_tasks();
        was_injected
    }

    /// Returns the number of schema registry requests that the node at `node` has forwarded.
    pub(crate) fn forwarded_registry_requests(&self, node: IpAddr) -> u64 {
        self.state().forwarding.registry_request_count(node)
    }

    /// Returns the number of reads, on all simulated connections, that returned data. It approximates the
    /// number of messages, because the bytes of one flush arrive together.
    pub fn data_read_count(&self) -> u64 {
        self.data_read_count.load(Ordering::Relaxed)
    }

    /// Returns the record of which request variants the clients have sent.
    pub fn request_coverage(&self) -> RequestCoverage {
        self.state().request_coverage.clone()
    }

    fn state(&self) -> MutexGuard<'_, NetFaultState> {
        self.state.lock()
    }

    fn wake_blocked_tasks(&self) {
        let blocked_tasks = std::mem::take(&mut self.state().blocked_tasks);
        blocked_tasks.into_iter().for_each(Waker::wake);
    }

    fn should_reset(&self) -> bool {
        let mut state = self.state();
        let permille = state.reset_permille;
        permille > 0 && state.rng.happens(permille)
    }

    fn is_blocked(&self, from: IpAddr, to: IpAddr) -> bool {
        self.state().blocked_links.contains(&(from, to))
    }

    /// Returns whether the link from `from` to `to` is blocked. If so, registers the task to be woken when any
    /// link is unblocked.
    fn register_if_blocked(&self, from: IpAddr, to: IpAddr, cx: &Context<'_>) -> bool {
        let mut state = self.state();
        let is_blocked = state.blocked_links.contains(&(from, to));
        if is_blocked {
            state.blocked_tasks.push(cx.waker().clone());
        }
        is_blocked
    }

    /// Returns whether the connection that `dialer` opened is stalled. If so, registers the task to be woken
    /// when the stall ends.
    fn register_if_stalled(&self, dialer: SocketAddr, cx: &Context<'_>) -> bool {
        let mut state = self.state();
        let is_stalled = state.forwarding.is_stalled(dialer);
        if is_stalled {
            state.blocked_tasks.push(cx.waker().clone());
        }
        is_stalled
    }

    /// Waits until the link between two machines is unblocked in both directions.
    async fn wait_until_connected(&self, first: IpAddr, second: IpAddr) {
        let is_open = |cx: &Context<'_>| {
            !self.register_if_blocked(first, second, cx) && !self.register_if_blocked(second, first, cx)
        };
        poll_fn(|cx| if is_open(cx) { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}

/// The role of one end of a connection.
#[derive(Clone, Copy, Debug)]
enum StreamEnd {
    /// The end that a node has accepted from the given address.
    Accepted(SocketAddr),
    /// The end that sends Kafka requests to a plaintext listener. The requests count for request coverage.
    Client,
    /// The end, with the given local address, that a node has dialed to a peer.
    Peer(SocketAddr),
    /// The end that a client has dialed to another listener.
    Other,
}

/// One end of a simulated TCP connection, subject to the run's network faults.
#[derive(Debug)]
pub struct SimStream {
    inner: TcpStream,
    faults: Arc<NetFaults>,
    /// The IP address of this end of the connection.
    local_ip: IpAddr,
    remote_ip: IpAddr,
    /// The node's disk, or `None` if a client owns this end. A frozen disk (one that persists no further
    /// writes) simulates a crash that has already happened, so the stream then discards everything written to
    /// it.
    disk: Option<SimDisk>,
    unsent: Vec<u8>,
    is_reset: bool,
    end: StreamEnd,
}

impl SimStream {
    fn reset(&mut self) -> io::Error {
        self.is_reset = true;
        io::ErrorKind::ConnectionReset.into()
    }

    /// Counts the requests among the bytes that this end flushes, and applies the armed forwarding fault.
    fn inspect(&self, bytes: &Bytes) -> FlushOutcome {
        let mut state = self.faults.state();
        match self.end {
            StreamEnd::Client => {
                state.request_coverage.count(bytes).expect("a client flushes complete requests");
                FlushOutcome::Send
            }
            StreamEnd::Peer(_) if state.firewalled == Some(self.remote_ip) => FlushOutcome::Reset,
            StreamEnd::Peer(sender) => {
                state.forwarding.inspect(PeerFlush { sender, receiver: self.remote_ip, bytes })
            }
            StreamEnd::Accepted(_) | StreamEnd::Other => FlushOutcome::Send,
        }
    }

    /// Whether the link is blocked in either direction, so that this end cannot learn that the peer has closed
    /// the connection.
    fn is_partitioned(&self) -> bool {
        self.faults.is_blocked(self.local_ip, self.remote_ip)
            || self.faults.is_blocked(self.remote_ip, self.local_ip)
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if self.faults.register_if_blocked(self.remote_ip, self.local_ip, cx) {
            return Poll::Pending;
        }
        if let StreamEnd::Accepted(dialer) = self.end
            && self.faults.register_if_stalled(dialer, cx)
        {
            return Poll::Pending;
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut self.inner).poll_read(cx, buf);
        if buf.filled().len() > before {
            self.faults.data_read_count.fetch_add(1, Ordering::Relaxed);
        }
        read
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(mut self: Pin<&mut Self>, _cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.is_reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        self.unsent.extend_from_slice(buf);
        Poll::Ready(Ok(buf.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.is_reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if this.unsent.is_empty() {
            return Poll::Ready(Ok(()));
        }
        if this.disk.as_ref().is_some_and(SimDisk::is_frozen) {
            this.unsent.clear();
            return Poll::Ready(Ok(()));
        }
        if this.faults.should_reset() {
            return Poll::Ready(Err(this.reset()));
        }
        // madsim's stream accepts a write of any size, and sends the data when flushed.
        let unsent = Bytes::from(std::mem::take(&mut this.unsent));
        if this.inspect(&unsent) == FlushOutcome::Reset {
            return Poll::Ready(Err(this.reset()));
        }
        match Pin::new(&mut this.inner).poll_write(cx, &unsent) {
            Poll::Ready(Ok(n)) => assert_eq!(n, unsent.len(), "the simulated stream is never full"),
            other => return other.map_ok(|_| ()),
        }
        match Pin::new(&mut this.inner).poll_flush(cx) {
            // madsim reports a closed peer even across a blocked link, so hide the error.
            Poll::Ready(Err(_)) if this.is_partitioned() => Poll::Ready(Ok(())),
            flushed => flushed,
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

impl Stream for SimStream {}

/// A node's TCP listener on the simulated network.
#[derive(Debug)]
pub struct SimListen {
    inner: TcpListen,
    faults: Arc<NetFaults>,
    local_ip: IpAddr,
    disk: SimDisk,
}

impl SimListen {
    /// Binds a listener for one process of a node. Accepted streams stop sending once `disk` is frozen
    /// (persists no further writes), because the node then counts as crashed.
    pub async fn bind(addr: SocketAddr, faults: Arc<NetFaults>, disk: SimDisk) -> io::Result<Self> {
        let inner = TcpListen::bind(addr, SocketOptions::default()).await?;
        Ok(Self { inner, faults, local_ip: addr.ip(), disk })
    }
}

impl Listen for SimListen {
    type Stream = SimStream;

    async fn accept(&mut self) -> io::Result<(SimStream, SocketAddr)> {
        let (inner, peer) = self.inner.accept().await?;
        let stream = SimStream {
            inner,
            faults: self.faults.clone(),
            local_ip: self.local_ip,
            remote_ip: peer.ip(),
            disk: Some(self.disk.clone()),
            unsent: Vec::new(),
            is_reset: false,
            end: StreamEnd::Accepted(peer),
        };
        Ok((stream, peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

/// Opens outgoing connections from one machine over the simulated network.
#[derive(Clone, Debug)]
pub struct SimDial {
    /// The network faults that apply to the connections.
    pub faults: Arc<NetFaults>,
    /// The IP address of the connecting machine.
    pub local_ip: IpAddr,
    /// The disk of the connecting node, or `None` for a client. Connections stop sending once the disk is
    /// frozen (persists no further writes), because the node then counts as crashed.
    pub disk: Option<SimDisk>,
}

impl Dial for SimDial {
    type Stream = SimStream;

    async fn dial(&self, host: &str, port: u16) -> io::Result<SimStream> {
        let remote_ip = host.parse::<IpAddr>().map_err(|_| io::ErrorKind::InvalidInput)?;
        self.faults.wait_until_connected(self.local_ip, remote_ip).await;
        let is_firewalled = self.faults.state().firewalled == Some(remote_ip);
        if is_firewalled && port != BROKER_PORT && self.disk.is_some() {
            return std::future::pending().await;
        }
        let inner = TcpStream::connect(SocketAddr::new(remote_ip, port)).await?;
        let end = match (port, &self.disk) {
            (BROKER_PORT, _) => StreamEnd::Client,
            (INTERNAL_CLIENT_PORT, _) | (_, None) => StreamEnd::Other,
            (_, Some(_)) => StreamEnd::Peer(SocketAddr::new(self.local_ip, inner.local_addr()?.port())),
        };
        Ok(SimStream {
            inner,
            faults: self.faults.clone(),
            local_ip: self.local_ip,
            remote_ip,
            disk: self.disk.clone(),
            unsent: Vec::new(),
            is_reset: false,
            end,
        })
    }
}
