//! Plans the changes for CreatePartitions requests (KIP-195).

use super::topics::unknown_topic;
use super::{ApiError, Controller, Plan, duplicates};
use crate::metadata::image::Topic;
use crate::metadata::placement::ReplicaPlacer;
use crate::metadata::records::{ConfigResource, PartitionState, Record, topic_partition};
use crate::sorted::SortedSet;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic, CreatePartitionsTopicResult,
};

/// The maximum partition count to which a CreatePartitions request may grow a topic.
const PARTITIONS_PER_TOPIC_MAX: i32 = 100_000;

impl Controller {
    /// Plans a CreatePartitions request, which adds partitions to existing topics.
    pub fn plan_create_partitions(
        &self,
        request: &CreatePartitionsRequest,
    ) -> Plan<CreatePartitionsResponse> {
        let repeated = duplicates(request.topics.iter().map(|topic| &topic.name));
        let mut reported = SortedSet::new();
        let mut records = Vec::new();
        let mut results = Vec::new();
        for topic in &request.topics {
            let planned = if repeated.contains(&topic.name) {
                if !reported.insert(&topic.name) {
                    continue;
                }
                Err(ApiError::new(ErrorCode::InvalidRequest, "The request names this topic more than once."))
            } else {
                self.check_not_mirrored(&topic.name).and_then(|()| self.plan_added_partitions(topic))
            };
            let mut result = CreatePartitionsTopicResult { name: topic.name.clone(), ..Default::default() };
            match planned {
                Ok(planned) => records.extend(planned),
                Err(rejection) => {
                    result.error_code = rejection.code;
                    result.error_message = Some(rejection.message);
                }
            }
            results.push(result);
        }
        if request.validate_only {
            records.clear();
        }
        Plan { records, response: CreatePartitionsResponse { throttle_time_ms: 0, results } }
    }

    /// Plans to grow a topic that is mirrored from another cluster to `count` partitions, to match its source.
    /// The error is a message for the operator.
    pub fn plan_mirror_partitions(&self, name: &str, count: i32) -> Result<Vec<Record>, String> {
        let requested = CreatePartitionsTopic { name: name.to_owned(), count, assignments: None };
        self.plan_added_partitions(&requested).map_err(|rejection| rejection.message)
    }

    fn check_not_mirrored(&self, name: &str) -> Result<(), ApiError> {
        let role = self.latest.topic(name).and_then(|topic| self.latest.mirrors().role_of(topic.id));
        let Some(role) = role else { return Ok(()) };
        let message =
            format!("The topic belongs to the mirror {}: add the partitions at its source.", role.name);
        Err(ApiError::new(ErrorCode::PolicyViolation, message))
    }

    fn plan_added_partitions(&self, requested: &CreatePartitionsTopic) -> Result<Vec<Record>, ApiError> {
        let topic = self.latest.topic(&requested.name).ok_or_else(unknown_topic)?;
        super::internal_topics::check_add_partitions(topic)?;
        let current_count = topic.partition_count();
        let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidPartitions, message));
        if requested.count == current_count {
            return invalid(format!("The topic has this number of partitions already: {current_count}."));
        }
        if requested.count < current_count {
            return invalid(format!(
                "Topics only gain partitions: {} has {current_count}, and {} is lower.",
                requested.name, requested.count
            ));
        }
        if requested.count > PARTITIONS_PER_TOPIC_MAX {
            return invalid(format!("A topic may have at most {PARTITIONS_PER_TOPIC_MAX} partitions."));
        }
        let states = self.new_states(topic, current_count, requested)?;
        let record =
            |(index, state)| Record::Partition { partition: topic_partition(topic.id, index), state };
        Ok((current_count..).zip(states).map(record).collect())
    }

    fn new_states(
        &self,
        topic: &Topic,
        current_count: i32,
        requested: &CreatePartitionsTopic,
    ) -> Result<Vec<PartitionState>, ApiError> {
        // During a reassignment, `replicas` lists both the old and the new replicas.
        let factor =
            topic.partitions.values().next().map_or(1, |first| first.replicas.len() - first.removing.len());
        let Some(assignments) = &requested.assignments else {
            let settings = self.latest.config(&ConfigResource::Topic(topic.id));
            let placer = ReplicaPlacer::for_topic(&self.latest, topic.id, settings);
            let factor = i16::try_from(factor).unwrap_or(i16::MAX);
            return (current_count..requested.count)
                .map(|index| self.place_partition(&placer, index, factor))
                .collect();
        };
        let added_count = requested.count - current_count;
        if i32::try_from(assignments.len()) != Ok(added_count) {
            return Err(ApiError::new(
                ErrorCode::InvalidReplicaAssignment,
                format!(
                    "The request adds {added_count} partitions and has replicas for {}.",
                    assignments.len()
                ),
            ));
        }
        (current_count..)
            .zip(assignments)
            .map(|(index, assignment)| self.assigned_partition(index, &assignment.broker_ids, factor))
            .collect()
    }
}
