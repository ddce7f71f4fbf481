//! Remote calls between the HTTP servers of nodes. The broker transports the payloads without interpreting
//! them.
//!
//! ```text
//!  caller ── Request ──▶ callee
//!         ◀── Reply ────           or NotServed, from a node without an HTTP server
//!         ─── Receipt ──▶          or Abandoned, at any time
//! ```
//!
//! The receipt confirms that the reply was used. Without a receipt, the callee can reclaim whatever its reply
//! handed out.

use super::{FrameHandler, LinkWatcher, Peers};
use crate::runtime::clock::Clock;
use bytes::Bytes;
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_core::transport::{Frame, FrameKind, LinkEvent, PeerIdentity, PendingRequests, TrafficClass};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

const VERSION: u8 = 0;
/// How long sending a call's frame is retried while the link is still opening or is full.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);
const SEND_BACKOFF: Duration = Duration::from_millis(10);
/// How long the called node waits for the receipt, by which the caller confirms that it used the reply. The
/// timeout is long because the caller may first send the reply to a slow client.
const RECEIPT_TIMEOUT: Duration = Duration::from_secs(300);

/// The kind of a message in a call between the HTTP servers of two nodes. A frame's header consists of the call
/// id and this kind. For compatibility, add variants only at the end.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum CallMessageKind {
    Request,
    Reply,
    NotServed,
    Receipt,
    Abandoned,
}

/// The reason why a call to another node's HTTP server got no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerCallError {
    /// The called node has no HTTP server, has stopped it, or dropped the request without a reply.
    NotServed,
    /// The called node is unreachable. It may nevertheless have received the request.
    Unreachable,
}

/// Sends and receives calls between the HTTP servers of nodes. See the [module](self) for the protocol.
#[derive(Debug)]
pub struct PeerCalls {
    me: Weak<Self>,
    id: BrokerId,
    peers: Arc<Peers>,
    clock: Clock,
    callee: Mutex<Option<mpsc::UnboundedSender<(Bytes, CallResponder)>>>,
    pending: Mutex<PendingRequests<PendingCall>>,
    /// The channels that signal when the caller of an incoming call confirms that it used the reply (the
    /// receipt), keyed by caller and call id. Dropping a sender signals that no receipt will arrive.
    receipts: Mutex<SortedMap<(BrokerId, u64), oneshot::Sender<()>>>,
}

/// An outgoing call that awaits its reply.
#[derive(Debug)]
struct PendingCall {
    node: BrokerId,
    sender: oneshot::Sender<Result<Vec<Bytes>, PeerCallError>>,
}

/// The caller's handle of a call to another node's HTTP server. [`CallReceipt::confirm`] reports to that node
/// that its reply was used. Dropping the handle without confirming abandons the call, so that the node can
/// reclaim what its reply handed out.
#[derive(Debug)]
pub struct CallReceipt {
    calls: Arc<PeerCalls>,
    node: BrokerId,
    call_id: u64,
    final_message: CallMessageKind,
}

/// The callee's handle for replying to a call. If it is dropped without a reply, the caller gets
/// [`PeerCallError::NotServed`].
#[derive(Debug)]
pub struct CallResponder {
    calls: Arc<PeerCalls>,
    node: BrokerId,
    call_id: u64,
    receipt: oneshot::Receiver<()>,
    has_replied: bool,
}

impl PeerCalls {
    /// Creates this node's endpoint for calls between the HTTP servers of nodes, and registers it with `peers`.
    /// The first call id derives from the process's `seed`. Spawns no task.
    pub(crate) fn new(id: BrokerId, peers: &Arc<Peers>, clock: &Clock, seed: u64) -> Arc<Self> {
        let calls = Arc::new_cyclic(|me: &Weak<Self>| Self {
            me: me.clone(),
            id,
            peers: peers.clone(),
            clock: clock.steady(),
            callee: Mutex::default(),
            pending: Mutex::new(PendingRequests::new(seed)),
            receipts: Mutex::default(),
        });
        peers.register_handler(FrameKind::Call, calls.me.clone());
        peers.watch_links(calls.me.clone());
        calls
    }

    /// Starts serving calls, and returns the channel of incoming requests. The channel is unbounded, but the
    /// callers' connection limits bound its length.
    pub fn serve(&self) -> mpsc::UnboundedReceiver<(Bytes, CallResponder)> {
        let (callee, requests) = mpsc::unbounded_channel();
        *self.callee.lock() = Some(callee);
        requests
    }

    /// Sends a request to the HTTP server of `node`, which may be this node, and awaits the reply without a
    /// timeout. Returns the reply's payload as a list of buffers, and the handle with which the caller confirms
    /// that it used the reply. The node must support [`FrameKind::Call`].
    pub async fn call(
        self: Arc<Self>,
        node: BrokerId,
        request: Bytes,
    ) -> Result<(Vec<Bytes>, CallReceipt), PeerCallError> {
        let (sender, receiver) = oneshot::channel();
        let call_id = self.pending.lock().register(|_| PendingCall { node, sender });
        let receipt =
            CallReceipt { calls: self.clone(), node, call_id, final_message: CallMessageKind::Abandoned };
        if !self.send_with_retry(node, call_id, CallMessageKind::Request, vec![request]).await {
            return Err(PeerCallError::Unreachable);
        }
        Ok((receiver.await.unwrap_or(Err(PeerCallError::Unreachable))?, receipt))
    }

    async fn send_with_retry(
        &self,
        to: BrokerId,
        call_id: u64,
        kind: CallMessageKind,
        parts: Vec<Bytes>,
    ) -> bool {
        let deadline = self.clock.mono() + SEND_TIMEOUT;
        while !self.send(to, call_id, kind, parts.clone()) {
            if self.clock.mono() >= deadline {
                return false;
            }
            self.clock.sleep(SEND_BACKOFF).await;
        }
        true
    }

    fn send(&self, to: BrokerId, call_id: u64, kind: CallMessageKind, parts: Vec<Bytes>) -> bool {
        if to == self.id {
            self.handle(to, call_id, kind, parts);
            return true;
        }
        let header = postcard::to_vec(&(call_id, kind)).expect("postcard can encode the header");
        self.peers
            .send(to, TrafficClass::Bulk, Frame::with_payload(FrameKind::Call, VERSION, header, parts))
            .is_ok()
    }

    /// Sends the final frame of a call without waiting. If the first attempt fails, a background task retries.
    fn send_final(self: &Arc<Self>, to: BrokerId, call_id: u64, kind: CallMessageKind) {
        if !self.send(to, call_id, kind, Vec::new())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let calls = self.clone();
            runtime.spawn(async move { calls.send_with_retry(to, call_id, kind, Vec::new()).await });
        }
    }

    fn handle(&self, from: BrokerId, call_id: u64, kind: CallMessageKind, mut parts: Vec<Bytes>) {
        match kind {
            CallMessageKind::Request => self.handle_request(from, call_id, parts.pop().unwrap_or_default()),
            CallMessageKind::Reply => self.complete(call_id, Ok(parts)),
            CallMessageKind::NotServed => self.complete(call_id, Err(PeerCallError::NotServed)),
            CallMessageKind::Receipt => {
                if let Some(receipt) = self.receipts.lock().remove(&(from, call_id)) {
                    // The callee may have stopped waiting.
                    let _ = receipt.send(());
                }
            }
            CallMessageKind::Abandoned => drop(self.receipts.lock().remove(&(from, call_id))),
        }
    }

    fn handle_request(&self, node: BrokerId, call_id: u64, request: Bytes) {
        let Some(calls) = self.me.upgrade() else { return };
        let (sender, receipt) = oneshot::channel();
        self.receipts.lock().insert((node, call_id), sender);
        let responder = CallResponder { calls, node, call_id, receipt, has_replied: false };
        let callee = self.callee.lock().clone();
        if let Some(callee) = callee {
            // If the HTTP server has stopped, dropping the responder reports that to the caller.
            let _ = callee.send((request, responder));
        }
    }

    fn complete(&self, call_id: u64, outcome: Result<Vec<Bytes>, PeerCallError>) {
        if let Some(call) = self.pending.lock().remove(call_id) {
            // The caller may have stopped waiting.
            let _ = call.sender.send(outcome);
        }
    }
}

impl CallReceipt {
    /// Confirms to the callee that its reply is being used.
    pub fn confirm(mut self) {
        self.final_message = CallMessageKind::Receipt;
    }
}

impl Drop for CallReceipt {
    fn drop(&mut self) {
        self.calls.pending.lock().remove(self.call_id);
        self.calls.send_final(self.node, self.call_id, self.final_message);
    }
}

impl CallResponder {
    /// Returns the id of the calling node.
    pub const fn caller(&self) -> BrokerId {
        self.node
    }

    /// Whether the caller is still waiting for the reply.
    pub fn is_awaited(&self) -> bool {
        self.calls.receipts.lock().contains_key(&(self.node, self.call_id))
    }

    /// Sends the reply, and returns whether the caller confirmed within five minutes that it used the reply.
    pub async fn send(mut self, parts: Vec<Bytes>) -> bool {
        self.has_replied = true;
        if !self.calls.send_with_retry(self.node, self.call_id, CallMessageKind::Reply, parts).await {
            return false;
        }
        let clock = &self.calls.clock;
        matches!(clock.before(Some(clock.mono() + RECEIPT_TIMEOUT), &mut self.receipt).await, Some(Ok(())))
    }
}

impl Drop for CallResponder {
    fn drop(&mut self) {
        self.calls.receipts.lock().remove(&(self.node, self.call_id));
        if !self.has_replied {
            self.calls.send_final(self.node, self.call_id, CallMessageKind::NotServed);
        }
    }
}

impl FrameHandler for PeerCalls {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        match postcard::take_from_bytes(&frame.header) {
            Ok(((call_id, kind), _)) if frame.version == VERSION => {
                self.handle(from.id, call_id, kind, frame.payload);
            }
            _ => {
                tracing::warn!(
                    from = from.id.0,
                    "dropping a message between HTTP ports that cannot be decoded"
                );
            }
        }
    }
}

impl LinkWatcher for PeerCalls {
    fn link_changed(&self, peer: BrokerId, link: LinkEvent) {
        if link == LinkEvent::Reset {
            self.pending.lock().remove_if(|call| call.node == peer);
            self.receipts.lock().retain(|(caller, _), _| *caller != peer);
        }
    }
}
