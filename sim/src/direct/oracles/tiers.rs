//! The oracles for runs with an object store (O13 and O70 to O75). They check that records are deleted only
//! when allowed, that the uploaded objects and backups match the committed log, and that uploads and garbage
//! collection finish. [`super::probes`] checks the reads.
//!
//! A partition's manifest lists its uploaded objects (chunks). Its manifest pointer, in the metadata, names the
//! current manifest and the range of uploaded offsets.

use super::oracle_state::{OracleFailure, OracleState, PartitionModel};
use crate::direct::node::cell::SimPartitionCell;
use crate::direct::node::sim_log::prefix_hash;
use crate::direct::world::SimWorld;
use crate::shared::check::producers::ProducerModel;
use crate::shared::tier::{
    BucketAudit, BucketObjects, ChunkHistory, StoredChunk, StoredManifest, check_no_garbage, check_restore,
};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::retention::{RetentionLimits, SegmentSummary};
use highwater_core::sorted::SortedMap;
use highwater_core::tier::ManifestPointer;
use highwater_core::time::Timestamp;
use highwater_tier::backup::{self, BackupName};
use highwater_tier::upload::UploaderContext;
use std::time::Duration;

/// The oracles' model of the object store: its verified contents, its metadata backups and the progress of
/// garbage collection.
#[derive(Debug, Default)]
pub(crate) struct TieringOracle {
    audit: BucketAudit,
    /// Every metadata backup that a controller has started to write.
    pub(crate) backups: Vec<BackupName>,
    /// The latest cutoff time that any garbage collection of the object store has used, or `None` before the
    /// first. Backups up to this time may count as older than the deletion delay.
    collection_cutoff: Option<Timestamp>,
    /// The end of each partition's committed records at the time when fault injection ended. The records before
    /// it must eventually be uploaded.
    ends_after_faults: SortedMap<TopicPartition, Offset>,
}

impl TieringOracle {
    pub(crate) fn record_collection_cutoff(&mut self, time: Timestamp) {
        self.collection_cutoff = self.collection_cutoff.max(Some(time));
    }

    /// Whether `backup` must remain intact, which is the case until a later backup is older than the deletion
    /// delay.
    fn must_retain(&self, backup: BackupName) -> bool {
        !self.backups.iter().any(|later| *later > backup && Some(later.time) <= self.collection_cutoff)
    }
}

impl OracleState {
    /// Returns the committed batches of a partition. Returns `None` if the oracles are disabled, the partition
    /// may lose records, or it is not tracked, as after its topic was deleted.
    pub(crate) fn committed_history(&self, partition: TopicPartition) -> Option<ChunkHistory<'_>> {
        self.partition(partition)
            .filter(|partition_model| self.is_checking && !partition_model.may_lose_records)
            .map(PartitionModel::history)
    }

    /// Checks O71 when a leader proposes `pointer`, a new range of uploaded records for the metadata. The range
    /// may drop records at its start only if retention or an admin client's deletion allows it, or if tiering
    /// is being disabled with deletion of the remote data. Also records that the dropped records may now
    /// disappear. Skips the check for a partition that may lose records.
    pub(crate) fn check_pointer_proposal(
        &mut self,
        context: &UploaderContext<'_>,
        pointer: &ManifestPointer,
    ) {
        let UploaderContext { replica, log, settings, ageing_time, .. } = *context;
        let is_checking = self.is_checking;
        let Some(partition_model) = self.partitions.get_mut(&replica.partition()) else { return };
        let before = replica.pointer();
        if before.is_tiered() && !pointer.is_tiered() && settings.delete_remote_data {
            partition_model.log_start = partition_model.log_start.max(before.end);
        }
        let allowed = partition_model.log_start;
        partition_model.log_start = allowed.max(pointer.start);
        if pointer.start <= allowed || partition_model.may_lose_records || !is_checking {
            return;
        }
        let history = partition_model.history();
        let last_deleted_timestamp =
            history.batches_from(pointer.start.plus(-1)).first().map(|batch| batch.header.max_timestamp);
        let is_too_old = last_deleted_timestamp
            .zip(settings.retention.age_ms_max)
            .is_some_and(|(at, ms)| ageing_time.ms_since(at) > ms);
        let stored = history
            .batches_in_range(pointer.start, pointer.end)
            .iter()
            .map(|batch| batch.header.size_bytes() as u64);
        let remaining_bytes = stored.sum::<u64>() + log.bytes_from(pointer.end);
        let is_too_large = settings.retention.size_bytes_max.is_some_and(|bytes| remaining_bytes >= bytes);
        if !is_too_old && !is_too_large {
            let description = format!(
                "{}: records from offset {allowed} on must be retained, but a leader proposes {pointer:?}",
                partition_model.name
            );
            self.report_violation("O71", description);
        }
    }

    /// Checks O71 when a node has deleted its local records before `to`: they must be in the object store, or
    /// before the log start offset.
    pub(crate) fn check_local_deletion(&mut self, partition: TopicPartition, node: usize, to: Offset) {
        let Some(partition_model) = self.partition(partition) else { return };
        let pointer = self.image.pointer(partition).filter(|pointer| pointer.is_tiered());
        let uploaded = pointer.map_or(Offset::ZERO, |pointer| pointer.end);
        if to > uploaded.max(partition_model.log_start) {
            let (name, node) = (partition_model.name.clone(), node + 1);
            self.report_violation(
                "O71",
                format_args!("{name}: node {node} deletes up to {to}, but the store ends at {uploaded}"),
            );
        }
    }

    /// Records that a deletion of the records before `before` was acknowledged, and checks O13: the uploaded
    /// range in the metadata (the manifest pointer) must not start earlier, because a recreated replica learns
    /// its log start offset only from there. Skips partitions that may lose records.
    pub(crate) fn record_deletion(&mut self, partition: TopicPartition, before: Offset) {
        let Some(partition_model) =
            self.partitions.get_mut(&partition).filter(|partition_model| !partition_model.may_lose_records)
        else {
            return;
        };
        partition_model.deleted_before = partition_model.deleted_before.max(before);
        if let Some(pointer) = self
            .image
            .pointer(partition)
            .filter(|candidate| candidate.is_tiered() && candidate.start < before)
        {
            let description = format!(
                "{}: records before {before} count as deleted, but the store starts at {}",
                partition_model.name, pointer.start
            );
            self.report_violation("O13", description);
        }
    }

    /// Checks that the objects to which each partition's manifest pointer in the newest metadata refers exist
    /// and match the committed log (O70, O72). `before` is the previous metadata image.
    pub(crate) fn check_pointers(&mut self, objects: &BucketObjects, before: &MetadataImage) {
        let image = self.image.clone();
        self.tiering.audit.retain(&image);
        for (partition, pointer) in image.pointers() {
            if let Err((oracle, description)) = self.check_pointer(objects, before, partition, pointer) {
                self.report_violation(oracle, format!("{}: {description}", self.name_of(partition)));
            }
        }
    }

    fn check_pointer(
        &mut self,
        objects: &BucketObjects,
        before: &MetadataImage,
        partition: TopicPartition,
        pointer: &ManifestPointer,
    ) -> Result<(), OracleFailure> {
        let Some(partition_model) = self.partitions.get_mut(&partition) else { return Ok(()) };
        let history = (!partition_model.may_lose_records).then(|| partition_model.history());
        let Some(manifest) = self.tiering.audit.check_pointer(objects, partition, pointer, history)? else {
            return Ok(());
        };
        // Garbage collection deletes a deposed leader's uploads, and the next leader may have different
        // records.
        let new_manifest = pointer.manifest.filter(|id| id.version == pointer.version);
        if let Some((id, state)) = new_manifest.zip(before.partition(partition))
            && id.leader_epoch < state.leader_epoch
        {
            let (old, new) = (id.leader_epoch, state.leader_epoch);
            return Err((
                "O72",
                format!("in epoch {new} the controller accepts a manifest from the leader of epoch {old}"),
            ));
        }
        if !pointer.is_tiered() {
            partition_model.chunk_hashes.clear();
            return Ok(());
        }
        partition_model
            .check_chunk_continuity(objects, partition, &manifest)
            .map_err(|description| ("O72", description))
    }
}

impl PartitionModel {
    /// Checks that the uploaded objects (chunks) in `manifest` do not mix records from diverging logs. The hash
    /// of the previous chunk, extended with a new chunk's batches, must equal the hash of the replica log that
    /// contained those batches. Records the hash at the end of each new chunk. This check also works for
    /// partitions without a reliable committed history.
    fn check_chunk_continuity(
        &mut self,
        objects: &BucketObjects,
        partition: TopicPartition,
        manifest: &StoredManifest,
    ) -> Result<(), String> {
        for entry in &manifest.chunks {
            if self.chunk_hashes.contains_key(&entry.end) {
                continue;
            }
            let chunk = StoredChunk::read(objects, partition, entry)?;
            let Some((last, _)) = chunk.batches.last() else { continue };
            let appended_hash =
                self.appended_hash(last).ok_or_else(|| format!("no replica ever had {last:?}"))?;
            let continued_hash = self.chunk_hashes.get(&entry.start).map(|before| {
                chunk.batches.iter().fold(*before, |before, (header, _)| prefix_hash(before, header))
            });
            if continued_hash.is_some_and(|continued_hash| continued_hash != appended_hash)
                && !self.has_unknown_history
            {
                return Err(format!("{} is from a different log than the previous chunk", chunk.name));
            }
            self.chunk_hashes.insert(entry.end, appended_hash);
        }
        Ok(())
    }
}

/// Checks that a leader's log contains the same records as the object store (O72). For the newest leader of a
/// partition that cannot lose records, also checks its log start offset (O13, O70) and its epochs and producer
/// state (O74). Does nothing for a follower, or in a run without a store.
pub(crate) fn check_leader(oracle_state: &mut OracleState, cell: &SimPartitionCell) {
    let Some(partition_model) =
        oracle_state.partition(cell.id()).filter(|_| oracle_state.is_checking && cell.tier.is_some())
    else {
        return;
    };
    let Some(epoch) = cell.replica().leader_epoch() else { return };
    let is_newest = partition_model.state.as_ref().is_some_and(|state| state.leader_epoch <= epoch);
    let mut verdict = log_matches_store(partition_model, cell).map_err(|description| ("O72", description));
    if is_newest && !partition_model.may_lose_records {
        verdict = verdict.and_then(|()| log_start_is_valid(partition_model, cell)).and_then(|()| {
            cold_state_matches_history(partition_model, cell).map_err(|description| ("O74", description))
        });
    }
    if let Err((oracle, description)) = verdict {
        oracle_state.report_violation(
            oracle,
            format!("the leader of {} in epoch {epoch} {description}", partition_model.name),
        );
    }
}

/// Checks O72: the leader's log reaches the end of the object store and has the same records, because the store
/// is authoritative.
fn log_matches_store(partition_model: &PartitionModel, cell: &SimPartitionCell) -> Result<(), String> {
    let (pointer, log) = (cell.replica().pointer(), cell.log());
    if !pointer.is_tiered() {
        return Ok(());
    }
    if cell.storage.end_after_pending_append().max(cell.replica().next_offset()) < pointer.end {
        return Err(format!("ends at {}, but the store ends at {}", log.end(), pointer.end));
    }
    let can_compare =
        !partition_model.has_unknown_history && log.start() < pointer.end && pointer.end <= log.end();
    match partition_model.chunk_hashes.get(&pointer.end).filter(|_| can_compare) {
        Some(stored) if log.prefix_hash_at(pointer.end) != Some(*stored) => {
            Err(format!("differs from the store before offset {}", pointer.end))
        }
        _ => Ok(()),
    }
}

/// Checks a leader's log start offset: it must hide no record that was not deleted (O70), and expose no record
/// whose deletion was acknowledged (O13).
fn log_start_is_valid(
    partition_model: &PartitionModel,
    cell: &SimPartitionCell,
) -> Result<(), OracleFailure> {
    let start = cell.replica().log_start();
    if start > partition_model.log_start {
        return Err((
            "O70",
            format!("starts at {start}, and hides records from {} on", partition_model.log_start),
        ));
    }
    if start < partition_model.deleted_before {
        return Err((
            "O13",
            format!("starts at {start}, but records before {} were deleted", partition_model.deleted_before),
        ));
    }
    Ok(())
}

/// Checks O74: the leader's epochs and producer state match a replay of the log, including the records that are
/// only in the object store.
fn cold_state_matches_history(
    partition_model: &PartitionModel,
    cell: &SimPartitionCell,
) -> Result<(), String> {
    let replica = cell.replica();
    let (start, local_start) = (replica.log_start(), replica.local_start());
    if start == local_start || replica.next_offset() != cell.log().end() {
        return Ok(());
    }
    let mut producers = ProducerModel::default();
    for batch in partition_model.history().batches_in_range(start, local_start) {
        let header = &batch.header;
        let epoch = replica.epochs().epoch_of(header.base_offset.max(start));
        if epoch != Some(header.leader_epoch) {
            return Err(format!(
                "assigns offset {} to epoch {epoch:?}, not {}",
                header.base_offset, header.leader_epoch
            ));
        }
        if header.next_offset() <= local_start {
            producers.observe(header, batch.content);
        }
    }
    for stored in cell.log().batches().filter(|stored| stored.header().next_offset() > local_start) {
        producers.observe(stored.header(), stored.batch.content);
    }
    // The oracles track no committed history for a mirrored topic, so this partition is not a promoted mirror.
    producers.compare(replica.producers(), start, false)
}

impl SimWorld {
    /// Checks the objects that were deleted from the store since the last call (O72). None may be one that a
    /// partition still references through the metadata. None may be a backup that must be retained, unless its
    /// timestamp is in the future or the store has another backup of the same metadata.
    pub(crate) fn check_store_deletions(&mut self) {
        let Some(bucket) = &self.env.bucket else { return };
        let mut store = bucket.store.lock();
        store.advance(Duration::from_nanos(self.env.now));
        let now = self.env.true_clock().wall;
        let oracle_state = &mut self.env.oracle_state;
        for name in store.take_deleted() {
            oracle_state.check_result(oracle_state.tiering.audit.check_deletion(&name));
            let Some(backup) = BackupName::parse(&name) else { continue };
            // A controller with a slow clock writes the same metadata again, and treats the first copy as
            // misdated.
            let is_copy =
                |other: BackupName| (other.generation, other.offset) == (backup.generation, backup.offset);
            let has_copy = store.objects().keys().filter_map(|name| BackupName::parse(name)).any(is_copy);
            if oracle_state.tiering.must_retain(backup) && !backup.is_from_future(now) && !has_copy {
                oracle_state.report_violation(
                    "O72",
                    format_args!("{name} is deleted, but no later backup is older than the deletion delay"),
                );
            }
        }
    }

    /// Checks that the store has every object to which a retained backup refers (O72), and that a restore from
    /// the newest backup is correct (O75).
    pub(crate) fn check_backups(&mut self) {
        self.check_store_deletions();
        let Some(bucket) = self.env.bucket.as_ref().filter(|_| self.env.oracle_state.is_checking) else {
            return;
        };
        let store = bucket.store.lock();
        let now = self.env.true_clock().wall;
        let oracle_state = &mut self.env.oracle_state;
        let names: Vec<_> = store.objects().keys().filter_map(|name| BackupName::parse(name)).collect();
        for name in &names {
            if oracle_state.tiering.must_retain(*name) || names.last() == Some(name) {
                oracle_state.check("O72", check_backup_complete(store.objects(), *name));
            }
        }
        match check_restore(&store.copy(), now, |partition| oracle_state.committed_history(partition)) {
            Ok(has_backup) => self.env.totals.tier.restores += u64::from(has_backup),
            Err(description) => oracle_state.report_violation("O75", description),
        }
    }

    /// Ends the object store's faults, and records each partition's high watermark. All records before that
    /// offset must eventually be uploaded.
    pub(crate) fn end_store_faults(&mut self) {
        let Some(bucket) = &mut self.env.bucket else { return };
        bucket.end_faults();
        let OracleState { tiering, partitions, .. } = &mut self.env.oracle_state;
        tiering.ends_after_faults =
            partitions.iter().map(|(id, partition_model)| (*id, partition_model.high_watermark())).collect();
    }

    /// Checks that tiered storage has caught up after the faults (O73):
    ///
    /// - The records that were committed when the faults ended are uploaded, unless the topic's settings
    ///   disable or delay uploads.
    /// - The local logs are within their retention limits.
    /// - Garbage collection has deleted the unneeded objects from the time of the faults.
    pub(crate) fn check_store_settled(&self) -> Result<(), OracleFailure> {
        let Some(bucket) = &self.env.bucket else { return Ok(()) };
        for node in &self.nodes {
            for cell in node.cells() {
                let name = self.env.oracle_state.name_of(cell.id());
                self.check_upload_and_retention(cell, bucket.low_disks.contains(&node.index)).map_err(
                    |description| ("O73", format!("{name} on node {}: {description}", node.index + 1)),
                )?;
            }
        }
        let store = bucket.store.lock();
        let old =
            store.fault_phase_objects().ok_or(("O73", "a late request is still on its way".to_owned()))?;
        check_no_garbage(store.objects(), &self.env.oracle_state.image, old)
            .map_err(|description| ("O73", description))
    }

    fn check_upload_and_retention(&self, cell: &SimPartitionCell, is_disk_low: bool) -> Result<(), String> {
        let (replica, Some(tier)) = (cell.replica(), &cell.tier) else { return Ok(()) };
        let pointer = replica.pointer();
        // Groups keep committing offsets, so their topic is never uploaded to its end.
        let end_after_faults =
            self.env.oracle_state.tiering.ends_after_faults.get(&cell.id()).copied().unwrap_or_default();
        let due = end_after_faults.min(replica.high_watermark());
        // A leader that is low on disk space ignores the copy lag.
        let may_lag = tier.settings.copy_lag.is_some() && !(is_disk_low && replica.leader_epoch().is_some());
        if tier.settings.is_upload_enabled && !may_lag && due > pointer.end.max(replica.log_start()) {
            return Err(format!("records up to {due} are committed, but the store has {pointer:?}"));
        }
        let Some(mut limits) = tier.settings.local_retention else { return Ok(()) };
        if is_disk_low && pointer.is_tiered() {
            limits.size_bytes_max = Some(1);
        }
        let (segments, now) = (cell.log().segments.all(), self.env.true_clock().wall);
        // The copy lag depends on the leader's segments, and a follower's segments end at other offsets. The
        // leader is responsible for the upload.
        let waits_for_leader = tier.settings.copy_lag.is_some() && replica.leader_epoch().is_none();
        let bound = if waits_for_leader {
            pointer.end.min(replica.high_watermark())
        } else {
            replica.high_watermark()
        };
        let local_segments =
            &segments[segments.partition_point(|segment| segment.next_offset <= replica.local_start())..];
        let may_delete = local_segments.first().is_some_and(|oldest| oldest.next_offset <= bound);
        if may_delete && is_oldest_overdue(local_segments, limits, now) {
            return Err(format!(
                "the disk retains {segments:?} despite {limits:?}, and the store has {pointer:?}"
            ));
        }
        Ok(())
    }
}

/// Whether the retention limits allow deleting the oldest of `segments`. As in Kafka, size-based retention
/// leaves at least the byte limit in the log.
fn is_oldest_overdue(segments: &[SegmentSummary], limits: RetentionLimits, now: Timestamp) -> bool {
    let Some((oldest, later)) = segments.split_first() else { return false };
    let has_records = oldest.base_offset < oldest.next_offset;
    let is_too_old = limits.age_ms_max.is_some_and(|ms| now.ms_since(oldest.max_timestamp) > ms);
    let later_bytes: u64 = later.iter().map(|segment| segment.size_bytes).sum();
    let is_too_large = limits.size_bytes_max.is_some_and(|bytes| later_bytes >= bytes);
    has_records && (is_too_old || is_too_large)
}

/// Checks that the object store has every manifest and chunk to which the backup `name` refers.
fn check_backup_complete(objects: &BucketObjects, name: BackupName) -> Result<(), String> {
    let backup = backup::decode(name, &objects[&name.to_string()]).map_err(|error| error.to_string())?;
    for (partition, pointer) in backup.image.pointers() {
        let manifest = StoredManifest::read(objects, partition, pointer);
        manifest
            .and_then(|manifest| manifest.check_objects_exist(objects))
            .map_err(|description| format!("the backup {name} is retained, but {description}"))?;
    }
    Ok(())
}
