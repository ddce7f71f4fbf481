//! The active controller's tasks that delete unneeded objects from the object store
//! ([`highwater_tier::garbage`]) and audit the store for lost objects.

use super::backup_requests::BackupRequests;
use super::store_maintenance::StoreMaintenance;
use highwater_core::time::Instant;
use highwater_tier::backup::BackupError;
use highwater_tier::garbage::{self, CollectionError, CollectionParams, CollectionSummary};
use highwater_tier::ownership::{OwnershipMarker, OwnershipStatus};
use highwater_tier::placement::DELETIONS_WITHHELD_MESSAGE;
use highwater_tier::store::{Store, StoreErrorKind};
use std::sync::Arc;
use std::time::Duration;

/// How often the controller checks whether a garbage collection or an audit is due.
const TICK: Duration = Duration::from_secs(1);

/// The delay before a new controller's first garbage collection, and before the retry of a failed one, unless
/// the regular interval is shorter.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// The interval between audits of the store for lost objects, as a multiple of the metadata backup interval.
const BACKUPS_PER_AUDIT: u32 = 30;

/// The task that checks the object store for lost objects, periodically or on request, while this node holds
/// the store's lease. It commands the partition leaders to upload the lost records again.
pub(super) async fn run_audits(requests: Arc<BackupRequests>) {
    let (maintenance, clock) = (&requests.maintenance, requests.maintenance.clock().steady());
    let mut audited_at = clock.mono();
    let mut has_findings = false;
    loop {
        maintenance.bucket.sleep_until_configured(&clock, TICK).await;
        let interval =
            maintenance.view.broker_config().tiering.backup_interval.saturating_mul(BACKUPS_PER_AUDIT);
        let may_write = maintenance.bucket.lease().is_some() && maintenance.bucket.generation().is_some();
        // A new controller audits at once, so that `highwater backup status` lists the losses.
        has_findings &= may_write;
        if may_write
            && (maintenance.bucket.take_audit_request()
                || !has_findings
                || clock.mono().since(audited_at) >= interval)
        {
            has_findings |= requests.repair().await.is_some();
            audited_at = clock.mono();
        }
    }
}

/// The task that periodically deletes unneeded objects from the object store, while this node is the active
/// controller of the cluster that owns the store. On every node, it also records the node's placement, because any
/// voter of a clone can become the controller.
pub(super) async fn run_garbage_collection(maintenance: StoreMaintenance) {
    let clock = maintenance.clock();
    // The time at which the last collection ended, or this node became responsible, and whether that collection
    // completed.
    let mut last: Option<(Instant, bool)> = None;
    let mut last_logged = None;
    loop {
        maintenance.bucket.sleep_until_configured(clock, TICK).await;
        if let Some((store, generation)) = maintenance.bucket.store().zip(maintenance.bucket.generation()) {
            // A failed request raises the object store alarm, and the next tick retries.
            let _ = maintenance.verify_placement(&*store, generation).await;
        }
        let (true, Some(store), Some(OwnershipStatus::Owned(marker))) =
            (maintenance.controller.is_active(), maintenance.bucket.store(), maintenance.bucket.ownership())
        else {
            last = None;
            continue;
        };
        if maintenance.bucket.are_deletions_withheld() {
            if last_logged.as_deref() != Some(DELETIONS_WITHHELD_MESSAGE) {
                tracing::warn!("{DELETIONS_WITHHELD_MESSAGE}");
                last_logged = Some(DELETIONS_WITHHELD_MESSAGE.to_owned());
            }
            continue;
        }
        let delay = maintenance.view.broker_config().tiering.delete_delay;
        let (last_at, was_complete) = *last.get_or_insert((clock.mono(), false));
        let pause =
            if was_complete { garbage::interval(delay) } else { garbage::interval(delay).min(RETRY_DELAY) };
        if clock.mono().since(last_at) < pause {
            continue;
        }
        let outcome = collect_while_active(&maintenance, &*store, &marker, delay).await;
        last = Some((clock.mono(), matches!(outcome, Some(Ok(_)))));
        let Some(outcome) = outcome else { continue };
        let problem = log_outcome(&maintenance, outcome);
        if let Some(problem) = &problem
            && last_logged.as_ref() != Some(problem)
        {
            tracing::warn!("failed to delete unneeded objects from the object store: {problem}");
        }
        last_logged = problem;
    }
}

/// Runs one garbage collection of the object store. Returns `None` if the cluster's feature level requires a
/// lease that this node does not hold, if deletions are withheld, or if the node stops being the active controller
/// or the delete delay changes during the run.
async fn collect_while_active(
    maintenance: &StoreMaintenance,
    store: &dyn Store,
    marker: &OwnershipMarker,
    delay: Duration,
) -> Option<Result<CollectionSummary, CollectionError>> {
    let image = maintenance.view.image();
    let lease = maintenance.bucket.lease().filter(|lease| lease.generation == marker.generation);
    // The lease may have been acquired since the caller's check.
    if (lease.is_none() && image.supports_store_lease()) || maintenance.bucket.are_deletions_withheld() {
        return None;
    }
    let params = CollectionParams {
        ownership_marker: marker,
        lease,
        now: maintenance.clock().ageing_time(),
        delay,
        current_image: &image,
    };
    let is_outdated = async {
        while maintenance.controller.is_active()
            && maintenance.view.broker_config().tiering.delete_delay == delay
        {
            maintenance.clock().sleep(TICK).await;
        }
    };
    tokio::select! {
        biased;
        () = is_outdated => None,
        outcome = garbage::collect(store, params) => Some(outcome),
    }
}

/// Logs the number of objects and bytes that a garbage collection deleted. Triggers an ownership check if the
/// collection found the ownership lost, and counts an unusable metadata backup as damage. Returns a description
/// of the failure for the caller to log, or `None` if there is none or the store's alarm, ownership or lease
/// status already reports it.
fn log_outcome(
    maintenance: &StoreMaintenance,
    outcome: Result<CollectionSummary, CollectionError>,
) -> Option<String> {
    match outcome {
        Ok(CollectionSummary { backups, objects, bytes, skipped, first_error, .. }) => {
            if objects > 0 {
                tracing::info!(objects, bytes, backups, "deleted unneeded objects from the object store");
            }
            first_error.map(|first| format!("{first} (errors in all: {skipped})"))
        }
        Err(CollectionError::OwnershipLost) => {
            maintenance.bucket.recheck_ownership();
            None
        }
        Err(CollectionError::Store(_) | CollectionError::Contested) => None,
        Err(CollectionError::Basis(BackupError::Store(_, error)))
            if error.kind != StoreErrorKind::NotFound =>
        {
            None
        }
        Err(error @ (CollectionError::Basis(_) | CollectionError::ForeignBasis(_))) => {
            maintenance.bucket.count_damage();
            Some(error.to_string())
        }
    }
}
