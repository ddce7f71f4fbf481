//! Oracles for broker leases (O48). They inspect the lease directly, because clients observe a violation only
//! if a request reaches the old leader at exactly the wrong moment.

use highwater_core::ids::{BrokerEpoch, BrokerId};
use highwater_core::metadata::peer::{BrokerReply, BrokerReplyBody, BrokerRequest, BrokerRequestBody};
use highwater_core::metadata::{BrokerState, MetadataImage, SessionLimits};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;

/// Checks that broker `id`, which holds a lease under `epoch`, is neither fenced nor re-registered in `image`,
/// the newest committed metadata.
pub fn holder_is_not_fenced(image: &MetadataImage, id: BrokerId, epoch: BrokerEpoch) -> Result<(), String> {
    match image.broker(id) {
        Some(known) if known.epoch == epoch && known.state == BrokerState::Fenced => Err(format!(
            "broker {id} holds a lease, but is fenced in the metadata at offset {}",
            image.offset()
        )),
        Some(known) if known.epoch > epoch => Err(format!(
            "broker {id} holds a lease under epoch {epoch}, but is registered under {}",
            known.epoch
        )),
        _ => Ok(()),
    }
}

/// The broker heartbeats of one process and their replies, as observed on the network.
#[derive(Debug, Default)]
pub struct Heartbeats {
    sent: SortedMap<([u8; 16], u64), Instant>,
    /// The send time of the newest heartbeat whose reply reported the broker as not fenced.
    granted: Option<Instant>,
}

impl Heartbeats {
    /// Records the send time of `request` if it is a heartbeat.
    pub fn sent(&mut self, now: Instant, request: &BrokerRequest) {
        if matches!(request.body, BrokerRequestBody::Heartbeat(_)) {
            self.sent.insert((request.incarnation, request.correlation), now);
        }
    }

    /// Records `reply` if it is a heartbeat reply that reports the broker as not fenced.
    pub fn answered(&mut self, reply: &BrokerReply) {
        if matches!(reply.body, BrokerReplyBody::Heartbeat(stands) if !stands.is_fenced) {
            self.granted = self.granted.max(self.sent.remove(&(reply.incarnation, reply.correlation)));
        }
    }

    /// Checks that the broker's lease expires before a controller may consider the broker dead. `is_valid_at`
    /// returns whether the lease is valid at an instant.
    pub fn bound_the_lease(&self, id: BrokerId, holds_at: impl Fn(Instant) -> bool) -> Result<(), String> {
        let silence = SessionLimits::default().refused_silence_max;
        if holds_at(self.granted.map_or(Instant::ZERO, |sent| sent + silence)) {
            return Err(format!(
                "the lease of broker {id} outlasts its last answered heartbeat by more than {silence:?}"
            ));
        }
        Ok(())
    }
}
