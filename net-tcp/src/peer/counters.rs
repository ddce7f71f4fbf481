//! Connection and traffic counters of the peer transport, for metrics. The code that starts a transport owns
//! its counters; they are never global.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Running totals of one transport. Read them with [`PeerCounters::snapshot`].
        #[derive(Debug, Default)]
        pub struct PeerCounters { $(pub(super) $name: AtomicU64,)* }

        /// The values of a transport's [`PeerCounters`] at one moment.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct PeerCountersSnapshot { $($(#[$doc])* pub $name: u64,)* }

        impl PeerCounters {
            /// Returns the current totals. Each value is exact, but the counters are not read atomically as a
            /// group.
            pub fn snapshot(&self) -> PeerCountersSnapshot {
                PeerCountersSnapshot { $($name: self.$name.load(Relaxed),)* }
            }
        }
    };
}

counters! {
    /// The number of outgoing connections that completed the handshake.
    links_dialed,
    /// The number of accepted connections that completed the handshake.
    links_accepted,
    /// The number of established connections, outgoing or accepted, that have ended.
    links_ended,
    /// The number of failed attempts to connect to a peer. Excludes cancelled attempts, and attempts to
    /// identify the node at a bootstrap address.
    dials_failed,
    /// The number of handshakes that this node or the peer rejected, including accepted connections that sent
    /// no valid hello in time.
    hellos_refused,
    /// The number of connections closed because the peer sent a malformed frame.
    frames_corrupt,
    /// The number of frames for which a send call returned an error.
    frames_not_sent,
    /// The number of queued frames that were dropped, typically because their connection ended. Excludes frames
    /// that had already moved to a connection's write buffer.
    frames_lost,
    /// The number of frames moved from a send queue to a connection's write buffer.
    frames_out,
    /// The number of frames received from peers.
    frames_in,
    /// The number of bytes written to established peer connections.
    bytes_out,
    /// The number of bytes read from established peer connections.
    bytes_in,
    /// The number of times that a connection wrote its entire write buffer to the socket. The ratio of frames
    /// to flushes shows how well batching works.
    flushes,
}

impl PeerCountersSnapshot {
    /// Returns the number of established connections that are currently open.
    pub const fn links_open(&self) -> u64 {
        (self.links_dialed + self.links_accepted).saturating_sub(self.links_ended)
    }
}
