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
    /// Verifies the snapshot `id` on the jobs worker, because a follower has started to download it. Only one
    /// check runs at a time.
    pub(super) fn check_snapshot(&self, id: SnapshotId) {
        if self.is_checking_snapshot.swap(true, Ordering::AcqRel) {
            return;
        }
        let me = self.me.clone();
        self.shell.jobs.submit(move || {
            let Some(cell) = me.upgrade() else { return };
            cell.renew_if_damaged(id);
            cell.is_checking_snapshot.store(false, Ordering::Release);
        });
    }

    fn renew_if_damaged(&self, id: SnapshotId) {
        let Some(place) = self.place() else { return };
        let Err(error) = snapshot::read(&*place.disk, &snapshot::path(&place.log_dir, id), id) else {
            return;
        };
        let Ok(state) = self.cell.lock() else { return };
        let quorum = state.cell.quorum();
        let is_outdated = error.kind() == io::ErrorKind::NotFound && quorum.snapshot() != Some(id);
        if is_outdated || !quorum.is_active() {
            return;
        }
        let taking = state.cell.taking();
        drop(state);
        tracing::error!(%error, "the snapshot of the metadata is damaged, and is being rewritten; check the disk");
        self.take_snapshot(taking);
    }
}
