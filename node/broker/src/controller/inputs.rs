//! Passes deadlines, frames and link events from the node to the [`ControllerCell`].

use super::ControllerCell;
use super::state::ControllerStepOutput;
use crate::peers::{FrameHandler, LinkWatcher};
use crate::runtime::timers::DeadlineHandler;
use bytes::{Bytes, BytesMut};
use highwater_core::ids::{BrokerId, DirectoryId};
use highwater_core::quorum::{MESSAGE_VERSION, QuorumInput, QuorumMessage, ReplicaKey};
use highwater_core::time::Instant;
use highwater_core::transport::{Frame, LinkEvent, PeerAddress, PeerIdentity};

impl DeadlineHandler for ControllerCell {
    fn on_deadline(&self, deadline: Instant) {
        self.run_step(|state, now| {
            state.alarm.on_fired(deadline);
            state.on_deadline(now)
        });
    }
}

impl FrameHandler for ControllerCell {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        let message =
            (frame.version == MESSAGE_VERSION).then(|| QuorumMessage::decode(&frame.header)).flatten();
        let Some(message) = message else {
            let (from, version) = (from.id.0, frame.version);
            return tracing::warn!(
                from,
                version,
                "dropping a metadata quorum message that cannot be decoded"
            );
        };
        self.locate_unknown_leader(from.id, &message);
        let payload = concat_payload(frame.payload);
        let listing = self.shell.peers.address_listing(from);
        let from = ReplicaKey { id: from.id, directory_id: DirectoryId(from.directory_id) };
        let is_reachable = self.is_active().then(|| self.shell.peers.is_reachable(from.id));
        self.run_step(|state, now| {
            state.cell.set_address_listing(from.id, listing);
            if let Some(is_reachable) = is_reachable {
                state.cell.set_peer_reachable(from.id, is_reachable);
            }
            state.step(now, QuorumInput::Received { from, message, payload })
        });
    }
}

/// Concatenates the parts of a payload. A single part is returned without copying.
fn concat_payload(mut payload: Vec<Bytes>) -> Bytes {
    if payload.len() <= 1 {
        return payload.pop().unwrap_or_default();
    }
    let mut all = BytesMut::with_capacity(payload.iter().map(Bytes::len).sum());
    for part in payload {
        all.extend_from_slice(&part);
    }
    all.freeze()
}

impl LinkWatcher for ControllerCell {
    fn link_changed(&self, peer: BrokerId, link: LinkEvent) {
        self.run_step(|state, now| match link {
            LinkEvent::Up => state.on_link_up(now, peer),
            LinkEvent::Reset => {
                state.cell.handle_link_reset(peer);
                ControllerStepOutput::default()
            }
            LinkEvent::Refused => state.on_link_refused(now, peer),
        });
    }

    fn peer_connected(&self, peer: BrokerId, from: &PeerAddress) {
        if self.is_active() {
            self.update_voter_address(peer, from);
        }
    }
}
