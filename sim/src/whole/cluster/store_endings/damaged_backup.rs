//! Restores a backup that ends inside two transactions, first intact and then with one damaged object at a time.
//!
//! A restore must refuse damage unless the operator gives `--skip-damaged` (O87). It may then lose only the records
//! that the object affects, and must never serve an aborted one (O75).

use super::commands::{audited_backup, topic_params};
use super::{LEDGER, RETAIN_ALL_OBJECTS, StoreRun};
use crate::shared::tier::{BucketObjects, StoredManifest};
use crate::whole::store::SimBucket;
use crate::whole::workload::tiers::{CutTransaction, Ledger, RestoreJob, RestoredReader};
use highwater_core::batch::TransactionMarker;
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_tier::backup::MetadataBackup;
use highwater_tier::control::{BackupGaps, BackupRequest, LostOffsetRange};
use highwater_tier::manifest::Manifest;
use highwater_tier::names::ObjectName;
use highwater_tier::restore::command::{RestoreError, RestoreParams};
use highwater_tier::upload::UploadShortfall;
use std::ops::Range;

/// A group whose committed offset is beyond the end of the backup.
const GROUP_AHEAD: &str = "group-ahead";

/// A group whose committed offset is `OFFSET_BEHIND`, inside the backup.
const GROUP_BEHIND: &str = "group-behind";
const OFFSET_BEHIND: i64 = 3;

/// The damage to one object of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    MissingChunk,
    MissingLastChunk,
    CorruptChunk,
    MissingPage,
    MissingManifest,
}

/// Where the restored records end up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RestoreMode {
    /// The cluster takes the store over, and reads the records from there.
    Tiered,
    /// The cluster takes the store over, and downloads the records.
    Downloaded,
    /// The topic is copied into another store.
    Copied,
}

/// The store of a lost cluster, and the model of its contents.
struct LostCluster {
    objects: BucketObjects,
    backup: MetadataBackup,
    /// A topic with transactions.
    ledger: Ledger,
    /// A topic without transactions, to which a restore appends nothing.
    plain: Ledger,
    cut: CutTransaction,
    cut_outcome: TransactionMarker,
}

/// A copy of the lost cluster's store in which one object is damaged.
struct DamagedStore {
    bucket: SimBucket,
    object: ObjectName,
    /// The offsets that cannot be read without the object.
    offsets: Range<i64>,
}

impl StoreRun<'_> {
    pub(super) async fn restore_damaged_backups(&mut self) -> Option<()> {
        use {Damage::*, RestoreMode::*};
        self.kill_all();
        let lost = self.back_up_open_transactions(TransactionMarker::Abort).await?;
        self.restore_open_transactions(&lost).await?;
        let lost = self.back_up_open_transactions(TransactionMarker::Commit).await?;
        self.restore_open_transactions(&lost).await?;
        for damage in [MissingChunk, CorruptChunk, MissingPage, MissingManifest] {
            for mode in [Tiered, Downloaded, Copied] {
                self.restore_damaged(&lost, &lost.ledger, damage, mode).await?;
            }
        }
        self.restore_damaged(&lost, &lost.ledger, MissingLastChunk, Downloaded).await?;
        self.restore_damaged(&lost, &lost.plain, MissingLastChunk, Downloaded).await?;
        self.skip_damaged_metadata(&lost).await
    }

    /// Runs a cluster whose uploads stop inside a transaction that ends with `cut_outcome`.
    async fn back_up_open_transactions(&mut self, cut_outcome: TransactionMarker) -> Option<LostCluster> {
        let bucket = self.create_bucket("sim://lost", BucketObjects::new());
        let spec = self.small_cluster(1, &bucket).with(&RETAIN_ALL_OBJECTS);
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        let plain = run.create_ledger("plain", &[], 20).await?;
        let mut ledger = run.create_ledger(LEDGER, &[], 1).await?;
        let mut client = run.client();
        let writing = async move {
            let cut = ledger.write_transactions(&mut client, cut_outcome).await?;
            ledger.commit_offset(&mut client, GROUP_AHEAD, ledger.end).await?;
            ledger.commit_offset(&mut client, GROUP_BEHIND, OFFSET_BEHIND).await?;
            Some((ledger, cut))
        };
        let (ledger, cut) = run.run_client(writing).await?;
        let gaps = run.back_up(BackupRequest::default()).await?;
        let shortfalls = vec![(format!("{LEDGER}-0"), UploadShortfall::OpenTransaction)];
        let is_reported = gaps == BackupGaps { shortfalls, ..BackupGaps::default() };
        run.check("O88", is_reported, format_args!("a backup with an open transaction lacks {gaps:?}"))?;
        let backup = bucket.backups().next()?;
        let end = backup.image.pointer(ledger.partition()).map(|pointer| pointer.end.0);
        run.check(
            "O88",
            end == Some(cut.stable_end),
            format_args!("the backup ends at {end:?}, not at {cut:?}"),
        )?;
        Some(LostCluster { objects: bucket.objects(), backup, ledger, plain, cut, cut_outcome })
    }

    /// Restores the intact backup. The transaction at its end must keep its outcome, and be reported as torn if
    /// it was committed. Only the offset beyond the end must be lowered.
    async fn restore_open_transactions(&mut self, lost: &LostCluster) -> Option<()> {
        let bucket = self.create_bucket("sim://lost", lost.objects.clone());
        let spec = self.small_cluster(1, &bucket);
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        let params = RestoreParams { force: true, download_all: run.rng.happens(500), ..Default::default() };
        let plan = run.expect_restore(&RestoreJob::new(&bucket, params)).await?.plan;
        let end = lost.cut.stable_end;
        let ledger = run.expect_copy(&lost.ledger, LEDGER, end).await?;
        let torn = Vec::from_iter(plan.torn.iter().map(|torn| torn.producer_id));
        let expected = (lost.cut_outcome == TransactionMarker::Commit).then_some(lost.cut.producer_id);
        run.check(
            "O75",
            torn == expected.as_slice(),
            format_args!("{torn:?} are torn, and not {expected:?}"),
        )?;
        let is_lowered = matches!(&plan.lowered[..], [it] if it.group_id == GROUP_AHEAD && it.to.0 == end);
        run.check(
            "O75",
            is_lowered,
            format_args!("the backup ends at {end}, and lowers {:?}", plan.lowered),
        )?;
        for (group, expected) in [(GROUP_AHEAD, end), (GROUP_BEHIND, OFFSET_BEHIND)] {
            let reader = RestoredReader::new(run.client());
            let offset = run.run_client(reader.committed_offset(group, ledger.topic.clone())).await?;
            run.check("O75", offset == expected, format_args!("{group} is at {offset}, and not {expected}"))?;
        }
        run.cluster.check_restored_metadata(&lost.backup.image)
    }

    fn damage_store(&mut self, lost: &LostCluster, ledger: &Ledger, damage: Damage) -> Option<DamagedStore> {
        let partition = ledger.partition();
        let pointer = lost.backup.image.pointer(partition)?;
        let root = ObjectName::manifest(partition, pointer.manifest?);
        let chunks = StoredManifest::read(&lost.objects, partition, pointer).ok()?.chunks;
        let entry = match damage {
            Damage::MissingChunk | Damage::CorruptChunk => Some(*self.rng.pick(&chunks)),
            Damage::MissingLastChunk => Some(*chunks.last()?),
            Damage::MissingPage => {
                let entries = Manifest::decode(lost.objects.get(&root.to_string())?, pointer).ok()?.entries;
                Some(entries.into_iter().rfind(|entry| !entry.is_chunk())?)
            }
            Damage::MissingManifest => None,
        };
        let object = entry.map_or(root, |entry| entry.name(partition));
        let offsets = entry.map_or(0..pointer.end.0, |entry| entry.start.0..entry.end.0);
        let bucket = self.create_bucket("sim://lost", lost.objects.clone());
        if damage == Damage::CorruptChunk {
            bucket.corrupt(&object.to_string());
        } else {
            bucket.destroy(&object.to_string());
        }
        Some(DamagedStore { bucket, object, offsets })
    }

    async fn restore_damaged(
        &mut self,
        lost: &LostCluster,
        ledger: &Ledger,
        damage: Damage,
        mode: RestoreMode,
    ) -> Option<()> {
        let store = self.damage_store(lost, ledger, damage)?;
        let DamagedStore { bucket, offsets, .. } = &store;
        self.cluster.world.record_key_event(format_args!("{damage:?} at {offsets:?}, {mode:?}"));
        let name = &ledger.topic.name;
        let (own_bucket, params) = if mode == RestoreMode::Copied {
            let params = RestoreParams { is_read_only: true, ..topic_params(name, name) };
            (self.create_bucket("sim://staging", BucketObjects::new()), params)
        } else {
            let download_all = mode == RestoreMode::Downloaded;
            (bucket.clone(), RestoreParams { force: true, download_all, ..RestoreParams::default() })
        };
        let spec = self.small_cluster(1, &own_bucket);
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        if mode == RestoreMode::Copied {
            run.await_write_permission().await?;
        }
        // A tiered restore checks only that the chunks exist.
        let is_noticed = (damage, mode) != (Damage::CorruptChunk, RestoreMode::Tiered);
        if is_noticed {
            run.expect_damage_refused(&store, params.clone()).await?;
        }
        run.expect_restore(&RestoreJob::new(bucket, RestoreParams { skip_damaged: is_noticed, ..params }))
            .await?;

        let end = lost.backup.image.pointer(ledger.partition())?.end.0;
        let mut copy = ledger.copy_as(run.cluster.current_topic(name)?, end);
        let found = run.expect_records_except(&copy, offsets).await?;
        if mode != RestoreMode::Downloaded && damage != Damage::MissingManifest {
            let is_within = |gap: &Range<i64>| offsets.start <= gap.start && gap.end <= offsets.end;
            let is_reported = !found.lost.is_empty() && found.lost.iter().all(is_within);
            run.check(
                "O75",
                is_reported,
                format_args!("{offsets:?} are lost; a reader learns {:?}", found.lost),
            )?;
            if is_noticed {
                run.expect_backup_reports_loss(&copy, &store, mode).await?;
            }
        }
        run.write(&mut copy, 2).await
    }

    /// Checks that a dry run and a restore both name exactly the damaged object, and fail.
    async fn expect_damage_refused(&mut self, store: &DamagedStore, params: RestoreParams) -> Option<()> {
        let dry_run = self.dry_run(&store.bucket, params.clone()).await?;
        let damage = dry_run.plan.damage;
        let is_named = matches!(&damage[..], [it]
            if it.object == store.object && (it.offsets.start.0..it.offsets.end.0) == store.offsets);
        let is_failure = dry_run.verdict == Err(RestoreError::VerificationFailed { objects: 1 });
        let description = format_args!("{} is damaged; a dry run finds {damage:?}", store.object);
        self.check("O87", is_named && is_failure, description)?;
        let refusal = RestoreError::DamagedObjects(damage);
        let late_refusal = RestoreError::LossDuringCopy(Box::new(refusal.clone()));
        self.expect_refusal(&store.bucket, params, &|error| *error == refusal || *error == late_refusal).await
    }

    /// Checks that the backups of the restored cluster report the loss (O88). A copy marks the offsets as lost,
    /// whereas a restore in place keeps referencing the missing object.
    async fn expect_backup_reports_loss(
        &mut self,
        ledger: &Ledger,
        store: &DamagedStore,
        mode: RestoreMode,
    ) -> Option<()> {
        let gaps = self.back_up(audited_backup(ledger)).await?;
        let status = self.status().await?;
        let is_consistent = status.lost_ranges == gaps.lost_ranges && status.missing == gaps.missing;
        self.check(
            "O88",
            is_consistent,
            format_args!("a backup lacks {gaps:?}, but the status is {status:?}"),
        )?;
        if mode == RestoreMode::Tiered {
            let is_named = matches!(&gaps.missing[..], [it] if it.object == store.object.to_string());
            return self.check("O88", is_named, format_args!("{} is missing, not {gaps:?}", store.object));
        }
        let name = &ledger.topic.name;
        let offsets = Offset(store.offsets.start)..Offset(store.offsets.end);
        let lost = vec![LostOffsetRange::new(name, PartitionIndex(0), &offsets)];
        self.check("O88", gaps.lost_ranges == lost, format_args!("{lost:?} are lost, and not {gaps:?}"))?;
        // Consumers of a downloaded partition would skip the gap without an error.
        let bucket = self.bucket();
        let params = topic_params(name, "second-copy");
        let verdict = self.dry_run(&bucket, params.clone()).await?.verdict;
        self.check("O87", verdict.is_ok(), format_args!("a tiered restore of a known gap has {verdict:?}"))?;
        let refusal = RestoreError::DownloadedGaps(vec![LostOffsetRange::new(
            "second-copy",
            PartitionIndex(0),
            &offsets,
        )]);
        let untiered = vec![("remote.storage.enable".to_owned(), "false".to_owned())];
        self.expect_refusal(&bucket, RestoreParams { settings: untiered, ..params }, &|error| {
            *error == refusal
        })
        .await
    }

    /// Corrupts the newest metadata backup. A dry run must report it, and select the previous one.
    async fn skip_damaged_metadata(&mut self, lost: &LostCluster) -> Option<()> {
        let bucket = self.create_bucket("sim://lost", lost.objects.clone());
        bucket.corrupt(&lost.backup.name.to_string());
        let previous = bucket.backups().next()?.name;
        for skip_damaged in [false, true] {
            let dry_run = self.dry_run(&bucket, RestoreParams { skip_damaged, ..Default::default() }).await?;
            let selected = dry_run.selection.selected.backup.name;
            let is_correct = selected == previous
                && dry_run.selection.selected.unreadable.len() == 1
                && dry_run.verdict.is_ok() == skip_damaged;
            self.check("O87", is_correct, format_args!("a dry run takes {selected}: {:?}", dry_run.verdict))?;
        }
        Some(())
    }
}
