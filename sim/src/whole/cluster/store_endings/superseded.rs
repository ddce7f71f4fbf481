//! A second cluster is restored from the store of the run's cluster, which still runs (O86).

use super::commands::topic_params;
use super::side_cluster::SideCluster;
use super::steps::ALL_BROKERS;
use super::{DELETE_DELAY, LEDGER, RETAIN_ALL_OBJECTS, StoreRun, TIERED};
use crate::shared::tier::StoreOutage;
use crate::whole::cluster::restore::RestoredTopics;
use crate::whole::store::monitor::StoreVerb;
use crate::whole::workload::tiers::{Ledger, RestoreJob};
use highwater_core::metadata::MetadataImage;
use highwater_tier::backup::BACKUPS_PREFIX;
use highwater_tier::names::TOPICS_PREFIX;
use highwater_tier::ownership::{MARKERS_PREFIX, marker_name};
use highwater_tier::restore::command::{RestoreError, RestoreParams};
use std::time::Duration;

/// The shortest silence after which a restore may take a store over: twice the shortest lease of a run.
const SILENCE_MIN: Duration = Duration::from_millis(3200);

/// A restore that has taken the store from the run's cluster.
struct Takeover {
    /// The metadata that the new cluster has received.
    backup: MetadataImage,
    /// A time on the store's clock at which the new ownership marker existed.
    fenced_at: Duration,
}

/// Returns the parameters of a cluster restore. The old nodes' configuration files may have changed in the run.
fn cluster_params() -> RestoreParams {
    RestoreParams { allow_weaker_settings: true, allow_expired_records: true, ..RestoreParams::default() }
}

impl StoreRun<'_> {
    /// Restores with `--force` while the old cluster collects garbage.
    pub(super) async fn take_store_over_by_force(&mut self) -> Option<()> {
        let (mut ledger, mut side) = self.prepare_second_cluster().await?;
        let takeover = self.force_takeover(&mut side.run(), &mut ledger).await?;
        self.check_both_clusters(&mut side.run(), ledger, &takeover).await
    }

    /// Cuts the old cluster off from the store in the middle of a write. Its lease expires, and a restore takes
    /// over. Then the write arrives, and the old cluster reaches the store again.
    pub(super) async fn take_store_over_after_expiry(&mut self) -> Option<()> {
        let (mut ledger, mut side) = self.prepare_second_cluster().await?;
        let mut new = side.run();
        let bucket = self.bucket();
        self.write_until_garbage_is_due(&mut ledger).await?;
        let prefix = *self.rng.pick(&[TOPICS_PREFIX, BACKUPS_PREFIX]);
        self.store().monitor.hold_next(StoreVerb::Put, prefix);
        self.write(&mut ledger, 10).await?;
        let is_writing = self.run_until(5000, &|run| run.store().monitor.is_holding()).await;
        self.check("O88", is_writing, format_args!("new records cause no write to {prefix}"))?;
        self.store().set_cluster_outage(self.cluster.len(), Some(StoreOutage::Unreachable));
        let cut_at = bucket.now();
        self.write(&mut ledger, 5).await?;
        self.cluster.disable_oracles();

        let backup = bucket.add_later_uploads(bucket.backups().next()?);
        let job = RestoreJob::new(&bucket, cluster_params());
        new.expect_restore(&job).await?;
        let early = job.find_write(|write| write.sent_at < cut_at + SILENCE_MIN);
        self.check(
            "O86",
            early.is_none(),
            format_args!("the owner wrote at {cut_at:?}, and a restore {early:?}"),
        )?;
        let takeover = Takeover { backup, fenced_at: bucket.now() };
        self.store().set_cluster_outage(self.cluster.len(), None);
        self.store().monitor.release();
        self.check_both_clusters(&mut new, ledger, &takeover).await
    }

    /// Restores with `--force` by mistake, and gives the store back to the old cluster while the new one runs.
    pub(super) async fn reclaim_store(&mut self) -> Option<()> {
        let (mut ledger, mut side) = self.prepare_second_cluster().await?;
        let mut new = side.run();
        let bucket = self.bucket();
        // The mistake is noticed before the new cluster has deleted anything.
        new.configure(ALL_BROKERS, &RETAIN_ALL_OBJECTS).await?;
        let takeover = self.force_takeover(&mut new, &mut ledger).await?;
        let mut new_ledger = new.expect_copy(&ledger, LEDGER, ledger.end).await?;
        new.write(&mut new_ledger, 10).await?;
        new.expect_backup(&new_ledger).await?;
        self.expect_no_deletion_since(takeover.fenced_at)?;

        new.cluster.disable_oracles();
        let report = self.expect_reclaim(Some(1), 2).await?;
        let reclaimed_at = bucket.now();
        let new_id = new.cluster.newest_image()?.cluster_id()?.to_owned();
        let warns_of_loss = report.marker == Some((1, new_id))
            && report.topics_ahead.iter().any(|name| name == LEDGER)
            && report.newest_backup_at.is_some()
            && report.foreign_lease_holder.is_some();
        self.check("O88", warns_of_loss, format_args!("a store in use by another cluster is {report:?}"))?;
        self.write(&mut ledger, 5).await?;
        self.expect_backup(&ledger).await?;
        new.expect_fenced(&mut new_ledger, reclaimed_at).await?;
        self.expect_records(&ledger).await?;
        let verdict = self.dry_run(&bucket, topic_params(LEDGER, LEDGER)).await?.verdict;
        self.check("O88", verdict.is_ok(), format_args!("the reclaimed store has {verdict:?}"))?;
        let is_own = |error: &RestoreError| matches!(error, RestoreError::OwnBackups { .. });
        self.expect_refusal(&bucket, cluster_params(), &is_own).await
    }

    /// Creates a ledger, and starts an empty cluster on the same store. That cluster must leave the store alone,
    /// and a restore without `--force` must notice that the owner runs.
    async fn prepare_second_cluster(&mut self) -> Option<(Ledger, SideCluster)> {
        let bucket = self.bucket();
        self.configure(ALL_BROKERS, &[(DELETE_DELAY, "3000")]).await?;
        let ledger = self.create_ledger(LEDGER, &TIERED, 10).await?;
        self.expect_backup(&ledger).await?;
        let mut side = self.start_side_cluster(&self.similar_cluster(&bucket)).await?;
        let mut new = side.run();
        let is_running = |error: &RestoreError| matches!(error, RestoreError::OwnerRunning { .. });
        new.expect_refusal(&bucket, cluster_params(), &is_running).await?;
        let is_foreign = |error: &RestoreError| matches!(error, RestoreError::NotOwner { .. });
        new.expect_refusal(&bucket, topic_params(LEDGER, LEDGER), &is_foreign).await?;
        new.expect_backups_refused().await?;
        let report = new.reclaim(Some(0), true).await?;
        let is_refused = report.is_unrelated && !report.is_owned;
        new.check("O86", is_refused, format_args!("a cluster reclaims another's store: {report:?}"))?;
        new.expect_no_write("to the store of another cluster", |_| true)?;
        Some((ledger, side))
    }

    /// Lets the ownership marker of a forced restore arrive after the old cluster has begun a garbage collection,
    /// and before it deletes objects.
    async fn force_takeover(&mut self, new: &mut StoreRun<'_>, ledger: &mut Ledger) -> Option<Takeover> {
        let bucket = self.bucket();
        self.write_until_garbage_is_due(ledger).await?;
        let backup = self.expect_backup(ledger).await?.image;
        let job = RestoreJob::new(&bucket, RestoreParams { force: true, ..cluster_params() });
        job.source_monitor.hold_next(StoreVerb::Put, MARKERS_PREFIX);
        let command = new.spawn_restore(&job);
        self.run_until(30_000, &|_| job.source_monitor.is_holding() || command.is_finished()).await;
        self.store().monitor.hold_next(StoreVerb::List, TOPICS_PREFIX);
        self.run_until(2000, &|run| run.store().monitor.is_holding()).await;
        // The new cluster will delete objects that the old cluster's metadata reference.
        self.cluster.disable_oracles();
        job.source_monitor.release();
        self.run_until(1000, &|_| bucket.contains(&marker_name(1))).await;
        let fenced_at = bucket.now();
        self.cluster.run_for(100).await;
        self.store().monitor.release();
        let result = new.cluster.await_task(command).await??;
        self.check(
            "O87",
            result.is_ok(),
            format_args!("a forced restore ends in {:?}", result.as_ref().err()),
        )?;
        Some(Takeover { backup, fenced_at })
    }

    /// Checks that the old cluster leaves the store alone, and that the new one has everything in the backup, also
    /// after its garbage collection has run.
    async fn check_both_clusters(
        &mut self,
        new: &mut StoreRun<'_>,
        mut ledger: Ledger,
        Takeover { backup, fenced_at }: &Takeover,
    ) -> Option<()> {
        let end = backup.pointer(ledger.partition())?.end.0;
        let mut new_ledger = new.expect_copy(&ledger, LEDGER, end).await?;
        // The old cluster gets a reason for a backup before it has noticed the takeover.
        self.configure(ALL_BROKERS, &[(DELETE_DELAY, "2999")]).await?;
        new.write(&mut new_ledger, 10).await?;
        new.expect_backup(&new_ledger).await?;
        self.expect_fenced(&mut ledger, *fenced_at).await?;
        let backups = self.status().await?.backups;
        self.check(
            "O86",
            backups.is_empty(),
            format_args!("a superseded cluster lists {backups:?} as its own"),
        )?;
        self.kill_all();

        let lost = self.store().reset_for_restore();
        new.cluster.await_store_settled().await?;
        new.cluster.check_restored(new.clients, &mut new.rng, backup, RestoredTopics::All, &lost).await?;
        new.expect_records(&new_ledger).await?;
        self.cluster.world.history().totals.store.restored_clusters += 1;
        Some(())
    }
}
