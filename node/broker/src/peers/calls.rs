//! Calls between the HTTP ports of nodes. The broker carries their bytes and does not read them.
//!
//! ```text
//!  caller ── Question ──▶ callee
//!         ◀── Answer ───           or Unserved, from a node without the port
//!         ─── Receipt ──▶          or Abandoned, at any time
//! ```
//!
//! The receipt lets the callee take back what an answer has handed out, if nobody got it.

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
/// How long a frame waits for a link that is still opening, or full.
const SEND_MAX: Duration = Duration::from_secs(1);
const SEND_BACKOFF: Duration = Duration::from_millis(10);
/// The caller may first send the answer to a slow client.
const RECEIPT_MAX: Duration = Duration::from_secs(300);

/// A frame's header is the number of its call, and one of these. Grows at the end only.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Step {
    Question,
    Answer,
    Unserved,
    Receipt,
    Abandoned,
}

/// Why a call has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unanswered {
    /// The node has no HTTP port, or has closed it.
    Unserved,
    /// The node cannot be reached. It may have got the question.
    Unreached,
}

/// See the [module](self).
#[derive(Debug)]
pub struct Calls {
    me: Weak<Self>,
    id: BrokerId,
    peers: Arc<Peers>,
    clock: Clock,
    callee: Mutex<Option<mpsc::UnboundedSender<(Bytes, Reply)>>>,
    asked: Mutex<OpenQuestions<Waiting>>,
    /// By caller and number. Dropping one says that no receipt will come.
    receipts: Mutex<SortedMap<(BrokerId, u64), oneshot::Sender<()>>>,
}

#[derive(Debug)]
struct Waiting {
    node: BrokerId,
    tell: oneshot::Sender<Result<Vec<Bytes>, Unanswered>>,
}

/// The caller's end of a call. Dropping it without [`Receipt::give`] abandons the call.
#[derive(Debug)]
pub struct Receipt {
    calls: Arc<Calls>,
    node: BrokerId,
    number: u64,
    last_step: Step,
}

/// The callee's end of a call. Dropping it unanswered means [`Unanswered::Unserved`].
#[derive(Debug)]
pub struct Reply {
    calls: Arc<Calls>,
    node: BrokerId,
    number: u64,
    receipt: oneshot::Receiver<()>,
    is_answered: bool,
}

impl Calls {
    /// Starts no task.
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

    /// The questions to this node from now on. The callers' limits on connections bound their number.
    pub fn serve(&self) -> mpsc::UnboundedReceiver<(Bytes, Reply)> {
        let (callee, questions) = mpsc::unbounded_channel();
        *self.callee.lock() = Some(callee);
        questions
    }

    /// Asks a node, which may be this one, and waits without a limit. The node must know [`FrameKind::Call`].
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
        let header = postcard::to_allocvec(&(number, step)).expect("nothing that postcard cannot write");
        self.peers.send(to, Class::Bulk, Frame::with_payload(FrameKind::Call, VERSION, header, parts)).is_ok()
    }

    /// Sends the last frame of a call, for which nobody here waits.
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
            // If the port has closed, the dropped reply says so.
            let _ = callee.send((question, reply));
        }
    }

    fn tell(&self, number: u64, outcome: Result<Vec<Bytes>, Unanswered>) {
        if let Some(waiting) = self.asked.lock().close(number) {
            // The caller may have given up.
            let _ = waiting.tell.send(outcome);
        }
    }
}

impl Receipt {
    /// Tells the callee that its answer is in use.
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
    /// The node that asks.
    pub const fn caller(&self) -> BrokerId {
        self.node
    }

    /// Whether the caller still waits.
    pub fn is_awaited(&self) -> bool {
        self.calls.receipts.lock().contains_key(&(self.node, self.number))
    }

    /// Answers, and returns whether the caller has given its receipt.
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
                    "a message between HTTP ports cannot be read; it is dropped"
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
