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

use super::brokers::counts_on;
use super::changes::BrokersAfter;
use super::election::Lost;
use super::{Controller, Plan, PlanContext};
use crate::guard;
use crate::ids::{BrokerEpoch, BrokerId};
use crate::metadata::peer::{BrokerRefusal, ReplicaHealth};
use crate::metadata::records::Record;
use crate::sorted::SortedMap;

impl Controller {
    /// Plans the changes that follow from a broker's report of failed logs and recreated replicas. Ignores
    /// stale items and items for partitions that the broker does not host.
    pub fn plan_replica_health(
        &self,
        context: PlanContext<'_>,
        sender: BrokerId,
        broker_epoch: BrokerEpoch,
        items: &[ReplicaHealth],
    ) -> Plan<Result<(), BrokerRefusal>> {
        if let Err(why) = self.check_epoch(sender, broker_epoch) {
            return Plan { records: Vec::new(), response: Err(why) };
        }
        if !self.latest.takes_replica_health() {
            return Plan { records: Vec::new(), response: Err(BrokerRefusal::UnsupportedVersion) };
        }
        let mut news: SortedMap<_, ReplicaHealth> = SortedMap::new();
        for item in items {
            let newest = news.entry(item.partition).or_insert(*item);
            if newest.change < item.change {
                *newest = *item;
            }
        }
        let brokers = BrokersAfter::without(&self.latest, &[sender]);
        let mut records = Vec::new();
        for (partition, ReplicaHealth { is_failed, change, .. }) in news {
            let Some(topic) = self.latest.topic_by_id(partition.topic_id) else { continue };
            let Some(before) = topic.partitions.get(&partition.partition) else { continue };
            // Skip a delayed duplicate of an earlier report, and a recreated replica whose failure was never
            // recorded.
            let is_late =
                !guard!(HealthReportInOrder, change > self.latest.failures.change(partition, sender));
            let is_news = !is_late && (is_failed || self.latest.is_failed(partition, sender));
            if !before.replicas.contains(&sender) || !is_news {
                continue;
            }
            if !is_failed && !guard!(MendedOutsideIsr, !counts_on(before, sender)) {
                continue;
            }
            records.push(Record::ReplicaHealth {
                partition,
                broker: sender,
                epoch: broker_epoch,
                is_failed,
                change,
            });
            if is_failed {
                // Force a new leader epoch even if the leader stays. Otherwise the leader's record of the
                // failed log's progress would let the empty replacement log join the ISR.
                let lost = Lost { broker: sender, is_everything: false };
                let which = (&**topic, partition.partition);
                let state = self.change_partition(context, &brokers, which, before, |change| {
                    change.without_inactive().lost(lost).renewed()
                });
                records.extend(state.map(|state| Record::PartitionChange { partition, state }));
            }
        }
        Plan { records, response: Ok(()) }
    }
}
