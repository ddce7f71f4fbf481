//! The tasks that a node runs for its store as a whole: it follows the claim, and as the active controller it holds the lease,
//! writes backups and sweeps.

use super::backups::write_backups;
use super::bucket::{Bucket, follow_claim};
use super::garbage::{run_audits, run_sweeps};
use super::leasing::hold_lease;
use super::orders::Orders;
use crate::controller::ControllerCell;
use crate::partition::Shell;
use crate::runtime::clock::Clock;
use crate::runtime::jobs::Jobs;
use crate::storage::log::DataDir;
use crate::view::View;
use highwater_core::metadata::{Controller, Plan};
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// What these tasks work with.
#[derive(Clone, Debug)]
pub(crate) struct Duties {
    pub(super) bucket: Arc<Bucket>,
    pub(super) view: Arc<View>,
    pub(super) controller: Arc<ControllerCell>,
    pub(super) jobs: Arc<Jobs>,
    /// Whether the kernel shows that the process before this one wrote to these very files.
    pub(super) is_no_copy: bool,
}

impl Duties {
    pub(crate) fn new(
        shell: &Shell,
        view: &Arc<View>,
        controller: &Arc<ControllerCell>,
        data_dir: &DataDir,
    ) -> Self {
        Self {
            bucket: shell.bucket.clone(),
            view: view.clone(),
            controller: controller.clone(),
            jobs: shell.jobs.clone(),
            is_no_copy: data_dir.last_run().is_page_cache_kept && data_dir.last_run().known_epoch.is_some(),
        }
    }

    /// Starts the tasks. They rest without a timer while no store is set. `random` is drawn anew by each process.
    pub(super) fn start(self, orders: Arc<Orders>, random: [u64; 2]) -> [JoinHandle<()>; 5] {
        [
            tokio::spawn(follow_claim(self.clone(), random[0])),
            tokio::spawn(hold_lease(self.clone(), random[1])),
            tokio::spawn(run_audits(orders)),
            tokio::spawn(write_backups(self.clone())),
            tokio::spawn(run_sweeps(self)),
        ]
    }

    /// The answer of a plan once it is committed; `None` if this node is not the active controller.
    pub(super) async fn commit<R: Send + 'static>(
        &self,
        plan: impl FnOnce(&Controller) -> Plan<R>,
    ) -> Option<R> {
        let (send, committed) = oneshot::channel();
        self.controller.submit(plan, move |outcome| drop(send.send(outcome.ok())));
        committed.await.ok().flatten()
    }

    pub(super) fn clock(&self) -> &Clock {
        self.view.clock()
    }
}
