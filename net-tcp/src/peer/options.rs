//! The limits and timeouts of connections between nodes.

use highwater_core::transport::TrafficClass;
use std::time::Duration;

/// The capacity of one connection's send queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLimits {
    /// The maximum number of queued frames.
    pub frames_max: usize,
    /// The maximum total size of the queued frames, in bytes. An empty queue accepts one frame of any size.
    pub bytes_max: u64,
}

/// The limits and timeouts of a peer transport.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerOptions {
    /// The timeout for establishing a connection. A partitioned network drops packets silently, and a new
    /// attempt then succeeds sooner than the kernel's increasingly rare retransmissions.
    pub connect_timeout: Duration,
    /// The timeout for receiving a peer's handshake message (the hello), or the reply to this node's.
    pub hello_timeout: Duration,
    /// A connection sends a keep-alive message after it has written nothing for this duration.
    pub keep_alive_interval: Duration,
    /// A connection is closed after it has received nothing, or its writes have stalled, for this duration.
    pub idle_timeout: Duration,
    /// The maximum time that a closing connection may spend on delivering its close reason to the peer.
    pub linger_timeout: Duration,
    /// The initial backoff between dial attempts. The backoff doubles up to `backoff_max`, and jitter is
    /// applied to each delay.
    pub backoff_min: Duration,
    /// The limit up to which the backoff between dial attempts doubles. It does not apply to
    /// `rejection_backoff`.
    pub backoff_max: Duration,
    /// The backoff after either node rejected the handshake for a reason that an operator has to fix.
    pub rejection_backoff: Duration,
    /// The age at which a connection counts as stable. When a stable connection ends, the dialer reconnects
    /// without backoff, unless `rejection_backoff` applies.
    pub stable_after: Duration,
    /// The maximum number of accepted connections that have not sent their handshake message yet. At the limit,
    /// a new connection evicts one of them.
    pub pending_connections_max: usize,
    /// The maximum number of accepted connections, summed over all peers.
    pub accepted_max: usize,
    /// The send queue limits of each control connection, which carries quorum messages, heartbeats and
    /// registration.
    pub control_queue: QueueLimits,
    /// The send queue limits of each bulk connection, which carries replication and forwarded requests.
    pub bulk_queue: QueueLimits,
    /// The size of a connection's write buffer, in bytes, at which the connection stops dequeuing frames from
    /// its send queue.
    pub write_bytes_max: u64,
    /// The maximum number of bytes requested from a socket in one read.
    pub read_bytes_max: usize,
}

impl Default for PeerOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(2),
            hello_timeout: Duration::from_secs(2),
            keep_alive_interval: Duration::from_secs(1),
            idle_timeout: Duration::from_secs(5),
            linger_timeout: Duration::from_millis(500),
            backoff_min: Duration::from_millis(20),
            backoff_max: Duration::from_millis(500),
            rejection_backoff: Duration::from_secs(3),
            stable_after: Duration::from_secs(1),
            pending_connections_max: 64,
            accepted_max: 2048,
            control_queue: QueueLimits { frames_max: 4096, bytes_max: 32 << 20 },
            bulk_queue: QueueLimits { frames_max: 4096, bytes_max: 64 << 20 },
            write_bytes_max: 1 << 20,
            read_bytes_max: 256 << 10,
        }
    }
}

impl PeerOptions {
    /// Returns the send queue limits for a connection of `class`.
    pub const fn queue_limits(&self, class: TrafficClass) -> QueueLimits {
        match class {
            TrafficClass::Control => self.control_queue,
            TrafficClass::Bulk => self.bulk_queue,
        }
    }
}
