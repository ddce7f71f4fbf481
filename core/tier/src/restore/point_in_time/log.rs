//! Extends the log of one partition from a backup to a point in time.

use super::cut::{ChunkExcerpt, find_cut, has_earlier_record, slice_batches};
use super::{CutReason, PartitionCut, PointInTime};
use crate::chunk::AbortedRange;
use crate::manifest::{Manifest, ManifestEntry};
use crate::names::ObjectName;
use crate::restore::partition::PAGE_ENTRIES;
use crate::restore::reader::PartitionObjectReader;
use crate::restore::{DamagedObject, PlannedObject, RepairObjects, RestoreOptions};
use crate::store::StoreError;
use bytes::Bytes;
use highwater_core::batch::{
    BatchContent, BatchHeader, TimestampType, TransactionMarker, TransactionNumber, complete_batches,
};
use highwater_core::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::{ManifestPointer, ObjectId, ProducerSnapshot};

/// Separates the random parts of these object ids from those that the plan's repairs count up.
const RANDOM_OFFSET: u64 = 1 << 32;

/// Identifies a committed transaction. Its markers have the same values in all of its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CommitId {
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    coordinator_epoch: LeaderEpoch,
    number: Sequence,
}

impl CommitId {
    fn from_batch(header: &BatchHeader, content: BatchContent) -> Option<Self> {
        let BatchContent::Marker(TransactionMarker::Commit, coordinator_epoch) = content else { return None };
        let BatchHeader { producer_id, producer_epoch, base_sequence: number, .. } = *header;
        (number != TransactionNumber::UNNUMBERED).then_some(Self {
            producer_id,
            producer_epoch,
            coordinator_epoch,
            number,
        })
    }
}

/// The reason why a manifest adds no further records to a log.
enum Stop {
    Cut(CutReason),
    Unreadable(ManifestEntry),
}

/// An unreadable entry whose next record no later manifest provides.
struct Gap {
    entry: ManifestEntry,
    /// The first manifest that has the entry, and its position among those that were searched.
    manifest: Manifest,
    position: usize,
}

/// The log of a partition in a backup, and the later records that have been added to it.
pub(super) struct LogExtension<'a> {
    reader: PartitionObjectReader<'a>,
    point: &'a PointInTime,
    saved: ManifestPointer,
    /// The highest log start offset that is known to have applied at the point in time.
    start: Offset,
    /// The log's chunks. Empty until a later manifest has been found.
    chunks: Vec<ChunkExcerpt>,
    /// The state at the end of `chunks`.
    snapshot: ProducerSnapshot,
    cut: PartitionCut,
    /// The end of the chunk that has the first record after the point in time.
    cut_chunk_end: Option<Offset>,
    has_replaced_chunks: bool,
    /// The unreadable objects after which the log continues.
    skipped: Vec<DamagedObject>,
    /// The transactions whose commit markers have been added.
    pub(super) commits: Vec<CommitId>,
    /// For each producer, the commit marker that is its first batch after the cut, or `None` for another batch.
    next_commits: SortedMap<ProducerId, Option<CommitId>>,
}

/// The result of a [`LogExtension`].
pub(super) struct ExtendedLog {
    pub(super) partition: TopicPartition,
    /// `None` if the backup's pointer still describes the log.
    pub(super) pointer: Option<ManifestPointer>,
    pub(super) objects: RepairObjects,
    pub(super) cut: PartitionCut,
    pub(super) damage: Vec<DamagedObject>,
}

impl<'a> LogExtension<'a> {
    /// Reads the uploads after `saved` up to the first record that is stamped after the point in time. `leader_epoch`
    /// is the partition's epoch in the backup.
    pub(super) async fn read(
        reader: PartitionObjectReader<'a>,
        point: &'a PointInTime,
        saved: ManifestPointer,
        leader_epoch: LeaderEpoch,
    ) -> Result<Self, StoreError> {
        let mut log = Self {
            reader,
            point,
            saved,
            start: saved.start,
            chunks: Vec::new(),
            snapshot: ProducerSnapshot::empty(saved.end),
            cut: PartitionCut { backup_end: saved.end, ..PartitionCut::default() },
            cut_chunk_end: None,
            has_replaced_chunks: false,
            skipped: Vec::new(),
            commits: Vec::new(),
            next_commits: SortedMap::new(),
        };
        let later = log.reader.later_manifests(&saved, leader_epoch, &point.uploads).await?;
        let Some(&newest) = later.last() else {
            log.check_end_of_store().await?;
            return Ok(log);
        };
        let is_rebuilt = !log.read_backup().await?;
        if is_rebuilt {
            // A later repair may have uploaded the backup's records again.
            log.chunks.clear();
            log.snapshot = ProducerSnapshot::empty(saved.start);
            log.has_replaced_chunks = true;
        }
        log.replace_damaged_chunks(newest).await?;
        let mut remaining = &later[..];
        while let Some(gap) = log.append_all(remaining).await? {
            if gap.entry.max_timestamp > point.at {
                log.cut.reason = CutReason::DamagedObject;
                break;
            }
            remaining = &remaining[gap.position..];
            log.skip(gap);
        }
        log.check_end_of_store().await?;
        if point.is_latest && log.cut.was_compacted && log.cut.reason == CutReason::EndOfStore {
            Box::pin(log.adopt_compacted_log(newest)).await?;
        }
        Box::pin(log.inspect_later_chunks(newest)).await?;
        if is_rebuilt && !log.covers_backup() {
            // The plan reports the damage of the backup's own manifest.
            log.chunks.clear();
        }
        Ok(log)
    }

    /// Replaces the entire log with that of the manifest `newest`, if it is readable and has the same end.
    ///
    /// Compaction may have removed a tombstone together with the values before it. The backup's chunks still have those
    /// values, so they would bring the deleted key back.
    async fn adopt_compacted_log(&mut self, newest: ObjectId) -> Result<(), StoreError> {
        let known_damage = self.reader.damage.len();
        let manifest = self.reader.unreferenced_manifest(newest, self.start).await?;
        if let Some(manifest) = manifest.filter(|it| it.producer_snapshot.end == self.snapshot.end) {
            let entries = self.reader.flatten(&manifest.entries, self.start).await?;
            if entries.iter().all(ManifestEntry::is_chunk) {
                self.chunks = entries.into_iter().map(ChunkExcerpt::entire).collect();
                self.snapshot = manifest.producer_snapshot;
                self.cut.was_compacted = false;
            }
        }
        // The log that stays does not need the unreadable objects.
        self.reader.damage.truncate(known_damage);
        Ok(())
    }

    /// Changes the reason for the cut if the log ends because objects are unreadable. A listing cannot show that a
    /// manifest is missing, but the next backup names the one that has further records.
    async fn check_end_of_store(&mut self) -> Result<(), StoreError> {
        if self.cut.reason != CutReason::EndOfStore {
            return Ok(());
        }
        let end = self.snapshot.end;
        let further = self.next_pointer().filter(|next| next.end > end.max(next.start));
        if let Some((id, next_end)) = further.and_then(|next| Some((next.manifest?, next.end))) {
            let name = ObjectName::manifest(self.reader.partition, id);
            self.reader.unreferenced_manifest(id, end).await?;
            for damage in self.reader.damage.iter_mut().filter(|damage| damage.object == name) {
                damage.offsets = end..next_end;
            }
        }
        if !self.reader.damage.is_empty() {
            self.cut.reason = CutReason::DamagedObject;
        }
        Ok(())
    }

    /// Adds the records of `manifests` up to the cut, or up to the gap that it returns.
    async fn append_all(&mut self, manifests: &[ObjectId]) -> Result<Option<Gap>, StoreError> {
        let mut gap: Option<Gap> = None;
        self.cut.reason = CutReason::EndOfStore;
        for (position, &id) in manifests.iter().enumerate() {
            let end = self.snapshot.end;
            let Some(manifest) = self.reader.unreferenced_manifest(id, end).await? else { continue };
            let first = manifest.entries[0];
            let follows_deletion = !self.chunks.is_empty() && first.start > end;
            if follows_deletion {
                // Neither this manifest nor a later one can replace the damaged objects before its start.
                match &gap {
                    Some(gap) if gap.entry.start < first.start => break,
                    Some(_) => {}
                    None => self.skipped.append(&mut self.reader.damage),
                }
            }
            let earlier_damage = std::mem::take(&mut self.reader.damage);
            let stop = self.append(&manifest).await?;
            if follows_deletion && self.snapshot.end > first.start && self.was_uploaded_in_time(id, &first) {
                self.start = first.start;
            }
            if self.snapshot.end > end || matches!(stop, Stop::Cut(CutReason::LaterRecord)) {
                // This manifest has the records that an earlier one could not provide.
                gap = None;
            } else {
                for found in std::mem::replace(&mut self.reader.damage, earlier_damage) {
                    self.reader.record_damage(found.object, found.offsets, found.reason);
                }
            }
            match stop {
                Stop::Unreadable(entry) => gap = gap.or(Some(Gap { entry, manifest, position })),
                Stop::Cut(CutReason::EndOfStore) => {}
                Stop::Cut(reason) => {
                    self.cut.reason = reason;
                    break;
                }
            }
        }
        Ok(gap)
    }

    /// Returns the partition's pointer in the next backup.
    fn next_pointer(&self) -> Option<&ManifestPointer> {
        self.point.next.as_ref()?.pointer(self.reader.partition)
    }

    /// Whether one upload, which began by the point in time, wrote both `manifest` and its `first` chunk. The log then
    /// already started at that chunk.
    fn was_uploaded_in_time(&self, manifest: ObjectId, first: &ManifestEntry) -> bool {
        first.id.version == manifest.version
            && self.skipped.is_empty()
            && self.next_pointer().is_some_and(|next| {
                next.has_records() && next.version >= manifest.version && next.uploaded_at <= self.point.at
            })
    }

    /// Moves the end of the log past a gap. The search that follows finds any other damage again.
    fn skip(&mut self, Gap { entry, manifest, .. }: Gap) {
        let name = entry.name(self.reader.partition);
        self.skipped.extend(self.reader.damage.drain(..).filter(|found| found.object == name));
        self.chunks
            .push(ChunkExcerpt { offsets: self.snapshot.end..entry.end, ..ChunkExcerpt::entire(entry) });
        self.advance_without_records(&manifest, entry.end);
        if manifest.producer_snapshot.end == entry.end {
            // The gap may have ended transactions.
            self.snapshot.producers = manifest.producer_snapshot.producers;
        }
    }

    fn advance_without_records(&mut self, manifest: &Manifest, end: Offset) {
        let epoch = manifest.producer_snapshot.epochs.epoch_of(end.plus(-1));
        let _ = epoch.map(|epoch| self.snapshot.epochs.assign(epoch, self.snapshot.end));
        self.snapshot.end = end;
    }

    fn covers_backup(&self) -> bool {
        let ManifestPointer { start, end, last_epoch, .. } = self.saved;
        self.chunks.first().is_some_and(|first| first.offsets.start <= start)
            && self.snapshot.end >= end
            && self.snapshot.epochs.epoch_of(end.plus(-1)) == Some(last_epoch)
            && !self.cut.was_compacted
            && self.cut.deleted_offsets.iter().all(|deleted| deleted.start >= end)
    }

    /// Loads the chunks of the backup. Returns `false` if their manifest or one of its pages is unreadable.
    async fn read_backup(&mut self) -> Result<bool, StoreError> {
        let Some(id) = self.saved.manifest else { return Ok(true) };
        let Some(manifest) = self.reader.manifest(id, &self.saved).await? else { return Ok(false) };
        let entries = self.reader.flatten(&manifest.entries, self.saved.start).await?;
        self.chunks.extend(entries.iter().copied().map(ChunkExcerpt::entire));
        self.snapshot = manifest.producer_snapshot;
        Ok(entries.iter().all(ManifestEntry::is_chunk))
    }

    /// Replaces the backup's damaged chunks with the same records from the manifest `newest`, where it has them.
    ///
    /// Verifies each chunk whose offsets were uploaded again, because damage may have been the reason, and the plan of a
    /// tiered partition reads no chunks.
    async fn replace_damaged_chunks(&mut self, newest: ObjectId) -> Result<(), StoreError> {
        let Some(start) = self.chunks.first().map(|chunk| chunk.offsets.start) else { return Ok(()) };
        // The plan reports each chunk that stays, so the failures of this attempt add nothing.
        let known_damage = self.reader.damage.len();
        let current = match self.reader.unreferenced_manifest(newest, start).await? {
            Some(manifest) => self.reader.flatten(&manifest.entries, start).await?,
            None => Vec::new(),
        };
        for chunk in std::mem::take(&mut self.chunks) {
            let saved = chunk.source;
            let candidates = &current[current.partition_point(|entry| entry.end <= saved.start)..];
            let is_superseded =
                candidates.first().is_some_and(|entry| entry.start <= saved.start && entry.id != saved.id);
            let is_damaged = is_superseded && self.reader.verified_batches(&saved).await?.is_none();
            let replacement =
                if is_damaged { self.find_replacement(&saved, candidates).await? } else { None };
            self.has_replaced_chunks |= replacement.is_some();
            self.chunks.extend(replacement.unwrap_or(vec![chunk]));
        }
        self.reader.damage.truncate(known_damage);
        Ok(())
    }

    /// Returns the excerpts of the leading `candidates` that have exactly the records of `damaged`.
    async fn find_replacement(
        &mut self,
        damaged: &ManifestEntry,
        candidates: &[ManifestEntry],
    ) -> Result<Option<Vec<ChunkExcerpt>>, StoreError> {
        let mut excerpts = Vec::new();
        let mut bytes = 0;
        for &entry in candidates {
            let offsets = entry.start.max(damaged.start)..entry.end.min(damaged.end);
            if offsets.is_empty() || !entry.is_chunk() {
                break;
            }
            let batches =
                slice_batches(&self.reader.verified_batches(&entry).await?.unwrap_or_default(), &offsets);
            bytes += batches.len() as u64;
            let last = complete_batches(batches)
                .last()
                .map(|(header, _)| (header.next_offset(), Some(header.leader_epoch)));
            if last != Some((offsets.end, self.snapshot.epochs.epoch_of(offsets.end.plus(-1)))) {
                return Ok(None);
            }
            excerpts.push(ChunkExcerpt { offsets, ..ChunkExcerpt::entire(entry) });
        }
        let covered =
            excerpts.first().zip(excerpts.last()).map(|(first, last)| first.offsets.start..last.offsets.end);
        Ok((covered == Some(damaged.start..damaged.end) && bytes == damaged.bytes).then_some(excerpts))
    }

    /// Adds the records of `manifest` that follow the log, and returns why it has stopped.
    async fn append(&mut self, manifest: &Manifest) -> Result<Stop, StoreError> {
        let start = manifest.entries[0].start;
        let epochs = &manifest.producer_snapshot.epochs;
        if self.chunks.is_empty() {
            self.snapshot.end = self.snapshot.end.max(start);
        } else if epochs.epoch_of(self.snapshot.end.plus(-1)) > Some(self.snapshot.last_epoch()) {
            return Ok(Stop::Cut(CutReason::Discontinuity));
        }
        for entry in self.reader.flatten(&manifest.entries, self.snapshot.end).await? {
            let batches = if entry.is_chunk() { self.reader.verified_batches(&entry).await? } else { None };
            let Some(batches) = batches else { return Ok(Stop::Unreadable(entry)) };
            let cut = find_cut(&batches, self.snapshot.end.max(self.saved.end), self.point.at);
            let until = cut.map_or(entry.end, |(offset, _)| offset);
            if entry.start > self.snapshot.end && !self.pass_deleted_records(entry, &batches, until) {
                return Ok(Stop::Cut(CutReason::Discontinuity));
            }
            let from = self.snapshot.end;
            self.observe(&slice_batches(&batches, &(from..until)));
            if batches.is_empty() {
                // The cluster had already lost these records. The restore reports the placeholder.
                self.advance_without_records(manifest, entry.end);
            }
            if from < self.snapshot.end {
                self.chunks
                    .push(ChunkExcerpt { offsets: from..self.snapshot.end, ..ChunkExcerpt::entire(entry) });
            }
            if let Some((_, header)) = cut {
                self.note_batch(&header);
                self.inspect_omitted(&batches, until);
                self.cut_chunk_end = Some(entry.end);
                return Ok(Stop::Cut(CutReason::LaterRecord));
            }
        }
        Ok(Stop::Cut(CutReason::EndOfStore))
    }

    /// Prepares the log to continue up to `until` with the `batches` of `entry`, which starts after the log's end.
    /// Returns `false` if they overlap the log.
    ///
    /// The offsets in between stay unused, as after compaction. If they may have held the marker of an open
    /// transaction, they are marked as lost instead, so that the plan replaces the marker.
    fn pass_deleted_records(&mut self, entry: ManifestEntry, batches: &Bytes, until: Offset) -> bool {
        // A log may start inside a batch, which is uploaded in full.
        let first = complete_batches(batches.clone()).next();
        let next = first.map_or(entry.start, |(header, _)| header.base_offset.min(entry.start));
        let offsets = self.snapshot.end..next;
        if offsets.is_empty() {
            return next == self.snapshot.end;
        }
        self.cut.deleted_offsets.push(offsets.clone());
        if until > next && self.snapshot.producers.first_unstable_offset().is_some() {
            self.chunks.push(ChunkExcerpt { offsets, ..ChunkExcerpt::entire(entry) });
            self.snapshot.end = next;
        }
        true
    }

    fn observe(&mut self, batches: &Bytes) {
        for (header, batch) in complete_batches(batches.clone()) {
            self.note_batch(&header);
            let content = BatchContent::from_batch(&header, &batch);
            self.commits.extend(CommitId::from_batch(&header, content));
            // The snapshot rejects a batch whose epoch is out of order, which the verification of the plan reports.
            if !self.snapshot.observe(&header, content) {
                self.snapshot.end = header.next_offset();
            }
        }
    }

    /// Records what the next batch means for the precision of the cut.
    fn note_batch(&mut self, header: &BatchHeader) {
        let attributes = header.attributes;
        self.cut.uses_producer_clocks |=
            attributes.timestamp_type() == TimestampType::CreateTime && !attributes.is_control();
        let deleted_end = self.cut.deleted_offsets.last().map_or(Offset::ZERO, |deleted| deleted.end);
        self.cut.was_compacted |= header.base_offset > self.snapshot.end.max(deleted_end)
            || header.record_count <= header.last_offset_delta;
    }

    /// Inspects the `batches` that follow the cut in its chunk.
    fn inspect_omitted(&mut self, batches: &Bytes, cut: Offset) {
        self.cut.omits_earlier_records |= has_earlier_record(batches, cut, self.point.at);
        for (header, batch) in
            complete_batches(batches.clone()).filter(|(header, _)| header.next_offset() > cut)
        {
            let commit = CommitId::from_batch(&header, BatchContent::from_batch(&header, &batch));
            self.next_commits.entry(header.producer_id).or_insert(commit);
        }
    }

    /// Searches the chunks after the cut's own for records that are stamped by the point in time. Reads only the first
    /// one, and judges the others by their highest timestamps in the manifest `newest`.
    async fn inspect_later_chunks(&mut self, newest: ObjectId) -> Result<(), StoreError> {
        let Some(from) = self.cut_chunk_end else { return Ok(()) };
        if self.cut.omits_earlier_records {
            return Ok(());
        }
        let at = self.point.at;
        // The restore does not need these objects, so their damage must not fail it.
        let known_damage = self.reader.damage.len();
        if let Some(manifest) = self.reader.unreferenced_manifest(newest, from).await? {
            let later = self.reader.flatten(&manifest.entries, from).await?;
            if later.iter().any(|entry| (0..=at.0).contains(&entry.max_timestamp.0)) {
                self.cut.omits_earlier_records = true;
            } else if let Some(next) = later.iter().find(|entry| entry.is_chunk()) {
                let batches = self.reader.verified_batches(next).await?.unwrap_or_default();
                self.cut.omits_earlier_records = has_earlier_record(&batches, self.snapshot.end, at);
            }
        }
        self.reader.damage.truncate(known_damage);
        Ok(())
    }

    /// Marks the transactions that are open at the cut as aborted in every chunk that has their records.
    ///
    /// A transaction's markers have slightly different timestamps. If only the marker lies beyond the cut, and another
    /// partition has its marker in `commits`, the transaction was committed in time.
    fn abort_incomplete_transactions(&mut self, commits: &SortedSet<CommitId>) {
        for (producer_id, producer) in self.snapshot.producers.iter() {
            let Some(first_offset) = producer.open_transaction else { continue };
            if self
                .next_commits
                .get(&producer_id)
                .copied()
                .flatten()
                .is_some_and(|commit| commits.contains(&commit))
            {
                continue;
            }
            self.cut.aborted.push(producer_id);
            for chunk in self.chunks.iter_mut().filter(|chunk| chunk.offsets.end > first_offset) {
                chunk.aborted.push(AbortedRange {
                    producer_id,
                    first_offset,
                    last_offset: self.snapshot.end,
                });
            }
        }
    }

    /// Plans the objects of the extended log. `commits` are the transactions that were committed in time in any partition.
    pub(super) async fn finish(
        mut self,
        commits: &SortedSet<CommitId>,
        options: RestoreOptions,
    ) -> Result<ExtendedLog, StoreError> {
        if matches!(self.cut.reason, CutReason::LaterRecord | CutReason::DamagedObject) {
            self.abort_incomplete_transactions(commits);
        }
        self.chunks.retain(|chunk| chunk.offsets.end > self.start);
        let has_changed = !self.chunks.is_empty()
            && (self.snapshot.end > self.saved.end
                || !self.cut.aborted.is_empty()
                || self.has_replaced_chunks);
        let mut objects = RepairObjects::new();
        let pointer = if has_changed { Some(self.plan_objects(&mut objects, options).await?) } else { None };
        let ManifestPointer { start, end, .. } = pointer.unwrap_or(self.saved);
        self.cut.deleted_offsets.retain(|deleted| deleted.end > start);
        self.cut.later_start =
            self.next_pointer().map(|next| next.start.min(end)).filter(|later| *later > start);
        Ok(ExtendedLog {
            partition: self.reader.partition,
            pointer,
            objects,
            cut: self.cut,
            damage: [self.skipped, self.reader.damage].concat(),
        })
    }

    async fn plan_objects(
        &mut self,
        objects: &mut RepairObjects,
        options: RestoreOptions,
    ) -> Result<ManifestPointer, StoreError> {
        let partition = self.reader.partition;
        let leader_epoch = self.snapshot.last_epoch().max(LeaderEpoch(0));
        let mut number = RANDOM_OFFSET;
        let mut new_id = || {
            number += 1;
            options.object_id(self.saved.version + 1, leader_epoch, number)
        };
        let mut entries = Vec::new();
        for excerpt in std::mem::take(&mut self.chunks) {
            if excerpt.source.is_chunk() && excerpt == ChunkExcerpt::entire(excerpt.source) {
                entries.push(excerpt.source);
                continue;
            }
            let is_skipped = self.skipped.iter().any(|found| found.object == excerpt.source.name(partition));
            let built = if is_skipped { None } else { self.reader.excerpt(&excerpt).await? };
            let chunk =
                built.unwrap_or(crate::chunk::Chunk::lost(excerpt.offsets.start, excerpt.offsets.end));
            let is_lost = chunk.footer.is_lost();
            let (entry, parts) = chunk.seal_aged_from(new_id(), excerpt.source.retention_timestamp);
            let object =
                if is_lost { PlannedObject::Encoded(parts) } else { PlannedObject::Excerpt(excerpt) };
            objects.insert(entry.name(partition), object);
            entries.push(entry);
        }
        let (manifest, pages) =
            Manifest::from_chunks(entries, self.snapshot.clone(), PAGE_ENTRIES, &mut new_id);
        objects.extend(
            pages
                .into_iter()
                .map(|(page, bytes)| (page.name(partition), PlannedObject::Encoded(vec![bytes]))),
        );
        let id = new_id();
        objects.insert(ObjectName::manifest(partition, id), PlannedObject::Encoded(vec![manifest.encode()]));
        let mut pointer = manifest.pointer(id, self.saved.kind, self.start, self.point.at.min(options.now));
        if self.cut.reason != CutReason::LaterRecord {
            // A manifest does not record when it was uploaded.
            pointer.uploaded_at = pointer.uploaded_at.min(pointer.max_timestamp.max(self.saved.uploaded_at));
        }
        Ok(pointer)
    }
}
