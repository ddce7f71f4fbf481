//! One round of healing: orders the partitions that lack redundancy, and decides which moves start now.

use super::loads::excluding;
use super::nodes::NodeTable;
use super::repair::{Deficit, Repair, RepairPlanner};
use super::{
    BlockedMoves, ClusterSnapshot, HealingMode, HealingStatus, MoveState, MoveStatus, MoveTotals, Obstacle,
};
use crate::ids::{BrokerId, PartitionEpoch, TopicPartition};
use crate::metadata::MoveReason;
use crate::sorted::SortedMap;
use crate::time::millis;

/// The number of moves in which a broker may take part at a time, as the leader or as a target.
pub const MOVES_PER_NODE_MAX: usize = 2;

/// The number of moves of each state that a status lists at most.
const LISTED_MOVES_MAX: u64 = 500;

/// The result of one round.
#[derive(Clone, Debug)]
pub struct HealingPlan {
    /// The input of [`Controller::plan_healing`](crate::metadata::Controller::plan_healing). Empty unless the
    /// mode is `on`.
    pub actions: Vec<HealingAction>,
    pub status: HealingStatus,
}

/// A change of the metadata that a round proposes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HealingAction {
    /// Starts, retargets or cancels a marked move.
    Move(ReplicaMove),
    /// Ends the pause that followed an operator's cancellation.
    Resume(TopicPartition),
}

/// New replicas for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaMove {
    pub partition: TopicPartition,
    /// The epoch that the planner saw. The controller drops the move if the partition has changed since.
    pub partition_epoch: PartitionEpoch,
    pub reason: MoveReason,
    /// The original replicas with replacements in their positions, followed by any additional replicas.
    pub replicas: Vec<BrokerId>,
}

impl ClusterSnapshot {
    /// Plans one round. Scans all partitions, so it must not run on a thread that handles heartbeats.
    pub fn plan(&self) -> HealingPlan {
        let mut plan = self.plan_assuming(None);
        if self.policy.mode != HealingMode::On {
            plan.actions.clear();
        }
        plan
    }

    /// Returns what would move if `broker` were lost.
    pub fn status_without(&self, broker: BrokerId) -> HealingStatus {
        self.plan_assuming(Some(broker)).status
    }

    fn plan_assuming(&self, without: Option<BrokerId>) -> HealingPlan {
        let nodes = NodeTable::new(self, without);
        let brokers = nodes.surviving_brokers();
        let mut planner = RepairPlanner::new(self, nodes, &brokers);
        let mut deficits: Vec<_> = self
            .image
            .partitions()
            .filter_map(|(topic, partition, state)| planner.find_deficit(topic, partition, state))
            .collect();
        if self.policy.mode == HealingMode::Off && without.is_none() {
            deficits.retain(|deficit| deficit.running.is_some());
        }
        deficits.sort_by_key(|deficit| (deficit.reason.priority(), deficit.state.isr.len()));

        let mut slots = MoveSlots::new(&deficits);
        let mut actions: Vec<_> =
            self.expired_cancellations.iter().copied().map(HealingAction::Resume).collect();
        let mut summary = MoveSummary::default();
        for deficit in &deficits {
            let repair = planner.repair(deficit);
            summary.add(&planner.nodes, deficit, &repair, self.policy.bytes_per_second);
            if changes_replicas(deficit, &repair) && slots.try_acquire(deficit, &repair) {
                debug_assert!(
                    planner.nodes.has_leader(deficit.state),
                    "a leaderless partition keeps its replicas"
                );
                assert!(
                    deficit.running.is_some() || !deficit.state.is_reassigning(),
                    "healing never overrides an operator's reassignment"
                );
                actions.push(HealingAction::Move(ReplicaMove {
                    partition: deficit.partition,
                    partition_epoch: deficit.state.partition_epoch,
                    reason: deficit.reason,
                    replicas: repair.replicas,
                }));
            }
        }
        summary.moves.sort_by_key(|listed| listed.state);
        let obstacles =
            summary.obstacles.into_iter().map(|(obstacle, partitions)| BlockedMoves { obstacle, partitions });
        let status = HealingStatus {
            mode: self.policy.mode,
            delay_ms: millis(self.policy.delay).unsigned_abs(),
            bytes_per_second: self.policy.bytes_per_second,
            without,
            nodes: planner.nodes.statuses(),
            totals: summary.totals,
            moves: summary.moves,
            obstacles: obstacles.collect(),
            warnings: Vec::from_iter(planner.nodes.rack_warning()),
            voter_change: None,
        };
        HealingPlan { actions, status }
    }
}

/// Whether the repair differs, in more than the order, from the replicas that the partition is going to have.
fn changes_replicas(deficit: &Deficit<'_>, repair: &Repair) -> bool {
    let current = deficit.state.target_replicas();
    current.len() != repair.replicas.len() || current.iter().any(|broker| !repair.replicas.contains(broker))
}

/// The number of moves for which each broker sends or receives records.
struct MoveSlots(SortedMap<BrokerId, usize>);

impl MoveSlots {
    fn new(deficits: &[Deficit<'_>]) -> Self {
        let mut slots = Self(SortedMap::new());
        deficits.iter().for_each(|deficit| slots.occupy(&Self::participants(deficit)));
        slots
    }

    /// Returns the brokers that copy for a running move. A move that cannot copy must not block other moves.
    fn participants(deficit: &Deficit<'_>) -> Vec<BrokerId> {
        let Some(leader) = deficit.state.leader else { return Vec::new() };
        let mut brokers = excluding(&deficit.usable_targets, &deficit.state.isr);
        if !brokers.is_empty() {
            brokers.push(leader);
        }
        brokers
    }

    fn occupy(&mut self, brokers: &[BrokerId]) {
        brokers.iter().for_each(|broker| *self.0.entry(*broker).or_default() += 1);
    }

    /// Occupies the slots that a repair needs beyond those of its running move. A cancellation needs none.
    fn try_acquire(&mut self, deficit: &Deficit<'_>, repair: &Repair) -> bool {
        let mut needed = excluding(&repair.replicas, &deficit.state.replicas);
        if !needed.is_empty() && Self::participants(deficit).is_empty() {
            needed.extend(deficit.state.leader);
        }
        let is_free =
            needed.iter().all(|broker| self.0.get(broker).is_none_or(|moves| *moves < MOVES_PER_NODE_MAX));
        if is_free {
            self.occupy(&needed);
        }
        is_free
    }
}

/// Accumulates the moves of a [`HealingStatus`].
#[derive(Default)]
struct MoveSummary {
    totals: MoveTotals,
    moves: Vec<MoveStatus>,
    obstacles: SortedMap<Obstacle, u64>,
}

impl MoveSummary {
    fn add(&mut self, nodes: &NodeTable<'_>, deficit: &Deficit<'_>, repair: &Repair, bytes_per_second: u64) {
        let from = deficit.state.original_replicas();
        let copying = excluding(&excluding(&repair.replicas, &from), &deficit.state.isr);
        let can_fetch =
            |target: &BrokerId| deficit.usable_targets.contains(target) && nodes.down_for(*target).is_none();
        let is_copying = nodes.has_leader(deficit.state) && copying.iter().any(can_fetch);
        let (state, count) = if changes_replicas(deficit, repair) {
            (MoveState::Planned, &mut self.totals.planned)
        } else if is_copying {
            (MoveState::Running, &mut self.totals.running)
        } else {
            (MoveState::Blocked, &mut self.totals.blocked)
        };
        *count += 1;
        let is_listed = *count <= LISTED_MOVES_MAX;

        // A move with no obstacle and nothing to copy waits for its target or for `min.insync.replicas`.
        let obstacle = (state == MoveState::Blocked).then(|| repair.obstacle.unwrap_or(Obstacle::OutOfSync));
        let bytes_left = match obstacle {
            Some(obstacle) => {
                *self.obstacles.entry(obstacle).or_default() += 1;
                None
            }
            None => copying.iter().try_fold(0_u64, |sum, target| {
                Some(sum.saturating_add(nodes.bytes_to_copy(deficit.partition, deficit.state, *target)?))
            }),
        };
        self.totals.bytes_left = self.totals.bytes_left.saturating_add(bytes_left.unwrap_or(0));
        if is_listed {
            self.moves.push(MoveStatus {
                topic: deficit.topic.name.to_string(),
                partition: deficit.partition.partition.0,
                reason: deficit.reason,
                state,
                from,
                to: repair.replicas.clone(),
                bytes_left,
                seconds_left: bytes_left.map(|bytes| bytes.div_ceil(bytes_per_second)),
                obstacle,
            });
        }
    }
}
