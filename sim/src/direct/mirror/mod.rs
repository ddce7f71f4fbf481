//! Simulates a mirror in the direct driver: the production copier and planning code copy from a model of a
//! source cluster into the nodes' cells.
//!
//! ```text
//!  source ◀──requests── copiers ──changes──▶ leaders' cells ◀──batches── writers
//!     └──catalog, ends──▶ operator ◀──reports──┘    operator ──records──▶ the active controller
//! ```
//!
//! All components execute one step every few milliseconds. Simulated logs have no offset gaps, so only the
//! full-node driver covers compaction and `--keep-longer`. It also covers groups and the tasks of
//! `node/mirror`.

mod copiers;
mod operator;
mod oracles;
mod source;
mod writers;

use super::env::{Env, WALL_MS_BEGIN};
use super::message::Event;
use super::node::Node;
use super::node::cell::Cell;
use super::oracles::truth::Complaint;
use super::queue::{MILLI, Time};
use crate::shared::rng::Rng;
use copiers::Copiers;
use highwater_core::ids::{Offset, Sequence};
use operator::Operator;
use oracles::Oracles;
use source::Source;
use writers::Writers;

/// The name of the simulated mirror.
const MIRROR: &str = "old";
/// The name of the only topic that the mirror copies.
pub(crate) const COPIED: &str = "copied";

/// Mixed into the seed to give the mirror a separate random stream.
const DRAWS: u64 = 0x4d49_5252_4f52_0000;

/// Whether the cell is a replica of the mirrored topic whose first batch predates the run, so that the
/// producers of the copied records may have expired.
pub(crate) fn has_old_records(cell: &Cell) -> bool {
    let first = cell.log().batches().next();
    cell.id().topic_id == operator::ID && first.is_some_and(|it| it.header().max_timestamp.0 < WALL_MS_BEGIN)
}

/// All components of a run's mirror: the source cluster, the copiers, the operator, the target's producers and
/// the oracles.
#[derive(Debug)]
pub(crate) struct Mirroring {
    rng: Rng,
    source: Source,
    copiers: Copiers,
    operator: Operator,
    writers: Writers,
    oracles: Oracles,
    faults_end: Time,
    /// The time from which the operator sends `promote` or `failover`. In most runs, faults are still being
    /// injected then.
    move_at: Time,
    fails_over: bool,
}

impl Mirroring {
    pub(crate) fn new(seed: u64, nodes: usize, faults_end: Time) -> Self {
        let mut rng = Rng::new(seed ^ DRAWS);
        Self {
            source: Source::new(rng.fork(), seed.is_multiple_of(4)),
            copiers: Copiers::new(rng.fork(), nodes),
            operator: Operator::new(rng.fork()),
            writers: Writers::default(),
            oracles: Oracles::default(),
            faults_end,
            move_at: faults_end * rng.within(40, 110) / 100,
            fails_over: rng.happens(400),
            rng,
        }
    }

    pub(crate) fn take_turn(&mut self, env: &mut Env, nodes: &mut [Node]) {
        let is_moving = env.now >= self.move_at;
        let is_calm = env.now >= self.faults_end;
        // The source's producers stop before a promotion, but keep writing during a failover.
        if !is_moving || (self.fails_over && !is_calm) {
            self.source.work(env);
        } else {
            self.source.wind_down(env);
        }
        self.copiers.take_turn(env, nodes, &mut self.source, is_calm);
        let goal = match (is_moving, self.fails_over) {
            (false, _) => operator::Goal::Copy,
            (true, false) => operator::Goal::Promote,
            (true, true) => operator::Goal::FailOver,
        };
        if self.operator.wants_reports(env) {
            let reports = self.copiers.reports(env, nodes);
            oracles::judge_stops(env, nodes, &self.source, &reports);
            self.operator.look(env, &self.source, reports, goal);
        }
        self.operator.act_if_due(env, nodes);
        if is_moving {
            self.writers.take_turn(env, nodes);
        }
        self.oracles.look(env, nodes, &self.source);
        env.queue.push(env.now + self.rng.within(MILLI, 20 * MILLI), Event::Mirror);
    }

    /// Handles a leader's acknowledgement of a batch from one of the target's producers.
    pub(crate) fn acknowledged(&mut self, env: &mut Env, writer: usize, sequence: Sequence, offset: Offset) {
        self.writers.acknowledged(env, writer, sequence, offset);
    }

    /// Checks that the cutover has completed and the topic has accepted all batches of the target's producers
    /// (L13), and then audits all replicas.
    pub(crate) fn is_done(&self, env: &Env, nodes: &[Node]) -> Result<(), Complaint> {
        if !self.writers.are_done() {
            let copy =
                env.truth.image.topic(COPIED).and_then(|topic| env.truth.image.mirrors().topic(topic.id));
            return Err((
                "L13",
                format!("the target's producers are still waiting; {copy:?}; {:?}", self.operator.waits_for),
            ));
        }
        oracles::audit(env, nodes, &self.source, &self.writers.acked, self.fails_over)
    }
}
