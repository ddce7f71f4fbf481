//! Plans the changes for CreatePartitions requests (KIP-195).

use super::topics::unknown_topic;
use super::{ApiError, Controller, Plan, duplicates};
use crate::metadata::image::Topic;
use crate::metadata::placement::Placement;
use crate::metadata::records::{PartitionState, Record, at};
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
        let mut answered = SortedSet::new();
        let mut records = Vec::new();
        let mut results = Vec::new();
        for topic in &request.topics {
            let planned = if repeated.contains(&topic.name) {
                if !answered.insert(&topic.name) {
                    continue;
                }
                Err(ApiError::new(ErrorCode::InvalidRequest, "The request names this topic more than once."))
            } else {
                self.check_is_no_mirror(&topic.name).and_then(|()| self.plan_more_partitions(topic))
            };
            let mut result = CreatePartitionsTopicResult { name: topic.name.clone(), ..Default::default() };
            match planned {
                Ok(planned) => records.extend(planned),
                Err(refusal) => {
                    result.error_code = refusal.code;
                    result.error_message = Some(refusal.message);
                }
            }
            results.push(result);
        }
        if request.validate_only {
            records.clear();
        }
        Plan { records, response: CreatePartitionsResponse { throttle_time_ms: 0, results } }
    }

    /// Plans to grow a mirror topic to `count` partitions, to match its source. The error is a message for the
    /// operator.
    pub fn plan_mirror_partitions(&self, name: &str, count: i32) -> Result<Vec<Record>, String> {
        let wanted = CreatePartitionsTopic { name: name.to_owned(), count, assignments: None };
        self.plan_more_partitions(&wanted).map_err(|refusal| refusal.message)
    }

    fn check_is_no_mirror(&self, name: &str) -> Result<(), ApiError> {
        let role = self.latest.topic(name).and_then(|topic| self.latest.mirrors().role_of(topic.id));
        let Some(role) = role else { return Ok(()) };
        let message =
            format!("The topic belongs to the mirror {}: add the partitions at its source.", role.name);
        Err(ApiError::new(ErrorCode::PolicyViolation, message))
    }

    fn plan_more_partitions(&self, wanted: &CreatePartitionsTopic) -> Result<Vec<Record>, ApiError> {
        let topic = self.latest.topic(&wanted.name).ok_or_else(unknown_topic)?;
        super::schemas_topic::check_more_partitions(topic.id)?;
        let have = topic.partition_count();
        let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidPartitions, message));
        if wanted.count == have {
            return invalid(format!("The topic has this number of partitions already: {have}."));
        }
        if wanted.count < have {
            return invalid(format!(
                "Topics only gain partitions: {} has {have}, and {} is lower.",
                wanted.name, wanted.count
            ));
        }
        if wanted.count > PARTITIONS_PER_TOPIC_MAX {
            return invalid(format!("A topic may have at most {PARTITIONS_PER_TOPIC_MAX} partitions."));
        }
        let states = self.new_states(topic, have, wanted)?;
        let record = |(index, state)| Record::Partition { partition: at(topic.id, index), state };
        Ok((have..).zip(states).map(record).collect())
    }

    fn new_states(
        &self,
        topic: &Topic,
        have: i32,
        wanted: &CreatePartitionsTopic,
    ) -> Result<Vec<PartitionState>, ApiError> {
        let factor = topic.partitions.values().next().map_or(1, |first| first.replicas.len());
        let Some(assignments) = &wanted.assignments else {
            let [a, b, c, d, e, f, g, h, ..] = topic.id.0;
            // Use the same seed as at the topic's creation, so that the new partitions continue the
            // round-robin.
            let placement = Placement::new(&self.latest, u64::from_be_bytes([a, b, c, d, e, f, g, h]));
            let factor = i16::try_from(factor).unwrap_or(i16::MAX);
            return (have..wanted.count)
                .map(|index| self.place_partition(&placement, index, factor))
                .collect();
        };
        let more = wanted.count - have;
        if i32::try_from(assignments.len()) != Ok(more) {
            return Err(ApiError::new(
                ErrorCode::InvalidReplicaAssignment,
                format!("The request adds {more} partitions and has replicas for {}.", assignments.len()),
            ));
        }
        (have..)
            .zip(assignments)
            .map(|(index, assignment)| self.assigned_partition(index, &assignment.broker_ids, factor))
            .collect()
    }
}
