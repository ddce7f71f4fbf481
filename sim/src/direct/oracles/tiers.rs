//! The oracles for runs with an object store: O13 and O70 to O75. [`super::probes`] checks the reads.

use super::truth::{Complaint, PartitionTruth, Truth};
use crate::direct::node::cell::Cell;
use crate::direct::node::store::chain;
use crate::direct::world::World;
use crate::shared::check::producers::ProducerModel;
use crate::shared::tier::{Audit, Ledger, Objects, StoredList, StoredPiece, leftovers, restore_is_sound};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::retention::{RetentionLimits, SegmentSummary};
use highwater_core::sorted::SortedMap;
use highwater_core::tier::Pointer;
use highwater_core::time::Timestamp;
use highwater_tier::backup::{self, BackupName};
use highwater_tier::upload::Local;
use std::time::Duration;

/// The ground truth about the object store: its audited contents, its backups and the progress of garbage
/// collection.
#[derive(Debug, Default)]
pub(crate) struct Tiers {
    audit: Audit,
    /// Every metadata backup that a controller has started to write.
    pub(crate) backups: Vec<BackupName>,
    /// The latest cutoff time that a garbage collection has used. Backups up to this time may count as older
    /// than the deletion delay.
    swept_before: Option<Timestamp>,
    /// The true high watermark of each partition at the time when the faults ended.
    calm_ends: SortedMap<TopicPartition, Offset>,
}

impl Tiers {
    pub(crate) fn sweeps_before(&mut self, time: Timestamp) {
        self.swept_before = self.swept_before.max(Some(time));
    }

    /// Whether `backup` must remain intact, which is the case until a later backup is older than the deletion
    /// delay.
    fn is_kept(&self, backup: BackupName) -> bool {
        !self.backups.iter().any(|later| *later > backup && Some(later.time) <= self.swept_before)
    }
}

impl Truth {
    /// Returns the committed batches of a partition. Returns `None` if the oracles are disabled, the partition
    /// may lose records, or it is not tracked, as after its topic was deleted.
    pub(crate) fn ledger(&self, partition: TopicPartition) -> Option<Ledger<'_>> {
        self.partition(partition)
            .filter(|known| self.is_checking && !known.is_excused)
            .map(PartitionTruth::ledger)
    }

    /// Checks O71 when a leader proposes a manifest pointer: the pointer may drop records only if retention or
    /// an operator's deletion allows it.
    pub(crate) fn proposes(&mut self, local: &Local<'_>, pointer: &Pointer) {
        let Local { replica, log, rules, ageing_time, .. } = *local;
        let is_checking = self.is_checking;
        let Some(known) = self.partitions.get_mut(&replica.partition()) else { return };
        let before = replica.pointer();
        if before.is_tiered() && !pointer.is_tiered() && rules.leaves_tier {
            known.log_start = known.log_start.max(before.end);
        }
        let allowed = known.log_start;
        known.log_start = allowed.max(pointer.start);
        if pointer.start <= allowed || known.is_excused || !is_checking {
            return;
        }
        let ledger = known.ledger();
        let last_gone = ledger.behind(pointer.start.plus(-1)).first().map(|batch| batch.header.max_timestamp);
        let is_too_old =
            last_gone.zip(rules.retention.age_ms_max).is_some_and(|(at, ms)| ageing_time.ms_since(at) > ms);
        let stored =
            ledger.within(pointer.start, pointer.end).iter().map(|batch| batch.header.size_bytes() as u64);
        let bytes_left = stored.sum::<u64>() + log.bytes_from(pointer.end);
        let is_too_much = rules.retention.size_bytes_max.is_some_and(|bytes| bytes_left >= bytes);
        if !is_too_old && !is_too_much {
            let what = format!(
                "{}: records from offset {allowed} on must be retained, but a leader proposes {pointer:?}",
                known.name
            );
            self.complain("O71", what);
        }
    }

    /// Checks O71 when a node has deleted its local records before `to`: they must be in the object store, or
    /// before the log start offset.
    pub(crate) fn left_disk(&mut self, partition: TopicPartition, node: usize, to: Offset) {
        let Some(known) = self.partition(partition) else { return };
        let pointer = self.image.pointer(partition).filter(|pointer| pointer.is_tiered());
        let uploaded = pointer.map_or(Offset::ZERO, |pointer| pointer.end);
        if to > uploaded.max(known.log_start) {
            let (name, node) = (known.name.clone(), node + 1);
            self.complain(
                "O71",
                format_args!("{name}: node {node} deletes up to {to}, but the store ends at {uploaded}"),
            );
        }
    }

    /// Records that a deletion of the records before `before` was acknowledged, and checks O13: the manifest
    /// pointer must not start earlier. A recreated replica learns its log start offset only from the pointer.
    pub(crate) fn deleted(&mut self, partition: TopicPartition, before: Offset) {
        let Some(known) = self.partitions.get_mut(&partition).filter(|known| !known.is_excused) else {
            return;
        };
        known.deleted_before = known.deleted_before.max(before);
        if let Some(pointer) = self.image.pointer(partition).filter(|it| it.is_tiered() && it.start < before)
        {
            let what = format!(
                "{}: records before {before} count as deleted, but the store starts at {}",
                known.name, pointer.start
            );
            self.complain("O13", what);
        }
    }

    /// Checks all manifest pointers in the newest metadata against the object store (O70, O72). `before` is the
    /// previous metadata image.
    pub(crate) fn look_at_pointers(&mut self, objects: &Objects, before: &MetadataImage) {
        let image = self.image.clone();
        self.tiers.audit.retain(&image);
        for (partition, pointer) in image.pointers() {
            if let Err((oracle, what)) = self.look_at_pointer(objects, before, partition, pointer) {
                self.complain(oracle, format!("{}: {what}", self.name_of(partition)));
            }
        }
    }

    fn look_at_pointer(
        &mut self,
        objects: &Objects,
        before: &MetadataImage,
        partition: TopicPartition,
        pointer: &Pointer,
    ) -> Result<(), Complaint> {
        let Some(known) = self.partitions.get_mut(&partition) else { return Ok(()) };
        let ledger = (!known.is_excused).then(|| known.ledger());
        let Some(list) = self.tiers.audit.pointer(objects, partition, pointer, ledger)? else {
            return Ok(());
        };
        // Garbage collection deletes a deposed leader's uploads, and the next leader may have different
        // records.
        let new_list = pointer.list.filter(|id| id.version == pointer.version);
        if let Some((id, state)) = new_list.zip(before.partition(partition))
            && id.leader_epoch < state.leader_epoch
        {
            let (old, new) = (id.leader_epoch, state.leader_epoch);
            return Err((
                "O72",
                format!("in epoch {new} the controller accepts a manifest from the leader of epoch {old}"),
            ));
        }
        if !pointer.is_tiered() {
            known.stored_chains.clear();
            return Ok(());
        }
        known.follow_pieces(objects, partition, &list).map_err(|what| ("O72", what))
    }
}

impl PartitionTruth {
    /// Checks that each new chunk of the manifest continues the previous chunk within the log of some replica.
    /// This check also works for partitions without a reliable committed history.
    fn follow_pieces(
        &mut self,
        objects: &Objects,
        partition: TopicPartition,
        list: &StoredList,
    ) -> Result<(), String> {
        for entry in &list.pieces {
            if self.stored_chains.contains_key(&entry.end) {
                continue;
            }
            let piece = StoredPiece::read(objects, partition, entry)?;
            let Some((last, _)) = piece.batches.last() else { continue };
            let placed = self.placed_chain(last).ok_or_else(|| format!("no replica ever had {last:?}"))?;
            let continued = self.stored_chains.get(&entry.start).map(|before| {
                piece.batches.iter().fold(*before, |before, (header, _)| chain(before, header))
            });
            if continued.is_some_and(|continued| continued != placed) && !self.has_unknown_history {
                return Err(format!("{} is from a different log than the previous chunk", piece.name));
            }
            self.stored_chains.insert(entry.end, placed);
        }
        Ok(())
    }
}

/// Checks a leader against the object store (O72). For the newest leader, also checks its log start offset
/// (O13, O70) and its epochs and producer state (O74). Does nothing for a follower, or in a run without a
/// store.
pub(crate) fn judge_leader(truth: &mut Truth, cell: &Cell) {
    let Some(known) = truth.partition(cell.id()).filter(|_| truth.is_checking && cell.tier.is_some()) else {
        return;
    };
    let Some(epoch) = cell.replica().leader_epoch() else { return };
    let is_newest = known.state.as_ref().is_some_and(|state| state.leader_epoch <= epoch);
    let mut verdict = has_what_the_store_has(known, cell).map_err(|what| ("O72", what));
    if is_newest && !known.is_excused {
        verdict = verdict
            .and_then(|()| starts_in_place(known, cell))
            .and_then(|()| knows_history(known, cell).map_err(|what| ("O74", what)));
    }
    if let Err((oracle, what)) = verdict {
        truth.complain(oracle, format!("the leader of {} in epoch {epoch} {what}", known.name));
    }
}

/// Checks O72: the leader's log reaches the end of the object store and has the same records, because the store
/// is authoritative.
fn has_what_the_store_has(known: &PartitionTruth, cell: &Cell) -> Result<(), String> {
    let (pointer, log) = (cell.replica().pointer(), cell.log());
    if !pointer.is_tiered() {
        return Ok(());
    }
    if cell.storage.next_end().max(cell.replica().next_offset()) < pointer.end {
        return Err(format!("ends at {}, but the store ends at {}", log.end(), pointer.end));
    }
    let can_compare = !known.has_unknown_history && log.start() < pointer.end && pointer.end <= log.end();
    match known.stored_chains.get(&pointer.end).filter(|_| can_compare) {
        Some(stored) if log.chain_at(pointer.end) != Some(*stored) => {
            Err(format!("differs from the store before offset {}", pointer.end))
        }
        _ => Ok(()),
    }
}

/// Checks a leader's log start offset: it must hide no record that was not deleted (O70), and expose no record
/// whose deletion was acknowledged (O13).
fn starts_in_place(known: &PartitionTruth, cell: &Cell) -> Result<(), Complaint> {
    let start = cell.replica().log_start();
    if start > known.log_start {
        return Err(("O70", format!("starts at {start}, and hides records from {} on", known.log_start)));
    }
    if start < known.deleted_before {
        return Err((
            "O13",
            format!("starts at {start}, but records before {} were deleted", known.deleted_before),
        ));
    }
    Ok(())
}

/// Checks O74: the leader's epochs and producer state match a replay of the log, including the records that are
/// only in the object store.
fn knows_history(known: &PartitionTruth, cell: &Cell) -> Result<(), String> {
    let replica = cell.replica();
    let (start, local_start) = (replica.log_start(), replica.local_start());
    if start == local_start || replica.next_offset() != cell.log().end() {
        return Ok(());
    }
    let mut producers = ProducerModel::default();
    for batch in known.ledger().within(start, local_start) {
        let header = &batch.header;
        let epoch = replica.epochs().epoch_of(header.base_offset.max(start));
        if epoch != Some(header.leader_epoch) {
            return Err(format!(
                "assigns offset {} to epoch {epoch:?}, not {}",
                header.base_offset, header.leader_epoch
            ));
        }
        if header.next_offset() <= local_start {
            producers.read(header, batch.content);
        }
    }
    for stored in cell.log().batches().filter(|stored| stored.header().next_offset() > local_start) {
        producers.read(stored.header(), stored.batch.content);
    }
    // A mirrored topic has no committed history in the ground truth, so this partition was never promoted.
    producers.compare(replica.producers(), start, false)
}

impl World {
    /// Checks the objects that were deleted from the store since the last call (O72). No manifest pointer may
    /// refer to them, and none may be a backup that must be retained.
    pub(crate) fn look_at_deletions(&mut self) {
        let Some(bucket) = &self.env.bucket else { return };
        let mut store = bucket.store.lock();
        store.advance(Duration::from_nanos(self.env.now));
        let now = self.env.right_clock().wall;
        let truth = &mut self.env.truth;
        for name in store.take_deleted() {
            truth.judge_pair(truth.tiers.audit.deleted(&name));
            let Some(backup) = BackupName::parse(&name) else { continue };
            // A controller with a slow clock writes the same metadata again, and treats the first copy as
            // misdated.
            let is_copy =
                |other: BackupName| (other.generation, other.offset) == (backup.generation, backup.offset);
            let has_copy = store.objects().keys().filter_map(|name| BackupName::parse(name)).any(is_copy);
            if truth.tiers.is_kept(backup) && !backup.is_from_future(now) && !has_copy {
                truth.complain(
                    "O72",
                    format_args!("{name} is deleted, but no later backup is older than the deletion delay"),
                );
            }
        }
    }

    /// Checks that the store has every object to which a retained backup refers (O72), and that a restore from
    /// the newest backup is correct (O75).
    pub(crate) fn look_at_backups(&mut self) {
        self.look_at_deletions();
        let Some(bucket) = self.env.bucket.as_ref().filter(|_| self.env.truth.is_checking) else { return };
        let store = bucket.store.lock();
        let now = self.env.right_clock().wall;
        let truth = &mut self.env.truth;
        let names: Vec<_> = store.objects().keys().filter_map(|name| BackupName::parse(name)).collect();
        for name in &names {
            if truth.tiers.is_kept(*name) || names.last() == Some(name) {
                truth.judge("O72", is_whole(store.objects(), *name));
            }
        }
        match restore_is_sound(&store.copy(), now, |partition| truth.ledger(partition)) {
            Ok(has_backup) => self.env.totals.tier.restores += u64::from(has_backup),
            Err(what) => truth.complain("O75", what),
        }
    }

    /// Ends the object store's faults, and records each partition's high watermark. All records before that
    /// offset must eventually be uploaded.
    pub(crate) fn calm_store(&mut self) {
        let Some(bucket) = &mut self.env.bucket else { return };
        bucket.calm();
        let Truth { tiers, partitions, .. } = &mut self.env.truth;
        tiers.calm_ends = partitions.iter().map(|(id, known)| (*id, known.high_watermark())).collect();
    }

    /// Checks O73: all due records are uploaded, the local logs are within their retention limits, and garbage
    /// collection has deleted all unneeded objects.
    pub(crate) fn store_is_tidy(&self) -> Result<(), Complaint> {
        let Some(bucket) = &self.env.bucket else { return Ok(()) };
        for node in &self.nodes {
            for cell in node.cells() {
                let name = self.env.truth.name_of(cell.id());
                self.has_uploaded(cell, bucket.low_disks.contains(&node.index))
                    .map_err(|what| ("O73", format!("{name} on node {}: {what}", node.index + 1)))?;
            }
        }
        let store = bucket.store.lock();
        let old = store.of_faulty_time().ok_or(("O73", "a late request is still on its way".to_owned()))?;
        leftovers(store.objects(), &self.env.truth.image, old).map_err(|what| ("O73", what))
    }

    fn has_uploaded(&self, cell: &Cell, is_disk_low: bool) -> Result<(), String> {
        let (replica, Some(tier)) = (cell.replica(), &cell.tier) else { return Ok(()) };
        let pointer = replica.pointer();
        // Groups keep committing offsets, so their topic is never uploaded to its end.
        let calm_end = self.env.truth.tiers.calm_ends.get(&cell.id()).copied().unwrap_or_default();
        let due = calm_end.min(replica.high_watermark());
        // A leader that is low on disk space ignores the copy lag.
        let may_lag = tier.rules.copy_lag.is_some() && !(is_disk_low && replica.leader_epoch().is_some());
        if tier.rules.uploads && !may_lag && due > pointer.end.max(replica.log_start()) {
            return Err(format!("records up to {due} are committed, but the store has {pointer:?}"));
        }
        let Some(mut limits) = tier.rules.local_retention else { return Ok(()) };
        if is_disk_low && pointer.is_tiered() {
            limits.size_bytes_max = Some(1);
        }
        let (segments, now) = (cell.log().segments.all(), self.env.right_clock().wall);
        // The copy lag depends on the leader's segments, and a follower's segments end at other offsets. The
        // leader is responsible for the upload.
        let waits_for_leader = tier.rules.copy_lag.is_some() && replica.leader_epoch().is_none();
        let bound = if waits_for_leader {
            pointer.end.min(replica.high_watermark())
        } else {
            replica.high_watermark()
        };
        let kept =
            &segments[segments.partition_point(|segment| segment.next_offset <= replica.local_start())..];
        let may_leave = kept.first().is_some_and(|oldest| oldest.next_offset <= bound);
        if may_leave && is_oldest_overdue(kept, limits, now) {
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
    let is_too_much = limits.size_bytes_max.is_some_and(|bytes| later_bytes >= bytes);
    has_records && (is_too_old || is_too_much)
}

/// Checks that the object store has every manifest and chunk to which the backup `name` refers.
fn is_whole(objects: &Objects, name: BackupName) -> Result<(), String> {
    let backup = backup::decode(name, &objects[&name.to_string()]).map_err(|error| error.to_string())?;
    for (partition, pointer) in backup.image.pointers() {
        let list = StoredList::read(objects, partition, pointer);
        list.and_then(|list| list.is_there(objects))
            .map_err(|what| format!("the backup {name} is retained, but {what}"))?;
    }
    Ok(())
}
