//! Handles brokers' reports of full or stalled disks, and of logs that were reopened after running out of
//! space.
//!
//! A broker repeats its report until the metadata agrees with it. A delayed duplicate therefore needs no
//! fencing: it only moves leadership between in-sync replicas, and the next report corrects it.

use super::changes::BrokerAvailability;
use super::{Controller, Plan, PlanContext};
use crate::ids::{BrokerEpoch, BrokerId};
use crate::metadata::DiskFault;
use crate::metadata::peer::{BrokerRejection, DiskReport, ReplicaHealth};
use crate::metadata::records::Record;
use crate::sorted::SortedSet;

impl Controller {
    /// Plans the changes that follow from a broker's report on its disk. If the disk has become full, stalled
    /// or healthy, the plan records that and moves leaders accordingly. Otherwise it marks as healthy the
    /// replicas whose logs failed on a full disk and have since been reopened.
    ///
    /// A report that matches the metadata produces no records. Rejects a stale broker epoch, and any report
    /// while the level of `highwater.metadata.version` is too low.
    pub fn plan_disk_health(
        &self,
        context: PlanContext<'_>,
        sender: BrokerId,
        report: &DiskReport,
    ) -> Plan<Result<(), BrokerRejection>> {
        let epoch = report.broker_epoch;
        if let Err(reason) = self.check_epoch(sender, epoch) {
            return Plan { records: Vec::new(), response: Err(reason) };
        }
        if !self.latest.supports_disk_health() {
            return Plan { records: Vec::new(), response: Err(BrokerRejection::UnsupportedVersion) };
        }
        // Handle either the fault or the reopened logs, so that no partition changes twice in a batch. The next
        // report repeats the other part.
        let records = if report.fault == self.latest.disk_fault(sender) {
            self.plan_reopened_logs(context, sender, epoch, &report.reopened)
        } else {
            self.plan_disk_fault_change(context, sender, epoch, report.fault)
        };
        Plan { records, response: Ok(()) }
    }

    /// Returns the records for a change of a broker's disk fault. A broker with a fault hands leadership to
    /// healthy replicas, and a recovered broker takes over from leaders that still have a fault.
    fn plan_disk_fault_change(
        &self,
        context: PlanContext<'_>,
        broker: BrokerId,
        epoch: BrokerEpoch,
        fault: Option<DiskFault>,
    ) -> Vec<Record> {
        let mut brokers = BrokerAvailability::new(&self.latest);
        brokers.faulty.retain(|id| *id != broker);
        brokers.faulty.extend(fault.map(|_| broker));
        let mut records = vec![Record::DiskHealth { broker, epoch, fault }];
        records.extend(self.change_partitions(
            context,
            &brokers,
            |state| state.isr.contains(&broker),
            |change| change,
        ));
        records
    }

    /// Returns the records that mark the replicas in `items` as healthy again. Their logs failed on a full
    /// disk, and `broker` has reopened them with all their records. Such a replica may therefore be elected
    /// leader if it is still in the ELR. Ignores an item whose sequence number does not directly follow the
    /// recorded failure.
    fn plan_reopened_logs(
        &self,
        context: PlanContext<'_>,
        broker: BrokerId,
        epoch: BrokerEpoch,
        items: &[ReplicaHealth],
    ) -> Vec<Record> {
        let mut seen = SortedSet::new();
        let mut reopened = Vec::new();
        let mut records = Vec::new();
        for &ReplicaHealth { partition, sequence, .. } in items {
            // The log may have failed again since the report was sent.
            let ends_failure = self
                .latest
                .reopened_report(partition, broker)
                .is_some_and(|expected| expected.sequence == sequence);
            if ends_failure && seen.insert(partition) {
                reopened.push(partition);
                records.push(Record::ReplicaHealth { partition, broker, epoch, is_failed: false, sequence });
            }
        }
        let after = self.latest.replayed(&records);
        let brokers = BrokerAvailability::new(&after);
        for partition in reopened {
            let Some(topic) = after.topic_by_id(partition.topic_id) else { continue };
            let Some(before) = after.partition(partition) else { continue };
            let topic_and_index = (&**topic, partition.partition);
            let state = self.change_partition(context, &brokers, topic_and_index, before, |change| change);
            records.extend(state.map(|state| Record::PartitionChange { partition, state }));
        }
        records
    }
}
