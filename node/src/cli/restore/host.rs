//! The clock of `highwater restore`, and its progress reports on the terminal.

use super::with_progress;
use highwater_command_support::output::{bytes, note};
use highwater_core::time::{Instant, Now};
use highwater_operations::groups::lag::duration;
use highwater_tier::relocation::MoveNotice;
use highwater_tier::restore::command::{RestoreActivity, RestoreError, RestoreHost, RestoreStore};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Runs a restore on the system's clocks, and reports long steps on standard error.
pub(super) struct TerminalHost {
    started_at: std::time::Instant,
}

impl TerminalHost {
    pub(super) fn start() -> Self {
        Self { started_at: std::time::Instant::now() }
    }

    fn describe(&self, activity: RestoreActivity<'_>) -> String {
        match activity {
            RestoreActivity::StoreRequests { action, url } => format!("{action} in {url}"),
            RestoreActivity::Planning(RestoreStore { url, progress, .. }) => format!(
                "checking the backup in {url}: {} of {} partitions are done, {} read",
                progress.partitions_done.load(Relaxed),
                progress.partitions.load(Relaxed),
                bytes(progress.bytes.load(Relaxed))
            ),
            RestoreActivity::Copying { source, target } => {
                format!(
                    "copying records to {}: {} copied",
                    target.url,
                    bytes(source.progress.bytes_copied.load(Relaxed))
                )
            }
            RestoreActivity::AwaitingNodes => "not all nodes of the cluster run".to_owned(),
            RestoreActivity::AwaitingMarker => {
                "the cluster has not read the newest ownership marker in its store yet".to_owned()
            }
            RestoreActivity::AwaitingLease => {
                "the active controller does not hold the lease on the store yet".to_owned()
            }
            RestoreActivity::WatchingOwner { until } => {
                let left = duration(Some(until.since(self.now().mono).as_secs_f64()));
                format!(
                    "the old cluster wrote so recently that it may still run; {left} will tell, and --force does not wait"
                )
            }
        }
    }
}

impl RestoreHost for TerminalHost {
    fn now(&self) -> Now {
        Now { mono: Instant::ZERO + self.started_at.elapsed(), wall: super::now() }
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    async fn perform<T>(&self, activity: RestoreActivity<'_>, work: impl Future<Output = T>) -> T {
        with_progress(|| self.describe(activity), work).await
    }

    fn report_further_refusal(&self, reason: RestoreError) {
        note(super::errors::describe(reason).to_string());
    }

    fn warn_moved_store(&self, notice: &MoveNotice) {
        super::source::warn_of_move(notice);
    }

    fn warn_skipped_backup(&self, reason: &str) {
        note(format!("warning: a newer backup is passed over: {reason}"));
    }
}
