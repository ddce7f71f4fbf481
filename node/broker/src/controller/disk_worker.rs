//! The quorum's own group commit worker, which ensures that votes and metadata never queue behind the
//! partitions' syncs.

use super::ControllerCell;
use super::vote_file::VoteState;
use crate::runtime::background::{BackgroundWorker, WorkerNotifier};
use crate::storage::log::FlushJob;
use highwater_core::quorum::VoteRecord;
use std::sync::Weak;
use std::time::Duration;

/// A vote and a log flush that the quorum needs made durable. The vote is written first, because the messages
/// that depend on it are waiting.
#[derive(Debug, Default)]
pub(super) struct QuorumDiskWork {
    pub(super) vote: Option<(VoteRecord, VoteState)>,
    pub(super) flush: Option<FlushJob>,
}

/// The background worker that persists the quorum's votes and flushes the metadata log.
#[derive(Debug)]
pub(crate) struct QuorumDiskWorker {
    cell: Weak<ControllerCell>,
    notifier: WorkerNotifier,
}

impl QuorumDiskWorker {
    pub(super) const fn new(cell: Weak<ControllerCell>, notifier: WorkerNotifier) -> Self {
        Self { cell, notifier }
    }

    /// Returns the notifier that wakes this worker.
    pub(crate) const fn notifier(&self) -> &WorkerNotifier {
        &self.notifier
    }
}

impl BackgroundWorker for QuorumDiskWorker {
    fn run_once(&self) -> Option<Duration> {
        let cell = self.cell.upgrade()?;
        while let Some(work) = cell.take_disk_work() {
            cell.make_durable(work);
        }
        None
    }
}
