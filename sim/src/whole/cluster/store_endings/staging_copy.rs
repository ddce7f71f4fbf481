//! Restores that copy objects: of the run's cluster into a staging cluster with its own store (`--read-only`), and
//! of a topic into a new one beside it (`--as`).

use super::commands::topic_params;
use super::steps::ALL_BROKERS;
use super::{LEDGER, RETAIN_ALL_OBJECTS, StoreRun, TIERED};
use crate::shared::tier::BucketObjects;
use crate::whole::cluster::restore::RestoredTopics;
use crate::whole::store::SimBucket;
use crate::whole::workload::tiers::{Ledger, RestoreJob};
use highwater_core::metadata::ConfigResource;
use highwater_tier::backup::MetadataBackup;
use highwater_tier::restore::command::{ReceiptDifference, RestoreError, RestoreParams};

const COPY: &str = "ledger-copy";

/// The setting that the operator gives the copy of a topic.
const COPY_SETTING: (&str, &str) = ("retention.bytes", "1000000");

impl StoreRun<'_> {
    pub(super) async fn copy_to_staging(&mut self) -> Option<()> {
        let source = self.bucket();
        self.configure(ALL_BROKERS, &RETAIN_ALL_OBJECTS).await?;
        let mut ledger = self.create_ledger(LEDGER, &TIERED, 30).await?;
        let earlier = self.expect_backup(&ledger).await?;
        self.write(&mut ledger, 10).await?;
        let newest = self.expect_backup(&ledger).await?.image;

        let params = RestoreParams {
            is_read_only: true,
            allow_weaker_settings: true,
            allow_expired_records: true,
            download_all: self.rng.happens(250),
            ..RestoreParams::default()
        };
        let is_same_store = |error: &RestoreError| matches!(error, RestoreError::NoSeparateStore { .. });
        self.expect_refusal(&source, params.clone(), &is_same_store).await?;
        let own_bucket = self.create_bucket("sim://staging", BucketObjects::new());
        let mut side = self.start_side_cluster(&self.similar_cluster(&own_bucket)).await?;
        let mut staging = side.run();
        staging.await_write_permission().await?;
        let in_place = RestoreParams { is_read_only: false, ..params.clone() };
        let is_other_store = |error: &RestoreError| matches!(error, RestoreError::DifferentStore { .. });
        staging.expect_refusal(&source, in_place, &is_other_store).await?;

        staging.restore_with_interruptions(&source, params.clone()).await?;
        let earlier_time = RestoreParams { at: Some(earlier.name.time), ..params };
        let is_other_backup = |error: &RestoreError| {
            matches!(error, RestoreError::ClusterRestoredDifferently(ReceiptDifference::Backup(_)))
        };
        staging.expect_refusal(&source, earlier_time, &is_other_backup).await?;
        let mut staged = staging.expect_copy(&ledger, LEDGER, ledger.end).await?;
        staging.write(&mut staged, 5).await?;
        staging.expect_backup(&staged).await?;
        staging.copy_topic(&source, &ledger, &earlier).await?;
        self.copy_topic(&source, &ledger, &earlier).await?;
        self.expect_records(&ledger).await?;
        self.cluster.compare_logs();

        self.kill_all();
        let lost = self.store().reset_for_restore();
        let cluster = &mut *staging.cluster;
        cluster
            .check_restored(staging.clients, &mut staging.rng, &newest, RestoredTopics::All, &lost)
            .await?;
        let totals = &mut self.cluster.world.history().totals.store;
        totals.restored_clusters += 1;
        totals.restored_topics += 1;
        Some(())
    }

    /// Completes a restore that copies objects, and checks that it leaves a read-only source unchanged (O87).
    pub(super) async fn restore_with_interruptions(
        &mut self,
        source: &SimBucket,
        params: RestoreParams,
    ) -> Option<()> {
        let job = RestoreJob::new(source, params.clone());
        self.interrupt_restore(&job, 1000).await?;
        let failure = self.restore(&job).await?.err();
        self.check("O87", failure.is_none(), format_args!("a restore ends in {failure:?}"))?;
        let write = job.source_monitor.find_write(|_| params.is_read_only);
        self.check("O87", write.is_none(), format_args!("a read-only restore sent {write:?} to its source"))?;
        self.expect_restored_before(source, params).await
    }

    /// Copies the records that `ledger` had in the backup `earlier` into a new topic. Then checks that a second
    /// restore to that name is refused unless it requests the same.
    async fn copy_topic(
        &mut self,
        source: &SimBucket,
        ledger: &Ledger,
        earlier: &MetadataBackup,
    ) -> Option<()> {
        let params = RestoreParams {
            at: Some(earlier.name.time),
            is_read_only: source.url != self.bucket().url,
            settings: vec![(COPY_SETTING.0.to_owned(), COPY_SETTING.1.to_owned())],
            ..topic_params(LEDGER, COPY)
        };
        self.restore_with_interruptions(source, params.clone()).await?;
        let mut copy =
            self.expect_copy(ledger, COPY, earlier.image.pointer(ledger.partition())?.end.0).await?;
        let image = self.cluster.newest_image()?;
        let setting = image.config(&ConfigResource::Topic(copy.partition().topic_id)).get(COPY_SETTING.0);
        let is_separate = copy.topic.id != ledger.topic.id && setting.is_some_and(|it| it == COPY_SETTING.1);
        self.check("O87", is_separate, format_args!("the copy is {:?} with {setting:?}", copy.topic))?;
        self.write(&mut copy, 5).await?;
        self.expect_backup(&copy).await?;

        let other_restores = [
            (RestoreParams { at: None, ..params.clone() }, ReceiptDifference::Time(earlier.name.time)),
            (RestoreParams { download_all: true, ..params.clone() }, ReceiptDifference::Download),
            (RestoreParams { settings: Vec::new(), ..params.clone() }, ReceiptDifference::Settings),
            (
                RestoreParams { at: None, topic: Some("orders".to_owned()), ..params },
                ReceiptDifference::Topic(Some(LEDGER.to_owned())),
            ),
        ];
        for (params, difference) in other_restores {
            let expected = RestoreError::TopicRestoredDifferently(difference);
            self.expect_refusal(source, params, &|error| *error == expected).await?;
        }
        Some(())
    }
}
