//! The objects that name a store's owner are deleted or corrupted. A cluster may write again by itself only if the
//! backups prove that the store is its own (O86). Otherwise it needs `highwater backup reclaim` (O88).

use super::steps::NOTICE_MS_MAX;
use super::{LEDGER, StoreRun, TIERED};
use crate::shared::tier::BucketObjects;
use crate::whole::workload::tiers::Ledger;
use highwater_tier::ownership::marker_name;

impl StoreRun<'_> {
    pub(super) async fn lose_ownership_objects(&mut self) -> Option<()> {
        self.kill_all();
        let bucket = self.create_bucket("sim://owned", BucketObjects::new());
        let spec = self.small_cluster(1, &bucket);
        let mut side = self.start_side_cluster(&spec).await?;
        let mut owner = side.run();
        let mut ledger = owner.create_ledger(LEDGER, &[], 10).await?;
        let tiered = owner.create_ledger("cold", &TIERED, 10).await?;
        owner.expect_backup(&tiered).await?;

        owner.kill_and_drain().await;
        bucket.destroy(&marker_name(0));
        let mut stranger = self.create_side_cluster(&spec);
        stranger.run().expect_blocked_after_start("that has only another cluster's backups").await?;
        let report = stranger.run().reclaim(None, true).await?;
        let description = format_args!("a cluster reclaims a store with another's backups: {report:?}");
        self.check("O86", report.is_unrelated && !report.is_owned, description)?;
        drop(stranger);
        owner.start_all().await?;
        owner.write(&mut ledger, 5).await?;
        owner.expect_backup(&ledger).await?;
        owner.check("O86", bucket.contains(&marker_name(0)), "the owner does not replace its marker")?;

        owner.kill_and_drain().await;
        bucket.corrupt(bucket.objects().keys().rfind(|name| name.starts_with("leases/0000-"))?);
        owner.expect_blocked_after_start("with a corrupt lease").await?;
        owner.reclaim_and_back_up(&mut ledger, Some(0), 1).await?;

        owner.kill_and_drain().await;
        bucket.corrupt(&marker_name(1));
        owner.expect_blocked_after_start("with a corrupt marker").await?;
        owner.reclaim_and_back_up(&mut ledger, Some(1), 2).await?;

        owner.kill_and_drain().await;
        bucket.objects().keys().for_each(|name| bucket.destroy(name));
        owner.expect_blocked_after_start("that lacks its tiered records").await?;
        owner.expect_tiering_refused().await?;
        owner.reclaim_and_back_up(&mut ledger, None, 3).await
    }

    /// Kills the nodes, and lets their last requests take effect, which could otherwise undo the damage.
    pub(super) async fn kill_and_drain(&mut self) {
        self.kill_all();
        self.cluster.run_for(20).await;
        let bucket = self.bucket();
        bucket.model.lock().advance(bucket.now());
    }

    /// Starts the cluster, and checks that it reports a problem and writes nothing to a store `condition`.
    async fn expect_blocked_after_start(&mut self, condition: &str) -> Option<()> {
        // A request that the previous process sent is not this one's.
        let started_at = self.bucket().now();
        self.start_all().await?;
        let is_reported =
            self.run_until(NOTICE_MS_MAX, &|run| run.all_nodes(|bucket| bucket.is_failing())).await;
        self.cluster.run_for(1000).await;
        self.expect_no_write(&format!("to a store {condition}"), |write| write.sent_at > started_at)?;
        let status = self.status().await?;
        let is_blocked = is_reported && !status.may_write && status.fault.is_some();
        self.check("O86", is_blocked, format_args!("a store {condition} has the status {status:?}"))
    }

    async fn reclaim_and_back_up(
        &mut self,
        ledger: &mut Ledger,
        current: Option<u32>,
        next: u32,
    ) -> Option<()> {
        self.expect_reclaim(current, next).await?;
        self.await_write_permission().await?;
        self.write(ledger, 5).await?;
        let generation = self.expect_backup(ledger).await?.name.generation;
        self.check(
            "O88",
            generation == next,
            format_args!("generation {next} writes backups as {generation}"),
        )
    }
}
