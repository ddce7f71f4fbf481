//! The state of a node's connections to each peer, for health checks and for the choice of voters.

use super::PeerAddress;
use crate::ids::BrokerId;
use std::time::Duration;

/// How long dials to a connected peer must fail before its address counts as unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(5);

/// What the transport has observed of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub id: BrokerId,
    /// Whether a connection with the node exists, whichever side has opened it.
    pub is_connected: bool,
    /// `None` if the last dial succeeded, or if this node does not dial the peer.
    pub dial_failure: Option<DialFailure>,
    /// Whether this node has recently rejected a second running process with the node's id.
    pub has_duplicate: bool,
}

/// An unbroken series of failed attempts to connect to a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DialFailure {
    pub address: PeerAddress,
    /// The error of the latest attempt at `address`.
    pub error: String,
    /// The time since the first failure.
    pub duration: Duration,
}

impl PeerStatus {
    /// Returns the failure if the node runs and has connected to this one, but cannot be dialed.
    pub fn unreachable_address(&self) -> Option<&DialFailure> {
        self.dial_failure
            .as_ref()
            .filter(|failure| self.is_connected && failure.duration >= UNREACHABLE_AFTER)
    }
}
