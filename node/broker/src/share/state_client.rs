//! The client for the share coordinators, which persist the state of share groups. It also sends and serves the
//! other share group requests between brokers.
//!
//! A state request goes to the leader of the group's partition of `__share_group_state`: directly if that is
//! this broker, and otherwise as a `ShareState` frame, to which the leader replies with a `ShareStateReply`
//! frame.
//!
//! Every request completes exactly once. If no reply arrives, it fails after a timeout. The requester then
//! retries, and the coordinator recognises a write that it has already applied.

use super::{ShareService, dead_letters};
use crate::maintenance::survey::local_survey;
use crate::partition::PartitionShell;
use crate::peers::{FrameHandler, LinkWatcher};
use crate::requests::backlog::LocalBacklogScan;
use crate::runtime::cell::CellLock;
use crate::runtime::timers::DeadlineHandler;
use crate::view::NodeView;
use highwater_core::coordinator::CoordinatorRequest;
use highwater_core::coordinator::internal_topics::SHARE_STATE;
use highwater_core::coordinator::share_state::peer::{
    SharePeerReply, SharePeerRequest, ShareReplyEnvelope, ShareRequestEnvelope,
};
use highwater_core::coordinator::share_state::{ShareStateCoordinator, ShareStateReply, ShareStateRequest};
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::time::{ArmedDeadline, Instant};
use highwater_core::transport::{Frame, FrameKind, LinkEvent, PeerIdentity, PendingRequests, TrafficClass};
use highwater_protocol::ErrorCode;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The frame version of share requests and replies between brokers. It is the only version that this node
/// writes and reads.
const VERSION: u8 = 0;
/// How long a request to another broker waits for its reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a client's request is retried while the share coordinator is not available yet.
const COORDINATOR_WAIT_MAX: Duration = Duration::from_secs(5);
/// The delay between retries while the share coordinator is not available yet.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

type PeerReplyCallback = Box<dyn FnOnce(Result<SharePeerReply, ErrorCode>) + Send>;
type StateReplyCallback = Box<dyn FnOnce(Result<ShareStateReply, ErrorCode>) + Send>;

struct PendingPeerRequest {
    to: BrokerId,
    deadline: Instant,
    on_reply: PeerReplyCallback,
}

/// A request that found no available coordinator and is scheduled for a retry.
struct ScheduledRetry {
    retry_at: Instant,
    deadline: Instant,
    request: ShareStateRequest,
    on_reply: StateReplyCallback,
}

struct OutstandingRequests {
    pending: PendingRequests<PendingPeerRequest>,
    retries: Vec<ScheduledRetry>,
    alarm: ArmedDeadline,
}

/// Sends requests to the share coordinators and to other partition leaders, and serves such requests from other
/// brokers.
pub struct ShareStateClient {
    weak_self: Weak<Self>,
    shell: Arc<PartitionShell>,
    view: Arc<NodeView>,
    shares: Weak<ShareService>,
    cell: CellLock<OutstandingRequests>,
}

impl fmt::Debug for ShareStateClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ShareStateClient")
    }
}

impl ShareStateClient {
    pub(super) fn new(
        shell: Arc<PartitionShell>,
        view: Arc<NodeView>,
        shares: Weak<ShareService>,
        seed: u64,
    ) -> Arc<Self> {
        let state = OutstandingRequests {
            pending: PendingRequests::new(seed),
            retries: Vec::new(),
            alarm: ArmedDeadline::default(),
        };
        let client = Arc::new_cyclic(|me: &Weak<Self>| Self {
            weak_self: me.clone(),
            shell,
            view,
            shares,
            cell: CellLock::new(state),
        });
        let me = &client.weak_self;
        client.shell.peers.register_handler(FrameKind::ShareState, me.clone());
        client.shell.peers.register_handler(FrameKind::ShareStateReply, me.clone());
        client.shell.peers.watch_links(me.clone());
        client
    }

    /// Sends a request to the share coordinator of its group. `on_reply` receives the reply, either immediately
    /// or later.
    pub(crate) fn request_state(
        &self,
        request: ShareStateRequest,
        on_reply: impl FnOnce(Result<ShareStateReply, ErrorCode>) + Send + 'static,
    ) {
        let coordinator =
            request.group_id().and_then(|group_id| SHARE_STATE.leader_for_key(&self.view.image(), group_id));
        let Some((partition, leader)) = coordinator else {
            return on_reply(Err(ErrorCode::CoordinatorNotAvailable));
        };
        if leader == self.view.id() {
            return request_local_coordinator(&self.view, partition, request, move |reply| {
                on_reply(Ok(reply));
            });
        }
        self.send_to_broker(leader, SharePeerRequest::State { partition, request }, |result| match result {
            Ok(SharePeerReply::State(reply)) => on_reply(Ok(reply)),
            Ok(_) => on_reply(Err(ErrorCode::UnknownServerError)),
            Err(error) => on_reply(Err(error)),
        });
    }

    /// Sends a request to the share coordinator of its group, and retries for up to `COORDINATOR_WAIT_MAX`
    /// while no coordinator is available. Used for client requests, which would otherwise see that error.
    pub(crate) fn request_with_retries<Q, T>(
        &self,
        request: Q,
        on_reply: impl FnOnce(Q::Reply) + Send + 'static,
    ) where
        Q: CoordinatorRequest<Coordinator = ShareStateCoordinator, Reply = Result<T, ErrorCode>>,
    {
        let on_reply: StateReplyCallback = Box::new(|reply| {
            on_reply(
                reply
                    .and_then(|reply| Q::try_from_reply(reply).unwrap_or(Err(ErrorCode::UnknownServerError))),
            );
        });
        self.retry_until(self.shell.clock.mono() + COORDINATOR_WAIT_MAX, request.into_request(), on_reply);
    }

    fn retry_until(&self, deadline: Instant, request: ShareStateRequest, on_reply: StateReplyCallback) {
        let (me, retry_request) = (self.weak_self.clone(), request.clone());
        self.request_state(request, move |reply| {
            let Some(me) = me.upgrade().filter(|_| is_coordinator_missing(&reply)) else {
                return on_reply(reply);
            };
            let retry_at = me.shell.clock.mono() + RETRY_BACKOFF;
            if retry_at >= deadline {
                return on_reply(reply);
            }
            if let Ok(mut state) = me.cell.lock() {
                state.retries.push(ScheduledRetry { retry_at, deadline, request: retry_request, on_reply });
                me.arm(&mut state);
            }
        });
    }

    /// Sends a request to a broker, which may be this one. `on_reply` receives the reply or an error.
    pub(crate) fn send_to_broker(
        &self,
        to: BrokerId,
        request: SharePeerRequest,
        on_reply: impl FnOnce(Result<SharePeerReply, ErrorCode>) + Send + 'static,
    ) {
        match to == self.view.id() {
            true => self.serve_locally(request, |reply| on_reply(Ok(reply))),
            false => self.send(to, request, Box::new(on_reply)),
        }
    }

    fn send(&self, to: BrokerId, request: SharePeerRequest, on_reply: PeerReplyCallback) {
        let now = self.shell.clock.mono();
        let correlation = {
            let Ok(mut state) = self.cell.lock() else { return };
            let correlation = state.pending.register(|_| PendingPeerRequest {
                to,
                deadline: now + REPLY_TIMEOUT,
                on_reply,
            });
            self.arm(&mut state);
            correlation
        };
        let header = ShareRequestEnvelope { correlation, body: request }.encode();
        let frame = Frame::new(FrameKind::ShareState, VERSION, header);
        if self.shell.peers.send(to, TrafficClass::Bulk, frame).is_err() {
            self.complete_request(correlation, Err(ErrorCode::CoordinatorNotAvailable));
        }
    }

    fn complete_request(&self, correlation: u64, reply: Result<SharePeerReply, ErrorCode>) {
        let pending = self.cell.lock().ok().and_then(|mut state| state.pending.remove(correlation));
        if let Some(pending) = pending {
            (pending.on_reply)(reply);
        }
    }

    fn arm(&self, state: &mut OutstandingRequests) {
        let deadlines = state.pending.values().map(|deadlines| deadlines.deadline);
        if let Some(next) =
            state.alarm.arm(deadlines.chain(state.retries.iter().map(|retry| retry.retry_at)).min())
        {
            let me: Weak<dyn DeadlineHandler> = self.weak_self.clone();
            self.shell.timers.arm(next, me);
        }
    }

    /// Fails with `error` each pending request for which `is_lost` returns `true`.
    fn fail_pending(&self, error: ErrorCode, is_lost: impl Fn(&PendingPeerRequest) -> bool) {
        let lost: Vec<_> = {
            let Ok(mut state) = self.cell.lock() else { return };
            let lost = state.pending.remove_if(|pending| is_lost(pending));
            self.arm(&mut state);
            lost
        };
        for pending in lost {
            (pending.on_reply)(Err(error));
        }
    }

    /// Executes a share group request from this broker or another one: accesses persisted state, reports high
    /// watermarks or backlogs, closes share partitions after an offset reset, or appends dead letters.
    fn serve_locally(
        &self,
        peer_request: SharePeerRequest,
        on_reply: impl FnOnce(SharePeerReply) + Send + 'static,
    ) {
        match peer_request {
            SharePeerRequest::State { partition, request } => {
                request_local_coordinator(&self.view, partition, request, |reply| {
                    on_reply(SharePeerReply::State(reply));
                });
            }
            SharePeerRequest::HighWatermarks(partitions) => {
                let end = |topic_partition: TopicPartition| {
                    Some((topic_partition, high_watermark_of(&self.view, topic_partition)?))
                };
                on_reply(SharePeerReply::HighWatermarks(partitions.into_iter().filter_map(end).collect()));
            }
            SharePeerRequest::Backlog(requested) => {
                let on_reply = move |backlogs| on_reply(SharePeerReply::Backlog(backlogs));
                LocalBacklogScan::submit(self.shell.clone(), self.view.clone(), requested, on_reply);
            }
            SharePeerRequest::Survey => {
                let view = self.view.clone();
                // A stalled disk can hold a partition's lock.
                self.shell.jobs.submit(move || on_reply(SharePeerReply::Survey(local_survey(&view))));
            }
            SharePeerRequest::OffsetsReset(keys) => {
                if let Some(shares) = self.shares.upgrade() {
                    keys.iter().for_each(|key| shares.invalidate_cell(key));
                }
                on_reply(SharePeerReply::OffsetsReset);
            }
            SharePeerRequest::DeadLetters { partition, batch } => {
                dead_letters::store(&self.view, partition, batch, |result| {
                    on_reply(SharePeerReply::DeadLetters(result));
                });
            }
        }
    }

    /// Serves a request from another broker and sends the reply.
    fn handle_request(&self, from: BrokerId, request: ShareRequestEnvelope) {
        let ShareRequestEnvelope { correlation, body: peer_request } = request;
        let peers = self.shell.peers.clone();
        self.serve_locally(peer_request, move |reply| {
            let header = ShareReplyEnvelope::new(correlation, reply).encode();
            let mut frame = Frame::new(FrameKind::ShareStateReply, VERSION, header);
            // The survey of a broker with very many partitions exceeds a header.
            if frame.header.len() > highwater_core::transport::FRAME_HEADER_BYTES_MAX {
                frame.payload.push(std::mem::take(&mut frame.header));
            }
            // If the reply is lost, the requester retries.
            let _ = peers.send(from, TrafficClass::Bulk, frame);
        });
    }
}

/// Whether the request failed because no coordinator was available to process it.
const fn is_coordinator_missing(reply: &Result<ShareStateReply, ErrorCode>) -> bool {
    let error = match reply {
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
fn high_watermark_of(view: &NodeView, topic_partition: TopicPartition) -> Option<Offset> {
    let leader = view.image().partition(topic_partition)?.leader;
    let partition = view.partition_table().get(topic_partition).filter(|_| leader == Some(view.id()))?;
    partition.watermarks().ok().map(|(high_watermark, _)| high_watermark)
}

/// Sends a request to the share coordinator on a local partition of the share state topic.
fn request_local_coordinator(
    view: &NodeView,
    partition: TopicPartition,
    request: ShareStateRequest,
    on_reply: impl FnOnce(ShareStateReply) + Send + 'static,
) {
    let image = view.image();
    match (view.partition_table().get(partition), request.resolve(&image)) {
        (Some(partition), Ok(request)) => {
            partition.request_coordinator_raw::<ShareStateCoordinator>(request, on_reply);
        }
        (None, Ok(request)) => on_reply(request.into_rejection(ErrorCode::NotCoordinator)),
        (_, Err(rejection)) => on_reply(rejection),
    }
}

impl FrameHandler for ShareStateClient {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        let (is_known_version, kind) = (frame.version == VERSION, frame.kind);
        let decoded = match kind {
            FrameKind::ShareState if is_known_version => ShareRequestEnvelope::decode(&frame.header)
                .map(|request| self.handle_request(from.id, request)),
            FrameKind::ShareStateReply if is_known_version => {
                ShareReplyEnvelope::decode(frame.payload.first().unwrap_or(&frame.header))
                    .map(|(correlation, reply)| self.complete_request(correlation, Ok(reply)))
            }
            _ => None,
        };
        if decoded.is_none() {
            tracing::warn!(
                from = from.id.0,
                kind = kind.name(),
                version = frame.version,
                "a message of another broker cannot be decoded"
            );
        }
    }
}

impl LinkWatcher for ShareStateClient {
    fn link_changed(&self, peer: BrokerId, link: LinkEvent) {
        if link == LinkEvent::Reset {
            self.fail_pending(ErrorCode::CoordinatorNotAvailable, |pending| pending.to == peer);
        }
    }
}

impl DeadlineHandler for ShareStateClient {
    fn on_deadline(&self, at: Instant) {
        let now = self.shell.clock.mono();
        let due_retries: Vec<ScheduledRetry> = {
            let Ok(mut state) = self.cell.lock() else { return };
            state.alarm.on_fired(at);
            state.retries.extract_if(.., |due_retries| due_retries.retry_at <= now).collect()
        };
        for ScheduledRetry { deadline, request, on_reply, .. } in due_retries {
            self.retry_until(deadline, request, on_reply);
        }
        self.fail_pending(ErrorCode::RequestTimedOut, |pending| pending.deadline <= now);
    }
}
