//! Restores a cluster to a time for which the store has incomplete logs: one was trimmed and one was compacted before
//! its upload, and three end at different points of one transaction. Each must have exactly its model's records (O75).

use super::point_in_time::retain_backups;
use super::{RETAIN_ALL_OBJECTS, StoreRun};
use crate::shared::tier::BucketObjects;
use crate::whole::workload::tiers::{Ledger, LedgerCheckpoint, RestoreJob};
use highwater_core::metadata::resource_type::TOPIC;
use highwater_tier::control::BackupRequest;
use highwater_tier::restore::PartitionCut;
use highwater_tier::restore::command::RestoreParams;

const TRIMMED: &str = "trimmed";
const COMPACTED: &str = "compacted";
/// The topic whose restored log has only part of the transaction's records.
const PARTIAL: &str = "partial";

const DISABLE_UPLOADS: &str = "remote.log.copy.disable";
const COMPACTION: [(&str, &str); 2] = [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01")];

impl StoreRun<'_> {
    pub(super) async fn restore_incomplete_logs(&mut self) -> Option<()> {
        let bucket = self.create_bucket("sim://incomplete", BucketObjects::new());
        let spec = self
            .small_cluster(1, &bucket)
            .with(&RETAIN_ALL_OBJECTS)
            .with(&[("log.cleaner.backoff.ms", "200")]);
        let (compacted, others) = self.start_side_cluster(&spec).await?.run().write_incomplete_logs().await?;
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        let params = RestoreParams {
            at: Some(compacted.at),
            force: true,
            download_all: run.rng.happens(500),
            ..RestoreParams::default()
        };
        let plan = run.expect_restore(&RestoreJob::new(&bucket, params)).await?.plan;
        let topics_with = |predicate: fn(&PartitionCut) -> bool| {
            let ends = plan.partitions.iter().filter(|end| end.cut.as_ref().is_some_and(predicate));
            Vec::from_iter(ends.map(|end| end.topic.as_str()).filter(|name| !name.starts_with("__")))
        };
        let discontinuous = topics_with(|cut| !cut.deleted_offsets.is_empty());
        run.expect_equal("the discontinuous logs", &discontinuous, &vec![TRIMMED])?;
        run.expect_equal("the compacted logs", &topics_with(|cut| cut.was_compacted), &vec![COMPACTED])?;
        run.expect_equal(
            "the logs with aborts",
            &topics_with(|cut| !cut.aborted.is_empty()),
            &vec![PARTIAL],
        )?;
        for mut ledger in others {
            // The new record is readable only if the restore has left no transaction open.
            run.write(&mut ledger, 1).await?;
            run.expect_records(&ledger).await?;
        }
        run.expect_records(&compacted.ledger).await
    }

    /// Writes between two backups, and kills the cluster. Returns a checkpoint of the compacted topic, and the models
    /// of the other topics after a restore to that checkpoint.
    async fn write_incomplete_logs(&mut self) -> Option<(LedgerCheckpoint, Vec<Ledger>)> {
        let bucket = self.bucket();
        let count = self.rng.within(2, 12) as usize;
        let mut trimmed = self.create_timed_ledger(TRIMMED, count).await?;
        let mut compacted = self.create_ledger(COMPACTED, &COMPACTION, 0).await?;
        compacted.uses_node_clock = true;
        let ledgers = [
            self.create_timed_ledger("complete", 1).await?,
            self.create_timed_ledger("without-marker", 1).await?,
            self.create_timed_ledger(PARTIAL, 1).await?,
        ];
        let base = self.expect_backup_in(&bucket, &trimmed, BackupRequest::default()).await?;

        self.set_uploads_disabled("true").await?;
        let never_uploaded = trimmed.end..trimmed.end + count as i64;
        self.write(&mut trimmed, 2 * count).await?;
        self.trim_topic(TRIMMED, never_uploaded.end).await?;
        trimmed.remove(&never_uploaded);
        let mut client = self.client();
        let writing = async move {
            let ledgers = Ledger::commit_across(ledgers, &mut client).await?;
            compacted.write_updates(&mut client, count as u64).await?;
            let checkpoint = compacted.checkpoint(&mut client).await;
            // These records roll the segment, so that the cleaner reaches all earlier ones.
            compacted.write_updates(&mut client, 6).await?;
            Some((checkpoint, Vec::from(ledgers)))
        };
        let (checkpoint, mut ledgers) = self.run_client(writing).await?;
        self.cluster.run_for(2000).await;
        self.set_uploads_disabled("false").await?;

        let late = self.create_timed_ledger("late", 1).await?;
        let next = self.expect_backup_in(&bucket, &late, BackupRequest::default()).await?;
        self.kill_and_drain().await;
        retain_backups(&bucket, &[base.name, next.name]);
        ledgers.push(trimmed);
        Some((checkpoint, ledgers))
    }

    async fn set_uploads_disabled(&mut self, value: &str) -> Option<()> {
        for name in [TRIMMED, COMPACTED] {
            self.configure((TOPIC, name), &[(DISABLE_UPLOADS, value)]).await?;
        }
        self.cluster.run_for(300).await;
        Some(())
    }
}
