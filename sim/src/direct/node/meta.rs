//! A simulated node's replica of the metadata log: the production quorum cell on a simulated log, and the
//! requesters that wait for commits.

use super::administration::voters_code;
use super::here::Alarm;
use super::meta_disk::{Disk, MetaDisk, read_snapshot, write_snapshot};
use crate::direct::env::Env;
use crate::direct::message::{Caller, Due, Message, Response};
use crate::direct::oracles::witness::Witness;
use crate::direct::queue::Time;
use highwater_broker::partition::settings::quorum_config;
use highwater_core::cell::quorum::{After, NotController, QuorumCell};
use highwater_core::error_code::ErrorCode;
use highwater_core::ids::{Offset, Token};
use highwater_core::machine::Machine;
use highwater_core::metadata::{Committed, Controller, MetadataImage, PlanContext, Record};
use highwater_core::quorum::{Input, Quorum, ReplicaKey, SnapshotId, VoteRecord};
use highwater_core::registration::desk::{Asker, RegistrationResult};
use highwater_core::time::Now;
use std::collections::VecDeque;
use std::sync::Arc;

/// The minimum number of metadata records between two snapshots.
const SNAPSHOT_INTERVAL: i64 = 60;

/// The requester to reply to once the metadata records of a plan are committed, together with the planned
/// reply.
#[derive(Debug)]
pub(crate) enum Then {
    Client(Caller, ErrorCode),
    Broker(Asker, RegistrationResult),
    Nobody,
}

/// A requester that is due a reply from the controller. The result is the end offset of the metadata on which
/// the reply is based, or `NotController` if the plan may not have been committed.
pub(crate) type Answer = (Then, Result<Offset, NotController>);

/// The replica of the metadata log in one incarnation of a node, with its quorum member and controller.
#[derive(Debug)]
pub(crate) struct Meta {
    pub(crate) disk: MetaDisk,
    cell: QuorumCell<Then, Caller>,
    witness: Witness,
    alarm: Alarm,
    is_flushing: bool,
    /// The time at which the most recently requested write of a vote completes.
    vote_stored_at: Time,
    /// Newly committed metadata that the node has yet to apply, each entry with the replies to send after
    /// applying it.
    pub(crate) committed: VecDeque<(Committed, Vec<Answer>)>,
    /// Controller replies that can be sent at once, without waiting for the node to apply metadata.
    pub(crate) answered: VecDeque<Answer>,
}

impl Meta {
    /// Recovers the metadata replica from `disk` for a new incarnation of the node.
    pub(crate) fn open(env: &mut Env, disk: MetaDisk) -> Self {
        let me = ReplicaKey { id: env.here.broker(), directory_id: disk.directory_id };
        let (recovered, image) = disk.recovered();
        let seed = env.fresh();
        let quorum = Quorum::new(me, quorum_config(&disk.config.settings), seed, recovered, env.clock());
        let mut meta = Self {
            disk,
            witness: Witness::new(image.clone()),
            cell: QuorumCell::new(quorum, image),
            alarm: Alarm::default(),
            is_flushing: false,
            vote_stored_at: 0,
            committed: VecDeque::new(),
            answered: VecDeque::new(),
        };
        meta.pass_on(Vec::new(), Vec::new());
        meta.alarm.set(env, meta.cell.quorum().next_timeout(), Due::Quorum);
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
    pub(crate) fn is_settled(&self) -> bool {
        self.committed.is_empty() && self.answered.is_empty()
    }

    /// Runs `plan` on the controller. Returns `None` if this node is not the active controller.
    pub(crate) fn plan<T>(&self, plan: impl FnOnce(&Controller, PlanContext<'_>) -> T) -> Option<T> {
        let context = PlanContext { node: self.quorum().me().id, fixed: &self.disk.config.settings };
        self.quorum().is_active().then(|| plan(self.cell.controller(), context))
    }

    /// Runs `step` on the quorum cell with the simulated disk, handles the step's output and re-arms the timer.
    fn step(
        &mut self,
        env: &mut Env,
        step: impl FnOnce(&mut QuorumCell<Then, Caller>, Now, &mut Disk<'_>) -> After<Then, Caller>,
    ) {
        let now = env.clock();
        let after = step(&mut self.cell, now, &mut Disk { disk: &mut self.disk, env });
        self.follow(env, after);
        self.alarm.set(env, self.cell.quorum().next_timeout(), Due::Quorum);
    }

    /// Passes one input to the quorum cell.
    pub(crate) fn input(&mut self, env: &mut Env, input: Input) {
        self.step(env, |cell, now, disk| cell.step(now, disk, input));
    }

    /// Handles the quorum's timer. The deadline may have moved since the timer was set.
    pub(crate) fn due(&mut self, env: &mut Env) {
        self.alarm = Alarm::default();
        self.step(env, |cell, now, disk| cell.due(now, disk));
    }

    /// Handles the completion of a flush of the metadata log. Ignores the flush if the log was truncated since
    /// it started, and flushes again if records remain unflushed.
    pub(crate) fn flushed(&mut self, env: &mut Env, through: Offset, cuts: u32) {
        self.is_flushing = false;
        if !env.disk_operation() {
            return;
        }
        if cuts == self.disk.cuts {
            self.disk.log.mark_flushed(through);
            self.input(env, Input::Flushed { through });
        }
        if self.disk.log.flushed() < self.disk.log.end() {
            self.flush(env);
        }
    }

    /// Completes the write of a vote to disk, and notifies the quorum.
    pub(crate) fn vote_stored(&mut self, env: &mut Env, vote: VoteRecord) {
        if env.disk_operation() {
            self.disk.vote = Some(vote);
            self.input(env, Input::VoteStored(vote));
        }
    }

    /// Appends the records of a plan to the metadata log. `waiter` gets its reply once they are committed, or
    /// at once if there are no records.
    pub(crate) fn submit(&mut self, env: &mut Env, records: Vec<Record>, then: Then) {
        self.step(env, |cell, now, disk| cell.submit(now, disk, records, then));
    }

    /// Submits an operator's change of voters. The operator gets a response once the change is committed or has
    /// failed.
    pub(crate) fn change_voters(&mut self, env: &mut Env, by: Caller, change: impl FnOnce(Token) -> Input) {
        let token = self.cell.wait_for_voters(by);
        self.input(env, change(token));
    }

    /// Carries out the output of a quorum step: sends messages and responses, starts disk writes, queues
    /// committed metadata and handles snapshots.
    fn follow(&mut self, env: &mut Env, after: After<Then, Caller>) {
        self.witness.look(env, &self.cell, &self.disk, &after);
        let from = self.quorum().me();
        for (to, message, payload) in after.messages {
            env.send_to(to, Message::Quorum { from, message, payload: payload.concat().into() });
        }
        for (operator, result) in after.voter_answers {
            env.respond(operator, Response::Admin(voters_code(result)));
        }
        if after.wants_flush {
            self.flush(env);
        }
        if let Some(vote) = after.vote {
            // One state machine's storage effects complete in the order in which it requested them.
            self.vote_stored_at = (env.now + env.flush_delay()).max(self.vote_stored_at + 1);
            env.plan(self.vote_stored_at, Due::VoteStored(vote));
        }
        self.answered.extend(after.answered);
        if !after.committed.is_empty() || !after.ready.is_empty() {
            self.pass_on(after.committed, after.ready);
        }
        if let Some(id) = after.install {
            self.install(env, id);
        } else if after.through.is_some() {
            self.snapshot(env);
        }
    }

    /// Queues committed metadata for the node to apply. The `ready` replies are sent after the last entry is
    /// applied.
    fn pass_on(&mut self, mut committed: Vec<Committed>, ready: Vec<Answer>) {
        let nothing = || Committed { image: self.image().clone(), records: Vec::new() };
        let last = committed.pop().unwrap_or_else(nothing);
        self.committed.extend(committed.into_iter().map(|committed| (committed, Vec::new())));
        self.committed.push_back((last, ready));
    }

    /// Decodes and installs a metadata snapshot whose download is complete.
    fn install(&mut self, env: &mut Env, id: SnapshotId) {
        let bytes = std::mem::take(&mut self.disk.download).freeze();
        let loaded = read_snapshot(&bytes, id).map(|(image, voters)| {
            self.disk.snapshots.insert(id, bytes);
            self.witness.restored(&image);
            (image, Some(voters))
        });
        self.step(env, |cell, now, disk| cell.installed(now, disk, id, loaded));
    }

    fn flush(&mut self, env: &mut Env) {
        if !std::mem::replace(&mut self.is_flushing, true) {
            let due = Due::QuorumFlushed { through: self.disk.log.end(), cuts: self.disk.cuts };
            let at = env.now + env.flush_delay();
            env.plan(at, due);
        }
    }

    fn snapshot(&mut self, env: &mut Env) {
        let end = self.image().offset();
        if end.0 < self.disk.start.end.0 + SNAPSHOT_INTERVAL || !self.cell.has_news() {
            return;
        }
        let taking = self.cell.taking();
        if env.disk_operation() {
            self.disk.snapshots.insert(taking.id, write_snapshot(&taking));
            self.input(env, Input::SnapshotTaken(taking.id));
        }
    }
}
