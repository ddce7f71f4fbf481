//! An operator restores clusters from the backups of restored clusters, to random branches and times.

use super::{LEDGER, RETAIN_ALL_OBJECTS, StoreRun};
use crate::shared::tier::{BucketObjects, StoredChunk, StoredManifest};
use crate::whole::store::SimBucket;
use crate::whole::workload::tiers::Ledger;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_tier::backup::MetadataBackup;
use highwater_tier::restore::command::{RestoreError, RestoreParams};

const RESTORES: u32 = 3;

/// The model of one branch: the records and the backups of the last cluster that has run on it.
#[derive(Clone)]
struct BranchModel {
    ledger: Ledger,
    /// That cluster's backups, oldest first.
    backups: Vec<MetadataBackup>,
}

impl BranchModel {
    /// Returns where the ledger's log must end after a restore to `at`, and whether that restore starts a branch.
    fn expect_at(&self, bucket: &SimBucket, at: Timestamp) -> Option<(i64, bool)> {
        let partition = self.ledger.partition();
        let objects = bucket.objects();
        let (base, newest) =
            (self.backups.iter().rfind(|backup| backup.name.time <= at)?, self.backups.last()?);
        let mut end = base.image.pointer(partition)?.end;
        let mut headers = Vec::new();
        for entry in StoredManifest::read(&objects, partition, newest.image.pointer(partition)?).ok()?.chunks
        {
            headers.extend(
                StoredChunk::read(&objects, partition, &entry)
                    .ok()?
                    .batches
                    .into_iter()
                    .map(|(header, _)| header),
            );
        }
        if base.name.time != at {
            // Each batch of a ledger has one record.
            let later = headers.iter().find(|header| header.base_offset >= end && header.max_timestamp > at);
            end = later.map_or(headers.last()?.next_offset(), |header| header.base_offset);
        }
        Some((end.0, base.name != newest.name))
    }
}

impl StoreRun<'_> {
    /// Each restore must request a choice if the store has several branches, and bring exactly the chosen records.
    pub(super) async fn restore_restored_clusters(&mut self) -> Option<()> {
        self.kill_all();
        let bucket = self.create_bucket("sim://branches", BucketObjects::new());
        let spec = self.small_cluster(1, &bucket).with(&RETAIN_ALL_OBJECTS);
        let mut first = self.start_side_cluster(&spec).await?;
        let ledger = first.run().create_ledger(LEDGER, &[], 5).await?;
        let mut branches = SortedMap::from([(0, first.run().extend_branch(ledger).await?)]);
        for generation in 1..=RESTORES {
            let mut side = self.start_side_cluster(&spec).await?;
            let mut run = side.run();
            let ids = Vec::from_iter(branches.keys().copied());
            let mut params =
                RestoreParams { force: true, download_all: run.rng.happens(300), ..RestoreParams::default() };
            if ids.len() > 1 {
                let lists_all = |error: &RestoreError| match error {
                    RestoreError::Ambiguous { candidates, .. } => {
                        candidates.iter().map(|it| &it.branch).eq(&ids)
                    }
                    _ => false,
                };
                run.expect_refusal(&bucket, params.clone(), &lists_all).await?;
            }
            let id = *run.rng.pick(&ids);
            let parent: BranchModel = branches[&id].clone();
            let oldest = parent.backups.first()?.name.time;
            let newest = parent.backups.last()?.name.time;
            params.branch = (ids.len() > 1).then_some(id);
            if run.rng.happens(650) {
                params.at = Some(Timestamp(oldest.0 + run.rng.within(0, newest.0.abs_diff(oldest.0)) as i64));
            }
            let Some((end, starts_branch)) = parent.expect_at(&bucket, params.at.unwrap_or(newest)) else {
                return self.fail("O87", format_args!("the objects of branch {id} are missing"));
            };
            run.restore_with_interruptions(&bucket, params).await?;
            let ledger = run.expect_copy(&parent.ledger, LEDGER, end).await?;
            branches.insert(if starts_branch { generation } else { id }, run.extend_branch(ledger).await?);
            self.cluster.world.history().totals.store.restored_clusters += 1;
        }
        Some(())
    }

    /// Writes records across several backups, and then kills the cluster.
    async fn extend_branch(&mut self, mut ledger: Ledger) -> Option<BranchModel> {
        self.await_write_permission().await?;
        self.write(&mut ledger, 1).await?;
        let first = self.expect_backup(&ledger).await?.name;
        self.write_paced(&mut ledger, 30, 40).await?;
        self.expect_backup(&ledger).await?;
        self.kill_and_drain().await;
        let mut backups = Vec::from_iter(self.bucket().backups().take_while(|backup| backup.name >= first));
        backups.reverse();
        Some(BranchModel { ledger, backups })
    }
}
