//! A second cluster runs on a copy of a cluster's disk, with the same store (O86). Both match the ownership
//! marker, so only the lease tells them apart.
//!
//! The clusters have one node, because a clone of several nodes would join the original.

use super::commands::topic_params;
use super::{LEDGER, StoreRun};
use crate::shared::tier::{BucketObjects, StoreOutage};
use crate::whole::machine::MachineSnapshot;
use crate::whole::store::monitor::StoreVerb;
use crate::whole::workload::tiers::Ledger;
use highwater_tier::names::TOPICS_PREFIX;
use highwater_tier::restore::command::RestoreError;
use std::time::Duration;

/// The object with which a cluster records that it has met a copy of itself.
const CONTEST: &str = "leases/0000-contested";

/// The time within which a clone concludes that another cluster renews the lease. It watches for 20 seconds.
const CONTEST_MS_MAX: u64 = 25_000;

/// The time for which a lease of these clusters must stay unchanged before another node may take it.
const LEASE_DURATION: Duration = Duration::from_millis(1600);

/// A number of metadata records that exceeds what a clone commits before it compares its offset with the backup.
const CLONE_RECORDS_MAX: i64 = 40;

/// The situation in which a clone starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CloneStart {
    /// The original keeps renewing a lease that the clone knows.
    BesideOriginal,
    /// The original has restarted, and holds a lease that the clone does not know.
    AfterRestart,
    /// The original is down, but its backups are newer than the clone's disk.
    FromOldSnapshot,
    /// The original cannot reach the store, in the middle of a garbage collection. The clone acquires the lease.
    DuringOutage,
}

impl StoreRun<'_> {
    pub(super) async fn run_clones(&mut self) -> Option<()> {
        use CloneStart::*;
        self.kill_all();
        for start in [DuringOutage, BesideOriginal, AfterRestart, FromOldSnapshot] {
            self.cluster.world.record_key_event(format_args!("a clone starts {start:?}"));
            self.run_clone(start).await?;
        }
        Some(())
    }

    async fn run_clone(&mut self, start: CloneStart) -> Option<()> {
        let bucket = self.create_bucket("sim://cloned", BucketObjects::new());
        // The request that is held back during the outage must not time out.
        let spec = self.small_cluster(1, &bucket).with(&[("highwater.tiering.request.timeout.ms", "30000")]);
        let mut original_side = self.start_side_cluster(&spec).await?;
        let mut clone_side = self.create_side_cluster(&spec);
        let mut original = original_side.run();
        let mut clone = clone_side.run();
        let mut ledger = original.create_ledger(LEDGER, &[("flush.messages", "1")], 10).await?;
        if start == CloneStart::DuringOutage {
            original.lose_lease_to(&mut clone, &mut ledger).await?;
        } else {
            original.keep_lease_against(&mut clone, &mut ledger, start).await?;
        }
        clone.kill_all();

        let report = original.expect_reclaim(Some(0), 1).await?;
        let is_clone_ahead = start == CloneStart::DuringOutage;
        let is_correct = report.newest_backup_at.is_some() == is_clone_ahead
            && (report.topics_ahead == [LEDGER]) == is_clone_ahead;
        original.check(
            "O88",
            is_correct,
            format_args!("after {start:?}, the store is reported as {report:?}"),
        )?;
        let reclaimed_at = bucket.now();
        original.write(&mut ledger, 5).await?;
        original.expect_backup(&ledger).await?;
        let has_deleted = |run: &StoreRun<'_>| {
            let monitor = &run.store().monitor;
            monitor
                .find_write(|write| write.verb == StoreVerb::Delete && write.sent_at > reclaimed_at)
                .is_some()
        };
        let collects_garbage = original.run_until(10_000, &has_deleted).await;
        original.check(
            "O73",
            collects_garbage,
            "a cluster that has reclaimed its store collects no garbage",
        )?;
        original.expect_stored(&bucket, &ledger).map(drop)
    }

    /// Starts this cluster on a copy of another's disk.
    async fn start_from(&mut self, snapshot: &MachineSnapshot) -> Option<()> {
        let machine = self.cluster.machine(0);
        machine.roll_back(snapshot);
        machine.remount();
        self.start_all().await
    }

    /// Starts a clone that must never write to the store, except to contest it.
    async fn keep_lease_against(
        &mut self,
        clone: &mut StoreRun<'_>,
        ledger: &mut Ledger,
        start: CloneStart,
    ) -> Option<()> {
        let cloned_offset = self.expect_backup(ledger).await?.name.offset;
        let snapshot = self.cluster.machine(0).snapshot_storage();
        let mut clone_ledger = ledger.clone();
        if start == CloneStart::AfterRestart {
            self.kill_all();
            self.start_all().await?;
            self.await_write_permission().await?;
        } else if start == CloneStart::FromOldSnapshot {
            while self.expect_backup(ledger).await?.name.offset < cloned_offset.plus(CLONE_RECORDS_MAX) {
                self.write_until_garbage_is_due(ledger).await?;
            }
            self.kill_all();
        }
        clone.start_from(&snapshot).await?;
        let contested_at = clone.await_contest().await?;
        clone.expect_lease_lost(&mut clone_ledger, Duration::ZERO).await?;
        clone.expect_no_write("although it is a clone", |write| write.name != CONTEST)?;
        self.start_all().await?;
        self.expect_contested(ledger, contested_at).await
    }

    /// Cuts this cluster off from the store during a garbage collection, until a clone has acquired the lease.
    async fn lose_lease_to(&mut self, clone: &mut StoreRun<'_>, ledger: &mut Ledger) -> Option<()> {
        let bucket = self.bucket();
        self.write_until_garbage_is_due(ledger).await?;
        self.expect_backup(ledger).await?;
        self.store().monitor.hold_next(StoreVerb::List, TOPICS_PREFIX);
        self.run_until(2000, &|run| run.store().monitor.is_holding()).await;
        self.store().set_cluster_outage(1, Some(StoreOutage::Unreachable));
        let snapshot = self.cluster.machine(0).snapshot_storage();
        let cloned_at = bucket.now();
        let mut clone_ledger = ledger.clone();
        clone.start_from(&snapshot).await?;
        clone.await_write_permission().await?;
        let fenced_at = bucket.now();
        clone.expect_no_write("before the lease expired", |write| {
            write.sent_at < cloned_at + LEASE_DURATION
        })?;
        clone.write(&mut clone_ledger, 30).await?;
        clone.expect_backup(&clone_ledger).await?;

        // The original has a reason for a backup when it reaches the store again.
        self.create_ledger("late", &[], 0).await?;
        self.store().set_cluster_outage(1, None);
        self.store().monitor.release();
        let contested_at = self.await_contest().await?;
        self.expect_lease_lost(ledger, fenced_at).await?;
        clone.expect_contested(&mut clone_ledger, contested_at).await
    }

    /// Waits until this cluster has contested the store, and returns the time.
    async fn await_contest(&mut self) -> Option<Duration> {
        let bucket = self.bucket();
        let is_contested = self.run_until(CONTEST_MS_MAX, &|_| bucket.contains(CONTEST)).await;
        self.check(
            "O86",
            is_contested,
            "two clusters have the same identity, and neither contests the store",
        )?;
        Some(bucket.now())
    }

    async fn expect_lease_lost(&mut self, ledger: &mut Ledger, fenced_at: Duration) -> Option<()> {
        self.expect_fenced(ledger, fenced_at).await?;
        let has_no_lease = |error: &RestoreError| matches!(error, RestoreError::NoLease { fault: Some(_) });
        self.expect_refusal(&self.bucket(), topic_params(LEDGER, "ledger-copy"), &has_no_lease).await
    }

    /// Checks that the holder of a contested lease keeps uploading, deletes nothing, and reports the problem.
    async fn expect_contested(&mut self, ledger: &mut Ledger, contested_at: Duration) -> Option<()> {
        self.write_until_garbage_is_due(ledger).await?;
        self.expect_backup(ledger).await?;
        self.cluster.run_for(1200).await;
        self.expect_no_deletion_since(contested_at)?;
        let fault = self.status().await?.fault;
        self.check("O86", fault.is_some(), "the holder of a contested lease reports no problem")
    }
}
