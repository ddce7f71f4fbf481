//! Bootstrap discovery: identifies the node at an address that is configured without a node id
//! (`controller.quorum.bootstrap.servers`).
//!
//! The discovery hello is addressed to the wildcard id [`ANY_PEER`]. The remote node rejects it, and the
//! rejection carries that node's id and the addresses of the peers that it knows. The transport then dials all
//! of these nodes as ordinary peers, because the quorum leader may not be among the configured addresses.

use super::TransportContext;
use super::connect::{ConnectError, HandshakeResult};
use highwater_client::Dial;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{ANY_PEER, HandshakeRejection, HelloReply, PeerAddress, TrafficClass};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The reason why discovery could not identify the node at a bootstrap address.
#[derive(Debug)]
enum DiscoveryError {
    Connect(ConnectError),
    Rejected(HandshakeRejection),
    /// The node at the bootstrap address accepted the handshake instead of reporting its id. Discovery
    /// addresses its handshake to a wildcard id, and expects a rejection that contains the node's real id.
    Unidentified,
}

impl fmt::Display for DiscoveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect(error) => error.fmt(f),
            Self::Rejected(rejection) => rejection.fmt(f),
            Self::Unidentified => f.write_str("the node did not report its id"),
        }
    }
}

impl<D: Dial> TransportContext<D> {
    /// Connects to a bootstrap address, retrying with backoff, until the node there reports its id or the
    /// transport stops. Then dials that node and the peers that it reports, unless it is this node itself.
    pub(super) async fn discover(self: Arc<Self>, address: PeerAddress) {
        let (mut backoff, mut last_logged) = (Duration::ZERO, None);
        loop {
            let result = tokio::select! {
                biased;
                () = self.stopped() => return,
                result = self.identify(&address) => result,
            };
            match result {
                Ok((id, peer_addresses)) => return self.add_discovered(id, address, peer_addresses),
                Err(error) => {
                    let message = error.to_string();
                    if last_logged.as_ref() != Some(&message) {
                        tracing::info!("no node found at {address}: {message}; trying again");
                    }
                    last_logged = Some(message);
                }
            }
            backoff = (backoff * 2).clamp(self.options.backoff_min, self.options.backoff_max);
            let delay = self.jittered(backoff);
            tokio::select! {
                biased;
                () = self.stopped() => return,
                () = tokio::time::sleep(delay) => {}
            }
        }
    }

    fn add_discovered(
        self: &Arc<Self>,
        id: BrokerId,
        address: PeerAddress,
        peer_addresses: Vec<(BrokerId, PeerAddress)>,
    ) {
        if id == self.id {
            return tracing::debug!("{address} is this node itself");
        }
        tracing::info!("node {id} discovered at {address}");
        self.add_candidate_address(id, address);
        for (other, other_address) in peer_addresses {
            if other != self.id {
                tracing::debug!("node {id} reports that node {other} is at {other_address}");
                self.add_candidate_address(other, other_address);
            }
        }
    }

    /// Adds a fallback address for a peer, and starts dialing the peer if it had no address before.
    fn add_candidate_address(self: &Arc<Self>, id: BrokerId, address: PeerAddress) {
        let target = self.peer_table.lock().add_candidate_address(id, address);
        if let Some(target) = target {
            self.spawn_dialers(&target);
        }
    }

    async fn identify(
        &self,
        address: &PeerAddress,
    ) -> Result<(BrokerId, Vec<(BrokerId, PeerAddress)>), DiscoveryError> {
        let hello = self.local().hello(ANY_PEER, TrafficClass::Control);
        let HandshakeResult { reply, peer_addresses, .. } =
            self.connect_and_handshake(address, &hello).await.map_err(DiscoveryError::Connect)?;
        match reply {
            HelloReply::Rejected(HandshakeRejection::WrongNode { id }) if id != ANY_PEER => {
                Ok((id, peer_addresses))
            }
            HelloReply::Rejected(rejection) => Err(DiscoveryError::Rejected(rejection)),
            HelloReply::Accepted { .. } => Err(DiscoveryError::Unidentified),
        }
    }
}
