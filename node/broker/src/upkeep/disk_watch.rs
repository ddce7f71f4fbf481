//! Monitors a node's disk, and reports to the controller when the disk is full or stalled, and when it has
//! recovered.
//!
//! The monitor runs on the control runtime and does no disk I/O, so it keeps running while the workers are
//! blocked. It repeats its report until the metadata reflects it. The controller decides on the consequences
//! (`core::metadata::controller::disks`).

use crate::controller::ControllerCell;
use crate::partition::Shell;
use crate::registration::{Membership, is_alone};
use crate::replicas::LocalReplicas;
use crate::runtime::counters::Counters;
use crate::storage::log::DataDir;
use crate::view::View;
use highwater_core::metadata::peer::DiskReport;
use highwater_core::metadata::{DiskFault, MetadataImage};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The interval between two checks for a stalled disk.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The handles that the disk monitoring task needs to detect and report a full or stalled disk.
#[derive(Debug)]
pub(crate) struct DiskWatch {
    pub(crate) shell: Arc<Shell>,
    pub(crate) view: Arc<View>,
    pub(crate) data_dir: Arc<DataDir>,
    pub(crate) controller: Arc<ControllerCell>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) replicas: Arc<LocalReplicas>,
    pub(crate) counters: Arc<Counters>,
}

impl DiskWatch {
    /// Returns the task that monitors the disk until this monitor is dropped. The task holds only a weak
    /// reference, so it does not keep the data directory locked.
    pub(crate) fn task(self: &Arc<Self>) -> impl Future<Output = ()> + Send + use<> {
        let me = Arc::downgrade(self);
        let room = self.data_dir.spare_room().clone();
        let clock = self.shell.control_clock().clone();
        async move {
            let mut stall = Stall::default();
            let is_reopening = Arc::new(AtomicBool::new(false));
            let mut look_at = clock.mono() + LOOK_INTERVAL;
            loop {
                // Wake early to report a full disk immediately, while the spare space lasts.
                clock.before(Some(look_at), room.changed()).await;
                let Some(me) = me.upgrade() else { return };
                let image = me.view.image();
                if look_at <= clock.mono() {
                    look_at = clock.mono() + LOOK_INTERVAL;
                    me.look_for_stall(&image, &mut stall);
                }
                if !me.view.partition_table().starved().is_empty()
                    && !is_reopening.swap(true, Ordering::AcqRel)
                {
                    me.reopen(is_reopening.clone());
                }
                let fault = match (stall.is_stalled, room.has_room()) {
                    (true, _) => Some(DiskFault::Stalled),
                    (false, false) => Some(DiskFault::Full),
                    (false, true) => None,
                };
                me.report(&image, fault);
            }
        }
    }

    fn look_for_stall(&self, image: &MetadataImage, stall: &mut Stall) {
        let waits = self.data_dir.spare_room().waits();
        let limit = self.view.broker_config().upkeep.disk_stall;
        let waited = LOOK_INTERVAL * waits.look();
        let was_stalled = stall.is_stalled;
        stall.note(waited, limit);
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
        waits.set_holds_up_node(is_stuck && self.may_report(image));
        // The active controller's replies depend on the worker that opens logs and writes snapshots.
        if is_stuck && self.controller.is_active() && self.controller.voters().iter().count() > 1 {
            tracing::warn!("this node resigns as the active controller, because its disk is stalled");
            self.controller.resign();
        }
    }

    /// Submits a job that reopens the logs that failed for lack of disk space. The job clears `is_reopening`,
    /// which limits the queue to one such job.
    fn reopen(&self, is_reopening: Arc<AtomicBool>) {
        let replicas = Arc::downgrade(&self.replicas);
        self.shell.jobs.submit(move || {
            if let Some(replicas) = replicas.upgrade() {
                replicas.reopen_starved();
            }
            is_reopening.store(false, Ordering::Release);
        });
    }

    /// Whether a disk report is useful: the cluster's feature level supports it, and there are other brokers to
    /// move leaders to.
    fn may_report(&self, image: &MetadataImage) -> bool {
        image.takes_disk_health() && !is_alone(image, self.view.id())
    }

    fn report(&self, image: &MetadataImage, fault: Option<DiskFault>) {
        let Some(broker_epoch) = self.membership.epoch() else { return };
        let is_registered = image.broker(self.view.id()).is_some_and(|own| own.epoch == broker_epoch);
        if !is_registered || !self.may_report(image) {
            return;
        }
        let reopened = self.replicas.unreported(image);
        if fault != image.disk_fault(self.view.id()) || !reopened.is_empty() {
            self.membership.report_disk(DiskReport { broker_epoch, fault, reopened });
        }
    }
}

/// Decides whether the disk counts as stalled. A stall ends only after a period without slow operations, so
/// that leaders do not move with every slow sync.
#[derive(Debug, Default)]
struct Stall {
    is_stalled: bool,
    /// The time for which the disk has continuously had no slow operation.
    prompt_for: Duration,
}

impl Stall {
    /// Records one poll, at which the oldest pending disk operation had been running for `waited`. `limit` is
    /// the stall threshold.
    fn note(&mut self, waited: Duration, limit: Duration) {
        let is_prompt = waited < limit / 2;
        self.prompt_for = if is_prompt { self.prompt_for + LOOK_INTERVAL } else { Duration::ZERO };
        if waited >= limit {
            self.is_stalled = true;
        } else if self.prompt_for >= limit {
            self.is_stalled = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_begins_at_the_limit_and_ends_after_as_long_a_time_without_slow_operations() {
        let mut stall = Stall::default();
        let waited = [1, 3, 4, 0, 1, 2, 0, 1, 0, 0];
        let stalled = waited.map(|looks| {
            stall.note(LOOK_INTERVAL * looks, LOOK_INTERVAL * 4);
            u8::from(stall.is_stalled)
        });
        assert_eq!(stalled, [0, 0, 1, 1, 1, 1, 1, 1, 1, 0]);
    }
}
