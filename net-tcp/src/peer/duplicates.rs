//! Carries the probes and verdicts by which nodes detect a second process on a copy of a data directory.
//! [`IdChallenges`](highwater_core::transport::IdChallenges) makes the decisions.

use super::TransportContext;
use highwater_client::Dial;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{
    HandshakeRejection, Hello, HelloReply, PeerAddress, TrafficClass, must_yield,
};

impl<D: Dial> TransportContext<D> {
    /// Returns the addresses of another node in the configuration and the metadata.
    pub(super) fn known_addresses(&self, peer: BrokerId) -> Vec<PeerAddress> {
        if peer == self.id {
            return Vec::new();
        }
        self.handler.upgrade().map(|handler| handler.known_addresses(peer)).unwrap_or_default()
    }

    /// Calls this node's own id at `address` once, to find a process that still runs there.
    pub(super) async fn probe_former_address(&self, address: PeerAddress) {
        // An older release would take an announced address for its own new one.
        let hello = Hello { address: None, ..self.local().hello(self.id, TrafficClass::Control) };
        if let Ok(result) = self.connect_and_handshake(&address, &hello).await
            && let HelloReply::Rejected(rejection) = result.reply
        {
            self.yield_if_duplicate(self.id, &rejection);
        }
    }

    /// Notifies the handler if `rejection`, which node `witness` has sent, requires this process to stop.
    pub(super) fn yield_if_duplicate(&self, witness: BrokerId, rejection: &HandshakeRejection) {
        let HandshakeRejection::DuplicateProcess { holder_uptime } = rejection else { return };
        let since_first_dial = self.first_dial_at.lock().map(|at| at.elapsed()).unwrap_or_default();
        if must_yield(self.started_at.elapsed(), since_first_dial, *holder_uptime)
            && let Some(handler) = self.handler.upgrade()
        {
            handler.on_rejected_as_duplicate(witness);
        }
    }
}
