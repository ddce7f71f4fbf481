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
use highwater_core::sync::Mutex;
use highwater_core::transport::{Class, Frame, FrameKind, LinkEvent, OpenQuestions, PeerIdentity};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

const VERSION: u8 = 0;
/// How long sending a call's frame is retried while the link is still opening or is full.
const SEND_MAX: Duration = Duration::from_secs(1);
const SEND_BACKOFF: Duration = Duration::from_millis(10);
/// How long the callee waits for the receipt. The timeout is long because the caller may first send the reply
/// to a slow client.
const RECEIPT_MAX: Duration = Duration::from_secs(300);

/// The kind of a message in a call. A frame's header consists of the call id and this kind. For compatibility,
/// add variants only at the end.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Step {
    Question,
    Answer,
    Unserved,
    Receipt,
    Abandoned,
}

/// The reason why a call to another node's HTTP server got no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unanswered {
    /// The node has no HTTP server, or has stopped it.
    Unserved,
    /// The node is unreachable. It may nevertheless have received the request.
    Unreached,
}

/// Sends and receives calls between the HTTP servers of nodes. See the [module](self) for the protocol.
#[derive(Debug)]
pub struct Calls {
    me: Weak<Self>,
    id: BrokerId,
    peers: Arc<Peers>,
    clock: Clock,
    callee: Mutex<Option<mpsc::UnboundedSender<(Bytes, Reply)>>>,
    asked: Mutex<OpenQuestions<Waiting>>,
    /// The senders that signal the receipts of incoming calls, keyed by caller and call id. Dropping a sender
    /// signals that no receipt will arrive.
    receipts: Mutex<SortedMap<(BrokerId, u64), oneshot::Sender<()>>>,
}

/// An outgoing call that awaits its reply.
#[derive(Debug)]
struct Waiting {
    node: BrokerId,
    tell: oneshot::Sender<Result<Vec<Bytes>, Unanswered>>,
}

/// The caller's handle of a call. Dropping it without [`CallReceipt::confirm`] abandons the call.
#[derive(Debug)]
pub struct Receipt {
    calls: Arc<Calls>,
    node: BrokerId,
    number: u64,
    last_step: Step,
}

/// The callee's handle for replying to a call. If it is dropped without a reply, the caller gets
/// [`PeerCallError::NotServed`].
#[derive(Debug)]
pub struct Reply {
    calls: Arc<Calls>,
    node: BrokerId,
    number: u64,
    receipt: oneshot::Receiver<()>,
    is_answered: bool,
}

impl Calls {
    /// Creates the call endpoint and registers it with `peers`. Spawns no task.
    pub(crate) fn new(id: BrokerId, peers: &Arc<Peers>, clock: &Clock, seed: u64) -> Arc<Self> {
        let calls = Arc::new_cyclic(|me: &Weak<Self>| Self {
            me: me.clone(),
            id,
            peers: peers.clone(),
            clock: clock.steady(),
            callee: Mutex::default(),
            asked: Mutex::new(OpenQuestions::new(seed)),
            receipts: Mutex::default(),
        });
        peers.handle(FrameKind::Call, calls.me.clone());
        peers.watch_links(calls.me.clone());
        calls
    }

    /// Starts serving calls, and returns the channel of incoming requests. The channel is unbounded, but the
    /// callers' connection limits bound its length.
    pub fn serve(&self) -> mpsc::UnboundedReceiver<(Bytes, Reply)> {
        let (callee, questions) = mpsc::unbounded_channel();
        *self.callee.lock() = Some(callee);
        questions
    }

    /// Sends a request to `node`, which may be this node, and awaits the reply without a timeout. The node must
    /// support [`FrameKind::Call`].
    pub async fn ask(
        self: Arc<Self>,
        node: BrokerId,
        question: Bytes,
    ) -> Result<(Vec<Bytes>, Receipt), Unanswered> {
        let (tell, answer) = oneshot::channel();
        let number = self.asked.lock().open(|_| Waiting { node, tell });
        let receipt = Receipt { calls: self.clone(), node, number, last_step: Step::Abandoned };
        if !self.send_patiently(node, number, Step::Question, vec![question]).await {
            return Err(Unanswered::Unreached);
        }
        Ok((answer.await.unwrap_or(Err(Unanswered::Unreached))?, receipt))
    }

    async fn send_patiently(&self, to: BrokerId, number: u64, step: Step, parts: Vec<Bytes>) -> bool {
        let deadline = self.clock.mono() + SEND_MAX;
        while !self.send(to, number, step, parts.clone()) {
            if self.clock.mono() >= deadline {
                return false;
            }
            self.clock.sleep(SEND_BACKOFF).await;
        }
        true
    }

    fn send(&self, to: BrokerId, number: u64, step: Step, parts: Vec<Bytes>) -> bool {
        if to == self.id {
            self.handle(to, number, step, parts);
            return true;
        }
        let header = postcard::to_allocvec(&(number, step)).expect("postcard can encode the header");
        self.peers.send(to, Class::Bulk, Frame::with_payload(FrameKind::Call, VERSION, header, parts)).is_ok()
    }

    /// Sends the final frame of a call without waiting. If the first attempt fails, a background task retries.
    fn send_last(self: &Arc<Self>, to: BrokerId, number: u64, step: Step) {
        if !self.send(to, number, step, Vec::new())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let calls = self.clone();
            runtime.spawn(async move { calls.send_patiently(to, number, step, Vec::new()).await });
        }
    }

    fn handle(&self, from: BrokerId, number: u64, step: Step, mut parts: Vec<Bytes>) {
        match step {
            Step::Question => self.handle_question(from, number, parts.pop().unwrap_or_default()),
            Step::Answer => self.tell(number, Ok(parts)),
            Step::Unserved => self.tell(number, Err(Unanswered::Unserved)),
            Step::Receipt => {
                if let Some(receipt) = self.receipts.lock().remove(&(from, number)) {
                    // The callee may have stopped waiting.
                    let _ = receipt.send(());
                }
            }
            Step::Abandoned => drop(self.receipts.lock().remove(&(from, number))),
        }
    }

    fn handle_question(&self, node: BrokerId, number: u64, question: Bytes) {
        let Some(calls) = self.me.upgrade() else { return };
        let (tell, receipt) = oneshot::channel();
        self.receipts.lock().insert((node, number), tell);
        let reply = Reply { calls, node, number, receipt, is_answered: false };
        let callee = self.callee.lock().clone();
        if let Some(callee) = callee {
            // If the HTTP server has stopped, dropping the responder reports that to the caller.
            let _ = callee.send((question, reply));
        }
    }

    fn tell(&self, number: u64, outcome: Result<Vec<Bytes>, Unanswered>) {
        if let Some(waiting) = self.asked.lock().close(number) {
            // The caller may have stopped waiting.
            let _ = waiting.tell.send(outcome);
        }
    }
}

impl Receipt {
    /// Confirms to the callee that its reply is being used.
    pub fn give(mut self) {
        self.last_step = Step::Receipt;
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        self.calls.asked.lock().close(self.number);
        self.calls.send_last(self.node, self.number, self.last_step);
    }
}

impl Reply {
    /// Returns the id of the calling node.
    pub const fn caller(&self) -> BrokerId {
        self.node
    }

    /// Whether the caller is still waiting for the reply.
    pub fn is_awaited(&self) -> bool {
        self.calls.receipts.lock().contains_key(&(self.node, self.number))
    }

    /// Sends the reply, and returns whether the caller confirmed it with a receipt.
    pub async fn send(mut self, parts: Vec<Bytes>) -> bool {
        self.is_answered = true;
        if !self.calls.send_patiently(self.node, self.number, Step::Answer, parts).await {
            return false;
        }
        let clock = &self.calls.clock;
        matches!(clock.before(Some(clock.mono() + RECEIPT_MAX), &mut self.receipt).await, Some(Ok(())))
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        self.calls.receipts.lock().remove(&(self.node, self.number));
        if !self.is_answered {
            self.calls.send_last(self.node, self.number, Step::Unserved);
        }
    }
}

impl FrameHandler for Calls {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        match postcard::take_from_bytes(&frame.header) {
            Ok(((number, step), _)) if frame.version == VERSION => {
                self.handle(from.id, number, step, frame.payload);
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

impl LinkWatcher for Calls {
    fn link(&self, peer: BrokerId, link: LinkEvent) {
        if link == LinkEvent::Reset {
            self.asked.lock().close_if(|waiting| waiting.node == peer);
            self.receipts.lock().retain(|(caller, _), _| *caller != peer);
        }
    }
}
