//! Turns the actions of a [healing](crate::healing) round into records.
//!
//! A worker planned them from an older image, so this module checks each against the latest metadata. The next
//! round plans a dropped action again if it is still needed.

use super::changes::BrokerAvailability;
use super::{Controller, Plan, PlanContext};
use crate::guard;
use crate::healing::{HealingAction, HealingMode, ReplicaMove};
use crate::ids::BrokerId;
use crate::metadata::{HealingMark, HealingRecord, PartitionState, Record};

impl Controller {
    /// Plans the records for the `actions` that are still valid, and replies with the accepted moves.
    pub fn plan_healing(
        &self,
        context: PlanContext<'_>,
        actions: &[HealingAction],
    ) -> Plan<Vec<ReplicaMove>> {
        let mut plan = Plan { records: Vec::new(), response: Vec::new() };
        if self.latest.healing_policy(context.node, context.static_config).mode != HealingMode::On {
            return plan;
        }
        let brokers = BrokerAvailability::new(&self.latest);
        for action in actions {
            match *action {
                HealingAction::Move(ref proposed) => {
                    let Some(state) = self.state_after_move(context, &brokers, proposed) else { continue };
                    let partition = proposed.partition;
                    let mark = state.is_reassigning().then_some(HealingMark::Moving(proposed.reason));
                    plan.records.push(Record::PartitionChange { partition, state });
                    plan.records.push(Record::Healing(HealingRecord::Mark { partition, mark }));
                    plan.response.push(proposed.clone());
                }
                HealingAction::Resume(partition) => {
                    if self.latest.healing().mark(partition) == Some(HealingMark::Cancelled) {
                        plan.records.push(Record::Healing(HealingRecord::Mark { partition, mark: None }));
                    }
                }
            }
        }
        plan
    }

    fn state_after_move(
        &self,
        context: PlanContext<'_>,
        brokers: &BrokerAvailability<'_>,
        proposed: &ReplicaMove,
    ) -> Option<PartitionState> {
        let topic = self.latest.topic_by_id(proposed.partition.topic_id)?;
        let before = topic.partitions.get(&proposed.partition.partition)?;
        if !guard!(HealingMoveCurrent, before.partition_epoch == proposed.partition_epoch) {
            return None;
        }
        // An operator can take over a move without changing the partition.
        let is_manual = before.is_reassigning() && !self.latest.healing().is_moving(proposed.partition);
        let mut new_targets = proposed.replicas.iter().filter(|broker| !before.replicas.contains(broker));
        if is_manual
            || !new_targets.all(|target| brokers.is_active(*target) && !brokers.drained.contains(target))
        {
            return None;
        }
        let original = before.original_replicas();
        let adding: Vec<_> = proposed.replicas.iter().copied().filter(|id| !original.contains(id)).collect();
        let removing: Vec<_> =
            original.iter().copied().filter(|id| !proposed.replicas.contains(id)).collect();
        let replicas = interleave(&original, &proposed.replicas);
        self.change_partition(context, brokers, (topic, proposed.partition.partition), before, |change| {
            change.with_replicas(replicas.clone(), adding.clone(), removing.clone())
        })
    }
}

/// Lists each replacement right after the replica that it replaces. The other replicas then keep their
/// positions, whether the move completes or is cancelled, and so the preferred leaders stay balanced.
fn interleave(original: &[BrokerId], target: &[BrokerId]) -> Vec<BrokerId> {
    let mut replicas = Vec::new();
    for position in 0..original.len().max(target.len()) {
        replicas.extend(original.get(position));
        replicas.extend(target.get(position).filter(|broker| !original.contains(broker)));
    }
    replicas
}
