//! The steps that run `highwater backup` and `highwater restore`, and the checks of their results.

use super::StoreRun;
use crate::shared::tier::{StoredChunk, StoredManifest};
use crate::whole::store::SimBucket;
use crate::whole::workload::tiers::backup_commands::{self, Rejection};
use crate::whole::workload::tiers::{Interruption, Ledger, RestoreFailure, RestoreJob};
use bytes::Bytes;
use highwater_core::batch;
use highwater_core::ids::{TopicId, TopicPartition};
use highwater_core::sorted::SortedMap;
use highwater_core::tier::ManifestPointer;
use highwater_protocol::{ErrorCode, messages as wire};
use highwater_tier::backup::MetadataBackup;
use highwater_tier::control::{
    BackupControlReply, BackupControlRequest, BackupGaps, BackupOverview, BackupRequest, OwnershipReport,
};
use highwater_tier::names::TOPICS_PREFIX;
use highwater_tier::ownership::{MARKERS_PREFIX, marker_name};
use highwater_tier::restore::command::{
    CommittedRestore, DryRun, RestoreError, RestoreOutcome, RestoreParams,
};
use madsim::task::{JoinHandle, spawn_local};

/// The points at which an operator may interrupt a restore.
const INTERRUPTIONS: [Interruption; 4] = [
    Interruption::AfterPut(TOPICS_PREFIX),
    Interruption::AfterPut(MARKERS_PREFIX),
    Interruption::AfterPut("restores/"),
    Interruption::DuringCommit,
];

/// The time within which the controller has processed a request whose sender was killed.
const COMMIT_MS_MAX: u64 = 500;

/// The time within which a controller acquires the first lease of a generation.
const LEASE_ACQUISITION_MS_MAX: u64 = 1000;

pub(super) type RestoreResult = Result<RestoreOutcome, RestoreFailure>;

/// Returns the request for a backup of `ledger` that first checks the store for missing objects.
pub(super) fn audited_backup(ledger: &Ledger) -> BackupRequest {
    BackupRequest { topics: vec![ledger.topic.name.clone()], audit: true, ..BackupRequest::default() }
}

/// Returns the parameters that restore the topic `name` as `new_name`.
pub(super) fn topic_params(name: &str, new_name: &str) -> RestoreParams {
    RestoreParams { topic: Some(name.to_owned()), new_name: Some(new_name.to_owned()), ..Default::default() }
}

/// Reads the values of all records that `pointer` references. Returns `None` if an object is missing or damaged.
fn stored_values(
    bucket: &SimBucket,
    partition: TopicPartition,
    pointer: &ManifestPointer,
) -> Option<SortedMap<i64, Bytes>> {
    let objects = bucket.objects();
    let mut values = SortedMap::new();
    for entry in StoredManifest::read(&objects, partition, pointer).ok()?.chunks {
        for (_, bytes) in StoredChunk::read(&objects, partition, &entry).ok()?.batches {
            let records = batch::records(&bytes).ok()?.flatten();
            values.extend(records.map(|record| (record.offset.0, record.value.unwrap_or_default())));
        }
    }
    Some(values)
}

impl StoreRun<'_> {
    pub(super) async fn command(
        &mut self,
        command: BackupControlRequest,
    ) -> Option<Result<BackupControlReply, Rejection>> {
        let mut client = self.client();
        self.run_client(async move { backup_commands::run_command(&mut client, &command).await }).await
    }

    /// Runs `highwater backup status`.
    pub(super) async fn status(&mut self) -> Option<BackupOverview> {
        match self.command(BackupControlRequest::Status).await? {
            Ok(BackupControlReply::Status(status)) => Some(status),
            other => self.fail("O88", format_args!("`backup status` receives {other:?}")),
        }
    }

    /// Runs `highwater backup now`, and returns what the backup lacks.
    pub(super) async fn back_up(&mut self, request: BackupRequest) -> Option<BackupGaps> {
        let request = BackupRequest { id: self.rng.next_u64(), ..request };
        match self.command(BackupControlRequest::BackUp(request)).await? {
            Ok(BackupControlReply::BackedUp(gaps)) => Some(gaps),
            other => self.fail("O88", format_args!("`backup now` receives {other:?}")),
        }
    }

    /// Runs `highwater backup now` for a ledger without transactions, and checks that the backup is complete.
    pub(super) async fn expect_backup(&mut self, ledger: &Ledger) -> Option<MetadataBackup> {
        self.expect_backup_in(&self.bucket(), ledger, audited_backup(ledger)).await
    }

    /// Sends `request`, and checks that the newest backup in `bucket` then has all records of `ledger`, and that
    /// the cluster reports this (O88). Returns that backup.
    pub(super) async fn expect_backup_in(
        &mut self,
        bucket: &SimBucket,
        ledger: &Ledger,
        request: BackupRequest,
    ) -> Option<MetadataBackup> {
        let gaps = self.back_up(request).await?;
        self.check("O88", gaps == BackupGaps::default(), format_args!("the backup lacks {gaps:?}"))?;
        let backup = self.expect_stored(bucket, ledger)?;
        let pointer = backup.image.pointer(ledger.partition())?;
        let mut status = self.status().await?;
        status.retain_topics(|name| name == ledger.topic.name);
        let ends = [Some((pointer.end, pointer.uploaded_at))];
        let is_topic_correct = matches!(&status.topics[..], [topic]
            if topic.is_upload_enabled && topic.backup_ends == ends && topic.uploaded_ends == ends);
        let is_correct = is_topic_correct
            && status.may_write
            && status.url == bucket.url
            && status.backups.contains(&backup.name)
            && status.missing.is_empty();
        self.check(
            "O88",
            is_correct,
            format_args!("{} has {ends:?}, but the status is {status:?}", backup.name),
        )?;
        Some(backup)
    }

    /// Checks that the newest backup in `bucket` has all records of `ledger` (O88), and returns it.
    pub(super) fn expect_stored(&self, bucket: &SimBucket, ledger: &Ledger) -> Option<MetadataBackup> {
        let Some(backup) = bucket.backups().next() else {
            return self.fail("O88", "the store has no backup");
        };
        let pointer = backup.image.pointer(ledger.partition());
        let difference = match pointer.and_then(|pointer| stored_values(bucket, ledger.partition(), pointer))
        {
            Some(values) => ledger.find_difference(&values, &(0..0)),
            None => Some(format!("the objects of {pointer:?} are missing or damaged")),
        };
        match difference {
            Some(difference) => self.fail("O88", format_args!("in the backup {}: {difference}", backup.name)),
            None => Some(backup),
        }
    }

    /// Checks that a cluster which has lost its store says so, and refuses to rely on the store (O86).
    pub(super) async fn expect_backups_refused(&mut self) -> Option<()> {
        let status = self.status().await?;
        let is_reported = !status.may_write && status.fault.is_some();
        self.check(
            "O86",
            is_reported,
            format_args!("the cluster has lost its store, but reports {status:?}"),
        )?;
        let request = BackupRequest { id: self.rng.next_u64(), ..BackupRequest::default() };
        let reply = self.command(BackupControlRequest::BackUp(request)).await?;
        self.check("O86", reply.is_err(), format_args!("`backup now` on a lost store receives {reply:?}"))?;
        self.expect_tiering_refused().await
    }

    /// Checks that the cluster creates no tiered topic (O86).
    pub(super) async fn expect_tiering_refused(&mut self) -> Option<()> {
        let setting =
            wire::CreatableTopicConfig { name: "remote.storage.enable".into(), value: Some("true".into()) };
        let topic = wire::CreatableTopic {
            name: "never-tiered".into(),
            num_partitions: 1,
            replication_factor: 1,
            configs: vec![setting],
            ..Default::default()
        };
        let request =
            wire::CreateTopicsRequest { topics: vec![topic], timeout_ms: 2000, ..Default::default() };
        let code = self.send(request).await?.topics.pop()?.error_code;
        let description = format_args!("a tiered topic without a usable store receives {code}");
        self.check("O86", code == ErrorCode::InvalidConfig, description)
    }

    /// Runs `highwater backup reclaim`, with `--execute` if `execute` is set.
    pub(super) async fn reclaim(
        &mut self,
        expected_generation: Option<u32>,
        execute: bool,
    ) -> Option<OwnershipReport> {
        match self.command(BackupControlRequest::Reclaim { expected_generation, execute }).await? {
            Ok(BackupControlReply::Owner(report)) => Some(report),
            other => self.fail("O88", format_args!("`backup reclaim` receives {other:?}")),
        }
    }

    /// Takes back a store whose newest marker has the generation `current`, and checks each reply (O88).
    /// `next` is the generation that the cluster must acquire. Returns the report of the dry run.
    pub(super) async fn expect_reclaim(
        &mut self,
        current: Option<u32>,
        next: u32,
    ) -> Option<OwnershipReport> {
        let report = self.reclaim(current, false).await?;
        let generation = report.marker.as_ref().map(|(generation, _)| *generation);
        let is_offered = !report.is_owned && !report.is_unrelated && generation == current;
        self.check(
            "O88",
            is_offered,
            format_args!("a store that can be reclaimed is reported as {report:?}"),
        )?;
        let outdated = self.reclaim(Some(next + 1), true).await?;
        let is_unchanged = !outdated.is_owned && !self.bucket().contains(&marker_name(next));
        self.check("O88", is_unchanged, "a dry run or an outdated request has reclaimed the store")?;

        let cluster_id = self.cluster.newest_image()?.cluster_id()?.to_owned();
        let expected = OwnershipReport {
            marker: Some((next, cluster_id)),
            is_owned: true,
            ..OwnershipReport::default()
        };
        let reply = self.reclaim(current, true).await?;
        self.check("O88", reply == expected, format_args!("reclaiming yields {reply:?}, not {expected:?}"))?;
        // While the controller acquires the new lease, a request may compare it with metadata that predate it.
        self.cluster.run_for(LEASE_ACQUISITION_MS_MAX).await;
        let reply = self.reclaim(Some(next), true).await?;
        self.check("O88", reply == expected, format_args!("the owner reclaims its store again: {reply:?}"))?;
        Some(report)
    }

    /// Starts `highwater restore` on the clients' host.
    pub(super) fn spawn_restore(&mut self, job: &RestoreJob) -> JoinHandle<Option<RestoreResult>> {
        self.cluster.world.record_key_event(format_args!("restore {:?} {:?}", job.params, job.interruptions));
        let client = self.client();
        let mut job = job.clone();
        job.target_support = self.target_support;
        // The future is not `Send`, because the command runs on a single thread.
        self.clients.spawn(async move {
            let command = spawn_local(job.run(client));
            command.await.ok()
        })
    }

    /// Runs `highwater restore`.
    pub(super) async fn restore(&mut self, job: &RestoreJob) -> Option<RestoreResult> {
        let command = self.spawn_restore(job);
        let result = self.cluster.await_task(command).await??;
        if let Err(failure) = &result {
            self.cluster.world.record_key_event(format_args!("the restore fails: {failure:?}"));
        }
        Some(result)
    }

    /// Runs `highwater restore --dry-run`, which must produce a plan and write nothing (O87).
    pub(super) async fn dry_run(&mut self, source: &SimBucket, params: RestoreParams) -> Option<DryRun> {
        let client = self.client();
        let job = RestoreJob::new(source, params);
        let monitor = job.source_monitor.clone();
        let running = async move {
            let command = spawn_local(job.dry_run(client));
            command.await.ok()
        };
        let result = self.run_client(running).await?;
        let write = monitor.find_write(|_| true);
        self.check("O87", write.is_none(), format_args!("a dry run sent {write:?}"))?;
        result.map_or_else(|error| self.fail("O87", format_args!("a dry run fails: {error:?}")), Some)
    }

    /// Runs a restore that must commit.
    pub(super) async fn expect_restore(&mut self, job: &RestoreJob) -> Option<CommittedRestore> {
        match self.restore(job).await? {
            Ok(RestoreOutcome::Restored(restore)) => Some(*restore),
            other => self.fail("O87", format_args!("{:?} ends in {other:?}", job.params)),
        }
    }

    /// Runs `job` until some of `INTERRUPTIONS`, and pauses for at most `pause_ms_max` after each.
    pub(super) async fn interrupt_restore(&mut self, job: &RestoreJob, pause_ms_max: u64) -> Option<()> {
        for interruption in INTERRUPTIONS {
            if self.rng.happens(500) {
                continue;
            }
            let mut job = job.clone();
            job.interruptions.push(interruption);
            let _ = self.restore(&job).await?;
            let pause_ms_min = if interruption == Interruption::DuringCommit { COMMIT_MS_MAX } else { 0 };
            self.cluster.run_for(pause_ms_min + self.rng.within(0, pause_ms_max)).await;
            // Garbage collection would take a backup of the empty cluster as proof that nothing is needed.
            let image = self.cluster.newest_image()?;
            let own = self.bucket().backups().next().filter(|it| it.image.cluster_id() == image.cluster_id());
            let early = own.map(|it| it.name).filter(|name| name.generation > image.restored_generation());
            self.check(
                "O87",
                early.is_none(),
                format_args!("{early:?} was written before the restore ended"),
            )?;
        }
        Some(())
    }

    /// Checks that repeating a completed restore succeeds without a change (O87).
    pub(super) async fn expect_restored_before(
        &mut self,
        source: &SimBucket,
        params: RestoreParams,
    ) -> Option<()> {
        match self.restore_without_effect(source, params).await? {
            Ok(RestoreOutcome::RestoredBefore { .. }) => Some(()),
            other => self.fail("O87", format_args!("a repeated restore ends in {other:?}")),
        }
    }

    /// Checks that the command refuses a restore for the expected reason, and changes nothing (O87).
    pub(super) async fn expect_refusal(
        &mut self,
        source: &SimBucket,
        params: RestoreParams,
        is_expected: &dyn Fn(&RestoreError) -> bool,
    ) -> Option<()> {
        match self.restore_without_effect(source, params.clone()).await? {
            Err(RestoreFailure::Refused(error)) if is_expected(&error) => Some(()),
            other => self.fail("O87", format_args!("{params:?} must be refused, but ends in {other:?}")),
        }
    }

    /// Checks that the controller rejects a restore with `code`, and that nothing changes (O87). Returns the
    /// controller's message.
    pub(super) async fn expect_rejection(
        &mut self,
        source: &SimBucket,
        params: RestoreParams,
        code: ErrorCode,
    ) -> Option<String> {
        match self.restore_without_effect(source, params).await? {
            Err(RestoreFailure::Rejected(rejection)) if rejection.code == code => Some(rejection.message),
            other => self.fail("O87", format_args!("a restore must fail with {code}, but ends in {other:?}")),
        }
    }

    async fn restore_without_effect(
        &mut self,
        source: &SimBucket,
        params: RestoreParams,
    ) -> Option<RestoreResult> {
        let job = RestoreJob::new(source, params);
        let before = self.restored_state()?;
        let result = self.restore(&job).await?;
        // A copy finds damage only after it has written other objects, which nothing references.
        let has_copied = matches!(result, Err(RestoreFailure::Refused(RestoreError::LossDuringCopy(_))));
        let write =
            if has_copied { job.source_monitor.find_write(|_| true) } else { job.find_write(|_| true) };
        let is_unchanged = write.is_none() && self.restored_state()? == before;
        let description =
            format_args!("{:?} must change nothing, but ends in {result:?} after {write:?}", job.params);
        self.check("O87", is_unchanged, description)?;
        Some(result)
    }

    /// Returns what a restore changes in the metadata: the generation, and the user topics.
    pub(super) fn restored_state(&self) -> Option<(u32, Vec<TopicId>)> {
        let image = self.cluster.newest_image()?;
        let topics = image.topics().filter(|topic| !topic.is_internal()).map(|topic| topic.id);
        Some((image.restored_generation(), topics.collect()))
    }
}
