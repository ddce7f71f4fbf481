//! A mirror in the direct driver: the real copier and plans, over the cells of the nodes, against a model of a source.
//!
//! ```text
//!  source ◀──requests── copiers ──changes──▶ leaders' cells ◀──batches── writers
//!     └──catalog, ends──▶ operator ◀──reports──┘    operator ──records──▶ the active controller
//! ```
//!
//! All parts take a turn every few milliseconds. The simulated logs have no gaps, so compaction and `--keep-longer` are left to
//! whole nodes, and so are groups and the tasks of `node/mirror`.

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

/// The mirror's name, and its one topic.
const MIRROR: &str = "old";
pub(crate) const COPIED: &str = "copied";

/// Tells the draws of the mirror from all others of a seed.
const DRAWS: u64 = 0x4d49_5252_4f52_0000;

/// Whether a replica is the mirror's, and has copied records whose producers may have expired.
pub(crate) fn has_old_records(cell: &Cell) -> bool {
    let first = cell.log().batches().next();
    cell.id().topic_id == operator::ID && first.is_some_and(|it| it.header().max_timestamp.0 < WALL_MS_BEGIN)
}

/// Everything of a run that has to do with its mirror.
#[derive(Debug)]
pub(crate) struct Mirroring {
    rng: Rng,
    source: Source,
    copiers: Copiers,
    operator: Operator,
    writers: Writers,
    oracles: Oracles,
    faults_end: Time,
    /// From now on the operator sends `promote` or `failover`. In most runs the faults go on meanwhile.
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
        // The source's producers stop for a promotion. A failover does not wait for them.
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

    /// A leader has acknowledged the batch of one of our producers.
    pub(crate) fn acknowledged(&mut self, env: &mut Env, writer: usize, sequence: Sequence, offset: Offset) {
        self.writers.acknowledged(env, writer, sequence, offset);
    }

    /// L13: the topic has moved, and has taken our producers' batches. Then all replicas are audited.
    pub(crate) fn is_done(&self, env: &Env, nodes: &[Node]) -> Result<(), Complaint> {
        if !self.writers.are_done() {
            let copy =
                env.truth.image.topic(COPIED).and_then(|topic| env.truth.image.mirrors().topic(topic.id));
            return Err((
                "L13",
                format!("our producers still wait; {copy:?}; {:?}", self.operator.waits_for),
            ));
        }
        oracles::audit(env, nodes, &self.source, &self.writers.acked, self.fails_over)
    }
}
