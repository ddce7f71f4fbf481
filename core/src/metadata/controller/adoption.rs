//! Plans the records that turn [stray logs](crate::metadata::strays) into the partitions of a topic again.

use super::topics::PARTITIONS_PER_REQUEST_MAX;
use super::{ApiError, Controller, Plan, PlanContext};
use crate::ids::{BrokerId, PartitionIndex, ProducerId};
use crate::metadata::records::{PartitionState, Record, topic_partition};
use crate::metadata::rescue::rebuilt_topic_records;
use crate::metadata::strays::AdoptStrays;
use crate::sorted::SortedSet;
use crate::time::Timestamp;
use highwater_protocol::ErrorCode;
use std::ops::Range;

/// The highest first leader epoch of an adopted partition, which leaves enough epochs for its elections.
const LEADER_EPOCH_MAX: i32 = i32::MAX / 2;

impl Controller {
    /// Plans an adoption. The response has the indexes of the new partitions, or an error code and message.
    pub fn plan_adoption(
        &self,
        context: PlanContext<'_>,
        request: &AdoptStrays,
        now: Timestamp,
    ) -> Plan<Result<Range<i32>, (ErrorCode, String)>> {
        let mut records = Vec::new();
        let partitions = match self.check_adoption(request) {
            Ok(partitions) => partitions,
            Err(error) => return Plan { records, response: Err((error.code, error.message)) },
        };
        if request.validate_only || partitions.is_empty() {
            return Plan { records, response: Ok(partitions) };
        }
        // The logs contain producer ids that this cluster may not have allocated. A new producer with such an id
        // would have its batches dropped as duplicates. No cluster has allocated one id per millisecond since 1970.
        if self.latest.next_producer_id().0 < now.0 {
            records.push(Record::ProducerIds { next: ProducerId(now.0) });
        }
        if self.latest.topic_by_id(request.topic_id).is_none() {
            let config = self.broker_config(context);
            records.extend(rebuilt_topic_records(&config, &request.name, request.topic_id));
        }
        for index in partitions.clone() {
            // A partition without a log shares the brokers of the next partition that has one.
            let (_, holders) =
                request.holders.range(PartitionIndex(index)..).next().expect("the last partition has a log");
            // The other copies join the ISR once they match the best one.
            let mut state = PartitionState::new(holders.clone(), vec![holders[0]]);
            state.leader_epoch = request.leader_epoch;
            records.push(Record::Partition { partition: topic_partition(request.topic_id, index), state });
        }
        Plan { records, response: Ok(partitions) }
    }

    fn check_adoption(&self, request: &AdoptStrays) -> Result<Range<i32>, ApiError> {
        let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidRequest, message));
        let first = match self.latest.topic_by_id(request.topic_id) {
            Some(topic) if *topic.name == request.name => topic.partition_count(),
            Some(topic) => {
                return invalid(format!(
                    "The topic with this id exists as '{}'. Adopting under that name adds only missing \
                     partitions. Save the records of the other logs with `highwater log dump --records`.",
                    topic.name
                ));
            }
            None => self.check_new_name(&request.name, &SortedSet::new()).map(|()| 0)?,
        };
        let end = request.holders.last_key_value().map_or(0, |(last, _)| last.0.saturating_add(1));
        let partitions = first..end.max(first);
        if partitions.len() > PARTITIONS_PER_REQUEST_MAX {
            return invalid(format!("One request creates at most {PARTITIONS_PER_REQUEST_MAX} partitions."));
        }
        // Id 0 means "no topic", and id 1 is the metadata log's.
        let is_reserved_id = u128::from_be_bytes(request.topic_id.0) <= 1;
        if is_reserved_id || !(0..=LEADER_EPOCH_MAX).contains(&request.leader_epoch.0) {
            return invalid("A log has an invalid topic id or leader epoch.".to_owned());
        }
        for index in partitions.clone() {
            match request.holders.get(&PartitionIndex(index)) {
                Some(holders) => self.check_holders(holders)?,
                None if request.allow_missing_partitions => {}
                None => {
                    let message = format!("No broker has a log of partition {index}.");
                    return Err(ApiError::new(ErrorCode::InvalidPartitions, message));
                }
            }
        }
        Ok(partitions)
    }

    fn check_holders(&self, holders: &[BrokerId]) -> Result<(), ApiError> {
        let is_active = |id: &&BrokerId| self.latest.broker(**id).is_some_and(|broker| broker.is_active());
        let active: SortedSet<&BrokerId> = holders.iter().filter(is_active).collect();
        if holders.is_empty() || active.len() != holders.len() {
            let message = "The logs of a partition must be on distinct, active brokers.";
            return Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigMap;
    use crate::ids::{BrokerEpoch, LeaderEpoch, TopicId};
    use crate::metadata::{BrokerRegistration, BrokerState, MetadataImage};

    const NOW: Timestamp = Timestamp(1_800_000_000_000);

    fn image_with_broker() -> MetadataImage {
        let registration = BrokerRegistration {
            incarnation: [1; 16],
            epoch: BrokerEpoch(1),
            endpoints: Vec::new(),
            rack: None,
            state: BrokerState::Active,
            directory_id: [1; 16],
            features: Vec::new(),
        };
        MetadataImage::default().replayed(&[Record::RegisterBroker { id: BrokerId(1), registration }])
    }

    fn request(partitions: &[i32], holders: &[i32]) -> AdoptStrays {
        let holders: Vec<_> = holders.iter().copied().map(BrokerId).collect();
        AdoptStrays {
            topic_id: TopicId([7; 16]),
            name: "orders".to_owned(),
            leader_epoch: LeaderEpoch(10_004),
            holders: partitions.iter().map(|index| (PartitionIndex(*index), holders.clone())).collect(),
            allow_missing_partitions: false,
            validate_only: false,
        }
    }

    fn adopt(image: &mut MetadataImage, request: &AdoptStrays) -> Result<Range<i32>, ErrorCode> {
        let context = PlanContext { node: BrokerId(1), static_config: &ConfigMap::new() };
        let plan = Controller::new(image.clone()).plan_adoption(context, request, NOW);
        *image = image.replayed(&plan.records);
        image.assert_invariants();
        plan.response.map_err(|(code, _)| code)
    }

    #[test]
    fn an_adoption_creates_only_new_partitions_and_fills_gaps_only_on_request() {
        let mut image = image_with_broker();
        assert_eq!(adopt(&mut image, &request(&[0, 1], &[1])), Ok(0..2));
        assert!(image.producer_id_floor() > ProducerId(1 << 32), "brokers discard their producer ids");
        assert_eq!(adopt(&mut image, &request(&[0, 1], &[1])), Ok(2..2));
        let with_gap = request(&[1, 3], &[1]);
        assert_eq!(adopt(&mut image, &with_gap), Err(ErrorCode::InvalidPartitions));
        assert_eq!(adopt(&mut image, &AdoptStrays { allow_missing_partitions: true, ..with_gap }), Ok(2..4));
    }

    #[test]
    fn an_invalid_adoption_changes_nothing() {
        let invalid = [
            request(&[0], &[]),
            request(&[0], &[1, 1]),
            request(&[0], &[2]),
            AdoptStrays { allow_missing_partitions: true, ..request(&[i32::MAX], &[1]) },
            AdoptStrays { name: "../orders".to_owned(), ..request(&[0], &[1]) },
            AdoptStrays { leader_epoch: LeaderEpoch(i32::MAX), ..request(&[0], &[1]) },
            AdoptStrays { topic_id: TopicId(1_u128.to_be_bytes()), ..request(&[0], &[1]) },
        ];
        for request in invalid {
            let mut image = image_with_broker();
            assert!(adopt(&mut image, &request).is_err(), "{request:?}");
            assert_eq!(image, image_with_broker());
        }
    }
}
