//! Disks that another process fills, and the oracle for the leaders and ISRs of brokers with a full or stalled
//! disk (O93).

use crate::shared::disk::DiskFaults;
use crate::whole::cluster::SimCluster;
use highwater_core::ids::BrokerId;

/// The behaviour of the process that fills a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskFill {
    /// It takes the free space once, so the node's writes in flight can use the node's spare space.
    Once,
    /// It also takes all space that the node releases, so the node's logs fail.
    Greedy,
}

impl SimCluster {
    /// Fills the disk of the node at `index`, which ends the disk's other faults.
    pub(super) fn fill_disk(&mut self, index: usize, fill: DiskFill) {
        let machine = &self.machines[index];
        let capacity_bytes = Some(if fill == DiskFill::Once { machine.disk().used_bytes() } else { 0 });
        machine.inject_disk_faults(DiskFaults {
            capacity_bytes,
            has_metadata_reserve: true,
            ..Default::default()
        });
        self.budget.record_disk_failure(machine.id());
    }

    pub(super) fn free_disk(&self, index: usize) {
        let machine = &self.machines[index];
        let faults =
            DiskFaults { capacity_bytes: None, has_metadata_reserve: false, ..machine.disk().faults() };
        machine.inject_disk_faults(faults);
    }

    /// O93: checks that a broker with a reported disk fault leads a partition only if all ISR members have one.
    pub(super) fn check_leaders_have_healthy_disks(&self) {
        let Some(image) = self.oracle_state.newest_image() else { return };
        let has_fault = |broker: &BrokerId| image.disk_fault(*broker).is_some();
        if !image.brokers().any(|(id, _)| has_fault(&id)) {
            return;
        }
        for topic in image.topics() {
            for (partition, state) in topic.partitions.iter() {
                if state.leader.as_ref().is_some_and(has_fault) && !state.isr.iter().all(has_fault) {
                    let description = format_args!(
                        "{} {partition} is led by a broker with a disk fault, although another could lead: {state:?}",
                        topic.name
                    );
                    self.world.history().report_violation("O93", description);
                }
            }
        }
    }
}
