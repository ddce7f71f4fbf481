//! Reads lists and pieces out of a bucket, and compares them with what was committed.

use super::store::Objects;
use bytes::Bytes;
use highwater_core::batch::{BatchHeader, Content, Marker, crc_holds, whole_batches};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::tier::{Border, Pointer};
use highwater_tier::list::{Entry, List, Page};
use highwater_tier::memory::part_of;
use highwater_tier::names::ObjectName;
use highwater_tier::piece::{AbortedRange, Footer};

/// A batch that was committed. Its header has the checksum of its records.
#[derive(Clone, Copy, Debug)]
pub struct CommittedBatch {
    /// With the offset and epoch that the log has.
    pub header: BatchHeader,
    /// Records or a marker.
    pub content: Content,
}

/// What was committed in one partition, as a simulator knows it without the store.
#[derive(Clone, Copy, Debug)]
pub struct Ledger<'a> {
    /// All committed batches from offset 0 on, in order.
    pub batches: &'a [CommittedBatch],
    /// Whether compaction may have removed records and batches.
    pub is_compacted: bool,
}

impl<'a> Ledger<'a> {
    /// The batches that have a record at or behind `from`.
    pub fn behind(self, from: Offset) -> &'a [CommittedBatch] {
        &self.batches[self.batches.partition_point(|batch| batch.header.next_offset() <= from)..]
    }

    /// The batches that have a record at or behind `from`, and before `until`.
    pub fn within(self, from: Offset, until: Offset) -> &'a [CommittedBatch] {
        let later = self.behind(from);
        &later[..later.partition_point(|batch| batch.header.base_offset < until)]
    }

    /// How the transaction of a batch has ended: the next marker of its producer says so.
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

/// All that a pointer names.
#[derive(Debug)]
pub struct StoredList {
    /// The list, its pages and its pieces.
    pub names: Vec<ObjectName>,
    /// The pieces, in order and without gaps. Nobody has looked for their objects yet.
    pub pieces: Vec<Entry>,
    /// The epochs and producers at its end.
    pub border: Border,
}

impl StoredList {
    /// Reads the list of a pointer with all its pages, and checks the pointer's sums.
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
                "{name}: a piece ends at {}, and the next begins at {}",
                pair[0].end, pair[1].start
            ));
        }
        let sums = (list.pieces.len() as u64, list.pieces.iter().map(|piece| piece.bytes).sum::<u64>());
        if sums != (pointer.pieces, pointer.bytes) {
            return Err(format!("{name} has {sums:?} pieces and bytes, and its pointer is {pointer:?}"));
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

    /// Checks that the store has every object.
    pub fn is_there(&self, objects: &Objects) -> Result<(), String> {
        self.names.iter().try_for_each(|name| body_of(objects, *name).map(drop))
    }
}

/// A piece whose checksums hold.
#[derive(Debug)]
pub struct StoredPiece {
    /// Its object.
    pub name: ObjectName,
    pub footer: Footer,
    pub batches: Vec<(BatchHeader, Bytes)>,
}

impl StoredPiece {
    /// Reads the piece that an entry names.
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

    /// Checks that it has the committed batches of its offsets, and no others. A piece of lost records has none.
    pub fn equals(&self, ledger: Ledger<'_>) -> Result<(), String> {
        let Self { name, footer: Footer { start, end, .. }, .. } = self;
        let committed = ledger.within(*start, *end);
        for (header, _) in &self.batches {
            let known = ledger.behind(header.base_offset).first().map(|known| known.header);
            let place = |header: &BatchHeader| (header.base_offset, header.leader_epoch, header.producer_id);
            let is_cleaned = ledger.is_compacted && known.as_ref().map(place) == Some(place(header));
            if known != Some(*header) && !is_cleaned {
                return Err(format!("{name} has {header:?}, and committed is {known:?}"));
            }
        }
        if self.batches.len() != committed.len() && !ledger.is_compacted && !self.footer.is_lost() {
            let (has, of) = (self.batches.len(), committed.len());
            return Err(format!("{name} has {has} of the {of} batches from offset {start} to {end}"));
        }
        Ok(())
    }

    /// Whether its footer tells a reader to skip this batch.
    pub fn is_aborted(&self, batch: &BatchHeader) -> bool {
        let covers = |range: &AbortedRange| {
            range.producer_id == batch.producer_id
                && (range.first_offset..range.last_offset).contains(&batch.last_offset())
        };
        batch.attributes.is_transactional() && self.footer.aborted.iter().any(covers)
    }

    /// Checks that it can be read alone: its transactions have ended, and its footer names exactly the aborted ones.
    pub fn tells_outcomes(&self, ledger: Ledger<'_>) -> Result<(), String> {
        for (header, _) in &self.batches {
            let has_records = !header.attributes.is_control() && header.record_count > 0;
            if !header.attributes.is_transactional() || !has_records {
                continue;
            }
            let what = match (ledger.outcome_of(header), self.is_aborted(header)) {
                (Some(Marker::Commit), false) | (Some(Marker::Abort), true) => continue,
                (None, _) => "is still open",
                (Some(Marker::Commit), true) => "is committed, and the piece calls it aborted",
                (Some(Marker::Abort), false) => "is aborted, and the piece does not say so",
            };
            return Err(format!("{}: the transaction at offset {} {what}", self.name, header.base_offset));
        }
        Ok(())
    }
}
