//! Starts new clusters on the store of a lost cluster whose ownership marker is missing or damaged.

use super::{LEDGER, StoreRun};
use crate::shared::tier::BucketObjects;
use crate::whole::workload::tiers::{LedgerCheckpoint, RestoreJob};
use highwater_tier::names::TOPICS_PREFIX;
use highwater_tier::ownership::marker_name;
use highwater_tier::restore::command::RestoreParams;

impl StoreRun<'_> {
    /// A cluster must not claim a store that has only another cluster's records, because it would delete them (O86).
    pub(super) async fn refuse_foreign_records(&mut self, objects: &BucketObjects) -> Option<()> {
        let mut records = objects.clone();
        records.retain(|name, _| name.starts_with(TOPICS_PREFIX));
        let bucket = self.create_bucket("sim://only-records", records);
        let spec = self.small_cluster(1, &bucket);
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        run.create_ledger(LEDGER, &[], 3).await?;
        run.cluster.run_for(4000).await;
        let status = run.status().await?;
        let is_reported = !status.may_write && status.fault.is_some();
        run.check(
            "O86",
            is_reported,
            format_args!("a store with foreign records has the status {status:?}"),
        )?;
        run.expect_tiering_refused().await?;
        run.expect_no_write("to a store with another cluster's records", |_| true)
    }

    /// A restore must derive the owner from the backups, and lose no record (O75).
    pub(super) async fn restore_with_damaged_marker(
        &mut self,
        objects: &BucketObjects,
        checkpoint: &LedgerCheckpoint,
    ) -> Option<()> {
        let bucket = self.create_bucket("sim://damaged-marker", objects.clone());
        bucket.corrupt(&marker_name(0));
        let mut side = self.start_protected_node(&bucket).await?;
        let mut run = side.run();
        let params = RestoreParams { at: Some(checkpoint.at), force: true, ..RestoreParams::default() };
        run.expect_restore(&RestoreJob::new(&bucket, params)).await?;
        run.expect_records(&checkpoint.ledger).await?;
        run.await_write_permission().await
    }
}
