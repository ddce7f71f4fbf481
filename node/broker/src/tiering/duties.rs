//! The tasks that a node runs for its store as a whole: it follows the claim, and as the active controller it writes backups and
//! sweeps.

use super::backups::write_backups;
use super::bucket::{Bucket, follow_claim};
use super::sweeps::run_sweeps;
use crate::controller::ControllerCell;
use crate::runtime::clock::Clock;
use crate::runtime::jobs::Jobs;
use crate::view::View;
use std::sync::Arc;
use tokio::task::JoinHandle;

/// What these tasks work with.
#[derive(Clone, Debug)]
pub(crate) struct Duties {
    pub(crate) bucket: Arc<Bucket>,
    pub(crate) view: Arc<View>,
    pub(crate) controller: Arc<ControllerCell>,
    pub(crate) jobs: Arc<Jobs>,
}

impl Duties {
    /// Starts the tasks. They rest without a timer while no store is set. `random` is drawn anew by each process.
    pub(crate) fn start(self, random: u64) -> [JoinHandle<()>; 3] {
        [
            tokio::spawn(follow_claim(self.clone(), random)),
            tokio::spawn(write_backups(self.clone())),
            tokio::spawn(run_sweeps(self)),
        ]
    }

    pub(super) fn clock(&self) -> &Clock {
        self.view.clock()
    }
}
