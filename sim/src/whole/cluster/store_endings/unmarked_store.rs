//! Restores a cluster from a store whose ownership marker is damaged.

use super::StoreRun;
use crate::shared::tier::BucketObjects;
use crate::whole::workload::tiers::{LedgerCheckpoint, RestoreJob};
use highwater_tier::ownership::marker_name;
use highwater_tier::restore::command::RestoreParams;

impl StoreRun<'_> {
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
