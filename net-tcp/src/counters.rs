//! Connection and traffic counters for metrics. Each server owns its counters; they are never process-wide.

use crate::close::CloseReason;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The cumulative connection and traffic counters of one server. Read them with [`ServerCounters::snapshot`].
#[derive(Debug, Default)]
pub struct ServerCounters {
    pub(crate) connections_accepted: AtomicU64,
    pub(crate) connections_refused: AtomicU64,
    pub(crate) connections_throttled: AtomicU64,
    pub(crate) accept_errors: AtomicU64,
    pub(crate) handshakes_failed: AtomicU64,
    pub(crate) bytes_in: AtomicU64,
    pub(crate) bytes_out: AtomicU64,
    pub(crate) requests: AtomicU64,
    pub(crate) batches: AtomicU64,
    pub(crate) replies: AtomicU64,
    pub(crate) throttles: AtomicU64,
    closed: [AtomicU64; CloseReason::KINDS],
}

/// A point-in-time copy of a server's connection and traffic counters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CountersSnapshot {
    /// The number of connections that were admitted and given a task.
    pub connections_accepted: u64,
    /// The number of connections dropped on accept because of `max.connections.per.ip`.
    pub connections_refused: u64,
    /// The number of connections closed because their IP address exceeded its connection rate.
    pub connections_throttled: u64,
    /// The number of failed accept calls, for example because of too many open files.
    pub accept_errors: u64,
    /// Bytes read from clients.
    pub bytes_in: u64,
    /// Bytes written to clients.
    pub bytes_out: u64,
    /// The number of client requests that the request handler (`Service`) has taken for processing.
    pub requests: u64,
    /// The number of calls in which the request handler (`Service`) took at least one request. The ratio of
    /// `requests` to this count shows how well clients pipeline.
    pub batches: u64,
    /// The number of replies collected for writing, including those that send no response.
    pub replies: u64,
    /// The number of replies that throttled their client, so that its connection paused reading (KIP-219).
    pub throttles: u64,
    /// The number of closed connections per reason, indexed by [`CloseReason::kind`].
    pub closed: [u64; CloseReason::KINDS],
}

impl CountersSnapshot {
    /// Returns the number of connections that closed with the same `CloseReason` variant as `reason`.
    pub fn closed_for(&self, reason: &CloseReason) -> u64 {
        self.closed[reason.kind()]
    }

    /// Returns the number of connections that were open at the time of the snapshot.
    pub fn connections_open(&self) -> u64 {
        self.connections_accepted.saturating_sub(self.closed.iter().sum())
    }
}

impl ServerCounters {
    /// Returns the number of TLS handshakes that failed with a protocol error (`InvalidData`). Other I/O errors
    /// during a handshake, such as a reset connection, do not count.
    pub fn handshakes_failed(&self) -> u64 {
        self.handshakes_failed.load(Relaxed)
    }

    pub(crate) fn count_closed(&self, reason: &CloseReason) {
        self.closed[reason.kind()].fetch_add(1, Relaxed);
    }

    /// Returns the current values of the counters. Each value is exact, but they are not read atomically as a
    /// set.
    pub fn snapshot(&self) -> CountersSnapshot {
        CountersSnapshot {
            closed: std::array::from_fn(|kind| self.closed[kind].load(Relaxed)),
            connections_accepted: self.connections_accepted.load(Relaxed),
            connections_refused: self.connections_refused.load(Relaxed),
            connections_throttled: self.connections_throttled.load(Relaxed),
            accept_errors: self.accept_errors.load(Relaxed),
            bytes_in: self.bytes_in.load(Relaxed),
            bytes_out: self.bytes_out.load(Relaxed),
            requests: self.requests.load(Relaxed),
            batches: self.batches.load(Relaxed),
            replies: self.replies.load(Relaxed),
            throttles: self.throttles.load(Relaxed),
        }
    }
}
