//! Monitors a node's disk, and reports to the controller when the disk is full or stalled, and when it has
//! recovered.
//!
//! The monitor runs on the control runtime and does no disk I/O, so it keeps running while the workers are
//! blocked. It repeats its report until the metadata reflects it. The controller decides on the consequences
//! (`core::metadata::controller::disks`).

use crate::controller::ControllerCell;
use crate::partition::PartitionShell;
use crate::registration::{BrokerMembership, is_only_broker};
use crate::replicas::LocalReplicas;
use crate::runtime::counters::NodeCounters;
use crate::storage::log::DataDir;
use crate::view::NodeView;
use highwater_core::metadata::peer::DiskReport;
use highwater_core::metadata::{DiskFault, MetadataImage};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The interval between two checks for a stalled disk.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The handles that the disk monitoring task needs to detect and report a full or stalled disk.
#[derive(Debug)]
pub(crate) struct DiskMonitor {
    pub(crate) shell: Arc<PartitionShell>,
    pub(crate) view: Arc<NodeView>,
    pub(crate) data_dir: Arc<DataDir>,
    pub(crate) controller: Arc<ControllerCell>,
    pub(crate) membership: Arc<BrokerMembership>,
    pub(crate) replicas: Arc<LocalReplicas>,
    pub(crate) counters: Arc<NodeCounters>,
}

impl DiskMonitor {
    /// Returns the task that monitors the disk until this monitor is dropped. The task holds only a weak
    /// reference, so it does not keep the data directory locked.
    pub(crate) fn task(self: &Arc<Self>) -> impl Future<Output = ()> + Send + use<> {
        let monitor = Arc::downgrade(self);
        let spare_space = self.data_dir.spare_space().clone();
        let clock = self.shell.control_clock().clone();
        async move {
            let mut stall = StallDetector::default();
            let is_reopening = Arc::new(AtomicBool::new(false));
            let mut poll_at = clock.mono() + POLL_INTERVAL;
            loop {
                // Wake early to report a full disk immediately, while the released spare space still lets
                // writes succeed.
                clock.before(Some(poll_at), spare_space.changed()).await;
                let Some(monitor) = monitor.upgrade() else { return };
                let image = monitor.view.image();
                if poll_at <= clock.mono() {
                    poll_at = clock.mono() + POLL_INTERVAL;
                    monitor.check_for_stall(&image, &mut stall);
                }
                if !monitor.view.partition_table().disk_full_partitions().is_empty()
                    && !is_reopening.swap(true, Ordering::AcqRel)
                {
                    monitor.submit_reopen_job(is_reopening.clone());
                }
                // Writes to a removed directory succeed, but do not last. As after a stall, the node must lead only the
                // partitions that no other node can.
                let is_unusable = stall.is_stalled || monitor.data_dir.is_removed();
                let fault = match (is_unusable, spare_space.has_free_space()) {
                    (true, _) => Some(DiskFault::Stalled),
                    (false, false) => Some(DiskFault::Full),
                    (false, true) => None,
                };
                monitor.report(&image, fault);
            }
        }
    }

    fn check_for_stall(&self, image: &MetadataImage, stall: &mut StallDetector) {
        let in_flight_ops = self.data_dir.spare_space().in_flight_ops();
        let limit = self.view.broker_config().maintenance.disk_stall_timeout;
        let waited = POLL_INTERVAL * in_flight_ops.poll();
        let was_stalled = stall.is_stalled;
        stall.observe(waited, limit);
        self.counters.is_disk_stalled.store(stall.is_stalled, Ordering::Relaxed);
        let dir = self.data_dir.path().display();
        if stall.is_stalled && !was_stalled {
            tracing::error!(
                %dir,
                waited_ms = waited.as_millis(),
                "the disk stalls: a write or a sync has not returned. Check the device; the node does not need a restart"
            );
        } else if was_stalled && !stall.is_stalled {
            tracing::info!(%dir, "the disk is responsive again");
        }
        let is_stuck = waited >= limit;
        in_flight_ops.set_stalling_node(is_stuck && self.can_report(image));
        // The active controller's replies depend on the worker that opens logs and writes snapshots.
        if is_stuck && self.controller.is_active() && self.controller.voters().iter().count() > 1 {
            tracing::warn!("this node resigns as the active controller, because its disk is stalled");
            self.controller.resign();
        }
    }

    /// Submits a job that reopens the logs that failed for lack of disk space. The job clears `is_reopening`,
    /// which limits the queue to one such job.
    fn submit_reopen_job(&self, is_reopening: Arc<AtomicBool>) {
        let replicas = Arc::downgrade(&self.replicas);
        self.shell.jobs.submit(move || {
            if let Some(replicas) = replicas.upgrade() {
                replicas.reopen_disk_full_logs();
            }
            is_reopening.store(false, Ordering::Release);
        });
    }

    /// Whether reporting a full or stalled disk to the controller is useful: the cluster's feature level
    /// supports such reports, and there are other brokers to move leaders to.
    fn can_report(&self, image: &MetadataImage) -> bool {
        image.supports_disk_health() && !is_only_broker(image, self.view.id())
    }

    fn report(&self, image: &MetadataImage, fault: Option<DiskFault>) {
        let Some(broker_epoch) = self.membership.epoch() else { return };
        let is_registered = image.broker(self.view.id()).is_some_and(|broker| broker.epoch == broker_epoch);
        if !is_registered || !self.can_report(image) {
            return;
        }
        let reopened = self.replicas.pending_health_reports(image);
        if fault != image.disk_fault(self.view.id()) || !reopened.is_empty() {
            self.membership.report_disk(DiskReport { broker_epoch, fault, reopened });
        }
    }
}

/// Decides whether the disk counts as stalled. A stall ends only after a period without slow operations, so
/// that leaders do not move with every slow sync.
#[derive(Debug, Default)]
struct StallDetector {
    is_stalled: bool,
    /// The time for which the disk has continuously had no slow operation.
    responsive_for: Duration,
}

impl StallDetector {
    /// Records one check of the disk, at which the oldest pending operation had been running for `waited`. A
    /// stall starts when `waited` reaches `limit`, and ends once `waited` has stayed below half of `limit` for
    /// a period of `limit`.
    fn observe(&mut self, waited: Duration, limit: Duration) {
        let is_responsive = waited < limit / 2;
        self.responsive_for =
            if is_responsive { self.responsive_for + POLL_INTERVAL } else { Duration::ZERO };
        if waited >= limit {
            self.is_stalled = true;
        } else if self.responsive_for >= limit {
            self.is_stalled = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_starts_at_the_limit_and_ends_after_an_equal_time_without_slow_operations() {
        let mut stall = StallDetector::default();
        let waited = [1, 3, 4, 0, 1, 2, 0, 1, 0, 0];
        let stalled = waited.map(|polls| {
            stall.observe(POLL_INTERVAL * polls, POLL_INTERVAL * 4);
            u8::from(stall.is_stalled)
        });
        assert_eq!(stalled, [0, 0, 1, 1, 1, 1, 1, 1, 1, 0]);
    }
}
