//! Admits one process for each node id, as [`IdChallenges`](highwater_core::transport::IdChallenges) decides.

use super::PeerTable;
use highwater_core::time::Instant as CoreInstant;
use highwater_core::transport::{HandshakeRejection, LinkMessage, LocalPeer, PeerIdentity, TrafficClass};
use std::time::Duration;
use tokio::time::Instant;

impl PeerTable {
    /// Rejects `caller` while another process holds its node id, and probes that process.
    ///
    /// Only control connections hold an id. A bulk connection may notice its end late, because its runtime can
    /// wait for a disk.
    pub(super) fn admit_process(
        &mut self,
        local: &LocalPeer,
        caller: &PeerIdentity,
    ) -> Result<(), HandshakeRejection> {
        let uptime = self.started_at.elapsed();
        if *caller == local.identity {
            // This node's former address still leads to this process.
            return Err(HandshakeRejection::IdInUse { id: caller.id, directory_id: caller.directory_id });
        }
        if caller.id == local.identity.id {
            self.peers.entry(caller.id).or_default().duplicate_rejected_at = Some(Instant::now());
            return Err(HandshakeRejection::DuplicateProcess { holder_uptime: uptime });
        }
        let Some(peer) = self.peers.get_mut(&caller.id) else { return Ok(()) };
        let control_links = peer.links.iter().filter(|link| link.class == TrafficClass::Control);
        let Some(holder) = control_links.clone().next_back() else { return Ok(()) };
        let decision = peer.challenges.admit(CoreInstant::ZERO + uptime, &holder.peer, caller);
        match decision {
            Ok(()) => {}
            Err(HandshakeRejection::Busy) => {
                let probe = LinkMessage::Probe { challenger: caller.incarnation };
                for link in control_links {
                    // The caller's next attempt repeats a probe that is lost.
                    let _ = link.queue.push(probe.to_frame().into());
                }
            }
            Err(_) => peer.duplicate_rejected_at = Some(Instant::now()),
        }
        decision
    }

    pub(in crate::peer) fn record_probe_reply(
        &mut self,
        from: &PeerIdentity,
        challenger: [u8; 16],
        uptime: Duration,
    ) {
        let now = CoreInstant::ZERO + self.started_at.elapsed();
        if let Some(peer) = self.peers.get_mut(&from.id) {
            peer.challenges.record_reply(now, from, challenger, uptime);
        }
    }
}
