//! The oracles of healing (O107 to O109). They judge the metadata by the injected faults, and share no code with
//! the planner.

use super::{ClusterView, DELAY, MODE_SETTING, ScriptAction, Violation};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::{ConfigResource, HealingMark, MetadataImage, MoveReason};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::Instant;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct HealingOracle {
    previous: Arc<MetadataImage>,
    /// When each node that is down was killed.
    killed_at: SortedMap<BrokerId, Instant>,
    /// The nodes that have been down for the delay at some time.
    replaceable: SortedSet<BrokerId>,
    full_disks: SortedSet<BrokerId>,
    /// The node that has most recently received a new replica.
    pub(super) last_target: Option<BrokerId>,
}

fn is_advising(image: &MetadataImage) -> bool {
    image.config(&ConfigResource::BrokerDefault).get(MODE_SETTING).is_some_and(|mode| mode == "advise")
}

fn rack_count(image: &MetadataImage, brokers: &[BrokerId]) -> usize {
    SortedSet::from_iter(brokers.iter().filter_map(|id| image.broker(*id)?.rack.as_ref())).len()
}

impl HealingOracle {
    pub(super) fn record(&mut self, now: Instant, action: &ScriptAction) {
        match *action {
            ScriptAction::Kill(id) => _ = self.killed_at.insert(id, now),
            ScriptAction::Start(id) => _ = self.killed_at.remove(&id),
            ScriptAction::FillDisk(id) => _ = self.full_disks.insert(id),
            ScriptAction::FreeDisk(id) => _ = self.full_disks.remove(&id),
            ScriptAction::Wait | ScriptAction::Configure(_) | ScriptAction::Finish => {}
        }
    }

    /// Checks the moves that have started or ended since the last call.
    pub(super) fn check_moves(&mut self, view: &ClusterView) -> Result<(), Violation> {
        let overdue = self.killed_at.iter().filter(|(_, at)| view.now.since(**at) >= DELAY);
        self.replaceable.extend(overdue.map(|(id, _)| *id));
        if view.image.offset() <= self.previous.offset() {
            return Ok(());
        }
        let previous = std::mem::replace(&mut self.previous, view.image.clone());
        for (topic, id, after) in view.image.partitions() {
            let Some(before) = previous.partition(id) else { continue };
            let violation = |oracle, problem| {
                Err((
                    oracle,
                    format!("{}-{} {problem}: {before:?} became {after:?}", topic.name, id.partition),
                ))
            };
            let is_next_epoch = after.partition_epoch.0 == before.partition_epoch.0 + 1;
            let has_completed = before.removing.iter().any(|replica| !after.replicas.contains(replica));
            if previous.healing().is_moving(id)
                && has_completed
                && is_next_epoch
                && after.isr.len() < before.isr.len()
            {
                return violation("O108", "has fewer in-sync replicas after its move");
            }
            let Some(target) = after.replicas.iter().find(|replica| !before.replicas.contains(replica))
            else {
                continue;
            };
            self.last_target = Some(*target);
            let Some(HealingMark::Moving(reason)) = view.image.healing().mark(id) else { continue };
            let is_drained = |broker| {
                [&previous, &view.image].iter().all(|image| image.drained_brokers().contains(broker))
            };
            let is_premature =
                after.removing.iter().any(|old| !self.replaceable.contains(old) || is_drained(old));
            if !topic.is_internal() && after.target_replicas().len() != before.original_replicas().len() {
                return violation("O108", "gets another replication factor");
            } else if self.full_disks.contains(target) || is_drained(target) {
                return violation("O108", "moves to a full or drained node");
            } else if reason == MoveReason::NodeDown && is_premature {
                return violation("O109", "leaves a node that is not lost");
            } else if is_advising(&previous) && is_advising(&view.image) {
                return violation("O109", "moves although the cluster only advises");
            }
        }
        Ok(())
    }

    /// Describes a move that runs or could start, or a replica on a dead node that the status does not list.
    pub(super) fn find_unreported(&self, view: &ClusterView) -> Option<String> {
        let Some((_, status)) = &view.controller else { return Some("no controller plans".to_owned()) };
        if status.totals.running > 0 || (status.totals.planned > 0 && !is_advising(&view.image)) {
            return Some("the last plan is not empty".to_owned());
        }
        view.image.partitions().find_map(|(topic, id, state)| {
            let has_dead_replica = state.replicas.iter().any(|replica| self.killed_at.contains_key(replica));
            let is_listed = status
                .moves
                .iter()
                .any(|listed| *listed.topic == *topic.name && listed.partition == id.partition.0);
            let is_unsettled = state.is_reassigning() || (has_dead_replica && !is_listed);
            is_unsettled.then(|| format!("{}-{} is {state:?}", topic.name, id.partition))
        })
    }

    /// Describes a partition with fewer in-sync replicas, or fewer racks, than the running nodes allow.
    pub(super) fn find_deficit(&self, view: &ClusterView) -> Option<String> {
        let image = &view.image;
        let running: Vec<_> =
            image.brokers().map(|(id, _)| id).filter(|id| !self.killed_at.contains_key(id)).collect();
        if let Some((id, _)) = image.brokers().find(|(id, broker)| broker.is_active() != running.contains(id))
        {
            return Some(format!("the metadata have the wrong state for node {id}"));
        }
        image.partitions().find_map(|(topic, id, state)| {
            // The only replica of a partition cannot be copied once its node is down.
            let has_source = state.replicas.iter().any(|replica| running.contains(replica));
            let expected = if has_source { state.replicas.len().min(running.len()) } else { 0 };
            let is_spread = rack_count(image, &state.isr) == rack_count(image, &running).min(expected);
            (state.isr.len() != expected || !is_spread)
                .then(|| format!("{}-{} is {state:?}", topic.name, id.partition))
        })
    }
}
