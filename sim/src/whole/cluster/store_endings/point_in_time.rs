//! Restores topics and a cluster to times between two backups. The result must have exactly the records that were
//! committed at that time, the topics that existed then, and the later backup's denials and passwords (O75).

use super::commands::topic_params;
use super::restored_access::{allow, deny};
use super::side_cluster::SideCluster;
use super::{LEDGER, RETAIN_ALL_OBJECTS, StoreRun};
use crate::shared::tier::BucketObjects;
use crate::whole::store::SimBucket;
use crate::whole::workload::acl_clients;
use crate::whole::workload::tiers::{Ledger, LedgerCheckpoint, RestoreJob};
use highwater_core::metadata::ConfigResource;
use highwater_core::time::Timestamp;
use highwater_tier::backup::{BackupName, MetadataBackup};
use highwater_tier::control::BackupRequest;
use highwater_tier::restore::command::RestoreParams;
use highwater_tier::restore::{CutReason, RestorePlan};

/// A topic that is deleted and created again between the first backup and the checkpoints.
const RECREATED: &str = "recreated";
const RECREATED_SETTING: (&str, &str) = ("max.message.bytes", "500000");

/// A topic that a restore creates between the first backup and the checkpoints.
const EARLY_COPY: &str = "early-copy";

/// The model of a cluster between two backups.
struct Timeline {
    checkpoints: Vec<LedgerCheckpoint>,
    /// The topics besides `LEDGER` that exist at all checkpoints.
    other_topics: [Ledger; 2],
    next_backup: MetadataBackup,
}

/// Returns the parameters that copy the topic `name` from another cluster's store, as it was at `at`.
pub(super) fn copy_params(name: &str, new_name: &str, at: Timestamp) -> RestoreParams {
    RestoreParams { at: Some(at), is_read_only: true, ..topic_params(name, new_name) }
}

/// Deletes all backups except `retained`, as if the cluster had a long backup interval.
pub(super) fn retain_backups(bucket: &SimBucket, retained: &[BackupName]) {
    for name in bucket.backup_names().iter().filter(|name| !retained.contains(name)) {
        bucket.destroy(&name.to_string());
    }
}

impl StoreRun<'_> {
    pub(super) async fn restore_to_points_in_time(&mut self) -> Option<()> {
        self.kill_all();
        let bucket = self.create_bucket("sim://lost", BucketObjects::new());
        let timeline = self.start_protected_node(&bucket).await?.run().write_timeline().await?;
        self.start_staging_node().await?.run().copy_checkpoints(&bucket, &timeline).await?;
        self.start_protected_node(&bucket).await?.run().restore_checkpoint(&timeline).await?;
        self.cluster.world.history().totals.store.restored_clusters += 1;
        Some(())
    }

    /// Starts a single node that enforces ACLs, and deletes nothing from `bucket`.
    pub(super) async fn start_protected_node(&mut self, bucket: &SimBucket) -> Option<SideCluster> {
        let spec = self.small_cluster(1, bucket).with(&RETAIN_ALL_OBJECTS).with(&acl_clients::CONFIG[..2]);
        self.start_side_cluster(&spec).await
    }

    /// Starts a protected node that owns an empty store.
    pub(super) async fn start_staging_node(&mut self) -> Option<SideCluster> {
        let bucket = self.create_bucket("sim://staging", BucketObjects::new());
        let mut side = self.start_protected_node(&bucket).await?;
        side.run().await_write_permission().await?;
        Some(side)
    }

    /// Creates a ledger with `count` records whose timestamps are comparable with the times of backups.
    pub(super) async fn create_timed_ledger(&mut self, name: &'static str, count: usize) -> Option<Ledger> {
        let mut ledger = self.create_ledger(name, &[], 0).await?;
        ledger.uses_node_clock = true;
        self.write(&mut ledger, count).await?;
        Some(ledger)
    }

    /// Changes records, topics, ACLs and a password between two backups, and then kills the cluster.
    async fn write_timeline(&mut self) -> Option<Timeline> {
        let bucket = self.bucket();
        let count = self.rng.within(1, 12) as usize;
        let mut ledger = self.create_timed_ledger(LEDGER, count).await?;
        let replaced = self.create_ledger(RECREATED, &[], 4).await?;
        self.add_user("ada", 1).await?;
        self.create_acls(&[allow(LEDGER, "ada")]).await?;
        let base = self.expect_backup_in(&bucket, &ledger, BackupRequest::default()).await?;

        self.expect_restore(&RestoreJob::new(&bucket, topic_params(LEDGER, EARLY_COPY))).await?;
        let mut early_copy = self.expect_copy(&ledger, EARLY_COPY, ledger.end).await?;
        self.write(&mut early_copy, 2).await?;
        self.delete_topic(&replaced.topic).await?;
        let recreated = self.create_ledger(RECREATED, &[RECREATED_SETTING], 2).await?;
        self.create_acls(&[allow(RECREATED, "bob"), deny(LEDGER, "eve")]).await?;
        let mut client = self.client();
        let checkpoints =
            self.run_client(async move { ledger.write_with_checkpoints(&mut client).await }).await?;

        self.add_user("ada", 2).await?;
        self.delete_acls(&[allow(LEDGER, "ada")]).await?;
        self.expect_restore(&RestoreJob::new(&bucket, topic_params(LEDGER, "late-copy"))).await?;
        let late = self.create_timed_ledger("late", 2).await?;
        let next_backup = self.expect_backup_in(&bucket, &late, BackupRequest::default()).await?;
        self.kill_and_drain().await;
        retain_backups(&bucket, &[base.name, next_backup.name]);
        Some(Timeline { checkpoints, other_topics: [early_copy, recreated], next_backup })
    }

    /// Copies the ledger at each checkpoint, both tiered and downloaded, and then the topics that the first backup lacks.
    async fn copy_checkpoints(&mut self, source: &SimBucket, timeline: &Timeline) -> Option<()> {
        for (index, checkpoint) in timeline.checkpoints.iter().enumerate() {
            for download_all in [false, true] {
                let name = format!("copy-{index}-{download_all}");
                let params = RestoreParams { download_all, ..copy_params(LEDGER, &name, checkpoint.at) };
                let plan = self.expect_restore(&RestoreJob::new(source, params)).await?.plan;
                self.expect_checkpoint(&plan, &name, checkpoint).await?;
            }
        }
        let at = self.rng.pick(&timeline.checkpoints).at;
        for ledger in &timeline.other_topics {
            let name = &ledger.topic.name;
            let params =
                RestoreParams { topic_id: Some(ledger.partition().topic_id), ..copy_params(name, name, at) };
            self.restore_with_interruptions(source, params).await?;
            self.expect_copy(ledger, name, ledger.end).await?;
        }
        Some(())
    }

    /// Checks the records and ACLs of the topic `name`, and the cut that `plan` reports for it.
    async fn expect_checkpoint(
        &mut self,
        plan: &RestorePlan,
        name: &str,
        checkpoint: &LedgerCheckpoint,
    ) -> Option<()> {
        let cut = plan
            .partitions
            .iter()
            .find(|end| end.topic == name)
            .and_then(|end| end.cut.clone())
            .unwrap_or_default();
        self.expect_equal("the reason for the cut", &cut.reason, &CutReason::LaterRecord)?;
        self.expect_equal("the aborted producers", &cut.aborted, &checkpoint.open_producers)?;
        // A copy omits the grant that the next backup lacks. A cluster gets it back, because the operator allowed that.
        let is_cluster = plan.restoration.generation.is_some();
        let changes = &plan.acl_changes;
        let reported = if is_cluster { &changes.revoked_grants } else { &changes.omitted_grants };
        self.expect_equal("the revoked grants", reported, &vec![allow(LEDGER, "ada")])?;
        // The new record is readable only if the restore has left no transaction open.
        let mut copy = self.expect_copy(&checkpoint.ledger, name, checkpoint.ledger.end).await?;
        self.write(&mut copy, 1).await?;
        self.expect_records(&copy).await?;
        let grant = is_cluster.then(|| allow(name, "ada"));
        self.expect_acls(name, &Vec::from_iter(grant.into_iter().chain([deny(name, "eve")])))
    }

    /// Restores the entire cluster to a random checkpoint.
    async fn restore_checkpoint(&mut self, timeline: &Timeline) -> Option<()> {
        let checkpoint = self.rng.pick(&timeline.checkpoints);
        let params = RestoreParams {
            at: Some(checkpoint.at),
            force: true,
            allow_weaker_settings: true,
            allow_expired_records: true,
            download_all: self.rng.happens(500),
            ..RestoreParams::default()
        };
        let plan = self.expect_restore(&RestoreJob::new(&self.bucket(), params)).await?.plan;
        self.expect_checkpoint(&plan, LEDGER, checkpoint).await?;
        let image = self.cluster.newest_image()?;
        let mut names = Vec::from_iter(image.topics().filter(|it| !it.is_internal()).map(|it| &*it.name));
        names.sort_unstable();
        self.expect_equal("the restored topics", &names, &vec![EARLY_COPY, LEDGER, RECREATED])?;
        for ledger in &timeline.other_topics {
            self.expect_records(ledger).await?;
        }
        let resource = ConfigResource::Topic(image.topic(RECREATED)?.id);
        let (setting, value) = RECREATED_SETTING;
        self.expect_equal(setting, &image.config(&resource).get(setting).map(String::as_str), &Some(value))?;
        self.expect_acls(RECREATED, &[allow(RECREATED, "bob")])?;
        let has_new_password =
            image.security().credentials == timeline.next_backup.image.security().credentials;
        self.check("O75", has_new_password, "the restored cluster lacks the passwords of the next backup")
    }
}
