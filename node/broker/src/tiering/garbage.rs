//! The active controller's tasks that delete unneeded objects from the object store
//! ([`highwater_tier::garbage`]) and audit the store for lost objects.

use super::duties::Duties;
use super::orders::Orders;
use highwater_core::time::Instant;
use highwater_tier::backup::BackupError;
use highwater_tier::claim::{Claim, Standing};
use highwater_tier::garbage::{self, Collected, Collection, CollectionError};
use highwater_tier::store::{Store, StoreErrorKind};
use std::sync::Arc;
use std::time::Duration;

/// How often the controller checks whether a garbage collection or an audit is due.
const TICK: Duration = Duration::from_secs(1);

/// The delay before a new controller's first garbage collection, and before the retry of a failed one, unless
/// the regular interval is shorter.
const SOON: Duration = Duration::from_secs(60);

/// The interval between audits of the store for lost objects, as a multiple of the metadata backup interval.
const BACKUPS_PER_AUDIT: u32 = 30;

/// Audits the store periodically or on request while this node holds the lease, and has the leaders upload lost
/// objects again.
pub(super) async fn run_audits(orders: Arc<Orders>) {
    let (duties, clock) = (&orders.duties, orders.duties.clock().steady());
    let mut audited_at = clock.mono();
    loop {
        duties.bucket.rest(&clock, TICK).await;
        let interval = duties.view.broker_config().tiering.backup_interval.saturating_mul(BACKUPS_PER_AUDIT);
        let may_write = duties.bucket.lease().is_some() && duties.bucket.generation().is_some();
        if may_write && (duties.bucket.take_wish_for_audit() || clock.mono().since(audited_at) >= interval) {
            orders.repair().await;
            audited_at = clock.mono();
        }
    }
}

/// Collects garbage periodically while this node is the active controller of the cluster that owns the store.
pub(super) async fn run_sweeps(duties: Duties) {
    let clock = duties.clock();
    // The time at which the last collection ended, or this node became responsible, and whether that collection
    // completed.
    let mut last: Option<(Instant, bool)> = None;
    let mut told = None;
    loop {
        duties.bucket.rest(clock, TICK).await;
        let (true, Some(store), Some(Standing::Ours(claim))) =
            (duties.controller.is_active(), duties.bucket.store(), duties.bucket.standing())
        else {
            last = None;
            continue;
        };
        let delay = duties.view.broker_config().tiering.delete_delay;
        let (at, was_complete) = *last.get_or_insert((clock.mono(), false));
        let pause = if was_complete { garbage::interval(delay) } else { garbage::interval(delay).min(SOON) };
        if clock.mono().since(at) < pause {
            continue;
        }
        let outcome = sweep_while_active(&duties, &*store, &claim, delay).await;
        last = Some((clock.mono(), matches!(outcome, Some(Ok(_)))));
        let Some(outcome) = outcome else { continue };
        let problem = note(&duties, outcome);
        if let Some(problem) = &problem
            && told.as_ref() != Some(problem)
        {
            tracing::warn!("failed to delete unneeded objects from the object store: {problem}");
        }
        told = problem;
    }
}

/// Runs one garbage collection. Returns `None` if this node lacks the lease, or if it stops being the active
/// controller or the delete delay changes during the run.
async fn sweep_while_active(
    duties: &Duties,
    store: &dyn Store,
    claim: &Claim,
    delay: Duration,
) -> Option<Result<Collected, CollectionError>> {
    let present = duties.view.image();
    let lease = duties.bucket.lease().filter(|lease| lease.generation == claim.generation);
    if lease.is_none() && present.takes_store_lease() {
        return None;
    }
    let sweep = Collection { claim, lease, now: duties.clock().ageing_time(), delay, present: &present };
    let is_outdated = async {
        while duties.controller.is_active() && duties.view.broker_config().tiering.delete_delay == delay {
            duties.clock().sleep(TICK).await;
        }
    };
    tokio::select! {
        biased;
        () = is_outdated => None,
        outcome = garbage::collect(store, sweep) => Some(outcome),
    }
}

/// Logs the number of objects and bytes that a garbage collection deleted. Returns a description of its
/// failure, if any, unless the bucket already reports that failure.
fn note(duties: &Duties, outcome: Result<Collected, CollectionError>) -> Option<String> {
    match outcome {
        Ok(Collected { backups, objects, bytes, skipped, first_error, .. }) => {
            if objects > 0 {
                tracing::info!(objects, bytes, backups, "deleted unneeded objects from the object store");
            }
            first_error.map(|first| format!("{first} (errors in all: {skipped})"))
        }
        Err(CollectionError::Overtaken) => {
            duties.bucket.look_again();
            None
        }
        Err(CollectionError::Store(_) | CollectionError::Contested) => None,
        Err(CollectionError::Basis(BackupError::Store(_, error)))
            if error.kind != StoreErrorKind::NotFound =>
        {
            None
        }
        Err(error @ (CollectionError::Basis(_) | CollectionError::ForeignBasis(_))) => {
            duties.bucket.count_damage();
            Some(error.to_string())
        }
    }
}
