//! Remembers a failed sync for all threads that sync the same file.
//!
//! Linux reports a failed write to only one `fsync` of a descriptor, and a later one succeeds although the bytes
//! are lost (ST-01). The flusher, the cleaner, a truncation and the journal's checkpoint sync the same segments,
//! so each must learn of the others' failures.

use crate::storage::disk::Submitted;
use highwater_core::guard;
use parking_lot::Mutex;
use std::io;

/// The outcome of a file's earlier syncs.
#[derive(Debug, Default)]
pub(super) struct SyncStatus(Mutex<SyncOutcomes>);

#[derive(Debug, Default)]
struct SyncOutcomes {
    failure: Option<io::ErrorKind>,
    pending_count: u32,
}

impl SyncStatus {
    /// Calls `sync`, unless an earlier sync has failed. Holds a lock meanwhile, so that a concurrent sync cannot
    /// succeed before this one has recorded its failure.
    pub(super) fn run(&self, sync: impl FnOnce() -> Submitted<()>) -> Submitted<()> {
        let mut outcomes = self.0.lock();
        if !guard!(SyncFailureIsFinal, outcomes.failure.is_none())
            && let Some(kind) = outcomes.failure
        {
            return Submitted::Done(Err(io::Error::new(kind, "an earlier sync of this file has failed")));
        }
        let submitted = sync();
        match &submitted {
            Submitted::Done(Ok(())) => {}
            Submitted::Done(Err(error)) => outcomes.failure = Some(error.kind()),
            Submitted::Pending(_) => outcomes.pending_count += 1,
        }
        submitted
    }

    /// Records the result of a sync for which [`Self::run`] returned `Pending`.
    pub(super) fn complete_pending(&self, result: &io::Result<()>) {
        let mut outcomes = self.0.lock();
        outcomes.pending_count = outcomes.pending_count.checked_sub(1).expect("a sync is pending");
        if let Err(error) = result {
            outcomes.failure = Some(error.kind());
        }
    }

    /// Whether every sync so far is known to have succeeded.
    pub(super) fn have_all_succeeded(&self) -> bool {
        let outcomes = self.0.lock();
        outcomes.pending_count == 0 && guard!(SyncFailureIsFinal, outcomes.failure.is_none())
    }
}
