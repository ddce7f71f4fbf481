//! The transport of a node that is configured to run without peers.

use super::OpenPeers;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{Frame, PeerAddress, PeerTransport, SendError, TrafficClass};
use std::sync::Arc;

/// Returns a function that creates a peer transport that opens no listener and reaches no peer.
pub fn alone() -> OpenPeers {
    Box::new(|_| Arc::new(NullTransport))
}

struct NullTransport;

impl PeerTransport for NullTransport {
    fn try_send(&self, _to: BrokerId, _class: TrafficClass, _frame: Frame) -> Result<(), SendError> {
        Err(SendError::UnknownPeer)
    }

    fn set_address(&self, _peer: BrokerId, _address: Option<PeerAddress>) {}

    fn set_cluster_id(&self, _cluster_id: &str) {}

    fn stop(&self) {}
}
