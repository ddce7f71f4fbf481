//! Plans requested leader elections: ElectLeaders (KIP-183, KIP-460), automatic rebalancing to preferred
//! leaders, draining a broker, and re-evaluation after settings change.

use super::changes::BrokerAvailability;
use super::election::ElectionMode;
use super::{Controller, Plan, PlanContext};
use crate::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use crate::coordinator::schemas::epoch_after_loss;
use crate::ids::{BrokerId, PartitionIndex};
use crate::metadata::features::{FORMAT_FEATURE, FORMAT_SCHEMA_LOSSES};
use crate::metadata::image::{MetadataImage, Topic};
use crate::metadata::records::{PartitionState, Record, topic_partition};
use crate::sorted::{SortedMap, SortedSet};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};

/// The maximum number of partitions that one rebalance moves to their preferred leaders, as in Kafka.
const PARTITIONS_PER_REBALANCE_MAX: usize = 1000;

/// Counts, for each broker, the partitions that have it as preferred leader but are not led by it. Brokers with
/// a count of zero are omitted.
pub fn leader_imbalance(image: &MetadataImage) -> SortedMap<BrokerId, usize> {
    let mut brokers: SortedMap<BrokerId, usize> = SortedMap::new();
    for state in image.topics().flat_map(|topic| topic.partitions.values()) {
        if let Some(preferred) = state.preferred_leader()
            && state.leader != Some(preferred)
        {
            *brokers.entry(preferred).or_default() += 1;
        }
    }
    brokers
}

impl Controller {
    /// Plans the preferred or unclean elections of an ElectLeaders request, for the listed partitions or for
    /// all. Each partition succeeds or fails independently.
    pub fn plan_elect_leaders(
        &self,
        context: PlanContext<'_>,
        request: &ElectLeadersRequest,
    ) -> Plan<ElectLeadersResponse> {
        let election = match request.election_type {
            0 => ElectionMode::Preferred,
            1 => ElectionMode::Unclean,
            _ => {
                let error_code = ErrorCode::InvalidRequest;
                let response = ElectLeadersResponse { error_code, ..Default::default() };
                return Plan { records: Vec::new(), response };
            }
        };
        let mut requested: SortedMap<&str, SortedSet<i32>> = SortedMap::new();
        match &request.topic_partitions {
            Some(topics) => {
                for topic in topics {
                    requested.entry(&topic.topic).or_default().extend(&topic.partitions);
                }
            }
            None => {
                requested
                    .extend(self.latest.topics().map(|t| (&*t.name, (0..t.partition_count()).collect())));
            }
        }
        let is_all_partitions = request.topic_partitions.is_none();
        let brokers = BrokerAvailability::new(&self.latest);
        let mut records = Vec::new();
        let mut results = Vec::new();
        for (name, indexes) in requested {
            let mut partition_result = Vec::new();
            for partition_id in indexes {
                let error_code = match self.plan_election(
                    context,
                    &brokers,
                    (name, partition_id),
                    election,
                    is_all_partitions,
                ) {
                    Ok(planned) => {
                        records.extend(planned);
                        ErrorCode::None
                    }
                    // A request for all partitions omits the partitions that need no election from its
                    // response.
                    Err(ErrorCode::ElectionNotNeeded) if is_all_partitions => continue,
                    Err(code) => code,
                };
                let error_message = match self.latest.topic(name) {
                    None => Some(format!("There is no topic named {name}.")),
                    Some(topic) => missing_report_message(error_code, &brokers, topic, partition_id)
                        .or_else(|| election_error_message(error_code, name, partition_id)),
                };
                partition_result.push(PartitionResult { partition_id, error_code, error_message });
            }
            if !partition_result.is_empty() {
                results.push(ReplicaElectionResult { topic: name.to_owned(), partition_result });
            }
        }
        let response = ElectLeadersResponse { replica_election_results: results, ..Default::default() };
        Plan { records, response }
    }

    fn plan_election(
        &self,
        context: PlanContext<'_>,
        brokers: &BrokerAvailability<'_>,
        (name, index): (&str, i32),
        election: ElectionMode,
        is_all_partitions: bool,
    ) -> Result<Vec<Record>, ErrorCode> {
        let topic = self.latest.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let before =
            topic.partitions.get(&PartitionIndex(index)).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let is_needed = match election {
            ElectionMode::Preferred => before.leader != before.preferred_leader(),
            ElectionMode::Online | ElectionMode::Unclean => before.leader.is_none(),
        };
        if !is_needed {
            return Err(ErrorCode::ElectionNotNeeded);
        }
        let loses_schemas = election == ElectionMode::Unclean && topic.id == SCHEMAS_TOPIC_ID;
        // Below this metadata level, a node would assign the lost schema ids again.
        if loses_schemas
            && (is_all_partitions || self.latest.feature_level(FORMAT_FEATURE) < FORMAT_SCHEMA_LOSSES)
        {
            return Err(ErrorCode::PolicyViolation);
        }
        let topic_and_index = (&**topic, PartitionIndex(index));
        let after =
            self.change_partition(context, brokers, topic_and_index, before, |c| c.with_election(election));
        let is_done = |after: &PartitionState| match election {
            ElectionMode::Preferred => after.leader == after.preferred_leader(),
            ElectionMode::Online | ElectionMode::Unclean => after.leader.is_some(),
        };
        let mut state = after.filter(is_done).ok_or(match election {
            ElectionMode::Preferred => ErrorCode::PreferredLeaderNotAvailable,
            ElectionMode::Online | ElectionMode::Unclean => ErrorCode::EligibleLeadersNotAvailable,
        })?;
        if loses_schemas {
            state.leader_epoch = epoch_after_loss(before.leader_epoch).ok_or(ErrorCode::PolicyViolation)?;
        }
        // A reassignment away from lost brokers may have been waiting only for a leader. Complete it now,
        // because no ISR change will follow.
        let reassigned = self.change_partition(context, brokers, topic_and_index, &state, |change| change);
        let record = |state| Record::PartitionChange { partition: topic_partition(topic.id, index), state };
        Ok(std::iter::once(state).chain(reassigned).map(record).collect())
    }

    /// Plans to move leadership back to the preferred leaders where possible (`auto.leader.rebalance.enable`),
    /// for at most `PARTITIONS_PER_REBALANCE_MAX` partitions. Replies with the number of changed partitions.
    pub fn plan_rebalance_leaders(&self, context: PlanContext<'_>) -> Plan<usize> {
        let brokers = BrokerAvailability::new(&self.latest);
        let imbalanced: SortedSet<BrokerId> = leader_imbalance(&self.latest)
            .keys()
            .copied()
            .filter(|id| brokers.is_active(*id) && !brokers.drained.contains(id))
            .collect();
        if imbalanced.is_empty() {
            return Plan { records: Vec::new(), response: 0 };
        }
        let should_move = |state: &PartitionState| {
            let preferred = state.preferred_leader();
            state.leader != preferred && preferred.is_some_and(|id| imbalanced.contains(&id))
        };
        let mut records = self.change_partitions(context, &brokers, should_move, |change| {
            change.with_election(ElectionMode::Preferred)
        });
        records.truncate(PARTITIONS_PER_REBALANCE_MAX);
        Plan { response: records.len(), records }
    }

    /// Returns the records that move leadership away from broker `id`, which an operator has just marked as
    /// drained. The broker remains leader of a partition unless another in-sync replica that is not drained can
    /// lead it.
    pub(super) fn drain(&self, context: PlanContext<'_>, id: BrokerId) -> Vec<Record> {
        let mut brokers = BrokerAvailability::new(&self.latest);
        brokers.drained.insert(id);
        self.change_partitions(context, &brokers, |state| state.leader == Some(id), |change| change)
    }

    /// Plans to re-evaluate, under the current settings, all partitions that have no leader or a non-empty ELR.
    /// Their state may have been decided under different settings: by another controller, or before a broker
    /// registered with a different configuration file.
    pub fn plan_reconsider_elections(&self, context: PlanContext<'_>) -> Plan<()> {
        let records = self.latest.topics().flat_map(|topic| self.reconsider_topic(context, topic));
        Plan { records: records.collect(), response: () }
    }

    /// Repeats the leader election for those partitions of `topic` that have no leader or a non-empty ELR, and
    /// returns the records for any changes. A new `unclean.leader.election.enable` may let a replica lead, and
    /// a lower `min.insync.replicas` may clear the ELR.
    pub(super) fn reconsider_topic(&self, context: PlanContext<'_>, topic: &Topic) -> Vec<Record> {
        let brokers = BrokerAvailability::new(&self.latest);
        let change = |(index, before): (&PartitionIndex, &PartitionState)| {
            let state = self.change_partition(context, &brokers, (topic, *index), before, |change| change)?;
            Some(Record::PartitionChange { partition: topic_partition(topic.id, index.0), state })
        };
        topic
            .partitions
            .iter()
            .filter(|(_, state)| state.leader.is_none() || !state.elr.is_empty())
            .filter_map(change)
            .collect()
    }
}

/// Returns the error message for an unclean election that has failed because a replica's log end is unknown.
fn missing_report_message(
    code: ErrorCode,
    brokers: &BrokerAvailability<'_>,
    topic: &Topic,
    index: i32,
) -> Option<String> {
    if code != ErrorCode::EligibleLeadersNotAvailable {
        return None;
    }
    let state = topic.partitions.get(&PartitionIndex(index))?;
    let broker = brokers.compare_logs(topic_partition(topic.id, index), state)?.unreported().next()?;
    Some(format!(
        "Broker {broker} is running, but has not reported where its log ends. Try again, or stop that broker to \
         elect without it."
    ))
}

fn election_error_message(code: ErrorCode, topic: &str, partition: i32) -> Option<String> {
    let message = match code {
        ErrorCode::None => return None,
        ErrorCode::UnknownTopicOrPartition => format!("Topic {topic} has no partition {partition}."),
        ErrorCode::ElectionNotNeeded => {
            "No election is needed: the partition already has this leader.".to_owned()
        }
        ErrorCode::PreferredLeaderNotAvailable => {
            "The first replica cannot lead now: it is not in sync, its broker is not running, or its disk is full or \
             stalls.".to_owned()
        }
        ErrorCode::PolicyViolation => format!(
            "An unclean election of {topic} loses schemas that records need. Start a broker that was in sync, or name the \
             topic: `highwater cluster elect {topic} --unclean`. That needs level {FORMAT_SCHEMA_LOSSES} of {FORMAT_FEATURE}, \
             which `highwater cluster features upgrade` sets."
        ),
        ErrorCode::EligibleLeadersNotAvailable => format!(
            "None of the replicas can lead now. Start one of their brokers, also with an empty disk. If they are gone for \
             good, `highwater cluster elect {topic}:{partition} --unclean` tells how to move the partition."
        ),
        _ => "None of the replicas can lead now.".to_owned(),
    };
    Some(message)
}
