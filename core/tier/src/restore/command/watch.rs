//! Determines whether the cluster that owns a store still runs. A restore would stop that cluster's uploads.

use super::{RestoreActivity, RestoreCommand, RestoreError, RestoreHost, RestoreStore};
use crate::backup::BackupName;
use crate::lease::{self, CLOCK_SKEW, Lease};
use crate::ownership::OwnershipMarker;
use highwater_core::metadata::restoration::RestoreTargetSummary;
use highwater_core::time::{Instant, Now};
use std::time::Duration;

/// How often the command reads the owner's lease and backups.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// After a controller has released the lease, another node of its cluster acquires it within this time.
const HANDOVER_MAX: Duration = Duration::from_secs(3);

/// The latest writes of a store's owner, as observed at one time.
pub(super) struct OwnerActivity {
    observed_at: Instant,
    backup: Option<BackupName>,
    /// A cluster below metadata level 7 has no lease.
    lease: Option<Lease>,
}

impl OwnerActivity {
    /// Returns how much longer the owner must stay silent to count as stopped.
    fn remaining_silence(&self, now: Now, marker: &OwnershipMarker, backup_interval: Duration) -> Duration {
        let (silence, age) = if let Some(lease) = self.lease {
            // The successor of a controller that has died waits for one lease duration itself.
            let silence = if lease.is_released { HANDOVER_MAX } else { lease.duration().saturating_mul(2) };
            (silence, lease.age(now.wall).saturating_sub(CLOCK_SKEW))
        } else {
            // Without a lease, an idle cluster is silent, too.
            let last_write = self.backup.map_or(marker.created_at, |name| name.time.max(marker.created_at));
            let age = Duration::from_millis(u64::try_from(now.wall.ms_since(last_write)).unwrap_or(0));
            (backup_interval.saturating_mul(2), age)
        };
        // The owner's clock may have been ahead of the local one.
        silence.saturating_sub(age.max(now.mono.since(self.observed_at)))
    }

    fn has_progressed_since(&self, earlier: &Self) -> bool {
        let progress = |activity: &Self| activity.lease.map(|lease| (lease.term, lease.renewals));
        self.backup > earlier.backup || progress(self) > progress(earlier)
    }
}

impl<H: RestoreHost> RestoreCommand<'_, H> {
    /// Reads the newest lease and backup of the cluster that wrote `marker`.
    pub(super) async fn observe_owner(
        &self,
        store: &RestoreStore,
        marker: &OwnershipMarker,
    ) -> Result<OwnerActivity, RestoreError> {
        let observed_at = self.host.now().mono;
        let reading = lease::newest(&*store.store, marker.generation, None);
        let lease = self.request(store, "reading the lease", reading).await?.and_then(Result::ok);
        Ok(OwnerActivity { observed_at, backup: self.list_backups(store).await?.pop(), lease })
    }

    /// Waits until the owner has written nothing, since `earlier`, for longer than a running cluster pauses.
    pub(super) async fn await_owner_silence(
        &self,
        store: &RestoreStore,
        marker: &OwnershipMarker,
        summary: &RestoreTargetSummary,
        earlier: &OwnerActivity,
    ) -> Result<(), RestoreError> {
        let backup_interval = Duration::from_millis(summary.backup_interval_ms);
        let remaining = || earlier.remaining_silence(self.host.now(), marker, backup_interval);
        let watching = async {
            loop {
                let pause = remaining().min(WATCH_INTERVAL);
                self.host.sleep(pause).await;
                if self.observe_owner(store, marker).await?.has_progressed_since(earlier) {
                    let cluster_id = marker.owner.cluster_id.clone();
                    return Err(RestoreError::OwnerRunning { cluster_id, url: store.url.clone() });
                }
                if pause.is_zero() {
                    return Ok(());
                }
            }
        };
        let until = self.host.now().mono + remaining();
        self.host.perform(RestoreActivity::WatchingOwner { until }, watching).await
    }
}
