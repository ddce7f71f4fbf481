//! Selects the uploader's next job from the manifest pointer, the log and the settings.

use super::chunks::{UploadJob, UploadPlan};
use super::damage::is_at_damage;
use super::download::DownloadJob;
use super::expiry::{self, ExpiryJob};
use super::merge::MergeLimits;
use super::placeholders::{PlaceholderScanJob, covered_end};
use super::producer_snapshot::{ProducerSnapshotJob, ReplicaInputJob};
use super::proposal::{ProposalJob, VersionWriter};
use super::request::{has_all_uploaded_records, has_lost_uploaded_records_from};
use super::rewrite::{RewriteGoal, RewriteJob};
use super::{
    DISK_POLL_INTERVAL, JobBackoff, UploadOverrides, UploaderContext, UploaderJob, UploaderJobKind,
    UploaderWakeup, first_offset_to_upload,
};
use highwater_core::coordinator::internal_topics::SCHEMAS_TOPIC_ID;
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset};
use highwater_core::planted;
use highwater_core::random::SplitMix64;
use highwater_core::replica::{HighWatermarkStatus, Replica, ReplicaInput, ReplicaRole, RequiredDownload};
use highwater_core::retention::{RetentionLimits, plan_retention};
use highwater_core::tier::{ManifestPointer, PointerKind};
use highwater_core::time::{Instant, Now};
use std::time::Duration;

/// The interval at which a leader polls records that are not stable yet. No event wakes the uploader when the
/// last stable offset advances.
const STABLE_OFFSET_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Selects the next job of a partition's uploader: the first that is due and not backing off, in this order:
///
/// 1. Update the manifest pointer, the partition's tiering entry in the metadata.
/// 2. Bring the local replica in line with the store, for example by downloading records.
/// 3. Find or upload repaired records that the store lacks.
/// 4. Replace a lost chunk.
/// 5. Expire stored records.
/// 6. Merge small chunks.
/// 7. Upload records.
///
/// If there is no such job, or the replica is offline, returns `Err` with the time or log growth, if any, after
/// which the uploader should run again.
pub(super) fn choose(
    now: Now,
    context: &UploaderContext<'_>,
    backoffs: &[JobBackoff; UploaderJobKind::ALL.len()],
    overrides: &UploadOverrides,
    random: &mut SplitMix64,
) -> Result<(UploaderJobKind, Box<dyn UploaderJob>), UploaderWakeup> {
    let mut selector = JobSelector { now, context, overrides, wakeup: UploaderWakeup::default() };
    if matches!(context.replica.role(), ReplicaRole::Offline(_)) {
        return Err(selector.wakeup);
    }
    for kind in UploaderJobKind::ALL {
        let job = match kind {
            UploaderJobKind::UpdatePointer => selector.pointer_update_job(),
            UploaderJobKind::SyncReplica => selector.sync_replica_job(),
            UploaderJobKind::Backfill => selector.backfill_job(random),
            UploaderJobKind::Repair => selector.repair_job(random),
            UploaderJobKind::Merge => selector.merge_job(random),
            UploaderJobKind::Expire => selector.expiry_job(random),
            UploaderJobKind::Upload => selector.upload_job(random),
        };
        let Some(job) = job else { continue };
        let backoff_until = backoffs[kind as usize].until;
        if backoff_until <= now.mono {
            return Ok((kind, job));
        }
        selector.wake_at(backoff_until);
    }
    Err(selector.wakeup)
}

/// Evaluates which jobs are due, and accumulates the conditions on which the uploader should run again.
struct JobSelector<'a> {
    now: Now,
    context: &'a UploaderContext<'a>,
    overrides: &'a UploadOverrides,
    wakeup: UploaderWakeup,
}

impl JobSelector<'_> {
    fn wake_at(&mut self, at: Instant) {
        self.wakeup.until = Some(self.wakeup.until.map_or(at, |until| until.min(at)));
    }

    fn wake_soon(&mut self) {
        let delay = STABLE_OFFSET_POLL_INTERVAL.min(self.context.settings.interval).max(DISK_POLL_INTERVAL);
        self.wake_at(self.now.mono + delay);
    }

    /// Returns the leader epoch if this replica leads and knows its high watermark. If it leads but the high
    /// watermark is unknown, schedules the uploader to run again soon.
    fn settled_epoch(&mut self) -> Option<LeaderEpoch> {
        let ReplicaRole::Leader(leader) = self.context.replica.role() else { return None };
        if leader.high_watermark == HighWatermarkStatus::Unknown {
            self.wake_soon();
            return None;
        }
        Some(leader.leader_epoch)
    }

    /// Returns a job that proposes a new manifest pointer (the partition's tiering entry in the metadata)
    /// without writing any object, if this replica leads and such a change is due. The changes are: finishing a
    /// restore, dropping stored data that are no longer wanted, advancing the start offset, and converting a
    /// backup to tiered storage.
    fn pointer_update_job(&mut self) -> Option<Box<dyn UploaderJob>> {
        let UploaderContext { replica, settings, generation, .. } = *self.context;
        let (leader_epoch, pointer) = (replica.leader_epoch()?, *replica.pointer());
        let version = pointer.version + 1;
        let empty_pointer = |kind, start| ManifestPointer::empty(version, kind, start);
        let start = replica.log_start();
        let should_track_log_start = settings.is_tiered || pointer.is_tiered() || pointer.has_records();
        // A node that cannot reach its store may be misconfigured. That must not cause a backup to be dropped.
        let should_drop_backup = pointer.has_records() && !settings.retain_objects && generation.is_some();
        let next = match pointer.kind {
            PointerKind::Restoring if !self.have_electable_replicas_caught_up() => return None,
            PointerKind::Restoring => ManifestPointer { version, kind: PointerKind::Saved, ..pointer },
            PointerKind::Tiered
                if settings.delete_remote_data && self.have_electable_replicas_caught_up() =>
            {
                empty_pointer(PointerKind::Saved, replica.local_start())
            }
            PointerKind::Saved if should_drop_backup => empty_pointer(PointerKind::Saved, start),
            kind if should_track_log_start && start > pointer.start && start >= pointer.end => {
                empty_pointer(kind, start)
            }
            _ if should_track_log_start && start > pointer.start => {
                ManifestPointer { version, start, ..pointer }
            }
            PointerKind::Saved if self.can_convert_backup_to_tiered() => {
                ManifestPointer { version, kind: PointerKind::Tiered, ..pointer }
            }
            _ => return None,
        };
        Some(Box::new(ProposalJob::new(leader_epoch, next)))
    }

    /// Returns whether every replica that could be elected has caught up with the records in the object store.
    /// This requires that:
    ///
    /// - This replica leads, and the ISR has its minimum size.
    /// - Every ISR member has reached the end of the stored records or the start of this leader epoch,
    ///   whichever is lower.
    ///
    /// A leader that returns `false` schedules the uploader to run again soon.
    ///
    /// Until the replicas have caught up, only the manifest pointer in the metadata prevents an elected replica
    /// from assigning the stored offsets to different records.
    ///
    /// The high watermark cannot be used for this: a leader that has restarted its log knows it before any
    /// follower has fetched.
    fn have_electable_replicas_caught_up(&mut self) -> bool {
        let replica = self.context.replica;
        let ReplicaRole::Leader(leader) = replica.role() else { return false };
        let needed = replica.pointer().end.min(leader.epoch_start);
        let has_caught_up =
            |(broker, end): &(BrokerId, Offset)| *end >= needed && leader.maximal_isr().contains(broker);
        let is_isr_caught_up =
            leader.follower_ends().filter(has_caught_up).count() + 1 == leader.maximal_isr().len();
        // If the ISR is below its minimum size, replicas outside the ISR may be elected.
        let is_safe = is_isr_caught_up && leader.can_commit(replica.settings());
        if !is_safe {
            self.wake_soon();
        }
        is_safe
    }

    /// Returns whether the partition's existing backup in the store can become its tiered log, after which
    /// replicas may delete their local copies.
    ///
    /// Tiering must be enabled, the cluster must own the store, and this replica must lead and know its high
    /// watermark. The backup must have records, match the local log and be undamaged. If the log has been
    /// compacted, the backup must also end at the last stable offset; see [`UploadPlan::pointer_kind`].
    fn can_convert_backup_to_tiered(&mut self) -> bool {
        let UploaderContext { replica, settings, log, generation, .. } = *self.context;
        let pointer = replica.pointer();
        let is_tiering_enabled = settings.is_tiered && generation.is_some() && pointer.has_records();
        let ends_safely = !log.was_cleaned() || pointer.end == replica.last_stable_offset();
        let is_backup_intact = replica.matches_pointer() && !self.overrides.is_suspect(pointer);
        is_tiering_enabled && is_backup_intact && ends_safely && self.settled_epoch().is_some()
    }

    /// Returns a job that brings the replica in line with the data in the object store, if one is due. The job
    /// downloads a producer snapshot or records, advances the log start offset, or deletes uploaded segments
    /// from the local disk.
    fn sync_replica_job(&self) -> Option<Box<dyn UploaderJob>> {
        let replica = self.context.replica;
        let pointer = *replica.pointer();
        match replica.required_download() {
            Some(RequiredDownload::ProducerSnapshot) => {
                return Some(Box::new(ProducerSnapshotJob::new(replica, None)));
            }
            // The records are lost in the store too. Only a restore waits for an operator to put the objects
            // back.
            Some(RequiredDownload::Batches(_))
                if pointer.kind == PointerKind::Saved && self.overrides.is_broken(&pointer) =>
            {
                let empty_download = ReplicaInput::Downloaded { batches: Vec::new(), is_last: true };
                return Some(Box::new(ReplicaInputJob::new(replica, empty_download)));
            }
            Some(RequiredDownload::Batches(_)) => return Some(Box::new(DownloadJob::new(replica))),
            None => {}
        }
        let is_contiguous_with_disk = pointer.is_tiered() && replica.local_start() <= pointer.end;
        if is_contiguous_with_disk && pointer.start.min(replica.high_watermark()) > replica.log_start() {
            // When the pointer arrived, the high watermark prevented the log start offset from advancing.
            return Some(Box::new(ReplicaInputJob::new(replica, ReplicaInput::Pointer(pointer))));
        }
        let before = self.local_deletion_offset(self.overrides.placeholders.deletable_end(self.context))?;
        if replica.producer_snapshot_end().is_some_and(|end| end >= before) {
            return Some(Box::new(ReplicaInputJob::new(replica, ReplicaInput::DeleteLocal { before })));
        }
        Some(Box::new(ProducerSnapshotJob::new(replica, Some(before))))
    }

    /// Returns whether the log is tiered, and the store has an undamaged manifest of records that match it.
    fn has_usable_tier(&self) -> bool {
        let replica = self.context.replica;
        let pointer = replica.pointer();
        pointer.is_tiered()
            && pointer.has_records()
            && replica.matches_pointer()
            && !self.overrides.is_suspect(pointer)
    }

    /// Returns a job that scans the manifest for placeholders, or that uploads repaired records, if one is due.
    fn backfill_job(&mut self, random: &mut SplitMix64) -> Option<Box<dyn UploaderJob>> {
        let UploaderContext { replica, settings, .. } = *self.context;
        if !self.has_usable_tier() {
            return None;
        }
        let scan = &self.overrides.placeholders;
        let repaired = scan.first_repaired_range(self.context);
        let is_scan_due = if repaired.is_some() {
            scan.version != replica.pointer().version
        } else {
            self.must_extend_scan()
        };
        if is_scan_due {
            return Some(Box::new(PlaceholderScanJob::new(replica)));
        }
        let repaired = repaired?;
        // A chunk lists its aborted transactions, so their outcome must be known.
        if !settings.is_upload_enabled || repaired.end > replica.last_stable_offset() {
            return None;
        }
        Some(Box::new(RewriteJob::new(
            self.context,
            self.new_writer(random)?,
            RewriteGoal::Backfill(repaired),
        )))
    }

    fn repair_job(&mut self, random: &mut SplitMix64) -> Option<Box<dyn UploaderJob>> {
        let goal = self.overrides.repair.next_goal(self.context.replica.pointer())?;
        let writer = self.new_rewriter(random)?;
        Some(Box::new(RewriteJob::new(self.context, writer, goal)))
    }

    fn merge_job(&mut self, random: &mut SplitMix64) -> Option<Box<dyn UploaderJob>> {
        if !self.overrides.merges.is_due() || self.overrides.is_suspect(self.context.replica.pointer()) {
            return None;
        }
        let writer = self.new_rewriter(random)?;
        Some(Box::new(RewriteJob::new(
            self.context,
            writer,
            RewriteGoal::Merge(MergeLimits::from_context(self.context)),
        )))
    }

    /// Returns a writer if this replica may replace stored chunks with its own records. It must know the outcome of
    /// their transactions, which a new leader may not.
    fn new_rewriter(&mut self, random: &mut SplitMix64) -> Option<VersionWriter> {
        let UploaderContext { replica, settings, .. } = *self.context;
        if !settings.is_upload_enabled || !replica.pointer().has_records() || !replica.matches_pointer() {
            return None;
        }
        let writer = self.new_writer(random)?;
        if replica.last_stable_offset() < replica.pointer().end {
            self.wake_soon();
            return None;
        }
        Some(writer)
    }

    /// Returns whether local retention waits for a scan for placeholders, or this leader has not yet scanned the offsets
    /// that were uploaded before its process started.
    fn must_extend_scan(&self) -> bool {
        let replica = self.context.replica;
        let scanned_end = self.overrides.placeholders.end.max(replica.local_start());
        if scanned_end >= covered_end(replica) {
            return false;
        }
        let may_be_repaired = self.overrides.initial_uploaded_end.is_some_and(|end| scanned_end < end);
        (may_be_repaired && replica.leader_epoch().is_some())
            || self.local_deletion_offset(covered_end(replica)).is_some_and(|before| before > scanned_end)
    }

    /// Returns the offset, at most `limit`, before which local retention allows uploaded segments to be deleted, or
    /// `None` if no segment can be deleted. On a nearly full disk, all uploaded segments except the active one qualify,
    /// regardless of the retention limits.
    fn local_deletion_offset(&self, limit: Offset) -> Option<Offset> {
        let UploaderContext { replica, settings, log, ageing_time, is_disk_nearly_full, .. } = *self.context;
        let mut limits = settings.local_retention?;
        if !self.has_usable_tier() || limit <= replica.local_start() {
            return None;
        }
        if is_disk_nearly_full {
            // Delete every uploaded segment except the active one.
            limits.size_bytes_max = Some(1);
        }
        let bound = covered_end(replica).min(limit);
        let new_local_start =
            plan_retention(&log.segments(), replica.local_start(), bound, ageing_time, limits)?.log_start;
        (new_local_start > replica.local_start()).then_some(new_local_start)
    }

    fn new_writer(&mut self, random: &mut SplitMix64) -> Option<VersionWriter> {
        let UploaderContext { replica, generation, metadata_offset, .. } = *self.context;
        let generation = generation.filter(|_| replica.pointer().kind != PointerKind::Restoring)?;
        let leader_epoch = self.settled_epoch()?;
        Some(VersionWriter::new(replica, generation, leader_epoch, metadata_offset, random.next_u64()))
    }

    fn expiry_job(&mut self, random: &mut SplitMix64) -> Option<Box<dyn UploaderJob>> {
        self.context.replica.leader_epoch()?;
        let limits = expiry::ExpiryLimits::from_context(self.context)?;
        if !limits.is_oldest_expired(self.context.replica.pointer()) {
            return None;
        }
        Some(Box::new(ExpiryJob::new(self.new_writer(random)?, limits)))
    }

    fn upload_job(&mut self, random: &mut SplitMix64) -> Option<Box<dyn UploaderJob>> {
        let UploaderContext { replica, settings, log, .. } = *self.context;
        let pointer = *replica.pointer();
        if !settings.is_upload_enabled {
            return None;
        }
        let writer = self.new_writer(random)?;
        let until = planted!(UploadBelowStable, replica.high_watermark(), replica.last_stable_offset());
        let is_abandoned = self.overrides.repair.is_abandoned(&pointer);
        let has_all_records = has_all_uploaded_records(replica) || is_abandoned;
        let should_repair = (self.overrides.is_broken(&pointer) || self.overrides.repair.needs_full_upload())
            && has_all_records
            && until >= pointer.end.min(replica.log_end());
        if should_repair || (pointer.has_records() && !pointer.is_tiered() && self.is_backup_outdated()) {
            let mut plan = UploadPlan::full(self.context, until);
            plan.preserve_uploaded = should_repair && !is_abandoned;
            let mut job = UploadJob::new(self.now, self.context, writer, plan);
            if let Some(predecessor) = self.overrides.repair.usable_predecessor(replica) {
                job.resume_from(predecessor);
            }
            return Some(Box::new(job));
        }
        let (from, until) = (
            first_offset_to_upload(replica),
            until.min(self.copy_lag_bound().max(self.overrides.flush_until)),
        );
        if pointer.has_records() && from != pointer.end {
            // The log start offset has passed the pointer's end, so the pointer must be updated first.
            return None;
        }
        let ready_bytes =
            if from < until { log.bytes_from(from).saturating_sub(log.bytes_from(until)) } else { 0 };
        if !self.is_upload_due(from, until, ready_bytes) {
            return None;
        }
        let plan = UploadPlan::incremental(self.context, from, until);
        Some(Box::new(UploadJob::new(self.now, self.context, writer, plan)))
    }

    /// Returns whether the partition's backup must be replaced by a full upload: it has diverged from the log,
    /// or is more than twice as large as the same range after compaction.
    ///
    /// Returns `false` if local disk damage may explain the difference. The size rule does not apply while the
    /// backup still has an expired chunk.
    fn is_backup_outdated(&self) -> bool {
        let UploaderContext { replica, log, .. } = *self.context;
        let pointer = replica.pointer();
        if !replica.matches_pointer() {
            // The epoch of the last uploaded record may have been lost with that record. The backup is then the
            // only copy.
            return !has_lost_uploaded_records_from(replica, pointer.end.plus(-1));
        }
        if has_lost_uploaded_records_from(replica, replica.log_start()) {
            return false;
        }
        // Chunks before the start offset would distort the comparison, so wait until expiry has removed them.
        let has_expired_chunk = pointer.oldest.end <= pointer.start;
        let retained_bytes =
            || log.bytes_from(replica.local_start()).saturating_sub(log.bytes_from(pointer.end));
        log.was_cleaned() && !has_expired_chunk && pointer.bytes > 2 * retained_bytes()
    }

    /// Returns the offset up to which `remote.copy.lag.*` allows records to be uploaded. Returns the log's next
    /// offset if no lag is configured, the disk is nearly full, or the log has been compacted.
    fn copy_lag_bound(&self) -> Offset {
        let UploaderContext { replica, settings, log, ageing_time, is_disk_nearly_full, .. } = *self.context;
        let is_lag_applicable = |_: &RetentionLimits| !is_disk_nearly_full && !log.was_cleaned();
        let Some(limits) = settings.copy_lag.filter(is_lag_applicable) else { return replica.next_offset() };
        let (start, bound) = (replica.local_start(), replica.high_watermark());
        plan_retention(&log.segments(), start, bound, ageing_time, limits)
            .map_or(start, |deletion| deletion.log_start)
    }

    /// Returns whether to upload the `ready_bytes` bytes between `from` and `until` now. There must be some,
    /// and one of the following must hold: they fill a chunk, their segment is closed, the upload interval has
    /// elapsed, damage has interrupted the previous upload, or an explicit request, the copy lag or local
    /// retention calls for the upload.
    ///
    /// Otherwise records when the uploader should run again, unless it only waits for the copy lag.
    fn is_upload_due(&mut self, from: Offset, until: Offset, ready_bytes: u64) -> bool {
        let UploaderContext { replica, settings, log, .. } = *self.context;
        let chunk_bytes = settings.chunk_bytes as u64;
        if ready_bytes == 0 {
            if from < replica.log_end() && settings.copy_lag.is_none() {
                self.wake_soon();
                self.wakeup.after_bytes = Some(chunk_bytes);
            } else if settings.copy_lag.is_none() {
                self.wakeup.after_bytes = Some(1);
            }
            return false;
        }
        // The active segment starts where the last closed segment ends.
        let active_segment_start = log.segments().last().map_or(from, |active| active.base_offset);
        // Upload schemas without delay, because a restored record cannot be read without its schema.
        let has_schemas = replica.partition().topic_id == SCHEMAS_TOPIC_ID;
        let interval = if has_schemas { Duration::ZERO } else { settings.interval };
        let remaining_wait = time_to_upload(replica, interval, self.now);
        let has_closed_segment = from < active_segment_start && active_segment_start <= until;
        let is_upload_forced = settings.copy_lag.is_some()
            || from < self.overrides.flush_until
            || is_at_damage(replica, from)
            || self.is_past_local_retention(from);
        if ready_bytes >= chunk_bytes || has_closed_segment || remaining_wait.is_zero() || is_upload_forced {
            return true;
        }
        self.wake_at(self.now.mono + remaining_wait);
        if active_segment_start > until {
            self.wake_soon();
        }
        // The last stable offset trails the log end, so using the exact remainder would wake the uploader for
        // every batch.
        self.wakeup.after_bytes = Some((chunk_bytes - ready_bytes).max(chunk_bytes / 8));
        false
    }

    /// Returns whether local retention would delete records at or after `from` if they were uploaded.
    fn is_past_local_retention(&self, from: Offset) -> bool {
        let UploaderContext { replica, settings, log, ageing_time, .. } = *self.context;
        let Some(limits) = settings.local_retention else { return false };
        let (start, bound) = (replica.local_start(), replica.last_stable_offset());
        plan_retention(&log.segments(), start, bound, ageing_time, limits)
            .is_some_and(|deletion| deletion.log_start > from)
    }
}

/// Returns how much longer new records wait to be batched into a chunk; zero if the store has no records of the
/// partition. The time of the last upload is in the metadata, so a new leader does not restart the interval.
fn time_to_upload(replica: &Replica, interval: Duration, now: Now) -> Duration {
    let pointer = replica.pointer();
    if !pointer.has_records() {
        return Duration::ZERO;
    }
    // A clock that was set back must not delay the upload.
    let since = u64::try_from(now.wall.ms_since(pointer.uploaded_at)).map_or(interval, Duration::from_millis);
    interval.saturating_sub(since)
}
