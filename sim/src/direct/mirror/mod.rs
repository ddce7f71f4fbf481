//! Simulates a mirror in the direct driver: the production copier and planning code copy a topic from a model
//! of a source cluster into the simulated nodes, which form the target cluster.
//!
//! ```text
//!  source ◀──requests── copiers ──changes──▶ leaders' cells ◀──batches── writers
//!     └──catalog, ends──▶ operator ◀──reports──┘    operator ──records──▶ the active controller
//! ```
//!
//! All components execute one step every few milliseconds. Simulated logs have no offset gaps, so only the
//! full-node driver covers compaction and `--keep-longer`. That driver also covers consumer groups and the
//! node's background tasks for mirrors.

mod copiers;
mod operator;
mod oracles;
mod source;
mod stalled_requests;
mod writers;

use super::env::{START_WALL_MS, SimEnv};
use super::message::SimEvent;
use super::node::Node;
use super::node::cell::SimPartitionCell;
use super::oracles::oracle_state::OracleFailure;
use super::queue::{MILLI, SimTime};
use crate::shared::rng::Rng;
use copiers::NodeCopiers;
use highwater_core::ids::{Offset, Sequence};
use operator::MirrorOperator;
use oracles::MirrorOracles;
use source::SourceCluster;
use writers::TargetWriters;

/// The name of the simulated mirror.
const MIRROR_NAME: &str = "old";
/// The name of the only topic that the mirror copies.
pub(crate) const MIRRORED_TOPIC: &str = "copied";

/// Mixed into the seed to give the mirror a separate random stream.
const MIRROR_RNG_STREAM: u64 = 0x4d49_5252_4f52_0000;

/// Whether `cell` holds a replica of the mirrored topic whose first batch has a timestamp before the start of
/// the run, so that the producers of the copied records may have expired.
pub(crate) fn has_old_records(cell: &SimPartitionCell) -> bool {
    let first = cell.log().batches().next();
    cell.id().topic_id == operator::TARGET_TOPIC_ID
        && first.is_some_and(|batch| batch.header().max_timestamp.0 < START_WALL_MS)
}

/// All components of a run's mirror: the source cluster, the copiers, the operator, the target's producers and
/// the oracles.
#[derive(Debug)]
pub(crate) struct MirrorSimulation {
    rng: Rng,
    source: SourceCluster,
    copiers: NodeCopiers,
    operator: MirrorOperator,
    writers: TargetWriters,
    oracles: MirrorOracles,
    faults_end: SimTime,
    /// The time from which the simulated administrator tries to make the mirrored topic writable in the target
    /// cluster, with the `promote` or `failover` command. In most runs, faults are still being injected then.
    cutover_at: SimTime,
    is_failover: bool,
}

impl MirrorSimulation {
    pub(crate) fn new(seed: u64, nodes: usize, faults_end: SimTime) -> Self {
        let mut rng = Rng::new(seed ^ MIRROR_RNG_STREAM);
        Self {
            source: SourceCluster::new(rng.fork(), seed.is_multiple_of(4)),
            copiers: NodeCopiers::new(rng.fork(), nodes),
            operator: MirrorOperator::new(rng.fork()),
            writers: TargetWriters::default(),
            oracles: MirrorOracles::default(),
            faults_end,
            cutover_at: faults_end * rng.within(40, 110) / 100,
            is_failover: rng.happens(400),
            rng,
        }
    }

    pub(crate) fn step(&mut self, env: &mut SimEnv, nodes: &mut [Node]) {
        let is_cutting_over = env.now >= self.cutover_at;
        let have_faults_ended = env.now >= self.faults_end;
        // The source's producers stop before a promotion, but keep writing during a failover.
        if !is_cutting_over || (self.is_failover && !have_faults_ended) {
            self.source.step(env);
        } else {
            self.source.wind_down(env);
        }
        self.copiers.step(env, nodes, &mut self.source, have_faults_ended);
        let goal = match (is_cutting_over, self.is_failover) {
            (false, _) => operator::OperatorGoal::Copy,
            (true, false) => operator::OperatorGoal::Promote,
            (true, true) => operator::OperatorGoal::FailOver,
        };
        if self.operator.needs_reports(env) {
            let reports = self.copiers.reports(env, nodes);
            oracles::check_stops(env, nodes, &self.source, &reports);
            self.operator.observe(env, &self.source, reports, goal);
        }
        self.operator.act_if_due(env, nodes);
        if is_cutting_over {
            self.writers.step(env, nodes);
        }
        self.oracles.check_new_commits(env, nodes, &self.source);
        env.queue.push(env.now + self.rng.within(MILLI, 20 * MILLI), SimEvent::Mirror);
    }

    /// Records that a leader in the target cluster acknowledged the batch with `sequence` at `offset`. `writer`
    /// is the index of the pair of producer and partition that sent the batch.
    pub(crate) fn on_acknowledged(
        &mut self,
        env: &mut SimEnv,
        writer: usize,
        sequence: Sequence,
        offset: Offset,
    ) {
        self.writers.on_acknowledged(env, writer, sequence, offset);
    }

    /// Checks L13: the promotion or failover has completed, so that the topic has accepted all batches of the
    /// target's producers. Then checks the final logs of all replicas (O78 to O81).
    pub(crate) fn check_done(&self, env: &SimEnv, nodes: &[Node]) -> Result<(), OracleFailure> {
        if !self.writers.is_done() {
            let copy = env
                .oracle_state
                .image
                .topic(MIRRORED_TOPIC)
                .and_then(|topic| env.oracle_state.image.mirrors().topic(topic.id));
            return Err((
                "L13",
                format!(
                    "the target's producers are still waiting; {copy:?}; {:?}",
                    self.operator.promotion_blockers
                ),
            ));
        }
        oracles::audit(env, nodes, &self.source, &self.writers.acked, self.is_failover)
    }
}
