//! Handles AlterPartitionReassignments and ListPartitionReassignments (KIP-455).
//!
//! During a reassignment, a partition has both its old and its new replicas. The reassignment completes when
//! the new replicas are in the ISR; every change of the partition checks for that ([`super::election`]).

use super::changes::BrokerAvailability;
use super::topics::unknown_topic;
use super::{ApiError, Controller, Plan, PlanContext};
use crate::ids::{BrokerId, PartitionIndex};
use crate::metadata::image::{MetadataImage, Topic};
use crate::metadata::records::{PartitionState, Record, topic_partition};
use crate::metadata::{HealingMark, HealingRecord};
use crate::sorted::SortedSet;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, OngoingPartitionReassignment,
    OngoingTopicReassignment, ReassignablePartition, ReassignablePartitionResponse,
    ReassignableTopicResponse,
};

impl Controller {
    /// Plans an AlterPartitionReassignments request, which starts, changes or cancels reassignments. Each
    /// partition succeeds or fails independently.
    pub fn plan_alter_reassignments(
        &self,
        context: PlanContext<'_>,
        request: &AlterPartitionReassignmentsRequest,
    ) -> Plan<AlterPartitionReassignmentsResponse> {
        let mut seen = SortedSet::new();
        let mut records = Vec::new();
        let mut responses = Vec::new();
        for requested in &request.topics {
            let topic = self.latest.topic(&requested.name);
            let mut partitions = Vec::new();
            for partition in &requested.partitions {
                let is_first = seen.insert((&requested.name, partition.partition_index));
                let planned = match topic {
                    _ if !is_first => Err(ApiError::new(
                        ErrorCode::InvalidRequest,
                        "The request names this partition more than once.",
                    )),
                    Some(topic) => self.plan_reassignment(
                        context,
                        topic,
                        partition,
                        request.allow_replication_factor_change,
                    ),
                    None => Err(ApiError {
                        message: format!("There is no topic named {}.", requested.name),
                        ..unknown_topic()
                    }),
                };
                let mut response = ReassignablePartitionResponse {
                    partition_index: partition.partition_index,
                    ..Default::default()
                };
                match planned {
                    Ok(planned) => records.extend(planned),
                    Err(rejection) => {
                        response.error_code = rejection.code;
                        response.error_message = Some(rejection.message);
                    }
                }
                partitions.push(response);
            }
            responses.push(ReassignableTopicResponse { name: requested.name.clone(), partitions });
        }
        let response = AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: request.allow_replication_factor_change,
            responses,
            ..Default::default()
        };
        Plan { records, response }
    }

    fn plan_reassignment(
        &self,
        context: PlanContext<'_>,
        topic: &Topic,
        requested: &ReassignablePartition,
        may_change_factor: bool,
    ) -> Result<Vec<Record>, ApiError> {
        let index = PartitionIndex(requested.partition_index);
        let before = topic.partitions.get(&index).ok_or_else(|| ApiError {
            message: format!("Topic {} has no partition {index}.", topic.name),
            ..unknown_topic()
        })?;
        let (replicas, adding, removing) = match &requested.replicas {
            Some(target) => self.replicas_for_target(before, target, may_change_factor)?,
            None => replicas_after_cancel(before)?,
        };
        let brokers = BrokerAvailability::new(&self.latest);
        let after = self.change_partition(context, &brokers, (topic, index), before, |change| {
            change.with_replicas(replicas.clone(), adding.clone(), removing.clone())
        });
        let partition = topic_partition(topic.id, index.0);
        let mut records = Vec::from_iter(after.map(|state| Record::PartitionChange { partition, state }));
        if self.latest.healing().is_moving(partition) {
            // The operator takes the controller's move over, or reverts it. A reverted move must not restart at once.
            let is_reverted = adding.is_empty() && removing.is_empty();
            let mark = is_reverted.then_some(HealingMark::Cancelled);
            records.push(Record::Healing(HealingRecord::Mark { partition, mark }));
        }
        if let Some(target) = &requested.replicas
            && topic.is_internal()
            && self.latest.supports_redundancy()
        {
            let factor = before.target_replicas().len();
            if target.len() != factor {
                let is_reduced = target.len() < factor;
                records.push(Record::Healing(HealingRecord::ReducedFactor { partition, is_reduced }));
            }
        }
        let chooses_factor =
            requested.replicas.as_ref().is_some_and(|target| target.len() != before.target_replicas().len());
        if chooses_factor && self.latest.healing().has_default_factor(topic.id) {
            records
                .push(Record::Healing(HealingRecord::DefaultFactor { topic: topic.id, is_default: false }));
        }
        Ok(records)
    }

    /// Validates `target`, the requested new replicas of a partition. Returns three lists for the reassignment:
    /// the target replicas followed by those being removed, the replicas being added, and the replicas being
    /// removed.
    fn replicas_for_target(
        &self,
        before: &PartitionState,
        target: &[i32],
        may_change_factor: bool,
    ) -> Result<ReplicaLists, ApiError> {
        let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
        if target.is_empty() {
            return invalid("A partition needs at least one replica.".to_owned());
        }
        let mut seen = SortedSet::new();
        for id in target {
            if self.latest.broker(BrokerId(*id)).is_none() {
                return invalid(format!(
                    "A replica is assigned to broker {id}, which this cluster does not have."
                ));
            }
            if !seen.insert(*id) {
                return invalid(format!("Two replicas of one partition are assigned to broker {id}."));
            }
        }
        let stable = before.original_replicas();
        let factor = stable.len();
        if !may_change_factor && target.len() != factor {
            return Err(ApiError::new(
                ErrorCode::InvalidReplicationFactor,
                format!(
                    "The request changes the replication factor from {factor} to {} without allowing it.",
                    target.len()
                ),
            ));
        }
        let mut replicas: Vec<_> = target.iter().copied().map(BrokerId).collect();
        let adding = replicas.iter().copied().filter(|id| !stable.contains(id)).collect();
        let is_removed = |id: &BrokerId| !replicas.contains(id);
        // Replicas that a superseded reassignment added and that are not in `target` are dropped immediately.
        let removing: Vec<_> = stable.iter().copied().filter(is_removed).collect();
        replicas.extend(&removing);
        Ok((replicas, adding, removing))
    }
}

/// A partition's replica lists during a reassignment: all replicas, the replicas being added, and the replicas
/// being removed.
type ReplicaLists = (Vec<BrokerId>, Vec<BrokerId>, Vec<BrokerId>);

/// Returns the replica lists that cancel the ongoing reassignment and restore the original replicas. Fails if
/// there is no reassignment, or if no original replica is in the ISR or ELR.
fn replicas_after_cancel(before: &PartitionState) -> Result<ReplicaLists, ApiError> {
    if !before.is_reassigning() {
        return Err(ApiError::new(
            ErrorCode::NoReassignmentInProgress,
            "This partition is not being reassigned.",
        ));
    }
    let is_original = |id: &BrokerId| !before.adding.contains(id);
    if !before.isr.iter().chain(&before.elr).any(is_original) {
        return Err(ApiError::new(
            ErrorCode::InvalidReplicaAssignment,
            "The reassignment cannot be cancelled: none of the earlier replicas is in sync.",
        ));
    }
    Ok((before.original_replicas(), Vec::new(), Vec::new()))
}

/// Builds the response to ListPartitionReassignments: the ongoing reassignments of the requested partitions, or
/// of all partitions.
pub fn describe_reassignments(
    image: &MetadataImage,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let ongoing = |topic: &Topic, is_requested: &dyn Fn(i32) -> bool| {
        let partitions =
            topic.partitions.iter().filter(|(index, state)| state.is_reassigning() && is_requested(index.0));
        let partitions: Vec<_> = partitions
            .map(|(index, state)| OngoingPartitionReassignment {
                partition_index: index.0,
                replicas: raw_ids(&state.replicas),
                adding_replicas: raw_ids(&state.adding),
                removing_replicas: raw_ids(&state.removing),
            })
            .collect();
        let name = topic.name.to_string();
        (!partitions.is_empty()).then_some(OngoingTopicReassignment { name, partitions })
    };
    let topics = match &request.topics {
        None => image.topics().filter_map(|topic| ongoing(topic, &|_| true)).collect(),
        Some(requested) => requested
            .iter()
            .filter_map(|requested| {
                let indexes: SortedSet<i32> = requested.partition_indexes.iter().copied().collect();
                ongoing(image.topic(&requested.name)?, &|index| indexes.contains(&index))
            })
            .collect(),
    };
    ListPartitionReassignmentsResponse { topics, ..Default::default() }
}

fn raw_ids(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}
