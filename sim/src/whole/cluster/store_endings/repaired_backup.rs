//! Objects of a running cluster's backup are deleted or corrupted. The cluster must upload again what its disks
//! still have, and report the rest (O88).

use super::commands::audited_backup;
use super::steps::ALL_BROKERS;
use super::{LEDGER, StoreRun, TIERED};
use crate::shared::tier::BucketObjects;
use crate::whole::workload::tiers::Ledger;
use highwater_tier::control::{BackupGaps, BackupRequest, MissingObject};
use highwater_tier::upload::UploadShortfall;

/// The time within which the controller of a small cluster audits the store by itself, every 6 seconds.
const AUDIT_MS_MAX: u64 = 9000;

impl StoreRun<'_> {
    pub(super) async fn repair_backups(&mut self) -> Option<()> {
        self.kill_all();
        let bucket = self.create_bucket("sim://repaired", BucketObjects::new());
        let nodes = *self.rng.pick(&[1, 3]);
        let spec = self.small_cluster(nodes, &bucket);
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        let saved = run.create_ledger(LEDGER, &[], 30).await?;
        let mut tiered = run.create_ledger("cold", &TIERED, 30).await?;
        run.expect_backup(&saved).await?;
        run.expect_backup(&tiered).await?;
        run.repair_on_request(&saved).await?;
        run.report_cold_chunk(&mut tiered).await?;
        run.repair_unasked(&saved).await?;
        // An audit that the controller starts meanwhile would override the operator's request, so this step
        // directly follows one.
        run.abandon_cold_records(&mut tiered).await?;
        run.stop_backups(&saved).await
    }

    fn random_chunk(&mut self, ledger: &Ledger) -> Option<String> {
        let chunks = self.manifest_of(ledger)?.chunks;
        Some(self.rng.pick(&chunks).name(ledger.partition()).to_string())
    }

    /// `backup now` must replace a missing chunk and a missing metadata backup, and with `--anew` a corrupt chunk.
    async fn repair_on_request(&mut self, ledger: &Ledger) -> Option<()> {
        let bucket = self.bucket();
        bucket.destroy(&self.random_chunk(ledger)?);
        self.expect_backup(ledger).await?;
        bucket.corrupt(&self.random_chunk(ledger)?);
        let request = BackupRequest { reupload_all: true, ..audited_backup(ledger) };
        self.expect_backup_in(&bucket, ledger, request).await?;
        bucket.backup_names().iter().for_each(|name| bucket.destroy(&name.to_string()));
        self.expect_backup(ledger).await.map(drop)
    }

    /// Without a command, the controller must replace a missing manifest and a corrupt metadata backup.
    async fn repair_unasked(&mut self, ledger: &Ledger) -> Option<()> {
        let bucket = self.bucket();
        let newest = bucket.backup_names().pop()?;
        bucket.corrupt(&newest.to_string());
        let is_replaced =
            |_: &Self| bucket.backups().next().is_some_and(|it| it.name.offset >= newest.offset);
        let is_replaced = self.run_until(3000, &is_replaced).await;
        self.check("O88", is_replaced, format_args!("the corrupt backup {newest} is not replaced"))?;

        let lost = self.pointer_of(ledger)?.manifest;
        bucket.destroy(&self.manifest_of(ledger)?.names[0].to_string());
        self.run_until(AUDIT_MS_MAX, &|run| run.pointer_of(ledger).is_some_and(|it| it.manifest != lost))
            .await;
        self.cluster.run_for(600).await;
        self.expect_stored(&bucket, ledger).map(drop)
    }

    /// Checks that `backup now` and `backup status` name `object`, whose records no disk has.
    async fn expect_missing(&mut self, ledger: &Ledger, object: String, is_manifest: bool) -> Option<()> {
        let partition = format!("{}-0", ledger.topic.name);
        let expected = BackupGaps {
            missing: vec![MissingObject { partition: partition.clone(), object, is_manifest }],
            shortfalls: vec![(partition, UploadShortfall::DiskLacksRecords)],
            lost_ranges: Vec::new(),
        };
        // Only a lost manifest makes a partition abandon its records.
        let gaps =
            self.back_up(BackupRequest { abandon_lost: !is_manifest, ..audited_backup(ledger) }).await?;
        self.check("O88", gaps == expected, format_args!("a backup lacks {gaps:?}, and not {expected:?}"))?;
        let missing = self.status().await?.missing;
        self.check(
            "O88",
            missing == expected.missing,
            format_args!("the status lists {missing:?} as missing"),
        )
    }

    /// A missing chunk whose records have left the disks must be reported, until an operator puts it back.
    async fn report_cold_chunk(&mut self, ledger: &mut Ledger) -> Option<()> {
        let bucket = self.bucket();
        let end = self.manifest_of(ledger)?.chunks.first()?.end;
        self.await_cold(ledger, end).await?;
        let name = self.manifest_of(ledger)?.chunks.first()?.name(ledger.partition()).to_string();
        let body = bucket.objects().remove(&name)?;
        bucket.destroy(&name);
        self.expect_missing(ledger, name.clone(), false).await?;
        // Later manifests reference the same chunk.
        self.write(ledger, 10).await?;
        self.cluster.run_for(600).await;
        let missing = self.status().await?.missing;
        self.check("O88", missing.len() == 1, format_args!("after an upload, {missing:?} are missing"))?;
        bucket.model.lock().overwrite(&name, body);
        // An audit in progress may still report the chunk.
        self.cluster.run_for(300).await;
        self.expect_backup(ledger).await?;
        self.expect_records(ledger).await
    }

    /// After the loss of its manifest, a tiered partition must give up its cold records only on request.
    async fn abandon_cold_records(&mut self, ledger: &mut Ledger) -> Option<()> {
        let name = self.manifest_of(ledger)?.names[0].to_string();
        let uploaded_end = self.pointer_of(ledger)?.end.0;
        self.bucket().destroy(&name);
        self.expect_missing(ledger, name, true).await?;
        let gaps = self.back_up(BackupRequest { abandon_lost: true, ..audited_backup(ledger) }).await?;
        self.check("O88", gaps == BackupGaps::default(), format_args!("an accepted loss leaves {gaps:?}"))?;
        self.write(ledger, 10).await?;
        self.back_up(audited_backup(ledger)).await?;
        let pointer = self.pointer_of(ledger)?;
        let is_resumed = pointer.start.0 <= uploaded_end && pointer.end.0 == ledger.end;
        self.check("O88", is_resumed, format_args!("the log ends at {}, the store {pointer:?}", ledger.end))?;
        self.expect_records_except(ledger, &(0..pointer.start.0)).await.map(drop)
    }

    /// Turning backups off must drop the backup of an untiered topic, and keep its records on the disks.
    async fn stop_backups(&mut self, ledger: &Ledger) -> Option<()> {
        self.configure(ALL_BROKERS, &[("highwater.tiering.backup", "false")]).await?;
        let is_dropped =
            self.run_until(3000, &|run| run.pointer_of(ledger).is_none_or(|it| !it.has_records())).await;
        let topics = self.status().await?.topics;
        let is_reported = topics.iter().any(|topic| topic.name == LEDGER && !topic.is_upload_enabled);
        self.check(
            "O88",
            is_dropped && is_reported,
            format_args!("backups are off, and the store has {topics:?}"),
        )?;
        self.expect_records(ledger).await
    }
}
