//! A simulated node's replica of the metadata log. Runs the production `QuorumCell`, which holds the Raft state
//! machine and the controller, on a simulated log, and queues committed metadata and controller replies for the
//! process.

use super::administration::voter_change_error_code;
use super::meta_disk::{MetaDisk, MetadataLogIo, read_snapshot, write_snapshot};
use super::step_context::WakeupTimer;
use crate::direct::env::SimEnv;
use crate::direct::message::{ClientRequestId, NodeTimer, SimMessage, SimResponse};
use crate::direct::oracles::quorum_observer::QuorumObserver;
use crate::direct::queue::SimTime;
use highwater_broker::partition::settings::quorum_config;
use highwater_core::cell::quorum::{NotController, QuorumCell, QuorumStepOutput};
use highwater_core::ids::{Offset, Token};
use highwater_core::machine::Machine;
use highwater_core::metadata::{CommittedMetadata, Controller, MetadataImage, PlanContext, Record};
use highwater_core::quorum::{Quorum, QuorumInput, ReplicaKey, SnapshotId, VoteRecord};
use highwater_core::registration::handler::{PlannedBrokerResult, ReceivedBrokerRequest};
use highwater_core::time::Now;
use highwater_protocol::ErrorCode;
use std::collections::VecDeque;
use std::sync::Arc;

/// The minimum number of metadata records between two snapshots.
const SNAPSHOT_INTERVAL: i64 = 60;

/// The requester to reply to once the metadata records that the controller has planned for its request are
/// committed, together with the planned reply.
#[derive(Debug)]
pub(crate) enum CommitWaiter {
    Client(ClientRequestId, ErrorCode),
    Broker(ReceivedBrokerRequest, PlannedBrokerResult),
    NoReply,
}

/// A requester whose reply from the controller can now be sent. The result is the end offset of the metadata on
/// which the reply is based, or `NotController` if the request's records may not have been committed.
pub(crate) type ControllerReply = (CommitWaiter, Result<Offset, NotController>);

/// The replica of the metadata log in one incarnation of a node, with its quorum member and controller.
#[derive(Debug)]
pub(crate) struct MetadataReplica {
    pub(crate) disk: MetaDisk,
    cell: QuorumCell<CommitWaiter, ClientRequestId>,
    observer: QuorumObserver,
    wakeup_timer: WakeupTimer,
    is_flushing: bool,
    /// The time at which the most recently requested write of a quorum vote to disk completes. The next write
    /// is scheduled after it, to keep the writes in order.
    vote_stored_at: SimTime,
    /// Newly committed metadata that the node has yet to apply, each entry with the replies to send after
    /// applying it.
    pub(crate) committed: VecDeque<(CommittedMetadata, Vec<ControllerReply>)>,
    /// Controller replies that can be sent at once, without waiting for the node to apply metadata.
    pub(crate) ready_replies: VecDeque<ControllerReply>,
}

impl MetadataReplica {
    /// Recovers the metadata replica from `disk` for a new incarnation of the node.
    pub(crate) fn open(env: &mut SimEnv, disk: MetaDisk) -> Self {
        let local_key = ReplicaKey { id: env.current_node.broker(), directory_id: disk.directory_id };
        let (recovered, image) = disk.recover();
        let seed = env.next_id();
        let mut quorum =
            Quorum::new(local_key, quorum_config(&disk.config.settings), seed, recovered, env.clock());
        if let Some(point) = disk.committed {
            quorum.restore_committed_point(point);
        }
        let mut meta = Self {
            disk,
            observer: QuorumObserver::new(image.clone()),
            cell: QuorumCell::new(quorum, image),
            wakeup_timer: WakeupTimer::default(),
            is_flushing: false,
            vote_stored_at: 0,
            committed: VecDeque::new(),
            ready_replies: VecDeque::new(),
        };
        let static_config = meta.disk.config.settings.clone();
        meta.cell
            .configure_voters(highwater_core::voters::VoterSettings { static_config, registration: None });
        meta.enqueue_committed(Vec::new(), Vec::new());
        meta.wakeup_timer.set(env, meta.cell.quorum().next_timeout(), NodeTimer::Quorum);
        meta
    }

    pub(crate) const fn quorum(&self) -> &Quorum {
        self.cell.quorum()
    }

    pub(crate) const fn controller(&self) -> &Controller {
        self.cell.controller()
    }

    /// Returns the image of all metadata that this replica knows to be committed.
    pub(crate) const fn image(&self) -> &Arc<MetadataImage> {
        self.cell.controller().image()
    }

    /// Whether the node has applied all committed metadata and sent all controller replies that are ready.
    pub(crate) fn is_idle(&self) -> bool {
        self.committed.is_empty() && self.ready_replies.is_empty()
    }

    /// Runs `plan` on the controller. Returns `None` if this node is not the active controller.
    pub(crate) fn plan<T>(&self, plan: impl FnOnce(&Controller, PlanContext<'_>) -> T) -> Option<T> {
        let context =
            PlanContext { node: self.quorum().local_key().id, static_config: &self.disk.config.settings };
        self.quorum().is_active().then(|| plan(self.cell.controller(), context))
    }

    /// Runs `step` on the `QuorumCell` (the Raft state machine and the controller) with the simulated disk,
    /// carries out the step's output and re-arms the timer.
    fn step(
        &mut self,
        env: &mut SimEnv,
        step: impl FnOnce(
            &mut QuorumCell<CommitWaiter, ClientRequestId>,
            Now,
            &mut MetadataLogIo<'_>,
        ) -> QuorumStepOutput<CommitWaiter, ClientRequestId>,
    ) {
        let now = env.clock();
        let output = step(&mut self.cell, now, &mut MetadataLogIo { disk: &mut self.disk, env });
        self.handle_step_output(env, output);
        self.wakeup_timer.set(env, self.cell.quorum().next_timeout(), NodeTimer::Quorum);
    }

    /// Passes one input to the metadata quorum's state machine, and carries out the resulting effects.
    pub(crate) fn input(&mut self, env: &mut SimEnv, input: QuorumInput) {
        self.step(env, |cell, now, disk| cell.step(now, disk, input));
    }

    /// Lets the metadata quorum's state machine act on its expired deadlines, such as the election timeout, and
    /// re-arms its timer. The timer may fire when nothing is due.
    pub(crate) fn handle_timeout(&mut self, env: &mut SimEnv) {
        self.wakeup_timer = WakeupTimer::default();
        self.step(env, |cell, now, disk| cell.handle_timeout(now, disk));
    }

    /// Marks the metadata log as flushed before `through`, and notifies the quorum. Ignores the flush if the
    /// log was truncated since it started, as the count `truncations` shows. Flushes again if records remain
    /// unflushed. Does nothing if the process has crashed.
    pub(crate) fn handle_flushed(&mut self, env: &mut SimEnv, through: Offset, truncations: u32) {
        self.is_flushing = false;
        if !env.try_disk_operation() {
            return;
        }
        if truncations == self.disk.truncations {
            self.disk.log.mark_flushed(through);
            self.input(env, QuorumInput::Flushed { through });
        }
        if self.disk.log.flushed() < self.disk.log.end() {
            self.flush(env);
        }
    }

    /// Completes the write of a vote to disk, and notifies the quorum, unless the process has crashed first.
    pub(crate) fn handle_vote_stored(&mut self, env: &mut SimEnv, vote: VoteRecord) {
        if env.try_disk_operation() {
            self.disk.vote = Some(vote);
            self.input(env, QuorumInput::VoteStored(vote));
        }
    }

    /// Appends the records that the controller has planned to the metadata log. `waiter` gets its reply once
    /// they and all earlier records are committed, even if `records` is empty, or gets `NotController` if this
    /// node is not the active controller or ceases to be.
    pub(crate) fn submit(&mut self, env: &mut SimEnv, records: Vec<Record>, waiter: CommitWaiter) {
        self.step(env, |cell, now, disk| cell.submit(now, disk, records, waiter));
    }

    /// Submits the simulated admin client's request to add or remove a quorum voter; `change` builds the
    /// quorum's input. `operator` gets a response once the change is committed or has failed.
    pub(crate) fn change_voters(
        &mut self,
        env: &mut SimEnv,
        operator: ClientRequestId,
        change: impl FnOnce(Token) -> QuorumInput,
    ) {
        let token = self.cell.add_voter_change_waiter(operator);
        self.input(env, change(token));
    }

    /// Carries out the output of a quorum step: sends messages and responses, starts disk writes, queues
    /// committed metadata and handles snapshots.
    fn handle_step_output(
        &mut self,
        env: &mut SimEnv,
        output: QuorumStepOutput<CommitWaiter, ClientRequestId>,
    ) {
        self.observer.observe_step(env, &self.cell, &self.disk, &output);
        if output.committed_through.is_some() && !env.has_died() {
            self.disk.committed = Some(self.quorum().committed_point());
        }
        let from = self.quorum().local_key();
        for (to, message, payload) in output.messages {
            env.send_to(to, SimMessage::Quorum { from, message, payload: payload.concat().into() });
        }
        for (operator, result) in output.voter_change_replies {
            env.respond(operator, SimResponse::Admin(voter_change_error_code(result)));
        }
        if output.should_flush {
            self.flush(env);
        }
        if let Some(vote) = output.vote_to_store {
            // One state machine's storage effects complete in the order in which it requested them.
            self.vote_stored_at = (env.now + env.flush_delay()).max(self.vote_stored_at + 1);
            env.schedule(self.vote_stored_at, NodeTimer::VoteStored(vote));
        }
        self.ready_replies.extend(output.immediate_replies);
        if !output.committed.is_empty() || !output.replies_after_apply.is_empty() {
            self.enqueue_committed(output.committed, output.replies_after_apply);
        }
        if let Some(id) = output.snapshot_to_install {
            self.install_snapshot(env, id);
        } else if output.committed_through.is_some() {
            self.take_snapshot_if_due(env);
        }
    }

    /// Queues committed metadata for the node to apply. The `ready` replies are sent after the last entry is
    /// applied.
    fn enqueue_committed(&mut self, mut committed: Vec<CommittedMetadata>, ready: Vec<ControllerReply>) {
        let empty = || CommittedMetadata { image: self.image().clone(), records: Vec::new() };
        let last = committed.pop().unwrap_or_else(empty);
        self.committed.extend(committed.into_iter().map(|committed| (committed, Vec::new())));
        self.committed.push_back((last, ready));
    }

    /// Decodes and installs a metadata snapshot whose download is complete.
    fn install_snapshot(&mut self, env: &mut SimEnv, id: SnapshotId) {
        let bytes = std::mem::take(&mut self.disk.download).freeze();
        let loaded = read_snapshot(&bytes, id).inspect(|loaded| {
            self.disk.snapshots.insert(id, bytes);
            self.observer.reset_to_snapshot(&loaded.image);
        });
        self.step(env, |cell, now, disk| cell.handle_snapshot_loaded(now, disk, id, loaded));
    }

    fn flush(&mut self, env: &mut SimEnv) {
        if !std::mem::replace(&mut self.is_flushing, true) {
            let timer =
                NodeTimer::QuorumFlushed { through: self.disk.log.end(), truncations: self.disk.truncations };
            let at = env.now + env.flush_delay();
            env.schedule(at, timer);
        }
    }

    fn take_snapshot_if_due(&mut self, env: &mut SimEnv) {
        let end = self.image().offset();
        if end.0 < self.disk.start.end.0 + SNAPSHOT_INTERVAL || !self.cell.can_take_snapshot() {
            return;
        }
        let snapshot = self.cell.prepare_snapshot();
        if env.try_disk_operation() {
            self.disk.snapshots.insert(snapshot.id, write_snapshot(&snapshot));
            self.input(env, QuorumInput::SnapshotTaken(snapshot.id));
        }
    }
}
