//! Selects the connection for each outgoing frame, and keeps the frames in order when that choice changes.

use super::{LinkEntry, PeerEntry, PeerTable, SendQueue};
use highwater_core::ids::BrokerId;
use highwater_core::planted;
use highwater_core::transport::{LinkMessage, PeerIdentity, SendError, TrafficClass};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// How long frames wait for a lost outgoing connection to be redialed before they use an accepted one.
const REDIAL_TIME_MAX: Duration = Duration::from_millis(500);

/// The connection or dial attempt through which a node sends one class of frames to a peer.
pub(super) struct Route {
    queue: Arc<SendQueue>,
    is_accepted: bool,
}

impl PeerTable {
    /// Returns the send queue for frames of `class` to peer `to`. Fails if the peer is unknown or has no usable
    /// connection.
    pub(in crate::peer) fn queue_to(
        &mut self,
        to: BrokerId,
        class: TrafficClass,
    ) -> Result<Arc<SendQueue>, SendError> {
        let peer = self.peers.get_mut(&to).ok_or(SendError::UnknownPeer)?;
        let queue = peer.select_queue(class).cloned().ok_or(SendError::NotConnected)?;
        let route = &mut peer.routes[class as usize];
        if route.as_ref().is_some_and(|route| Arc::ptr_eq(&route.queue, &queue)) {
            return Ok(queue);
        }
        // A new connection in the same direction supersedes the old one, which needs no announcement. After the
        // first announcement, however, a receiver would take a connection without a number for an old one.
        let is_accepted = peer.links.iter().any(|link| link.is_accepted && Arc::ptr_eq(&link.queue, &queue));
        let changes_direction = route.as_ref().is_some_and(|route| route.is_accepted != is_accepted);
        if changes_direction || self.last_route > 0 {
            self.last_route += 1;
            queue.push(LinkMessage::Route(self.last_route).to_frame().into())?;
        }
        *route = Some(Route { queue: queue.clone(), is_accepted });
        Ok(queue)
    }

    /// Returns the highest [`LinkMessage::Route`] that `peer` has sent for `class`. Its connections share the value.
    pub(in crate::peer) fn newest_route(&self, peer: &PeerIdentity, class: TrafficClass) -> Arc<AtomicU64> {
        let mut links = self.peers.get(&peer.id).into_iter().flat_map(|entry| &entry.links);
        let link = links.find(|link| link.peer == *peer && link.class == class);
        link.map(|link| link.newest_route.clone()).unwrap_or_default()
    }
}

impl PeerEntry {
    /// Prefers the connection that this node has dialed, then an accepted connection, and last a dial attempt,
    /// which may hang at a firewall.
    ///
    /// A change of direction can lose the frames in flight, and reorders them for a receiver of an older release.
    /// A dialed connection that has ended therefore first gets `REDIAL_TIME_MAX` to come back.
    fn select_queue(&self, class: TrafficClass) -> Option<&Arc<SendQueue>> {
        let index = class as usize;
        let dialed = self.dial_state.as_ref().and_then(|dial_state| dial_state.queues[index].as_ref());
        let mut links = self.links.iter().rev().filter(|link| link.class == class);
        let is_established = |queue| links.clone().any(|link| Arc::ptr_eq(&link.queue, queue));
        if dialed.is_some_and(is_established) {
            return dialed;
        }
        let is_redialing = |link: &LinkEntry| {
            self.dial_state.is_some()
                && self.dialed_incarnation[index] == Some(link.peer.incarnation)
                && self.outgoing_ended_at[index].is_none_or(|at| at.elapsed() < REDIAL_TIME_MAX)
        };
        let accepted = links.find(|link| link.is_accepted && !is_redialing(link)).map(|link| &link.queue);
        planted!(PeerUsesAcceptedLink, dialed.or(accepted), accepted.or(dialed))
    }
}
