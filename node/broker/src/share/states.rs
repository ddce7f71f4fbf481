//! The client for the share coordinators, which persist the state of share groups. It also sends and serves the
//! other share group requests between brokers.
//!
//! A state request goes to the leader of the group's partition of `__share_group_state`: directly if that is
//! this broker, and otherwise as a `ShareState` frame, to which the leader replies with a `ShareStateReply`
//! frame.
//!
//! Every request completes exactly once. If no reply arrives, it fails after a timeout. The requester then
//! retries, and the coordinator recognises a write that it has already applied.

use super::{Shares, letters};
use crate::partition::Shell;
use crate::peers::{FrameHandler, LinkWatcher};
use crate::requests::left::LeftHere;
use crate::runtime::cell::CellLock;
use crate::runtime::timers::Timed;
use crate::view::View;
use highwater_core::coordinator::Question;
use highwater_core::coordinator::internal_topics::SHARE_STATE;
use highwater_core::coordinator::share_state::peer::{PeerReply, PeerRequest, ShareAnswer, ShareQuestion};
use highwater_core::coordinator::share_state::{ShareStateCoordinator, ShareStateReply, ShareStateRequest};
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::time::{Alarm, Instant};
use highwater_core::transport::{Class, Frame, FrameKind, LinkEvent, OpenQuestions, PeerIdentity};
use highwater_protocol::ErrorCode;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The frame version of share requests and replies between brokers. It is the only version that this node
/// writes and reads.
const VERSION: u8 = 0;
/// How long a request to another broker waits for its reply.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a client's request is retried while the share coordinator is not available yet.
const PATIENCE: Duration = Duration::from_secs(5);
/// The delay between retries while the share coordinator is not available yet.
const ASKED_AGAIN_AFTER: Duration = Duration::from_millis(50);

type Then = Box<dyn FnOnce(Result<ShareAnswer, ErrorCode>) + Send>;
type ThenState = Box<dyn FnOnce(Result<ShareStateReply, ErrorCode>) + Send>;

struct Waiting {
    to: BrokerId,
    until: Instant,
    then: Then,
}

/// A request that found no available coordinator and is scheduled for a retry.
struct Again {
    at: Instant,
    until: Instant,
    request: ShareStateRequest,
    then: ThenState,
}

struct State {
    waiting: OpenQuestions<Waiting>,
    again: Vec<Again>,
    alarm: Alarm,
}

/// Sends requests to the share coordinators and to other partition leaders, and serves such requests from other
/// brokers.
pub struct ShareStates {
    me: Weak<Self>,
    shell: Arc<Shell>,
    view: Arc<View>,
    shares: Weak<Shares>,
    cell: CellLock<State>,
}

impl fmt::Debug for ShareStates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ShareStates")
    }
}

impl ShareStates {
    pub(super) fn new(shell: Arc<Shell>, view: Arc<View>, shares: Weak<Shares>, seed: u64) -> Arc<Self> {
        let state = State { waiting: OpenQuestions::new(seed), again: Vec::new(), alarm: Alarm::default() };
        let states = Arc::new_cyclic(|me: &Weak<Self>| Self {
            me: me.clone(),
            shell,
            view,
            shares,
            cell: CellLock::new(state),
        });
        let me = &states.me;
        states.shell.peers.handle(FrameKind::ShareState, me.clone());
        states.shell.peers.handle(FrameKind::ShareStateReply, me.clone());
        states.shell.peers.watch_links(me.clone());
        states
    }

    /// Sends a request to the share coordinator of its group. `on_reply` receives the reply, either immediately
    /// or later.
    pub(crate) fn ask(
        &self,
        request: ShareStateRequest,
        then: impl FnOnce(Result<ShareStateReply, ErrorCode>) + Send + 'static,
    ) {
        let at = request.group_id().and_then(|group_id| SHARE_STATE.leader_of(&self.view.image(), group_id));
        let Some((partition, leader)) = at else {
            return then(Err(ErrorCode::CoordinatorNotAvailable));
        };
        if leader == self.view.id() {
            return ask_here(&self.view, partition, request, move |reply| then(Ok(reply)));
        }
        self.ask_broker(leader, ShareQuestion::State { partition, request }, |answer| match answer {
            Ok(ShareAnswer::State(reply)) => then(Ok(reply)),
            Ok(_) => then(Err(ErrorCode::UnknownServerError)),
            Err(error) => then(Err(error)),
        });
    }

    /// Like [`ShareStateClient::request_state`], but retries for a while if the coordinator is not available
    /// yet. Used for client requests, which would otherwise see that error.
    pub(crate) fn ask_patiently<Q, T>(&self, question: Q, then: impl FnOnce(Q::Answer) + Send + 'static)
    where
        Q: Question<Coordinator = ShareStateCoordinator, Answer = Result<T, ErrorCode>>,
    {
        let then: ThenState = Box::new(|reply| {
            then(reply.and_then(|reply| Q::try_answer(reply).unwrap_or(Err(ErrorCode::UnknownServerError))));
        });
        self.ask_until(self.shell.clock.mono() + PATIENCE, question.into_request(), then);
    }

    fn ask_until(&self, until: Instant, request: ShareStateRequest, then: ThenState) {
        let (me, again) = (self.me.clone(), request.clone());
        self.ask(request, move |answer| {
            let Some(me) = me.upgrade().filter(|_| is_coordinator_missing(&answer)) else {
                return then(answer);
            };
            let at = me.shell.clock.mono() + ASKED_AGAIN_AFTER;
            if at >= until {
                return then(answer);
            }
            if let Ok(mut state) = me.cell.lock() {
                state.again.push(Again { at, until, request: again, then });
                me.arm(&mut state);
            }
        });
    }

    /// Sends a request to a broker, which may be this one. `on_reply` receives the reply or an error.
    pub(crate) fn ask_broker(
        &self,
        to: BrokerId,
        question: ShareQuestion,
        then: impl FnOnce(Result<ShareAnswer, ErrorCode>) + Send + 'static,
    ) {
        match to == self.view.id() {
            true => self.answer_here(question, |answer| then(Ok(answer))),
            false => self.send(to, question, Box::new(then)),
        }
    }

    fn send(&self, to: BrokerId, question: ShareQuestion, then: Then) {
        let now = self.shell.clock.mono();
        let correlation = {
            let Ok(mut state) = self.cell.lock() else { return };
            let correlation = state.waiting.open(|_| Waiting { to, until: now + ANSWER_TIME_MAX, then });
            self.arm(&mut state);
            correlation
        };
        let header = PeerRequest { correlation, question }.encode();
        let frame = Frame::new(FrameKind::ShareState, VERSION, header);
        if self.shell.peers.send(to, Class::Bulk, frame).is_err() {
            self.answer(correlation, Err(ErrorCode::CoordinatorNotAvailable));
        }
    }

    fn answer(&self, correlation: u64, answer: Result<ShareAnswer, ErrorCode>) {
        let waiting = self.cell.lock().ok().and_then(|mut state| state.waiting.close(correlation));
        if let Some(waiting) = waiting {
            (waiting.then)(answer);
        }
    }

    fn arm(&self, state: &mut State) {
        let waiting = state.waiting.values().map(|waiting| waiting.until);
        if let Some(next) = state.alarm.arm(waiting.chain(state.again.iter().map(|again| again.at)).min()) {
            let me: Weak<dyn Timed> = self.me.clone();
            self.shell.timers.arm(next, me);
        }
    }

    /// Fails with `error` each pending request for which `is_lost` returns `true`.
    fn give_up(&self, error: ErrorCode, is_lost: impl Fn(&Waiting) -> bool) {
        let lost: Vec<_> = {
            let Ok(mut state) = self.cell.lock() else { return };
            let lost = state.waiting.close_if(|waiting| is_lost(waiting));
            self.arm(&mut state);
            lost
        };
        for waiting in lost {
            (waiting.then)(Err(error));
        }
    }

    /// Serves a request from this broker or from another one.
    fn answer_here(&self, question: ShareQuestion, then: impl FnOnce(ShareAnswer) + Send + 'static) {
        match question {
            ShareQuestion::State { partition, request } => {
                ask_here(&self.view, partition, request, |reply| then(ShareAnswer::State(reply)));
            }
            ShareQuestion::Ends(partitions) => {
                let end = |at: TopicPartition| Some((at, end_of(&self.view, at)?));
                then(ShareAnswer::Ends(partitions.into_iter().filter_map(end).collect()));
            }
            ShareQuestion::Left(asked) => {
                let then = move |left| then(ShareAnswer::Left(left));
                LeftHere::look(self.shell.clone(), self.view.clone(), asked, then);
            }
            ShareQuestion::Moved(keys) => {
                if let Some(shares) = self.shares.upgrade() {
                    keys.iter().for_each(|key| shares.begin_anew(key));
                }
                then(ShareAnswer::Moved);
            }
            ShareQuestion::Letters { partition, batch } => {
                letters::store(&self.view, partition, batch, |result| then(ShareAnswer::Letters(result)));
            }
        }
    }

    /// Serves a request from another broker and sends the reply.
    fn asked(&self, from: BrokerId, request: PeerRequest) {
        let PeerRequest { correlation, question } = request;
        let peers = self.shell.peers.clone();
        self.answer_here(question, move |answer| {
            let header = PeerReply::new(correlation, answer).encode();
            // If the reply is lost, the requester retries.
            let _ = peers.send(from, Class::Bulk, Frame::new(FrameKind::ShareStateReply, VERSION, header));
        });
    }
}

/// Whether the request failed because no coordinator was available to process it.
const fn is_coordinator_missing(answer: &Result<ShareStateReply, ErrorCode>) -> bool {
    let error = match answer {
        Ok(
            ShareStateReply::Claimed(Err(error))
            | ShareStateReply::Written(Err(error))
            | ShareStateReply::Read(Err(error))
            | ShareStateReply::Done(Err(error)),
        )
        | Err(error) => *error,
        Ok(_) => return false,
    };
    error.is_coordinator_missing()
}

/// Returns a partition's high watermark, if this broker leads it.
fn end_of(view: &View, at: TopicPartition) -> Option<Offset> {
    let leader = view.image().partition(at)?.leader;
    let partition = view.partition_table().get(at).filter(|_| leader == Some(view.id()))?;
    partition.watermarks().ok().map(|(high_watermark, _)| high_watermark)
}

/// Sends a request to the share coordinator on a local partition of the share state topic.
fn ask_here(
    view: &View,
    partition: TopicPartition,
    request: ShareStateRequest,
    then: impl FnOnce(ShareStateReply) + Send + 'static,
) {
    match (view.partition_table().get(partition), request.known(&view.image())) {
        (Some(partition), Ok(request)) => partition.coordinate::<ShareStateCoordinator>(request, then),
        (None, Ok(request)) => then(request.refused(ErrorCode::NotCoordinator)),
        (_, Err(refused)) => then(refused),
    }
}

impl FrameHandler for ShareStates {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        let (is_known, kind) = (frame.version == VERSION, frame.kind);
        let is_read = match kind {
            FrameKind::ShareState if is_known => {
                PeerRequest::decode(&frame.header).map(|request| self.asked(from.id, request))
            }
            FrameKind::ShareStateReply if is_known => PeerReply::decode(&frame.header)
                .map(|(correlation, reply)| self.answer(correlation, Ok(reply))),
            _ => None,
        };
        if is_read.is_none() {
            tracing::warn!(
                from = from.id.0,
                kind = kind.name(),
                version = frame.version,
                "a message of another broker cannot be decoded"
            );
        }
    }
}

impl LinkWatcher for ShareStates {
    fn link(&self, peer: BrokerId, link: LinkEvent) {
        if link == LinkEvent::Reset {
            self.give_up(ErrorCode::CoordinatorNotAvailable, |waiting| waiting.to == peer);
        }
    }
}

impl Timed for ShareStates {
    fn due(&self, at: Instant) {
        let now = self.shell.clock.mono();
        let again: Vec<Again> = {
            let Ok(mut state) = self.cell.lock() else { return };
            state.alarm.fired(at);
            state.again.extract_if(.., |again| again.at <= now).collect()
        };
        for Again { until, request, then, .. } in again {
            self.ask_until(until, request, then);
        }
        self.give_up(ErrorCode::RequestTimedOut, |waiting| waiting.until <= now);
    }
}
