//! Converts a partition leader's ISR proposal into a controller request, and the controller's reply into an
//! input for the replica.

use crate::cell::IsrProposal;
use crate::ids::{BrokerEpoch, BrokerId, TopicPartition};
use crate::metadata::peer::{AlterPartition, AlterPartitionRejection, AlteredPartition, IsrMember};
use crate::replica::{self, IsrAccepted, IsrRejection, ReplicaInput};

/// Builds the `AlterPartition` request item for an ISR proposal. Each member carries the broker epoch with
/// which it fetched, or else its registered broker epoch, or else −1.
pub fn to_request_item(
    partition: TopicPartition,
    proposal: &IsrProposal,
    registered_epoch: impl Fn(BrokerId) -> Option<BrokerEpoch>,
) -> AlterPartition {
    let member = |member: &replica::IsrMember| {
        let epoch = member.broker_epoch.or_else(|| registered_epoch(member.broker));
        IsrMember { id: member.broker, epoch: epoch.unwrap_or(BrokerEpoch(-1)) }
    };
    let isr = proposal.isr.iter().map(member).collect();
    let IsrProposal { leader_epoch, partition_epoch, .. } = *proposal;
    AlterPartition { partition, leader_epoch, partition_epoch, isr }
}

/// Converts the controller's result for an ISR proposal into the input for the replica that proposed it.
pub fn to_replica_input(
    item: AlterPartition,
    result: Result<AlteredPartition, AlterPartitionRejection>,
) -> ReplicaInput {
    let proposed =
        |member: IsrMember| replica::IsrMember { broker: member.id, broker_epoch: Some(member.epoch) };
    let accepted = |altered: AlteredPartition| IsrAccepted {
        leader_epoch: altered.leader_epoch,
        partition_epoch: altered.partition_epoch,
        isr: altered.isr,
    };
    ReplicaInput::IsrReply {
        leader_epoch: item.leader_epoch,
        partition_epoch: item.partition_epoch,
        proposed: item.isr.into_iter().map(proposed).collect(),
        result: result.map(accepted).map_err(to_isr_rejection),
    }
}

/// Maps the controller's rejection of an ISR proposal to the category on which the partition leader acts.
const fn to_isr_rejection(rejection: AlterPartitionRejection) -> IsrRejection {
    match rejection {
        AlterPartitionRejection::UnknownTopicId
        | AlterPartitionRejection::UnknownPartition
        | AlterPartitionRejection::FencedLeaderEpoch
        | AlterPartitionRejection::InvalidRequest
        | AlterPartitionRejection::StalePartitionEpoch => IsrRejection::Stale,
        AlterPartitionRejection::NewerEpochs => IsrRejection::Retry,
        AlterPartitionRejection::IneligibleReplica => IsrRejection::Ineligible,
    }
}
