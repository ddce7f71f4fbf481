//! The active controller deletes what the store no longer needs ([`highwater_tier::garbage`]).

use super::duties::Duties;
use super::orders::Orders;
use highwater_core::time::Instant;
use highwater_tier::backup::BackupError;
use highwater_tier::claim::{Claim, Standing};
use highwater_tier::garbage::{self, Collected, Collection, CollectionError};
use highwater_tier::store::{Store, StoreErrorKind};
use std::sync::Arc;
use std::time::Duration;

/// How often the controller looks whether a sweep is due.
const TICK: Duration = Duration::from_secs(1);

/// A new controller sweeps after this time, and so does one whose last sweep has failed, unless the interval is shorter.
const SOON: Duration = Duration::from_secs(60);

/// The store is searched for lost objects once in so many intervals of the metadata's backups.
const BACKUPS_PER_AUDIT: u32 = 30;

/// Has lost objects uploaded again, while this node holds the lease.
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

/// Sweeps now and then while this node is the active controller of the cluster that owns the store.
pub(super) async fn run_sweeps(duties: Duties) {
    let clock = duties.clock();
    // When the last sweep ended, or this node became the one to sweep; and whether that sweep came to its end.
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
            tracing::warn!("the object store keeps objects that are no longer needed: {problem}");
        }
        told = problem;
    }
}

/// One sweep; `None` without the lease, if another node has become the controller meanwhile, or the delay has changed.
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

/// Logs what a sweep has deleted. Returns what it has left undone, unless the bucket tells of that itself.
fn note(duties: &Duties, outcome: Result<Collected, CollectionError>) -> Option<String> {
    match outcome {
        Ok(Collected { backups, objects, bytes, skipped, first_error, .. }) => {
            if objects > 0 {
                tracing::info!(objects, bytes, backups, "deleted what the object store no longer needs");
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
