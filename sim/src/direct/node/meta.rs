//! A node's replica of the metadata log: the quorum's cell of the node, over a simulated log, and those who wait for it.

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

/// A snapshot is taken every so many records.
const SNAPSHOT_INTERVAL: i64 = 60;

/// Who waits for records to be committed.
#[derive(Debug)]
pub(crate) enum Then {
    Client(Caller, ErrorCode),
    Broker(Asker, RegistrationResult),
    Nobody,
}

/// Whom to answer, and on which metadata that rests.
pub(crate) type Answer = (Then, Result<Offset, NotController>);

/// The metadata replica of one life of a node.
#[derive(Debug)]
pub(crate) struct Meta {
    pub(crate) disk: MetaDisk,
    cell: QuorumCell<Then, Caller>,
    witness: Witness,
    alarm: Alarm,
    is_flushing: bool,
    /// When the vote that was asked for last will be on the device.
    vote_stored_at: Time,
    /// What became committed, for the node to act on, and whom to answer then.
    pub(crate) committed: VecDeque<(Committed, Vec<Answer>)>,
    /// Answers that need not wait for that.
    pub(crate) answered: VecDeque<Answer>,
}

impl Meta {
    /// Begins a life over what the disk keeps.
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

    /// Everything that is committed.
    pub(crate) const fn image(&self) -> &Arc<MetadataImage> {
        self.cell.controller().image()
    }

    /// Whether nothing is left for the node to do.
    pub(crate) fn is_settled(&self) -> bool {
        self.committed.is_empty() && self.answered.is_empty()
    }

    /// Has the controller plan something, if this node is the active one.
    pub(crate) fn plan<T>(&self, plan: impl FnOnce(&Controller, PlanContext<'_>) -> T) -> Option<T> {
        let context = PlanContext { node: self.quorum().me().id, fixed: &self.disk.config.settings };
        self.quorum().is_active().then(|| plan(self.cell.controller(), context))
    }

    /// Takes a step over the disk, and carries out what follows.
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

    /// Hands one input in.
    pub(crate) fn input(&mut self, env: &mut Env, input: Input) {
        self.step(env, |cell, now, disk| cell.step(now, disk, input));
    }

    /// A deadline of the machine has passed, or moved.
    pub(crate) fn due(&mut self, env: &mut Env) {
        self.alarm = Alarm::default();
        self.step(env, |cell, now, disk| cell.due(now, disk));
    }

    /// A flush of the log has come back.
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

    /// A vote has been stored.
    pub(crate) fn vote_stored(&mut self, env: &mut Env, vote: VoteRecord) {
        if env.disk_operation() {
            self.disk.vote = Some(vote);
            self.input(env, Input::VoteStored(vote));
        }
    }

    /// Appends a plan's records; `then` is told once they are committed, or at once if there are none.
    pub(crate) fn submit(&mut self, env: &mut Env, records: Vec<Record>, then: Then) {
        self.step(env, |cell, now, disk| cell.submit(now, disk, records, then));
    }

    /// An operator's change of voters; answered once it is committed, or will not be.
    pub(crate) fn change_voters(&mut self, env: &mut Env, by: Caller, change: impl FnOnce(Token) -> Input) {
        let token = self.cell.wait_for_voters(by);
        self.input(env, change(token));
    }

    /// Carries out what a step has for others.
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
            // storage effects of one machine are done in the order asked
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

    /// Leaves to the node what became committed, and whom to answer after the last of it.
    fn pass_on(&mut self, mut committed: Vec<Committed>, ready: Vec<Answer>) {
        let nothing = || Committed { image: self.image().clone(), records: Vec::new() };
        let last = committed.pop().unwrap_or_else(nothing);
        self.committed.extend(committed.into_iter().map(|committed| (committed, Vec::new())));
        self.committed.push_back((last, ready));
    }

    /// A snapshot was fetched whole.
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
