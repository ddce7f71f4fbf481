//! Handles brokers' reports of full or stalled disks, and of logs that were reopened after running out of
//! space.
//!
//! A broker repeats its report until the metadata agrees with it. A delayed duplicate therefore needs no
//! fencing: it only moves leadership between in-sync replicas, and the next report corrects it.

use super::changes::BrokersAfter;
use super::{Controller, Plan, PlanContext};
use crate::ids::{BrokerEpoch, BrokerId};
use crate::metadata::DiskFault;
use crate::metadata::peer::{BrokerRefusal, DiskReport, ReplicaHealth};
use crate::metadata::records::Record;
use crate::sorted::SortedSet;

impl Controller {
    /// Plans the changes that follow from a broker's disk report. A report that matches the metadata produces
    /// no records.
    pub fn plan_disk_health(
        &self,
        context: PlanContext<'_>,
        sender: BrokerId,
        report: &DiskReport,
    ) -> Plan<Result<(), BrokerRefusal>> {
        let epoch = report.broker_epoch;
        if let Err(why) = self.check_epoch(sender, epoch) {
            return Plan { records: Vec::new(), response: Err(why) };
        }
        if !self.latest.takes_disk_health() {
            return Plan { records: Vec::new(), response: Err(BrokerRefusal::UnsupportedVersion) };
        }
        // Handle either the fault or the reopened logs, so that no partition changes twice in a batch. The next
        // report repeats the other part.
        let records = if report.fault == self.latest.disk_fault(sender) {
            self.logs_are_reopened(context, sender, epoch, &report.reopened)
        } else {
            self.disk_is(context, sender, epoch, report.fault)
        };
        Plan { records, response: Ok(()) }
    }

    /// Returns the records for a change of a broker's disk fault. A broker with a fault hands leadership to
    /// healthy replicas, and a recovered broker takes over from leaders that still have a fault.
    fn disk_is(
        &self,
        context: PlanContext<'_>,
        broker: BrokerId,
        epoch: BrokerEpoch,
        fault: Option<DiskFault>,
    ) -> Vec<Record> {
        let mut brokers = BrokersAfter::new(&self.latest);
        brokers.sick.retain(|sick| *sick != broker);
        brokers.sick.extend(fault.map(|_| broker));
        let mut records = vec![Record::DiskHealth { broker, epoch, fault }];
        records.extend(self.change_partitions(
            context,
            &brokers,
            |state| state.isr.contains(&broker),
            |change| change,
        ));
        records
    }

    /// Returns the records that clear the failure of reopened logs. Unlike a recreated log, a reopened log
    /// still has all its records, so its replica may lead if it was the last complete replica.
    fn logs_are_reopened(
        &self,
        context: PlanContext<'_>,
        broker: BrokerId,
        epoch: BrokerEpoch,
        items: &[ReplicaHealth],
    ) -> Vec<Record> {
        let mut seen = SortedSet::new();
        let mut reopened = Vec::new();
        let mut records = Vec::new();
        for &ReplicaHealth { partition, change, .. } in items {
            // The log may have failed again since the report was sent.
            let ends_failure =
                self.latest.reopening(partition, broker).is_some_and(|due| due.change == change);
            if ends_failure && seen.insert(partition) {
                reopened.push(partition);
                records.push(Record::ReplicaHealth { partition, broker, epoch, is_failed: false, change });
            }
        }
        let after = self.latest.replayed(&records);
        let brokers = BrokersAfter::new(&after);
        for partition in reopened {
            let Some(topic) = after.topic_by_id(partition.topic_id) else { continue };
            let Some(before) = after.partition(partition) else { continue };
            let which = (&**topic, partition.partition);
            let state = self.change_partition(context, &brokers, which, before, |change| change);
            records.extend(state.map(|state| Record::PartitionChange { partition, state }));
        }
        records
    }
}
