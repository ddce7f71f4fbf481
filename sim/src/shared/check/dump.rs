//! Reads logs into decoded snapshots (`LogDump`) for the oracles to check.
//!
//! A run reads each log many times, and most of the log is unchanged between reads. A [`LogReader`] therefore
//! caches the batches that it has decoded, and only compares their bytes with the segment file. A batch that is
//! new, has moved or differs in any byte is read through the log's index, checksummed and decoded.

use super::records::ProducerOrder;
use crate::shared::disk::SimDisk;
use bytes::Bytes;
use highwater_broker::partition::Partition;
use highwater_broker::storage::log::Log;
use highwater_core::batch::{self, BatchHeader};
use highwater_core::ids::Offset;
use std::error::Error;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

/// A decoded copy of one record batch of a log.
#[derive(Clone, Debug)]
pub struct DumpedBatch {
    pub header: BatchHeader,
    /// The batch's raw bytes, including the header.
    pub bytes: Bytes,
    /// The offset and value of each record in the batch.
    pub records: Vec<(i64, Bytes)>,
    /// The key, offset and is-tombstone flag of each keyed record. Empty for a control batch.
    pub keys: Vec<(Bytes, i64, bool)>,
}

impl PartialEq for DumpedBatch {
    /// Compares only the raw bytes, since they determine the header and the records.
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl DumpedBatch {
    pub(crate) fn read(log: &Log, header: BatchHeader) -> Result<Self, Box<dyn Error>> {
        let bytes = Bytes::from(log.read_batch(header.base_offset)?.ok_or("a listed batch is missing")?);
        Self::decode(header, bytes)
    }

    pub(crate) fn decode(header: BatchHeader, bytes: Bytes) -> Result<Self, Box<dyn Error>> {
        if !batch::is_crc_valid(&bytes) {
            return Err(format!("O41: the batch at offset {} has a bad checksum", header.base_offset).into());
        }
        let mut records = Vec::new();
        let mut keys = Vec::new();
        for record in batch::records(&bytes)? {
            let record = record?;
            if let Some(key) = record.key
                && !header.attributes.is_control()
            {
                keys.push((key, record.offset.0, record.value.is_none()));
            }
            records.push((record.offset.0, record.value.unwrap_or_default()));
        }
        Ok(Self { header, bytes, records, keys })
    }
}

/// A snapshot of a log's bounds and batches.
#[derive(Clone, Debug, Default)]
pub struct LogDump {
    /// The log start offset.
    pub start: i64,
    /// The log end offset.
    pub end: i64,
    /// The offset up to which the log reports that it is flushed.
    pub flushed: i64,
    /// Whether the disk's contents after the log end offset are unknown, because a write or sync failed or an
    /// append is still pending.
    pub is_tail_unknown: bool,
    /// The batches that contain offsets in `start..end`, in offset order.
    pub batches: Vec<Arc<DumpedBatch>>,
}

impl LogDump {
    /// Returns the offset and value of each record at or after the log start offset.
    pub fn records(&self) -> impl Iterator<Item = &(i64, Bytes)> {
        let records = self.batches.iter().flat_map(|batch| &batch.records);
        records.filter(|(offset, _)| *offset >= self.start)
    }

    /// Returns the batches whose base offset is in `offsets`.
    pub fn batches_within(&self, offsets: Range<i64>) -> &[Arc<DumpedBatch>] {
        let index_of =
            |offset: i64| self.batches.partition_point(|batch| batch.header.base_offset.0 < offset);
        &self.batches[index_of(offsets.start)..index_of(offsets.end.max(offsets.start))]
    }
}

/// A batch's byte position in its segment file, and the batch.
type PositionedBatch = (u64, Arc<DumpedBatch>);

/// Takes repeated snapshots (`LogDump`) of one log of one process, and caches the decoded batches between
/// snapshots.
#[derive(Debug, Default)]
pub struct LogReader {
    /// The batches of the most recent log snapshot, with their file positions. The next snapshot reuses those
    /// whose bytes are unchanged.
    cached: Vec<PositionedBatch>,
    /// The number of cached batches that [`LogReader::take_unchecked`] has already returned.
    checked_count: usize,
    /// The producer sequences and values in the batches that the oracles have already checked.
    order: ProducerOrder,
}

impl LogReader {
    /// Reads a partition's log into a decoded snapshot.
    pub fn dump(&mut self, partition: &Partition, disk: &SimDisk) -> Result<LogDump, String> {
        let dump = partition.inspect(|_, log| self.read(log, disk)).map_err(|broken| broken.to_string())?;
        dump.map_err(|error| format!("{}: cannot read the log: {error}", partition.topic()))
    }

    /// Reads the metadata log into a decoded snapshot.
    pub fn dump_metadata(&mut self, log: &Log, disk: &SimDisk) -> Result<LogDump, String> {
        self.read(log, disk).map_err(|error| format!("cannot read the metadata log: {error}"))
    }

    /// Returns the batches appended since the previous call, so that the caller checks each batch only once.
    /// Also returns the `ProducerOrder`, which holds the producer sequences of the earlier batches. If an
    /// earlier batch has changed or was removed, returns all batches and an empty `ProducerOrder`.
    ///
    /// # Panics
    /// Panics if `dump` has a different batch count than this reader's latest snapshot.
    pub fn take_unchecked<'a>(&mut self, dump: &'a LogDump) -> (&'a [Arc<DumpedBatch>], &mut ProducerOrder) {
        assert_eq!(dump.batches.len(), self.cached.len(), "the dump must be this reader's latest");
        let checked_count = std::mem::replace(&mut self.checked_count, dump.batches.len());
        (&dump.batches[checked_count..], &mut self.order)
    }

    fn read(&mut self, log: &Log, disk: &SimDisk) -> Result<LogDump, Box<dyn Error>> {
        let end = log.confirmed_end();
        let batches = self.batches(log, disk, end)?;
        let unchanged = self.cached.iter().zip(&batches).take_while(|(old, new)| Arc::ptr_eq(&old.1, &new.1));
        if unchanged.count() < self.checked_count {
            self.checked_count = 0;
            self.order = ProducerOrder::default();
        }
        self.cached = batches;
        Ok(LogDump {
            start: log.log_start().0,
            end: end.0,
            flushed: log.durable_through().0,
            is_tail_unknown: log.poison_cause().is_some() || log.pending_append_id().is_some(),
            batches: self.cached.iter().map(|(_, batch)| batch.clone()).collect(),
        })
    }

    fn batches(
        &self,
        log: &Log,
        disk: &SimDisk,
        end: Offset,
    ) -> Result<Vec<PositionedBatch>, Box<dyn Error>> {
        let mut batches: Vec<PositionedBatch> = Vec::with_capacity(self.cached.len());
        let mut candidates = self.cached.iter().peekable();
        let mut bases = log.segments().map(|segment| segment.base).peekable();
        let mut file = Vec::new();
        for located in log.batches_from(log.log_start()) {
            let located = located?;
            let offset = located.header.base_offset;
            if offset >= end {
                break;
            }
            if batches.last().is_some_and(|(_, last)| last.header.last_offset() >= offset) {
                return Err(format!("O41: the batch at offset {offset} is out of order").into());
            }
            if let Some(base) = std::iter::from_fn(|| bases.next_if(|base| *base <= offset)).last() {
                disk.peek(&segment_path(log, base), &mut file);
            }
            while candidates.next_if(|(_, batch)| batch.header.base_offset < offset).is_some() {}
            let on_disk = file.get(located.position as usize..located.end() as usize);
            let same = candidates.next_if(|(position, batch)| {
                *position == located.position && on_disk == Some(&batch.bytes[..])
            });
            batches.push(match same {
                Some(same) => same.clone(),
                None => (located.position, Arc::new(DumpedBatch::read(log, located.header)?)),
            });
        }
        Ok(batches)
    }
}

/// Returns the path of the segment file with the base offset `base`.
pub fn segment_path(log: &Log, base: Offset) -> PathBuf {
    log.dir().join(format!("{:020}.log", base.0))
}
