//! Converts a partition leader's ISR proposal into a controller request, and the controller's reply into an
//! input for the replica.

use crate::cell::IsrProposal;
use crate::ids::{BrokerEpoch, BrokerId, TopicPartition};
use crate::metadata::peer::{AlterPartition, AlterPartitionRefusal, AlteredPartition, IsrMember};
use crate::replica::{self, Input, IsrAccepted, IsrRefusal};

/// Builds the `AlterPartition` request item for an ISR proposal. Each member carries the broker epoch with
/// which it fetched, or else its registered broker epoch, or else −1.
pub fn item(
    partition: TopicPartition,
    proposal: &IsrProposal,
    registered: impl Fn(BrokerId) -> Option<BrokerEpoch>,
) -> AlterPartition {
    let member = |member: &replica::IsrMember| {
        let epoch = member.broker_epoch.or_else(|| registered(member.broker));
        IsrMember { id: member.broker, epoch: epoch.unwrap_or(BrokerEpoch(-1)) }
    };
    let isr = proposal.isr.iter().map(member).collect();
    let IsrProposal { leader_epoch, partition_epoch, .. } = *proposal;
    AlterPartition { partition, leader_epoch, partition_epoch, isr }
}

/// Converts the controller's result for an ISR proposal into the input for the replica that proposed it.
pub fn answered(item: AlterPartition, result: Result<AlteredPartition, AlterPartitionRefusal>) -> Input {
    let proposed =
        |member: IsrMember| replica::IsrMember { broker: member.id, broker_epoch: Some(member.epoch) };
    let accepted = |altered: AlteredPartition| IsrAccepted {
        leader_epoch: altered.leader_epoch,
        partition_epoch: altered.partition_epoch,
        isr: altered.isr,
    };
    Input::IsrAnswered {
        leader_epoch: item.leader_epoch,
        proposed_at: item.partition_epoch,
        proposed: item.isr.into_iter().map(proposed).collect(),
        answer: result.map(accepted).map_err(meaning),
    }
}

/// Maps the controller's rejection of an ISR proposal to the category on which the partition leader acts.
const fn meaning(refusal: AlterPartitionRefusal) -> IsrRefusal {
    match refusal {
        AlterPartitionRefusal::UnknownTopicId
        | AlterPartitionRefusal::UnknownPartition
        | AlterPartitionRefusal::FencedLeaderEpoch
        | AlterPartitionRefusal::InvalidRequest
        | AlterPartitionRefusal::StalePartitionEpoch => IsrRefusal::Stale,
        AlterPartitionRefusal::NewerEpochs => IsrRefusal::Retry,
        AlterPartitionRefusal::IneligibleReplica => IsrRefusal::Ineligible,
    }
}
