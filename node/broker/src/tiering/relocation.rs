//! The task that leaves a [notice](highwater_tier::relocation) in a store from which the cluster has moved.
//!
//! Only the process that held the old store's lease does so. Settings and metadata prove no move: a cluster on a copy
//! of the disks has the same ones, and is given another store while the original still uses the old one.

use super::backups;
use super::bucket::DetachedStore;
use super::store_maintenance::StoreMaintenance;
use highwater_core::ids::Offset;
use highwater_core::time::Timestamp;
use highwater_tier::lease::Lease;
use highwater_tier::relocation::{MoveNotice, NoticeOutcome};
use std::time::Duration;
use tokio::sync::mpsc;

/// How often the task checks whether the cluster holds the new store's lease. The check sends no request.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The delay before each attempt to write a notice, in seconds.
const ATTEMPT_DELAYS_S: [u64; 8] = [0, 1, 2, 5, 15, 40, 80, 160];

/// A store that the settings no longer name, and the last lease that this process held there.
pub(super) struct FormerStore {
    pub(super) handle: DetachedStore,
    pub(super) lease: Lease,
    pub(super) moved_at: Timestamp,
    /// The metadata offset at `moved_at`.
    pub(super) offset: Offset,
}

/// Writes a notice to each store that the lease task reports.
pub(super) async fn publish_move_notices(
    maintenance: StoreMaintenance,
    mut stores: mpsc::UnboundedReceiver<FormerStore>,
) {
    while let Some(old) = stores.recv().await {
        publish(&maintenance, &old).await;
    }
}

/// Logs the last failure if all attempts fail.
async fn publish(maintenance: &StoreMaintenance, old: &FormerStore) {
    let mut reason = String::new();
    for seconds in ATTEMPT_DELAYS_S {
        maintenance.clock().sleep(Duration::from_secs(seconds)).await;
        let new = await_leased_store(maintenance).await;
        if new.location_hash == old.handle.location_hash {
            return;
        }
        // `MoveNotice::publish` checks for the backup itself, because another controller may write it.
        backups::write_now(maintenance).await;
        let notice = MoveNotice {
            cluster_id: maintenance.view.image().cluster_id().unwrap_or_default().to_owned(),
            url: new.url,
            endpoint: new.endpoint,
            moved_at: old.moved_at,
            generation: old.lease.generation,
            offset: old.offset,
        };
        reason = match notice.publish(old.lease, &*old.handle.store, &*new.store).await {
            Ok(NoticeOutcome::Written) => {
                tracing::info!(url = old.handle.url, "recorded the move in the old object store");
                return;
            }
            Ok(NoticeOutcome::NotLeaseHolder) => {
                tracing::info!(
                    url = old.handle.url,
                    "this node records no move in the old object store: it has no lease there"
                );
                return;
            }
            Ok(NoticeOutcome::AwaitingBackup) => "the new store has no backup yet".to_owned(),
            Err(error) => error.to_string(),
        };
    }
    tracing::warn!(
        url = old.handle.url,
        reason,
        "the move cannot be recorded in the old object store, so `highwater restore` would accept its outdated \
         backups. Put the new URL into every settings file, and run `highwater backup mark-moved OLD --to NEW`"
    );
}

/// Waits until the cluster owns the configured store and holds its lease.
async fn await_leased_store(maintenance: &StoreMaintenance) -> DetachedStore {
    loop {
        maintenance.bucket.sleep_until_configured(maintenance.clock(), POLL_INTERVAL).await;
        if let Some(store) = maintenance.bucket.detached_store()
            && maintenance.bucket.generation().is_some()
            && maintenance.view.image().store_lease().url_checksum == Some(store.location_hash)
        {
            return store;
        }
    }
}
