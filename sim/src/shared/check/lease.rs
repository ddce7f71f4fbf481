//! Oracles for broker leases (O48). They inspect the lease directly, because clients observe a violation only
//! if a request reaches the old leader at exactly the wrong moment.

use highwater_core::ids::{BrokerEpoch, BrokerId};
use highwater_core::metadata::peer::{BrokerReply, BrokerReplyBody, BrokerRequest, BrokerRequestBody};
use highwater_core::metadata::{BrokerState, MetadataImage, SessionLimits};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;

/// Checks that broker `id` is neither fenced nor re-registered in `image`, the newest committed metadata, while
/// it holds a lease under the broker epoch `epoch`. A lease is the period after a successful heartbeat in which
/// a broker relies on not being fenced.
pub fn check_holder_not_fenced(
    image: &MetadataImage,
    id: BrokerId,
    epoch: BrokerEpoch,
) -> Result<(), String> {
    match image.broker(id) {
        Some(registration) if registration.epoch == epoch && registration.state == BrokerState::Fenced => {
            Err(format!(
                "broker {id} holds a lease, but is fenced in the metadata at offset {}",
                image.offset()
            ))
        }
        Some(registration) if registration.epoch > epoch => Err(format!(
            "broker {id} holds a lease under epoch {epoch}, but is registered under {}",
            registration.epoch
        )),
        _ => Ok(()),
    }
}

/// The broker heartbeats of one process and their replies, as observed on the network.
#[derive(Debug, Default)]
pub struct HeartbeatHistory {
    sent: SortedMap<([u8; 16], u64), Instant>,
    /// The send time of the newest heartbeat whose reply reported the broker as not fenced.
    last_granted_sent_at: Option<Instant>,
}

impl HeartbeatHistory {
    /// Records the send time of `request` if it is a heartbeat.
    pub fn record_request(&mut self, now: Instant, request: &BrokerRequest) {
        if matches!(request.body, BrokerRequestBody::Heartbeat(_)) {
            self.sent.insert((request.incarnation, request.correlation), now);
        }
    }

    /// Records `reply` if it is a heartbeat reply that reports the broker as not fenced.
    pub fn record_reply(&mut self, reply: &BrokerReply) {
        if matches!(reply.body, BrokerReplyBody::Heartbeat(status) if !status.is_fenced) {
            self.last_granted_sent_at =
                self.last_granted_sent_at.max(self.sent.remove(&(reply.incarnation, reply.correlation)));
        }
    }

    /// O48: checks that the broker's lease expires before a controller may consider the broker dead. The lease
    /// must be invalid once the shortest session timeout has passed since the broker sent its last successful
    /// heartbeat. `is_valid_at` returns whether the lease is valid at an instant.
    pub fn check_lease_bound(
        &self,
        id: BrokerId,
        is_valid_at: impl Fn(Instant) -> bool,
    ) -> Result<(), String> {
        let timeout = SessionLimits::default().refused_session_timeout;
        if is_valid_at(self.last_granted_sent_at.map_or(Instant::ZERO, |sent| sent + timeout)) {
            return Err(format!(
                "the lease of broker {id} outlasts its last acknowledged heartbeat by more than {timeout:?}"
            ));
        }
        Ok(())
    }
}
