//! Handles replicas whose logs have failed: elects other leaders, and clears the failure once the replica is
//! recreated (KIP-858).
//!
//! A broker with one failed log continues to serve its other partitions, so its heartbeats do not reveal the
//! failure, and it sends a separate report. The failed replica then leaves the ISR and ELR if another complete
//! replica remains, and that replica leads. The last complete replica stays eligible, just as Kafka retains the
//! last member of an ISR: its log may hold the only copy of the records.
//!
//! The controller writes none of these records while the cluster may contain nodes of releases that cannot read
//! them: see [`FORMAT_FEATURE`](crate::metadata::FORMAT_FEATURE).

use super::brokers::is_leader_or_eligible;
use super::changes::BrokerAvailability;
use super::election::BrokerDataLoss;
use super::{Controller, Plan, PlanContext};
use crate::guard;
use crate::ids::{BrokerEpoch, BrokerId};
use crate::metadata::peer::{BrokerRejection, ReplicaHealth};
use crate::metadata::records::Record;
use crate::sorted::SortedMap;

impl Controller {
    /// Plans the changes that follow from a broker's report of replicas whose logs have failed, or have been
    /// recreated empty after a failure.
    ///
    /// A failed replica leaves the ISR, and the partition's leader, if any, gets a new leader epoch. A
    /// recreated replica is marked as healthy only if it is not the leader and is in neither the ISR nor the
    /// ELR. Ignores an item if its sequence number is not above the last recorded one, or if the broker does
    /// not host the partition.
    pub fn plan_replica_health(
        &self,
        context: PlanContext<'_>,
        sender: BrokerId,
        broker_epoch: BrokerEpoch,
        items: &[ReplicaHealth],
    ) -> Plan<Result<(), BrokerRejection>> {
        if let Err(reason) = self.check_epoch(sender, broker_epoch) {
            return Plan { records: Vec::new(), response: Err(reason) };
        }
        if !self.latest.supports_replica_health() {
            return Plan { records: Vec::new(), response: Err(BrokerRejection::UnsupportedVersion) };
        }
        let mut latest_reports: SortedMap<_, ReplicaHealth> = SortedMap::new();
        for item in items {
            let newest = latest_reports.entry(item.partition).or_insert(*item);
            if newest.sequence < item.sequence {
                *newest = *item;
            }
        }
        let brokers = BrokerAvailability::without(&self.latest, &[sender]);
        let mut records = Vec::new();
        for (partition, ReplicaHealth { is_failed, sequence, .. }) in latest_reports {
            let Some(topic) = self.latest.topic_by_id(partition.topic_id) else { continue };
            let Some(before) = topic.partitions.get(&partition.partition) else { continue };
            // Skip a delayed duplicate of an earlier report, and a recreated replica whose failure was never
            // recorded.
            let is_stale = !guard!(
                HealthReportInOrder,
                sequence > self.latest.failures.last_sequence(partition, sender)
            );
            let is_update = !is_stale && (is_failed || self.latest.is_replica_failed(partition, sender));
            if !before.replicas.contains(&sender) || !is_update {
                continue;
            }
            if !is_failed && !guard!(MendedOutsideIsr, !is_leader_or_eligible(before, sender)) {
                continue;
            }
            records.push(Record::ReplicaHealth {
                partition,
                broker: sender,
                epoch: broker_epoch,
                is_failed,
                sequence,
            });
            if is_failed {
                // Force a new leader epoch even if the leader stays. Otherwise the leader's record of the
                // failed log's progress would let the empty replacement log join the ISR.
                let data_loss = BrokerDataLoss { broker: sender, is_total: false };
                let topic_and_index = (&**topic, partition.partition);
                let state = self.change_partition(context, &brokers, topic_and_index, before, |change| {
                    change.without_inactive().with_data_loss(data_loss).with_new_leader_epoch()
                });
                records.extend(state.map(|state| Record::PartitionChange { partition, state }));
            }
        }
        Plan { records, response: Ok(()) }
    }
}
