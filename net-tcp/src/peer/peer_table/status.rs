//! Summarises the peer table for health checks.

use super::{DialTarget, PeerEntry, PeerTable};
use highwater_core::ids::BrokerId;
use highwater_core::transport::{DialFailure, PeerAddress, PeerStatus};
use std::time::Duration;
use tokio::time::Instant;

/// How long a rejected duplicate stays reported. It stops at once, so an alert would otherwise never see it.
const DUPLICATE_REPORTED_FOR: Duration = Duration::from_secs(600);

/// An unbroken series of failed dials, with the address and error of the latest.
pub(super) struct FailedDials {
    since: Instant,
    address: PeerAddress,
    error: String,
}

impl PeerTable {
    pub(in crate::peer) fn statuses(&self) -> Vec<PeerStatus> {
        self.peers.iter().map(|(id, peer)| peer.status(*id)).collect()
    }

    /// Records a failed dial, and returns the peer's status. Returns `None` if `target` has been cancelled.
    pub(in crate::peer) fn record_dial_failure(
        &mut self,
        target: &DialTarget,
        address: &PeerAddress,
        error: &str,
    ) -> Option<PeerStatus> {
        let failed_dials = &mut self.dial_state_mut(target)?.failed_dials;
        let since = failed_dials.as_ref().map_or_else(Instant::now, |failed| failed.since);
        *failed_dials = Some(FailedDials { since, address: address.clone(), error: error.to_owned() });
        Some(self.peers.get(&target.peer)?.status(target.peer))
    }
}

impl PeerEntry {
    fn status(&self, id: BrokerId) -> PeerStatus {
        let failed_dials = self.dial_state.as_ref().and_then(|dial_state| dial_state.failed_dials.as_ref());
        PeerStatus {
            id,
            is_connected: !self.links.is_empty(),
            dial_failure: failed_dials.map(|failed| DialFailure {
                address: failed.address.clone(),
                error: failed.error.clone(),
                duration: failed.since.elapsed(),
            }),
            has_duplicate: self.duplicate_rejected_at.is_some_and(|at| at.elapsed() < DUPLICATE_REPORTED_FOR),
        }
    }
}
