//! Oracles over the lease of a broker (O48). Clients see a broken lease only if they ask the old leader at the worst moment.

use highwater_core::ids::{BrokerEpoch, BrokerId};
use highwater_core::metadata::peer::{BrokerReply, BrokerReplyBody, BrokerRequest, BrokerRequestBody};
use highwater_core::metadata::{BrokerState, MetadataImage, SessionLimits};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;

/// A process that holds a lease under `epoch` is neither fenced nor replaced in the newest committed metadata.
pub fn holder_is_not_fenced(image: &MetadataImage, id: BrokerId, epoch: BrokerEpoch) -> Result<(), String> {
    match image.broker(id) {
        Some(known) if known.epoch == epoch && known.state == BrokerState::Fenced => Err(format!(
            "broker {id} holds a lease, and the metadata of offset {} have it fenced",
            image.offset()
        )),
        Some(known) if known.epoch > epoch => Err(format!(
            "broker {id} holds a lease under epoch {epoch}, and is registered under {}",
            known.epoch
        )),
        _ => Ok(()),
    }
}

/// The heartbeats of one process, as seen on the network.
#[derive(Debug, Default)]
pub struct Heartbeats {
    sent: SortedMap<([u8; 16], u64), Instant>,
    /// When the newest one left that was answered with "not fenced".
    granted: Option<Instant>,
}

impl Heartbeats {
    /// A request leaves.
    pub fn sent(&mut self, now: Instant, request: &BrokerRequest) {
        if matches!(request.body, BrokerRequestBody::Heartbeat(_)) {
            self.sent.insert((request.incarnation, request.correlation), now);
        }
    }

    /// A reply arrives.
    pub fn answered(&mut self, reply: &BrokerReply) {
        if matches!(reply.body, BrokerReplyBody::Heartbeat(stands) if !stands.is_fenced) {
            self.granted = self.granted.max(self.sent.remove(&(reply.incarnation, reply.correlation)));
        }
    }

    /// The lease ends before a controller may take the broker for dead.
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
