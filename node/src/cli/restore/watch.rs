//! Finds out whether the cluster that has a store still runs. It would stop uploading as soon as another one claims the store.

use super::source::Source;
use super::{now, telling};
use highwater_core::metadata::restoration::RestoreTargetSummary;
use highwater_report::CliError;
use highwater_report::groups::lag::duration;
use highwater_tier::backup::BackupName;
use highwater_tier::lease::{self, CLOCK_SKEW, Lease};
use highwater_tier::ownership::OwnershipMarker;
use std::time::{Duration, Instant};

/// How often the store is read.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// After a controller has released the lease, another node of its cluster takes it within this time.
const HANDOVER_MAX: Duration = Duration::from_secs(3);

/// The owner's signs of life when the watch began.
pub(super) struct Watch {
    begun: Instant,
    backup: Option<BackupName>,
    /// A cluster below metadata level 7 has none.
    lease: Option<Lease>,
}

impl Watch {
    pub(super) async fn begin(source: &Source, claim: &OwnershipMarker) -> Result<Self, CliError> {
        let begun = Instant::now();
        let lease =
            source.ask("reading the lease", lease::newest(&*source.store, claim.generation, None)).await?;
        Ok(Self { begun, backup: source.names().await?.last().copied(), lease: lease.and_then(Result::ok) })
    }

    /// Returns once the owner has been silent for longer than a running cluster is.
    pub(super) async fn until_silent(
        &self,
        source: &Source,
        claim: &OwnershipMarker,
        survey: &RestoreTargetSummary,
    ) -> Result<(), CliError> {
        let watching = async {
            loop {
                let pause = self.time_left(claim, survey).min(WATCH_INTERVAL);
                tokio::time::sleep(pause).await;
                if Self::begin(source, claim).await?.shows_life_since(self) {
                    return Err(CliError::new(format!(
                        "nothing is restored, because the cluster {} still writes backups to {}\n  \
                         stop it first; --read-only copies from it, --dry-run rehearses beside it, \
                         and --force takes the store away from it",
                        claim.owner.cluster_id, source.url
                    )));
                }
                if pause.is_zero() {
                    return Ok(());
                }
            }
        };
        let why = || {
            let left = duration(Some(self.time_left(claim, survey).as_secs_f64()));
            format!(
                "the old cluster wrote so recently that it may still run; {left} will tell, and --force does not wait"
            )
        };
        telling(why, watching).await
    }

    fn time_left(&self, claim: &OwnershipMarker, survey: &RestoreTargetSummary) -> Duration {
        let (silence, age) = if let Some(lease) = self.lease {
            // The successor of a controller that has died waits for one duration itself.
            let silence = if lease.is_released { HANDOVER_MAX } else { lease.duration().saturating_mul(2) };
            (silence, lease.age(now()).saturating_sub(CLOCK_SKEW))
        } else {
            // Without a lease, an idle cluster is silent, too.
            let last_sign = self.backup.map_or(claim.created_at, |name| name.time.max(claim.created_at));
            let age = Duration::from_millis(u64::try_from(now().ms_since(last_sign)).unwrap_or(0));
            (Duration::from_millis(survey.backup_interval_ms.saturating_mul(2)), age)
        };
        // The old cluster's clock may have been ahead of this one.
        silence.saturating_sub(age.max(self.begun.elapsed()))
    }

    fn shows_life_since(&self, earlier: &Self) -> bool {
        let progress = |watch: &Self| watch.lease.map(|lease| (lease.term, lease.renewals));
        self.backup > earlier.backup || progress(self) > progress(earlier)
    }
}
