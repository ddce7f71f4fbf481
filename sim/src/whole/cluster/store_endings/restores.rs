//! Destroys all disks or deletes a topic, and restores it with `highwater restore`, which an operator interrupts
//! and repeats.

use super::commands::topic_params;
use super::{DELETE_DELAY, StoreRun};
use crate::shared::tier::{SimStore, StoreFaults};
use crate::shared::transactions::PAYMENTS;
use crate::whole::cluster::restore::{CHECKED_TOPICS, RestoredTopics};
use crate::whole::machine::{COMPACTED_TOPICS, CrashKind};
use crate::whole::workload::tiers::{Interruption, RestoreJob};
use highwater_core::ids::TopicId;
use highwater_tier::backup::BACKUPS_PREFIX;
use highwater_tier::restore::command::{ReceiptDifference, RestoreError, RestoreParams};
use std::time::Duration;

/// A wait longer than the object deletion delay plus one garbage collection pass.
const GARBAGE_COLLECTION_WAIT_MS: u64 = 6000;

/// The number of restores that may fail before the store's faults end.
const FAULTY_ATTEMPTS_MAX: usize = 4;

impl StoreRun<'_> {
    /// Wipes all disks, and resets the object store to the copy taken during fault injection. Then restores the
    /// cluster while the store has faults, and checks its contents.
    pub(super) async fn restore_lost_cluster(&mut self) -> Option<()> {
        let bucket = self.bucket();
        let copy = self.cluster.bucket_copy.take();
        let copy = copy.filter(|copy| copy.keys().any(|name| name.starts_with(BACKUPS_PREFIX)));
        let copy = copy.unwrap_or_else(|| bucket.objects());
        self.cluster.world.record_key_event("all disks are lost, and the bucket is reset to its copy");
        self.cluster.lose_all_disks();
        let mut lost = self.store().reset_for_restore();
        *bucket.model.lock() =
            SimStore::new(self.rng.fork(), StoreFaults::random(&mut self.rng)).with_objects(copy);
        let newest = bucket.backups().next()?;
        bucket.mark_upload_gaps(&newest, &mut lost);
        let backup = bucket.add_later_uploads(newest);
        self.start_all().await?;

        let params = RestoreParams {
            download_all: self.rng.happens(250),
            force: self.rng.happens(500),
            // The nodes' configuration files may have changed since the backup.
            allow_weaker_settings: true,
            allow_expired_records: true,
            ..RestoreParams::default()
        };
        let mut job = RestoreJob::new(&bucket, params.clone());
        job.interruptions.push(Interruption::AfterWarning);
        self.interrupt_restore(&job, 3000).await?;
        self.restore_despite_faults(&job).await?;
        if self.rng.happens(500) {
            // Interrupt a download with a crash.
            self.cluster.run_for(self.rng.within(0, 200)).await;
            self.cluster.crash(self.rng.below(self.cluster.len() as u64) as usize, CrashKind::Kill);
            self.cluster.run_for(self.rng.within(0, 3000)).await;
        }
        self.cluster.heal().await;
        self.cluster.check_restored(self.clients, &mut self.rng, &backup, RestoredTopics::All, &lost).await?;
        self.expect_restored_before(&bucket, params.clone()).await?;
        let other_settings = RestoreParams { settings: vec![("retention.ms".into(), "-1".into())], ..params };
        let differs = RestoreError::ClusterRestoredDifferently(ReceiptDifference::Settings);
        self.expect_refusal(&bucket, other_settings, &|error| *error == differs).await?;
        self.cluster.check_accepts_writes(self.clients, &mut self.rng, "orders").await?;
        self.cluster.await_store_settled().await?;
        self.cluster.world.history().totals.store.restored_clusters += 1;
        Some(())
    }

    /// Repeats `job` until it succeeds. It must do so once the store's faults have ended.
    async fn restore_despite_faults(&mut self, job: &RestoreJob) -> Option<()> {
        for _ in 0..FAULTY_ATTEMPTS_MAX {
            if self.restore(job).await?.is_ok() {
                return Some(());
            }
        }
        job.source.model.lock().end_faults();
        // A delayed request of an earlier attempt may still change the store.
        self.run_until(10_000, &|_| job.source.model.lock().fault_phase_objects().is_some()).await;
        let result = self.restore(job).await?;
        self.check("O87", result.is_ok(), format_args!("a restore from a healthy store ends in {result:?}"))
    }

    /// Deletes a random workload topic, restores it under its old or a new name, and checks its contents. One node
    /// may be offline during the deletion and the restore, and return with its old log. Sometimes the restore
    /// starts so late that it races with garbage collection.
    pub(super) async fn restore_deleted_topic(&mut self) -> Option<()> {
        // The metadata backup must include all changes and uploads so far.
        self.cluster.await_store_settled().await?;
        let image = self.cluster.newest_image()?;
        let present = Vec::from_iter(CHECKED_TOPICS.into_iter().filter(|name| image.topic(name).is_some()));
        let old_name = *self.rng.pick(&present);
        let topic = self.cluster.current_topic(old_name)?;
        let keeps_name =
            self.rng.happens(500) || COMPACTED_TOPICS.contains(&old_name) || old_name == PAYMENTS;
        let name = if keeps_name { topic.name.clone() } else { format!("{old_name}-restored") };
        let offline_index = self.rng.below(self.cluster.len() as u64) as usize;
        if self.cluster.len() > 3 && self.cluster.can_lose_a_node() && self.rng.happens(700) {
            self.cluster.stop(offline_index).await;
        }
        self.cluster.run_for(1500).await;
        self.cluster.world.record_key_event(format_args!("{old_name} is deleted and restored as {name}"));
        let lost = self.cluster.expect_topic_restore(&topic)?;

        let bucket = self.bucket();
        let delay_ms: u64 = self.store().node_config[DELETE_DELAY].parse().expect("a delay is a number");
        let guaranteed_until = bucket.now() + Duration::from_millis(delay_ms);
        self.delete_topic(&topic).await?;
        self.cluster.run_for(50).await;
        let id = TopicId(topic.id.0);
        let backup = bucket.backups().find(|backup| backup.image.topic_by_id(id).is_some());
        let backup = backup.map(|backup| bucket.add_later_uploads(backup));
        let pause_ms_max = if self.rng.happens(200) { delay_ms + 1000 } else { 300 };
        self.cluster.run_for(self.rng.within(0, pause_ms_max)).await;
        let params = RestoreParams {
            download_all: self.rng.happens(250),
            // All records of a topic with a short retention may have expired.
            allow_weaker_settings: true,
            ..topic_params(old_name, &name)
        };
        let job = RestoreJob::new(&bucket, params);
        self.interrupt_restore(&job, 0).await?;
        let result = self.restore(&job).await?;
        let is_allowed = result.is_ok() || bucket.now() >= guaranteed_until;
        self.check("O87", is_allowed, format_args!("a restore within the delete delay ends in {result:?}"))?;
        self.cluster.run_for(100).await;
        self.cluster.start(offline_index).await;
        if result.is_err() && self.cluster.newest_image()?.topic(&name).is_none() {
            return Some(());
        }

        self.cluster.inherit_sent_values(&topic, &name)?;
        let backup = backup?;
        let restored = RestoredTopics::One { id, name: &name };
        self.cluster.check_restored(self.clients, &mut self.rng, &backup, restored, &lost).await?;
        self.cluster.run_for(GARBAGE_COLLECTION_WAIT_MS).await;
        self.cluster.check_restored(self.clients, &mut self.rng, &backup, restored, &lost).await?;
        self.cluster.check_accepts_writes(self.clients, &mut self.rng, &name).await?;
        self.cluster.world.history().totals.store.restored_topics += 1;
        Some(())
    }
}
