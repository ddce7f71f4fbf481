//! Restores a topic to a time between two backups, from a store that has lost one object.
//!
//! If the cluster has uploaded the object's records again, the restore must lose nothing. Otherwise it requires
//! `--skip-damaged` (O87), and loses only the records that the manual specifies (O75).

use super::commands::audited_backup;
use super::point_in_time::{copy_params, retain_backups};
use super::{LEDGER, StoreRun};
use crate::shared::tier::{BucketObjects, StoredManifest};
use crate::whole::store::SimBucket;
use crate::whole::workload::tiers::{LedgerCheckpoint, RestoreJob};
use highwater_tier::control::BackupRequest;
use highwater_tier::manifest::ManifestEntry;
use highwater_tier::restore::CutReason;
use highwater_tier::restore::command::{ReceiptDifference, RestoreError, RestoreParams};

const SOURCE_URL: &str = "sim://lost";

/// The uploads of a lost cluster around a checkpoint.
struct UploadHistory {
    checkpoint: LedgerCheckpoint,
    /// The manifest of the last backup before the checkpoint.
    base: StoredManifest,
    /// A chunk between that backup and the checkpoint.
    middle_chunk: ManifestEntry,
    /// The chunk with the first record after the checkpoint.
    cut_chunk: ManifestEntry,
    /// The store before the cluster uploaded all records again.
    original: BucketObjects,
    /// The store afterwards.
    repaired: BucketObjects,
}

impl UploadHistory {
    fn name_of(&self, chunk: &ManifestEntry) -> String {
        chunk.name(self.checkpoint.ledger.partition()).to_string()
    }

    fn params(&self, new_name: &str) -> RestoreParams {
        copy_params(LEDGER, new_name, self.checkpoint.at)
    }
}

impl StoreRun<'_> {
    pub(super) async fn restore_across_damage(&mut self) -> Option<()> {
        self.kill_all();
        let bucket = self.create_bucket(SOURCE_URL, BucketObjects::new());
        let history = self.start_protected_node(&bucket).await?.run().write_upload_history().await?;
        let mut side = self.start_staging_node().await?;
        let mut run = side.run();
        run.restore_repaired_objects(&history).await?;
        run.restore_across_gap(&history).await?;
        run.restore_up_to_damage(&history).await?;
        drop(side);
        self.restore_incomplete_logs().await?;
        self.refuse_foreign_records(&history.original).await?;
        self.restore_with_damaged_marker(&history.original, &history.checkpoint).await?;
        self.cluster.world.history().totals.store.restored_topics += 1;
        Some(())
    }

    async fn write_upload_history(&mut self) -> Option<UploadHistory> {
        let bucket = self.bucket();
        let count = self.rng.within(8, 20) as usize;
        let mut ledger = self.create_timed_ledger(LEDGER, count).await?;
        let base_backup = self.expect_backup(&ledger).await?.name;
        let base = self.manifest_of(&ledger)?;
        let middle_offset = ledger.end + self.rng.within(8, 14) as i64;
        let pause_ms = self.rng.within(0, 20);
        self.write_paced(&mut ledger, 30, pause_ms).await?;
        let mut client = self.client();
        let checkpoint = self.run_client(async move { Some(ledger.checkpoint(&mut client).await) }).await?;
        let mut ledger = checkpoint.ledger.clone();
        self.write(&mut ledger, 10).await?;
        let next_backup = self.expect_backup(&ledger).await?.name;
        retain_backups(&bucket, &[base_backup, next_backup]);
        let original = bucket.objects();
        let chunks = self.manifest_of(&ledger)?.chunks;
        let chunk_at = |offset: i64| chunks[chunks.partition_point(|chunk| chunk.end.0 <= offset)];
        let request = BackupRequest { reupload_all: true, ..audited_backup(&ledger) };
        self.expect_backup_in(&bucket, &ledger, request).await?;
        Some(UploadHistory {
            middle_chunk: chunk_at(middle_offset),
            cut_chunk: chunk_at(checkpoint.ledger.end),
            checkpoint,
            base,
            original,
            repaired: bucket.objects(),
        })
    }

    /// Returns a store with `objects` in which the object `name` is missing or corrupt.
    fn store_with_damage(&mut self, objects: &BucketObjects, name: &str) -> SimBucket {
        let bucket = self.create_bucket(SOURCE_URL, objects.clone());
        if self.rng.happens(500) {
            bucket.destroy(name);
        } else {
            bucket.corrupt(name);
        }
        bucket
    }

    /// The second upload must replace each kind of damaged object, without `--skip-damaged`.
    async fn restore_repaired_objects(&mut self, history: &UploadHistory) -> Option<()> {
        let ledger = &history.checkpoint.ledger;
        for (name, object) in [
            ("base-manifest", history.base.names[0].to_string()),
            ("base-chunk", history.name_of(self.rng.pick(&history.base.chunks))),
            ("middle-chunk", history.name_of(&history.middle_chunk)),
            ("cut-chunk", history.name_of(&history.cut_chunk)),
        ] {
            let source = self.store_with_damage(&history.repaired, &object);
            let params = RestoreParams { download_all: self.rng.happens(500), ..history.params(name) };
            self.expect_restore(&RestoreJob::new(&source, params)).await?;
            self.expect_copy(ledger, name, ledger.end).await?;
        }
        Some(())
    }

    /// Checks that the command refuses to restore without `chunk`, and then skips it. Returns the damaged store.
    async fn skip_chunk(
        &mut self,
        history: &UploadHistory,
        chunk: &ManifestEntry,
        name: &str,
        reason: CutReason,
    ) -> Option<SimBucket> {
        let object = history.name_of(chunk);
        let source = self.store_with_damage(&history.original, &object);
        let names_object = |error: &RestoreError| match error {
            RestoreError::DamagedObjects(damage) => {
                damage.iter().map(|it| it.object.to_string()).eq([&*object])
            }
            _ => false,
        };
        self.expect_refusal(&source, history.params(name), &names_object).await?;
        let params = RestoreParams { skip_damaged: true, ..history.params(name) };
        let plan = self.expect_restore(&RestoreJob::new(&source, params)).await?.plan;
        let reported = plan.partitions[0].cut.as_ref().map(|cut| cut.reason);
        self.expect_equal("the reason for the cut", &reported, &Some(reason))?;
        Some(source)
    }

    /// The log must continue after an earlier damaged chunk. A repeated restore must notice the chunk's return.
    async fn restore_across_gap(&mut self, history: &UploadHistory) -> Option<()> {
        const NAME: &str = "with-gap";
        let chunk = &history.middle_chunk;
        let source = self.skip_chunk(history, chunk, NAME, CutReason::LaterRecord).await?;
        let ledger = &history.checkpoint.ledger;
        let copy = ledger.copy_as(self.cluster.current_topic(NAME)?, ledger.end);
        let gap = chunk.start.0..chunk.end.0;
        let found = self.expect_records_except(&copy, &gap).await?;
        self.expect_equal("the offsets that are reported as lost", &found.lost, &vec![gap])?;

        let refusal = RestoreError::TopicRestoredDifferently(ReceiptDifference::SkippedDamage);
        self.expect_refusal(&source, history.params(NAME), &|error| *error == refusal).await?;
        let params = RestoreParams { skip_damaged: true, ..history.params(NAME) };
        self.expect_restored_before(&source, params.clone()).await?;
        let intact = self.create_bucket(SOURCE_URL, history.original.clone());
        self.expect_refusal(&intact, params, &|error| matches!(error, RestoreError::StaleCopy { .. })).await
    }

    /// The log must end before a damaged chunk that has a record from after the requested time.
    async fn restore_up_to_damage(&mut self, history: &UploadHistory) -> Option<()> {
        const NAME: &str = "truncated";
        self.skip_chunk(history, &history.cut_chunk, NAME, CutReason::DamagedObject).await?;
        self.expect_copy(&history.checkpoint.ledger, NAME, history.cut_chunk.start.0).await.map(drop)
    }
}
