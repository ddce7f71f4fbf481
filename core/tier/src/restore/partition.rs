//! Examines the stored objects of one partition for a restore, and plans the partition's repairs.

use super::coordinators::Replay;
use super::reader::{Damage, Reader};
use super::torn::{TransactionLog, Writer};
use super::{LoweredOffset, Options, Progress, Repairs};
use crate::garbage::has_lost_object;
use crate::list::{Entry, List};
use crate::names::ObjectName;
use crate::piece::Piece;
use crate::store::{Store, StoreError};
use bytes::{Bytes, BytesMut};
use highwater_core::batch::{
    Builder, Codec, Content, Marker, TransactionNumber, ValidBatch, stamp, whole_batches,
};
use highwater_core::coordinator::{Logged, Producer, Record};
use highwater_core::ids::{LeaderEpoch, Offset, TopicPartition};
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::replica::{Aborted, Producers};
use highwater_core::tier::{Border, ObjectId, Pointer, PointerKind};
use highwater_core::time::Timestamp;
use std::sync::atomic::Ordering::Relaxed;

/// The batch size for records that a repair writes. Readers accept any batch, block and page size, so these
/// constants need not match the cluster's settings.
const BATCH_BYTES: usize = 256 << 10;
const BLOCK_BYTES: usize = 2 << 20;
pub(super) const PAGE_ENTRIES: usize = 128;

/// The inputs for planning the restore of one partition.
pub(super) struct Job<'a> {
    pub(super) image: &'a MetadataImage,
    pub(super) topic: &'a Topic,
    pub(super) partition: TopicPartition,
    pub(super) options: Options,
    /// The kind of the partition's pointer after the restore.
    pub(super) kind: PointerKind,
    /// The version of the partition's pointer after the restore.
    pub(super) version: u64,
    /// The leader epoch of the repair batches. The first leader after the restore has a higher epoch.
    pub(super) repair_epoch: LeaderEpoch,
}

/// The result of examining one partition for a restore: its new pointer, its repair objects and the findings to
/// report.
#[derive(Default)]
pub(super) struct Examined {
    pub(super) pointer: Option<Pointer>,
    pub(super) repairs: Vec<(ObjectName, Vec<Bytes>)>,
    pub(super) damage: Vec<Damage>,
    pub(super) lowered: Vec<LoweredOffset>,
    pub(super) writers: Vec<Writer>,
    /// The replayed transaction log, if the partition belongs to `__transaction_state`; otherwise empty.
    pub(super) transactions: TransactionLog,
}

/// A transaction that is open at some offset of a partition, with the marker that later ended it.
#[derive(Clone, Copy)]
struct Open {
    producer: Producer,
    first_offset: Offset,
    marker: Marker,
}

impl Job<'_> {
    pub(super) async fn examine(
        &self,
        store: &dyn Store,
        progress: &Progress,
    ) -> Result<Examined, StoreError> {
        let mut examined = Examined::default();
        if let Some(saved) = self.image.pointer(self.partition) {
            let reader = Reader {
                store,
                unwritten: &Repairs::new(),
                progress,
                topic: &self.topic.name,
                partition: self.partition,
                damage: Vec::new(),
            };
            let replay = Replay::of(self.topic);
            examined =
                Examination { job: self, saved, reader, replay, found: examined, ids: 0 }.run().await?;
        }
        progress.partitions_done.fetch_add(1, Relaxed);
        Ok(examined)
    }
}

/// The working state for examining one partition that has a pointer in the backup.
struct Examination<'a> {
    job: &'a Job<'a>,
    /// The partition's pointer in the backup.
    saved: &'a Pointer,
    reader: Reader<'a>,
    replay: Replay,
    found: Examined,
    /// The number of object ids allocated for repair objects so far.
    ids: u64,
}

impl Examination<'_> {
    async fn run(mut self) -> Result<Examined, StoreError> {
        let Job { kind, version, .. } = *self.job;
        let list = match self.saved.list {
            Some(id) => self.reader.list(id, self.saved).await?,
            None => None,
        };
        self.found.pointer = Some(match list {
            Some(list) => self.repair(list).await?,
            // The partition keeps its end offset, so that the groups' committed offsets stay valid.
            None => Pointer::empty(version, kind, self.saved.end),
        });
        self.found.damage = self.reader.damage;
        if let Replay::Transactions(log) = self.replay {
            self.found.transactions = log;
        }
        Ok(self.found)
    }

    /// Plans the repairs of a partition that has records, and returns its new pointer.
    async fn repair(&mut self, mut list: List) -> Result<Pointer, StoreError> {
        let Job { kind, version, options, .. } = *self.job;
        let stored = list.entries.clone();
        let reads_all = kind == PointerKind::Restoring || options.checks_all;
        if reads_all || has_lost_object(self.reader.store, self.job.partition, self.saved).await? {
            self.read_all(&mut list).await?;
        }
        let open = self.open_at(&list.border.producers, &stored).await?;
        for (id, producer) in list.border.producers.iter() {
            let is_cut_off = producer.open_transaction.is_some()
                && open.iter().any(|open| open.producer.id == id && open.marker == Marker::Commit);
            self.found.writers.push(Writer { id, wrote_at: producer.last_timestamp, is_cut_off });
        }

        let mut batches = self.markers(&open);
        let (records, lowered) = self.replay.repairs(self.job.image, options.now);
        self.found.lowered = lowered;
        batches.extend(batches_of(&records, self.timestamp()));
        if !batches.is_empty() {
            let (start, epoch) = (self.saved.end, self.job.repair_epoch.max(list.border.last_epoch()));
            let piece = piece_of(start, start, &batches, epoch, &open, &mut list.border);
            let entry = self.add_piece(piece);
            self.push(&mut list, entry);
        }
        if self.found.repairs.is_empty() {
            return Ok(Pointer { version, kind, ..*self.saved });
        }
        let id = self.new_id();
        self.found.repairs.push((ObjectName::list(self.job.partition, id), vec![list.encode()]));
        Ok(list.pointer(id, kind, self.saved.start, self.saved.uploaded_at))
    }

    /// Reads and verifies every manifest page and chunk of the partition.
    ///
    /// A broker would wait forever to download a damaged chunk, so if the partition will be downloaded, each
    /// damaged chunk is replaced with a placeholder in the manifest. In a tiered partition, damaged chunks
    /// stay: readers receive an error only for those offsets, and an operator may put the object back.
    async fn read_all(&mut self, list: &mut List) -> Result<(), StoreError> {
        let is_downloaded = self.job.kind == PointerKind::Restoring;
        let mut unread: Vec<Entry> = list.entries.iter().rev().copied().collect();
        let mut pieces = Vec::new();
        // The producer state that a broker has after it has downloaded `chunks`.
        let mut border = Border::empty(list.entries[0].start);
        while let Some(entry) = unread.pop() {
            if entry.end <= self.saved.start {
                continue;
            }
            let piece = if entry.is_piece() {
                self.reader.piece(&entry).await?
            } else if let Some(page) = self.reader.page(&entry).await? {
                unread.extend(page.entries.iter().rev());
                continue;
            } else {
                None
            };
            match piece {
                Some((batches, _)) => {
                    self.observe(&entry, &batches, &mut border);
                    pieces.push(entry);
                }
                None if is_downloaded => {
                    let open = self.open_at(&border.producers, &list.entries).await?;
                    pieces.push(self.stand_in(&entry, open, &mut border));
                }
                None => {}
            }
        }
        if !self.found.repairs.is_empty() {
            let border = std::mem::take(&mut list.border);
            list.entries.clear();
            for entry in pieces {
                list.border.end = entry.end;
                self.push(list, entry);
            }
            list.border = border;
        }
        Ok(())
    }

    /// Returns the transactions that are open in `producers`, each with its outcome according to the chunk
    /// footers under `entries`.
    ///
    /// Only a chunk that contains records of a transaction reliably records its outcome: a later chunk may come
    /// from a replica whose log started after those records. If that chunk is unavailable, the outcome is
    /// unknown and the transaction is aborted.
    async fn open_at(&mut self, producers: &Producers, entries: &[Entry]) -> Result<Vec<Open>, StoreError> {
        let mut open = Vec::new();
        for (id, producer) in producers.iter().collect::<Vec<_>>() {
            let Some(first_offset) = producer.open_transaction else { continue };
            let last_record = producer.batches.back().map_or(first_offset, |batch| batch.last_offset);
            let is_committed = self.reader.footer_at(entries, last_record).await?.is_some_and(|footer| {
                let is_aborted = footer
                    .aborted
                    .iter()
                    .any(|range| range.producer_id == id && range.last_offset >= footer.end);
                !is_aborted && !footer.is_lost()
            });
            let marker = if is_committed { Marker::Commit } else { Marker::Abort };
            open.push(Open { producer: Producer { id, epoch: producer.epoch }, first_offset, marker });
        }
        Ok(open)
    }

    fn observe(&mut self, entry: &Entry, batches: &Bytes, border: &mut Border) {
        let mut in_order = true;
        for (header, batch) in whole_batches(batches.clone()) {
            in_order &= border.observe(&header, Content::of(&header, &batch));
        }
        let fault = match self.replay.batches(batches, self.job.image) {
            Err(why) => why,
            Ok(()) if !in_order => "its batches are out of order".to_owned(),
            Ok(()) => return,
        };
        self.reader.note_damage(entry.name(self.job.partition), entry.start..entry.end, fault);
    }

    /// Creates a chunk that replaces a damaged one. It ends the transactions that are open before the damaged
    /// chunk, because their markers may have been lost with it.
    fn stand_in(&mut self, damaged: &Entry, mut open: Vec<Open>, border: &mut Border) -> Entry {
        // The damaged chunk cannot have contained more markers than offsets.
        open.truncate(usize::try_from(damaged.end.0 - damaged.start.0).unwrap_or(usize::MAX));
        if open.is_empty() {
            return self.add_piece(Piece::lost(damaged.start, damaged.end));
        }
        let markers = self.markers(&open);
        let first = damaged.end.plus(-(markers.len() as i64));
        let piece = piece_of(damaged.start, first, &markers, border.last_epoch(), &open, border);
        self.add_piece(piece)
    }

    /// Builds the marker batches that end the `open` transactions, and replays the markers into the partition's
    /// coordinator state.
    fn markers(&mut self, open: &[Open]) -> Vec<ValidBatch> {
        let number =
            TransactionNumber { coordinator_epoch: LeaderEpoch(0), number: TransactionNumber::UNNUMBERED };
        let mut batches = Vec::new();
        for &Open { producer, marker, .. } in open {
            self.replay.marker(&Logged::Marker(marker, producer));
            batches.push(marker.batch((producer.id, producer.epoch), number, self.timestamp()));
        }
        batches
    }

    /// Returns the timestamp for repair batches: the partition's largest timestamp, so that the partition does
    /// not appear newer than it is, or the current time if there is none.
    fn timestamp(&self) -> Timestamp {
        if self.saved.max_timestamp.0 >= 0 { self.saved.max_timestamp } else { self.job.options.now }
    }

    fn add_piece(&mut self, piece: Piece) -> Entry {
        let (entry, parts) = piece.seal(self.new_id(), self.job.options.now);
        self.found.repairs.push((entry.name(self.job.partition), parts));
        entry
    }

    fn push(&mut self, list: &mut List, piece: Entry) {
        for (page, bytes) in list.push(piece, PAGE_ENTRIES, || self.new_id()) {
            self.found.repairs.push((page.name(self.job.partition), vec![bytes]));
        }
    }

    fn new_id(&mut self) -> ObjectId {
        let Options { generation, metadata_offset, random, .. } = self.job.options;
        self.ids += 1;
        let (version, leader_epoch) = (self.job.version, self.job.repair_epoch);
        ObjectId { generation, version, leader_epoch, metadata_offset, random: random.wrapping_add(self.ids) }
    }
}

/// Builds a chunk that covers the offsets from `start` and whose batches start at `first`. `batches` must start
/// with the markers of `open`. Advances `producer_snapshot` to the chunk's end.
fn piece_of(
    start: Offset,
    first: Offset,
    batches: &[ValidBatch],
    epoch: LeaderEpoch,
    open: &[Open],
    border: &mut Border,
) -> Piece {
    let mut bytes = BytesMut::new();
    let mut next = first;
    for batch in batches {
        let stamped = stamp(batch, next, epoch, None);
        bytes.extend_from_slice(stamped.head());
        bytes.extend_from_slice(stamped.rest());
        next = stamped.header.next_offset();
        // The snapshot rejects a batch only after damage, which has already been recorded.
        if !border.observe(&stamped.header, stamped.content) {
            border.end = next;
        }
    }
    let mut piece = Piece::of(start, &bytes.freeze(), BLOCK_BYTES, |_, _| {}).expect("there is a batch");
    let markers = (first.0..).map(Offset).zip(open);
    let aborted =
        markers.filter(|(_, open)| open.marker == Marker::Abort).map(|(last_offset, open)| Aborted {
            producer_id: open.producer.id,
            first_offset: open.first_offset,
            last_offset,
            stable_offset: open.first_offset,
        });
    piece.set_aborted(&Vec::from_iter(aborted));
    piece
}

fn batches_of(records: &[Record], timestamp: Timestamp) -> Vec<ValidBatch> {
    let mut builders: Vec<Builder> = Vec::new();
    for record in records {
        if builders.last().is_none_or(|builder| builder.size_bytes() >= BATCH_BYTES) {
            builders.push(Builder::new(Codec::None));
        }
        let builder = builders.last_mut().expect("a builder was just added");
        builder.push(timestamp, Some(&record.key), record.value.as_deref(), &[]);
    }
    builders.into_iter().map(Builder::build).collect()
}
