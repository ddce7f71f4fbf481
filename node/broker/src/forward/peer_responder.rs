//! The controller's side of a forwarded request: the handle for its reply, and the detection of duplicates.

use super::{ForwardReply, ForwardResult, VERSION};
use crate::partition::PartitionShell;
use crate::view::NodeView;
use bytes::Bytes;
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedSet;
use highwater_core::transport::{ClockReading, Frame, FrameKind, TrafficClass};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// The forwarded requests to which this node has not replied yet, by sender and correlation id.
pub(super) type UnansweredRequests = Arc<Mutex<SortedSet<(BrokerId, u64)>>>;

/// Sends the reply to a forwarded request back to the node that forwarded it.
#[derive(Debug)]
pub(super) struct PeerResponder {
    shell: Arc<PartitionShell>,
    view: Arc<NodeView>,
    unanswered: UnansweredRequests,
    to: BrokerId,
    correlation: u64,
}

impl PeerResponder {
    /// Creates the responder for a request from the node `from`. Returns `None` if this node is still executing an
    /// earlier copy of that request. The client would receive the response to the earlier copy, and the duplicate
    /// could then undo the client's next change.
    pub(super) fn new(
        shell: &Arc<PartitionShell>,
        view: &Arc<NodeView>,
        unanswered: &UnansweredRequests,
        from: BrokerId,
        correlation: u64,
    ) -> Option<Self> {
        let is_first_copy = unanswered.lock().insert((from, correlation));
        is_first_copy.then(|| Self {
            shell: shell.clone(),
            view: view.clone(),
            unanswered: unanswered.clone(),
            to: from,
            correlation,
        })
    }

    pub(super) fn send_response(self, response: Bytes, throttle: Duration) {
        let throttle_ms = u32::try_from(throttle.as_millis()).unwrap_or(u32::MAX);
        let offset = self.view.image().offset();
        self.send_reply(ForwardResult::Response { throttle_ms, offset }, vec![response]);
    }

    pub(super) fn not_controller(self) {
        self.send_reply(ForwardResult::NotController, Vec::new());
    }

    pub(super) fn expired(self, reading: ClockReading) {
        self.send_reply(ForwardResult::Expired(reading), Vec::new());
    }

    pub(super) fn reject(self, reason: String) {
        self.send_reply(ForwardResult::Rejected { reason }, Vec::new());
    }

    fn send_reply(self, outcome: ForwardResult, payload: Vec<Bytes>) {
        let reply = ForwardReply { correlation: self.correlation, outcome };
        let header = postcard::to_vec(&reply).expect("postcard can encode the header");
        let frame = Frame::with_payload(FrameKind::ForwardReply, VERSION, header, payload);
        // If the reply is lost, the forwarding node resends the request.
        let _ = self.shell.peers.send(self.to, TrafficClass::Bulk, frame);
    }
}

/// Runs after the reply is queued, so the reply to a later copy cannot overtake it.
impl Drop for PeerResponder {
    fn drop(&mut self) {
        self.unanswered.lock().remove(&(self.to, self.correlation));
    }
}
