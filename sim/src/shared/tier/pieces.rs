//! Reads manifests and chunks from the simulated bucket, and compares them with the committed log.

use super::store::Objects;
use bytes::Bytes;
use highwater_core::batch::{BatchHeader, Content, Marker, crc_holds, whole_batches};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::tier::{Border, Pointer};
use highwater_tier::list::{Entry, List, Page};
use highwater_tier::memory::part_of;
use highwater_tier::names::ObjectName;
use highwater_tier::piece::{AbortedRange, Footer};

/// A committed batch, as the oracles record it. It omits the records, which the header's checksum identifies.
#[derive(Clone, Copy, Debug)]
pub struct CommittedBatch {
    /// The batch header, with the offset and leader epoch that the log assigned.
    pub header: BatchHeader,
    /// Whether the batch holds records or a transaction marker.
    pub content: Content,
}

/// The committed batches of one partition, recorded by the simulator independently of the object store. The
/// oracles compare chunks against it.
#[derive(Clone, Copy, Debug)]
pub struct Ledger<'a> {
    /// All committed batches from offset 0 on, in order.
    pub batches: &'a [CommittedBatch],
    /// Whether compaction may have removed records and batches.
    pub is_compacted: bool,
}

impl<'a> Ledger<'a> {
    /// Returns the batches that contain a record at or after offset `from`.
    pub fn behind(self, from: Offset) -> &'a [CommittedBatch] {
        &self.batches[self.batches.partition_point(|batch| batch.header.next_offset() <= from)..]
    }

    /// Returns the batches that overlap the offset range `from..until`.
    pub fn within(self, from: Offset, until: Offset) -> &'a [CommittedBatch] {
        let later = self.behind(from);
        &later[..later.partition_point(|batch| batch.header.base_offset < until)]
    }

    /// Returns the outcome of a batch's transaction, which is the next marker of the same producer, or `None`
    /// if the transaction is still open.
    pub fn outcome_of(self, batch: &BatchHeader) -> Option<Marker> {
        self.behind(batch.next_offset()).iter().find_map(|later| match later.content {
            Content::Marker(marker, _) if later.header.producer_id == batch.producer_id => Some(marker),
            _ => None,
        })
    }
}

fn body_of(objects: &Objects, name: ObjectName) -> Result<&Bytes, String> {
    objects.get(&name.to_string()).ok_or_else(|| format!("the store lacks {name}"))
}

/// A manifest read from the bucket with all its pages expanded: everything that one manifest pointer
/// references.
#[derive(Debug)]
pub struct StoredList {
    /// The object names of the manifest, its pages and its chunks.
    pub names: Vec<ObjectName>,
    /// The chunk entries, in offset order and without gaps. Reading the manifest does not check that the chunk
    /// objects exist.
    pub pieces: Vec<Entry>,
    /// The leader epochs and producer state at the manifest's end offset.
    pub border: Border,
}

impl StoredList {
    /// Reads the manifest that `pointer` references, with all its pages. Checks that the chunks are contiguous
    /// and match the pointer's chunk count and byte total.
    pub fn read(objects: &Objects, partition: TopicPartition, pointer: &Pointer) -> Result<Self, String> {
        let Some(id) = pointer.list else {
            return Ok(Self { names: Vec::new(), pieces: Vec::new(), border: Border::empty(pointer.end) });
        };
        let name = ObjectName::list(partition, id);
        let List { entries, border } =
            List::decode(body_of(objects, name)?, pointer).map_err(|error| format!("{name}: {error}"))?;
        let mut list = Self { names: vec![name], pieces: Vec::new(), border };
        list.add(objects, partition, &entries)?;
        if let Some(pair) = list.pieces.windows(2).find(|pair| pair[0].end != pair[1].start) {
            return Err(format!(
                "{name}: a chunk ends at {}, but the next starts at {}",
                pair[0].end, pair[1].start
            ));
        }
        let sums = (list.pieces.len() as u64, list.pieces.iter().map(|piece| piece.bytes).sum::<u64>());
        if sums != (pointer.pieces, pointer.bytes) {
            return Err(format!("{name} has {sums:?} chunks and bytes, but its pointer is {pointer:?}"));
        }
        Ok(list)
    }

    fn add(&mut self, objects: &Objects, partition: TopicPartition, entries: &[Entry]) -> Result<(), String> {
        for entry in entries {
            let name = entry.name(partition);
            self.names.push(name);
            if entry.is_piece() {
                self.pieces.push(*entry);
            } else {
                let page = Page::decode(body_of(objects, name)?, entry);
                self.add(objects, partition, &page.map_err(|error| format!("{name}: {error}"))?.entries)?;
            }
        }
        Ok(())
    }

    /// Checks that the store contains the manifest and all its pages and chunks.
    pub fn is_there(&self, objects: &Objects) -> Result<(), String> {
        self.names.iter().try_for_each(|name| body_of(objects, *name).map(drop))
    }
}

/// A chunk that was read from the bucket and whose checksums are valid.
#[derive(Debug)]
pub struct StoredPiece {
    /// The name of the chunk's object.
    pub name: ObjectName,
    pub footer: Footer,
    pub batches: Vec<(BatchHeader, Bytes)>,
}

impl StoredPiece {
    /// Reads the chunk that a manifest entry references, and verifies its checksums.
    pub fn read(objects: &Objects, partition: TopicPartition, entry: &Entry) -> Result<Self, String> {
        let name = entry.name(partition);
        let body = body_of(objects, name)?;
        let footer = Footer::decode(&part_of(body, Some(entry.footer_range())), entry);
        let footer = footer.map_err(|error| format!("{name}: {error}"))?;
        let mut batches = Vec::new();
        for block in &footer.blocks {
            let bytes = part_of(body, Some(block.range()));
            block.check(&bytes).map_err(|error| format!("{name}: {error}"))?;
            batches.extend(whole_batches(bytes));
        }
        if let Some((header, _)) = batches.iter().find(|(_, bytes)| !crc_holds(bytes)) {
            return Err(format!(
                "{name}: the batch at offset {} was damaged before its upload",
                header.base_offset
            ));
        }
        Ok(Self { name, footer, batches })
    }

    /// Checks that the chunk contains exactly the committed batches of its offset range. A placeholder chunk
    /// for lost records contains no batches.
    pub fn equals(&self, ledger: Ledger<'_>) -> Result<(), String> {
        let Self { name, footer: Footer { start, end, .. }, .. } = self;
        let committed = ledger.within(*start, *end);
        for (header, _) in &self.batches {
            let known = ledger.behind(header.base_offset).first().map(|known| known.header);
            let place = |header: &BatchHeader| (header.base_offset, header.leader_epoch, header.producer_id);
            let is_cleaned = ledger.is_compacted && known.as_ref().map(place) == Some(place(header));
            if known != Some(*header) && !is_cleaned {
                return Err(format!("{name} has {header:?}, but the committed batch is {known:?}"));
            }
        }
        if self.batches.len() != committed.len() && !ledger.is_compacted && !self.footer.is_lost() {
            let (has, of) = (self.batches.len(), committed.len());
            return Err(format!("{name} has {has} of the {of} batches from offset {start} to {end}"));
        }
        Ok(())
    }

    /// Whether the chunk's footer marks `batch` as part of an aborted transaction.
    pub fn is_aborted(&self, batch: &BatchHeader) -> bool {
        let covers = |range: &AbortedRange| {
            range.producer_id == batch.producer_id
                && (range.first_offset..range.last_offset).contains(&batch.last_offset())
        };
        batch.attributes.is_transactional() && self.footer.aborted.iter().any(covers)
    }

    /// Checks that the chunk is self-contained: all its transactions have ended, and its footer lists exactly
    /// the aborted ones.
    pub fn tells_outcomes(&self, ledger: Ledger<'_>) -> Result<(), String> {
        for (header, _) in &self.batches {
            let has_records = !header.attributes.is_control() && header.record_count > 0;
            if !header.attributes.is_transactional() || !has_records {
                continue;
            }
            let what = match (ledger.outcome_of(header), self.is_aborted(header)) {
                (Some(Marker::Commit), false) | (Some(Marker::Abort), true) => continue,
                (None, _) => "is still open",
                (Some(Marker::Commit), true) => "is committed, but the chunk marks it as aborted",
                (Some(Marker::Abort), false) => "is aborted, but the chunk does not mark it as aborted",
            };
            return Err(format!("{}: the transaction at offset {} {what}", self.name, header.base_offset));
        }
        Ok(())
    }
}
