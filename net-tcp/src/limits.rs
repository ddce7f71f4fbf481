//! All resource limits and timeouts of the server, with Kafka's defaults where Kafka has the same limit.

use highwater_core::config::QuotaWindow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// The resource limits and timeouts of a server and its connections. Some memory limits are soft: their fields
/// say when they may be exceeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerLimits {
    /// The maximum size of a request frame (`socket.request.max.bytes`). Bytes that the service's
    /// `RequestFilter` discards on arrival do not count.
    pub request_bytes_max: usize,
    /// The total memory that all connections may reserve for incoming large requests
    /// (`queued.max.request.bytes`). A request that exceeds it is admitted only when no other memory is
    /// reserved.
    pub request_memory_max: u64,
    /// How long a large request may take to arrive while other connections are waiting for request memory.
    /// After that, its connection is closed. If the request makes no progress, the connection is closed within
    /// a tenth of this time.
    pub long_request_time_max: Duration,
    /// The maximum number of requests per connection that are waiting for their response. At the limit, the
    /// connection stops reading.
    pub requests_in_flight_max: usize,
    /// The maximum size of completed but unsent responses per connection. At the limit, the connection stops
    /// reading and dispatching requests. A single response may exceed it.
    pub reply_bytes_unsent_max: u64,
    /// The size up to which a connection's read buffer doubles while pipelined small requests keep filling it.
    /// The buffer exceeds this size only for a larger request, or when requests queue up in the socket.
    pub read_buffer_bytes_max: usize,
    /// How long a connection may be idle, or stall in the middle of a frame, before it is closed
    /// (`connections.max.idle.ms`). A connection does not count as idle while the service is processing one of
    /// its requests.
    pub idle_max: Duration,
    /// How long a client may read no bytes of a pending response before its connection is closed.
    pub write_stall_max: Duration,
    /// How long a connection busy-polls for the next request of a client that sends each request immediately
    /// after the previous response. Zero disables busy-polling.
    pub lockstep_wait_max: Duration,
    /// The maximum number of connections that may busy-poll at the same time. Fixed when the server is created.
    pub lockstep_connections_max: usize,
    /// The maximum number of open connections (`max.connections`). At the limit, new connections wait in the
    /// listen backlog. If many of the open connections have not authenticated, the server evicts one of those
    /// to admit a new one.
    pub connections_max: usize,
    /// The maximum number of new connections per second. Above it, accepting is delayed
    /// (`max.connection.creation.rate`).
    pub connections_per_second_max: usize,
    /// The window over which the connection creation rate is measured (`quota.window.*`).
    pub connection_rate_window: QuotaWindow,
    /// Per-listener limits, by listener name. They apply in addition to the server-wide limits.
    pub listeners: BTreeMap<String, ListenerLimits>,
    /// The maximum number of open connections per IP address. At the limit, new connections are dropped
    /// (`max.connections.per.ip`).
    pub connections_per_ip_max: usize,
    /// Per-address overrides of [`ServerLimits::connections_per_ip_max`] (`max.connections.per.ip.overrides`).
    pub connections_per_ip_overrides: BTreeMap<IpAddr, usize>,
}

/// The connection limits of a single listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenerLimits {
    /// The maximum number of open connections on this listener (`listener.name.NAME.max.connections`). See
    /// [`ServerLimits::connections_max`].
    pub connections_max: usize,
    /// The maximum number of new connections per second on this listener
    /// (`listener.name.NAME.max.connection.creation.rate`). See [`ServerLimits::connections_per_second_max`].
    pub connections_per_second_max: usize,
}

impl Default for ListenerLimits {
    fn default() -> Self {
        Self { connections_max: UNLIMITED, connections_per_second_max: UNLIMITED }
    }
}

/// The value of a connection limit that means "no limit". It is Kafka's maximum and default for these settings.
pub(crate) const UNLIMITED: usize = i32::MAX as usize;

impl Default for ServerLimits {
    fn default() -> Self {
        Self {
            request_bytes_max: 100 << 20,
            request_memory_max: 256 << 20,
            // Matches how long clients wait for a response: the default of Kafka's `request.timeout.ms`.
            long_request_time_max: Duration::from_secs(30),
            requests_in_flight_max: 256,
            reply_bytes_unsent_max: 4 << 20,
            read_buffer_bytes_max: 64 << 10,
            idle_max: Duration::from_secs(600),
            write_stall_max: Duration::from_secs(600),
            lockstep_wait_max: Duration::ZERO,
            lockstep_connections_max: 0,
            connections_max: UNLIMITED,
            connections_per_second_max: UNLIMITED,
            connection_rate_window: QuotaWindow { count: 11, seconds: 1 },
            listeners: BTreeMap::new(),
            connections_per_ip_max: UNLIMITED,
            connections_per_ip_overrides: BTreeMap::new(),
        }
    }
}

impl ServerLimits {
    /// Returns the limits of the listener `name`. A listener without its own limits is unlimited.
    pub fn for_listener(&self, name: &str) -> ListenerLimits {
        self.listeners.get(name).copied().unwrap_or_default()
    }

    /// Returns the maximum number of open connections from `ip`: its entry in `connections_per_ip_overrides`,
    /// or else `connections_per_ip_max`.
    pub(crate) fn connections_max_for_ip(&self, ip: IpAddr) -> usize {
        self.connections_per_ip_overrides
            .get(&ip.to_canonical())
            .copied()
            .unwrap_or(self.connections_per_ip_max)
    }
}
