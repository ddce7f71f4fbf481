//! Handles AlterPartitionReassignments and ListPartitionReassignments (KIP-455).
//!
//! During a reassignment, a partition has both its old and its new replicas. The reassignment completes when
//! the new replicas are in the ISR; every change of the partition checks for that ([`super::election`]).

use super::changes::BrokersAfter;
use super::topics::unknown_topic;
use super::{ApiError, Controller, Plan, PlanContext};
use crate::ids::{BrokerId, PartitionIndex};
use crate::metadata::image::{MetadataImage, Topic};
use crate::metadata::records::{PartitionState, Record, at};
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
        for asked in &request.topics {
            let topic = self.latest.topic(&asked.name);
            let mut partitions = Vec::new();
            for partition in &asked.partitions {
                let is_first = seen.insert((&asked.name, partition.partition_index));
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
                        message: format!("There is no topic named {}.", asked.name),
                        ..unknown_topic()
                    }),
                };
                let mut response = ReassignablePartitionResponse {
                    partition_index: partition.partition_index,
                    ..Default::default()
                };
                match planned {
                    Ok(record) => records.extend(record),
                    Err(refusal) => {
                        response.error_code = refusal.code;
                        response.error_message = Some(refusal.message);
                    }
                }
                partitions.push(response);
            }
            responses.push(ReassignableTopicResponse { name: asked.name.clone(), partitions });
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
        asked: &ReassignablePartition,
        may_change_factor: bool,
    ) -> Result<Option<Record>, ApiError> {
        let index = PartitionIndex(asked.partition_index);
        let before = topic.partitions.get(&index).ok_or_else(|| ApiError {
            message: format!("Topic {} has no partition {index}.", topic.name),
            ..unknown_topic()
        })?;
        let (replicas, adding, removing) = match &asked.replicas {
            Some(target) => self.target(before, target, may_change_factor)?,
            None => cancelled(before)?,
        };
        let brokers = BrokersAfter::new(&self.latest);
        let after = self.change_partition(context, &brokers, (topic, index), before, |change| {
            change.replicas(replicas.clone(), adding.clone(), removing.clone())
        });
        Ok(after.map(|state| Record::PartitionChange { partition: at(topic.id, index.0), state }))
    }

    /// Validates `target`, and returns the partition's full, adding and removing replica lists for a
    /// reassignment to it.
    fn target(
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
        let stable: Vec<_> =
            before.replicas.iter().copied().filter(|id| !before.adding.contains(id)).collect();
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
        let gone = |id: &BrokerId| !replicas.contains(id);
        // Replicas that a superseded reassignment added and that are not in `target` are dropped immediately.
        let removing: Vec<_> = stable.iter().copied().filter(gone).collect();
        replicas.extend(&removing);
        Ok((replicas, adding, removing))
    }
}

/// A partition's replica lists during a reassignment: all replicas, the replicas being added, and the replicas
/// being removed.
type ReplicaLists = (Vec<BrokerId>, Vec<BrokerId>, Vec<BrokerId>);

/// Returns the replica lists that cancel the ongoing reassignment and restore the original replicas. Fails if
/// there is no reassignment, or if no original replica is in the ISR or ELR.
fn cancelled(before: &PartitionState) -> Result<ReplicaLists, ApiError> {
    if !before.is_reassigned() {
        return Err(ApiError::new(
            ErrorCode::NoReassignmentInProgress,
            "This partition is not being reassigned.",
        ));
    }
    let stays = |id: &BrokerId| !before.adding.contains(id);
    if !before.isr.iter().chain(&before.elr).any(stays) {
        return Err(ApiError::new(
            ErrorCode::InvalidReplicaAssignment,
            "The reassignment cannot be cancelled: none of the earlier replicas is in sync.",
        ));
    }
    Ok((before.replicas.iter().copied().filter(stays).collect(), Vec::new(), Vec::new()))
}

/// Builds the response to ListPartitionReassignments: the ongoing reassignments of the requested partitions, or
/// of all partitions.
pub fn answer_reassignments(
    image: &MetadataImage,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let ongoing = |topic: &Topic, wanted: &dyn Fn(i32) -> bool| {
        let partitions =
            topic.partitions.iter().filter(|(index, state)| state.is_reassigned() && wanted(index.0));
        let partitions: Vec<_> = partitions
            .map(|(index, state)| OngoingPartitionReassignment {
                partition_index: index.0,
                replicas: numbers(&state.replicas),
                adding_replicas: numbers(&state.adding),
                removing_replicas: numbers(&state.removing),
            })
            .collect();
        let name = topic.name.to_string();
        (!partitions.is_empty()).then_some(OngoingTopicReassignment { name, partitions })
    };
    let topics = match &request.topics {
        None => image.topics().filter_map(|topic| ongoing(topic, &|_| true)).collect(),
        Some(asked) => asked
            .iter()
            .filter_map(|asked| {
                let indexes: SortedSet<i32> = asked.partition_indexes.iter().copied().collect();
                ongoing(image.topic(&asked.name)?, &|index| indexes.contains(&index))
            })
            .collect(),
    };
    ListPartitionReassignmentsResponse { topics, ..Default::default() }
}

fn numbers(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}
