//! Handles AlterPartition, with which a leader changes its ISR by compare-and-set (KIP-497, KIP-841, KIP-903).
//!
//! The controller accepts a change only if it comes from the current leader, the leader knows the partition's
//! current epochs, and each member is still the incarnation that caught up. Otherwise a former leader, a
//! delayed request or a restarted follower could undo a later decision.

use super::changes::BrokerAvailability;
use super::{Controller, Plan, PlanContext};
use crate::guard;
use crate::ids::{BrokerEpoch, BrokerId, TopicPartition};
use crate::metadata::image::Topic;
use crate::metadata::peer::{
    AlterPartition, AlterPartitionRejection, AlteredPartition, BrokerRejection, IsrMember,
};
use crate::metadata::records::{PartitionState, Record};
use crate::sorted::SortedSet;

/// The result for each partition of an AlterPartition request, in request order.
pub type AlteredPartitions = Vec<Result<AlteredPartition, AlterPartitionRejection>>;

impl Controller {
    /// Plans the ISR changes of a leader's AlterPartition request. Each partition succeeds or fails
    /// independently.
    pub fn plan_alter_partitions(
        &self,
        context: PlanContext<'_>,
        sender: BrokerId,
        broker_epoch: BrokerEpoch,
        items: &[AlterPartition],
    ) -> Plan<Result<AlteredPartitions, BrokerRejection>> {
        if let Err(reason) = self.check_epoch(sender, broker_epoch) {
            return Plan { records: Vec::new(), response: Err(reason) };
        }
        let mut seen = SortedSet::new();
        let mut records = Vec::new();
        let mut results = Vec::with_capacity(items.len());
        for item in items {
            let planned = if seen.insert(item.partition) {
                self.plan_alter_partition(context, sender, item)
            } else {
                Err(AlterPartitionRejection::StalePartitionEpoch)
            };
            results.push(planned.map(|state| {
                let altered = AlteredPartition {
                    leader: state.leader,
                    leader_epoch: state.leader_epoch,
                    partition_epoch: state.partition_epoch,
                    isr: state.isr.clone(),
                };
                records.push(Record::PartitionChange { partition: item.partition, state });
                altered
            }));
        }
        Plan { records, response: Ok(results) }
    }

    fn plan_alter_partition(
        &self,
        context: PlanContext<'_>,
        sender: BrokerId,
        item: &AlterPartition,
    ) -> Result<PartitionState, AlterPartitionRejection> {
        let (topic, before) = self.find_partition(item.partition)?;
        check_epochs(sender, item, before)?;
        check_members(sender, item, before)?;
        if !item.isr.iter().all(|member| self.is_eligible(item.partition, *member)) {
            return Err(AlterPartitionRejection::IneligibleReplica);
        }
        if item.isr.iter().any(|member| self.latest.is_barred_by_disk_fault(before, member.id)) {
            return Err(AlterPartitionRejection::IneligibleReplica);
        }
        // The controller always lists the ISR in replica order.
        let in_isr = |replica: &BrokerId| item.isr.iter().any(|member| member.id == *replica);
        let isr: Vec<_> = before.replicas.iter().copied().filter(in_isr).collect();
        let brokers = BrokerAvailability::new(&self.latest);
        let topic_and_index = (topic, item.partition.partition);
        let after = self.change_partition(context, &brokers, topic_and_index, before, |change| {
            change.with_isr(isr.clone())
        });
        // Bump the partition epoch even if nothing changes, because the sender waits for an epoch above its
        // own.
        Ok(after.unwrap_or_else(|| PartitionState {
            partition_epoch: crate::ids::PartitionEpoch(before.partition_epoch.0 + 1),
            ..before.clone()
        }))
    }

    fn find_partition(
        &self,
        partition: TopicPartition,
    ) -> Result<(&Topic, &PartitionState), AlterPartitionRejection> {
        let topic =
            self.latest.topic_by_id(partition.topic_id).ok_or(AlterPartitionRejection::UnknownTopicId)?;
        let state =
            topic.partitions.get(&partition.partition).ok_or(AlterPartitionRejection::UnknownPartition)?;
        Ok((topic, state))
    }

    fn is_eligible(&self, partition: TopicPartition, member: IsrMember) -> bool {
        let Some(registration) = self.latest.broker(member.id) else { return false };
        guard!(IsrMemberActive, registration.is_active())
            && guard!(IsrMemberEpoch, registration.epoch == member.epoch)
            && guard!(IsrMemberHealthy, !self.latest.is_replica_failed(partition, member.id))
    }
}

fn check_epochs(
    sender: BrokerId,
    item: &AlterPartition,
    before: &PartitionState,
) -> Result<(), AlterPartitionRejection> {
    if item.leader_epoch > before.leader_epoch || item.partition_epoch > before.partition_epoch {
        return Err(AlterPartitionRejection::NewerEpochs);
    }
    if !guard!(AlterPartitionLeaderEpoch, item.leader_epoch == before.leader_epoch) {
        return Err(AlterPartitionRejection::FencedLeaderEpoch);
    }
    if !guard!(AlterPartitionLeader, before.leader == Some(sender)) {
        return Err(AlterPartitionRejection::InvalidRequest);
    }
    if !guard!(AlterPartitionEpoch, item.partition_epoch == before.partition_epoch) {
        return Err(AlterPartitionRejection::StalePartitionEpoch);
    }
    Ok(())
}

fn check_members(
    sender: BrokerId,
    item: &AlterPartition,
    before: &PartitionState,
) -> Result<(), AlterPartitionRejection> {
    let mut seen = SortedSet::new();
    let are_replicas =
        item.isr.iter().all(|member| before.replicas.contains(&member.id) && seen.insert(member.id));
    if are_replicas && seen.contains(&sender) { Ok(()) } else { Err(AlterPartitionRejection::InvalidRequest) }
}
