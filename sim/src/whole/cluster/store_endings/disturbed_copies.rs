//! Restores a topic within a store whose copies fail or are slow, while garbage collection runs. The command must
//! either restore all records (O75), or create no topic (O87).

use super::commands::{RestoreResult, topic_params};
use super::point_in_time::retain_backups;
use super::{LEDGER, StoreRun};
use crate::shared::tier::BucketObjects;
use crate::whole::store::monitor::{CopyBehavior, StoreVerb};
use crate::whole::workload::tiers::{Ledger, RestoreFailure, RestoreJob};
use highwater_tier::names::TOPICS_PREFIX;
use highwater_tier::restore::command::RestoreError;
use std::time::Duration;

/// The lifetime of a hold, which equals the delete delay of a small cluster.
const HOLD_TIMEOUT_MS: u64 = 3000;

impl StoreRun<'_> {
    pub(super) async fn disturb_copies(&mut self) -> Option<()> {
        let bucket = self.create_bucket("sim://disturbed", BucketObjects::new());
        let spec = self.small_cluster(1, &bucket);
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        let count = run.rng.within(4, 14) as usize;
        let ledger = run.create_ledger(LEDGER, &[], count).await?;
        run.expect_backup(&ledger).await?;
        for (name, behavior) in [("rejected", CopyBehavior::Rejected), ("truncated", CopyBehavior::Truncated)]
        {
            let job = run.copy_job(LEDGER, name);
            job.source_monitor.enable_copies(behavior);
            run.expect_restore(&job).await?;
            run.expect_copy(&ledger, name, ledger.end).await?;
        }
        run.refuse_running_consumers(&ledger).await?;
        let copy = run.copy_during_deletion(&ledger).await?;
        run.expire_hold(&copy).await?;
        run.expire_backup(&copy).await
    }

    fn copy_job(&self, name: &str, new_name: &str) -> RestoreJob {
        RestoreJob::new(&self.bucket(), topic_params(name, new_name))
    }

    /// Consumers must prevent a restore to a name that any topic has had, but not to an unused name.
    async fn refuse_running_consumers(&mut self, ledger: &Ledger) -> Option<()> {
        const NAME: &str = "consumed";
        let mut job = self.copy_job(LEDGER, NAME);
        job.consuming_groups.push("readers".to_owned());
        self.expect_restore(&job).await?;
        let mut copy = self.expect_copy(ledger, NAME, ledger.end).await?;
        self.write(&mut copy, 2).await?;
        self.expect_backup(&copy).await?;
        self.delete_topic(&copy.topic).await?;

        let result = self.restore(&job).await?;
        let groups = std::mem::take(&mut job.consuming_groups);
        let refusal = RestoreError::ConsumersRunning { name: NAME.to_owned(), groups };
        self.expect_no_copy(NAME, &result, |error| *error == refusal)?;
        self.expect_restore(&job).await?;
        self.expect_copy(ledger, NAME, ledger.end).await.map(drop)
    }

    /// Deletes the original during a copy that outlasts several holds. Returns the model of the copy.
    async fn copy_during_deletion(&mut self, ledger: &Ledger) -> Option<Ledger> {
        const NAME: &str = "slow";
        let job = self.copy_job(LEDGER, NAME);
        let delay = Duration::from_millis(self.rng.within(3 * HOLD_TIMEOUT_MS, 4 * HOLD_TIMEOUT_MS));
        job.source_monitor.enable_copies(CopyBehavior::Delayed(delay));
        let command = self.spawn_restore(&job);
        let is_writing = |_: &Self| job.find_write(|write| write.name.starts_with(TOPICS_PREFIX)).is_some();
        let has_started = self.run_until(10_000, &is_writing).await;
        self.check("O87", has_started, "a restore copies nothing")?;
        self.delete_topic(&ledger.topic).await?;
        let result = self.cluster.await_task(command).await??;
        self.check("O87", result.is_ok(), format_args!("a slow restore ends in {result:?}"))?;
        self.expect_copy(ledger, NAME, ledger.end).await
    }

    async fn expire_hold(&mut self, ledger: &Ledger) -> Option<()> {
        let job = self.copy_job(&ledger.topic.name, "late");
        let result = self.delay_hold(&job, HOLD_TIMEOUT_MS, || {}).await?;
        self.expect_no_copy("late", &result, |error| *error == RestoreError::HoldExpired)
    }

    async fn expire_backup(&mut self, ledger: &Ledger) -> Option<()> {
        let job = self.copy_job(&ledger.topic.name, "expired");
        let result = self.delay_hold(&job, 0, || retain_backups(&job.source, &[])).await?;
        self.expect_no_copy("expired", &result, |error| matches!(error, RestoreError::BackupExpired(_)))
    }

    /// Runs `job`, but delays the write of its first hold until `delay_ms` after a call of `meanwhile`.
    async fn delay_hold(
        &mut self,
        job: &RestoreJob,
        delay_ms: u64,
        meanwhile: impl FnOnce(),
    ) -> Option<RestoreResult> {
        job.source_monitor.hold_next(StoreVerb::Put, TOPICS_PREFIX);
        let command = self.spawn_restore(job);
        let is_delayed = self.run_until(10_000, &|_| job.source_monitor.is_holding()).await;
        self.check("O87", is_delayed, "a restore writes no hold")?;
        meanwhile();
        self.cluster.run_for(delay_ms).await;
        job.source_monitor.release();
        self.cluster.await_task(command).await?
    }

    /// Checks that `result` is the expected refusal, and that the topic `name` does not exist.
    fn expect_no_copy(
        &self,
        name: &str,
        result: &RestoreResult,
        is_expected: impl Fn(&RestoreError) -> bool,
    ) -> Option<()> {
        let is_refused = matches!(result, Err(RestoreFailure::Refused(error)) if is_expected(error))
            && self.cluster.newest_image()?.topic(name).is_none();
        self.check("O87", is_refused, format_args!("{name} must be refused, but ends in {result:?}"))
    }
}
