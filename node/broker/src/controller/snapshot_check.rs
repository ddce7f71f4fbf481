//! Verifies the leader's metadata snapshot when a follower starts to download it, and rewrites it from memory
//! if it is damaged.
//!
//! A snapshot is read only at startup and for followers, so damage can go unnoticed for a long time. Without
//! this check, a follower would fetch and reject the snapshot forever.

use super::{ControllerCell, snapshot};
use highwater_core::quorum::SnapshotId;
use std::io;
use std::sync::atomic::Ordering;

impl ControllerCell {
    /// Verifies the snapshot `id` in the background, because a follower has started to download it. If it is
    /// damaged and this node is the active controller, writes a new one from memory. Does nothing while another
    /// check is running.
    pub(super) fn check_snapshot(&self, id: SnapshotId) {
        if self.is_checking_snapshot.swap(true, Ordering::AcqRel) {
            return;
        }
        let weak_self = self.weak_self.clone();
        self.shell.jobs.submit(move || {
            let Some(cell) = weak_self.upgrade() else { return };
            cell.rewrite_if_damaged(id);
            cell.is_checking_snapshot.store(false, Ordering::Release);
        });
    }

    fn rewrite_if_damaged(&self, id: SnapshotId) {
        let Some(paths) = self.paths() else { return };
        let Err(error) = snapshot::read(&*paths.disk, &snapshot::path(&paths.log_dir, id), id) else {
            return;
        };
        let Ok(state) = self.cell.lock() else { return };
        let quorum = state.cell.quorum();
        let is_outdated = error.kind() == io::ErrorKind::NotFound && quorum.snapshot() != Some(id);
        if is_outdated || !quorum.is_active() {
            return;
        }
        let pending_snapshot = state.cell.prepare_snapshot();
        drop(state);
        tracing::error!(%error, "the snapshot of the metadata is damaged, and is being rewritten; check the disk");
        self.take_snapshot(pending_snapshot);
    }
}
